//! Answers "may this call have another attempt?" for all calls of a channel. It holds every budget. Pure.
//!
//! | another attempt | needs |
//! |---|---|
//! | for work that nobody has begun | nothing |
//! | after a failure | the method's [`RetryBudget`]. If the failure was slow, also its [`HedgeBudget`] |
//! | beside one that is late | the method's [`HedgeBudget`]. If the user has set the delay or a count, the channel's [`HedgeLimit`] |
//! | at the same time as the first | idle members ([`LoadLevel`], [`HedgeBudget`]), and a [`RetryBudget`] that is open |
//!
//! The [`Throttle`] of a service config stops all but the first kind.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::{
    load::Queueing,
    retry_budget::{Repeat, RetryBudget},
};

use crate::policy::{HedgeBudget, HedgeLimit, HedgingLimits, LoadLevel, Throttle};

/// Parallel attempts pause when calls take this many times as long as usual. They double the load, so they cannot wait for a
/// clear queue. If many clients start together, the queue is in their usual time already, so at first less of a rise counts.
const BEGINNING_QUEUE: f64 = 1.5;
const EARLY_QUEUE: f64 = 1.1;
const EARLY_ANSWERS: u32 = 100;
/// A method is new until it has had so many answers.
const NEW_METHOD: u32 = 6;
/// Methods that have a record of their own. Callers can make up names, so all further ones share one.
const MAX_METHODS: usize = 1_024;

/// What the budget knows of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CallInfo {
    /// Any number that is the same for the calls of a method.
    pub(crate) method: u64,
    /// By the channel's clock. All other times are counted from here.
    pub(crate) began_at: Duration,
}

/// An attempt whose member had begun the work has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// What another attempt would be.
    pub(crate) repeat: Repeat,
    pub(crate) took: Duration,
}

#[derive(Debug, Default)]
struct MethodRecord {
    retries: RetryBudget,
    hedges: HedgeBudget,
    queueing: Queueing,
    answers: u32,
}

#[derive(Debug)]
pub(crate) struct AttemptBudget {
    limits: HedgingLimits,
    pub(crate) hedges: HedgeLimit,
    /// `retryThrottling` of the service config.
    throttle: Option<Throttle>,
    /// For each number of copies that a policy sends at once: one, two, three, and more.
    levels: [LoadLevel; 4],
    /// By method, so that the outage of one service leaves the others of a proxy as they are.
    methods: BTreeMap<u64, MethodRecord>,
    of_new_methods: HedgeBudget,
}

impl AttemptBudget {
    pub(crate) fn new(limits: HedgingLimits, throttle: Option<Throttle>) -> Self {
        Self {
            limits,
            hedges: HedgeLimit::new(limits.hedge_ratio, limits.hedge_burst),
            throttle,
            levels: [LoadLevel::Full; 4],
            methods: BTreeMap::new(),
            of_new_methods: HedgeBudget::default(),
        }
    }

    /// Counts a call that begins, and returns how much of its policy may be carried out. `at_once` is the number of copies
    /// that the policy sends at once, and `load` is what the members report, from 0 to 1.
    pub(crate) fn begin_call(&mut self, call: CallInfo, load: f64, at_once: usize) -> LoadLevel {
        self.hedges.call();
        if !self.limits.step_down {
            return LoadLevel::Full;
        }
        let level = &mut self.levels[at_once.clamp(1, 4) - 1];
        *level = level.at(load, at_once);
        let level = *level;
        if at_once <= 1 {
            return level;
        }
        let record = self.record(call);
        let do_repeats_fail = !record.retries.is_open();
        let rise = if record.answers < EARLY_ANSWERS { EARLY_QUEUE } else { BEGINNING_QUEUE };
        let has_queue = record.queueing.has_slowed_by(rise);
        let is_paused = !record.hedges.allows_parallel(call.began_at, has_queue);
        if is_paused || do_repeats_fail { level.max(LoadLevel::Hedge) } else { level }
    }

    /// Whether the work of this attempt may be repeated.
    pub(crate) fn allows_repeat(&mut self, call: CallInfo, failure: Failure) -> bool {
        if !self.limits.step_down {
            return true;
        }
        let record = self.record(call);
        // A slow failure is mostly a timeout further down, where the work goes on. A repeat is then like a hedge.
        let is_worth_it = !record.queueing.is_slow(failure.took)
            || record.hedges.allows(call.began_at + failure.took, failure.took, Duration::ZERO);
        is_worth_it && record.retries.allows(failure.repeat)
    }

    /// Pays for a repeat that [`Self::allows_repeat`] has allowed.
    pub(crate) fn repeat_sent(&mut self, call: CallInfo, failure: Failure) {
        self.record(call).retries.take(failure.repeat);
    }

    /// A repeat has ended. `answered_in` is how long it took, unless it or its call has failed.
    pub(crate) fn repeat_ended(
        &mut self,
        call: CallInfo,
        now: Duration,
        failure: Failure,
        answered_in: Option<Duration>,
    ) {
        let (record, now) = (self.record(call), call.began_at + now);
        match answered_in {
            Some(_) => record.retries.repeat_succeeded(),
            None => record.retries.repeat_failed(now, failure.repeat),
        }
        if record.queueing.is_slow(failure.took) {
            match answered_in {
                Some(took) if took * 2 < failure.took => record.hedges.earn(failure.took),
                _ => record.hedges.pay(failure.took),
            }
        }
    }

    /// Whether hedges with the adaptive delay need room and a [`HedgeBudget`]. Otherwise the user's count limits them.
    pub(crate) fn adapts(&self) -> bool {
        self.limits.step_down && !self.limits.is_budget_fixed
    }

    /// The budget of a call's method. Nobody knows what the calls of a new method cost, so all of those share one: `None`.
    pub(crate) fn hedges_of(&mut self, call: Option<CallInfo>) -> &mut HedgeBudget {
        match call {
            Some(call) => &mut self.record(call).hedges,
            None => &mut self.of_new_methods,
        }
    }

    pub(crate) fn is_new(&mut self, call: CallInfo) -> bool {
        self.record(call).answers < NEW_METHOD
    }

    pub(crate) fn has_queue(&mut self, call: CallInfo) -> bool {
        self.record(call).queueing.has_queue()
    }

    /// The time from which a call is late, for a method with too few calls for percentiles.
    pub(crate) fn slow_after(&mut self, call: CallInfo) -> Option<Duration> {
        self.record(call).queueing.slow_after()
    }

    pub(crate) fn is_longer_than_usual(&mut self, call: CallInfo, took: Duration) -> bool {
        self.record(call).queueing.is_longer_than_usual(took)
    }

    pub(crate) fn call_answered(&mut self, call: CallInfo, took: Duration) {
        let (record, now) = (self.record(call), call.began_at + took);
        record.answers = record.answers.saturating_add(1);
        record.retries.call_succeeded(now);
        record.queueing.answered(now, took);
        // The rest of a slow call's time may have passed in a queue, and is no work.
        record.hedges.answered(took.min(record.queueing.slow_after().unwrap_or(took)));
    }

    pub(crate) fn call_failed(&mut self, call: CallInfo, took: Duration) {
        let record = self.record(call);
        record.retries.call_failed(call.began_at + took);
        record.queueing.failed(took);
    }

    fn record(&mut self, call: CallInfo) -> &mut MethodRecord {
        let has_room = self.methods.len() < MAX_METHODS || self.methods.contains_key(&call.method);
        self.methods.entry(if has_room { call.method } else { 0 }).or_default()
    }

    /// Whether gRFC A6's throttle stops further attempts.
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttle.is_some_and(|throttle| throttle.is_throttled())
    }

    /// Tells the throttle how an attempt has ended.
    pub(crate) fn count_for_throttle(&mut self, is_success: bool) {
        let Some(throttle) = &mut self.throttle else { return };
        if is_success { throttle.succeeded() } else { throttle.failed() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_answers_earn_hedges_but_not_for_their_time_in_a_queue() {
        let (call, usual) = (CallInfo::default(), Duration::from_millis(100));
        let mut budget = AttemptBudget::new(HedgingLimits::default(), None);
        for took in [[usual; 50], [usual * 10; 50]].concat() {
            budget.call_answered(call, took);
        }
        assert!(budget.has_queue(call));
        let hedges = budget.hedges_of(Some(call));
        assert!(hedges.allows(usual * 10, usual, usual * 4));
        assert!(!hedges.allows(usual * 10, usual, usual * 7));
    }
}
