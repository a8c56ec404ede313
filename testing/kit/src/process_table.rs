//! Reads `/proc`: which processes are left, and what they use.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

/// Whether a process runs. A zombie does not. Its first thread can be one while another still has its sockets open.
pub fn lives(pid: u32) -> bool {
    thread_states(pid).any(|state| !matches!(state, 'Z' | 'X'))
}

/// Whether there is such a process. A zombie counts, until its parent reaps it.
pub fn is_listed(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// The children of a process, and whether each is a zombie.
pub fn children(parent: u32) -> BTreeSet<(u32, bool)> {
    let parent = parent.to_string();
    let child = |pid| {
        let fields = stat(Path::new(&format!("/proc/{pid}")))?;
        (fields[PARENT] == parent).then(|| (pid, fields[STATE] == "Z"))
    };
    all_pids().filter_map(child).collect()
}

/// The processes that were started with this environment variable. Children inherit it, so this finds all that a
/// program has left behind, whoever their parent is now.
pub fn processes_with(variable: &str, value: &str) -> Vec<u32> {
    let wanted = format!("{variable}={value}").into_bytes();
    let has_it = |pid: &u32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|entry| entry == wanted)
    };
    all_pids().filter(has_it).collect()
}

/// What a process uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Resident memory, in bytes.
    pub bytes: u64,
    /// Address space, in bytes.
    pub virtual_bytes: u64,
    /// Open file descriptors.
    pub files: usize,
    /// Threads.
    pub threads: usize,
    /// User and system time.
    pub cpu: Duration,
}

/// What a process uses now. All zero if there is no such process.
pub fn usage(pid: u32) -> Usage {
    let folder = Path::new("/proc").join(pid.to_string());
    let status = fs::read_to_string(folder.join("status")).unwrap_or_default();
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0)
    };

    let stat = stat(&folder).unwrap_or_default();
    let ticks = |index: usize| stat.get(index).and_then(|ticks| ticks.parse::<u64>().ok()).unwrap_or(0);
    Usage {
        bytes: field("VmRSS:") * 1024,
        virtual_bytes: field("VmSize:") * 1024,
        files: fs::read_dir(folder.join("fd")).map_or(0, Iterator::count),
        threads: usize::try_from(field("Threads:")).unwrap_or(0),
        // A clock tick is 10 ms: USER_HZ is 100 on x86-64 and arm64.
        cpu: Duration::from_millis((ticks(USER_TIME) + ticks(SYSTEM_TIME)) * 10),
    }
}

/// Resident memory of this process, in MiB. A test that measures it needs its [own process](crate::own_process).
pub fn resident_mib() -> usize {
    let bytes = usage(std::process::id()).bytes;
    assert!(bytes > 0, "/proc does not show this process");
    usize::try_from(bytes >> 20).unwrap()
}

pub(crate) fn thread_states(pid: u32) -> impl Iterator<Item = char> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| stat(&thread.path())?.get(STATE)?.chars().next())
}

fn all_pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

// Positions in the result of `stat`.
const STATE: usize = 0;
const PARENT: usize = 1;
const USER_TIME: usize = 11;
const SYSTEM_TIME: usize = 12;

/// The fields of `stat` that follow the name, for the process or thread with this folder.
fn stat(folder: &Path) -> Option<Vec<String>> {
    let text = fs::read_to_string(folder.join("stat")).ok()?;
    // The name is in parentheses, and may contain any character.
    Some(text.rsplit_once(')')?.1.split_ascii_whitespace().map(str::to_owned).collect())
}
