//! Finds the programs that nodes on this machine run, by reading `/proc`. It does not ask the nodes, so it
//! can prove that the solvers that have lost are gone.

use std::collections::BTreeSet;

/// Returns the process groups of all programs that these nodes run now. `nodes` are process IDs on this
/// machine. Each result is a node's process ID and a process group.
pub fn groups_of(nodes: &[u32]) -> Vec<(u32, i32)> {
    let leads = |(pid, stat): (i32, Stat)| {
        let parent = u32::try_from(stat.parent).ok().filter(|parent| nodes.contains(parent))?;
        (stat.group == pid && is_program(pid, stat.parent)).then_some((parent, pid))
    };
    running().filter_map(leads).collect()
}

/// Whether a child process of a node is a program. It is not if it is the node's guard process, or if it was
/// forked but has not executed the program yet.
fn is_program(pid: i32, node: i32) -> bool {
    let command = |pid| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = command(pid);
    let is_guard = line.split(|byte| *byte == 0).any(|word| word == b"wardkeep-guard");
    // The line is empty in the middle of `exec`, also that of the guard.
    !line.is_empty() && !is_guard && line != command(node)
}

/// Returns those of the process groups that still have a process. Zombies do not count.
pub fn left_of(groups: &[i32]) -> BTreeSet<i32> {
    running().map(|(_, stat)| stat.group).filter(|group| groups.contains(group)).collect()
}

/// All processes on this machine, except for zombies.
fn running() -> impl Iterator<Item = (i32, Stat)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = Stat::parse(&std::fs::read_to_string(entry.path().join("stat")).ok()?)?;
        (!stat.zombie).then_some((pid, stat))
    })
}

/// The fields of `/proc/PID/stat` that are used here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stat {
    zombie: bool,
    parent: i32,
    group: i32,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The second field is the name in parentheses. It may itself contain spaces and parentheses.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        Some(Self {
            zombie: matches!(*fields.first()?, "Z" | "X"),
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_without_a_command_line_is_no_program() {
        assert!(!is_program(i32::MAX, std::process::id().cast_signed()));
    }

    #[test]
    fn a_name_may_contain_parentheses() {
        let stat = Stat::parse("12 (a) b) (c) Z 3 4 5 0").unwrap();
        assert_eq!(stat, Stat { zombie: true, parent: 3, group: 4 });
        for garbage in ["", "1 (a", "1 (a) R", "1 (a) R x 4", "1 (a) R 3"] {
            assert_eq!(Stat::parse(garbage), None, "{garbage:?}");
        }
    }
}
