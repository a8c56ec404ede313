//! Recent latencies of each method, for percentiles. They cover the current window of time and the one before
//! it. [`Window`] does no I/O and gets the time from its caller.

use std::{sync::Arc, time::Duration};

use hdrhistogram::Histogram;
use tokio::time::Instant;
use wardkeep_proto::sync::Mutex;

/// A window lasts this long, and until it has [`MIN_SAMPLES`]. Otherwise a quiet method would never have percentiles.
const WINDOW_LENGTH: Duration = Duration::from_secs(10);
/// There are no percentiles with fewer samples.
const MIN_SAMPLES: u64 = 50;
/// A percentile is cached, and computed again after this many new samples.
const RECOMPUTE_AFTER: u64 = 64;

/// In a large window, it waits until one sample in this many is new. Fewer hardly move it.
const NEW_SHARE: u64 = 256;
/// The longest latency that is recorded. Longer ones count as this.
const MAX_RECORDED: Duration = Duration::from_secs(120);

/// The latencies of one method.
pub(crate) type Timings = Arc<Mutex<Window>>;

/// Latencies in microseconds, with two significant figures.
#[derive(Debug)]
pub struct Window {
    current: Histogram<u32>,
    /// Those of the current window, and of the one before it.
    both: Histogram<u32>,
    ends: Instant,
    /// The percentiles that have been asked for, by percent.
    cached: Vec<(f64, Duration)>,
    /// Samples since they were computed.
    new_samples: u64,
}

impl Window {
    #[allow(clippy::expect_used, reason = "constant bounds")]
    pub fn new(now: Instant) -> Self {
        let longest = MAX_RECORDED.as_micros() as u64;
        let empty = || Histogram::new_with_bounds(1, longest, 2).expect("the bounds are valid");
        Self {
            current: empty(),
            both: empty(),
            ends: now + WINDOW_LENGTH,
            cached: Vec::new(),
            new_samples: 0,
        }
    }

    /// Records how long an attempt took. An attempt that was cancelled is recorded with the time until then.
    /// Percentiles below that time are still right.
    pub fn record(&mut self, now: Instant, took: Duration) {
        self.rotate(now);
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        self.current.saturating_record(micros);
        self.both.saturating_record(micros);
        self.new_samples += 1;
    }

    /// The time within which `percent` of the attempts were answered. `None` if there are too few samples.
    pub fn percentile(&mut self, now: Instant, percent: f64) -> Option<Duration> {
        self.rotate(now);
        let samples = self.both.len();
        if samples < MIN_SAMPLES {
            return None;
        }
        let cached = self.cached.iter().find(|(known, _)| *known == percent).map(|(_, value)| *value);
        if cached.is_some() && self.new_samples < RECOMPUTE_AFTER.max(samples / NEW_SHARE) {
            return cached;
        }

        let value_at = |percent| Duration::from_micros(self.both.value_at_percentile(percent));
        for (known, value) in &mut self.cached {
            *value = value_at(*known);
        }
        self.new_samples = 0;

        let value = value_at(percent);
        // There is one entry for each percentile that a policy uses.
        if cached.is_none() && self.cached.len() < 8 {
            self.cached.push((percent, value));
        }
        Some(value)
    }

    /// Starts a new window if the current one is over.
    fn rotate(&mut self, now: Instant) {
        if now < self.ends || self.current.len() < MIN_SAMPLES {
            return;
        }
        std::mem::swap(&mut self.current, &mut self.both);
        self.current.reset();
        self.ends = now + WINDOW_LENGTH;
        self.cached.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn near(found: Option<Duration>, wanted: Duration) -> bool {
        found.is_some_and(|found| found.abs_diff(wanted) <= wanted / 50)
    }

    #[test]
    fn percentiles_need_enough_samples_and_are_right() {
        let start = Instant::now();
        let mut window = Window::new(start);
        for i in 1..=49 {
            window.record(start, MS * i);
        }
        assert_eq!(window.percentile(start, 95.0), None);
        for i in 50..=100 {
            window.record(start, MS * i);
        }
        assert!(near(window.percentile(start, 95.0), MS * 95));
        assert!(near(window.percentile(start, 50.0), MS * 50));
    }

    #[test]
    fn samples_are_forgotten_after_two_windows_unless_no_others_follow() {
        let start = Instant::now();
        let mut window = Window::new(start);
        (0..100).for_each(|_| window.record(start, MS));
        (0..100).for_each(|_| window.record(start + WINDOW_LENGTH, MS * 50));
        assert!(near(window.percentile(start + WINDOW_LENGTH, 95.0), MS * 50));
        assert!(near(window.percentile(start + WINDOW_LENGTH, 50.0), MS));
        assert!(near(window.percentile(start + WINDOW_LENGTH * 2, 50.0), MS * 50));
        assert!(near(window.percentile(start + WINDOW_LENGTH * 40, 50.0), MS * 50));
    }

    #[test]
    fn times_above_the_maximum_count_as_the_maximum() {
        let start = Instant::now();
        let mut window = Window::new(start);
        (0..100).for_each(|_| window.record(start, Duration::from_secs(100_000)));
        assert!(near(window.percentile(start, 99.0), MAX_RECORDED));
    }

    #[test]
    fn a_percentile_follows_new_samples() {
        let start = Instant::now();
        let mut window = Window::new(start);
        (0..100).for_each(|_| window.record(start, MS));
        assert!(near(window.percentile(start, 95.0), MS));
        (0..100).for_each(|_| window.record(start, MS * 20));
        assert!(near(window.percentile(start, 95.0), MS * 20));
    }
}
