//! The pool's part for a program that runs once at a time. From its end until the next process is ready, calls wait.

use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::{sync::watch, time::Instant};

use super::Pool;
use crate::serving::{
    plan::Stage,
    release_command::{ReleaseCommand, State, is_running},
};

/// After the new release has failed, the order to go back comes within a second. Without a supervisor, it is started again.
const WAY_BACK_WITHIN: Duration = Duration::from_secs(5);

/// Why no process runs, or is about to.
#[derive(Default)]
pub(super) struct Gap {
    /// It runs when the old process has ended.
    pub(super) next_command: Option<ReleaseCommand>,
    command: Option<watch::Receiver<State>>,
    /// Set from the order for the command, until the deploy rolls or ends.
    pub(super) awaits_release: bool,
    awaits_way_back_until: Option<Instant>,
}

impl Gap {
    pub(super) fn run_alone(&mut self, command: ReleaseCommand) {
        self.next_command = Some(command);
        self.awaits_release = true;
    }

    pub(super) fn trial_ended(&mut self) {
        self.next_command = None;
        self.awaits_release = false;
    }

    pub(super) fn release_failed(&mut self) {
        self.awaits_way_back_until = Some(Instant::now() + WAY_BACK_WITHIN);
    }

    pub(super) fn release_chosen(&mut self) {
        self.awaits_way_back_until = None;
    }

    pub(super) fn awaits_way_back(&self) -> bool {
        self.awaits_way_back_until.is_some_and(|until| Instant::now() < until)
    }
}

impl Pool {
    /// Stops the process for a release command, and runs that. Returns whether no process may start now.
    pub(super) fn is_between_releases(&mut self) -> bool {
        if self.gap.next_command.is_some()
            && let Some(index) = self.members.iter().position(|it| it.stage != Stage::Leaving)
            && !self.waits_for_writes(index)
        {
            self.retire(index, self.run.spec.grace, self.run.patience(), false);
        }
        if self.members.is_empty()
            && let Some(command) = self.gap.next_command.take()
        {
            self.gap.command = Some(command.state.subscribe());
            self.started += 1;
            self.leftovers.push(command.run(self.started).boxed());
        }

        if self.gap.command.as_ref().is_some_and(is_running) {
            self.waits_for = Some("calls wait for its release_command".to_owned());
            return true;
        }
        self.gap.awaits_release || self.gap.awaits_way_back()
    }

    /// Whether a copy that is to leave goes on serving, because it has begun work that cannot be repeated. That work may take
    /// minutes, and new calls could not wait so long.
    pub(super) fn waits_for_writes(&mut self, index: usize) -> bool {
        let now = self.copies.now();
        let member = &mut self.members[index];
        let due_since = *member.due_since.get_or_insert(now);
        if !member.is_well() || now - due_since >= self.run.time_for_last_calls() {
            return false;
        }

        let state = member.endpoint.state();
        let mut earlier = state.calls.values().filter(|call| call.sent <= due_since && !call.streams);
        let has_writes = earlier.any(|call| call.is_job || call.request.is_none());
        if has_writes && now - due_since > Duration::from_secs(1) {
            self.waits_for = Some(format!("{} serves on until it has finished a long call", member.endpoint));
        }
        has_writes
    }
}
