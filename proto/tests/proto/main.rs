//! The wire contract and the well-formed error.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod hostile;
mod vectors;
