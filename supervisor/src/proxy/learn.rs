//! Follows the directory, and asks each node for the descriptors of its services.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status, client::Grpc};
use tonic_health::pb::health_server::SERVICE_NAME as HEALTH;
use wardkeep_client::{Member, Replicated, ReplicatedBuilder};
use wardkeep_proto::{Error, descriptors::Methods, fields::Types, reflection::Reflection};
use wardkeep_server::{
    boxed_service::{BoxedService, Others},
    health::Health,
    services::Services,
};
use wardkeep_tls::Credentials;

use crate::config::convert::with;

/// A node is asked when its wards change, and then after pauses that double. A program's copies can be replaced without
/// a change in the directory.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

const LONGEST_PAUSE: Duration = Duration::from_secs(30);

const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Most nodes that are asked at a time.
const MAX_ASKED: usize = 16;

/// Why the proxy is not serving.
pub(super) const NO_NODE: &str = "no node is ready";

/// What calls need to know.
#[derive(Default)]
pub(super) struct Known {
    /// All services that were ever offered.
    pub(super) services: BTreeMap<String, Seen>,
    /// The proxy's own reflection services.
    pub(super) reflection: HashMap<String, BoxedService>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Seen {
    pub(super) is_offered: bool,
    is_ready: bool,
    /// A node has answered the question about it, or has failed to.
    was_asked: bool,
}

impl Known {
    /// Whether a call would gain nothing by waiting.
    pub(super) fn is_settled(&self, service: &str) -> bool {
        self.services.get(service).is_none_or(|seen| seen.was_asked || !seen.is_ready)
    }
}

/// Encoded descriptor sets, by the service that they describe.
type Descriptors = BTreeMap<String, Vec<u8>>;

/// What is known of one node.
struct Node {
    member: Member,
    descriptors: Descriptors,
    /// When to ask again; `None` while it is being asked.
    due: Option<Instant>,
    pause: Duration,
}

pub(super) struct Learner {
    pub(super) channel: Replicated,
    pub(super) tls: Option<Credentials>,
    /// Empty: all.
    pub(super) services: Vec<String>,
    /// The paths of methods that the configuration names.
    pub(super) methods: Vec<String>,
    pub(super) known: watch::Sender<Known>,
    pub(super) health: Health,
}

impl Learner {
    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        let (mut members, mut nodes, mut asked) =
            (self.channel.members(), BTreeMap::<String, Node>::new(), FuturesUnordered::new());
        members.mark_changed();
        self.describe(&nodes);
        loop {
            tokio::select! {
                Ok(()) = members.changed() => {
                    let now = members.borrow_and_update().clone();
                    self.follow(&now, &mut nodes);
                }
                Some((member, answer)) = asked.next() => self.learn(&member, answer, &mut nodes),
                () = sleep(FIRST_PAUSE) => {}
            }
            let is_due =
                |node: &&mut Node| node.member.ready && node.due.is_some_and(|due| due <= Instant::now());
            for node in nodes.values_mut().filter(is_due).take(MAX_ASKED - asked.len()) {
                node.due = None;
                let member = node.member.clone();
                asked.push(ask(member.clone(), self.tls.clone()).map(|answer| (member, answer)));
            }
        }
    }

    /// Takes over a new view of the directory.
    fn follow(&self, members: &Arc<[Member]>, nodes: &mut BTreeMap<String, Node>) {
        let mut before = std::mem::take(nodes);
        for mut member in members.iter().cloned() {
            member.offers.retain(|offer| self.services.is_empty() || self.services.contains(&offer.service));
            let node = match before.remove(&member.name) {
                Some(node) if node.member == member => node,
                node => Node {
                    member,
                    descriptors: node.map(|it| it.descriptors).unwrap_or_default(),
                    due: Some(Instant::now()),
                    pause: FIRST_PAUSE,
                },
            };
            nodes.insert(node.member.name.clone(), node);
        }
        if !before.is_empty() {
            self.describe(nodes);
        }
        self.known.send_modify(|known| {
            known.services.values_mut().for_each(|seen| (seen.is_offered, seen.is_ready) = (false, false));
            for offer in nodes.values().flat_map(|node| &node.member.offers) {
                let seen = known.services.entry(offer.service.clone()).or_default();
                (seen.is_offered, seen.is_ready) = (true, seen.is_ready || offer.ready);
            }
        });
        let services = &self.known.borrow().services;
        services.iter().for_each(|(name, seen)| self.health.set_serving(name, seen.is_ready));
        self.health.set_problem(services.values().all(|seen| !seen.is_ready).then_some(NO_NODE));
    }

    fn learn(&self, asked: &Member, answer: Result<Descriptors, Status>, nodes: &mut BTreeMap<String, Node>) {
        // If it has changed meanwhile, it is being asked again.
        let Some(node) = nodes.get_mut(&asked.name).filter(|node| node.member == *asked) else { return };
        (node.due, node.pause) = (Some(Instant::now() + node.pause), LONGEST_PAUSE.min(node.pause * 2));
        match answer {
            Ok(descriptors) if descriptors == node.descriptors => {}
            Ok(descriptors) => {
                node.descriptors = descriptors;
                self.describe(nodes);
            }
            Err(status) => {
                tracing::warn!(
                    node = asked.name,
                    "cannot read its descriptors; the last ones stay in use: {}",
                    status.message()
                )
            }
        }
        self.known.send_modify(|known| {
            for offer in &asked.offers {
                let seen = known.services.entry(offer.service.clone()).or_default();
                if !std::mem::replace(&mut seen.was_asked, true) {
                    log_service(&offer.service, &self.channel.idempotent_methods(&offer.service));
                }
            }
        });
    }

    /// Tells the channel and our own reflection what all nodes have said.
    fn describe(&self, nodes: &BTreeMap<String, Node>) {
        let described: BTreeSet<_> = nodes.values().flat_map(|node| &node.descriptors).collect();
        let sets: BTreeSet<&[u8]> = described.iter().map(|(_, set)| set.as_slice()).collect();
        let mut methods = Methods::default();
        for (service, set) in described {
            // Its files may have old versions of services that it does not offer.
            methods.merge(&Methods::read([set.as_slice()]).unwrap_or_default().only(service));
        }
        for path in self.methods.iter().filter(|path| methods.get(path).is_none()) {
            if methods.of(path.split('/').nth(1).unwrap_or_default()).next().is_some() {
                tracing::warn!("the configuration names {path}, but its service has no such method");
            }
        }
        self.channel.describe(methods);
        let mut types = Types::default();
        sets.iter().for_each(|set| _ = types.add(set));
        self.channel.describe_replies(types);
        let is_served =
            |name: &str| name == HEALTH || nodes.values().any(|node| node.descriptors.contains_key(name));
        match Services::new().reflecting_for(&Vec::from_iter(sets), is_served, self.others(nodes)) {
            Ok(services) => self.known.send_modify(|known| known.reflection = services.into_map()),
            Err(error) => tracing::warn!("cannot offer the descriptors of the nodes: {error}"),
        }
    }

    /// One ready node for each service that we describe. Their programs may know more types.
    fn others(&self, nodes: &BTreeMap<String, Node>) -> Others {
        let services = BTreeSet::from_iter(nodes.values().flat_map(|node| node.descriptors.keys().cloned()));
        let (members, tls) = (self.channel.members(), self.tls.clone());
        Arc::new(move || {
            let (members, mut left) = (members.borrow().clone(), services.clone());
            let adds_one = |member: &&Member| {
                member.ready
                    && member.offers.iter().filter(|it| it.ready && left.remove(&it.service)).count() > 0
            };
            let channels = members
                .iter()
                .filter(adds_one)
                .take(MAX_ASKED)
                .filter_map(|it| channel(it, tls.clone()).ok());
            channels.map(|channel| Arc::new(channel) as BoxedService).collect()
        })
    }
}

/// Says which methods of a new service are replicated. People are surprised if none is.
fn log_service(service: &str, idempotent: &[String]) {
    let names = Vec::from_iter(idempotent.iter().filter_map(|path| path.rsplit('/').next()));
    match names[..] {
        [] => tracing::info!(
            "{service}: no method is known to be idempotent; set `idempotency_level` in its .proto file, or \
             `idempotent` in the proxy's file"
        ),
        _ => tracing::info!(
            "{service}: idempotent methods: {:.500}",
            wardkeep_proto::text::clean(&names.join(", "))
        ),
    }
}

fn channel(member: &Member, tls: Option<Credentials>) -> Result<Replicated, Error> {
    with(Replicated::builder(), tls, ReplicatedBuilder::tls).members([member.clone()]).build()
}

async fn ask(member: Member, tls: Option<Credentials>) -> Result<Descriptors, Status> {
    let channel = channel(&member, tls)?;
    let (mut reflection, mut descriptors) = (Reflection::new(Grpc::new(channel)), Descriptors::new());
    for service in member.offers.into_iter().map(|offer| offer.service) {
        let answer = timeout(ASK_TIMEOUT, reflection.defining(std::slice::from_ref(&service))).await;
        match answer.map_err(|_| Status::deadline_exceeded("no answer"))? {
            Ok(files) => _ = descriptors.insert(service, files.into_descriptor_set()),
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => {}
            Err(status) => return Err(status),
        }
    }
    Ok(descriptors)
}
