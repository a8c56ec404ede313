//! Plans: how the restart or the end of several wards is carried out.
//!
//! Wards are first stopped one by one in reverse start order, each after the exit of the one before, then
//! started one by one in start order. Wards on disconnected nodes are skipped, and handled when their node is
//! back. While a plan starts its wards, a nested group may get a plan of its own. The outer plan then waits
//! for it.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use crate::{
    state::{AfterStop, Group, Intent, Pending, Plan},
    steward::Steward,
    types::{Cause, Phase, Time, WardId},
};

/// How long a plan waits for a ward to be ready. After that it starts the next one anyway, so that a ward
/// without a start timeout cannot keep its group down. A ward that starts after one of another node waits no longer
/// than this, either. The order of a `rest_for_one` group on one node has no such limit.
pub const START_PATIENCE: Duration = Duration::from_secs(30);

impl Steward {
    /// Whether a plan is going to start this ward.
    pub(crate) fn will_start(&self, id: &WardId) -> bool {
        self.plans_for(id).any(|plan| plan.starts.contains(id))
    }

    /// Whether a restart or the end of a group is in progress that has not got to this ward yet.
    pub fn is_planned(&self, id: &WardId) -> bool {
        self.plans_for(id).any(|plan| plan.includes(id))
    }

    /// Whether a group of this ward is ending.
    pub(crate) fn is_ending(&self, id: &WardId) -> bool {
        self.groups_of(id).any(Group::is_ending)
    }

    pub(crate) fn plans_for(&self, id: &WardId) -> impl Iterator<Item = &Plan> {
        self.groups_of(id).filter_map(|group| group.plan.as_ref())
    }

    pub(crate) fn drop_from_plans(&mut self, id: &WardId) {
        self.change_groups(&self.names_of_groups(id), |group| {
            if let Some(plan) = &mut group.plan {
                plan.stops.retain(|other| other != id);
                plan.starts.retain(|other| other != id);
            }
        });
    }

    /// Carries out a group's plan as far as possible. Returns when to continue, or `None` if the next event
    /// of one of its wards decides that.
    pub(crate) fn drive(&mut self, name: &Arc<str>) -> Option<Time> {
        loop {
            let plan = self.groups.get(name)?.plan.as_ref()?;
            if let Some(id) = plan.stops.last().cloned() {
                let (returns, ends) = (plan.starts.contains(&id), plan.end.is_some());
                if self.drive_stop(&id, returns, ends, plan.cause.clone()) {
                    return None;
                }
                self.groups.get_mut(name)?.plan.as_mut()?.stops.pop();
            } else if plan.below.iter().any(|name| self.has_plan(name)) {
                return None;
            } else if let Some(id) = plan.starts.front().cloned() {
                if let ControlFlow::Break(wake) = self.drive_start(&id, plan.due, plan.cause.clone()) {
                    return wake;
                }
                self.groups.get_mut(name)?.plan.as_mut()?.starts.pop_front();
                self.release(&id);
            } else {
                let plan = self.groups.get_mut(name)?.plan.take()?;
                let around: Vec<_> = self.chain(name).skip(1).map(|group| group.spec.name.clone()).collect();
                self.dirty.extend(around);
                if let Some(end) = plan.end {
                    self.group_ended(name, end, plan.cause);
                }
                return None;
            }
        }
    }

    fn has_plan(&self, name: &str) -> bool {
        self.groups.get(name).is_some_and(|group| group.plan.is_some())
    }

    /// Lets a ward start without its group's plan, which has passed it over.
    pub(crate) fn release(&mut self, id: &WardId) {
        let now = self.now;
        if let Some(pending) = self.ward_mut(id).and_then(|ward| ward.pending.as_mut()) {
            pending.due.get_or_insert(now);
        }
    }

    /// Stops a ward. Returns whether the plan has to wait for its exit. `returns`: the plan starts the ward
    /// again. `ends`: the plan is the end of the group.
    fn drive_stop(&mut self, id: &WardId, returns: bool, ends: bool, cause: Cause) -> bool {
        if !self.ready(&id.node) {
            return false;
        }
        let Some(ward) = self.wards.get(id) else { return false };
        if ward.phase == Phase::Stopping {
            return true;
        }
        let spared = match ward.intent {
            Intent::Quarantined | Intent::Ended => false,
            // An operator has started it in the meantime.
            _ => ends || !self.is_up(id),
        };
        if ward.is_down() || spared {
            return false;
        }
        let up = ward.intent == Intent::Up;
        if let Some(ward) = self.ward_mut(id).filter(|_| up && !returns) {
            ward.intent = Intent::Resting;
        }
        let then = if up && returns { AfterStop::Plan } else { AfterStop::Settle };
        self.order_stop(id, then, None, cause);
        true
    }

    /// Starts a ward. Breaks if the plan has to wait: for the next event of the ward, or until the given time.
    fn drive_start(&mut self, id: &WardId, due: Time, cause: Cause) -> ControlFlow<Option<Time>> {
        let (now, active_now) = (self.now, self.active_now());
        if !self.ready(&id.node) {
            return ControlFlow::Continue(());
        }
        let Some(ward) = self.wards.get(id) else { return ControlFlow::Continue(()) };
        let until = ward.since().saturating_add(START_PATIENCE);
        match ward.phase {
            // It may wait for a ward that comes later in the plan.
            Phase::Backoff if self.waits.contains_key(id) => ControlFlow::Continue(()),
            Phase::Stopped | Phase::Backoff if ward.intent == Intent::Up => {
                if ward.pending.as_ref().is_none_or(|pending| pending.due.is_none()) {
                    let before = ward.pending.as_ref().map(|pending| (pending.cause.clone(), pending.free));
                    let (cause, free) = before.unwrap_or((cause, false));
                    self.wait(id, Pending { due: Some(due.max(now)), cause, free, ticket: None });
                }
                ControlFlow::Break(None)
            }
            Phase::Starting if active_now < until => ControlFlow::Break(Some(self.to_real(until))),
            _ => ControlFlow::Continue(()),
        }
    }
}
