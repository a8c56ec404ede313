//! What the parts of the fleet decide. Each part owns its state and changes nothing else. It returns
//! decisions, and [`super::effects`] carries them out.

use std::sync::Arc;

use wardkeep_proto::{
    Error,
    v1::{self, steward_message::Kind as Down},
};
use wardkeep_steward::{Cause, Event, WardId};

use crate::{fleet::messages::Claim, history::pending::PendingCommand};

/// Something to do. Decisions are carried out in the order in which they were made.
pub(crate) enum Decision {
    /// Pass an event to the steward.
    Step { event: Event, requester: Requester },
    /// Add an event to the history.
    Record { kind: v1::EventKind, node: Arc<str>, text: String, actor: String },
    /// Record an operator's order for a node, and send it.
    Order { order: PendingCommand, kind: v1::EventKind, text: String, cause: Cause },
    /// Close an intent, because its effect was seen or is no longer expected.
    Settle { intent: PendingCommand, outcome: String },
    /// Send a message to a node at once.
    Send { node: Arc<str>, message: Down },
    /// End the session of a node that does not answer, because another process claims its name.
    Evict(Arc<str>),
    /// Decide on a claim again.
    Claim(Claim),
    /// Refuse a claim.
    Refuse { claim: Claim, error: Error },
}

/// Who is behind an event for the steward.
#[derive(Default)]
pub(crate) struct Requester {
    /// The operator who asked for it. Empty if nobody did.
    pub(crate) actor: String,
    /// Whether this continues a decision of an earlier supervisor.
    pub(crate) resumed: bool,
    /// Set if a launcher reports that the process of this node has ended.
    pub(crate) exited_node: Option<String>,
    /// Set if the operator stops this ward.
    pub(crate) stopped_ward: Option<WardId>,
}
