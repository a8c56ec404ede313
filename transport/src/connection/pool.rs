//! The connections to one server. A second one is opened when there is work for two: one task does all I/O of a
//! connection, so it can only use one core. More are opened while all streams of the others are taken.
//! Additional connections are closed again when they are idle.

use std::{
    pin::pin,
    sync::{Arc, MutexGuard, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Request, Response, Uri, header::USER_AGENT};
use tokio::{
    runtime::{self, Handle},
    sync::{Notify, Semaphore, SemaphorePermit},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use wardkeep_proto::{headers::find_header, http2::ReceivedBody, sync::Mutex};

use crate::connection::{
    BoxError, ConnectError, Connection, Dialer, Driver, NotSent, Reply, SentRequest, Silent, endpoint::Pings,
};

/// Connections to one server at a time. A proxy puts the calls of many callers on them, and each of those would have had a
/// connection of its own. With this many, a server that allows only 10 streams on each still gets 640 calls.
pub const MAX_CONNECTIONS: usize = 64;
/// Connections that are opened only to use more cores.
const MAX_FOR_SPEED: usize = 4;
/// A call that waits this long for a free stream is counted and logged. A shorter wait is usual while a connection opens.
const LONG_WAIT: Duration = Duration::from_secs(1);
/// Pause between two log lines about calls that wait.
const WARNING_PAUSE: Duration = Duration::from_secs(30);
/// Calls in progress on a connection from which on another one is worth it, although streams are free: more
/// threads share the work then. With fewer calls, too few of them would share a write.
const BUSY: usize = 24;
/// An additional connection is closed if no call has used it for this long. The first one stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after an additional connection could not be opened. Calls wait for a free stream meanwhile.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const AGENT: &str = concat!("wardkeep-client/", env!("CARGO_PKG_VERSION"));

pub struct Pool {
    /// The server's address.
    uri: Uri,
    dialer: Dialer,
    open: Mutex<Open>,
    /// One permit for each free stream. A permit leaves the semaphore a moment before its stream is taken, so
    /// there may be fewer permits than free streams, but never more.
    free: Semaphore,
    /// Notified when an attempt to open a connection has ended, and when a connection has ended.
    changed: Notify,
    /// The pools that take the place of this one, if each runtime has its own.
    of_runtimes: Mutex<Vec<(runtime::Id, Arc<Self>)>>,
}

#[derive(Default)]
struct Open {
    connections: Vec<PooledConnection>,
    /// A connection is being opened. There is one attempt at a time.
    opening: bool,
    /// How many attempts to open a connection have failed.
    failures: u64,
    /// The latest failure, and when it happened.
    latest: Option<(ConnectError, Instant)>,
    /// When it was last logged that calls wait.
    warned_at: Option<Instant>,
}

impl Open {
    /// Whether a connection could not be opened a moment ago.
    fn has_just_failed(&self) -> bool {
        self.latest.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_PAUSE)
    }
}

/// A connection that new calls may use.
struct PooledConnection {
    connection: Arc<Connection>,
    /// Streams that the server allowed when it was last looked at.
    allowed: usize,
    /// Streams in use.
    taken: usize,
    /// Whether a call has used it since the last check for idle connections.
    used: bool,
}

impl PooledConnection {
    fn free(&self) -> usize {
        self.allowed.saturating_sub(self.taken)
    }

    /// Takes over the server's latest limit, and adjusts the permits to it. Returns whether it has changed.
    fn follow_limit(&mut self, permits: &Semaphore) -> bool {
        let allowed = self.connection.streams();
        if allowed == self.allowed {
            return false;
        }
        let before = self.free();
        self.allowed = allowed;
        permits.add_permits(self.free().saturating_sub(before));
        permits.forget_permits(before.saturating_sub(self.free()));
        true
    }
}

/// Permission to send one request. The stream is free again when this, or the body of the reply, is dropped.
pub struct Stream {
    pool: Arc<Pool>,
    connection: Arc<Connection>,
}

impl Pool {
    /// Creates a pool without connections. The first call opens one.
    pub fn new(uri: Uri, dialer: Dialer) -> Self {
        let (free, changed) = (Semaphore::new(0), Notify::new());
        Self { uri, dialer, open: Mutex::default(), free, changed, of_runtimes: Mutex::default() }
    }

    /// The pool for calls from the current runtime. That is this one, unless each runtime has its own connections.
    pub fn here(self: &Arc<Self>) -> Arc<Self> {
        if !self.dialer.connects_each_runtime {
            return self.clone();
        }
        let current = Handle::current().id();
        let mut pools = self.of_runtimes.lock();
        if let Some((_, pool)) = pools.iter().find(|(runtime, _)| *runtime == current) {
            return pool.clone();
        }
        let pool = Arc::new(Self::new(self.uri.clone(), self.dialer.clone()));
        pools.push((current, pool.clone()));
        pool
    }

    /// Opens a new connection, and closes it again. gRPC's libraries answer one while all handlers are busy.
    // Boxed so that HTTP/2 is compiled here, and not once more in each crate that calls it.
    pub fn handshake(&self) -> BoxFuture<'_, Result<(), ConnectError>> {
        Box::pin(async { self.dialer.open(&self.uri).await.map(drop) })
    }

    /// Waits for a free stream. Without `pings`, somebody else watches the server, and the way to it is short.
    ///
    /// If no connection is open, this takes as long as the connect timeout at most. If all streams are taken,
    /// it waits without a limit, as gRPC's own clients do, and says so in the log.
    ///
    /// # Errors
    /// Fails if no connection is open and none could be opened.
    pub async fn stream(self: &Arc<Self>, pings: Option<Pings>) -> Result<Stream, ConnectError> {
        if let Ok(permit) = self.free.try_acquire()
            && let Some(stream) = self.take(permit, pings)
        {
            return Ok(stream);
        }
        Box::pin(self.wait(pings)).await
    }

    async fn wait(self: &Arc<Self>, pings: Option<Pings>) -> Result<Stream, ConnectError> {
        let mut before = self.open.lock().failures;
        // Created once, outside the loop: the semaphore is fair, so the call keeps its place in the queue.
        let mut permit = pin!(self.free.acquire());
        let mut long_wait = pin!(sleep(LONG_WAIT).fuse());
        loop {
            let mut changed = pin!(self.changed.notified());
            // Registered before `open_another` looks at the state, so that no change after that is missed.
            changed.as_mut().enable();
            self.open_another(&mut before, pings)?;
            tokio::select! {
                biased;
                Ok(free) = &mut permit => match self.take(free, pings) {
                    Some(stream) => return Ok(stream),
                    None => permit.set(self.free.acquire()),
                },
                () = changed => {}
                () = &mut long_wait => self.report_wait(),
            }
        }
    }

    /// Tells the operator that a call waits because of the server's limit.
    fn report_wait(&self) {
        let mut open = self.open.lock();
        // Without a connection, the call waits for that, and gets an error if it does not come.
        let Some(allowed) = open.connections.last().map(|shared| shared.allowed) else { return };
        self.dialer.stats.waited_for_stream.fetch_add(1, Relaxed);
        if open.warned_at.is_some_and(|at| at.elapsed() < WARNING_PAUSE) {
            return;
        }
        open.warned_at = Some(Instant::now());
        let connections = open.connections.len();
        let no_more = match &open.latest {
            Some((error, _)) if connections < MAX_CONNECTIONS => {
                format!(", and another one has failed ({error})")
            }
            _ => String::new(),
        };
        drop(open);
        tracing::warn!(
            server = %self.uri,
            "calls wait for a free stream: the server allows {allowed} calls on a connection (MAX_CONCURRENT_STREAMS), \
             {connections} connections are full{no_more}; raise its limit, or add servers"
        );
    }

    /// Takes a stream for a permit. `None` if the permit belonged to a connection that has ended.
    fn take(self: &Arc<Self>, permit: SemaphorePermit<'_>, pings: Option<Pings>) -> Option<Stream> {
        permit.forget();
        let mut open = self.open.lock();
        loop {
            // Prefer the oldest connections, so that the newer ones become idle and can be closed.
            let free = open.connections.iter_mut().filter(|shared| shared.free() > 0);
            let shared = free.min_by_key(|shared| shared.taken.saturating_sub(BUSY))?;
            let is_worn = shared.connection.cancels.lock().total >= self.dialer.cancels.renew_after;
            if is_worn || !shared.connection.is_open() {
                self.dialer.stats.renewed.fetch_add(u64::from(is_worn), Relaxed);
                let which = shared.connection.clone();
                self.retire(&mut open, |shared| Arc::ptr_eq(&shared.connection, &which));
                continue;
            }
            if shared.follow_limit(&self.free) {
                continue;
            }
            (shared.taken, shared.used) = (shared.taken + 1, true);
            let stream = Stream { pool: self.clone(), connection: shared.connection.clone() };
            let is_busy = shared.taken > BUSY && !self.dialer.connects_each_runtime;
            if is_busy && open.connections.len() < MAX_FOR_SPEED && !open.has_just_failed() {
                self.start_opening(open, pings);
            }
            return Some(stream);
        }
    }

    fn give_back(&self, connection: &Arc<Connection>) {
        let mut open = self.open.lock();
        if let Some(shared) = open.connections.iter_mut().find(|s| Arc::ptr_eq(&s.connection, connection)) {
            shared.taken -= 1;
            if shared.free() > 0 {
                self.free.add_permits(1);
            }
        }
    }

    /// Removes connections from the pool, so that new calls do not use them. Calls that run on them finish
    /// there.
    fn retire(&self, open: &mut Open, which: impl Fn(&PooledConnection) -> bool) {
        for retired in open.connections.extract_if(.., |shared| which(shared)) {
            // Some permits may have been handed out already. `take` returns `None` for those.
            self.free.forget_permits(retired.free());
        }
    }

    /// Starts to open a connection, unless a stream is free, one is being opened, or the limit is reached.
    ///
    /// `before` is the number of failures that the caller ignores: those from before it began to wait, and
    /// those of additional connections.
    ///
    /// # Errors
    /// Fails if no connection is open, and an attempt to open one has failed since.
    fn open_another(self: &Arc<Self>, before: &mut u64, pings: Option<Pings>) -> Result<(), ConnectError> {
        let mut open = self.open.lock();
        self.retire(&mut open, |shared| !shared.connection.is_open());
        for shared in &mut open.connections {
            shared.follow_limit(&self.free);
        }
        // A connection may have opened since the caller saw that no stream is free.
        if self.free.available_permits() > 0 {
            return Ok(());
        }
        let first = open.connections.is_empty();
        if !first {
            *before = open.failures;
        }
        match &open.latest {
            Some((error, _)) if open.failures > *before => return Err(error.clone()),
            _ if !first && open.has_just_failed() => return Ok(()),
            _ => {}
        }
        if open.connections.len() < MAX_CONNECTIONS {
            self.start_opening(open, pings);
        }
        Ok(())
    }

    /// Starts to open a connection, unless one is being opened.
    fn start_opening(self: &Arc<Self>, mut open: MutexGuard<'_, Open>, pings: Option<Pings>) {
        if !std::mem::replace(&mut open.opening, true) {
            // A runtime that shuts down drops the task at once, and that needs the lock.
            drop(open);
            let error = Some(ConnectError::new("the async runtime is shutting down"));
            let opening = Opening { pool: self.clone(), error };
            self.dialer.tasks.spawn(self.dialer.closer.until_closed(opening.run(pings)));
        }
    }

    /// Removes this connection if it is not the only one and no call has used it since the last check.
    /// Returns whether it is no longer in the pool.
    fn close_if_idle(&self, which: &Weak<Connection>) -> bool {
        let mut open = self.open.lock();
        let is_it = |shared: &PooledConnection| std::ptr::eq(Arc::as_ptr(&shared.connection), which.as_ptr());
        let further = open.connections.len() > 1;
        let Some(shared) = open.connections.iter_mut().find(|shared| is_it(shared)) else { return true };
        let used = std::mem::take(&mut shared.used) || shared.taken > 0;
        if further && !used {
            self.retire(&mut open, is_it);
        }
        further && !used
    }
}

/// An attempt to open a connection. Dropping it ends the attempt and wakes the calls that wait for it.
struct Opening {
    pool: Arc<Pool>,
    /// Why it has failed.
    error: Option<ConnectError>,
}

impl Opening {
    /// Opens the connection and drives it until it ends.
    async fn run(mut self, pings: Option<Pings>) {
        self.error = None;
        let pool = Arc::downgrade(&self.pool);
        let (connection, driver) = match self.pool.dialer.open(&self.pool.uri).await {
            Ok((connection, driver)) => (Arc::new(connection), driver),
            Err(error) => return self.error = Some(error),
        };
        let (which, streams) = (Arc::downgrade(&connection), connection.streams());
        let further = {
            let mut open = self.pool.open.lock();
            open.connections.push(PooledConnection { connection, allowed: streams, taken: 0, used: true });
            self.pool.free.add_permits(streams);
            open.connections.len() > 1
        };
        let (stats, server) = (self.pool.dialer.stats.clone(), self.pool.uri.clone());
        drop(self);
        if let Err(error) = drive(driver, pings, &pool, &which, further).await {
            stats.connections_lost.fetch_add(1, Relaxed);
            if error.is::<Silent>() {
                // Its calls only see that the connection has ended.
                tracing::warn!(%server, "closed a connection, because {error}");
            } else {
                tracing::debug!(%server, %error, "an HTTP/2 connection failed");
            }
        }
        // Calls that wait for one of its streams need another connection.
        if let Some(pool) = pool.upgrade() {
            pool.changed.notify_waiters();
        }
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        let mut open = self.pool.open.lock();
        open.opening = false;
        if let Some(error) = self.error.take() {
            open.failures += 1;
            open.latest = Some((error, Instant::now()));
        }
        drop(open);
        self.pool.changed.notify_waiters();
    }
}

/// Drives a connection until it ends. A `further` connection, one beside others, is closed when it is idle.
async fn drive(
    driver: Driver,
    pings: Option<Pings>,
    pool: &Weak<Pool>,
    which: &Weak<Connection>,
    further: bool,
) -> Result<(), BoxError> {
    // The pool has one reference, and each call another.
    let mut running = pin!(driver.run(pings, || which.strong_count() > 1));
    let idle = async {
        loop {
            sleep(IDLE_TIMEOUT).await;
            if pool.upgrade().is_none_or(|pool| pool.close_if_idle(which)) {
                return;
            }
        }
    };
    tokio::select! {
        ended = &mut running => return ended,
        () = idle, if further => {}
    }
    running.await
}

impl Stream {
    /// Counts the request for the budget of resets.
    pub(crate) fn count(&self) -> SentRequest {
        SentRequest::new(self.connection.clone())
    }

    /// Sends a request. The future waits for the headers of the reply.
    ///
    /// # Errors
    /// Fails with [`HeadersTooLarge`](crate::connection::http2::HeadersTooLarge) if the server would not
    /// accept the request's headers, or with the reason why no reply came.
    pub fn send(self, mut request: Request<Body>) -> Result<impl Future<Output = Reply> + Send, BoxError> {
        let mut target = std::mem::take(request.uri_mut()).into_parts();
        target.scheme = self.pool.uri.scheme().cloned();
        target.authority = self.pool.uri.authority().cloned();
        *request.uri_mut() = Uri::from_parts(target)?;
        let agent = match find_header(request.headers(), &USER_AGENT) {
            Some(own) => HeaderValue::from_bytes(&[own.as_bytes(), b" ", AGENT.as_bytes()].concat())?,
            None => HeaderValue::from_static(AGENT),
        };
        request.headers_mut().insert(USER_AGENT, agent);
        let connection = self.connection.clone();
        connection.check_headers(&request)?;
        let reply = connection.send(request, self).map_err(NotSent::or_other)?;
        Ok(reply.map(|reply| Ok(reply?.map(Body::new))))
    }

    /// Sends the request of somebody else as it is, and leaves all judgement to the server.
    pub fn pass_on(
        self,
        request: Request<Body>,
    ) -> Result<impl Future<Output = Result<Response<ReplyBody>, h2::Error>> + Send, h2::Error> {
        let connection = self.connection.clone();
        // Its caller may cancel it at any time.
        connection.cancels.lock().total += 1;
        connection.send(request, self)
    }
}

/// The body of a reply. It keeps its stream, and the task that sends the rest of the request.
pub type ReplyBody = ReceivedBody<(Option<AbortOnDropHandle<()>>, Stream)>;

impl Drop for Stream {
    fn drop(&mut self) {
        self.pool.give_back(&self.connection);
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncWriteExt as _, duplex};
    use wardkeep_balance::reset_budget::CancelLimits;

    use super::*;

    #[test]
    fn a_call_while_the_runtime_shuts_down_fails() {
        let (done, is_done) = std::sync::mpsc::channel();
        // If this hangs, the test fails all the same.
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let handle = runtime.handle().clone();
            let _context = handle.enter();
            drop(runtime);
            let limits = CancelLimits { per_second: 1, renew_after: 1 };
            let dialer = Dialer::new(None, Duration::from_secs(60), limits, Arc::default());
            let pool = Arc::new(Pool::new(Uri::from_static("http://h:1"), dialer));
            let failed = pool.stream(None).now_or_never().unwrap();
            done.send(failed.map(drop).unwrap_err().to_string()).unwrap();
        });
        let failed = is_done.recv_timeout(Duration::from_secs(10)).unwrap();
        assert_eq!(failed, "the async runtime is shutting down");
    }

    /// A call may find no free stream, and get to `open_another` only after a connection has opened.
    #[tokio::test]
    async fn no_further_connection_is_opened_while_streams_are_free() {
        let opened = Arc::new(Mutex::new(Vec::new()));
        let servers = opened.clone();
        let dial = wardkeep_proto::tls::boxed(tower::service_fn(move |_: Uri| {
            let servers = servers.clone();
            async move {
                // Large enough that neither side has to wait for the other to read.
                let (ours, mut theirs) = duplex(1 << 16);
                let no_limits = [0, 0, 0, 4, 0, 0, 0, 0, 0];
                theirs.write_all(&no_limits).await?;
                servers.lock().push(theirs);
                Ok::<_, std::io::Error>(TokioIo::new(ours))
            }
        }));
        let limits = CancelLimits { per_second: 1, renew_after: 1 };
        let dialer = Dialer::new(Some(dial), Duration::from_secs(60), limits, Arc::default());
        let pool = Arc::new(Pool::new(Uri::from_static("http://h:1"), dialer));
        let first = pool.stream(None).await.unwrap();
        let second = pool.wait(None).await.unwrap();
        assert!(Arc::ptr_eq(&first.connection, &second.connection));
        tokio::task::yield_now().await;
        assert_eq!(opened.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_that_the_server_sets_later_is_followed() {
        let (accepted, mut servers) = tokio::sync::mpsc::channel(2);
        let dial = wardkeep_proto::tls::boxed(tower::service_fn(move |_: Uri| {
            let accepted = accepted.clone();
            async move {
                let (ours, mut theirs) = duplex(1 << 16);
                theirs.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await?;
                accepted.send(theirs).await.unwrap();
                Ok::<_, std::io::Error>(TokioIo::new(ours))
            }
        }));
        let limits = CancelLimits { per_second: 1, renew_after: 1 };
        let dialer = Dialer::new(Some(dial), Duration::from_secs(60), limits, Arc::default());
        let pool = Arc::new(Pool::new(Uri::from_static("http://h:1"), dialer));
        let first = pool.stream(None).await.unwrap();
        let mut server = servers.recv().await.unwrap();
        let one_stream = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1];
        server.write_all(&one_stream).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        let second = pool.stream(None).await.unwrap();
        assert!(!Arc::ptr_eq(&first.connection, &second.connection));
    }
}
