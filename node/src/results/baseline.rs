//! How long calls usually take, and whether they take many times as long now.

use std::time::Duration;

use wardkeep_steward::slow_after;

/// Users do not notice slow calls that take less time.
const NOTICEABLE: Duration = Duration::from_millis(200);

/// The usual median is the mean of about so many seconds with calls, which is five minutes for a busy service.
const MEMORY: u32 = 300;

/// The median of fewer calls may be far from what is usual, so nothing is slow before there have been so many.
const ENOUGH_CALLS: u64 = 10;

/// A service that is at most 80 % busy answers this many times its usual calls while it works off a burst.
const BURST: f64 = 1.25;

/// What has lasted this long is the new normal. Otherwise a release that does more work would be slow for ever.
const ACCEPTED_AFTER: Duration = Duration::from_mins(30);

/// The median of the latest calls, and since when they have been slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slow {
    pub(crate) median: Duration,
    pub(crate) since: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Baseline {
    /// The mean of the logarithms, so that one slow first call does not dominate it.
    log_seconds: f64,
    samples: u32,
    slow: Option<Slow>,
    /// The calls that it has learned from, and their mean number in a second that has any.
    calls: u64,
    per_second: f64,
    /// The calls since they have become slow, less those of a burst of that length.
    surplus: f64,
}

impl Baseline {
    pub(crate) fn usual(&self) -> Option<Duration> {
        (self.samples > 0).then(|| Duration::from_secs_f64(self.log_seconds.exp()))
    }

    /// A call that takes longer is slow.
    pub(crate) fn limit(&self) -> Option<Duration> {
        self.usual().map(|usual| slow_after(usual).max(NOTICEABLE))
    }

    pub(crate) fn slow(&self) -> Option<Slow> {
        self.slow
    }

    /// Whether calls are slow because there are many.
    pub(crate) fn is_burst(&self) -> bool {
        self.surplus > 0.0
    }

    /// Takes the median of the last second, if most of its `calls` were answered, and that of the latest calls.
    pub(crate) fn update(
        &mut self,
        now: Duration,
        of_second: Option<Duration>,
        of_latest: Option<Duration>,
        calls: u64,
    ) {
        if self.slow.is_some_and(|slow| now.saturating_sub(slow.since) > ACCEPTED_AFTER) {
            *self = Self::default();
        }
        let limit =
            if self.calls < ENOUGH_CALLS { Duration::MAX } else { self.limit().unwrap_or(Duration::MAX) };
        let since = self.slow.map_or(now, |slow| slow.since);
        self.slow = of_latest.filter(|median| *median > limit).map(|median| Slow { median, since });
        self.surplus =
            if self.slow.is_some() { self.surplus + calls as f64 - self.per_second * BURST } else { 0.0 };

        let Some(median) = of_second else { return };
        // A slow second counts little, so that the beginning of trouble does not become what is usual.
        let weight = if median > limit { MEMORY } else { MEMORY.min(self.samples + 1) };
        if self.slow.is_none() {
            self.samples = self.samples.saturating_add(1);
            self.calls += calls;
            self.per_second += (calls as f64 - self.per_second) / f64::from(weight);
            self.log_seconds += (median.as_secs_f64().ln() - self.log_seconds) / f64::from(weight);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The baseline after seconds in which calls took so many milliseconds.
    fn after(phases: &[(u64, u64)]) -> Baseline {
        let mut baseline = Baseline::default();
        let seconds = phases.iter().flat_map(|(seconds, millis)| (0..*seconds).map(|_| *millis));
        for (second, millis) in (0..).zip(seconds) {
            let median = Some(Duration::from_millis(millis));
            baseline.update(Duration::from_secs(second), median, median, ENOUGH_CALLS);
        }
        baseline
    }

    #[test]
    fn calls_are_slow_until_they_are_quick_again_or_half_an_hour_has_passed() {
        let slow = after(&[(3, 20), (600, 900)]);
        assert_eq!(slow.slow().unwrap().since, Duration::from_secs(3));
        assert!(slow.usual().unwrap() < Duration::from_millis(21));
        assert_eq!(after(&[(3, 20), (600, 900), (1, 20)]).slow(), None);
        assert_eq!(after(&[(3, 20), (1_900, 900)]).slow(), None);
    }

    #[test]
    fn slow_calls_are_a_burst_if_more_of_them_end_than_usual() {
        for (calls, is_burst) in [(ENOUGH_CALLS, false), (ENOUGH_CALLS * 2, true)] {
            let mut baseline = after(&[(60, 20)]);
            let median = Some(Duration::from_secs(2));
            (60..65).for_each(|second| baseline.update(Duration::from_secs(second), median, median, calls));
            assert_eq!((baseline.slow().is_some(), baseline.is_burst()), (true, is_burst));
        }
    }

    #[test]
    fn one_quick_call_at_the_start_makes_no_other_slow() {
        let mut baseline = Baseline::default();
        for second in 0..30 {
            let median = Some(Duration::from_millis(if second == 0 { 20 } else { 400 }));
            baseline.update(Duration::from_secs(second), median, median, 1);
            assert_eq!(baseline.slow(), None);
        }
    }

    #[test]
    fn what_no_user_would_notice_is_not_slow() {
        assert_eq!(after(&[(60, 1), (60, 100)]).slow(), None);
        assert_eq!(after(&[(60, 1_000), (60, 3_000)]).slow(), None);
    }
}
