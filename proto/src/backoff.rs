//! Pauses that grow while something keeps failing.

use std::{ops::RangeInclusive, time::Duration};

/// The pause that follows so many `earlier` ones. The first is the shortest, and each is twice the one before, up to the longest.
pub fn doubling(pauses: RangeInclusive<Duration>, earlier: u32) -> Duration {
    pauses.start().saturating_mul(2_u32.saturating_pow(earlier)).min(*pauses.end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_doubles_and_then_stays_at_its_limit() {
        let pause = |earlier| doubling(Duration::from_secs(2)..=Duration::from_secs(10), earlier).as_secs();
        assert_eq!([0, 1, 2, 3, u32::MAX].map(pause), [2, 4, 8, 10, 10]);
    }
}
