//! The user's limits for replication. [`AttemptBudget`](super::AttemptBudget) keeps them.

use std::time::Duration;

use crate::reset_budget::{ACCEPTED_AFTER, CancelLimits};

/// Limits for replication, so that it does not overload the members or harm connections. The defaults suit
/// most services.
///
/// * **Retry budget.** Work that a member has begun is repeated only while such repeats mostly succeed, and for at most a fifth
///   of a method's calls. While they fail, or while all members are slow, each call is sent once, except for probes of at
///   most 2 %. A call that nobody has begun always moves on.
/// * **Budget for hedges.** Hedges (copies that are sent because a delay has passed) are at most 5 % of all calls, after
///   a burst of 10. The last three of the burst are kept for calls that have waited for more than one delay.
///   Some copies do not count here: those that replace a failed attempt, or one whose member is
///   known to be dead or stuck, and tied copies that were withdrawn before their work began.
///   With [`HedgeDelay::Adaptive`](crate::policy::HedgeDelay::Adaptive), there is no such count unless you set one. Each hedge that
///   does not help makes the next one wait longer.
/// * **Stepping down.** When the members are three quarters busy, or a race would take more than half of their workers,
///   [`ReplicationPolicy::All`](crate::policy::ReplicationPolicy::All) becomes hedging. At nine tenths, every call is
///   sent once. Only quorums stay as they are. A member reports how busy it is (`wardkeep-load`, or that it
///   has no room).
///   If answers take clearly longer than they did, `All` hedges for a while, and for longer each time.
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
    #[doc(hidden)]
    pub step_down: bool,
    #[doc(hidden)]
    pub rounds: u32,
    #[doc(hidden)]
    pub cancels: CancelLimits,
    #[doc(hidden)]
    pub loser_grace: Duration,
    #[doc(hidden)]
    pub in_band: bool,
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

    /// Whether fewer copies are sent while the members are busy, or while repeats do not help. On unless set. Without it,
    /// retries multiply with each tier of services, and can keep an outage going.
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
