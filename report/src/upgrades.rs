//! What there is to say about upgrades in place.

use wardkeep_proto::v1::{Node, NodeInfo, UpgradeOutcome};

use crate::{
    format::{one_line, quoted},
    names::name_of,
};

pub fn is_part_of_up(node: &NodeInfo) -> bool {
    node.upgrades.as_ref().is_some_and(|upgrades| upgrades.part_of_up)
}

/// How one has ended. `program` is the version that runs now.
pub fn outcome(outcome: UpgradeOutcome, program: &str, why: &str) -> String {
    one_line(&match outcome {
        UpgradeOutcome::Done | UpgradeOutcome::Unspecified => format!("continues with wardkeep {program}"),
        UpgradeOutcome::Restarted => {
            format!("continues with wardkeep {program}, but its programs were restarted: {why}")
        }
        UpgradeOutcome::Refused => format!("nothing was changed: {why}"),
        UpgradeOutcome::Failed => format!("goes on as before, because the new process failed: {why}"),
    })
}

/// What to do so that the process of a node starts again.
pub(crate) fn how_to_restart(node: &Node) -> String {
    if node.info.as_ref().is_some_and(is_part_of_up) {
        "restart `up`".to_owned()
    } else {
        format!("wardkeep node restart {}", quoted(name_of(node)))
    }
}

/// For a node that cannot be upgraded in place.
pub fn needs_restart(node: &str) -> String {
    one_line(&format!("{node} has Rust wards; use `wardkeep node restart`"))
}
