//! One queue in front of the members of each service. Calls wait in it for `--workers`, as with HAProxy's `maxconn`, or under overload.

use std::collections::BTreeMap;

use http::Request;
use tonic::body::Body;
use wardkeep_client::{Member, Replicated};
use wardkeep_config::proxy::ProxyFile;
use wardkeep_node::WorkerQueue;
use wardkeep_proto::{
    headers::{SESSION, find_header},
    outgoing::Reply,
};
use wardkeep_server::well_formed::service_of;

use crate::requests::Recording;

/// By service. That of the members that name no service has the key `None`.
pub(super) struct Queues(BTreeMap<Option<String>, WorkerQueue>);

impl Queues {
    /// Services that have the same members share a queue.
    pub(super) fn new(file: &ProxyFile, members: &[Member]) -> Self {
        let named = members.iter().flat_map(|member| &member.offers).map(|offer| Some(offer.service.clone()));
        let others = members.iter().any(Member::takes_any_service).then_some(None);

        let mut by_members = BTreeMap::new();
        let with_queue = |service: Option<String>| {
            let names = members.iter().filter(|it| serves(it, service.as_deref())).map(|it| &it.name);
            let new = || WorkerQueue::new(file.workers, file.max_wait, file.default_deadline, file.observe);
            let queue = by_members.entry(Vec::from_iter(names)).or_insert_with(new).clone();
            (service, queue)
        };
        Self(named.chain(others).map(with_queue).collect())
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

    /// Also tells the queue how many members are ready.
    fn find(&self, channel: &Replicated, request: &Request<Body>) -> Option<WorkerQueue> {
        // A session cannot take the next free worker. It waits at its own member, where it holds up no other.
        if self.0.is_empty() || find_header(request.headers(), &SESSION).is_some() {
            return None;
        }
        let service = service_of(request);
        let members = channel.members().borrow().clone();
        let named = members.iter().any(|member| serves(member, Some(service))).then_some(service);
        let queue = self.0.get(&named.map(str::to_owned))?;

        if queue.has_workers() {
            let own = members.iter().filter(|member| serves(member, named));
            // If none is ready, the channel tries all.
            let ready = own.clone().filter(|member| member.is_ready_for(service)).count();
            queue.set_servers(if ready > 0 { ready } else { own.count() });
        }
        Some(queue.clone())
    }
}

fn serves(member: &Member, service: Option<&str>) -> bool {
    match service {
        Some(service) => member.answers(service).is_some(),
        None => member.takes_any_service(),
    }
}
