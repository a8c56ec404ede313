//! The connections to one HTTP server.
//!
//! A server may close an idle connection just when a request is on its way. Then nobody knows whether it was carried out. A safe
//! request is simply sent again. Any other takes a connection that was used a moment ago, or a new one.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    runtime::{self, Handle},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;
use tower::BoxError;
use wardkeep_proto::{
    hooked_io::{Hooked, IgnoreClosed},
    sync::Mutex,
    tls::Io,
};

use super::{Connect, driver::Driver, request::Upload};
use crate::connection::Closer;

/// No server closes a connection for being idle this long.
const JUST_USED: Duration = Duration::from_millis(20);

/// Idle connections are closed after this time. Of the usual servers, gunicorn closes them first, after 2 s.
pub(super) const MAX_IDLE_TIME: Duration = Duration::from_secs(1);

const MAX_IDLE_CONNECTIONS: usize = 512;

/// A connection holds at most so much of a body in each direction. This is also the largest head of a reply.
const MAX_BUFFER_BYTES: usize = 96 << 10;

/// Which connections a request may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    Idle,
    JustUsed,
    Never,
}

pub(super) struct Pool {
    connect: Connect,
    /// The latest is last.
    idle: Mutex<Vec<Idle>>,
    /// The requests of HTTP/2 share one for each runtime.
    shared: tokio::sync::Mutex<Vec<Http2>>,
    pub(super) closer: Closer,
}

struct Http1 {
    sender: http1::SendRequest<Upload>,
    driver: Driver,
    /// The one that watches its socket. A request from another would wake a second thread.
    runtime: runtime::Id,
}

#[derive(Clone)]
struct Http2 {
    sender: http2::SendRequest<Upload>,
    _task: Arc<AbortOnDropHandle<()>>,
    runtime: runtime::Id,
}

struct Idle {
    connection: Box<Http1>,
    since: Instant,
}

enum Sender {
    Http1(Box<Http1>, Arc<Pool>),
    Http2(Box<Http2>),
}

/// A connection for one request.
pub(super) struct Connection {
    sender: Sender,
    /// It has had other requests.
    pub(super) is_reused: bool,
}

impl Http1 {
    /// Nobody polls an idle connection, so only this finds out that its server has closed it.
    fn is_ready(&mut self) -> bool {
        let Self { sender, driver, .. } = self;
        let polled = driver.poll(&mut Context::from_waker(Waker::noop()), |cx| sender.poll_ready(cx));
        matches!(polled, Poll::Ready(Ok(())))
    }
}

impl Pool {
    pub(super) fn new(connect: Connect) -> Arc<Self> {
        let (idle, shared, closer) = Default::default();
        Arc::new(Self { connect, idle, shared, closer })
    }

    /// Closes the connections that have been idle for so long.
    pub(super) fn close_idle(&self, age: Duration) {
        self.idle.lock().retain(|idle| idle.since.elapsed() < age);
    }

    /// Opens a connection, and speaks nothing on it.
    pub(super) async fn open(&self) -> Result<Box<dyn Io>, BoxError> {
        (self.connect)().await
    }

    pub(super) async fn http1(self: &Arc<Self>, reuse: Reuse) -> Result<Connection, BoxError> {
        let idle = self.take_idle(reuse);
        let is_reused = idle.is_some();
        let connection = match idle {
            Some(mut connection) => {
                connection.driver.attach();
                connection
            }
            None => self.open_http1().await?,
        };
        Ok(Connection { sender: Sender::Http1(connection, self.clone()), is_reused })
    }

    fn take_idle(&self, reuse: Reuse) -> Option<Box<Http1>> {
        let max_age = match reuse {
            Reuse::Idle => MAX_IDLE_TIME,
            Reuse::JustUsed => JUST_USED,
            Reuse::Never => return None,
        };
        let (here, mut idle) = (Handle::current().id(), self.idle.lock());
        let latest =
            idle.iter_mut().rposition(|it| it.connection.runtime == here && it.connection.is_ready())?;
        let age = idle[latest].since.elapsed();
        if age >= MAX_IDLE_TIME {
            // The earlier ones are even older.
            idle.drain(..=latest);
        }
        (age < max_age).then(|| idle.remove(latest).connection)
    }

    // Boxed, like the next one, so that hyper's client is compiled here, and not once more in each crate that calls it.
    fn open_http1(&self) -> BoxFuture<'_, Result<Box<Http1>, BoxError>> {
        Box::pin(async {
            let socket = TokioIo::new(Hooked { io: self.open().await?, hook: IgnoreClosed });
            let mut builder = http1::Builder::new();
            builder.title_case_headers(true).max_buf_size(MAX_BUFFER_BYTES);
            // RFC 9112, sections 5.1 and 5.2: a proxy mends these.
            builder
                .allow_spaces_after_header_name_in_responses(true)
                .allow_obsolete_multiline_headers_in_responses(true);
            // A program that prints a stray line among its headers still gets its page through, as with nginx.
            builder.ignore_invalid_headers_in_responses(true);
            let (sender, connection) = builder.handshake(socket).await?;
            let driver = Driver::new(Box::pin(self.closer.until_closed(connection.with_upgrades())));
            Ok(Box::new(Http1 { sender, driver, runtime: Handle::current().id() }))
        })
    }

    pub(super) async fn http2(&self) -> Result<Connection, BoxError> {
        let here = Handle::current().id();
        let mut shared = self.shared.lock().await;
        shared.retain(|it| !it.sender.is_closed());
        if let Some(open) = shared.iter().find(|it| it.runtime == here) {
            return Ok(Connection { sender: Sender::Http2(Box::new(open.clone())), is_reused: true });
        }
        let new = self.open_http2().await?;
        shared.push(new.clone());
        Ok(Connection { sender: Sender::Http2(Box::new(new)), is_reused: false })
    }

    fn open_http2(&self) -> BoxFuture<'_, Result<Http2, BoxError>> {
        Box::pin(async {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            // Replies that nobody reads must leave room for the others.
            builder.initial_stream_window_size(1 << 20).initial_connection_window_size(1 << 30);
            builder.max_header_list_size(MAX_BUFFER_BYTES as u32);
            let (sender, connection) = builder.handshake(TokioIo::new(self.open().await?)).await?;
            let runtime = Handle::current();
            let task = AbortOnDropHandle::new(runtime.spawn(self.closer.until_closed(connection)));
            Ok(Http2 { sender, _task: Arc::new(task), runtime: runtime.id() })
        })
    }
}

impl Connection {
    pub(super) fn is_http2(&self) -> bool {
        matches!(self.sender, Sender::Http2(..))
    }

    /// The error has the request if none of it was sent.
    #[expect(clippy::result_large_err, reason = "it is hyper's error")]
    pub(super) fn send(
        &mut self,
        request: Request<Upload>,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Request<Upload>>>> {
        let reply = match &mut self.sender {
            Sender::Http1(connection, _) => connection.sender.try_send_request(request).left_future(),
            Sender::Http2(connection) => connection.sender.try_send_request(request).right_future(),
        };
        self.drive(reply)
    }

    /// Waits for something that the connection brings.
    pub(super) async fn drive<F: Future>(&mut self, awaited: F) -> F::Output {
        let mut awaited = pin!(awaited);
        poll_fn(|cx| self.poll(cx, |cx| awaited.as_mut().poll(cx))).await
    }

    /// See [`Driver::poll`].
    pub(super) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut awaited: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        match &mut self.sender {
            Sender::Http1(connection, _) => connection.driver.poll(cx, awaited),
            Sender::Http2(_) => awaited(cx),
        }
    }

    /// See [`Driver::detach`].
    pub(super) fn detach(&mut self) {
        if let Sender::Http1(connection, _) = &mut self.sender {
            connection.driver.detach();
        }
    }

    /// Keeps the connection for another request.
    pub(super) fn give_back(self) {
        let Sender::Http1(connection, pool) = self.sender else { return };
        let mut idle = pool.idle.lock();
        if idle.len() < MAX_IDLE_CONNECTIONS && !connection.sender.is_closed() {
            idle.push(Idle { connection, since: Instant::now() });
        }
    }
}
