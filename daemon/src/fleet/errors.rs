//! Errors that nodes, clients and the supervisor itself have reported, grouped by failure. Memory is bounded however
//! many arrive, and a flood of one failure takes one group. The full records are in the history.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use hashlink::LinkedHashMap;
use tokio::time::Instant;
use wardkeep_proto::{Error, prefix, v1};
use wardkeep_server::{error_buffer::ErrorBuffer, throttle::Throttle};

use crate::{error::NAME, fleet::clock::Clock};

/// Maximum number of groups. The one that has been quiet for longest makes room for a new one.
const MAX_GROUPS: usize = 1_000;

/// IDs remembered per group. The oldest one makes room for a new one.
const MAX_IDS_PER_GROUP: usize = 20;

/// Maximum number of places named per group.
const MAX_PLACES_PER_GROUP: usize = 20;

/// Maximum number of lines of source code named per group. The one that has been quiet for longest makes room.
const MAX_SITES_PER_GROUP: usize = 16;

/// The text of each is cut to this many bytes, so that the list of all groups stays small.
const MAX_SITE_TEXT_BYTES: usize = 160;

/// Records in a minute from one node or identity. No node sends as many, and a client must not be able to either.
const MAX_RECORDS_PER_SENDER: u32 = 80_000;

/// Nodes and identities that can report errors in a minute. That is far more than a fleet has.
const MAX_SENDERS: usize = 65_536;

/// Most failed requests that are remembered. Their other attempts are reported within moments.
const MAX_REQUESTS: usize = 8_192;

#[derive(Default)]
pub(crate) struct ErrorStore {
    senders: Throttle<MAX_SENDERS, MAX_RECORDS_PER_SENDER, 60>,
    /// The one that has been quiet for longest is first.
    groups: LinkedHashMap<String, Group>,
    /// The IDs of all groups. Several nodes may report the same error.
    ids: BTreeSet<String>,
    /// By request ID and group: the attempt that counts. Our IDs begin with their time, so the oldest is first.
    requests: BTreeMap<(String, String), u32>,
    totals: Totals,
}

/// Numbers for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Groups that are known now.
    pub(crate) groups: usize,
    /// Errors reported since the supervisor started, including those that have been forgotten.
    pub(crate) seen: u64,
    /// How many of them were malformed.
    pub(crate) malformed: u64,
    /// How many of them were denied calls.
    pub(crate) denied: u64,
    /// Errors that were counted without a record.
    pub(crate) dropped: u64,
}

impl Totals {
    fn count(&mut self, errors: u64, malformed: bool, domain: &str) {
        if domain == wardkeep_server::access::DOMAIN {
            self.denied = self.denied.saturating_add(errors);
        }
        self.seen = self.seen.saturating_add(errors);
        if malformed {
            self.malformed = self.malformed.saturating_add(errors);
        }
    }
}

#[derive(Default)]
struct Group {
    summary: v1::ErrorGroup,
    places: BTreeSet<String>,
    /// Latest first.
    sites: Vec<v1::ErrorSite>,
    ids: VecDeque<String>,
}

/// A node and one of its wards, as `NODE/WARD`. Either may be empty.
pub(crate) fn place(node: &str, ward: &str) -> String {
    let slash = if node.is_empty() || ward.is_empty() { "" } else { "/" };
    format!("{node}{slash}{ward}")
}

/// Logs an error of the supervisor itself, and keeps it for operators.
pub(crate) fn report(error: Error, error_buffer: &ErrorBuffer) -> Error {
    let error = error.at(NAME, "", 0);
    error_buffer.write(&error);
    error
}

impl ErrorStore {
    /// Restores what was reported to an earlier supervisor, oldest first. The totals start at 0.
    pub(crate) fn recall(errors: Vec<v1::Error>) -> Self {
        let mut store = Self::default();
        for error in &errors {
            store.insert(error, &Clock::default());
        }
        Self { totals: Totals::default(), ..store }
    }

    /// Adds what a node has sent, and returns the records that are new. `clock` is the node's.
    pub(crate) fn add(&mut self, records: v1::ErrorRecords, clock: &Clock) -> Vec<Arc<v1::Error>> {
        let totals = &mut self.totals;
        totals.dropped = totals.dropped.saturating_add(records.dropped);
        let mut new_records = records.records;
        let (sent, now) = (new_records.len(), Instant::now());
        new_records.retain(|record| self.senders.admits(&record.node, now));
        totals.dropped = totals.dropped.saturating_add((sent - new_records.len()) as u64);
        new_records.retain(|record| self.insert(record, clock));
        for tally in records.tallies {
            match self.groups.to_back(&tally.group_hash) {
                Some(group) => {
                    group.summary.count = group.summary.count.saturating_add(tally.count);
                    self.totals.count(tally.count, group.summary.malformed, &group.summary.domain);
                    group.summary.last_at = clock.to_local(tally.last_at).or(group.summary.last_at);
                }
                // The group has been forgotten since.
                None => self.totals.dropped = self.totals.dropped.saturating_add(tally.count),
            }
        }
        new_records.into_iter().map(Arc::new).collect()
    }

    /// Adds a record. Returns whether it is new.
    fn insert(&mut self, record: &v1::Error, clock: &Clock) -> bool {
        if record.id.is_empty() || !self.ids.insert(record.id.clone()) {
            return false;
        }
        self.totals.count(1, record.malformed, &record.domain);
        if !self.groups.contains_key(&record.group_hash)
            && self.groups.len() == MAX_GROUPS
            && let Some((_, quietest)) = self.groups.pop_front()
        {
            for id in &quietest.ids {
                self.ids.remove(id);
            }
        }
        let is_repeat = self.is_repeat(record);
        // This also moves a known group to the back.
        let group = self.groups.entry(record.group_hash.clone()).or_insert_with(Group::default);
        let at = clock.to_local(record.occurred_at);
        group.note(record, at);
        group.note_site(record, at, is_repeat);
        if !is_repeat || group.summary.count == 0 {
            group.summary.count = group.summary.count.saturating_add(1);
        }
        group.ids.push_back(record.id.clone());
        if group.ids.len() > MAX_IDS_PER_GROUP
            && let Some(oldest) = group.ids.pop_front()
        {
            self.ids.remove(&oldest);
        }
        true
    }

    /// Whether another attempt of the same request has failed in the same way.
    fn is_repeat(&mut self, record: &v1::Error) -> bool {
        if record.attempt == 0 || record.request_id.is_empty() {
            return false;
        }
        if self.requests.len() >= MAX_REQUESTS {
            self.requests.pop_first();
        }
        let key = (record.request_id.clone(), record.group_hash.clone());
        *self.requests.entry(key).or_insert(record.attempt) != record.attempt
    }

    pub(crate) fn totals(&self) -> Totals {
        Totals { groups: self.groups.len(), ..self.totals }
    }

    /// All groups, the latest first.
    pub(crate) fn list(&self) -> v1::ErrorList {
        let summary = |group: &Group| v1::ErrorGroup {
            places: group.places.iter().cloned().collect(),
            sites: if group.sites.len() > 1 { group.sites.clone() } else { Vec::new() },
            ..group.summary.clone()
        };
        let groups = self.groups.values().rev().map(summary).collect();
        v1::ErrorList { groups, dropped: self.totals.dropped }
    }
}

impl Group {
    fn note(&mut self, record: &v1::Error, at: Option<prost_types::Timestamp>) {
        let summary = &mut self.summary;
        if summary.count == 0 {
            summary.group_hash.clone_from(&record.group_hash);
            summary.domain.clone_from(&record.domain);
            summary.kind.clone_from(&record.kind);
            summary.first_at = at;
        }
        summary.last_at = at;
        summary.last_id.clone_from(&record.id);
        summary.last_what.clone_from(&record.what);
        summary.malformed = record.malformed;
        if self.places.len() < MAX_PLACES_PER_GROUP {
            let place = place(&record.node, &record.ward);
            self.places.insert(if place.is_empty() { record.machine.clone() } else { place });
        }
    }

    fn note_site(&mut self, record: &v1::Error, at: Option<prost_types::Timestamp>, is_repeat: bool) {
        let Some(site) = record.hops.last().and_then(|hop| hop.sites.first()) else { return };
        let what = prefix(&record.what, MAX_SITE_TEXT_BYTES);
        let is_same = |known: &v1::ErrorSite| known.site.as_ref() == Some(site);
        let before = self.sites.iter().position(is_same).map_or(0, |index| self.sites.remove(index).count);
        let latest = v1::ErrorSite {
            site: Some(site.clone()),
            count: before.saturating_add(u64::from(!is_repeat)).max(1),
            last_at: at,
            last_id: record.id.clone(),
            last_what: what.to_owned(),
        };
        self.sites.insert(0, latest);
        self.sites.truncate(MAX_SITES_PER_GROUP);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(id: &str, group: &str) -> v1::Error {
        v1::Error { id: id.into(), group_hash: group.into(), node: "n".into(), ..Default::default() }
    }

    /// Whether the error was new.
    fn add(store: &mut ErrorStore, id: &str, group: &str) -> bool {
        let records = v1::ErrorRecords { records: vec![record(id, group)], ..Default::default() };
        !store.add(records, &Clock::default()).is_empty()
    }

    #[test]
    fn a_flood_of_one_failure_is_one_group() {
        let mut store = ErrorStore::default();
        for n in 0..10_000 {
            add(&mut store, &format!("{n:05}"), "g1-a");
        }
        let list = store.list();
        assert_eq!((list.groups.len(), list.groups[0].count), (1, 10_000));
        assert_eq!(store.ids.len(), MAX_IDS_PER_GROUP);
    }

    /// The lines and counts that a group lists after these errors.
    fn sites(errors: &[(u32, &str)]) -> Vec<(u32, u64)> {
        let from_line = |(id, (line, what)): (usize, &(u32, &str))| {
            let sites = vec![v1::Site { file: "src/a.rs".into(), line: *line }];
            let hops = vec![v1::Hop { sites, ..Default::default() }];
            v1::Error { hops, what: what.to_string(), ..record(&id.to_string(), "g") }
        };
        let list = ErrorStore::recall(errors.iter().enumerate().map(from_line).collect()).list();
        list.groups[0].sites.iter().map(|it| (it.site.as_ref().unwrap().line, it.count)).collect()
    }

    #[test]
    fn a_group_lists_its_lines_if_it_has_different_errors() {
        assert_eq!(sites(&[(7, "no ledger"), (9, "item 1"), (9, "item 2")]), [(9, 2), (7, 1)]);
        assert_eq!(sites(&[(9, "item 1"), (9, "item 2")]), []);
        assert_eq!(sites(&[(7, "no ledger"), (8, "no ledger")]), [(8, 1), (7, 1)]);

        let texts = Vec::from_iter((0..100).map(|line| line.to_string()));
        let many = Vec::from_iter((0..).zip(texts.iter().map(String::as_str)));
        assert_eq!(sites(&many).len(), MAX_SITES_PER_GROUP);
    }

    #[test]
    fn errors_that_a_node_only_counted_are_in_the_totals() {
        let mut store = ErrorStore::default();
        add(&mut store, "x", "g");
        let tally =
            |group: &str| v1::ErrorTally { group_hash: group.into(), count: 99_999, ..Default::default() };
        let tallies = vec![tally("g"), tally("unknown")];
        store.add(v1::ErrorRecords { tallies, ..Default::default() }, &Clock::default());
        let list = store.list();
        assert_eq!((list.groups[0].count, list.dropped), (100_000, 99_999));
        assert_eq!(
            store.totals(),
            Totals { groups: 1, seen: 100_000, denied: 0, malformed: 0, dropped: 99_999 }
        );
    }

    #[test]
    fn many_kinds_of_failure_are_bounded_and_the_quietest_goes_first() {
        let mut store = ErrorStore::default();
        add(&mut store, "first", "g1-first");
        for n in 0..MAX_GROUPS {
            add(&mut store, &format!("{n:05}"), &format!("g1-{n}"));
        }
        assert_eq!(store.list().groups.len(), MAX_GROUPS);
        assert_eq!(store.totals().seen, MAX_GROUPS as u64 + 1, "forgotten errors count, too");
        assert_eq!(store.ids.len(), MAX_GROUPS);
    }

    #[test]
    fn errors_from_before_a_restart_are_listed_and_not_counted_again() {
        let mut store = ErrorStore::recall(vec![record("x", "g"), record("y", "g")]);
        assert_eq!(store.list().groups[0].count, 2);
        assert_eq!(store.totals(), Totals { groups: 1, ..Totals::default() });
        assert!(!add(&mut store, "x", "g") && add(&mut store, "z", "g"));
        assert_eq!(store.totals().seen, 1);
    }

    #[test]
    fn an_error_that_is_reported_twice_counts_once() {
        let mut store = ErrorStore::default();
        assert!(add(&mut store, "x", "g") && !add(&mut store, "x", "g"));
        assert_eq!(store.list().groups[0].count, 1);
    }
}
