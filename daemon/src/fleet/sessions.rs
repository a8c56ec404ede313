//! Sessions of nodes: how they begin, what nodes send in them, and how they end.

use std::{sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{
    Error, date, duration, timestamp,
    v1::{self, node_message::Kind as Up, steward_message::Kind as Down},
};
use wardkeep_report::names::short_name;
use wardkeep_server::wire;
use wardkeep_steward::{Departure, Event, GroupSpec, Member, Phase, Verdict, WardId};

use crate::{
    error::SupervisorError,
    fleet::{
        effects::new_event,
        fatal_requests::{self, methods},
        messages::{Attach, SessionId},
        node_record::{NodeRecord, Session, WardRecord},
        reconcile,
        state::Fleet,
        validate,
    },
    history::pending::Lane,
    launcher::ContainerRequest,
};

/// Maximum number of nodes remembered, including those that are disconnected. When a new node needs room, the
/// one that has been away for longest is forgotten.
const MAX_NODES: usize = 16_384;

/// The event that a ward has died while it worked on these requests. Without a ward's name, it is the node's process.
fn death(id: &WardId, how: &str, requests: Vec<v1::RequestId>) -> v1::Event {
    let text = format!("{how} while it worked on requests to {}", methods(&requests));
    v1::Event { requests, ..new_event(v1::EventKind::DiedAtWork, &id.node, &id.ward, text) }
}

impl Fleet {
    /// Begins a session, or refuses the node.
    pub(crate) fn attach(&mut self, Attach { session, hello, boot, down, peer }: Attach) {
        let name: Arc<str> = hello.node.as_ref().map_or_default(|info| info.name.as_str()).into();
        if let Err(error) = self.admit(&name, &hello, boot) {
            // The queue of a new session has room.
            let _ = down.try_send(Err(self.report(error).into()));
            return;
        }
        // The claim of its name may not have arrived.
        self.died_at_work(&name, hello.died.clone());
        self.names.release(&name);
        self.pending_restarts.node_attached(&name);
        self.sessions.insert(session, name.clone());
        let mut record = NodeRecord::new(&hello, boot, Session::new(session, down), peer);
        let has_passed =
            |before: &NodeRecord| !before.info.on_trial && before.info.release == record.info.release;
        let passed = (record.info.on_trial && self.nodes.get(&name).is_some_and(has_passed))
            .then(|| record.info.release.clone());
        record.info.on_trial &= passed.is_none();
        let before = self.nodes.insert(name.clone(), record);
        if let Some(old) = before.as_ref().and_then(|record| record.session.as_ref()) {
            self.sessions.remove(&old.id);
        }
        let cut_off = hello.node.as_ref().map_or_default(|info| info.cut_off.join(", "));
        if !cut_off.is_empty() && before.as_ref().is_none_or(|record| record.boot != boot) {
            let text =
                format!("its drain timed out before it restarted, so it cut off the work of {cut_off}");
            self.record_event(v1::EventKind::NodeRestart, &name, text, "");
        }
        let imported =
            before.filter(|record| record.boot == boot).map_or(0, |record| record.last_history_sequence);
        self.remember(&name);
        self.snapshots.state_changed = true;
        self.catch_up(&name, &hello, boot, imported);
        let welcome = v1::Welcome {
            epoch: self.settings.epoch,
            pulse_interval: Some(duration(self.settings.config.steward.pulse_interval)),
            mandate_grace: Some(duration(self.settings.config.mandate_grace)),
            rules: Some(self.fatal_requests.rules()),
            replaces_copies: true,
        };
        // This is still the first message: commands wait until they are written.
        self.send(&name, Down::Welcome(welcome));
        passed.into_iter().for_each(|release| self.admit_again(&name, release));
        self.outdated_legacies.insert(name);
    }

    /// Decides whether a node may connect under the name it claims.
    fn admit(&mut self, name: &Arc<str>, hello: &v1::Hello, boot: Uuid) -> Result<(), Error> {
        let (ours, highest) = (self.settings.epoch, hello.highest_epoch);
        // The node would refuse every command of this supervisor.
        if highest > ours {
            if let Some(lease) = &self.outbox.lease {
                if !lease.move_above(highest, name)
                    && self.refused.len() < MAX_NODES
                    && self.refused.insert(name.clone())
                {
                    let text = format!(
                        "is refused, because it claims epoch {highest} and the leader will not raise its own; restart it"
                    );
                    self.record_event(v1::EventKind::Steward, name, text, "");
                }
            } else if highest > self.superseded {
                self.superseded = highest;
                let text = format!(
                    "nodes that connect here obey a newer supervisor, of epoch {highest}; this one, of epoch \
                     {ours}, has no authority over them"
                );
                self.record_event(v1::EventKind::Steward, "", text, "");
            }
            return Err(SupervisorError::Superseded { node: name.to_string(), ours, highest }.into());
        }
        let is_full = !self.nodes.contains_key(name) && self.nodes.len() >= MAX_NODES;
        if is_full && !self.make_room() {
            return Err(SupervisorError::Full { what: "nodes", most: MAX_NODES }.into());
        }
        if let Some(late) = self.nodes.get(name).and_then(|known| known.outdated(hello, boot)) {
            return Err(SupervisorError::Protocol(late).into());
        }
        let info = hello.node.clone().unwrap_or_default();
        let (first, free) = self.names.check(&info, boot, &self.nodes, &self.steward);
        self.carry_out(first);
        free.inspect_err(|_| self.note_conflict(&info))
    }

    /// Forgets the node that has been away for longest. Returns false if all nodes are connected or have a
    /// launcher.
    fn make_room(&mut self) -> bool {
        let away = self
            .nodes
            .iter()
            .filter(|(name, record)| record.session.is_none() && self.settings.launchers.of(name).is_none());
        let longest = away.min_by_key(|(_, record)| record.away_since).map(|(name, _)| name.clone());
        let Some(node) = longest else { return false };
        let text =
            format!("forgot this node to make room for another: at most {MAX_NODES} nodes are remembered");
        self.record_event(v1::EventKind::Steward, &node, text, "");
        self.forget_node(node);
        true
    }

    /// Tells the steward about a node that has just connected, and brings both up to date. `imported` is the
    /// sequence number of the latest event that was imported from this boot of the node before.
    fn catch_up(&mut self, name: &Arc<str>, hello: &v1::Hello, boot: Uuid, imported: u64) {
        let (now, epoch) = (self.now(), self.settings.epoch);
        let Some(record) = self.nodes.get(name) else { return };
        let (events, restarts) = reconcile::import(record, hello, imported, now);
        events.into_iter().for_each(|event| self.add_event(event));
        for intent in self.outbox.intents.of_node(name) {
            if let Some(outcome) = reconcile::outcome(&intent, hello, &boot.to_string(), epoch) {
                self.outbox.settle(name, &intent.ward, intent.aim.lane(), outcome);
            }
        }
        hello.wards.iter().for_each(|ward| self.introduce(name, ward, date(hello.at)));
        self.step(Event::NodeAttached {
            node: name.clone(),
            boot: boot.as_u128(),
            wards: hello.wards.iter().map(wire::ward_report).collect(),
            groups: hello.groups.iter().map(wire::group_spec).collect(),
        });
        let launchable = self.settings.launchers.find(name);
        // Only now can a container with a wrong name be told from one that was removed.
        self.settings.launchers.ask(name, ContainerRequest::Inspect);
        let restartable = hello.restartable.then(|| Event::NodeRestartable { node: name.clone() });
        // The steward counts restarts only of wards that it knows.
        self.step_all(launchable.into_iter().chain(restartable).chain(restarts));
        self.carry_out(reconcile::expire_orders(&self.outbox.intents));
        for intent in self.outbox.intents.of_node(name) {
            let record = self.nodes.get(name);
            let resumed = record.and_then(|it| reconcile::resume(intent, it, &self.steward, epoch));
            self.carry_out(resumed);
        }
    }

    /// Tells the steward what the report of a ward has no room for. `sent` is the time on the node's clock.
    fn introduce(&mut self, node: &Arc<str>, ward: &v1::Ward, sent: Option<DateTime<Utc>>) {
        let Some(spec) = &ward.spec else { return };
        let id = WardId::new(node.clone(), spec.name.as_str());
        self.steward.set_rules(&id, wire::ward_rules(node, spec));
        if let Some(retry) = ward.retry.as_ref().filter(|_| ward.state() == v1::WardState::Quarantined) {
            let retry = wire::retry(retry, sent.unwrap_or_else(Utc::now), self.now());
            self.steward.expect_retry(Member::Ward(id), retry);
        }
    }

    fn usages(&mut self, node: &Arc<str>, usages: v1::Usages) {
        let now = self.now();
        let Some(record) = self.nodes.get_mut(node) else { return };
        for (slot, results) in usages.wards.iter().filter_map(|it| Some((it.slot, it.results.as_ref()?))) {
            if let Some(WardRecord { name, ward, .. }) = record.wards.get(&slot) {
                self.outliers.observe(now, &WardId::new(node.clone(), name.clone()), ward, results);
            }
        }
        record.apply_usages(usages, self.settings.config.memory_window);
        self.snapshots.counters_changed = true;
    }

    /// Writes down what the next supervisor has to know about a node.
    fn remember(&mut self, node: &str) {
        if let Some(record) = self.nodes.get(node) {
            self.outbox.attends(record.known());
        }
    }

    /// Handles a message of a node. Messages of a session that has ended are ignored.
    pub(crate) fn node_message(&mut self, session: SessionId, kind: Up) {
        let Some(name) = self.sessions.get(&session).cloned() else { return };
        let Some(record) = self.nodes.get_mut(&name) else { return };
        match kind {
            Up::Report(mut report) => {
                let now = Utc::now();
                record.last_report_at = Some(now);
                self.snapshots.state_changed |= record.clock.observe(report.at, now);
                if report.resident_bytes > 0 {
                    record.apply_memory(report.resident_bytes, self.settings.config.memory_window);
                }
                record.shortages = report.shortages.take().or(record.shortages.take());
                let threads = report.leaked_threads;
                let leaked = std::mem::replace(&mut record.leaked_threads, threads) != threads;
                self.snapshots.counters_changed = true;
                let runtime_lag = Duration::from_millis(report.runtime_lag_ms.into());
                let slept = Duration::from_millis(report.unlived_ms.into());
                match wire::beats(report, record.next_slot as usize) {
                    Ok(mut beats) => {
                        record.apply_report(&mut beats);
                        if !slept.is_zero() {
                            self.step(Event::NodeSlept { node: name.clone(), slept });
                        }
                        self.step(Event::Report { node: name.clone(), runtime_lag, beats });
                        if leaked {
                            self.step(Event::ThreadsLeaked { node: name, threads });
                        }
                    }
                    Err(what) => self.expel(&name, what),
                }
            }
            Up::WardChange(change) => {
                let Some(ward) = record.apply(&change) else {
                    let what = format!("a state change for slot {}, which no ward has", change.slot);
                    return self.expel(&name, what);
                };
                self.snapshots.state_changed = true;
                let intent = self.outbox.intents.get(&name, &ward, Lane::Ward);
                if let Some(outcome) = intent.and_then(|intent| reconcile::effect(intent, &change)) {
                    self.outbox.settle(&name, &ward, Lane::Ward, outcome);
                }
                let id = WardId { node: name, ward };
                self.cut_off(&id, &change);
                self.copy_ended(&id, &change);
                self.replace_failing_copy(&id, &change);
                if let Some(event) = wire::ward_event(id, &change) {
                    self.step(event);
                }
            }
            Up::CommandDone(done) => {
                self.pending_restarts.answered(&name, done.id, done.error.as_ref());
                let Some(error) = done.error else { return };
                if let Some(wanted) = record.take_config_request(done.id) {
                    let _ = wanted.answer.send(Err(Error::from_proto(error.clone())));
                }
                if error.kind == "RESTART_REFUSED" {
                    self.outbox.settle(&name, "", Lane::Process, "the node refused it");
                    self.record_event(v1::EventKind::NodeRestart, &name, error.what.clone(), "");
                }
                tracing::warn!(node = %name, command = done.id, error = %error.id, "the node refused a command: {}", error.what);
            }
            Up::DrainChange(change) => {
                record.draining = change.draining;
                if !change.draining && std::mem::take(&mut record.info.on_trial) {
                    return self.remember(&name);
                }
                let text = if change.draining { "takes no new calls" } else { "takes calls again" };
                self.outbox.settle(&name, "", Lane::Drain, text);
                self.record_event(v1::EventKind::NodeDraining, &name, text.to_owned(), "");
            }
            Up::Goodbye(v1::Goodbye { restarting, stops_within }) => {
                if !restarting {
                    record.stops_within = wire::to_duration(stops_within);
                }
                self.steward.expect_stop(&name, wire::to_duration(stops_within).unwrap_or_default());
                self.end_session(&name);
                if !restarting {
                    return self.has_left(name);
                }
                if let Some(record) = self.nodes.get_mut(&name) {
                    record.lost_at = None;
                }
                self.step(Event::NodeDetached { node: name, departure: Departure::Restarts });
            }
            Up::Pong(v1::Pong { id }) => {
                let decisions = self.names.answered_ping(&record.info, id);
                self.carry_out(decisions);
            }
            Up::Errors(records) => {
                let clock = record.clock.clone();
                self.keep_errors(records, &clock);
            }
            Up::Upgrades(state) => self.upgrade_changed(&name, state),
            Up::Attempts(found) => record.answer_search(found),
            Up::Output(output) => record.answer_output(output),
            Up::Trial(trial) => self.trial_reported(&name, trial),
            Up::Usages(usages) => self.usages(&name, usages),
            Up::RequestEvidence(mut evidence) => {
                let releases = evidence.releases.take();
                if releases.is_some() && releases != record.releases {
                    record.releases = releases;
                    self.fatal_requests.compare_releases(&self.nodes);
                }
                self.fatal_requests.succeeded(&name, evidence);
            }
            Up::WardJoined(joined) => self.ward_joined(name, joined),
            Up::WardLeft(left) => self.ward_left(name, left.slot),
            Up::GroupsChanged(changed) => {
                if let Err(what) = validate::groups(&changed.groups) {
                    return self.expel(&name, what);
                }
                let now: Vec<_> = changed.groups.iter().map(wire::group_spec).collect();
                let before = std::mem::replace(&mut record.groups, now.clone());
                self.groups_changed(&before, &now, Some(&name));
            }
            Up::ConfigAnswer(answer) => {
                let wanted = record.take_config_request(answer.id);
                self.config_answered(&name, answer, wanted);
            }
            Up::Hello(_) => self.expel(&name, "a second Hello".to_owned()),
        }
    }

    /// The process before this one of the node has died.
    pub(crate) fn died_at_work(&mut self, node: &str, died: Option<v1::DeadProcess>) {
        let Some(v1::DeadProcess { boot_id, requests, .. }) = died else { return };
        let id = WardId::new(node, "");
        self.suspect(&id, v1::Event { boot_id, ..death(&id, "the process died", requests) });
    }

    /// A ward has ended. If it had stalled, one of the requests that it was working on may be the cause.
    fn cut_off(&mut self, id: &WardId, change: &v1::WardChange) {
        let requests = change.exit.as_ref().map_or_default(|exit| exit.requests.as_slice());
        if requests.is_empty() || !self.has_stalled(id) {
            return;
        }
        let boot = self.nodes.get(&id.node).map_or_default(|record| record.boot);
        let incarnation = change.incarnation;
        let boot_id = format!("{boot}/{}/{incarnation}", id.ward);
        self.suspect(id, v1::Event { incarnation, boot_id, ..death(id, "it stalled", requests.to_vec()) });
    }

    fn has_stalled(&self, id: &WardId) -> bool {
        self.steward.ward(id).is_some_and(|view| view.verdict == Verdict::Stalled)
    }

    /// Records the end of one process of a program that serves.
    fn copy_ended(&mut self, id: &WardId, change: &v1::WardChange) {
        let Some(v1::CopyExit { copy, text, error, requests, .. }) = change.copy_exit.clone() else { return };
        let incarnation = change.incarnation;
        // Otherwise the incarnation ends with it, which has an event of its own.
        if !text.is_empty() {
            let event = new_event(v1::EventKind::Steward, &id.node, &id.ward, text);
            self.add_event(v1::Event { incarnation, error, ..event });
        }
        if !requests.is_empty() {
            let boot = self.nodes.get(&id.node).map_or_default(|record| record.boot);
            let boot_id = format!("{boot}/{}/copy-{copy}", id.ward);
            let died = death(id, &format!("copy {copy} died"), requests);
            self.suspect(id, v1::Event { incarnation, boot_id, ..died });
        }
    }

    /// Something has died while it worked on requests. If one of them was in progress at other deaths, too, all nodes
    /// have to refuse it.
    fn suspect(&mut self, id: &WardId, died: v1::Event) {
        // A candidate that dies is a bad release.
        if self.nodes.get(&id.node).is_some_and(|record| record.info.on_trial) {
            return;
        }
        if self.fatal_requests.died(&died, self.has_stalled(id)) {
            self.add_event(died);
            self.fatal_requests.compare_releases(&self.nodes);
            // At once: a node that claims its name must get the rules with this death in them.
            self.judge_requests();
        }
    }

    /// Blocks and unblocks requests, if there is new evidence.
    pub(crate) fn judge_requests(&mut self) {
        let Some(verdicts) = self.fatal_requests.judge() else { return };
        for (why, requests) in verdicts.to_unblock {
            self.fatal_requests.unblock(&requests);
            self.record_unblocked(&requests, why.reason(), "");
        }
        let now = Utc::now();
        let at = Some(timestamp(now));
        for request in &verdicts.to_block {
            let why = self.fatal_requests.why(request);
            if fatal_requests::is_only_observed(&self.nodes, request) {
                let requests = std::slice::from_ref(request);
                self.fatal_requests.pardon(requests);
                let text = format!(
                    "without --observe, a request to {} would have been blocked: {why}",
                    methods(requests)
                );
                self.add_event(v1::Event { at, ..new_event(v1::EventKind::Steward, "", "", text) });
                continue;
            }
            let error = SupervisorError::FatalRequest { method: request.method.clone(), why };
            let error = self.report(error.into());
            self.fatal_requests.block(now, request, error.id());
            let (kind, requests) = (v1::EventKind::RequestBlocked.into(), vec![request.clone()]);
            let (text, error) = (error.what().to_owned(), Some(error.into_proto()));
            self.add_event(v1::Event { at, kind, text, requests, error, ..Default::default() });
        }
        self.send_rules();
    }

    /// Looks for blocks that have to end although no node has said anything new.
    pub(crate) fn review_blocked_requests(&mut self) {
        let now = Utc::now();
        let expired = self.fatal_requests.expired(now);
        self.unblock(&expired, "the block has expired", "");
        self.fatal_requests.compare_releases(&self.nodes);
        let runs = |service: &str| {
            self.nodes.iter().filter(|(_, record)| record.session.is_some()).any(|(node, record)| {
                let Some((_, ward)) = fatal_requests::ward_with(record, service) else { return false };
                let id = WardId::new(node.clone(), short_name(ward));
                self.steward.ward(&id).is_some_and(|view| view.phase == Phase::Running)
            })
        };
        self.fatal_requests.review(now, runs);
    }

    /// Lets nodes accept these requests again, and forgets their deaths.
    pub(crate) fn unblock(&mut self, requests: &[v1::RequestId], why: &str, actor: &str) {
        if requests.is_empty() {
            return;
        }
        self.fatal_requests.pardon(requests);
        self.send_rules();
        self.record_unblocked(requests, why, actor);
    }

    fn record_unblocked(&mut self, requests: &[v1::RequestId], why: &str, actor: &str) {
        let text = format!("nodes accept blocked requests to {} again: {why}", methods(requests));
        let event = new_event(v1::EventKind::RequestUnblocked, "", "", text);
        self.add_event(v1::Event { requests: requests.to_vec(), actor: actor.to_owned(), ..event });
    }

    /// Tells all nodes which requests to refuse.
    pub(crate) fn send_rules(&mut self) {
        let connected: Vec<_> = self.sessions.values().cloned().collect();
        for node in connected {
            self.send(&node, Down::Rules(self.fatal_requests.rules()));
        }
    }

    /// A ward joins, or a known one has a new description.
    fn ward_joined(&mut self, node: Arc<str>, joined: v1::WardJoined) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        let ward = joined.ward.unwrap_or_default();
        let spec = ward.spec.clone().unwrap_or_default();
        let is_new = record.slot(&spec.name).is_none();
        let wards = record.wards.len() + usize::from(is_new);
        let fits = validate::ward(&spec)
            .and_then(|()| validate::check_count("wards", wards, validate::MAX_WARDS))
            .and_then(|()| record.join(joined.slot, ward.clone()));
        if let Err(what) = fits {
            return self.expel(&node, what);
        }
        if is_new {
            self.record_ward_event(&node, &spec.name, "added this ward, which joined its node");
        }
        self.remember(&node);
        self.snapshots.state_changed = true;
        self.introduce(&node, &ward, None);
        self.step(Event::WardJoined { node: node.clone(), ward: wire::ward_report(&ward) });
        // The ward may belong to a group that the node's `Legacy` does not contain.
        self.outdated_legacies.insert(node);
    }

    /// A ward leaves. Decisions about it no longer matter.
    fn ward_left(&mut self, node: Arc<str>, slot: u32) {
        let Some(ward) = self.nodes.get_mut(&node).and_then(|record| record.leave(slot)) else {
            return self.expel(&node, format!("a ward left slot {slot}, which no ward has"));
        };
        self.outbox.settle(&node, &ward, Lane::Ward, "its node no longer hosts it");
        self.outbox.release(&node, &ward);
        self.record_ward_event(&node, &ward, "removed this ward, which left its node");
        self.remember(&node);
        self.step(Event::WardLeft { ward: WardId::new(node, ward) });
    }

    fn record_ward_event(&mut self, node: &str, ward: &str, text: &str) {
        tracing::info!(node, ward, "{text}");
        self.add_event(new_event(v1::EventKind::Steward, node, ward, text.to_owned()));
    }

    /// Somebody declares other groups than before: a node, or the supervisor's configuration (`None`).
    pub(crate) fn groups_changed(&mut self, before: &[GroupSpec], now: &[GroupSpec], by: Option<&Arc<str>>) {
        let new = now.iter().filter(|group| !before.contains(group)).cloned();
        let mut events: Vec<_> = new.map(|group| Event::GroupDescribed { group, by: by.cloned() }).collect();
        for old in before.iter().filter(|old| !now.iter().any(|group| group.name == old.name)) {
            events.push(Event::GroupWithdrawn { group: old.name.clone(), by: by.cloned() });
            // If a connected node declares the group, too, its description applies from now on.
            let mut connected = self.nodes.iter().filter(|(_, record)| record.session.is_some());
            events.extend(connected.find_map(|(node, record)| {
                let group = record.groups.iter().find(|group| group.name == old.name)?.clone();
                Some(Event::GroupDescribed { group, by: Some(node.clone()) })
            }));
        }
        self.step_all(events);
        self.outdated_legacies.extend(self.nodes.keys().cloned());
        self.snapshots.state_changed = true;
    }

    /// The connection of a session is closed. If the session has not ended yet, the node is lost.
    pub(crate) fn detached(&mut self, session: SessionId) {
        if let Some(name) = self.sessions.get(&session).cloned() {
            self.lose(&name);
        }
    }

    /// Ends the session of a node that violates the protocol.
    fn expel(&mut self, name: &str, what: String) {
        let error = self.report(SupervisorError::Protocol(what).into());
        if let Some(session) = self.lose(name) {
            let _ = session.down.try_send(Err(error.into()));
        }
    }

    /// Ends a node's session, and tells the steward that the node is lost.
    pub(crate) fn lose(&mut self, name: &str) -> Option<Session> {
        let session = self.end_session(name)?;
        self.step(Event::NodeDetached { node: name.into(), departure: Departure::Lost });
        Some(session)
    }

    /// Ends a node's session. The caller has to tell the steward.
    fn end_session(&mut self, name: &str) -> Option<Session> {
        let record = self.nodes.get_mut(name)?;
        let session = record.session.take()?;
        // First, so that the next supervisor does not show a later time than this one.
        self.outbox.away(name, false);
        (record.lost_at, record.away_since) = (Some(Instant::now()), Some(Utc::now()));
        self.sessions.remove(&session.id);
        self.snapshots.state_changed = true;
        Some(session)
    }
}
