//! Continues the work of a previous steward: restarts that were counted, wards that stay down, and restarts
//! that were decided and not yet carried out.
//!
//! The memory is passed in once, at the start. Each part of it is applied when its group or ward first
//! appears.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    state::{Ending, GroupEnd, GroupStop, Intent, MOST_DECIDED, Memory, Pending, Rest, Resume, WardMemory},
    steward::Steward,
    types::{Backoff, GroupSpec, PERIOD, Phase, Time, WardId, WardReport},
};

impl Steward {
    /// Returns what another steward needs to take over the wards of a node: the groups they are in, outermost
    /// first, and the restarts counted so far. Times are by this steward's clock. Which wards stay down is
    /// not included, because their node knows that.
    pub fn legacy(&self, node: &str, now: Time) -> (Vec<GroupSpec>, Memory) {
        let now = now.max(self.now);
        let (mut specs, mut memory) = (Vec::new(), Memory::default());
        let Some(node) = self.nodes.get(node) else { return (specs, memory) };
        for place in &node.order {
            let Some(ward) = self.wards.at(*place) else { continue };
            let id = &ward.id;
            let mut chain: Vec<_> = self.groups_of(id).collect();
            chain.reverse();
            for group in chain {
                let name = &group.spec.name;
                if !memory.groups.contains_key(name) {
                    memory.groups.insert(name.clone(), group.restarts.times(now, group.spec.period));
                    specs.push(group.spec.clone());
                }
            }
            let failures = ward.failures.as_deref().cloned().unwrap_or_default();
            let (row, last) = failures.streak.row();
            if ward.restarts > 0 || row > 0 {
                let decided = vec![last; usize::try_from(row).unwrap_or_default().min(MOST_DECIDED)];
                let recent = failures.restarts.times(now, PERIOD);
                let (boot, restarts) = (node.boot, ward.restarts);
                let known = WardMemory { boot, restarts, decided, recent, ..WardMemory::default() };
                memory.wards.insert(id.clone(), known);
            }
        }
        memory.groups.retain(|_, times| !times.is_empty());
        (specs, memory)
    }

    /// Continues with what a previous steward knew. Times are by this steward's clock.
    #[must_use]
    pub fn with_memory(mut self, memory: Memory) -> Self {
        self.escalated = memory.escalated.values().max().copied();
        self.memory = memory;
        for name in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.recall_group(&name);
        }
        self
    }

    /// Counts a restart that another steward made while it was in charge.
    pub(crate) fn restart_told(
        &mut self,
        id: &WardId,
        whole: Option<&Arc<str>>,
        counts_for: Option<&Arc<str>>,
        inner_groups: &[Arc<str>],
        at: Time,
    ) {
        let at = at.min(self.now);
        let Some(counts_for) = counts_for else { return self.restart_alone_told(id, at) };
        if !self.groups_of(id).any(|group| group.spec.name == *counts_for) {
            return;
        }
        let within = self.subtree(counts_for);
        for name in inner_groups.iter().filter(|name| *name != counts_for && within.contains(name)) {
            if let Some(group) = self.groups.get_mut(name) {
                group.restarts.clear();
            }
        }
        let Some(group) = self.groups.get_mut(counts_for) else { return };
        group.restarts.add(at, group.spec.period);
        let backoff = group.spec.backoff;
        if let Some(group) = whole.filter(|name| within.contains(name)).and_then(|n| self.groups.get_mut(n)) {
            group.streak.recall(&backoff, at);
        }
        if let Some(ward) = self.ward_mut(id) {
            ward.restarts += 1;
            if whole.is_none() {
                ward.failures_mut().streak.recall(&backoff, at);
            }
        }
    }

    fn restart_alone_told(&mut self, id: &WardId, at: Time) {
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.group().is_none()) else { return };
        ward.restarts += 1;
        let failures = ward.failures_mut();
        failures.streak.recall(&Backoff::default(), at);
        failures.restarts.add(at, PERIOD);
    }

    /// Applies the memory to a group that appears for the first time.
    pub(crate) fn recall_group(&mut self, name: &Arc<str>) {
        let Some(group) = self.groups.get_mut(name) else { return };
        for at in self.memory.groups.remove(name).unwrap_or_default() {
            group.restarts.add(at, group.spec.period);
        }
        if self.memory.gave_up.remove(name) {
            (group.gave_up, group.over) = (true, true);
        }
    }

    /// Resumes the end of groups that were ending, now that their wards have appeared.
    pub(crate) fn recall_ends(&mut self, wards: &[WardId]) {
        if self.memory.ending.is_empty() {
            return;
        }
        let names: BTreeSet<_> = wards.iter().flat_map(|id| self.names_of_groups(id)).collect();
        for name in names {
            let Some(GroupEnd { recent, ward, cause }) = self.memory.ending.remove(&name) else { continue };
            let how = recent.map_or(Ending::ShutDown, |recent| Ending::GaveUp { recent });
            self.end_group(&name, GroupStop { how, ward }, cause);
        }
    }

    /// Applies the memory to a ward that appears for the first time.
    pub(crate) fn recall_ward(&mut self, id: &WardId, report: &WardReport) {
        let Some(known) = self.memory.wards.remove(id) else { return };
        let boot = self.nodes.get(&id.node).map(|node| node.boot);
        let gave_up: Vec<_> = self.groups_of(id).map(|group| group.gave_up).collect();
        let on_trial = self.is_on_trial(id);
        let Some(ward) = self.wards.get_mut(id) else { return };
        let group = ward.group().cloned().and_then(|name| self.groups.get_mut(&name));
        if boot == Some(known.boot) {
            ward.restarts = known.restarts;
            for at in known.recent.into_iter().filter(|_| group.is_none()) {
                ward.failures_mut().restarts.add(at, PERIOD);
            }
        }
        let backoff = group.as_ref().map_or_else(Backoff::default, |group| group.spec.backoff);
        for at in known.decided {
            ward.failures_mut().streak.recall(&backoff, at);
        }
        match known.rests {
            Some(Rest::Down) => ward.intent = Intent::Down,
            Some(Rest::Quarantined) => {
                // A nested group that gave up may still be restarted by its parent.
                let inner = gave_up.contains(&true) && gave_up.last() == Some(&false) && !on_trial;
                ward.intent = if inner { Intent::Ended } else { Intent::Quarantined };
                if let Some(group) = group {
                    group.gave_up = true;
                }
            }
            None => {}
        }
        let down = matches!(report.phase, Phase::Stopped | Phase::Backoff) && !report.held;
        let same = |resume: &Resume| boot == Some(known.boot) && resume.incarnation == report.incarnation;
        let resume = known.resume.filter(|resume| down && same(resume));
        if let Some(Resume { due, free, cause, .. }) = resume.filter(|_| known.rests.is_none()) {
            ward.intent = Intent::Up;
            ward.pending = Some(Box::new(Pending { due: Some(due), cause, free, ticket: None }));
            ward.phase = Phase::Backoff;
        }
    }
}
