//! A clock for the age of work. It advances only while the wards can make progress.
//!
//! The clock stops while the runtime of the wards is blocked, for example by a flood of calls or because
//! other programs use the CPU. No ward could run in that time, so none is late. But a runtime that is blocked
//! for long, or again and again, may be blocked by a ward, and that ward is found by the age of its work. So
//! the clock stops for at most [`MAX_FORGIVEN`] at a time, and this allowance comes back slowly.

use std::time::Duration;

/// Longest time for which the clock stops in a row.
const MAX_FORGIVEN: Duration = Duration::from_secs(2);

/// While the clock runs, the allowance grows by the elapsed time divided by this. The clock therefore stops
/// for at most a fifth of all time.
const REGAIN_DIVISOR: u32 = 4;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct ActiveTime {
    /// The time on this clock.
    pub(crate) total: Duration,
    /// How much of the allowance is used up.
    used: Duration,
}

impl ActiveTime {
    /// Accounts for `time` that has passed. `ran` says whether the runtime has run tasks in it.
    pub(crate) fn advance(&mut self, time: Duration, ran: bool) {
        let forgiven = if ran { Duration::ZERO } else { time.min(MAX_FORGIVEN - self.used) };
        let counts = time - forgiven;
        self.total += counts;
        self.used = (self.used + forgiven).saturating_sub(counts / REGAIN_DIVISOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Advances the clock by 50 ms, `times` times. Returns how far it went.
    fn advance(time: &mut ActiveTime, times: u32, ran: bool) -> Duration {
        let before = time.total;
        (0..times).for_each(|_| time.advance(50 * MS, ran));
        time.total - before
    }

    #[test]
    fn a_short_stall_of_the_runtime_makes_no_work_late() {
        let mut time = ActiveTime::default();
        assert_eq!(advance(&mut time, 10, true), 500 * MS);
        assert_eq!(advance(&mut time, 30, false), Duration::ZERO);
        assert_eq!(advance(&mut time, 10, true), 500 * MS);
    }

    #[test]
    fn a_long_stall_of_the_runtime_counts_as_time_for_work() {
        let mut time = ActiveTime::default();
        assert_eq!(advance(&mut time, 40, false), Duration::ZERO);
        assert!(advance(&mut time, 40, false) >= 1_600 * MS);
    }

    #[test]
    fn repeated_stalls_stop_the_clock_for_at_most_a_fifth_of_the_time() {
        let mut time = ActiveTime::default();
        (0..1_000).for_each(|_| {
            advance(&mut time, 1, true);
            advance(&mut time, 9, false);
        });
        let (all, total) = (500_000 * MS, time.total);
        assert!(all - total <= all / 5 + MAX_FORGIVEN, "{total:?} of {all:?}");
    }
}
