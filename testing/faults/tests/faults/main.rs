//! The fault proxy and the fault suite.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod listener;
mod order;
mod proxy;
mod suite;
