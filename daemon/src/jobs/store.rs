//! The types between the rules for jobs ([`book`](super::book)) and their storage ([`sql`](super::sql)).

use wardkeep_proto::{
    date,
    v1::{self, JobState},
};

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
