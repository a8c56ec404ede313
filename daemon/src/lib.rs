//! The [`supervisor`] daemon: the state of nodes, wards, jobs and deploys, its stores, and its API.
//!
//! Use it as `wardkeep::supervisor`. All else in this crate is an internal part of `wardkeep`, and changes with it.
#![forbid(unsafe_code)]
#![allow(rustdoc::private_intra_doc_links, reason = "its hidden modules are documented for contributors")]
// Without the driver, an address of PostgreSQL has no values. So the compiler sees that its users never run.
#![cfg_attr(not(feature = "postgres"), allow(unreachable_code, unused_mut, unused_variables))]

mod api;
mod certificates;
mod database;
mod deploy;
mod disk;
mod election;
#[doc(hidden)]
pub mod epoch;
#[doc(hidden)]
pub mod error;
mod failpoint;
mod fleet;
mod history;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod join_secrets;
mod launcher;
mod node_limits;
mod notify;
mod part_of_up;
#[doc(hidden)]
pub mod shared_store;
pub mod supervisor;
mod term;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[doc(hidden)]
pub mod transfer;
#[doc(hidden)]
pub mod waiting;
