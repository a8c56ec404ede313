//! One cause, one alarm: puts the problems of a fleet under their causes. `status`, the web UI, `top`, `notify` and the
//! metrics all begin here.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chrono::TimeDelta;
use wardkeep_proto::{
    date,
    v1::{Fleet, Ward},
};
use wardkeep_server::wire::to_duration;

use crate::{
    causes::{
        Cause, Harm, Trail, Trouble, hangs_for, has_become_slow, has_stalled, is_missing, keeps_crashing,
        symptom,
    },
    containers, crashes,
    format::{count, id_prefix, list, now, one_line, short_duration, some},
    graph::{Edge, Graph, Slowness, Vertex, VertexKind, without_node},
    names::{find_node, short_name},
    problems::{About, Finding, Findings, findings},
    proxies::Loss,
    services::{latency, percent},
    shortages,
    words::{Tone, state_phrase, ward_state},
};

/// The kinds of a service's problems, the one that says most about the cause first.
const TELLING: [&str; 8] =
    ["ward_gave_up", "ward_down", "ward_failed", "crash_loop", "copies", "failing", "overload", "ward_waits"];

/// Calls that were lost with a node count for some seconds. After this time, its loss does not explain new trouble.
const JUST_LOST: TimeDelta = TimeDelta::minutes(1);

/// Most services that a sentence names.
const MAX_NAMED: usize = 5;

/// A cause, with all problems that it leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub finding: Finding,
    /// Set if the cause is a service: its name.
    pub service: Option<String>,
    /// The other problems of that service.
    pub also: Vec<Finding>,
    /// The services that are in trouble because of it, the nearest first, and their problems.
    pub affected: Vec<String>,
    pub follows: Vec<Finding>,
    /// "cart and front fail, too".
    pub consequence: Option<String>,
}

impl From<Finding> for Alarm {
    fn from(finding: Finding) -> Self {
        let (also, affected, follows) = Default::default();
        Self { finding, service: None, also, affected, follows, consequence: None }
    }
}

/// All that there is to say about a fleet.
pub struct Diagnosis<'a> {
    pub graph: Graph<'a>,
    pub trail: Trail,
    /// Each problem is in at least one alarm.
    pub findings: Findings,
    /// Those that affect other services come first.
    pub alarms: Vec<Alarm>,
    /// By vertex: the problem that makes it a cause.
    pub reasons: BTreeMap<usize, Finding>,
}

impl<'a> Diagnosis<'a> {
    pub fn of(fleet: &'a Fleet) -> Self {
        let (graph, mut findings) = (Graph::of(fleet), findings(fleet));
        // The indexes of the problems of each vertex, and the alarms by the index of their first problem.
        let mut own = vec![Vec::new(); graph.vertices.len()];
        let mut alarms = BTreeMap::new();
        for (index, problem) in findings.problems.iter().enumerate() {
            match service_of(problem, fleet).and_then(|name| graph.find(name)) {
                Some(vertex) => own[vertex].push(index),
                None => _ = alarms.insert(index, Alarm::from(problem.clone())),
            }
        }
        let rank = |index: &usize| {
            TELLING.iter().position(|it| *it == findings.problems[*index].kind).unwrap_or(TELLING.len())
        };
        own.iter_mut().for_each(|indexes| indexes.sort_by_key(rank));
        let kinds = Vec::from_iter(
            own.iter().map(|all| Vec::from_iter(all.iter().map(|it| findings.problems[*it].kind))),
        );
        let losses = Loss::by_vertex(fleet, &graph);
        let trail = Trail::follow(&graph, &kinds, &losses);
        let (mut reasons, mut affected) = (BTreeMap::new(), BTreeMap::<usize, Vec<usize>>::new());
        for cause in &trail.causes {
            let vertex = &graph.vertices[cause.vertex];
            let first = own[cause.vertex].first().copied().or_else(|| lost_node(vertex, fleet, &findings));
            let first = first.unwrap_or_else(|| {
                findings.problems.push(as_callers_see_it(&graph, &trail, cause, losses.get(&cause.vertex)));
                findings.problems.len() - 1
            });
            let problem = |index: &usize| findings.problems[*index].clone();
            alarms.entry(first).or_insert_with(|| Alarm {
                service: Some(vertex.name.clone()),
                also: own[cause.vertex].iter().skip(1).map(problem).collect(),
                ..problem(&first).into()
            });
            reasons.insert(cause.vertex, problem(&first));
            // A node can be the cause for several of its services.
            let known = affected.entry(first).or_default();
            let new = Vec::from_iter(cause.affected.iter().copied().filter(|it| !known.contains(it)));
            known.extend(new);
        }
        for (first, vertices) in affected {
            let Some(alarm) = alarms.get_mut(&first) else { continue };
            alarm.follows =
                vertices.iter().flat_map(|it| &own[*it]).map(|it| findings.problems[*it].clone()).collect();
            alarm.affected = vertices.iter().map(|it| graph.vertices[*it].name.clone()).collect();
            alarm.consequence = consequence(&graph, &trail, &vertices);
        }
        for (vertex, trouble) in graph.vertices.iter().zip(&trail.troubles) {
            if let (None, Some(slowness)) = (trouble, has_become_slow(vertex)) {
                findings.notice(&About::Service(vertex.name.clone()), "slower", is_slow(vertex, &slowness));
            }
        }
        for edge in graph.edges.iter().filter(|it| trail.troubles[it.to].is_none() && hangs_for(it).is_some())
        {
            let (kind, text) = harm(&graph, edge);
            findings.notice(&About::Service(graph.vertices[edge.to].name.clone()), kind, text);
        }
        let mut alarms = Vec::from_iter(alarms.into_values());
        // Whoever stops containers knows that their callers fail.
        let is_meant = |alarm: &mut Alarm| {
            let Some(index) = alarm.service.as_ref().and_then(|name| graph.find(name)) else { return false };
            let wards = &graph.vertices[index].wards;
            !wards.is_empty() && wards.iter().copied().all(containers::are_stopped)
        };
        for Alarm { finding, follows, .. } in Vec::from_iter(alarms.extract_if(.., is_meant)) {
            let is_elsewhere =
                |it: &Finding| alarms.iter().any(|other| other.finding == *it || other.follows.contains(it));
            let moved = findings
                .problems
                .extract_if(.., |it| (*it == finding || follows.contains(it)) && !is_elsewhere(it));
            findings.notices.extend(moved.filter(|it| *it != finding));
        }
        alarms.sort_by_key(|alarm| alarm.affected.is_empty());
        findings.notices.splice(..0, shortages::notices(fleet, &findings));
        Self { graph, trail, findings, alarms, reasons }
    }

    /// The state of the fleet in a few words: "all well", or "2 things are wrong".
    pub fn verdict(&self) -> (String, Tone) {
        match (self.alarms.len(), self.findings.notices.len()) {
            (0, 0) => ("all well".to_owned(), Tone::Good),
            (0, _) => ("nothing is wrong".to_owned(), Tone::Warn),
            (1, _) => ("1 thing is wrong".to_owned(), Tone::Bad),
            (wrong, _) => (format!("{wrong} things are wrong"), Tone::Bad),
        }
    }

    /// What a vertex has to do with the trouble: "waits for cart", or "the cause: connection refused".
    pub fn role(&self, index: usize) -> Option<String> {
        let vertex = &self.graph.vertices[index];
        let Some(reason) = self.reasons.get(&index) else {
            let names = self.trail.waits_for[index].iter().map(|it| self.graph.vertices[*it].name.as_str());
            return some(&and_list(names)).map(|names| format!("waits for {names}"));
        };
        let failing = vertex.service().failing();
        let error = failing.iter().find_map(|(_, results)| results.failure.as_ref());
        let why = match error {
            Some(error) if reason.kind == "failing" => one_line(&error.what),
            _ => reason
                .text
                .strip_prefix(&format!("{} ", vertex.name))
                .map_or(reason.text.clone(), |rest| format!("it {rest}")),
        };
        Some(format!("the cause: {why}"))
    }
}

/// The name of the wards that a problem is about.
fn service_of<'a>(problem: &'a Finding, fleet: &'a Fleet) -> Option<&'a str> {
    let ward = match &problem.subject {
        About::Service(name) | About::Ward(name) => return Some(without_node(name)),
        About::Request(id) => {
            fleet.wards.iter().find(|ward| ward.blocked_requests.iter().any(|it| it.error_id == *id))
        }
        About::Group(name) => {
            let in_group = |ward: &&Ward| ward.spec.as_ref().is_some_and(|spec| spec.group == *name);
            let members = || fleet.wards.iter().filter(in_group);
            members().find(|ward| ward.failed).or_else(|| members().next())
        }
        _ => None,
    };
    ward.map(short_name)
}

/// The index of the problem of a node, if its loss is why callers of a service are in trouble.
fn lost_node(vertex: &Vertex<'_>, fleet: &Fleet, findings: &Findings) -> Option<usize> {
    let explains = |name: &str| {
        let away_since = find_node(fleet, name).and_then(|node| date(node.away_since));
        let is_old = away_since.is_some_and(|since| now(fleet) - since > JUST_LOST);
        vertex.wards.iter().any(|ward| ward.node == name) && (!is_old || is_missing(vertex))
    };
    findings.problems.iter().position(|it| it.kind == "node_down" && explains(it.subject.name()))
}

/// The problem of a cause that has none by itself.
fn as_callers_see_it(graph: &Graph<'_>, trail: &Trail, cause: &Cause, loss: Option<&Loss<'_>>) -> Finding {
    let vertex = &graph.vertices[cause.vertex];
    let (name, it) = (&vertex.name, About::Service(vertex.name.clone()));
    if let Some(ward) = vertex.wards.iter().find(|ward| keeps_crashing(ward)) {
        let restarts = count(ward.recent_restarts, "restart");
        let error = crashes::last_error(ward);
        let ending = if has_stalled(ward) { "stalling" } else { "crashing" };
        let text = format!("{name} keeps {ending}: {restarts} within 30s on {}{error}", ward.node);
        return it.is("crash_loop", text);
    }
    if let Some(ward) = vertex.wards.first().filter(|_| is_missing(vertex)) {
        let state = if ward.held {
            "stopped: an operator stopped it".to_owned()
        } else {
            state_phrase(&ward_state(ward).0)
        };
        return it.is("needed", format!("{name} is needed, but it is {state}"));
    }
    let edges = trail.witnesses[cause.vertex].iter().map(|index| &graph.edges[*index]);
    let witness = edges.filter(|edge| !edge.calls.is_empty()).min_by_key(|edge| symptom(edge));
    let (kind, text) = match (witness, loss, vertex.slowness()) {
        (Some(edge), ..) => harm(graph, edge),
        (None, Some(loss), _) => ("loses_requests", loss.sentence()),
        (None, None, Some(slowness)) => ("slower", is_slow(vertex, &slowness)),
        (None, None, None) => ("needed", format!("{name} has just been restarted")),
    };
    let others = and_list(cause.cycle.iter().map(|it| graph.vertices[*it].name.as_str()));
    let cycle = some(&others).map_or_default(|others| format!("; it is in a cycle of calls with {others}"));
    it.is(kind, text + &cycle)
}

/// The kind and the text of what a service does to the calls of an edge.
fn harm(graph: &Graph<'_>, edge: &Edge<'_>) -> (&'static str, String) {
    let (caller, callee) = (&graph.vertices[edge.from].name, &graph.vertices[edge.to]);
    let (name, results) = (&callee.name, edge.results());
    let share = percent(results.failures, results.calls);
    let why = match &results.failure {
        Some(error) => format!("{} [error {}]", error.what, id_prefix(&error.id)),
        None => "they miss their deadlines".to_owned(),
    };
    let outside = if callee.kind == VertexKind::Outside { ", which no ward offers," } else { "" };
    match (symptom(edge), edge.hanging(), edge.slowness()) {
        (Harm::Refuses, ..) => {
            ("refuses", format!("{name}{outside} refuses {share} % of the calls from {caller}: {why}"))
        }
        (Harm::Fails, ..) => {
            ("fails_callers", format!("{name}{outside} fails {share} % of the calls from {caller}: {why}"))
        }
        (_, Some((waiting, longest)), _) => {
            let longest = short_duration(u64::try_from(longest.as_millis()).ok());
            let calls = format!("{waiting} calls from {caller} wait, the first for {longest}");
            ("hangs", format!("{name} does not answer: {calls}"))
        }
        (_, None, Some(slowness)) => ("slower", is_slow(callee, &slowness)),
        (_, None, None) => {
            let waits = edge.calls.iter().map(|it| to_duration(it.longest_wait));
            let takes = to_duration(results.p50).or(waits.max().flatten()).unwrap_or_default();
            ("slower", format!("{name} is too slow for {caller}: its calls take {}", latency(takes)))
        }
    }
}

fn is_slow(vertex: &Vertex<'_>, Slowness { method, takes, usual, .. }: &Slowness) -> String {
    let [takes, usual] = [*takes, *usual].map(latency);
    format!("{} has become slow: {method} takes {takes}, and usually {usual}", vertex.name)
}

/// "cart and front fail, too". `None` without services.
fn consequence(graph: &Graph<'_>, trail: &Trail, affected: &[usize]) -> Option<String> {
    let verbs = |trouble: &Trouble, vertex: &Vertex<'_>| match trouble {
        Trouble { is_down: true, .. } => ["is down", "are down"],
        Trouble { failures: Some(_), .. } => ["fails", "fail"],
        Trouble { is_busy: true, .. } if vertex.wards.iter().any(|it| containers::of(it).is_some()) => {
            ["is unwell", "are unwell"]
        }
        Trouble { is_busy: true, .. } => ["is overloaded", "are overloaded"],
        _ => ["is slow", "are slow"],
    };
    let mut alike = Vec::<(_, Vec<&str>)>::new();
    for vertex in affected {
        let Some(verbs) = trail.troubles[*vertex].as_ref().map(|it| verbs(it, &graph.vertices[*vertex]))
        else {
            continue;
        };
        let name = graph.vertices[*vertex].name.as_str();
        match alike.iter_mut().find(|(known, _)| *known == verbs) {
            Some((_, names)) => names.push(name),
            None => alike.push((verbs, vec![name])),
        }
    }
    let clause = |([one, several], names): ([&str; 2], Vec<&str>)| {
        let verb = if names.len() == 1 { one } else { several };
        format!("{} {verb}", and_list(names.into_iter()))
    };
    let clauses = Vec::from_iter(alike.into_iter().map(clause)).join(", and ");
    some(&clauses).map(|clauses| format!("{clauses}, too"))
}

/// "a, b and c".
fn and_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names);
    match names.split_last() {
        Some((last, others)) if !others.is_empty() && names.len() <= MAX_NAMED => {
            format!("{} and {last}", others.join(", "))
        }
        _ => list(names, MAX_NAMED),
    }
}
