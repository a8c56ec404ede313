//! Requests of operators. They are checked first, and then passed to the steward or the node.

use std::sync::Arc;

use tokio::sync::oneshot;
use wardkeep_config::file::SupervisorConfig;
use wardkeep_proto::{
    Error, duration,
    v1::{self, EventKind, command, steward_message::Kind as Down},
};
use wardkeep_report::{format::quoted, services::offered};
use wardkeep_server::{
    config_diff::{self, sentence},
    deploys::Subject,
    wire,
};
use wardkeep_steward::{Cause, Event, Phase, Verdict, WardId};

use crate::{
    error::SupervisorError,
    fleet::{
        decision::Requester,
        effects::logged_event,
        messages::{ConfigAnswer, ConfigRequest, OperatorRequest, OutputAnswer, OutputRequest},
        node_record::{Nodes, Session, is_unreachable, session},
        outbox::Effect,
        reconcile::order_name,
        state::Fleet,
    },
    history::{
        pending::{CommandKind, Lane, PendingCommand},
        store::Retention,
    },
    launcher::{ContainerRequest, LauncherCommand},
};

impl Fleet {
    /// Accepts a request of an operator, or says why it is refused. Returns the node and the ID of the command
    /// if a node was told to restart.
    pub(crate) fn accept(
        &mut self,
        request: OperatorRequest,
        cause: &Cause,
        actor: String,
    ) -> Result<Option<(Arc<str>, u64)>, Error> {
        self.check_up_is_not_upgrading()?;
        match request {
            OperatorRequest::Ward { ward, event, force } => {
                self.check_ward(&ward)?;
                let event = event(ward, cause.clone());
                let mut requester = Requester { actor, ..Requester::default() };
                match &event {
                    Event::RestartWard { ward, .. } => {
                        self.check_not_deployed(Subject::Ward(&ward.ward))?;
                        self.forget_release(ward, force, cause);
                    }
                    Event::StartWard { ward, .. } => self.forget_release_before_first_deploy(ward, cause),
                    Event::StopWard { ward, .. } => requester.stopped_ward = Some(ward.clone()),
                    _ => {}
                }
                self.step_for(event, &requester);
            }
            OperatorRequest::Deploy(request, id) => _ = id.send(self.start_deploy(*request, cause, actor)?),
            OperatorRequest::ReviewDeploy(request, to) => _ = to.send(self.review_deploy(&request, &actor)),
            OperatorRequest::StartGroup(name) => {
                let known = self.steward.group(&name, self.now()).map(|view| view.spec.name.clone());
                let group = known.ok_or(SupervisorError::NoSuchGroup(name))?;
                let event = Event::StartGroup { group, cause: cause.clone() };
                self.step_for(event, &Requester { actor, ..Requester::default() });
            }
            OperatorRequest::Order(aim, wanted) => return self.give_order(aim, &wanted, cause, actor),
            OperatorRequest::Upgrade(node) => self.upgrade(&node, cause, &actor)?,
            OperatorRequest::Unblock(ward) => {
                self.check_ward(&ward)?;
                let known = self.nodes.get(&ward.node).and_then(|record| record.ward(&ward.ward));
                let blocked = self.fatal_requests.to_services(known.map_or_default(offered));
                let requests: Vec<_> = blocked.into_iter().filter_map(|blocked| blocked.request).collect();
                self.unblock(&requests, &cause.reason, &actor);
            }
            OperatorRequest::ForgetNode(node) => {
                self.check_forgettable(&node)?;
                let unlaunchable = self.settings.launchers.forget(&node);
                self.step_all(unlaunchable);
                self.record_event(EventKind::Operator, &node, format!("forgotten: {}", cause.reason), &actor);
                self.forget_node(node.into());
            }
        }
        Ok(None)
    }

    pub(crate) fn start_scheduled(&mut self, schedule: &v1::Schedule, run: &v1::ScheduledRun) {
        let ward = WardId::new(run.node.as_str(), schedule.ward.as_str());
        let is_same_boot = self.nodes.get(&ward.node).is_some_and(|it| it.info.boot_id == run.boot_id);
        let has_not_begun = self.steward.ward(&ward).is_some_and(|it| {
            it.incarnation == run.after_incarnation && matches!(it.phase, Phase::Stopped | Phase::Quarantined)
        });
        if is_same_boot
            && has_not_begun
            && self.check_ward(&ward).is_ok()
            && self.check_up_is_not_upgrading().is_ok()
        {
            let cause = Cause::because(format!("schedule {} is due", schedule.name));
            self.step(Event::StartWard { ward, cause });
        }
    }

    /// Gives a node an order. If it is to restart, but is away and has a launcher, that one restarts it.
    fn give_order(
        &mut self,
        aim: CommandKind,
        wanted: &v1::NodeRequest,
        cause: &Cause,
        actor: String,
    ) -> Result<Option<(Arc<str>, u64)>, Error> {
        let (name, restarts) = (wanted.node.as_str(), aim == CommandKind::RestartNode);
        let is_away = self
            .steward
            .node(name)
            .is_some_and(|view| !view.attached || view.verdict == Verdict::Unreachable);
        if restarts && is_away && self.launch(name, cause, &actor) {
            return Ok(None);
        }
        let node = self.reachable_node(name)?;
        if aim == CommandKind::Undrain && self.nodes.get(name).is_some_and(|it| it.info.on_trial) {
            let why =
                format!("node {name} is on trial; to admit it: wardkeep deploy --node {}", quoted(name));
            return Err(SupervisorError::NotDeployed(why).into());
        }
        let drain = wire::to_duration(wanted.drain_timeout).filter(|_| restarts);
        let drain_ms = drain.map(|d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX));
        let incarnation = u64::from(restarts && wanted.keep_drain);
        let order =
            PendingCommand { asked: true, actor, drain_ms, incarnation, ..self.intent(aim, &node, cause) };
        let text = format!("{} {}", order_name(aim), cause.reason);
        if !restarts {
            self.order(order, EventKind::Operator, text, cause);
            return Ok(None);
        }
        self.tally.node_restart_asked();
        let command = self.order(order, EventKind::NodeRestart, text, cause);
        Ok(command.map(|command| (node, command)))
    }

    /// Has a node's launcher start its process again. Returns false if it has none.
    fn launch(&mut self, node: &str, cause: &Cause, actor: &str) -> bool {
        let launchable = self.settings.launchers.find(node);
        self.step_all(launchable);
        let Some(how) = self.settings.launchers.of(node) else { return false };
        self.settings.launchers.ask(node, ContainerRequest::Override);
        self.expect_again(node);
        let text = format!("restart by its launcher ({}): {}", how.word(), cause.reason);
        let event = logged_event(EventKind::NodeRestart, node, text, actor);
        self.add_event(v1::Event { launch_requested: true, ..event });
        self.step(Event::LaunchNode { node: node.into(), cause: cause.clone() });
        true
    }

    /// Turns to the launchers of nodes that were told to restart and have not answered in time, or cannot any
    /// more.
    pub(crate) fn launch_unresponsive_nodes(&mut self) {
        let launchers = &self.settings.launchers;
        let unanswered =
            self.pending_restarts.take_unanswered(&self.steward, |node| launchers.of(node).is_some());
        for (node, cause, to) in unanswered {
            let reason = format!("it does not answer; {}", cause.reason);
            let mut accepted = Ok(());
            if !self.launch(&node, &Cause { reason, ..cause }, "") {
                let text =
                    "not restarted: it does not answer, and it has no launcher. Restart its process yourself";
                self.outbox.settle(&node, "", Lane::Process, "it did not answer");
                self.record_event(EventKind::NodeRestart, &node, text.to_owned(), "");
                accepted = Err(SupervisorError::Failed(text.to_owned()).into());
            }
            self.outbox.effect(Effect::Answer { to, accepted });
        }
    }

    /// Checks that a node is disconnected and will not be launched again, so that it can be forgotten.
    fn check_forgettable(&self, node: &str) -> Result<(), SupervisorError> {
        let why = if self.steward.node(node).is_none() {
            return Err(SupervisorError::NoSuchNode(node.to_owned()));
        } else if session(&self.nodes, node).is_some() {
            "it is connected; stop it first"
        } else if self.settings.launchers.names(node) {
            "this supervisor launches it; remove it from the supervisor's configuration first"
        } else {
            return Ok(());
        };
        Err(SupervisorError::NotForgotten { node: node.to_owned(), why })
    }

    /// Fails if the node is unknown, disconnected or silent. A command would otherwise wait until it answers again.
    pub(crate) fn reachable_node(&self, name: &str) -> Result<Arc<str>, SupervisorError> {
        match self.nodes.get_key_value(name) {
            Some((name, record)) if record.session.is_some() => match is_unreachable(&self.steward, name) {
                true => Err(SupervisorError::Silent(name.to_string())),
                false => Ok(name.clone()),
            },
            None if self.steward.node(name).is_none() => Err(SupervisorError::NoSuchNode(name.to_owned())),
            _ => Err(SupervisorError::NotAttending(name.to_owned())),
        }
    }

    /// Fails if the ward is unknown or its node is disconnected.
    fn check_ward(&self, WardId { node, ward }: &WardId) -> Result<(), SupervisorError> {
        self.reachable_node(node)?;
        match self.nodes.get(node).and_then(|record| record.slot(ward)) {
            Some(_) => Ok(()),
            None => Err(SupervisorError::NoSuchWard { node: node.to_string(), ward: ward.to_string() }),
        }
    }

    /// Asks a node for a page of a ward's output, which goes to `answer`. If the node cannot be asked, the
    /// error goes there at once. A reader asks for the next page when it has taken the one before, so nothing
    /// piles up here if it is slow or has gone.
    pub(crate) fn read_output(&mut self, wanted: &OutputRequest, answer: oneshot::Sender<OutputAnswer>) {
        match output_question(&mut self.nodes, wanted) {
            Ok((session, question)) => {
                let id = session.expect_output(answer);
                self.send(&wanted.node, Down::ReadOutput(v1::ReadOutput { id, ..question }));
            }
            Err(error) => drop(answer.send(Err(error.into()))),
        }
    }

    // --- configuration files ---

    /// Applies the supervisor's own file. `now` is what it contains now.
    pub(crate) fn reconfigure(&mut self, mut now: SupervisorConfig, wanted: &ConfigRequest) -> ConfigAnswer {
        let changes = config_diff::diff(&self.settings.config.entries, &now.entries);
        let outcome = v1::ConfigOutcome { changes, ..Default::default() };
        if wanted.dry_run {
            return Ok(outcome);
        }
        if let Some(why) = config_diff::refusal(&outcome.changes) {
            return Err(SupervisorError::Unfit(why).into());
        }
        let (of_proxy, others): (Vec<_>, Vec<_>) =
            outcome.changes.iter().cloned().partition(config_diff::is_of_proxy);
        if !of_proxy.is_empty() {
            self.apply_to_proxy(&of_proxy, wanted)?;
            // They are in effect only in the successor, which may fail.
            now.entries.retain(|entry| !entry.is("", config_diff::PROXY));
            now.entries.extend(
                self.settings.config.entries.iter().find(|it| it.is("", config_diff::PROXY)).cloned(),
            );
        }

        self.record_changes("", &others, wanted);
        self.steward.configure(now.steward);
        let (max_age, max_bytes) = now.history;
        self.outbox.history.retention.send_replace(Retention { max_age, max_bytes });
        let before = std::mem::replace(&mut self.settings.config, now.clone());
        self.fatal_requests.deaths = now.block_after_deaths;
        self.settings.applied.send_replace(now.clone());
        if self.fatal_requests.set_limits(crate::node_limits::for_nodes(now.limits)) {
            self.send_rules();
        }
        self.groups_changed(&before.groups, &now.groups, None);
        self.outbox.effect(Effect::Launcher(LauncherCommand::Configure(now.launches.clone())));
        let events = self.settings.launchers.configure(now.launches, &self.nodes, &wanted.cause);
        self.step_all(events);
        Ok(outcome)
    }

    /// Tells a node to apply its configuration file.
    pub(crate) fn apply_node_config(&mut self, node: &str, wanted: ConfigRequest) {
        let is_free = if wanted.dry_run { Ok(()) } else { self.check_up_is_not_upgrading() };
        if let Err(error) = is_free.and_then(|()| self.reachable_node(node)) {
            return drop(wanted.answer.send(Err(error.into())));
        }
        if !wanted.dry_run {
            let text = format!("applying its configuration: {}", wanted.cause.reason);
            self.record_event(EventKind::Operator, node, text, &wanted.actor);
        }
        let kind =
            command::Kind::ApplyConfig(v1::ApplyConfig { dry_run: wanted.dry_run, force: wanted.force });
        let command = self.command(node, kind, &wanted.cause);
        let session = self.nodes.get_mut(node).and_then(|record| record.session.as_mut());
        if let (Some(command), Some(session)) = (command, session) {
            session.expect_config(command, wanted);
        }
    }

    /// A node has applied its file, because it was `wanted` or because of a SIGHUP. In the latter case the ID
    /// is 0.
    pub(crate) fn config_answered(
        &mut self,
        node: &Arc<str>,
        answer: v1::ConfigAnswer,
        wanted: Option<ConfigRequest>,
    ) {
        let by_signal = || ConfigRequest {
            dry_run: false,
            force: false,
            cause: Cause::because("its process received SIGHUP"),
            actor: String::new(),
            answer: oneshot::channel().0,
        };
        let Some(wanted) = wanted.or_else(|| (answer.id == 0).then(by_signal)) else { return };
        let v1::ConfigAnswer { changes, restarts, hosted_from_code, error, held_back, .. } = answer;
        if let Some(error) = error {
            let _ = wanted.answer.send(Err(Error::from_proto(error)));
            return;
        }
        if !wanted.dry_run {
            self.record_changes(node, &changes, &wanted);
            self.rollouts.begin(node, &restarts, wanted.cause, wanted.actor);
        }
        let _ = wanted.answer.send(Ok(v1::ConfigOutcome { changes, restarts, hosted_from_code, held_back }));
    }

    fn record_changes(&mut self, node: &str, changes: &[v1::ConfigChange], wanted: &ConfigRequest) {
        for change in changes.iter().filter(|it| !it.overridden) {
            let text = format!("configuration applied: {}: {}", sentence(change), wanted.cause.reason);
            self.record_event(EventKind::Operator, node, text, &wanted.actor);
        }
    }
}

/// The session to ask in, and the question without its ID.
fn output_question<'a>(
    nodes: &'a mut Nodes,
    wanted: &OutputRequest,
) -> Result<(&'a mut Session, v1::ReadOutput), SupervisorError> {
    let (node, ward) = (wanted.node.clone(), wanted.ward.clone());
    let Some(record) = nodes.get_mut(node.as_str()) else { return Err(SupervisorError::NoSuchNode(node)) };
    let Some((slot, known)) = record.slot(&ward).zip(record.ward(&ward)) else {
        return Err(SupervisorError::NoSuchWard { node, ward });
    };
    if known.spec.as_ref().is_none_or(|spec| spec.kind() != v1::WardKind::Process) {
        return Err(SupervisorError::NoOutput { node, ward });
    }
    let same_boot = wanted.boot.is_none_or(|boot| boot == record.boot);
    let (after_sequence, newest) = if same_boot { (wanted.after, wanted.newest) } else { (0, 0) };
    let session = record.session.as_mut().ok_or(SupervisorError::NotAttending(node))?;
    let wait = Some(duration(wanted.wait));
    Ok((session, v1::ReadOutput { id: 0, slot, after_sequence, newest, wait, since: wanted.since }))
}
