//! The supervisor's interfaces for nodes, clients, operators and monitoring systems.

pub(crate) mod access;
pub(crate) mod attend;
pub(crate) mod certificates;
pub(crate) mod directory;
pub(crate) mod jobs;
pub(crate) mod metrics;
pub(crate) mod operator;
pub(crate) mod relay;
pub(crate) mod requests;
pub(crate) mod truncate;

/// The answer to a call.
pub(crate) type Answer<T> = Result<tonic::Response<T>, tonic::Status>;
