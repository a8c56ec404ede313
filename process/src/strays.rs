//! Finds the processes that a ward's program has started and that have left its process group, as a daemon does.
//!
//! Each program gets a unique number as its soft `RLIMIT_LOCKS`, which Linux has ignored since 2.4.25. All its descendants
//! inherit that, and `/proc` shows it. A variable would not do: daemons overwrite their environment with their title.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use procfs::process::{LimitValue, Process, all_processes};
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};
use wardkeep_proto::new_id;

/// Far above any limit that somebody would set on purpose.
const MARKS: Range<u64> = 1 << 61..1 << 62;

/// The kernel does not announce the end of a process that is not our child.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn new_mark() -> u64 {
    let (_, random) = new_id().as_u64_pair();
    MARKS.start + random % (MARKS.end - MARKS.start)
}

/// A process with a mark.
#[derive(Debug)]
struct Marked {
    pid: i32,
    mark: u64,
}

fn mark_of(process: &Process) -> Option<u64> {
    match process.limits().ok()?.max_file_locks.soft_limit {
        LimitValue::Value(limit) if MARKS.contains(&limit) => Some(limit),
        _ => None,
    }
}

fn all_marked() -> impl Iterator<Item = Marked> {
    let processes = all_processes().into_iter().flatten().flatten();
    processes.filter_map(|process| Some(Marked { pid: process.pid, mark: mark_of(&process)? }))
}

/// Whether any process with this mark runs. It blocks while it reads all processes.
pub(super) fn any_runs(mark: u64) -> bool {
    all_marked().any(|it| it.mark == mark && it.runs())
}

impl Marked {
    /// The mark is read again, because the PID may be another's by now.
    fn runs(&self) -> bool {
        Process::new(self.pid).is_ok_and(|it| it.is_alive() && mark_of(&it) == Some(self.mark))
    }

    fn is_outside_of(&self, group: Pid) -> bool {
        Process::new(self.pid).and_then(|it| it.stat()).is_ok_and(|it| it.pgrp != group.as_raw())
    }
}

/// Programs that end together share one scan of all processes.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    begun: AtomicU64,
    /// The number of the latest scan, and what it has found.
    latest: Mutex<(u64, Arc<[Marked]>)>,
}

impl Scanner {
    async fn scan(&self) -> Arc<[Marked]> {
        let begun_before = self.begun.load(SeqCst);
        let mut latest = self.latest.lock().await;
        if latest.0 <= begun_before {
            let number = self.begun.fetch_add(1, SeqCst) + 1;
            *latest = (number, spawn_blocking(|| all_marked().collect()).await.unwrap_or_default());
        }
        latest.1.clone()
    }

    /// The processes with this mark that run outside of `group`.
    pub(super) async fn strays(&self, mark: u64, group: Pid) -> Strays {
        let all = self.scan().await;
        let strays = all.iter().filter(|it| it.mark == mark && it.is_outside_of(group) && it.runs());
        Strays(strays.map(|it| Marked { pid: it.pid, mark }).collect())
    }
}

/// See the [module](self).
pub struct Strays(Vec<Marked>);

impl Strays {
    /// The name of the first one that still runs. It has usually started the others.
    pub fn name(&self) -> Option<String> {
        let first = self.0.iter().find(|it| it.runs())?;
        Some(Process::new(first.pid).ok()?.stat().ok()?.comm)
    }

    pub fn signal(&self, signal: Signal) {
        for process in &self.0 {
            // It may have ended meanwhile.
            let _ = kill(Pid::from_raw(process.pid), signal);
        }
    }

    pub async fn ended(&self) {
        while self.0.iter().any(Marked::runs) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
