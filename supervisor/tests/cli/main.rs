//! The command `wardkeep` as operators use it: its commands, daemons, files, page and certificates.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod any_language;
#[path = "../binary/mod.rs"]
mod binary;
mod call;
mod change;
mod cli_support;
mod config_apply;
mod console;
mod dependencies;
mod docs;
mod each;
mod error;
mod exit;
mod follow;
mod jobs;
mod linux;
mod look;
mod otlp;
mod programs;
mod restarts;
mod serve;
mod several_wards;
mod terminal;
mod three_wards;
mod tls;
mod unread_log;
