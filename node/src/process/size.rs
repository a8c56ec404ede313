//! The memory of a program with all its descendants, also those that have left its process group.

use std::fs;

use procfs::process::Process;

use super::{memory::share, stats::with_descendants};

/// What a program and its descendants take, in bytes.
#[derive(Default)]
pub(crate) struct Size {
    /// Their footprint. If the shares are unknown, a shared page counts for each process.
    pub(crate) now: u64,
    /// The same with the most that one of them has freed since its peak.
    pub(crate) peak: u64,
    pub(crate) pids: Vec<i32>,
}

impl Size {
    /// Call it on a thread that may block.
    pub(crate) fn of(leader: i32) -> Self {
        let mut size = Self::default();
        let mut freed = 0;
        for pid in with_descendants(leader).into_iter().map(|it| it.pid) {
            let Ok(status) = Process::new(pid).and_then(|it| it.status()) else { continue };
            let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
            let whole = (status.rssanon.unwrap_or_default() + status.rssshmem.unwrap_or_default()) << 10;

            size.now += share(&rollup).unwrap_or(whole);
            size.pids.push(pid);
            freed = freed
                .max(status.vmhwm.unwrap_or_default().saturating_sub(status.vmrss.unwrap_or_default()) << 10);
        }
        Self { peak: size.now + freed, ..size }
    }
}
