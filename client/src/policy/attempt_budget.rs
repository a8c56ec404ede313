//! Answers "may this call have another attempt?" for all calls of a channel. It holds every budget. Pure.
//!
//! | another attempt | needs |
//! |---|---|
//! | for work that nobody has begun | nothing |
//! | after a failure | the method's [`RetryBudget`]. If the failure was slow, also its [`HedgeCredit`] |
//! | beside one that is late | the channel's [`HedgeBudget`]. With the adaptive delay, also the method's [`HedgeCredit`] |
//! | at the same time as the first | idle members ([`LoadLevel`], [`CopyPause`]), and a [`RetryBudget`] that is open |
//!
//! The [`Throttle`] of a service config stops all but the first kind.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::retry_budget::{Repeat, RetryBudget};

use crate::policy::{
    Congestion, CopyPause, HedgeBudget, HedgeCredit, HedgingLimits, Lateness, LoadLevel, Throttle,
};

/// What a call adds to the default budget for hedges beyond its ratio, if its policy spends idle time.
const IDLE_RATIO: f64 = 0.04;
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

/// How busy the members are when a call begins, from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// What they report.
    pub(crate) of_members: f64,
    /// What the latencies of the method show, at all members together.
    pub(crate) of_method: f64,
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
    hedges: HedgeCredit,
    congestion: Congestion,
}

impl MethodRecord {
    fn allows_hedge(&self, lateness: Lateness) -> bool {
        self.hedges.allows(lateness, self.congestion.has_queue())
    }
}

#[derive(Debug)]
pub(crate) struct AttemptBudget {
    limits: HedgingLimits,
    hedges: HedgeBudget,
    /// `retryThrottling` of the service config.
    throttle: Option<Throttle>,
    /// For each number of copies that a policy sends at once: one, two, three, and more.
    levels: [LoadLevel; 4],
    pause: CopyPause,
    /// By method, so that the outage of one service leaves the others of a proxy as they are.
    methods: BTreeMap<u64, MethodRecord>,
}

impl AttemptBudget {
    pub(crate) fn new(limits: HedgingLimits, throttle: Option<Throttle>) -> Self {
        Self {
            limits,
            hedges: HedgeBudget::new(limits.hedge_ratio, limits.hedge_burst),
            throttle,
            levels: [LoadLevel::Full; 4],
            pause: CopyPause::default(),
            methods: BTreeMap::new(),
        }
    }

    /// Counts a call that begins, and returns how much of its policy may be carried out. `at_once` is the number of copies
    /// that the policy sends at once.
    pub(crate) fn begin_call(&mut self, call: CallInfo, load: Load, at_once: usize) -> LoadLevel {
        self.hedges.call();
        if !self.limits.step_down {
            return LoadLevel::Full;
        }
        let level = &mut self.levels[at_once.clamp(1, 4) - 1];
        *level = level.at(load.of_members, at_once);
        let level = *level;
        if at_once <= 1 {
            return level;
        }
        let record = self.record(call);
        let do_repeats_fail = !record.retries.is_open();
        let estimated = if record.congestion.may_have_queue() { 1.0 } else { load.of_method };
        let is_paused = self.pause.holds(call.began_at, estimated);
        if is_paused || do_repeats_fail { level.max(LoadLevel::Hedge) } else { level }
    }

    /// Whether the work of this attempt may be repeated.
    pub(crate) fn allows_repeat(&mut self, call: CallInfo, failure: Failure) -> bool {
        if !self.limits.step_down {
            return true;
        }
        let record = self.record(call);
        // A slow failure is mostly a timeout further down, where the work goes on. A repeat is then like a hedge.
        let lateness = if failure.repeat == Repeat::Failover { Lateness::Stuck } else { Lateness::Overdue };
        let is_worth_it = !record.congestion.is_slow(failure.took) || record.allows_hedge(lateness);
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
        if record.congestion.is_slow(failure.took) {
            record.hedges.charge(now);
            if answered_in.is_some_and(|took| took * 2 < failure.took) {
                record.hedges.won();
            }
        }
    }

    /// Whether a hedge with the adaptive delay is likely to help. `lateness` is `None` if the call is not late at all.
    pub(crate) fn allows_hedge(&mut self, call: CallInfo, lateness: Option<Lateness>) -> bool {
        !self.limits.step_down
            || self.limits.is_budget_fixed
            || lateness.is_some_and(|it| self.record(call).allows_hedge(it))
    }

    pub(crate) fn hedge_sent(&mut self, call: CallInfo, now: Duration) {
        self.record(call).hedges.charge(call.began_at + now);
    }

    /// A hedge was answered in less time than its call had waited for it.
    pub(crate) fn hedge_won(&mut self, call: CallInfo) {
        self.record(call).hedges.won();
    }

    /// How late a call is whose delay is only a guess, because its method has few calls. `None` if such a time is usual.
    pub(crate) fn lateness_of_rare_call(&mut self, call: CallInfo, waited: Duration) -> Option<Lateness> {
        let Some(overdue) = self.record(call).congestion.slow_after() else { return Some(Lateness::Late) };
        (waited >= overdue).then(|| Lateness::after(waited, overdue))
    }

    pub(crate) fn is_longer_than_usual(&mut self, call: CallInfo, took: Duration) -> bool {
        self.record(call).congestion.is_longer_than_usual(took)
    }

    pub(crate) fn call_answered(&mut self, call: CallInfo, took: Duration) {
        let (record, now) = (self.record(call), call.began_at + took);
        record.retries.call_succeeded(now);
        record.congestion.answered(now, took);
        if !record.congestion.has_queue() {
            record.hedges.answered(now);
        }
    }

    pub(crate) fn call_failed(&mut self, call: CallInfo, took: Duration) {
        let record = self.record(call);
        record.retries.call_failed(call.began_at + took);
        record.hedges.call_failed(call.began_at + took);
        record.congestion.failed(took);
    }

    fn record(&mut self, call: CallInfo) -> &mut MethodRecord {
        let has_room = self.methods.len() < MAX_METHODS || self.methods.contains_key(&call.method);
        self.methods.entry(if has_room { call.method } else { 0 }).or_default()
    }

    /// Takes a hedge from the channel's budget; false if there is none. `again`: the call was refused one before.
    pub(crate) fn take_hedge(&mut self, again: bool) -> bool {
        self.hedges.take(again)
    }

    /// Returns a hedge to the budget, because a copy was withdrawn before its work began.
    pub(crate) fn give_back(&mut self) {
        self.hedges.give_back();
    }

    /// Counts the success of a call that spends idle time. `saving_hedges` are those that it has paid for, if they have
    /// saved it from a slow attempt.
    pub(crate) fn reward(&mut self, saving_hedges: usize) {
        if !self.limits.is_budget_fixed {
            self.hedges.add(IDLE_RATIO + saving_hedges as f64);
        }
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
