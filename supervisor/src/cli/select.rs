//! Filters and sorts the entries of lists, and finds the wards that a change is for. Pure.

use std::{cmp::Ordering, collections::BTreeSet};

use wardkeep_console::operator::{
    exit::{Exit, Failure},
    resolve,
};
use wardkeep_proto::v1::{Fleet, Node, Ward, WardState};
use wardkeep_report::{
    figures::Figures,
    names::{name_of, path},
    words::{node_state, ward_state, word},
};

use crate::cli::args::{
    WardTarget,
    list::{ListArgs, OfNodes, Sort},
};

impl Sort {
    /// Newest or largest first. Unknown values come last.
    fn compare(self, one: &Figures, other: &Figures) -> Ordering {
        match self {
            Self::Name => Ordering::Equal,
            Self::Age => other.started.cmp(&one.started),
            Self::Restarts => other.restarts.cmp(&one.restarts),
            Self::Work => other.work.cmp(&one.work),
            Self::Memory => other.memory.cmp(&one.memory),
            Self::Cpu => other.cpu.unwrap_or(-1.0).total_cmp(&one.cpu.unwrap_or(-1.0)),
        }
    }
}

impl OfNodes {
    /// The names of the selected nodes. `None`: all nodes.
    ///
    /// # Errors
    /// Fails if no node has such a name or label.
    pub(crate) fn names<'a>(&self, fleet: &'a Fleet) -> Result<Option<BTreeSet<&'a str>>, Failure> {
        if self.node.is_empty() && self.label.is_empty() {
            return Ok(None);
        }
        let mut chosen: Vec<&Node> = fleet.nodes.iter().collect();
        if !self.node.is_empty() {
            let mut named = BTreeSet::new();
            for wanted in &self.node {
                named.extend(beginning_with(fleet, wanted)?);
            }
            chosen.retain(|node| named.contains(name_of(node)));
        }
        for label in &self.label {
            chosen.retain(|node| has_label(node, label));
            if chosen.is_empty() {
                return Err(Failure::not_found(format!("no node has the label {label:?}")));
            }
        }
        Ok(Some(chosen.into_iter().map(name_of).collect()))
    }

    /// The wards on the selected nodes. It fails like [`names`](Self::names).
    pub(crate) fn wards<'a>(&self, fleet: &'a Fleet) -> Result<Vec<&'a Ward>, Failure> {
        let nodes = self.names(fleet)?;
        let is_selected = |ward: &&Ward| nodes.as_ref().is_none_or(|nodes| nodes.contains(&*ward.node));
        Ok(fleet.wards.iter().filter(is_selected).collect())
    }
}

/// The node with this name. If there is none, all nodes whose names begin with it.
fn beginning_with<'a>(fleet: &'a Fleet, wanted: &str) -> Result<Vec<&'a str>, Failure> {
    let names = || fleet.nodes.iter().map(name_of);
    if let Some(exact) = names().find(|name| *name == wanted) {
        return Ok(vec![exact]);
    }
    let found: Vec<_> = names().filter(|name| name.starts_with(wanted)).collect();
    if found.is_empty() {
        return Err(resolve::not_found("node", wanted, names()));
    }
    Ok(found)
}

/// `key=value`, or `key` with any value. A node's zone and machine count as labels.
fn has_label(node: &Node, label: &str) -> bool {
    let Some(info) = &node.info else { return false };
    let (key, value) = label.split_once('=').map_or((label, None), |(key, value)| (key, Some(value)));
    let known = match key {
        "zone" => Some(&info.zone),
        "machine" => Some(&info.machine),
        _ => None,
    };
    let found = info.labels.get(key).or(known);
    found.is_some_and(|found| value.map_or(!found.is_empty(), |value| value == found))
}

impl WardTarget {
    /// The wards to change, in the order of their names on the command line, each once.
    ///
    /// # Errors
    /// Fails if a name matches nothing (4), or is ambiguous (2).
    pub(crate) fn find<'a>(&self, fleet: &'a Fleet) -> Result<Vec<&'a Ward>, Failure> {
        let is_selection = self.all || self.of.names(fleet)?.is_some();
        let left: BTreeSet<_> = fleet.nodes.iter().filter(|node| node.left).map(name_of).collect();
        let mut selected = self.of.wards(fleet)?;
        selected.retain(|ward| !left.contains(ward.node.as_str()));
        let mut found = Vec::new();
        for name in &self.wards {
            match (is_selection, name.contains('/')) {
                (true, true) => {
                    let why =
                        format!("{name:?} names a node; with --all, --node or --label, name only the ward");
                    return Err(Failure::usage(why));
                }
                (true, false) => found.extend(resolve::replicas(&selected, name)?),
                (false, _) => found.push(resolve::ward(fleet, name).map_err(|mut failure| {
                    if failure.exit == Exit::Usage && resolve::replicas(&selected, name).is_ok() {
                        failure.message.push_str("; for all of them, pass --all");
                    }
                    failure
                })?),
            }
        }
        let mut seen = BTreeSet::new();
        found.retain(|ward| seen.insert(path(ward)));
        if is_selection {
            // A failure ends the change, and a node that cannot be reached must not keep it from the others.
            found.sort_by_key(|ward| ward.state() == WardState::Unknown);
        }
        Ok(found)
    }
}

impl ListArgs {
    /// The nodes to show.
    ///
    /// # Errors
    /// Fails if no node has such a name or label.
    pub(crate) fn nodes<'a>(&self, fleet: &'a Fleet) -> Result<Vec<&'a Node>, Failure> {
        let names = self.of.names(fleet)?;
        let shown = |node: &&Node| {
            names.as_ref().is_none_or(|names| names.contains(name_of(node)))
                && self.is_in_state(&node_state(node).0)
        };
        let found = fleet.nodes.iter().filter(shown);
        Ok(self.ordered(found.map(|node| (Figures::of_node(fleet, node), node)).collect()))
    }

    /// The wards to show.
    ///
    /// # Errors
    /// Fails if no node has such a name or label.
    pub(crate) fn wards<'a>(&self, fleet: &'a Fleet) -> Result<Vec<&'a Ward>, Failure> {
        let found = self.of.wards(fleet)?.into_iter().filter(|ward| self.is_ward_in_state(ward));
        Ok(self.ordered(found.map(|ward| (Figures::of_ward(ward), ward)).collect()))
    }

    /// A ward that fails its calls is running all the same, and one that waits is starting.
    fn is_ward_in_state(&self, ward: &Ward) -> bool {
        let state = ward_state(ward).0;
        self.is_in_state(&state)
            || matches!(&*state, "failing" | "waiting") && self.is_in_state(&word(ward.state()))
    }

    fn is_in_state(&self, state: &str) -> bool {
        let plain = |word: &str| word.to_lowercase().replace('_', "-");
        self.state.is_empty() || self.state.iter().any(|wanted| plain(wanted) == plain(state))
    }

    fn ordered<'a, T>(&self, mut found: Vec<(Figures, &'a T)>) -> Vec<&'a T> {
        found.sort_by(|(a, _), (b, _)| self.sort.compare(a, b));
        if self.reverse {
            found.reverse();
        }
        found.into_iter().map(|(_, entry)| entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{NodeInfo, ProcessUsage, Verdict, WardSpec, WardState};

    use super::*;

    fn node(name: &str, zone: &str) -> Node {
        let info = NodeInfo { name: name.into(), zone: zone.into(), ..Default::default() };
        Node { info: Some(info), verdict: Verdict::Healthy.into(), attending: true, ..Default::default() }
    }

    fn ward(node: &str, name: &str, restarts: u64, memory: Option<u64>) -> Ward {
        let usage = memory.map(|resident_bytes| ProcessUsage { resident_bytes, ..Default::default() });
        Ward {
            node: node.into(),
            spec: Some(WardSpec { name: name.into(), ..Default::default() }),
            state: if restarts > 5 { WardState::Backoff } else { WardState::Running }.into(),
            verdict: Verdict::Healthy.into(),
            restarts,
            usage,
            ..Default::default()
        }
    }

    fn fleet() -> Fleet {
        Fleet {
            nodes: vec![node("a1", "east"), node("a2", "west"), node("b", "west")],
            wards: vec![
                ward("a1", "x", 1, Some(10)),
                ward("a2", "x", 9, None),
                ward("a2", "y", 0, Some(30)),
                ward("b", "x", 2, Some(20)),
            ],
            ..Default::default()
        }
    }

    fn wards(args: &ListArgs) -> Vec<String> {
        args.wards(&fleet()).unwrap().into_iter().map(path).collect()
    }

    fn of(node: &[&str], label: &[&str]) -> ListArgs {
        let owned = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        ListArgs { of: OfNodes { node: owned(node), label: owned(label) }, ..Default::default() }
    }

    #[test]
    fn lists_are_filtered_by_node_label_and_state() {
        assert_eq!(wards(&of(&["a"], &[])), ["a1/x", "a2/x", "a2/y"]);
        assert_eq!(wards(&of(&["b", "a1"], &[])), ["a1/x", "b/x"]);
        assert_eq!(wards(&of(&[], &["zone=west"])), ["a2/x", "a2/y", "b/x"]);
        assert_eq!(wards(&of(&["a"], &["zone=west"])), ["a2/x", "a2/y"]);
        assert_eq!(wards(&ListArgs { state: vec!["Backoff".into()], ..Default::default() }), ["a2/x"]);
        let nobody = of(&["c"], &[]).wards(&fleet()).unwrap_err();
        assert_eq!(
            (nobody.exit, nobody.message.as_str()),
            (Exit::NotFound, r#"no node "c"; there are: a1, a2, b"#)
        );
        assert!(of(&[], &["zone=north"]).nodes(&fleet()).is_err());
    }

    #[test]
    fn lists_are_sorted_with_the_largest_first_and_unknown_values_last() {
        let sorted = |sort| wards(&ListArgs { sort, ..Default::default() });
        assert_eq!(sorted(Sort::Restarts), ["a2/x", "b/x", "a1/x", "a2/y"]);
        assert_eq!(sorted(Sort::Memory), ["a2/y", "b/x", "a1/x", "a2/x"]);
        let nodes = ListArgs { sort: Sort::Memory, reverse: true, ..Default::default() };
        let fleet = fleet();
        let names: Vec<_> = nodes.nodes(&fleet).unwrap().into_iter().map(name_of).collect();
        assert_eq!(names, ["a1", "b", "a2"], "a node has the sum of its wards");
    }
}
