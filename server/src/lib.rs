//! The common base of all wardkeep servers: nodes and supervisors.
//!
//! * [`http2`]: accepts connections, with limits for each peer, and serves a tower service on them;
//! * `handshake`, `access`: who is calling, and what it may call;
//! * [`services`], [`well_formed`]: tonic services whose errors always have an ID, a place and a reason;
//! * `health`, `reflection`: gRPC's standard services;
//! * `process_state`, `systemd`: what programs inherit, and what a daemon tells its service manager;
//! * `upgrade`: what a daemon passes on to its successor;
//! * [`error_buffer`]: errors that wait to be sent to the supervisor;
//! * [`telemetry`]: log lines, and spans for OpenTelemetry;
//! * `web_port`, `metrics`: a port for browsers and for Prometheus;
//! * `whole_file`: replaces a file in one step;
//! * `log_queue`: writes to stderr, and never waits for its reader;
//! * `wire`, `event_text`: convert the messages of `wardkeep.v1` to the steward's types and to text;
//! * `config_diff`: finds what has changed in a configuration;
//! * `deploys`: the counts of a trial, and which release is which.
//!
//! This crate is an internal part of `wardkeep-node` and `wardkeep` and changes with them. Do not depend on
//! it directly. Modules of which `wardkeep-node` exposes nothing are hidden from these pages.
#![deny(unsafe_code)]

#[doc(hidden)]
pub mod access;
pub mod boxed_service;
#[doc(hidden)]
pub mod checksum;
pub mod config_diff;
#[doc(hidden)]
pub mod connections;
#[doc(hidden)]
pub mod deploys;
pub mod error;
pub mod error_buffer;
#[doc(hidden)]
pub mod event_text;
#[doc(hidden)]
pub mod handshake;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod http1;
pub mod http2;
#[doc(hidden)]
pub mod latency;
mod limits;
#[doc(hidden)]
pub mod log_queue;
#[doc(hidden)]
pub mod memory_trim;
#[doc(hidden)]
pub mod message_size;
#[cfg(feature = "metrics")]
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod offers;
#[doc(hidden)]
pub mod open_files;
pub mod panics;
pub mod peer;
#[doc(hidden)]
pub mod preface;
#[doc(hidden)]
pub mod process_state;
#[doc(hidden)]
pub mod rapid_reset;
#[doc(hidden)]
pub mod redact;
#[cfg(feature = "reflection")]
mod reflection;
pub mod secrets;
pub mod services;
#[doc(hidden)]
pub mod sock_diag;
mod streams;
#[doc(hidden)]
pub mod systemd;
#[cfg(feature = "logs")]
pub mod telemetry;
#[doc(hidden)]
pub mod throttle;
#[doc(hidden)]
pub mod upgrade;
pub mod variables;
#[doc(hidden)]
pub mod web_port;
pub mod well_formed;
#[doc(hidden)]
pub mod whole_file;
#[doc(hidden)]
pub mod wire;

pub use streams::GoAway;
pub use well_formed::WellFormedLayer;

/// Lets a generated client or server read messages that are compressed with gzip or deflate, as grpcio sends them.
#[cfg(feature = "gzip")]
#[doc(hidden)]
#[macro_export]
macro_rules! accepting_compressed {
    ($grpc:expr) => {
        $grpc
            .accept_compressed(::tonic::codec::CompressionEncoding::Gzip)
            .accept_compressed(::tonic::codec::CompressionEncoding::Deflate)
    };
}

/// Changes nothing: compression needs the feature `gzip`.
#[cfg(not(feature = "gzip"))]
#[doc(hidden)]
#[macro_export]
macro_rules! accepting_compressed {
    ($grpc:expr) => {
        $grpc
    };
}
