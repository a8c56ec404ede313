//! One attempt: sends a copy of the request to one member, and judges the reply.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::{HeaderName, HeaderValue, Response};
use tokio::time::{Instant, timeout};
use tonic::{Status, body::Body};
use tower::{Service as _, ServiceExt as _};
use tracing::{Instrument as _, Span, field};
use wardkeep_proto::{
    Error, call_span,
    causes::find,
    context::{self, RequestContext},
    headers::{
        AFFINITY, ALLOWANCE, GRPC_ACCEPT_ENCODING, HEDGE, RECORDED, RETRY, SERVED_BY, TIED, find_header,
    },
    load::Departure,
    trace,
};

use crate::{
    Attempt, AttemptError, AttemptPhase, CallError, Ending,
    balance::{Sample, Subchannel},
    call::{AttemptOutcome, Call, Outcome, Record, Verdict, lost, progress::Progress},
    connection::{AnyChannel, BoxError, FROZEN},
};

/// gRFC A6: the number of earlier attempts.
const PREVIOUS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// An attempt. The call that started it has one clone, and the future that runs it has another.
#[derive(Clone)]
pub(crate) struct RunningAttempt {
    pub(super) call: Arc<Call>,
    pub(super) link: Arc<Subchannel>,
    pub(super) number: u32,
    /// No other attempt of the call was in progress when it started.
    pub(super) is_alone: bool,
    /// See [`HEDGE`].
    room_needed: Option<usize>,
    /// See [`ALLOWANCE`].
    keeps_allowance: bool,
    pub(super) started: Instant,
    pub(super) progress: Arc<Progress>,
}

impl RunningAttempt {
    pub(super) fn new(
        call: Arc<Call>,
        link: Arc<Subchannel>,
        number: u32,
        is_alone: bool,
        room_needed: Option<usize>,
        keeps_allowance: bool,
    ) -> Self {
        let started = Instant::now();
        link.asked(started, number as usize <= call.rules.first);
        Self { call, link, number, is_alone, room_needed, keeps_allowance, started, progress: Arc::default() }
    }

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
        self.room_needed.is_some()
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
            Outcome::Refused { .. } if self.keeps_allowance && outcome.losses() == 1 => {
                Outcome::Cut { is_node: false, is_silent: false }
            }
            other => other,
        }
    }

    /// What becomes of the work if the attempt is cancelled.
    fn departure_of_loser(&self) -> Departure {
        // A node stops the work, or counts it itself.
        if self.link.is_node() { Departure::Ended } else { Departure::Abandoned }
    }

    /// How long this attempt may take.
    fn limit(&self) -> Option<Duration> {
        self.call.shared.settings.attempt_timeout.filter(|_| self.call.method.plan.repeatable())
    }

    /// The span of an attempt. Names follow OpenTelemetry's conventions for RPC and gRFC A72.
    fn span(&self) -> Span {
        let Self { call, link, number, .. } = self;
        // Evaluated only if the span is enabled.
        let path = || {
            let path = call.context.method.trim_start_matches('/');
            path.split_once('/').unwrap_or((path, ""))
        };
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
        let request = || {
            let mut request = call.template.request(progress.clone());
            let headers = request.headers_mut();
            context.write(headers, Instant::now());
            trace::inject(span, headers);
            if context.attempt > 1 {
                headers.insert(PREVIOUS, HeaderValue::from(context.attempt - 1));
                // The caller's own headers may have it, for example in a proxy.
                headers.remove(RETRY);
                headers.extend(self.is_alone.then(|| (RETRY, HeaderValue::from_static("1"))));
            }
            if let Some(workers) = self.room_needed
                && link.is_node()
            {
                headers.insert(HEDGE, workers.into());
            } else if find_header(headers, &HEDGE).is_some() {
                headers.remove(HEDGE);
            }
            if self.keeps_allowance {
                headers.insert(ALLOWANCE, HeaderValue::from_static("1"));
            }
            // A node chooses among its copies by the same value.
            if let Some(name) = &call.shared.settings.affinity
                && link.is_node()
                && let Some(key) = headers.get(name).cloned()
            {
                headers.entry(AFFINITY).or_insert(key);
            }
            if call.is_recorded && link.is_node() {
                headers.insert(RECORDED, HeaderValue::from_static("1"));
            }
            if call.rules.tied.is_some() {
                headers.insert(TIED, HeaderValue::from_static("1"));
            }
            if call.rules.equal > 1 {
                // Compressed answers may differ although their content is equal.
                headers.insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("identity"));
            }
            request
        };
        // In a block, so that the future does not keep space for the reply twice.
        let reply = {
            let reply = match self.send(request).await {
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
            reply
        };
        self.judge(in_flight, reply).await.unwrap_or_else(|failed| failed)
    }

    /// Sends the request and waits for the reply's headers.
    async fn send(
        &self,
        request: impl FnOnce() -> http::Request<Body>,
    ) -> Result<Response<Body>, AttemptOutcome> {
        let link = &self.link;
        let sent = match (&link.translator, &link.custom) {
            (Some(translator), _) => {
                let template = &self.call.template;
                let on_resend = || _ = self.progress.resent_at.set(Instant::now());
                translator.send(&template.parts, template.body(self.progress.clone()), &on_resend).await
            }
            (None, Some(channel)) => Box::pin(self.send_over(channel.clone(), request)).await?,
            (None, None) => {
                let stream = link.stream().await.map_err(|error| lost(&link.peer, &error))?;
                _ = self.progress.sent.set(stream.count());
                match stream.send(request()) {
                    Ok(reply) => tokio::select! {
                        biased;
                        reply = reply => reply,
                        Some(()) = self.until_stream_is_frozen() => Err(FROZEN.into()),
                    },
                    Err(error) => Err(error),
                }
            }
        };
        sent.map_err(|error| {
            // The member is not to blame, and has not got a whole request.
            if let Some(status) = self.call.template.payload.failure() {
                let error =
                    CallError::RequestUnreadable { method: self.call.method.path.to_string(), status };
                return AttemptOutcome::Failed(error.into(), Outcome::Unfit);
            }
            // A lower layer may return a status. Then that is the member's answer.
            if let Some(status) = find::<Status>(&*error) {
                let reply = status.clone().into_http();
                return AttemptOutcome::Refused(Error::from_status(status), reply, None);
            }
            lost(&link.peer, &*error)
        })
    }

    /// How long a stream without a message waits for a frozen member. It may be in the queue of a server with one thread, so one that
    /// cannot move on to another member has as long as nginx gives it.
    pub(super) fn patience_at_start(&self) -> Duration {
        let can_move_on = self.call.method.plan.repeatable() && (self.number as usize) < self.call.members;
        if can_move_on { Duration::ZERO } else { Duration::from_secs(60) }
    }

    /// Completes if the member freezes while the call is known to be a stream. A unary call waits for its
    /// deadline: a server with one thread looks frozen while it computes the answer.
    async fn until_stream_is_frozen(&self) -> Option<()> {
        let is_stream = || self.call.method.streams_replies || self.progress.phase() < AttemptPhase::Headers;
        is_stream().then(|| self.link.until_frozen(self.patience_at_start()))??.await;
        is_stream().then_some(())
    }

    /// Sends the request over a channel of the user.
    async fn send_over(
        &self,
        mut channel: AnyChannel,
        request: impl FnOnce() -> http::Request<Body>,
    ) -> Result<Result<Response<Body>, BoxError>, AttemptOutcome> {
        let link = &self.link;
        let request = || {
            let mut request = request();
            // The user's layers may read them.
            request.extensions_mut().clone_from(&self.call.template.parts.extensions);
            request
        };
        // Built when it can be sent, so that its `grpc-timeout` is right.
        let mut sending = pin!(async { channel.ready().await?.call(request()).await });
        // A call that cannot move on to another member waits until its own deadline.
        if !self.call.method.plan.repeatable() {
            return Ok(sending.await);
        }
        let limit = link.send_timeout();
        loop {
            let signs_of_life = link.signs_of_life.load(Relaxed);
            match timeout(limit, &mut sending).await {
                Ok(sent) => return Ok(sent),
                Err(_) if self.progress.phase() > AttemptPhase::Connect => return Ok(sending.await),
                // The member answers other calls, so this one is only waiting for a free stream.
                Err(_) if link.signs_of_life.load(Relaxed) > signs_of_life => {}
                Err(_) => {
                    link.record(Instant::now(), self.call.method.key, Sample::Unreachable);
                    return Err(AttemptError::NotSent { uri: link.peer.uri.clone(), limit }.into());
                }
            }
        }
    }
}
