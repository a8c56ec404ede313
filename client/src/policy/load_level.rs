//! Decides how much replication the members can bear. Pure.
//!
//! Sending everything twice shortens the tail only if the members would be less than about a quarter to a
//! third busy without the copies. Above that, the copies make queues that cost more time than they save.

use std::time::Duration;

/// How much of a policy is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LoadLevel {
    /// All of it.
    Full,
    /// Another copy is sent only if the first is late.
    Hedge,
    /// Another copy is sent only if the first fails.
    Single,
}

// Thresholds of the members' utilisation, from 0 to 1. Each way back has a lower one, so that the level does
// not flap.

/// From here on, policies that send several copies at once hedge instead. The load of the copies is included.
const ALL_STEP_DOWN: f64 = 0.75;
/// From here on, every call is sent once, until the utilisation falls below [`SATURATED_UNTIL`].
const SATURATED_FROM: f64 = 0.9;
const SATURATED_UNTIL: f64 = 0.8;
/// From here on, a fixed hedge delay is raised to the median latency, until the utilisation falls below
/// [`HEDGE_BUSY_UNTIL`].
const HEDGE_BUSY_FROM: f64 = 0.33;
const HEDGE_BUSY_UNTIL: f64 = 0.25;

impl LoadLevel {
    /// Returns the next level, given the present one, for calls that send `at_once` copies at once.
    ///
    /// Several copies raise the utilisation that they are judged by. So they stop only at [`ALL_STEP_DOWN`],
    /// and start again when the members would stay below it with all copies.
    pub(crate) fn at(self, utilisation: f64, at_once: usize) -> Self {
        // `as` is exact here: there are never 2^53 copies.
        let (busy, idle) = if at_once > 1 {
            (ALL_STEP_DOWN, ALL_STEP_DOWN / at_once as f64)
        } else {
            (HEDGE_BUSY_FROM, HEDGE_BUSY_UNTIL)
        };
        match self {
            Self::Full if utilisation < busy => Self::Full,
            // One step at a time, whatever the utilisation: it will fall when the copies stop.
            Self::Full if at_once > 1 => Self::Hedge,
            Self::Full | Self::Hedge if utilisation >= SATURATED_FROM => Self::Single,
            Self::Single if utilisation >= SATURATED_UNTIL => Self::Single,
            _ if utilisation < idle => Self::Full,
            _ => Self::Hedge,
        }
    }
}

/// From this estimated load on, copies wait in queues.
const QUEUED: f64 = 0.33;
/// The first pause of the copies. It doubles each time that they cause queues again, up to 16 times.
const COPY_PAUSE: Duration = Duration::from_secs(60);
/// A pause ends when the time between calls has grown this many times.
const QUIETER: f64 = 3.0;
/// The weight of one call in the mean time between calls.
const GAP_WEIGHT: f64 = 1.0 / 64.0;

/// Keeps policies from sending several copies at once, after these have caused queues.
///
/// The estimated load cannot say when there is room for them again: a server with several places answers almost as fast
/// at 80 % as when it is idle. And each wrong try delays many calls. So after a pause, the share of calls with copies grows slowly.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CopyPause {
    until: Duration,
    times: u32,
    called_at: Duration,
    /// The mean time between calls in seconds: now, and when the pause began.
    gap: f64,
    gap_before: f64,
    calls: u32,
    /// While the copies return: the part of a call that has earned them.
    earned: f64,
}

impl CopyPause {
    /// Counts a call that would send several copies at once. Returns whether it has to hedge instead. `estimated` is
    /// the load that the latencies of its method show, at all members together: one of many clients sees few answers of each.
    pub(crate) fn holds(&mut self, now: Duration, estimated: f64) -> bool {
        if self.calls > 0 {
            let weight = GAP_WEIGHT.max(1.0 / f64::from(self.calls));
            self.gap += (now.saturating_sub(self.called_at).as_secs_f64() - self.gap) * weight;
        }
        (self.called_at, self.calls) = (self.called_at.max(now), self.calls.saturating_add(1));
        if now < self.until && self.gap > self.gap_before * QUIETER {
            self.until = Duration::ZERO;
        }
        if now >= self.until && estimated >= QUEUED {
            let is_again = self.until > Duration::ZERO && now < self.until + COPY_PAUSE * 2;
            self.times = if is_again { (self.times + 1).min(4) } else { 0 };
            (self.until, self.gap_before) = (now + COPY_PAUSE * (1 << self.times), self.gap);
        }
        if self.until.is_zero() {
            return false;
        }
        self.earned += now.saturating_sub(self.until).div_duration_f64(COPY_PAUSE).min(1.0);
        let has_earned = self.earned >= 1.0;
        self.earned = self.earned.fract();
        !has_earned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_when_idle_hedged_in_between_single_when_saturated() {
        assert_eq!(LoadLevel::Full.at(0.1, 1), LoadLevel::Full);
        assert_eq!(LoadLevel::Full.at(0.5, 1), LoadLevel::Hedge);
        assert_eq!(LoadLevel::Hedge.at(0.9, 3), LoadLevel::Single);
        assert_eq!(LoadLevel::Full.at(0.95, 1), LoadLevel::Single);
    }

    #[test]
    fn copies_that_cause_queues_pause_for_longer_each_time_or_until_calls_get_rare() {
        let (mut pause, mut now, gap) = (CopyPause::default(), Duration::ZERO, Duration::from_millis(100));
        let mut call = |gap, estimated| {
            now += gap;
            pause.holds(now, estimated)
        };
        assert!((0..100).all(|_| !call(gap, 0.3)));
        for calls in [600, 1_200] {
            assert!(call(gap, 0.4));
            assert!((0..calls).all(|_| call(gap, 0.0)));
            let with_copies = [(); 3].map(|()| (0..300).filter(|_| !call(gap, 0.0)).count());
            assert!(matches!(with_copies, [74..=76, 224..=226, 300]), "{with_copies:?}");
        }
        assert!(call(gap, 0.4));
        assert!((1..).find(|_| !call(gap * 10, 0.0)) < Some(20));
    }

    #[test]
    fn copies_return_only_after_a_clear_drop() {
        assert_eq!(LoadLevel::Hedge.at(0.3, 1), LoadLevel::Hedge);
        assert_eq!(LoadLevel::Full.at(0.3, 1), LoadLevel::Full);
        assert_eq!(LoadLevel::Hedge.at(0.2, 1), LoadLevel::Full);
        assert_eq!(LoadLevel::Single.at(0.85, 3), LoadLevel::Single);
        assert_eq!(LoadLevel::Single.at(0.6, 3), LoadLevel::Hedge);
        assert_eq!(LoadLevel::Single.at(0.1, 3), LoadLevel::Full);
    }

    #[test]
    fn the_load_that_copies_add_ends_them_only_when_the_members_are_three_quarters_busy() {
        // The members would be a fifth busy with one copy, and have three.
        assert_eq!(LoadLevel::Full.at(0.6, 3), LoadLevel::Full);
        assert_eq!(LoadLevel::Full.at(0.8, 3), LoadLevel::Hedge);
        // Without copies, the utilisation shows whether there is room for them.
        assert_eq!(LoadLevel::Hedge.at(0.2, 3), LoadLevel::Full);
        assert_eq!(LoadLevel::Hedge.at(0.3, 3), LoadLevel::Hedge);
        assert_eq!(LoadLevel::Hedge.at(0.3, 2), LoadLevel::Full);
        assert_eq!(LoadLevel::Full.at(0.95, 3).at(0.95, 3), LoadLevel::Single);
    }
}
