//! The types of the steward's interface: events, actions, specs and views.

mod action;
mod event;
mod rules;
mod spec;
mod view;

pub use self::{action::*, event::*, rules::*, spec::*, view::*};

use std::{fmt, sync::Arc, time::Duration};

/// A point in time, as the distance from an origin. The caller chooses the origin once and keeps it. Times
/// must be monotonic.
pub type Time = Duration;

/// The name of a node.
pub type NodeName = Arc<str>;

/// Identifies a ward by its node and its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WardId {
    /// The node that hosts it.
    pub node: NodeName,
    /// Its name on that node.
    pub ward: Arc<str>,
}

impl WardId {
    /// Creates an ID from the names of node and ward.
    pub fn new(node: impl Into<Arc<str>>, ward: impl Into<Arc<str>>) -> Self {
        Self { node: node.into(), ward: ward.into() }
    }
}

impl fmt::Display for WardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.ward)
    }
}
