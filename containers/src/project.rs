//! All containers of the project, and the services that they make. It does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bollard::models::{ContainerInspectResponse, ContainerSummary};
use chrono::{DateTime, Utc};
use tokio::{sync::watch, time::Instant};
use wardkeep_node::{
    containers::{CallCounter, Container, Health, Role, Service, State},
    outgoing::CopyCalls,
};

use super::{
    container::{Known, REPLACES, SERVICE},
    first_check,
    labels::{Description, dependencies, depends_on},
    settings,
};
use crate::engine::Event;

/// A service without containers stays a ward for so long. Compose may be about to make new ones.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Published {
    /// What its labels say, and the container that has them.
    description: (Description, String),
    seen_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Project {
    own_id: String,
    pub(super) is_podman: bool,
    /// Those of an earlier process, until their removal begins.
    pub(super) left_candidates: Vec<Known>,
    /// When we have last restarted or replaced a container of each service.
    pub(super) renewed_at: BTreeMap<String, DateTime<Utc>>,
    /// The ID and the name of the image of each service's latest deploy.
    pub(super) deployed: BTreeMap<String, (String, String)>,
    /// Each service that can be deployed, with the ID of each image that it runs.
    pub(super) running_images: watch::Sender<BTreeSet<(String, String)>>,
    /// See [`first_check::awaited`].
    pub(super) awaited: watch::Sender<BTreeSet<(String, SocketAddr)>>,
    /// By ID.
    pub(super) containers: BTreeMap<String, Known>,
    /// The labelled ones, by name.
    services: BTreeMap<String, Published>,
    /// Of all that have ever been labelled. A ward may outlive its service, and see it come back.
    senders: BTreeMap<String, watch::Sender<Arc<Service>>>,
    pub(super) descriptions: watch::Sender<BTreeMap<String, Description>>,
    pub(super) images: Arc<BTreeSet<String>>,
    /// The image that each tag names.
    pub(super) tagged: BTreeMap<String, Option<String>>,
    /// The IDs of the containers that have to be inspected.
    pub(super) stale: BTreeSet<String>,
    pub(super) are_images_stale: bool,
    pub(super) last_event: DateTime<Utc>,
    pub(super) engine_problem: Option<String>,
    /// By service.
    pub(super) port_problems: BTreeMap<String, String>,
    /// By the ID of the container that makes them.
    pub(super) calls: HashMap<String, CallCounter>,
    /// The ID of the container that has each.
    addresses: HashMap<IpAddr, String>,
}

impl Project {
    pub(super) fn new(own_id: String, is_podman: bool) -> Self {
        // The engine takes 0 for "from now on".
        Self {
            own_id,
            is_podman,
            last_event: DateTime::from_timestamp_nanos(1_000_000_000),
            ..Self::default()
        }
    }

    pub(super) fn own(&self) -> Option<&Known> {
        self.containers.get(&self.own_id)
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.containers.contains_key(id)
    }

    pub(super) fn service(&self, name: &str) -> Option<watch::Receiver<Arc<Service>>> {
        Some(self.senders.get(name)?.subscribe())
    }

    pub(super) fn caller(&self, address: IpAddr) -> Option<Arc<CopyCalls>> {
        self.calls.get(self.addresses.get(&address)?)?.upgrade()?.downcast().ok()
    }

    pub(super) fn tags(&self) -> BTreeSet<String> {
        self.replicas().map(|(_, it)| it.tag().to_owned()).filter(|tag| !tag.is_empty()).collect()
    }

    pub(super) fn has_new_tag(&self) -> bool {
        self.tags().iter().any(|tag| !self.tagged.contains_key(tag))
    }

    /// `None`: it has been removed.
    pub(super) fn set(&mut self, id: &str, inspected: Option<ContainerInspectResponse>) {
        if let Some(inspected) = inspected {
            self.containers.entry(id.to_owned()).or_default().inspected = inspected;
        } else if let Some(removed) = self.containers.remove(id) {
            for rider in self.containers.values_mut().filter(|it| it.network_owner() == Some(id)) {
                rider.lost_network_of = removed.service().map(str::to_owned);
            }
            self.calls.remove(id);
        }
    }

    /// Returns false if it has been noted before.
    pub(super) fn note(&mut self, event: &Event) -> bool {
        let at = event.at;
        // A new stream begins with the last event of the one before. Others may be a little out of order.
        if at == self.last_event {
            return false;
        }
        self.last_event = self.last_event.max(at);
        if let Some(known) = self.containers.get_mut(&event.id) {
            known.note(&event.action, at, &event.attributes);
        }
        true
    }

    /// The IDs of the containers that have come, gone or changed.
    pub(super) fn differing_from(&self, listed: &[ContainerSummary]) -> BTreeSet<String> {
        let mut differing = BTreeSet::from_iter(self.containers.keys().cloned());
        for summary in listed {
            let (id, text) =
                (summary.id.clone().unwrap_or_default(), summary.status.as_deref().unwrap_or_default());
            let is_same = |known: &Known| {
                let networks =
                    summary.network_settings.iter().filter_map(|it| it.networks.as_ref()).flatten();
                let addresses = BTreeSet::from_iter(networks.map(|(_, it)| &it.ip_address));
                let health = match known.health() {
                    Health::Fine => !text.contains("(unhealthy)") && !text.contains("starting)"),
                    Health::Starting => text.contains("starting)"),
                    Health::Failing(_) => text.contains("(unhealthy)"),
                };
                summary.state.map(|it| it.to_string()) == known.status().map(|it| it.to_string())
                    && (health || !known.state().is_alive())
                    && addresses == known.networks().map(|(_, it)| &it.ip_address).collect()
            };
            if self.containers.get(&id).is_some_and(is_same) {
                differing.remove(&id);
            } else {
                differing.insert(id);
            }
        }
        differing
    }

    pub(super) fn role(&self, known: &Known) -> Role {
        // A late event of a removed container leaves an empty entry, until that is inspected.
        let exists = |id: &str| self.containers.get(id).is_some_and(|it| it.inspected.id.is_some());
        match known.label(REPLACES) {
            _ if known.is_candidate() => Role::Candidate,
            Some(old) if exists(old) => Role::Successor(old.to_owned()),
            _ => Role::Member,
        }
    }

    /// `None` if the service has no labels that work.
    pub(super) fn description(&self, service: &str) -> Option<&Description> {
        self.services.get(service).map(|it| &it.description.0).filter(|it| !it.is_ignored)
    }

    /// The containers of all services, with the name of each one's. Without candidates, and without our own.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (&str, &Known)> {
        let others = self.containers.values().filter(|it| !it.is_candidate() && it.id() != self.own_id);
        others.filter_map(|it| Some((it.service()?, it)))
    }

    /// Whether another service waits for this one to run to its end.
    pub(super) fn is_task(&self, service: &str) -> bool {
        self.containers.values().flat_map(depends_on).any(|it| it.is_task && it.service == service)
    }

    pub(super) fn containers_of<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Known> {
        self.containers.values().filter(move |it| it.service() == Some(service))
    }

    /// The container that has the latest settings of a service.
    pub(super) fn newest<'a>(&'a self, service: &'a str) -> Option<&'a Known> {
        let created =
            |it: &&Known| it.inspected.created.as_ref().and_then(|at| at.parse::<DateTime<Utc>>().ok());
        self.containers_of(service).filter(|it| self.role(it) == Role::Member).max_by_key(created)
    }

    /// Tells the wards how their containers are now.
    pub(super) fn publish(&mut self) {
        let running = self.containers.values().filter(|it| it.state().is_alive());
        self.addresses =
            running.flat_map(|it| it.addresses().map(|(_, ip)| (ip, it.id().to_owned()))).collect();
        self.read_labels();
        let deployable =
            self.replicas().filter(|(name, _)| self.description(name).is_some_and(|it| it.port.is_some()));
        let images = deployable.map(|(name, it)| (name.to_owned(), it.image().to_owned())).collect();
        self.running_images.send_if_modified(|known| std::mem::replace(known, images) != *known);
        for (name, sender) in &self.senders {
            let now = self.services.get(name).map_or_default(|it| self.describe(name, &it.description.0));
            if **sender.borrow() != now {
                sender.send_replace(Arc::new(now));
            }
        }
        let awaited = self.senders.values().flat_map(|it| first_check::awaited(&it.borrow())).collect();
        self.awaited.send_if_modified(|known| std::mem::replace(known, awaited) != *known);
        let described = |(name, published): (&String, &Published)| {
            let (mut description, before) = (published.description.0.clone(), self.descriptions.borrow());
            description.keys.after = match self.newest(name) {
                Some(newest) => dependencies(newest),
                None => before.get(name).map_or_default(|it| it.keys.after.clone()),
            };
            description.keys.after.retain(|other| self.services.contains_key(other));
            (name.clone(), description)
        };
        let now = BTreeMap::from_iter(self.services.iter().map(described));
        self.descriptions.send_if_modified(|known| std::mem::replace(known, now) != *known);
    }

    fn read_labels(&mut self) {
        let own = self.own().and_then(|own| own.label(SERVICE));
        let names = BTreeSet::from_iter(
            self.containers.values().filter_map(Known::service).filter(|it| Some(*it) != own),
        );
        let newest = names.into_iter().filter_map(|name| Some((name, self.newest(name)?)));
        let read = |(name, newest): (&str, &Known)| {
            let known = self.services.get(name).map(|it| &it.description).filter(|(_, id)| id == newest.id());
            let description = known
                .map(|(it, _)| it.clone())
                .or_else(|| Description::read(name, newest.labels()?, self.description(name)));
            (name.to_owned(), description.map(|it| (it, newest.id().to_owned())))
        };
        let read = BTreeMap::from_iter(newest.map(read));
        self.services.retain(|name, it| !read.contains_key(name) && it.seen_at.elapsed() < KEPT_FOR);
        for (name, description) in read.into_iter().filter_map(|(name, it)| Some((name, it?))) {
            self.senders.entry(name.clone()).or_default();
            self.services.insert(name, Published { description, seen_at: Instant::now() });
        }
    }

    fn describe(&self, name: &str, description: &Description) -> Service {
        let problem = description
            .problem
            .as_ref()
            .or(self.port_problems.get(name))
            .or(self.engine_problem.as_ref())
            .cloned()
            .or_else(|| self.neighbour_left_behind(name))
            .or_else(|| self.lost_network(name));
        let Some(newest) = self.newest(name).filter(|_| !description.is_ignored) else {
            return Service { problem, ..Service::default() };
        };
        let networks =
            BTreeSet::from_iter(self.own().into_iter().flat_map(Known::networks).map(|(name, _)| name));
        let port = description.port.map(|(_, port)| port);
        // While compose replaces them, some may be from before the service had its label.
        let labelled = self.containers_of(name).filter(|it| it.is_candidate() || it.is_labelled());
        let mut containers = Vec::from_iter(labelled.map(|it| Container {
            state: self.state_of(it, name, description),
            needs_restart_after: self.restarted_neighbour(it).map(str::to_owned),
            ..it.describe(self.role(it), &networks, port)
        }));
        containers.sort_by(|one, other| one.name.cmp(&other.name));
        Service {
            containers,
            tag: newest.tag().to_owned(),
            tagged: self.tagged.get(newest.tag()).cloned().flatten(),
            images: self.images.clone(),
            problem,
            waits_for: self
                .needed_by(newest, description)
                .into_iter()
                .find_map(|other| self.trouble_of(&other)),
            exclusive: if description.port.is_some() {
                settings::exclusive(newest, self.containers.values(), self.own())
            } else {
                settings::irreplaceable(newest, self.containers.values(), self.own())
            },
            writable: settings::writable(newest),
            is_of_compose_v1: newest.is_of_compose_v1(),
        }
    }

    /// What the end of a container means depends on its service.
    fn state_of(&self, container: &Known, service: &str, description: &Description) -> State {
        let is_missed = container.has_ended_by_itself() && !self.is_task(service);
        match container.state() {
            State::Crashed | State::Stopped if self.is_podman => State::Stopped,
            State::Stopped if is_missed && description.port.is_some() => State::Crashed,
            State::Stopped if is_missed => State::Ended,
            state => state,
        }
    }

    /// Compose 1 does not note `depends_on`. There, a service that gets calls is taken to need all that are only watched.
    fn needed_by(&self, container: &Known, description: &Description) -> Vec<String> {
        if container.is_of_compose_v1() && description.port.is_some() {
            let watched = self.services.iter().filter(|(_, it)| it.description.0.port.is_none());
            return watched.map(|(name, _)| name.clone()).collect();
        }
        dependencies(container)
    }

    /// "db, which is unhealthy", unless one of its containers is well.
    fn trouble_of(&self, service: &str) -> Option<String> {
        let how = |it: &Known| match (it.state(), it.health()) {
            (State::Running, Health::Fine) => None,
            (State::Running, Health::Starting) => Some("is starting"),
            (State::Running, Health::Failing(_)) => Some("is unhealthy"),
            (State::Paused, _) => Some("is paused"),
            _ => Some("does not run"),
        };
        let all = self
            .containers_of(service)
            .filter(|it| !it.is_candidate() && !it.has_finished())
            .map(how)
            .collect::<Option<Vec<_>>>()?;
        Some(format!("{service}, which {}", all.first()?))
    }
}

#[cfg(test)]
mod tests;
