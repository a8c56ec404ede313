//! What Rust programs of the last release rely on. `greeter.rs` and `first_service.rs` are its tutorial, as users have copied it.
#![allow(missing_docs, unreachable_pub, clippy::unwrap_used)]

mod error_groups;
mod first_service;
mod greeter;
