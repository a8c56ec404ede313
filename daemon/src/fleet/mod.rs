//! The fleet: one task that owns everything the supervisor knows about nodes and wards. Nodes, operators,
//! clients and launchers send it messages. It publishes immutable snapshots, which everybody else reads.
//!
//! The task itself is spread over seven files: its loop is here, [`sessions`] handles what nodes send,
//! [`requests`] what operators ask for, [`deploys`] runs deploys, [`departures`] follows nodes that were stopped on
//! purpose, [`ephemeral`] forgets pods that are gone, and [`effects`] carries out what was decided.
//!
//! All other files are parts of it. Each owns its state, changes nothing else, and can be read alone:
//!
//! * [`names`], [`rollout`], [`restarts`], [`launchers`]: what goes on with nodes and wards.
//! * [`reconcile`]: what a node did while it was disconnected, and orders that were lost with a session.
//! * [`fatal_requests`]: which requests have killed processes.
//! * [`outliers`]: which wards fail calls that they answer on other nodes.
//! * [`outbox`]: holds decisions until they are on disk.
//! * [`node_record`], [`view`], [`snapshots`], [`tally`], [`proxies`]: what operators, clients and monitoring systems see.

pub(crate) mod clock;
pub(crate) mod decision;
pub(crate) mod departures;
mod deploy_contents;
pub(crate) mod deploys;
pub(crate) mod details;
pub(crate) mod effects;
pub(crate) mod ephemeral;
pub(crate) mod errors;
pub(crate) mod fatal_requests;
pub(crate) mod launchers;
pub(crate) mod memory_growth;
pub(crate) mod messages;
pub(crate) mod names;
pub(crate) mod node_record;
pub(crate) mod outbox;
pub(crate) mod outliers;
pub(crate) mod proxies;
pub(crate) mod reconcile;
pub(crate) mod requests;
pub(crate) mod restarts;
pub(crate) mod rollout;
pub(crate) mod sessions;
pub(crate) mod snapshots;
pub(crate) mod stalls;
pub(crate) mod state;
pub(crate) mod tally;
mod upgrades;
pub(crate) mod validate;
pub(crate) mod view;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use chrono::Utc;
use tokio::{sync::mpsc, time::Instant};
use wardkeep_config::launch::LaunchKind;
use wardkeep_proto::{machine_name, timestamp, v1};
use wardkeep_server::{access, metrics::Histogram};
use wardkeep_steward::{Cause, Event, Steward};

use crate::{
    deploy::book::Book,
    error::NAME,
    fleet::{
        clock::Clock,
        decision::{Decision, Requester},
        errors::ErrorStore,
        fatal_requests::FatalRequests,
        messages::{FleetMessage, Measured},
        names::Names,
        node_record::NodeRecord,
        outbox::{Effect, Outbox},
        outliers::Outliers,
        restarts::PendingRestarts,
        rollout::Rollouts,
        snapshots::Snapshots,
        stalls::Stalls,
        state::{Fleet, Settings},
        tally::{LATENESS_BUCKETS, Tally},
    },
    history::{
        recall::{REMEMBERED, recall_with_retries},
        store::{KnownNode, State},
    },
    launcher::{ContainerRequest, LauncherCommand, LauncherEvent},
};

/// Maximum number of messages handled in one turn of the loop.
const BATCH: usize = 256;

/// Interval at which orders are checked for a missing effect.
const ORDER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The loop sleeps no longer than this.
const MAX_SLEEP: Duration = Duration::from_secs(1);

impl Fleet {
    /// `state` is what the previous supervisor left behind.
    pub(crate) fn new(
        settings: Settings,
        state: State,
        outbox: Outbox,
        snapshots: Snapshots,
        launcher: mpsc::Sender<LauncherCommand>,
        mut fatal_requests: FatalRequests,
    ) -> Self {
        let began = Utc::now();
        fatal_requests.recall(&state.recent);
        let (memory, retries) = recall_with_retries(&state, began, REMEMBERED);
        let mut steward = Steward::new(settings.config.steward)
            .with_retries()
            .with_own_node(settings.own_node.as_deref().map(Into::into))
            .with_groups(settings.config.groups.clone())
            .with_memory(memory);
        retries.into_iter().for_each(|(of, retry)| steward.expect_retry(of, retry));
        let holds = state.holds.into_iter().collect();
        let recalled =
            |known: &KnownNode| (known.name.as_str().into(), NodeRecord::recalled(known, &holds, began));
        Self {
            steward,
            settings,
            nodes: state.nodes.iter().map(recalled).collect(),
            sessions: HashMap::new(),
            outbox,
            errors: ErrorStore::recall(state.errors),
            denied_events: Default::default(),
            tally: Tally::default(),
            lateness: Histogram::new(LATENESS_BUCKETS),
            pending_restarts: PendingRestarts::default(),
            rollouts: Rollouts::default(),
            deploys: Book::recall(&state.decisions, began),
            deploy_contents: Default::default(),
            next_look_at_deploys: None,
            names: Names::default(),
            outliers: Outliers::default(),
            proxies: Default::default(),
            stalls: Stalls::recall(&state.recent),
            fatal_requests,
            snapshots,
            launcher,
            origin: Instant::now(),
            started_at: timestamp(began),
            outdated_legacies: BTreeSet::new(),
            superseded: 0,
            refused: Default::default(),
            suspicions: 0,
            orders_checked_at: Instant::now(),
        }
    }

    /// Runs until it is shut down.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<FleetMessage>) {
        let (epoch, version) = (self.settings.epoch, env!("CARGO_PKG_VERSION"));
        let what =
            if self.outbox.lease.is_some() { "a supervisor took the lead" } else { "the supervisor started" };
        let text = format!("{what}: version {version} on {}, epoch {epoch}", machine_name());
        self.record_event(v1::EventKind::Steward, "", text, "");
        self.step_all(self.settings.launchers.events());
        self.expect_known_nodes();
        self.publish_snapshot();
        let mut batch = Vec::with_capacity(BATCH);
        loop {
            self.outbox.commit();
            self.carry_out_written();
            let claims = self.names.settle(&self.nodes);
            self.carry_out(claims);
            self.launch_unresponsive_nodes();
            let restarts = self.rollouts.advance(&self.nodes, &self.steward);
            self.carry_out(restarts);
            self.replace_failing_wards();
            self.continue_deploys();
            self.collect_own_errors();
            // The calls above may have drafted more.
            self.outbox.commit();
            let idle = self.idle_for();
            tokio::select! {
                n = inbox.recv_many(&mut batch, BATCH) => if n == 0 { return self.end().await },
                () = tokio::time::sleep(idle) => {}
                () = self.outbox.history.progressed() => {}
            }
            if !self.outbox.has_authority() {
                let is_last = |msg: &FleetMessage| matches!(msg, FleetMessage::Shutdown);
                return self.resign(batch.iter().any(is_last), inbox).await;
            }
            for msg in batch.drain(..) {
                if matches!(msg, FleetMessage::Shutdown) {
                    return self.end().await;
                }
                self.handle(msg);
            }
            if let Some(late) = self.steward.next_wake().and_then(|due| self.now().checked_sub(due)) {
                self.lateness.observe(late);
                self.step(Event::Tick);
                self.snapshots.counters_changed = true;
            }
            if self.orders_checked_at.elapsed() >= ORDER_CHECK_INTERVAL {
                self.orders_checked_at = Instant::now();
                self.carry_out(reconcile::expire_orders(&self.outbox.intents));
                self.review_blocked_requests();
                self.forget_ephemeral_nodes();
                self.snapshots.counters_changed |= self.proxies.forget_silent(Instant::now());
            }
            self.judge_requests();
            let suspicions = self.steward.suspicions();
            self.snapshots.state_changed |= std::mem::replace(&mut self.suspicions, suspicions) != suspicions;
            if self.snapshots.due().is_some_and(|due| due <= Instant::now()) {
                self.publish_snapshot();
            }
        }
    }

    /// Adds the supervisor's own errors to those that nodes report, so that operators find all of them in one
    /// place.
    fn collect_own_errors(&mut self) {
        wardkeep_proto::error::tell_kept_back(Instant::now());
        while let Some(records) = self.settings.error_buffer.take() {
            self.keep_errors(records, &Clock::default());
        }
    }

    fn keep_errors(&mut self, records: v1::ErrorRecords, clock: &Clock) {
        for error in self.errors.add(records, clock) {
            let throttle =
                &mut self.denied_events[usize::from(error.code == tonic::Code::PermissionDenied as i32)];
            if error.domain == access::DOMAIN && throttle.admits(&error.what, Instant::now()) {
                let event = effects::new_event(v1::EventKind::Denied, &error.node, "", error.what.clone());
                self.add_event(event);
            }
            self.outbox.error(error);
        }
    }

    /// Tells the steward about the nodes of the previous supervisor, so that those which do not reconnect are
    /// reported missing.
    fn expect_known_nodes(&mut self) {
        let now = self.now();
        let launchers = &mut self.settings.launchers;
        let mut events = Vec::new();
        for (name, record) in &mut self.nodes {
            // A child is started again, even if it said goodbye for good.
            record.left &= launchers.of(name) != Some(LaunchKind::Process);
            if !record.left {
                events.extend(launchers.find(name));
                // Its container may have been stopped while there was no supervisor.
                launchers.ask(name, ContainerRequest::Inspect);
            }
            let since = record.away_since.filter(|_| record.left);
            let left = since.map(|at| now.saturating_sub((Utc::now() - at).to_std().unwrap_or_default()));
            events.push(Event::NodeRemembered { node: name.clone(), left });
        }
        self.step_all(events);
    }

    /// Current time on the steward's clock. The clock starts at [`REMEMBERED`], so that restarts from before
    /// this supervisor's start have a time on it, too.
    fn now(&self) -> Duration {
        REMEMBERED + self.origin.elapsed()
    }

    async fn end(mut self) {
        // An operator may be waiting for a change that has just taken effect.
        self.publish_snapshot();
        self.collect_own_errors();
        self.record_event(v1::EventKind::Steward, "", "the supervisor stopped".to_owned(), "");
        self.outbox.close().await;
    }

    /// The lease has ended. Nothing more is decided or written, and requests are dropped until the term is over.
    async fn resign(self, is_over: bool, mut inbox: mpsc::Receiver<FleetMessage>) {
        while !is_over && inbox.recv().await.is_some_and(|msg| !matches!(msg, FleetMessage::Shutdown)) {}
    }

    /// How long the loop may sleep. Deadlines can come from peers and lie arbitrarily far in the future, so
    /// [`MAX_SLEEP`] is the limit.
    fn idle_for(&self) -> Duration {
        let step = self.steward.next_wake().map(|at| at.saturating_sub(self.now()));
        let due = [self.snapshots.due(), self.outbox.due(), self.names.due(), self.deploys_due()]
            .into_iter()
            .flatten();
        let due = due.map(|at| at.saturating_duration_since(Instant::now()));
        step.into_iter().chain(due).fold(MAX_SLEEP, Duration::min)
    }

    fn handle(&mut self, msg: FleetMessage) {
        match msg {
            FleetMessage::Attach(node) => self.attach(*node),
            FleetMessage::Claim(mut claim) => {
                self.died_at_work(&claim.node.name, claim.died.take());
                self.carry_out([Decision::Claim(*claim)]);
            }
            FleetMessage::Up { session, kind } => self.node_message(session, kind),
            FleetMessage::Detached { session } => self.detached(session),
            FleetMessage::Launcher(event) => self.launcher_event(event),
            FleetMessage::Operator { request, cause, actor, answer } => {
                match self.accept(request, &cause, actor) {
                    // A node may refuse to restart. In that case the operator gets the node's own answer, so it
                    // is awaited here.
                    Ok(Some((node, command))) => self.pending_restarts.add(node, command, cause, answer),
                    accepted => {
                        self.outbox.effect(Effect::Answer { to: answer, accepted: accepted.map(drop) });
                    }
                }
            }
            FleetMessage::StartScheduled(due) => self.start_scheduled(&due.0, &due.1),
            FleetMessage::ApplySupervisorConfig { now, wanted } => {
                let outcome = self.reconfigure(*now, &wanted);
                let _ = wanted.answer.send(outcome);
            }
            FleetMessage::ApplyNodeConfig { node, wanted } => self.apply_node_config(&node, wanted),
            FleetMessage::GetFleet { answer } => {
                if self.snapshots.state_changed {
                    self.publish_snapshot();
                }
                let _ = answer.send(self.snapshots.latest());
            }
            FleetMessage::Ping { answer } => _ = answer.send(()),
            FleetMessage::Measure { answer } => {
                let _ = answer.send(Box::new(self.measured()));
            }
            FleetMessage::ListErrors { answer } => {
                self.collect_own_errors();
                let _ = answer.send(self.errors.list());
            }
            FleetMessage::FlushErrors { answer } => {
                self.collect_own_errors();
                self.outbox.commit();
                let _ = answer.send(());
            }
            FleetMessage::Errors(mut records) => {
                if let Some(proxy) = records.proxy.take() {
                    self.snapshots.counters_changed |= self.proxies.heard(proxy, Instant::now());
                }
                self.keep_errors(records, &Clock::default());
            }
            FleetMessage::ReadOutput { wanted, answer } => self.read_output(&wanted, answer),
            FleetMessage::FindAttempts { asked, answers } => {
                for session in self.nodes.values_mut().filter_map(|record| record.session.as_mut()) {
                    session.find_attempts(&asked, &answers);
                }
            }
            FleetMessage::Record { kind, node, text, actor } => {
                self.record_event(kind, node.as_deref().unwrap_or(NAME), text, &actor)
            }
            FleetMessage::Shutdown => {}
        }
    }

    fn launcher_event(&mut self, event: LauncherEvent) {
        let event = match event {
            LauncherEvent::Container { node, news } => return self.container_news(&node, news),
            LauncherEvent::LeftAlone { node, news } => return self.launch_left_alone(node, news),
            LauncherEvent::ProcessExited { node, how } => {
                let cause = Cause::because(format!("its process ended: {how}"));
                // Only the steward knows whether this is a failure, or the end of a process that is being replaced.
                let requester = Requester { exited_node: Some(node.clone()), ..Requester::default() };
                return self.step_for(Event::NodeProcessExited { node: node.into(), cause }, &requester);
            }
            LauncherEvent::Done { node, outcome: Ok(done) } => {
                let text = format!("its launcher's {done}");
                self.record_event(v1::EventKind::NodeRestart, &node, text, "");
                Event::NodeLaunched { node: node.into() }
            }
            LauncherEvent::Done { node, outcome: Err(why) } => {
                let reason = format!("its launcher failed: {why}");
                let event = effects::logged_event(v1::EventKind::NodeRestart, &node, reason.clone(), "");
                self.add_event(v1::Event { launch_failure: reason.clone(), ..event });
                Event::LaunchFailed { node: node.into(), cause: Cause::because(reason) }
            }
        };
        self.step(event);
    }

    /// Makes the steward forget a disconnected node, so that it is no longer reported missing.
    fn forget_node(&mut self, node: Arc<str>) {
        self.step(Event::NodeForgotten { node });
        self.forget();
    }

    // --- snapshots ---

    fn publish_snapshot(&mut self) {
        self.outbox.commit();
        let begun = Instant::now();
        self.forget();
        let supervisor = v1::Supervisor {
            machine: machine_name().to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            epoch: self.settings.epoch,
            started_at: Some(self.started_at),
            last_event_sequence: self.outbox.last,
            history: Some(self.outbox.status()),
            config_file: self.settings.file.as_ref().map_or_default(|file| file.path.clone()),
            open_to: self.settings.open_to.to_owned(),
            placements: self.settings.config.limits.placements.clone(),
            // Jobs and certificates are filled in when somebody asks.
            ..Default::default()
        };
        let mut fleet = view::fleet(supervisor, self, self.now());
        self.deploys.describe(&mut fleet);
        self.proxies.forget_silent(begun);
        fleet.proxies = self.proxies.list();
        self.snapshots.publish(fleet, begun);
    }

    fn measured(&mut self) -> Measured {
        self.collect_own_errors();
        self.publish_snapshot();
        Measured {
            fleet: self.snapshots.latest(),
            tally: self.tally.clone(),
            errors: self.errors.totals(),
            lateness: self.lateness.clone(),
            writes: self.outbox.write_latency.clone(),
            waiting: self.outbox.history.waiting(),
            watchers: self.snapshots.watchers(),
            jobs: self.settings.jobs.borrow().clone(),
            sessions: self.sessions.len(),
        }
    }

    /// Removes the disconnected nodes that the steward has forgotten.
    fn forget(&mut self) {
        let known: BTreeSet<_> = self.steward.nodes().map(|view| &**view.name).collect();
        let gone = |name: &Arc<str>, it: &mut NodeRecord| it.session.is_none() && !known.contains(&**name);
        for (name, _) in self.nodes.extract_if(.., gone) {
            self.outbox.forget(&name);
            self.tally.forget(&name);
        }
    }
}
