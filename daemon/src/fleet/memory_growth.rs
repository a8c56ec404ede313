//! Detects programs whose memory grows steadily, as with a leak. Pure: each measurement comes with its time.
//!
//! A time window is cut into slices, and the lowest value of each slice counts. What a garbage collector
//! frees is therefore not growth. Memory grows steadily if
//!
//! * each slice is above the one before,
//! * the later half of the window grew at least two thirds as much as the earlier one (a cache that fills up
//!   levels out), and
//! * the last slice is above all values up to the end of the first one.
//!
//! The time after a start is ignored.

use std::{collections::VecDeque, time::Duration};

use wardkeep_proto::{duration, v1};

/// Steps from slice to slice in a window.
const STEPS: usize = 6;

/// Slices after a start that are ignored.
const WARMUP_SLICES: usize = 3;

/// Growth below this many bytes is not reported.
const MIN_GROWTH: u64 = 16 << 20;

/// The same for the shortest window, which finds leaks that would fill a machine within minutes.
const MIN_FAST_GROWTH: u64 = 128 << 20;

/// Growth below this part of the memory in use (one tenth) is not reported either.
const MIN_GROWTH_DIVISOR: u64 = 10;

/// The longest window, which finds slow leaks, is this many times as long as the middle one.
const LONG_WINDOW_FACTOR: u32 = 30;

/// After a gap of more than this many slices, earlier measurements no longer count.
const MAX_GAP_SLICES: u32 = 4;

/// The memory of one run of a program, observed in three windows.
#[derive(Debug)]
pub(crate) struct Trend([Window; 3]);

impl Trend {
    /// `window` is the length of the middle one.
    pub(crate) fn new(window: Duration) -> Self {
        Self([
            Window::new(window, MIN_GROWTH),
            Window::new(window.saturating_mul(LONG_WINDOW_FACTOR), MIN_GROWTH),
            Window::new(window / 4, MIN_FAST_GROWTH),
        ])
    }

    /// Adds a measurement, taken `at` this time since the first one. Returns the growth if it is steady.
    pub(crate) fn add(&mut self, at: Duration, bytes: u64) -> Option<v1::MemoryGrowth> {
        self.0.iter_mut().for_each(|window| window.add(at, bytes));
        self.0.iter().find_map(Window::growth)
    }
}

#[derive(Clone, Copy, Debug)]
struct Slice {
    began: Duration,
    least: u64,
    most: u64,
}

#[derive(Debug)]
struct Window {
    slice: Duration,
    /// Oldest first. The last one is not complete.
    slices: VecDeque<Slice>,
    /// Slices after the start that are still to be ignored.
    warmup_left: usize,
    /// The highest value before the window.
    peak_before: u64,
    min_growth: u64,
}

impl Window {
    fn new(window: Duration, min_growth: u64) -> Self {
        let slice = window / u32::try_from(STEPS).unwrap_or(1);
        Self { slice, slices: VecDeque::new(), warmup_left: WARMUP_SLICES, peak_before: 0, min_growth }
    }

    fn add(&mut self, at: Duration, bytes: u64) {
        if let Some(last) = self.slices.back_mut() {
            let since = at.saturating_sub(last.began);
            if since < self.slice {
                last.least = last.least.min(bytes);
                last.most = last.most.max(bytes);
                return;
            }
            if since > self.slice * MAX_GAP_SLICES {
                self.drop_first(self.slices.len());
            }
        }
        if self.warmup_left > 0 && !self.slices.is_empty() {
            self.warmup_left -= 1;
            self.drop_first(1);
        }
        // A window needs one slice more than it has steps. The slice that begins now comes on top.
        self.drop_first(self.slices.len().saturating_sub(STEPS + 1));
        self.slices.push_back(Slice { began: at, least: bytes, most: bytes });
    }

    fn drop_first(&mut self, slices: usize) {
        let most = self.slices.drain(..slices).map(|slice| slice.most).max();
        self.peak_before = self.peak_before.max(most.unwrap_or(0));
    }

    fn growth(&self) -> Option<v1::MemoryGrowth> {
        // The last slice is not complete, so its lowest value may still come.
        let whole: Vec<_> = self.slices.iter().take(self.slices.len().saturating_sub(1)).collect();
        let [first, .., last] = whole[..] else { return None };
        let rises = self.slices.iter().zip(self.slices.iter().skip(1)).all(|(a, b)| a.least < b.least);
        if whole.len() <= STEPS || !rises || last.least <= self.peak_before.max(first.most) {
            return None;
        }
        let middle = whole[STEPS / 2].least;
        let (early, late) = (middle - first.least, last.least - middle);
        let bytes = early + late;
        let steady = late.saturating_mul(3) >= early.saturating_mul(2);
        let matters = bytes >= self.min_growth.max(first.least / MIN_GROWTH_DIVISOR);
        let over = Some(duration(last.began.saturating_sub(first.began)));
        (steady && matters).then_some(v1::MemoryGrowth { bytes, over })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = 1_048_576.0;

    const WINDOW: Duration = Duration::from_secs(120);

    /// When a program that uses `mib(second)` MiB is first reported to grow, and by how much. Its memory is
    /// measured every two seconds.
    fn named(hours: u32, mib: impl Fn(f64) -> f64) -> Option<(Duration, v1::MemoryGrowth)> {
        let mut trend = Trend::new(WINDOW);
        (0..hours * 1_800).find_map(|look| {
            let at = Duration::from_secs(u64::from(look) * 2);
            let bytes = (mib(at.as_secs_f64()) * MIB) as u64;
            Some((at, trend.add(at, bytes)?))
        })
    }

    #[test]
    fn a_leak_is_reported_within_minutes_and_a_slow_one_within_hours() {
        let (at, growth) = named(1, |second| 10.0 + 4.0 * second).expect("4 MiB a second");
        assert_eq!((at.as_secs(), growth.bytes >> 20), (60, 144));
        let (at, growth) = named(1, |second| 10.0 + second).expect("1 MiB a second");
        assert!(at <= Duration::from_secs(240), "{at:?}");
        assert_eq!((growth.bytes >> 20, growth.over), (120, Some(duration(WINDOW))));
        let (at, growth) = named(4, |second| 200.0 + second / 60.0).expect("1 MiB a minute");
        assert!(at <= Duration::from_secs(2 * 3_600), "{at:?}");
        assert_eq!(growth.over, Some(duration(WINDOW * LONG_WINDOW_FACTOR)));
        // Also under a garbage collector, and long after the start.
        let leak = |second: f64| 300.0 + 80.0 * (second / 7.0).fract() + 2.0 * (second - 3_000.0).max(0.0);
        let (at, _) = named(2, leak).expect("2 MiB a second");
        assert!((3_000..3_300).contains(&at.as_secs()), "{at:?}");
    }

    #[test]
    fn warm_up_caches_garbage_collectors_and_noise_are_not_leaks() {
        let start = |second: f64| 500.0 * (second / 45.0).min(1.0);
        let cache = |second: f64| 50.0 + 400.0 * (1.0 - (-second / 90.0).exp());
        let collector = |second: f64| 100.0 + 300.0 * (second / 50.0).fract();
        let noise = |second: f64| 800.0 + 60.0 * (second * 0.7).sin() + 20.0 * (second / 300.0).sin();
        // A large report is made once an hour.
        let peaks = |second: f64| if second % 3_600.0 < 60.0 { 900.0 } else { 200.0 };
        for (name, mib) in [
            ("start", &start as &dyn Fn(f64) -> f64),
            ("cache", &cache),
            ("collector", &collector),
            ("noise", &noise),
            ("peaks", &peaks),
        ] {
            assert_eq!(named(12, mib), None, "{name}");
        }
    }

    #[test]
    fn a_garbage_collector_with_cycles_longer_than_the_window_is_not_reported_after_its_first_cycle() {
        let mut trend = Trend::new(WINDOW);
        let turn = 600;
        let named = (0..20 * turn / 2).filter(|look| {
            let second = look * 2;
            let bytes = (100 + second % turn) << 20;
            trend.add(Duration::from_secs(second), bytes).is_some() && second > turn
        });
        assert_eq!(named.count(), 0);
    }

    #[test]
    fn measurements_from_before_a_long_gap_do_not_count() {
        let mut trend = Trend::new(WINDOW);
        let mut add = |second: u64, mib: u64| trend.add(Duration::from_secs(second), mib << 20);
        for look in 0..30 {
            assert_eq!(add(look * 2, 100), None);
        }
        for look in 0..30 {
            assert_eq!(add(10_000 + look * 2, 1_000 + look), None);
        }
    }
}
