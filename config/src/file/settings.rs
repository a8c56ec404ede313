//! What a supervisor gets from its file, and how it reads that again.

use std::{fmt, sync::Arc, time::Duration};

use wardkeep_proto::v1;
use wardkeep_server::config_diff::Entry;
use wardkeep_steward::{Config, GroupSpec};

use super::supervisor::NotifyEntry;
use crate::launch::Launch;

/// The configuration that a supervisor's file describes.
#[derive(Clone, Debug, Default)]
pub struct SupervisorConfig {
    /// The steward's settings. Its seed is not taken from here.
    pub steward: Config,
    /// How long a node waits without a connection before it supervises its own wards.
    pub mandate_grace: Duration,
    /// How long the memory of a program must grow steadily before it is reported.
    pub memory_window: Duration,
    /// A request is refused on all nodes after it was in progress at this many deaths. 0: never.
    pub block_after_deaths: usize,
    /// How long the history is kept, and how many bytes it may use.
    pub history: (Duration, u64),
    /// Settings of groups.
    pub groups: Vec<GroupSpec>,
    /// Nodes to launch.
    pub launches: Vec<Launch>,
    /// How many calls nodes take on, and the settings of job queues.
    pub limits: v1::CallLimits,
    /// Programs that are told about problems.
    pub notify: Vec<NotifyEntry>,
    /// All keys of the file, to compare it with a later version.
    pub entries: Vec<Entry>,
}

/// Reads the file again.
pub type Read = Arc<dyn Fn() -> Result<SupervisorConfig, String> + Send + Sync>;

/// A configuration file.
#[derive(Clone)]
pub struct ConfigFile {
    pub path: String,
    pub read: Read,
}

impl fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigFile").field("path", &self.path).finish_non_exhaustive()
    }
}
