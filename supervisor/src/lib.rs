//! The supervisor of wardkeep, and the command `wardkeep`.
//!
//! [`supervisor::Supervisor`] is the daemon. Nodes connect to it, and its steward restarts their wards.
//! Clients find wards through its directory, and operators use its API. [`cli`] is the command line, [`console`] the page and `top`,
//! [`serve`] runs the daemons, and [`config`] reads their configuration files.
#![forbid(unsafe_code)]

mod api;
mod certificates;
pub mod cli;
pub mod config;
pub mod console;
mod database;
mod epoch;
mod error;
mod failpoint;
mod fleet;
mod history;
mod jobs;
mod launcher;
mod notify;
mod proxy;
pub mod serve;
pub mod supervisor;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
