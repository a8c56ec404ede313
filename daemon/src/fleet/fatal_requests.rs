//! Requests that kill. Nodes tell which requests were in progress when a process died, or when a ward stalled until it
//! was cut off. A request that was in progress at several deaths is blocked on all nodes for a while.
//!
//! [`evidence`] has the rules that tell such a request from those that ran beside it, and from an outage. A block ends
//! as soon as they clear its request.

mod evidence;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use chrono::{DateTime, Utc};
use tokio::sync::watch;
use uuid::Uuid;
use wardkeep_proto::{date, patterns::ANY_SERVICE, timestamp, v1};
use wardkeep_report::services::offered;

use self::evidence::{Cleared, Evidence, MEMORY, Running, Scene, Verdict, service_of};
use crate::fleet::{
    errors::place,
    node_record::{NodeRecord, Nodes, WardRecord},
};

/// Most requests that are blocked at a time. Nodes get all of them at each change.
const MOST_BLOCKED: usize = 256;

/// Most suspects whose successes nodes report, apart from the blocked ones. Nodes get these at each change, too.
const MOST_WATCHED: usize = 256;

/// See the [module](self).
pub(crate) struct FatalRequests {
    /// A request is blocked if it was in progress at this many deaths. 0: never.
    pub(crate) deaths: usize,
    evidence: Evidence,
    /// The evidence has changed since the last verdicts.
    has_news: bool,
    /// What nodes have to know.
    rules: watch::Sender<v1::RequestRules>,
}

/// What has to change because of new evidence.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Verdicts {
    pub(crate) to_block: Vec<v1::RequestId>,
    pub(crate) to_unblock: BTreeMap<Cleared, Vec<v1::RequestId>>,
}

impl FatalRequests {
    /// `rules` has the key with which nodes hash requests.
    pub(crate) fn new(rules: watch::Sender<v1::RequestRules>, deaths: usize) -> Self {
        let evidence = Evidence::new(Utc::now());
        rules.send_modify(|rules| rules.stamp = evidence.stamp());
        Self { deaths, evidence, has_news: false, rules }
    }

    /// Restores what an earlier supervisor knew, from its latest events.
    pub(crate) fn recall(&mut self, events: &[v1::Event]) {
        for event in events.iter().filter(|event| !event.requests.is_empty()) {
            match event.kind() {
                v1::EventKind::DiedAtWork => {
                    self.add_death(&Scene { is_recalled: true, ..scene(event) }, &event.requests);
                }
                v1::EventKind::RequestBlocked => {
                    let at = date(event.at).unwrap_or_default();
                    let error_id = event.error.as_ref().map_or_default(|error| error.id.clone());
                    event.requests.iter().for_each(|request| self.block(at, request, &error_id));
                }
                v1::EventKind::RequestUnblocked => self.pardon(&event.requests),
                _ => {}
            }
        }
    }

    /// A process or ward has died while it worked on the requests of this event. Returns false if this death is known
    /// already.
    pub(crate) fn died(&mut self, event: &v1::Event, has_stalled: bool) -> bool {
        self.add_death(&Scene { has_stalled, ..scene(event) }, &event.requests)
    }

    fn add_death(&mut self, scene: &Scene, requests: &[v1::RequestId]) -> bool {
        let blocked = self.blocked_hashes();
        let is_new = self.evidence.died(scene, requests, self.deaths, |hash| blocked.contains(&hash));
        self.has_news |= is_new;
        is_new
    }

    /// Takes the successes that a node reports.
    pub(crate) fn succeeded(&mut self, node: &str, reported: v1::RequestEvidence) {
        for hash in reported.succeeded_suspects {
            self.has_news |= self.evidence.has_ever_succeeded(hash);
        }
        for v1::Success { request, stamp } in reported.successes {
            // A later stamp is one of another supervisor.
            if let Some(request) = request
                && stamp <= self.evidence.stamp()
            {
                self.has_news |= self.evidence.succeeded(node, request, stamp);
            }
        }
    }

    /// Finds out which deaths were those of a release that does not run any more. Call it after each death, too: that
    /// is how it learns the release that has died.
    pub(crate) fn compare_releases(&mut self, nodes: &Nodes) {
        self.has_news |=
            self.evidence.compare_releases(|node, service, at| running(nodes, node, service, at));
    }

    /// Does what depends on time. Call it every few seconds. `runs` says whether a service could answer calls.
    pub(crate) fn review(&mut self, now: DateTime<Utc>, runs: impl Fn(&str) -> bool) {
        let blocked = self.blocked_hashes();
        let suspects = self.evidence.suspects().count();
        self.evidence.forget_old(now, |hash| blocked.contains(&hash));
        self.has_news |= self.evidence.suspects().count() != suspects;
        let blocked = self.blocked();
        self.has_news |= self.evidence.find_idle_services(now, &blocked, runs);
    }

    /// Judges all suspects, if there is new evidence. Nodes need the rules again afterwards.
    pub(crate) fn judge(&mut self) -> Option<Verdicts> {
        if !std::mem::take(&mut self.has_news) {
            return None;
        }
        let blocked = self.blocked_hashes();
        let mut verdicts = Verdicts::default();
        let mut outdated = Vec::new();
        for request in self.evidence.suspects() {
            let verdict = self.evidence.verdict(request.hash, self.deaths);
            match (verdict, blocked.contains(&request.hash)) {
                (Verdict::Guilty, false) => verdicts.to_block.push(request.clone()),
                (Verdict::Cleared(why), true) => {
                    verdicts.to_unblock.entry(why).or_default().push(request.clone())
                }
                _ => {}
            }
            if verdict == Verdict::Cleared(Cleared::NewRelease) {
                outdated.push(request.hash);
            }
        }
        // Successes of the old release do not count either.
        outdated.into_iter().for_each(|hash| self.evidence.pardon(hash));
        let mut watched = blocked;
        watched.extend(self.evidence.suspects().take(MOST_WATCHED).map(|request| request.hash));
        self.rules.send_modify(|rules| {
            rules.stamp = self.evidence.stamp();
            rules.suspects = watched.into_iter().collect();
        });
        Some(verdicts)
    }

    /// What happened while this request was in progress.
    pub(crate) fn why(&self, request: &v1::RequestId) -> String {
        let places = self.evidence.places(request.hash);
        match &places[..] {
            [first, others @ ..] if !others.is_empty() && others.iter().all(|other| other == first) => {
                format!("{} processes of {first} died while they worked on it", places.len())
            }
            _ => format!("{} died while they worked on it", places.join(" and ")),
        }
    }

    /// Has all nodes refuse a request.
    pub(crate) fn block(&mut self, at: DateTime<Utc>, request: &v1::RequestId, error_id: &str) {
        let blocked = v1::BlockedRequest {
            request: Some(request.clone()),
            until: Some(timestamp(at + MEMORY)),
            why: self.why(request),
            error_id: error_id.to_owned(),
        };
        self.rules.send_modify(|rules| {
            let over = (rules.blocked.len() + 1).saturating_sub(MOST_BLOCKED);
            // They would be blocked again by the next verdict, and push out others.
            for oldest in rules.blocked.drain(..over).filter_map(|blocked| blocked.request) {
                self.evidence.pardon(oldest.hash);
            }
            rules.blocked.push(blocked);
        });
    }

    /// Lets nodes accept these requests again, and forgets their deaths.
    pub(crate) fn pardon(&mut self, requests: &[v1::RequestId]) {
        requests.iter().for_each(|request| self.evidence.pardon(request.hash));
        self.unblock(requests);
    }

    /// Lets nodes accept these requests again. They stay suspects.
    pub(crate) fn unblock(&mut self, requests: &[v1::RequestId]) {
        self.rules.send_modify(|rules| {
            rules.blocked.retain(|blocked| !blocked.request.as_ref().is_some_and(|id| requests.contains(id)));
        });
    }

    /// The blocked requests whose time is over.
    pub(crate) fn expired(&self, now: DateTime<Utc>) -> Vec<v1::RequestId> {
        let is_over = |blocked: &&v1::BlockedRequest| date(blocked.until).is_none_or(|until| until <= now);
        self.rules.borrow().blocked.iter().filter(is_over).filter_map(|it| it.request.clone()).collect()
    }

    /// The blocked requests to these services.
    pub(crate) fn to_services(&self, services: &[String]) -> Vec<v1::BlockedRequest> {
        let of = |blocked: &&v1::BlockedRequest| {
            let method = blocked.request.as_ref().map_or_default(|request| request.method.as_str());
            services.iter().any(|service| service == service_of(method))
        };
        self.rules.borrow().blocked.iter().filter(of).cloned().collect()
    }

    /// Sets the limits that nodes get together with the blocked requests. Returns whether they have changed.
    pub(crate) fn set_limits(&mut self, limits: v1::CallLimits) -> bool {
        let limits = Some(limits);
        self.rules.send_if_modified(|rules| std::mem::replace(&mut rules.limits, limits.clone()) != limits)
    }

    pub(crate) fn rules(&self) -> v1::RequestRules {
        self.rules.borrow().clone()
    }

    fn blocked(&self) -> Vec<v1::RequestId> {
        self.rules.borrow().blocked.iter().filter_map(|blocked| blocked.request.clone()).collect()
    }

    fn blocked_hashes(&self) -> BTreeSet<u64> {
        self.blocked().iter().map(|request| request.hash).collect()
    }
}

/// The slot and the ward of a node that offer a service.
pub(crate) fn ward_with<'a>(node: &'a NodeRecord, service: &str) -> Option<(u32, &'a v1::Ward)> {
    let offers = |(_, known): &(&u32, &WardRecord)| offered(&known.ward).iter().any(|it| it == service);
    node.wards.iter().find(offers).map(|(slot, known)| (*slot, &known.ward))
}

/// Whether the nodes that would have to refuse a request all run with `--observe`.
pub(crate) fn is_only_observed(nodes: &Nodes, request: &v1::RequestId) -> bool {
    let has_service = |node: &&NodeRecord| {
        !node.left
            && [service_of(&request.method), ANY_SERVICE].iter().any(|it| ward_with(node, it).is_some())
    };
    let mut serving = nodes.values().filter(has_service).peekable();
    serving.peek().is_some() && serving.all(|node| node.info.observes)
}

/// The release of a service on a node, where it has died at this time.
fn running(nodes: &Nodes, node: &str, service: &str, died_at: DateTime<Utc>) -> Running {
    let Some(record) = nodes.get(node).filter(|record| !record.left) else {
        // A container of a new image is a new node.
        let is_successor = |other: &NodeRecord| {
            other.session.is_some()
                && !other.info.on_trial
                && date(other.info.started_at).is_some_and(|started| started > died_at)
                && ward_with(other, service).is_some()
        };
        return if nodes.values().any(is_successor) { Running::Replaced } else { Running::Unknown };
    };
    let Some((hashes, (slot, ward))) = record.releases.as_ref().zip(ward_with(record, service)) else {
        return Running::Unknown;
    };
    if ward.spec.as_ref().is_none_or(|spec| spec.kind() != v1::WardKind::Process) {
        return Running::Release(hashes.node.to_string());
    }
    let Some((program, copies)) = hashes.wards.get(&slot).zip(ward.copies.as_ref()) else {
        return Running::Unknown;
    };
    // A deploy may have changed only files that the hash does not cover.
    let deploy = copies.release.as_ref().map_or_default(|kept| kept.deploy.as_str());
    Running::Release(format!("{}/{program}/{deploy}", hashes.node))
}

fn scene(event: &v1::Event) -> Scene {
    Scene {
        at: date(event.at).unwrap_or_default(),
        process: event.boot_id.clone(),
        node: event.node.clone(),
        place: place(&event.node, &event.ward),
        is_recalled: false,
        has_stalled: false,
    }
}

/// The methods of these requests in a sentence, each once.
pub(crate) fn methods(requests: &[v1::RequestId]) -> String {
    let methods = requests.iter().map(|request| wardkeep_proto::protocol::full_name(&request.method));
    Vec::from_iter(BTreeSet::from_iter(methods)).join(", ")
}

/// The key with which the nodes of this supervisor hash requests. With a data directory it stays the same, so that
/// what nodes told an earlier supervisor still counts.
pub(crate) fn key(data_dir: Option<&Path>) -> Vec<u8> {
    let file = data_dir.map(|dir| dir.join("request_key"));
    if let Some(known) = file.as_ref().and_then(|file| fs::read(file).ok()).filter(|key| key.len() == 16) {
        return known;
    }
    let key = Uuid::new_v4().into_bytes().to_vec();
    if let Some(file) = file {
        let mut options = fs::OpenOptions::new();
        let opened = options.write(true).create(true).truncate(true).mode(0o600).open(&file);
        if let Err(error) = opened.and_then(|mut opened| opened.write_all(&key)) {
            tracing::warn!(
                "the next supervisor will not know which requests were fatal: {}: {error}",
                file.display()
            );
        }
    }
    key
}
