//! The parts of deploys that have contents of requests and replies. They are in no snapshot and no event.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use wardkeep_proto::v1::{Deploy, DifferenceExample, SuppliedRequest};
use wardkeep_server::deploys::differences::{Group, MAX_EXAMPLES};

use crate::deploy::book::is_running;

/// Time for the operator's command to fetch the examples of a deploy that has ended.
const KEPT_FOR: Duration = Duration::from_mins(1);

struct Contents {
    requests: Vec<SuppliedRequest>,
    examples: BTreeMap<Group, DifferenceExample>,
    /// When its deploy was last seen to run.
    used_at: Instant,
}

/// By the ID of the deploy.
#[derive(Default)]
pub(crate) struct DeployContents(BTreeMap<String, Contents>);

impl DeployContents {
    pub(crate) fn begin(&mut self, deploy: &str, requests: Vec<SuppliedRequest>) {
        let contents = Contents { requests, examples: BTreeMap::new(), used_at: Instant::now() };
        self.0.entry(deploy.to_owned()).or_insert(contents);
    }

    /// Keeps an entry for each deploy that runs or has just ended, and no other.
    pub(crate) fn follow(&mut self, deploys: &[Deploy]) {
        for deploy in deploys.iter().filter(|it| is_running(it)) {
            match self.0.get_mut(&deploy.id) {
                Some(contents) => contents.used_at = Instant::now(),
                None => self.begin(&deploy.id, Vec::new()),
            }
        }
        self.0.retain(|id, it| {
            it.used_at.elapsed() < KEPT_FOR && deploys.iter().any(|deploy| deploy.id == *id)
        });
    }

    pub(crate) fn requests(&self, deploy: &str) -> Vec<SuppliedRequest> {
        self.0.get(deploy).map_or_default(|it| it.requests.clone())
    }

    pub(crate) fn add_examples(&mut self, deploy: &str, examples: Vec<DifferenceExample>) {
        let Some(contents) = self.0.get_mut(deploy) else { return };
        for example in examples {
            if contents.examples.len() < MAX_EXAMPLES
                && let Some(field) = &example.field
            {
                contents.examples.entry(Group::of(field)).or_insert(example);
            }
        }
    }

    pub(crate) fn examples(&self, deploy: &str) -> Vec<DifferenceExample> {
        self.0.get(deploy).into_iter().flat_map(|it| it.examples.values().cloned()).collect()
    }
}
