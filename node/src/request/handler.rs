//! Runs the handler of a call until it answers, the caller disconnects, the deadline passes or the ward is
//! stopped.

use std::{
    future::poll_fn,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
};

use futures_util::FutureExt as _;
use http::{HeaderMap, Request, Response};
use tonic::body::Body;
use tracing::Instrument as _;
use wardkeep_proto::{Error, context, headers};
use wardkeep_server::{
    panics::{self, Contained},
    well_formed::refuse,
};

use crate::{
    error::NodeError,
    overload::CallPermit,
    request::{Call, CallBody, CallGuard, Inbound, Registration, isolated, turns::Turn},
    stall::{Code, Tracked},
    ward::{CallProgress, EndOnDrop, WardContext},
};

impl Call {
    /// Runs the handler of an admitted call.
    pub(crate) fn handle(
        self: Arc<Self>,
        permit: Option<Arc<CallPermit>>,
        registration: Registration,
        request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        let incarnation = self.incarnation();
        let work = incarnation.heart.work();
        let method = &self.context().method;
        let tracked = incarnation.track(|| Code::Call(method.clone()));
        let progress = CallProgress::new(work, tracked.clone());
        let recogniser = incarnation.home.fatal_requests.recognise(method, incarnation.run());
        let waiting_permit = permit.as_ref().map(Arc::downgrade);
        let mut not_begun = permit.clone();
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
            _registration: registration,
        };
        let inbound = |inner| Inbound {
            inner,
            progress,
            permit: waiting_permit,
            tenant: self.tenant().cloned(),
            is_waiting: false,
            recogniser,
        };
        let mut request = request.map(|body| Body::new(inbound(body)));
        request.extensions_mut().insert(WardContext::of_call(incarnation.clone(), self.parts.clone()));
        if self.live.forwards {
            request.extensions_mut().insert(guard.progress.clone());
        }
        let mut serving = Contained::new(self.live.service.serve(request));
        let (call, mut turn) = (self.clone(), Turn::default());
        let handler = poll_fn(move |cx| {
            turn.poll(&call.incarnation().home.turns, cx, |cx, now| {
                if let Some(permit) = not_begun.take() {
                    permit.begin(now);
                }
                let poll = || Tracked::poll(tracked.as_deref(), cx, |cx| serving.poll_unpin(cx));
                call.live.metered(call.attempt(), call.tenant(), poll)
            })
        });
        // `handle` is not an `async fn`: its future would reserve space for the request until the handler
        // answers.
        self.await_answer(handler, guard)
    }

    async fn await_answer(
        self: Arc<Self>,
        handler: impl Future<Output = Result<Response<Body>, Error>>,
        guard: CallGuard,
    ) -> Response<Body> {
        let incarnation = self.incarnation();
        // All of it runs within the request's context, so that every error records the hops of the request.
        let guarded = context::scope(self.context().clone(), async {
            tokio::select! {
                biased;
                // Checked first: a handler that notices the cancellation may return an error of its own, but
                // the caller must get ours.
                () = self.already_cancelled() => Err(self.error_after_start()),
                answered = handler => {
                    if let Some(permit) = &guard.permit {
                        permit.answered();
                    }
                    // The fence: replies of an aborted incarnation are dropped and counted.
                    if incarnation.is_aborted() {
                        self.live.fence();
                        return Err(self.error_after_start());
                    }
                    answered
                }
                () = self.cancelled_or_expired() => Err(self.error_after_start()),
            }
        });
        let answered = guarded.instrument(self.span.clone()).await;
        // What a stream does from now on is not noted. Otherwise subscriptions would be in progress at every death.
        guard.progress.answered();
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
            Ok(response) => {
                let (mut head, body) = response.into_parts();
                // Most replies have a `content-type` and nothing to check.
                if head.headers.len() > 1 {
                    if head.headers.contains_key(headers::GRPC_STATUS) {
                        let adopt = || incarnation.place().check(&mut head.headers);
                        self.span.in_scope(|| self.within(adopt));
                        self.add_fate_and_load(&mut head.headers);
                    }
                    // A handler may forward headers that it got from another node. This one was about that
                    // other call.
                    if !self.live.forwards {
                        head.headers.remove(headers::REFUSED);
                    }
                }
                incarnation.sign(&mut head.headers);
                let body = CallBody::new(body, guard, self.clone());
                let body = if self.is_tied || self.live.isolated {
                    isolated::relay(body.prefetch(), self.clone())
                } else {
                    Body::new(body)
                };
                Response::from_parts(head, body)
            }
            Err(error) => {
                drop(guard);
                self.fail(error)
            }
        }
    }

    /// Completes if the call is already cancelled. It registers no waker, which would be wasted on the many
    /// handlers that answer at the first poll.
    async fn already_cancelled(&self) {
        poll_fn(|_| if self.is_cancelled() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}
