//! The settings of a supervisor, and their defaults.

use std::{path::PathBuf, sync::Arc, time::Duration};

use wardkeep_config::{
    file::{self, HISTORY_AGE, HISTORY_BYTES, MANDATE_GRACE, MEMORY_WINDOW, SupervisorConfig},
    launch::Launch,
};
use wardkeep_server::http2::Limits;
use wardkeep_steward::{Config, GroupSpec};

use crate::{certificates::Certificates, shared_store::SharedStore, supervisor::Supervisor};

/// Default limit of nodes that are connected at the same time.
const MAX_SESSIONS: usize = 4_096;

/// Configures a supervisor. Made by [`Supervisor::builder`].
#[derive(Debug)]
#[must_use = "a supervisor does nothing until it is bound and run"]
pub struct SupervisorBuilder {
    pub(super) settings: SupervisorConfig,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) store: Option<SharedStore>,
    pub(super) limits: Limits,
    pub(super) sessions: usize,
    pub(super) insecure: bool,
    pub(super) public_metrics: bool,
    /// Only the command does. A program that has a supervisor in it knows better when it is ready.
    #[doc(hidden)]
    pub notifies_systemd: bool,
    /// Set in `wardkeep up`. It is empty until that shuts down.
    #[doc(hidden)]
    pub stop_waits_for: Option<tokio::sync::watch::Receiver<String>>,
    /// In `wardkeep up`: the name of the node in this process.
    #[doc(hidden)]
    pub own_node: String,
    /// Set in `wardkeep up`. Machines of other projects cannot join.
    #[doc(hidden)]
    pub project: Option<wardkeep_proto::v1::ProjectMarks>,
    pub(super) certificates: Option<Arc<Certificates>>,
    #[doc(hidden)]
    pub join_secrets: Vec<crate::join_secrets::JoinSecret>,
    pub(super) config: Option<file::ConfigFile>,
    pub(super) http: Option<Http>,
}

/// The listener for metrics.
#[derive(Debug)]
pub(super) struct Http {
    pub(super) address: String,
    /// If the address is in use, run without metrics instead of failing.
    pub(super) if_free: bool,
}

impl Supervisor {
    /// Creates a builder with default settings.
    pub fn builder() -> SupervisorBuilder {
        SupervisorBuilder {
            settings: SupervisorConfig {
                mandate_grace: MANDATE_GRACE,
                memory_window: MEMORY_WINDOW,
                block_after_deaths: file::BLOCK_AFTER_DEATHS,
                history: (HISTORY_AGE, HISTORY_BYTES),
                ..SupervisorConfig::default()
            },
            data_dir: None,
            store: None,
            limits: Limits::default(),
            sessions: MAX_SESSIONS,
            insecure: false,
            public_metrics: false,
            notifies_systemd: false,
            stop_waits_for: None,
            own_node: String::new(),
            project: None,
            certificates: None,
            join_secrets: Vec::new(),
            config: None,
            http: None,
        }
    }
}

impl SupervisorBuilder {
    /// Applies a configuration. It replaces the steward settings, groups, launchers and retention that were
    /// set before.
    pub fn as_configured(mut self, now: SupervisorConfig) -> Self {
        let seed = self.settings.steward.seed;
        self.settings = now;
        self.seed(seed)
    }

    /// Applies the configuration from a file, and lets operators apply later changes of the file.
    ///
    /// `file` is the path that operators are shown, and `now` is the parsed content. `read` reads the file
    /// again when an operator runs `wardkeep config apply`. It may block. Its error is one line that says
    /// what is wrong with the file.
    pub fn configured(
        mut self,
        file: impl Into<String>,
        now: SupervisorConfig,
        read: impl Fn() -> Result<SupervisorConfig, String> + Send + Sync + 'static,
    ) -> Self {
        self.config = Some(file::ConfigFile { path: file.into(), read: Arc::new(read) });
        self.as_configured(now)
    }

    /// Sets the seed for the jitter of restart pauses.
    pub fn seed(mut self, seed: u64) -> Self {
        self.settings.steward.seed = seed;
        self
    }

    /// Sets timeouts and limits of the steward. Replaces the seed, too.
    pub fn steward(mut self, config: Config) -> Self {
        self.settings.steward = config;
        self
    }

    /// Sets how long a node waits without a session before it supervises its own wards (default: 2 s).
    pub fn mandate_grace(mut self, grace: Duration) -> Self {
        self.settings.mandate_grace = grace;
        self
    }

    /// Sets how long a program's memory must grow steadily before `wardkeep status` reports it (default: 2
    /// min).
    pub fn memory_window(mut self, window: Duration) -> Self {
        self.settings.memory_window = window;
        self
    }

    /// Declares a group. It overrides groups that nodes declare under the same name.
    pub fn group(mut self, group: GroupSpec) -> Self {
        self.settings.groups.push(group);
        self
    }

    /// Adds a node that this supervisor launches. [`LaunchKind`](crate::supervisor::LaunchKind) lists the ways to do
    /// that.
    pub fn launch(mut self, launch: Launch) -> Self {
        self.settings.launches.push(launch);
        self
    }

    /// Sets the directory for the history, the epoch and files of launched nodes. Without one, the history is
    /// in memory and ends with the supervisor.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(dir.into());
        self
    }

    /// Keeps history and jobs in a store that other supervisors share, and not in the data directory.
    pub fn store(mut self, store: SharedStore) -> Self {
        self.store = Some(store);
        self
    }

    /// Limits age and size of the history (default: 30 days, 256 MiB).
    pub fn history(mut self, max_age: Duration, max_bytes: u64) -> Self {
        self.settings.history = (max_age, max_bytes);
        self
    }

    /// Sets limits for connections and requests of peers.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Limits how many nodes can be connected at the same time (default: 4,096). Others are refused.
    pub fn sessions(mut self, most: usize) -> Self {
        // Keeps the capacity of the fleet's queue well below the maximum of tokio's channels, which panic
        // above it.
        self.sessions = most.min(1 << 20);
        self
    }

    /// Serves the page over HTTP at this address, and Prometheus metrics under `/metrics`.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.http = Some(Http { address: address.into(), if_free: false });
        self
    }

    /// Like [`http`](Self::http). If the address is not available, logs a warning and runs without metrics.
    pub fn http_if_free(mut self, address: impl Into<String>) -> Self {
        self.http = Some(Http { address: address.into(), if_free: true });
        self
    }

    /// Allows listening on addresses that other machines can reach. Nothing is encrypted, and everyone who
    /// connects can make changes.
    pub fn insecure(mut self) -> Self {
        self.insecure = true;
        self
    }

    /// Lets everyone who reaches the HTTP port read the metrics, also without TLS.
    pub fn public_metrics(mut self) -> Self {
        self.public_metrics = true;
        self
    }
}
