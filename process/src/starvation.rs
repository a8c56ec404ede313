//! Tells a process that gets no processor from one that hangs.

use std::time::Duration;

use procfs::process::Process;
use tokio::time::Instant;

use super::stats::{cpu_time, with_descendants};

/// No answer is waited for any longer, however busy the machine is.
const LONGEST: Duration = Duration::from_secs(60);

/// Watches a process and its descendants, from the moment at which their answer is overdue.
pub struct Starvation {
    pid: i32,
    since: Instant,
    cpu_before: Duration,
}

impl Starvation {
    pub fn of(pid: i32) -> Self {
        Self { pid, since: Instant::now(), cpu_before: cpu_time(pid) }
    }

    /// Whether one of them wants to run, though they have run for less than half of the time, and for less than `enough`.
    pub fn goes_on(&self, enough: Duration) -> bool {
        let waited = self.since.elapsed();
        let used = cpu_time(self.pid).saturating_sub(self.cpu_before);
        let processes = with_descendants(self.pid).into_iter().filter_map(|it| Process::new(it.pid).ok());
        let mut threads = processes.filter_map(|it| it.tasks().ok()).flatten().flatten();

        waited < LONGEST
            && used <= enough.min(waited / 2)
            && threads.any(|it| it.stat().is_ok_and(|it| it.state == 'R'))
    }
}
