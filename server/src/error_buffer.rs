//! Collects the errors of this node. Each error is logged once, in full, and stored until it is sent to the
//! supervisor, so that its ID can be looked up from anywhere. [`UnsentErrors`] has the limits.

use std::{collections::HashMap, sync::Arc};

use tokio::time::Instant;
pub use wardkeep_proto::error::unsent::limit_texts;
use wardkeep_proto::{
    Error,
    context::Recorder,
    error::{Code, unsent::UnsentErrors},
    protocol::http::is_unnamed,
    sync::Mutex,
    v1,
};

use crate::throttle::Throttle;

/// Maximum number of methods and status codes whose exceptions are grouped by cause.
const MAX_GROUPS: usize = 256;

/// Maximum number of causes in a day that get a group of their own, for each method of a program and status code.
const MAX_CAUSES: usize = 16;

/// Maximum number of routes without a name that get a group of their own in a day.
const MAX_ROUTES: usize = 100;

/// The errors of a process that wait to be sent. Cheap to clone. The size is bounded, and errors that do not
/// fit are counted.
#[derive(Clone, Debug, Default)]
pub struct ErrorBuffer(Arc<Mutex<BufferedErrors>>);

#[derive(Debug, Default)]
struct BufferedErrors {
    destination: Destination,
    /// By caller. Known callers have a throttle of their own, so that strangers cannot hide what they try.
    denied: [Throttle<16, 10, 60>; 2],
    /// The groups of programs' exceptions, by the group that they would share without their causes.
    causes: HashMap<String, Throttle<MAX_CAUSES, { u32::MAX }, { 24 * 60 * 60 }>>,
    routes: Throttle<MAX_ROUTES, { u32::MAX }, { 24 * 60 * 60 }>,
}

/// Where the records go.
#[derive(Debug)]
enum Destination {
    /// They wait until they are taken.
    Queue(Box<UnsentErrors>),
    Recorder(Recorder),
    Nowhere,
}

impl Default for Destination {
    fn default() -> Self {
        Self::Queue(Box::default())
    }
}

impl ErrorBuffer {
    /// Creates an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a buffer that only logs errors, for a process without a supervisor.
    pub fn log_only() -> Self {
        Self::passing_to(None)
    }

    /// Creates a buffer that logs errors, and leaves it to a recorder to store them.
    pub(crate) fn passing_to(recorder: Option<Recorder>) -> Self {
        let destination = recorder.map_or(Destination::Nowhere, Destination::Recorder);
        Self(Arc::new(Mutex::new(BufferedErrors { destination, ..BufferedErrors::default() })))
    }

    /// Whether the IDs of its errors can be looked up later.
    pub(crate) fn stores(&self) -> bool {
        !matches!(self.0.lock().destination, Destination::Nowhere)
    }

    /// Logs an error and stores its record. That reflection does not know something is an answer, so it is left out.
    pub fn write(&self, error: &Error) {
        if is_answer_of_reflection(error) {
            return tracing::debug!(error.id = error.id(), "reflection has no answer: {error}");
        }
        let mut record = error.as_proto().clone();
        crate::secrets::hide_in_error(&mut record);
        if record == *error.as_proto() {
            error.log();
        } else {
            Error::from_proto(record.clone()).log();
        }
        match &mut self.0.lock().destination {
            Destination::Queue(unsent) => unsent.add(&record, Instant::now()),
            Destination::Recorder(recorder) => recorder.write(&record),
            Destination::Nowhere => {}
        }
    }

    /// Like [`write`](Self::write), for a caller that is denied or unknown. It must not be able to fill the history, so in
    /// each minute only the first few of the first few callers are kept. The rest is counted.
    pub fn write_limited(&self, caller: &str, error: &Error) {
        let mut errors = self.0.lock();
        if errors.denied[usize::from(error.code() == Code::PermissionDenied)].admits(caller, Instant::now()) {
            drop(errors);
            return self.write(error);
        }
        if let Destination::Queue(unsent) = &mut errors.destination {
            unsent.count(error.as_proto());
        }
    }

    /// Keeps the failures of HTTP routes apart, also before they have names.
    pub(crate) fn group_by_route(&self, error: Error, route: &str) -> Error {
        error.grouped_by_route(route, |path| {
            is_unnamed(path) && self.0.lock().routes.admits(route, Instant::now())
        })
    }

    /// Gives the exception of a program the group of its cause. If its method has had too many causes, they are
    /// probably names in the message, and the error stays in the group of the method.
    pub(crate) fn group_by_cause(&self, error: Error) -> Error {
        error.grouped_by_cause(|shared, own| {
            let causes = &mut self.0.lock().causes;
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
        if let Destination::Queue(unsent) = &mut self.0.lock().destination {
            unsent.give_back(message);
        }
    }

    /// Takes the next message for the supervisor. `None` if there is nothing to report.
    pub fn take(&self) -> Option<v1::ErrorRecords> {
        let Destination::Queue(unsent) = &mut self.0.lock().destination else { return None };
        unsent.take()
    }
}

/// Whether the error only says that a descriptor, or reflection itself, is not there. Proxies and tools ask again and
/// again, and have no other way to find out.
fn is_answer_of_reflection(error: &Error) -> bool {
    matches!(error.code(), Code::NotFound | Code::Unimplemented)
        && error.as_proto().hops.last().is_some_and(|hop| hop.method.starts_with("/grpc.reflection."))
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_buffer_that_only_logs_stores_nothing() {
        let error_buffer = ErrorBuffer::log_only();
        error_buffer.write(&wardkeep_proto::error::Bug::because("x"));
        assert_eq!(error_buffer.take(), None);
    }
}
