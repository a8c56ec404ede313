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
    /// The queue of a service, and how many members serve it.
    by_service: BTreeMap<String, Option<(WorkerQueue, usize)>>,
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
        let Some(queue) = self.find(&request) else { return channel.send_recorded(request, record) };
        let channel = channel.clone();
        let recording = recording.clone();
        Box::pin(queue.send(request, move |request, would_be_limited| {
            if would_be_limited {
                recording.would_be_limited();
            }
            channel.send_recorded(request, record)
        }))
    }

    /// Also tells the queue how many members are ready.
    fn find(&self, request: &Request<Body>) -> Option<WorkerQueue> {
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
        let (queue, servers) = match by_service.get(service) {
            Some(found) => found.clone()?,
            None => {
                let found = self.look_up(service, &members.borrow());
                by_service.entry(service.to_owned()).or_insert(found).clone()?
            }
        };

        if queue.has_workers() {
            queue.set_servers(servers);
        }
        Some(queue)
    }

    fn look_up(&self, service: &str, members: &[Member]) -> Option<(WorkerQueue, usize)> {
        let named = members.iter().any(|member| serves(member, Some(service))).then_some(service);
        let queue = self.by_service.get(&named.map(str::to_owned))?;
        let own = members.iter().filter(|member| serves(member, named));
        // If none is ready, the channel tries all.
        let ready = own.clone().filter(|member| member.is_ready_for(service)).count();
        Some((queue.clone(), if ready > 0 { ready } else { own.count() }))
    }
}

fn serves(member: &Member, service: Option<&str>) -> bool {
    match service {
        Some(service) => member.answers(service).is_some(),
        None => member.takes_any_service(),
    }
}
