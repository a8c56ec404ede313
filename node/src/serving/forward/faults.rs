//! What follows if a copy gives no reply: who is to blame, whether another copy gets the call, and what its caller hears.

use std::{ops::ControlFlow, sync::atomic::Ordering::Relaxed, time::Duration};

use h2::Reason;
use http::Response;
use tonic::{Status, body::Body};
use wardkeep_balance::endpoint::Sample;
use wardkeep_proto::{
    Error,
    error::Code,
    headers,
    retry_budget::Repeat,
    v1::{self, AttemptEnding},
};
use wardkeep_server::well_formed::{refuse, unbegun};

use super::{Forwarding, callers_fault};
use crate::{
    error::NodeError,
    results::Outcome,
    serving::{
        copies::{Endpoint, Lease},
        headers::are_refusable,
        upstream::Fault,
    },
};

/// How often a call is sent again that a healthy copy has not begun, for example because it renews its connections.
const MAX_REFUSALS: usize = 3;

/// A program keeps the deadline with its own timer, which may run out a little before ours.
const TIMER_SKEW: Duration = Duration::from_millis(50);

/// The faults of one call so far.
#[derive(Default)]
pub(super) struct History {
    /// The numbers of the copies that do not get it again.
    pub(super) tried: Vec<u64>,
    refusals: usize,
    /// The copies that have begun it.
    losses: u32,
    /// What the retry budget has allowed after the first loss.
    pub(super) repeat: Option<Repeat>,
    /// It is a write, and the process that has lost it lives on.
    pub(super) may_still_run: bool,
    last_error: Option<Box<NodeError>>,
    /// Set if the request may have killed a copy.
    suspect: Option<v1::RequestId>,
}

impl History {
    pub(super) fn without(copies: Vec<u64>) -> Self {
        Self { tried: copies, ..Self::default() }
    }

    /// The caller gets this error, unless a copy has caused one.
    pub(super) fn or_else(mut self, error: NodeError) -> Self {
        self.last_error.get_or_insert_with(|| Box::new(error));
        self
    }
}

impl Forwarding {
    /// Breaks if the call is over: with its reply, or without one if it is to [give up](Self::give_up).
    pub(super) fn after_fault(
        &self,
        history: &mut History,
        endpoint: &Endpoint,
        fault: &Fault,
        can_be_sent: bool,
    ) -> ControlFlow<Option<Response<Body>>> {
        if let Some(status) = self.other_cause(fault) {
            return ControlFlow::Break(Some(status.into_http()));
        }
        let has_begun = *fault == Fault::Closed || fault.code().is_some();
        if let Some(attempt) = self.context.attempt() {
            let has_got_it = has_begun || *fault == Fault::Silent;
            attempt.notes.lock().fault(if has_got_it {
                AttemptEnding::Lost
            } else {
                AttemptEnding::NotBegun
            });
        }
        // The node could not ask any other copy either.
        if matches!(fault, Fault::NotAsked(_)) {
            let refusal = || callers_fault(unbegun(refuse(no_answer(endpoint.number, fault).into())));
            return ControlFlow::Break((history.losses == 0).then(refusal));
        }

        self.avoid_copy(history, endpoint, fault, has_begun);
        history.last_error = Some(Box::new(no_answer(endpoint.number, fault)));
        history.losses += u32::from(has_begun);

        if can_be_sent
            && (!has_begun
                || self.may_repeat && !history.may_still_run && self.takes_repeat(history, endpoint))
        {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(None)
        }
    }

    /// Keeps this call from a copy, and others for a moment.
    fn avoid_copy(&self, history: &mut History, endpoint: &Endpoint, fault: &Fault, has_begun: bool) {
        if *fault == Fault::Refused && history.refusals < MAX_REFUSALS {
            history.refusals += 1;
            return;
        }
        let mut lost = None;
        if *fault == Fault::Closed {
            history.suspect = history.suspect.take().or_else(|| self.progress.cut_off());
            lost.clone_from(&history.suspect);
        }
        endpoint.failed(fault, lost);

        // A session tries its own copy again. It moves only if that has died.
        if !(self.is_session() && has_begun) {
            history.tried.push(endpoint.number);
        }
    }

    /// A copy has lost a call that may be repeated. Returns whether this node does that.
    fn takes_repeat(&self, history: &mut History, endpoint: &Endpoint) -> bool {
        let now = self.copies.now();
        // A call that two copies have lost may be what kills them.
        if let Some(repeat) = history.repeat {
            self.retries.lost_again(now, self.path(), repeat);
            return false;
        }
        history.repeat = self.retries.lost(now, self.path(), endpoint.number);
        if history.repeat.is_none() || self.sender_repeats() {
            return false;
        }
        if self.retries.are_only_noted
            && let Some(attempt) = self.context.attempt()
        {
            attempt.notes.lock().would_have.retried = true;
        }
        !self.retries.are_only_noted
    }

    /// The reply to a call that no copy has answered.
    pub(super) fn give_up(&self, history: History) -> Response<Body> {
        let not_ready =
            || NodeError::WardNotRunning { ward: self.context.ward().to_owned(), state: "not ready" };
        let error = history.last_error.map_or_else(not_ready, |error| *error);
        if history.losses == 0 {
            let reply = unbegun(refuse(error.into()));
            return if self.copies.are_stopped.load(Relaxed) { callers_fault(reply) } else { reply };
        }

        let may_repeat = self.may_repeat && !history.may_still_run;
        let mut reply = refuse(if may_repeat { error.into() } else { self.outcome_unknown(error) });
        reply.headers_mut().insert(headers::LOST, history.losses.into());
        if !may_repeat {
            // gRFC A6: clients must not try again on their own.
            reply.headers_mut().insert(headers::RETRY_PUSHBACK, (-1).into());
        }
        // Only the next attempt shows whether the ward has failed its caller. Beyond the retry budget, there is none.
        let is_first = self.context.request().is_some_and(|it| it.attempt == 1);
        if self.sender_repeats() && history.repeat.is_some() && is_first {
            callers_fault(reply)
        } else {
            reply
        }
    }

    /// The error of a reply that has broken off at this copy.
    pub(super) fn broken_off(&self, endpoint: &Endpoint, fault: &Fault) -> Status {
        self.other_cause(fault).unwrap_or_else(|| {
            endpoint.failed(fault, None);
            self.interrupted(no_answer(endpoint.number, fault)).into()
        })
    }

    /// Counts a fault against its copy, unless the copy is not to blame.
    pub(super) fn blame(&self, lease: &mut Lease, fault: &Fault) {
        lease.ended(false);
        if matches!(fault, Fault::NotListening(_)) {
            lease.record(|_| Sample::Unreachable);
        }
        lease.count(|worked| match self.other_cause(fault) {
            Some(status) if status.code() == tonic::Code::DeadlineExceeded => Some(Outcome::Late(worked)),
            // A copy closes its port to finish its last calls. Its checks decide whether that lasts too long.
            None if !matches!(fault, Fault::Refused | Fault::NotListening(_) | Fault::NotAsked(_)) => {
                Some(Outcome::Failed)
            }
            _ => None,
        });
    }

    /// The result of the call, if the program is not to blame for this fault.
    fn other_cause(&self, fault: &Fault) -> Option<Status> {
        let is_late = self.context.remaining().is_some_and(|left| left < TIMER_SKEW);
        self.bad_request.get().map(|status| Status::clone(status)).or_else(|| match fault {
            Fault::Reset(_) if is_late => {
                Some(self.interrupted(NodeError::DeadlineExceeded { method: self.path().to_owned() }).into())
            }
            Fault::Reset(Reason::CANCEL) => Some(Status::cancelled("the program has cancelled the call")),
            // A middleware of the program has refused the request.
            Fault::NotGrpc(status, _) if status.is_client_error() => {
                Some(Status::new(Code::of_http(*status).into(), format!("HTTP status {status}")))
            }
            Fault::Reset(_) | Fault::NotGrpc(..) if are_refusable(&self.head) => {
                Some(Status::new(fault.code()?.into(), "the program has refused the headers of the request"))
            }
            _ => None,
        })
    }

    /// The error of a call that a copy may have worked on.
    fn interrupted(&self, why: NodeError) -> Error {
        if self.may_repeat {
            return why.into();
        }
        self.outcome_unknown(why)
    }

    fn outcome_unknown(&self, why: NodeError) -> Error {
        NodeError::OutcomeUnknown { method: self.path().to_owned(), source: Box::new(why) }.into()
    }
}

fn no_answer(copy: u64, fault: &Fault) -> NodeError {
    match fault.code() {
        Some(code) => NodeError::BadAnswer { copy, what: fault.to_string(), code },
        None => NodeError::NoAnswer { copy, what: fault.to_string() },
    }
}
