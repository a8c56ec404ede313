//! Scans the processes in this PID namespace, to measure what the programs of wards use and to find orphans
//! that only this process can reap.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use procfs::{
    ProcResult,
    process::{Process, Stat, all_processes},
};

use crate::memory;

/// All processes at the time of a scan.
#[derive(Debug)]
pub struct ProcessStats {
    /// This process.
    us: Stat,
    processes: Vec<Stat>,
    /// Children that were started by threads of this process other than the main thread. These are not
    /// orphans, because the kernel gives orphans to the main thread. `None` if the kernel does not tell.
    thread_children: Option<BTreeSet<i32>>,
    /// By process group. See [`Usage::footprint`].
    footprints: BTreeMap<i32, u64>,
}

/// What the processes of a process group use together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of processes, without zombies.
    pub processes: u32,
    /// User and system time of these processes, and of their children that have ended.
    pub cpu: Duration,
    /// Resident memory in bytes. Shared memory counts for each process.
    pub resident: u64,
    /// What counts for a [limit](memory), in bytes. 0 if the group has no limit, or cannot be above it.
    pub footprint: u64,
}

/// Identifies a process, even after its PID has been reused: its PID and start time.
type ProcessKey = (i32, u64);

/// If a zombie may be a child that other code in this process has started, that code gets this long to reap
/// it. After that, it counts as an orphan.
const UNCLAIMED_AFTER: Duration = Duration::from_secs(5 * 60);

/// Remembers zombies among the children of this process, to find out which of them it has to reap.
#[derive(Debug, Default)]
pub struct Orphans {
    /// When each zombie was first seen.
    dead: BTreeMap<ProcessKey, Duration>,
    /// Processes that were once seen as children of other processes.
    seen_elsewhere: BTreeSet<ProcessKey>,
}

impl ProcessStats {
    /// Scans all processes. This takes about 10 µs per process, so call it on a thread that may block.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read.
    pub fn take() -> ProcResult<Self> {
        // Before the processes are read: if a thread ends in between, its children move to the main thread
        // and would look like orphans.
        let thread_children = children_of_threads();
        // Processes that have ended in the meantime are skipped.
        let processes = all_processes()?.filter_map(|process| process.ok()?.stat().ok()).collect();
        Ok(Self { us: Process::myself()?.stat()?, processes, thread_children, footprints: BTreeMap::new() })
    }

    /// Adds the footprints of groups that may be above their limit. `limits` has groups and bytes.
    pub fn with_footprints(mut self, limits: &[(i32, u64)]) -> Self {
        for &(group, limit) in limits {
            if self.usage(group).resident <= limit {
                continue;
            }
            let pids = Vec::from_iter(self.pids(group));
            let mut bytes = memory::footprint(&pids);
            // Processes are read one after the other, so pages count twice if one of them ends or calls `exec` meanwhile.
            if bytes > limit {
                bytes = bytes.min(memory::footprint(&pids));
            }
            self.footprints.insert(group, bytes);
        }
        self
    }

    /// What the processes of a group use together.
    pub fn usage(&self, group: i32) -> Usage {
        let mut usage = Usage::default();
        let mut ticks = 0;
        for process in self.processes.iter().filter(|process| process.pgrp == group) {
            usage.processes += u32::from(!is_zombie(process));
            usage.resident += process.rss * procfs::page_size();
            ticks += cpu_ticks(process);
        }
        usage.cpu = to_duration(ticks);
        usage.footprint = self.footprints.get(&group).copied().unwrap_or_default();
        usage
    }

    /// The processes of a group.
    pub fn pids(&self, group: i32) -> impl Iterator<Item = i32> {
        self.processes.iter().filter(move |process| process.pgrp == group).map(|process| process.pid)
    }

    /// Whether a signal has stopped a process of a group.
    pub fn is_stopped(&self, group: i32) -> bool {
        self.processes.iter().any(|process| process.pgrp == group && process.state == 'T')
    }

    /// Whether a signal has stopped the first process of a group. This reads one file, so a call can wait for it.
    pub fn is_leader_stopped(group: i32) -> bool {
        Process::new(group).and_then(|leader| leader.stat()).is_ok_and(|leader| leader.state == 'T')
    }

    /// The CPU time of a group. `None` if one of its processes waits for a processor, or is under a debugger.
    pub fn cpu_at_rest(&self, group: i32) -> Option<Duration> {
        let is_traced =
            |pid| Process::new(pid).and_then(|it| it.status()).is_ok_and(|status| status.tracerpid != 0);
        let mut processes = self.processes.iter().filter(|process| process.pgrp == group);
        (!processes.any(|process| process.state == 'R' || is_traced(process.pid)))
            .then(|| self.usage(group).cpu)
    }
}

impl Orphans {
    /// Returns the orphans that are to be reaped now: zombies that this process has inherited, and that were
    /// already zombies in the scan before.
    ///
    /// Zombies for which `is_ours` returns true are left alone, as are those that other code in this process
    /// may be waiting for. `is_program_group` says whether a process group belongs to a program. `now` can be
    /// the time of any clock.
    pub fn due(
        &mut self,
        stats: &ProcessStats,
        now: Duration,
        is_ours: impl Fn(i32) -> bool,
        is_program_group: impl Fn(i32) -> bool,
    ) -> Vec<i32> {
        let us = &stats.us;
        let child = |p: &&Stat| p.ppid == us.pid;
        let known = std::mem::take(&mut self.seen_elsewhere);
        let elsewhere = stats.processes.iter().filter(|p| !child(p) || known.contains(&key(p)));
        self.seen_elsewhere = elsewhere.map(key).collect();
        let before = std::mem::take(&mut self.dead);
        let dead = stats.processes.iter().filter(child).filter(|p| is_zombie(p) && !is_ours(p.pid));
        let mut due = Vec::new();
        for process in dead {
            let since = before.get(&key(process)).copied();
            self.dead.insert(key(process), since.unwrap_or(now));
            // Another process must have started it if it is neither in our session nor the leader of one, or
            // if it is in the group of a program without leading it.
            let inherited = self.seen_elsewhere.contains(&key(process))
                || (process.session != us.session && process.session != process.pid)
                || (process.pgrp != process.pid && is_program_group(process.pgrp));
            let of_thread = stats.thread_children.as_ref().is_none_or(|all| all.contains(&process.pid));
            let own = process.pgrp == us.pgrp || of_thread;
            let unsure = |since| now.saturating_sub(since) >= UNCLAIMED_AFTER;
            if since.is_some_and(|since| inherited || (!own && unsure(since))) {
                due.push(process.pid);
            }
        }
        due
    }
}

fn key(process: &Stat) -> ProcessKey {
    (process.pid, process.starttime)
}

fn is_zombie(process: &Stat) -> bool {
    matches!(process.state, 'Z' | 'X')
}

/// CPU time of a process, including that of children it has waited for.
fn cpu_ticks(process: &Stat) -> u64 {
    process.utime + process.stime + (process.cutime + process.cstime).cast_unsigned()
}

fn to_duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1_000 / procfs::ticks_per_second())
}

/// Number of generations that are checked to find out whether a process descends from another.
const MAX_ANCESTORS: usize = 64;

/// Whether a process is in the process group, or descends from the leader of the group.
pub fn is_within(pid: i32, group: i32) -> bool {
    let read = |pid| Process::new(pid).ok()?.stat().ok();
    let ancestors = iter::successors(read(pid), |process| read(process.ppid));
    ancestors.take(MAX_ANCESTORS).any(|process| process.pgrp == group || process.pid == group)
}

/// Number of processes that are read for one program.
const MAX_DESCENDANTS: usize = 256;

/// A process and its descendants, as far as the kernel tells.
pub(super) fn with_descendants(pid: i32) -> Vec<Stat> {
    let mut due = vec![pid];
    let mut found = Vec::new();
    for _ in 0..MAX_DESCENDANTS {
        let Some(pid) = due.pop() else { break };
        let Ok(process) = Process::new(pid) else { continue };
        found.extend(process.stat());
        for thread in process.tasks().into_iter().flatten().flatten() {
            due.extend(thread.children().unwrap_or_default().into_iter().map(u32::cast_signed));
        }
    }
    found
}

/// The CPU time of a process and its descendants so far.
pub(crate) fn cpu_time(pid: i32) -> Duration {
    to_duration(with_descendants(pid).iter().map(cpu_ticks).sum())
}

/// Whether a signal has stopped a process or one of its descendants. It costs less than a scan of all processes.
pub fn has_stopped_process(pid: i32) -> bool {
    with_descendants(pid).iter().any(|process| process.state == 'T')
}

/// See [`ProcessStats::thread_children`].
fn children_of_threads() -> Option<BTreeSet<i32>> {
    let us = Process::myself().ok()?;
    let mut all = BTreeSet::new();
    for thread in us.tasks().ok()?.flatten() {
        match thread.children() {
            Ok(_) if thread.tid == us.pid => {}
            Ok(children) => all.extend(children.into_iter().map(u32::cast_signed)),
            // The thread still exists, so this kernel does not have the file.
            Err(_) if thread.stat().is_ok() => return None,
            // The thread has ended in the meantime.
            Err(_) => {}
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;

    use procfs::FromRead as _;

    use super::*;

    const STAT: &str = "42 (a) b Z (c) S 7 40 40 0 -1 4194304 95 0 0 0 150 50 30 20 20 0 1 0 9001 2560000 300 \
                        18446744073709551615 1 1 0 0 0 0 0 4096 0 0 0 0 17 1 0 0 0 0 0";

    /// A child of process 1, in its session.
    fn process(pid: i32, group: i32, zombie: bool) -> Stat {
        let mut stat = Stat::from_read(STAT.as_bytes()).unwrap();
        (stat.pid, stat.ppid, stat.pgrp, stat.session) = (pid, 1, group, 1);
        stat.state = if zombie { 'Z' } else { 'S' };
        stat
    }

    fn stats(processes: impl Into<Vec<Stat>>) -> ProcessStats {
        let us = process(1, 1, false);
        ProcessStats {
            us,
            processes: processes.into(),
            thread_children: Some([8].into()),
            footprints: BTreeMap::new(),
        }
    }

    #[test]
    fn a_process_is_read_whatever_its_name() {
        let read = Stat::from_read(STAT.as_bytes()).unwrap();
        assert_eq!((read.pid, read.ppid, read.pgrp, read.session, read.state), (42, 7, 40, 40, 'S'));
        assert_eq!((read.starttime, cpu_ticks(&read), read.rss), (9001, 250, 300));
        for broken in ["", "42", "42 (a", "42 (a) S", "x (a) S 7 40"] {
            assert!(Stat::from_read(broken.as_bytes()).is_err(), "{broken}");
        }
    }

    #[test]
    fn a_group_uses_what_its_processes_use_together() {
        let stats =
            stats([process(2, 2, false), process(3, 2, false), process(4, 2, true), process(5, 5, false)]);
        let usage = stats.usage(2);
        assert_eq!((usage.processes, usage.resident), (2, 3 * 300 * procfs::page_size()));
        assert_eq!(usage.cpu, stats.usage(5).cpu * 3);
        assert_eq!(stats.usage(9), Usage::default());
        assert!(ProcessStats::take().unwrap().usage(nix::unistd::getpgrp().as_raw()).processes > 0);
    }

    const SECOND: Duration = Duration::from_secs(1);

    fn due(orphans: &mut Orphans, stats: &ProcessStats, now: u32) -> Vec<i32> {
        orphans.due(stats, SECOND * now, |pid| pid == 3, |group| group == 3)
    }

    #[test]
    fn orphans_are_due_when_seen_dead_twice_and_children_of_others_never() {
        let mut other = process(6, 3, true);
        other.ppid = 9;
        let stats = stats([process(2, 3, true), process(3, 3, true), process(5, 3, false), other]);
        let mut orphans = Orphans::default();
        assert!(due(&mut orphans, &stats, 0).is_empty());
        assert_eq!(due(&mut orphans, &stats, 2), [2]);
        // Another process with the same PID.
        let mut another = process(2, 3, true);
        another.starttime += 1;
        let reused = ProcessStats { processes: vec![another], ..stats };
        assert!(due(&mut orphans, &reused, 4).is_empty());
    }

    #[test]
    fn inherited_zombies_are_reaped_soon_and_unclear_ones_after_five_minutes() {
        let session = |pid, session| {
            let mut process = process(pid, session, true);
            process.session = session;
            process
        };
        let mut seen = process(5, 5, false);
        seen.ppid = 9;
        let mut orphans = Orphans::default();
        assert!(due(&mut orphans, &stats([seen]), 0).is_empty());
        let all = stats([
            // These were started by others: one is in a foreign session, one in the group of a program, and
            // one was seen as a child of another process before.
            session(2, 7),
            process(4, 3, true),
            process(5, 5, true),
            // These may be our own children: one is in our group, one leads a group, one leads a session, and
            // one was started by another thread.
            process(6, 1, true),
            process(7, 7, true),
            session(9, 9),
            process(8, 8, true),
        ]);
        assert!(due(&mut orphans, &all, 2).is_empty());
        assert_eq!(due(&mut orphans, &all, 4), [2, 4, 5]);
        assert_eq!(due(&mut orphans, &all, 300), [2, 4, 5]);
        assert_eq!(due(&mut orphans, &all, 302), [2, 4, 5, 7, 9]);
        let unknown = ProcessStats { thread_children: None, ..all };
        assert_eq!(
            due(&mut orphans, &unknown, 999),
            [2, 4, 5],
            "zombies are kept if it is not known who has started them"
        );
    }

    #[test]
    fn children_are_known_by_the_thread_that_started_them() {
        let mut child = std::process::Command::new("true").process_group(0).spawn().unwrap();
        let pid = child.id().cast_signed();
        // Tests do not run on the main thread.
        assert!(children_of_threads().is_none_or(|all| all.contains(&pid)));
        child.wait().unwrap();
        assert!(children_of_threads().is_none_or(|all| !all.contains(&pid)));
    }
}
