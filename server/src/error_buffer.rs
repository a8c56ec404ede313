//! Collects the errors of this node. Each error is logged once, in full, and stored until it is sent to the
//! supervisor, so that its ID can be looked up from anywhere. If the same failure repeats, a few records are
//! stored and the rest is counted.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
};

use prost::Message as _;
use tokio::time::Instant;
use wardkeep_proto::{Error, context::Recorder, cut, error::Code, v1};

use crate::throttle::Throttle;

/// Maximum number of stored records.
const MAX_RECORDS: usize = 1_024;

/// Maximum number of stored records of one group. A supervisor keeps the same number.
const MAX_RECORDS_PER_GROUP: u32 = 20;

/// Maximum number of groups. Errors of further groups are dropped and counted.
const MAX_GROUPS: usize = 256;

/// Maximum number of causes in a day that get a group of their own, for each method of a program and status code.
const MAX_CAUSES: usize = 16;

/// Number of recent error IDs that are remembered, to recognize an error that is written twice.
const MAX_RECENT_IDS: usize = 64;

/// Maximum length of a text in a record, in bytes. The node's own log has the full text.
const MAX_TEXT_BYTES: usize = 16 * 1024;

/// Maximum number of records in a message to the supervisor.
const MAX_MESSAGE_RECORDS: usize = 64;

/// No further record is added to a message that has this size.
const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// The errors of a process that wait to be sent. Cheap to clone. The size is bounded, and errors that do not
/// fit are counted.
#[derive(Clone, Debug, Default)]
pub struct ErrorBuffer(Arc<Mutex<BufferedErrors>>);

#[derive(Debug, Default)]
struct BufferedErrors {
    /// Nothing is stored.
    log_only: bool,
    records: VecDeque<v1::Error>,
    groups: HashMap<String, Tally>,
    dropped: u64,
    /// IDs of the latest errors. An error that passes two places counts once.
    recent: VecDeque<String>,
    /// By caller. Known callers have a throttle of their own, so that strangers cannot hide what they try.
    denied: [Throttle<16, 10, 60>; 2],
    /// The groups of programs' exceptions, by the group that they would share without their causes.
    causes: HashMap<String, Throttle<MAX_CAUSES, { u32::MAX }, { 24 * 60 * 60 }>>,
}

#[derive(Debug, Default)]
struct Tally {
    /// Number of stored records of the group.
    records_kept: u32,
    further: u64,
    last_at: Option<prost_types::Timestamp>,
}

impl ErrorBuffer {
    /// Creates an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a buffer that only logs errors, for a process without a supervisor.
    pub fn log_only() -> Self {
        Self(Arc::new(Mutex::new(BufferedErrors { log_only: true, ..BufferedErrors::default() })))
    }

    /// Logs an error and stores its record. That reflection does not know something is an answer, so it is left out.
    pub fn write(&self, error: &Error) {
        if is_answer_of_reflection(error) {
            return tracing::debug!(error.id = error.id(), "reflection has no answer: {error}");
        }
        error.log();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).add(error.as_proto());
    }

    /// Like [`write`](Self::write), for a caller that is denied or unknown. It must not be able to fill the history, so in
    /// each minute only the first few of the first few callers are kept. The rest is counted.
    pub fn write_limited(&self, caller: &str, error: &Error) {
        let mut errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if errors.denied[usize::from(error.code() == Code::PermissionDenied)].admits(caller, Instant::now()) {
            drop(errors);
            return self.write(error);
        }
        match errors.tally(error.group_hash(), error.as_proto().occurred_at) {
            Some(tally) => tally.further += 1,
            None => errors.dropped += 1,
        }
    }

    /// Gives the exception of a program the group of its cause. If its method has had too many causes, they are
    /// probably names in the message, and the error stays in the group of the method.
    pub(crate) fn group_by_cause(&self, error: Error) -> Error {
        error.grouped_by_cause(|shared, own| {
            let causes = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner).causes;
            (causes.len() < MAX_GROUPS || causes.contains_key(shared))
                && causes.entry(shared.to_owned()).or_default().admits(own, Instant::now())
        })
    }

    /// Creates a recorder for the context of a ward's calls. It stores errors that occur while the ward
    /// handles them, mostly in its own outgoing calls.
    pub fn recorder(&self, node: Arc<str>, ward: Arc<str>, incarnation: u64) -> Recorder {
        let error_buffer = self.clone();
        Recorder::new(move |record| {
            error_buffer.write(&Error::from_proto(record.clone()).at(&node, &ward, incarnation));
        })
    }

    /// Puts back a message that could not be sent. Records that no longer fit are counted.
    pub fn give_back(&self, message: v1::ErrorRecords) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).give_back(message);
    }

    /// Takes the next message for the supervisor. `None` if there is nothing to report.
    pub fn take(&self) -> Option<v1::ErrorRecords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl BufferedErrors {
    fn add(&mut self, record: &v1::Error) {
        if self.recent.contains(&record.id) {
            return;
        }
        if self.recent.len() == MAX_RECENT_IDS {
            self.recent.pop_front();
        }
        self.recent.push_back(record.id.clone());
        self.keep(record.clone());
    }

    fn keep(&mut self, mut record: v1::Error) {
        let room = self.records.len() < MAX_RECORDS;
        let Some(tally) = self.tally(&record.group_hash, record.occurred_at) else {
            self.dropped += 1;
            return;
        };
        if tally.records_kept >= MAX_RECORDS_PER_GROUP || !room {
            tally.further += 1;
            return;
        }
        tally.records_kept += 1;
        limit_texts(&mut record, MAX_TEXT_BYTES);
        self.records.push_back(record);
    }

    /// Returns the counts of a group and updates its latest time. `None` if there is no room for another
    /// group.
    fn tally(&mut self, group: &str, at: Option<prost_types::Timestamp>) -> Option<&mut Tally> {
        if !self.groups.contains_key(group) {
            if self.log_only || self.groups.len() >= MAX_GROUPS {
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

    fn give_back(&mut self, message: v1::ErrorRecords) {
        message.records.into_iter().for_each(|record| self.keep(record));
        for v1::ErrorTally { group_hash, count, last_at } in message.tallies {
            match self.tally(&group_hash, last_at) {
                Some(tally) => tally.further += count,
                None => self.dropped += count,
            }
        }
        self.dropped += message.dropped;
    }

    fn take(&mut self) -> Option<v1::ErrorRecords> {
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

/// Whether the error only says that a descriptor, or reflection itself, is not there. Proxies and tools ask again and
/// again, and have no other way to find out.
fn is_answer_of_reflection(error: &Error) -> bool {
    matches!(error.code(), Code::NotFound | Code::Unimplemented)
        && error.as_proto().hops.last().is_some_and(|hop| hop.method.starts_with("/grpc.reflection."))
}

/// The number of errors that a message reports.
#[cfg(test)]
pub(crate) fn count_errors(message: &v1::ErrorRecords) -> u64 {
    let tallied: u64 = message.tallies.iter().map(|tally| tally.count).sum();
    message.records.len() as u64 + tallied + message.dropped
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

    fn record(group: impl ToString, what: &str) -> v1::Error {
        let id = wardkeep_proto::new_id().to_string();
        v1::Error { id, group_hash: group.to_string(), what: what.to_owned(), ..Default::default() }
    }

    fn waiting() -> BufferedErrors {
        BufferedErrors::default()
    }

    #[test]
    fn an_error_that_passes_two_places_counts_once() {
        let (mut waiting, record) = (waiting(), record("g", "x"));
        waiting.add(&record);
        waiting.add(&record);
        let message = waiting.take().unwrap();
        assert_eq!((message.records.len(), message.tallies.len()), (1, 0));
    }

    #[test]
    fn repeated_errors_become_a_few_records_and_a_count() {
        let mut waiting = waiting();
        for _ in 0..100_000 {
            waiting.add(&record("flood", "x"));
        }
        waiting.add(&record("other", "y"));
        let message = waiting.take().unwrap();
        assert_eq!(message.records.len(), MAX_RECORDS_PER_GROUP as usize + 1);
        let tallies: Vec<_> = message.tallies.iter().map(|t| (t.group_hash.as_str(), t.count)).collect();
        assert_eq!(tallies, [("flood", 100_000 - u64::from(MAX_RECORDS_PER_GROUP))]);
        assert_eq!(waiting.take(), None);
    }

    #[test]
    fn names_in_the_messages_of_a_program_make_a_bounded_number_of_groups() {
        let buffer = ErrorBuffer::new();
        let group = |message: &str| {
            let error = Error::from_status(&tonic::Status::internal(message));
            buffer.group_by_cause(error).group_hash().to_owned()
        };
        let first = group("disk full");
        let groups: std::collections::HashSet<_> =
            (1..500).map(|n| group(&format!("no user {}", "x".repeat(n)))).collect();
        assert_eq!(groups.len(), MAX_CAUSES);
        assert!(group("disk full") == first && !groups.contains(&first));
    }

    #[test]
    fn every_error_is_stored_or_counted() {
        let mut waiting = waiting();
        let errors = 20_000;
        for n in 0..errors {
            waiting.add(&record(n % (MAX_GROUPS + 44), "x"));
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
            waiting.add(&record(n, &"é".repeat(MAX_TEXT_BYTES)));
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
            waiting.add(&record(if n % 3 == 0 { "a" } else { "b" }, "x"));
        }
        let message = waiting.take().unwrap();
        let (records, all) = (message.records.len(), count_errors(&message));
        assert_eq!(all, u64::from(3 * MAX_RECORDS_PER_GROUP));
        waiting.add(&record("b", "x"));
        waiting.give_back(message);
        let again = waiting.take().unwrap();
        assert_eq!((again.records.len(), count_errors(&again)), (records, all + 1));
        // Now there is room for no more groups.
        waiting.add(&record("c", "x"));
        waiting.log_only = true;
        waiting.give_back(again);
        let last = waiting.take().unwrap();
        assert_eq!((last.dropped, count_errors(&last)), (all + 1, all + 2));
    }

    #[test]
    fn a_buffer_that_only_logs_stores_nothing() {
        let error_buffer = ErrorBuffer::log_only();
        error_buffer.write(&wardkeep_proto::error::Bug::because("x"));
        assert!(error_buffer.0.lock().unwrap().records.is_empty());
    }
}
