//! Follows trouble along the graph to its cause: the deepest service that is unwell while its dependencies are well.
//!
//! A trail begins at a service that has a problem or loses requests at a proxy, and at one that [harms](harm) its callers. It follows each edge that
//! [explains] the trouble, and the service at its end is then in trouble, too. Where no edge does, it has found a cause.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{
    date,
    error::Code,
    v1::{CallResults, Ward, WardState},
};
use wardkeep_server::wire::to_duration;

use crate::{
    graph::{Edge, Graph, Slowness, Vertex, VertexKind},
    proxies::Loss,
    services::{is_up, sum},
};

/// Slowness that ends sooner is a hiccup.
const SLOW_FOR: Duration = Duration::from_secs(3);

/// One long request can keep a small service from answering for this long. nginx gives up on a request then.
const LONG_REQUEST: Duration = Duration::from_mins(1);

/// Slowness that lasts longer is no burst.
const DRAINS_WITHIN: Duration = Duration::from_mins(5);

/// Calls that are quicker are not why somebody is late.
const NOTICEABLE: Duration = Duration::from_millis(200);

/// A dependency that is no slower than it was explains late calls only if it takes this share of their time.
const MOST_OF_THE_TIME: f64 = 0.8;

/// A service that stalls does so by itself if its calls take this many times as long as those of a slow dependency.
const FAR_LONGER: u32 = 10;

/// A dependency explains failures if it has at least this share of their number. Several may fail at once.
const SHARE_OF_FAILURES: f64 = 1.0 / 3.0;

/// A service that has worked for so long while a dependency failed can do without it.
const TOLERATED_FOR: TimeDelta = TimeDelta::minutes(1);

/// So many failures in a row show that callers fail now, and not some seconds ago.
const IN_A_ROW: u32 = 3;

/// Fewer callers give up on any day.
const ENOUGH_CALLERS: u64 = 10;

/// One restart may be an accident.
const CRASH_LOOP: u32 = 2;

/// What is wrong with a service, as it says itself and as its callers see it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Trouble {
    /// Failed calls a second, if it fails calls. It is 0 for a quiet service.
    pub failures: Option<f64>,
    failing_since: Option<DateTime<Utc>>,
    /// How long its calls take, if they are slow or late.
    pub(crate) takes: Option<Duration>,
    /// It refuses calls, or does not answer its checks.
    pub(crate) is_busy: bool,
    pub(crate) is_down: bool,
    /// It was restarted for a stall, so its node did not see it wait for anything.
    has_stalled: bool,
}

/// How a service harms its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    Refuses,
    Fails,
    Hangs,
    IsSlow,
}

pub struct Cause {
    pub(crate) vertex: usize,
    /// The other services of a cycle in which each waits for the next.
    pub(crate) cycle: Vec<usize>,
    /// All services that are in trouble because of it, the nearest first.
    pub(crate) affected: Vec<usize>,
}

/// All lists but `causes` have an entry for each vertex.
pub struct Trail {
    pub troubles: Vec<Option<Trouble>>,
    /// The vertices that explain its trouble.
    pub waits_for: Vec<BTreeSet<usize>>,
    /// The edges along which the trail has come to it.
    pub witnesses: Vec<BTreeSet<usize>>,
    pub causes: Vec<Cause>,
}

fn failures_per_second(results: &CallResults) -> f64 {
    results.per_second * results.failures as f64 / results.calls.max(1) as f64
}

fn failed_with(results: &CallResults, code: Code) -> bool {
    results.failure.as_ref().is_some_and(|error| error.code == code as i32)
}

/// A call whose caller has given up has no error.
fn are_late(results: &CallResults) -> bool {
    results.failures > 0 && (results.failure.is_none() || failed_with(results, Code::DeadlineExceeded))
}

fn lasting(slowness: Option<Slowness>) -> Option<Slowness> {
    slowness.filter(|it| it.affects_most_calls && it.lasted >= SLOW_FOR)
}

/// Set if most calls of a service have been slow for a while.
pub(crate) fn has_become_slow<'a>(vertex: &Vertex<'a>) -> Option<Slowness> {
    lasting(vertex.slowness())
}

pub(crate) fn keeps_crashing(ward: &Ward) -> bool {
    ward.recent_restarts >= CRASH_LOOP
}

pub(crate) fn has_stalled(ward: &Ward) -> bool {
    ward.recent_restarts > 0 && ward.stalled_at.is_some()
}

/// A ward that has done its work, such as a migration, is not missing.
pub(crate) fn is_missing(vertex: &Vertex<'_>) -> bool {
    let has_finished = |ward: &Ward| ward.state() == WardState::Stopped && !ward.held && !ward.failed;
    !vertex.wards.is_empty() && !vertex.wards.iter().any(|ward| is_up(ward) || has_finished(ward))
}

impl Trouble {
    /// `kinds` are those of its problems.
    fn of(vertex: &Vertex<'_>, kinds: &[&str], loss: Option<&Loss<'_>>) -> Self {
        let service = vertex.service();
        let mut trouble = Self {
            takes: vertex.slowness().map(|it| it.takes).or_else(|| loss?.patience()),
            is_busy: kinds.iter().any(|kind| matches!(*kind, "overload" | "copies")),
            is_down: kinds.iter().any(|kind| kind.starts_with("ward_") || *kind == "crash_loop")
                || is_missing(vertex),
            has_stalled: vertex.wards.iter().copied().any(has_stalled),
            ..Self::default()
        };
        if kinds.contains(&"failing") {
            trouble.add_failures(&sum(service.failing().into_iter().map(|(_, results)| results)));
        }
        trouble
    }

    fn add_failures(&mut self, results: &CallResults) {
        self.failures = Some(self.failures.unwrap_or_default().max(failures_per_second(results)));
        self.failing_since = self.failing_since.into_iter().chain(date(results.failing_since)).min();
        self.is_busy |= failed_with(results, Code::ResourceExhausted);
        if are_late(results) {
            // The median may be that of the calls before the trouble.
            self.takes = self.takes.max(to_duration(results.p99));
        }
    }

    /// Adds what the callers of the service get.
    fn add(&mut self, edge: &Edge<'_>) {
        let results = edge.results();
        if results.failures > 0 {
            self.add_failures(&results);
        }
        let takes = [edge.slowness().map(|it| it.takes), edge.hanging().map(|(_, wait)| wait)];
        self.takes = takes.into_iter().fold(self.takes, Option::max);
    }
}

/// What is wrong with the latest calls of an edge, however little.
pub(crate) fn symptom(edge: &Edge<'_>) -> Harm {
    let results = edge.results();
    if edge.hanging().is_some() {
        Harm::Hangs
    } else if failed_with(&results, Code::ResourceExhausted) {
        Harm::Refuses
    } else if results.failures > 0 && (edge.slowness().is_none() || results.failing_since.is_some()) {
        Harm::Fails
    } else {
        Harm::IsSlow
    }
}

/// Whether the calls of an edge are a problem, even if no service reports one.
fn harm(graph: &Graph<'_>, edge: &Edge<'_>) -> bool {
    let (caller, callee) = (&graph.vertices[edge.from], &graph.vertices[edge.to]);
    let tolerated = callee.max_failure_rate();
    let fails = |part: &CallResults| {
        let share = part.failures as f64 / part.calls.max(1) as f64;
        let goes_on = if failed_with(part, Code::ResourceExhausted) {
            share > 0.5
        } else {
            part.failed_in_a_row >= IN_A_ROW || callee.wards.iter().copied().any(keeps_crashing)
        };
        part.failing_since.is_some() && part.per_second > 0.0 && share > tolerated && goes_on
    };
    if edge.parts().any(fails) {
        return true;
    }

    let slowness = lasting(edge.slowness());
    let hangs_for = hangs_for(edge);
    if caller.kind != VertexKind::Proxy {
        let is_burst = edge.parts().filter(|part| part.slow_p50.is_some()).all(|part| part.is_burst);
        let is_slow = slowness.is_some_and(|it| !is_burst || it.lasted >= DRAINS_WITHIN);
        return hangs_for.is_some() || is_slow && has_become_slow(caller).is_some();
    }
    // Users who wait and then get their answers are not harmed yet.
    let results = edge.results();
    let cancelled: f64 = edge.parts().map(|part| part.cancelled_per_second).sum();
    let give_up = results.cancelled >= ENOUGH_CALLERS && cancelled > results.per_second;
    let are_all_slow = edge.parts().all(|part| part.per_second == 0.0 || part.slow_p50.is_some());
    let mut since_answers = edge.calls.iter().filter_map(|it| to_duration(it.since_answer));
    let answers_nothing = results.per_second == 0.0 && since_answers.all(|since| since >= LONG_REQUEST);
    hangs_for.is_some_and(|wait| give_up || wait >= LONG_REQUEST && answers_nothing)
        || slowness.is_some_and(|it| give_up || it.lasted >= DRAINS_WITHIN && are_all_slow)
}

/// The longest wait, if the calls of an edge hang. A few calls that wait beside many that are answered are long polls.
pub(crate) fn hangs_for(edge: &Edge<'_>) -> Option<Duration> {
    let (waiting, longest) = edge.hanging()?;
    (waiting as f64 > edge.results().per_second).then_some(longest)
}

/// Whether the trouble of a service is that of a dependency. `has_problem` is about the dependency.
fn explains(edge: &Edge<'_>, dependency: &Vertex<'_>, has_problem: bool, trouble: &Trouble) -> bool {
    let is_away = has_problem || is_missing(dependency);
    if edge.calls.is_empty() {
        return is_away || dependency.wards.iter().any(|ward| ward.recent_restarts > 0);
    }
    if edge.is_shared && !is_away && dependency.slowness().is_none() {
        return false;
    }
    let results = edge.results();
    let is_failing = results.failing_since.is_some();
    let is_recent = results.per_second > 0.0 || edge.calls.iter().any(|it| it.waiting > 0);
    let explains_failures = trouble.failures.is_some_and(|rate| {
        let was_tolerated = trouble
            .failing_since
            .zip(date(results.failing_since))
            .is_some_and(|(own, its)| own - its > TOLERATED_FOR);
        // A caller with a circuit breaker makes few calls, and most of those fail.
        let are_enough = failures_per_second(&results) >= rate * SHARE_OF_FAILURES
            || results.failures * 2 >= results.calls;
        results.failures > 0 && (is_recent || rate == 0.0) && are_enough && !was_tolerated
    });
    // The calls of a service that is down have ended with it.
    let explains_crashes = trouble.is_down && results.failures > 0 && is_away;
    let is_too_little =
        |its: &Slowness| trouble.has_stalled && trouble.takes.is_some_and(|own| own / FAR_LONGER > its.takes);
    let is_slow = edge.slowness().is_some_and(|its| !is_too_little(&its))
        || edge.hanging().is_some()
        || is_failing && is_recent && are_late(&results);
    let explains_waiting = is_slow && (trouble.takes.is_some() || trouble.is_busy || trouble.is_down);
    let unknown_waits =
        edge.calls.iter().filter(|it| it.results.as_ref().is_some_and(|it| it.usual_p50.is_none()));
    let takes =
        unknown_waits.map(|it| to_duration(it.longest_wait)).fold(to_duration(results.p50), Option::max);
    let takes_the_time = is_recent
        && trouble
            .takes
            .zip(takes)
            .is_some_and(|(own, its)| its >= NOTICEABLE && its >= own.mul_f64(MOST_OF_THE_TIME));
    explains_failures || explains_crashes || explains_waiting || takes_the_time
}

impl Trail {
    /// `problems` has the kinds of the problems of each vertex.
    pub(crate) fn follow(
        graph: &Graph<'_>,
        problems: &[Vec<&str>],
        losses: &BTreeMap<usize, Loss<'_>>,
    ) -> Self {
        let size = graph.vertices.len();
        let mut trail = Self {
            troubles: vec![None; size],
            waits_for: vec![BTreeSet::new(); size],
            witnesses: vec![BTreeSet::new(); size],
            causes: Vec::new(),
        };
        let own =
            |vertex: usize| Trouble::of(&graph.vertices[vertex], &problems[vertex], losses.get(&vertex));
        let is_in_trouble = |vertex: &usize| !problems[*vertex].is_empty() || losses.contains_key(vertex);
        let mut open = Vec::from_iter((0..size).filter(is_in_trouble));
        let mut harmful = Vec::new();
        for (index, edge) in graph.edges.iter().enumerate().filter(|(_, edge)| edge.from != edge.to) {
            let is_callees = !edge.is_shared
                || !problems[edge.to].is_empty()
                || graph.vertices[edge.to].slowness().is_some();
            if is_callees && harm(graph, edge) {
                harmful.push(index);
                open.extend(has_become_slow(&graph.vertices[edge.from]).map(|_| edge.from));
            }
        }
        open.iter().for_each(|vertex| trail.troubles[*vertex] = Some(own(*vertex)));
        loop {
            // Each edge is followed once, so this ends.
            for index in harmful.drain(..) {
                let edge = &graph.edges[index];
                if trail.witnesses[edge.to].insert(index) {
                    let trouble = trail.troubles[edge.to].get_or_insert_with(|| own(edge.to));
                    trouble.add(edge);
                    open.push(edge.to);
                }
            }
            let Some(vertex) = open.pop() else { break };
            let Some(trouble) = trail.troubles[vertex].clone() else { continue };
            for index in graph.edges_from(vertex) {
                let edge = &graph.edges[index];
                if edge.to != vertex
                    && explains(edge, &graph.vertices[edge.to], !problems[edge.to].is_empty(), &trouble)
                {
                    trail.waits_for[vertex].insert(edge.to);
                    harmful.push(index);
                    // A dependency that has always been slow shows no trouble of its own.
                    let next = trail.troubles[edge.to].get_or_insert_with(|| own(edge.to));
                    if next.takes.is_none() && trouble.takes.is_some() && edge.results().failures == 0 {
                        next.takes = to_duration(edge.results().p50).or(trouble.takes);
                    }
                }
            }
        }
        trail.find_causes(graph);
        trail
    }

    /// A cause waits for nobody, or only for services that wait for it.
    fn find_causes(&mut self, graph: &Graph<'_>) {
        let mut awaited_by = vec![BTreeSet::new(); self.waits_for.len()];
        for (vertex, others) in self.waits_for.iter().enumerate() {
            others.iter().for_each(|other| _ = awaited_by[*other].insert(vertex));
        }
        for vertex in (0..self.troubles.len()).filter(|vertex| self.troubles[*vertex].is_some()) {
            let (cycle, affected) = (reachable(&self.waits_for, vertex), reachable(&awaited_by, vertex));
            let above: BTreeSet<_> = affected.iter().collect();
            let rank = |vertex: usize| (own_failures(&graph.vertices[vertex]), std::cmp::Reverse(vertex));
            if cycle.iter().all(|other| above.contains(other) && rank(*other) < rank(vertex)) {
                self.causes.push(Cause { vertex, cycle, affected });
            }
        }
    }
}

/// Tells the services of a cycle apart: whether a ward has ended by itself, and the failures that no dependency explains.
fn own_failures(vertex: &Vertex<'_>) -> (bool, u64) {
    let all = vertex.wards.iter().filter_map(|ward| ward.results.as_ref()?.all.as_ref());
    let own = |it: &CallResults| {
        it.failures_total
            .saturating_sub(it.excused_total)
            .saturating_sub(it.missed_deadlines_total)
            .min(it.failures)
    };
    (vertex.wards.iter().any(|ward| ward.failed), all.map(own).fold(0, u64::saturating_add))
}

/// The other vertices that can be reached from one, the nearest first.
fn reachable(next: &[BTreeSet<usize>], start: usize) -> Vec<usize> {
    let (mut found, mut seen, mut done) = (vec![start], BTreeSet::from([start]), 0);
    while let Some(vertex) = found.get(done).copied() {
        found.extend(next[vertex].iter().filter(|other| seen.insert(**other)));
        done += 1;
    }
    found.split_off(1)
}
