//! Tells the kernel whom to kill for lack of memory: a new copy first, and any program before its node.
//!
//! The kernel takes the process with the most resident memory. Each point of `oom_score_adj` counts as a thousandth of all memory.
//! Raising a score needs no privilege, so the node keeps its own.

use std::{fs, time::Duration};

use procfs::process::Process;

use super::stats::with_descendants;
use crate::machine::Machine;

/// The highest that there is.
pub const OF_NEWCOMER: i32 = 1_000;

/// Leaves a newcomer half of all memory ahead.
const MOST_ADDED: u64 = 500;

fn read(file: &str) -> Option<i32> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// That of the node, and enough to outweigh the node if it doubles. More would shield processes that are no wards.
pub fn usual(machine: &Machine) -> Option<i32> {
    let total = machine.memory(Duration::from_secs(10))?.total;
    let resident = Process::myself().and_then(|it| it.statm()).ok()?.resident * procfs::page_size();
    let added = (2 * resident * 1_000).div_ceil(total.max(1)).min(MOST_ADDED) as i32;
    Some((read("/proc/self/oom_score_adj")? + added).min(OF_NEWCOMER))
}

/// Gives a newcomer and its descendants the usual score, unless they have set their own.
pub fn make_usual(leader: i32, machine: &Machine) {
    let Some(usual) = usual(machine) else { return };
    // A process may fork between the look and the change.
    for process in (0..2).flat_map(|_| with_descendants(leader)) {
        let file = format!("/proc/{}/oom_score_adj", process.pid);
        if read(&file) == Some(OF_NEWCOMER) {
            let _ = fs::write(file, usual.to_string());
        }
    }
}
