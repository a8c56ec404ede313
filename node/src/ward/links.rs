//! Wards that start through the same symbolic link: where it led for each, and which start where it led for a service.

use std::{path::PathBuf, sync::Arc};

use wardkeep_process::{LinkTargets, Program, Release};
use wardkeep_proto::v1;
use wardkeep_server::deploys::releases::MAX_LINKS;

use crate::{
    one_off,
    ward::{HostedWard, WardTable},
};

impl WardTable {
    pub(super) fn note_links(&mut self, slot: u32, targets: impl IntoIterator<Item = (PathBuf, PathBuf)>) {
        let mut links = Vec::new();
        for (path, target) in targets {
            let link =
                v1::FollowedLink { path: path.display().to_string(), target: target.display().to_string() };
            if !links.contains(&link) && links.len() < MAX_LINKS {
                links.push(link);
            }
        }

        let state = self.state.clone();
        let stores_links = self.stores_links;
        let Some(hosted) = self.at_mut(slot) else { return };
        if stores_links && hosted.more().links != links {
            one_off::store_links(&state, hosted.ward.name(), &links);
        }
        hosted.more().links = links;
    }

    pub(super) fn note_links_of_copies(&mut self, slot: u32) {
        let started = self.at(slot).map_or_default(HostedWard::started);
        let mut releases = Vec::from_iter(started.into_iter().map(|it| it.release));
        releases.dedup_by(|one, other| one.has_place_of(other));
        if !releases.is_empty() {
            self.note_links(slot, releases.iter().flat_map(|it| it.link_targets()));
        }
    }

    /// Where the links led for the service that a ward is released with. Empty unless this node has that service.
    pub(super) fn link_targets_of_service(&mut self, slot: u32) -> LinkTargets {
        let service = self.at(slot).and_then(|hosted| self.slot(hosted.ward.rules.release_with.as_ref()?));
        let live = service.and_then(|service| self.releases(service)?.live());
        live.map_or_default(|release| release.link_targets())
    }

    /// The wards of this node that are released with a service.
    pub(super) fn followers_of(&self, slot: u32) -> Vec<u32> {
        let Some(service) = self.at(slot).filter(|it| it.ward.rules.release_with.is_none()) else {
            return Vec::new();
        };
        let follows = |it: &&HostedWard| it.ward.rules.release_with.as_deref() == Some(service.ward.name());
        self.wards.iter().filter(follows).map(|it| it.slot).collect()
    }

    /// Gives a ward with `release_with` the release of its service, until a deploy has given it one. Call it when the ward is
    /// added, too: it may first start after its link has moved.
    pub(crate) fn follow_service(&mut self, slot: u32) {
        let follower = self.at(slot).filter(|hosted| hosted.ward.rules.release_with.is_some());
        let Some(program) = follower.and_then(|hosted| hosted.ward.program().cloned()) else { return };
        let targets = self.link_targets_of_service(slot);
        let Some(releases) = self.releases(slot) else { return };
        if program.engine.is_some() || releases.own.good.get().is_some() {
            return;
        }

        if (releases.live().is_none() || !targets.is_empty())
            && let Ok(program) = program.resolved()
        {
            releases.own.last_ready.store(Some(releases.read(&program, &targets)));
        }
    }

    /// A migration that starts with the node belongs to the last good release of the service that waits for it.
    pub(super) fn program_in_good_release(&mut self, slot: u32) -> Option<Arc<Program>> {
        let hosted = self.at(slot)?;
        let ward = &hosted.ward;
        let starts_with_node = hosted.number == 0 && !ward.spec.manual_start;
        if !starts_with_node || !ward.is_ready_when_done() || ward.has_pool() {
            return None;
        }

        let program = ward.program()?.clone();
        let waits = |it: &&HostedWard| it.ward.rules.after_here().any(|name| name == ward.name());
        let waiting = Vec::from_iter(self.wards.iter().filter(waits).map(|it| it.slot));
        let good = waiting.into_iter().find_map(|slot| self.releases(slot)?.own.good.get().cloned())?;
        let release = Release::of_program_through(&program.resolved().ok()?, &good.link_targets());
        release.has_moved().then(|| Arc::new(release.program(&program)))
    }
}
