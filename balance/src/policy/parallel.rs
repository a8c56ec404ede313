//! Pauses the parallel attempts of a method after they have caused a queue. Pure: callers pass the time.

use std::{ops::RangeInclusive, time::Duration};

/// After a queue, parallel attempts pause, and return over the same time. The latency cannot say when there is room again: a pool
/// answers almost as fast at 80 % as when it is idle. The first pause is short, because a stall of the machine looks like a queue.
const PAUSES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(16);
/// A pause also lasts for so many calls. With few calls, a client notices a queue late, so each try does more harm.
const LEAST_CALLS: u32 = 500;
/// If the queue is back within so many pauses, the next pause is so many times as long.
const GROWTH: u32 = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ParallelPause {
    /// The end of the latest pause of parallel attempts, and its length.
    paused_until: Option<Duration>,
    pause: Duration,
    calls_left: u32,
    /// While they return: the part of a call that has earned them.
    returned: f64,
}

impl ParallelPause {
    /// Whether a call may send several attempts at once.
    pub(crate) fn allows_parallel(&mut self, now: Duration, has_queue: bool) -> bool {
        if let Some(until) = &mut self.paused_until
            && self.calls_left > 0
            && self.pause < *PAUSES.end()
        {
            self.calls_left -= 1;
            let overtime = now.saturating_sub(*until).min(*PAUSES.end() - self.pause);
            self.pause += overtime;
            *until += overtime;
        } else if has_queue && self.paused_until < Some(now) {
            let longer = self.pause * GROWTH;
            let is_again = self.paused_until.is_some_and(|until| now < until + longer);
            self.pause = if is_again { longer.min(*PAUSES.end()) } else { *PAUSES.start() };
            self.paused_until = Some(now + self.pause);
            self.calls_left = LEAST_CALLS;
        }
        let Some(until) = self.paused_until else { return true };

        self.returned += now.saturating_sub(until).div_duration_f64(self.pause).min(1.0);
        let is_allowed = self.returned >= 1.0;
        self.returned = self.returned.fract();
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes so many calls a second. Each says whether there is a queue, and returns whether it may race.
    fn caller(rate: u32) -> impl FnMut(bool) -> bool {
        let (mut pause, mut now) = (ParallelPause::default(), Duration::ZERO);
        move |has_queue| {
            now += Duration::from_secs(1) / rate;
            pause.allows_parallel(now, has_queue)
        }
    }

    #[test]
    fn parallel_attempts_that_cause_queues_pause_for_longer_each_time_and_return_slowly() {
        let mut call = caller(10);
        assert!((0..100).all(|_| call(false)));
        for calls in [500, 4_000, 9_600, 9_600] {
            assert!(!call(true));
            assert!((0..calls).all(|_| !call(false)));
            for percent in [10, 30, 50, 70, 90] {
                let parallel = (0..calls / 5).filter(|_| call(false)).count();
                assert!(parallel.abs_diff(calls / 5 * percent / 100) <= 1, "{parallel} of {calls}");
            }
            assert!(call(false));
        }
    }

    #[test]
    fn a_night_without_calls_does_not_lengthen_a_pause() {
        let mut pause = ParallelPause::default();
        assert!(!pause.allows_parallel(Duration::ZERO, true));
        let morning = Duration::from_hours(8);
        assert!((0..10).all(|second| pause.allows_parallel(morning + Duration::from_secs(second), false)));
    }

    #[test]
    fn a_stall_now_and_then_stops_the_racing_of_a_busy_client_only_for_a_moment() {
        let mut call = caller(1_000);
        for _ in 0..5 {
            assert!(!call(true));
            assert!((0..20_000).filter(|_| call(false)).count() >= 18_499);
        }
    }
}
