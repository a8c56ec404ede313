//! What is different for the supervisor in `wardkeep up`, which starts and stops together with its node.
//!
//! At its start, and after each upgrade, it knows no services and takes all nodes for missing. Callers wait until that is over.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use wardkeep_proto::v1;

/// Nodes connect to a new supervisor within 2 s. One that has not after this time is missing indeed.
const NODES_CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// The node in the same process may have to get a certificate first, or to adopt many programs.
const OWN_NODE_CONNECTS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(crate) struct PartOfUp {
    started: Instant,
    pub(crate) own_node: String,
    pub(crate) project: Option<v1::ProjectMarks>,
    directory: watch::Receiver<Arc<v1::DirectoryView>>,
    stop_waits_for: watch::Receiver<String>,
}

impl PartOfUp {
    pub(crate) fn new(
        own_node: String,
        project: Option<v1::ProjectMarks>,
        directory: watch::Receiver<Arc<v1::DirectoryView>>,
        stop_waits_for: watch::Receiver<String>,
    ) -> Self {
        Self { started: Instant::now(), own_node, project, directory, stop_waits_for }
    }

    /// Empty unless `up` shuts down.
    pub(crate) fn stop_waits_for(&self) -> String {
        self.stop_waits_for.borrow().clone()
    }

    pub(crate) async fn until_own_node_is_known(mut self) {
        let is_own = |member: &v1::Member| member.node.as_ref().is_some_and(|it| it.name == self.own_node);
        let is_listed = self.directory.wait_for(|view| view.members.iter().any(is_own));
        _ = timeout_at(self.started + OWN_NODE_CONNECTS_WITHIN, is_listed).await;
    }

    pub(crate) async fn until_nodes_are_back(&self, mut fleet: watch::Receiver<Arc<v1::Fleet>>) {
        let are_back = fleet.wait_for(|fleet| fleet.nodes.iter().all(|node| node.attending || node.left));
        _ = timeout_at(self.started + NODES_CONNECT_WITHIN, are_back).await;
    }
}
