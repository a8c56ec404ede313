//! The life of a ward: starts, stops, exits, stalls, and what operators ask for.

use std::{sync::Arc, time::Duration};

use crate::{
    state::{AfterStop, Intent, Member, Node, Pending, StopOrder, TimeLimit, Ward},
    steward::Steward,
    types::{Action, Asked, Cause, ExitKind, Phase, Restart, Time, Verdict, WardId, What},
};

/// A command is sent again if it has had no effect for this long. For a stop, this begins after its grace.
/// Commands name an incarnation, so a repeated one does nothing if the first has arrived.
pub const REPEAT_AFTER: Duration = Duration::from_secs(10);

impl Steward {
    /// Tells a node to start a ward. `restart`: whether it counts as a restart by the steward.
    pub(crate) fn start(&mut self, id: &WardId, cause: Cause, restart: bool) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        ward.intent = Intent::Up;
        ward.restarts += u64::from(restart);
        ward.cause = Some(Box::new(cause.clone()));
        ward.order = None;
        ward.enter(Phase::Starting, active_now);
        self.note(None, Some(id), What::WardStarting, cause.clone());
        self.send_start(id, cause);
    }

    fn send_start(&mut self, id: &WardId, cause: Cause) {
        let Some(ward) = self.wards.get(id) else { return };
        let after_incarnation = ward.incarnation;
        self.out.push(Action::Start { ward: id.clone(), after_incarnation, cause });
    }

    /// Stops a ward. `grace` can only shorten that of its spec.
    pub(crate) fn order_stop(&mut self, id: &WardId, then: AfterStop, grace: Option<Duration>, cause: Cause) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        let grace = grace.unwrap_or(ward.spec().grace).min(ward.spec().grace);
        ward.order = Some(Box::new(StopOrder { then, grace, cause, sent: None }));
        ward.enter(Phase::Stopping, active_now);
        self.send_stop(id);
    }

    /// Sends the stop command for a ward, if its incarnation is known and its node is connected.
    pub(crate) fn send_stop(&mut self, id: &WardId) {
        let active_now = self.active_now();
        if !self.nodes.get(&id.node).is_some_and(|node| node.attached) {
            return;
        }
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.live) else { return };
        let (incarnation, is_temporary) = (ward.incarnation, ward.spec().restart == Restart::Temporary);
        let Some(order) = ward.order.as_mut().filter(|order| order.sent.is_none()) else { return };
        order.sent = Some(active_now);
        let (grace, cause) = (order.grace, order.cause.clone());
        let stalled = order.then == AfterStop::Fail;
        let replaced = order.then == AfterStop::Restart || stalled && !is_temporary;
        self.out.push(Action::Stop { ward: id.clone(), incarnation, grace, replaced, stalled, cause });
    }

    /// Whether a message is about the current incarnation or a newer one. A newer one is accepted as the
    /// current one.
    fn is_fresh(&mut self, id: &WardId, incarnation: u64) -> bool {
        let active_now = self.active_now();
        self.heard(&id.node);
        let known = self.wards.get(id).map(|ward| (ward.incarnation, ward.live));
        match known {
            Some((known, true)) if incarnation == known => true,
            Some((known, _)) if incarnation > known => {
                self.accept_incarnation(id, incarnation, Some(active_now));
                if let Some(ward) = self.ward_mut(id).filter(|ward| ward.order.is_none()) {
                    ward.enter(Phase::Starting, active_now);
                }
                true
            }
            _ => {
                let cause = Cause::because(format!("a message about incarnation {incarnation}"));
                self.note(None, Some(id), What::StaleDropped, cause);
                false
            }
        }
    }

    /// Records a new incarnation. Decisions about the previous one no longer apply.
    pub(crate) fn accept_incarnation(&mut self, id: &WardId, incarnation: u64, began: Option<Time>) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        ward.begin(incarnation, began);
        ward.work = None;
        let order = ward.order.take_if(|order| order.sent.is_none() || order.then == AfterStop::Settle);
        ward.order = order.map(|order| Box::new(StopOrder { sent: None, ..*order }));
        self.wards.mark_alive(id, active_now);
    }

    /// Stops a ward that is running though it should be down. If it was down only because it had ended, it
    /// may run.
    pub(crate) fn enforce(&mut self, id: &WardId) {
        let Some(ward) = self.ward_mut(id) else { return };
        match ward.intent {
            Intent::Resting if ward.order.is_none() => ward.intent = Intent::Up,
            Intent::Down | Intent::Ended | Intent::Quarantined if ward.order.is_none() => {
                self.order_stop(id, AfterStop::Settle, None, Cause::because("it should be stopped"));
            }
            _ => self.send_stop(id),
        }
    }

    pub(crate) fn starting(&mut self, id: &WardId, incarnation: u64) {
        if self.is_fresh(id, incarnation) {
            self.enforce_unless_ending(id);
        }
    }

    pub(crate) fn start_extended(&mut self, id: &WardId, incarnation: u64, by: Duration) {
        let active_now = self.active_now();
        if self.is_fresh(id, incarnation)
            && let Some(ward) = self.ward_mut(id).filter(|ward| ward.phase == Phase::Starting)
        {
            ward.extend_start(active_now, by);
        }
    }

    pub(crate) fn running(&mut self, id: &WardId, incarnation: u64) {
        if !self.is_fresh(id, incarnation) {
            return;
        }
        let active_now = self.active_now();
        self.enforce_unless_ending(id);
        let Some(ward) = self.ward_mut(id).filter(|ward| ward.phase == Phase::Starting) else { return };
        ward.verdict = Verdict::Healthy;
        ward.enter(Phase::Running, active_now);
        let cause = ward.cause.take().map_or_default(|cause| *cause);
        self.wards.mark_alive(id, active_now);
        self.note(None, Some(id), What::WardRunning, cause);
    }

    /// Like [`Self::enforce`], but leaves wards of a group that is ending to the group's plan.
    fn enforce_unless_ending(&mut self, id: &WardId) {
        if self.is_ending(id) {
            self.send_stop(id);
        } else {
            self.enforce(id);
        }
    }

    pub(crate) fn exited(&mut self, id: &WardId, incarnation: u64, kind: ExitKind, cause: Cause) {
        if !self.is_fresh(id, incarnation) {
            return;
        }
        let Some(ward) = self.ward_mut(id) else { return };
        ward.live = false;
        ward.clear_work();
        let order = ward.order.take();
        ward.is_done = order.is_none() && kind == ExitKind::Done;
        self.note(None, Some(id), What::WardExited(kind), cause.clone());
        match order {
            Some(order) => {
                let StopOrder { then, cause: Cause { reason, error_id, traceparent }, .. } = *order;
                let error_id = cause.error_id.or(error_id);
                let traceparent = traceparent.or(cause.traceparent);
                self.stop_finished(id, then, Cause { reason, error_id, traceparent });
            }
            None => {
                if kind.is_failure() {
                    if let Some(ward) = self.ward_mut(id) {
                        ward.set_last_error(cause.error_id.as_ref());
                    }
                    self.judge_ward(id, Verdict::Crashed, cause.clone());
                }
                let permanent = self.wards.get(id).is_some_and(|w| w.spec().restart == Restart::Permanent);
                let cause = match cause.reason.as_str() {
                    "" if kind == ExitKind::Done && permanent => {
                        Cause { reason: "it ended without an error, though it is permanent".into(), ..cause }
                    }
                    _ => cause,
                };
                self.ended(id, kind.is_failure(), cause);
            }
        }
    }

    /// Handles the exit of a ward that was asked to stop.
    pub(crate) fn stop_finished(&mut self, id: &WardId, then: AfterStop, cause: Cause) {
        let now = self.now;
        let Some(ward) = self.ward_mut(id) else { return };
        (ward.live, ward.order) = (false, None);
        let up = ward.intent == Intent::Up;
        match then {
            AfterStop::Fail => {
                ward.set_last_error(cause.error_id.as_ref());
                self.ended(id, true, cause);
            }
            AfterStop::Restart if up => {
                self.wait(id, Pending { due: Some(now), cause, free: true, ticket: None })
            }
            AfterStop::Plan if up => {
                let due = (!self.will_start(id)).then_some(now);
                self.wait(id, Pending { due, cause, free: false, ticket: None });
            }
            _ => self.settle_down(id),
        }
    }

    /// Handles a ward that ended on its own, or was stopped because it had stalled.
    fn ended(&mut self, id: &WardId, failure: bool, cause: Cause) {
        let active_now = self.active_now();
        let Some(ward) = self.ward_mut(id) else { return };
        let again = match ward.spec().restart {
            Restart::Permanent => true,
            Restart::Transient => failure,
            Restart::Temporary => false,
        };
        if ward.intent != Intent::Up {
            return self.settle_down(id);
        }
        if again {
            let ready_since = if ward.phase == Phase::Running { ward.since() } else { active_now };
            ward.failures_mut().ran_for = active_now.saturating_sub(ready_since);
        }
        ward.phase = Phase::Stopped;
        match self.is_end_expected(id, &cause) {
            true => {}
            false if again => self.failed(id, cause),
            false => {
                self.rest(id);
                if let Some(group) = self.wards.get(id).and_then(|ward| ward.group().cloned()) {
                    self.significant_ended(&group, &Member::Ward(id.clone()), id, cause);
                }
            }
        }
    }

    pub(crate) fn rest(&mut self, id: &WardId) {
        if let Some(ward) = self.ward_mut(id) {
            ward.intent = Intent::Resting;
        }
        self.settle_down(id);
    }

    /// Enters the phase that the intent of a ward calls for, once it is down.
    pub(crate) fn settle_down(&mut self, id: &WardId) {
        let active_now = self.active_now();
        self.cancel_pending(id);
        let Some(ward) = self.ward_mut(id) else { return };
        let (intent, group) = (ward.intent, ward.group().cloned());
        let gave_up = |group| self.groups.get(&group).is_some_and(|group| group.gave_up);
        let lost = intent == Intent::Ended && group.is_some_and(gave_up);
        let quarantined = intent == Intent::Quarantined || lost;
        let Some(ward) = self.ward_mut(id) else { return };
        ward.enter(if quarantined { Phase::Quarantined } else { Phase::Stopped }, active_now);
        self.hold(id);
    }

    /// Tells the node to keep a ward down, if an operator stopped it or the steward has given up on it.
    pub(crate) fn hold(&mut self, id: &WardId) {
        let attached = self.nodes.get(&id.node).is_some_and(|node| node.attached);
        let Some(ward) = self.wards.get(id).filter(|_| attached) else { return };
        // A group that is still ending, or waiting for its node to restart, may yet be restarted.
        let for_good = match ward.intent {
            Intent::Down | Intent::Quarantined => true,
            Intent::Ended => !self.is_ending(id) && self.escalating(id).is_none(),
            Intent::Up | Intent::Resting => false,
        };
        if for_good {
            let quarantined = ward.intent == Intent::Quarantined || ward.phase == Phase::Quarantined;
            let incarnation = ward.incarnation;
            self.out.push(Action::Hold { ward: id.clone(), incarnation, quarantined });
        }
    }

    pub(crate) fn cancel_pending(&mut self, id: &WardId) {
        self.waits.remove(id);
        let pending = self.wards.get_mut(id).and_then(|ward| ward.pending.take());
        if let Some(ticket) = pending.and_then(|pending| pending.ticket) {
            self.queue.remove(&ticket);
        }
    }

    pub(crate) fn asked_group_start(&mut self, name: &Arc<str>, cause: &Cause) {
        let rests = |id: &WardId| {
            let ward = self.wards.get(id)?;
            let by_name = ward.intent == Intent::Resting && ward.spec().manual_start;
            // Wards on disconnected nodes are started when their node is back.
            (!by_name && !self.is_up(id)).then_some(ward.is_down() && self.ready(&id.node))
        };
        let rests: Vec<_> =
            self.wards_in(name).into_iter().filter_map(|id| Some((rests(&id)?, id))).collect();
        for (planned, id) in &rests {
            self.note(None, Some(id), What::Asked(Asked::Start), cause.clone());
            match planned {
                true => self.lift(id),
                false => self.bring_up(id, cause.clone()),
            }
        }
        let planned = rests.into_iter().filter(|(planned, _)| *planned).map(|(_, id)| (id, true)).collect();
        for id in self.plan_restart(name, &[], &planned, self.now, cause.clone()) {
            if let Some(pending) = self.ward_mut(&id).and_then(|ward| ward.pending.as_mut()) {
                pending.free = true;
            }
        }
    }

    /// Does what an operator asks for.
    pub(crate) fn asked(&mut self, id: &WardId, asked: Asked, cause: Cause) {
        if !self.wards.contains(id) {
            return;
        }
        self.note(None, Some(id), What::Asked(asked), cause.clone());
        if asked != Asked::Stop {
            self.end_trial(id);
        }
        match asked {
            Asked::Stop => self.bring_down(id, cause),
            Asked::Restart if self.is_up(id) => {
                self.lift(id);
                self.order_stop(id, AfterStop::Restart, None, cause);
            }
            Asked::Start | Asked::Restart => self.bring_up(id, cause),
        }
    }

    fn bring_down(&mut self, id: &WardId, cause: Cause) {
        let Some(ward) = self.ward_mut(id) else { return };
        ward.intent = Intent::Down;
        let (down, ordered) = (ward.is_down(), ward.order.is_some());
        self.drop_from_plans(id);
        self.hold(id);
        match (down, ordered) {
            (true, _) => self.settle_down(id),
            (false, true) => self.change_order(id, AfterStop::Settle, cause),
            (false, false) => self.order_stop(id, AfterStop::Settle, None, cause),
        }
    }

    /// Starts a ward for an operator: at once, even from quarantine, and without using the restart budget.
    fn bring_up(&mut self, id: &WardId, cause: Cause) {
        let now = self.now;
        self.lift(id);
        let Some(ward) = self.wards.get(id) else { return };
        if ward.is_down() {
            self.wait(id, Pending { due: Some(now), cause, free: true, ticket: None });
        } else if ward.phase == Phase::Stopping {
            self.change_order(id, AfterStop::Restart, cause);
        }
    }

    pub(crate) fn lift(&mut self, id: &WardId) {
        self.cancel_escalation(id);
        let lost = |ward: &Ward| ward.intent == Intent::Quarantined || ward.phase == Phase::Quarantined;
        let lost = self.wards.get(id).is_some_and(lost);
        if lost {
            self.reset_restarts(id);
        }
        if let Some(ward) = self.ward_mut(id) {
            ward.intent = Intent::Up;
        }
        if lost {
            self.release_hold(id);
        }
    }

    /// Tells the node that a ward need not stay down after its end, if it is going to keep running.
    pub(crate) fn release_hold(&mut self, id: &WardId) {
        let attached = self.nodes.get(&id.node).is_some_and(|node| node.attached);
        let lives_on =
            |ward: &&Ward| attached && ward.live && ward.intent == Intent::Up && ward.order.is_none();
        if let Some(ward) = self.wards.get(id).filter(lives_on) {
            self.out.push(Action::Release { ward: id.clone(), incarnation: ward.incarnation });
        }
    }

    /// Changes what happens after a stop that is in progress.
    fn change_order(&mut self, id: &WardId, then: AfterStop, cause: Cause) {
        let active_now = self.active_now();
        let Some(ward) = self.ward_mut(id) else { return };
        let sent = ward.order.as_ref().map_or(Some(active_now), |order| order.sent);
        ward.order = Some(Box::new(StopOrder { then, grace: ward.spec().grace, cause, sent }));
    }

    /// Does what is due for a ward.
    pub(crate) fn wake_ward(&mut self, id: &WardId) {
        let (now, active_now) = (self.now, self.active_now());
        if self.ward_wake(id).is_none_or(|at| at > now) {
            return;
        }
        let Some(ward) = self.ward_mut(id) else { return };
        match ward.phase {
            Phase::Backoff => self.claim(id),
            Phase::Stopping if !ward.live => {
                // The ward was stopped before it had started, and it never did.
                let Some(order) = ward.order.take() else { return };
                self.stop_finished(id, order.then, order.cause);
            }
            Phase::Stopping => {
                if let Some(order) = &mut ward.order {
                    order.sent = None;
                }
                self.send_stop(id);
            }
            Phase::Starting if !ward.live => {
                ward.enter(Phase::Starting, active_now);
                let cause = ward.cause.as_deref().cloned().unwrap_or_default();
                self.send_start(id, cause);
            }
            _ => self.stalled(id),
        }
    }

    /// When [`Self::wake_ward`] has something to do for a ward.
    fn ward_wake(&self, id: &WardId) -> Option<Time> {
        let place = self.wards.place(id)?;
        let (ward, node) = (self.wards.at(place)?, self.nodes.get(&id.node)?);
        self.wake_of(place, ward, node).filter(|_| !self.awaits_report(place, ward, node))
    }

    /// When a ward must be woken, if the node's reports cover that time.
    pub(crate) fn wake_of(&self, place: u32, ward: &Ward, node: &Node) -> Option<Time> {
        if !node.is_ready() {
            return None;
        }
        match ward.phase {
            Phase::Backoff => {
                let due = || ward.pending.as_ref().filter(|p| p.ticket.is_none()).and_then(|p| p.due);
                self.wait_wake(&ward.id).unwrap_or_else(due)
            }
            Phase::Starting | Phase::Stopping if !ward.live => {
                Some(self.to_real(ward.since().saturating_add(REPEAT_AFTER)))
            }
            Phase::Stopping => {
                let order = ward.order.as_ref()?;
                let sent = order.sent.unwrap_or_else(|| self.active_now());
                Some(self.to_real(sent.saturating_add(order.grace).saturating_add(REPEAT_AFTER)))
            }
            Phase::Starting | Phase::Running => {
                self.time_limit(place, ward, node).map(|limit| self.to_real(limit.ends()))
            }
            Phase::Stopped | Phase::Quarantined => None,
        }
    }

    /// Whether the ward is overdue at a time that no report covers yet. The next report may show that it is
    /// not.
    pub(crate) fn awaits_report(&self, place: u32, ward: &Ward, node: &Node) -> bool {
        let judged = ward.phase == Phase::Running || ward.phase == Phase::Starting && ward.live;
        let limit = || self.time_limit(place, ward, node);
        judged && limit().is_some_and(|limit| limit.ends() > self.reports_cover_until(node))
    }

    fn time_limit(&self, place: u32, ward: &Ward, node: &Node) -> Option<TimeLimit> {
        ward.time_limit(node.verdict == Verdict::RuntimeStalled, self.wards.pulsed(place))
    }

    /// Restarts a ward that is due, or queues it if the restart budget of the fleet is spent.
    pub(crate) fn claim(&mut self, id: &WardId) {
        let now = self.now;
        if self.must_wait(id) {
            return;
        }
        let Some(pending) = self.wards.get(id).and_then(|ward| ward.pending.as_ref()) else { return };
        let (free, cause) = (pending.free, pending.cause.clone());
        if free || self.take_restart(now) {
            return self.start(id, cause, !free);
        }
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.queue.insert(ticket, id.clone());
        if let Some(pending) = self.ward_mut(id).and_then(|ward| ward.pending.as_mut()) {
            pending.ticket = Some(ticket);
        }
        if !std::mem::replace(&mut self.budget_spent_noted, true) {
            self.note(None, Some(id), What::BudgetSpent, cause);
        }
    }

    pub(crate) fn replace_ward(&mut self, id: &WardId, cause: Cause) {
        let runs = |ward: &Ward| ward.phase == Phase::Running && ward.spec().restart != Restart::Temporary;
        let is_free = self.ready(&id.node) && !self.is_planned(id);
        if self.wards.get(id).is_some_and(runs) && is_free && self.take_restart(self.now) {
            self.order_stop(id, AfterStop::Restart, None, cause);
            if let Some(ward) = self.ward_mut(id) {
                ward.restarts += 1;
            }
        }
    }

    /// Stops a ward that has exceeded a time limit.
    fn stalled(&mut self, id: &WardId) {
        let limit = self.wards.place(id).zip(self.nodes.get(&id.node));
        let limit = limit.and_then(|(place, node)| self.time_limit(place, self.wards.at(place)?, node));
        let Some(limit @ TimeLimit { allowed, .. }) = limit else { return };
        let cause = Cause::because(limit.reason(self.active_now()));
        self.judge_ward(id, Verdict::Stalled, cause.clone());
        // A stalled ward gets a quarter of the time limit that it exceeded, because its callers have waited
        // long enough.
        self.order_stop(id, AfterStop::Fail, Some(allowed / 4), cause);
    }
}
