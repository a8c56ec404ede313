//! What a running attempt shares with the call that waits for it.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_balance::{AttemptPhase, Cost};

use crate::connection::SentRequest;

/// The progress of a running attempt. The attempt writes it, and the call that waits for it reads it.
#[derive(Default)]
pub(crate) struct Progress {
    phase: AtomicU8,
    /// The member has begun the work, and the race does not know it yet.
    pub(crate) begun: AtomicBool,
    /// The request on its connection. Not set before it is sent, nor if the channel is the user's, which must
    /// cope with resets by itself.
    pub(crate) sent: OnceLock<SentRequest>,
    /// When a plain HTTP server has got the request a second time.
    pub(crate) resent_at: OnceLock<Instant>,
    /// What the attempt cost. Only the first report counts.
    pub(crate) cost: Arc<OnceLock<Cost>>,
}

impl Progress {
    pub(crate) fn reached(&self, phase: AttemptPhase) {
        self.phase.fetch_max(phase as u8, Relaxed);
    }

    /// Whether the attempt's stream may be reset now, `age` after it was started. If so, the reset is counted.
    pub(crate) fn may_reset(&self, now: Instant, age: Duration) -> bool {
        self.sent.get().is_none_or(|sent| sent.may_reset(now, age))
    }

    pub(crate) fn phase(&self) -> AttemptPhase {
        use AttemptPhase::{Body, Connect, Headers, Send};
        [Connect, Send, Headers, Body][usize::from(self.phase.load(Relaxed))]
    }
}
