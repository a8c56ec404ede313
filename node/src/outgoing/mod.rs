//! The calls that wards make to other services: programs through the node's [`way_out`], and Rust code with its client.
//!
//! `OutgoingCalls` counts those of one ward by method, and knows which of them wait. [`CopyCalls`] is the part of one
//! process or incarnation. It says whether that only waits for a dependency, and which failed call has led to an error.
//! `observe` follows one call.
//!
//! Nothing but a handle exists for a ward until it makes its first call.
//!
//! These counts lead to the cause of an alarm (decision 13): `report/src/graph.rs` makes edges of them, and
//! `report/src/causes.rs` follows those. `proxy/src/way_out.rs` serves the calls of programs, and a Rust ward's client
//! reports through `proto/src/outgoing.rs`.

mod canary;
mod copy;
mod observe;
#[cfg(test)]
mod tests;
pub mod way_out;

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, atomic::AtomicBool},
    time::Duration,
};

use chrono::{DateTime, Utc};
use futures_util::future::AbortHandle;
use tokio::time::Instant;
use wardkeep_proto::{Error, duration, protocol::http::is_unnamed, sync::Mutex, v1};
use wardkeep_server::wire::{MAX_FAILURE_RATE, MOST_DEPENDENCIES};

pub use self::copy::CopyCalls;
use crate::results::{MAX_NAME, Outcome, Window, named};

/// Calls hang if at least [`HANGING_CALLS`] have waited this long. One call may just be a hard one.
const HANGS_AFTER: Duration = Duration::from_secs(2);
const HANGING_CALLS: u32 = 2;

/// A copy that tries a failing dependency again and again is taken to pause for at most this long.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The outgoing calls of all wards of a node, by slot.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    wards: Mutex<BTreeMap<u32, Arc<OutgoingCalls>>>,
    /// The whole node is a candidate, so all its calls are made for shadowed ones.
    pub(crate) is_on_trial: AtomicBool,
}

impl Registry {
    /// The wards that have made calls.
    pub(crate) fn all(&self) -> Vec<(u32, Arc<OutgoingCalls>)> {
        self.wards.lock().iter().map(|(slot, calls)| (*slot, calls.clone())).collect()
    }

    pub(crate) fn forget(&self, slot: u32) {
        self.wards.lock().remove(&slot);
    }
}

/// The calls that a ward makes, through all its incarnations.
#[derive(Debug, Default)]
pub(crate) struct OutgoingCalls(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    methods: BTreeMap<Arc<str>, Method>,
    /// The calls that wait for their reply, the oldest first. Streams are not among them.
    waiting: BTreeMap<u64, Waiting>,
    next_key: u64,
    trials: canary::Trials,
}

#[derive(Debug, Default)]
struct Method {
    window: Window,
    /// When the newest call began that has been answered.
    newest_answered_began: Option<Instant>,
    /// When the latest answer has arrived.
    answered_at: Option<Instant>,
    /// The time of the latest answer that held up no call of the ward. A long poll takes long without any harm.
    harmless: Duration,
    /// It has worked before, and now it fails or is slow.
    is_unwell: bool,
}

#[derive(Debug)]
struct Waiting {
    copy: u64,
    method: Arc<str>,
    began: Instant,
    /// Its copy would have been restarted without it.
    is_excuse: bool,
    /// Its copy came near a time limit meanwhile. Otherwise a queue that grows slowly would make any time look harmless.
    may_have_harmed: bool,
    abort: AbortHandle,
}

/// How a call has ended. Without an outcome, it says nothing about the dependency.
struct Ending<'a> {
    began: Instant,
    took: Duration,
    outcome: Option<Outcome>,
    error: Option<&'a Error>,
}

impl State {
    /// The name under which a method is counted. `None` if there is no room: callers can make up names.
    fn name(&mut self, path: &str) -> Option<Arc<str>> {
        if let Some((name, _)) = self.methods.get_key_value(path) {
            return Some(name.clone());
        }
        if self.methods.len() >= MOST_DEPENDENCIES || path.len() > MAX_NAME {
            return None;
        }
        let name = Arc::<str>::from(path);
        self.methods.insert(name.clone(), Method::default());
        Some(name)
    }

    /// Counts a call. Returns whether it has failed, or has taken far longer than usual.
    fn end(&mut self, key: Option<u64>, name: &Arc<str>, ending: &Ending<'_>) -> bool {
        let call = key.and_then(|key| self.waiting.remove(&key));
        let is_harmless = call.is_none_or(|call| !call.is_excuse && !call.may_have_harmed);
        let Some(outcome) = ending.outcome else { return false };
        let Some(method) = self.name(name).and_then(|name| self.methods.get_mut(&name)) else { return false };
        let outcome = method.window.add(outcome, ending.took);
        if outcome == Outcome::Answered {
            method.newest_answered_began = method.newest_answered_began.max(Some(ending.began));
            method.answered_at = Some(ending.began + ending.took);
            if is_harmless {
                method.harmless = ending.took;
            }
        }
        if let (Outcome::Failed, Some(error)) = (outcome, ending.error) {
            method.window.keep(error);
        }
        outcome == Outcome::Failed || ending.took > method.window.fair_time()
    }

    /// Whether a copy waits for a dependency, so that it cannot keep a time `limit`.
    fn is_held_up(&mut self, copy: u64, limit: Duration, now: Instant) -> bool {
        let mut is_held_up = false;
        for call in self.waiting.values_mut().filter(|call| call.copy == copy) {
            let Some(method) = self.methods.get(&call.method) else { continue };
            // The copy may have used the rest of its time for work of its own.
            let long = (limit / 3).max(method.harmless * 3 / 2);
            if method.is_unwell || now - call.began >= long {
                call.is_excuse = true;
                is_held_up = true;
            }
        }
        is_held_up
    }

    /// The oldest call of a copy that has waited far longer than usual.
    fn overdue(&self, copy: u64, now: Instant) -> Option<&Waiting> {
        self.waiting.values().filter(|call| call.copy == copy).find(|call| {
            self.methods
                .get(&call.method)
                .is_some_and(|it| now - call.began > it.window.fair_time().max(it.harmless * 2))
        })
    }
}

impl OutgoingCalls {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Describes the latest calls. Call it once a second. `now` and `today` are the same moment.
    pub(crate) fn close(&self, now: Duration, today: DateTime<Utc>) -> v1::Dependencies {
        let State { methods, waiting, trials, .. } = &mut *self.state();
        let mut ages = BTreeMap::<&str, Vec<Instant>>::new();
        for call in waiting.values() {
            ages.entry(&call.method).or_default().push(call.began);
        }
        methods.retain(|name, method| method.window.is_active() || ages.contains_key(&**name));
        let latest_answered = methods.values().filter_map(|method| method.newest_answered_began).max();
        let mut dependencies = Vec::new();
        for (name, method) in methods {
            let results = named(name, method.window.close(now, today, MAX_FAILURE_RATE));
            let began = ages.get(&**name).map_or(&[][..], Vec::as_slice);
            let limit = method.window.baseline.limit().map_or(Duration::MAX, |limit| limit.max(HANGS_AFTER));
            // A route has no name until its first answer, so its usual time is not known. It may be a long poll.
            let answered = if is_unnamed(name) { latest_answered } else { method.newest_answered_began };
            let hanging = began.iter().filter(|began| began.elapsed() > limit && Some(**began) > answered);
            let hangs = hanging.count() >= HANGING_CALLS as usize;
            method.is_unwell = results.usual_p50.is_some()
                && (results.failing_since.is_some() || results.slow_p50.is_some());
            dependencies.push(v1::Dependency {
                results: Some(results),
                waiting: u32::try_from(began.len()).unwrap_or(u32::MAX),
                longest_wait: began.first().map(|began| duration(began.elapsed())),
                hangs,
                since_answer: method.answered_at.map(|at| duration(at.elapsed())),
            });
        }
        v1::Dependencies { methods: dependencies, trials: trials.message() }
    }
}
