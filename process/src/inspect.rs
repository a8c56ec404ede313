//! Looks at the processes of a program that does not work, in `/proc`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use procfs::{
    FromBufReadSI as _, current_system_info,
    net::{TcpNetEntries, TcpNetEntry, TcpState},
    process::{FDTarget, Process, Task, all_processes},
};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_proto::{
    text::clean,
    v1::{Activity, ReadOutput},
};

use crate::{Source, Tail, program::Program};

/// How long a stalled ward is looked at before it is stopped.
pub const INSPECTION_TIME: Duration = Duration::from_millis(100);

/// The longest wait for the processes of a program, their sockets and their stacks. On a busy machine, all can be late.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Where the rows of `/proc/net/tcp` have the inode of their socket.
const INODE_COLUMN: usize = 9;

/// Time between two looks at the output of a program that was asked for its stacks.
const OUTPUT_INTERVAL: Duration = Duration::from_millis(20);

/// Most processes that are described, and most Python threads.
const MAX_ACTIVITIES: usize = 6;

/// Most lines for the threads of a process, for its files, and for a stack.
const MAX_LINES: usize = 12;

/// Most threads and files of a process that are read.
const MAX_READ: usize = 256;

const WAITS_FOR_CHILD: &str = "waits for a child process";

/// What a program is doing.
#[derive(Default)]
pub struct Inspection {
    /// The stacks of Python threads, if there are any, and then the processes.
    pub activities: Vec<Activity>,
    /// What the first process does that is not just waiting for another.
    pub does: Option<String>,
    /// ", at" and the place in the source, if only one thread can be stuck.
    pub at: String,
}

/// Looks at a process group that is about to be stopped. Beyond [`INSPECTION_TIME`], that takes at most half of its `grace`.
pub async fn program(
    group: i32,
    program: &Program,
    tail: &Tail,
    source: Source<'_>,
    grace: Duration,
) -> Inspection {
    let (begun, before) = (Instant::now(), tail.newest());
    let (soon, last) = (begun + INSPECTION_TIME, begun + (grace / 2).clamp(INSPECTION_TIME, LONGEST_WAIT));
    let (serves, stop) = (program.served().is_some(), program.stop_signal);
    let (found, mut results) = mpsc::channel(2 * MAX_ACTIVITIES);
    // On a busy machine, the other processes and the sockets take long to find. So they come last.
    spawn_blocking(move || {
        let others = members(group).filter(|it| it.pid != group);
        let mut seen = Vec::new();
        for process in Process::new(group).into_iter().chain(others).take(MAX_ACTIVITIES) {
            let Some(activity) = describe(&process) else { continue };
            let signal = signal_for_stacks(&process, serves, (process.pid == group).then_some(stop));
            let sockets = socket_inodes(&process);
            // A process that dies of the signal takes its sockets with it.
            let early = (signal == Some(Signal::SIGABRT)).then(|| connections(&sockets));
            found.try_send((process.pid, activity.clone(), signal)).ok()?;
            seen.push((process.pid, activity, sockets, early));
        }
        seen.into_iter().try_for_each(|(pid, mut activity, sockets, early)| {
            activity.lines.extend(early.unwrap_or_else(|| connections(&sockets)));
            found.try_send((pid, activity, None)).ok()
        })
    });
    let (mut processes, mut is_asked) = (BTreeMap::new(), false);
    while let Ok(Some((pid, activity, signal))) = timeout_at(last, results.recv()).await {
        processes.insert(pid, activity);
        // Only one, because the output of several would be mixed.
        is_asked = is_asked || signal.is_some_and(|signal| kill(Pid::from_raw(pid), signal).is_ok());
    }
    let stacks = || {
        let lines = tail
            .read(&ReadOutput { after_sequence: before, ..Default::default() }, (usize::MAX, usize::MAX))
            .lines
            .into_iter();
        python_stacks(&Vec::from_iter(lines.filter(|line| line.copy == source.copy).map(|line| line.text)))
    };
    let mut activities = stacks();
    // Until there are stacks, and no more of them come.
    while is_asked && Instant::now() < last {
        sleep_until((Instant::now() + OUTPUT_INTERVAL).clamp(soon, last)).await;
        let earlier = std::mem::replace(&mut activities, stacks());
        if !earlier.is_empty() && earlier == activities {
            break;
        }
    }
    let at =
        if let [only] = &activities[..] { only.lines.first().map(|at| format!(", at {at}")) } else { None };
    let does =
        processes.values().map(|it| &it.what).min_by_key(|what| what.contains(WAITS_FOR_CHILD)).cloned();
    activities.extend(processes.into_values());
    Inspection { activities, does, at: at.unwrap_or_default() }
}

fn members(group: i32) -> impl Iterator<Item = Process> {
    all_processes()
        .into_iter()
        .flatten()
        .flatten()
        .filter(move |it| it.stat().is_ok_and(|stat| stat.pgrp == group))
}

fn files(process: &Process) -> impl Iterator<Item = FDTarget> + use<> {
    process
        .fd()
        .into_iter()
        .flatten()
        .flatten()
        .take(MAX_READ)
        .filter(|file| file.fd > 2)
        .map(|file| file.target)
        .filter(|it| !matches!(it, FDTarget::Path(path) if path.as_os_str() == "/dev/null"))
}

fn socket_inodes(process: &Process) -> BTreeSet<u64> {
    files(process)
        .filter_map(|file| if let FDTarget::Socket(inode) = file { Some(inode) } else { None })
        .collect()
}

fn tcp_sockets(own: &BTreeSet<u64>) -> Vec<TcpNetEntry> {
    if own.is_empty() {
        return Vec::new();
    }
    let is_own = |row: &&str| {
        let inode = row.split_ascii_whitespace().nth(INODE_COLUMN).and_then(|it| it.parse().ok());
        inode.is_some_and(|inode| own.contains(&inode))
    };
    let mut sockets = Vec::new();
    for file in ["/proc/net/tcp", "/proc/net/tcp6"] {
        // A busy machine has tens of thousands of rows, so only the heading and our own are parsed.
        let table = fs::read_to_string(file).unwrap_or_default();
        let rows = Vec::from_iter(table.lines().take(1).chain(table.lines().filter(is_own))).join("\n");
        if let Ok(TcpNetEntries(found)) = TcpNetEntries::from_buf_read(rows.as_bytes(), current_system_info())
        {
            sockets.extend(found);
        }
    }
    sockets
}

/// The TCP addresses at which a process group listens. Blocks.
pub fn listeners(group: i32) -> BTreeSet<SocketAddr> {
    let sockets = members(group).flat_map(|process| tcp_sockets(&socket_inodes(&process)));
    sockets.filter(|it| it.state == TcpState::Listen).map(|it| it.local_address).collect()
}

fn describe(process: &Process) -> Option<Activity> {
    let mut threads = process.tasks().ok()?.flatten().take(MAX_READ).filter_map(|it| thread(&it));
    let (name, does) = threads.next()?;
    let path =
        |file| if let FDTarget::Path(path) = file { Some(format!("file {}", path.display())) } else { None };
    let lines = [
        in_short(threads.map(|(name, does)| format!("thread {name} {does}"))),
        in_short(files(process).filter_map(path)),
    ];
    Some(Activity {
        what: line(&format!("{name} (PID {}) {does}", process.pid)),
        frames: Vec::new(),
        lines: lines.concat(),
    })
}

fn connections(inodes: &BTreeSet<u64>) -> Vec<String> {
    let socket = |it: TcpNetEntry| match it.state {
        TcpState::Listen => format!("listens on {}", it.local_address),
        TcpState::SynSent => format!("connects to {}, without an answer", it.remote_address),
        _ => format!(
            "connection to {}: {} bytes unread, {} unsent",
            it.remote_address, it.rx_queue, it.tx_queue
        ),
    };
    in_short(tcp_sockets(inodes).into_iter().map(socket))
}

/// The name of a thread, and what it does.
fn thread(thread: &Task) -> Option<(String, String)> {
    let stat = thread.stat().ok()?;
    let function =
        fs::read_to_string(format!("/proc/{}/task/{}/wchan", thread.pid, thread.tid)).unwrap_or_default();
    let is_in = |names: &[&str]| names.iter().any(|name| function.contains(name));
    let does = match stat.state {
        'R' => "computes",
        'T' | 't' => "is frozen by a signal or a debugger",
        'Z' | 'X' => return None,
        'D' => "waits for a disk or a device",
        _ if is_in(&["futex"]) => "waits for a lock or another thread",
        _ if is_in(&["nanosleep"]) => "sleeps",
        _ if is_in(&["locks_", "setlk", "flock"]) => "waits for a lock on a file",
        _ if is_in(&["pipe", "wait_for_partner"]) => "waits for a pipe",
        _ if is_in(&["do_wait"]) => WAITS_FOR_CHILD,
        _ if is_in(&["poll", "select"]) => "waits for input or a timer",
        _ if is_in(&["sk_", "skb_", "inet_", "unix_", "wait_woken"]) => "waits for a socket",
        _ => "waits",
    };
    let function = if function.len() > 1 { format!(" (kernel: {function})") } else { String::new() };
    Some((stat.comm, format!("{does}{function}")))
}

/// Counts equal lines, and leaves out those that are too many.
fn in_short(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    lines.for_each(|text| *counts.entry(line(&text)).or_default() += 1);
    let more = (counts.len() > MAX_LINES).then(|| format!("and {} more", counts.len() - MAX_LINES));
    let counted = |(line, count)| if count > 1 { format!("{line} ({count} times)") } else { line };
    counts.into_iter().take(MAX_LINES).map(counted).chain(more).collect()
}

fn line(text: &str) -> String {
    format!("{:.200}", clean(text.trim()))
}

/// The signal that makes Python's `faulthandler` print the stacks of a process. Other runtimes get none. `stop` is
/// the stop signal, if the process is the program itself.
fn signal_for_stacks(process: &Process, serves: bool, stop: Option<Signal>) -> Option<Signal> {
    process.exe().ok()?.file_name().filter(|name| name.as_encoded_bytes().starts_with(b"python"))?;
    let status = process.status().ok()?;
    let has = |set: u64, signal: Signal| set >> (signal as u32 - 1) & 1 == 1;
    // Without `faulthandler`, a program that catches SIGUSR1 means something else by it.
    let is_on = has(status.sigcgt, Signal::SIGABRT) && has(status.sigcgt, Signal::SIGSEGV);
    if has(status.sigcgt, Signal::SIGUSR1) && (is_on || serves) {
        return Some(Signal::SIGUSR1);
    }
    // After `faulthandler.enable()` it only prints them as it dies. That must not cost it an orderly exit, or the time for a
    // core dump.
    let dies_anyway = !serves && !has(status.sigcgt | status.sigign, stop?);
    let dumps_no_core =
        matches!(process.limits().ok()?.max_core_file_size.soft_limit, procfs::process::LimitValue::Value(0));
    (is_on && dies_anyway && dumps_no_core).then_some(Signal::SIGABRT)
}

/// Of what `faulthandler` has printed, the stacks of threads that run a gRPC handler, or all if none does. The
/// frames of gRPC's own server are left out.
fn python_stacks(printed: &[String]) -> Vec<Activity> {
    let stacks = || {
        printed
            .chunk_by(|_, line| line.starts_with("  "))
            .filter(|lines| lines[0].ends_with("(most recent call first):"))
    };
    let has = |stack: &[String], text| stack.iter().any(|line| line.contains(text));
    let is_handler = |stack: &[String]| has(stack, "grpc/_server.py") && has(stack, "in _worker");
    let has_handler = stacks().any(is_handler);
    let activity = |stack: &[String]| {
        let own = stack.iter().skip(1).take_while(|line| !line.contains("grpc/_server.py"));
        let lines = own.take(MAX_LINES).map(|text| line(text)).collect();
        Activity { what: "a Python thread is at".into(), frames: Vec::new(), lines }
    };
    stacks().filter(|stack| !has_handler || is_handler(stack)).take(MAX_ACTIVITIES).map(activity).collect()
}
