//! How few calls a copy gets while it does worse than the others.

use std::time::Duration;

use wardkeep_steward::{Standing, Symptom};

/// Least time between two calls to a suspected copy, and to a convicted one.
const TRIAL_PAUSE: Duration = Duration::from_millis(400);

const CONVICT_PAUSE: Duration = Duration::from_secs(2);

/// How a copy is avoided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Avoidance {
    /// The least time between two calls that test it.
    pub(super) pause: Duration,
    /// It gets its share while the others have no free worker. A few long requests can make a good copy look slow.
    pub(super) helps_out: bool,
    pub(super) is_convicted: bool,
}

impl Avoidance {
    /// `None` if a copy with this standing gets its full share.
    pub(super) fn of(standing: Standing) -> Option<Self> {
        match standing {
            Standing::Good => None,
            Standing::Suspected(evidence) => Some(Self {
                pause: TRIAL_PAUSE,
                helps_out: evidence.symptom == Symptom::Slowness,
                is_convicted: false,
            }),
            _ => Some(Self { pause: CONVICT_PAUSE, helps_out: false, is_convicted: true }),
        }
    }
}
