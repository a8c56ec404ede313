//! Says why a node has not come back from a restart in place.
//!
//! A build that fails before it has started its node can tell no supervisor. But if the process runs on this machine, the
//! command can see it end, and can read its log if that is a file.

use std::{
    fs::{self, File},
    future::pending,
    io::{Read as _, Seek as _, SeekFrom},
    time::Duration,
};

use procfs::process::Process;
use tokio::time::sleep;
use wardkeep_console::operator::exit::Failure;
use wardkeep_node::last_words;
use wardkeep_proto::{machine_name, v1::Node};

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// This much of the end of a log is read. It has room for a backtrace after the reason.
const TAIL_BYTES: u64 = 16 * 1024;

/// The process of a node on this machine that no launcher starts again.
pub(super) struct LocalProcess {
    process: Process,
    /// Its standard error, at the place where the restart began.
    log: Option<File>,
}

impl LocalProcess {
    /// Call it before the restart.
    pub(super) fn of(node: &Node) -> Option<Self> {
        let info = node.info.as_ref()?;
        if !node.attending || !node.launcher.is_empty() || info.machine != machine_name() {
            return None;
        }

        let process = Process::new(info.pid.try_into().ok()?).ok()?;
        // A container can have the name of this machine, and its own PIDs.
        let is_node = |task: procfs::process::Task| task.stat().is_ok_and(|it| it.comm == "wardkeep-loop");
        if !process.tasks().ok()?.flatten().any(is_node) {
            return None;
        }
        Some(Self { process, log: open_at_end(&format!("/proc/{}/fd/2", info.pid)) })
    }
}

fn open_at_end(path: &str) -> Option<File> {
    // Reading a pipe or a terminal would take the text from its reader.
    if !fs::metadata(path).ok()?.is_file() {
        return None;
    }
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::End(0)).ok()?;
    Some(file)
}

/// Completes if the process ends.
pub(super) async fn failure(local: Option<LocalProcess>) -> Failure {
    let Some(LocalProcess { process, log }) = local else { return pending().await };
    // While a thread other than the first executes the program, the first one is a zombie for a moment.
    while process.stat().is_ok_and(|it| it.state != 'Z' || it.num_threads > 1) {
        sleep(LOOK_INTERVAL).await;
    }

    let pid = process.pid;
    let why = match log.and_then(tail).as_deref().and_then(last_words) {
        Some(words) => format!("its last words: {words}"),
        None => format!("its output says why (under systemd: journalctl _PID={pid})"),
    };
    Failure::failed(format!("its process ended instead of starting again; {why}"))
}

fn tail(mut log: File) -> Option<String> {
    let start = log.stream_position().ok()?.max(log.metadata().ok()?.len().saturating_sub(TAIL_BYTES));
    log.seek(SeekFrom::Start(start)).ok()?;
    let mut bytes = Vec::new();
    log.take(TAIL_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
