//! Passes an HTTP request on to a copy.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    task::{Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full, StreamBody};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    affinity::Affinity,
    headers::{ALLOWANCE, COPY, GRPC_STATUS, SHADOW, find_header},
    protocol::http::{
        assets,
        envelope::Part,
        is_excepted, status_in,
        visit::{Visit, is_navigation},
    },
};
use wardkeep_server::{
    upstream::{Failure, Request as HttpRequest, Subscription},
    well_formed::{refuse, unbegun},
};

use super::{Call, CallersFault, Forward, OneCopy, Payload, count_end, no_answer};
use crate::{
    error::NodeError,
    serving::{
        copies::{Copies, Lease},
        headers::prepare,
        pages::{LONG_POLL, is_personal},
        upstream::Fault,
    },
    ward::WardContext,
};

impl Forward {
    pub(super) fn serve_envelope(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (mut head, body) = request.into_parts();
        let (copies, retries, rules) =
            (self.copies.clone(), self.retries.clone(), self.record.rules.load_full());
        let mut extensions = std::mem::take(&mut head.extensions);
        let parts: Option<(WardContext, _)> = extensions.remove().zip(extensions.remove());
        let excluded = extensions.remove().map(|OneCopy(turn)| copies.all_but(turn)).unwrap_or_default();
        let affinity = Affinity::read(&head.headers);
        let sender_repeats = find_header(&head.headers, &ALLOWANCE).is_some();
        if let Some((context, _)) = &parts {
            prepare(&mut head.headers, context);
        }
        Box::pin(async move {
            let mut request = match HttpRequest::read(&head.headers, body).await {
                Ok(request) => Box::new(request),
                Err(status) => {
                    let mut reply = status.into_http();
                    reply.extensions_mut().insert(CallersFault);
                    return reply;
                }
            };
            request.envelope = Some(head.uri.clone());
            // The request path adds both. Without them, it is a shadowed request to a candidate.
            let Some((context, progress)) = parts else {
                return Box::pin(ask_newest(&copies, &mut request)).await;
            };
            // The proxy may not have heard of this pattern yet.
            if request.is_safe && is_excepted(&rules.once, request.path()) {
                request.is_safe = false;
                if context.request().is_some_and(|it| it.attempt > 1) {
                    let ward = context.ward().to_owned();
                    let state = "to get this request only once";
                    return unbegun(refuse(NodeError::WardNotRunning { ward, state }.into()));
                }
            }
            let call = Arc::new(Call {
                method: None,
                may_repeat: request.is_safe,
                sender_repeats,
                streams: request.is_upgrade(),
                affinity,
                head,
                context,
                progress,
                bad_request: OnceLock::new(),
                is_open: false.into(),
            });
            let safe = request.is_safe.then(|| request.first().clone());
            let begun = copies.now();
            let mut reply = call.clone().run(&copies, &retries, Payload::Http(request), excluded).await;
            let Some(first) = safe else { return reply };

            let is_missing = status_in(reply.headers()) == Some(StatusCode::NOT_FOUND);
            if is_missing && assets::is_hashed(first.path()) && !call.is_shadowed() {
                return Box::pin(copies.find_asset(&call.head.headers, &first, reply)).await;
            }
            call.remember(&copies, first, &mut reply, begun);
            reply
        })
    }
}

/// Sends a request to the newest copy, and counts nothing.
async fn ask_newest(copies: &Copies, request: &mut HttpRequest) -> Response<Body> {
    let ask = async { copies.newest()?.upstream.http.as_ref()?.send(request, &|| ()).await.ok() };
    ask.await.unwrap_or_else(|| Status::unavailable("no copy answers").into_http())
}

/// Reads an envelope that is whole, and so has one frame, and leaves it as it was.
fn peek(envelope: &mut Body) -> Option<Part> {
    let bytes = envelope.frame().now_or_never()??.ok()?.into_data().ok()?;
    *envelope = Body::new(Full::new(bytes.clone()));
    Part::first_of(&bytes)
}

impl Call {
    fn is_shadowed(&self) -> bool {
        find_header(&self.head.headers, &SHADOW).is_some()
    }

    /// Notes a safe request for the next deploy.
    fn remember(&self, copies: &Copies, first: Part, reply: &mut Response<Body>, begun: Duration) {
        if !status_in(reply.headers()).is_some_and(|it| it.is_success() || it == StatusCode::NOT_MODIFIED) {
            return;
        }
        if assets::is_hashed(first.path()) {
            copies.pages.lock().served_asset(first.path());
            return;
        }
        if self.is_shadowed() {
            return;
        }

        let now = copies.now();
        let is_whole = reply.body().size_hint().exact().is_some();
        if now - begun >= LONG_POLL && !Visit::of(first.clone()).is_some_and(|it| is_navigation(&it.headers))
        {
            copies.pages.lock().has_waited(first.path(), now);
        } else if is_whole
            && copies.pages.lock().takes_look(now)
            && let Some(visit) = Visit::of(first)
        {
            if copies.has_long_polls(visit.path())
                && let Some(whole) = peek(reply.body_mut())
            {
                copies.pages.lock().answered_at_once(visit.path(), &whole.data);
            }
            let is_personal = is_personal(&visit, self.affinity, &self.head.headers);
            copies.pages.lock().succeeded(&visit, is_personal, now);
        }
    }

    /// Sends the request to one copy.
    pub(super) async fn attempt_http(
        self: &Arc<Self>,
        mut lease: Lease,
        request: &mut HttpRequest,
    ) -> Result<Response<Body>, Fault> {
        let Some(upstream) = &lease.worker.upstream.http else {
            return Err(Fault::NotReady("speaks gRPC".to_owned()));
        };
        let on_resend = || {
            if let Some(attempt) = self.context.attempt() {
                attempt.notes.lock().resent();
            }
        };
        let mut reply = match upstream.send(request, &on_resend).await {
            Ok(reply) => reply,
            Err(failure) => {
                if let Failure::BadRequest(status) = &failure {
                    self.bad_request.get_or_init(|| status.clone());
                }
                let fault = failure.into();
                self.blame(&mut lease, &fault);
                return Err(fault);
            }
        };
        lease.answered();
        reply.headers_mut().insert(COPY, lease.worker.id_header());
        if find_header(reply.headers(), &GRPC_STATUS).is_some() {
            count_end(&mut lease, reply.headers());
        }
        // All of it has arrived.
        if reply.body().size_hint().exact().is_some() {
            return Ok(reply);
        }
        let is_subscription = reply.extensions().get::<Subscription>().is_some();
        if is_subscription {
            lease.becomes_subscription();
        }
        Ok(reply.map(|body| streamed(body, lease, is_subscription, self.clone())))
    }
}

/// The envelope of a reply that its copy is still sending.
fn streamed(mut body: Body, mut lease: Lease, is_subscription: bool, call: Arc<Call>) -> Body {
    let frames = stream::poll_fn(move |cx| {
        if is_subscription {
            call.progress.work.pause();
        }
        let frame = ready!(Pin::new(&mut body).poll_frame(cx));
        Poll::Ready(match frame {
            Some(Ok(frame)) => {
                frame.trailers_ref().into_iter().for_each(|trailers| count_end(&mut lease, trailers));
                Some(Ok(frame))
            }
            // Programs often end these by closing their connection. The caller sees that the last part is missing.
            Some(Err(_)) if is_subscription => None,
            Some(Err(_)) if call.progress.caller_gone.load(Relaxed) => {
                Some(Err(Status::cancelled("the request body was cut short")))
            }
            Some(Err(_)) => {
                call.blame(&mut lease, &Fault::Closed);
                lease.worker.failed(&Fault::Closed, None);
                Some(Err(call.interrupted(no_answer(lease.worker.number, &Fault::Closed)).into()))
            }
            None => None,
        })
    });
    Body::new(StreamBody::new(frames))
}
