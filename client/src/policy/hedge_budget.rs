//! How much of the members' time the extra attempts of one method may take. Pure: callers pass the time.
//!
//! A request mostly costs the same at every member, and a loser keeps its worker. So a hedge costs the time of its whole call.
//! Answers earn a small share of their time. A hedge that overtakes the first attempt is free, and earns a multiple of the
//! time that its call had waited. So hedges go on where members pause or hiccup, and nearly stop where requests just differ in cost.
//!
//! Times alone cannot tell a long request from a hiccup, but hedges can. After one that has not helped, calls have to take longer
//! before they get one. Each hedge that helps brings that time closer to the delay again.

use std::time::Duration;

use crate::HedgeDelay;

/// What an answer earns, as a share of its time. With the last hedge, whose cost is not known before, it stays below 5 %.
const SHARE: f64 = 0.02;
/// So little work harms no server. It gives quick methods their first hedges, before they have earned any.
const OVERDRAFT: Duration = Duration::from_millis(100);
/// A hedge that helps pays for so many that do not. With fewer, calls that are just long leave nothing for those at a paused member.
const REWARD: u32 = 3;
/// Until a hedge has helped, calls wait for this many times as long as the last one took whose hedge has lost. Costs with a heavy
/// tail soon put that out of reach, while a pause still lasts longer.
const UNPROVEN_WAIT: f64 = 2.0;
/// The largest balance, in hedges of at least 50 ms. It pays for all calls of a member that pauses, and an outage can cost that much.
const FULL: f64 = 16.0;
/// The factors of the learned wait after a hedge that has helped, and after one that has not.
struct Steps {
    after_win: f64,
    after_loss: f64,
}

/// While the budget can pay for [`PLENTY`] of hedges, the wait stays at the delay if one hedge in eleven helps. Otherwise most have
/// to help, so that some of the budget is left for the calls of a member that pauses.
const GENEROUS: Steps = Steps { after_win: 0.6, after_loss: 1.05 };
const SPARING: Steps = Steps { after_win: 0.93, after_loss: 1.4 };
const PLENTY: f64 = 12.0;

/// What is left of the learned wait after an answer. While no hedge helps, one call in some hundreds still gets one.
const AFTER_ANSWER: f64 = 0.9997;
/// The learned wait is at most this many delays. If it were longer than a hiccup, no hedge could show that it helps.
const MAX_DELAYS: u32 = 8;
/// A debt halves in this time. Otherwise one hedge of a very long request would be the last for days.
const DEBT_HALF_LIFE: Duration = Duration::from_secs(600);
/// After parallel attempts have caused a queue, they pause for this long, and return over the same time. The latency cannot say
/// when there is room again: a pool answers almost as fast at 80 % as when it is idle.
const PARALLEL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HedgeBudget {
    /// In seconds.
    balance: f64,
    /// The seconds that a call has to wait for a hedge, if that is longer than its delay.
    learned_wait: f64,
    updated_at: Duration,
    running: u32,
    has_helped: bool,
    /// The end of the latest pause of parallel attempts, and its length.
    paused_until: Option<Duration>,
    pause: Duration,
    /// While they return: the part of a call that has earned them.
    returned: f64,
}

impl HedgeBudget {
    fn update(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.updated_at);
        self.updated_at += passed;
        if self.balance < 0.0 {
            self.balance /= passed.div_duration_f64(DEBT_HALF_LIFE).exp2();
        }
        self.pay(passed * self.running);
    }

    fn steps(&self) -> Steps {
        if self.balance + OVERDRAFT.as_secs_f64() >= self.learned_wait * PLENTY { GENEROUS } else { SPARING }
    }

    /// The time from which a call gets a hedge, if the latencies of its method suggest this `delay`.
    pub(crate) fn wait(&self, delay: Duration) -> Duration {
        Duration::from_secs_f64(self.learned_wait).clamp(delay, delay * MAX_DELAYS)
    }

    /// Whether it can pay for the hedge of a call that has `waited` for so long.
    pub(crate) fn allows(&mut self, now: Duration, delay: Duration, waited: Duration) -> bool {
        self.update(now);
        let full = FULL * self.wait(delay).max(HedgeDelay::COLD).as_secs_f64();
        self.balance = self.balance.min(full);
        self.balance + OVERDRAFT.as_secs_f64() >= waited.as_secs_f64().min(full)
    }

    /// A hedge has overtaken an attempt. The hedges of its call have `cost` so much, and it had `waited` for so long.
    pub(crate) fn helped(&mut self, cost: Duration, waited: Duration) {
        self.has_helped = true;
        self.earn(cost + waited * REWARD);
        self.learned_wait *= self.steps().after_win;
    }

    /// The first attempt has won, after the call `took` so long.
    pub(crate) fn did_not_help(&mut self, delay: Duration, took: Duration) {
        let wait = self.wait(delay);
        self.learned_wait = if self.has_helped {
            wait.as_secs_f64() * self.steps().after_loss
        } else {
            wait.max(took).as_secs_f64() * UNPROVEN_WAIT
        };
    }

    /// Pays for the time that the call has `waited`, and for all further time until [`Self::hedge_ended`].
    pub(crate) fn hedge_sent(&mut self, now: Duration, waited: Duration) {
        self.update(now);
        self.pay(waited);
        self.running += 1;
    }

    pub(crate) fn hedge_ended(&mut self, now: Duration) {
        self.update(now);
        self.running = self.running.saturating_sub(1);
    }

    pub(crate) fn pay(&mut self, time: Duration) {
        self.balance -= time.as_secs_f64();
    }

    pub(crate) fn earn(&mut self, time: Duration) {
        self.balance += time.as_secs_f64();
    }

    pub(crate) fn answered(&mut self, took: Duration) {
        self.balance += took.as_secs_f64() * SHARE;
        self.learned_wait *= AFTER_ANSWER;
    }

    /// Whether a call may send several attempts at once. The pause doubles, up to 16 times, if they cause a queue again.
    pub(crate) fn allows_parallel(&mut self, now: Duration, has_queue: bool) -> bool {
        if has_queue && self.paused_until < Some(now) {
            let is_again = self.paused_until.is_some_and(|until| now < until + PARALLEL_PAUSE * 2);
            self.pause = if is_again { (self.pause * 2).min(PARALLEL_PAUSE * 16) } else { PARALLEL_PAUSE };
            self.paused_until = Some(now + self.pause);
        }
        let Some(until) = self.paused_until else { return true };

        self.returned += now.saturating_sub(until).div_duration_f64(PARALLEL_PAUSE).min(1.0);
        let is_allowed = self.returned >= 1.0;
        self.returned = self.returned.fract();
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(100);

    #[test]
    fn calls_wait_longer_after_hedges_that_did_not_help_and_less_after_those_that_did() {
        let mut budget = HedgeBudget::default();
        budget.helped(Duration::ZERO, Duration::ZERO);
        budget.did_not_help(DELAY, DELAY * 3);
        assert_eq!(budget.wait(DELAY), DELAY * 21 / 20);
        let mut rich = budget;
        rich.earn(DELAY * 16);
        for budget in [&mut budget, &mut rich] {
            budget.did_not_help(DELAY, DELAY * 3);
            budget.helped(DELAY, DELAY);
        }
        assert!(budget.wait(DELAY) > DELAY * 4 / 3);
        assert_eq!(rich.wait(DELAY), DELAY);
    }

    #[test]
    fn until_a_hedge_has_helped_only_calls_that_outlast_the_last_loss_get_one() {
        let mut budget = HedgeBudget::default();
        assert!(budget.wait(DELAY) == DELAY && budget.allows(DELAY, DELAY, DELAY));
        budget.did_not_help(DELAY, DELAY * 3);
        assert_eq!(budget.wait(DELAY), DELAY * 6);
        budget.did_not_help(DELAY, DELAY * 100);
        assert_eq!(budget.wait(DELAY), DELAY * MAX_DELAYS);
    }

    #[test]
    fn a_hedge_is_paid_in_advance_and_one_that_helps_pays_for_several() {
        let mut budget = HedgeBudget::default();
        assert!(!budget.allows(DELAY, DELAY, OVERDRAFT * 3));
        budget.helped(Duration::ZERO, OVERDRAFT);
        assert!(budget.allows(DELAY, DELAY, OVERDRAFT * 3));
    }

    #[test]
    fn a_long_hedge_uses_up_the_budget_while_it_runs_and_is_forgiven_in_the_end() {
        let mut budget = HedgeBudget::default();
        budget.earn(DELAY * 20);
        budget.hedge_sent(DELAY, DELAY);
        assert!(budget.allows(DELAY * 2, DELAY, DELAY));
        assert!(!budget.allows(DELAY * 30, DELAY, DELAY));
        budget.hedge_ended(DELAY * 400);
        assert!(!budget.allows(DEBT_HALF_LIFE, DELAY, OVERDRAFT / 2));
        assert!(budget.allows(DEBT_HALF_LIFE * 10, DELAY, OVERDRAFT / 2));
    }

    #[test]
    fn parallel_attempts_that_cause_queues_pause_for_longer_each_time_and_return_slowly() {
        let mut budget = HedgeBudget::default();
        let mut now = Duration::ZERO;
        let mut call = |has_queue| {
            now += DELAY;
            budget.allows_parallel(now, has_queue)
        };
        assert!((0..100).all(|_| call(false)));
        for calls in [600, 1_200] {
            assert!(!call(true));
            assert!((0..calls).all(|_| !call(false)));
            let parallel = [(); 3].map(|()| (0..300).filter(|_| call(false)).count());
            assert!(matches!(parallel, [74..=76, 224..=226, 300]), "{parallel:?}");
        }
    }
}
