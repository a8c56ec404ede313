//! How few calls a copy gets while it does worse than the others.

use std::time::Duration;

use wardkeep_steward::{Standing, Symptom};

/// Least time between two calls to a suspected copy, and to an outlier.
const TRIAL_PAUSE: Duration = Duration::from_millis(400);

const OUTLIER_PAUSE: Duration = Duration::from_secs(2);

/// After each so many tests, a copy's share of the calls gets smaller, until it is this part of its first share.
const TESTS_PER_STEP: usize = 4;
const LAST_STEP: usize = 8;

/// The calls that have tested a copy since it is avoided.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tests {
    count: usize,
    /// When the latest was sent.
    pub(super) latest: Option<Duration>,
}

impl Tests {
    /// Whether the call with this number may test one of so many copies. A quiet service makes all its calls after a pause.
    pub(super) fn is_turn(self, call: usize, copies: usize) -> bool {
        let step = LAST_STEP.min(1 + self.count / TESTS_PER_STEP);
        call.is_multiple_of(2 * copies * step + 1)
    }

    pub(super) fn count(&mut self, sent: Duration) {
        self.count = self.count.saturating_add(1);
        self.latest = Some(sent);
    }
}

/// How a copy is avoided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Avoidance {
    /// The least time between two calls that test it.
    pub(super) pause: Duration,
    /// It is only suspected of slowness, so its latency decides about its share. A few long requests can make a good copy look slow.
    pub(super) helps_out: bool,
    pub(super) is_outlier: bool,
}

impl Avoidance {
    /// `None` if a copy with this standing gets its full share.
    pub(super) fn of(standing: Standing) -> Option<Self> {
        match standing {
            Standing::Good => None,
            Standing::Suspected(evidence) => Some(Self {
                pause: TRIAL_PAUSE,
                helps_out: evidence.symptom == Symptom::Slowness,
                is_outlier: false,
            }),
            _ => Some(Self { pause: OUTLIER_PAUSE, helps_out: false, is_outlier: true }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_begin_with_a_fifth_of_the_calls_and_get_rare_but_never_end() {
        let mut tests = Tests::default();
        let mut tests_among = |calls: std::ops::Range<usize>| {
            let before = tests.count;
            for call in calls {
                if tests.is_turn(call, 2) {
                    tests.count(Duration::ZERO);
                }
            }
            tests.count - before
        };
        assert_eq!(tests_among(1..21), 4);
        tests_among(21..1_000);
        assert_eq!(tests_among(1_000..1_330), 10);
    }
}
