//! Runs external programs for a node.
//!
//! * [`program`] describes what to run, and [`serve`] how it serves gRPC. [`start_error`] explains why it could not start, and [`last_words`]
//!   why it failed. [`crash_report`] knows what runtimes print then. [`traceback`] finds why it has failed a request.
//! * [`containers`] is what the node needs of an engine, if the copies of a ward are containers.
//! * [`env_file`] and [`user`] give it its variables and its rights.
//! * [`guard`] and [`parent_death`] make sure that a program, and everything it has started, ends with its
//!   node, however the node ends. [`strays`] finds what has left its process group.
//! * [`child`] starts the process of a ward, or adopts one from the [`inheritance`] of an upgrade.
//! * [`output`] reads both output streams at a bounded pace into a [`tail`], which also keeps them in [`output_files`].
//! * [`sd_notify`] and [`prober`] (with [`probe`] and [`http_probe`]) receive what a program reports about its health. [`starvation`] excuses a late answer.
//! * [`inspect`] finds out what a stuck program is doing.
//! * [`subprocess`] runs a program for a single request.
//! * [`memory`] says what counts as the memory of a program, [`size`] how much a copy takes, and [`oom_score`] who is killed first for lack of it.
//! * [`stats`] measures what programs use, and finds orphans that this process has to reap. It reaps only
//!   processes that it cannot have started itself: to wait for any child would steal exit codes from other
//!   code in this process.
//! * [`machine`] says what is left for programs. [`release`] and [`releases`] know which files they run.
//! * [`state_dir`] keeps that over a restart of the node, and [`handover`] over an upgrade in place.
//!
//! This crate is an internal part of wardkeep and changes with it. Do not depend on it directly.
#![deny(unsafe_code)]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    reason = "most items are public only for our own crates"
)]

pub mod child;
pub mod confine;
pub mod containers;
pub(crate) mod crash_report;
pub(crate) mod env_file;
mod error;
pub mod guard;
pub mod handover;
pub(crate) mod http_probe;
pub mod inheritance;
pub mod inspect;
pub mod last_words;
pub mod machine;
pub mod memory;
pub mod oom_score;
pub mod output;
pub mod output_files;
pub(crate) mod parent_death;
pub mod probe;
mod prober;
pub mod program;
pub mod release;
pub mod releases;
pub mod sd_notify;
pub mod serve;
pub mod size;
pub(crate) mod start_error;
pub mod starvation;
pub mod state_dir;
pub mod stats;
pub mod strays;
pub mod subprocess;
pub mod tail;
pub mod traceback;
pub mod user;

pub use self::{
    guard::*, last_words::*, probe::*, prober::*, program::*, release::*, releases::*, sd_notify::*,
    serve::*, start_error::*, stats::*, subprocess::*, tail::*,
};
