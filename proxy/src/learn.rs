//! Follows the members, and asks each for the descriptors of its services.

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
use wardkeep_proto::{
    Error,
    backoff::doubling,
    descriptors::Methods,
    fields::Types,
    patterns::{ANY_SERVICE, matches},
    protocol::http::ward_of,
    reflection::Reflection,
    trace::unlogged,
    v1,
};
use wardkeep_server::{
    boxed_service::{BoxedService, Others},
    health::Health,
    services::Services,
};

use super::reflection::is_plain;

/// A node is asked when its wards change, and then after pauses that double. A program's copies can be replaced without
/// a change in the directory.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

const LONGEST_PAUSE: Duration = Duration::from_secs(30);

const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the first calls wait for the descriptors of their service.
const LEARN_TIMEOUT: Duration = Duration::from_secs(2);

/// Most nodes that are asked at a time.
const MAX_ASKED: usize = 16;

/// Most services that are taken from the reflection of a member.
const MAX_SERVICES: usize = 256;

/// Why the proxy is not serving.
pub(super) const NO_NODE: &str = "no node is ready";

/// What calls need to know.
#[derive(Default)]
pub(super) struct Known {
    /// All services that were ever offered.
    pub(super) services: BTreeMap<String, Seen>,
    /// Some member gets the calls to all other services.
    pub(super) takes_any_service: bool,
    /// None of those members has listed its services, and some have not been asked yet.
    is_unlisted: bool,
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
    /// What is known of the user's members before they are asked.
    pub(super) fn before(members: &[Member]) -> Self {
        let seen = Seen { is_offered: true, is_ready: true, was_asked: false };
        let services =
            members.iter().flat_map(|it| &it.offers).map(|offer| (offer.service.clone(), seen)).collect();
        let takes_any_service = members.iter().any(Member::takes_any_service);
        Self { services, takes_any_service, is_unlisted: takes_any_service, ..Self::default() }
    }

    /// Whether a call would gain nothing by waiting.
    fn is_settled(&self, service: &str) -> bool {
        self.services.get(service).map_or(!self.is_unlisted, |seen| seen.was_asked || !seen.is_ready)
    }
}

/// Waits a moment for the first descriptors of a service, if they are still to come.
pub(super) async fn until_settled(known: &watch::Receiver<Known>, service: &str) {
    if !known.borrow().is_settled(service) {
        _ = timeout(LEARN_TIMEOUT, known.clone().wait_for(|known| known.is_settled(service))).await;
    }
}

/// Encoded descriptor sets, by the service that they describe.
pub(super) type Descriptors = BTreeMap<String, Vec<u8>>;

/// The idempotent methods that the log has named last, by service.
type Logged = BTreeMap<String, Vec<String>>;

/// What is known of one node.
struct Node {
    member: Member,
    descriptors: Descriptors,
    /// When to ask again; `None` while it is being asked.
    due: Option<Instant>,
    times_asked: u32,
}

impl Node {
    /// Whether the member may have other descriptors by now.
    fn has_changed(&self, now: &Member) -> bool {
        let before = &self.member;
        (&before.uri, &before.offers, before.ready, before.suspected)
            != (&now.uri, &now.offers, now.ready, now.suspected)
    }

    /// Its services, and whether each is ready. A member that names none has those of its reflection.
    fn services(&self) -> impl Iterator<Item = (&String, bool)> {
        let Self { member, descriptors, .. } = self;
        // A node's wards are ready also while it drains.
        let named =
            member.offers.iter().map(|it| (&it.service, it.ready && (member.ready || !it.ward.is_empty())));
        named.chain(descriptors.keys().filter(|_| member.takes_any_service()).map(|it| (it, member.ready)))
    }
}

pub(super) struct Learner {
    pub(super) channel: Replicated,
    /// Makes channels to single members.
    pub(super) connector: ReplicatedBuilder,
    /// Empty: all.
    pub(super) services: Vec<String>,
    /// The paths of methods that the configuration names.
    pub(super) methods: Vec<String>,
    /// Its patterns of methods.
    pub(super) patterns: Vec<String>,
    /// Those of its `.proto` files.
    pub(super) descriptors: Descriptors,
    pub(super) known: watch::Sender<Known>,
    pub(super) health: Health,
}

impl Learner {
    /// Sets up reflection. Calls to it would be passed on to some member until then.
    pub(super) fn prepare(&self) {
        self.describe(&BTreeMap::new());
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        let (mut members, mut nodes, mut asked) =
            (self.channel.members(), BTreeMap::<String, Node>::new(), FuturesUnordered::new());
        let mut logged = Logged::new();
        // There are none until the directory has answered, or names are looked up.
        if !members.borrow().is_empty() {
            members.mark_changed();
        }
        // Before their first health checks, no members are ready. Calls would not wait for their descriptors then.
        self.channel.health_of("").await;
        loop {
            tokio::select! {
                Ok(()) = members.changed() => {
                    let now = members.borrow_and_update().clone();
                    self.follow(&now, &mut nodes);
                }
                Some((member, answer)) = asked.next() => self.learn(&member, answer, &mut nodes, &mut logged),
                () = sleep(FIRST_PAUSE) => {}
            }
            // Plain servers get calls if all their health checks fail.
            let is_none_ready = !nodes.values().any(|node| node.member.ready);
            let is_due = |node: &&mut Node| {
                let gets_calls = node.member.ready || is_none_ready && is_plain(&node.member);
                gets_calls && node.due.is_some_and(|due| due <= Instant::now())
            };
            for node in nodes.values_mut().filter(is_due).take(MAX_ASKED - asked.len()) {
                node.due = None;
                let member = node.member.clone();
                // A plain server's UNIMPLEMENTED is an answer here, and no error for the log.
                asked.push(unlogged(self.ask(member.clone())).map(|answer| (member, answer)));
            }
        }
    }

    /// Takes over a new list of members.
    fn follow(&self, members: &Arc<[Member]>, nodes: &mut BTreeMap<String, Node>) {
        let mut before = std::mem::take(nodes);
        for mut member in members.iter().cloned() {
            let takes_any_service = member.takes_any_service();
            member.offers.retain(|offer| self.serves(&offer.service));
            if member.takes_any_service() != takes_any_service {
                continue;
            }
            let node = match before.remove(&member.name) {
                Some(node) if !node.has_changed(&member) => Node { member, ..node },
                node => Node {
                    member,
                    descriptors: node.map_or_default(|it| it.descriptors),
                    due: Some(Instant::now()),
                    times_asked: 0,
                },
            };
            nodes.insert(node.member.name.clone(), node);
        }
        if !before.is_empty() {
            self.describe(nodes);
        }
        self.publish(nodes);
    }

    fn serves(&self, service: &String) -> bool {
        let is_wanted = self.services.is_empty() || self.services.contains(service) || service == ANY_SERVICE;
        is_wanted && ward_of(service).is_none()
    }

    /// Tells calls and our health service which services are ready.
    fn publish(&self, nodes: &BTreeMap<String, Node>) {
        let any = Vec::from_iter(nodes.values().map(|node| &node.member).filter(|it| it.takes_any_service()));
        let is_any_ready = any.iter().any(|member| member.ready);
        self.known.send_modify(|known| {
            known.is_unlisted &= is_any_ready;
            known.services.values_mut().for_each(|seen| (seen.is_offered, seen.is_ready) = (false, false));
            for (service, is_ready) in nodes.values().flat_map(Node::services) {
                let seen = known.services.entry(service.clone()).or_default();
                (seen.is_offered, seen.is_ready) = (true, seen.is_ready || is_ready);
            }
        });
        let services = &self.known.borrow().services;
        let mut serving = BTreeSet::new();
        for node in nodes.values() {
            let ready = node.services().filter(|(name, is_ready)| {
                *is_ready && (!is_plain(&node.member) || node.member.is_ready_for(name))
            });
            serving.extend(ready.map(|(name, _)| name));
        }
        services.keys().for_each(|name| self.health.set_serving(name, serving.contains(name)));
        let is_ready = is_any_ready || services.values().any(|seen| seen.is_ready);
        self.health.set_problem((!is_ready).then_some(NO_NODE));
    }

    fn learn(
        &self,
        asked: &Member,
        answer: Result<Descriptors, Status>,
        nodes: &mut BTreeMap<String, Node>,
        logged: &mut Logged,
    ) {
        // If it has changed meanwhile, it is being asked again.
        let Some(node) = nodes.get_mut(&asked.name).filter(|node| !node.has_changed(asked)) else { return };
        node.due = Some(Instant::now() + doubling(FIRST_PAUSE..=LONGEST_PAUSE, node.times_asked));
        node.times_asked += 1;
        let is_answered = answer.is_ok();
        match answer {
            Ok(descriptors) if descriptors == node.descriptors => {}
            Ok(descriptors) => {
                node.descriptors = descriptors;
                self.describe(nodes);
            }
            // The log says already that it is not well.
            Err(_) if !asked.ready => {}
            Err(status) => {
                tracing::warn!(
                    node = asked.name,
                    "cannot read its descriptors; the last ones stay in use: {}",
                    status.message()
                )
            }
        }
        self.publish(nodes);
        self.known.send_modify(|known| {
            let services = Vec::from_iter(nodes.get(&asked.name).into_iter().flat_map(Node::services));
            let is_untried = |it: &Node| it.member.takes_any_service() && it.member.ready && it.times_asked == 0;
            known.is_unlisted &= nodes.values().any(is_untried) || is_answered;
            if is_answered && asked.takes_any_service() && std::mem::take(&mut known.is_unlisted) && services.is_empty() {
                tracing::info!("{} lists no services by reflection, or wants a token for it; only methods that `safe` or `idempotent` name are repeated", asked.name);
            }
            for (service, _) in services {
                known.services.entry(service.clone()).or_default().was_asked = true;
            }
        });
        if is_answered {
            self.log_idempotent_methods(&nodes[&asked.name], logged);
        }
    }

    /// Logs the idempotent methods of a node's services, where they differ from those that were `logged` last.
    fn log_idempotent_methods(&self, node: &Node, logged: &mut Logged) {
        for (service, _) in node.services() {
            let methods = self.channel.idempotent_methods(service);
            if logged.get(service) != Some(&methods) {
                log_service(&wardkeep_proto::text::clean(service), &methods);
                logged.insert(service.clone(), methods);
            }
        }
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
        if !nodes.is_empty() && nodes.values().all(|node| !node.descriptors.is_empty()) {
            let services = methods.services();
            let paths = Vec::from_iter(services.iter().flat_map(|it| methods.of(it)).map(|(path, _)| path));
            for pattern in self.patterns.iter().filter(|it| !paths.iter().any(|path| matches(it, path))) {
                tracing::warn!("the pattern {pattern:?} matches no method of the members");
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
            Err(error) => {
                tracing::warn!("cannot offer the descriptors of the nodes: {error}")
            }
        }
    }

    /// One ready node for each service that we describe. Their programs may know more types. Plain servers are asked
    /// by [`reflection`](super::reflection).
    fn others(&self, nodes: &BTreeMap<String, Node>) -> Others {
        let services = BTreeMap::from_iter(
            nodes.iter().map(|(name, it)| (name.clone(), Vec::from_iter(it.descriptors.keys().cloned()))),
        );
        let (members, connector) = (self.channel.members(), self.connector.clone());
        Arc::new(move || {
            let (members, mut covered) = (members.borrow().clone(), BTreeSet::new());
            let adds_one = |member: &&Member| {
                let is_ready = |service: &&String| member.ready && member.answers(service) != Some(false);
                services
                    .get(&member.name)
                    .into_iter()
                    .flatten()
                    .filter(|it| is_ready(it) && covered.insert(*it))
                    .count()
                    > 0
            };
            let channels = members
                .iter()
                .filter(|it| !is_plain(it))
                .filter(adds_one)
                .take(MAX_ASKED)
                .filter_map(|it| channel(&connector, it).ok());
            channels.map(|channel| Arc::new(channel) as BoxedService).collect()
        })
    }

    async fn ask(&self, member: Member) -> Result<Descriptors, Status> {
        let (mut reflection, mut descriptors) =
            (Reflection::new(Grpc::new(channel(&self.connector, &member)?)), Descriptors::new());
        let (is_plain, takes_any_service) = (is_plain(&member), member.takes_any_service());
        let services: Vec<String> = if takes_any_service {
            let is_own = |name: &str| {
                name.starts_with("grpc.reflection.")
                    || [HEALTH, v1::replica_server::SERVICE_NAME].contains(&name)
            };
            let listed = answer(reflection.services(), is_plain).await?.into_iter().flatten();
            listed.filter(|name| !is_own(name) && self.serves(name)).take(MAX_SERVICES).collect()
        } else {
            Vec::from_iter(member.offers.into_iter().map(|offer| offer.service))
        };
        if services.is_empty() && takes_any_service || services.iter().any(|it| it == ANY_SERVICE) {
            let given = self.descriptors.iter().filter(|(service, _)| self.serves(service));
            descriptors.extend(given.map(|(service, set)| (service.clone(), set.clone())));
        }
        for service in services.into_iter().filter(|it| it != ANY_SERVICE) {
            let files = answer(reflection.defining(std::slice::from_ref(&service)), is_plain).await?;
            let set =
                files.map(|it| it.into_descriptor_set()).or_else(|| self.descriptors.get(&service).cloned());
            descriptors.extend(set.map(|set| (service, set)));
        }
        Ok(descriptors)
    }
}

/// Says which methods of a service are replicated. People are surprised if none is.
fn log_service(service: &str, idempotent: &[String]) {
    let names = Vec::from_iter(idempotent.iter().filter_map(|path| path.rsplit('/').next()));
    match names[..] {
        [] => tracing::info!(
            "{service}: no method is known to be idempotent; say which are with --safe '*/Get*', with `safe` in its \
             ward, or with `idempotency_level` in its .proto file"
        ),
        _ => tracing::info!(
            "{service}: idempotent methods: {:.500}",
            wardkeep_proto::text::clean(&names.join(", "))
        ),
    }
}

/// A channel that sends calls of any service to this member.
fn channel(connector: &ReplicatedBuilder, member: &Member) -> Result<Replicated, Error> {
    let mut member = member.clone();
    member.offers.clear();
    connector.clone().members([member]).build()
}

/// Waits for an answer of reflection. `None` if the member has no reflection, or does not know the name.
///
/// Also `None` if a plain server wants a token. What it has said before is then dropped, because all callers would get it.
async fn answer<T>(
    asked: impl Future<Output = Result<T, Status>>,
    is_plain: bool,
) -> Result<Option<T>, Status> {
    match timeout(ASK_TIMEOUT, asked).await.map_err(|_| Status::deadline_exceeded("no answer"))? {
        Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Ok(None),
        Err(status)
            if is_plain && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) =>
        {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}
