//! Keeps the releases of programs with copies up to date: what is in their files, and which copies get calls.

use std::sync::Arc;

use wardkeep_process::{LastReady, Program, Release, Releases, Started};
use wardkeep_proto::v1;

use crate::ward::{HostedWard, Ward, WardTable};

impl HostedWard {
    /// How each ready copy was started.
    pub(crate) fn started(&self) -> Vec<Started> {
        self.pool().map_or_default(|pool| pool.copies.started())
    }

    /// Lets its next start use what is in the files, unless a deploy has kept a release.
    pub(super) fn forget_last_ready(&mut self) {
        if let Some(releases) = self.more.as_mut().and_then(|more| more.releases.as_mut()) {
            releases.own.last_ready = LastReady::default();
        }
    }
}

impl WardTable {
    /// The releases that the node remembers of a program with copies.
    pub(crate) fn releases(&mut self, slot: u32) -> Option<&mut Releases> {
        let index = self.index(slot)?;
        let HostedWard { ward, more, .. } = &mut self.wards[index];
        let program = ward.program().filter(|program| program.serve.is_some())?;
        let load = || {
            let file = self.state.file("release", ward.name());
            let for_variables = self.state.file_for_variables(&file);
            let mut releases = Releases::load(file, self.home.node.clone(), program);
            releases.keep_variables_in(for_variables);
            Box::new(releases)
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
        let targets = self.link_targets_of_service(slot);
        let Some(releases) = self.releases(slot) else { return };
        let before = releases.live();
        releases.adopt(&program, &targets, &copies, force);
        let has_left_it = releases.live().is_none() && before.is_some_and(|it| it.has_moved());
        self.follow_service(slot);
        self.review_releases(slot);

        if has_left_it {
            self.followers_of(slot).into_iter().for_each(|follower| self.adopt_release(follower, force));
        }
    }

    /// Gives a ward's last good release the variables of its files, wherever its links lead by now. Returns whether there were any.
    pub(crate) fn apply_variables(&mut self, ward: &Ward) -> bool {
        let Some((releases, copies, files)) = self.releases_and_files(ward) else { return false };
        releases.apply_variables(&files, &copies)
    }

    /// The releases of a ward that has had a deploy, its copies, and what a restart would find with this description.
    fn releases_and_files(&mut self, ward: &Ward) -> Option<(&mut Releases, Vec<Started>, Arc<Release>)> {
        let slot = self.slot(ward.name())?;
        let (program, copies) = self.program_and_copies(slot)?;
        let targets = self.link_targets_of_service(slot);
        let releases = self.releases(slot).filter(|it| it.has_history() && program.engine.is_none())?;
        releases.look(&program);
        let files = releases.read(&ward.program()?.resolved().ok()?, &targets);
        Some((releases, copies, files))
    }

    /// What this description would change in the command, the folder and the variables of a ward's last good release.
    pub(crate) fn release_changes(&mut self, ward: &Ward) -> Vec<v1::ConfigChange> {
        let Some((releases, copies, files)) = self.releases_and_files(ward) else { return Vec::new() };
        releases.changes_to(ward.name(), &files, &copies)
    }

    /// Whether a restart with this description would start a rejected release. `is_new_release`: its command, folder or
    /// variables have changed.
    pub(crate) fn would_start_rejected(&mut self, ward: &Ward, is_new_release: bool) -> bool {
        let Some((releases, copies, files)) = self.releases_and_files(ward) else { return false };
        if !is_new_release {
            return releases.would_start_rejected(&copies);
        }
        let has_new_variables = releases.variables_to_apply(&files, &copies).is_some_and(|it| !it.is_empty());
        releases.is_rejected(&files, &copies) && !has_new_variables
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
        let now = Some(Box::new((releases.kept_message(&copies), releases.message(&copies))));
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
