//! How a ward fares with the replies of a service that is being deployed.
//!
//! A reply in the canary says which release has made it. The next call that the copy ends itself counts for that release.
//! With many calls at a time it is often another call, but that hits both releases alike. So does any trouble of the ward's
//! own.

use std::{sync::Arc, time::Duration};

use http::HeaderMap;
use tokio::time::Instant;
use wardkeep_proto::{
    headers::{CANARY, find_header},
    v1,
};
use wardkeep_server::wire::MOST_DEPENDENCIES;

/// Counts are reported for so long after their last change. The supervisor keeps what it has seen.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// The length of a deploy's ID.
const ID_BYTES: usize = 36;

/// The replies of one method that a copy has got.
#[derive(Debug)]
pub(super) struct Reply {
    deploy: String,
    method: Arc<str>,
    /// The new release has made at least one of them.
    is_new: bool,
}

impl Reply {
    /// `None` unless the head is that of a reply in the canary.
    pub(super) fn of(method: &Arc<str>, head: &HeaderMap) -> Option<Self> {
        let (side, deploy) = find_header(head, &CANARY)?.to_str().ok()?.split_once(' ')?;
        (deploy.len() <= ID_BYTES).then(|| Self {
            deploy: deploy.to_owned(),
            method: method.clone(),
            is_new: side == "new",
        })
    }

    pub(super) fn add_to(self, replies: &mut Vec<Self>) {
        if let Some(known) =
            replies.iter_mut().find(|it| it.method == self.method && it.deploy == self.deploy)
        {
            known.is_new |= self.is_new;
        } else if replies.len() < MOST_DEPENDENCIES {
            replies.push(self);
        }
    }
}

/// With the time of their last change, which is the order.
#[derive(Debug, Default)]
pub(super) struct Trials(Vec<(Instant, v1::CallerTrial)>);

impl Trials {
    pub(super) fn count(&mut self, replies: Vec<Reply>, has_failed: bool) {
        for Reply { deploy, method, is_new } in replies {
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
            side.calls += 1;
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
