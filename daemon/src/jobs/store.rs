//! The interface between the rules for jobs ([`book`](super::book)) and their storage engines.
//!
//! The tests of the rules and their simulation use nothing else of an engine, so they are its conformance suite.

use std::ops::Range;

use wardkeep_proto::{
    date,
    v1::{self, JobState},
};

use crate::error::StoreError;

/// Milliseconds since 1970, UTC.
pub(crate) type Millis = i64;

/// Jobs are numbered in the order of their arrival.
pub(crate) type Number = i64;

/// A queue and a state.
pub(crate) type Among = (String, i32);

/// Which end of a list to begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum First {
    Oldest,
    Newest,
}

/// A method and an [`owned_key`].
pub(crate) type Key = (String, String);

/// A storage engine for jobs. All methods may block, and all are called from one thread. None may become slower with
/// the number of jobs that wait.
pub(crate) trait Store: Send {
    /// Begins a transaction.
    fn begin(&mut self);

    /// When this returns `Ok`, the transaction is durable. After an error, all of it is stored or nothing.
    fn commit(&mut self) -> Result<(), StoreError>;

    /// Begins a part of the transaction that can be undone.
    fn savepoint(&mut self);

    /// Ends that part, and keeps or undoes it.
    fn release(&mut self, keep: bool) -> Result<(), StoreError>;

    /// Stores a new job. `ready`: since when it can be sent to a node. In a transaction, a later call may get its error.
    fn insert(&mut self, job: &v1::Job, ready: Option<Millis>, request: Vec<u8>) -> Result<(), StoreError>;

    /// Stores a changed job. One that is done keeps its reply, unless there is a new one.
    fn update(
        &mut self,
        job: &v1::Job,
        ready: Option<Millis>,
        reply: Option<&[u8]>,
    ) -> Result<(), StoreError>;

    /// The jobs that have one of these IDs, in any order.
    fn jobs(&mut self, ids: &[&str]) -> Result<Vec<v1::Job>, StoreError>;

    /// Up to two jobs whose ID starts with `id`.
    fn records(&mut self, id: &str) -> Result<Vec<v1::JobRecord>, StoreError>;

    /// The highest IDs.
    fn highest_ids(&mut self, limit: usize) -> Result<Vec<String>, StoreError>;

    /// The jobs with one of these keys that neither run nor have ended, in any order.
    fn waiting(&mut self, keys: Vec<Key>) -> Result<Vec<v1::Job>, StoreError>;

    /// The jobs that are in one of these queues and states, and have one of these numbers.
    fn page(
        &mut self,
        among: &[Among],
        numbers: Range<Number>,
        first: First,
        limit: usize,
    ) -> Result<Vec<(Number, v1::Job)>, StoreError>;

    /// The ready jobs of a line that no job with their key holds up, the oldest first, and since when they are ready.
    fn runnable(&mut self, line: &Line, limit: usize) -> Result<Vec<(Millis, Delivery)>, StoreError>;

    /// Since when the first of these is ready.
    fn first_runnable(&mut self, line: &Line) -> Result<Option<Millis>, StoreError>;

    /// Since when the oldest job of a line is ready, even if it is held up.
    fn first_ready(&mut self, line: &Line) -> Result<Option<Millis>, StoreError>;

    /// The jobs whose `due_at` has come, the earliest first.
    fn due(&mut self, now: Millis, limit: usize) -> Result<Vec<v1::Job>, StoreError>;

    fn next_due(&mut self) -> Result<Option<Millis>, StoreError>;

    /// Removes jobs in this state whose time to be kept is over. Returns how many.
    fn remove_old(&mut self, state: JobState, now: Millis, limit: usize) -> Result<usize, StoreError>;

    fn remove(&mut self, jobs: Vec<Number>) -> Result<(), StoreError>;

    /// How many jobs there are, by the name of their queue. No count is 0.
    fn counts(&mut self) -> Result<Vec<(String, v1::JobCount)>, StoreError>;

    /// The queues that have settings of their own.
    fn queues(&mut self) -> Result<Vec<v1::JobQueue>, StoreError>;

    /// Stores the settings of a queue, or removes them.
    fn set_queue(&mut self, name: &str, settings: Option<&v1::JobQueue>) -> Result<(), StoreError>;

    /// Until when a queue, or a key in it, has used up its [rate](super::rate).
    fn used_until(&mut self, queue: &str, key: &str) -> Result<Option<f64>, StoreError>;

    fn use_until(&mut self, queue: &str, key: &str, until: f64) -> Result<(), StoreError>;

    /// Removes rates and counts that no longer matter.
    fn tidy(&mut self, now: Millis) -> Result<(), StoreError>;
}

/// Jobs that wait behind each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Line {
    pub(crate) queue: String,
    pub(crate) service: String,
    pub(crate) priority: i32,
}

/// A job that is to be sent to a node.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) job: v1::Job,
    pub(crate) request: Vec<u8>,
}

/// How long jobs that have ended in this state are kept by default.
pub(super) fn kept_by_default(state: JobState) -> chrono::TimeDelta {
    chrono::TimeDelta::days(if state == JobState::Dead { 30 } else { 1 })
}

/// Largest request that is stored, in bytes.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// Says why a request cannot be stored, if it is too long.
pub fn check_request(request: &[u8]) -> Result<(), String> {
    match request.len() {
        ..=MAX_REQUEST_BYTES => Ok(()),
        size => Err(format!(
            "its request has {size} bytes, and the limit is {MAX_REQUEST_BYTES}; store the data elsewhere, and send where it is"
        )),
    }
}

/// The full name of the service that has a method.
pub(crate) fn service_of(method: &str) -> &str {
    method.rsplit_once('/').map_or("", |(service, _)| service)
}

/// Each owner has keys of its own. Otherwise one could replace or hold up the jobs of another.
pub(super) fn owned_key(owner: &str, key: &str) -> String {
    if owner.is_empty() || key.is_empty() { key.to_owned() } else { format!("{owner} {key}") }
}

pub(super) fn millis(at: Option<prost_types::Timestamp>) -> Option<i64> {
    date(at).map(|at| at.timestamp_millis())
}
