//! Supervisors with their nodes: healing, history, jobs and the shared store.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod abuse;
#[path = "../binary/mod.rs"]
mod binary;
mod escalation;
mod false_alarms;
mod fleet_support;
mod frozen;
mod handover;
mod heal;
mod history_crash;
mod history_disk;
mod history_support;
mod history_tell;
mod jobs_crash;
mod launch;
mod members;
mod metrics;
mod operator;
mod orders;
mod presence;
mod shared_store;
mod trace;
mod ward_logs;
