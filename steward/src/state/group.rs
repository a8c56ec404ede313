//! The state of groups, and the plans that are being carried out for them.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use crate::{
    state::Table,
    timing::{Restarts, Streak},
    types::{Cause, GroupSpec, GroupView, NodeName, Time, WardId},
};

/// Where a group's spec comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Configured,
    Declared,
    /// A ward or a group refers to it, but nothing describes it.
    Implied,
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) spec: GroupSpec,
    pub(crate) origin: Origin,
    /// Nodes that declare the group.
    pub(crate) declared_by: BTreeSet<NodeName>,
    /// The parent in the spec, unless it is impossible: see [`GroupSpec::parent`].
    pub(crate) parent: Option<Arc<str>>,
    pub(crate) subgroups: BTreeSet<Arc<str>>,
    /// Table places of its own wards, in start order.
    pub(crate) members: Vec<u32>,
    pub(crate) restarts: Restarts,
    /// Backoff for restarts of the whole group by its parent.
    pub(crate) streak: Streak,
    pub(crate) gave_up: bool,
    /// The group has ended and has not been restarted by its parent. Not set if merely all of its wards have
    /// ended.
    pub(crate) over: bool,
    pub(crate) plan: Option<Plan>,
}

impl Group {
    pub(crate) fn new(spec: GroupSpec, origin: Origin) -> Self {
        Self {
            spec,
            origin,
            declared_by: BTreeSet::new(),
            parent: None,
            subgroups: BTreeSet::new(),
            members: Vec::new(),
            restarts: Restarts::default(),
            streak: Streak::default(),
            gave_up: false,
            over: false,
            plan: None,
        }
    }

    pub(crate) fn view(&self, wards: &Table, now: Time) -> GroupView<'_> {
        GroupView {
            spec: &self.spec,
            parent: self.parent.as_ref(),
            members: wards.ids(&self.members).cloned().collect(),
            recent: self.restarts.recent(now, self.spec.period),
            gave_up: self.gave_up,
        }
    }

    pub(crate) fn is_worth_keeping(&self) -> bool {
        let described = self.origin == Origin::Configured || !self.declared_by.is_empty();
        described || !self.members.is_empty() || !self.subgroups.is_empty()
    }

    /// Whether the group is stopping its wards because it gave up or is shutting down.
    pub(crate) fn is_ending(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.end.is_some())
    }

    /// Resets the group for a restart as a whole.
    pub(crate) fn renew(&mut self) {
        (self.gave_up, self.over, self.plan) = (false, false, None);
        self.restarts.clear();
    }

    /// Resets the group for a try after its quarantine. A plan in progress goes on: a try starts only the wards
    /// that are quarantined, so those that wait for the plan would wait for ever.
    pub(crate) fn begin_try(&mut self) {
        let plan = self.plan.take();
        self.renew();
        self.plan = plan;
    }
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// Wards to stop, in start order. They are taken from the end.
    pub(crate) stops: Vec<WardId>,
    pub(crate) starts: VecDeque<WardId>,
    /// The earliest time for the first start.
    pub(crate) due: Time,
    pub(crate) cause: Cause,
    /// Nested groups whose plans must finish before this one starts wards.
    pub(crate) below: Vec<Arc<str>>,
    /// Set if the plan is the end of the group.
    pub(crate) end: Option<GroupStop>,
}

impl Plan {
    /// Whether the plan has still to stop or start this ward.
    pub(crate) fn includes(&self, id: &WardId) -> bool {
        self.starts.contains(id) || self.stops.contains(id)
    }
}

/// How and why a group ends.
#[derive(Clone, Debug)]
pub(crate) struct GroupStop {
    pub(crate) how: Ending,
    /// The ward that caused it.
    pub(crate) ward: WardId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    GaveUp { recent: u32 },
    ShutDown,
}
