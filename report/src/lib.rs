//! What there is to say about a fleet, for the command, the page, `top` and notifications alike.
//!
//! It does no I/O.
//!
//! This crate is an internal part of `wardkeep` and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "it is public only for our own crates")]

pub mod alarms;
pub(crate) mod causes;
pub mod changes;
pub mod containers;
mod crashes;
pub mod deploys;
#[cfg(any(test, feature = "testing"))]
pub mod examples;
pub mod figures;
mod finding;
pub mod format;
pub mod graph;
pub mod links;
pub mod names;
pub mod narrative;
mod placements;
pub mod problems;
pub mod proof;
pub mod proxies;
pub mod releases;
pub mod repeats;
pub mod requests;
pub mod schedules;
pub mod services;
pub mod shortages;
pub mod tree;
pub mod upgrades;
pub mod words;
