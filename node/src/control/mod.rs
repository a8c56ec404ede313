//! The control loop of a node. It is a single task on a thread and a small runtime of its own, so that the
//! node still sends reports, carries out commands and restarts wards while the runtime of its wards is
//! blocked.
//!
//! The loop owns the ward table, the session with the supervisor, and [`leadership`], which knows whose
//! steward is in charge. The node's own steward is in charge until a supervisor welcomes the node, and again
//! when the session has been lost for longer than `mandate_grace`. The loop reports everything that happens
//! to the steward in charge. [`settle`] carries out what the node's own steward decides, and [`commands`]
//! what a supervisor does.
//!
//! A node that shuts down says goodbye to its supervisor before it stops its wards, so that their ends do not
//! count as failures. Before a restart in place, it checks that the new process could run.

pub(crate) mod active_time;
pub(crate) mod apply_config;
pub(crate) mod commands;
pub(crate) mod deploy;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod hooks;
pub(crate) mod leadership;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod offers;
pub(crate) mod output;
pub(crate) mod report;
pub(crate) mod runtime;
pub(crate) mod session;
pub(crate) mod settle;
pub(crate) mod shutdown;
pub(crate) mod state;
pub(crate) mod symbolizer;
pub(crate) mod tracebacks;
mod upgrade;

use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, Interval, MissedTickBehavior, timeout},
};
use uuid::Uuid;
use wardkeep_proto::{
    Error,
    v1::{self, node_message::Kind as Up, steward_message::Kind as Down},
};
use wardkeep_server::{systemd::Systemd, upgrade::is_leaving, wire};
use wardkeep_steward::{Event, WardId};

pub use self::state::*;
pub(crate) use self::{
    active_time::*, leadership::*, maintenance::*, members::*, output::*, runtime::*, session::*,
    symbolizer::*, tracebacks::*,
};
use crate::{reexec::Handover, restart_hook::HookEnd, ward::Ward};

/// Interval at which heartbeats are collected and deadlines are checked.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);

/// Interval of the heartbeat reports to the node's own steward. A supervisor sets the interval of the reports
/// to itself.
const OWN_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// How long connections may take to finish before the process ends or is replaced.
const SERVER_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the node waits for its own tasks to end, after everything else has ended.
const OWN_TASKS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a leaving node waits for the supervisor to confirm its goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the control loop until the owner shuts the node down.
///
/// # Errors
/// Fails if another node with the same name is attending the supervisor, or if a restart in place failed.
pub(crate) async fn run(setup: Box<Setup>) -> Result<(), Error> {
    let (events, session_events) = mpsc::channel(256);
    let mut control = ControlLoop {
        setup,
        link: None,
        session: JoinSet::new(),
        session_events,
        welcomed: false,
        has_left_session: false,
        last_disconnect: String::new(),
        report_sequence: 0,
        report_interval: OWN_REPORT_INTERVAL,
        next_report: Duration::ZERO,
        next_pulse: Duration::ZERO,
        pending_actions: Vec::new(),
        maintenance: Maintenance::default(),
        output_requests: OutputRequests::default(),
        removal_answers: Vec::new(),
        config_reads: JoinSet::new(),
        restart_checks: JoinSet::new(),
        applying: None,
        rolling_restart: VecDeque::new(),
        died: None,
        deploys: deploy::Deploys::new(),
        release_commands: deploy::ReleaseCommands::new(),
        scheduled_wards: Vec::new(),
        is_finishing_work: false,
    };
    let ended = control.run(events).await;
    // If all threads of the runtime of the wards are blocked, the server may never end.
    let own_tasks = join(control.session.shutdown(), control.setup.server.shutdown());
    let _ = timeout(OWN_TASKS_TIMEOUT, own_tasks).await;
    ended
}

fn sweep_timer() -> Interval {
    let mut timer = tokio::time::interval(SWEEP_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

impl ControlLoop {
    async fn run(&mut self, events: mpsc::Sender<SessionEvent>) -> Result<(), Error> {
        let shutdown = self.setup.shutdown.clone();
        let mut is_answered = false;
        #[cfg(any(test, feature = "testing"))]
        if self.setup.hooks.skips_scans {
            self.maintenance.stop_scans();
        }
        let is_successor = self.take_over_from_predecessor();
        if self.setup.draining.load(Relaxed) || self.setup.info.on_trial {
            self.drain(true);
        }
        if let Some(supervisor) = self.setup.supervisor.clone() {
            // Before any ward starts: two nodes with the same name would both run the same wards.
            let requests = self.setup.host.home.fatal_requests.clone();
            let (name, boot) = (self.name(), Uuid::from_u128(self.setup.leadership.boot));
            requests.set_node_release(crate::trial::candidate::release("").as_bytes());
            let fleet = supervisor.address().to_owned();
            #[cfg(any(test, feature = "testing"))]
            let fleet =
                if self.setup.hooks.is_simulated { format!("{fleet}-{}", std::process::id()) } else { fleet };
            self.died = requests.open(name, &fleet, boot);
            let claim = session::claim(&supervisor, &self.setup.info, self.died.clone());
            let Some(rules) = shutdown.run_until_cancelled(claim).await else { return Ok(()) };
            if let Some(rules) = rules? {
                self.obey(rules);
                self.died = None;
                is_answered = true;
            }
            self.session.spawn(session::keep(supervisor, self.setup.error_buffer.clone(), events));
        }
        // Only a supervisor knows the wards of other nodes, and the strategies in its own file.
        let may_wait =
            |ward: &Ward| ward.spec.group.is_some() || ward.rules.after.iter().any(|it| it.contains('/'));
        if is_answered && (is_successor || self.setup.host.routes().any(|(ward, _)| may_wait(ward))) {
            self.setup.leadership.await_supervisor(self.now());
        } else {
            self.take_over();
        }
        self.settle();
        self.setup.systemd.iter().for_each(|systemd| systemd.ready(""));
        let mut sweep = sweep_timer();
        let guard = self.setup.host.home.guard.clone();
        // `None` for a shutdown.
        let restart = loop {
            tokio::select! {
                () = shutdown.cancelled() => break None,
                Some(request) = self.setup.owner_requests.recv() => self.on_request(request).await,
                Some(event) = self.session_events.recv() => self.on_event(event),
                noticed = self.setup.host.noticed() => self.setup.host.settle(noticed),
                Some(Ok(asked)) = self.config_reads.join_next() => self.apply(asked),
                Some(Ok(output)) = self.output_requests.reads.join_next() => self.send(Up::Output(output)),
                Some(Ok(tried)) = self.restart_checks.join_next() => {
                    if let Some(restart) = self.finish_restart_check(tried) {
                        break Some(restart);
                    }
                }
                () = guard.outdated() => self.setup.host.renew_guard(&self.setup.leadership.groups),
                _ = sweep.tick() => self.sweep(),
            }
            self.settle();
        };
        let draining = restart.is_some_and(|it| it.keep_drain) && self.setup.draining.load(Relaxed);
        let grace =
            restart.map(|it| wire::to_duration(it.drain_timeout).unwrap_or_else(|| self.time_to_stop()));
        self.setup.systemd.iter().filter(|_| grace.is_none()).for_each(Systemd::stopping);
        if grace.is_none() {
            self.finish_accepted_work().await;
        }
        let mut cut_off = self.leave(grace).await;
        self.setup.host.state.flush();
        let Some(grace) = grace else { return Ok(()) };
        // A shutdown that was requested in the meantime takes precedence over the restart.
        if shutdown.is_cancelled() {
            return Ok(());
        }
        match self.run_restart_hook(grace).await {
            HookEnd::Done => {}
            HookEnd::Panicked(panic) => {
                self.record_error(panic);
                self.record_last_errors().await;
            }
            HookEnd::TimedOut => cut_off.push("before_restart".to_owned()),
            HookEnd::Signalled => return Ok(()),
        }
        Err(self.setup.reexec.execute(&Handover { held: self.setup.host.held(), cut_off, draining }))
    }

    fn now(&self) -> Duration {
        self.setup.origin.elapsed()
    }

    fn name(&self) -> &str {
        &self.setup.info.name
    }

    async fn on_request(&mut self, request: OwnerRequest) {
        match request {
            OwnerRequest::Drain(on, answer) => {
                self.drain(on);
                let _ = answer.send(Ok(()));
            }
            OwnerRequest::Add(ward, answer) => {
                let _ = answer.send(self.add_in_order(*ward));
            }
            OwnerRequest::Remove(ward, answer) => self.remove(&ward, answer),
            OwnerRequest::Upgrade(step) => Box::pin(self.take_upgrade_step(step)).await,
            OwnerRequest::Offers(answer) => {
                let Setup { info, host, draining, .. } = &*self.setup;
                let _ = answer.send(offers::member(info, host.view(), draining.load(Relaxed)));
            }
            OwnerRequest::Reload(None) => self.reload(),
            OwnerRequest::Reload(Some(answer)) => self.reload_for(answer),
            #[cfg(any(test, feature = "testing"))]
            OwnerRequest::Ask(event) => self.tell_own_steward(event),
        }
    }

    fn on_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Connected(link) => {
                self.link = Some(link);
                self.welcomed = false;
                self.output_requests.clear();
                let hello = self.hello();
                self.send(Up::Hello(hello));
            }
            SessionEvent::Lost(why) => {
                self.link = None;
                self.output_requests.clear();
                let now = self.now();
                let is_news = std::mem::take(&mut self.welcomed) || self.last_disconnect != why;
                if is_leaving() {
                    // The next session is that of the successor.
                    self.session.abort_all();
                } else if is_news && !self.has_left_session && !self.setup.shutdown.is_cancelled() {
                    tracing::warn!(node = %self.name(), "no session with the supervisor: {why}");
                }
                self.last_disconnect = why;
                self.setup.leadership.session_lost(now);
                self.publish();
            }
            SessionEvent::Down(message) => match message.kind {
                Some(Down::Welcome(welcome)) => self.welcome(&welcome),
                Some(Down::Command(command)) => self.handle_command(command),
                Some(Down::ReadOutput(asked)) => self.output_requests.add(asked, self.now()),
                Some(Down::FindAttempts(asked)) => {
                    let attempts = self.setup.attempts.find(&asked);
                    self.send(Up::Attempts(v1::FoundAttempts { id: asked.id, attempts }));
                }
                Some(Down::Legacy(legacy)) => self.inherit(&legacy),
                Some(Down::Rules(rules)) => self.obey(rules),
                Some(Down::Ping(v1::Ping { id })) => self.send(Up::Pong(v1::Pong { id })),
                // A kind of message that this version does not know.
                None => {}
            },
        }
    }

    fn obey(&mut self, rules: v1::RequestRules) {
        let limits = rules.limits.clone().unwrap_or_default();
        self.setup.host.home.obey(rules);
        self.setup.host.kept.keep_limits(&limits);
        self.scheduled_wards = limits.scheduled_wards;
    }

    /// Puts the supervisor in charge, unless the node has seen a higher epoch.
    fn welcome(&mut self, welcome: &v1::Welcome) {
        #[cfg(any(test, feature = "testing"))]
        if self.setup.hooks.has(crate::control::hooks::Flaw::ForgetsEpochs) {
            self.setup.leadership.epoch = 0;
        }
        let grace = wire::to_duration(welcome.mandate_grace).unwrap_or(Duration::from_secs(2));
        if !self.setup.leadership.hand_over(welcome.epoch, grace) {
            tracing::warn!(
                epoch = welcome.epoch,
                highest = self.setup.leadership.epoch,
                "refused a supervisor with an old epoch"
            );
            self.link = None;
            return;
        }
        #[cfg(any(test, feature = "testing"))]
        self.setup.hooks.obeyed(welcome.epoch);
        if let Some(rules) = &welcome.rules {
            self.obey(rules.clone());
        }
        self.setup.host.home.asks_to_replace.store(welcome.replaces_copies, Relaxed);
        self.died = None;
        self.pending_actions.clear();
        (self.welcomed, self.maintenance.owes_results) = (true, true);
        self.last_disconnect.clear();
        self.report_interval = wire::to_duration(welcome.pulse_interval)
            .unwrap_or(Duration::from_millis(500))
            .clamp(Duration::from_millis(20), Duration::from_mins(1));
        self.next_report = self.now();
        tracing::info!(node = %self.name(), epoch = welcome.epoch, "connected to the supervisor");
        self.publish();
    }

    /// Keeps the groups and restart counts with which the node's own steward continues if the supervisor is
    /// lost.
    fn inherit(&mut self, legacy: &v1::Legacy) {
        let (host, node) = (&self.setup.host, self.setup.info.name.as_str());
        let ward = |slot: usize| Some(WardId::new(node, host.name(slot.try_into().ok()?)?));
        self.setup.leadership.legacy = wire::legacy(legacy, self.now(), self.setup.leadership.boot, ward);
    }

    /// Puts the node's own steward in charge.
    fn take_over(&mut self) {
        self.setup.host.home.asks_to_replace.store(false, Relaxed);
        self.interrupt_trials();
        let reports = self.setup.host.reports();
        let actions = self.setup.leadership.take_over(self.now(), reports, &self.setup.host.wards);
        self.pending_actions.extend(actions);
    }

    /// Does everything that is done at intervals: collects heartbeats, sends reports and errors, and takes
    /// over from a supervisor that has been lost for too long.
    fn sweep(&mut self) {
        let now = self.now();
        self.setup.host.state.retry_failed_writes();
        wardkeep_proto::error::tell_kept_back(Instant::now());
        let active_time = self.setup.runtime.sweep(now);
        self.setup.host.sweep(active_time);
        self.setup.host.excuse_waiting_wards();
        if let Some(systemd @ Systemd { interval: Some(interval), .. }) = &self.setup.systemd
            && now >= self.next_pulse
        {
            self.next_pulse = now + *interval;
            systemd.pulse();
        }
        // What is measured between Hello and Welcome would reach nobody, and is not measured again if nothing
        // changes.
        if (self.welcomed || self.link.is_none())
            && let Some(usages) = self.maintenance.run_if_due(&mut self.setup.host, now)
        {
            self.publish();
            self.send(Up::Usages(usages));
        }
        self.report_request_evidence();
        self.output_requests.write(&self.setup.host);
        self.continue_deploys();
        self.setup.host.review_due_releases();
        self.publish_if_due();
        if self.setup.leadership.grace_is_over(now) {
            tracing::warn!(node = %self.name(), "supervisor lost: the node now restarts its own wards");
            self.report_interval = OWN_REPORT_INTERVAL;
            self.take_over();
            self.publish();
        }
        if self.welcomed && self.link.is_some() && !self.has_left_session {
            if let Some(records) = self.setup.symbolizer.next(&self.setup.error_buffer) {
                self.setup.tracebacks.add(records, now);
            }
            self.send_errors_due(now);
        }
        if now >= self.next_report {
            self.next_report = now + self.report_interval;
            self.report();
        }
        if self.setup.leadership.next_wake().is_some_and(|due| due <= now) {
            self.tell_own_steward(Event::Tick);
        }
    }

    fn show_health(&self, slot: u32, state: v1::WardState) {
        let copies = self.setup.host.at(slot).and_then(|hosted| hosted.copies());
        let is_up = copies.map_or(state == v1::WardState::Running, |copies| copies.ready > 0);
        let is_serving = is_up && !self.setup.draining.load(Relaxed);
        for service in self.setup.host.services(slot) {
            self.setup.health.set_serving(service, is_serving);
        }
    }

    fn drain(&mut self, on: bool) {
        let on_trial = self.setup.info.on_trial;
        let on = on || on_trial;
        let why = if on_trial { "the node is on trial" } else { "the node is drained or stopping" };
        self.setup.draining.store(on, Relaxed);
        self.setup.host.home.outgoing.is_on_trial.store(on_trial, Relaxed);
        self.setup.health.set_problem(on.then_some(why));
        for hosted in &self.setup.host.wards {
            self.show_health(hosted.slot, wire::state(hosted.phase));
        }
        self.send(Up::DrainChange(v1::DrainChange { draining: on }));
        self.publish();
    }
}
