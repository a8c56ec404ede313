//! The outgoing calls of one process, or of one incarnation of Rust code.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, MutexGuard, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use chrono::Utc;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{Error, context::RequestContext, sync::Mutex, v1};
use wardkeep_server::wire::MOST_DEPENDENCIES;

use super::{OutgoingCalls, RETRY_PAUSE, Registry, canary::Replies};
use crate::losers::Losers;

/// How many calls that went wrong are remembered. A copy fails within moments of the one that makes it fail.
const MAX_SETBACKS: usize = 128;

/// A call that holds up a copy is ended after so many of the copy's time limits. Until then the dependency's own limit can
/// find out that it hangs. Ending the call breaks a deadlock of services that call each other.
const LIMITS_UNTIL_ENDED: u32 = 2;

/// The outgoing calls of one process, or of one incarnation of Rust code.
#[derive(Debug, Default)]
pub struct CopyCalls {
    registry: Arc<Registry>,
    slot: u32,
    /// The number of the copy, or of the incarnation.
    pub(crate) number: u64,
    /// Set by its first call.
    ward: OnceLock<Arc<OutgoingCalls>>,
    /// Of the calls that it gets. They are judged together with what it waits for.
    pub(crate) losers: Arc<Losers>,
    is_shadowed: AtomicBool,
    state: Mutex<CopyState>,
}

#[derive(Debug, Default)]
pub(super) struct CopyState {
    /// The latest is last.
    setbacks: VecDeque<Setback>,
    /// The calls so far, by service.
    counts: BTreeMap<String, u64>,
    /// From services that are being deployed.
    pub(super) replies: Replies,
}

/// A call that has ended with an error, or has taken far longer than usual.
#[derive(Debug)]
pub(super) struct Setback {
    pub(super) method: Arc<str>,
    pub(super) ended: Instant,
    /// It is the dependency's fault. Otherwise it is an answer, such as `NOT_FOUND`.
    pub(super) is_fault: bool,
    /// It was not just slow.
    pub(super) has_failed: bool,
    /// Empty if it has no error.
    pub(super) error_id: String,
    /// What the call has passed on of the request for which it was made.
    pub(super) request_id: Option<Uuid>,
    pub(super) trace_id: Option<String>,
    /// It explains an error already.
    pub(super) is_used: bool,
}

impl Setback {
    /// Whether the call was made for this request. `None` if its IDs do not tell.
    fn is_for(&self, request: &RequestContext) -> Option<bool> {
        if self.request_id == Some(request.request_id) {
            return Some(true);
        }
        Some(self.trace_id.as_deref()? == request.trace_id()?)
    }
}

impl CopyState {
    pub(super) fn count(&mut self, path: &str) {
        let service = path.split('/').nth(1).unwrap_or_default();
        if let Some(count) = self.counts.get_mut(service) {
            *count += 1;
        } else if self.counts.len() < MOST_DEPENDENCIES {
            self.counts.insert(service.to_owned(), 1);
        }
    }

    pub(super) fn remember(&mut self, setback: Setback) {
        if self.setbacks.len() == MAX_SETBACKS {
            self.setbacks.pop_front();
        }
        self.setbacks.push_back(setback);
    }

    fn since(&mut self, since: Instant) -> impl Iterator<Item = &mut Setback> {
        self.setbacks.iter_mut().rev().take_while(move |setback| setback.ended >= since)
    }
}

impl CopyCalls {
    pub(crate) fn new(registry: &Arc<Registry>, slot: u32, number: u64) -> Arc<Self> {
        Arc::new(Self { registry: registry.clone(), slot, number, ..Self::default() })
    }

    pub(super) fn ward(&self) -> &OutgoingCalls {
        self.ward.get_or_init(|| self.registry.wards.lock().entry(self.slot).or_default().clone())
    }

    pub(super) fn state(&self) -> MutexGuard<'_, CopyState> {
        self.state.lock()
    }

    /// Describes the latest calls of a proxy, which is in no node. Call it once a second, with the time since its start.
    pub fn report(&self, now: Duration) -> v1::Dependencies {
        self.ward().close(now, Utc::now())
    }

    /// Sets whether the copy gets only shadowed calls. Its own calls are then marked, and do not count for its ward.
    pub(crate) fn set_shadowed(&self, is_shadowed: bool) {
        self.is_shadowed.store(is_shadowed, Relaxed);
    }

    pub(super) fn is_shadowed(&self) -> bool {
        self.is_shadowed.load(Relaxed) || self.registry.is_on_trial.load(Relaxed)
    }

    /// The calls that it has made so far, by service.
    pub(crate) fn counts(&self) -> BTreeMap<String, u64> {
        self.state().counts.clone()
    }

    /// Whether it waits for a dependency, so that it cannot keep this time limit.
    pub(crate) fn is_held_up(&self, limit: Duration) -> bool {
        let Some(ward) = self.ward.get() else { return false };
        let now = Instant::now();
        let is_recent = |setback: &&Setback| now - setback.ended < RETRY_PAUSE;
        let latest = self.state().setbacks.back().filter(is_recent).map(|it| it.method.clone());
        let mut ward = ward.state();
        ward.is_held_up(self.number, limit, now)
            || latest.and_then(|name| ward.methods.get(&name)).is_some_and(|method| method.is_unwell)
    }

    /// For a copy that is about to exceed a time limit: whether it only waits for a dependency. Calls for which it has waited
    /// for too long are ended.
    pub(crate) fn excuse(&self, limit: Duration) -> bool {
        let is_held_up = self.is_held_up(limit);
        let Some(ward) = self.ward.get() else { return false };
        for call in ward.state().waiting.values_mut().filter(|call| call.copy == self.number) {
            call.may_have_harmed = true;
            if is_held_up
                && call.is_excuse
                && call.began.elapsed() >= limit.saturating_mul(LIMITS_UNTIL_ENDED)
            {
                call.abort.abort();
            }
        }
        is_held_up
    }

    /// See [`Losers::unanswered_for`]. A copy that waits for a dependency is not named.
    pub(crate) fn unanswered_for(&self, fair_time: Duration) -> Option<Duration> {
        let now = Instant::now();
        self.losers.unanswered_for(now, fair_time).filter(|silence| !self.had_trouble(now - *silence))
    }

    /// Whether a dependency has failed it or kept it waiting since then.
    pub(crate) fn had_trouble(&self, since: Instant) -> bool {
        let Some(ward) = self.ward.get() else { return false };
        let has_ended = self.state().since(since).any(|setback| setback.is_fault);
        has_ended || ward.state().overdue(self.number, Instant::now()).is_some()
    }

    /// The call that has led to an error. The copy has worked on `request` since `began`.
    pub(crate) fn cause_of(
        &self,
        error: &Error,
        request: &RequestContext,
        began: Instant,
    ) -> Option<v1::FailedCall> {
        let ward = self.ward.get()?;
        let mut state = self.state();
        let mut candidates = Vec::from_iter(state.since(began));
        let is_quoted = |id: &str| !id.is_empty() && (error.id() == id || error.what().contains(id));
        let quoted = candidates.iter().position(|it| is_quoted(&it.error_id));
        let sure = quoted
            .or_else(|| candidates.iter().position(|it| it.is_fault && it.is_for(request) == Some(true)));
        // Each failure explains one error. Otherwise a few of them would excuse all errors of a busy copy.
        let is_possible = |it: &&mut Setback| it.is_fault && !it.is_used && it.is_for(request).is_none();
        let is_late = error.code() == wardkeep_proto::error::Code::DeadlineExceeded;
        let likely = || candidates.iter().position(|it| is_possible(it) && (is_late || it.has_failed));
        if let Some(index) = sure.or_else(likely) {
            let setback = &mut candidates[index];
            setback.is_used = true;
            let (method, error_id) = (setback.method.to_string(), setback.error_id.clone());
            return Some(v1::FailedCall { method, error_id, likely: sure.is_none() });
        }
        drop(state);
        if !is_late {
            return None;
        }
        let method = ward.state().overdue(self.number, Instant::now())?.method.to_string();
        Some(v1::FailedCall { method, error_id: String::new(), likely: true })
    }

    /// Notes that the copy has ended a call of its own, for the deploys of its dependencies.
    #[inline]
    pub(crate) fn call_ended(&self, began: Instant, has_failed: bool) {
        let Some(ward) = self.ward.get() else { return };
        let replies = self.state().replies.call_ended(began, has_failed);
        if !replies.is_empty() {
            ward.state().trials.count(replies, has_failed);
        }
    }
}
