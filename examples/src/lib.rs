//! The parts of the example programs.
//!
//! `code-search` is the quickstart: three nodes search the same code.
//! * [`search`] is the code search itself, with three engines. It does not know gRPC: this is what you have
//!   before you use wardkeep.
//! * [`search_node`] serves it as a ward of a node. Start here to see how to host a service.
//!
//! `sat-portfolio` lets different SAT solvers race.
//! * [`sat`] has the formulas, and runs the solvers.
//! * [`sat_node`] serves one solver as a ward. Start here to see how to run external programs.
//!
//! `pipeline` finds copied source code, in stages on different nodes.
//! * [`copies`] has the stages, and serves them. The program itself shows how to connect them.
//!
//! `existing-service` is an ordinary tonic service that has adopted wardkeep. It needs nothing of this library.
//!
//! `trouble` is a node for tests and demonstrations.
//! * [`trouble`] is its service. It fails in the way that you ask for.
//!
//! [`pb`] has the generated messages, clients and servers of all of them.
#![forbid(unsafe_code)]

pub mod copies;
mod failure;
mod listening;
pub mod sat;
pub mod sat_node;
pub mod search_node;
pub mod trouble;

pub use failure::Failure;
pub use listening::listening;
pub use wardkeep_search as search;

/// Messages, clients and servers of the package `wardkeep.examples.v1`.
#[allow(missing_docs, clippy::derive_partial_eq_without_eq)]
pub mod pb {
    tonic::include_proto!("wardkeep.examples.v1");

    /// Descriptors of `wardkeep.examples.v1`, for reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!(concat!(env!("OUT_DIR"), "/wardkeep.examples.v1.bin"));
}

/// Makes `cargo test --doc` compile the programs in `docs/guides/hosting.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/hosting.md")]
pub struct HostWhatYouHave;

/// Makes `cargo test --doc` run the programs in `docs/guides/patterns.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/patterns.md")]
pub struct Patterns;

/// Makes `cargo test --doc` compile the program in `docs/guides/jobs.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/jobs.md")]
pub struct JobsPage;

/// Makes `cargo test --doc` compile the examples in `docs/guides/errors.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/errors.md")]
pub struct ErrorsPage;

/// Makes `cargo test --doc` compile the examples in `docs/guides/overload.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/overload.md")]
pub struct OverloadPage;

/// Makes `cargo test --doc` compile the examples in `docs/guides/replication.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/replication.md")]
pub struct ReplicationPage;

/// Makes `cargo test --doc` compile the examples in `docs/guides/security.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/security.md")]
pub struct SecurityPage;

/// Makes `cargo test --doc` run the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
pub struct Readme;
