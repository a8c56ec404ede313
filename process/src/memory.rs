//! The footprint of a program: the resident memory that the kernel cannot drop while it runs. Limits apply to this.
//!
//! It is the proportional set size (see proc_pid_smaps(5)) of anonymous and shared memory. So a page that forked workers
//! share counts once, and the pages of files on disk do not count.

use std::sync::Once;

use procfs::{
    ProcError,
    process::{Process, SmapsRollup},
};

/// The footprint of these processes together, in bytes. The kernel walks their page tables for it, so call it rarely, and
/// on a thread that may block.
pub fn footprint(pids: &[i32]) -> u64 {
    total(pids.iter().filter_map(|pid| measure(*pid)))
}

#[derive(Debug, PartialEq, Eq)]
enum Measured {
    /// A page that several processes have is divided among them.
    Share(u64),
    /// Includes all the pages that other processes have, too.
    Whole(u64),
}

/// Whole sizes cannot be added up, because the same pages may be in all of them.
fn total(processes: impl Iterator<Item = Measured>) -> u64 {
    let mut shares = 0;
    let mut largest = 0;
    for process in processes {
        match process {
            Measured::Share(bytes) => shares += bytes,
            Measured::Whole(bytes) => largest = largest.max(bytes),
        }
    }
    shares.max(largest)
}

/// `None` if the process has ended.
fn measure(pid: i32) -> Option<Measured> {
    let process = Process::new(pid).ok()?;
    let rollup = process.smaps_rollup();
    if let Some(bytes) = rollup.as_ref().ok().and_then(share) {
        return Some(Measured::Share(bytes));
    }
    let status = process.status().ok()?;
    let bytes = (status.rssanon? + status.rssshmem?) << 10;
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        let is_denied = matches!(rollup, Err(ProcError::PermissionDenied(_)));
        let remedy = if is_denied { "give the node the capability SYS_PTRACE" } else { "use a newer Linux" };
        tracing::warn!(
            pid,
            "cannot see which memory a process shares, so its program's limit applies to each process; {remedy}"
        );
    });
    Some(Measured::Whole(bytes))
}

/// `None` if the kernel is too old to tell the kinds of memory apart.
pub(super) fn share(rollup: &SmapsRollup) -> Option<u64> {
    let bytes = &rollup.memory_map_rollup.0.first()?.extension.map;
    // An allocator has given these pages back, but the kernel has not needed them yet.
    let freed = bytes.get("LazyFree").copied().unwrap_or_default();
    Some(bytes.get("Pss_Anon")?.saturating_sub(freed) + bytes.get("Pss_Shmem")?)
}

#[cfg(test)]
mod tests {
    use procfs::FromRead as _;

    use super::{Measured::*, *};

    #[test]
    fn files_and_freed_pages_do_not_count_and_shared_memory_does() {
        let share = |lines: &str| {
            let text = format!("1000-2000 ---p 00000000 00:00 0 [rollup]\n{lines}");
            share(&SmapsRollup::from_read(text.as_bytes()).unwrap())
        };
        let rollup = "Rss:  9000 kB\nPss:  5320 kB\nPss_Anon:  300 kB\nPss_File:  5000 kB\nPss_Shmem:  20 kB\nLazyFree:  100 kB\n";
        assert_eq!(share(rollup), Some(220 << 10));
        assert_eq!(share("Rss:  9000 kB\nPss:  5320 kB\n"), None);
    }

    #[test]
    fn no_page_counts_twice_if_the_shares_are_unknown() {
        assert_eq!(total([Share(20), Share(30)].into_iter()), 50);
        assert_eq!(total([Share(10), Whole(40), Whole(30)].into_iter()), 40);
    }
}
