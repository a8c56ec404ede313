//! Runs external programs. Process wards (`ward/process.rs`) and
//! [`WardContext::run`](crate::WardContext::run) are built on it.
//!
//! * [`program`] describes what to run, and [`serve`] how it serves gRPC. [`start_error`] explains why it could not start, and [`last_words`]
//!   why it failed. [`crash_report`] knows what runtimes print then. [`traceback`] finds why it has failed a request.
//! * [`containers`] is what the node needs of an engine, if the copies of a ward are containers.
//! * [`env_file`] and [`user`] give it its variables and its rights.
//! * [`guard`] and [`parent_death`] make sure that a program, and everything it has started, ends with its
//!   node, however the node ends. [`strays`] finds what has left its process group.
//! * [`child`] starts the process of a ward, or adopts one from the [`inheritance`] of an upgrade.
//! * [`output`] reads both output streams at a bounded pace into a [`tail`], which also keeps them in [`output_files`].
//! * [`sd_notify`] and [`probe`] (with [`http_probe`]) receive what a program reports about its health. [`starvation`] excuses a late answer.
//! * [`inspect`] finds out what a stuck program is doing.
//! * [`subprocess`] runs a program for a single request.
//! * [`memory`] says what counts as the memory of a program, [`size`] how much a copy takes, and [`oom_score`] who is killed first for lack of it.
//! * [`stats`] measures what programs use, and finds orphans that this process has to reap. It reaps only
//!   processes that it cannot have started itself: to wait for any child would steal exit codes from other
//!   code in this process.

pub(crate) mod child;
pub(crate) mod confine;
pub mod containers;
pub(crate) mod crash_report;
pub(crate) mod env_file;
pub(crate) mod guard;
pub(crate) mod http_probe;
pub(crate) mod inheritance;
pub(crate) mod inspect;
pub(crate) mod last_words;
pub(crate) mod memory;
pub(crate) mod oom_score;
pub(crate) mod output;
pub(crate) mod output_files;
pub(crate) mod parent_death;
pub(crate) mod probe;
pub(crate) mod program;
pub(crate) mod release;
pub(crate) mod releases;
pub(crate) mod sd_notify;
pub(crate) mod serve;
pub(crate) mod size;
pub(crate) mod start_error;
pub(crate) mod starvation;
pub(crate) mod stats;
pub(crate) mod strays;
pub(crate) mod subprocess;
pub(crate) mod tail;
pub(crate) mod traceback;
pub(crate) mod user;

pub(crate) use self::{
    guard::*, last_words::*, probe::*, release::*, releases::*, sd_notify::*, stats::*, tail::*,
};
pub use self::{program::*, serve::*, start_error::*, subprocess::*};
