//! Counts a call for its copy: as load while it lasts, and then as a result.

use std::{sync::Arc, time::Duration};

use http::HeaderMap;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_balance::{endpoint::Sample, load::Departure};
use wardkeep_proto::{affinity::Affinity, error::Code, stable_hash::hash};
use wardkeep_transport::check;

use super::{CallInProgress, Copies, Endpoint, workers::CopyOfWard};
use crate::{
    results::{MIN_FAIR_TIME, Outcome},
    serving::{avoidance::Avoidance, status_of},
};

/// How many requests a copy remembers after their end. A client repeats a failed one within moments.
const MAX_ENDED: usize = 64;

/// A call counts for a copy until this is dropped.
pub(in crate::serving) struct Lease {
    pub(in crate::serving) copy: CopyOfWard,
    key: u64,
    /// How the call ends if this is dropped now.
    departure: Departure,
    /// `None` once the call has been counted, or if the copy has no others to be compared with.
    trial: Option<Trial>,
}

/// What is needed to count a call for its copy.
struct Trial {
    method: Arc<str>,
    begun: Instant,
    deadline: Option<Instant>,
    /// Time until the reply began.
    answered: Option<Duration>,
    streams: bool,
    /// Its time says something about the copy: it has found a free worker, and so could a call to a copy that is well. Otherwise it may
    /// have waited behind a long request, or for a database that a burst keeps busy.
    is_timed: bool,
    session: Option<u64>,
    /// See [`CallInProgress::request`].
    request: Option<(Uuid, u32)>,
}

impl Lease {
    /// With `has_siblings`, the call is compared with those of the other copies. `are_all_busy`: no copy that is well has a free worker.
    /// Another copy has been working on its request for this `delay`.
    pub(super) fn new(
        copies: Arc<Copies>,
        endpoint: Arc<Endpoint>,
        call: CallInProgress,
        has_siblings: bool,
        left: Option<Duration>,
        are_all_busy: bool,
        delay: Duration,
    ) -> Self {
        let begun = copies.origin.0 + call.sent;
        let deadline = left.map(|left| begun + left);
        let session = call.affinity.and_then(Affinity::session);
        let mut state = endpoint.state();
        let is_timed = !are_all_busy && state.routing.occupancy.free_as_remembered(call.sent) > 0;
        let trial = has_siblings.then(|| Trial {
            method: call.method.clone(),
            begun,
            deadline,
            answered: None,
            streams: call.streams,
            is_timed,
            session,
            request: call.request,
        });

        state.total_calls += 1;
        // A call with which it only helps out is not timed, so it must not put off one that is.
        if !(are_all_busy && state.is_suspected_of_slowness()) {
            state.tested_at = Some(begun);
        }
        state.routing.asked(call.sent, delay.is_zero());
        state.routing.occupancy.begin_after(call.sent, delay);
        let key = state.total_calls;
        state.calls.insert(key, call);
        drop(state);
        Self { copy: CopyOfWard { endpoint, copies }, key, departure: Departure::Abandoned, trial }
    }

    /// The reply has turned out to be one that may never end.
    pub(in crate::serving) fn becomes_subscription(&mut self) {
        self.copy.endpoint.state().calls.entry(self.key).and_modify(|call| call.streams = true);
    }

    pub(in crate::serving) fn answered(&mut self) {
        self.departure = Departure::Answered;
        self.trial.iter_mut().for_each(|trial| trial.answered = Some(trial.begun.elapsed()));
    }

    /// The copy has ended the call. An error may have needed no worker.
    pub(in crate::serving) fn ended(&mut self, is_success: bool) {
        self.departure = if is_success { Departure::Answered } else { Departure::Ended };
    }

    /// Counts the call by the valid headers or trailers that end it. Those of an HTTP answer have no status.
    pub(in crate::serving) fn ended_with(&mut self, end: &HeaderMap) {
        let status = status_of(end);
        self.ended(status.as_ref().is_none_or(|(code, _)| *code == Code::Ok));
        if status.as_ref().is_some_and(|(code, _)| *code == Code::ResourceExhausted) {
            self.record(Sample::Full);
        }
        self.count(|worked| match status {
            Some((code, message)) => Outcome::of(code, &message, worked),
            None => Some(Outcome::Answered),
        });
    }

    /// Tells the choice of copies about a call that says nothing against the program. `sample` gets its time so far.
    pub(in crate::serving) fn record(&self, sample: impl FnOnce(Duration) -> Sample) {
        if let Some(trial) = &self.trial {
            self.record_sample(&trial.method, trial.session, sample(trial.begun.elapsed()));
        }
    }

    fn record_sample(&self, method: &str, session: Option<u64>, sample: Sample) {
        let now = self.copy.copies.now();
        let routing = &mut self.copy.endpoint.state().routing;
        let sample = if session.is_some() { sample.of_session() } else { sample };
        if routing.is_evidence(sample, session) {
            routing.record(now, hash(method.as_bytes()), sample);
        }
    }

    /// Counts the call. `outcome` gets the time that the copy has worked on it.
    pub(in crate::serving) fn count(&mut self, outcome: impl FnOnce(Duration) -> Option<Outcome>) {
        let Some(Trial { method, begun, answered, streams, is_timed, session, request, .. }) =
            self.trial.take()
        else {
            return;
        };
        let (number, worked) = (self.copy.endpoint.number, begun.elapsed());
        let says_something = |it: &Outcome| !streams || matches!(it, Outcome::Answered | Outcome::Failed);
        let Some(outcome) = outcome(worked).filter(says_something) else { return };
        let took = answered.unwrap_or(worked);
        let is_late = matches!(outcome, Outcome::Late(_));
        let outcome = self.copy.endpoint.state().results.add(outcome, took);
        if let (Outcome::Answered, Some((request, 2..))) = (outcome, request) {
            self.copy.copies.mark_overtaken(request, took);
        }
        let may_count_against_it = outcome != Outcome::Answered || took >= MIN_FAIR_TIME;
        if may_count_against_it && self.copy.endpoint.outgoing.had_trouble(begun) {
            return;
        }
        let is_overtaken = answered.is_none()
            && self.copy.endpoint.state().calls.get(&self.key).is_some_and(|call| call.is_overtaken);
        let sample = match outcome {
            Outcome::Answered => Sample::Answered(took),
            Outcome::Failed if is_late => Sample::Expired(took),
            Outcome::Failed => Sample::Failed(took),
            _ if is_overtaken => Sample::Overdue(took),
            _ => Sample::AtLeast(took),
        };
        self.record_sample(&method, session, sample);

        let now = self.copy.copies.now();
        let mut siblings = self.copy.copies.siblings.lock();
        if outcome == Outcome::Answered {
            siblings.answered(now, &number, &method, took);
        }
        if is_late && outcome == Outcome::Failed && siblings.others_need_longer(&number, &method, took) {
            return;
        }
        let is_slow = is_timed && (is_overtaken || siblings.is_slow(&method, took));
        let is_bad = outcome == Outcome::Failed || is_slow;
        if is_bad && !self.copy.endpoint.state().bad_sessions.counts(session) {
            return;
        }
        if outcome != Outcome::Cancelled {
            siblings.called(now, &number, &method, 1, (outcome == Outcome::Failed).into());
        }
        if outcome != Outcome::Failed && !streams && is_timed {
            if is_overtaken {
                siblings.overtaken(now, &number, &method, took);
            } else {
                siblings.timed(now, &number, &method, took, outcome == Outcome::Answered);
            }
        }
        // The next call must not go to a suspect, so this does not wait for the pool.
        let mut state = self.copy.endpoint.state();
        state.avoidance = Avoidance::of(siblings.standing(&number));
        // On a busy service, a few hiccups in a row make a healthy copy a suspect every few seconds. It has to clear itself sooner.
        if is_timed && !is_slow && outcome == Outcome::Answered && state.is_suspected_of_slowness() {
            state.tested_at = None;
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(trial) = &self.trial {
            let left = trial.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            // Without descriptors, only this shows that it was a stream.
            let has_begun = trial.answered.is_some();
            self.count(|worked| (!has_begun).then(|| Outcome::of_dropped(worked, left)));
        }
        let Some(call) = self.copy.endpoint.state().calls.remove(&self.key) else { return };
        check::end_request(&self.copy, call.sent, self.departure);
        let mut state = self.copy.endpoint.state();
        state.finished_at = Some(self.copy.copies.origin.0 + state.routing.occupancy.finished_at());
        match self.departure {
            Departure::Answered => {
                state.has_answered = true;
                // It has finished the abandoned call, or has further threads and can stop in order.
                state.abandoned_at.take_if(|at| *at < call.sent);
            }
            Departure::Abandoned if call.request.is_none() => {
                state.abandoned_at = Some(self.copy.copies.now());
            }
            Departure::Abandoned | Departure::Ended => {}
        }
        if let Some((id, _)) = call.request {
            state.ended.truncate(MAX_ENDED - 1);
            state.ended.push_front(id);
        }
    }
}
