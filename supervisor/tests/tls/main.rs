//! Fleets with TLS: joining, roles, renewal, bad certificates, and peers that know nothing of wardkeep.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs, unreachable_pub)]

mod abuse;
mod bad_input;
#[path = "../binary/mod.rs"]
mod binary;
mod renewal;
mod roles;
mod strangers;
mod support;
