//! Serves one HTTP/1 connection of a caller. hyper does the parsing, and `watched` keeps the time limits.

mod watched;

use std::{
    convert::Infallible,
    future::{poll_fn, ready},
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink},
    time::{sleep, timeout},
};
use tonic::{body::Body, transport::server::TcpConnectInfo};
use tower::Service;
use wardkeep_proto::{
    hooked_io::Hooked,
    sync::Mutex,
    tls::{Caller, Io},
};

use self::watched::{Activity, Watcher};
use crate::{connections::Connection, upgrade::grace_if_retired};

/// The largest head of a request. Browsers send up to 4 KiB for each cookie.
pub const MAX_HEAD_BYTES: usize = 64 << 10;

/// The most fields in the head of a request, as in nginx.
const MAX_FIELDS: usize = 1_000;

/// A connection holds at most so much of a body in each direction.
const MAX_BUFFER_BYTES: usize = 128 << 10;

/// How long the rest of an upload is read and dropped after the last reply. Closing with unread bytes resets the connection,
/// and the caller may lose the reply (RFC 9112, section 9.6).
const LINGER: Duration = Duration::from_secs(5);

/// When a successor has taken over, a connection gets so long for one more request, whose reply says that it closes. If a busy
/// connection were closed between two requests, the next one could be on its way, and callers do not send a POST again.
const LAST_REQUEST: Duration = Duration::from_secs(2);

/// Gets the connection after an upgrade, and the bytes that had been read from it.
type Continuation = Box<dyn FnOnce(Box<dyn Io>, Bytes) -> BoxFuture<'static, ()> + Send>;

/// An extension of a reply with the status 101.
#[derive(Clone, Default)]
pub struct Upgrade(Arc<Mutex<Option<Continuation>>>);

impl Upgrade {
    /// `then` gets the connection when the reply has been sent, and the bytes that had followed the request.
    pub fn new(then: impl FnOnce(Box<dyn Io>, Bytes) -> BoxFuture<'static, ()> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(then)))))
    }

    fn replace(&self, then: Option<Continuation>) -> Option<Continuation> {
        std::mem::replace(&mut self.0.lock(), then)
    }
}

/// Whom a port is for.
#[derive(Clone, Copy)]
pub(crate) enum Audience {
    /// The visitors of a site. They get the limits that nginx has.
    Visitors,
    /// Those of a [web port](crate::web_port). A head has these limits, and a stream may pause for any time.
    Operators { head_timeout: Duration, head_bytes: usize },
}

impl Audience {
    fn builder(self) -> http1::Builder {
        let mut builder = http1::Builder::new();
        match self {
            Self::Visitors => builder
                .header_read_timeout(None)
                .max_header_size(MAX_HEAD_BYTES)
                .max_headers(MAX_FIELDS)
                .max_buf_size(MAX_BUFFER_BYTES)
                .title_case_headers(true),
            // hyper panics if its buffer may not grow to 8 KiB.
            Self::Operators { head_timeout, head_bytes } => builder
                .timer(TokioTimer::new())
                .header_read_timeout(head_timeout)
                .max_buf_size(head_bytes.max(8 << 10)),
        };
        builder
    }
}

/// Hears what a server does to requests, if their service cannot see that.
pub trait Witness: Send + Sync {
    /// The server is about to close the connections of the requests that are still in progress.
    fn grace_is_over(&self);

    /// It has answered a head of HTTP/1 that it does not accept.
    fn refused_head(self: Arc<Self>, from: Option<TcpConnectInfo>, status: StatusCode);
}

/// Who is at the other end of a connection.
pub(crate) struct Origin {
    pub(crate) info: Option<TcpConnectInfo>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) caller: Option<Caller>,
    pub(crate) witness: Option<Arc<dyn Witness>>,
    pub(crate) audience: Audience,
}

impl Origin {
    fn refused_head(&self, status: StatusCode) {
        if let Some(witness) = self.witness.clone() {
            witness.refused_head(self.info.clone(), status);
        }
    }
}

/// Serves until the connection ends. When `goaway` completes, the request in progress is the last one.
pub(crate) async fn serve<S>(io: Box<dyn Io>, service: S, origin: Origin, goaway: impl Future<Output = ()>)
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let connection = origin.connection.clone();
    // Boxed, so that an upgraded connection does not keep the memory of hyper.
    if let Some(upgraded) = Box::pin(serve_requests(io, service, origin, goaway)).await {
        let _calling = connection.call();
        tokio::select! {
            () = upgraded => {}
            _ = connection.has_to_go() => {}
        }
    }
}

/// Returns what goes on with the connection after an upgrade.
async fn serve_requests<S>(
    io: Box<dyn Io>,
    service: S,
    origin: Origin,
    goaway: impl Future<Output = ()>,
) -> Option<BoxFuture<'static, ()>>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let (activity, upgrade) = (Arc::<Activity>::default(), Upgrade::default());
    // hyper can only shut down a connection whose service is `Unpin`.
    let (service, origin, activity, upgrade) = (Box::new(service), &origin, &activity, &upgrade);
    let answer = service_fn(move |request| answer(S::clone(&service), request, origin, activity, upgrade));
    let mut served = origin
        .audience
        .builder()
        .serve_connection(TokioIo::new(Hooked { io, hook: Watcher(activity.clone()) }), answer);
    // A web port ends its connections itself.
    let is_for_visitors = matches!(origin.audience, Audience::Visitors);
    let leave = pin!(async {
        tokio::select! {
            () = goaway => if grace_if_retired().is_some() {
                Box::pin(sleep(LAST_REQUEST)).await;
            },
            _ = origin.connection.has_to_go(), if is_for_visitors => {}
        }
        Event::Leave
    });
    let timed_out = pin!(activity.timed_out().map(|()| Event::TimedOut));
    // This task runs for each request and each reply. The set polls these two only when they are woken.
    let mut events = FuturesUnordered::from_iter([leave.left_future()]);
    if is_for_visitors {
        events.push(timed_out.right_future());
    }
    let ended = loop {
        let event = tokio::select! {
            biased;
            ended = poll_fn(|cx| served.poll_without_shutdown(cx)) => break ended,
            Some(event) = events.next() => event,
        };
        match event {
            Event::Leave => Pin::new(&mut served).graceful_shutdown(),
            Event::TimedOut => return None,
        }
    };
    let http1::Parts { io, read_buf, .. } = served.into_parts();
    let mut io = io.into_inner().io;
    match (ended, upgrade.replace(None)) {
        (Ok(()), Some(then)) => return Some(then(io, Bytes::copy_from_slice(&read_buf))),
        // hyper has answered a head that it cannot read.
        (Err(error), _) if error.is_parse_too_large() => {
            origin.refused_head(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        }
        (Err(error), _) if error.is_parse() => origin.refused_head(StatusCode::BAD_REQUEST),
        (Err(error), _) => {
            tracing::debug!(%error, "an HTTP/1 connection failed");
            return None;
        }
        (Ok(()), None) if activity.has_read_all() => {
            let _ = timeout(LINGER, io.shutdown()).await;
            return None;
        }
        (Ok(()), None) => {}
    }
    let linger = async {
        io.shutdown().await?;
        copy(&mut io, &mut sink()).await
    };
    let _ = timeout(LINGER, linger).await;
    None
}

enum Event {
    Leave,
    TimedOut,
}

fn answer<S>(
    mut service: S,
    request: Request<Incoming>,
    origin: &Origin,
    activity: &Arc<Activity>,
    upgrade: &Upgrade,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let is_ambiguous =
        request.headers().contains_key(header::TRANSFER_ENCODING) && activity.head_has_length();
    let exchange = activity.begin(origin.connection.call());
    let mut request = request.map(|body| activity.watch(body));
    if is_ambiguous {
        origin.refused_head(StatusCode::BAD_REQUEST);
        return ready(Ok(ambiguous())).boxed();
    }
    let extensions = request.extensions_mut();
    extensions.insert(origin.connection.peer());
    if let Some(info) = &origin.info {
        extensions.insert(info.clone());
    }
    if let Some(caller) = &origin.caller {
        extensions.insert(caller.clone());
    }
    let (reply, upgrade) = (service.call(request), upgrade.clone());
    Box::pin(async move {
        let mut reply = reply.await?;
        if let Some(asked) = reply.extensions_mut().remove::<Upgrade>() {
            upgrade.replace(asked.replace(None));
        } else if grace_if_retired().is_some() {
            reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(reply.map(|body| exchange.until_end_of(body)))
    })
}

/// RFC 9112, section 6.1. A server in front of us may have seen another end of this request.
fn ambiguous() -> Response<Body> {
    let text = "A request must not have both Content-Length and Transfer-Encoding.\n";
    let mut reply = Response::new(Body::new(Full::new(Bytes::from_static(text.as_bytes()))));
    *reply.status_mut() = StatusCode::BAD_REQUEST;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    reply
}
