//! Keeps the releases of programs that serve up to date: what is in their files, and which copies get calls.

use std::sync::Arc;

use wardkeep_proto::v1;

use crate::{
    process::{Program, Release, Releases, Started},
    ward::{HostedWard, Ward, WardTable},
};

impl HostedWard {
    /// How each ready copy was started.
    pub(crate) fn started(&self) -> Vec<Started> {
        self.pool().map(|pool| pool.copies.started()).unwrap_or_default()
    }
}

impl WardTable {
    /// The releases that the node remembers of a program that serves.
    pub(crate) fn releases(&mut self, slot: u32) -> Option<&mut Releases> {
        let index = self.index(slot)?;
        let HostedWard { ward, more, .. } = &mut self.wards[index];
        let program = ward.program().filter(|program| program.serve.is_some())?;
        let load = || {
            Box::new(Releases::load(self.state.file("release", ward.name()), self.home.node.clone(), program))
        };
        Some(more.as_mut()?.releases.get_or_insert_with(load))
    }

    fn program_and_copies(&self, slot: u32) -> Option<(Arc<Program>, Vec<Started>)> {
        let hosted = self.at(slot)?;
        Some((hosted.ward.program()?.clone(), hosted.started()))
    }

    /// Lets the next start of a ward use what is in its files, unless that is a rejected release.
    pub(crate) fn adopt_release(&mut self, slot: u32, force: bool) {
        let Some((program, copies)) = self.program_and_copies(slot) else { return };
        let Some(releases) = self.releases(slot) else { return };
        releases.adopt(&program, &copies, force);
        self.review_releases(slot);
    }

    /// Whether a restart with this description would start a rejected release. `is_new_release`: its command, folder or
    /// variables have changed.
    pub(crate) fn would_start_rejected(&mut self, ward: &Ward, is_new_release: bool) -> bool {
        let mut find = || {
            let slot = self.slot(ward.name())?;
            let (program, copies) = self.program_and_copies(slot)?;
            let releases = self.releases(slot).filter(|it| it.has_history() && program.engine.is_none())?;
            if !is_new_release {
                return Some(releases.would_start_rejected(&program, &copies));
            }
            Some(releases.is_rejected(&Release::of(&ward.program()?.resolved().ok()?), &copies))
        };
        find() == Some(true)
    }

    /// Takes what the supervisor says about the releases of a service.
    pub(crate) fn learn_releases(&mut self, service: v1::ServiceReleases) {
        let Some(slot) = self.slot(&service.ward) else { return };
        let Some(releases) = self.releases(slot) else { return };
        releases.learn(service);
        self.review_releases(slot);
    }

    /// Looks at the files of the wards for which that is due.
    pub(crate) fn review_due_releases(&mut self) {
        let is_due = |it: &&HostedWard| {
            it.more.as_ref().and_then(|it| it.releases.as_ref()).is_some_and(|it| it.is_look_due())
        };
        let due = Vec::from_iter(self.wards.iter().filter(is_due).map(|hosted| hosted.slot));
        due.into_iter().for_each(|slot| self.review_releases(slot));
    }

    /// Looks at the files of a ward, tells its pool which copies get calls, and reports what has changed.
    pub(crate) fn review_releases(&mut self, slot: u32) {
        let Some((program, copies)) = self.program_and_copies(slot) else { return };
        let Some(releases) = self.releases(slot).filter(|it| it.has_history()) else { return };
        releases.keep_running(&copies);
        releases.look(&program);
        let standings = releases.standings();
        let now = Some(Box::new((releases.kept_message(), releases.message(&copies))));
        let Some(hosted) = self.at_mut(slot) else { return };
        if let Some(pool) = hosted.pool() {
            pool.copies.set_standings(standings);
        }
        if hosted.more().reviewed != now {
            hosted.more().reviewed = now;
            self.note(slot, None);
        }
    }
}
