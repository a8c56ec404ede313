//! The records that the history stores.

use std::sync::Arc;

use wardkeep_proto::v1;

use crate::history::pending::{Millis, PendingCommand};

/// A ward that is held down: node name and ward name.
pub(crate) type HoldKey = (String, String);

/// A write that is stored as a whole before any of it is acted on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Write {
    /// New events. Their sequence is already set.
    pub(crate) events: Vec<Arc<v1::Event>>,
    /// Errors, each with the time at which the supervisor received it. An error whose ID is already stored is
    /// skipped.
    pub(crate) errors: Vec<(Millis, Arc<v1::Error>)>,
    /// Changes to the rest of the state, applied in this order.
    pub(crate) changes: Vec<Change>,
}

impl Write {
    pub(crate) fn is_empty(&self) -> bool {
        self.records() == 0 && self.changes.is_empty()
    }

    /// Number of events and errors.
    pub(crate) fn records(&self) -> usize {
        self.events.len() + self.errors.len()
    }
}

/// A change to the state that is stored beside events and errors.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// Adds a pending command, or replaces the one with the same ID.
    Open(PendingCommand),
    /// Closes a pending command: its effect was seen, or it was given up.
    Close { id: u64, at: Millis, outcome: String },
    /// Holds a ward down until an operator starts it.
    Hold { ward: HoldKey, quarantined: bool },
    /// Removes the hold on a ward.
    Release { ward: HoldKey },
    /// A node has connected, or its wards have changed.
    Attends(Box<KnownNode>),
    /// A node has disconnected.
    Away { node: String, away: Away },
    /// Removes a node.
    Forget { node: String },
}

/// A node that has connected at least once.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KnownNode {
    pub(crate) name: String,
    /// Describes the node and its wards.
    pub(crate) hello: v1::Hello,
    /// `None` if it was connected when this was written.
    pub(crate) away: Option<Away>,
}

/// When and how a node disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Away {
    pub(crate) at: Millis,
    /// It shut down in order and is not expected to return.
    pub(crate) for_good: bool,
}

/// The state that a supervisor loads when it starts.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Sequence of the newest event. 0 if there is none.
    pub(crate) last_sequence: u64,
    /// Highest ID of any pending command so far, open or closed.
    pub(crate) last_intent: u64,
    /// Pending commands that are still open.
    pub(crate) intents: Vec<PendingCommand>,
    /// Wards that are held down, and whether each is quarantined.
    pub(crate) holds: Vec<(HoldKey, bool)>,
    /// Events of the kinds in [`DECISIONS`], oldest first: restarts, groups that ended, operators' actions,
    /// deploys and nodes that connected.
    pub(crate) decisions: Vec<v1::Event>,
    /// Known nodes, ordered by name.
    pub(crate) nodes: Vec<KnownNode>,
    /// The newest [`MAX_ERRORS`] errors, oldest first.
    pub(crate) errors: Vec<v1::Error>,
    /// Events of the last 10 minutes, oldest first. The store leaves this empty.
    pub(crate) recent: Vec<v1::Event>,
}

/// Kinds of events in [`State::decisions`].
pub(crate) const DECISIONS: [v1::EventKind; 9] = [
    v1::EventKind::Deploy,
    v1::EventKind::NodeRestart,
    v1::EventKind::WardRestart,
    v1::EventKind::WardGaveUp,
    v1::EventKind::GroupGaveUp,
    v1::EventKind::GroupRestart,
    v1::EventKind::GroupShutDown,
    v1::EventKind::Operator,
    v1::EventKind::NodeAttended,
];

/// Most events in [`State::decisions`]. The newest are kept.
pub(crate) const MAX_DECISIONS: usize = 20_000;

/// Most errors that are loaded when a supervisor starts.
pub(crate) const MAX_ERRORS: usize = 2_000;

/// Share of `max_bytes` that errors may use. It is limited so that a flood of errors does not push out
/// events.
pub(crate) fn error_budget(max_bytes: u64) -> u64 {
    max_bytes / 4
}

/// Selects events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// Only events with a higher sequence.
    pub(crate) after: u64,
    /// Only events from the first one on that is not older than this.
    pub(crate) since: Option<Millis>,
    /// Only the newest events, at most this many. 0 for no limit.
    pub(crate) newest: usize,
    /// Only events about this node. Empty for any node.
    pub(crate) node: String,
    /// Only events about this ward of `node`. Empty for the node and all its wards.
    pub(crate) ward: String,
    /// The groups that `ward` is in, innermost first. Their events ([`GROUP_EVENTS`]) match too.
    pub(crate) groups: Vec<String>,
}

/// Kinds of events that concern every ward of a group.
pub(crate) const GROUP_EVENTS: [v1::EventKind; 3] =
    [v1::EventKind::GroupGaveUp, v1::EventKind::GroupRestart, v1::EventKind::GroupShutDown];

impl Filter {
    /// Whether an event matches the filter's node, ward and groups. Events without a node are the
    /// supervisor's own and always match. (The store uses an index instead.)
    pub(crate) fn matches(&self, event: &v1::Event) -> bool {
        if self.node.is_empty() || event.node.is_empty() {
            return true;
        }
        if self.ward.is_empty() {
            return event.node == self.node;
        }
        let own = event.node == self.node && (event.ward == self.ward || event.ward.is_empty());
        own || (GROUP_EVENTS.contains(&event.kind()) && self.groups.contains(&event.group))
    }
}

/// How long events and errors are kept, and how many bytes they may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) max_age: std::time::Duration,
    pub(crate) max_bytes: u64,
}

/// Milliseconds since 1970.
pub(crate) fn millis(at: prost_types::Timestamp) -> Millis {
    at.seconds.saturating_mul(1_000).saturating_add(i64::from(at.nanos) / 1_000_000)
}
