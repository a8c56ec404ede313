//! Variables that change between deploys. They are applied to the last good release, and to the one before it, so an undo keeps them.

use std::{collections::BTreeSet, sync::Arc};

use wardkeep_proto::v1::{ConfigChange, ReleaseState};
use wardkeep_server::{config_diff::diff, deploys::releases::is_same};

use super::{Releases, Started, kept};
use crate::Release;

impl Releases {
    /// The variables that the last good release would get from the files. `None` if it is lost, or if the files have another command.
    pub fn variables_to_apply(&self, files: &Release, copies: &[Started]) -> Option<BTreeSet<String>> {
        let good = self.own.good.get().filter(|it| it.image().is_none() && !self.is_good_lost)?;
        if !good.is_started_like(files) && !self.is_rejected(files, copies) {
            return None;
        }

        // What a rejected release has changed stays taken back.
        let withdrawn = self.own.withdrawn.as_deref().filter(|it| it.has_code_of(files));
        let rejected = withdrawn.into_iter().chain([files]).find(|it| self.was_rejected_as_it_is(it));
        let changed = good.changed_variables(files);
        Some(match rejected {
            Some(rejected) => &changed & &rejected.changed_variables(files),
            None => changed,
        })
    }

    fn was_rejected_as_it_is(&self, release: &Release) -> bool {
        let marks = release.marks();
        let node = &*self.standings.node;
        let all = self.standings.service.iter().flat_map(|service| &service.releases);
        let mut rejected = all
            .filter(|it| it.state() == ReleaseState::Rejected || it.rejected_on.iter().any(|it| it == node));
        rejected.any(|it| it.marks.iter().any(|it| is_same(it, &marks)))
    }

    /// Returns whether there were any.
    pub fn apply_variables(&mut self, files: &Release, copies: &[Started]) -> bool {
        let Some(names) = self.variables_to_apply(files, copies).filter(|it| !it.is_empty()) else {
            return false;
        };
        let applied = |release: &Arc<Release>| Arc::new(release.with_variables(&names, files));
        let own = &mut self.own;
        own.good = own.good.get().map(applied).map(kept).unwrap_or_default();
        own.previous = own.previous.as_ref().map(applied);
        own.withdrawn = own.withdrawn.as_ref().map(applied);
        self.in_files = None;
        self.store();
        true
    }

    /// What `config apply` would change in the last good release.
    pub fn changes_to(&self, ward: &str, files: &Release, copies: &[Started]) -> Vec<ConfigChange> {
        let Some(good) = self.own.good.get().filter(|it| it.image().is_none()) else { return Vec::new() };
        let after = match self.variables_to_apply(files, copies) {
            Some(names) => good.with_variables(&names, files).entry(ward),
            None if self.is_rejected(files, copies) => return Vec::new(),
            None => files.entry(ward),
        };

        // A command may have secrets in it, too.
        let without_values = |change| ConfigChange { before: String::new(), after: String::new(), ..change };
        diff(&[good.entry(ward)], &[after]).into_iter().map(without_values).collect()
    }
}
