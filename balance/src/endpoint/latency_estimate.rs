//! How fast one member answers. Pure: callers pass the time.

use std::time::Duration;

use crate::endpoint::Sample;

/// Half-life of the moving averages.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// Added to the expected latency after two failures, so that a member that fails fast does not look fast. After one, it only
/// looks twice as slow: the request may be at fault, and the other members may not have room for all its calls.
const PENALTY: Duration = Duration::from_secs(1);
const PENALTY_DURATION: Duration = Duration::from_secs(3);
/// The averages have the weight of at most this many answers. Otherwise a short stall would make a busy member look slow for long.
const MEMORY: f64 = 500.0;
/// The mean of `n` answers may be wrong by this factor over √n. Clients that believe such noise all avoid the same members.
const DOUBT: f64 = 3.0;

/// The recent latencies of a member, for one method or for all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LatencyEstimate {
    /// Seconds spent and answers given, both decaying. `spent / answers` is the maximum likelihood estimate
    /// of the mean latency if latencies are exponentially distributed and some are right-censored, because
    /// the attempt was cancelled.
    spent: f64,
    answers: f64,
    decayed_at: Duration,
    /// Seconds to add to the expected latency, and until when.
    penalty: Option<(f64, Duration)>,
}

impl LatencyEstimate {
    pub(crate) fn record(&mut self, now: Duration, sample: Sample) {
        let left = fade(now, self.decayed_at, HALF_LIFE).min(MEMORY / self.answers);
        (self.spent, self.answers, self.decayed_at) = (self.spent * left, self.answers * left, now);
        match sample {
            Sample::Answered(took) => {
                self.spent += took.as_secs_f64();
                self.answers += 1.0;
            }
            Sample::AtLeast(took) | Sample::Overdue(took) | Sample::Expired(took) => {
                self.spent += took.as_secs_f64()
            }
            // This is not part of the average, where it would have an effect for longer than the failure matters.
            Sample::Failed(took) | Sample::Full(took) => {
                let penalty = if self.has_just_failed(now) { took.max(PENALTY) } else { Duration::ZERO };
                self.penalty = Some((penalty.as_secs_f64(), now + PENALTY_DURATION));
            }
            Sample::AnsweredSession | Sample::Unreachable => {}
        }
    }

    /// The expected latency, as a multiple of `usual` seconds. It is 1 while the difference may be chance, and larger after
    /// a failure.
    pub(crate) fn slowness(&self, now: Duration, usual: f64) -> f64 {
        let left = fade(now, self.decayed_at, HALF_LIFE);
        let answers = self.answers * left + 1.0;
        let mean = (self.spent * left / usual + 1.0) / answers;
        let doubt = (1.0 + DOUBT / answers.sqrt()).min(2.0);
        let penalty = self.penalty.filter(|(_, until)| now < *until).map_or(0.0, |(long, _)| long.max(usual));
        1.0_f64.max(mean / doubt).min(mean * doubt) + penalty / usual
    }

    pub(crate) fn has_just_failed(&self, now: Duration) -> bool {
        self.penalty.is_some_and(|(_, until)| now < until)
    }

    /// The mean latency in seconds, without corrections. `None` if there are too few answers.
    pub(crate) fn known_mean(&self) -> Option<f64> {
        (self.answers >= 1.0).then(|| self.spent / self.answers)
    }
}

/// What is left of something that has faded since this time.
fn fade(now: Duration, since: Duration, half_life: Duration) -> f64 {
    (-now.saturating_sub(since).div_duration_f64(half_life)).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const NOW: Duration = Duration::from_secs(100);

    fn pace(samples: impl IntoIterator<Item = Sample>) -> LatencyEstimate {
        let mut pace = LatencyEstimate::default();
        samples.into_iter().for_each(|sample| pace.record(NOW, sample));
        pace
    }

    #[test]
    fn a_cancelled_attempt_counts_as_at_least_that_long() {
        assert_eq!(pace([Sample::Answered(5 * MS); 20]).slowness(NOW, 0.005), 1.0);
        // It won once in 20 times, and was cancelled after 5 ms otherwise. So it is slower than the winner.
        let loser = pace([Sample::Answered(5 * MS)].into_iter().chain([Sample::AtLeast(5 * MS); 19]));
        assert!(loser.slowness(NOW, 0.005) > 5.0, "{loser:?}");
    }

    #[test]
    fn a_small_difference_counts_only_after_many_answers() {
        assert_eq!(pace([Sample::Answered(15 * MS); 20]).slowness(NOW, 0.01), 1.0);
        assert!(pace([Sample::Answered(15 * MS); 2_000]).slowness(NOW, 0.01) > 1.3);
        assert!(pace([Sample::Answered(7 * MS); 2_000]).slowness(NOW, 0.01) < 0.8);
    }

    #[test]
    fn a_fast_error_does_not_make_a_member_look_fast_and_is_forgotten_soon() {
        let failing = pace([Sample::Answered(20 * MS); 20].into_iter().chain([Sample::Failed(MS); 1_000]));
        assert!((10.0..100.0).contains(&failing.slowness(NOW, 0.02)));
        assert_eq!(failing.slowness(NOW + PENALTY_DURATION, 0.02), 1.0);
    }

    #[test]
    fn after_one_error_a_member_still_helps_busy_ones() {
        let member = pace([Sample::Answered(MS); 20].into_iter().chain([Sample::Failed(MS)]));
        assert_eq!(member.slowness(NOW, 0.001), 2.0);
    }

    #[test]
    fn old_latencies_are_forgotten() {
        let slow = pace([Sample::Answered(Duration::from_secs(1)); 20]);
        assert!(slow.slowness(NOW, 0.01) > 50.0);
        assert!(slow.slowness(NOW + HALF_LIFE * 12, 0.01) < 2.0);
    }
}
