//! How long the calls of one method wait for a hedge. Pure.
//!
//! Times alone cannot tell a long request from one that hangs, but hedges can. The wait is `usual × exp(patience × spread)`, where
//! `spread` is the standard deviation of the logarithms of the times. It begins in the tail. Each hedge that wins shortens it a lot.
//! One that loses lengthens it by the work that it has wasted, and a call that needed none shortens it by a small part of its work.
//!
//! So hedges come early where they help, and are rare where requests just differ in cost. There is no debt: a call that hangs outlasts any wait.

use std::time::Duration;

// `cargo days` shows what a change to any of these does to help and harm.

/// The patience before any hedge has ended. One in 1,000 log-normal times is longer.
const FIRST_PATIENCE: f64 = 3.1;
/// Until a hedge has lost, the wait is at most so many usual times. Otherwise times that differ widely might never get a first one.
const LONGEST_FIRST_WAIT: f64 = 16.0;
/// One in ten log-normal times is longer.
const LEAST_PATIENCE: f64 = 1.3;
/// A hedge that leaves only one worker free waits with so many times the patience.
const SCARCE_ROOM_PATIENCE: f64 = 2.0;
/// Even times that are all alike have some jitter. And cached replies must not stretch the wait without end.
const MIN_SPREAD: f64 = 0.25;
const MAX_SPREAD: f64 = 1.5;
/// The number of answers in the moving average of the usual time.
const USUAL_ANSWERS: f64 = 100.0;
/// The least number of calls in the moving average of the late share.
const LATEST_CALLS: f64 = 12.0;
/// A lost hedge lengthens the wait by this share for each usual time that its call took.
const LONGER_PER_WASTE: f64 = 0.05;
/// A call without a hedge shortens it by this share. So lost hedges waste about a hundredth of the work.
const SHORTER_PER_WORK: f64 = 0.0005;
/// A tenth, while calls hardly overlap. A lost hedge then delays no other call, and there are few calls to learn from.
const SHORTER_PER_WORK_IF_IDLE: f64 = 0.005;
/// One call changes the wait by at most this factor.
const MAX_STEP: f64 = 3.0;
/// The share of the calls that try half of the wait. It is about the share of the work that lost hedges may waste.
const EARLY_SHARE: f64 = 0.02;

#[derive(Clone, Debug)]
pub(crate) struct HedgeWait {
    /// The mean logarithm of the seconds, its variance, and of how many answers.
    usual: f64,
    variance: f64,
    answers: f64,
    patience: f64,
    has_lost_hedge: bool,
    /// The share of the latest calls that were late beside others.
    late_share: f64,
    /// The workers that the service has shown, if one was free at its latest answer. Fewer late calls than that are no queue.
    pub(super) workers: usize,
}

impl Default for HedgeWait {
    fn default() -> Self {
        Self {
            usual: 0.0,
            variance: 1.0,
            answers: 0.0,
            patience: FIRST_PATIENCE,
            has_lost_hedge: false,
            late_share: 0.0,
            workers: 0,
        }
    }
}

fn log(time: Duration) -> f64 {
    time.as_secs_f64().max(1e-6).ln()
}

impl HedgeWait {
    fn spread(&self) -> f64 {
        self.variance.sqrt().clamp(MIN_SPREAD, MAX_SPREAD)
    }

    fn time_at(&self, patience: f64) -> Option<Duration> {
        if self.answers == 0.0 {
            return None;
        }
        Duration::try_from_secs_f64((self.usual + patience * self.spread()).exp()).ok()
    }

    /// The time from which a call is late. `None` before the first answer.
    pub(crate) fn late_after(&self) -> Option<Duration> {
        self.time_at(LEAST_PATIENCE)
    }

    /// The time from which a call gets a hedge. `None` before the first answer.
    pub(crate) fn wait(&self) -> Option<Duration> {
        let most = if self.has_lost_hedge { f64::MAX } else { LONGEST_FIRST_WAIT.ln() / self.spread() };
        self.time_at(self.patience.clamp(LEAST_PATIENCE, most))
    }

    /// The wait of one call, whose `jitter` is from 0 to 1.
    ///
    /// If hangs are all about equally long, a wait that shrinks towards their length sends hedges just before their end. Those lose,
    /// and lengthen it again. So a few calls try a much shorter one.
    pub(crate) fn wait_of_call(&self, jitter: f64) -> Option<Duration> {
        let wait = self.wait()?;
        Some(if jitter < EARLY_SHARE { wait / 2 } else { wait })
    }

    /// The time from which its hedge may take the last free worker but one.
    pub(crate) fn wait_for_scarce_room(&self) -> Option<Duration> {
        self.time_at(self.patience * SCARCE_ROOM_PATIENCE)
    }

    /// Whether most calls are late. That is a queue or an outage, and hedges would add to it.
    pub(crate) fn are_most_late(&self) -> bool {
        self.late_share > 0.5
    }

    pub(crate) fn count(&mut self, is_late: bool) {
        let calls = LATEST_CALLS.max(self.workers as f64);
        self.late_share += (f64::from(u8::from(is_late)) - self.late_share) / calls;
    }

    /// Calls that hang must not make others wait longer. So a slow answer counts only in part, and the spread is that of the quick ones.
    pub(crate) fn answered(&mut self, took: Duration) {
        self.answers = USUAL_ANSWERS.min(self.answers + 1.0);
        if self.answers == 1.0 {
            self.usual = log(took);
            return;
        }
        let deviation = (log(took) - self.usual).min(self.spread() * 2.0);
        self.usual += deviation / self.answers;
        self.variance += (2.0 * deviation.min(0.0).powi(2) - self.variance) / self.answers;
    }

    /// The change of the patience for a call that `took` so long.
    fn step(&self, took: Duration, share_per_usual_time: f64) -> f64 {
        let usual_times = (log(took) - self.usual).exp();
        (1.0 + usual_times * share_per_usual_time).min(MAX_STEP).ln() / self.spread()
    }

    /// A call was answered without a hedge. Long ones count more, so calls that hang for less than the wait soon get hedges.
    pub(crate) fn answered_unhedged(&mut self, took: Duration, is_idle: bool) {
        let share = if is_idle { SHORTER_PER_WORK_IF_IDLE } else { SHORTER_PER_WORK };
        if self.patience > LEAST_PATIENCE && Some(took) < self.wait() && !self.are_most_late() {
            self.patience -= self.step(took, share);
        }
    }

    /// A call that `took` so long has failed before a hedge could answer. The next such call gets one in time, which shows whether they help.
    pub(crate) fn came_too_late(&mut self, took: Duration) {
        let in_time = (log(took / 2) - self.usual) / self.spread();
        self.patience = self.patience.min(in_time.max(LEAST_PATIENCE));
    }

    /// A hedge has won.
    pub(crate) fn shorten(&mut self) {
        self.patience /= 2.0;
    }

    /// A hedge that was due after this `wait` has lost, and its call `took` so long. Hedges that were sent together count as one.
    pub(crate) fn lengthen(&mut self, wait: Duration, took: Duration) {
        if self.answers == 0.0 {
            return;
        }
        // The first few answers may all be quick ones.
        self.has_lost_hedge |= self.answers > LATEST_CALLS;
        let when_sent = self.patience.min((log(wait) - self.usual) / self.spread());
        self.patience = self.patience.max(when_sent + self.step(took, LONGER_PER_WASTE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Duration = Duration::from_millis(150);

    fn after_usual_answers() -> HedgeWait {
        let mut hedges = HedgeWait::default();
        (0..50).for_each(|_| hedges.answered(USUAL));
        hedges
    }

    #[test]
    fn calls_that_hang_do_not_delay_the_hedge_of_the_next() {
        let mut hedges = after_usual_answers();
        (1..=240).for_each(|call| hedges.answered(if call % 12 == 0 { USUAL * 100 } else { USUAL }));
        assert!((USUAL..USUAL * 3).contains(&hedges.wait().unwrap()), "{hedges:?}");
    }

    #[test]
    fn times_that_differ_widely_do_not_put_the_first_hedge_off_for_long() {
        let mut hedges = HedgeWait::default();
        (0..50).for_each(|call| hedges.answered(if call % 2 == 0 { USUAL * 4 } else { USUAL / 4 }));
        assert!((USUAL * 4..USUAL * 17).contains(&hedges.wait().unwrap()), "{hedges:?}");
    }

    #[test]
    fn long_reports_that_were_hedged_together_triple_the_wait_and_wins_undo_that() {
        let mut hedges = after_usual_answers();
        let before = hedges.wait().unwrap();
        (0..5).for_each(|_| hedges.lengthen(before, USUAL * 1_000));
        assert!((hedges.wait().unwrap().div_duration_f64(before) - 3.0).abs() < 0.01, "{hedges:?}");
        (0..3).for_each(|_| hedges.shorten());
        assert_eq!(hedges.wait(), hedges.late_after());
    }

    #[test]
    fn calls_that_hang_for_less_than_the_wait_soon_outlast_it_unless_they_are_in_a_queue() {
        for has_queue in [false, true] {
            let mut hedges = after_usual_answers();
            (0..5).for_each(|_| hedges.lengthen(hedges.wait().unwrap(), USUAL * 1_000));
            (0..12).for_each(|_| hedges.count(has_queue));
            let hang = hedges.wait().unwrap() / 2;

            (0..2).for_each(|_| hedges.answered_unhedged(hang, true));
            assert_eq!(hedges.wait().unwrap() > hang, has_queue, "{hedges:?}");
        }
    }

    /// Every tenth call takes 20 times as long, and at first the wait is longer still. Returns the share of the last 1,000 of
    /// those that get a hedge, which needs so much time.
    fn hedged_share_of_long_calls(hedge_takes: Duration) -> f64 {
        let long = USUAL * 20;
        let mut dice = fastrand::Rng::with_seed(0);
        let mut hedges = after_usual_answers();
        (0..3).for_each(|_| hedges.lengthen(hedges.wait().unwrap(), USUAL * 1_000));

        let mut hedged = 0;
        for round in 0..1_500 {
            (0..9).for_each(|_| hedges.answered_unhedged(USUAL, false));
            let wait = hedges.wait_of_call(dice.f64()).unwrap();
            if wait >= long {
                hedges.answered_unhedged(long, false);
            } else if wait + hedge_takes < long {
                hedges.shorten();
            } else {
                hedges.lengthen(wait, long);
            }
            hedged += u32::from(round >= 500 && wait < long);
        }
        f64::from(hedged) / 1_000.0
    }

    #[test]
    fn a_long_wait_finds_hangs_of_one_length_again_and_leaves_long_requests_alone() {
        assert_eq!(hedged_share_of_long_calls(USUAL), 1.0);
        assert!(hedged_share_of_long_calls(USUAL * 20) < 0.05);
    }

    #[test]
    fn only_most_calls_being_late_is_a_queue() {
        let mut hedges = HedgeWait::default();
        for call in 0..100 {
            hedges.count(call % 4 == 0);
            assert!(!hedges.are_most_late());
        }
        (0..8).for_each(|_| hedges.count(true));
        assert!(hedges.are_most_late());
    }

    #[test]
    fn a_service_with_many_workers_needs_as_many_late_calls_for_a_queue() {
        let mut hedges = HedgeWait { workers: 100, ..HedgeWait::default() };
        (0..20).for_each(|_| hedges.count(true));
        assert!(!hedges.are_most_late());
        (0..80).for_each(|_| hedges.count(true));
        assert!(hedges.are_most_late());
    }
}
