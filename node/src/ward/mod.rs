//! The wards that a node hosts.
//!
//! * [`description`]: how the owner declares a ward. [`service`], [`task`] and [`process`] run the three
//!   kinds.
//! * [`table`]: the state of all wards. [`entry`] is one of them.
//! * [`start`] and [`stop`] carry out orders. [`events`] records what happens without one. [`report`] is what
//!   others learn about it.
//! * [`incarnation`], [`context`]: one run of a ward, and what the ward's code sees of it.
//! * [`heartbeat`], [`health`], [`notify_state`]: how the node knows that a ward is alive.
//! * [`rules`]: its settings about its results, and its start order. [`waiting`]: when it only waits for a dependency.
//! * [`reply_cache`]: deduplication for service wards.
//!
//! A stop takes three steps, and each has a time limit. The ward's context is cancelled. After its grace, its
//! code is aborted at its next await. What still does not return is abandoned. (Programs get a stop signal,
//! then SIGKILL.) An abandoned incarnation gets no more calls, and its late replies are dropped and counted.
//!
//! A node may host very many wards. State that an idle ward does not need is created on first use, and
//! specifications that differ only by name are shared.

pub(crate) mod context;
pub(crate) mod description;
pub(crate) mod entry;
pub(crate) mod events;
mod handover;
pub(crate) mod health;
pub(crate) mod heartbeat;
pub(crate) mod incarnation;
mod links;
pub(crate) mod notify_state;
pub(crate) mod process;
pub(crate) mod progress;
mod releases;
pub(crate) mod reply_cache;
pub(crate) mod report;
pub(crate) mod rules;
pub(crate) mod service;
pub(crate) mod start;
pub(crate) mod stop;
pub(crate) mod table;
pub(crate) mod task;
mod waiting;

pub use self::{context::*, description::*, rules::OrderError, service::*};
pub(crate) use self::{
    entry::*, heartbeat::*, incarnation::*, notify_state::*, progress::*, reply_cache::*, rules::Rules,
    table::*,
};
