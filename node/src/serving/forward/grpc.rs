//! Passes a gRPC call on to a copy.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Full, StreamBody};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    context::format_timeout,
    descriptors::Method,
    framing::Framing,
    headers::{self, GRPC_STATUS, find_header, remove_header},
    protocol::http::message::{Begun, append},
};
use wardkeep_transport::connection::ReplyBody;

use super::{Forward, Forwarding, Payload, callers_fault};
use crate::serving::{
    copies::{Copies, Lease},
    frozen::until_stream_is_lost,
    headers::{are_odd, prepare, remove_odd_details},
    upstream::{self, Fault},
};

/// Longest reply that is held back until it is complete, in bytes.
const MAX_HELD: usize = 64 << 20;

impl Forward {
    pub(super) fn serve_grpc(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (head, body) = request.into_parts();
        let method = self.record.method(head.uri.path());
        let may_repeat = self.record.rules.load().may_repeat(head.uri.path(), method);
        let mut call = match self.begin(head, may_repeat, method.is_some_and(|method| method.streams())) {
            Ok(call) => call,
            Err(head) => return Box::pin(ask_newest(self.copies.clone(), Request::from_parts(*head, body))),
        };
        call.is_safe = self.record.rules.load().is_safe(call.path(), method);
        prepare(&mut call.head.headers, &call.context);

        let call = Arc::new(call);
        Box::pin(async move {
            let reply = match GrpcRequest::read(&call, method, body).await {
                Ok(mut request) => call.run(&mut request).await,
                Err(status) => status.into_http(),
            };
            if call.is_callers_fault(reply.headers()) { callers_fault(reply) } else { reply }
        })
    }
}

/// Sends a call to the newest copy, and counts nothing.
async fn ask_newest(copies: Arc<Copies>, request: Request<Body>) -> Response<Body> {
    let ask = async {
        let stream = copies.newest()?.upstream.pool().stream(None).await.ok()?;
        upstream::send(stream, request).await.ok()
    };
    ask.await.map_or_else(|| Status::unavailable("no copy answers").into_http(), |reply| reply.map(Body::new))
}

impl Forwarding {
    /// Whether the call has failed with these headers, and its own headers may be why.
    fn is_callers_fault(&self, head: &HeaderMap) -> bool {
        find_header(head, &GRPC_STATUS).is_some_and(|status| status != "0") && are_odd(&self.head)
    }
}

struct GrpcRequest {
    /// `None` if no descriptors have it.
    method: Option<Method>,
    messages: Messages,
}

enum Messages {
    One(Bytes),
    Stream {
        /// `None` once a copy has it.
        body: Option<Body>,
        /// The caller may send more.
        is_open: Arc<AtomicBool>,
    },
}

impl GrpcRequest {
    /// Reads a request of one message, so that it can be sent again.
    async fn read(call: &Arc<Forwarding>, method: Option<Method>, mut body: Body) -> Result<Self, Status> {
        let mut read = Bytes::new();
        let mut framing = Framing::default();
        while method.is_some_and(|method| !method.client_streaming) && framing.begun <= 1 {
            let Some(frame) = body.frame().await.transpose()? else {
                return Ok(Self { method, messages: Messages::One(read) });
            };
            let chunk = frame.into_data().unwrap_or_default();
            framing.feed(&chunk);
            append(&mut read, chunk);
        }

        let call = call.clone();
        let is_open = Arc::<AtomicBool>::default();
        let is_still_open = is_open.clone();
        let rest = stream::poll_fn(move |cx| {
            let polled = Pin::new(&mut body).poll_frame(cx);
            is_still_open.store(!matches!(polled, Poll::Ready(None)), Relaxed);
            polled.map_err(|status| Status::clone(call.bad_request.get_or_init(|| Box::new(status))))
        });
        let body = Body::new(Begun::with(read, Body::new(StreamBody::new(rest))));
        Ok(Self { method, messages: Messages::Stream { body: Some(body), is_open } })
    }

    /// Sends the call to one copy, and waits for the headers of its reply.
    async fn send_head(&mut self, call: &Forwarding, lease: &Lease) -> Result<Response<ReplyBody>, Fault> {
        let upstream = &lease.copy.endpoint.upstream;
        let is_upload = self.method.is_some_and(|method| method.client_streaming);
        let pool = if is_upload { upstream.pool_for_upload() } else { upstream.pool() };
        let stream = pool.stream(None).await?;
        let reply = {
            let mut request = Request::new(match &mut self.messages {
                Messages::One(bytes) => Body::new(Full::new(bytes.clone())),
                Messages::Stream { body, .. } => body.take().unwrap_or_default(),
            });
            *request.method_mut() = call.head.method.clone();
            *request.uri_mut() = call.head.uri.clone();
            *request.headers_mut() = call.head.headers.clone();
            if let Some(left) = call.context.remaining() {
                request.headers_mut().insert(headers::GRPC_TIMEOUT, format_timeout(left));
            }
            upstream::send(stream, request)
        };
        let mut reply = reply.await?;
        check_head(&mut reply).map(|()| reply)
    }
}

impl Payload for GrpcRequest {
    fn can_be_sent(&self) -> bool {
        !matches!(self.messages, Messages::Stream { body: None, .. })
    }

    fn can_move(&self) -> bool {
        matches!(self.messages, Messages::One(_))
    }

    /// A reply of one message is read to its end.
    async fn send(&mut self, call: &Arc<Forwarding>, mut lease: Lease) -> Result<Response<Body>, Fault> {
        let sent = self.send_head(call, &lease).await;
        let (head, body) = sent.inspect_err(|fault| call.blame(&mut lease, fault))?.into_parts();
        if find_header(&head.headers, &GRPC_STATUS).is_some() {
            if call.is_callers_fault(&head.headers) {
                lease.count(|_| None);
            }
            lease.ended_with(&head.headers);
            return Ok(Response::from_parts(head, Body::empty()));
        }

        if self.method.is_none_or(|method| method.streams()) {
            lease.answered();
        }
        let mut reply = Reply {
            held: VecDeque::new(),
            given_up: call
                .streams
                .then(|| until_stream_is_lost(lease.copy.endpoint.clone(), call.is_safe).boxed()),
            rest: Some((body, lease)),
            framing: Framing::of(&head.headers),
            is_request_open: match &self.messages {
                Messages::One(_) => None,
                Messages::Stream { is_open, .. } => Some(is_open.clone()),
            },
            call: call.clone(),
        };
        while self.method.is_some_and(|method| !method.server_streaming)
            && reply.framing.begun <= 1
            && reply.framing.longest <= MAX_HELD
            && let Some(frame) = poll_fn(|cx| reply.poll_rest(cx)).await?
        {
            reply.held.push_back(frame);
        }
        Ok(Response::from_parts(head, Body::new(reply)))
    }
}

/// Checks that a reply is one of gRPC.
fn check_head(reply: &mut Response<ReplyBody>) -> Result<(), Fault> {
    // A program may pass on the headers of a call that it has made itself.
    for name in [headers::REFUSED, headers::CANARY, headers::LOST] {
        remove_header(reply.headers_mut(), &name);
    }
    if find_header(reply.headers(), &GRPC_STATUS).is_some() {
        // The gRPC status counts, whatever HTTP's says.
        *reply.status_mut() = StatusCode::OK;
        reply.headers_mut().entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/grpc"));
        return check_end(reply.headers_mut(), &Framing::default());
    }

    let kind =
        find_header(reply.headers(), &CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or("none");
    if reply.status() != StatusCode::OK || !kind.starts_with("application/grpc") {
        return Err(Fault::NotGrpc(reply.status(), format!("{kind:.60}")));
    }
    Ok(())
}

/// Checks the headers or trailers that end a reply.
fn check_end(end: &mut HeaderMap, seen: &Framing) -> Result<(), Fault> {
    remove_odd_details(end);
    match find_header(end, &GRPC_STATUS) {
        None => Err(Fault::NoStatus),
        Some(status) if status == "0" && !seen.is_whole() => {
            Err(Fault::BadReply("it ends inside a message".to_owned()))
        }
        Some(_) => Ok(()),
    }
}

/// The body of a reply. It ends with valid trailers, or with an error of ours.
struct Reply {
    held: VecDeque<Frame<Bytes>>,
    /// `None` after its end.
    rest: Option<(ReplyBody, Lease)>,
    /// Ends a stream, so that its caller need not wait while a silent copy drains.
    given_up: Option<BoxFuture<'static, ()>>,
    framing: Framing,
    /// See [`Messages::Stream`].
    is_request_open: Option<Arc<AtomicBool>>,
    call: Arc<Forwarding>,
}

impl Reply {
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Fault>> {
        let polled = ready!(self.poll_copy(cx));
        if let (Err(fault), Some((_, lease))) = (&polled, &mut self.rest) {
            self.call.blame(lease, fault);
        }
        Poll::Ready(polled)
    }

    fn poll_copy(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Fault>> {
        let Some((body, lease)) = &mut self.rest else { return Poll::Ready(Ok(None)) };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) else {
            let Some(given_up) = &mut self.given_up else { return Poll::Pending };
            return given_up.as_mut().poll(cx).map(|()| Err(Fault::Closed));
        };
        let frame = frame.ok_or(Fault::NoStatus)?;
        // The program has begun the call, whatever it says now.
        let mut frame = frame
            .map_err(Fault::from)
            .map_err(|fault| if fault == Fault::Refused { Fault::Closed } else { fault })?;
        if let Some(chunk) = frame.data_ref() {
            self.framing.feed(chunk);
        } else if let Some(trailers) = frame.trailers_mut() {
            check_end(trailers, &self.framing)?;
            lease.ended_with(trailers);
            self.rest = None;
        }
        Poll::Ready(Ok(Some(frame)))
    }
}

impl http_body::Body for Reply {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(frame) = self.held.pop_front() {
            return Poll::Ready(Some(Ok(frame)));
        }
        // The program may be waiting for its caller.
        if self.is_request_open.as_ref().is_some_and(|it| it.load(Relaxed)) {
            self.call.progress.work.pause();
        }
        Poll::Ready(match ready!(self.poll_rest(cx)) {
            Ok(frame) => frame.map(Ok),
            Err(fault) => {
                self.rest.take().map(|(_, lease)| Err(self.call.broken_off(&lease.copy.endpoint, &fault)))
            }
        })
    }
}
