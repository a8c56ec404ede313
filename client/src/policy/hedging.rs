//! Limits replication, so that it never makes overload worse: the user's settings, and the state that all
//! calls of a channel share.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::{
    Stats,
    connection::{ACCEPTED_AFTER, CancelLimits},
    policy::{CopyPause, HedgeBudget, LoadLevel, Throttle},
};

/// What a call adds to the default budget beyond its ratio, if its policy spends idle time.
const IDLE_RATIO: f64 = 0.04;

/// Limits for replication, so that it does not overload the members or harm connections. The defaults suit
/// most services.
///
/// * **Budget.** Hedges (copies that are sent because a delay has passed) are at most 5 % of all calls, after
///   a burst of 10. The last three of the burst are kept for calls that have waited for more than one delay.
///   Some copies add no load and do not count: those that replace a failed attempt, or one whose member is
///   known to be dead or stuck, and tied copies that were withdrawn before their work began.
///   With [`HedgeDelay::Adaptive`](crate::HedgeDelay::Adaptive) and idle members, the default budget is 9 %, and hedges that
///   win in the usual time do not count.
/// * **Stepping down.** When the members are three quarters busy,
///   [`ReplicationPolicy::All`](crate::ReplicationPolicy::All) becomes hedging. At nine tenths, every call is
///   sent once. Only quorums stay as they are. A member reports how busy it is (`wardkeep-load`, or that it
///   has no room), and the client compares how long answers take with their best times. The higher load counts.
///   If answers take half as long again as they did, `All` hedges for a minute or more, or until calls get rare.
/// * **Losers at wardkeep nodes** are withdrawn in band: a message names them, and the node ends them and
///   says what they have cost. Their streams are reset only if the node does not answer.
/// * **Losers at other servers** are cancelled by resetting their streams. Too many resets look like an
///   attack, so on one connection there are at most 100 a second, and at most 10 that the server may not have
///   seen yet. Further losers may go on for 500 ms.
/// * **Connections** are replaced, between calls, before the losers that were cancelled on them use up the
///   limits of h2.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HedgingLimits {
    pub(crate) hedge_ratio: f64,
    pub(crate) hedge_burst: u32,
    /// The user has set the budget.
    pub(crate) is_budget_fixed: bool,
    pub(crate) step_down: bool,
    pub(crate) rounds: u32,
    pub(crate) cancels: CancelLimits,
    pub(crate) loser_grace: Duration,
    pub(crate) in_band: bool,
}

impl Default for HedgingLimits {
    fn default() -> Self {
        Self {
            hedge_ratio: 0.05,
            hedge_burst: 10,
            is_budget_fixed: false,
            step_down: true,
            rounds: 4,
            cancels: CancelLimits { per_second: 100, renew_after: 2_000_000 },
            loser_grace: ACCEPTED_AFTER,
            in_band: true,
        }
    }
}

impl HedgingLimits {
    /// Sets the budget for hedges: `ratio` hedges per call, and `burst` hedges in addition. 0.05 and 10
    /// unless set.
    pub fn hedge_budget(mut self, ratio: f64, burst: u32) -> Self {
        (self.hedge_ratio, self.hedge_burst, self.is_budget_fixed) = (ratio, burst, true);
        self
    }

    /// Whether fewer copies are sent while the members are busy. On unless set.
    pub fn step_down(mut self, step_down: bool) -> Self {
        self.step_down = step_down;
        self
    }

    /// How often a call is tried again when all its attempts have failed for a reason that may pass: the
    /// members could not be reached, or said `UNAVAILABLE`. 4 unless set; 0 turns it off.
    ///
    /// The first pause is 50 ms, and each further one is twice as long, plus or minus half. The call's
    /// deadline and the policy's `max_attempts` still apply. Each round counts against the budget for hedges,
    /// so calls fail at once when nothing works. A call that must not be repeated is tried again only if no
    /// member can have begun it.
    pub fn retry_rounds(mut self, rounds: u32) -> Self {
        self.rounds = rounds;
        self
    }

    /// How many losers may be cancelled per second on one connection to a server that is not known to be a
    /// wardkeep node. 100 unless set.
    pub fn cancels_per_second(mut self, cancels: u32) -> Self {
        self.cancels.per_second = cancels;
        self
    }

    /// How long a loser that may not be cancelled at once can go on. 500 ms unless set. With less, the server
    /// may not have accepted the request yet, and would count its reset as part of an attack.
    pub fn loser_grace(mut self, grace: Duration) -> Self {
        self.loser_grace = grace;
        self
    }

    /// Whether losers at wardkeep nodes are withdrawn in band, which also tells you what they cost. Otherwise
    /// their streams are reset. On unless set.
    pub fn withdraw_in_band(mut self, in_band: bool) -> Self {
        self.in_band = in_band;
        self
    }

    /// Replaces a connection after this many calls were cancelled on it. 2,000,000 unless set.
    pub fn renew_after(mut self, cancels: u64) -> Self {
        self.cancels.renew_after = cancels;
        self
    }
}

/// The budgets and load levels that all calls of a channel share.
pub(crate) struct HedgingState {
    state: Mutex<State>,
    throttle: Option<Mutex<Throttle>>,
    step_down: bool,
    is_budget_fixed: bool,
    pub(crate) stats: Arc<Stats>,
}

struct State {
    budget: HedgeBudget,
    /// For each number of copies that a policy sends at once: one, two, three, and more.
    levels: [LoadLevel; 4],
    pause: CopyPause,
}

impl HedgingState {
    pub(crate) fn new(hedging_limits: &HedgingLimits, throttle: Option<Throttle>, stats: Arc<Stats>) -> Self {
        let budget = HedgeBudget::new(hedging_limits.hedge_ratio, hedging_limits.hedge_burst);
        Self {
            state: Mutex::new(State { budget, levels: [LoadLevel::Full; 4], pause: CopyPause::default() }),
            throttle: throttle.map(Mutex::new),
            step_down: hedging_limits.step_down,
            is_budget_fixed: hedging_limits.is_budget_fixed,
            stats,
        }
    }

    /// Counts a call that begins, and returns how much of its policy may be carried out. `utilisation` says how busy
    /// the members are, from 0 to 1, and `estimated` what the latencies of the method show. `at_once` is the number of copies
    /// that the policy sends at once.
    pub(crate) fn call(
        &self,
        now: Duration,
        utilisation: f64,
        at_once: usize,
        estimated: impl FnOnce() -> f64,
    ) -> LoadLevel {
        let State { budget, levels, pause } = &mut *self.state();
        budget.call();
        if !self.step_down {
            return LoadLevel::Full;
        }
        let level = &mut levels[at_once.clamp(1, 4) - 1];
        *level = level.at(utilisation, at_once);
        if at_once > 1 && pause.holds(now, estimated()) { LoadLevel::Hedge.max(*level) } else { *level }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a hedge may be sent. If so, it is taken from the budget. `again` says that this call was
    /// refused a hedge before.
    pub(crate) fn may_hedge(&self, again: bool) -> bool {
        self.state().budget.take(again)
    }

    /// Returns a hedge to the budget, because a copy was withdrawn before its work began.
    pub(crate) fn give_back(&self) {
        self.state().budget.give_back();
    }

    /// Counts the success of a call that spends idle time. `saving_hedges` are those that it has paid for, if they have
    /// saved it from a slow attempt.
    pub(crate) fn reward(&self, saving_hedges: usize) {
        if !self.is_budget_fixed {
            self.state().budget.add(IDLE_RATIO + saving_hedges as f64);
        }
    }

    /// Whether too many attempts fail for further copies (`retryThrottling` in the service config).
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttle
            .as_ref()
            .is_some_and(|t| t.lock().unwrap_or_else(PoisonError::into_inner).is_throttled())
    }

    /// Tells the throttle how an attempt has ended.
    pub(crate) fn ended(&self, well: bool) {
        let Some(throttle) = &self.throttle else { return };
        let mut throttle = throttle.lock().unwrap_or_else(PoisonError::into_inner);
        if well { throttle.succeeded() } else { throttle.failed() }
    }
}
