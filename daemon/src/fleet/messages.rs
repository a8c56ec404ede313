//! Messages to the fleet task, and the types of its answers.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use uuid::Uuid;
use wardkeep_config::file::SupervisorConfig;
use wardkeep_proto::{
    Error,
    v1::{self, node_message::Kind as Up},
};
use wardkeep_server::metrics::Histogram;
use wardkeep_steward::{Cause, Event, WardId};

use crate::{
    fleet::{errors::Totals, tally::Tally},
    history::pending::CommandKind,
    jobs::JobStats,
    launcher::LauncherEvent,
};

/// The changes that were made, or would be made in a dry run.
pub(crate) type ConfigAnswer = Result<v1::ConfigOutcome, Error>;

/// Who wants a configuration file applied, and where the answer goes.
pub(crate) struct ConfigRequest {
    pub(crate) dry_run: bool,
    pub(crate) force: bool,
    pub(crate) cause: Cause,
    pub(crate) actor: String,
    pub(crate) answer: oneshot::Sender<ConfigAnswer>,
}

/// One session of one node. A node that reconnects gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SessionId(u64);

impl SessionId {
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Relaxed))
    }
}

/// A message to the fleet task.
#[allow(clippy::large_enum_variant, reason = "nearly all messages are of the largest variant")]
pub(crate) enum FleetMessage {
    /// A node has opened a session with a valid `Hello`.
    Attach(Box<Attach>),
    /// A process that is about to become a node claims its name.
    Claim(Box<Claim>),
    /// A connected node has sent a message.
    Up { session: SessionId, kind: Up },
    /// A session has ended.
    Detached { session: SessionId },
    /// A launcher has news.
    Launcher(LauncherEvent),
    /// An operator's request. The answer says whether it was accepted, not whether it has taken effect.
    Operator { request: OperatorRequest, cause: Cause, actor: String, answer: Accepted },
    /// Start the ward of a schedule, unless this run has been started.
    StartScheduled(Box<(v1::Schedule, v1::ScheduledRun)>),
    /// Apply the supervisor's configuration file, which has been read again.
    ApplySupervisorConfig { now: Box<SupervisorConfig>, wanted: ConfigRequest },
    /// Tell a node to read and apply its own configuration file.
    ApplyNodeConfig { node: String, wanted: ConfigRequest },
    /// Get a snapshot that includes everything handled before this message.
    GetFleet { answer: oneshot::Sender<Arc<v1::Fleet>> },
    /// Answered at once, to show that the task runs.
    Ping { answer: oneshot::Sender<()> },
    /// Get the data for the metrics.
    Measure { answer: oneshot::Sender<Box<Measured>> },
    /// Get the errors that are known now, by group.
    ListErrors { answer: oneshot::Sender<v1::ErrorList> },
    /// Answered when all errors known to the fleet have been handed to the history.
    FlushErrors { answer: oneshot::Sender<()> },
    /// What a client, a proxy or a supervisor that stands by reports.
    Errors(v1::ErrorRecords),
    /// Get a page of a ward's output.
    ReadOutput { wanted: OutputRequest, answer: oneshot::Sender<OutputAnswer> },
    /// Ask all nodes for attempts. `answers` is dropped when all have answered.
    FindAttempts { asked: v1::FindAttempts, answers: mpsc::Sender<Vec<v1::EndedAttempt>> },
    /// Add an event to the history. Without a node, it is about the supervisor alone.
    Record { kind: v1::EventKind, node: Option<String>, text: String, actor: String },
    /// Write what is left, and end.
    Shutdown,
}

/// Sends a question to the fleet task, and waits for the answer. `None` if the task has ended, or dropped it.
pub(crate) async fn ask<T>(
    fleet: &mpsc::Sender<FleetMessage>,
    question: impl FnOnce(oneshot::Sender<T>) -> FleetMessage,
) -> Option<T> {
    let (answer, answered) = oneshot::channel();
    fleet.send(question(answer)).await.ok()?;
    answered.await.ok()
}

impl From<LauncherEvent> for FleetMessage {
    fn from(news: LauncherEvent) -> Self {
        Self::Launcher(news)
    }
}

/// The data that metrics are made of, at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    pub(crate) fleet: Arc<v1::Fleet>,
    pub(crate) tally: Tally,
    pub(crate) errors: Totals,
    /// How late the loop handled the steward's timers.
    pub(crate) lateness: Histogram,
    /// Time from a decision until it is written, or carried out from memory.
    pub(crate) writes: Histogram,
    /// Events that wait to be written.
    pub(crate) waiting: usize,
    /// Clients that watch the directory.
    pub(crate) watchers: usize,
    pub(crate) jobs: JobStats,
    /// Nodes that are connected.
    pub(crate) sessions: usize,
}

/// Tells somebody whether a request was accepted.
pub(crate) type Accepted = oneshot::Sender<Result<(), Error>>;

/// A node that opens a session.
pub(crate) struct Attach {
    pub(crate) session: SessionId,
    pub(crate) hello: v1::Hello,
    pub(crate) boot: Uuid,
    pub(crate) down: mpsc::Sender<Result<v1::StewardMessage, Status>>,
    pub(crate) peer: Option<IpAddr>,
}

/// A process that claims a name.
pub(crate) struct Claim {
    pub(crate) node: v1::NodeInfo,
    pub(crate) boot: Uuid,
    /// How the process before it died.
    pub(crate) died: Option<v1::DeadProcess>,
    pub(crate) answer: Accepted,
}

/// Which part of a ward's output is wanted.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputRequest {
    pub(crate) node: String,
    pub(crate) ward: String,
    /// The boot of the node that `after` belongs to. If the node has restarted since, all lines are returned.
    pub(crate) boot: Option<Uuid>,
    /// Only lines after this sequence number are wanted.
    pub(crate) after: u64,
    /// At most this many lines, the newest ones. 0: all.
    pub(crate) newest: u32,
    /// Only lines from this time on are wanted.
    pub(crate) since: Option<prost_types::Timestamp>,
    /// How long the node may wait for new lines if it has none.
    pub(crate) wait: Duration,
}

/// A page of output, and the boot of the node that it comes from.
pub(crate) type OutputAnswer = Result<(Uuid, v1::Output), Error>;

/// What operators can ask for.
pub(crate) enum OperatorRequest {
    /// Something about a ward: the event for the steward. With `force`, a restart picks up a rejected release.
    Ward { ward: WardId, event: fn(WardId, Cause) -> Event, force: bool },
    /// Start the wards of this group.
    StartGroup(String),
    /// An order for a node: to restart, to drain, or to undrain.
    Order(CommandKind, v1::NodeRequest),
    /// Forget this node, which is disconnected.
    ForgetNode(String),
    /// Tell this node to hand over to a successor.
    Upgrade(String),
    /// Let nodes accept the blocked requests to the services of a ward again.
    Unblock(WardId),
    /// The sender gets the ID of the deploy.
    Deploy(Box<v1::DeployRequest>, oneshot::Sender<String>),
    /// The sender gets the examples of the changes.
    ReviewDeploy(v1::ReviewRequest, oneshot::Sender<v1::Review>),
}
