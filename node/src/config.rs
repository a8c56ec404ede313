//! A node's configuration file, as the node sees it after parsing.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use wardkeep_server::config_diff::Entry;
use wardkeep_steward::GroupSpec;

use crate::ward::{OrderError, Ward, rules};

/// The parsed content of a node's configuration file. Pass it to
/// [`NodeBuilder::configured`](crate::NodeBuilder::configured).
#[derive(Clone, Debug, Default)]
pub struct NodeConfig {
    /// Every setting of the file, for finding out what has changed since it was last read.
    pub entries: Vec<Entry>,
    /// The groups. Each has an entry in `entries`.
    pub groups: Vec<GroupSpec>,
    /// The wards, in start order. Each has an entry in `entries`.
    pub wards: Vec<Ward>,
}

impl NodeConfig {
    /// Checks what the wards start [after](crate::TaskWard::after), for a node that has no other wards.
    ///
    /// # Errors
    /// Fails if a ward names one that is not there, or if wards would wait for each other.
    pub fn check_order(&self) -> Result<(), OrderError> {
        let wards: Vec<_> = self.wards.iter().collect();
        rules::checked_order(&wards, &self.groups).map(drop)
    }

    pub(crate) fn replace_entry(&mut self, ward: &str, entry: &Entry) {
        self.entries.iter_mut().filter(|it| it.is("ward", ward)).for_each(|it| it.clone_from(entry));
    }
}

pub(crate) type Read = Arc<dyn Fn() -> Result<NodeConfig, String> + Send + Sync>;

/// Reads the node's file, if it has one, on a thread where that may block.
pub(crate) async fn read_again(read: Option<Read>) -> Result<Option<NodeConfig>, String> {
    let Some(read) = read else { return Ok(None) };
    spawn_blocking(move || read().map(Some)).await.map_err(|error| error.to_string())?
}

/// The configuration that is in effect, and how to read the file again.
#[derive(Clone)]
pub(crate) struct ConfigFile {
    pub(crate) now: NodeConfig,
    pub(crate) read: Read,
}
