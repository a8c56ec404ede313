//! The queue between the fleet and the history's writer: writes and reads that wait.
//!
//! It bounds the memory that a failing disk costs: the oldest events and errors are dropped and counted, and
//! changes that later ones override are left out. Other changes are never dropped.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use chrono::{DateTime, Utc};
use tokio::sync::Notify;
use wardkeep_proto::sync::Mutex;

use crate::history::{
    sql::SqlStore,
    store::{Change, Write},
};

/// Most writes in one transaction.
pub(crate) const BATCH: usize = 1_024;
/// Most events and errors that may wait to be written. Beyond this, the oldest are dropped and counted.
pub(crate) const MAX_QUEUED: usize = 20_000;

/// Number of changes in a merged write above which it is compacted (see [`compact`]).
pub(crate) const COMPACT_ABOVE: usize = 4_096;

/// How far the writer has got.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// Everything up to this ticket is durable.
    pub(crate) written: u64,
    /// Set while the history cannot be written.
    pub(crate) failing: Option<Failing>,
    /// Size of the stored history in bytes.
    pub(crate) used: u64,
    /// Events and errors dropped because they could not be written.
    pub(crate) dropped: u64,
}

/// Since when the history cannot be written, and why.
#[derive(Clone, Debug)]
pub(crate) struct Failing {
    pub(crate) since: DateTime<Utc>,
    pub(crate) why: String,
}

/// What the writer shares with those who write and read.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) queue: Mutex<Queue>,
    /// Wakes the writer.
    pub(crate) wake: Notify,
}

#[derive(Default)]
pub(crate) struct Queue {
    /// Queued writes, oldest first. Changes always stay in the order in which they were made.
    pub(crate) writes: VecDeque<QueuedWrite>,
    /// How many of the oldest `writes` are being written. These must not change.
    pub(crate) in_flight: usize,
    /// Ticket of the newest write.
    pub(crate) last: u64,
    /// Number of events and errors in `writes`.
    pub(crate) records: usize,
    /// No pending command with a higher ID is in the store.
    pub(crate) last_stored: u64,
    /// The value of `last_stored` before the writes in flight, to return to if they fail.
    pub(crate) last_stored_before: u64,
    /// Events and errors dropped so far.
    pub(crate) dropped: u64,
    pub(crate) reads: VecDeque<ReadRequest>,
    pub(crate) closed: bool,
}

/// A queued write. It stands for all tickets after that of the write before it, up to its own.
pub(crate) struct QueuedWrite {
    ticket: u64,
    pub(crate) write: Arc<Write>,
    /// The write is compacted when it has more changes than this.
    compact_above: usize,
}

/// A read that waits for the writer, which alone uses the store.
pub(crate) type ReadRequest = Box<dyn FnOnce(&mut SqlStore, &Shared) + Send>;

impl Queue {
    /// Queues a write and returns its ticket.
    pub(crate) fn push(&mut self, write: Write) -> u64 {
        if write.is_empty() {
            // Nothing to write: it is done when everything before it is.
            return self.last;
        }
        self.last += 1;
        self.records += write.records();
        self.writes.push_back(QueuedWrite {
            ticket: self.last,
            write: Arc::new(write),
            compact_above: COMPACT_ABOVE,
        });
        self.merge(self.writes.len() - 1);
        self.make_room();
        self.last
    }

    /// Returns the oldest writes and the ticket of the last one. They stay in the queue until
    /// [`Queue::written`] or [`Queue::put_back`] is called.
    pub(crate) fn take(&mut self) -> (Vec<Arc<Write>>, u64) {
        let mut taken = self.writes.iter().take(BATCH);
        let writes: Vec<_> = taken.clone().map(|waiting| waiting.write.clone()).collect();
        let ticket = taken.next_back().map_or(0, |waiting| waiting.ticket);
        self.in_flight = writes.len();
        let opened = |change: &Change| match change {
            Change::Open(intent) => Some(intent.id),
            _ => None,
        };
        let newest = writes.iter().flat_map(|write| &write.changes).filter_map(opened).max();
        self.last_stored_before = self.last_stored;
        self.last_stored = self.last_stored.max(newest.unwrap_or(0));
        (writes, ticket)
    }

    /// Removes the writes in flight after they were committed. Returns how many records were dropped so far.
    pub(crate) fn written(&mut self) -> u64 {
        self.last_stored_before = self.last_stored;
        for written in self.writes.drain(..std::mem::take(&mut self.in_flight)) {
            self.records -= written.write.records();
        }
        self.dropped
    }

    /// Keeps the writes in flight for another attempt after their commit failed. None of them is in the
    /// store, so `last_stored` goes back to its old value. Otherwise every `Close` would have to be kept for
    /// as long as the disk fails. Returns how many records were dropped so far.
    pub(crate) fn put_back(&mut self) -> u64 {
        self.last_stored = self.last_stored_before;
        // Writes that lost their records in the meantime could not be merged with one in flight.
        let next = std::mem::take(&mut self.in_flight);
        self.merge(next);
        self.make_room();
        self.dropped
    }

    /// Drops the oldest events and errors while too many wait, except those in flight and those of the newest
    /// write.
    fn make_room(&mut self) {
        while self.records > MAX_QUEUED {
            let newest = self.writes.len().saturating_sub(1);
            let Some(at) = (self.in_flight..newest).find(|at| self.writes[*at].write.records() > 0) else {
                return;
            };
            let write = Arc::make_mut(&mut self.writes[at].write);
            let dropped = write.records();
            (write.events, write.errors) = Default::default();
            self.records -= dropped;
            self.dropped += dropped as u64;
            if self.writes[at].write.is_empty() {
                // The ticket of the next write covers this one.
                self.writes.remove(at);
                self.merge(at);
            } else {
                self.merge(at + 1);
                self.merge(at);
            }
        }
    }

    /// Merges the write at `at` into the one before it if neither has events or errors.
    fn merge(&mut self, at: usize) {
        let has_no_records =
            |at: usize| self.writes.get(at).is_some_and(|queued| queued.write.records() == 0);
        if at <= self.in_flight || !has_no_records(at - 1) || !has_no_records(at) {
            return;
        }
        let Some(later) = self.writes.remove(at) else { return };
        let first = &mut self.writes[at - 1];
        first.ticket = later.ticket;
        let changes = &mut Arc::make_mut(&mut first.write).changes;
        changes.extend(later.write.changes.iter().cloned());
        if changes.len() > first.compact_above {
            // Only for the oldest write is it certain what the store contains by then. For later ones, a
            // write before them may still open the command, so every `Close` is kept.
            let last_stored = if at - 1 == self.in_flight { self.last_stored } else { u64::MAX };
            compact(changes, last_stored);
            first.compact_above = COMPACT_ABOVE.max(2 * changes.len());
        }
    }
}

/// Removes changes that a later change to the same thing overrides. A pending command with an ID above
/// `last_stored` is not in the store: if it was closed since, it need not be written at all.
pub(crate) fn compact(changes: &mut Vec<Change>, last_stored: u64) {
    let (mut intents, mut wards) = (BTreeSet::new(), BTreeSet::new());
    let (mut nodes, mut away) = (BTreeSet::new(), BTreeSet::new());
    let mut kept: Vec<_> = changes
        .drain(..)
        .rev()
        .filter(|change| match change {
            Change::Open(intent) => intents.insert(intent.id),
            Change::Close { id, .. } => intents.insert(*id) && *id <= last_stored,
            Change::Hold { ward, .. } | Change::Release { ward } => wards.insert(ward.clone()),
            Change::Attends(node) => nodes.insert(node.name.clone()),
            Change::Forget { node } => nodes.insert(node.clone()),
            Change::Away { node, .. } => !nodes.contains(node) && away.insert(node.clone()),
        })
        .collect();
    kept.reverse();
    *changes = kept;
}
