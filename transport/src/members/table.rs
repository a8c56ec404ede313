//! The current members of a channel.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Relaxed, Release},
        },
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use tokio::{sync::watch, time::Instant};
use wardkeep_balance::{
    MemberStats,
    endpoint::{Condition, Diversity, Labels, Standing},
    policy::methods::Declared,
};
use wardkeep_proto::{patterns, stable_hash::hash, v1};

use crate::{
    Member,
    connection::AnyChannel,
    members::{
        CallTargets, ChannelShared, Endpoint, PickRequest,
        view::{COMPARED, Peer, View},
    },
};

/// The members of a channel. A new list replaces the whole view. A member that stays at its address keeps
/// its connections. Those of a member that was removed close when its last call ends.
pub struct Members {
    pub channel_shared: ChannelShared,
    diversity: Diversity,
    /// The user's channels, by the name and address of their members. Those may leave and return.
    channels: HashMap<(String, String), AnyChannel>,
    view: ArcSwap<View>,
    pub published: watch::Sender<Arc<[Member]>>,
    pub turn: AtomicU64,
    /// Grows whenever [`Self::declared`] may have changed.
    pub(crate) declarations: AtomicU64,
}

impl Members {
    /// There are no members at first. Those in `with_channels` get their channels when they join.
    pub fn new(
        channel_shared: ChannelShared,
        diversity: Diversity,
        with_channels: Vec<(Member, Option<AnyChannel>)>,
    ) -> Self {
        let channels = with_channels
            .into_iter()
            .filter_map(|(it, channel)| Some(((it.name, it.uri), channel?)))
            .collect();
        let published = watch::Sender::new(Arc::from([]));
        let (view, turn, declarations) = Default::default();
        Self { channel_shared, diversity, channels, view, published, turn, declarations }
    }

    /// Notifies the receiver when a member becomes suspected.
    pub fn suspicions(&self) -> watch::Receiver<u64> {
        self.channel_shared.suspicions.subscribe()
    }

    /// The endpoints of our own to the members that are not from the directory.
    pub fn unlisted(&self) -> Vec<Arc<Endpoint>> {
        let view = self.view.load();
        let unlisted = view.peers.iter().filter(|peer| !peer.member.is_listed && peer.link.custom.is_none());
        unlisted.map(|peer| peer.link.clone()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.view.load().peers.is_empty()
    }

    pub fn declared(&self, path: &str) -> Declared {
        let view = self.view.load();
        let offers = view.peers.iter().flat_map(|peer| &peer.member.offers);
        if patterns::is_declared(offers.clone().map(|it| (&*it.service, it.ready, &it.safe[..])), path) {
            Declared::Safe
        } else if patterns::is_declared(offers.map(|it| (&*it.service, it.ready, &it.repeatable[..])), path) {
            Declared::Idempotent
        } else {
            Declared::Nothing
        }
    }

    /// It has no connection yet.
    pub fn new_link(&self, member: &Member) -> Arc<Endpoint> {
        let custom = self.channels.get(&(member.name.clone(), member.uri.clone()));
        Arc::new(Endpoint::new(member, custom.cloned(), &self.channel_shared))
    }

    /// Replaces the members. This must not run twice at the same time. Only the roster calls it.
    pub fn replace(&self, members: Vec<Member>) {
        let now = Instant::now();
        let old = self.view.load_full();
        let key = |member: &Member| (member.name.clone(), member.uri.clone());
        let mut known: HashMap<(String, String), &Peer> =
            old.peers.iter().map(|peer| (key(&peer.member), peer)).collect();
        let mut peers = Vec::with_capacity(members.len());
        for member in members {
            let before = known.remove(&key(&member));
            let link = before.map_or_else(|| self.new_link(&member), |peer| peer.link.clone());
            if before.is_some_and(|peer| has_returned(&peer.member, &member)) {
                link.health.lock().returned(self.channel_shared.since_created(now));
            }
            let no_ward_ready = !member.offers.is_empty() && member.offers.iter().all(|offer| !offer.ready);
            link.health.lock().set_silent(self.channel_shared.since_created(now), member.is_silent);
            link.set_reported(match member.suspected && !member.is_silent {
                _ if !member.ready || no_ward_ready => Condition::Unhealthy,
                true => Condition::Suspected,
                false => Condition::Healthy,
            });
            peers.push(Peer {
                hash: hash(member.name.as_bytes()),
                labels: self.labels(&member),
                member,
                link,
            });
        }
        // Attempts that still run at removed members should be hedged.
        for peer in known.into_values() {
            peer.link.has_left.store(true, Relaxed);
            peer.link.set_reported(Condition::Unhealthy);
        }
        let published = peers.iter().map(|peer| peer.member.clone()).collect();
        let mut offers = old.peers.iter().chain(&peers).flat_map(|peer| &peer.member.offers);
        let declares = offers.any(|offer| !offer.repeatable.is_empty());
        self.view.store(Arc::new(View::new(peers)));
        self.declarations.fetch_add(declares.into(), Release);
        self.published.send_replace(published);
    }

    fn labels(&self, member: &Member) -> Labels {
        let of = |names: &[Arc<str>]| names.iter().map(|name| member.value_of(name).map(Arc::from)).collect();
        let Diversity { hard, preferred, same } = &self.diversity;
        Labels { hard: of(hard), preferred: of(preferred), same: of(same) }
    }

    /// The members to ask for a method. Returns `None` if no member is known.
    pub(crate) fn pick(&self, path: &str, request: PickRequest) -> Option<CallTargets> {
        CallTargets::pick(self.view.load_full(), path, request, self.turn.fetch_add(1, Relaxed))
    }

    /// The nodes that the directory calls ready, and to which no connection can be opened.
    pub fn find_unreachable_nodes(&self) -> BoxFuture<'_, Vec<v1::UnreachableNode>> {
        Box::pin(async {
            let view = self.view.load_full();
            let checks =
                view.peers.iter().filter(|it| it.member.is_listed).map(|Peer { member, link, .. }| async {
                    let (why, since) = link.check_reachable(!member.ready).await.err()?;
                    let lasted = Some(wardkeep_proto::duration(since.elapsed()));
                    Some(v1::UnreachableNode { node: member.name.clone(), why: why.to_string(), lasted })
                });
            join_all(Vec::from_iter(checks)).await.into_iter().flatten().collect()
        })
    }

    /// The most workers that a copy of a service has shown.
    pub fn most_workers(&self, service: &str) -> usize {
        let of_copy = |peer: &Peer| {
            let copies = peer.member.copies_for(service) as usize;
            peer.link.health.lock().occupancy.workers().checked_div(copies)
        };
        self.view.load().peers.iter().filter_map(of_copy).take(COMPARED).max().unwrap_or_default()
    }

    /// What is known about each member.
    pub fn stats(&self, now: Instant) -> BTreeMap<String, MemberStats> {
        let at = self.channel_shared.since_created(now);
        let view = self.view.load();
        let stats = view.peers.iter().map(|peer| {
            let health = peer.link.health.lock();
            let mean = health.known_mean().filter(|mean| mean.is_finite());
            let mut stats = MemberStats::default();
            stats.in_flight = health.occupancy.open();
            stats.attempts = peer.link.attempts.load(Relaxed);
            stats.mean = mean.map(|mean| Duration::from_secs_f64(mean.clamp(0.0, 1e6)));
            stats.utilisation = health.utilisation(at);
            stats.on_probation = health.standing(at) != Standing::Good;
            (peer.member.name.clone(), stats)
        });
        stats.collect()
    }
}

/// Whether the member was not ready before, or its wards have been restarted. Earlier failures then no longer
/// count.
fn has_returned(before: &Member, now: &Member) -> bool {
    let incarnations = |member: &Member| -> Vec<u64> {
        member.offers.iter().filter(|o| o.ready).map(|o| o.incarnation).collect()
    };
    now.ready && (!before.ready || incarnations(before) != incarnations(now))
}

/// Where the members come from: a fixed list or a directory.
pub struct Source {
    /// Whether the members are known. This is also true if there are none.
    pub seen: bool,
    /// The reason to report if there are no members.
    pub why_none: String,
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use wardkeep_balance::{
        endpoint::{PickContext, Sample},
        policy::{HedgingLimits, ReplicationPolicy},
    };
    use wardkeep_proto::affinity::Affinity;

    use super::*;
    use crate::{
        Offer,
        connection::{Dialer, Tasks, endpoint::CONNECT_TIMEOUT},
    };

    fn members(list: impl IntoIterator<Item = Member>) -> Members {
        let dialer = Dialer::new(None, CONNECT_TIMEOUT, HedgingLimits::default().cancels, Arc::default());
        let channel_shared = ChannelShared {
            worker_freed: Arc::default(),
            dialer,
            connect_http: None,
            local_node: None,
            tasks: Tasks::default(),
            stats: Arc::default(),
            hedging_limits: HedgingLimits::default(),
            suspicions: watch::Sender::default(),
            created: Instant::now(),
        };
        let members = Members::new(channel_shared, Diversity::default(), Vec::new());
        members.replace(list.into_iter().collect());
        members
    }

    fn is_suspected(link: &Endpoint) -> bool {
        link.condition(Instant::now()) != Condition::Healthy
    }

    fn order(members: &Members, method: &str) -> Vec<Arc<Endpoint>> {
        pick(members, method, true, ReplicationPolicy::Single).order().links
    }

    fn pick(members: &Members, method: &str, repeatable: bool, policy: ReplicationPolicy) -> CallTargets {
        let asking =
            PickContext { method: 0, repeatable, at: members.channel_shared.since_created(Instant::now()) };
        let targets = members.pick(method, PickRequest { asking, affinity: None, policy }).unwrap();
        if !matches!(policy, ReplicationPolicy::Quorum { .. }) {
            let order = targets.order();
            assert!(Arc::ptr_eq(targets.first(), &order.links[0]));
            assert_eq!(targets.has_equals(), order.equals > 1);
        }
        targets
    }

    fn member(name: &str) -> Member {
        Member { is_listed: true, ..Member::new(name, format!("http://{name}:1")) }
    }

    fn names(members: &Members) -> Vec<String> {
        order(members, "/a.B/C").iter().map(|l| l.peer.name.clone()).collect()
    }

    #[test]
    fn equal_members_take_turns() {
        let members = members(["a", "b", "c"].map(member));
        let firsts = [(); 4].map(|()| names(&members)[0].clone());
        assert_eq!(firsts, ["a", "b", "c", "a"]);
    }

    #[tokio::test(start_paused = true)]
    async fn of_many_members_each_gets_its_turn_and_the_last_well_one_is_found() {
        for many in [17, 31, 100, 1_000] {
            let members = members((0..many).map(|n| member(&format!("m{n}"))));
            let pick = || pick(&members, "/a.B/C", true, ReplicationPolicy::Single);
            let firsts = Vec::from_iter((0..many).map(|_| pick().first().clone()));
            assert_eq!(BTreeMap::from_iter(firsts.iter().map(|it| (&it.name, ()))).len(), many);

            let targets = pick();
            assert_eq!((targets.order().links.len(), targets.others().count()), (COMPARED, many - COMPARED));
            firsts[1..].iter().for_each(|link| link.record(Instant::now(), 0, Sample::Unreachable));
            assert!((0..40).all(|_| Arc::ptr_eq(pick().first(), &firsts[0])), "{many}");

            let at = members.channel_shared.since_created(Instant::now());
            for affinity in (0..40).map(|key| Some(Affinity::Cache(key))) {
                let asking = PickContext { method: 0, repeatable: true, at };
                let request = PickRequest { asking, affinity, policy: ReplicationPolicy::Single };
                assert!(Arc::ptr_eq(members.pick("/a.B/C", request).unwrap().first(), &firsts[0]), "{many}");
            }
        }
    }

    #[test]
    fn of_many_members_the_second_is_in_another_zone_however_they_are_listed() {
        let in_zone = |n: usize| member(&format!("m{n}")).label("zone", format!("z{}", n % 2));
        let members = members((0..32).map(in_zone));
        for _ in 0..32 {
            let zones =
                Vec::from_iter(names(&members).iter().map(|it| it[1..].parse::<usize>().unwrap() % 2));
            assert_ne!(zones[0], zones[1]);
        }
    }

    #[test]
    fn busy_members_come_later_and_unreachable_ones_last() {
        let members = members(["a", "b", "c"].map(member));
        let links = order(&members, "/a.B/C");
        links[0].record(Instant::now(), 0, Sample::Unreachable);
        let _busy =
            links[1].enter(Instant::now(), Duration::ZERO, wardkeep_balance::load::Departure::Ended, false);
        let last = links[0].peer.name.clone();
        for _ in 0..6 {
            let names = names(&members);
            assert_eq!((names[0].as_str(), &names[2]), (links[2].peer.name.as_str(), &last));
        }
    }

    fn offer(ready: bool) -> Offer {
        Offer {
            service: "a.B".into(),
            safe: Vec::new(),
            once: Vec::new(),
            hosts: Vec::new(),
            sticky: false,
            running: false,
            ward: "w".into(),
            incarnation: 1,
            ready,
            suspected: false,
            missing_methods: Vec::new(),
            copies: 0,
            repeatable: Vec::new(),
        }
    }

    #[test]
    fn members_that_are_not_ready_or_do_not_offer_the_service_are_not_asked() {
        let mut offers = member("offers");
        offers.offers.push(offer(true));
        let mut restarting = member("restarting");
        restarting.offers.push(offer(false));
        let all = members([offers, restarting, member("other"), member("draining").with_ready(false)]);
        assert_eq!(names(&all), ["offers"]);
        assert_eq!(order(&all, "/grpc.health.v1.Health/Check").len(), 3);
    }

    #[test]
    fn if_no_member_is_ready_all_that_offer_the_service_are_asked() {
        let mut unseen = member("unseen").with_ready(false);
        unseen.offers.push(offer(false));
        let mut restarting = member("restarting");
        restarting.offers.push(offer(false));
        let mut asked = names(&members([unseen, restarting, member("other")]));
        asked.sort();
        assert_eq!(asked, ["restarting", "unseen"]);
        assert_eq!(names(&members([member("draining").with_ready(false)])), ["draining"]);
    }

    #[test]
    fn a_member_is_asked_once_for_each_copy_after_all_others_but_has_one_vote() {
        let with = |name, copies| {
            let mut member = member(name).offering("a.B");
            (member.offers[0].copies, member.is_listed) = (copies, true);
            member
        };
        let asked = |members: &Members, repeatable, policy| {
            let targets = pick(members, "/a.B/C", repeatable, policy).order();
            assert_eq!(targets.equals, targets.links.len());
            String::from_iter(targets.links.iter().map(|link| link.peer.name.as_str()))
        };
        let (one, all) = (members([with("a", 3)]), ReplicationPolicy::All(2));
        assert_eq!([asked(&one, true, all), asked(&one, false, all)], ["aaa", "a"]);
        assert_eq!(asked(&one, true, ReplicationPolicy::Quorum { equal: 2, of: 3 }), "a");
        let two = asked(&members([with("a", 9), with("b", 1)]), true, all);
        assert!(two == "abaa" || two == "baaa", "{two}");
    }

    #[test]
    fn a_method_that_only_some_members_have_goes_to_those() {
        let with = |name, ready, missing: &[&str]| {
            let missing_methods = missing.iter().map(|it| (*it).to_owned()).collect();
            Member { offers: vec![Offer { missing_methods, ..offer(ready) }], ..member(name) }
        };
        for is_ready in [true, false] {
            let all = members([with("old", true, &["C"]), with("new", is_ready, &[])]);
            assert_eq!(names(&all), ["new"]);
            assert_eq!(order(&all, "/a.B/Old").len(), 1 + usize::from(is_ready));
        }
    }

    #[test]
    fn a_service_that_is_unwell_everywhere_goes_to_the_members_that_are_otherwise_ready() {
        let unwell = |name| Member { unready_for: vec!["a.B".into()], ..Member::new(name, "http://h:1") };
        assert_eq!(names(&members([unwell("a"), Member::new("b", "http://h:1")])), ["b"]);
        assert_eq!(names(&members([unwell("a"), unwell("b").with_ready(false)])), ["a"]);
    }

    #[test]
    fn only_one_address_family_of_each_name_votes_in_a_quorum() {
        let record = |host: &str, address: &str| Member {
            address: Some(address.parse().unwrap()),
            ..Member::new(address, format!("http://{host}:1"))
        };
        let members = members([
            record("both", "10.0.0.1:1"),
            record("both", "[fd00::1]:1"),
            record("six", "[fd00::2]:1"),
            Member::new("plain", "http://plain:1"),
        ]);
        let asked = |policy| {
            let targets = pick(&members, "/a.B/C", true, policy).order();
            assert_eq!(targets.equals, targets.links.len());
            let mut names = Vec::from_iter(targets.links.iter().map(|link| link.peer.name.clone()));
            names.sort();
            names
        };
        let quorum = ReplicationPolicy::Quorum { equal: 2, of: 3 };
        assert_eq!(asked(ReplicationPolicy::All(2)).len(), 4);
        assert_eq!(asked(quorum), ["10.0.0.1:1", "[fd00::2]:1", "plain"]);
        let unreachable =
            order(&members, "/a.B/C").into_iter().find(|it| it.peer.name == "10.0.0.1:1").unwrap();
        unreachable.record(Instant::now(), 0, Sample::Unreachable);
        assert_eq!(asked(quorum), ["[fd00::1]:1", "[fd00::2]:1", "plain"]);
    }

    #[test]
    fn a_member_that_stays_keeps_its_endpoint() {
        let members = members(["a", "b"].map(member));
        let link = |name| order(&members, "/a.B/C").into_iter().find(|l| l.peer.name == name);
        let before = link("a").unwrap();
        members.replace(vec![member("a").label("k", "v"), member("c")]);
        assert!(Arc::ptr_eq(&before, &link("a").unwrap()));
        assert!(link("b").is_none());
        members.replace(vec![Member::new("a", "http://elsewhere:1")]);
        assert!(!Arc::ptr_eq(&before, &link("a").unwrap()));
    }

    #[test]
    fn calls_are_notified_when_a_member_becomes_suspected() {
        let members = members(["a", "b"].map(member));
        let mut suspicions = members.suspicions();
        let link = order(&members, "/a.B/C").into_iter().find(|l| l.peer.name == "a").unwrap();
        let mut suspected = member("a");
        suspected.suspected = true;
        members.replace(vec![suspected, member("b")]);
        assert!(suspicions.has_changed().unwrap() && is_suspected(&link));
        assert_eq!(names(&members), ["b", "a"]);
        suspicions.mark_unchanged();
        members.replace(vec![member("a"), member("b")]);
        assert!(!suspicions.has_changed().unwrap() && !is_suspected(&link));
        members.replace(vec![member("b")]);
        assert!(suspicions.has_changed().unwrap() && is_suspected(&link));
    }

    #[tokio::test]
    async fn a_session_leaves_a_member_that_is_listed_as_dead_unless_that_takes_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member { uri: format!("http://{}", listener.local_addr().unwrap()), ..member("a") };
        let members = members([Member { ready: false, ..member }]);
        let link = order(&members, "/a.B/C").remove(0);

        let drains = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            _ = connection.read_to_end(&mut Vec::new()).await;
        };
        tokio::select! {
            biased;
            error = link.until_dead() => panic!("{error}"),
            () = drains => {}
        }
        // Now only the kernel accepts its connections.
        assert!(link.until_dead().await.to_string().contains("listed as dead"));
    }

    #[test]
    fn a_new_incarnation_clears_the_failures_of_a_member() {
        let offering = |incarnation| {
            let mut member = member("a");
            member.offers.push(Offer { incarnation, ..offer(true) });
            member
        };
        let members = members([offering(1)]);
        let link = order(&members, "/a.B/C").remove(0);
        link.record(Instant::now(), 0, Sample::Unreachable);
        members.replace(vec![offering(1)]);
        assert!(is_suspected(&link));
        members.replace(vec![offering(2)]);
        assert!(!is_suspected(&link));
    }
}
