//! What clients and nodes can tell from calls about the load of a server.
//!
//! Hedges, waits and refusals rest on this (decision 18). `balance/src/race/hedge.rs` looks for a free worker, and
//! `node/src/request/admission.rs` refuses a hedge without one. `node/src/overload/` has the queue, and
//! `proxy/src/queues.rs` puts the same queue in front of members.

mod occupancy;
mod queueing;
mod workers;

pub use self::{
    occupancy::{Departure, Occupancy, Places},
    queueing::Queueing,
};
