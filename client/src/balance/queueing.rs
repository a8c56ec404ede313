//! Estimates how busy servers are from the latencies of one method. Pure: callers pass the time.
//!
//! In a queue, latency grows with `1 / (1 - utilisation)`. So the running median is compared with the floor: the recent
//! minimum of a second median, which moves more slowly and so wanders less.

use std::time::Duration;

/// Attempts that are needed for an estimate.
const MIN_SEEN: u32 = 16;
/// The factors by which one attempt moves the two medians. The first attempts move them further.
const STEPS: [f64; 2] = [1.02, 1.004];
/// The median of `n` attempts may be too low by this factor over √n.
const DOUBT: f64 = 3.0;
/// The weight of one attempt in `beaten`.
const WEIGHT: f64 = 1.0 / 32.0;
/// The servers count as idle if this share of the attempts beats the floor. It would be half, but the floor is a minimum.
const IDLE_BEATS: f64 = 0.25;
/// A wait of this many seconds may be noise of the caller's own machine.
const NOISE: f64 = 0.001;
/// A queue that grows from the start would raise both medians alike. So until they move apart, the first attempts are the measure:
/// there is a queue if as many in a row take [`CLEARLY`] longer than the slowest of them. Chance does that less than once in 900 times.
const FIRST: u32 = 6;
const EARLY: u32 = 50;
const CLEARLY: f64 = 1.25;
/// The floor doubles in this time, because the servers may have become slower for good.
const DOUBLING: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Queueing {
    /// In seconds.
    medians: [f64; 2],
    floor: f64,
    floor_at: Duration,
    /// The share of recent attempts that were faster than the floor. Those that have waited rarely are.
    beaten: f64,
    seen: u32,
    /// The slowest of the first attempts, in seconds, and how many of the latest in a row were clearly slower.
    first: f64,
    slower: u32,
}

impl Queueing {
    pub(crate) fn record(&mut self, now: Duration, took: Duration) {
        let took = took.as_secs_f64().max(1e-6);
        if self.seen == 0 {
            (self.medians, self.floor, self.beaten) = ([took; 2], f64::INFINITY, IDLE_BEATS);
        }
        self.seen = self.seen.saturating_add(1);
        self.compare_with_first(took);
        let seen = f64::from(self.seen);
        for (median, step) in self.medians.iter_mut().zip(STEPS) {
            let step = step.max(1.0 + 1.0 / seen);
            *median = took.clamp(*median / step, *median * step);
        }
        let usual = self.medians[1] * (1.0 + DOUBT / seen.sqrt());
        let risen = now.saturating_sub(self.floor_at).div_duration_f64(DOUBLING).exp2();
        (self.floor, self.floor_at) = ((self.floor * risen).min(usual), now);
        self.beaten += (f64::from(u8::from(took < self.floor)) - self.beaten) * WEIGHT;
    }

    fn compare_with_first(&mut self, took: f64) {
        if self.seen <= FIRST {
            self.first = self.first.max(took);
        } else if self.seen < EARLY {
            self.slower = if took > self.first * CLEARLY + NOISE { self.slower + 1 } else { 0 };
            if self.slower == FIRST {
                (self.medians, self.beaten, self.seen) = ([took, self.first], 0.0, EARLY);
                self.floor = self.floor.min(self.first);
            }
        }
    }

    /// From 0 to 1. `None` if too few attempts are known.
    pub(crate) fn utilisation(&self) -> Option<f64> {
        // If latencies differ widely, the median wanders. But then many attempts still beat the floor.
        let idle = ((self.floor + NOISE) / self.medians[0]).max(self.beaten / IDLE_BEATS);
        (self.seen >= MIN_SEEN).then_some((1.0 - idle).max(0.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The utilisation after attempts of these times, in µs.
    fn after(micros: impl IntoIterator<Item = u64>) -> Option<f64> {
        let mut it = Queueing::default();
        micros.into_iter().for_each(|took| it.record(Duration::ZERO, Duration::from_micros(took)));
        it.utilisation()
    }

    #[test]
    fn four_times_the_latency_is_three_quarters_busy() {
        assert_eq!(after([20_000; 10]), None);
        assert_eq!(after([20_000; 60]), Some(0.0));
        let busy = after([20_000; 900].into_iter().chain([80_000; 100])).unwrap();
        assert!((0.7..0.8).contains(&busy), "{busy}");
    }

    #[test]
    fn a_queue_that_grows_from_the_start_is_noticed_within_twenty_attempts() {
        assert!(after((0..19).map(|i| 40_000 + i * 20_000)) > Some(0.33));
    }

    #[test]
    fn neither_a_slow_tail_nor_a_very_short_wait_is_load() {
        assert_eq!(after((1..500).map(|i| if i % 25 == 0 { 100_000 } else { 5_000 })), Some(0.0));
        assert_eq!(after([200; 60].into_iter().chain([1_000; 200])), Some(0.0));
    }
}
