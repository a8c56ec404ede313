//! One HTTP/2 connection, and the limits that its server has set for it.
//!
//! Calls write to it directly, without a task between them and h2. Only the body of a request that is not
//! complete at once gets a task, which ends with its call.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::{
    PingPong,
    client::{self, SendRequest},
};
use http::{Request, Response};
use tokio::{
    select,
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::body::Body;
use wardkeep_balance::reset_budget::Cancels;
use wardkeep_proto::{
    batched_writes::BatchedWrites,
    hooked_io::Hooked,
    http2::{ReceivedBody, ping, send_body},
    sync::Mutex,
};

use crate::connection::{
    BoxError, Io, ReplyBody, Stream,
    endpoint::{self, Pings},
    settings::{Settings, SettingsReader},
};

/// Bytes that each header counts in addition to its name and value (RFC 9113, section 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// Streams on one connection if the server has set no limit. A semaphore counts them, so it has to be a
/// number.
const UNLIMITED: usize = 1 << 20;

/// The way to a server may become slower. So after this much data, a ping measures it, with this pause between two. gRPC's servers
/// allow any number of pings while they send data.
const MEASURE_AFTER_BYTES: usize = 512 << 10;
const MEASURE_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Connection {
    requests: SendRequest<Bytes>,
    settings: Settings,
    tasks: TaskTracker,
    pub(super) cancels: Mutex<Cancels>,
    opened: Instant,
    /// It was closed because its server does not answer pings.
    is_silent: Arc<AtomicBool>,
}

impl Connection {
    /// Starts HTTP/2 on `io`, and waits for the server's SETTINGS. A connection that was only accepted may
    /// belong to a process that never answers. `tasks` gets those that send bodies. `io` has been `dialled` then.
    pub(super) async fn open(
        io: Box<dyn Io>,
        dialled: Instant,
        cancels_per_second: u32,
        tasks: TaskTracker,
    ) -> Result<(Self, Driver), BoxError> {
        let (io, settings) = SettingsReader::attach(io);
        let io = BatchedWrites::new(io);
        let received = io.received();
        let (requests, mut driven) = endpoint::http2_nearby().handshake(io).await?;
        let pings = driven.ping_pong();
        let settings = select! {
            biased;
            settings = settings => settings,
            ended = &mut driven => return Err(ended.err().map_or_else(|| CLOSED.into(), Into::into)),
        };
        let settings = settings.map_err(|_| CLOSED)??;
        let cancels = Mutex::new(Cancels::new(cancels_per_second));
        let is_silent = Arc::new(AtomicBool::new(false));
        let wider_window = endpoint::wider_window(dialled.elapsed());
        let driver =
            Driver { connection: driven, wider_window, pings, received, is_silent: is_silent.clone() };
        Ok((Self { requests, settings, tasks, cancels, opened: Instant::now(), is_silent }, driver))
    }

    /// How many calls may be in progress at a time. The server can change that.
    pub(super) fn streams(&self) -> usize {
        let most = match self.requests.current_max_send_streams() {
            // h2 may not have applied the first SETTINGS yet.
            usize::MAX => self.settings.max_streams.and_then(|most| usize::try_from(most).ok()),
            most => Some(most),
        };
        // A server may allow 0 streams for now. Then h2 holds the first call back until it allows more.
        most.unwrap_or(UNLIMITED).clamp(1, UNLIMITED)
    }

    /// Whether new requests can be sent. They cannot once the server has closed the connection, or has said
    /// that it will.
    pub(super) fn is_open(&self) -> bool {
        // h2 never waits here, because this clone has not sent a request.
        let ready = self.requests.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    /// Fails if the server has said that it does not accept such large headers.
    pub(super) fn check_headers(&self, request: &Request<Body>) -> Result<(), HeadersTooLarge> {
        self.settings.max_header_bytes.map_or(Ok(()), |limit| check(request, limit as usize))
    }

    /// Sends a request. Dropping the future cancels the call. It keeps `permit`, and so does the reply's
    /// body, until it is dropped.
    pub(super) fn send(
        &self,
        request: Request<Body>,
        permit: Stream,
    ) -> Result<impl Future<Output = Result<Response<ReplyBody>, h2::Error>> + Send + use<>, h2::Error> {
        let (head, body) = request.into_parts();
        let (reply, stream) = self.requests.clone().send_request(Request::from_parts(head, ()), false)?;
        let sending = send_body(body, stream).map(|rest| AbortOnDropHandle::new(self.tasks.spawn(rest)));
        let receive = |stream| ReceivedBody::new(stream, (sending, permit));
        Ok(reply.map(|reply| Ok(reply?.map(receive))))
    }
}

pub(crate) type Reply = Result<Response<Body>, BoxError>;

const CLOSED: &str = "the connection ended before the server sent its SETTINGS";

/// A request on its connection. It counts for the budget of resets.
pub(crate) struct SentRequest {
    connection: Arc<Connection>,
    number: u64,
}

impl SentRequest {
    pub(super) fn new(connection: Arc<Connection>) -> Self {
        let number = connection.cancels.lock().started();
        Self { connection, number }
    }

    /// The headers of the reply have arrived. `ours`: they are from a wardkeep node.
    pub(crate) fn answered(&self, ours: bool) {
        self.connection.cancels.lock().answered(self.number, ours);
    }

    /// Whether its connection was closed because the server does not answer pings.
    pub(crate) fn has_met_silence(&self) -> bool {
        self.connection.is_silent.load(SeqCst)
    }

    /// Whether its stream may be reset now, `age` after it was sent. If so, the reset is counted.
    pub(crate) fn may_reset(&self, now: Instant, age: Duration) -> bool {
        let at = now.saturating_duration_since(self.connection.opened);
        self.connection.cancels.lock().take(at, age)
    }
}

/// Does the connection's I/O.
pub(super) struct Driver {
    connection: client::Connection<BatchedWrites<Hooked<SettingsReader>>>,
    /// Set if the server is far.
    wider_window: Option<u32>,
    pings: Option<PingPong>,
    /// Number of bytes that the server has sent.
    received: Arc<AtomicUsize>,
    is_silent: Arc<AtomicBool>,
}

impl Driver {
    /// Runs until the connection ends, or until the server does not answer a ping. `is_used` says whether calls
    /// are in progress.
    ///
    /// # Errors
    /// Fails unless one of the two sides has closed the connection in order.
    pub(super) async fn run(self, pings: Option<Pings>, is_used: impl Fn() -> bool) -> Result<(), BoxError> {
        let Self { mut connection, wider_window, pings: ping_pong, received, is_silent } = self;
        let Some((pings, mut ping_pong)) = pings.zip(ping_pong) else { return Ok(connection.await?) };
        let (wider_window, is_busy) = (Mutex::new(wider_window), Notify::new());
        let mut measured_at = 0;
        let connection = poll_fn(|cx| {
            let polled = connection.poll_unpin(cx);
            // h2 takes it once the server has acknowledged our earlier SETTINGS.
            if wider_window.lock().take_if(|size| connection.set_initial_window_size(*size).is_ok()).is_some()
            {
                cx.waker().wake_by_ref();
            }
            if received.load(Relaxed).wrapping_sub(measured_at) >= MEASURE_AFTER_BYTES {
                measured_at = received.load(Relaxed);
                is_busy.notify_waiters();
            }
            polled
        });

        let (interval, limit) = pings.times();
        let silent = async {
            let (mut widest, mut measured) = (*wider_window.lock(), Duration::ZERO);
            loop {
                let busy = async {
                    sleep(MEASURE_PAUSE).await;
                    is_busy.notified().await;
                };
                let is_measuring = timeout(interval, busy).await.is_ok();
                if !is_measuring && pings != Pings::Quick && !is_used() {
                    continue;
                }
                let Some(round_trip) = ping(&mut ping_pong, limit, &received).await else { break };
                // One long round trip may be a pause of either process.
                let window = endpoint::wider_window(round_trip.min(measured));
                measured = if is_measuring { round_trip } else { Duration::ZERO };
                if window > widest {
                    widest = window;
                    *wider_window.lock() = window;
                }
            }
            // Before the connection is dropped, which wakes its calls.
            is_silent.store(true, SeqCst);
        };
        select! {
            biased;
            ended = connection => Ok(ended?),
            () = silent => Err(Silent.into()),
        }
    }
}

/// The connection was closed because its server seems to be frozen.
#[derive(Debug, thiserror::Error)]
#[error("the server does not answer pings")]
pub(super) struct Silent;

/// The connection has ended, or is about to, so the request was not sent.
#[derive(Debug, thiserror::Error)]
#[error("the connection was closed before the request was sent")]
pub(crate) struct NotSent(#[source] h2::Error);

impl NotSent {
    /// For the error with which h2 has not taken a request.
    pub(super) fn or_other(error: h2::Error) -> BoxError {
        if error.is_io() || error.is_go_away() { Self(error).into() } else { error.into() }
    }
}

/// The headers of a request are larger than the server accepts. The request was not sent, because a server
/// may close the connection, with all other calls on it, when it gets headers that are far too large.
#[derive(Debug, thiserror::Error)]
#[error("the request's headers have {size} bytes, the server accepts {limit}; the largest is {largest}")]
pub(crate) struct HeadersTooLarge {
    size: usize,
    limit: usize,
    /// The name and size of the largest header.
    largest: String,
}

fn check(request: &Request<Body>, limit: usize) -> Result<(), HeadersTooLarge> {
    let size = size(request);
    // h2 as a server refuses headers that have exactly the announced size.
    if size < limit {
        return Ok(());
    }
    let headers = request.headers();
    let total =
        |name: &http::HeaderName| headers.get_all(name).iter().map(|value| value.len()).sum::<usize>();
    let largest = headers.keys().map(|name| (total(name), name)).max_by_key(|(bytes, _)| *bytes);
    let largest = largest.map(|(bytes, name)| format!("{name} with {bytes}")).unwrap_or_default();
    Err(HeadersTooLarge { size, limit, largest })
}

/// The size of the request's headers as HTTP/2 counts it, pseudo-headers included.
fn size(request: &Request<Body>) -> usize {
    let uri = request.uri();
    let of = |name: &str, value: usize| name.len() + value + FIELD_OVERHEAD;
    let fields = request.headers().iter().map(|(name, value)| of(name.as_str(), value.len()));
    of(":method", request.method().as_str().len())
        + of(":scheme", uri.scheme_str().map_or(0, str::len))
        + of(":authority", uri.authority().map_or(0, |authority| authority.as_str().len()))
        + of(":path", uri.path_and_query().map_or(1, |path| path.as_str().len()))
        + fields.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split},
        sync::mpsc,
        time::sleep_until,
    };
    use wardkeep_proto::http2::has_room;

    use super::*;

    /// A connection to a server that sends an endless reply. What the client sends arrives after `delay` ms.
    fn link_to_endless_reply(delay: Arc<AtomicU64>, tasks: &TaskTracker) -> Box<dyn Io> {
        let ((client, near), (far, server)) = (duplex(1 << 20), duplex(1 << 20));
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (split(near), split(far));
        let (sent, mut on_the_way) = mpsc::channel(1_000);
        tasks.spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        tasks.spawn(async move {
            let mut bytes = Vec::new();
            while from_client.read_buf(&mut bytes).await.is_ok_and(|read| read > 0) {
                let arrives = Instant::now() + Duration::from_millis(delay.load(Relaxed));
                sent.send((arrives, std::mem::take(&mut bytes))).await.unwrap();
            }
        });
        tasks.spawn(async move {
            while let Some((arrives, bytes)) = on_the_way.recv().await {
                sleep_until(arrives).await;
                to_server.write_all(&bytes).await.unwrap();
            }
        });
        tasks.spawn(async move {
            let mut connection = h2::server::handshake(server).await.unwrap();
            let (_request, mut reply) = connection.accept().await.unwrap().unwrap();
            let mut body = reply.send_response(Response::new(()), false).unwrap();
            let send = async {
                while has_room(&mut body).await {
                    body.send_data(Bytes::from_static(&[0; 1 << 16]), false).unwrap();
                }
            };
            tokio::join!(connection.accept(), send);
        });
        Box::new(client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_widens_when_its_link_becomes_slow() {
        let delay = Arc::new(AtomicU64::new(1));
        let tasks = TaskTracker::new();
        let io = link_to_endless_reply(delay.clone(), &tasks);
        let (connection, driver) = Connection::open(io, Instant::now(), 1, tasks.clone()).await.unwrap();
        tasks.spawn(driver.run(Some(Pings::Allowed), || true));
        let request = Request::get("http://h/").body(()).unwrap();
        let (reply, _) = connection.requests.clone().send_request(request, true).unwrap();
        let mut body = reply.await.unwrap().into_body();
        let mut read_for = async |time| {
            let (end, mut bytes) = (Instant::now() + time, 0);
            while Instant::now() < end {
                let chunk = body.data().await.unwrap().unwrap();
                body.flow_control().release_capacity(chunk.len()).unwrap();
                bytes += chunk.len();
            }
            bytes
        };

        delay.store(50, Relaxed);
        let at_first = read_for(MEASURE_PAUSE).await;
        read_for(MEASURE_PAUSE * 3).await;
        let later = read_for(MEASURE_PAUSE).await;
        assert!(later > at_first * 5, "{at_first} bytes at first, {later} later");
    }

    #[test]
    fn headers_are_counted_as_the_server_does_and_the_largest_is_named() {
        let request = Request::post("http://h:1/a.B/C").header("x-big", "v".repeat(100)).header("y", "1");
        let request = request.body(Body::empty()).unwrap();
        let pseudo =
            [(7, 4), (7, 4), (10, 3), (5, 6)].iter().map(|(name, value)| name + value + 32).sum::<usize>();
        let all = pseudo + (5 + 100 + 32) + (1 + 1 + 32);
        assert_eq!(size(&request), all);
        assert!(check(&request, all + 1).is_ok());
        let refused = check(&request, all).unwrap_err().to_string();
        assert!(refused.ends_with("the largest is x-big with 100"), "{refused}");
    }
}
