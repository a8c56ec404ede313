//! The steward, driven by events.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod alone;
mod chaos;
mod common;
mod escalation;
mod hold;
mod memory;
mod nonsense;
mod order;
mod otp_suite;
mod parity;
mod retry;
mod scenarios;
mod siblings;
mod slots;
mod suspicion;
