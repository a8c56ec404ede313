//! Protects service wards from more calls than they can handle.
//!
//! * [`call_queue`]: admits calls, lets them wait, or refuses them. [`admission`] has the rules, [`waiting`]
//!   the order.
//! * [`tenants`]: who is calling, and how much each caller may use.
//! * [`configured`]: limits that people have set. They can change at any time.
//! * [`refusal`]: refusing a call must cost next to nothing.
//! * [`turns`]: handlers that compute for long take turns.
//! * [`limit`] finds out how many calls a ward should work on at a time. `simulation` tries it with services of
//!   many kinds, in virtual time.

pub(crate) mod admission;
pub(crate) mod call_queue;
pub(crate) mod configured;
pub(crate) mod limit;
pub(crate) mod refusal;
#[cfg(test)]
mod simulation;
pub(crate) mod tenants;
pub(crate) mod turns;
pub(crate) mod waiting;

pub(crate) use self::{
    admission::Limit, call_queue::*, configured::ConfiguredLimits, limit::AdaptiveLimit, refusal::Refusal,
};
pub use self::{tenants::*, waiting::Priority};
