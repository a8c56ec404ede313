//! Shuts the node down, either for good or before a restart in place.

use std::{iter::from_fn, pin::pin, time::Duration};

use tokio::time::{Instant, Interval, sleep_until, timeout};
use wardkeep_proto::v1::{self, node_message::Kind as Up, steward_message::Kind as Down};
use wardkeep_server::{systemd::Systemd, wire::EXTRA_STOP_TIME};

use crate::{
    control::{
        ControlLoop, GOODBYE_TIMEOUT, OWN_TASKS_TIMEOUT, SERVER_STOP_TIMEOUT, SessionEvent, session,
        sweep_timer,
    },
    restart_hook::HookEnd,
};

/// How long a leaving node waits for the supervisor to take its last errors. That needs a new connection.
const LAST_ERRORS_TIMEOUT: Duration = Duration::from_secs(1);

/// A running job or scheduled command may go on for so long, or for its ward's grace if that is longer.
const LONGEST_WORK: Duration = Duration::from_mins(10);

/// The supervisor stores the end of such work within half a second. It takes work that is open at the goodbye for lost.
const TIME_TO_STORE: Duration = Duration::from_secs(2);

impl ControlLoop {
    /// Takes no new work, and waits for the jobs and the scheduled commands that run. Most of them have no handler for the stop signal.
    pub(crate) async fn finish_accepted_work(&mut self) {
        let Some(what) = self.accepted_work() else { return };
        tracing::info!(node = %self.name(), "not stopping yet: {what} is running");
        // The supervisor then sends no more work. Calls are still taken, because that work may make some.
        self.is_finishing_work = true;
        self.send(Up::DrainChange(v1::DrainChange { draining: true }));
        self.publish();

        let limit =
            Instant::now() + LONGEST_WORK.max(self.setup.host.longest_grace().min(Duration::from_hours(24)));
        let mut busy_at = Instant::now();
        let mut sweep = sweep_timer();
        while busy_at.elapsed() < TIME_TO_STORE && Instant::now() < limit {
            self.put_off_stop(&mut sweep, Self::on_event).await;
            if self.accepted_work().is_some() {
                busy_at = Instant::now();
            }
        }
    }

    fn accepted_work(&self) -> Option<&'static str> {
        let host = &self.setup.host;
        if host.home.jobs.get().is_some_and(|jobs| !jobs.is_empty()) {
            return Some("a job");
        }
        let is_running = |ward: &String| host.slot(ward).and_then(|slot| host.running(slot)).is_some();
        self.scheduled_wards.iter().any(is_running).then_some("a scheduled command")
    }

    /// How long all wards together may take to stop, unless an operator says otherwise.
    pub(crate) fn time_to_stop(&self) -> Duration {
        self.setup.host.longest_grace().saturating_add(EXTRA_STOP_TIME)
    }

    /// Drains the node, asks clients to disconnect, says goodbye to the supervisor, stops all wards in
    /// reverse order and ends the server. Before a restart in place, `grace` is the time for all wards
    /// together. Returns the wards that had not finished when the time was over.
    pub(crate) async fn leave(&mut self, grace: Option<Duration>) -> Vec<String> {
        self.drain(true);
        self.setup.ending.leave();
        self.setup.leadership.resign();
        // The wards share one budget: each gets what is left of it. If the node shuts down for good, a ward
        // also gets no more than its own grace, and the budget is enough for that of each program.
        let for_programs = self.setup.host.graces_of_programs().saturating_add(EXTRA_STOP_TIME);
        let patience = grace.unwrap_or_else(|| self.time_to_stop().max(for_programs));
        let runs_hook = grace.is_some() && self.setup.before_restart.is_set();
        self.say_goodbye(grace.is_some(), if runs_hook { patience.saturating_mul(2) } else { patience });
        self.pending_actions.clear();
        self.finish_release_commands().await;
        if grace.is_none() {
            self.extend_stop_timeout(patience);
        }
        let by = Instant::now().checked_add(patience);
        let (mut sweep, mut cut_off) = (sweep_timer(), Vec::new());
        let is_over = || by.is_some_and(|by| Instant::now() >= by);
        for slot in self.setup.host.stop_order(&self.setup.leadership.groups) {
            let Some(number) = self.setup.host.running(slot) else { continue };
            let left = by.map(|by| by.saturating_duration_since(Instant::now()));
            let (own, mut is_busy) = (self.setup.host.grace(slot), self.setup.host.is_busy(slot));
            let time = if grace.is_some() { left } else { left.map(|left| left.min(own)) };
            if self.setup.host.stop(slot, number, time).is_err() {
                continue;
            }
            let mut limit = by;
            while self.setup.host.running(slot).is_some() {
                tokio::select! {
                    // A program may ask for more time (`EXTEND_TIMEOUT_USEC`), but not for more than the
                    // shared budget.
                    () = sleep_until(limit.unwrap_or_else(Instant::now)), if limit.is_some() => {
                        limit = None;
                        drop(self.setup.host.stop(slot, number, Some(Duration::ZERO)));
                    }
                    noticed = self.setup.host.noticed() => self.setup.host.settle(noticed),
                    // The supervisor still gets reports and answers.
                    _ = sweep.tick() => self.sweep(),
                    Some(event) = self.session_events.recv() => self.on_event_while_leaving(event),
                }
                self.settle();
                is_busy = if is_over() { is_busy } else { self.setup.host.is_busy(slot) };
            }
            if let Some(ward) = self.setup.host.name(slot).filter(|_| is_busy && is_over()) {
                tracing::warn!(node = %self.name(), %ward, "the shutdown timed out, so the ward's work was cut off");
                cut_off.push(ward.to_string());
            }
        }
        let left = by.map_or(patience, |by| by.saturating_duration_since(Instant::now()));
        // No sweep feeds the watchdog from here on.
        self.setup.systemd.iter().for_each(Systemd::pulse);
        let _ = timeout(left, self.setup.host.close_pools()).await;
        let _ = timeout(OWN_TASKS_TIMEOUT, self.output_requests.finish_writing(&self.setup.host)).await;
        // The last snapshot does not wait.
        self.setup.snapshots.next = Instant::now();
        self.publish();
        // All programs have ended. The guard must end, too, or the next image of this process would inherit
        // it as a zombie.
        self.setup.host.home.guard.dismiss().await;
        self.setup.health.close();
        self.setup.ending.stop();
        let _ = timeout(SERVER_STOP_TIMEOUT, self.setup.server.join_next()).await;
        self.setup.host.home.fatal_requests.close();
        self.record_last_errors().await;
        if self.link.take().is_some() {
            // Our side of the session is closed now. The supervisor closes its side when it has read
            // everything.
            let closed = async {
                while !matches!(self.session_events.recv().await, Some(SessionEvent::Lost(_)) | None) {}
            };
            let _ = timeout(GOODBYE_TIMEOUT, closed).await;
        }
        cut_off
    }

    /// Runs the program's own shutdown, and feeds systemd's watchdog meanwhile.
    pub(crate) async fn run_restart_hook(&mut self, limit: Duration) -> HookEnd {
        let mut hook = pin!(self.setup.before_restart.run(&self.setup.host.home.runtime, limit));
        let mut pulses = sweep_timer();
        loop {
            tokio::select! {
                biased;
                end = &mut hook => return end,
                _ = pulses.tick() => self.setup.systemd.iter().for_each(Systemd::pulse),
            }
        }
    }

    /// Call it before the wards stop, so that the supervisor does not take their ends for failures. It then ends the session.
    fn say_goodbye(&mut self, restarting: bool, stops_within: Duration) {
        let stops_within = Some(wardkeep_proto::duration(stops_within));
        self.send(Up::Goodbye(v1::Goodbye { restarting, stops_within }));
        self.has_left_session = self.welcomed;
    }

    /// Sends the errors that the session has not taken, for example why a ward did not stop cleanly. They get no function
    /// names, because reading those would delay a restart.
    pub(crate) async fn record_last_errors(&mut self) {
        if !self.has_left_session {
            return;
        }
        let Some(supervisor) = self.setup.supervisor.clone() else { return };
        let setup = &mut *self.setup;
        let mut messages = Vec::from_iter(from_fn(|| setup.tracebacks.take(&setup.host, Duration::MAX)));
        messages.extend(setup.symbolizer.abandon());
        messages.extend(from_fn(|| setup.error_buffer.take()));
        if !messages.is_empty() {
            let _ = timeout(LAST_ERRORS_TIMEOUT, session::record_errors(&supervisor, messages)).await;
        }
    }

    /// A migration must not end half way, and needs its database. Its `release_timeout` bounds this.
    async fn finish_release_commands(&mut self) {
        if let Err(why) = self.check_no_release_command() {
            tracing::warn!(node = %self.name(), "not stopping yet: {why}");
        }
        let mut sweep = sweep_timer();
        while self.check_no_release_command().is_err() {
            self.put_off_stop(&mut sweep, Self::on_event_while_leaving).await;
        }
    }

    /// One turn of the control loop while the wards may not stop yet.
    async fn put_off_stop(&mut self, sweep: &mut Interval, on_event: fn(&mut Self, SessionEvent)) {
        tokio::select! {
            noticed = self.setup.host.noticed() => self.setup.host.settle(noticed),
            _ = sweep.tick() => self.sweep(),
            Some(event) = self.session_events.recv() => on_event(self, event),
        }
        self.settle();
        self.extend_stop_timeout(Duration::ZERO);
    }

    fn extend_stop_timeout(&self, time: Duration) {
        if let Some(systemd) = &self.setup.systemd {
            systemd.extend_timeout(time);
        }
    }

    /// Handles events of the session while the node shuts down. Commands are refused, and output can still be
    /// read.
    fn on_event_while_leaving(&mut self, event: SessionEvent) {
        match &event {
            SessionEvent::Down(message) => match message.kind {
                Some(Down::Command(_)) => self.welcomed = false,
                Some(Down::ReadOutput(_)) => {}
                _ => return,
            },
            // Do not reconnect.
            SessionEvent::Lost(_) => self.session.abort_all(),
            SessionEvent::Connected(_) => return,
        }
        self.on_event(event);
    }
}
