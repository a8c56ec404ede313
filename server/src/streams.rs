//! Serves the requests of one HTTP/2 connection. Each has a task of its own.

use std::{
    future::poll_fn,
    ops::ControlFlow,
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use chrono::Utc;
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use h2::{
    Reason, RecvStream, SendStream,
    server::{Connection as H2Connection, SendResponse},
};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::Body as _;
use tokio::{
    select,
    task::coop::unconstrained,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{body::Body, transport::server::TcpConnectInfo};
use tower::{Service as _, util::BoxCloneService};
use wardkeep_proto::{
    batched_writes::BatchedWrites,
    http2::{LARGE_FRAME_SIZE, ReceivedBody, has_room, until_silent},
    protocol::grpc::is_grpc,
    tls::{Caller, Io},
};

use crate::{
    connections::Connection,
    limits::{LAST_CALLS_GRACE, Limits, SMALL_REQUEST_BYTES},
    message_size::Limited,
    rapid_reset::ResetBudget,
};

/// Calls at a time for a caller without a valid certificate. It can only join and check the health.
const UNKNOWN_CALLER_STREAMS: u32 = 16;

/// After this time, a caller without a valid certificate is asked to reconnect. It may have one by then.
/// After twice the time, its connection is closed.
const UNKNOWN_CALLER_AGE: Duration = Duration::from_secs(5);

/// How much of a request may arrive before its handler reads it.
const STREAM_WINDOW: u32 = 1 << 20;

/// The same for a whole connection, at first. It grows with the number of calls, so that those whose handlers do not
/// read leave room for the others: a proxy sends the calls of all its callers over one connection.
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The largest window of HTTP/2.
const MAX_WINDOW: u32 = (1 << 31) - 1;

/// h2 closes a connection when this much memory may be in small frames that nobody has read: a million frames.
const SMALL_FRAME_BYTES: usize = 256 << 20;

/// A service of any type. Otherwise each type would have its own copy of h2 and hyper in the program.
pub(crate) type Handler = BoxCloneService<Request<Body>, Response<Body>, !>;

/// An extension of a response. The client finishes its calls, and sends new ones over another connection.
#[derive(Clone, Copy, Debug)]
pub struct GoAway;

/// What a server takes.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// Only gRPC.
    Grpc,
    /// Also HTTP/1, and requests of any content type over HTTP/2.
    GrpcAndHttp,
}

/// What the calls of a connection have in common.
pub(crate) struct Streams {
    limits: Limits,
    protocols: Protocols,
    request_bytes: usize,
    info: Option<TcpConnectInfo>,
    connection: Arc<Connection>,
    caller: Option<Caller>,
    /// Since when the caller's certificate is no longer valid.
    outdated_at: OnceLock<Instant>,
    /// The tasks of the calls.
    calls: TaskTracker,
    resets: ResetBudget,
    /// Cancelled to send a GOAWAY frame.
    leaves: CancellationToken,
}

impl Streams {
    pub(crate) fn new(
        mut limits: Limits,
        protocols: Protocols,
        info: Option<TcpConnectInfo>,
        connection: Arc<Connection>,
        caller: Option<Caller>,
        calls: TaskTracker,
    ) -> Arc<Self> {
        let mut request_bytes = limits.message_bytes;
        if let Some(Caller::Unknown(_)) = caller {
            limits.streams = limits.streams.min(UNKNOWN_CALLER_STREAMS);
            request_bytes = request_bytes.min(SMALL_REQUEST_BYTES);
        }
        let resets = ResetBudget::new(limits.pending_resets, Instant::now());
        Arc::new(Self {
            limits,
            protocols,
            info,
            request_bytes,
            connection,
            caller,
            outdated_at: OnceLock::new(),
            calls,
            resets,
            leaves: CancellationToken::new(),
        })
    }

    /// Who makes a call that arrives now.
    fn caller(&self) -> Option<Caller> {
        // Calls may have been on their way. But a client must not keep its rights by ignoring the GOAWAY.
        if self.outdated_at.get().is_some_and(|at| at.elapsed() > self.limits.keepalive_timeout) {
            return Some(Caller::Unknown("its certificate is no longer valid; open a new connection".into()));
        }
        self.caller.clone()
    }

    /// Serves until the connection ends, or `end` is cancelled. When `goaway` or `outdated` completes, the client
    /// gets a GOAWAY frame: it finishes its calls, and sends new ones over another connection.
    ///
    /// # Errors
    /// Fails if the client breaks the protocol or disappears.
    pub(crate) async fn serve(
        self: Arc<Self>,
        io: Box<dyn Io>,
        mut service: Handler,
        goaway: impl Future<Output = ()>,
        outdated: impl Future<Output = ()>,
        end: CancellationToken,
    ) -> Result<(), h2::Error> {
        let limits = &self.limits;
        let io = BatchedWrites::new(io);
        let received = io.received();
        let is_unknown = matches!(self.caller, Some(Caller::Unknown(_)));
        let mut builder = builder(limits);
        if !is_unknown {
            builder.data_frame_budget(SMALL_FRAME_BYTES);
        }
        let greeting = builder.handshake(io);
        // The client has sent its part already.
        let Ok(greeted) = timeout(limits.handshake_timeout, greeting).await else { return Ok(()) };
        let mut connection = greeted?;
        let times = (limits.keepalive_interval, limits.keepalive_timeout);
        let silent = until_silent(connection.ping_pong(), times, &received);
        let goaway = async {
            select! {
                biased;
                () = goaway => {}
                () = self.leaves.cancelled() => {}
                () = outdated => drop(self.outdated_at.set(Instant::now())),
                () = sleep(UNKNOWN_CALLER_AGE), if is_unknown => {}
            }
            ControlFlow::Continue(())
        };
        let close = async {
            select! {
                () = self.evicted() => {}
                () = sleep(2 * UNKNOWN_CALLER_AGE), if is_unknown => {}
                () = silent => {}
                () = end.cancelled() => {}
            }
            ControlFlow::Break(())
        };
        // This task runs for each request and each reply. The set polls these two only when they are woken.
        let mut events = FuturesUnordered::from_iter([goaway.left_future(), close.right_future()]);
        let mut window = CONNECTION_WINDOW;
        loop {
            select! {
                // Polled first, so that a client that has just connected gets a GOAWAY when the server ends, and
                // not only a closed connection.
                biased;
                ended = poll_fn(|cx| self.accept(&mut connection, &mut window, &mut service, cx)) => return ended,
                // A client that never stops sending uses up tokio's budget for each poll.
                event = unconstrained(events.next()) => match event {
                    Some(ControlFlow::Continue(())) => connection.graceful_shutdown(),
                    _ => return Ok(()),
                }
            }
        }
    }

    /// Completes when the connection has to be closed, because it is abused or others need its room. If it has
    /// made calls, it first gets a GOAWAY frame and a moment to finish them.
    async fn evicted(&self) {
        let is_unused = select! {
            () = self.resets.spent() => {
                let peer = self.connection.peer();
                tracing::warn!(?peer, "closing a connection that keeps resetting requests before they begin");
                false
            }
            is_unused = self.connection.has_to_go() => is_unused,
        };
        if !is_unused {
            self.leaves.cancel();
            sleep(LAST_CALLS_GRACE).await;
        }
    }

    /// Does the connection's I/O, and starts a task for each new request.
    fn accept(
        self: &Arc<Self>,
        connection: &mut H2Connection<BatchedWrites<Box<dyn Io>>, Bytes>,
        window: &mut u32,
        service: &mut Handler,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), h2::Error>> {
        while let Some(accepted) = ready!(connection.poll_accept(cx)) {
            let (request, mut respond) = accepted?;
            if is_reset(&mut respond) {
                self.resets.abandoned(Instant::now());
            } else {
                self.calls.spawn(self.answer(service, request, respond));
                if self.calls.len() >= (*window / STREAM_WINDOW) as usize && *window < MAX_WINDOW {
                    *window = window.saturating_mul(2).min(MAX_WINDOW);
                    connection.set_target_window_size(*window);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Answers a request, unless it is reset before that has begun. Stores the peer's address where tonic's
    /// `Request::remote_addr` finds it.
    //
    // The service gets the request at once, and not only when its task gets a turn: it has to know how many calls
    // there are, to protect itself from too many.
    fn answer(
        self: &Arc<Self>,
        service: &mut Handler,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let streams = self.clone();
        // The bodies of plain HTTP have no messages.
        let has_messages = self.protocols == Protocols::Grpc || is_grpc(&request);
        let mut request = request.map(|stream| {
            let body = ReceivedBody::new(stream, ());
            if has_messages { Body::new(Limited::request(body, self.request_bytes)) } else { Body::new(body) }
        });
        if let Some(info) = &self.info {
            request.extensions_mut().insert(info.clone());
        }
        request.extensions_mut().insert(self.connection.peer());
        if let Some(caller) = self.caller() {
            request.extensions_mut().insert(caller);
        }
        // The service is always ready, because it limits calls itself.
        let answer = service.call(request);
        // tokio copies this future many times, so it keeps no `Response` or `Frame` across an `await`.
        async move {
            if is_reset(&mut respond) {
                return streams.resets.abandoned(Instant::now());
            }
            let _calling = streams.connection.call();
            let begun = {
                let mut answer = pin!(answer);
                poll_fn(|cx| match answer.as_mut().poll(cx) {
                    Poll::Ready(Ok(response)) => {
                        Poll::Ready(streams.begin_reply(response, has_messages, &mut respond))
                    }
                    Poll::Pending => respond.poll_reset(cx).map(|_| None),
                })
                .await
            };
            let Some((mut body, mut stream)) = begun else { return };
            send(&mut body, &mut stream).await;
        }
    }

    /// Sends the head of a reply. Returns its body and where that goes, unless it has none or the client has reset the
    /// stream.
    fn begin_reply(
        &self,
        response: Response<Body>,
        has_messages: bool,
        respond: &mut SendResponse<Bytes>,
    ) -> Option<(Limited<Body>, SendStream<Bytes>)> {
        self.resets.answered();
        let (mut head, body) = response.into_parts();
        if !has_messages {
            adapt_plain_reply(&mut head.headers);
        }
        if head.extensions.get::<GoAway>().is_some() {
            self.leaves.cancel();
        }
        let ends = body.is_end_stream();
        let stream = respond.send_response(Response::from_parts(head, ()), ends).ok()?;
        let most = if has_messages { self.limits.message_bytes } else { usize::MAX };
        (!ends).then(|| (Limited::reply(body, most), stream))
    }
}

/// Adds the `Date` that hyper adds in HTTP/1, and removes the offer of an upgrade, which HTTP/2 forbids.
fn adapt_plain_reply(headers: &mut HeaderMap) {
    headers.remove(header::CONNECTION);
    headers.remove(header::UPGRADE);
    if !headers.contains_key(header::DATE)
        && let Ok(now) = HeaderValue::try_from(Utc::now().format("%a, %d %b %Y %H:%M:%S GMT").to_string())
    {
        headers.insert(header::DATE, now);
    }
}

/// Whether the client has already reset the request.
fn is_reset(respond: &mut SendResponse<Bytes>) -> bool {
    respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready()
}

fn builder(limits: &Limits) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(limits.pending_resets)
        .max_local_error_reset_streams(Some(limits.pending_resets))
        .max_header_list_size(limits.header_bytes)
        .max_frame_size(LARGE_FRAME_SIZE)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    builder
}

/// Sends a body. Ends early if the client resets the stream.
async fn send(body: &mut Limited<Body>, stream: &mut SendStream<Bytes>) {
    let mut is_first = true;
    while let Some(data) = poll_fn(|cx| poll_data(body, stream, cx)).await {
        let may_send = std::mem::take(&mut is_first) || data.is_empty() || has_room(stream).await;
        if !may_send || stream.send_data(data, false).is_err() {
            return;
        }
    }
}

/// Polls for the next data of a body. If there is no more, ends the stream as the body ends.
fn poll_data(
    body: &mut Limited<Body>,
    stream: &mut SendStream<Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Option<Bytes>> {
    let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) else {
        return stream.poll_reset(cx).map(|_| None);
    };
    // If sending fails, dropping the stream resets it.
    match frame.map(|frame| frame.map(http_body::Frame::into_data)) {
        Some(Ok(Ok(data))) => return Poll::Ready(Some(data)),
        Some(Ok(Err(frame))) => _ = stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        Some(Err(_)) => stream.send_reset(Reason::INTERNAL_ERROR),
        None => _ = stream.send_data(Bytes::new(), true),
    }
    Poll::Ready(None)
}
