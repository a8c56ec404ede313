//! Finds out how many calls an overloaded ward should work on at a time. Pure: callers pass the time.
//!
//! By Little's law, the limit is the rate of answers times the time that a call should take. That target is a small part of the
//! time after which calls were lost, and more than they take when few are in progress. So the ward stays busy. If
//! its calls have just become slower and do not hinder each other, the limit grows with each round of calls until none waits.

use std::{collections::BTreeSet, time::Duration};

/// With more, a server with two workers answers late. With fewer, the limit hardly grows, because it counts whole calls.
const MIN_LIMIT: f64 = 3.0;
/// The mean of fewer calls says little.
const MIN_ROUND: f64 = 8.0;
/// While the mean falls below this share from round to round, the ward is working off what it had accepted without a limit.
const STEADY: f64 = 0.8;
/// The target, as a share of the time after which calls were lost. It leaves room for calls that take longer than most.
const TARGET: f64 = 0.125;
/// The target is at least this many times what calls take without a queue, so that the ward always has the next one.
const HEADROOM: f64 = 1.5;
/// The first limit is this share of what the target allows. It shows how long calls take without a queue.
const START: f64 = 0.5;

/// When a call was admitted, and its number.
pub(super) type Place = (Duration, u64);

/// The calls that have ended since the limit was last set.
#[derive(Debug, Default)]
struct Round {
    ended: f64,
    answered: f64,
    /// In seconds.
    took: f64,
    squares: f64,
    /// The sum of the places that were taken when each was admitted.
    places: f64,
}

#[derive(Debug)]
pub(super) struct AdaptiveLimit {
    limit: f64,
    /// The time after which calls were lost.
    too_long: Duration,
    /// The lowest mean time of a round, in seconds.
    quickest: f64,
    last_mean: f64,
    round: Round,
    /// The calls that count towards the limit.
    pub(super) places: BTreeSet<Place>,
}

impl AdaptiveLimit {
    /// The ward has given so many `answers` while a call took `too_long`.
    pub(super) fn new(too_long: Duration, answers: u64) -> Self {
        let limit = MIN_LIMIT.max(answers as f64 * TARGET * START);
        Self {
            limit,
            too_long,
            quickest: f64::INFINITY,
            last_mean: f64::INFINITY,
            round: Round::default(),
            places: BTreeSet::new(),
        }
    }

    pub(super) fn get(&self) -> usize {
        self.limit as usize
    }

    /// The time after which no caller should still be waiting. A pause of the machine must not reach it.
    pub(super) fn horizon(&self) -> Duration {
        (self.too_long * 2).max(Duration::from_secs(1))
    }

    /// Calls that outlast the horizon are long by nature, or wait for calls in the queue. Each makes room for two others.
    pub(super) fn release_long_calls(&mut self, now: Duration) {
        while self.places.first().is_some_and(|(admitted, _)| now > *admitted + self.horizon()) {
            self.places.pop_first();
            self.limit += 1.0;
        }
    }

    /// Counts a call that `took` so long with a place. With it, so many `places` were taken.
    pub(super) fn call_ended(&mut self, took: Duration, is_answered: bool, places: usize) {
        // Its time was up before it began, or another call of its request has failed.
        if !is_answered && took < self.too_long.mul_f64(TARGET) {
            return;
        }
        self.round.ended += 1.0;
        self.round.answered += f64::from(u8::from(is_answered));
        let seconds = if is_answered { took } else { self.too_long }.as_secs_f64();
        self.round.took += seconds;
        self.round.squares += seconds * seconds;
        self.round.places += places as f64;
        if self.round.ended < self.limit.max(MIN_ROUND) {
            return;
        }

        let Round { ended, answered, took, squares, places } = std::mem::take(&mut self.round);
        let mean = took / ended;
        // The mean may be too low by two standard errors. At the smallest limit, calls are as quick as they can be.
        let at_most = mean + 2.0 * ((squares / ended - mean * mean).max(0.0) / ended).sqrt();
        self.quickest = if self.limit > MIN_LIMIT { self.quickest.min(at_most) } else { at_most };
        let is_steady = mean >= std::mem::replace(&mut self.last_mean, mean) * STEADY;
        let needed = if is_steady { self.quickest * HEADROOM } else { self.quickest };
        let target = (self.too_long.as_secs_f64() * TARGET).max(needed);
        // These times are those of earlier places. To multiply the latest limit would overshoot.
        let fitting = places / ended * target / mean;
        let limit = if answered * 4.0 < ended {
            // The ward may still be working on calls whose callers have gone.
            self.limit / 2.0
        } else if mean < target {
            // A limit that is not used does not grow.
            fitting.min((self.places.len() + 1) as f64 * 2.0).max(self.limit)
        } else {
            fitting.min(self.limit)
        };
        self.limit = limit.max(MIN_LIMIT);
    }
}
