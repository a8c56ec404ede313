//! Converts times on a node's clock to the supervisor's. Without that, ages would be wrong by the difference
//! between the two clocks.

use chrono::{DateTime, TimeDelta, Utc};
use prost_types::Timestamp;
use wardkeep_proto::{date, timestamp};

/// Clocks that differ by less count as equal, because a message takes some time, too.
const TOLERANCE_MS: i64 = 1_000;

/// The difference is taken from this many reports. The one that arrived fastest is the most accurate.
const SAMPLES: u32 = 20;

/// The difference between a node's clock and the supervisor's.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clock {
    ahead_ms: i64,
    /// The largest difference in the latest reports, and how many reports that were.
    max_ahead_ms: Option<i64>,
    samples: u32,
}

impl Clock {
    /// `says` is the time that the node sent. Without it, both clocks count as equal.
    pub(crate) fn new(says: Option<Timestamp>, now: DateTime<Utc>) -> Self {
        Self { ahead_ms: ahead(says, now), ..Self::default() }
    }

    /// Takes a report into account, which was sent at `sent`. Returns whether the difference has changed.
    pub(crate) fn observe(&mut self, sent: Option<Timestamp>, now: DateTime<Utc>) -> bool {
        if sent.is_none() {
            return false;
        }
        let ahead_ms = ahead(sent, now);
        self.max_ahead_ms = self.max_ahead_ms.max(Some(ahead_ms));
        self.samples += 1;
        // A delay only makes a clock look further behind. So a report that says less is right at once.
        if self.samples < SAMPLES && ahead_ms - self.ahead_ms < TOLERANCE_MS {
            return false;
        }
        self.samples = 0;
        let max_ahead_ms = self.max_ahead_ms.take().unwrap_or_default();
        // If small changes counted, displayed times would jump with each of them.
        let changed = max_ahead_ms.abs_diff(self.ahead_ms) >= TOLERANCE_MS.unsigned_abs();
        if changed {
            self.ahead_ms = max_ahead_ms;
        }
        changed
    }

    /// How many milliseconds the node's clock is ahead. 0 if both clocks count as equal.
    pub(crate) fn ahead_ms(&self) -> i64 {
        if self.ahead_ms.abs() < TOLERANCE_MS { 0 } else { self.ahead_ms }
    }

    /// Converts a time on the node's clock to the supervisor's.
    pub(crate) fn to_local(&self, at: Option<Timestamp>) -> Option<Timestamp> {
        match self.ahead_ms() {
            0 => at,
            ahead => date(at)?.checked_sub_signed(TimeDelta::milliseconds(ahead)).map(timestamp),
        }
    }
}

/// The difference in milliseconds. 0 if the time is absent or invalid.
fn ahead(says: Option<Timestamp>, now: DateTime<Utc>) -> i64 {
    date(says).map_or(0, |at| at.signed_duration_since(now).num_milliseconds())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> DateTime<Utc> {
        DateTime::from_timestamp_millis(1_700_000_000_000 + ms).unwrap()
    }

    #[test]
    fn times_on_a_clock_that_differs_are_converted() {
        let clock = Clock::new(Some(timestamp(at(3_600_000))), at(20));
        assert_eq!(clock.ahead_ms(), 3_599_980);
        assert_eq!(clock.to_local(Some(timestamp(at(3_600_000)))), Some(timestamp(at(20))));
        assert_eq!(clock.to_local(None), None);
        let alike = Clock::new(Some(timestamp(at(-900))), at(0));
        assert_eq!((alike.ahead_ms(), alike.to_local(Some(timestamp(at(5))))), (0, Some(timestamp(at(5)))));
    }

    #[test]
    fn delayed_reports_do_not_change_the_difference_and_a_clock_that_was_set_does() {
        let mut clock = Clock::new(Some(timestamp(at(0))), at(0));
        let mut report = |sent, now| clock.observe(Some(timestamp(at(sent))), at(now));
        // The first reports had to wait while the supervisor was frozen. The last ones had not.
        assert!((1..=10).all(|n| !report(n * 500, 5_000)));
        assert!((10..20).all(|n| !report(n * 500, n * 500 + 3)));
        assert!((1..20).all(|n| !report(n * 500 - 7_200_000, n * 500)));
        assert!(report(0, 7_200_000));
        assert_eq!(clock.ahead_ms(), -7_200_000);
    }

    #[test]
    fn a_late_hello_is_corrected_by_the_next_report() {
        let mut clock = Clock::new(Some(timestamp(at(0))), at(4_600));
        assert_eq!(clock.ahead_ms(), -4_600);
        assert!(clock.observe(Some(timestamp(at(500))), at(510)));
        assert_eq!(clock.ahead_ms(), 0);
    }
}
