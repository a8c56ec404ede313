//! Nodes: sessions, reports, and what it means when they fall silent. "Active" means active time: see
//! `steward.rs`.

use std::{collections::BTreeSet, mem, time::Duration};

use crate::{
    state::{Node, seconds},
    steward::Steward,
    timing::nanos,
    types::{Beats, Cause, Departure, NodeName, Phase, Time, Verdict, WardId, What, WorkBeat},
};

impl Steward {
    /// Gives a node that is about to leave this much more time to come back, because its wards finish their work first.
    /// Call it before the step in which it leaves.
    pub fn expect_stop(&mut self, node: &str, within: Duration) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.stops_within = within;
        }
    }

    pub(crate) fn detach(&mut self, name: &NodeName, departure: Departure) {
        let active_now = self.active_now();
        let goodbye = departure != Departure::Lost;
        let Some(node) = self.node_mut(name).filter(|node| node.attached || goodbye) else { return };
        let was_attached = mem::take(&mut node.attached);
        (node.left, node.for_good) = (goodbye.then_some(active_now), departure == Departure::Left);
        if !was_attached {
            node.heard_active = active_now;
        }
        if node.is_gone() {
            // It may have looked like a failure until now.
            node.verdict = Verdict::Healthy;
            node.exited = false;
            if let Some(launch) = &mut node.launch {
                launch.heard();
            }
        }
        self.touch_wards_of(name);
        if was_attached {
            self.note(Some(name), None, What::NodeLeft { goodbye }, Cause::default());
        }
    }

    /// Adds a node that the previous steward knew. It is expected to connect, unless it had left for good.
    pub(crate) fn remember_node(&mut self, name: &NodeName, left: Option<Time>) {
        let active_now = self.active_now();
        let node = self.node_entry(name);
        if node.heard.is_none() {
            (node.remembered, node.heard_active) = (true, active_now);
            let may_stay_away = node.launch.as_ref().is_none_or(|launch| launch.is_external);
            let left = left.filter(|_| may_stay_away).map(|left| left.min(active_now));
            (node.left, node.for_good) = (left, left.is_some());
            self.touched_nodes.insert(name.clone());
        }
    }

    /// Returns a node, and adds it if it is new.
    pub(crate) fn node_entry(&mut self, name: &NodeName) -> &mut Node {
        let rank = self.next_rank;
        self.next_rank += 1;
        let memory = &mut self.memory;
        self.nodes.entry(name.clone()).or_insert_with(|| {
            let escalated = memory.escalated.remove(name);
            Node { rank, escalated, ..Node::default() }
        })
    }

    /// Handles a report. The cost depends on what has changed: for a ward that only pulses, it is one store.
    pub(crate) fn report(&mut self, name: &NodeName, runtime_lag: Duration, beats: &Beats) {
        let (active_now, config) = (self.active_now(), self.config);
        let known = self.node_mut(name).filter(|node| node.attached && !node.exited);
        let Some(node) = known else {
            let cause = Cause::because("a report without a session");
            return self.note(Some(name), None, What::StaleDropped, cause);
        };
        node.detector.arrived(active_now, &config);
        // A late report may have waited in the network, with newer pulses behind it.
        let gap = active_now.saturating_sub(mem::replace(&mut node.reported, active_now));
        let delay = gap.saturating_sub(config.pulse_interval.saturating_mul(2));
        node.lagging = runtime_lag > config.runtime_stall / 2;
        self.heard(name);
        let Some(node) = self.nodes.get_mut(name) else { return };
        let before = mem::replace(&mut node.lag, runtime_lag);
        // If the lag is smaller than before, the runtime has run in between.
        let again = if runtime_lag < before { Duration::ZERO } else { before };
        let not_credited = delay.saturating_sub(mem::take(&mut node.slept));
        self.extend_pulses(name, runtime_lag.saturating_sub(again).max(not_credited));
        let Some(node) = self.nodes.get_mut(name) else { return };
        let (order, busy) = (mem::take(&mut node.order), mem::take(&mut node.busy));
        let awaiting_report = mem::take(&mut node.awaiting_report);
        let pulsed = nanos(active_now);
        for run in beats.pulsed.runs() {
            let end = (run.end as usize).min(order.len());
            for place in order.get(run.start as usize..end).unwrap_or_default() {
                self.wards.set_pulsed(*place, pulsed);
            }
        }
        let busy = self.work(&order, busy, &beats.worked, active_now);
        awaiting_report.into_iter().for_each(|place| self.touch(place));
        if let Some(node) = self.nodes.get_mut(name) {
            (node.order, node.busy) = (order, busy);
        }
        let (verdict, reason) = if runtime_lag > config.runtime_stall {
            let allowed = seconds(config.runtime_stall);
            let lag = seconds(runtime_lag);
            (Verdict::RuntimeStalled, format!("its async runtime has not run for {lag}, allowed {allowed}"))
        } else {
            (Verdict::Healthy, "its async runtime runs again".into())
        };
        self.judge_node(name, verdict, Cause::because(reason));
    }

    /// Moves the pulses of a node's wards forward by a time in which the node or its runtime did not run,
    /// because no ward could pulse then. Work gets no such credit: if the node runs, its work may be what
    /// blocks the runtime.
    pub(crate) fn extend_pulses(&mut self, name: &NodeName, time: Duration) {
        let (active_now, time) = (nanos(self.active_now()), nanos(time));
        let Some(node) = self.nodes.get(name).filter(|_| time > 0) else { return };
        for place in &node.order {
            let pulsed = nanos(self.wards.pulsed(*place));
            self.wards.set_pulsed(*place, pulsed.saturating_add(time).min(active_now));
        }
    }

    /// Applies what a report says about work. Wards that are not listed have none in progress. `before` are
    /// the wards that were busy before. Returns those that are busy now.
    fn work(&mut self, order: &[u32], before: Vec<u32>, worked: &[WorkBeat], active_now: Time) -> Vec<u32> {
        let mut busy = Vec::with_capacity(worked.len());
        for beat in worked {
            let Some(&place) = order.get(beat.slot as usize) else { continue };
            let Some(ward) = self.wards.at_mut(place).filter(|ward| ward.live) else { continue };
            // No work can be older than its incarnation. Longer times belong to the previous one.
            let most = ward.began().map_or(Duration::MAX, |began| active_now.saturating_sub(began));
            let work = ward.work.get_or_insert_default();
            work.ended = work.ended.saturating_add(u64::from(beat.ended));
            work.in_progress =
                work.in_progress.saturating_add(u64::from(beat.begun)).saturating_sub(u64::from(beat.ended));
            match beat.oldest {
                None => (work.oldest, work.in_progress) = (None, 0),
                Some(age) => {
                    work.oldest = Some((age.min(most), active_now));
                    work.in_progress = work.in_progress.max(1);
                    if !mem::replace(&mut work.listed, true) {
                        busy.push(place);
                    }
                }
            }
            if beat.begun > 0 || beat.ended > 0 {
                self.wards.set_pulsed(place, nanos(active_now));
            }
            self.touch(place);
        }
        for place in before {
            let Some(ward) = self.wards.at_mut(place) else { continue };
            if ward.work.as_ref().is_none_or(|work| !work.listed) {
                ward.clear_work();
                self.touch(place);
            }
        }
        for place in &busy {
            if let Some(work) = self.wards.at_mut(*place).and_then(|ward| ward.work.as_mut()) {
                work.listed = false;
            }
        }
        busy
    }

    /// Records that something arrived from the node.
    pub(crate) fn heard(&mut self, name: &NodeName) {
        let (now, active_now) = (self.now, self.active_now());
        let Some(node) = self.node_mut(name).filter(|node| node.attached && !node.exited) else { return };
        (node.heard, node.heard_active) = (Some(now), active_now);
        if let Some(launch) = &mut node.launch {
            launch.heard();
        }
        let was_unreachable = node.verdict == Verdict::Unreachable;
        if mem::replace(&mut node.suspected, node.lagging) != node.lagging {
            self.suspicions += 1;
        }
        if was_unreachable {
            self.judge_node(name, Verdict::Healthy, Cause::because("heard again"));
            // The groups of some wards may have given up while the node was unreachable.
            for id in self.wards_of(name).into_iter().filter(|id| self.is_up(id)).collect::<Vec<_>>() {
                self.enforce(&id);
            }
        }
        if self.patience_doubled && !self.most_are_silent(active_now) {
            self.patience_doubled = false;
        }
    }

    /// Changes the verdict on a node. Does nothing if it is the same.
    pub(crate) fn judge_node(&mut self, name: &NodeName, verdict: Verdict, cause: Cause) {
        let Some(node) = self.node_mut(name).filter(|node| node.verdict != verdict) else { return };
        node.verdict = verdict;
        self.touch_wards_of(name);
        self.note(Some(name), None, What::NodeVerdict(verdict), cause);
    }

    /// Recomputes the alarms of a node's wards, because the node can be reached again or no longer.
    pub(crate) fn touch_wards_of(&mut self, name: &NodeName) {
        for id in self.wards_of(name) {
            self.ward_mut(&id);
        }
    }

    /// The wards of a node in start order.
    fn wards_of(&self, name: &NodeName) -> Vec<WardId> {
        let order = self.nodes.get(name).map_or_default(|node| node.order.as_slice());
        self.wards.ids(order).cloned().collect()
    }

    pub(crate) fn wake_node(&mut self, name: &NodeName) {
        let active_now = self.active_now();
        self.suspect(name, active_now);
        let Some(node) = self.nodes.get(name) else { return };
        if self.forgotten_at(node).is_some_and(|at| active_now >= at) {
            return self.forget(name);
        }
        if node.back_by().is_some_and(|by| active_now >= by) && node.verdict != Verdict::Unreachable {
            let cause = Cause::because("it left to restart and has not come back");
            self.judge_node(name, Verdict::Unreachable, cause);
        } else if node.is_awaited() && active_now >= self.awaited_until(node) {
            let reason = format!("it has not connected for {}", seconds(self.config.relaunch_after));
            self.judge_node(name, Verdict::Unreachable, Cause::because(reason));
        } else if node.is_expected() && active_now >= self.silence_ends(name, node) {
            self.judge_silence(name, active_now);
        }
        self.wake_launch(name, active_now);
        self.wake_escalation(name);
    }

    /// Marks the node as suspected if it has been silent for longer than usual.
    fn suspect(&mut self, name: &NodeName, active_now: Time) {
        let is_late =
            |node: &Node| node.is_expected() && !node.suspected && active_now >= self.suspicion_begins(node);
        if self.nodes.get(name).is_some_and(is_late)
            && let Some(node) = self.nodes.get_mut(name)
        {
            node.suspected = true;
            self.suspicions += 1;
        }
    }

    fn judge_silence(&mut self, name: &NodeName, active_now: Time) {
        if !self.patience_doubled && self.most_are_silent(active_now) {
            self.patience_doubled = true;
            let what = What::DoubtsItself { patience: self.config.silence_floor };
            self.note(None, None, what, Cause::because("most nodes stopped answering at the same time"));
            self.touched_nodes.extend(self.nodes.keys().cloned());
            return;
        }
        let silence =
            self.nodes.get(name).map_or(Duration::ZERO, |n| active_now.saturating_sub(n.heard_active));
        let reason = format!("nothing heard for {}", seconds(silence));
        self.judge_node(name, Verdict::Unreachable, Cause::because(reason));
    }

    /// Names the node that runs in the same process as the steward, if there is one. That cannot be cut off, frozen or
    /// killed alone, so a short silence only means that it is busy. It counts as unreachable after
    /// [`relaunch_after`](crate::Config::relaunch_after).
    #[must_use]
    pub fn with_own_node(mut self, name: Option<NodeName>) -> Self {
        self.own_node = name;
        self
    }

    /// When (active) the silence of a node makes it suspected.
    fn suspicion_begins(&self, node: &Node) -> Time {
        let patience = node.detector.patience(&self.config, self.deviations);
        let suspicion = node.detector.suspicion(&self.config, self.suspicion_deviations, patience);
        node.heard_active.saturating_add(suspicion)
    }

    /// When (active) the silence of a node makes it unreachable.
    fn silence_ends(&self, name: &NodeName, node: &Node) -> Time {
        let mut patience = node.detector.patience(&self.config, self.deviations);
        if self.own_node.as_ref() == Some(name) {
            patience = patience.max(self.config.relaunch_after);
        }
        node.heard_active.saturating_add(patience.saturating_mul(1 + u32::from(self.patience_doubled)))
    }

    /// Whether most nodes have missed two reports and fell silent at about the same time. Only with three
    /// nodes or more.
    fn most_are_silent(&self, active_now: Time) -> bool {
        let silent_since = active_now.saturating_sub(self.config.pulse_interval.saturating_mul(2));
        let expected = || self.nodes.values().filter(|node| node.is_expected());
        let all = expected().count();
        let silent = || expected().filter(|node| node.heard_active <= silent_since);
        let latest = silent().map(|node| node.heard_active).max().unwrap_or_default();
        let together = silent()
            .filter(|node| latest.saturating_sub(node.heard_active) <= self.config.silence_floor)
            .count();
        all >= 3 && together * 2 > all
    }

    pub(crate) fn node_wake(&self, name: &NodeName) -> Option<Time> {
        self.session_wake(name).into_iter().chain(self.escalation_wake(name)).min()
    }

    fn session_wake(&self, name: &NodeName) -> Option<Time> {
        let node = self.nodes.get(name)?;
        let launch = self.launch_wake(node);
        let forgotten = self.forgotten_at(node).map(|at| self.to_real(at));
        if node.verdict == Verdict::Unreachable {
            return launch.or(forgotten);
        }
        let silence = match node.left {
            Some(_) => node.back_by().map(|by| self.to_real(by)).or(forgotten),
            None if node.is_awaited() => Some(self.to_real(self.awaited_until(node))),
            None if !node.is_expected() => None,
            None if node.suspected => Some(self.to_real(self.silence_ends(name, node))),
            None => Some(self.to_real(self.suspicion_begins(node))),
        };
        silence.into_iter().chain(launch).min()
    }

    /// When (active) a node is removed. Only nodes that left for good and have no launcher are.
    fn forgotten_at(&self, node: &Node) -> Option<Time> {
        let left = node.left.filter(|_| node.for_good && node.launch.is_none());
        left.map(|left| left.saturating_add(self.config.forget_left_after))
    }

    pub(crate) fn forget(&mut self, name: &NodeName) {
        let wards = self.wards_of(name);
        self.nodes.remove(name);
        for id in &wards {
            self.remove_ward(id);
        }
        self.declares(name, &BTreeSet::new());
        self.prune_groups();
    }

    /// Removes a ward and all references to it.
    pub(crate) fn remove_ward(&mut self, id: &WardId) {
        self.cancel_pending(id);
        self.drop_from_plans(id);
        self.ward_mut(id);
        self.rules.remove(id);
        // The place may be used for another ward, so no list may keep it.
        let Some(place) = self.wards.place(id) else { return };
        if let Some(node) = self.nodes.get_mut(&id.node) {
            node.busy.retain(|other| *other != place);
            node.awaiting_report.retain(|other| *other != place);
        }
        let Some(ward) = self.wards.remove(id) else { return };
        if let Some(group) = ward.group().and_then(|group| self.groups.get_mut(group)) {
            group.members.retain(|member| *member != place);
        }
    }

    /// Until when (active) the reports of a node cover the state of its wards: until the next one is due.
    /// Later times cannot be judged, because the node may have been frozen while the steward's clock went on.
    pub(crate) fn reports_cover_until(&self, node: &Node) -> Time {
        node.reported.saturating_add(self.config.pulse_interval)
    }

    /// Whether a ward is starting or running, as far as is known.
    pub(crate) fn is_up(&self, id: &WardId) -> bool {
        self.wards.get(id).is_some_and(|ward| matches!(ward.phase, Phase::Starting | Phase::Running))
    }
}
