//! Finds and kills the processes of a cluster. Each of them has a mark in its environment, so none is missed,
//! whoever started it.

use std::time::Duration;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use wardkeep_kit::{is_listed, processes_with};

use crate::{Context as _, Outcome};

/// Environment variable that marks the processes of one cluster.
pub const MARK: &str = "WARDKEEP_FAULTS_RUN";
/// Environment variable with the PID of the suite. When the suite has ended, the processes of its cluster
/// exit.
pub const PARENT: &str = "WARDKEEP_FAULTS_PARENT";
/// Interval at which they check whether the suite still runs.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Sends a signal.
///
/// # Errors
/// Fails if there is no such process.
pub fn signal(pid: u32, signal: Signal) -> Outcome<()> {
    kill(Pid::from_raw(pid.cast_signed()), signal).context(format!("{signal} to process {pid}"))
}

/// PIDs of the processes with the mark of this run.
pub fn marked(run: &str) -> Vec<u32> {
    let mut pids = processes_with(MARK, run);
    pids.retain(|pid| *pid != std::process::id());
    pids
}

/// Kills all processes with the mark of this run, until there are none left.
pub fn kill_marked(run: &str) {
    // A supervisor may be launching a node right now. The next pass finds it.
    for _ in 0..100 {
        let left = marked(run);
        if left.is_empty() {
            return;
        }
        for pid in left {
            let _ = signal(pid, Signal::SIGKILL);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn suite_pid() -> Option<u32> {
    std::env::var(PARENT).ok()?.parse().ok()
}

/// Exits when the suite has ended, however it ended. Kills the rest of the cluster first, because a frozen
/// process cannot exit by itself.
pub fn exit_with_suite() {
    let Some(parent) = suite_pid() else { return };
    std::thread::spawn(move || {
        while is_listed(parent) {
            std::thread::sleep(POLL_INTERVAL);
        }
        if let Ok(run) = std::env::var(MARK) {
            kill_marked(&run);
        }
        std::process::exit(1);
    });
}

/// Completes when the suite that started this process has ended. Never completes if no suite did.
pub async fn suite_ended() {
    let Some(parent) = suite_pid() else { return std::future::pending().await };
    while is_listed(parent) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
