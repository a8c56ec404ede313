//! The client, against real servers and against servers that misbehave.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::disallowed_methods, missing_docs, unreachable_pub)]

mod common;
mod connections;
mod directory;
mod garbage;
mod in_band;
mod members;
mod race;
mod scenarios;
mod strangers;
mod undescribed;
mod wellform;
