//! Carries out a change of a container: drains its copy, asks the engine, and notes how that has ended.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::Instant;
use wardkeep_process::containers::{Change, Container, Role, State};
use wardkeep_proto::v1;

use super::{Containers, LAST_CALLS, Member, Outcome, Pool, Progress};
use crate::serving::{copies::Endpoint, plan::Stage, pool::event};

/// Between two restarts of a container.
const PAUSES: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_mins(10);

/// A call of this age may keep its copy from being restarted for much longer.
const LONG_CALL: Duration = Duration::from_secs(2);

/// A copy that drains takes no calls for so long before its time is over.
const LAST_OF_DRAIN: Duration = Duration::from_secs(10);

impl Containers {
    /// The copies that answer, and whose restart waits for a long call.
    pub(super) fn stand_ins(&self, pool: &Pool) -> Vec<Arc<Endpoint>> {
        let can_stand_in = |member: &&Member| {
            let record = member.endpoint.container().and_then(|it| self.records.get(&it.id));
            let awaits_restart = record.is_some_and(|it| it.change == Some(Change::Restart));
            let has_time = member
                .orders
                .borrow()
                .is_some_and(|leave| leave.since.elapsed() + LAST_OF_DRAIN < leave.patience);
            let state = member.endpoint.state();
            let answers = state.health.is_ready() && state.health.takes_calls();
            awaits_restart
                && has_time
                && answers
                && state.calls.values().any(|call| !call.streams && call.sent + LONG_CALL < pool.copies.now())
        };
        pool.members.iter().filter(can_stand_in).map(|member| member.endpoint.clone()).collect()
    }

    /// Notes a change, and lets the copy of its container finish its calls if the change ends that.
    pub(super) fn decide(&mut self, pool: &mut Pool, id: &str, change: Change) {
        let Some(record) = self.records.get_mut(id) else { return };
        let trouble = record.trouble.clone();
        let is_paused = !record.paused_for.is_zero();
        let is_asked = std::mem::take(&mut record.is_asked);
        if matches!(change, Change::Start | Change::Restart) && !is_asked {
            record.backoff.fail(Instant::now(), PAUSES);
        }
        record.change = Some(change.clone());
        if matches!(change, Change::Start | Change::Replace(_)) {
            return;
        }

        let copy = pool.members.iter().position(|it| it.stage != Stage::Leaving && it.has_container(id));
        let Some(index) = copy else { return };
        let endpoint = pool.members[index].endpoint.clone();
        let run = pool.run.clone();
        let grace =
            if is_paused || endpoint.state().health.is_frozen() { Duration::ZERO } else { run.spec.grace };
        if change == Change::Remove {
            pool.pass_on_sessions(index);
        }
        pool.retire(index, grace, if trouble.is_some() { grace } else { LAST_CALLS.max(grace) }, false);
        pool.publish_offer();
        if change != Change::Restart {
            return;
        }

        let neighbour = self.own().find(|it| it.id == id).and_then(|it| it.needs_restart_after.as_ref());
        if let Some(neighbour) = neighbour {
            let text = format!("{endpoint} is restarted, because {neighbour} has been");
            pool.report(Some(event(endpoint.number, text)));
        }
        if let Some((what, container)) = trouble.zip(endpoint.container()) {
            let source = run.incarnation.source(endpoint.number);
            let ended =
                run.not_serving(format!("container {}", container.name), what, run.tail.last_words(source));
            let exit = v1::CopyExit { copy: endpoint.number, ..Default::default() };
            pool.copy_failed(&format!("{endpoint} is restarted; it"), exit, Some(endpoint.started.at), ended);
        }
    }

    /// Gives the engine the changes whose containers have finished their calls.
    pub(super) fn begin_changes(&mut self, pool: &mut Pool) {
        let mut due = Vec::new();
        for (id, record) in self.records.iter_mut().filter(|(_, it)| !it.is_being_changed) {
            let Some(change) = record.change.clone() else { continue };
            let container = self.service.containers.iter().find(|it| it.id == *id && it.state.is_wanted());
            let is_successor =
                |it: &Container| it.role == Role::Successor(id.clone()) && it.state == State::Running;
            let is_needed = container.is_some_and(|it| it.role == Role::Member)
                && !self.service.containers.iter().any(is_successor);
            let is_drained = !pool.members.iter().any(|it| it.has_container(id));
            let is_due = change != Change::Remove
                || self.refusal.as_ref().is_none_or(|(_, at)| at.elapsed() > *PAUSES.start());
            if container.is_none() && change != Change::Remove {
                // Somebody has stopped it meanwhile.
                record.change = None;
            } else if is_needed && change == Change::Remove {
                // Its successor has ended while it finished its calls.
                record.change = None;
                record.adopted = None;
            } else if is_due && (is_drained || matches!(change, Change::Replace(_))) {
                record.is_being_changed = true;
                due.push((id.clone(), change));
            }
        }

        for (id, change) in due {
            let errand = match change {
                Change::StopFor(image) => self.migrate(pool, id.clone(), image),
                change => Some(self.engine.change(&id, change)),
            };
            match errand {
                Some(errand) => self.errands.push(errand.map(|ended| (id, ended)).boxed()),
                None => self.errand_ended(pool, (id, Ok(()))),
            }
        }
    }

    pub(super) fn errand_ended(&mut self, pool: &mut Pool, (id, ended): Outcome) {
        let Some(record) = self.records.get_mut(&id) else { return };
        record.is_being_changed = false;
        match (record.change.take(), ended) {
            (Some(Change::Replace(_)), Err(why)) => pool.end_trial(Progress::Hindered(why)),
            (Some(Change::StopAndReplace(_) | Change::StopFor(_)), Err(why)) => {
                record.adopted = None;
                pool.end_trial(Progress::Hindered(why));
            }
            (change, Err(why)) => {
                self.refusal = Some((why, Instant::now()));
                // Its successor stays, so it has to go. Any other is taken as it is.
                if change == Some(Change::Remove) {
                    record.change = change;
                } else {
                    record.adopted = None;
                }
            }
            (Some(Change::StopFor(_)), Ok(())) => record.adopted = None,
            (Some(Change::Start | Change::Restart), Ok(())) => record.restarted_at = Some(Instant::now()),
            _ => {}
        }
    }
}
