//! How much memory is free for this process and its programs, and how many processes the kernel has killed for lack of it.
//!
//! Caches that the kernel can drop count as free. Swap does not.

use std::{fmt, fs, path::Path};

use super::cgroup::{self, field, number};

/// The machine, or the cgroup that has less free. In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub free: u64,
    pub(crate) total: u64,
    is_of_cgroup: bool,
}

impl Memory {
    pub(super) fn read() -> Option<Self> {
        // procfs refuses the file if it lacks any of some twenty fields, as the imitations of sandboxes may.
        let info = fs::read_to_string("/proc/meminfo").ok()?;
        let total = field(&info, "MemTotal:")? << 10;
        let machine = Self { free: field(&info, "MemAvailable:")? << 10, total, is_of_cgroup: false };

        let groups = cgroup::folders("memory");
        let limited = groups.iter().filter_map(|folder| Self::of_cgroup(folder, total));
        limited.chain([machine]).min_by_key(|it| it.free)
    }

    /// `None` unless its limit is below `most`.
    fn of_cgroup(folder: &Path, most: u64) -> Option<Self> {
        let limits = ["memory.max", "memory.high", "memory.limit_in_bytes"];
        let total = limits.iter().filter_map(|file| number(folder, file)).min().filter(|it| *it < most)?;
        let stat = fs::read_to_string(folder.join("memory.stat")).ok()?;
        let sum = |keys: [&str; 3]| keys.iter().filter_map(|key| field(&stat, key)).sum::<u64>();

        let used = match number(folder, "memory.current") {
            Some(all) => all.saturating_sub(sum(["active_file", "inactive_file", "slab_reclaimable"])),
            // Version 1 does not say which part of the kernel's own memory can be dropped. Most of it can.
            None => sum(["total_active_anon", "total_inactive_anon", "total_unevictable"]),
        };
        Some(Self { free: total.saturating_sub(used), total, is_of_cgroup: true })
    }

    /// "the cgroup's 470 MiB".
    pub fn whole(&self) -> String {
        let owner = if self.is_of_cgroup { "cgroup" } else { "machine" };
        format!("the {owner}'s {} MiB", self.total >> 20)
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB of {} are free", self.free >> 20, self.whole())
    }
}

/// The kills in our cgroup so far, whichever limit was reached. Without a cgroup, those of the machine.
pub(super) fn count_kills() -> Option<u64> {
    let count = |file: &Path| field(&fs::read_to_string(file).ok()?, "oom_kill");
    let of_cgroup = |folder: &Path| {
        count(&folder.join("memory.events")).or_else(|| count(&folder.join("memory.oom_control")))
    };
    let of_machine = || Some(procfs::vmstat().ok()?.get("oom_kill")?.cast_unsigned());
    cgroup::folders("memory").iter().find_map(|it| of_cgroup(it)).or_else(of_machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free_in(files: &[(&str, &str)]) -> Option<u64> {
        let folder = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        Memory::of_cgroup(folder.path(), 10_000).map(|it| it.free)
    }

    #[test]
    fn caches_are_free_in_version_2_and_shared_memory_is_not() {
        let stat = (
            "memory.stat",
            "anon 300\nfile 600\nshmem 100\nactive_file 200\ninactive_file 300\nslab_reclaimable 50\n",
        );
        let limited = |max, high| {
            free_in(&[("memory.max", max), ("memory.high", high), ("memory.current", "1000\n"), stat])
        };
        assert_eq!(limited("1000\n", "max\n"), Some(550));
        assert_eq!(limited("1000\n", "900\n"), Some(450));
        assert_eq!(limited("max\n", "max\n"), None);
    }

    #[test]
    fn caches_are_free_in_version_1() {
        let stat = (
            "memory.stat",
            "active_anon 1\ntotal_cache 600\ntotal_active_anon 300\ntotal_inactive_anon 100\n",
        );
        assert_eq!(free_in(&[("memory.limit_in_bytes", "1000\n"), stat]), Some(600));
        assert_eq!(free_in(&[("memory.limit_in_bytes", "9223372036854771712\n"), stat]), None);
    }
}
