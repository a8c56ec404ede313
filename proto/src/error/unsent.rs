//! Errors that wait to be sent to the supervisor, so that their IDs can be looked up. If one failure floods the queue, its
//! errors are only counted, and leave room for others. Pure.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use prost::Message as _;
use tokio::time::Instant;

use crate::{cut, v1};

/// Maximum number of stored records.
const MAX_RECORDS: usize = 1_024 + BURST_RECORDS;

/// Number of records of one group that may always wait.
const MAX_RECORDS_PER_GROUP: u32 = 20;

/// So many further records are stored in each [`BURST_PERIOD`]. All calls in progress may fail at once, and each caller gets an
/// ID. But a failure that goes on must not push all others out of the history.
const BURST_RECORDS: usize = 4_096;
const BURST_PERIOD: Duration = Duration::from_secs(60);

/// Maximum length of a text in those records, in bytes.
const MAX_BURST_TEXT_BYTES: usize = 2_048;

/// Maximum number of groups. Errors of further groups are dropped and counted.
const MAX_GROUPS: usize = 256;

/// Number of recent error IDs that are remembered, to recognize an error that is written twice.
const MAX_RECENT_IDS: usize = 64;

/// Maximum length of a text in a record, in bytes. The node's own log has the full text.
const MAX_TEXT_BYTES: usize = 16 * 1024;

/// Maximum number of records in a message to the supervisor.
const MAX_MESSAGE_RECORDS: usize = 64;

/// No further record is added to a message that has this size.
const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// A queue of errors. Its size is bounded, and errors that do not fit are counted.
#[derive(Debug, Default)]
pub struct UnsentErrors {
    records: VecDeque<v1::Error>,
    groups: HashMap<String, Tally>,
    dropped: u64,
    /// IDs of the latest errors. An error that passes two places counts once.
    recent: VecDeque<String>,
    /// When the current [`BURST_PERIOD`] began.
    burst_since: Option<Instant>,
    /// How many of its [`BURST_RECORDS`] are used.
    burst_used: usize,
}

#[derive(Debug, Default)]
struct Tally {
    /// Number of stored records of the group.
    records_kept: u32,
    further: u64,
    last_at: Option<prost_types::Timestamp>,
}

impl UnsentErrors {
    /// Adds an error, unless it has just been added.
    pub fn add(&mut self, record: &v1::Error, now: Instant) {
        if self.recent.contains(&record.id) {
            return;
        }
        if self.recent.len() == MAX_RECENT_IDS {
            self.recent.pop_front();
        }
        self.recent.push_back(record.id.clone());
        if self.burst_since.is_none_or(|since| now - since >= BURST_PERIOD) {
            self.burst_since = Some(now);
            self.burst_used = 0;
        }
        let is_burst =
            self.groups.get(&record.group_hash).is_some_and(|it| it.records_kept >= MAX_RECORDS_PER_GROUP);
        if !is_burst {
            self.keep(record.clone(), MAX_TEXT_BYTES);
        } else if self.burst_used < BURST_RECORDS && self.records.len() < BURST_RECORDS {
            self.burst_used += 1;
            self.keep(record.clone(), MAX_BURST_TEXT_BYTES);
        } else {
            self.count(record);
        }
    }

    /// Counts an error, and stores no record of it.
    pub fn count(&mut self, record: &v1::Error) {
        match self.tally(&record.group_hash, record.occurred_at) {
            Some(tally) => tally.further += 1,
            None => self.dropped += 1,
        }
    }

    fn keep(&mut self, mut record: v1::Error, text_bytes: usize) {
        if self.records.len() >= MAX_RECORDS {
            return self.count(&record);
        }
        let Some(tally) = self.tally(&record.group_hash, record.occurred_at) else {
            self.dropped += 1;
            return;
        };
        tally.records_kept += 1;
        limit_texts(&mut record, text_bytes);
        self.records.push_back(record);
    }

    /// Returns the counts of a group and updates its latest time. `None` if there is no room for another
    /// group.
    fn tally(&mut self, group: &str, at: Option<prost_types::Timestamp>) -> Option<&mut Tally> {
        if !self.groups.contains_key(group) {
            if self.groups.len() >= MAX_GROUPS {
                return None;
            }
            self.groups.insert(group.to_owned(), Tally::default());
        }
        let tally = self.groups.get_mut(group)?;
        let when = |at: &prost_types::Timestamp| (at.seconds, at.nanos);
        if at.as_ref().map(when) >= tally.last_at.as_ref().map(when) {
            tally.last_at = at;
        }
        Some(tally)
    }

    /// Puts back a message that could not be sent. Records that no longer fit are counted.
    pub fn give_back(&mut self, message: v1::ErrorRecords) {
        message.records.into_iter().for_each(|record| self.keep(record, usize::MAX));
        for v1::ErrorTally { group_hash, count, last_at } in message.tallies {
            match self.tally(&group_hash, last_at) {
                Some(tally) => tally.further += count,
                None => self.dropped += count,
            }
        }
        self.dropped += message.dropped;
    }

    /// Takes the next message for the supervisor. `None` if there is nothing to report.
    pub fn take(&mut self) -> Option<v1::ErrorRecords> {
        let mut message = v1::ErrorRecords::default();
        let mut bytes = 0;
        while message.records.len() < MAX_MESSAGE_RECORDS && bytes < MAX_MESSAGE_BYTES {
            let Some(record) = self.records.pop_front() else { break };
            bytes += record.encoded_len();
            if let Some(tally) = self.groups.get_mut(&record.group_hash) {
                tally.records_kept = tally.records_kept.saturating_sub(1);
            }
            message.records.push(record);
        }
        // Counts are sent after all records, so that the reader already knows the groups.
        if self.records.is_empty() {
            let tallies = self.groups.drain().filter(|(_, tally)| tally.further > 0);
            message.tallies = tallies
                .map(|(group_hash, tally)| v1::ErrorTally {
                    group_hash,
                    count: tally.further,
                    last_at: tally.last_at,
                })
                .collect();
        }
        message.dropped = std::mem::take(&mut self.dropped);
        let nothing = message.records.is_empty() && message.tallies.is_empty() && message.dropped == 0;
        (!nothing).then_some(message)
    }
}

/// Cuts the texts of a record that are longer than `most` bytes.
pub fn limit_texts(record: &mut v1::Error, most: usize) {
    if cut(&mut record.what, most) {
        record.truncated.push("what".to_owned());
    }
    for cause in &mut record.causes {
        cut(&mut cause.what, most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of errors that a message reports.
    fn count_errors(message: &v1::ErrorRecords) -> u64 {
        let tallied: u64 = message.tallies.iter().map(|tally| tally.count).sum();
        message.records.len() as u64 + tallied + message.dropped
    }

    fn record(group: impl ToString, what: &str) -> v1::Error {
        let id = crate::new_id().to_string();
        v1::Error { id, group_hash: group.to_string(), what: what.to_owned(), ..Default::default() }
    }

    fn waiting() -> UnsentErrors {
        UnsentErrors::default()
    }

    #[test]
    fn an_error_that_passes_two_places_counts_once() {
        let (mut waiting, record) = (waiting(), record("g", "x"));
        waiting.add(&record, Instant::now());
        waiting.add(&record, Instant::now());
        let message = waiting.take().unwrap();
        assert_eq!((message.records.len(), message.tallies.len()), (1, 0));
    }

    /// Takes all messages. Returns the groups of their records, and how many errors they report.
    fn take_all(waiting: &mut UnsentErrors) -> (Vec<String>, u64) {
        let messages = Vec::from_iter(std::iter::from_fn(|| waiting.take()));
        let records = messages.iter().flat_map(|message| &message.records);
        (records.map(|record| record.group_hash.clone()).collect(), messages.iter().map(count_errors).sum())
    }

    #[test]
    fn a_burst_keeps_all_its_records_and_a_flood_becomes_a_count() {
        let (mut waiting, begun) = (waiting(), Instant::now());
        let mut fail = |calls: u64, now| {
            for _ in 0..calls {
                waiting.add(&record("flood", "x"), now);
            }
            waiting.add(&record("other", "y"), now);
            let (groups, all) = take_all(&mut waiting);
            assert_eq!((groups.last().unwrap().as_str(), all), ("other", calls + 1));
            groups.len() - 1
        };
        assert_eq!(fail(1_000, begun), 1_000);
        assert!(fail(20_000, begun) < BURST_RECORDS);
        assert_eq!(fail(1_000, begun), MAX_RECORDS_PER_GROUP as usize);
        assert_eq!(fail(1_000, begun + BURST_PERIOD), 1_000);
    }

    #[test]
    fn every_error_is_stored_or_counted() {
        let mut waiting = waiting();
        let errors = 20_000;
        for n in 0..errors {
            waiting.add(&record(n % (MAX_GROUPS + 44), "x"), Instant::now());
        }
        let (mut records_kept, mut counted, mut dropped) = (0, 0, 0);
        while let Some(message) = waiting.take() {
            assert!(message.records.len() <= MAX_MESSAGE_RECORDS);
            records_kept += message.records.len();
            counted += message.tallies.iter().map(|t| t.count).sum::<u64>();
            dropped += message.dropped;
        }
        assert!(dropped > 0);
        assert_eq!(records_kept as u64 + counted + dropped, errors as u64);
    }

    #[test]
    fn long_texts_are_cut_and_messages_bounded() {
        let mut waiting = waiting();
        for n in 0..MAX_GROUPS {
            waiting.add(&record(n, &"é".repeat(MAX_TEXT_BYTES)), Instant::now());
        }
        while let Some(message) = waiting.take() {
            assert!(message.encoded_len() <= MAX_MESSAGE_BYTES + 2 * MAX_TEXT_BYTES);
            assert!(
                message.records.iter().all(|r| r.what.len() <= MAX_TEXT_BYTES && r.truncated == ["what"])
            );
        }
    }

    #[test]
    fn a_message_that_was_not_sent_is_sent_again_or_counted() {
        let mut waiting = waiting();
        for n in 0..3 * MAX_RECORDS_PER_GROUP {
            waiting.add(&record(if n % 3 == 0 { "a" } else { "b" }, "x"), Instant::now());
        }
        let message = waiting.take().unwrap();
        let (records, all) = (message.records.len(), count_errors(&message));
        assert_eq!(all, u64::from(3 * MAX_RECORDS_PER_GROUP));
        waiting.add(&record("b", "x"), Instant::now());
        waiting.give_back(message);
        let again = waiting.take().unwrap();
        assert_eq!((again.records.len(), count_errors(&again)), (records + 1, all + 1));
        // Now there is room for no more groups.
        for n in 0..MAX_GROUPS {
            waiting.add(&record(n, "x"), Instant::now());
        }
        waiting.give_back(again);
        let (groups, last) = take_all(&mut waiting);
        assert_eq!((groups.len(), last), (MAX_GROUPS, MAX_GROUPS as u64 + all + 1));
    }
}
