//! The state of the control loop.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use wardkeep_process::inheritance::Inheritance;
use wardkeep_proto::{Error, v1};
use wardkeep_server::{
    error_buffer::ErrorBuffer, health::Health, http2::Ending, systemd::Systemd, upgrade::files::Manifest,
};
use wardkeep_steward::Action;

use crate::{
    attempts::AttemptRegistry,
    config::{ConfigFile, NodeConfig},
    control::{
        Leadership, Maintenance, OutputRequests, RuntimeWatch, SessionEvent, SessionLink, Symbolizer,
        Tracebacks, deploy::Deploys, session,
    },
    reexec,
    request::RouteTable,
    restart_hook::RestartHook,
    ward::{Ward, WardTable},
};

/// Tells the program that runs the node whether its request was carried out.
pub(crate) type Answer = oneshot::Sender<Result<(), Error>>;

/// A request from the program that runs the node, sent through a [`NodeHandle`](crate::NodeHandle).
pub(crate) enum OwnerRequest {
    /// Refuse new calls, or accept them again.
    Drain(bool, Answer),
    /// Add a ward.
    Add(Box<Ward>, Answer),
    /// Stop a ward and remove it.
    Remove(String, Answer),
    /// Apply the configuration file, and say whether it was accepted.
    Reload(Option<Answer>),
    Upgrade(UpgradeStep),
    /// Say what the node offers to clients.
    Offers(oneshot::Sender<v1::Member>),
    /// Pass an event, such as an operator's request, to the node's own steward.
    #[cfg(any(test, feature = "testing"))]
    Ask(wardkeep_steward::Event),
}

/// Sends a request to the control loop, and waits for its answer. `None` if the node has ended.
pub(crate) async fn ask<T>(
    control: &mpsc::Sender<OwnerRequest>,
    request: impl FnOnce(oneshot::Sender<T>) -> OwnerRequest,
) -> Option<T> {
    let (answer, answered) = oneshot::channel();
    control.send(request(answer)).await.ok()?;
    answered.await.ok()
}

/// What an [`Upgrader`](crate::Upgrader) asks for.
pub(crate) enum UpgradeStep {
    /// Begin a handover, unless something is in the way. The answer also has the longest grace of a ward.
    Begin {
        /// What the file says now.
        file: Option<NodeConfig>,
        asked_at: Instant,
        answer: oneshot::Sender<Result<(Manifest, Duration), Obstacle>>,
    },
    /// Add the programs to the manifest, and leave them alone from then on.
    HandOver(Manifest, oneshot::Sender<Manifest>),
    /// Tell the supervisor how an upgrade has ended, and why.
    Report(v1::UpgradeOutcome, String),
}

/// Why a node cannot hand over.
pub(crate) enum Obstacle {
    /// It may be gone in a moment.
    Passing(String),
    Lasting(String),
}

/// The state of a node at one moment. See [`NodeHandle::snapshots`](crate::NodeHandle::snapshots).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeSnapshot {
    /// The wards, in start order.
    pub wards: Vec<v1::Ward>,
    /// The node refuses new calls.
    pub draining: bool,
    /// A supervisor is in charge of the wards.
    pub attending: bool,
    /// The node's own steward is in charge of the wards. If this and `attending` are both false, the session
    /// with the supervisor has been lost, and the node is waiting for it to return.
    pub alone: bool,
    /// Threads that are still blocked although their ward was stopped and abandoned.
    pub leaked_threads: u32,
}

/// After a snapshot, the next one waits for this many times as long as the last one took to make. Snapshots
/// of a node with many wards therefore take at most a tenth of the time.
const SNAPSHOT_PAUSE_FACTOR: u32 = 9;

/// Longest time that a snapshot is delayed after the one before.
const MAX_SNAPSHOT_DELAY: Duration = Duration::from_secs(1);

/// Publishes snapshots, but only while somebody watches them: a snapshot of a node with very many wards would
/// take up most of its memory.
pub(crate) struct Snapshots {
    pub(crate) sender: watch::Sender<Arc<NodeSnapshot>>,
    /// Keeps the channel open. The handles of the node share this receiver and clone it for each watcher.
    _own: Arc<watch::Receiver<Arc<NodeSnapshot>>>,
    /// Something has changed since the last snapshot.
    pub(crate) outdated: bool,
    /// The earliest time of the next snapshot.
    pub(crate) next: Instant,
}

impl Snapshots {
    pub(crate) fn new() -> (Self, Arc<watch::Receiver<Arc<NodeSnapshot>>>) {
        let (sender, own) = watch::channel(Arc::default());
        let own = Arc::new(own);
        (Self { sender, _own: own.clone(), outdated: true, next: Instant::now() }, own)
    }

    /// Makes and publishes a snapshot if something has changed, somebody is watching, and the pause after the
    /// previous one is over.
    pub(crate) fn publish_if_due(&mut self, make: impl FnOnce() -> NodeSnapshot) {
        let begun = Instant::now();
        if !self.outdated || begun < self.next || self.sender.receiver_count() <= 1 {
            return;
        }
        self.outdated = false;
        self.sender.send_replace(Arc::new(make()));
        let pause = (begun.elapsed() * SNAPSHOT_PAUSE_FACTOR).min(MAX_SNAPSHOT_DELAY);
        self.next = Instant::now() + pause;
    }
}

/// What the control loop needs to start.
pub(crate) struct Setup {
    pub(crate) info: v1::NodeInfo,
    /// The wards and their states.
    pub(crate) host: WardTable,
    pub(crate) routes: RouteTable,
    /// `None` if all wards were added by code.
    pub(crate) config: Option<ConfigFile>,
    pub(crate) leadership: Leadership,
    pub(crate) supervisor: Option<session::Supervisor>,
    pub(crate) draining: Arc<AtomicBool>,
    /// See [`Routing::shadowed`](crate::request::Routing::shadowed).
    pub(crate) shadowed: Arc<ArcSwapOption<v1::TrialOrder>>,
    pub(crate) health: Health,
    pub(crate) systemd: Option<Systemd>,
    pub(crate) snapshots: Snapshots,
    pub(crate) owner_requests: mpsc::Receiver<OwnerRequest>,
    pub(crate) runtime: RuntimeWatch,
    pub(crate) reexec: Arc<reexec::Plan>,
    pub(crate) before_restart: RestartHook,
    /// A steward may restart the node in place, not only an operator.
    pub(crate) restartable: bool,
    pub(crate) is_part_of_up: bool,
    /// Set if the program that runs the node carries out upgrades.
    pub(crate) upgrade_orders: Option<mpsc::Sender<v1::UpgradeOrder>>,
    /// Until the control loop has taken it over.
    pub(crate) inheritance: Option<Inheritance>,
    /// Runs the server on the runtime of the wards. Empty if there is no server.
    pub(crate) server: JoinSet<()>,
    /// Ends the server.
    pub(crate) ending: Ending,
    /// Shuts the node down. Also cancelled when the future that runs the node is dropped.
    pub(crate) shutdown: CancellationToken,
    /// Start of the clock that the steward is given.
    pub(crate) origin: Instant,
    pub(crate) symbolizer: Symbolizer,
    pub(crate) tracebacks: Tracebacks,
    pub(crate) attempts: Arc<AttemptRegistry>,
    pub(crate) error_buffer: ErrorBuffer,
    #[cfg(any(test, feature = "testing"))]
    pub(crate) hooks: crate::control::hooks::Hooks,
}

pub(crate) struct ControlLoop {
    pub(crate) setup: Box<Setup>,
    /// `None` while there is no connection to the supervisor.
    pub(crate) link: Option<SessionLink>,
    /// Keeps the session with the supervisor, and reconnects.
    pub(crate) session: JoinSet<()>,
    pub(crate) session_events: mpsc::Receiver<SessionEvent>,
    /// The supervisor has accepted the node in this session.
    pub(crate) welcomed: bool,
    /// The node has said goodbye to a supervisor, which takes no more messages in that session.
    pub(crate) has_left_session: bool,
    /// Why the last session ended. The same reason is not logged again.
    pub(crate) last_disconnect: String,
    pub(crate) report_sequence: u64,
    pub(crate) report_interval: Duration,
    pub(crate) next_report: Duration,
    /// When systemd's watchdog is fed next.
    pub(crate) next_pulse: Duration,
    /// Actions of the node's own steward that have not been carried out yet.
    pub(crate) pending_actions: Vec<Action>,
    pub(crate) maintenance: Maintenance,
    pub(crate) output_requests: OutputRequests,
    /// Who to tell when a ward has been removed, by slot.
    pub(crate) removal_answers: Vec<(u32, Answer)>,
    /// Reads the configuration file. At most one read at a time.
    pub(crate) config_reads: JoinSet<ConfigRead>,
    /// Checks whether the process could restart in place. Each has the ID of its command, how long the node
    /// may then drain, and the result.
    pub(crate) restart_checks: JoinSet<(u64, v1::RestartNode, Result<(), String>)>,
    /// A new configuration that is being applied.
    pub(crate) applying: Option<Applying>,
    /// Wards that still have to restart with their new configuration, in order. Used only while the node's
    /// own steward is in charge.
    pub(crate) rolling_restart: VecDeque<String>,
    /// How the process before this one died, if it was working on requests.
    pub(crate) died: Option<v1::DeadProcess>,
    pub(crate) deploys: Deploys,
    pub(crate) release_commands: super::deploy::ReleaseCommands,
    /// The wards that schedules of the supervisor start.
    pub(crate) scheduled_wards: Vec<String>,
    /// It is about to stop, and waits for jobs or scheduled commands.
    pub(crate) is_finishing_work: bool,
}

/// A configuration file that was read because of a command.
pub(crate) struct ConfigRead {
    pub(crate) command: u64,
    pub(crate) how: v1::ApplyConfig,
    pub(crate) read: Result<NodeConfig, String>,
    pub(crate) answer: Option<Answer>,
}

/// A configuration that is being applied. Wards are removed one after the other; then the command is
/// answered.
pub(crate) struct Applying {
    /// Without the wards that have to restart.
    pub(crate) answer: v1::ConfigAnswer,
    /// Names of the wards that still have to be removed, in order.
    pub(crate) removing: VecDeque<String>,
}
