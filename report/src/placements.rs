//! Whether each ward that has `nodes` runs there, and only there.

use wardkeep_proto::v1::{Fleet, Placement, WardState};

use crate::{
    format::list,
    names::{find_node, name_of, short_name},
    upgrades::is_part_of_up,
};

/// Most nodes that one sentence names.
const MAX_NAMED: usize = 5;

/// What is wrong with this placement, and what to do.
pub(crate) fn problem(placement: &Placement, fleet: &Fleet) -> Option<String> {
    let ward = &placement.ward;
    let wanted = Vec::from_iter(placement.nodes.iter().map(String::as_str));

    let unknown = Vec::from_iter(wanted.iter().copied().filter(|name| find_node(fleet, name).is_none()));
    if !unknown.is_empty() {
        let unknown = list(unknown, MAX_NAMED);
        let known = list(fleet.nodes.iter().map(name_of), MAX_NAMED);
        return Some(format!(
            "ward {ward} is to run on {unknown}, but the nodes are {known}; let that machine join, or change `nodes`"
        ));
    }

    let places = list(wanted.iter().copied(), MAX_NAMED);
    if wanted.iter().all(|name| find_node(fleet, name).is_some_and(|node| node.left)) {
        return Some(format!(
            "ward {ward} runs nowhere, because wardkeep was stopped on {places}; start it there, or change `nodes`"
        ));
    }

    // A node of `serve node` has a file of its own, so its ward may only have the same name.
    let shares_file = |name: &str| {
        find_node(fleet, name)
            .is_some_and(|node| node.attending && node.info.as_ref().is_some_and(is_part_of_up))
    };
    let running = fleet.wards.iter().filter(|it| short_name(it) == ward && it.state() == WardState::Running);
    let nodes = running.map(|it| it.node.as_str());
    let others = Vec::from_iter(nodes.filter(|name| !wanted.contains(name) && shares_file(name)));
    if others.is_empty() {
        return None;
    }
    Some(format!(
        "ward {ward} is to run only on {places}, but runs on {}; give all machines the same file, and run `wardkeep config apply`",
        list(others, MAX_NAMED)
    ))
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{Node, NodeInfo, UpgradeState, Ward, WardSpec};

    use super::*;

    fn node(name: &str, part_of_up: bool) -> Node {
        let upgrades = Some(Box::new(UpgradeState { part_of_up, ..Default::default() }));
        let info = NodeInfo { name: name.to_owned(), upgrades, ..Default::default() };
        Node { info: Some(info), attending: true, ..Default::default() }
    }

    /// The fleet has a, b, a machine that was stopped, and a node of `serve node`.
    fn judge(wanted: &[&str], runs_on: &[&str]) -> String {
        let stopped = Node { attending: false, left: true, ..node("stopped", true) };
        let db = |node: &&str| Ward {
            node: (*node).to_owned(),
            spec: Some(WardSpec { name: "db".to_owned(), ..Default::default() }),
            state: WardState::Running.into(),
            ..Default::default()
        };
        let fleet = Fleet {
            nodes: vec![node("a", true), node("b", true), stopped, node("plain", false)],
            wards: runs_on.iter().map(db).collect(),
            ..Default::default()
        };
        let nodes = wanted.iter().map(|name| (*name).to_owned()).collect();
        problem(&Placement { ward: "db".to_owned(), nodes }, &fleet).unwrap_or_default()
    }

    #[test]
    fn a_ward_that_runs_where_it_should_is_no_problem() {
        assert_eq!(judge(&["a"], &["a"]), "");
        assert_eq!(judge(&["a", "stopped"], &["a"]), "");
        assert_eq!(judge(&["a"], &["a", "plain"]), "");
    }

    #[test]
    fn a_ward_without_a_machine_or_on_a_wrong_one_is_a_problem() {
        assert!(judge(&["z"], &[]).starts_with("ward db is to run on z, but the nodes are a, b"));
        assert!(judge(&["stopped"], &[]).starts_with("ward db runs nowhere"));
        assert!(judge(&["a"], &["a", "b"]).starts_with("ward db is to run only on a, but runs on b;"));
    }
}
