//! Periodic work: keeps the guard alive, measures the calls of services and the CPU and memory of programs, and
//! reaps orphans that this process inherits as PID 1 or as a subreaper.
//!
//! The node does not make itself a subreaper. That would affect the whole process, which may have other
//! children, and it would bring nothing: the process group of a program is killed when the program ends.

use std::{sync::Arc, time::Duration};

use nix::{
    sys::{
        prctl,
        wait::{WaitPidFlag, waitpid},
    },
    unistd::{Pid, getpid},
};
use procfs::{ProcResult, process::Process};
use tokio::task::JoinSet;
use wardkeep_process::{
    Orphans, ProcessStats,
    machine::{Sample, Shortages},
};
use wardkeep_proto::v1;

use crate::{results::Results, ward::WardTable};

/// Shortest time between two scans of the processes of this machine.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a scan is at least this many times as long as the scan took, so that scans take at most 1%
/// of the time ...
const PAUSE_FACTOR: u32 = 100;

/// ... but on a slow machine, the pause is never longer than this.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Maintenance {
    next: Duration,
    next_calls: Duration,
    next_results: Duration,
    /// A supervisor has yet to get the results of all wards.
    pub(crate) owes_results: bool,
    scans: JoinSet<(ProcResult<ProcessStats>, Sample, Duration)>,
    machine: Shortages,
    orphans: Orphans,
    /// The memory of this process in bytes, until a report takes it.
    pub(crate) resident: Option<u64>,
    /// Until a report takes them.
    pub(crate) shortages: Option<v1::Shortages>,
}

impl Maintenance {
    /// A simulation has no processes, and would spend most of its time on reading those of the machine.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn stop_scans(&mut self) {
        self.next = Duration::MAX;
    }

    /// Does what is due. Call it often; it never blocks. Returns new measurements.
    pub(crate) fn run_if_due(&mut self, host: &mut WardTable, now: Duration) -> Option<v1::Usages> {
        let mut usages = v1::Usages::default();
        if now >= self.next_calls {
            self.next_calls = now + CHECK_INTERVAL;
            usages = host.measure_calls();
            let pages = Process::myself().and_then(|us| us.statm());
            self.resident = pages.ok().map(|pages| pages.resident * procfs::page_size());
        }
        if now >= self.next_results {
            self.next_results = now + Results::INTERVAL;
            let everything = std::mem::take(&mut self.owes_results);
            usages.wards.extend(host.measure_results(now, everything));
            usages.wards.extend(host.measure_dependencies(now, everything));
        }
        if let Some(Ok((stats, sample, took))) = self.scans.try_join_next() {
            self.shortages = Some(self.machine.update(sample, &host.home.machine));
            self.next = now + CHECK_INTERVAL.max((took * PAUSE_FACTOR).min(MAX_PAUSE));
            if let Ok(stats) = stats {
                usages.wards.extend(host.measure(&stats).wards);
                if inherits_orphans() {
                    self.reap(host, &stats, now);
                }
            }
        }
        let usages = (!usages.wards.is_empty()).then_some(usages);
        if now < self.next || !self.scans.is_empty() {
            return usages;
        }
        self.next = now + CHECK_INTERVAL;
        host.home.guard.maintain();
        if host.runs_programs() || inherits_orphans() {
            let limits = host.memory_limits();
            let groups = host.process_groups();
            self.scans.spawn_blocking(move || {
                let begun = tokio::time::Instant::now();
                let stats = ProcessStats::take().map(|stats| stats.with_footprints(&limits));
                let of_group = |(group, ward): &(i32, Arc<str>)| {
                    Vec::from_iter(stats.iter().flat_map(|it| it.pids(*group)).map(|pid| (pid, ward.clone())))
                };
                let sample = Sample::take(&Vec::from_iter(groups.iter().flat_map(of_group)));
                (stats, sample, begun.elapsed())
            });
        } else {
            self.shortages = Some(self.machine.update(Sample::take(&[]), &host.home.machine));
        }
        usages
    }

    /// Reaps orphans that have ended. See [`Orphans::due`] for which ones.
    fn reap(&mut self, host: &WardTable, stats: &ProcessStats, now: Duration) {
        let guard = &host.home.guard;
        let due =
            self.orphans.due(stats, now, |pid| guard.owns_process(pid), |group| guard.owns_group(group));
        for pid in due {
            if let Err(error) = waitpid(Pid::from_raw(pid), Some(WaitPidFlag::WNOHANG)) {
                tracing::debug!(pid, %error, "an orphan was not reaped");
            }
        }
    }
}

fn inherits_orphans() -> bool {
    getpid().as_raw() == 1 || prctl::get_child_subreaper().unwrap_or_default()
}
