//! Starts that wait: for another ward, or for the next try after a quarantine.

use crate::types::{Time, WardId};

/// A start that is due, and what it waits for.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub(crate) on: WardId,
    /// When the start was due.
    pub(crate) since: Time,
}

/// The tries of a ward or group after its quarantine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tries {
    pub(crate) count: u32,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Waiting {
        due: Time,
    },
    /// The first failure ends the try.
    Trying,
    /// An operator has started it, so it has all its restarts.
    Started,
    Recovered {
        at: Time,
    },
}
