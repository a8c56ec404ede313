//! The steward, driven by events.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod alone;
mod chaos;
mod common;
mod escalation;
mod hold;
mod memory;
mod nonsense;
mod otp_suite;
mod parity;
mod scenarios;
mod slots;
mod suspicion;
