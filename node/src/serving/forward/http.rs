//! Passes an HTTP request on to a copy.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Poll, ready},
    time::Duration,
};

use futures_util::{
    future::{self, BoxFuture},
    stream,
};
use http::{Request, Response, StatusCode, request::Parts};
use http_body::Body as _;
use http_body_util::StreamBody;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    headers::{SHADOW, find_header},
    protocol::http::{
        assets, is_excepted,
        message::{HttpReply, HttpRequest, whole_content},
        visit::{is_cacheable, is_navigation},
    },
};
use wardkeep_server::well_formed::{refuse, unbegun};
use wardkeep_transport::upstream::{self, Failure};

use super::{Forward, Forwarding, Payload};
use crate::{
    error::NodeError,
    serving::{
        copies::{Copies, Lease},
        headers::name_caller,
        pages::{Harmless, LONG_POLL, Sender, is_personal},
        upstream::Fault,
    },
};

impl Forward {
    pub(super) fn serve_http(
        &self,
        message: Arc<HttpRequest>,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        let (head, rest) = request.into_parts();
        // The proxy may not have heard of this pattern yet.
        let is_excepted = message.is_safe && is_excepted(&self.record.rules.load().once, message.path());
        let mut call = match self.begin(head, message.is_safe && !is_excepted, message.is_upgrade()) {
            Ok(call) => call,
            Err(head) => return Box::pin(ask_newest(self.copies.clone(), message, head, rest)),
        };
        if is_excepted && call.context.request().is_some_and(|it| it.attempt > 1) {
            let ward = call.context.ward().to_owned();
            let refusal = NodeError::WardNotRunning { ward, state: "to get this request only once" };
            return Box::pin(future::lazy(|_| unbegun(refuse(refusal.into()))));
        }
        name_caller(&mut call.head.headers, &call.context);
        let is_declared_safe = self.record.rules.load().is_safe_path(message.path());

        let call = Arc::new(call);
        Box::pin(async move {
            let mut request = upstream::Request::new(&message, &call.head, rest);
            request.is_safe = call.may_repeat;
            let begun = call.copies.now();
            let mut reply = call.run(&mut request).await;
            if !call.may_repeat {
                return reply;
            }

            match HttpReply::status_of(&reply) {
                Some(StatusCode::NOT_FOUND) if assets::is_hashed(message.path()) && !call.is_shadowed() => {
                    return Box::pin(call.copies.find_asset(&message, &call.head, reply)).await;
                }
                Some(status) if status.is_success() || status == StatusCode::NOT_MODIFIED => {
                    call.remember(&message, is_declared_safe, &mut reply, begun);
                }
                _ => {}
            }
            reply
        })
    }
}

/// Sends a request to the newest copy, and counts nothing.
async fn ask_newest(
    copies: Arc<Copies>,
    message: Arc<HttpRequest>,
    head: Box<Parts>,
    rest: Body,
) -> Response<Body> {
    let mut request = upstream::Request::new(&message, &head, rest);
    let ask = async { copies.newest()?.upstream.http.as_ref()?.send(&mut request, &|| ()).await.ok() };
    ask.await.unwrap_or_else(|| Status::unavailable("no copy answers").into_http())
}

impl Copies {
    /// The status with which the newest copy answers a request of the node's own. `None` if it does not.
    pub(crate) async fn status_of(self: Arc<Self>, page: HttpRequest) -> Option<StatusCode> {
        let (head, ()) = Request::builder().header(SHADOW, "1").body(()).ok()?.into_parts();
        HttpReply::status_of(&ask_newest(self, Arc::new(page), Box::new(head), Body::empty()).await)
    }
}

impl Forwarding {
    fn is_shadowed(&self) -> bool {
        find_header(&self.head.headers, &SHADOW).is_some()
    }

    /// Notes a safe request that has succeeded, for the next deploy.
    fn remember(
        &self,
        request: &HttpRequest,
        is_declared_safe: bool,
        reply: &mut Response<Body>,
        begun: Duration,
    ) {
        let path = request.path();
        if assets::is_hashed(path) {
            self.copies.pages.lock().served_asset(path);
            return;
        }
        if self.is_shadowed() {
            return;
        }

        let now = self.copies.now();
        let mut pages = self.copies.pages.lock();
        if now - begun >= LONG_POLL && !is_navigation(&request.headers) {
            pages.has_waited(path, now);
        } else if HttpReply::of(reply).is_some_and(|it| it.has_arrived) && pages.takes_look(request, now) {
            if pages.is_long_poll(path, now)
                && let Some(content) = whole_content(reply.body_mut())
            {
                pages.answered_at_once(path, &content);
            }
            let is_personal = is_personal(request, self.affinity, &self.head.headers);
            let harmless = if is_declared_safe {
                Harmless::Declared
            } else if HttpReply::of(reply).is_some_and(|it| is_cacheable(&it.headers)) {
                Harmless::Cacheable
            } else {
                Harmless::Unknown
            };
            pages.succeeded(request, if is_personal { Sender::User } else { Sender::Anybody }, harmless, now);
        }
    }
}

impl Payload for upstream::Request<'_> {
    fn can_be_sent(&self) -> bool {
        upstream::Request::can_be_sent(self)
    }

    fn can_move(&self) -> bool {
        self.is_safe
    }

    async fn send(&mut self, call: &Arc<Forwarding>, mut lease: Lease) -> Result<Response<Body>, Fault> {
        let Some(upstream) = &lease.copy.endpoint.upstream.http else {
            return Err(Fault::NotReady("speaks gRPC".to_owned()));
        };
        let on_resend = || {
            if let Some(attempt) = call.context.attempt() {
                attempt.notes.lock().resent();
            }
        };
        let mut reply = match upstream.send(self, &on_resend).await {
            Ok(reply) => reply,
            Err(failure) => {
                if let Failure::BadRequest(status) = &failure {
                    call.bad_request.get_or_init(|| Box::new(status.clone()));
                }
                let fault = failure.into();
                call.blame(&mut lease, &fault);
                return Err(fault);
            }
        };

        let mut is_subscription = false;
        if let Some(head) = reply.extensions_mut().get_mut::<HttpReply>() {
            head.copy = Some(lease.copy.endpoint.id());
            is_subscription = head.is_subscription;
        }
        lease.ended_with(reply.headers());
        // All of it has arrived.
        if reply.body().size_hint().exact().is_some() {
            return Ok(reply);
        }
        if is_subscription {
            lease.becomes_subscription();
        }
        Ok(reply.map(|body| streamed(body, lease, is_subscription, call.clone())))
    }
}

/// The body of a reply that its copy is still sending.
fn streamed(mut body: Body, mut lease: Lease, is_subscription: bool, call: Arc<Forwarding>) -> Body {
    let frames = stream::poll_fn(move |cx| {
        if is_subscription {
            call.progress.work.pause();
        }
        Poll::Ready(match ready!(Pin::new(&mut body).poll_frame(cx)) {
            Some(Err(_)) if !is_subscription && call.progress.caller_gone.load(Relaxed) => {
                Some(Err(Status::cancelled("the request body was cut short")))
            }
            Some(Err(_)) if !is_subscription => {
                call.blame(&mut lease, &Fault::Closed);
                Some(Err(call.broken_off(&lease.copy.endpoint, &Fault::Closed)))
            }
            other => other,
        })
    });
    Body::new(StreamBody::new(frames))
}
