//! The events that the steward's host passes to it.

use std::{sync::Arc, time::Duration};

use crate::{
    slots::Slots,
    types::{GroupSpec, NodeName, Time, WardId, WardSpec},
};

/// What a node reports about a ward when its session begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WardReport {
    /// Its spec.
    pub spec: WardSpec,
    /// Its phase.
    pub phase: Phase,
    /// Its latest incarnation. 0 if it has never started.
    pub incarnation: u64,
    /// The ward is to stay down ([`Action::Hold`](crate::Action::Hold)), and has not been started since it
    /// was told so.
    pub held: bool,
    /// The latest incarnation failed ([`ExitKind::is_failure`]).
    pub failed: bool,
    /// Units of work in progress.
    pub in_progress: u64,
}

impl WardReport {
    /// A placeholder for the slot of a removed ward, so that the following wards keep their slots.
    pub fn nobody() -> Self {
        let spec = WardSpec::new("");
        Self { spec, phase: Phase::Stopped, incarnation: 0, held: false, failed: false, in_progress: 0 }
    }

    pub(crate) fn is_nobody(&self) -> bool {
        self.spec.name.is_empty()
    }
}

/// The phase of a ward's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Not running, and not to be started.
    Stopped,
    /// Starting, not ready yet.
    Starting,
    /// Running and ready.
    Running,
    /// Stopping, not ended yet.
    Stopping,
    /// Waiting to be restarted.
    Backoff,
    /// The steward has given up. The ward stays down until it is [tried again](crate::Steward::retry), or an
    /// operator starts it.
    Quarantined,
}

/// How an incarnation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExitKind {
    /// It ended on its own, without an error.
    Done,
    /// It returned an error, or exited with a code other than 0.
    Failed,
    /// It panicked.
    Panicked,
    /// It ended because it was asked to stop.
    Stopped,
    /// It did not end when asked to stop. Its replies are discarded, and it was left behind.
    Abandoned,
    /// It could not be started.
    StartFailed,
}

impl ExitKind {
    /// Whether this is a failure, after which `transient` wards are restarted.
    pub fn is_failure(self) -> bool {
        !matches!(self, ExitKind::Done | ExitKind::Stopped)
    }
}

/// The health of a ward or a node, as far as the steward knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// No problem is known.
    #[default]
    Healthy,
    /// The ward exited or panicked.
    Crashed,
    /// A unit of work or the ward's pulse is overdue.
    Stalled,
    /// The node sends heartbeats, but its async runtime does not make progress.
    RuntimeStalled,
    /// Nothing arrives from the node.
    Unreachable,
}

/// Why something is done. It is passed on from an event to the actions and notes that follow from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// A short reason for people ("panicked", "work overdue for 1.2 s", "asked by ana@ops: deploy").
    pub reason: String,
    /// ID of the error that caused it.
    pub error_id: Option<Arc<str>>,
    /// W3C traceparent of the call that caused it.
    pub traceparent: Option<Arc<str>>,
}

impl Cause {
    /// A cause of which only the reason is known.
    pub fn because(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..Self::default() }
    }
}

/// The heartbeats of a node's wards since its last report. Wards are identified by slot: their position in
/// the list with which the node attached, followed by the wards that joined since. The slot of a removed ward
/// is not used again. Unknown slots are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beats {
    /// Slots of wards that pulsed.
    pub pulsed: Slots,
    /// Wards that began or ended work, or have work in progress. Wards that are not listed have none in
    /// progress.
    pub worked: Vec<WorkBeat>,
}

/// The work of one ward since the last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkBeat {
    /// The ward's slot.
    pub slot: u32,
    /// Units of work begun.
    pub begun: u32,
    /// Units of work ended.
    pub ended: u32,
    /// Age of the oldest unit in progress.
    pub oldest: Option<Duration>,
}

/// How a node's session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Departure {
    /// The connection was lost.
    Lost,
    /// The node left on purpose and is coming back at once.
    Restarts,
    /// The node left on purpose and for good. Its absence is no failure, unless it has a launcher that is not
    /// [`awaited`](Event::NodeLaunchable::awaited).
    Left,
}

/// Something that happened, or that an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A node connected. Wards that are running are left alone. Wards that should be running are started.
    NodeAttached {
        /// Its name.
        node: NodeName,
        /// Its boot ID. If it has changed, everything that ran before is gone.
        boot: u128,
        /// Its wards, in start order.
        wards: Vec<WardReport>,
        /// Groups it declares. Groups that are already described keep their description.
        groups: Vec<GroupSpec>,
    },
    /// A node disconnected. For one that is disconnected already: it has turned out to be stopped on purpose
    /// ([`Departure::Left`]), or is being started again ([`Departure::Restarts`]).
    NodeDetached {
        /// Its name.
        node: NodeName,
        /// How.
        departure: Departure,
    },
    /// A node that was connected to the previous steward and is expected to connect again.
    NodeRemembered {
        /// Its name.
        node: NodeName,
        /// When it left for good, by this steward's clock. `None` if it did not.
        left: Option<Time>,
    },
    /// An operator says that a disconnected node will not come back. Everything known about it is removed.
    NodeForgotten {
        /// Its name.
        node: NodeName,
    },
    /// A connected node has added a ward, which gets the next slot and is the last in start order. If the
    /// ward is known already, its spec has changed and it keeps its place. As with [`Event::NodeAttached`],
    /// it is started if it should run.
    WardJoined {
        /// Its node.
        node: NodeName,
        /// The ward.
        ward: WardReport,
    },
    /// The description of a group changed. It applies from now on. Nothing is restarted because of it.
    GroupDescribed {
        /// The new description.
        group: GroupSpec,
        /// The node that declares it. `None` if it comes from the configuration, which takes precedence over
        /// nodes, as with [`Steward::with_groups`](crate::Steward::with_groups).
        by: Option<NodeName>,
    },
    /// A description of a group was removed. Without any description, the group has the default strategy and
    /// limits for as long as it has wards.
    GroupWithdrawn {
        /// Its name.
        group: Arc<str>,
        /// The node that declared it. `None` if it came from the configuration.
        by: Option<NodeName>,
    },
    /// A node has removed a ward. Everything known about it is removed. Nothing is stopped.
    WardLeft {
        /// The ward.
        ward: WardId,
    },
    /// A launcher can start this node's process.
    NodeLaunchable {
        /// Its name.
        node: NodeName,
        /// How long the launcher may take. The node gets this much more time to connect.
        takes: Duration,
        /// The launcher has not started the process yet. If the node does not connect within
        /// [`Config::relaunch_after`](crate::Config::relaunch_after), the steward has it launched. Such a launcher only
        /// repairs: once the node has left for good, only [`Event::LaunchNode`] launches it.
        awaited: bool,
    },
    /// No launcher can start this node any longer. If it has never connected, it is removed.
    NodeUnlaunchable {
        /// Its name.
        node: NodeName,
    },
    /// An operator asks the launcher to start a node's process again, now.
    LaunchNode {
        /// Its name.
        node: NodeName,
        /// Who asked, and why.
        cause: Cause,
    },
    /// The launcher has started the process. The time for the node to connect begins now.
    NodeLaunched {
        /// Its name.
        node: NodeName,
    },
    /// The launcher failed. It is tried again with growing delays, until the node connects.
    LaunchFailed {
        /// Its name.
        node: NodeName,
        /// Why.
        cause: Cause,
    },
    /// Another steward, which was in charge of a connected node for a while, restarted one of its wards or a
    /// group. This counts like a restart by this steward.
    RestartTold {
        /// The ward that was restarted, or that caused the restart of its group.
        ward: WardId,
        /// The group that was restarted as a whole. `None` if only the ward was restarted.
        group: Option<Arc<str>>,
        /// The group whose limit the restart counts towards. `None` if it counts for the ward itself. The
        /// event is ignored if the ward is not in that group, or if this is `None` and the ward has a group.
        counts_for: Option<Arc<str>>,
        /// Groups within it that were restarted, too. Their restart counts are reset.
        inner_groups: Vec<Arc<str>>,
        /// When the restart was decided, by this steward's clock.
        at: Time,
    },
    /// A connected node was frozen or got no processor time for a part of the period that its next report
    /// covers. No ward on it could pulse in that time.
    NodeSlept {
        /// Its name.
        node: NodeName,
        /// For how long it did not run.
        slept: Duration,
    },
    /// This boot of a connected node can restart its own process.
    NodeRestartable {
        /// Its name.
        node: NodeName,
    },
    /// How many threads abandoned wards have left behind on a connected node.
    ThreadsLeaked {
        /// Its name.
        node: NodeName,
        /// The total number.
        threads: u32,
    },
    /// The launcher noticed that the node's process has ended.
    NodeProcessExited {
        /// Its name.
        node: NodeName,
        /// How it ended.
        cause: Cause,
    },
    /// A report arrived.
    Report {
        /// Its node.
        node: NodeName,
        /// For how long the node's async runtime has not run a probe that was due.
        runtime_lag: Duration,
        /// The heartbeats of its wards.
        beats: Beats,
    },
    /// A ward is ready.
    WardRunning {
        /// The ward.
        ward: WardId,
        /// Its incarnation.
        incarnation: u64,
    },
    /// A ward is starting.
    WardStarting {
        /// The ward.
        ward: WardId,
        /// Its new incarnation.
        incarnation: u64,
    },
    /// A starting ward needs more time: this much from now on, whatever its start timeout.
    StartExtended {
        /// The ward.
        ward: WardId,
        /// Its incarnation.
        incarnation: u64,
        /// How much time it needs.
        by: Duration,
    },
    /// An incarnation ended.
    WardExited {
        /// The ward.
        ward: WardId,
        /// The incarnation that ended.
        incarnation: u64,
        /// How.
        kind: ExitKind,
        /// Reason, error and trace, as far as known.
        cause: Cause,
    },
    /// An operator starts a ward. This lifts a quarantine.
    StartWard {
        /// The ward.
        ward: WardId,
        /// Who asked, and why.
        cause: Cause,
    },
    /// An operator starts all wards of a group and of the groups within it, one after the other in start
    /// order. Wards with [`manual_start`](WardSpec::manual_start) that have never run are left out.
    StartGroup {
        /// The group.
        group: Arc<str>,
        /// Who asked, and why.
        cause: Cause,
    },
    /// An operator stops a ward. It stays down until an operator starts it.
    StopWard {
        /// The ward.
        ward: WardId,
        /// Who asked, and why.
        cause: Cause,
    },
    /// An operator restarts a ward. This does not count towards the restart limit.
    RestartWard {
        /// The ward.
        ward: WardId,
        /// Who asked, and why.
        cause: Cause,
    },
    /// Time has passed. Send this at [`crate::Steward::next_wake`] at the latest.
    Tick,
}
