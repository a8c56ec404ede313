//! PID files of launched nodes. A supervisor that is killed leaves its nodes running, and the next one must
//! find them instead of starting them twice.
//!
//! A process is identified by its PID and its start time, because PIDs are reused. A node that re-executes
//! itself in place remains the same process.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use procfs::process::Stat;
use wardkeep_server::whole_file;

/// A process on this machine, identified across reuse of its PID. The default stands for one that could not be started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    /// Start time in clock ticks since boot. 0 on systems without `/proc`.
    started: u64,
}

impl Process {
    /// Returns the process that has this PID now.
    pub(crate) fn of(pid: u32) -> Self {
        Self { pid, started: stat(pid).map_or(0, |stat| stat.starttime) }
    }

    /// Whether the process still runs.
    pub(crate) fn lives(&self) -> bool {
        let Some(pid) = self.target() else { return false };
        match stat(self.pid) {
            // Z and X: the process has ended, but its parent has not reaped it.
            Some(stat) => stat.starttime == self.started && !matches!(stat.state, 'Z' | 'X'),
            None => self.started == 0 && kill(pid, None).is_ok(),
        }
    }

    /// Sends a signal if the process still runs.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.target().filter(|_| self.lives()) {
            // This fails if it has ended in the meantime.
            let _ = kill(pid, signal);
        }
    }

    fn target(&self) -> Option<Pid> {
        i32::try_from(self.pid).ok().filter(|pid| *pid > 1).map(Pid::from_raw)
    }
}

fn stat(pid: u32) -> Option<Stat> {
    procfs::process::Process::new(pid.cast_signed()).ok()?.stat().ok()
}

fn path(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.pid"))
}

/// Writes a node's PID file. It is replaced in one step, so it is never incomplete.
pub(crate) fn remember(dir: &Path, node: &str, process: &Process) -> io::Result<()> {
    let line = format!("{} {}\n", process.pid, process.started);
    whole_file::replace(&path(dir, node), line.as_bytes(), whole_file::READABLE)
}

/// Removes the PID file of a process that has ended.
pub(crate) fn forget(dir: &Path, node: &str) {
    // A file that stays does no harm: its process no longer runs.
    let _ = fs::remove_file(path(dir, node));
}

/// Returns the process that an earlier supervisor started for a node, if it still runs.
pub(crate) fn survivor(dir: &Path, node: &str) -> Option<Process> {
    let text = fs::read_to_string(path(dir, node)).ok()?;
    let (pid, started) = text.trim_end().split_once(' ')?;
    let process = Process { pid: pid.parse().ok()?, started: started.parse().ok()? };
    process.lives().then_some(process)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_again_until_it_ends() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(survivor(dir.path(), "n"), None);
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::of(child.id());
        remember(dir.path(), "n", &process).unwrap();
        assert_eq!(survivor(dir.path(), "n"), Some(process.clone()));
        process.signal(Signal::SIGKILL);
        child.wait().unwrap();
        assert!(!process.lives());
        assert_eq!(survivor(dir.path(), "n"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn another_process_with_the_same_pid_is_not_mistaken_for_the_node() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("n.pid"), format!("{} 1\n", std::process::id())).unwrap();
        assert_eq!(survivor(dir.path(), "n"), None);
        for damaged in ["", "x y", "1 ", "-1 5", "0 0"] {
            fs::write(dir.path().join("n.pid"), damaged).unwrap();
            assert_eq!(survivor(dir.path(), "n"), None, "{damaged:?}");
        }
    }
}
