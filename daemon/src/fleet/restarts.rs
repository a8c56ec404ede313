//! Restarts in place that nodes were told to make. A node that does not answer is restarted by its launcher.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use wardkeep_proto::{Error, v1};
use wardkeep_steward::{Cause, Steward};

use crate::fleet::{messages::Accepted, node_record::is_unreachable};

/// How long a node may take to answer the command to restart in place. After that its launcher restarts it.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A node without a launcher has this much longer, because its clock may differ. After that it does not restart any more.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Nodes that were told to restart in place and have not answered yet.
#[derive(Default)]
pub(crate) struct PendingRestarts(BTreeMap<Arc<str>, PendingRestart>);

struct PendingRestart {
    command: u64,
    until: Instant,
    cause: Cause,
    answer: Accepted,
}

impl PendingRestarts {
    /// Has `answer` receive the node's reply to this command.
    pub(crate) fn add(&mut self, node: Arc<str>, command: u64, cause: Cause, answer: Accepted) {
        let until = Instant::now() + ANSWER_TIMEOUT;
        release(self.0.insert(node, PendingRestart { command, until, cause, answer }));
    }

    /// The node has carried out a command, or refused it.
    pub(crate) fn answered(&mut self, node: &str, command: u64, error: Option<&v1::Error>) {
        if self.0.get(node).is_some_and(|restart| restart.command == command)
            && let Some(restart) = self.0.remove(node)
        {
            let refusal = error.cloned().map(Error::from_proto);
            let _ = restart.answer.send(refusal.map_or(Ok(()), Err));
        }
    }

    /// The node has a new session, so it will not answer the old command.
    pub(crate) fn node_attached(&mut self, node: &str) {
        release(self.0.remove(node));
    }

    /// Stops waiting for nodes that have not answered in time, or cannot any more and have a launcher. Returns them, why
    /// they were to restart, and who waits for the answer.
    pub(crate) fn take_unanswered(
        &mut self,
        steward: &Steward,
        has_launcher: impl Fn(&str) -> bool,
    ) -> Vec<(Arc<str>, Cause, Accepted)> {
        let now = Instant::now();
        let silent = |node: &Arc<str>, restart: &mut PendingRestart| match has_launcher(node) {
            true => restart.until <= now || is_unreachable(steward, node),
            false => restart.until + CLOCK_MARGIN <= now,
        };
        self.0.extract_if(.., silent).map(|(node, it)| (node, it.cause, it.answer)).collect()
    }
}

/// Stops waiting for a node. The operator gets the answer that the request was accepted; snapshots show the rest.
fn release(restart: Option<PendingRestart>) {
    if let Some(restart) = restart {
        let _ = restart.answer.send(Ok(()));
    }
}
