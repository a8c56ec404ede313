//! Decides where a request goes, how often it is sent, and whether it is let in. It does no I/O: callers pass the time.
//!
//! * [`endpoint`]: the health and the cost of each server, and the choice among them;
//! * [`load`]: what calls show of a server's workers;
//! * [`policy`]: how many attempts a call may make. [`race`] decides on each of them;
//! * [`reset_budget`]: how many attempts may be cancelled on one connection;
//! * [`admission`]: which calls a ward works on, which wait, and which are refused.
//!
//! This crate is an internal part of wardkeep and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only for our own crates"
)]

pub mod admission;
mod codes;
pub mod endpoint;
pub mod load;
pub mod policy;
mod progress;
pub mod race;
pub mod reset_budget;
mod stats;

pub use crate::{codes::*, progress::*, stats::*};
