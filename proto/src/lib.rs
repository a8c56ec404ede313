//! The wire contract of wardkeep, and the helpers that every crate needs to speak it:
//!
//! * [`v1`]: the messages and services of `wardkeep.v1`, generated at build time without `protoc`;
//! * [`Error`]: the well-formed error, its kinds and its `google.rpc` form;
//! * [`context`]: what a request carries from hop to hop (request ID, attempt, deadline);
//! * [`headers`], [`early_headers`], [`framing`]: header names, headers that follow in the body, and message
//!   boundaries;
//! * [`trace`]: reads and writes W3C trace context;
//! * [`endpoint`], [`checked`]: the settings of connections, and replies that cannot panic tonic;
//! * [`identity`], [`tls`]: who a peer is, and what servers and clients need of TLS;
//! * [`descriptors`]: which methods stream, and which are idempotent;
//! * [`fields`]: compares two replies by their fields;
//! * [`text`]: makes text from elsewhere safe to display.
//!
//! This crate opens no connections on its own and starts no tasks.
//!
//! # Features
//!
//! None is on by default.
//!
//! * `opentelemetry`: spans of an OpenTelemetry layer pass their trace context on;
//! * `anyhow`, `eyre`: `.unexpected()` for results with the error types of these crates;
//! * `compare-http`: compares the replies of HTTP services, for deploys;
//! * `symbols`: resolves the addresses of a stack to function names.
#![deny(unsafe_code)]

#[doc(hidden)]
pub mod affinity;
#[doc(hidden)]
pub mod attempt;
#[doc(hidden)]
pub mod backoff;
pub mod batched_writes;
#[doc(hidden)]
pub mod causes;
pub mod checked;
pub mod context;
mod convert;
pub mod descriptors;
pub mod early_headers;
pub mod endpoint;
pub mod error;
pub mod fields;
pub mod framing;
pub mod headers;
#[doc(hidden)]
pub mod hooked_io;
pub mod http2;
pub mod identity;
#[doc(hidden)]
pub mod outgoing;
#[doc(hidden)]
pub mod patterns;
#[doc(hidden)]
pub mod protocol;
pub mod reflection;
#[doc(hidden)]
pub mod requests;
#[doc(hidden)]
pub mod retry_budget;
#[doc(hidden)]
pub mod stable_hash;
pub mod supervisors;
#[doc(hidden)]
pub mod sync;
pub mod text;
pub mod tls;
pub mod trace;

pub use crate::{
    convert::{cut, date, duration, machine_name, new_id, prefix, timestamp, to_duration},
    error::{Error, Kind, ResultExt},
};

/// Messages, clients and servers of the package `wardkeep.v1`.
#[allow(missing_docs, clippy::derive_partial_eq_without_eq, clippy::large_enum_variant)]
pub mod v1 {
    tonic::include_proto!("wardkeep.v1");
}

/// Descriptors of `wardkeep.v1`, for reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/wardkeep.v1.bin"));
