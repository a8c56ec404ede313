//! One HTTP/2 connection, and the limits that its server has set for it.
//!
//! Calls write to it directly, without a task between them and h2. Only the body of a request that is not
//! complete at once gets a task, which ends with its call.

use std::{
    future::{pending, poll_fn},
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
    BoxError, Io,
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

    /// Sends a request. Dropping the future cancels the call. It keeps `guard`, and so does the reply's
    /// body, until it is dropped.
    ///
    /// # Errors
    /// Fails with [`HeadersTooLarge`], or if the connection is closed.
    pub(super) fn send<G: Unpin + Send + 'static>(
        &self,
        request: Request<Body>,
        guard: G,
    ) -> Result<impl Future<Output = Reply> + Send + use<G>, BoxError> {
        if let Some(limit) = self.settings.max_header_bytes {
            check(&request, limit as usize)?;
        }
        let (head, body) = request.into_parts();
        let head = Request::from_parts(head, ());
        let (reply, stream) = match self.requests.clone().send_request(head, false) {
            Ok(sent) => sent,
            Err(error) if error.is_io() || error.is_go_away() => return Err(NotSent(error).into()),
            Err(error) => return Err(error.into()),
        };
        let sending = send_body(body, stream).map(|rest| AbortOnDropHandle::new(self.tasks.spawn(rest)));
        let receive = |stream| Body::new(ReceivedBody::new(stream, (sending, guard)));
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
    pub(super) async fn run(self, pings: Pings, is_used: impl Fn() -> bool) -> Result<(), BoxError> {
        let Self { mut connection, wider_window, pings: ping_pong, received, is_silent } = self;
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
            let Some(mut ping_pong) = ping_pong else { return pending().await };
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
    use super::*;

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
