//! Finds the routes of a ward that are overloaded. Pure: callers pass the time.
//!
//! Long calls alone are no overload: they may be long polls, or wait for an outside API. A route is overloaded if its calls
//! take longer than they did, pile up, and are lost because callers give up or deadlines pass.
//!
//! A route that starts under overload has no better past. If callers give up and no answer comes much sooner, a limit is tried once.

use std::{collections::BTreeMap, time::Duration};

use crate::load::Queueing;

/// Callers choose the names, so all further routes share one record.
const MAX_ROUTES: usize = 256;
/// The moving averages are of about so many calls.
const MEMORY: f64 = 16.0;
/// Some callers always leave. This share takes five losses in a row.
const LOST_SHARE: f64 = 0.25;
/// Calls pile up if there are this many times as many as usual. Callers that poll in a loop never do.
const PILE_UP: f64 = 3.0;
/// A limit is tried after so many timeouts of about the same length, with so many calls open. Visitors who leave long polls do that
/// at any time, and the timeouts of long polls are longer than this.
const TIMEOUTS_FOR_TRIAL: u64 = 16;
const CALLS_FOR_TRIAL: usize = 8;
const LONGEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The trial lasts for so many timeouts. At ten times its capacity, a program needs ten to work off what it has accepted.
const TRIAL_TIMEOUTS: u32 = 15;
/// So many answers show that the limit helps. Long polls that time out make fewer calls than that in a trial.
const ANSWERS_TO_PASS: u32 = 64;

/// Whether a route has started under overload.
#[derive(Clone, Copy, Debug)]
enum Start {
    /// So many callers have given up, each after about as long as the one before. The latest `took` so long.
    Unknown {
        timeouts: u64,
        took: Duration,
    },
    /// It has a limit. If that has brought few `answers` by this time, its calls are long by nature.
    OnTrial {
        until: Duration,
        answers: u32,
    },
    Settled,
}

impl Default for Start {
    fn default() -> Self {
        Self::Unknown { timeouts: 0, took: Duration::ZERO }
    }
}

/// How long the latest answers of a route or a ward took.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatestAnswers([Option<Duration>; 4]);

impl LatestAnswers {
    pub(super) fn add(&mut self, took: Duration) {
        self.0.rotate_right(1);
        self.0[0] = Some(took);
    }

    fn is_full(&self) -> bool {
        self.0.iter().all(Option::is_some)
    }

    fn has_any_within(&self, time: Duration) -> bool {
        self.0.iter().flatten().any(|took| *took <= time)
    }
}

/// The calls of one HTTP route or gRPC method.
#[derive(Debug, Default)]
pub(super) struct Route {
    queueing: Queueing,
    /// Those that wait or are in progress: now, and when a call that took its usual time has arrived.
    pub(super) calls: usize,
    usual_calls: f64,
    lost_share: f64,
    start: Start,
    latest: LatestAnswers,
    /// Its part of [`Admission::mean_duration`](super::admission::Admission::mean_duration).
    pub(super) mean_duration: f64,
    /// When it has last been idle, or a call has taken no longer than usual.
    pub(super) quick_at: Duration,
    /// How long those callers have waited who gave up without a deadline.
    pub(super) patience: Option<Duration>,
    pub(super) is_overloaded: bool,
}

impl Route {
    /// Counts an answer. The call had found `others` at its arrival. Returns whether it was slow.
    pub(super) fn answered(&mut self, now: Duration, took: Duration, others: usize) -> bool {
        self.queueing.answered(now, took);
        self.latest.add(took);
        if let Start::OnTrial { answers, .. } = &mut self.start {
            *answers = answers.saturating_add(1);
        }
        if !self.queueing.is_longer_than_usual(took) && !self.is_overloaded {
            self.quick_at = now;
            self.usual_calls += (others as f64 - self.usual_calls) / MEMORY;
        }
        self.queueing.is_slow(took)
    }

    /// Counts a call whose caller has gone. Returns whether it would usually have been answered by then.
    pub(super) fn abandoned(&mut self, took: Duration, has_deadline: bool) -> bool {
        self.queueing.failed(took);
        let is_lost = self.queueing.is_longer_than_usual(took);
        if is_lost && !has_deadline {
            self.patience = Some(self.patience.map_or(took, |known| (known * 3 + took) / 4));
        }
        is_lost
    }

    /// A caller has gone after a call `took` so long. All routes of the ward have had so many `answers`, and these `of_ward` last.
    pub(super) fn judge_start(
        &mut self,
        now: Duration,
        took: Duration,
        answers: u64,
        of_ward: LatestAnswers,
    ) {
        match self.start {
            // It has had a past to be compared with.
            Start::Unknown { .. } if self.is_overloaded => self.start = Start::Settled,
            Start::Unknown { timeouts, took: before } => {
                let is_timeout = took.abs_diff(before) < took / 10 && took <= LONGEST_TIMEOUT;
                let timeouts = if is_timeout { timeouts + 1 } else { timeouts / 2 };
                self.start = Start::Unknown { timeouts, took };

                let is_often =
                    timeouts >= TIMEOUTS_FOR_TRIAL && timeouts as f64 > answers as f64 * LOST_SHARE;
                // The events of long polls come at any time, and their ward answers other calls.
                let latest = if self.latest.is_full() { self.latest } else { of_ward };
                let has_queue = !latest.has_any_within(took / 2);
                if is_often && has_queue && self.calls >= CALLS_FOR_TRIAL {
                    self.start = Start::OnTrial { until: now + took * TRIAL_TIMEOUTS, answers: 0 };
                    self.queueing = Queueing::default();
                    self.usual_calls = 0.0;
                    self.patience = Some(took);
                    self.is_overloaded = true;
                }
            }
            Start::OnTrial { until, answers } if now > until => {
                self.start = Start::Settled;
                self.is_overloaded &= answers >= ANSWERS_TO_PASS;
            }
            Start::OnTrial { .. } | Start::Settled => {}
        }
    }

    /// Counts the end of a call. Once a ward `is_known` to be overloaded, one loss shows that this route is affected.
    pub(super) fn judge(&mut self, is_lost: bool, is_known: bool) {
        self.lost_share += (f64::from(u8::from(is_lost)) - self.lost_share) / MEMORY;
        let piles_up = self.calls as f64 > (self.usual_calls + 1.0) * PILE_UP;
        let is_proven = is_known || piles_up && self.lost_share > LOST_SHARE;
        self.is_overloaded |= is_lost && is_proven && self.queueing.has_queue();
    }
}

#[derive(Debug, Default)]
pub(super) struct Routes(BTreeMap<u64, Route>);

impl Routes {
    /// The key of the record in which the calls with this hash of a path count.
    pub(super) fn key(&mut self, hash: u64) -> u64 {
        if self.0.len() < MAX_ROUTES || self.0.contains_key(&hash) {
            return hash;
        }
        self.0.retain(|_, route| route.calls > 0);
        if self.0.len() < MAX_ROUTES { hash } else { 0 }
    }

    pub(super) fn get(&mut self, key: u64) -> &mut Route {
        self.0.entry(key).or_default()
    }

    pub(super) fn end_overload(&mut self) {
        for route in self.0.values_mut() {
            route.is_overloaded = false;
            route.patience = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Duration = Duration::from_millis(100);

    /// A route that had `usual_calls` at a time now has 100. They take `slowdown` times as long, and one in `every` is lost.
    fn is_overloaded(usual_calls: usize, slowdown: u32, every: u32, is_known: bool) -> bool {
        let mut route = Route::default();
        for _ in 0..100 {
            route.answered(Duration::ZERO, USUAL, usual_calls);
        }
        route.calls = 100;
        let took = USUAL * slowdown + USUAL / 2;
        for call in 0..100 {
            let is_lost = call % every == 0 && route.abandoned(took, true);
            if !is_lost {
                route.answered(Duration::ZERO, took, route.calls);
            }
            route.judge(is_lost, is_known);
        }
        route.is_overloaded
    }

    #[test]
    fn a_route_is_overloaded_if_its_calls_are_slower_and_pile_up_and_many_are_lost() {
        assert!(is_overloaded(2, 10, 2, false));
        assert!(!is_overloaded(100, 10, 2, false), "long polls in a loop, whose events have become rare");
        assert!(!is_overloaded(2, 10, 20, false), "a burst that a few callers leave");
        assert!(!is_overloaded(2, 1, 2, false), "a burst of impatient callers at a server with room");
    }

    /// A new route gives answers that take so many usual times, and then the `others` of its ward do. Then its callers give up after ten.
    fn new_route(answers: &[u32], others: &[u32]) -> Route {
        let mut route = Route { calls: 50, ..Route::default() };
        for times in answers {
            route.answered(Duration::ZERO, USUAL * *times, 50);
        }

        let mut of_ward = LatestAnswers::default();
        answers.iter().chain(others).for_each(|times| of_ward.add(USUAL * *times));
        let count = (answers.len() + others.len()) as u64;
        (0..20).for_each(|_| route.judge_start(Duration::ZERO, USUAL * 10, count, of_ward));
        route
    }

    #[test]
    fn a_new_route_gets_a_limit_if_its_answers_came_ever_later_and_not_for_long_polls() {
        assert!(new_route(&[2, 4, 6, 7, 8, 9], &[1]).is_overloaded);
        assert!(!new_route(&[7, 2, 9, 4, 1, 8], &[]).is_overloaded);
    }

    #[test]
    fn a_route_with_few_answers_gets_a_limit_unless_its_ward_answers_others_in_time() {
        assert!(new_route(&[], &[]).is_overloaded);
        assert!(new_route(&[9], &[8, 9]).is_overloaded);
        assert!(!new_route(&[], &[1]).is_overloaded);
        assert!(!new_route(&[9], &[1]).is_overloaded);
    }

    #[test]
    fn the_limit_of_a_new_route_stays_only_if_it_brings_many_answers() {
        for (answers, stays) in [(3, false), (200, true)] {
            let mut route = new_route(&[6, 7, 8, 9], &[]);
            (0..answers).for_each(|_| _ = route.answered(USUAL, USUAL, 4));
            route.judge_start(USUAL * 200, USUAL * 10, answers, LatestAnswers::default());
            assert_eq!(route.is_overloaded, stays);
        }
    }

    #[test]
    fn once_the_ward_is_overloaded_one_loss_at_a_slower_route_is_enough() {
        assert!(is_overloaded(100, 10, 20, true));
        assert!(!is_overloaded(100, 1, 20, true));
    }
}
