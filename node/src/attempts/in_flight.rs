//! What the proxy of `up` reads from its own node. An attempt that it cancels gets no reply that could say this.

use std::sync::Arc;

use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::requests;

use super::AttemptRegistry;

/// The attempts in flight at a node in this process, whose wards are programs.
pub struct AttemptsInFlight(pub(crate) Arc<AttemptRegistry>);

impl AttemptsInFlight {
    /// Adds the copies that have had an attempt so far, if this node has it. Its call has `started` then.
    pub fn complete(&self, call: Uuid, started: Instant, noted: &mut requests::Attempt) {
        let name = (call, noted.number);
        let Some(attempt) = self.0.shard(&name).in_flight.get(&name).cloned() else { return };
        let notes = attempt.notes.lock();
        noted.runs = Some(notes.runs(started + noted.started_after, true, None));
        noted.would_be_limited = notes.would_have.limited;
    }
}
