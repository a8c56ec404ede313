//! Decides whether work that a server has begun may be repeated. Pure: callers pass the time.
//!
//! Repeats multiply in a tree of calls, and can keep an outage going after its cause is gone. A fixed budget cannot tell that from
//! one bad server among good ones. The repeats themselves can: in a shared outage they fail, too. So each method has a credit:
//!
//! | credit | allows |
//! |---|---|
//! | from 4 | all repeats, within the budget |
//! | from 3 | one retry as a probe, which costs 1 |
//! | from 1 | failovers |
//!
//! A repeat that fails costs 1, and one that succeeds earns 1. A call that succeeds earns 0.02. So repeats go on while most of
//! them succeed, probes are at most 2 % of the calls, and there are none while every call fails.
//!
//! Each probe makes the next one twice as rare, until a repeat succeeds. Calls may succeed without the part that is overloaded, such
//! as answers from a cache. Steady probes of several tiers would then use up the little capacity that it has to recover with.
//!
//! Clients use this for their members, and nodes for their copies (`node/src/serving/retries.rs`).

use std::time::Duration;

/// With this much, an outage gets three retries, and one unlucky retry changes nothing.
const FULL: f64 = 5.0;
/// What a cheap retry earns, and up to how much. Then requests that fail everywhere do not end the rescue of others.
const CHEAP_RETRY: f64 = 3.0;
const MOST: f64 = 20.0;
const OPEN: f64 = 4.0;
const PROBE: f64 = 3.0;
/// Retries leave this much. So requests that fail everywhere cannot keep other calls from leaving a server that has died.
const RESERVE: f64 = 2.0;
const PROBE_RATIO: f64 = 0.02;
/// With these, there is a probe for every 800 calls.
const MAX_HALVINGS: u8 = 4;
/// The budget: one retry for five calls that succeed, as in Envoy and Finagle, and ten more.
const RATIO: f64 = 0.2;
const BURST: f64 = 10.0;
/// A success makes the credit full if nothing has failed for this long. Rare calls would take hours to earn it.
const CALM: Duration = Duration::from_secs(10);

/// Why work is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Its server is known to be at fault, and another one is well. The budget does not apply: a server that dies takes
    /// any number of calls with it.
    Failover,
    /// For any other reason.
    Retry,
}

/// The record of one method. See the [module](self).
#[derive(Clone, Copy, Debug)]
pub struct RetryBudget {
    credit: f64,
    /// Each retry takes one.
    tokens: f64,
    failed_at: Duration,
    /// Since a repeat has last succeeded.
    probes: u8,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { credit: FULL, tokens: BURST, failed_at: Duration::ZERO, probes: 0 }
    }
}

impl RetryBudget {
    /// Whether repeats mostly succeed.
    pub fn is_open(&self) -> bool {
        self.credit >= OPEN
    }

    /// Whether this repeat may be sent now.
    pub fn allows(&self, repeat: Repeat) -> bool {
        match repeat {
            Repeat::Failover => self.credit >= 1.0,
            Repeat::Retry => self.credit >= PROBE && self.tokens >= 1.0,
        }
    }

    /// Pays for a repeat that is sent.
    pub fn take(&mut self, repeat: Repeat) {
        if repeat == Repeat::Retry {
            self.tokens = (self.tokens - 1.0).max(0.0);
            // A probe pays at once, so that no second one starts while it runs.
            if !self.is_open() {
                self.charge(RESERVE);
                self.probes = self.probes.saturating_add(1);
            }
        }
    }

    /// No server has begun the probe that was paid for, so another one may be sent.
    pub fn give_back_probe(&mut self) {
        self.credit = self.credit.max(PROBE);
        self.probes = self.probes.saturating_sub(1);
        self.tokens = BURST.min(self.tokens + 1.0);
    }

    /// A repeat has succeeded.
    pub fn repeat_succeeded(&mut self) {
        self.credit = self.credit.max((self.credit + 1.0).clamp(OPEN, FULL));
        self.probes = 0;
    }

    /// A retry has succeeded after a quick failure. Such retries cost little, so they are worth it while one in four succeeds.
    pub fn cheap_retry_succeeded(&mut self) {
        self.credit = (self.credit + CHEAP_RETRY).clamp(OPEN, MOST);
        self.probes = 0;
    }

    /// A repeat has failed, or its call has ended without an answer.
    pub fn repeat_failed(&mut self, now: Duration, repeat: Repeat) {
        self.failed_at = now;
        self.charge(if repeat == Repeat::Failover { 0.0 } else { RESERVE });
    }

    /// A call has succeeded, with or without a repeat.
    pub fn call_succeeded(&mut self, now: Duration) {
        if now.saturating_sub(self.failed_at) >= CALM {
            self.credit = FULL;
            self.probes = 0;
        }
        // The reserve for failovers returns at the full rate. The first probe is one of the three retries that an outage gets.
        let halvings =
            if self.credit < RESERVE { 0 } else { self.probes.saturating_sub(1).min(MAX_HALVINGS) };
        self.credit = self.credit.max(FULL.min(self.credit + PROBE_RATIO / f64::from(1 << halvings)));
        self.tokens = BURST.min(self.tokens + RATIO);
    }

    /// A call has failed, with or without a repeat.
    pub fn call_failed(&mut self, now: Duration) {
        self.failed_at = now;
    }

    fn charge(&mut self, floor: f64) {
        self.credit = (self.credit - 1.0).max(floor.min(self.credit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    /// Makes calls, of which every `period`th fails at first. Returns how many of those are retried.
    fn retried(budget: &mut RetryBudget, calls: u32, period: u32, retry_succeeds: bool) -> u32 {
        let mut retries = 0;
        for call in 0..calls {
            let has_failed = call % period == 0;
            let is_retried = has_failed && budget.allows(Repeat::Retry);
            if is_retried {
                retries += 1;
                budget.take(Repeat::Retry);
                if retry_succeeds {
                    budget.repeat_succeeded()
                } else {
                    budget.repeat_failed(NOW, Repeat::Retry)
                }
            }
            if !has_failed || is_retried && retry_succeeds {
                budget.call_succeeded(NOW);
            } else {
                budget.call_failed(NOW);
            }
        }
        retries
    }

    #[test]
    fn an_outage_gets_three_retries_however_long_it_lasts() {
        assert_eq!(retried(&mut RetryBudget::default(), 10_000, 1, false), 3);
    }

    #[test]
    fn retries_that_fail_become_rare_and_leave_room_for_a_failover() {
        let mut budget = RetryBudget::default();
        retried(&mut budget, 2_000, 10, false);
        assert!((11..=12).contains(&retried(&mut budget, 10_000, 10, false)));
        assert!(!budget.is_open() && budget.allows(Repeat::Failover));
    }

    #[test]
    fn after_a_probe_has_succeeded_the_next_outage_is_probed_as_often_as_the_first() {
        let mut budget = RetryBudget::default();
        let first = retried(&mut budget, 2_000, 10, false);
        assert!(retried(&mut budget, 2_000, 10, true) > 100);
        assert_eq!(retried(&mut budget, 2_000, 10, false), first);
    }

    #[test]
    fn failovers_return_as_soon_after_many_probes_as_after_none() {
        let mut budget = RetryBudget::default();
        retried(&mut budget, 2_000, 10, false);
        (0..5).for_each(|_| budget.repeat_failed(NOW, Repeat::Failover));
        assert!(!budget.allows(Repeat::Failover));
        (0..51).for_each(|_| budget.call_succeeded(NOW));
        assert!(budget.allows(Repeat::Failover));
    }

    #[test]
    fn retries_that_succeed_are_sent_up_to_a_fifth_of_the_calls() {
        assert_eq!(retried(&mut RetryBudget::default(), 10_000, 6, true), 1_667);
        assert!((1_200..=2_010).contains(&retried(&mut RetryBudget::default(), 10_000, 2, true)));
    }

    #[test]
    fn cheap_retries_go_on_while_one_in_three_succeeds_and_end_at_one_in_ten() {
        for (period, goes_on) in [(3, true), (10, false)] {
            let mut budget = RetryBudget::default();
            let stays_open = (0..300).all(|retry| {
                if retry % period == 0 {
                    budget.cheap_retry_succeeded();
                } else {
                    budget.repeat_failed(NOW, Repeat::Retry);
                }
                budget.is_open()
            });
            assert_eq!(stays_open, goes_on);
        }
    }

    #[test]
    fn any_number_of_calls_may_leave_a_server_at_once_until_that_has_failed_five_times() {
        let mut budget = RetryBudget::default();
        (0..1_000).for_each(|_| budget.take(Repeat::Failover));
        for _ in 0..5 {
            assert!(budget.allows(Repeat::Failover));
            budget.repeat_failed(NOW, Repeat::Failover);
        }
        assert!(!budget.allows(Repeat::Failover));
    }

    #[test]
    fn retries_return_with_a_probe_that_succeeds_or_after_ten_calm_seconds() {
        let mut closed = RetryBudget::default();
        retried(&mut closed, 10, 1, false);
        let mut probed = closed;
        (0..51).for_each(|_| probed.call_succeeded(NOW));
        assert!(!probed.is_open());
        assert_eq!(retried(&mut probed, 1, 1, true), 1);
        assert!(probed.is_open());
        closed.call_succeeded(NOW + CALM);
        assert!(closed.is_open());
    }
}
