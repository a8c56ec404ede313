//! What clients and nodes can tell from calls about the load of a server. All but [`check`] is pure: callers pass the time.
//!
//! Hedges, waits and refusals rest on this (decision 18). `client/src/call/race/hedge.rs` looks for a free worker, and
//! `node/src/request/admission.rs` refuses a hedge without one. `node/src/overload/` has the queue, and
//! `proxy/src/queues.rs` puts the same queue in front of members.

pub mod check;
mod occupancy;
mod queueing;
mod workers;

pub use self::{
    occupancy::{Departure, Occupancy},
    queueing::Queueing,
};

/// The key of a route, or of an affinity: FNV-1a. A change would move all sessions at an upgrade.
pub fn hash(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
