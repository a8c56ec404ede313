//! Finds the programs of an earlier process of this node, which its guard is still stopping. They must not run twice.

use nix::{
    sys::signal::killpg,
    unistd::{Pid, geteuid},
};
use procfs::process::{Process, all_processes};

use super::shell::NAME;
use crate::{ProcessStats, state_dir::digest, strays};

/// A process group that the guard of a killed node knows.
#[derive(Debug)]
pub(super) struct Earlier {
    /// The digest of its ward's name.
    ward: String,
    group: i32,
    /// Of its [strays].
    mark: u64,
    /// When that has ended, the number of the group may be somebody else's.
    guard: Process,
}

impl Earlier {
    pub(super) fn find(node: &str) -> Vec<Self> {
        let mut found = Vec::<Self>::new();
        for process in all_processes().into_iter().flatten().flatten() {
            for program in programs_of_orphaned_guard(&process, node).unwrap_or_default() {
                let mut fields = program.split(',');
                let group = fields.next().and_then(|it| it.parse().ok()).filter(|group| *group > 1);
                if let (Some(group), Some(ward), Ok(guard)) =
                    (group, fields.next(), Process::new(process.pid))
                {
                    let mark = fields.next_back().and_then(|it| it.parse().ok()).unwrap_or_default();
                    found.push(Self { ward: ward.to_owned(), group, mark, guard });
                }
            }
        }
        found
    }

    /// The process group of a ward that has not ended yet.
    pub(super) fn of_ward(all: &mut Vec<Self>, ward: &str) -> Option<i32> {
        if all.is_empty() {
            return None;
        }
        let ward = digest([ward]);
        all.retain(|it| it.ward != ward || it.runs());
        all.iter().find(|it| it.ward == ward).map(|it| it.group)
    }

    fn runs(&self) -> bool {
        self.guard.is_alive() && (self.group_runs() || strays::any_runs(self.mark))
    }

    fn group_runs(&self) -> bool {
        if killpg(Pid::from_raw(self.group), None).is_err() {
            return false;
        }
        Process::new(self.group).is_ok_and(|leader| leader.is_alive())
            || ProcessStats::take().is_ok_and(|all| all.usage(self.group).processes > 0)
    }
}

/// `None` unless this is a guard of our user and of this node, and the process that has started it is gone.
fn programs_of_orphaned_guard(process: &Process, node: &str) -> Option<Vec<String>> {
    let words = process.cmdline().ok()?;
    let [_, _, _, name, of_node, pid, programs @ ..] = words.as_slice() else { return None };
    if name != NAME || of_node != node || process.uid().ok()? != geteuid().as_raw() {
        return None;
    }

    let stat = process.stat().ok()?;
    let is_subshell = stat.pgrp != stat.pid;
    // A process that is exiting has no command line, and still has its children.
    let has_parent = stat.ppid.to_string() == *pid
        && Process::new(stat.ppid).and_then(|it| it.cmdline()).is_ok_and(|it| !it.is_empty());
    (!is_subshell && !has_parent).then(|| programs.to_vec())
}
