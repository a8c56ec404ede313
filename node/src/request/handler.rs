//! Runs the handler of a call until it answers, the caller disconnects, the deadline passes or the ward is
//! stopped.

mod run_on;

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use futures_util::{
    FutureExt as _,
    future::{self, BoxFuture},
};
use http::{HeaderMap, Request, Response};
use http_body::Body as _;
use tokio::time::Instant;
use tonic::body::Body;
use wardkeep_proto::{
    Error, headers,
    protocol::http::message::{HttpReply, HttpRequest},
};
use wardkeep_server::{
    panics::{self, Contained},
    well_formed::refuse,
};

use crate::{
    error::NodeError,
    overload::{CallPermit, turns::Turn},
    request::{Call, CallBody, CallGuard, Content, Inbound, Interruption, Registration, isolated},
    results::Outcome,
    serving::{CallersFault, callers_fault},
    stall::{Code, Tracked},
    ward::{CallProgress, EndOnDrop, WardContext},
};

impl Call {
    /// Runs the handler of an admitted call.
    pub(crate) fn handle(
        self: Arc<Self>,
        permit: Option<Arc<CallPermit>>,
        registration: Registration,
        mut request: Request<Body>,
    ) -> Handler {
        let incarnation = self.incarnation();
        let work = incarnation.heart.work();
        let method = &self.context().method;
        let tracked = incarnation.track(|| Code::Call(method.clone()));
        let progress = CallProgress::new(work, tracked);
        let recogniser = incarnation.home.fatal_requests.recognise(method, incarnation.run());
        let waiting_permit = permit.as_ref().map(Arc::downgrade);
        if let Some(permit) = &waiting_permit {
            let _ = self.parts.permit.set(permit.clone());
        }
        if let Some(tenant) = self.tenant() {
            let _ = self.parts.tenant.set(tenant.clone());
        }
        let guard = CallGuard {
            _end: EndOnDrop(self.parts.clone()),
            progress: progress.clone(),
            permit,
            registration,
        };
        let mut inbound = Inbound {
            inner: std::mem::take(request.body_mut()),
            progress,
            permit: waiting_permit,
            tenant: self.tenant().cloned(),
            is_waiting: false,
            recogniser,
        };
        let blocked = HttpRequest::of(&request).and_then(|head| inbound.begin_with(head).err());
        *request.body_mut() = Body::new(inbound);

        request.extensions_mut().insert(WardContext::of_call(incarnation.clone(), self.parts.clone()));
        if self.live.forwards() {
            request.extensions_mut().insert(guard.progress.clone());
        } else if let Some(attempt) = self.attempt() {
            *attempt.losers.lock() = Some(incarnation.calls().losers.clone());
        }
        let serving = Some(Contained::new(match (blocked, self.live.record.interceptor()) {
            (Some(status), _) => Box::pin(future::ready(callers_fault(status.into_http()))),
            (None, Some(interceptor)) => interceptor.serve(&self.live, request),
            (None, None) => self.live.service.serve(request),
        }));
        let turn = (!self.live.forwards()).then(Turn::default);
        Handler { call: self, serving, guard: Some(guard), turn, interruption: Interruption::default() }
    }

    /// Makes the response from what the handler has returned.
    fn respond(
        self: &Arc<Self>,
        answered: Result<Response<Body>, Error>,
        guard: CallGuard,
    ) -> Response<Body> {
        let incarnation = self.incarnation();
        // What a stream does from now on is not noted. Otherwise subscriptions would be in progress at every death.
        guard.progress.answered(answered.as_ref().ok(), self.live.forwards());
        if let Some(attempt) = self.attempt() {
            let is_error = |head: &HeaderMap| head.len() > 1 && head.contains_key(headers::GRPC_STATUS);
            attempt.answered(answered.as_ref().is_ok_and(|response| !is_error(response.headers())));
        }
        match answered {
            // The caller disconnected before it had sent the whole request. Nobody reads this response, and
            // an error in it is not the ward's fault, so it is dropped without a log line.
            Ok(response) if guard.progress.caller_gone.load(Relaxed) => {
                panics::discard(response);
                let mut response = refuse(NodeError::Cancelled.into());
                incarnation.sign(response.headers_mut());
                response
            }
            Ok(mut response) => {
                self.check_head(&mut response);
                if HttpReply::of(&response).is_some() {
                    self.respond_with_http(response, guard)
                } else {
                    self.respond_with_grpc(response, guard)
                }
            }
            Err(error) => {
                // Its record is closed with the guard.
                self.note_error(&error);
                drop(guard);
                self.fail(error)
            }
        }
    }

    /// If the head of a response ends the call, makes that well-formed, and counts the call.
    fn check_head(&self, response: &mut Response<Body>) {
        // Most replies have a `content-type` at most, and nothing to check.
        if response.headers().len() <= 1 {
            return;
        }
        if response.headers().contains_key(headers::GRPC_STATUS) {
            if response.extensions_mut().remove::<CallersFault>().is_some() {
                self.timing.discard();
            }
            self.scope().run(|| self.check_end(response.headers_mut()));
            self.add_fate_and_load(response.headers_mut());
        }
        // A handler may forward headers that it got from another node. These were about that other call.
        if !self.live.forwards() {
            response.headers_mut().remove(headers::REFUSED);
            response.headers_mut().remove(headers::LOST);
        }
    }

    fn respond_with_grpc(self: &Arc<Self>, mut response: Response<Body>, guard: CallGuard) -> Response<Body> {
        self.note_reply(None);
        self.sign(response.headers_mut());
        response.map(|body| {
            let body = CallBody::new(body, Content::Messages, guard, self.clone());
            if self.is_tied() || self.live.isolated {
                isolated::relay(body.prefetch(), self.clone())
            } else {
                Body::new(body)
            }
        })
    }

    fn respond_with_http(self: &Arc<Self>, mut response: Response<Body>, guard: CallGuard) -> Response<Body> {
        // A failure has been counted already.
        self.count(Some(Outcome::Answered), None);
        let mut content = Content::Http;
        if let Some(head) = response.extensions_mut().get_mut::<HttpReply>() {
            self.note_reply(Some(head.status));
            head.report = self.is_local.then(|| self.report());
            if head.is_subscription {
                content = Content::Subscription;
            }
        }
        if !self.is_local {
            self.sign(response.headers_mut());
            self.add_fate_and_load(response.headers_mut());
        }

        let Some(length) = response.body().size_hint().exact() else {
            return response.map(|body| Body::new(CallBody::new(body, content, guard, self.clone())));
        };
        if let Some(tenant) = self.tenant() {
            tenant.passed(length as usize);
        }
        response
    }
}

/// The handler of a call, until it has answered.
//
// Not an `async` block: that would be much larger, and each call would copy it several times.
pub(crate) struct Handler {
    call: Arc<Call>,
    /// The ward's code. `None` once it has ended.
    serving: Option<Contained<BoxFuture<'static, Response<Body>>>>,
    /// `None` once the response has it.
    guard: Option<CallGuard>,
    /// `None` for a program's call. The node computes nothing for that, so a poll is long only if its thread was interrupted.
    turn: Option<Turn>,
    interruption: Interruption,
}

impl Handler {
    /// Polls the ward's code when it is its turn. `None` if the call has to end without its answer.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Response<Body>, Error>>> {
        let Self { call, serving: Some(serving), guard: Some(guard), turn, interruption } = self else {
            return Poll::Pending;
        };
        // Checked first: a handler that notices the cancellation may return an error of its own, but the caller must get
        // ours.
        if call.is_cancelled() {
            return Poll::Ready(None);
        }
        let (turns, permit) = (&call.incarnation().home.turns, guard.permit.as_ref());
        if turn.as_mut().is_none_or(|turn| turn.poll_begin(turns, cx).is_ready()) {
            let begun = Instant::now();
            let polled = Tracked::poll(guard.progress.tracked.as_deref(), cx, |cx| serving.poll_unpin(cx));
            let took = begun.elapsed();
            call.worked(took);
            call.timing.polled(begun, took, polled.is_ready());
            if let Some(turn) = turn {
                turn.end(turns, took);
            }
            if let Poll::Ready(answered) = polled {
                permit.inspect(|permit| permit.answered());
                // The fence: replies of an aborted incarnation are dropped and counted.
                if call.incarnation().is_aborted() {
                    call.live.fence();
                    return Poll::Ready(None);
                }
                return Poll::Ready(Some(answered));
            }
        }
        interruption.poll(call, cx).map(|()| None)
    }
}

impl Future for Handler {
    type Output = Response<Body>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response<Body>> {
        let answered = ready!(self.call.scope().run(|| {
            let answered = ready!(self.poll_answer(cx));
            if answered.is_none() && self.run_on() {
                return Poll::Ready(Err(NodeError::Cancelled.into()));
            }
            self.serving = None;
            Poll::Ready(answered.unwrap_or_else(|| Err(self.call.error_after_start())))
        }));
        Poll::Ready(match self.guard.take() {
            Some(guard) => self.call.respond(answered, guard),
            None => answered.unwrap_or_else(refuse),
        })
    }
}

impl Drop for Handler {
    /// The ward's code may make errors or panic while it is dropped.
    fn drop(&mut self) {
        if self.serving.is_some() && !self.run_on() {
            self.call.scope().run(|| self.serving = None);
        }
    }
}
