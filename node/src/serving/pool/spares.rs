//! Copies that a roll has taken out of service, but that pages in browsers still need for their assets.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{Member, Pool};
use crate::serving::copies::Copies;

/// If deploys follow each other more quickly, the oldest spare goes early.
const MAX_SPARES: usize = 3;

pub(super) struct Spare {
    pub(super) member: Member,
    /// The list by which a trial finds it.
    list: Option<Arc<Copies>>,
    /// How long it stays after the roll.
    stays_for: Duration,
    rolled_at: Option<Instant>,
}

impl Spare {
    pub(super) fn time_left(&self) -> Duration {
        self.stays_for.saturating_sub(self.rolled_at.map_or_default(|at| at.elapsed()))
    }
}

impl Pool {
    /// For how long a copy of the old release has to outlast a roll. `None` if it need not.
    pub(super) fn time_for_old_assets(&self) -> Option<Duration> {
        let time = self.run.route.record.rules.load().deploy.keep_old_assets;
        (self.copies.pages.lock().has_served_assets() && !time.is_zero()).then_some(time)
    }

    pub(super) fn keep_spare(&mut self, member: Member, list: Option<Arc<Copies>>, stays_for: Duration) {
        member.endpoint.state().lends_assets = true;
        self.spares.push(Spare { member, list, stays_for, rolled_at: None });
        self.publish_ready();
        if self.spares.len() > MAX_SPARES {
            self.retire_spare(0);
        }
    }

    /// The roll is complete.
    pub(super) fn start_time_of_spares(&mut self) {
        for spare in &mut self.spares {
            spare.rolled_at.get_or_insert_with(Instant::now);
        }
    }

    /// Retires those whose time is over, or whose roll or ward has ended early.
    pub(super) fn look_at_spares(&mut self) {
        let is_up = self.is_up();
        let has_trial = self.trial.is_some();
        let stays =
            |spare: &Spare| is_up && spare.rolled_at.map_or(has_trial, |at| at.elapsed() < spare.stays_for);
        while let Some(index) = self.spares.iter().position(|spare| !stays(spare)) {
            self.retire_spare(index);
        }
    }

    pub(super) fn retire_spares(&mut self) {
        while !self.spares.is_empty() {
            self.retire_spare(0);
        }
    }

    /// Makes a spare that has ended a copy that was leaving.
    pub(super) fn spare_ended(&mut self, number: u64) {
        if let Some(index) = self.spares.iter().position(|it| it.member.endpoint.number == number) {
            self.retire_spare(index);
        }
    }

    fn retire_spare(&mut self, index: usize) {
        let Spare { member, list, .. } = self.spares.remove(index);
        list.iter().for_each(|list| list.set(None));
        self.dismiss(member, self.run.spec.grace, self.run.time_for_last_calls());
    }
}
