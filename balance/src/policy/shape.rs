//! Finds the hedge delay in the shape of a method's latencies. Pure.
//!
//! A high percentile is a good delay only while the slow attempts are rarer than it. If one in ten takes 100 ms longer, the
//! 95th percentile is one of those. The faster half is not affected by them, and shows where the usual attempts end.

use std::time::Duration;

/// The delay is never later than this percentile.
pub const LATEST: f64 = 94.0;
/// If latencies are lognormal, the median times (median / 10th percentile) to this power is about the 94th percentile.
const SPREAD_POWER: f64 = 1.25;
/// The usual attempts end no earlier than this many medians, however alike the faster ones are.
const LEAST_SPREAD: f64 = 1.5;
/// If this percentile is slow, two slow attempts in a row happen to about one call in a thousand.
const COMMON: f64 = 97.0;

/// What the latencies say about hedging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) delay: Duration,
    /// Slow attempts are so common that a second one is not enough.
    pub(crate) is_often_slow: bool,
}

impl Shape {
    /// `None` if too few attempts are known.
    pub(crate) fn of(percentile: impl Fn(f64) -> Option<Duration>) -> Option<Self> {
        let (fast, median) = (percentile(10.0)?.max(Duration::from_micros(1)), percentile(50.0)?);
        let usual = median.mul_f64(median.div_duration_f64(fast).powf(SPREAD_POWER).max(LEAST_SPREAD));
        // A slow attempt is cancelled when its hedge has won, so it is known with the delay and the time of that.
        Some(Self {
            delay: usual.min(percentile(LATEST)?),
            is_often_slow: percentile(COMMON)? > usual + fast,
        })
    }
}
