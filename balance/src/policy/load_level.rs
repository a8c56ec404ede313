//! Decides how much replication the members can bear. Pure.
//!
//! Sending everything twice shortens the tail only if the members would be less than about a quarter to a
//! third busy without the copies. Above that, the copies make queues that cost more time than they save.

/// How much of a policy is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadLevel {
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
