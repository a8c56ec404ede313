//! Sends requests, as [`wardkeep_balance`] decides.
//!
//! * [`call`]: the attempts of one call, from its request to its winner;
//! * [`members`]: the servers of a channel, each with its health and its connections;
//! * [`connection`]: HTTP/2 connections that survive any number of cancelled attempts;
//! * [`upstream`], [`tunnel`]: requests to one HTTP server, and connections after an upgrade;
//! * [`check`]: asks a gRPC server whether it has a free worker.
//!
//! This crate is an internal part of wardkeep and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only for our own crates"
)]

pub mod call;
pub mod check;
pub mod connection;
mod error;
pub mod line;
mod member;
pub mod members;
mod observer;
pub mod records;
mod response;
pub mod tunnel;
pub mod upstream;

pub use crate::{error::*, member::*, observer::*, response::*};
