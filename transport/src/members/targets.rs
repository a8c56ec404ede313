//! The members that one call may ask. It needs the first at once, and an order of the others only if that is late or fails.

use std::{collections::HashMap, sync::Arc};

use tokio::time::Instant;
use wardkeep_balance::{
    endpoint::{
        Candidate, Choice, Class, Condition, EndpointSnapshot, PickContext, affinity, choose, costs, pick,
        utilisation,
    },
    load::Places,
    policy::ReplicationPolicy,
};
use wardkeep_proto::affinity::Affinity;

use crate::{
    line::Line,
    members::{
        Endpoint,
        view::{COMPARED, Eligible, Peer, View},
    },
};

/// A call gets a member more than once, for its copies, until it has this many to ask.
const ENOUGH_TARGETS: usize = 4;

/// What a call needs of its members.
#[derive(Clone, Copy)]
pub(crate) struct PickRequest {
    pub(crate) asking: PickContext,
    pub(crate) affinity: Option<Affinity>,
    pub(crate) policy: ReplicationPolicy,
}

/// A member as it was at the start of the call.
struct Compared {
    /// Its place in the view.
    peer: usize,
    class: Class,
    cost: f64,
    /// The call would wait for one of its workers.
    is_full: bool,
}

impl Compared {
    /// For a call that does not choose by cost.
    fn by_class(peer: usize, class: Class) -> Self {
        Self { peer, class, cost: 1.0, is_full: false }
    }
}

pub(crate) struct CallTargets {
    view: Arc<View>,
    eligible: Arc<Eligible>,
    /// The one whose turn it is comes first.
    compared: Vec<Compared>,
    /// The place among them of the one that gets the first attempt.
    first: usize,
    /// How many attempts may go to members that have had one, for their further copies.
    spare: usize,
    is_quorum: bool,
    /// How busy they are, from 0 to 1.
    pub(crate) utilisation: f64,
}

/// The members in the order in which a call asks them.
pub(crate) struct Order {
    pub(crate) links: Vec<Arc<Endpoint>>,
    /// Copies may go to this many of them, from the first. The others are only asked when an attempt has failed.
    pub(crate) equals: usize,
}

impl CallTargets {
    /// `None` if no member may get the call. `turn` is its number.
    pub(super) fn pick(view: Arc<View>, path: &str, request: PickRequest, turn: u64) -> Option<Self> {
        let PickRequest { asking, affinity, policy } = request;
        let eligible = view.eligible(path, asking.method);
        let has_hard_rule = !view.peers[*eligible.peers.first()? as usize].labels.hard.is_empty();

        let (compared, utilisation) = if let [only] = &view.peers[..] {
            let health = only.link.health.lock();
            // The others may only be restarting, and be back before it has a free worker.
            let is_full = health.occupancy.declared.is_some() && health.occupancy.is_full();
            let load = health.utilisation(asking.at).unwrap_or_default();
            (vec![Compared { is_full, ..Compared::by_class(0, Class::Good) }], load)
        } else {
            // Only a few members may have the label that a rule asks for.
            let wanted =
                if has_hard_rule { usize::MAX } else { COMPARED.max(policy.width().0.saturating_mul(2)) };
            let size = wanted.min(eligible.peers.len());
            let (sample, looks) = match affinity {
                None => sample_in_turn(&view, &eligible.peers, size, asking, turn),
                Some(affinity) => sample_by_key(&view, &eligible.peers, size, asking, affinity),
            };
            (compare(&view, sample, &looks, request, turn, eligible.line.waiting()), utilisation(&looks))
        };

        let is_quorum = matches!(policy, ReplicationPolicy::Quorum { equal: 2.., .. });
        let uses_copies =
            asking.repeatable && !has_hard_rule && !is_quorum && policy != ReplicationPolicy::Single;
        let room = if uses_copies { ENOUGH_TARGETS.saturating_sub(compared.len()) } else { 0 };
        let first = pick::best(compared.iter().map(|it| (it.class, it.cost)))?;
        Some(Self {
            spare: room.min(eligible.further_copies),
            view,
            eligible,
            compared,
            first,
            is_quorum,
            utilisation,
        })
    }

    fn peer(&self, compared: &Compared) -> &Peer {
        &self.view.peers[compared.peer]
    }

    /// The member that gets the first attempt, unless the call is a quorum.
    pub(crate) fn first(&self) -> &Arc<Endpoint> {
        &self.peer(&self.compared[self.first]).link
    }

    /// Whether the member for the first attempt has no free worker, and no other is better.
    pub(crate) fn are_full(&self) -> bool {
        self.compared[self.first].is_full
    }

    /// Whether two attempts may run at one member. A hard rule of diversity forbids that.
    pub(crate) fn may_share_member(&self) -> bool {
        self.peer(&self.compared[self.first]).labels.hard.is_empty()
    }

    /// How many of the `wanted` attempts may start at once.
    pub(crate) fn room_to_race(&self, wanted: usize) -> usize {
        if wanted == 1 {
            return 1;
        }
        let places = self.compared.iter().map(|it| self.peer(it).link.places());
        places.sum::<Option<Places>>().map_or(wanted, |places| places.to_race().clamp(1, wanted))
    }

    pub(crate) fn line(&self) -> &Line {
        &self.eligible.line
    }

    /// How many attempts could find a member.
    pub(crate) fn count(&self) -> usize {
        self.eligible.peers.len() + self.spare
    }

    /// Whether a copy of the first attempt has a member to go to.
    pub(crate) fn has_equals(&self) -> bool {
        if self.compared.len() == 1 {
            return self.spare > 0;
        }
        let first = &self.peer(&self.compared[self.first]).labels;
        let mut others = self.compared.iter().enumerate().filter(|(place, _)| *place != self.first);
        others.any(|(_, other)| first.may_share_call_with(&self.peer(other).labels))
    }

    /// It has the members that were compared.
    pub(crate) fn order(&self) -> Order {
        let candidate =
            |it: &Compared| Candidate { labels: &self.peer(it).labels, class: it.class, cost: it.cost };
        let Choice { order, equals } = choose(&Vec::from_iter(self.compared.iter().map(candidate)), 0);
        let chosen = order.iter().map(|place| self.peer(&self.compared[*place]));
        let mut links = Vec::from_iter(chosen.clone().map(|peer| peer.link.clone()));
        if self.is_quorum {
            return Order { links, equals }.voters();
        }
        // Members of another version come after all equal ones, and must not lose their attempts to spare copies.
        if equals < order.len() || self.spare == 0 {
            return Order { links, equals };
        }

        // The members take turns.
        let copies = |peer: &Peer| peer.member.copies_for(self.eligible.service()) as usize;
        let with_more_than = |used| chosen.clone().filter(move |peer| copies(peer) > used);
        links.extend(
            (1..ENOUGH_TARGETS).flat_map(with_more_than).take(self.spare).map(|peer| peer.link.clone()),
        );
        Order { equals: links.len(), links }
    }

    /// The members that were not compared, for a call that the others have failed.
    pub(crate) fn others(&self) -> impl Iterator<Item = Arc<Endpoint>> {
        let all = if self.is_quorum { &[][..] } else { &self.eligible.peers };
        let others = all.iter().filter(|peer| self.compared.iter().all(|it| it.peer != **peer as usize));
        others.map(|peer| self.view.peers[*peer as usize].link.clone())
    }
}

/// So many members, spread over the list, from the one whose turn it is. If none of them is well, the next ones are tried.
fn sample_in_turn(
    view: &View,
    all: &[u32],
    size: usize,
    asking: PickContext,
    turn: u64,
) -> (Vec<usize>, Vec<EndpointSnapshot>) {
    let step = all.len() / size;
    let sample_from = |start: usize| {
        let sample = Vec::from_iter((0..size).map(|n| all[(start + n * step) % all.len()] as usize));
        let looks = look_at(view, &sample, asking);
        (sample, looks)
    };
    let best_class = |(_, looks): &(_, Vec<EndpointSnapshot>)| looks.iter().map(|look| look.class).min();

    let start = (turn % all.len() as u64) as usize;
    // Those between the first ones, and then those after the last.
    let further = (1..step).chain(step * size..all.len());
    let mut best = sample_from(start);
    for offset in further {
        if best_class(&best) <= Some(Class::Good) {
            break;
        }
        let next = sample_from(start + offset);
        if best_class(&next) < best_class(&best) {
            best = next;
        }
    }
    best
}

/// The first members in the order of a key.
fn sample_by_key(
    view: &View,
    all: &[u32],
    size: usize,
    asking: PickContext,
    affinity: Affinity,
) -> (Vec<usize>, Vec<EndpointSnapshot>) {
    let home = affinity.home().map(|home| home.member);
    let rank = |peer: &u32| {
        let hash = view.peers[*peer as usize].hash;
        (Some(hash as u32) != home, affinity::rank(affinity.key(), hash), *peer as usize)
    };
    let mut ranked = Vec::from_iter(all.iter().map(rank));
    ranked.select_nth_unstable(size - 1);
    let (best, rest) = ranked.split_at_mut(size);
    best.sort_unstable();

    let mut sample = Vec::from_iter(best.iter().map(|(.., peer)| *peer));
    let mut looks = look_at(view, &sample, asking);
    if looks.iter().all(|look| look.class > Class::Good) {
        rest.sort_unstable();
        let mut others =
            rest.iter().map(|(.., peer)| (*peer, view.peers[*peer].link.health.lock().look(asking)));
        if let Some((peer, look)) = others.find(|(_, look)| look.class <= Class::Good) {
            sample.push(peer);
            looks.push(look);
        }
    }
    (sample, looks)
}

fn look_at(view: &View, sample: &[usize], asking: PickContext) -> Vec<EndpointSnapshot> {
    let look = |peer: &usize| {
        let mut health = view.peers[*peer].link.health.lock();
        health.considered(sample.len());
        health.look(asking)
    };
    sample.iter().map(look).collect()
}

/// With an affinity, members keep their order unless they are unfit for it.
fn compare(
    view: &View,
    sample: Vec<usize>,
    looks: &[EndpointSnapshot],
    request: PickRequest,
    turn: u64,
    waiting: usize,
) -> Vec<Compared> {
    let at = request.asking.at;
    let sample = sample.into_iter().zip(looks);
    match request.affinity {
        None => {
            let with_costs = sample.zip(costs(looks, at, turn, waiting));
            with_costs
                .map(|((peer, look), cost)| Compared { peer, class: look.class, cost, is_full: look.is_full })
                .collect()
        }
        Some(Affinity::Cache(_)) => {
            let with_classes = sample.zip(affinity::classes_for_cache(looks));
            with_classes.map(|((peer, _), class)| Compared::by_class(peer, class)).collect()
        }
        // Load does not move a session.
        Some(Affinity::Session { .. }) => {
            let keeps_sessions = |peer: usize| view.peers[peer].link.health.lock().keeps_sessions(at);
            let class = |peer| if keeps_sessions(peer) { Class::Good } else { Class::OnProbation };
            sample.map(|(peer, _)| Compared::by_class(peer, class(peer))).collect()
        }
    }
}

impl Order {
    /// In a quorum, each server has one vote. DNS does not say which IPv4 and IPv6 addresses of a name are one server, so
    /// only one family of each name votes: the one with more healthy members, or else IPv4.
    fn voters(self) -> Self {
        let now = Instant::now();
        let rank = |name: &str, is_ipv4: bool| {
            let is_of_family = |link: &&Arc<Endpoint>| {
                link.peer.uri == name && link.record.is_some_and(|record| record.is_ipv4() == is_ipv4)
            };
            let family = self.links.iter().filter(is_of_family);
            let healthy = family.clone().filter(|link| link.condition(now) < Condition::OnProbation);
            (healthy.count(), family.count(), is_ipv4)
        };
        // Decided once for each name, because conditions change meanwhile.
        let mut has_ipv4_voters = HashMap::new();
        let (mut voters, mut equals) = (Vec::new(), 0);
        for (place, link) in self.links.iter().enumerate() {
            let name = link.peer.uri.as_str();
            let votes = link.record.is_none_or(|record| {
                let is_ipv4 =
                    has_ipv4_voters.entry(name).or_insert_with(|| rank(name, true) > rank(name, false));
                record.is_ipv4() == *is_ipv4
            });
            if votes {
                voters.push(link.clone());
                equals += usize::from(place < self.equals);
            }
        }
        Self { links: voters, equals }
    }
}
