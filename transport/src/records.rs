//! What a channel and the records of a proxy know of each other.

use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{
    requests::Attempt,
    v1::{NotHedged, WouldHave},
};

/// What a channel has done with a call.
pub struct SentCall {
    /// By which nodes know it.
    pub id: Uuid,
    /// As in errors.
    pub request_id: Uuid,
    /// The times of the attempts count from here.
    pub started: Instant,
    /// Without the hedges for which a node has had no room.
    pub attempts: Vec<Attempt>,
    /// Why it has got no hedge.
    pub not_hedged: NotHedged,
    /// What the channel has left out.
    pub would_have: WouldHave,
}

/// Keeps the record of one request.
pub trait RecordCall: Send + Sync {
    /// Called when a call has its result, or has been dropped.
    fn sent(&self, call: SentCall);
}
