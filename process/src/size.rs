//! The memory of a program with all its descendants, also those that have left its process group.

use procfs::process::Process;

use super::{memory::share, stats::with_descendants};

/// What a program and its descendants take, in bytes.
#[derive(Default)]
pub struct Size {
    /// Their footprint. If the shares are unknown, a shared page counts for each process.
    pub now: u64,
    /// The same with the most that one of them has freed since its peak.
    pub peak: u64,
    pub pids: Vec<i32>,
}

impl Size {
    /// Call it on a thread that may block.
    pub fn of(leader: i32) -> Self {
        let mut size = Self::default();
        let mut freed = 0;
        for pid in with_descendants(leader).into_iter().map(|it| it.pid) {
            let Ok(process) = Process::new(pid) else { continue };
            let Ok(status) = process.status() else { continue };
            let whole = (status.rssanon.unwrap_or_default() + status.rssshmem.unwrap_or_default()) << 10;

            size.now += process.smaps_rollup().ok().as_ref().and_then(share).unwrap_or(whole);
            size.pids.push(pid);
            freed = freed
                .max(status.vmhwm.unwrap_or_default().saturating_sub(status.vmrss.unwrap_or_default()) << 10);
        }
        Self { peak: size.now + freed, ..size }
    }
}
