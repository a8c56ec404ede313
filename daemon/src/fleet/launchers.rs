//! The launchers of nodes, as far as the fleet has to know them.

use std::collections::BTreeMap;

use tokio::sync::mpsc;
use wardkeep_config::launch::{Launch, LaunchKind, launchable};
use wardkeep_steward::{Cause, Event};

use crate::{
    fleet::node_record::{Nodes, session},
    launcher::ContainerRequest,
};

/// Which nodes can be launched, and how.
pub(crate) struct Launchers {
    /// As configured. The name of a node may contain a `*`.
    configured: Vec<Launch>,
    /// The nodes that `configured` names in full, and each known node that matches a name with a `*` and has
    /// not left.
    nodes: BTreeMap<String, LaunchKind>,
    containers: mpsc::Sender<ContainerRequest>,
}

impl Launchers {
    pub(crate) fn new(configured: Vec<Launch>, containers: mpsc::Sender<ContainerRequest>) -> Self {
        let named = configured.iter().filter(|launch| !launch.node.contains('*'));
        Self {
            nodes: named.map(|launch| (launch.node.clone(), launch.how)).collect(),
            configured,
            containers,
        }
    }

    /// How a node is launched. `None` if it has no launcher.
    pub(crate) fn of(&self, node: &str) -> Option<LaunchKind> {
        self.nodes.get(node).copied()
    }

    /// Whether the configuration names this node in full.
    pub(crate) fn names(&self, node: &str) -> bool {
        self.configured.iter().any(|launch| launch.node == node)
    }

    /// Tells the steward which nodes can be launched.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.nodes.iter().map(|(node, how)| launchable(node, *how)).collect()
    }

    /// Passes a request on to the launcher, if the node runs in a container.
    pub(crate) fn ask(&self, node: &str, request: impl FnOnce(String) -> ContainerRequest) {
        if matches!(self.of(node), Some(LaunchKind::Docker { .. })) {
            // See `CONTAINER_QUEUE`.
            let _ = self.containers.try_send(request(node.to_owned()));
        }
    }

    /// Finds the launcher of a node that should run, also if the configuration names it by a pattern.
    pub(crate) fn find(&mut self, node: &str) -> Option<Event> {
        if self.of(node) == Some(LaunchKind::Process) {
            return None;
        }
        let how = Launch::find(&self.configured, node)?.how;
        self.nodes.insert(node.to_owned(), how);
        Some(launchable(node, how))
    }

    /// Forgets the launcher that was found for a node.
    pub(crate) fn forget(&mut self, node: &str) -> Option<Event> {
        self.nodes.remove(node).map(|_| Event::NodeUnlaunchable { node: node.into() })
    }

    /// Applies a new configuration. Nodes that have a launcher now, had none, and are missing are
    /// launched.
    pub(crate) fn configure(&mut self, configured: Vec<Launch>, nodes: &Nodes, cause: &Cause) -> Vec<Event> {
        let before = std::mem::replace(self, Self::new(configured, self.containers.clone())).nodes;
        for (node, _) in nodes.iter().filter(|(_, record)| !record.left) {
            self.find(node);
        }
        let mut events = Vec::new();
        for (node, how) in self.nodes.iter().filter(|(node, how)| before.get(*node) != Some(*how)) {
            events.push(launchable(node, *how));
            // The launcher starts those that run as its child processes by itself.
            let is_new = !before.contains_key(node) && *how != LaunchKind::Process;
            let has_left = nodes.get(node.as_str()).is_some_and(|record| record.left);
            if is_new && !has_left && session(nodes, node).is_none() {
                events.push(Event::LaunchNode { node: node.as_str().into(), cause: cause.clone() });
            }
        }
        let gone = before.into_keys().filter(|node| !self.nodes.contains_key(node));
        events.extend(gone.map(|node| Event::NodeUnlaunchable { node: node.into() }));
        events
    }
}
