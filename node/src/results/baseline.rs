//! How long calls usually take, and whether they take many times as long now.

use std::time::Duration;

/// Calls are slow if their median is this many times the usual one, as for a ward among its namesakes. They must also
/// take [`MARGIN`] longer, because a user does not notice less.
const FACTOR: u32 = 5;
const MARGIN: Duration = Duration::from_millis(200);

/// The usual median is the mean of about so many seconds with calls, which is five minutes for a busy service.
const MEMORY: u32 = 300;

/// What has lasted this long is the new normal. Otherwise a release that does more work would be slow for ever.
const ACCEPTED_AFTER: Duration = Duration::from_secs(30 * 60);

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
}

impl Baseline {
    pub(crate) fn usual(&self) -> Option<Duration> {
        (self.samples > 0).then(|| Duration::from_secs_f64(self.log_seconds.exp()))
    }

    /// A call that takes longer is slow.
    pub(crate) fn limit(&self) -> Option<Duration> {
        self.usual().map(|usual| (usual * FACTOR).max(usual + MARGIN))
    }

    pub(crate) fn slow(&self) -> Option<Slow> {
        self.slow
    }

    /// Takes the median of the last second, if most of its calls were answered, and that of the latest calls.
    pub(crate) fn update(&mut self, now: Duration, of_second: Option<Duration>, of_latest: Option<Duration>) {
        if self.slow.is_some_and(|slow| now.saturating_sub(slow.since) > ACCEPTED_AFTER) {
            *self = Self::default();
        }
        let limit = self.limit().unwrap_or(Duration::MAX);
        let since = self.slow.map_or(now, |slow| slow.since);
        self.slow = of_latest.filter(|median| *median > limit).map(|median| Slow { median, since });
        let Some(median) = of_second else { return };
        // A slow second counts little, so that the beginning of trouble does not become what is usual.
        let weight = if median > limit { MEMORY } else { MEMORY.min(self.samples + 1) };
        if self.slow.is_none() {
            self.samples = self.samples.saturating_add(1);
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
            baseline.update(Duration::from_secs(second), median, median);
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
    fn what_no_user_would_notice_is_not_slow() {
        assert_eq!(after(&[(60, 1), (60, 100)]).slow(), None);
        assert_eq!(after(&[(60, 1_000), (60, 3_000)]).slow(), None);
    }
}
