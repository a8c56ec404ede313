//! Hosts wards: tonic services, background tasks and external programs.
//!
//! A [`Node`] starts its wards in order, tracks their work and their pulses, catches their panics and
//! restarts those that fail. If the node has a supervisor, the supervisor's steward decides what to restart.
//! Otherwise the node's own steward does. Exactly one of them decides at any time.
//!
//! Calls arrive at the HTTP/2 server of `wardkeep_server`. `request` routes each of them to the current
//! incarnation of its ward. `control` is the control loop. It owns the states of all wards (`ward`) and the
//! session with the supervisor. It runs on its own thread and runtime, so that the node still sends
//! heartbeats, carries out commands and restarts wards while the runtime of the wards is blocked. `wardkeep_process`
//! runs external programs.
//!
//! # Features
//!
//! These are on by default. With `default-features = false`, a node has fewer dependencies.
//!
//! * `logs`: `telemetry::init` writes the log. Without it, set up a `tracing` subscriber of your own;
//! * `otlp`: exports logs and traces over OTLP. Without it, calls only pass on the trace context that they
//!   came with;
//! * `reflection`: clients such as grpcurl can ask for the services of the node;
//! * `symbols`: the stack traces of errors have function names;
//! * `gzip`: the node's own services accept compressed requests. Those of your wards depend on the feature of
//!   `tonic`.
//!
//! `mimalloc` is off by default. It makes mimalloc the allocator of your whole program. Turn it on only in a program
//! that has no `#[global_allocator]`, and never in a library.
#![deny(unsafe_code)]

mod allow;
mod attempts;
mod builder;
mod config;
mod control;
mod error;
mod fatal_requests;
mod kept;
mod last_words;
mod losers;
mod node;
mod one_off;
#[doc(hidden)]
pub mod outgoing;
mod overload;
mod reexec;
mod request;
mod restart_hook;
mod results;
mod serving;
mod signals;
mod stall;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod trial;
mod upgrader;
mod utilisation;
mod ward;

#[cfg(feature = "logs")]
pub use wardkeep_server::telemetry;
pub use wardkeep_server::{
    error::ServerError,
    error_buffer::ErrorBuffer,
    http2::{Limits, open},
    peer::{Peer, own_users, user_name, users_are_known},
    services::Services,
    well_formed::{WellFormed, WellFormedLayer},
};
pub use wardkeep_steward::{Backoff, Escalate, GroupSpec, Restart, Strategy};

pub use crate::{
    attempts::in_flight::AttemptsInFlight,
    builder::NodeBuilder,
    config::NodeConfig,
    control::NodeSnapshot,
    error::NodeError,
    last_words::last_words,
    node::{Node, NodeHandle},
    one_off::StoredReleases,
    overload::worker_queue::WorkerQueue,
    overload::{Priority, Rate, TenantLimits, Tenants},
    reexec::{has_socket_of_systemd, socket_of_systemd},
    request::Audience,
    signals::{shutdown_signal, signalled},
    upgrader::Upgrader,
    ward::rules::DeployRules,
    ward::{OnPanic, OrderError, ProcessWard, ServiceWard, TaskWard, Ward, WardContext, WorkUnit},
};
#[doc(hidden)]
pub use wardkeep_process::containers;
pub use wardkeep_process::{Describe, Listen, Program, ProgramOutput, Protocol, Recycle, Serve, StartError};

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
