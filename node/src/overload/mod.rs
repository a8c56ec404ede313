//! Protects service wards from more calls than they can handle.
//!
//! * [`call_queue`]: admits calls, lets them wait, or refuses them, by the rules in [`wardkeep_balance::admission`].
//! * [`tenants`]: who is calling, and how much each caller may use.
//! * [`configured`]: limits that people have set. They can change at any time.
//! * [`refusal`]: refusing a call must cost next to nothing.
//! * [`turns`]: handlers that compute for long take turns.
//! * [`worker_queue`] is the same queue for a proxy.

pub(crate) mod call_queue;
pub(crate) mod configured;
pub(crate) mod refusal;
pub(crate) mod tenants;
pub(crate) mod turns;
pub(crate) mod worker_queue;

pub(crate) use wardkeep_balance::admission::rules::{CallInfo, Limit};
pub use wardkeep_balance::admission::waiting::Priority;

pub use self::tenants::*;
pub(crate) use self::{call_queue::*, configured::ConfiguredLimits, refusal::Refusal};
