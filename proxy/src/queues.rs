//! One queue in front of the members of each service. Calls wait in it for `--workers`, as with HAProxy's `maxconn`, or under overload.

use std::{collections::BTreeMap, sync::Arc};

use http::Request;
use tokio::sync::watch;
use tonic::body::Body;
use wardkeep_client::{Member, Replicated};
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::WorkerQueue;
use wardkeep_proto::{
    headers::{SESSION, find_header},
    outgoing::Reply,
    sync::Mutex,
};
use wardkeep_server::well_formed::service_of;

use crate::requests::Recording;

/// Callers can make up the names of services.
const MAX_FOUND: usize = 256;

pub(super) struct Queues {
    /// That of the members that name no service has the key `None`.
    by_service: BTreeMap<Option<String>, WorkerQueue>,
    found: Mutex<Found>,
}

/// What has been looked up since the members last changed.
struct Found {
    members: watch::Receiver<Arc<[Member]>>,
    by_service: BTreeMap<String, Option<Arc<Served>>>,
}

/// The queue of a service, and its members.
struct Served {
    queue: WorkerQueue,
    ready: usize,
    /// The names of the others.
    unready: Vec<String>,
}

impl Served {
    /// How many members have workers that count. One that is finishing calls before it exits still does. Otherwise those calls would
    /// take the places of the ready members.
    fn working(&self, channel: &Replicated) -> usize {
        // If none is ready, the channel tries all.
        if self.ready == 0 || self.unready.is_empty() {
            return self.ready + self.unready.len();
        }
        let members = channel.stats().members;
        let has_calls = |name: &&String| members.get(*name).is_some_and(|it| it.in_flight > 0);
        self.ready + self.unready.iter().filter(has_calls).count()
    }
}

impl Queues {
    /// Services that have the same members share a queue.
    pub(super) fn new(file: &ProxyFile, members: &[Member], channel: &Replicated) -> Self {
        let named = members.iter().flat_map(|member| &member.offers).map(|offer| Some(offer.service.clone()));
        let others = members.iter().any(Member::takes_any_service).then_some(None);

        let mut by_members = BTreeMap::new();
        let with_queue = |service: Option<String>| {
            let names = members.iter().filter(|it| serves(it, service.as_deref())).map(|it| &it.name);
            let new = || WorkerQueue::new(file.workers, file.max_wait, file.default_deadline, file.observe);
            let queue = by_members.entry(Vec::from_iter(names)).or_insert_with(new).clone();
            (service, queue)
        };
        Self {
            by_service: named.chain(others).map(with_queue).collect(),
            found: Mutex::new(Found { members: channel.members(), by_service: BTreeMap::new() }),
        }
    }

    /// Sends a call, after it has waited in the queue of its service if that has one.
    pub(super) fn send(&self, channel: &Replicated, request: Request<Body>, recording: &Recording) -> Reply {
        let record = recording.for_channel();
        let Some(queue) = self.find(channel, &request) else { return channel.send_recorded(request, record) };
        let channel = channel.clone();
        let recording = recording.clone();
        Box::pin(queue.send(request, move |request, would_be_limited| {
            if would_be_limited {
                recording.would_be_limited();
            }
            channel.send_recorded(request, record)
        }))
    }

    /// Also tells the queue how many members are working.
    fn find(&self, channel: &Replicated, request: &Request<Body>) -> Option<WorkerQueue> {
        // A session cannot take the next free worker. It waits at its own member, where it holds up no other.
        if self.by_service.is_empty() || find_header(request.headers(), &SESSION).is_some() {
            return None;
        }
        let service = service_of(request);
        let Found { members, by_service } = &mut *self.found.lock();
        if members.has_changed().unwrap_or(false) || by_service.len() >= MAX_FOUND {
            members.mark_unchanged();
            by_service.clear();
        }
        let served = match by_service.get(service) {
            Some(found) => found.clone()?,
            None => {
                let found = self.look_up(service, &members.borrow());
                by_service.entry(service.to_owned()).or_insert(found).clone()?
            }
        };

        if served.queue.has_workers() {
            served.queue.set_servers(served.working(channel));
        }
        Some(served.queue.clone())
    }

    fn look_up(&self, service: &str, members: &[Member]) -> Option<Arc<Served>> {
        let named = members.iter().any(|member| serves(member, Some(service))).then_some(service);
        let queue = self.by_service.get(&named.map(str::to_owned))?;
        let own = members.iter().filter(|member| serves(member, named));
        let (ready, unready): (Vec<_>, Vec<_>) = own.partition(|member| member.is_ready_for(service));
        let unready = unready.iter().map(|member| member.name.clone()).collect();
        Some(Arc::new(Served { queue: queue.clone(), ready: ready.len(), unready }))
    }
}

fn serves(member: &Member, service: Option<&str>) -> bool {
    match service {
        Some(service) => member.answers(service).is_some(),
        None => member.takes_any_service(),
    }
}
