//! The log of a program that calls `telemetry::init`. Each test starts itself a second time as that program.

use std::{io::Write as _, process::Stdio};

use wardkeep_kit::{FullStream, Process, within};
use wardkeep_node::telemetry::{self, LogFormat};

const IS_PROGRAM: &str = "WARDKEEP_TEST_LOGS";

/// Starts the program. Returns `None` in the program itself.
fn program(stderr: Stdio) -> Option<Process> {
    std::env::var_os(IS_PROGRAM).is_none().then(|| {
        let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
        command.args(wardkeep_kit::only_this_test()).env(IS_PROGRAM, "1").env_remove("RUST_LOG");
        Process::start(command.stdout(Stdio::null()).stderr(stderr))
    })
}

#[tokio::test]
async fn the_last_lines_are_written_if_a_program_exits_at_once() {
    let Some(mut program) = program(Stdio::piped()) else {
        let _telemetry = telemetry::init("program", LogFormat::Text, 0).unwrap();
        (1..=500).for_each(|n| tracing::info!("line {n}"));
        std::process::exit(7);
    };
    assert_eq!(within(program.ended()).await.code(), Some(7));
    assert!(program.err.seen.len() == 500 && program.err.seen[499].ends_with("line 500"));
}

#[tokio::test]
async fn neither_lines_nor_a_panic_wait_for_a_reader_that_is_away() {
    let log = FullStream::default();
    let Some(mut program) = program(log.stdio()) else {
        let _telemetry = telemetry::init("program", LogFormat::Text, 0).unwrap();
        // The usual hook does the same, but not in a test.
        std::panic::set_hook(Box::new(|info| _ = writeln!(std::io::stderr(), "{info}")));
        wardkeep_server::panics::install_hook();
        (0..100).for_each(|_| tracing::info!("{:50000}", ""));
        assert!(wardkeep_server::log_queue::dropped() > 0);
        return assert!(std::thread::spawn(|| panic!("outside of a ward")).join().is_err());
    };
    assert!(within(program.ended()).await.success());
}
