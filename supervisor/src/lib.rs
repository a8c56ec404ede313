//! The supervisor of wardkeep, and the command `wardkeep`.
//!
//! [`supervisor::Supervisor`] is the daemon. Nodes connect to it, and its steward restarts their wards.
//! Clients find wards through its directory, and operators use its API.
//!
//! The modules `cli`, `config`, `console` and `serve` are the inside of the command `wardkeep`. They are hidden from
//! these pages, and can change in any release.
#![forbid(unsafe_code)]
// Without the driver, an address of PostgreSQL has no values. So the compiler sees that its users never run.
#![cfg_attr(not(feature = "postgres"), allow(unreachable_code, unused_mut, unused_variables))]

mod api;
mod certificates;
#[doc(hidden)]
pub mod cli;
mod compose;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod console;
mod database;
mod deploy;
mod deprecated;
mod disk;
mod election;
mod epoch;
mod error;
mod failpoint;
mod fleet;
mod histogram;
mod history;
mod http1;
mod input;
mod jobs;
mod join_secrets;
mod launcher;
mod notify;
mod operator;
mod orphans;
mod project;
mod protobuf;
mod proxy;
#[cfg(test)]
mod reference;
mod report;
#[doc(hidden)]
pub mod serve;
mod shared_store;
pub mod supervisor;
mod term;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transfer;
mod waiting;

#[doc(hidden)]
pub use crate::deprecated::*;
