//! What operators see: the [`web`] UI, and what it shares with `wardkeep top` and the command line ([`operator`]).
//!
//! All are clients of the API for operators, and use the same words. [`source`] asks the supervisor, and shares each answer
//! among all who look at about the same time. So the number of open pages does not matter to the fleet.
//!
//! This crate is an internal part of `wardkeep` and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "it is public only for our own crates")]

pub mod action;
mod memo;
pub mod operator;
pub mod project;
pub mod source;
pub mod summary;
pub mod web;
