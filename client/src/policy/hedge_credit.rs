//! Decides whether it helps to send a slow call to another member. Pure: callers pass the time.
//!
//! It helps if one member is slow, or one attempt is unlucky. It harms if all attempts wait in one queue further down, because
//! ordinary servers do not stop a cancelled call. A delay at the 94th percentile would then add 6 % of load at each tier. Only
//! trying tells the two apart, so each method has a credit:
//!
//! | credit | allows a hedge for a call that is |
//! |---|---|
//! | from 3 | [late](Lateness::Late) |
//! | from 2 | [overdue](Lateness::Overdue), unless all calls wait in a queue |
//! | from 1 | [stuck](Lateness::Stuck) |
//!
//! A hedge costs 1 when it is sent. It earns 9 if it is answered in less time than the call had waited for it.

use std::time::Duration;

/// One hedge of each kind. An outage costs that much at each client, and a stack has many.
const INITIAL: f64 = 3.0;
/// Members that pause now and then leave long stretches in which hedges lose. This bridges them.
const FULL: f64 = 64.0;
/// A hedge that wins saves many times the time that it costs, so one win in nine is enough.
const WIN: f64 = 9.0;
/// Where hedging does not help, one call in 250 finds out whether that has changed.
const PROBE_RATIO: f64 = 0.004;
/// After this time without a hedge or a failure, an overdue call gets one again. Rare calls would take hours to earn it.
/// The time doubles whenever that does not help either.
const CALM: Duration = Duration::from_secs(10);
const MAX_CALM: Duration = Duration::from_secs(300);
const AFTER_CALM: f64 = 2.0;
/// A call is stuck when it has been overdue this many times. Chance does not do that, so the last credit is kept for real trouble.
const STUCK: u32 = 4;

/// How urgently a call needs another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lateness {
    /// Its hedge delay has passed.
    Late,
    /// It takes longer than nearly all recent ones, or its members are suspected.
    Overdue,
    /// It takes many times as long as that, or its members are on probation and a healthy one is free.
    Stuck,
}

impl Lateness {
    /// Of a call that has `waited` for longer than its hedge delay.
    pub(crate) fn after(waited: Duration, overdue: Duration) -> Self {
        if waited >= overdue * STUCK {
            Self::Stuck
        } else if waited >= overdue {
            Self::Overdue
        } else {
            Self::Late
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct HedgeCredit {
    credit: f64,
    troubled_at: Duration,
    calm: Duration,
}

impl Default for HedgeCredit {
    fn default() -> Self {
        Self { credit: INITIAL, troubled_at: Duration::ZERO, calm: CALM }
    }
}

impl HedgeCredit {
    /// `has_queue`: all calls are slow, which is reason enough for one to be overdue.
    pub(crate) fn allows(&self, lateness: Lateness, has_queue: bool) -> bool {
        let needed = match lateness {
            Lateness::Late => 3.0,
            Lateness::Overdue if has_queue => 3.0,
            Lateness::Overdue => 2.0,
            Lateness::Stuck => 1.0,
        };
        self.credit >= needed
    }

    pub(crate) fn charge(&mut self, now: Duration) {
        self.credit = (self.credit - 1.0).max(0.0);
        self.troubled_at = now;
    }

    pub(crate) fn call_failed(&mut self, now: Duration) {
        self.troubled_at = now;
    }

    pub(crate) fn won(&mut self) {
        self.credit = FULL.min(self.credit + WIN);
        self.calm = CALM;
    }

    /// A call was answered, and there is no queue.
    pub(crate) fn answered(&mut self, now: Duration) {
        self.credit = FULL.min(self.credit + PROBE_RATIO);
        if self.credit < AFTER_CALM && now.saturating_sub(self.troubled_at) >= self.calm {
            self.credit = AFTER_CALM;
            self.calm = MAX_CALM.min(self.calm * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn send(credit: &mut HedgeCredit, now: Duration, lateness: Lateness) -> bool {
        let is_allowed = credit.allows(lateness, false);
        if is_allowed {
            credit.charge(now);
        }
        is_allowed
    }

    #[test]
    fn hedges_that_lose_become_rare_and_leave_credit_for_a_member_that_freezes() {
        let mut credit = HedgeCredit::default();
        let is_hedged = |_: &u32| {
            credit.answered(NOW);
            send(&mut credit, NOW, Lateness::Late)
        };
        assert!((39..=41).contains(&(0..10_000).filter(is_hedged).count()));
        assert!(send(&mut credit, NOW, Lateness::Overdue));
        credit.won();
        assert!(credit.allows(Lateness::Late, false));
    }

    #[test]
    fn in_a_queue_only_a_call_that_is_stuck_uses_the_last_credit() {
        let mut credit = HedgeCredit::default();
        credit.charge(NOW);
        assert!(!credit.allows(Lateness::Overdue, true) && credit.allows(Lateness::Stuck, true));
    }

    #[test]
    fn rare_calls_get_their_credit_back_after_a_calm_time_that_doubles() {
        let (mut credit, mut now) = (HedgeCredit::default(), NOW);
        for calm in [CALM, CALM * 2, CALM * 4] {
            while send(&mut credit, now, Lateness::Stuck) {}
            credit.answered(now + calm / 2);
            assert!(!credit.allows(Lateness::Stuck, false));
            now += calm;
            credit.answered(now);
            assert!(credit.allows(Lateness::Overdue, false));
        }
    }
}
