//! Serves one HTTP/1 connection of a caller. hyper does the parsing, and `watched` keeps the time limits.

mod watched;

use std::{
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
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    time::{sleep, timeout},
};
use tonic::{body::Body, transport::server::TcpConnectInfo};
use tower::Service as _;
use wardkeep_proto::{
    hooked_io::Hooked,
    sync::Mutex,
    tls::{Caller, Io},
};

use self::watched::{Activity, Waited, Watcher};
use crate::{connections::Connection, preface::Unread, streams::Handler, upgrade::grace_if_retired};

/// The largest head of a request. Browsers send up to 4 KiB for each cookie.
pub const MAX_HEAD_BYTES: usize = 64 << 10;

/// The most fields in the head of a request, as in nginx.
const MAX_FIELDS: usize = 1_000;

/// A connection holds at most so much of a body in each direction.
const MAX_BUFFER_BYTES: usize = 96 << 10;

/// How long the rest of an upload is read and dropped after the last reply. Closing with unread bytes resets the connection,
/// and the caller may lose the reply (RFC 9112, section 9.6).
const LINGER: Duration = Duration::from_secs(5);

/// The time between two requests. It is longer than that of the usual web servers in front of us (Caddy has 2 minutes), so
/// that they close first. Otherwise their next request could meet our close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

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
pub trait RequestObserver: Send + Sync {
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
    pub(crate) observer: Option<Arc<dyn RequestObserver>>,
    pub(crate) audience: Audience,
}

impl Origin {
    fn is_for_visitors(&self) -> bool {
        matches!(self.audience, Audience::Visitors)
    }

    fn refused_head(&self, status: StatusCode) {
        if let Some(observer) = self.observer.clone() {
            observer.refused_head(self.info.clone(), status);
        }
    }
}

/// Serves until the connection ends. When `goaway` completes, the request in progress is the last one.
pub(crate) async fn serve(
    mut io: Box<dyn Io>,
    service: Handler,
    origin: Origin,
    goaway: BoxFuture<'static, ()>,
) {
    let mut leave = pin!(async {
        tokio::select! {
            () = goaway => if grace_if_retired().is_some() {
                Box::pin(sleep(LAST_REQUEST)).await;
            },
            // A web port ends its connections itself.
            _ = origin.connection.has_to_go(), if origin.is_for_visitors() => {}
        }
    });

    let mut unread = Vec::new();
    let upgraded = loop {
        // Boxed, so that a connection that is idle or upgraded does not keep the memory of hyper.
        match Box::pin(serve_requests(io, unread.into(), service.clone(), &origin, leave.as_mut())).await {
            Some(Next::Upgraded(upgraded)) => break upgraded,
            Some(Next::Idle(idle, begun)) => (io, unread) = (idle, begun),
            None => return,
        }
        origin.connection.has_freed_memory();
        let Some(next) = next_byte(&mut io, leave.as_mut()).await else { return };
        unread.push(next);
    };

    let _calling = origin.connection.call();
    tokio::select! {
        () = upgraded => {}
        _ = origin.connection.has_to_go() => {}
    }
}

/// What becomes of a connection that stays open without hyper.
enum Next {
    /// It waits for its next request, of which it may have the first bytes.
    Idle(Box<dyn Io>, Vec<u8>),
    Upgraded(BoxFuture<'static, ()>),
}

/// Waits for the next request. `None` if the connection has ended.
async fn next_byte(io: &mut Box<dyn Io>, leave: Pin<&mut impl Future<Output = ()>>) -> Option<u8> {
    tokio::select! {
        biased;
        read = timeout(IDLE_TIMEOUT, io.read_u8()) => return read.ok()?.ok(),
        () = leave => {}
    }
    let _ = timeout(LINGER, io.shutdown()).await;
    None
}

/// `unread` is what has been taken from `io` already. Returns `None` if the connection has ended.
async fn serve_requests(
    io: Box<dyn Io>,
    unread: Bytes,
    service: Handler,
    origin: &Origin,
    leave: Pin<&mut impl Future<Output = ()>>,
) -> Option<Next> {
    let (activity, upgrade) = (Arc::<Activity>::default(), Upgrade::default());
    // hyper wants a service that it need not change.
    let service = Box::new(Mutex::new(service));
    let (activity, upgrade) = (&activity, &upgrade);
    let answer = service_fn(move |request| answer(&mut service.lock(), request, origin, activity, upgrade));
    let hook = Watcher { activity: activity.clone(), unread: Unread(unread) };
    let io = TokioIo::new(Hooked { io, hook });
    let mut served = origin.audience.builder().serve_connection(io, answer);

    // This task runs for each request and each reply. The set polls these two only when they are woken.
    let waited = pin!(activity.has_waited().map(Event::Waited));
    let mut events = FuturesUnordered::from_iter([leave.map(|()| Event::Leave).left_future()]);
    if origin.is_for_visitors() {
        events.push(waited.right_future());
    }
    let mut is_leaving = false;
    let ended = loop {
        let event = tokio::select! {
            biased;
            ended = poll_fn(|cx| served.poll_without_shutdown(cx)) => break ended,
            Some(event) = events.next() => event,
        };
        match event {
            Event::Leave => {
                is_leaving = true;
                Pin::new(&mut served).graceful_shutdown();
            }
            Event::Waited(Waited::ForRequest) if !is_leaving => {
                let http1::Parts { io, read_buf, .. } = served.into_parts();
                return Some(Next::Idle(io.into_inner().io, read_buf.to_vec()));
            }
            Event::Waited(_) => return None,
        }
    };

    let http1::Parts { io, read_buf, .. } = served.into_parts();
    let mut io = io.into_inner().io;
    match (ended, upgrade.replace(None)) {
        (Ok(()), Some(then)) => return Some(Next::Upgraded(then(io, Bytes::copy_from_slice(&read_buf)))),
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
    Waited(Waited),
}

fn answer<'a>(
    service: &mut Handler,
    request: Request<Incoming>,
    origin: &Origin,
    activity: &Arc<Activity>,
    upgrade: &'a Upgrade,
) -> impl Future<Output = Result<Response<Body>, !>> + use<'a> {
    let is_ambiguous =
        request.headers().contains_key(header::TRANSFER_ENCODING) && activity.head_has_length();
    let exchange = activity.begin(origin.connection.call());
    let mut request = request.map(|body| activity.watch(body));
    if is_ambiguous {
        origin.refused_head(StatusCode::BAD_REQUEST);
        return ready(Ok(ambiguous())).left_future();
    }
    let extensions = request.extensions_mut();
    extensions.insert(origin.connection.peer());
    if let Some(info) = &origin.info {
        extensions.insert(info.clone());
    }
    if let Some(caller) = &origin.caller {
        extensions.insert(caller.clone());
    }
    let reply = service.call(request).map(move |Ok(mut reply)| {
        if let Some(asked) = reply.extensions_mut().remove::<Upgrade>() {
            upgrade.replace(asked.replace(None));
        } else if grace_if_retired().is_some() {
            reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(reply.map(|body| exchange.until_end_of(body)))
    });
    reply.right_future()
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

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::stream;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio::{
        io::{DuplexStream, duplex},
        time::Instant,
    };
    use tonic::Status;

    use super::*;
    use crate::{connections::Connections, peer::Peer};

    /// Serves one connection, on which each reply is the path of its request, while `caller` runs.
    async fn with_connection(goaway: BoxFuture<'static, ()>, caller: impl AsyncFnOnce(DuplexStream)) {
        let place = Connections::new(1).admit(Peer::User(0)).await.unwrap();
        let origin = Origin {
            info: None,
            connection: place.connection(),
            caller: None,
            observer: None,
            audience: Audience::Visitors,
        };
        let echo = tower::service_fn(|request: Request<Body>| {
            let text = Bytes::from(format!("{}\n", request.uri().path()));
            let body = if text == "/breaks-off\n" {
                let frames = [Ok(Frame::data(text)), Err(Status::unavailable("its server has died"))];
                Body::new(StreamBody::new(stream::iter(frames)))
            } else {
                Body::new(Full::new(text))
            };
            ready(Ok(Response::new(body)))
        });
        let (ours, theirs) = duplex(1 << 20);
        tokio::join!(serve(Box::new(ours), Handler::new(echo), origin, goaway), caller(theirs));
    }

    async fn ask(io: &mut DuplexStream, path: &str) {
        io.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
        let mut reply = Vec::new();
        while !reply.ends_with(format!("\r\n\r\n{path}\n").as_bytes()) {
            reply.push(io.read_u8().await.unwrap());
        }
        assert!(reply.starts_with(b"HTTP/1.1 200"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_takes_requests_after_any_pause_until_its_idle_time_is_over() {
        with_connection(pending().boxed(), async |mut io| {
            for seconds in [0, 1, 2, 3, 4, 5, 6, 170] {
                sleep(Duration::from_secs(seconds)).await;
                ask(&mut io, &format!("/after/{seconds}")).await;
            }
            let idle_since = Instant::now();
            io.read_u8().await.unwrap_err();
            assert!((180..=184).contains(&idle_since.elapsed().as_secs()));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_gets_the_beginning_of_a_reply_that_breaks_off_at_once() {
        with_connection(pending().boxed(), async |mut io| {
            io.write_all(b"GET /breaks-off HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
            let mut reply = String::new();
            io.read_to_string(&mut reply).await.unwrap();
            assert!(reply.starts_with("HTTP/1.1 200") && reply.ends_with("/breaks-off\n\r\n"), "{reply}");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_that_begins_on_an_idle_connection_has_the_usual_time() {
        with_connection(pending().boxed(), async |mut io| {
            sleep(Duration::from_secs(60)).await;
            io.write_all(b"G").await.unwrap();
            let begun = Instant::now();
            io.read_u8().await.unwrap_err();
            assert_eq!(begun.elapsed().as_secs(), 12);
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed_when_its_server_stops() {
        let begun = Instant::now();
        with_connection(sleep(Duration::from_secs(60)).boxed(), async |mut io| {
            ask(&mut io, "/").await;
            io.read_u8().await.unwrap_err();
            assert_eq!(begun.elapsed().as_secs(), 60);
        })
        .await;
    }
}
