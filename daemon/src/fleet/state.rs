//! The state that the fleet task owns.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use wardkeep_config::file::{ConfigFile, SupervisorConfig};
use wardkeep_server::{error_buffer::ErrorBuffer, metrics::Histogram, throttle::Throttle};
use wardkeep_steward::Steward;

use crate::{
    deploy::book::Book,
    fleet::{
        errors::ErrorStore, fatal_requests::FatalRequests, launchers::Launchers, messages::SessionId,
        names::Names, node_record::Nodes, outbox::Outbox, outliers::Outliers, proxies::Proxies,
        restarts::PendingRestarts, rollout::Rollouts, snapshots::Snapshots, stalls::Stalls, tally::Tally,
    },
    jobs::JobStats,
    launcher::LauncherCommand,
};

/// Configuration of the fleet task.
pub(crate) struct Settings {
    pub(crate) epoch: u64,
    /// What operators configured, as it was last applied.
    pub(crate) config: SupervisorConfig,
    pub(crate) launchers: Launchers,
    /// The node in the same process, under `up`.
    pub(crate) own_node: Option<String>,
    /// The supervisor's configuration file, if it has one.
    pub(crate) file: Option<ConfigFile>,
    /// Who else may change things, apart from root and the supervisor's own user, in words. Empty: nobody.
    pub(crate) open_to: &'static str,
    /// The supervisor's own errors.
    pub(crate) error_buffer: ErrorBuffer,
    /// Passes on changes of `config`, also to the next term.
    pub(crate) applied: watch::Sender<SupervisorConfig>,
    pub(crate) jobs: watch::Receiver<JobStats>,
}

/// The fleet task. See the [module documentation](super).
pub(crate) struct Fleet {
    pub(crate) settings: Settings,
    pub(crate) steward: Steward,
    pub(crate) nodes: Nodes,
    /// The node of each open session.
    pub(crate) sessions: HashMap<SessionId, Arc<str>>,
    pub(crate) outbox: Outbox,
    pub(crate) errors: ErrorStore,
    /// By their text, for unknown and for known callers. Denied calls must not push other events out of the history.
    pub(crate) denied_events: [Throttle<32, 1, 600>; 2],
    pub(crate) tally: Tally,
    /// How late the loop handled the steward's timers.
    pub(crate) lateness: Histogram,
    pub(crate) pending_restarts: PendingRestarts,
    pub(crate) rollouts: Rollouts,
    pub(crate) deploys: Book,
    pub(crate) deploy_contents: super::deploy_contents::DeployContents,
    pub(crate) next_look_at_deploys: Option<Instant>,
    pub(crate) names: Names,
    pub(crate) outliers: Outliers,
    pub(crate) proxies: Proxies,
    pub(crate) stalls: Stalls,
    pub(crate) fatal_requests: FatalRequests,
    pub(crate) snapshots: Snapshots,
    pub(crate) launcher: mpsc::Sender<LauncherCommand>,
    pub(crate) origin: Instant,
    pub(crate) started_at: prost_types::Timestamp,
    /// Nodes whose `Legacy` is out of date. It is what their own steward continues with if they lose the
    /// supervisor.
    pub(crate) outdated_legacies: BTreeSet<Arc<str>>,
    /// The highest epoch of another supervisor that nodes have reported. 0 if there is none.
    pub(crate) superseded: u64,
    /// Nodes whose refusal for their epoch has been recorded.
    pub(crate) refused: BTreeSet<Arc<str>>,
    /// The steward's suspicion counter at the last turn. It changes when a node becomes suspected, and when
    /// it no longer is.
    pub(crate) suspicions: u64,
    pub(crate) orders_checked_at: Instant,
}
