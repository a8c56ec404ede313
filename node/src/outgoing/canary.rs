//! How a ward fares with the replies of a service that is being deployed.
//!
//! A reply in the canary says which release has made it. Programs do not say for which of their own calls they have asked, but that call
//! has begun before they asked, and ends after the reply. So the reply counts as a failure if any such call fails. With many calls at a
//! time it is often another one, but that hits both releases alike. So does any trouble of the ward's own.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use http::HeaderMap;
use tokio::time::Instant;
use wardkeep_proto::{
    headers::{CANARY, find_header},
    v1,
};
use wardkeep_server::wire::MOST_DEPENDENCIES;

/// Counts are reported for so long after their last change. The supervisor keeps what it has seen.
const KEPT_FOR: Duration = Duration::from_mins(10);

/// The length of a deploy's ID.
const ID_BYTES: usize = 36;

/// A copy remembers so many replies. Its call mostly ends within moments of the last one that it needs.
const MAX_REPLIES: usize = 256;

/// A reply that a copy has got.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    deploy: String,
    method: Arc<str>,
    /// The new release has made it.
    is_new: bool,
    asked_at: Instant,
    received_at: Instant,
    counted: Counted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Counted {
    NotYet,
    AsCall,
    AsFailure,
}

impl Reply {
    /// `None` unless the head is that of a reply in the canary.
    pub(super) fn of(method: &Arc<str>, head: &HeaderMap, asked_at: Instant) -> Option<Self> {
        let (side, deploy) = find_header(head, &CANARY)?.to_str().ok()?.split_once(' ')?;
        (deploy.len() <= ID_BYTES).then(|| Self {
            deploy: deploy.to_owned(),
            method: method.clone(),
            is_new: side == "new",
            asked_at,
            received_at: Instant::now(),
            counted: Counted::NotYet,
        })
    }
}

/// Those of one copy. The latest is first.
#[derive(Debug, Default)]
pub(super) struct Replies(VecDeque<Reply>);

impl Replies {
    pub(super) fn add(&mut self, reply: Reply) {
        self.0.truncate(MAX_REPLIES - 1);
        self.0.push_front(reply);
    }

    /// The copy has ended a call that `began` then. Returns the replies for which that is news, as they were before.
    pub(super) fn call_ended(&mut self, began: Instant, has_failed: bool) -> Vec<Reply> {
        let counted = if has_failed { Counted::AsFailure } else { Counted::AsCall };
        let mut news = Vec::new();
        for reply in self.0.iter_mut().take_while(|it| it.received_at >= began) {
            if reply.asked_at >= began && reply.counted < counted {
                news.push(reply.clone());
                reply.counted = counted;
            }
        }
        news
    }
}

/// With the time of their last change, which is the order.
#[derive(Debug, Default)]
pub(super) struct Trials(Vec<(Instant, v1::CallerTrial)>);

impl Trials {
    pub(super) fn count(&mut self, replies: Vec<Reply>, has_failed: bool) {
        for Reply { deploy, method, is_new, counted, .. } in replies {
            let is_it = |it: &v1::CallerTrial| {
                it.deploy == deploy && it.calls.as_ref().is_some_and(|it| *it.name == *method)
            };
            let mut trial = match self.0.iter().position(|(_, it)| is_it(it)) {
                Some(index) => self.0.remove(index).1,
                None => v1::CallerTrial { deploy, ..Default::default() },
            };
            let calls = trial
                .calls
                .get_or_insert_with(|| v1::MethodTrial { name: method.to_string(), ..Default::default() });
            let side = if is_new { &mut calls.new } else { &mut calls.old }.get_or_insert_default();
            side.calls += u64::from(counted == Counted::NotYet);
            side.failures += u64::from(has_failed);
            if self.0.len() == MOST_DEPENDENCIES {
                self.0.remove(0);
            }
            self.0.push((Instant::now(), trial));
        }
    }

    pub(super) fn message(&mut self) -> Vec<v1::CallerTrial> {
        self.0.retain(|(changed, _)| changed.elapsed() < KEPT_FOR);
        self.0.iter().map(|(_, trial)| trial.clone()).collect()
    }
}
