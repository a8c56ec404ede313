//! Limits how many jobs begin in a period: the generic cell rate algorithm (ITU-T I.371).
//!
//! All it has to remember is one time for each limit: until when it is used up. So limits survive a restart.

use std::time::Duration;

use chrono::{DateTime, Utc};
use wardkeep_proto::v1;
use wardkeep_server::wire::to_duration;

/// A limit, and how much of it is used. Times are in milliseconds since 1970.
pub(crate) struct Used {
    /// The share of one job in the period.
    step: f64,
    per: f64,
    pub(crate) until: f64,
    now: f64,
}

impl Used {
    /// `until` is what was stored last, or 0.
    pub(crate) fn new(rate: &v1::JobRate, until: f64, now: DateTime<Utc>) -> Self {
        // Without a fraction, because that could get lost beside the milliseconds since 1970.
        let per = (to_duration(rate.per).unwrap_or(Duration::from_secs(1)).as_secs_f64() * 1e3).ceil();
        let now = now.timestamp_millis() as f64;
        // If the clock was set back, a limit is used up for one period at most.
        let until = until.clamp(now, now + per);
        Self { step: per / f64::from(rate.jobs.max(1)), per, until, now }
    }

    /// How many more jobs may begin now, and what is there of the next one.
    fn there(&self) -> f64 {
        // A little more, because `until` is a sum of many steps.
        (self.now + self.per - self.until) / self.step + 1e-3
    }

    /// How many more jobs may begin now.
    pub(crate) fn left(&self) -> usize {
        self.there() as usize
    }

    pub(crate) fn add(&mut self, jobs: usize) {
        self.until += self.step * jobs as f64;
    }

    /// When the next job may begin, if none may begin now.
    pub(crate) fn next(&self) -> Option<DateTime<Utc>> {
        let missing = 1.0 - self.there();
        let at = self.now + (missing * self.step).ceil();
        DateTime::from_timestamp_millis(at as i64).filter(|_| missing > 0.0)
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::duration;

    use super::*;

    #[test]
    fn the_jobs_of_a_period_begin_at_once_and_then_one_after_the_other() {
        let rate = v1::JobRate { jobs: 3, per: Some(duration(Duration::from_secs(1))) };
        let (mut now, mut until, mut begun) = (DateTime::UNIX_EPOCH, 0.0, Vec::new());
        while begun.len() < 12 {
            let mut used = Used::new(&rate, until, now);
            begun.extend(vec![now.timestamp_millis(); used.left()]);
            used.add(used.left());
            until = used.until;
            now = used.next().unwrap();
        }
        assert_eq!(begun[..6], [0, 0, 0, 333, 667, 1_000]);
        assert_eq!(begun[11], 3_000);
    }

    #[test]
    fn every_rate_lets_jobs_begin() {
        let mut now = DateTime::UNIX_EPOCH + chrono::TimeDelta::days(20_000);
        for (jobs, micros) in
            [(1, 1), (1, 1_200), (3, 10_000), (1, 10_100), (100_000, 1_000), (1, 1_000_000_000)]
        {
            let rate = v1::JobRate { jobs, per: Some(duration(Duration::from_micros(micros))) };
            let mut until = 0.0;
            for _ in 0..10 {
                let mut used = Used::new(&rate, until, now);
                assert!(used.left() > 0, "{jobs} in {micros} µs");
                used.add(used.left());
                until = used.until;
                now = used.next().unwrap();
            }
        }
    }
}
