//! Turns decisions, those of the steward and those of the other parts of the fleet, into events, commands to
//! nodes and requests to the launcher. A decision is written to the history before it takes effect (see
//! [`super::outbox`]).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use chrono::Utc;
use wardkeep_proto::{
    Error, duration, timestamp, trace,
    v1::{self, command, steward_message::Kind as Down},
};
use wardkeep_server::{event_text, wire};
use wardkeep_steward::{Action, Asked, Cause, Event, Note, Steward, Verdict, WardId, What};

use crate::{
    failpoint,
    fleet::{
        decision::{Decision, Requester},
        details,
        errors::{self, place},
        node_record::{live_ward, session},
        outbox::Effect,
        state::Fleet,
    },
    history::pending::{CommandKind, Lane, PendingCommand},
    launcher::LauncherCommand,
};

/// An event that happens now.
pub(super) fn new_event(kind: v1::EventKind, node: &str, ward: &str, text: String) -> v1::Event {
    let at = Some(timestamp(Utc::now()));
    v1::Event { at, kind: kind.into(), node: node.into(), ward: ward.into(), text, ..Default::default() }
}

/// Logs an event that does not come from the steward, and returns it.
pub(super) fn logged_event(kind: v1::EventKind, node: &str, text: String, actor: &str) -> v1::Event {
    tracing::info!(node, actor, "{text}");
    v1::Event { actor: actor.into(), ..new_event(kind, node, "", text) }
}

impl Fleet {
    /// Carries out what a part of the fleet has decided.
    pub(crate) fn carry_out(&mut self, decisions: impl IntoIterator<Item = Decision>) {
        for decision in decisions {
            match decision {
                Decision::Step { event, requester } => self.step_for(event, &requester),
                Decision::Record { kind, node, text, actor } => self.record_event(kind, &node, text, &actor),
                Decision::Order { order, kind, text, cause } => {
                    self.order(order, kind, text, &cause);
                }
                Decision::Settle { intent, outcome } => {
                    self.outbox.settle(&intent.node, &intent.ward, intent.aim.lane(), outcome);
                }
                Decision::Send { node, message } => self.send(&node, message),
                Decision::Evict(node) => {
                    if session(&self.nodes, &node).is_some() {
                        let text =
                            "ended its session: it does not answer, and another process claims its name";
                        self.record_event(v1::EventKind::Steward, &node, text.to_owned(), "");
                        self.lose(&node);
                    }
                }
                Decision::Claim(claim) => {
                    let decisions = self.names.claim(claim, &self.nodes, &self.steward);
                    self.carry_out(decisions);
                }
                Decision::Refuse { claim, error } => {
                    self.note_conflict(&claim.node);
                    let _ = claim.answer.send(Err(self.report(error)));
                }
            }
        }
    }

    /// Shows operators that another process was refused the name of a node.
    pub(crate) fn note_conflict(&mut self, refused: &v1::NodeInfo) {
        self.snapshots.state_changed = true;
        if self.names.note_conflict(refused, &self.nodes) {
            let text =
                format!("refused another process with this name: PID {} on {}", refused.pid, refused.machine);
            self.record_event(v1::EventKind::Steward, &refused.name, text, "");
        }
    }

    /// Logs an error of the supervisor itself, and keeps it for operators.
    pub(crate) fn report(&self, error: Error) -> Error {
        errors::report(error, &self.settings.error_buffer)
    }

    // --- decisions of the steward ---

    /// Passes an event to the steward, and drafts what it decides.
    pub(crate) fn step(&mut self, event: Event) {
        self.step_for(event, &Requester::default());
    }

    pub(crate) fn step_all(&mut self, events: impl IntoIterator<Item = Event>) {
        events.into_iter().for_each(|event| self.step(event));
    }

    /// Like [`step`](Self::step), for an event that somebody requested.
    pub(crate) fn step_for(&mut self, event: Event, requester: &Requester) {
        let now = self.now();
        let mut latest = Cause::default();
        // Has to be read before the step: after it, the ward counts as up because it is starting.
        let was_up =
            matches!(&event, Event::StartWard { ward, .. } if live_ward(&self.steward, ward).is_some());
        for action in self.steward.step(now, event) {
            self.apply_action(action, &mut latest, was_up, requester);
        }
    }

    /// Restarts the wards that fail where their replicas succeed, as far as the steward allows.
    pub(crate) fn replace_failing_wards(&mut self) {
        let now = self.now();
        for (ward, cause) in self.outliers.due_for_restart(now, &self.nodes, &self.steward) {
            if self.nodes.get(&ward.node).is_some_and(|node| node.info.observes) {
                self.outliers.left_running(&ward);
                let text = format!("would have restarted it without --observe: {}", cause.reason);
                self.add_event(new_event(v1::EventKind::Steward, &ward.node, &ward.ward, text));
                continue;
            }
            let actions = self.steward.replace(now, &ward, cause.clone());
            let stopped = actions.iter().find_map(|action| match action {
                Action::Stop { ward: stopped, incarnation, .. } if *stopped == ward => Some(*incarnation),
                _ => None,
            });
            if let Some(incarnation) = stopped {
                self.outliers.replaced(now, &ward);
                self.tally.ward_replaced();
                self.outbox.intend(self.ward_intent(CommandKind::Restart, &ward, incarnation, &cause));
                let text =
                    format!("restarts it because it is an outlier among its replicas: {}", cause.reason);
                tracing::info!(target: "steward", "{ward}: {text}");
                let error = cause.error_id.map(|id| v1::Error { id: id.to_string(), ..Default::default() });
                let event = new_event(v1::EventKind::Steward, &ward.node, &ward.ward, text);
                self.add_event(v1::Event { incarnation, error, ..event });
            }
            let mut latest = Cause::default();
            for action in actions {
                self.apply_action(action, &mut latest, false, &Requester::default());
            }
        }
    }

    /// Lets a node replace the copy that it asks for, if the restart budget allows. Otherwise the node asks again.
    pub(crate) fn replace_failing_copy(&mut self, ward: &WardId, change: &v1::WardChange) {
        let (copy, now) = (change.copies.as_ref().map_or(0, |copies| copies.to_replace), self.now());
        if copy != 0 && self.steward.take_restart(now) {
            let cause = Cause::because(format!("copy {copy} of {} does worse than the others", ward.ward));
            self.command_ward(ward, &cause, |slot| {
                command::Kind::ReplaceCopy(v1::ReplaceCopy { slot, copy })
            });
        }
    }

    /// Drafts the events, history entries and commands for one action. `latest` is the cause of the latest
    /// note, for actions that have none of their own. `was_up`: whether the ward was up already when its start
    /// was requested.
    fn apply_action(&mut self, action: Action, latest: &mut Cause, was_up: bool, requester: &Requester) {
        self.snapshots.state_changed = true;
        match action {
            Action::Note(note) => {
                self.record_note(&note, requester);
                self.intend_noted(&note, was_up, requester);
                // A restart changes the `Legacy` of all nodes with wards in the groups that count it, or whose
                // counts it resets.
                self.outdated_legacies.extend(nodes_with_new_legacy(&self.steward, &note));
                *latest = note.cause;
            }
            Action::Start { ward, after_incarnation, cause } => {
                self.outbox.release(&ward.node, &ward.ward);
                if self.open_restart(&ward).is_none_or(|intent| intent.incarnation != after_incarnation) {
                    let intent = self.ward_intent(CommandKind::Restart, &ward, after_incarnation, &cause);
                    self.outbox.intend(intent);
                }
                self.command_ward(&ward, &cause, |slot| {
                    command::Kind::Start(v1::StartWard { slot, after_incarnation })
                });
            }
            Action::Hold { ward, incarnation, quarantined } => {
                self.outbox.hold(&ward.node, &ward.ward, quarantined);
                let (tries, after) = self.steward.next_try(&ward, self.now()).unzip();
                let (tries, retry_after) = (tries.unwrap_or_default(), after.map(duration));
                // A ward that has finished is held, too. It runs again when its node restarts.
                let by_operator = requester.stopped_ward.as_ref() == Some(&ward);
                let hold = v1::HoldWard {
                    incarnation,
                    quarantined,
                    tries,
                    retry_after,
                    by_operator,
                    ..Default::default()
                };
                self.command_hold(&ward, latest, hold);
            }
            Action::Release { ward, incarnation } => {
                self.outbox.release(&ward.node, &ward.ward);
                let hold = v1::HoldWard { incarnation, released: true, ..Default::default() };
                self.command_hold(&ward, latest, hold);
            }
            Action::Stop { ward, incarnation, grace, replaced, stalled, cause } => {
                // A stop that is part of a pending restart needs no intent of its own. Any other stop replaces
                // the restart.
                let restarts =
                    self.open_restart(&ward).is_some_and(|intent| intent.incarnation == incarnation);
                if !restarts || self.outbox.is_held(&ward.node, &ward.ward) {
                    self.outbox.intend(self.ward_intent(CommandKind::Stop, &ward, incarnation, &cause));
                }
                let grace = Some(duration(grace));
                self.command_ward(&ward, &cause, |slot| {
                    command::Kind::Stop(v1::StopWard { slot, incarnation, grace, replaced, stalled })
                });
            }
            Action::RestartNode { node, cause } => {
                self.outbox.intend(self.intent(CommandKind::RestartNode, &node, &cause));
                // The steward waits only so long for the node.
                let drain_timeout = Some(duration(Duration::from_secs(10)));
                let kind =
                    command::Kind::RestartNode(v1::RestartNode { drain_timeout, ..Default::default() });
                self.command(&node, kind, &cause);
            }
            Action::Launch { node, cause } => {
                self.outbox.intend(self.intent(CommandKind::Launch, &node, &cause));
                let launch = LauncherCommand::Launch { node: node.to_string(), reason: cause.reason };
                self.outbox.effect(Effect::Launcher(launch));
            }
        }
    }

    fn record_note(&mut self, note: &Note, requester: &Requester) {
        if let (What::WardVerdict(Verdict::Stalled), Some(ward)) = (&note.what, &note.ward) {
            self.stalls.add(ward.clone());
        }
        let now = self.now();
        let next_try = note.ward.as_ref().and_then(|ward| self.steward.next_try(ward, now));
        let mut event = event_text::event_with_retry(note, next_try.map(|(_, after)| after));
        let error = event.error.as_ref().map(|error| error.id.as_str());
        let place = place(&event.node, &event.ward);
        if matches!(note.what, What::StaleDropped) {
            self.tally.record(note, None, now);
            // It had no effect, and a broken node may send any number of them, so it does not become an
            // event.
            tracing::debug!(target: "steward", error, "{place}: {}", event.text);
            return;
        }
        if matches!(note.what, What::Asked(_)) {
            if requester.resumed {
                event.kind = v1::EventKind::Steward.into();
                let who = if requester.actor.is_empty() { "the steward" } else { &requester.actor };
                event.text = format!("resumed a restart by {who}: {}", note.cause.reason);
            } else {
                event.actor.clone_from(&requester.actor);
            }
        }
        let has_exited = requester.exited_node.as_ref() == Some(&event.node);
        if has_exited && matches!(note.what, What::NodeVerdict(_) | What::NodeLaunch { .. }) {
            event.launch_failure.clone_from(&note.cause.reason);
        }
        tracing::info!(target: "steward", error, "{place}: {}", event.text);
        details::add(&mut event, note, &self.nodes, &self.steward, now);
        self.tally.record(note, event.evidence.as_ref(), now);
        self.add_event(event);
    }

    /// Logs an event that does not come from the steward, and adds it to the history.
    pub(crate) fn record_event(&mut self, kind: v1::EventKind, node: &str, text: String, actor: &str) {
        self.add_event(logged_event(kind, node, text, actor));
    }

    /// Adds an event to the history.
    pub(crate) fn add_event(&mut self, event: v1::Event) {
        self.snapshots.state_changed = true;
        self.outbox.event(v1::Event { epoch: self.settings.epoch, ..event });
    }

    // --- intents: decisions whose effect has not been seen yet ---

    /// An intent about a node itself.
    pub(crate) fn intent(&self, aim: CommandKind, node: &str, cause: &Cause) -> PendingCommand {
        let now = Utc::now().timestamp_millis();
        PendingCommand {
            id: 0,
            aim,
            node: node.to_owned(),
            ward: String::new(),
            incarnation: 0,
            boot: self.nodes.get(node).map_or_default(|record| record.boot.to_string()),
            counted: false,
            asked: false,
            drain_ms: None,
            decided_at: now,
            due_at: now,
            reason: cause.reason.clone(),
            actor: String::new(),
            error_id: cause.error_id.as_deref().unwrap_or_default().to_owned(),
            traceparent: cause.traceparent.as_deref().unwrap_or_default().to_owned(),
            epoch: self.settings.epoch,
        }
    }

    fn ward_intent(&self, aim: CommandKind, id: &WardId, incarnation: u64, cause: &Cause) -> PendingCommand {
        PendingCommand { ward: id.ward.to_string(), incarnation, ..self.intent(aim, &id.node, cause) }
    }

    fn intend_noted(&mut self, note: &Note, was_up: bool, requester: &Requester) {
        let Some(ward) = &note.ward else { return };
        let intent = self.ward_intent(CommandKind::Restart, ward, note.incarnation, &note.cause);
        let after = |delay: Duration| {
            intent.due_at.saturating_add(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX))
        };
        match &note.what {
            What::WardRestart { delay, .. } => {
                let due_at = after(*delay);
                self.outbox.intend(PendingCommand { counted: true, due_at, ..intent });
                self.intend_starts(note, Some(ward), due_at);
            }
            What::GroupRestart { delay, .. } => self.intend_starts(note, None, after(*delay)),
            What::WardGaveUp { .. } => self.hold_ended(note, "it was restarted too often", true),
            What::GroupFailed { .. } => {
                self.intend_starts(note, None, intent.due_at);
                self.hold_ended(note, "its group gave up", true);
            }
            What::GroupGaveUp { .. } => self.hold_ended(note, "its group gave up", true),
            What::GroupShutDown { .. } => {
                self.intend_starts(note, None, intent.due_at);
                self.hold_ended(note, "its group shut down", false);
            }
            // The ward is stopped first, and is to run again after that.
            What::WardVerdict(Verdict::Stalled) => self.outbox.intend(intent),
            What::Asked(asked @ (Asked::Start | Asked::Restart)) => {
                self.outbox.release(&ward.node, &ward.ward);
                // Starting a ward that already runs has no effect to wait for.
                if !(was_up && *asked == Asked::Start) {
                    let actor = requester.actor.clone();
                    self.outbox.intend(PendingCommand { asked: true, actor, ..intent });
                }
            }
            _ => {}
        }
    }

    /// Opens an intent for each ward that a group restart starts. `failed`, which caused the restart, has its
    /// own.
    fn intend_starts(&mut self, note: &Note, failed: Option<&WardId>, due_at: i64) {
        let starts = note.reach.iter().flat_map(|reach| &reach.starts).filter(|id| Some(*id) != failed);
        for id in starts {
            self.outbox.release(&id.node, &id.ward);
            let incarnation = self.steward.ward(id).map_or(0, |view| view.incarnation);
            let intent = self.ward_intent(CommandKind::RestartWithGroup, id, incarnation, &note.cause);
            self.outbox.intend(PendingCommand { due_at, ..intent });
        }
    }

    /// Closes the intents of wards that end with their group and are not restarted, and holds them down.
    fn hold_ended(&mut self, note: &Note, why: &str, quarantined: bool) {
        for id in note.reach.iter().flat_map(|reach| &reach.ends) {
            self.outbox.settle(&id.node, &id.ward, Lane::Ward, why);
            self.outbox.hold(&id.node, &id.ward, quarantined);
        }
    }

    /// The restart of a ward that has been decided and not seen yet.
    fn open_restart(&self, ward: &WardId) -> Option<&PendingCommand> {
        let intent = self.outbox.intents.get(&ward.node, &ward.ward, Lane::Ward);
        intent.filter(|intent| intent.aim.is_restart())
    }

    // --- commands ---

    fn command_ward(&mut self, ward: &WardId, cause: &Cause, kind: impl FnOnce(u32) -> command::Kind) {
        let slot = self.nodes.get(&ward.node).and_then(|record| record.slot(&ward.ward));
        if let Some(slot) = slot {
            self.command(&ward.node, kind(slot), cause);
        }
    }

    /// Tells a node to keep a ward down, or that it need not any more.
    fn command_hold(&mut self, ward: &WardId, cause: &Cause, hold: v1::HoldWard) {
        if let Some(record) = self.nodes.get_mut(&ward.node) {
            record.hold(&ward.ward, !hold.released);
        }
        self.command_ward(ward, cause, |slot| command::Kind::Hold(v1::HoldWard { slot, ..hold }));
    }

    /// Records an operator's order for a node, and sends it. Returns the command's ID, or `None` if the node
    /// has no session.
    pub(crate) fn order(
        &mut self,
        order: PendingCommand,
        kind: v1::EventKind,
        text: String,
        cause: &Cause,
    ) -> Option<u64> {
        self.record_event(kind, &order.node, text, &order.actor);
        let node = order.node.clone();
        let command = if order.aim == CommandKind::RestartNode {
            let drain_timeout = order.drain_ms.map(|ms| duration(Duration::from_millis(ms.unsigned_abs())));
            let ahead = self.nodes.get(node.as_str()).map_or(0, |record| record.clock.ahead_ms());
            let not_after =
                Utc::now() + chrono::TimeDelta::milliseconds(ahead) + super::restarts::ANSWER_TIMEOUT;
            let (keep_drain, not_after) = (order.incarnation == 1, Some(timestamp(not_after)));
            command::Kind::RestartNode(v1::RestartNode { drain_timeout, keep_drain, not_after })
        } else {
            command::Kind::Drain(v1::Drain { on: order.aim == CommandKind::Drain })
        };
        self.outbox.intend(order);
        self.command(&node, command, cause)
    }

    /// Sends a command once the decision behind it is written. Returns its ID, or `None` if the node has no
    /// session.
    pub(crate) fn command(&mut self, node: &str, kind: command::Kind, cause: &Cause) -> Option<u64> {
        // Makes the decision part of the trace of the call that led to it.
        let span = tracing::info_span!("steward.decide", %node, reason = %wardkeep_proto::text::clean(&cause.reason));
        if let Some(parent) = &cause.traceparent {
            trace::follow_parent(&span, parent);
        }
        let traceparent = trace::traceparent(&span).or(cause.traceparent.as_deref().map(str::to_owned));
        let session = self.nodes.get_mut(node)?.session.as_mut()?;
        let id = session.next_request();
        let message = Down::Command(v1::Command {
            id,
            epoch: self.settings.epoch,
            reason: cause.reason.clone(),
            traceparent: traceparent.unwrap_or_default(),
            kind: Some(kind),
        });
        self.outbox.effect(Effect::Send { session: session.id, message: Box::new(message) });
        Some(id)
    }

    // --- effects ---

    /// Carries out the effects whose decisions have been written.
    pub(crate) fn carry_out_written(&mut self) {
        for effect in self.outbox.ready() {
            match effect {
                Effect::Send { session, message } => {
                    // If the node has reconnected since, what still applies has been sent again.
                    let Some(node) = self.sessions.get(&session).cloned() else { continue };
                    self.send(&node, *message);
                    // The tests that use this failpoint cause no other commands than those of restarts.
                    failpoint::reach("restart-sent");
                }
                Effect::Launcher(command) => {
                    if let Err(refused) = self.launcher.try_send(command) {
                        match refused.into_inner() {
                            LauncherCommand::Launch { node, .. } => {
                                tracing::error!(%node, "the launcher accepts no requests; the steward will retry");
                            }
                            LauncherCommand::Configure(_) => tracing::error!(
                                "the launcher accepts no requests; it keeps its previous list of nodes"
                            ),
                        }
                    }
                }
                Effect::Answer { to, accepted } => {
                    // The caller may go on to watch snapshots for the effect, so it must not find one from
                    // before the decision.
                    if self.snapshots.state_changed {
                        self.publish_snapshot();
                    }
                    // If the operator has disconnected, the request stands all the same.
                    let _ = to.send(accepted);
                }
            }
        }
        self.send_legacies();
        if let Some(text) = self.outbox.status_change() {
            self.record_event(v1::EventKind::Steward, "", text, "");
        }
    }

    /// Sends nodes the current state that their own stewards continue with if they lose the supervisor.
    fn send_legacies(&mut self) {
        let now = self.now();
        for node in std::mem::take(&mut self.outdated_legacies) {
            let Some(record) = self.nodes.get(&node).filter(|it| it.session.is_some()) else { continue };
            let slot = |id: &WardId| record.slot(&id.ward);
            let legacy = wire::legacy_message(&self.steward.legacy(&node, now), now, slot);
            self.send(&node, Down::Legacy(legacy));
        }
    }

    /// Sends a message to a node at once. A node whose queue is full does not read: its session ends, and it
    /// gets what still applies when it reconnects.
    pub(crate) fn send(&mut self, node: &str, kind: Down) {
        let Some(session) = session(&self.nodes, node) else { return };
        if session.down.try_send(Ok(v1::StewardMessage { kind: Some(kind) })).is_err() {
            tracing::warn!(%node, "the node does not read its messages; ending its session");
            self.lose(node);
        }
    }
}

/// The nodes whose `Legacy` changes with this note.
fn nodes_with_new_legacy(steward: &Steward, note: &Note) -> BTreeSet<Arc<str>> {
    let Some(reach) = &note.reach else { return BTreeSet::new() };
    let groups = reach.counts_for.iter().chain(&reach.groups);
    let wards = reach.starts.iter().map(|id| id.node.clone());
    groups.flat_map(|group| steward.nodes_of_group(group)).chain(wards).collect()
}

#[cfg(test)]
mod tests {
    use wardkeep_steward::{Config, ExitKind, GroupSpec, Phase, Strategy, WardReport, WardSpec};

    use super::*;

    #[test]
    fn a_restart_changes_the_legacy_of_all_nodes_with_wards_in_the_groups_concerned() {
        // The outer group has a ward of its own on node o. Its inner groups have wards on n and m.
        let within = |name: &str, parent: &str| GroupSpec {
            parent: Some(parent.into()),
            intensity: 0,
            ..GroupSpec::new(name)
        };
        let outer = GroupSpec { strategy: Strategy::OneForAll, ..GroupSpec::new("outer") };
        let groups = [outer, within("first", "outer"), within("second", "outer"), GroupSpec::new("other")];
        let mut steward = Steward::new(Config::default()).with_groups(groups);
        let wards = [("n", Some("first")), ("m", Some("second")), ("o", Some("outer")), ("p", Some("other"))];
        for (node, group) in wards.into_iter().chain([("q", None)]) {
            let spec = WardSpec { group: group.map(Into::into), ..WardSpec::new("w") };
            let phase = Phase::Running;
            let ward = WardReport { spec, phase, incarnation: 1, held: false, failed: false, in_progress: 0 };
            let wards = vec![ward];
            let attached = Event::NodeAttached { node: node.into(), boot: 1, wards, groups: vec![] };
            steward.step(Duration::from_secs(1), attached);
        }
        let kind = ExitKind::Panicked;
        let crash = |ward| Event::WardExited { ward, incarnation: 1, kind, cause: Cause::default() };
        let of = |actions: Vec<Action>, about: fn(&What) -> bool| {
            let note = actions.into_iter().find_map(|action| match action {
                Action::Note(note) if about(&note.what) => Some(note),
                _ => None,
            });
            note.expect("a note of this kind")
        };
        let affected = |steward: &Steward, note: &Note| {
            nodes_with_new_legacy(steward, note).into_iter().collect::<Vec<_>>()
        };
        let actions = steward.step(Duration::from_secs(2), crash(WardId::new("n", "w")));
        let whole = of(actions, |what| matches!(what, What::GroupRestart { .. }));
        assert_eq!(affected(&steward, &whole), ["m".into(), "n".into(), "o".into()]);
        for node in ["p", "q"] {
            let actions = steward.step(Duration::from_secs(3), crash(WardId::new(node, "w")));
            let restart = of(actions, |what| matches!(what, What::WardRestart { .. }));
            assert_eq!(affected(&steward, &restart), [node.into()]);
        }
    }
}
