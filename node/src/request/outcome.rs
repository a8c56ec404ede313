//! Counts how a call has ended, once, if its handler has begun. [`results`](crate::results) has the rules.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderMap, StatusCode};
use tokio::time::Instant;
use wardkeep_proto::{
    Error,
    error::Code,
    headers::{RUNS, WOULD_LIMIT},
    protocol::http::message::NodeReport,
    requests::Run,
};

use crate::{
    attempts::Attempt,
    outgoing::CopyCalls,
    request::Call,
    results::{Caller, Outcome},
};

/// How far a call has come.
pub(crate) struct Timing {
    pub(super) arrived: Instant,
    /// Nanoseconds from then until its handler began, and until it answered. 0: it has not.
    began: AtomicU64,
    answered: AtomicU64,
    is_counted: AtomicBool,
    /// `None` for our own clients, which spread all calls over the nodes but those of a session.
    pub(crate) caller: Option<Caller>,
}

impl Timing {
    pub(crate) fn new(arrived: Instant, caller: Option<Caller>) -> Self {
        let (began, answered, is_counted) = Default::default();
        Self { arrived, began, answered, is_counted, caller }
    }

    /// The handler was polled from `begun` on, for this long.
    #[inline]
    pub(crate) fn polled(&self, begun: Instant, took: Duration, has_answered: bool) {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).max(1);
        let waited = begun - self.arrived;
        if self.began.load(Relaxed) == 0 {
            self.began.store(nanos(waited), Relaxed);
        }
        if has_answered {
            self.answered.store(nanos(waited + took), Relaxed);
        }
    }

    /// Leaves the call uncounted, because its request has broken off. Whatever follows is not the ward's fault.
    pub(crate) fn discard(&self) {
        self.is_counted.store(true, Relaxed);
    }

    fn is_open(&self) -> bool {
        self.began.load(Relaxed) > 0 && !self.is_counted.load(Relaxed)
    }

    pub(super) fn worked(&self) -> Duration {
        self.arrived.elapsed().saturating_sub(Duration::from_nanos(self.began.load(Relaxed)))
    }
}

impl Call {
    /// Makes the headers or trailers with which the ward has ended the call well-formed, and counts the call.
    #[inline]
    pub(crate) fn check_end(&self, end: &mut HeaderMap) {
        let place = self.incarnation().place();
        match place.check_reply_with(end, self.live.forwards(), |error| self.with_cause(error)) {
            Some(error) => self.count_error(&error),
            None => self.count(Some(Outcome::Answered), None),
        }
    }

    /// Adds to an error its attempt and its copy, and the call to a dependency that has led to it.
    pub(crate) fn with_cause(&self, error: Error) -> Error {
        let copy = self.parts.copy.lock().as_ref().map(|copy| copy.number);
        let error = error.of_attempt(self.context().attempt, copy);
        if self.timing.began.load(Relaxed) == 0 || error.code() == Code::Cancelled {
            return error;
        }
        let cause = self.with_copy(|copy| copy.cause_of(&error, self.context(), self.timing.arrived));
        error.after_call(cause.flatten())
    }

    /// Looks at the outgoing calls of the process or incarnation that works on this call.
    pub(super) fn with_copy<T>(&self, look: impl FnOnce(&CopyCalls) -> T) -> Option<T> {
        if !self.live.forwards() {
            return Some(look(self.incarnation().calls()));
        }
        self.parts.copy.lock().as_deref().map(look)
    }

    /// Notes that the reply begins. It has this `status` if it is a program's HTTP reply.
    pub(super) fn note_reply(&self, status: Option<StatusCode>) {
        let Some(attempt) = self.attempt() else { return };
        let mut notes = attempt.notes.lock();
        notes.took = Some(Duration::from_nanos(self.timing.answered.load(Relaxed)));
        notes.reply.http = status.map(u16::from);
        notes.reply.code.get_or_insert(Code::Ok);
    }

    /// The attempt, if a proxy keeps a record of it.
    fn recorded_attempt(&self) -> Option<&Attempt> {
        self.attempt().filter(|_| self.parts.options.is_recorded)
    }

    /// Says in the head of a reply who has answered. A proxy also hears which copies have had the call.
    pub(super) fn sign(&self, head: &mut HeaderMap) {
        self.incarnation().sign(head);
        let Some(attempt) = self.recorded_attempt() else { return };
        head.insert(RUNS, Run::write(&attempt.runs(self.timing.arrived, self.live.forwards())));
        if attempt.notes.lock().would_have.limited {
            head.insert(WOULD_LIMIT, 1.into());
        }
    }

    /// The same for a proxy in this process.
    pub(super) fn report(&self) -> NodeReport {
        let attempt = self.recorded_attempt();
        NodeReport {
            load: self.load_percent().min(100) as f64 / 100.0,
            runs: attempt.map(|attempt| attempt.runs(self.timing.arrived, self.live.forwards())),
            would_be_limited: attempt.is_some_and(|attempt| attempt.notes.lock().would_have.limited),
        }
    }

    /// Adds the error to the record of the attempt.
    pub(super) fn note_error(&self, error: &Error) {
        if let Some(attempt) = self.attempt() {
            attempt.notes.lock().reply.set_error(error);
        }
    }

    pub(crate) fn count_error(&self, error: &Error) {
        self.note_error(error);
        self.count(Outcome::of(error.code(), error.what(), self.timing.worked()), Some(error));
    }

    pub(super) fn count(&self, outcome: Option<Outcome>, error: Option<&Error>) {
        let timing = &self.timing;
        if !timing.is_open() || timing.is_counted.swap(true, Relaxed) {
            return;
        }
        let answered =
            Some(timing.answered.load(Relaxed)).filter(|nanos| *nanos > 0).map(Duration::from_nanos);
        let outcome = match outcome {
            None => return,
            Some(Outcome::Answered) => Outcome::Answered,
            // The node has cut it off.
            Some(_) if self.incarnation().is_aborted() => return,
            // Subscriptions end like this.
            Some(Outcome::Late(_) | Outcome::Cancelled) if self.is_stream(answered.is_some()) => {
                return;
            }
            Some(outcome) => outcome,
        };
        if matches!(outcome, Outcome::Answered | Outcome::Failed) {
            self.with_copy(|copy| {
                copy.losers.answered(Instant::now);
                copy.call_ended(timing.arrived, outcome == Outcome::Failed);
            });
        }
        let took = answered.unwrap_or_else(|| timing.arrived.elapsed());
        let mut results = self.live.record.results.lock();
        results.add(&self.context().method, (outcome, took), timing.caller, error);
    }

    /// Whether the call is a stream. Without descriptors, it is taken for one if the ward has sent its headers.
    fn is_stream(&self, has_reply_begun: bool) -> bool {
        self.live.record.method(&self.context().method).map_or(has_reply_begun, |method| method.streams())
    }
}

impl Drop for Call {
    /// Its caller has gone.
    fn drop(&mut self) {
        if self.timing.is_open() {
            let left = self.context().limit(Instant::now());
            self.count(Some(Outcome::of_dropped(self.timing.worked(), left)), None);
        }
    }
}
