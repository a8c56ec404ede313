//! Who calls whom. The wards of one name are one service here, on however many nodes they run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use wardkeep_proto::{
    patterns::ANY_SERVICE,
    protocol::http::ward_of,
    v1::{CallResults, Dependency, Fleet, Group, Strategy, Ward},
};
use wardkeep_server::wire::{MAX_FAILURE_RATE, to_duration};

use crate::{
    format::one_line,
    names::{path, short_name},
    services::{Service, method_name, methods, offered, serves, sum},
};

/// Stands for all proxies together. No ward has a space in its name.
const PROXIES: &str = "the proxies";

/// A group with more services is a collection, and says nothing about who needs whom.
const MAX_GROUP: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VertexKind {
    Proxy,
    Ward,
    /// A gRPC service that is called, and that no ward offers.
    Outside,
}

pub struct Vertex<'a> {
    pub name: String,
    pub kind: VertexKind,
    pub wards: Vec<&'a Ward>,
}

/// `from` and `to` are indexes of vertices.
pub struct Edge<'a> {
    pub from: usize,
    pub to: usize,
    /// By method and by the ward or proxy that calls. Empty if only `after` or a group says that one needs the other.
    pub calls: Vec<&'a Dependency>,
    /// Wards of another name answer some of these calls.
    pub is_shared: bool,
}

/// Vertices are in the order of kind and name, and edges in that of their vertices.
pub struct Graph<'a> {
    pub vertices: Vec<Vertex<'a>>,
    pub edges: Vec<Edge<'a>>,
}

/// Calls that take many times as long as they did.
pub struct Slowness {
    /// The slow method with the most calls.
    pub(crate) method: String,
    pub(crate) takes: Duration,
    pub(crate) usual: Duration,
    pub(crate) lasted: Duration,
    /// It is not just a rare method, or a node that callers avoid.
    pub(crate) affects_most_calls: bool,
}

impl Slowness {
    fn of<'a>(parts: impl Iterator<Item = &'a CallResults> + Clone) -> Option<Self> {
        let slow = parts.clone().filter(|it| it.slow_p50.is_some());
        let busiest = slow.clone().max_by(|a, b| a.per_second.total_cmp(&b.per_second))?;
        let (slow_rate, rate): (f64, f64) =
            (slow.clone().map(|it| it.per_second).sum(), parts.map(|it| it.per_second).sum());
        Some(Self {
            method: method_name(busiest),
            takes: to_duration(busiest.slow_p50)?,
            usual: to_duration(busiest.usual_p50)?,
            lasted: slow.filter_map(|it| to_duration(it.slow_for)).max()?,
            affects_most_calls: slow_rate > rate / 2.0,
        })
    }
}

impl<'a> Vertex<'a> {
    pub fn service(&self) -> Service<'a> {
        Service { name: self.wards.first().map_or("", |ward| short_name(ward)), wards: self.wards.clone() }
    }

    pub fn slowness(&self) -> Option<Slowness> {
        Slowness::of(self.wards.iter().flat_map(|ward| methods(ward)))
    }

    /// The share of its calls that it may fail.
    pub(crate) fn max_failure_rate(&self) -> f64 {
        let rates = self.wards.iter().filter_map(|ward| ward.spec.as_ref()?.max_failure_rate);
        rates.reduce(f64::max).unwrap_or(MAX_FAILURE_RATE)
    }

    fn serves(&self) -> bool {
        self.wards.iter().any(|ward| serves(ward) || !offered(ward).is_empty())
    }
}

impl<'a> Edge<'a> {
    pub(crate) fn parts(&self) -> impl Iterator<Item = &'a CallResults> + Clone {
        self.calls.iter().filter_map(|it| it.results.as_ref())
    }

    /// As the callers get them.
    pub fn results(&self) -> CallResults {
        sum(self.parts())
    }

    pub fn slowness(&self) -> Option<Slowness> {
        Slowness::of(self.parts())
    }

    /// How many calls wait for methods that do not answer, and the longest wait.
    pub(crate) fn hanging(&self) -> Option<(u64, Duration)> {
        let hanging = || self.calls.iter().filter(|it| it.hangs);
        let longest = hanging().filter_map(|it| to_duration(it.longest_wait)).max()?;
        Some((hanging().map(|it| u64::from(it.waiting)).sum(), longest))
    }
}

/// `package.Service`.
fn service_called(call: &Dependency) -> &str {
    call.results.as_ref().and_then(|it| it.name.split('/').nth(1)).unwrap_or_default()
}

/// `WARD`, of that or of `NODE/WARD`.
pub fn without_node(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

impl<'a> Graph<'a> {
    /// It has a vertex for each name of a ward, also for those without an edge.
    pub fn of(fleet: &'a Fleet) -> Self {
        let mut wards = BTreeMap::<_, Vec<_>>::new();
        let mut providers = BTreeMap::<&str, BTreeSet<&str>>::new();
        let mut calls = Vec::new();
        for ward in &fleet.wards {
            let name = short_name(ward);
            wards.entry((VertexKind::Ward, name)).or_default().push(ward);
            offered(ward).iter().for_each(|service| _ = providers.entry(service).or_default().insert(name));
            // What a ward has reported before its node was lost says nothing about now.
            if ward.state() != wardkeep_proto::v1::WardState::Unknown {
                let methods = ward.dependencies.iter().flat_map(|it| &it.methods);
                calls.extend(methods.map(|call| ((VertexKind::Ward, name), call)));
            }
        }
        let of_proxies = fleet.proxies.iter().flat_map(|it| &it.dependencies).flat_map(|it| &it.methods);
        calls.extend(of_proxies.map(|call| ((VertexKind::Proxy, PROXIES), call)));
        let mut edges = BTreeMap::<_, (Vec<_>, bool)>::new();
        for (from, call) in calls {
            let service = service_called(call);
            let of_any = providers.get(ANY_SERVICE).filter(|_| ward_of(service).is_none());
            let targets = match providers.get(service).or(of_any) {
                Some(names) => Vec::from_iter(names.iter().map(|name| (VertexKind::Ward, *name))),
                None => vec![(VertexKind::Outside, ward_of(service).unwrap_or(service))],
            };
            for to in &targets {
                wards.entry(from).or_default();
                wards.entry(*to).or_default();
                let (calls, is_shared) = edges.entry((from, *to)).or_default();
                calls.push(call);
                *is_shared |= targets.len() > 1;
            }
        }
        let indexes: BTreeMap<_, _> = wards.keys().copied().zip(0..).collect();
        let vertices = Vec::from_iter(wards.into_iter().map(|((kind, name), wards)| Vertex {
            name: one_line(name),
            kind,
            wards,
        }));
        let index = |name: &'a str| indexes.get(&(VertexKind::Ward, name)).copied();
        let mut edges: BTreeMap<_, _> =
            edges.into_iter().map(|((from, to), calls)| ((indexes[&from], indexes[&to]), calls)).collect();
        let mut declared = Vec::new();
        for ward in &fleet.wards {
            let after = ward.spec.iter().flat_map(|spec| &spec.after).chain([&ward.waits_for]);
            declared
                .extend(after.filter_map(|other| index(short_name(ward)).zip(index(without_node(other)))));
        }
        for group in &fleet.groups {
            let members = group.members.iter().filter_map(|member| index(without_node(member)));
            declared.extend(within_group(group, members, &vertices));
        }
        for ends in declared.into_iter().filter(|(from, to)| from != to) {
            edges.entry(ends).or_default();
        }
        let edges =
            edges.into_iter().map(|((from, to), (calls, is_shared))| Edge { from, to, calls, is_shared });
        Self { vertices, edges: edges.collect() }
    }

    /// The vertex of the wards with this name.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.vertices.binary_search_by(|it| (it.kind, &*it.name).cmp(&(VertexKind::Ward, name))).ok()
    }

    /// The indexes of the edges that begin at a vertex.
    pub fn edges_from(&self, vertex: usize) -> std::ops::Range<usize> {
        self.edges.partition_point(|it| it.from < vertex)..self.edges.partition_point(|it| it.from <= vertex)
    }
}

/// Who needs whom in a group. `members` are in start order.
fn within_group(
    group: &Group,
    members: impl Iterator<Item = usize>,
    vertices: &[Vertex<'_>],
) -> Vec<(usize, usize)> {
    let mut seen = BTreeSet::new();
    let members = Vec::from_iter(members.filter(|member| seen.insert(*member)));
    if members.len() > MAX_GROUP {
        return Vec::new();
    }
    let has_failed = |member: &usize| {
        vertices[*member].wards.iter().any(|ward| ward.failed && group.members.contains(&path(ward)))
    };
    // The others are down only because they share the fate of these.
    let culprits = Vec::from_iter(members.iter().copied().filter(has_failed));
    let is_ordered = group.spec.as_ref().is_some_and(|spec| spec.strategy() == Strategy::RestForOne);
    let mut edges = Vec::new();
    for (position, from) in members.iter().copied().enumerate() {
        let needed = if group.gave_up && !culprits.is_empty() {
            if culprits.contains(&from) { Vec::new() } else { culprits.clone() }
        } else if is_ordered {
            members[..position].iter().copied().filter(|to| !vertices[*to].serves()).collect()
        } else if vertices[from].serves() {
            members.iter().copied().filter(|to| !vertices[*to].serves()).collect()
        } else {
            Vec::new()
        };
        edges.extend(needed.into_iter().map(|to| (from, to)));
    }
    edges
}
