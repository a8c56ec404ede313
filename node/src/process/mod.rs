//! Runs external programs. Process wards (`ward/process.rs`) and
//! [`WardContext::run`](crate::WardContext::run) are built on it.
//!
//! * [`program`] describes what to run, and [`serve`] how it serves gRPC. [`start_error`] explains why it could not start, and [`last_words`]
//!   why it failed.
//! * [`guard`] and [`parent_death`] make sure that a program, and everything it has started, ends with its
//!   node, however the node ends.
//! * [`output`] reads both output streams at a bounded pace into bounded memory.
//! * [`sd_notify`] and [`probe`] receive what a program reports about its health.
//! * [`inspect`] finds out what a stuck program is doing.
//! * [`subprocess`] runs a program for a single request.
//! * [`stats`] measures what programs use, and finds orphans that this process has to reap. It reaps only
//!   processes that it cannot have started itself: to wait for any child would steal exit codes from other
//!   code in this process.

pub(crate) mod guard;
pub(crate) mod inspect;
pub(crate) mod last_words;
pub(crate) mod output;
pub(crate) mod parent_death;
pub(crate) mod probe;
pub(crate) mod program;
pub(crate) mod release;
pub(crate) mod releases;
pub(crate) mod sd_notify;
pub(crate) mod serve;
pub(crate) mod start_error;
pub(crate) mod stats;
pub(crate) mod subprocess;

pub(crate) use self::{
    guard::*, last_words::*, output::*, probe::*, release::*, releases::*, sd_notify::*, stats::*,
};
pub use self::{program::*, serve::*, start_error::*, subprocess::*};
