//! What the tests of several crates share. They start nodes, supervisors and programs, wait until these are in
//! a certain state, and stop them.
//!
//! * [`Running`] is a node or supervisor in the test's process, and [`LocalNode`] a node of which the test sees
//!   more.
//! * [`Process`] is a process of its own. The test reads what it prints.
//! * [`Ran`] is a command that has ended, and [`CommandLine`] runs the commands of `wardkeep`.
//! * [`Postgres`] is a database server.
//! * [`FleetView`] is what a supervisor shows to operators.
//! * [`until`], [`poll_until`] and [`eventually`] wait for a condition. [`within`] fails a test that hangs.
//! * [`repeat`] is load, and [`during`] keeps it up while the test does something else.
//! * [`lives`], [`children`] and [`processes_with`] find leftover processes, and [`usage`] measures one.
//! * [`skip`] is the one way to skip a test. [`own_process`] and [`alone`] keep a test apart from the others.
//!
//! No two tests get the same port. What a test does not stop ends when it is dropped. Every function
//! panics if something goes wrong, because a helper that fails is a test that fails.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cargo;
mod command;
mod fleet;
pub mod frames;
mod isolation;
mod load;
mod local;
mod peers;
mod ports;
mod postgres;
mod process;
mod process_table;
mod python;
mod wait;

pub use cargo::{build_examples, example, flags_for_library};
pub use command::{CommandLine, Ran};
pub use fleet::{Events, FleetView, node, ward};
pub use isolation::{alone, assert_passed, only_test, only_this_test, own_process};
pub use load::{during, repeat};
pub use local::{LocalNode, Running, find};
pub use peers::{installed, shell, skip};
pub use ports::{connect, connect_lazy, free_address, single_connection, until_free};
pub use postgres::Postgres;
pub use process::{FullStream, Printed, Process, signal};
pub use process_table::{Usage, children, is_listed, lives, processes_with, resident_mib, usage};
pub use python::python;
use tracing_subscriber::EnvFilter;
pub use wait::{PATIENCE, eventually, in_time, ms, poll_for, poll_until, until, within, within_time};

/// Whether tests that repeat something do so for much longer. `WARDKEEP_LONG=1` asks for that.
pub fn long() -> bool {
    std::env::var_os("WARDKEEP_LONG").is_some_and(|value| value == "1")
}

/// How often a test repeats something: `quick` times, or `thorough` times in a [`long`] run.
pub fn scaled<T>(quick: T, thorough: T) -> T {
    if long() { thorough } else { quick }
}

/// Makes the log part of the test's output, which cargo shows if the test fails. `RUST_LOG` selects the lines.
pub fn show_log() {
    let lines = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env()).with_test_writer();
    // Only the first call in a process has an effect.
    let _ = lines.try_init();
}
