//! Breaks wardkeep on purpose, to check what it promises.
//!
//! The fault suite runs a real [`cluster`] of processes or [`containers`] under a steady [`load`] of
//! replicated calls with known answers. It injects one fault after another and reports what happened.
//! `docs/benchmarks/faults.md` has the results. [`trees`] breaks one of several services that call each other. The TCP fault [`proxy`] can also be used alone, in tests.
#![forbid(unsafe_code)]

pub mod answer;
pub mod attack;
pub mod cluster;
pub mod containers;
pub mod load;
pub mod node;
pub mod observe;
pub mod process;
pub mod proxy;
pub mod shared;
pub mod suite;
pub mod trees;
pub mod world;

/// Messages, clients and servers of the package `wardkeep.faults.v1`.
#[allow(missing_docs, clippy::derive_partial_eq_without_eq)]
pub mod pb {
    tonic::include_proto!("wardkeep.faults.v1");

    /// Descriptors of `wardkeep.faults.v1`, for reflection and for clients.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!(concat!(env!("OUT_DIR"), "/wardkeep.faults.v1.bin"));
}

/// Why the suite itself cannot continue, in one line.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SuiteError(pub String);

/// Result of the suite's own work.
pub type Outcome<T> = Result<T, SuiteError>;

/// Adds to an error what was attempted.
pub trait Context<T> {
    /// Puts `what` in front of the error.
    ///
    /// # Errors
    /// Returns the error, if there was one.
    fn context(self, what: impl std::fmt::Display) -> Outcome<T>;
}

impl<T, E: std::fmt::Display> Context<T> for Result<T, E> {
    fn context(self, what: impl std::fmt::Display) -> Outcome<T> {
        self.map_err(|why| SuiteError(format!("{what}: {why}")))
    }
}
