//! The containers that have to be restarted after another service. Pure.
//!
//! A container that shares another's network loses it when that container restarts. Compose applies `restart: true` in `depends_on`
//! after its own restarts, so wardkeep applies it only after those that it makes.

use wardkeep_node::containers::{Health, Role, State};

use super::{container::Known, labels::depends_on, project::Project};

impl Project {
    /// The service after whose restart this container needs one, too.
    pub(super) fn restarted_neighbour<'a>(&'a self, container: &'a Known) -> Option<&'a str> {
        if container.state() != State::Running {
            return None;
        }
        let owner = container.network_owner().and_then(|id| self.containers.get(id));
        let of_network = owner
            .filter(|it| it.state() == State::Running && it.started_at() > container.started_at())
            .and_then(Known::service);

        let is_renewed =
            |service: &&str| self.renewed_at.get(*service).is_some_and(|at| *at > container.started_at());
        let mut declared =
            depends_on(container).filter(|it| it.restarts).map(|it| it.service).filter(is_renewed);
        of_network.or_else(|| declared.find(|service| self.is_back(service)))
    }

    /// Whether all its containers are well, and no deploy is about to replace more of them.
    fn is_back(&self, service: &str) -> bool {
        let containers = Vec::from_iter(
            self.containers_of(service).filter(|it| !it.is_candidate() && it.state() != State::Stopped),
        );
        let Some(first) = containers.first() else { return false };
        containers.iter().all(|it| {
            it.state() == State::Running
                && it.health() == Health::Fine
                && self.role(it) == Role::Member
                && it.image() == first.image()
        })
    }

    /// The problem of both services, if one was recreated without another that uses its network. No restart helps then.
    pub(super) fn lost_network(&self, service: &str) -> Option<String> {
        self.replicas().filter(|(_, it)| it.state() == State::Running).find_map(|(rider, it)| {
            let owner = it
                .lost_network_of
                .as_deref()
                .filter(|owner| [*owner, rider].contains(&service) && self.is_back(owner))?;
            Some(format!(
                "{rider} has lost the network of {owner}; \
                 run `docker compose up -d --force-recreate --no-deps {rider}`"
            ))
        })
    }

    /// The problem of a service whose neighbours need a restart, and have no label that lets us do it.
    pub(super) fn neighbour_left_behind(&self, service: &str) -> Option<String> {
        let is_left = |(name, it): &(&str, &Known)| {
            self.description(name).is_none() && self.restarted_neighbour(it) == Some(service)
        };
        let mut names = Vec::from_iter(self.replicas().filter(is_left).map(|(name, _)| name));
        names.sort_unstable();
        names.dedup();
        (!names.is_empty()).then(|| format!(
            "it was restarted without {}; run `docker compose restart {}`, or add the label wardkeep.watch there",
            names.join(", "), names.join(" ")
        ))
    }
}
