//! Answers "may this call have another attempt?" for all calls of a channel. It holds every budget. Pure.

use std::time::Duration;

use crate::policy::{CopyPause, HedgeBudget, HedgingLimits, LoadLevel, Throttle};

/// What a call adds to the default budget for hedges beyond its ratio, if its policy spends idle time.
const IDLE_RATIO: f64 = 0.04;

/// Why a call wants another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The running attempts are late, or a member was too busy. `again`: the call was refused a hedge before.
    Hedge { again: bool },
    /// All running attempts are at unhealthy members, and a healthy one is free.
    Rescue,
    /// An attempt has failed.
    Replacement,
    /// All members have failed, and are to be asked again.
    Round,
}

/// How busy the members are when a call begins, from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// What they report, or what the latencies of each show.
    pub(crate) of_members: f64,
    /// What the latencies of the method show, at all members together.
    pub(crate) of_method: f64,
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
}

impl AttemptBudget {
    pub(crate) fn new(limits: HedgingLimits, throttle: Option<Throttle>) -> Self {
        Self {
            limits,
            hedges: HedgeBudget::new(limits.hedge_ratio, limits.hedge_burst),
            throttle,
            levels: [LoadLevel::Full; 4],
            pause: CopyPause::default(),
        }
    }

    /// Counts a call that begins, and returns how much of its policy may be carried out. `at_once` is the number of copies
    /// that the policy sends at once.
    pub(crate) fn begin_call(&mut self, now: Duration, load: Load, at_once: usize) -> LoadLevel {
        self.hedges.call();
        if !self.limits.step_down {
            return LoadLevel::Full;
        }
        let level = &mut self.levels[at_once.clamp(1, 4) - 1];
        *level = level.at(load.of_members, at_once);
        if at_once > 1 && self.pause.holds(now, load.of_method) {
            LoadLevel::Hedge.max(*level)
        } else {
            *level
        }
    }

    /// Whether a call may have another attempt. If so, the attempt is paid for.
    pub(crate) fn grant(&mut self, reason: Reason) -> bool {
        if self.is_throttled() {
            return false;
        }
        match reason {
            Reason::Hedge { again } => self.hedges.take(again),
            Reason::Round => self.hedges.take(false),
            Reason::Rescue | Reason::Replacement => true,
        }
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
