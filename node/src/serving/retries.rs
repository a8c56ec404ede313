//! Decides whether a call that one copy has lost goes to another. It does so only while that mostly succeeds: if all copies
//! die of a call, or of a missing database, a repeat only kills one more.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::{
    retry_budget::{Repeat, RetryBudget},
    sync::Mutex,
};

/// If two copies lose calls within this time, the fault may be one that all share.
const TOGETHER: Duration = Duration::from_secs(2);

/// Callers choose the names of HTTP routes, and of methods that a pattern matches.
const MAX_METHODS: usize = 1_024;

#[derive(Default)]
struct Method {
    budget: RetryBudget,
    /// The copy that has last lost a call, and when.
    last_loss: Option<(u64, Duration)>,
}

#[derive(Default)]
pub(super) struct Retries {
    /// By path. It has only methods that may be repeated, and only once they have lost a call.
    methods: Mutex<BTreeMap<String, Method>>,
    /// The node observes, and sends none.
    pub(super) are_only_noted: bool,
}

impl Retries {
    pub(super) fn new(are_only_noted: bool) -> Self {
        Self { are_only_noted, ..Self::default() }
    }

    /// A copy has begun a call, and has lost it. Returns the repeat that the call may have.
    pub(super) fn lost(&self, now: Duration, path: &str, copy: u64) -> Option<Repeat> {
        let mut methods = self.methods.lock();
        if methods.len() >= MAX_METHODS {
            methods.clear();
        }
        let method = methods.entry(path.to_owned()).or_default();
        let is_shared = |(other, at)| other != copy && now.saturating_sub(at) < TOGETHER;
        let repeat = if method.last_loss.is_some_and(is_shared) { Repeat::Retry } else { Repeat::Failover };
        method.last_loss = Some((copy, now));
        if !method.budget.allows(repeat) {
            method.budget.call_failed(now);
            return None;
        }
        if !self.are_only_noted {
            method.budget.take(repeat);
        }
        Some(repeat)
    }

    /// A copy has answered a call. `repeat` is what [`Self::lost`] has returned for it.
    pub(super) fn answered(&self, now: impl FnOnce() -> Duration, path: &str, repeat: Option<Repeat>) {
        if let Some(method) = self.methods.lock().get_mut(path) {
            if repeat.is_some() {
                method.budget.repeat_succeeded();
            }
            method.budget.call_succeeded(now());
        }
    }

    /// Another copy has lost the repeat, too.
    pub(super) fn lost_again(&self, now: Duration, path: &str, repeat: Repeat) {
        if let Some(method) = self.methods.lock().get_mut(path) {
            method.budget.repeat_failed(now, repeat);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    #[test]
    fn all_calls_of_one_copy_move_on_at_once() {
        let retries = Retries::default();
        assert!((0..1_000).all(|_| retries.lost(NOW, "/a.B/C", 1).is_some()));
    }

    #[test]
    fn a_method_that_all_copies_lose_is_soon_sent_once_and_others_are_not() {
        let retries = Retries::default();
        let is_repeated = |call: &u64| {
            let repeat = retries.lost(NOW, "/a.B/C", call % 3);
            repeat.inspect(|repeat| retries.lost_again(NOW, "/a.B/C", *repeat)).is_some()
        };
        assert_eq!((0..1_000).filter(is_repeated).count(), 3);
        assert!(retries.lost(NOW, "/a.B/Other", 1).is_some());
        retries.answered(|| NOW * 2, "/a.B/C", None);
        assert!(retries.lost(NOW * 2, "/a.B/C", 1).is_some());
    }
}
