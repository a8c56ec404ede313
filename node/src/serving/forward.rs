//! Passes a call on to a copy, and to another one if that fails and the call may be repeated. [`envelope`] has what is
//! different for HTTP.

mod envelope;

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use h2::Reason;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE, request::Parts};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Full, StreamBody};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    Error,
    affinity::Affinity,
    context::format_timeout,
    descriptors::Method,
    error::Code,
    framing::Framing,
    headers::{self, GRPC_STATUS, find_header},
    protocol::http::is_http,
    v1::AttemptEnding,
};
use wardkeep_server::{
    boxed_service::Serve,
    upstream::Request as HttpRequest,
    well_formed::{refuse, unbegun},
};

use super::{
    copies::{CallInProgress, Choice, Copies, Lease},
    frozen::until_stream_is_lost,
    headers::{are_odd, are_refusable, prepare, remove_odd_details, status_of},
    retries::Retries,
    upstream::{Fault, ReplyBody},
};
use crate::{
    error::NodeError,
    overload::QueueFull,
    results::Outcome,
    ward::{CallProgress, ServiceRecord, WardContext},
};

/// How often a call is sent again that a healthy copy has not begun, for example because it renews its connections.
const MAX_REFUSALS: usize = 3;

/// Longest reply that is held back until it is complete, in bytes.
const MAX_HELD: usize = 64 << 20;

/// A program keeps the deadline with its own timer, which may run out a little before ours.
const TIMER_SKEW: Duration = Duration::from_millis(50);

/// An extension of a failed reply: it does not count for the ward's results, mostly because the request was at fault.
#[derive(Clone, Copy)]
pub(crate) struct CallersFault;

/// An extension of a request: only one copy may answer. Consecutive numbers choose different ones.
#[derive(Clone, Copy)]
pub(crate) struct OneCopy(pub(crate) usize);

/// The service of a program ward.
pub(super) struct Forward {
    copies: Arc<Copies>,
    record: Arc<ServiceRecord>,
    retries: Arc<Retries>,
}

impl Forward {
    pub(super) fn new(copies: Arc<Copies>, record: Arc<ServiceRecord>, observes: bool) -> Self {
        Self { copies, record, retries: Arc::new(Retries::new(observes)) }
    }
}

impl Serve for Forward {
    fn serve(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if is_http(request.uri().path()) {
            return self.serve_envelope(request);
        }
        let (mut head, body) = request.into_parts();
        let (copies, method) = (self.copies.clone(), self.record.method(head.uri.path()));
        let may_repeat = self.record.rules.load().may_repeat(head.uri.path(), method);
        let retries = self.retries.clone();
        let mut extensions = std::mem::take(&mut head.extensions);
        let parts = extensions.remove().zip(extensions.remove());
        let excluded = extensions.remove().map(|OneCopy(turn)| copies.all_but(turn)).unwrap_or_default();
        Box::pin(async move {
            // The request path adds both. Without them, it is a question of the node's own reflection.
            let Some((context, progress)) = parts else {
                return ask_newest(&copies, Request::from_parts(head, body)).await;
            };
            let affinity = Affinity::read(&head.headers);
            let sender_repeats = find_header(&head.headers, &headers::ALLOWANCE).is_some();
            prepare(&mut head.headers, &context);
            let call = Arc::new(Call {
                head,
                method,
                may_repeat,
                sender_repeats,
                streams: method.is_some_and(|method| method.streams()),
                affinity,
                context,
                progress,
                bad_request: OnceLock::new(),
                is_open: false.into(),
            });
            let mut reply = match call.read_request(body).await {
                Ok(payload) => call.clone().run(&copies, &retries, payload, excluded).await,
                Err(status) => status.into_http(),
            };
            if call.is_callers_fault(reply.headers()) {
                reply.extensions_mut().insert(CallersFault);
            }
            reply
        })
    }
}

/// Sends a call to the newest copy, and counts nothing.
async fn ask_newest(copies: &Copies, request: Request<Body>) -> Response<Body> {
    let ask = async { copies.newest()?.upstream.connection().await.ok()?.send(request).await.ok() };
    Box::pin(ask)
        .await
        .map_or_else(|| Status::unavailable("no copy answers").into_http(), |reply| reply.map(Body::new))
}

/// The body of a request.
enum Payload {
    Whole(Bytes),
    /// `None` once a copy has it.
    Stream(Option<Body>),
    Http(Box<HttpRequest>),
}

impl Payload {
    fn can_be_sent(&self) -> bool {
        match self {
            Self::Whole(_) => true,
            Self::Stream(body) => body.is_some(),
            Self::Http(request) => request.can_be_sent(),
        }
    }
}

struct Call {
    head: Parts,
    /// `None` if no descriptors have it.
    method: Option<Method>,
    may_repeat: bool,
    /// See [`headers::ALLOWANCE`].
    sender_repeats: bool,
    /// See [`CallInProgress`].
    streams: bool,
    affinity: Option<Affinity>,
    context: WardContext,
    progress: Arc<CallProgress>,
    /// Why a streamed request could not be read. That is not the program's fault.
    bad_request: OnceLock<Status>,
    /// The caller may send more messages.
    is_open: AtomicBool,
}

impl Call {
    /// Whether the call has failed with these headers, and its own headers may be why.
    fn is_callers_fault(&self, head: &HeaderMap) -> bool {
        find_header(head, &GRPC_STATUS).is_some_and(|status| status != "0") && are_odd(&self.head)
    }

    /// Reads a request of one message, so that it can be sent again.
    async fn read_request(self: &Arc<Self>, mut body: Body) -> Result<Payload, Status> {
        let (mut chunks, mut framing) = (Vec::<Bytes>::new(), Framing::default());
        while self.method.is_some_and(|method| !method.client_streaming) && framing.begun <= 1 {
            let Some(frame) = body.frame().await.transpose()? else {
                return Ok(Payload::Whole(if chunks.len() == 1 {
                    chunks.remove(0)
                } else {
                    chunks.concat().into()
                }));
            };
            chunks.extend(
                frame.into_data().ok().filter(|chunk| !chunk.is_empty()).inspect(|chunk| framing.feed(chunk)),
            );
        }
        let call = self.clone();
        let rest = stream::poll_fn(move |cx| {
            let polled = Pin::new(&mut body).poll_frame(cx);
            call.is_open.store(!matches!(polled, Poll::Ready(None)), Relaxed);
            polled.map_err(|status| call.bad_request.get_or_init(|| status).clone())
        });
        let frames = stream::iter(chunks).map(|chunk| Ok(Frame::data(chunk))).chain(rest);
        Ok(Payload::Stream(Some(Body::new(StreamBody::new(frames)))))
    }

    async fn run(
        self: Arc<Self>,
        copies: &Arc<Copies>,
        retries: &Retries,
        mut payload: Payload,
        mut tried: Vec<u64>,
    ) -> Response<Body> {
        let mut losses = 0;
        let mut refusals = 0;
        let (path, mut repeat) = (self.head.uri.path(), None);
        let (mut last, mut request_id) = (None, None);
        loop {
            // Each copy has the whole stall timeout.
            self.progress.work.pause();
            let is_in_time = copies.wait().await;
            self.progress.work.renew();
            let Self { streams, affinity, .. } = *self;
            let lease = match self.lease(copies, &tried).await {
                Ok(lease) => lease,
                Err(full) => {
                    last = last.or(Some(full.error(self.context.ward())));
                    break;
                }
            };
            let Some(lease) = lease else {
                if is_in_time && Box::pin(copies.expects_other(&tried)).await {
                    continue;
                }
                break;
            };
            let worker = lease.worker.clone();
            self.context.set_copy(worker.outgoing.clone());
            let attempt = self.context.attempt();
            if let Some(attempt) = &attempt {
                attempt.notes.lock().sent_to(worker.number, worker.release.load(Relaxed));
            }
            let is_session = affinity.and_then(Affinity::session).is_some();
            let can_move = self.may_repeat
                && !retries.are_only_noted
                && !is_session
                && !matches!(payload, Payload::Stream(_));
            let answer = tokio::select! {
                biased;
                answer = self.attempt(lease, &mut payload) => answer,
                () = copies.until_stopped(&worker, &tried, self.sender_repeats), if can_move => Err(Fault::Silent),
                () = until_stream_is_lost(worker.clone(), self.may_repeat), if streams => Err(Fault::Closed),
                never = copies.look_for_worker(&worker), if self.may_repeat && !is_session => match never {},
            };
            let fault = match answer {
                Ok(reply) => {
                    retries.answered(copies.now(), path, repeat);
                    return reply;
                }
                Err(fault) => fault,
            };
            if let Some(status) = self.other_cause(&fault) {
                return status.into_http();
            }
            let has_begun = fault == Fault::Closed || fault.code().is_some();
            if let Some(attempt) = &attempt {
                let has_got_it = has_begun || fault == Fault::Silent;
                attempt.notes.lock().fault(if has_got_it {
                    AttemptEnding::Lost
                } else {
                    AttemptEnding::NotBegun
                });
            }
            if matches!(fault, Fault::NotAsked(_)) {
                if losses > 0 {
                    break;
                }
                let mut reply = unbegun(refuse(no_answer(worker.number, &fault).into()));
                reply.extensions_mut().insert(CallersFault);
                return reply;
            }
            if fault == Fault::Refused && refusals < MAX_REFUSALS {
                refusals += 1;
            } else {
                if fault == Fault::Closed {
                    request_id = request_id.or_else(|| self.progress.cut_off());
                }
                worker.failed(&fault, request_id.clone().filter(|_| fault == Fault::Closed));
                // A session tries its own copy again. It moves only if that has died.
                if !(is_session && has_begun) {
                    tried.push(worker.number);
                }
            }
            last = Some(no_answer(worker.number, &fault));
            losses += u32::from(has_begun);
            if !payload.can_be_sent() || has_begun && !self.may_repeat {
                break;
            }
            if !has_begun {
                continue;
            }
            // A call that two copies have lost may be what kills them.
            if let Some(repeat) = repeat {
                retries.lost_again(copies.now(), path, repeat);
                break;
            }
            repeat = retries.lost(copies.now(), path, worker.number);
            if repeat.is_none() || self.sender_repeats {
                break;
            }
            if retries.are_only_noted {
                if let Some(attempt) = &attempt {
                    attempt.notes.lock().would_have.retried = true;
                }
                break;
            }
        }
        let ward = self.context.ward().to_owned();
        let error = last.unwrap_or(NodeError::WardNotRunning { ward, state: "not ready" });
        if losses == 0 {
            let mut reply = unbegun(refuse(error.into()));
            if copies.are_stopped.load(Relaxed) {
                reply.extensions_mut().insert(CallersFault);
            }
            return reply;
        }
        self.lost(error, losses, repeat.is_some())
    }

    /// Takes a worker of the best copy that is not among `tried`. `None` if there is no such copy.
    async fn lease(&self, copies: &Arc<Copies>, tried: &[u64]) -> Result<Option<Lease>, QueueFull> {
        let path = self.head.uri.path();
        let request = if self.may_repeat { self.context.request() } else { None };
        let describe = || {
            let call = CallInProgress {
                progress: self.progress.clone(),
                sent: copies.now(),
                streams: self.streams,
                request: request.map(|it| (it.request_id, it.attempt)),
                affinity: self.affinity,
                is_overtaken: false,
            };
            (call, self.context.remaining())
        };

        let (call, left) = describe();
        match copies.lease(path, tried, call, left, None) {
            None => Ok(None),
            Some(Choice::Leased(lease)) => Ok(Some(lease)),
            Some(Choice::WaitIn(line)) => {
                self.progress.work.pause();
                let lease = Box::pin(copies.lease_in_turn(line, path, tried, describe)).await;
                self.progress.work.renew();
                lease
            }
        }
    }

    /// The reply to a call that so many copies have begun and lost.
    fn lost(&self, error: NodeError, losses: u32, has_budget: bool) -> Response<Body> {
        let mut reply = refuse(self.interrupted(error));
        reply.headers_mut().insert(headers::LOST, losses.into());
        // Only the next attempt shows whether the ward has failed its caller. Beyond the retry budget, there is none.
        if self.sender_repeats && has_budget && self.context.request().is_some_and(|it| it.attempt == 1) {
            reply.extensions_mut().insert(CallersFault);
        }
        if !self.may_repeat {
            // gRFC A6: clients must not try again on their own.
            reply.headers_mut().insert(headers::RETRY_PUSHBACK, (-1).into());
        }
        reply
    }

    /// Sends the call to one copy, and waits for the headers of its reply.
    async fn send(&self, lease: &Lease, payload: &mut Payload) -> Result<Response<ReplyBody>, Fault> {
        let upstream = &lease.worker.upstream;
        let connection = match self.method {
            Some(method) if method.client_streaming => upstream.connection_for_upload().await?,
            _ => upstream.connection().await?,
        };
        let body = match payload {
            Payload::Whole(bytes) => Body::new(Full::new(bytes.clone())),
            Payload::Stream(body) => body.take().unwrap_or_default(),
            Payload::Http(_) => Body::empty(),
        };
        let mut request = Request::from_parts(self.head.clone(), body);
        if let Some(left) = self.context.remaining() {
            request.headers_mut().insert(headers::GRPC_TIMEOUT, format_timeout(left));
        }
        let mut reply = connection.send(request).await?;
        // A program may pass on the headers of a call that it has made itself.
        reply.headers_mut().remove(headers::REFUSED);
        reply.headers_mut().remove(headers::CANARY);
        reply.headers_mut().remove(headers::LOST);
        if find_header(reply.headers(), &GRPC_STATUS).is_some() {
            // The gRPC status counts, whatever HTTP's says.
            *reply.status_mut() = StatusCode::OK;
            reply.headers_mut().entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/grpc"));
            return check_end(reply.headers_mut(), &Framing::default()).map(|()| reply);
        }
        let (headers, status) = (reply.headers(), reply.status());
        let kind = find_header(headers, &CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or("none");
        if status != StatusCode::OK || !kind.starts_with("application/grpc") {
            return Err(Fault::NotGrpc(status, format!("{kind:.60}")));
        }
        Ok(reply)
    }

    /// Counts a fault against its copy, unless the copy is not to blame.
    fn blame(&self, lease: &mut Lease, fault: &Fault) {
        lease.ended(false);
        lease.count(|worked| match self.other_cause(fault) {
            Some(status) if status.code() == tonic::Code::DeadlineExceeded => Some(Outcome::Late(worked)),
            // A copy closes its port to finish its last calls. Its checks decide whether that lasts too long.
            None if !matches!(fault, Fault::Refused | Fault::NotListening(_) | Fault::NotAsked(_)) => {
                Some(Outcome::Failed)
            }
            _ => None,
        });
    }

    /// Makes the call at one copy. A reply of one message is read to its end.
    async fn attempt(
        self: &Arc<Self>,
        mut lease: Lease,
        payload: &mut Payload,
    ) -> Result<Response<Body>, Fault> {
        if let Payload::Http(request) = payload {
            return Box::pin(self.attempt_http(lease, request)).await;
        }
        let sent = self.send(&lease, payload).await;
        let (head, body) = sent.inspect_err(|fault| self.blame(&mut lease, fault))?.into_parts();
        if find_header(&head.headers, &GRPC_STATUS).is_some() {
            if self.is_callers_fault(&head.headers) {
                lease.count(|_| None);
            }
            count_end(&mut lease, &head.headers);
            return Ok(Response::from_parts(head, Body::empty()));
        }
        if self.method.is_none_or(|method| method.streams()) {
            lease.answered();
        }
        let framing = Framing::of(&head.headers);
        let given_up =
            self.streams.then(|| until_stream_is_lost(lease.worker.clone(), self.may_repeat).boxed());
        let mut reply =
            Reply { held: VecDeque::new(), rest: Some((body, lease)), given_up, framing, call: self.clone() };
        while self.method.is_some_and(|method| !method.server_streaming)
            && reply.framing.begun <= 1
            && reply.framing.longest <= MAX_HELD
            && let Some(frame) = poll_fn(|cx| reply.poll_rest(cx)).await?
        {
            reply.held.push_back(frame);
        }
        Ok(Response::from_parts(head, Body::new(reply)))
    }

    /// The result of the call, if the program is not to blame for this fault.
    fn other_cause(&self, fault: &Fault) -> Option<Status> {
        let is_late = self.context.remaining().is_some_and(|left| left < TIMER_SKEW);
        self.bad_request.get().cloned().or_else(|| match fault {
            Fault::Reset(_) if is_late => Some(
                self.interrupted(NodeError::DeadlineExceeded { method: self.head.uri.path().to_owned() })
                    .into(),
            ),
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
        NodeError::OutcomeUnknown { method: self.head.uri.path().to_owned(), source: Box::new(why) }.into()
    }
}

fn no_answer(copy: u64, fault: &Fault) -> NodeError {
    match fault.code() {
        Some(code) => NodeError::BadAnswer { copy, what: fault.to_string(), code },
        None => NodeError::NoAnswer { copy, what: fault.to_string() },
    }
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

/// Counts a call for its copy, by the valid headers or trailers that end it.
fn count_end(lease: &mut Lease, end: &HeaderMap) {
    lease.ended(find_header(end, &GRPC_STATUS).is_some_and(|status| status == "0"));
    lease.count(|worked| {
        let (code, message) = status_of(end)?;
        Outcome::of(code, &message, worked)
    });
}

/// The body of a reply. It ends with valid trailers, or with an error of ours.
struct Reply {
    held: VecDeque<Frame<Bytes>>,
    /// `None` after its end.
    rest: Option<(ReplyBody, Lease)>,
    /// Ends a stream, so that its caller need not wait while a silent copy drains.
    given_up: Option<BoxFuture<'static, ()>>,
    framing: Framing,
    call: Arc<Call>,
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
            count_end(lease, trailers);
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
        if self.call.is_open.load(Relaxed) {
            self.call.progress.work.pause();
        }
        Poll::Ready(match ready!(self.poll_rest(cx)) {
            Ok(frame) => frame.map(Ok),
            Err(fault) => self.rest.take().map(|(_, lease)| {
                Err(self.call.other_cause(&fault).unwrap_or_else(|| {
                    lease.worker.failed(&fault, None);
                    self.call.interrupted(no_answer(lease.worker.number, &fault)).into()
                }))
            }),
        })
    }
}
