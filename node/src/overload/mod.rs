//! Protects service wards from more calls than they can handle.
//!
//! * [`call_queue`]: admits calls, lets them wait, or refuses them. [`admission`] has the rules, [`waiting`]
//!   the order.
//! * [`tenants`]: who is calling, and how much each caller may use.
//! * [`configured`]: limits that people have set. They can change at any time.
//! * [`refusal`]: refusing a call must cost next to nothing.
//! * [`turns`]: handlers that compute for long take turns.
//! * [`routes`] says which routes are overloaded, [`limit`] how many of their calls the ward should work on at a time, and
//!   [`requests`] which calls belong together. `simulation` tries that with services of many kinds, in virtual time.
//! * [`worker_queue`] is the same queue for a proxy.

pub(crate) mod admission;
pub(crate) mod call_queue;
pub(crate) mod configured;
mod limit;
pub(crate) mod refusal;
mod requests;
mod routes;
#[cfg(test)]
mod simulation;
pub(crate) mod tenants;
pub(crate) mod turns;
pub(crate) mod waiting;
pub(crate) mod worker_queue;

pub(crate) use self::{
    admission::{CallInfo, LONGEST_QUEUE, Limit},
    call_queue::*,
    configured::ConfiguredLimits,
    refusal::Refusal,
};
pub use self::{tenants::*, waiting::Priority};
