//! The start of a session: compares what the node reports about its wards with what the steward knows. Wards
//! that are running are left alone. Wards that should be running are started.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use crate::{
    state::{AfterStop, Intent, NO_PLACE, Origin, Pending, StopOrder, Ward},
    steward::Steward,
    types::{Cause, GroupSpec, NodeName, Phase, Restart, Verdict, WardId, WardReport, WardSpec, What},
};

/// Exits that happened while the node was disconnected. They are handled once all wards of the node are
/// known.
type Missed = Vec<(WardId, Option<AfterStop>, Cause)>;

impl Steward {
    pub(crate) fn attach(
        &mut self,
        name: &NodeName,
        boot: u128,
        reports: Vec<WardReport>,
        groups: Vec<GroupSpec>,
    ) {
        let names = groups.iter().map(|spec| spec.name.clone()).collect();
        for spec in groups {
            self.declare(spec, Origin::Declared);
        }
        self.declares(name, &names);
        let again = self.nodes.get(name).is_some_and(|node| node.heard.is_some() && node.boot == boot);
        let reports = self.enroll(name, boot, again, reports);
        if !again {
            self.has_restarted(name);
        }
        self.note(Some(name), None, What::NodeAttended { again }, Cause::default());
        self.judge_node(name, Verdict::Healthy, Cause::because("it connected again"));
        self.adopt(reports);
    }

    /// Adds a ward to a connected node, or changes its spec.
    pub(crate) fn join(&mut self, name: &NodeName, report: WardReport) {
        self.heard(name);
        let id = WardId::new(name.clone(), report.spec.name.clone());
        let Some(node) = self.nodes.get(name).filter(|node| node.attached) else {
            let cause = Cause::because("a ward of a node without a session");
            return self.note(Some(name), None, What::StaleDropped, cause);
        };
        let old = self.wards.get(&id).map(|ward| ward.slot);
        let slot = old.unwrap_or_else(|| u32::try_from(node.order.len()).unwrap_or(NO_PLACE));
        let place = self.enroll_ward(&id, slot, &report, old.is_some(), shared_spec_of(name, &report));
        if let Some(node) = self.nodes.get_mut(name).filter(|_| old.is_none()) {
            node.order.push(place);
        }
        self.sort_members(std::slice::from_ref(&id));
        self.adopt(vec![(id, report, old.is_some())]);
    }

    /// Removes a ward that its node no longer hosts.
    pub(crate) fn leave(&mut self, id: &WardId) {
        self.heard(&id.node);
        let slot = self.wards.get(id).map(|ward| ward.slot as usize);
        let node = self.nodes.get_mut(&id.node);
        if let Some(place) = node.zip(slot).and_then(|(node, slot)| node.order.get_mut(slot)) {
            *place = NO_PLACE;
        }
        self.remove_ward(id);
        self.prune_groups();
    }

    fn adopt(&mut self, reports: Vec<(WardId, WardReport, bool)>) {
        let mut missed = Missed::new();
        let ids: Vec<_> = reports.iter().map(|(id, ..)| id.clone()).collect();
        reports.iter().for_each(|(id, report, _)| self.recall_retry(id, report.phase));
        for (id, report, known) in reports {
            match report.phase {
                Phase::Starting | Phase::Running | Phase::Stopping => self.adopt_live(&id, &report),
                Phase::Stopped | Phase::Backoff | Phase::Quarantined => {
                    self.adopt_down(&id, &report, known, &mut missed);
                }
            }
        }
        for (id, then, cause) in missed {
            match then {
                Some(then) => self.stop_finished(&id, then, cause),
                None => self.failed(&id, cause),
            }
        }
        self.recall_ends(&ids);
        self.prune_groups();
    }

    /// Replaces the node's list of wards by the reported one. Returns each ward, and whether it was known
    /// from this boot.
    fn enroll(
        &mut self,
        name: &NodeName,
        boot: u128,
        again: bool,
        reports: Vec<WardReport>,
    ) -> Vec<(WardId, WardReport, bool)> {
        let (now, active_now) = (self.now, self.active_now());
        self.touched_nodes.insert(name.clone());
        let node = self.node_entry(name);
        node.begin(boot, now, active_now);
        let before: Vec<_> = std::mem::take(&mut node.order)
            .into_iter()
            .filter_map(|place| self.wards.at(place).map(|ward| ward.id.clone()))
            .collect();
        let mut seen = BTreeSet::new();
        let reports: Vec<_> = reports
            .into_iter()
            .map(|report| (WardId::new(name.clone(), report.spec.name.clone()), report))
            .map(|(id, report)| (!report.is_nobody() && seen.insert(id.clone())).then_some((id, report)))
            .collect();
        for id in before.iter().filter(|id| !seen.contains(*id)) {
            self.remove_ward(id);
        }
        self.wards.reserve(reports.len());
        let mut order = Vec::with_capacity(reports.len());
        let mut enrolled = Vec::with_capacity(reports.len());
        let mut shared_specs = HashMap::new();
        for (slot, named) in (0..).zip(reports) {
            let Some((id, report)) = named else {
                // A placeholder, or a second ward with this name. The slot stays empty.
                order.push(NO_PLACE);
                continue;
            };
            let known = again && self.wards.contains(&id);
            let shared_spec = shared_spec_of(name, &report);
            let shared_spec = shared_specs.entry(shared_spec.clone()).or_insert(shared_spec).clone();
            order.push(self.enroll_ward(&id, slot, &report, known, shared_spec));
            enrolled.push((id, report, known));
        }
        if let Some(node) = self.nodes.get_mut(name) {
            node.order = order;
        }
        let ids: Vec<_> = enrolled.iter().map(|(id, ..)| id.clone()).collect();
        self.sort_members(&ids);
        enrolled
    }

    /// Adds or updates a ward and returns its place.
    fn enroll_ward(
        &mut self,
        id: &WardId,
        slot: u32,
        report: &WardReport,
        known: bool,
        shared_spec: Arc<WardSpec>,
    ) -> u32 {
        if report.phase == Phase::Quarantined {
            self.expect_missed_try(id, known);
        }
        let group = shared_spec.group.clone();
        if let Some(group) = &group {
            self.declare(GroupSpec::new(group.clone()), Origin::Implied);
        }
        let regrouped = self.wards.get(id).is_some_and(|ward| ward.group() != group.as_ref());
        if known && !regrouped {
            if let Some(ward) = self.ward_mut(id) {
                (ward.shared_spec, ward.slot) = (shared_spec, slot);
            }
            return self.wards.place(id).unwrap_or(NO_PLACE);
        }
        self.drop_from_plans(id);
        let old = self.wards.place(id).and_then(|place| Some((place, self.wards.at(place)?.group()?)));
        if let Some((place, old)) = old
            && let Some(old) = self.groups.get_mut(old)
        {
            old.members.retain(|member| *member != place);
        }
        if known {
            if let Some(ward) = self.ward_mut(id) {
                (ward.shared_spec, ward.slot) = (shared_spec, slot);
            }
            self.release(id);
        } else {
            let rests = self.wards.get(id).map(|ward| ward.intent);
            self.cancel_pending(id);
            let mut ward = Ward::new(id.clone(), shared_spec);
            ward.slot = slot;
            // An operator's stop and a quarantine stay in force across boots.
            if let Some(intent @ (Intent::Down | Intent::Quarantined)) = rests {
                ward.intent = intent;
            } else if report.held && report.phase != Phase::Quarantined {
                ward.intent = Intent::Down;
            }
            self.wards.insert(ward);
            self.recall_ward(id, report);
        }
        let place = self.wards.place(id).unwrap_or(NO_PLACE);
        if let Some(group) = group.and_then(|group| self.groups.get_mut(&group)) {
            group.members.push(place);
        }
        self.ward_mut(id);
        place
    }

    fn adopt_live(&mut self, id: &WardId, report: &WardReport) {
        let active_now = self.active_now();
        let Some(ward) = self.wards.get(id) else { return };
        if !ward.live || ward.incarnation != report.incarnation {
            self.accept_incarnation(id, report.incarnation, None);
        }
        let Some(ward) = self.ward_mut(id) else { return };
        // Reports say only how much has begun and ended since the last one.
        if ward.work.is_some() || report.in_progress > 0 {
            let work = ward.work.get_or_insert_default();
            (work.in_progress, work.oldest) = (report.in_progress, None);
        }
        let stopping = report.phase == Phase::Stopping;
        // A stop that was part of a group's plan no longer applies. One that an operator asked for, or that
        // followed from the ward's own failure, does.
        let mut order = ward.order.take().filter(|order| stopping || order.then != AfterStop::Plan);
        if stopping && order.is_none() && !report.held && ward.spec().restart != Restart::Temporary {
            // Another steward began to restart it, so it must be started again.
            let cause = Cause::because("its restart was in progress");
            let grace = ward.spec().grace;
            order = Some(Box::new(StopOrder { then: AfterStop::Restart, grace, cause, sent: None }));
        }
        let sent = stopping.then_some(active_now);
        ward.order = order.map(|order| Box::new(StopOrder { sent, ..*order }));
        let phase = if ward.order.is_some() { Phase::Stopping } else { report.phase };
        ward.enter(phase, active_now);
        if phase == Phase::Running {
            ward.verdict = Verdict::Healthy;
        }
        let ends = phase == Phase::Stopping && ward.order.is_none();
        if !report.held && !stopping {
            self.adopt_try(id);
        }
        self.wards.mark_alive(id, active_now);
        if !ends {
            self.enforce(id);
        }
        if report.held {
            // An operator started it, but the node never learned of that.
            self.release_hold(id);
        }
    }

    fn adopt_down(&mut self, id: &WardId, report: &WardReport, known: bool, missed: &mut Missed) {
        let Some(ward) = self.ward_mut(id) else { return };
        let same = known && ward.incarnation == report.incarnation;
        let (was_live, was_starting) =
            (known && ward.live, same && ward.phase == Phase::Starting && !ward.live);
        let order = ward.order.take();
        (ward.incarnation, ward.live) = (report.incarnation, false);
        if !same || was_live {
            ward.is_done = report.incarnation > 0 && !report.failed && !report.held && order.is_none();
        }
        ward.clear_work();
        let wanted = ward.pending.as_ref().is_some_and(|pending| pending.free);
        if report.phase == Phase::Quarantined && ward.intent == Intent::Up && !wanted {
            ward.intent = Intent::Quarantined;
            let group = ward.group().cloned();
            // Another steward gave up on the group before this one took over.
            if let Some(group) = group.and_then(|group| self.groups.get_mut(&group)) {
                group.gave_up = true;
            }
        }
        let Some(ward) = self.ward_mut(id) else { return };
        if ward.intent != Intent::Up {
            return self.settle_down(id);
        }
        let (waits, restart) = (ward.pending.is_some() && ward.phase == Phase::Backoff, ward.spec().restart);
        let planned = matches!(report.phase, Phase::Backoff) || was_starting || waits;
        // The code below expects a ward that is down.
        ward.phase = Phase::Stopped;
        if let Some(order) = order.filter(|_| known) {
            missed.push((id.clone(), Some(order.then), order.cause));
        } else if waits {
            ward.phase = Phase::Backoff;
        } else if report.failed && !planned && report.incarnation > 0 && restart == Restart::Transient {
            missed.push((id.clone(), None, Cause::because("it failed while no steward was connected")));
        } else if !planned && report.incarnation > 0 && restart != Restart::Permanent {
            ward.intent = Intent::Resting;
            self.settle_down(id);
        } else if was_live && !planned {
            missed.push((id.clone(), None, Cause::because("it ended while its node was disconnected")));
        } else {
            let cause = Cause::because("its node connected");
            match self.will_start(id) {
                true => self.wait(id, Pending { due: None, cause, free: false, ticket: None }),
                false if self.first_awaited(id, self.now).is_some() => {
                    self.wait(id, Pending { due: Some(self.now), cause, free: true, ticket: None });
                }
                false => self.start(id, cause, false),
            }
        }
    }
}

fn shared_spec_of(node: &NodeName, report: &WardReport) -> Arc<WardSpec> {
    // All wards of a node get the same name here, so that equal specs can be shared.
    Arc::new(WardSpec { name: node.clone(), ..report.spec.clone() })
}
