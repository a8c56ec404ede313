//! Start order. Before each start, a ward waits for the wards that it names in `after`, and for those before it in a
//! `rest_for_one` group.
//!
//! A ward waits for one other at a time, and never for one that waits for it. So no settings can make wards wait for
//! each other.

use std::iter;

use crate::{
    decide::plan::START_PATIENCE,
    state::{Intent, Wait},
    steward::Steward,
    types::{Cause, Member, Phase, Strategy, Time, WardId, WardRules, What},
};

impl Steward {
    /// Sets the rules of a ward. Call it before each step that adds the ward or changes its spec.
    pub fn set_rules(&mut self, ward: &WardId, rules: WardRules) {
        if rules == WardRules::default() {
            self.rules.remove(ward);
        } else {
            self.rules.insert(ward.clone(), rules);
        }
    }

    /// The ward that this one waits for before it starts, and since when it has waited.
    pub fn waits_for(&self, id: &WardId) -> Option<(&WardId, Time)> {
        self.waits.get(id).map(|wait| (&wait.on, wait.since))
    }

    /// Lets a ward whose start is due wait, if it has to.
    pub(crate) fn must_wait(&mut self, id: &WardId) -> bool {
        let before = self.waits.remove(id);
        let since = before.as_ref().map_or(self.now, |wait| wait.since);
        let Some(on) = self.first_awaited(id, since) else { return false };
        if before.is_none_or(|wait| wait.on != on) {
            let name = if on.node == id.node { on.ward.to_string() } else { on.to_string() };
            self.note(None, Some(id), What::WardStarting, Cause::because(format!("it waits for {name}")));
        }
        self.waits.insert(id.clone(), Wait { on, since });
        // A plan of its group goes on meanwhile.
        self.ward_mut(id);
        true
    }

    pub(crate) fn first_awaited(&self, id: &WardId, since: Time) -> Option<WardId> {
        let after = self.rules.get(id).into_iter().flat_map(|rules| &rules.after).cloned();
        let awaited = |on: &WardId| self.has_to_wait(id, on, since) && !self.waits_on(on, id);
        after.chain(self.predecessors(id).into_iter().rev()).find(awaited)
    }

    /// The wards that come before this one in `rest_for_one` groups.
    fn predecessors(&self, id: &WardId) -> Vec<WardId> {
        let (mut member, mut before) = (Member::Ward(id.clone()), Vec::new());
        for group in self.groups_of(id) {
            if group.spec.strategy == Strategy::RestForOne {
                let members = self.members(&group.spec.name).into_iter().take_while(|other| *other != member);
                before.splice(..0, members.flat_map(|other| self.wards_of_member(&other)));
            }
            member = Member::Group(group.spec.name.clone());
        }
        before
    }

    /// Whether `id` is `on`, or waits for it, directly or through others.
    fn waits_on(&self, id: &WardId, on: &WardId) -> bool {
        iter::successors(Some(id), |id| Some(&self.waits.get(*id)?.on)).any(|id| id == on)
    }

    fn has_to_wait(&self, id: &WardId, on: &WardId, since: Time) -> bool {
        if self.wait_ends(id, on, since).is_some_and(|end| self.now >= end) {
            return false;
        }
        let is_named = self.rules.get(id).is_some_and(|rules| rules.after.contains(on));
        let Some(other) = self.wards.get(on).filter(|_| self.ready(&on.node)) else {
            // Its node may be about to connect. A restart does not wait for that: the ward has run without it.
            return is_named && self.wards.get(id).is_some_and(|ward| ward.incarnation == 0);
        };
        if !is_named {
            return other.intent == Intent::Up && other.phase != Phase::Running;
        }
        let must_finish = self.rules.get(on).is_some_and(|rules| rules.ready_when_done);
        !(other.is_done && other.intent != Intent::Up || other.phase == Phase::Running && !must_finish)
    }

    /// The end of a wait for a ward of another node, or for one that does not exist.
    fn wait_ends(&self, id: &WardId, on: &WardId, since: Time) -> Option<Time> {
        let has_no_limit = self.rules.get(id).is_some_and(|rules| rules.waits_without_limit);
        let is_as_own = on.node == id.node || has_no_limit && self.ready(&on.node);
        (!is_as_own || !self.wards.contains(on)).then(|| since.saturating_add(START_PATIENCE))
    }

    /// When a ward that waits has to look again at the latest. `None` if it does not wait.
    pub(crate) fn wait_wake(&self, id: &WardId) -> Option<Option<Time>> {
        self.waits.get(id).map(|Wait { on, since }| self.wait_ends(id, on, *since))
    }

    /// Goes on with the starts whose wait is over.
    pub(crate) fn end_waits(&mut self) {
        let is_over = |(id, wait): &(&WardId, &Wait)| {
            self.ready(&id.node) && !self.has_to_wait(id, &wait.on, wait.since)
        };
        let over: Vec<_> = self.waits.iter().filter(is_over).map(|(id, _)| id.clone()).collect();
        over.iter().for_each(|id| self.claim(id));
    }
}
