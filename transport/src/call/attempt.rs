//! One attempt: sends a copy of the request to one member, and judges the reply.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::{Instrument as _, Span, field};
use wardkeep_balance::{
    AttemptPhase,
    endpoint::Sample,
    load::Departure,
    race::{Outcome, Record},
};
use wardkeep_proto::{
    Error,
    attempt::AttemptOptions,
    call_span,
    causes::find,
    context::{self, RequestContext},
    headers::{HEDGE, SERVED_BY, find_header},
    protocol::http::message::HttpReply,
    trace,
};

use crate::{
    Attempt, AttemptError, CallError, Ending,
    call::{AttemptOutcome, Call, Verdict, lost, progress::Progress},
    connection::BoxError,
    members::{Endpoint, service_and_name},
};

/// An attempt. The call that started it has one clone, and the future that runs it has another.
#[derive(Clone)]
pub(crate) struct RunningAttempt {
    pub(super) call: Arc<Call>,
    pub(super) link: Arc<Endpoint>,
    pub(super) number: u32,
    /// No other attempt of the call was in progress when it started.
    pub(super) is_alone: bool,
    pub(super) options: AttemptOptions,
    pub(super) started: Instant,
    pub(super) progress: Arc<Progress>,
}

impl RunningAttempt {
    /// Sends the request and judges the reply. Dropping the future resets the stream.
    pub(super) async fn run(self) -> AttemptOutcome {
        let span = self.span();
        let limit = self.limit();
        let context = match (self.number, limit) {
            (1, None) => self.call.context.clone(),
            (number, limit) => {
                let mut context = RequestContext::clone(&self.call.context);
                context.attempt = number;
                if let Some(limit) = limit {
                    context.deadline = context.deadline.min(self.started + limit);
                }
                Arc::new(context)
            }
        };
        // Pinned here because every wrapper that owned the future would add its whole size again.
        let running = pin!(self.exchange(&context, &span).instrument(span.clone()));
        let running = pin!(async {
            tokio::select! {
                biased;
                outcome = running => outcome,
                never = self.link.look_for_worker(), if self.call.rules.is_adaptive => match never {},
            }
        });
        let limited = pin!(async {
            match limit {
                None => running.await,
                Some(limit) => Box::pin(timeout(limit, running)).await.unwrap_or_else(|_| {
                    AttemptError::TookTooLong { uri: self.link.peer.uri.clone(), limit }.into()
                }),
            }
        });
        // Errors that are made inside belong to this request.
        let outcome = context::scope(context.clone(), limited).await;
        if let Some(error) = outcome.error() {
            let (node, number) = (&self.link.peer.name, self.number);
            span.in_scope(|| tracing::debug!(error.id = error.id(), node, number, "{error}"));
        }
        if !span.is_disabled() {
            let code = outcome.code();
            span.record("code", field::debug(code));
            span.record("rpc.grpc.status_code", code as i32);
        }
        outcome
    }

    pub(super) fn has_found_no_room(&self, outcome: &AttemptOutcome) -> bool {
        self.options.room_needed.is_some()
            && matches!(outcome, AttemptOutcome::Refused(_, reply, _) if reply.headers().contains_key(HEDGE))
    }

    /// The outcome as the race sees it. Equal answers have the same number.
    pub(super) fn for_race(&self, outcome: &AttemptOutcome, answer: u32) -> Outcome {
        match outcome.for_race(answer) {
            Outcome::Cut { .. } => Outcome::Cut {
                is_node: self.link.is_node(),
                is_silent: self.progress.sent.get().is_some_and(|sent| sent.has_met_silence()),
            },
            // The member is well, and has left the repeat to us.
            Outcome::Refused { .. } if self.options.keeps_allowance && outcome.losses() == 1 => {
                Outcome::Cut { is_node: false, is_silent: false }
            }
            other => other,
        }
    }

    /// The outcome of an attempt that has failed before the head of its reply.
    pub(super) fn without_reply(&self, error: &BoxError) -> AttemptOutcome {
        // The member is not to blame, and has not got a whole request.
        if let Some(status) = self.call.template.payload.failure() {
            let error = CallError::RequestUnreadable { method: self.call.method.path.to_string(), status };
            return AttemptOutcome::Failed(error.into(), Outcome::Unfit);
        }
        // A lower layer may return a status. Then that is the member's answer.
        if let Some(status) = find::<Status>(&**error) {
            let reply = status.clone().into_http();
            return AttemptOutcome::Refused(Error::from_status(status), reply, None);
        }
        lost(&self.link.peer, &**error)
    }

    /// The outcome of an attempt that a channel of the user has not taken within this time.
    pub(super) fn not_sent(&self, limit: Duration) -> AttemptOutcome {
        self.link.record(Instant::now(), self.call.method.key, Sample::Unreachable);
        AttemptError::NotSent { uri: self.link.peer.uri.clone(), limit }.into()
    }

    /// What becomes of the work if the attempt is cancelled.
    fn departure_of_loser(&self) -> Departure {
        // A node stops the work, or counts it itself.
        if self.link.is_node() { Departure::Ended } else { Departure::Abandoned }
    }

    /// How long this attempt may take.
    fn limit(&self) -> Option<Duration> {
        if self.call.method.plan.may_overlap() { self.call.shared.settings.attempt_timeout } else { None }
    }

    /// The span of an attempt. Names follow OpenTelemetry's conventions for RPC and gRFC A72.
    fn span(&self) -> Span {
        let Self { call, link, number, .. } = self;
        // Evaluated only if the span is enabled.
        let path = || service_and_name(&call.context.method);
        let address = || {
            let address = link.peer.uri.split("//").last().unwrap_or_default();
            address.rsplit_once(':').unwrap_or((address, ""))
        };
        call_span!(
            trace::is_traced(),
            "attempt",
            otel.kind = "client",
            rpc.system = "grpc",
            rpc.service = path().0,
            rpc.method = path().1,
            server.address = address().0,
            server.port = address().1,
            node = link.peer.name,
            number,
            "previous-rpc-attempts" = number.saturating_sub(1),
            code = field::Empty,
            rpc.grpc.status_code = field::Empty,
        )
    }

    /// Describes the attempt, for the caller and the observer.
    pub(super) fn describe(&self, ending: Ending, took: Duration) -> Attempt {
        Attempt {
            number: self.number,
            node: self.link.peer.name.clone(),
            started_after: self.started.saturating_duration_since(self.call.started),
            took,
            phase: self.progress.phase(),
            ending,
            found_no_room: false,
            late_cost: self.progress.cost.clone(),
        }
    }

    /// Records how the attempt has ended.
    pub(super) fn record_end(&self, outcome: &AttemptOutcome, now: Instant) {
        let (rules, limit) = (&self.call.rules, self.call.shared.settings.attempt_timeout);
        self.record(now, |took| Record::ended(rules, self.number, took, self.for_race(outcome, 0), limit));
    }

    /// Records that the attempt is cancelled.
    pub(super) fn record_cancelled(&self, verdict: Verdict) {
        let Verdict { won_in, expired } = verdict;
        let expired = expired.then_some(self.call.allowed);
        self.record(Instant::now(), |took| {
            Some(Record::cancelled(&self.call.rules, self.number, took, won_in, expired))
        });
    }

    fn record(&self, now: Instant, record: impl FnOnce(Duration) -> Option<Record>) {
        let took = now.saturating_duration_since(self.started);
        if let Some(Record { sample, is_timed }) = record(took) {
            let session = self.call.rules.session;
            let sample = if session.is_some() { sample.of_session() } else { sample };
            if session.is_none() || self.link.health.lock().is_evidence(sample, session) {
                self.link.record(now, self.call.method.key, sample);
            }
            if is_timed {
                self.call.method.timings.lock().record(now, took);
            }
        }
    }

    async fn exchange(&self, context: &RequestContext, span: &Span) -> AttemptOutcome {
        let Self { call, link, progress, .. } = self;
        let delay = if self.is_alone { Duration::ZERO } else { self.started - call.started };
        let mut in_flight =
            link.enter(self.started, delay, self.departure_of_loser(), call.rules.session.is_some());
        // In a block, so that the future does not keep space for the reply twice.
        let judging = {
            let reply = match self.send(context, span).await {
                Ok(reply) => reply,
                Err(outcome) => {
                    in_flight.departure = Departure::Ended;
                    return outcome;
                }
            };

            progress.reached(AttemptPhase::Body);
            let ours = link.peer.trusted && find_header(reply.headers(), &SERVED_BY).is_some();
            link.answered(ours);
            if let Some(sent) = progress.sent.get() {
                sent.answered(ours);
            }
            if let Some(status) = HttpReply::status_of(&reply) {
                return self.judge_http(in_flight, status, reply);
            }
            Box::pin(self.judge(in_flight, reply))
        };
        judging.await.unwrap_or_else(|failed| failed)
    }
}
