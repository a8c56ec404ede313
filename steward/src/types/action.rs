//! What the steward returns: commands, and notes for operators.

use std::{sync::Arc, time::Duration};

use crate::types::{Cause, ExitKind, NodeName, Verdict, WardId};

/// Something for the steward's host to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a ward that does not run.
    Start {
        /// The ward.
        ward: WardId,
        /// The last incarnation. A node that has started a newer one refuses the command.
        after_incarnation: u64,
        /// Why.
        cause: Cause,
    },
    /// Stop an incarnation: gracefully at first, by force after `grace`.
    /// [`Event::WardExited`](crate::Event::WardExited) follows.
    Stop {
        /// The ward.
        ward: WardId,
        /// Only this incarnation is affected.
        incarnation: u64,
        /// How long the ward may take before it is stopped by force.
        grace: Duration,
        /// Somebody has asked for a restart, or the ward has stalled. Parts of it that still work may go on until the
        /// next incarnation replaces them, or [`Hold`](Self::Hold) follows.
        replaced: bool,
        /// It has exceeded a time limit.
        stalled: bool,
        /// Why.
        cause: Cause,
    },
    /// Tell the node to keep this ward down until somebody starts it, whichever steward is in charge then.
    /// Either an operator stopped it, or it is quarantined.
    Hold {
        /// The ward.
        ward: WardId,
        /// Its latest incarnation.
        incarnation: u64,
        /// The ward is quarantined, so the node reports it as
        /// [`Phase::Quarantined`](crate::Phase::Quarantined).
        quarantined: bool,
    },
    /// Lift an [`Action::Hold`] of an incarnation that is still running: it was to stay down after its end,
    /// but an operator has started it before that.
    Release {
        /// The ward.
        ward: WardId,
        /// Only this incarnation is affected.
        incarnation: u64,
    },
    /// Start the node's process again through its launcher, which ends the old process if it still exists.
    Launch {
        /// The node.
        node: NodeName,
        /// Why.
        cause: Cause,
    },
    /// Drain a node and restart its process.
    RestartNode {
        /// The node.
        node: NodeName,
        /// Why.
        cause: Cause,
    },
    /// Record an event. Nothing has to be done.
    Note(Note),
}

/// A decision or an observation for the history. `wardkeep events` and `wardkeep explain` show them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The node it is about, if any.
    pub node: Option<NodeName>,
    /// The ward it is about, if any.
    pub ward: Option<WardId>,
    /// Incarnation of the ward at that time. 0 if the note is not about a ward.
    pub incarnation: u64,
    /// What happened.
    pub what: What,
    /// What led to it.
    pub cause: Cause,
    /// What the decision affects. Only for decisions about restarts and groups.
    pub reach: Option<Box<Reach>>,
}

/// The wards and groups that a decision affects. The host must remember it until the decision has been
/// carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Wards to start, in start order. Those that are running are stopped first. Wards on disconnected nodes
    /// are not included.
    pub starts: Vec<WardId>,
    /// Wards that are to end and stay down.
    pub ends: Vec<WardId>,
    /// Groups that end, or that restart and lose their restart counts.
    pub groups: Vec<Arc<str>>,
    /// The group whose restart limit this counts towards. `None` if the ward has no group.
    pub counts_for: Option<Arc<str>>,
    /// The parent of a group that ends. It is going to restart that group, or to give up itself.
    pub escalates_to: Option<Arc<str>>,
}

/// What a [`Note`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A node connected.
    NodeAttended {
        /// Whether this boot of the node was connected before.
        again: bool,
    },
    /// A node disconnected.
    NodeLeft {
        /// Whether the node disconnected on purpose.
        goodbye: bool,
    },
    /// The verdict on a node changed.
    NodeVerdict(Verdict),
    /// The node's process is going to be started again.
    NodeLaunch {
        /// Delay before it.
        delay: Duration,
    },
    /// The node is drained and its process restarted: as the last step before a quarantine, or because too
    /// many of its threads are leaked.
    NodeRestart {
        /// The group that gave up, if that is the reason.
        group: Option<Arc<str>>,
    },
    /// A node that was asked to restart has not done so in time.
    NodeNotRestarted,
    /// The steward has sent a start command, or the start [waits](crate::Steward::waits_for) for another ward.
    WardStarting,
    /// A ward is ready.
    WardRunning,
    /// An incarnation ended.
    WardExited(ExitKind),
    /// The verdict on a ward changed.
    WardVerdict(Verdict),
    /// A restart was decided.
    WardRestart {
        /// Restarts within the period, including this one: those of its group, or of the ward if it has no
        /// group.
        recent: u32,
        /// How many restarts are allowed.
        intensity: u32,
        /// Delay before it.
        delay: Duration,
    },
    /// A ward without a group was restarted too often. Only this ward is quarantined.
    WardGaveUp {
        /// Restarts within `PERIOD`, including the one that was refused. 0: a try after a quarantine has failed.
        recent: u32,
    },
    /// A group had too many restarts. Its wards are stopped and quarantined.
    GroupGaveUp {
        /// The group.
        group: Arc<str>,
        /// Restarts seen within the period.
        recent: u32,
    },
    /// A nested group had too many restarts. Its wards are stopped, then its parent decides.
    GroupFailed {
        /// The group.
        group: Arc<str>,
        /// Restarts seen within the period.
        recent: u32,
    },
    /// A parent restarts a whole group.
    GroupRestart {
        /// The group.
        group: Arc<str>,
        /// Restarts of the parent within the period, including this one.
        recent: u32,
        /// How many restarts are allowed.
        intensity: u32,
        /// Delay before it.
        delay: Duration,
    },
    /// A group shuts down because its significant members have ended. Its other wards are stopped.
    GroupShutDown {
        /// The group.
        group: Arc<str>,
    },
    /// An operator asked for something.
    Asked(Asked),
    /// The steward itself was late, or most nodes fell silent together. All nodes get more time.
    DoubtsItself {
        /// How much more time they get.
        patience: Duration,
    },
    /// The restart budget of the fleet is spent, so restarts have to wait.
    BudgetSpent,
    /// A message about an older incarnation or boot was dropped.
    StaleDropped,
}

/// What operators ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Asked {
    /// Start.
    Start,
    /// Stop.
    Stop,
    /// Restart.
    Restart,
}
