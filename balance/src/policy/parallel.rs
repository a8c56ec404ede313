//! Pauses the parallel attempts of a method after they have caused a queue. Pure: callers pass the time.

use std::time::Duration;

/// After parallel attempts have caused a queue, they pause for this long, and return over the same time. The latency cannot say
/// when there is room again: a pool answers almost as fast at 80 % as when it is idle.
const PARALLEL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ParallelPause {
    /// The end of the latest pause of parallel attempts, and its length.
    paused_until: Option<Duration>,
    pause: Duration,
    /// While they return: the part of a call that has earned them.
    returned: f64,
}

impl ParallelPause {
    /// Whether a call may send several attempts at once. The pause doubles, up to 16 times, if they cause a queue again.
    pub(crate) fn allows_parallel(&mut self, now: Duration, has_queue: bool) -> bool {
        if has_queue && self.paused_until < Some(now) {
            let is_again = self.paused_until.is_some_and(|until| now < until + PARALLEL_PAUSE * 2);
            self.pause = if is_again { (self.pause * 2).min(PARALLEL_PAUSE * 16) } else { PARALLEL_PAUSE };
            self.paused_until = Some(now + self.pause);
        }
        let Some(until) = self.paused_until else { return true };

        self.returned += now.saturating_sub(until).div_duration_f64(PARALLEL_PAUSE).min(1.0);
        let is_allowed = self.returned >= 1.0;
        self.returned = self.returned.fract();
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(100);

    #[test]
    fn parallel_attempts_that_cause_queues_pause_for_longer_each_time_and_return_slowly() {
        let mut pause = ParallelPause::default();
        let mut now = Duration::ZERO;
        let mut call = |has_queue| {
            now += DELAY;
            pause.allows_parallel(now, has_queue)
        };
        assert!((0..100).all(|_| call(false)));
        for calls in [600, 1_200] {
            assert!(!call(true));
            assert!((0..calls).all(|_| !call(false)));
            let parallel = [(); 3].map(|()| (0..300).filter(|_| call(false)).count());
            assert!(matches!(parallel, [74..=76, 224..=226, 300]), "{parallel:?}");
        }
    }
}
