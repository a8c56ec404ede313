//! gRFC A6's `retryPolicy`: one attempt at a time, with growing pauses between them. Pure.

use std::time::Duration;

use crate::Codes;

/// How far a pause may differ from its nominal length, up or down.
const JITTER: f64 = 0.2;

/// When a call that has failed is sent again.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Retry {
    /// Including the first.
    pub(crate) max_attempts: u32,
    pub(crate) initial_backoff: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) multiplier: f64,
    /// Failures with other codes end the call.
    pub(crate) codes: Codes,
}

impl Retry {
    /// The pause that follows this number of earlier pauses. `spread` is the jitter, from 0 (shortest) to 1 (longest).
    pub(crate) fn backoff(&self, earlier: u32, spread: f64) -> Duration {
        let nominal = self.initial_backoff.as_secs_f64() * self.multiplier.powf(f64::from(earlier));
        let jitter = 1.0 + JITTER * (2.0 * spread.clamp(0.0, 1.0) - 1.0);
        Duration::from_secs_f64(nominal.min(self.max_backoff.as_secs_f64()) * jitter)
    }
}
