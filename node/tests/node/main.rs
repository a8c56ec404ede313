//! Nodes and their wards, seen from outside.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod attend;
mod audience;
mod clean_stop;
mod containers;
mod hints;
mod hosting;
mod logs;
mod members;
mod orphans;
mod output;
mod panic_hook;
mod probe;
mod process;
mod reexec;
mod server;
mod service;
mod stall;
mod support;
mod task;
mod telemetry;
mod twins;
mod unread_log;
