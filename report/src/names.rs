//! The names of nodes, wards and groups, and their order in a fleet.

use std::collections::BTreeMap;

use wardkeep_proto::v1::{Fleet, Group, Node, NodeInfo, Ward};

/// A node's name.
pub fn name_of(node: &Node) -> &str {
    node.info.as_ref().map_or_default(|i| i.name.as_str())
}

/// The node with exactly this name.
pub fn find_node<'a>(fleet: &'a Fleet, name: &str) -> Option<&'a Node> {
    fleet.nodes.iter().find(|node| name_of(node) == name)
}

/// The wards of one name, on all nodes.
pub fn replicas<'a>(fleet: &'a Fleet, name: &'a str) -> impl Iterator<Item = &'a Ward> {
    fleet.wards.iter().filter(move |ward| short_name(ward) == name)
}

/// The nodes that are connected to the supervisor.
pub(crate) fn connected(fleet: &Fleet) -> impl Iterator<Item = &NodeInfo> {
    fleet.nodes.iter().filter(|it| it.attending).filter_map(|it| it.info.as_ref())
}

/// A ward's name on its node.
pub fn short_name(ward: &Ward) -> &str {
    ward.spec.as_ref().map_or_default(|s| s.name.as_str())
}

/// A group's name.
pub fn group_name(group: &Group) -> &str {
    group.spec.as_ref().map_or_default(|spec| spec.name.as_str())
}

/// `node/ward`.
pub fn path(ward: &Ward) -> String {
    format!("{}/{}", ward.node, short_name(ward))
}

/// `node/ward`, or `node` if the ward is empty.
pub fn node_or_path(node: &str, ward: &str) -> String {
    if ward.is_empty() { node.to_owned() } else { format!("{node}/{ward}") }
}

/// The labels of a node, sorted: `a=1 b=2`.
pub fn labels(info: &NodeInfo) -> String {
    let sorted: BTreeMap<_, _> = info.labels.iter().collect();
    let pairs: Vec<_> = sorted.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(" ")
}

/// Sorts nodes by name, and wards by their node. The wards of a node stay in start order.
pub fn sort(fleet: &mut Fleet) {
    fleet.nodes.sort_by(|a, b| name_of(a).cmp(name_of(b)));
    fleet.wards.sort_by(|a, b| a.node.cmp(&b.node));
}

/// The wards of a node, in start order. The fleet must be [sorted](sort).
pub fn wards_of<'a>(fleet: &'a Fleet, node: &str) -> &'a [Ward] {
    let from = fleet.wards.partition_point(|ward| ward.node.as_str() < node);
    let rest = fleet.wards.get(from..).unwrap_or_default();
    rest.get(..rest.partition_point(|ward| ward.node == node)).unwrap_or_default()
}
