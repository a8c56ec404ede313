//! The pool's part for copies that are processes: it carries out the [plan].

use std::future::pending;

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::time::{Instant, sleep};
use wardkeep_process::Protocol;
use wardkeep_proto::v1;

use super::{
    LOOK_INTERVAL, Member, Pool, event,
    kind::{Kind, Outlook},
};
use crate::serving::{
    background::FIRST_SECONDS,
    plan::{self, Stage, Step},
    run::Launch,
};

/// So many silent copies may finish their calls at a time. If a database hangs, each replacement falls silent, too.
const MAX_SILENT_COPIES: usize = 8;

pub(super) struct Processes;

impl Kind for Processes {
    fn news(&mut self, is_down: bool) -> BoxFuture<'_, ()> {
        if is_down { pending().boxed() } else { sleep(LOOK_INTERVAL).boxed() }
    }

    fn follow(&mut self, pool: &mut Pool) {
        if pool.is_up() {
            pool.look_for_kills();
            pool.look_at_sizes();
            pool.follow_plan();
        }
    }

    fn outlook(&self, pool: &Pool) -> Outlook {
        Outlook {
            wanted: pool.run.serve.copies,
            ready_after_roll: (!pool.is_in_first_seconds()).then_some(pool.run.serve.copies),
            has_started: pool.has_renewed_its_copies(),
            holds_calls: true,
            keeps_candidate: true,
            ..Outlook::default()
        }
    }
}

impl Pool {
    fn follow_plan(&mut self) {
        self.retire_silent_copies();
        self.waits_for = self.run.incarnation.home.guard.wait_for_earlier(&self.run.incarnation.ward);
        if self.waits_for.is_some() || self.is_between_releases() {
            return;
        }

        while self.is_up() {
            let is_exclusive = self.run.is_exclusive() && !self.next_start_would_fail();
            let wanted =
                self.run.serve.copies - usize::from(self.has_lent_a_copy && self.run.serve.copies > 1);
            let mut step = if self.run.program.is_background() {
                plan::next_in_background(&self.stages(), wanted, !self.is_in_first_seconds())
            } else {
                plan::next(&self.stages(), wanted, is_exclusive)
            };
            if step == Some(Step::Start) {
                if !self.backoff.is_due(Instant::now()) {
                    return;
                }
                step = self.step_within_memory(wanted);
            }

            match step {
                Some(Step::Retire(index)) => {
                    if is_exclusive && self.waits_for_writes(index) {
                        return;
                    }
                    let patience = self.run.patience();
                    self.pass_on_sessions(index);
                    match self.time_as_spare(index) {
                        Some(time) => {
                            let member = self.members.remove(index);
                            self.keep_spare(member, None, time);
                        }
                        None => self.retire(index, self.run.spec.grace, patience, false),
                    }
                    self.publish_offer();
                }
                Some(Step::Start) => self.start_copy(),
                None => return,
            }
        }
    }

    /// Whether the variables for the copy that replaces another cannot be read. Such a start makes no process, so the old one may stay.
    fn next_start_would_fail(&self) -> bool {
        self.run.release.get().is_none()
            && self.run.last_ready.load().is_none()
            && self.ready().any(|it| it.is_outdated(&self.run))
            && self.run.program.resolved().is_err()
    }

    /// What the [plan] knows of each copy.
    pub(super) fn stages(&self) -> Vec<(Stage, bool)> {
        self.members.iter().map(|it| (it.stage, it.is_outdated(&self.run))).collect()
    }

    /// An old copy that gets no calls still works until it has ended, with its old variables.
    fn has_renewed_its_copies(&self) -> bool {
        let is_new = |it: &Member| it.incarnation == self.run.incarnation.number;
        let has_old_work = self.run.program.is_background() && !self.members.iter().all(is_new);
        self.ready().next().is_some_and(is_new) && !has_old_work && self.room.stops_first.is_none()
    }

    /// Whether new copies that get no calls have yet to show that they keep running.
    pub(super) fn is_in_first_seconds(&self) -> bool {
        let oldest =
            self.ready().filter(|it| it.is_of(&self.run)).filter_map(|it| Some(it.ready.as_ref()?.0)).min();
        self.run.program.protocol == Protocol::None
            && oldest.is_some_and(|since| since.elapsed() < FIRST_SECONDS)
    }

    /// Makes room for the replacement of each copy that looks frozen, but may still finish its calls.
    fn retire_silent_copies(&mut self) {
        let is_silent = |it: &Member| it.stage == Stage::Ready && it.endpoint.state().health.is_given_up();
        while let Some(index) = self.members.iter().position(is_silent) {
            let leaving = self.members.iter().filter(|it| it.stage == Stage::Leaving).count();
            if leaving >= self.run.serve.copies.max(MAX_SILENT_COPIES) {
                return;
            }
            self.retire(index, self.run.spec.grace, self.run.time_for_last_calls(), false);

            let endpoint = &self.members[index].endpoint;
            let text = format!(
                "{endpoint} neither answers nor uses the processor; it is replaced, and may finish its calls"
            );
            self.report(Some(event(endpoint.number, text)));
        }
    }

    fn start_copy(&mut self) {
        // A link may move between the starts of the first two copies.
        let starting = self.members.iter().find(|it| it.stage == Stage::Starting && it.is_of(&self.run));
        if let Some(release) = starting.map(|it| &it.endpoint.started.release).filter(|it| it.has_moved()) {
            self.run.last_ready.store(Some(release.clone()));
        }

        let is_beside_others = self.ready().next().is_some() && !self.run.program.is_background();
        match self
            .launch(&self.run.clone(), if is_beside_others { Launch::Newcomer } else { Launch::Process })
        {
            Ok(member) => self.members.push(member),
            Err(ended) => {
                self.ended_in_trial(self.started, &ended);
                let exit = v1::CopyExit { copy: self.started, ..Default::default() };
                self.copy_failed(&format!("copy {}", self.started), exit, None, ended);
            }
        }
    }
}
