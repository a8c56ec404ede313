//! Notices that the calls of a route or method wait in a queue, anywhere further down.
//!
//! It compares the mean time of the latest calls with the lowest that this mean has been. Unlike a median, a mean also sees the
//! queue if most calls are answered from a cache. Unlike a recent percentile, the lowest mean does not follow an outage.

use std::time::Duration;

/// The mean is of about this many calls.
const MEMORY: f64 = 32.0;
/// The mean may be too low by this many standard errors. Until its calls show their spread, that is taken to be the mean.
const DOUBT: f64 = 3.0;
/// The mean of fewer calls is not remembered. The first call is often a trivial one.
const FIRST_CALLS: f64 = 6.0;
/// The lowest mean doubles in this time, because the method may have become slower for good.
const DOUBLING: Duration = Duration::from_secs(60);
/// It stays as it is while more than this share of the calls fails slowly. That is an outage, however long it lasts.
const OUTAGE: f64 = 0.05;
/// There is a queue if the mean is this many times the lowest, and a single call is slow from this many times.
const CONGESTED: f64 = 2.0;
const SLOW: f64 = 3.0;
/// This many seconds more may be noise of the caller's own machine.
const NOISE: f64 = 0.01;

/// The times of one route.
#[derive(Clone, Copy, Debug)]
pub struct Queueing {
    calls: f64,
    /// In seconds.
    mean: f64,
    mean_square: f64,
    lowest: f64,
    lowest_at: Duration,
    slow_failures: f64,
}

impl Default for Queueing {
    fn default() -> Self {
        Self {
            calls: 0.0,
            mean: 0.0,
            mean_square: 0.0,
            lowest: f64::INFINITY,
            lowest_at: Duration::ZERO,
            slow_failures: 0.0,
        }
    }
}

impl Queueing {
    /// Counts an answer.
    pub fn answered(&mut self, now: Duration, took: Duration) {
        if self.slow_failures > OUTAGE {
            self.lowest_at = now;
        }
        self.slow_failures -= self.slow_failures / MEMORY;
        self.calls += 1.0;
        self.add(took, self.calls.min(MEMORY));
        let variance = (self.mean_square - self.mean * self.mean).max(0.0);
        let spread = if self.calls < FIRST_CALLS { self.mean } else { variance.sqrt() };
        // A moving average has the error of a mean of twice as many calls.
        let doubt = DOUBT * spread / self.calls.min(MEMORY * 2.0).sqrt();
        // Compound interest: exact for frequent calls, and slower after a long gap.
        let risen =
            1.0 + now.saturating_sub(self.lowest_at).div_duration_f64(DOUBLING) * std::f64::consts::LN_2;
        let before = if self.calls <= FIRST_CALLS { f64::INFINITY } else { self.lowest * risen };
        self.lowest = before.min(self.mean + doubt);
        self.lowest_at = now;
    }

    /// A quick failure says nothing about a queue.
    pub fn failed(&mut self, took: Duration) {
        if self.is_slow(took) {
            self.add(took, MEMORY);
            self.slow_failures += (1.0 - self.slow_failures) / MEMORY;
        }
    }

    fn add(&mut self, took: Duration, among: f64) {
        let took = took.as_secs_f64();
        self.mean += (took - self.mean) / among;
        self.mean_square += (took * took - self.mean_square) / among;
    }

    /// Whether calls wait in a queue.
    pub fn has_queue(&self) -> bool {
        self.has_slowed_by(CONGESTED)
    }

    /// Whether the latest calls take this many times as long as usual.
    pub fn has_slowed_by(&self, factor: f64) -> bool {
        self.mean > self.lowest * factor + NOISE
    }

    /// The time from which a single call is slow. `None` before the first answer.
    pub fn slow_after(&self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.lowest * SLOW + NOISE).ok()
    }

    /// Before the first answer, any time is.
    pub fn is_longer_than_usual(&self, took: Duration) -> bool {
        self.calls == 0.0 || took.as_secs_f64() > self.lowest
    }

    /// See [`Self::slow_after`].
    pub fn is_slow(&self, took: Duration) -> bool {
        self.slow_after().is_some_and(|slow| took > slow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// 100 calls, of which two in three are answered from a cache.
    fn answer(queueing: &mut Queueing, now: Duration, uncached: Duration) {
        (0..100).for_each(|call| queueing.answered(now, if call % 3 == 0 { uncached } else { MS }));
    }

    #[test]
    fn timeouts_never_become_usual() {
        let mut queueing = Queueing::default();
        answer(&mut queueing, Duration::ZERO, MS * 50);
        for second in 0..1_000 {
            queueing.failed(MS * 500);
            queueing.answered(MS * 1_000 * second, MS);
        }
        assert!(queueing.has_queue() && queueing.is_slow(MS * 500));
    }

    #[test]
    fn times_that_differ_widely_are_no_queue() {
        let mut queueing = Queueing::default();
        let mut dice = fastrand::Rng::with_seed(1);
        let has_queue = |call: &u32| {
            queueing.answered(MS * 10 * *call, (MS * 200).mul_f64(-(1.0 - dice.f64()).ln()));
            queueing.has_queue()
        };
        assert_eq!((0..10_000).filter(has_queue).count(), 0);
    }

    #[test]
    fn one_quick_call_at_the_start_does_not_make_the_others_look_slow() {
        let mut queueing = Queueing::default();
        queueing.answered(Duration::ZERO, MS);
        (0..100).for_each(|_| queueing.answered(Duration::ZERO, MS * 200));
        assert!(!queueing.has_queue());
    }

    #[test]
    fn a_queue_behind_a_cache_is_seen_until_it_is_gone_or_has_become_usual() {
        let mut queueing = Queueing::default();
        answer(&mut queueing, Duration::ZERO, MS * 50);
        assert!(!queueing.has_queue() && !queueing.is_slow(MS * 50));
        answer(&mut queueing, Duration::ZERO, MS * 500);
        assert!(queueing.has_queue() && queueing.is_slow(MS * 500));
        let mut over = queueing;
        answer(&mut over, Duration::ZERO, MS * 50);
        assert!(!over.has_queue());
        (1..=10).for_each(|step| answer(&mut queueing, DOUBLING / 2 * step, MS * 500));
        assert!(!queueing.has_queue());
    }
}
