//! Answers "may this call have another attempt?" for all calls of a channel. It holds every budget. Pure.
//!
//! | another attempt | needs |
//! |---|---|
//! | for work that nobody has begun | nothing |
//! | after a failure | the method's [`RetryBudget`] |
//! | beside one that is late | the method's [`HedgeWait`]. If the user has set the delay or a count, the channel's [`HedgeLimit`] |
//! | at the same time as the first | idle members ([`LoadLevel`], [`ParallelPause`]), and a [`RetryBudget`] that is open |
//!
//! The [`Throttle`] of a service config stops all but the first kind.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::retry_budget::{Repeat, RetryBudget};

use crate::{
    load::{Departure, Occupancy, Queueing},
    policy::{HedgeLimit, HedgeWait, HedgingLimits, LoadLevel, ParallelPause, Throttle},
};

/// Parallel attempts pause when calls take this many times as long as usual. They double the load, so they cannot wait for a
/// clear queue. If many clients start together, the queue is in their usual time already, so at first less of a rise counts.
const BEGINNING_QUEUE: f64 = 1.5;
const EARLY_QUEUE: f64 = 1.1;
const EARLY_ANSWERS: u32 = 100;
/// The number of calls in the moving average of the overlapping share.
const OVERLAP_CALLS: u32 = 16;
/// A method is idle if a smaller share of its calls overlap. At a half, a pool of two database connections is half busy.
const IDLE_OVERLAP: f64 = 0.25;
/// So many late calls in a row are a queue.
const LATE_IN_A_ROW: u32 = 3;
/// The wait for a hedge of a method without answers, while others have some. Such a rare method is often a long one.
const NEW_METHOD_WAIT: Duration = Duration::from_secs(10);
/// Methods that have a record of their own. Callers can make up names, so all further ones share one.
const MAX_METHODS: usize = 1_024;

/// What the budget knows of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CallInfo {
    /// Any number that is the same for the calls of a method.
    pub method: u64,
    /// By the channel's clock. All other times are counted from here.
    pub began_at: Duration,
}

/// An attempt whose member had begun the work has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What another attempt would be.
    pub(crate) repeat: Repeat,
    pub(crate) took: Duration,
}

#[derive(Debug, Default)]
struct MethodRecord {
    retries: RetryBudget,
    hedges: HedgeWait,
    /// For hedges, and for retries after a slow failure. That is mostly a timeout further down, so both leave the first work running.
    slow_repeats: RetryBudget,
    queueing: Queueing,
    /// All members as one server. They may share a database with fewer connections than they have workers.
    service: Occupancy,
    parallel: ParallelPause,
    answers: u32,
    /// When a call has last begun, and ended.
    began_at: Duration,
    ended_at: Duration,
    /// The share of the latest calls during which another has ended. Only those can have waited for another.
    overlapping: f64,
    /// When the newest call began that was answered in time, and how many that began after it are late.
    in_time_began_at: Duration,
    late_in_a_row: u32,
}

impl MethodRecord {
    /// Whether newer calls show that a further attempt of this one would wait, too. Only an attempt can show that for the newest.
    fn are_newer_calls_late(&self, call: CallInfo) -> bool {
        self.late_in_a_row >= LATE_IN_A_ROW && self.began_at > call.began_at
    }

    fn call_ended(&mut self, call: CallInfo, now: Duration) {
        let overlaps = f64::from(u8::from(self.ended_at > call.began_at));
        self.overlapping += (overlaps - self.overlapping) / f64::from(self.answers.clamp(1, OVERLAP_CALLS));
        self.ended_at = now;
    }
}

#[derive(Debug)]
pub struct AttemptBudget {
    limits: HedgingLimits,
    pub(crate) hedges: HedgeLimit,
    /// `retryThrottling` of the service config.
    throttle: Option<Throttle>,
    /// For each number of copies that a policy sends at once: one, two, three, and more.
    levels: [LoadLevel; 4],
    /// By method, so that the outage of one service leaves the others of a proxy as they are.
    methods: BTreeMap<u64, MethodRecord>,
    has_answers: bool,
}

impl AttemptBudget {
    pub fn new(limits: HedgingLimits, throttle: Option<Throttle>) -> Self {
        Self {
            limits,
            hedges: HedgeLimit::new(limits.hedge_ratio, limits.hedge_burst),
            throttle,
            levels: [LoadLevel::Full; 4],
            methods: BTreeMap::new(),
            has_answers: false,
        }
    }

    /// Counts a call that begins, and returns how much of its policy may be carried out. `at_once` is the number of copies
    /// that the policy sends at once, and `load` is what the members report, from 0 to 1.
    pub fn begin_call(&mut self, call: CallInfo, load: f64, at_once: usize) -> LoadLevel {
        self.hedges.call();
        let record = self.record(call);
        record.service.begin(call.began_at);
        record.began_at = call.began_at;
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
        let has_queue = record.overlapping > 0.5 && record.queueing.has_slowed_by(rise);
        let is_paused = !record.parallel.allows_parallel(call.began_at, has_queue);
        if is_paused || do_repeats_fail { level.max(LoadLevel::Hedge) } else { level }
    }

    /// Whether the work of this attempt may be repeated.
    pub(crate) fn allows_repeat(&mut self, call: CallInfo, failure: Failure) -> bool {
        if !self.limits.step_down {
            return true;
        }
        let record = self.record(call);
        let is_slow = record.queueing.is_slow(failure.took);
        let is_worth_it = match failure.repeat {
            _ if record.are_newer_calls_late(call) => false,
            Repeat::Retry => record.slow_repeats.is_open(),
            Repeat::Failover => record.slow_repeats.allows(Repeat::Retry),
        };
        record.retries.allows(failure.repeat) && (!is_slow || is_worth_it)
    }

    /// Pays for a repeat that [`Self::allows_repeat`] has allowed.
    pub(crate) fn repeat_sent(&mut self, call: CallInfo, failure: Failure) {
        let record = self.record(call);
        record.retries.take(failure.repeat);
        // Its outcome takes long, and many others would follow meanwhile. So it counts as failed until it succeeds.
        if failure.repeat == Repeat::Retry && record.queueing.is_slow(failure.took) {
            record.slow_repeats.repeat_failed(call.began_at + failure.took, Repeat::Retry);
        }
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
        let is_slow = record.queueing.is_slow(failure.took);
        match answered_in {
            Some(_) if failure.repeat == Repeat::Retry && !is_slow => record.retries.cheap_retry_succeeded(),
            Some(_) => record.retries.repeat_succeeded(),
            None => record.retries.repeat_failed(now, failure.repeat),
        }
        if is_slow {
            match answered_in {
                Some(took) if took * 2 < failure.took => record.slow_repeats.repeat_succeeded(),
                _ => record.slow_repeats.repeat_failed(now, failure.repeat),
            }
        }
    }

    /// Whether hedges with the adaptive delay need room and a [`HedgeWait`]. Otherwise the user's count limits them.
    pub(crate) fn adapts(&self) -> bool {
        self.limits.step_down && !self.limits.is_budget_fixed
    }

    pub(crate) fn hedges_of(&mut self, call: CallInfo) -> &mut HedgeWait {
        &mut self.record(call).hedges
    }

    /// How long a call waits for a hedge, if it may take this long in all. A third of that is left to the hedge. With half, lost hedges keep an outage going.
    pub(crate) fn hedge_wait(&mut self, call: CallInfo, allowed: Duration, jitter: f64) -> Duration {
        let first_wait = if self.has_answers { NEW_METHOD_WAIT } else { Duration::ZERO };
        self.record(call).hedges.wait_of_call(jitter).unwrap_or(first_wait).min(allowed / 3 * 2)
    }

    pub(crate) fn would_hedge_add_to_queue(&mut self, call: CallInfo) -> bool {
        let record = self.record(call);
        record.are_newer_calls_late(call)
            || record.hedges.are_most_late()
            || !record.slow_repeats.allows(Repeat::Retry)
    }

    /// Whether a hedge would leave no worker free, because calls have shown that the members together have only so many.
    pub(crate) fn is_service_full(&mut self, call: CallInfo, now: Duration) -> bool {
        let service = &self.record(call).service;
        service.has_shown_its_limit() && service.free(call.began_at + now) < 2
    }

    pub(crate) fn answered_unhedged(&mut self, call: CallInfo, took: Duration) {
        let record = self.record(call);
        record.hedges.answered_unhedged(took, record.overlapping < IDLE_OVERLAP);
    }

    /// Returns whether it was paid for as a probe.
    pub(crate) fn hedge_sent(&mut self, call: CallInfo) -> bool {
        let probes = &mut self.record(call).slow_repeats;
        let is_probe = !probes.is_open();
        if is_probe {
            probes.take(Repeat::Retry);
        }
        is_probe
    }

    pub(crate) fn probe_not_begun(&mut self, call: CallInfo) {
        self.record(call).slow_repeats.give_back_probe();
    }

    pub(crate) fn hedge_helped(&mut self, call: CallInfo) {
        self.record(call).slow_repeats.repeat_succeeded();
    }

    pub(crate) fn hedge_failed(&mut self, call: CallInfo, now: Duration) {
        self.record(call).slow_repeats.repeat_failed(call.began_at + now, Repeat::Retry);
    }

    /// A call has had no answer within the adaptive delay. If it is alone, it is in no queue of ours.
    pub(crate) fn call_is_late(&mut self, call: CallInfo) {
        let record = self.record(call);
        let has_company = record.began_at.max(record.ended_at) > call.began_at;
        record.hedges.count(has_company);
        if has_company && call.began_at > record.in_time_began_at {
            record.late_in_a_row = record.late_in_a_row.saturating_add(1);
        }
    }

    /// A call has been answered before it was late, or by its hedge.
    pub(crate) fn call_was_in_time(&mut self, call: CallInfo) {
        let record = self.record(call);
        record.hedges.count(false);
        record.in_time_began_at = record.in_time_began_at.max(call.began_at);
        record.late_in_a_row = 0;
    }

    pub(crate) fn is_longer_than_usual(&mut self, call: CallInfo, took: Duration) -> bool {
        self.record(call).queueing.is_longer_than_usual(took)
    }

    /// The time before the `winner_began` is our own wait, and must not lengthen the next one.
    pub(crate) fn call_answered(&mut self, call: CallInfo, took: Duration, winner_began: Duration) {
        self.has_answers = true;
        let (record, now) = (self.record(call), call.began_at + took);
        record.answers = record.answers.saturating_add(1);
        record.retries.call_succeeded(now);
        // Answers from a cache go on during an outage, and must not pay for probes.
        if record.queueing.is_longer_than_usual(took * 2) {
            record.slow_repeats.call_succeeded(now);
        }
        record.queueing.answered(now, took);
        let free = record.service.free(now);
        record.hedges.workers = if free > 0 { free + record.service.open() } else { 0 };
        record.hedges.answered(took.saturating_sub(winner_began));
        record.service.end(now, call.began_at, Departure::Answered);
        record.call_ended(call, now);
    }

    pub(crate) fn call_failed(&mut self, call: CallInfo, took: Duration) {
        let record = self.record(call);
        record.retries.call_failed(call.began_at + took);
        record.slow_repeats.call_failed(call.began_at + took);
        record.queueing.failed(took);
        record.service.end(call.began_at + took, call.began_at, Departure::Ended);
        record.call_ended(call, call.began_at + took);
    }

    /// A call has ended whose time says nothing about the members.
    pub(crate) fn call_left(&mut self, call: CallInfo, took: Duration) {
        self.record(call).service.end(call.began_at + took, call.began_at, Departure::Ended);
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
