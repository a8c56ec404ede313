//! Start order, and tries after a quarantine.

use std::{sync::Arc, time::Duration};

use crate::types::{Time, WardId};

/// Settings of a ward beyond its [`WardSpec`](crate::WardSpec). See
/// [`Steward::set_rules`](crate::Steward::set_rules).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WardRules {
    /// Each start waits until these wards are ready, or have finished with success.
    pub after: Vec<WardId>,
    /// The ward cannot say when it is ready, and is meant to finish. Wards that start `after` it wait for that.
    pub ready_when_done: bool,
    /// If the ward or its group is quarantined, it is not tried again.
    pub stays_quarantined: bool,
    /// It waits for a ward of another node as for one of its own, for as long as that node is connected.
    pub waits_without_limit: bool,
}

/// A member of a group, or what is quarantined as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member {
    /// A ward.
    Ward(WardId),
    /// A group, with the groups in it.
    Group(Arc<str>),
}

/// The tries of a quarantined ward or group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retry {
    /// How often it has been tried, including a try that is under way.
    pub tries: u32,
    /// When it is tried next. `None` while a try is under way.
    pub due: Option<Time>,
}

impl Retry {
    /// The shortest pause before a try.
    pub const FIRST_PAUSE: Duration = Duration::from_secs(10);

    /// The longest one, including its jitter.
    pub const LONGEST_PAUSE: Duration = Duration::from_mins(5);
}
