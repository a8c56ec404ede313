//! What the page and `top` both say on their first screen.

use std::{collections::HashMap, sync::Arc};

use futures_util::future::join_all;
use prost_types::Timestamp;
use wardkeep_proto::v1::{self, WardState};
use wardkeep_report::{
    alarms::{Alarm, Diagnosis},
    format::{bytes, millis, one_line, quoted, rough, short_duration, some},
    names::path,
    problems::{About, Finding, Findings, size},
    services::{Service, find_service},
    words::{Tone, ward_state},
};

use crate::{
    action::Action,
    operator::{exit::Failure, resolve},
    source::Source,
};

/// Most findings that are explained.
const MAX_EXPLAINED: usize = 8;

/// Most further problems of a service that are listed with its first.
const MAX_ALSO: usize = 3;

const END_OF_TRAIL: &str =
    "wardkeep sees no deeper cause. Check its other dependencies, such as a database, and what has changed.";
const ADD_NODES: &str = "Add nodes with this service, or limit its callers.";

#[derive(Default)]
pub struct Summary {
    pub fleet: Arc<v1::Fleet>,
    pub(super) trends: Arc<v1::Trends>,
    /// "3 nodes, 9 wards: all well".
    pub sentence: String,
    pub tone: Tone,
    /// Problems, and then notices.
    pub explained: Vec<Explained>,
    pub more: Vec<Finding>,
    /// The worst finding about each node, ward and service.
    pub(super) flagged: HashMap<String, (Tone, &'static str)>,
}

pub struct Explained {
    pub finding: Finding,
    pub tone: Tone,
    pub since: Option<Timestamp>,
    pub(super) error: Option<Arc<v1::Error>>,
    /// What goes with it in its alarm, with a label for each.
    related: Vec<(&'static str, String)>,
    /// The next step, unless the finding names it.
    pub next: Option<String>,
    pub(super) action: Option<Action>,
}

impl Summary {
    /// With a `name`, it has only the findings about that node, ward or service.
    pub async fn of(source: &Source, name: Option<&str>) -> Result<Self, Failure> {
        let (fleet, trends) = (source.fleet().await?, source.trends().await?);
        let diagnosis = Diagnosis::of(&fleet);
        let (state, tone) = if diagnosis.alarms.is_empty() && fleet.nodes.is_empty() {
            ("no node is connected yet".to_owned(), Tone::Plain)
        } else {
            diagnosis.verdict()
        };
        let Diagnosis { findings: Findings { problems, notices }, alarms, .. } = diagnosis;
        let look =
            if notices.is_empty() { String::new() } else { format!(", {} worth a look", notices.len()) };
        let problems = problems.into_iter().map(|it| (it, Tone::Bad));
        let mut all = Vec::from_iter(problems.chain(notices.into_iter().map(|it| (it, Tone::Warn))));
        let is_hosted = |it: &Finding| matches!(it.subject, About::Node(_) | About::Ward(_));
        let key = |it: &Finding| match &it.subject {
            About::Service(name) => Some(service_path(name)),
            subject => is_hosted(it).then(|| subject.name().to_owned()),
        };
        let flagged = all.iter().rev().filter_map(|(it, tone)| Some((key(it)?, (*tone, it.kind)))).collect();
        if let Some(name) = name {
            let (node, ward) = name.split_once('/').unwrap_or((name, ""));
            all.retain(|(it, _)| match &it.subject {
                About::Service(service) => service == ward,
                About::Ward(path) if node == ALL_NODES => {
                    path.split_once('/').is_some_and(|(_, it)| it == ward)
                }
                subject => is_hosted(it) && (is_in(name, subject.name()) || is_in(subject.name(), name)),
            });
        } else {
            all.retain(|(_, tone)| *tone != Tone::Bad);
            all.splice(0..0, alarms.iter().map(|alarm| (alarm.finding.clone(), Tone::Bad)));
        }
        let more = all.split_off(all.len().min(MAX_EXPLAINED)).into_iter().map(|(it, _)| it).collect();
        let mut explained =
            join_all(all.into_iter().map(|(it, tone)| Explained::new(source, &fleet, it, tone))).await;
        explained.iter_mut().for_each(|it| it.relate_to(&alarms));
        let sentence = format!("{}: {state}{look}", size(&fleet));
        Ok(Self { fleet, trends, sentence, tone, explained, more, flagged })
    }

    /// The state of a node or ward. It is not shown as good if there is a finding about it.
    pub fn state(&self, name: &str, (word, tone): (String, Tone)) -> (String, Tone) {
        match self.flagged.get(name).filter(|_| tone == Tone::Good) {
            Some((tone, "memory")) => ("growing".to_owned(), *tone),
            Some((tone, "stalled")) => ("has stalled".to_owned(), *tone),
            Some((tone, "overload")) => ("overloaded".to_owned(), *tone),
            Some((Tone::Bad, _)) => ("degraded".to_owned(), Tone::Bad),
            _ => (word.replace('_', "-"), tone),
        }
    }

    /// The state of a service on all its nodes.
    pub fn service_state(&self, service: &Service<'_>) -> (String, Tone) {
        let (all, state) = (service.wards.len(), |ward| self.state(&path(ward), ward_state(ward)).1);
        let unwell = service.wards.iter().copied().filter(|ward| state(ward) == Tone::Bad).count();
        match self.flagged.get(&service_path(service.name)) {
            Some((tone, "slower" | "hangs")) => ("slow".to_owned(), *tone),
            Some((Tone::Bad, _)) => ("failing".to_owned(), Tone::Bad),
            _ if unwell > 0 => (format!("{} of {all} well", all - unwell), Tone::Bad),
            Some((tone, _)) => ("partly slow".to_owned(), *tone),
            None if service.wards.iter().copied().any(|ward| state(ward) == Tone::Good) => {
                ("serving".to_owned(), Tone::Good)
            }
            None => ("not serving".to_owned(), Tone::Plain),
        }
    }

    /// The last hour of a node or ward, in the order of [`FIGURES`].
    pub fn series(&self, name: &str) -> [&[f32]; 4] {
        let Some(it) = self.trends.trends.get(name) else { return Default::default() };
        [&it.restarts, &it.oldest_work_ms, &it.memory_bytes, &it.calls_per_second]
    }

    /// The present of a ward, in the order of [`FIGURES`].
    pub fn figures(&self, name: &str, ward: &v1::Ward) -> [f64; 4] {
        if ward.state() == WardState::Unknown {
            return [ward.restarts as f64, 0.0, 0.0, 0.0];
        }
        let memory = ward.usage.map_or(0, |usage| usage.resident_bytes);
        let calls = self.series(name)[3].last().copied().unwrap_or_default();
        let oldest_work = millis(ward.oldest_work).unwrap_or_default();
        [ward.restarts as f64, oldest_work as f64, memory as f64, calls.into()]
    }
}

/// The name of a figure, and how its values are written.
pub(super) type Figure = (&'static str, fn(f64) -> String);

pub const FIGURES: [Figure; 4] = [
    ("Restarts", |count| format!("{count:.0}")),
    ("Oldest work", |ms| short_duration(Some(ms as u64))),
    ("Memory", |used| bytes(used as u64)),
    ("Calls/s", rough),
];

/// Stands for the node in the name of a service.
const ALL_NODES: &str = "*";

/// `*/WARD`: the name under which consoles show the wards of one name together.
pub fn service_path(name: &str) -> String {
    format!("{ALL_NODES}/{name}")
}

/// The reverse of [`service_path`].
pub fn service_name(path: &str) -> Option<&str> {
    path.strip_prefix(ALL_NODES)?.strip_prefix('/')
}

/// Whether a node or ward is `outer`, or a ward of it.
pub(super) fn is_in(name: &str, outer: &str) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// States differ in shape, and not only in colour.
pub fn shape(tone: Tone) -> &'static str {
    match tone {
        Tone::Plain => "○",
        Tone::Good => "●",
        Tone::Warn => "▲",
        Tone::Bad => "■",
    }
}

/// A failure in one line.
pub fn reason(failure: &Failure) -> String {
    failure.line().trim_start_matches("wardkeep: ").to_owned()
}

impl Explained {
    async fn new(source: &Source, fleet: &v1::Fleet, finding: Finding, tone: Tone) -> Self {
        let mut it =
            Self { finding, tone, since: None, error: None, related: Vec::new(), next: None, action: None };
        match it.finding.subject.clone() {
            About::Ward(name) => {
                let Ok(ward) = resolve::ward(fleet, &name) else { return it };
                let has_failed = it.finding.kind == "stalled"
                    || matches!(ward.state(), WardState::Backoff | WardState::Quarantined);
                if let Some(id) = some(&ward.last_error_id).filter(|_| has_failed) {
                    let fits = |error: &Arc<v1::Error>| match it.finding.kind {
                        "stalled" => !error.activities.is_empty(),
                        _ => error.incarnation == ward.incarnation,
                    };
                    it.error = source.error(id).await.ok().filter(fits);
                }
                it.advise(&name, ward);
            }
            About::Node(name) if it.finding.kind == "node_down" => {
                let is_silent =
                    |node: &&v1::Node| node.verdict() == v1::Verdict::Unreachable && node.attending;
                it.since =
                    resolve::node(fleet, &name).ok().filter(is_silent).and_then(|it| it.last_report_at);
                it.next = Some("Check its machine, its process and the network.".to_owned());
            }
            About::Service(name) if it.finding.kind == "failing" => {
                let failing = find_service(fleet, &name).map_or_default(|service| service.failing());
                if let Some(failure) = failing.iter().find_map(|(_, results)| results.failure.as_ref()) {
                    it.error = source.error(&failure.id).await.ok();
                }
                it.next = Some(END_OF_TRAIL.to_owned());
            }
            About::Service(_) if it.finding.kind == "refuses" => it.next = Some(ADD_NODES.to_owned()),
            About::Service(_) if tone == Tone::Bad => it.next = Some(END_OF_TRAIL.to_owned()),
            About::Group(_) => it.action = Some(Action::StartGroup),
            _ => {}
        }
        it
    }

    fn relate_to(&mut self, alarms: &[Alarm]) {
        if let Some(alarm) = alarms.iter().find(|alarm| alarm.finding == self.finding) {
            self.related.extend(alarm.consequence.clone().map(|text| ("Because of that", text)));
            self.related.extend(alarm.also.iter().take(MAX_ALSO).map(|it| ("Also", it.text.clone())));
            if alarm.also.len() > MAX_ALSO {
                self.related.push(("Also", format!("{} more", alarm.also.len() - MAX_ALSO)));
            }
        } else if let Some(alarm) = alarms.iter().find(|alarm| alarm.follows.contains(&self.finding)) {
            self.related.push(("Cause", alarm.finding.text.clone()));
            self.next = Some(format!("Look at {} first.", alarm.finding.subject.name()));
        }
    }

    fn advise(&mut self, name: &str, ward: &v1::Ward) {
        if self.finding.kind.starts_with("ward_") {
            self.since = self.error.as_ref().and_then(|error| error.occurred_at);
        }
        let waits = format!("It starts by itself after {}.", ward.waits_for);
        let (next, action) = match (self.finding.kind, ward.state()) {
            ("ward_gave_up", _) if ward.retry.is_some() => {
                ("It is tried again by itself. To try it now", Some(Action::StartWard))
            }
            ("ward_waits", _) => (waits.as_str(), None),
            (_, WardState::Quarantined) => ("Fix the cause, then run", Some(Action::StartWard)),
            (_, WardState::Backoff) => {
                ("It is restarted by itself. If it keeps failing, fix the cause.", None)
            }
            ("stopped", _) => ("If it should run", Some(Action::StartWard)),
            ("memory", _) => ("This may be a leak. To free the memory for now", Some(Action::RestartWard)),
            ("stalled", _) => {
                ("It was restarted. Fix what it was waiting for, or give it a longer timeout.", None)
            }
            ("overload", _) => (ADD_NODES, None),
            _ => ("Read its events and its output.", None),
        };
        let verb = action.map(|action| action.words()[0].to_lowercase());
        let command = verb.map_or_default(|verb| format!(": wardkeep ward {verb} {}", quoted(name)));
        self.next = Some(format!("{next}{command}"));
        self.action = action;
    }

    /// What is known about the cause, with a label for each.
    pub fn evidence(&self) -> Vec<(&'static str, String)> {
        let Some(error) = &self.error else { return self.related.clone() };
        let doing = Some(("Why", one_line(&error.what)))
            .filter(|(_, what)| !error.activities.is_empty() && !self.finding.text.contains(what));
        let last_output = error.output.last().map(|line| ("Last output", one_line(line)));
        last_output.into_iter().chain(doing).chain(self.related.clone()).collect()
    }
}
