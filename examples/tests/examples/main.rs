//! The example programs, and other implementations of gRPC as peers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod drop_in;
mod errors_lead_home;
mod existing_service;
mod fatal_request;
mod first_service;
mod jobs;
mod official;
mod python_interop;
mod sat;
mod search;
mod secret_scan;
mod siblings;
mod support;
mod three_processes;
mod trouble;
