//! The servers of a day. They only wait, for as long as the header `order` says.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs,
    future::pending,
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body};
use wardkeep_client::testing::Dice;
use wardkeep_proto::{headers::GRPC_STATUS, sync::Mutex};

use super::{Capacity, Hang, Order, Protocol, Route, Servers};

/// An empty gRPC message. HTTP replies have the same bytes.
pub(super) const MESSAGE: Bytes = Bytes::from_static(&[0; 5]);
/// The parts of a stream of tokens.
const TOKENS: u32 = 4;

/// How one copy is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// Nothing is wrong.
    #[default]
    Healthy,
    /// It answers nothing, not even a new connection.
    Paused,
    /// Requests take so many times as long.
    Slow(u32),
    /// One request in so many fails at once.
    Fails(u64),
    /// Requests take a worker, and never end.
    Deadlocked,
    /// Its work and its connections end.
    Dead,
}

/// All copies of a service.
#[derive(Debug)]
pub struct Site {
    servers: Servers,
    /// By copy.
    workers: Vec<Semaphore>,
    database: Semaphore,
    conditions: Vec<watch::Sender<Condition>>,
    /// The IDs of the hangs that have happened.
    hangs: Mutex<BTreeSet<usize>>,
    shared_folder: Option<PathBuf>,
    tasks: TaskTracker,
    worked_micros: AtomicU64,
    attempts: AtomicU64,
}

/// Counts time as work until it is dropped.
struct Working<'a>(&'a Site, Instant);

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.worked_micros.fetch_add(self.1.elapsed().as_micros() as u64, Relaxed);
    }
}

impl Site {
    /// Nothing runs until a copy gets a connection or an order. Copies in several processes need a `shared_folder` for their hangs.
    pub fn new(servers: Servers, shared_folder: Option<PathBuf>) -> Arc<Self> {
        let (workers, connections) = match servers.capacity {
            Capacity::Workers(workers) => (workers, Semaphore::MAX_PERMITS),
            Capacity::Unlimited => (Semaphore::MAX_PERMITS, Semaphore::MAX_PERMITS),
            Capacity::Database(connections) => (Semaphore::MAX_PERMITS, connections),
        };
        Arc::new(Self {
            servers,
            workers: (0..servers.copies).map(|_| Semaphore::new(workers)).collect(),
            database: Semaphore::new(connections),
            conditions: (0..servers.copies).map(|_| watch::Sender::default()).collect(),
            hangs: Mutex::default(),
            shared_folder,
            tasks: TaskTracker::new(),
            worked_micros: 0.into(),
            attempts: 0.into(),
        })
    }

    /// Changes how a copy is.
    pub fn set_condition(&self, copy: usize, condition: Condition) {
        self.conditions[copy].send_replace(condition);
    }

    /// How a copy is.
    pub fn condition(&self, copy: usize) -> Condition {
        *self.conditions[copy].borrow()
    }

    /// How many workers of a copy are free.
    pub fn free_workers(&self, copy: usize) -> usize {
        if self.condition(copy) == Condition::Paused { 0 } else { self.workers[copy].available_permits() }
    }

    /// How many more requests all copies together could work on.
    pub fn free_slots(&self) -> usize {
        let workers = (0..self.servers.copies).map(|copy| self.free_workers(copy));
        workers.fold(0, usize::saturating_add).min(self.database.available_permits())
    }

    /// Waits until all work has ended. Returns how much it was, and how many orders have arrived.
    pub async fn finish(&self) -> (Duration, u64) {
        self.tasks.close();
        self.tasks.wait().await;
        (self.worked(), self.attempts.load(Relaxed))
    }

    /// The work that has ended so far.
    pub fn worked(&self) -> Duration {
        Duration::from_micros(self.worked_micros.load(Relaxed))
    }

    /// Gives an order to a copy. The stream has an item for each part of the reply, and none if the request fails.
    pub fn order(self: &Arc<Self>, copy: usize, order: Order) -> impl Stream<Item = ()> + use<> {
        self.attempts.fetch_add(1, Relaxed);
        let (reply, mut parts) = mpsc::channel(TOKENS as usize);
        let site = self.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = site.until_dead(copy) => {}
                () = site.work(copy, order, &reply) => {}
                () = reply.closed(), if site.servers.can_cancel => {}
            }
        });
        stream::poll_fn(move |cx| parts.poll_recv(cx))
    }

    async fn work(&self, copy: usize, Order { route, cost, hang }: Order, reply: &mpsc::Sender<()>) {
        let hang = hang.filter(|hang| self.is_first(hang));
        self.until_awake(copy).await;
        let _worker = self.workers[copy].acquire().await;
        match self.condition(copy) {
            Condition::Slow(times) if route != Route::Poll => sleep(cost * (times - 1)).await,
            Condition::Fails(one_in)
                if Dice::new(self.attempts.load(Relaxed)).number().is_multiple_of(one_in) =>
            {
                return;
            }
            Condition::Deadlocked => pending().await,
            _ => {}
        }
        if let Some(hang) = hang {
            sleep(hang.lasts).await;
        }

        let _connection = match route {
            Route::Report | Route::Poll => None,
            _ => Some(self.database.acquire().await),
        };
        let parts = if route == Route::Chat { TOKENS } else { 1 };
        for _ in 0..parts {
            let working = (route != Route::Poll).then(|| Working(self, Instant::now()));
            sleep(cost / parts).await;
            drop(working);
            self.until_awake(copy).await;
            let _ = reply.try_send(());
        }
    }

    /// Whether no copy has had the request with this hang before.
    fn is_first(&self, hang: &Hang) -> bool {
        match &self.shared_folder {
            Some(folder) => fs::create_dir(folder.join(format!("hang-{}", hang.id))).is_ok(),
            None => self.hangs.lock().insert(hang.id),
        }
    }

    async fn until_awake(&self, copy: usize) {
        let _ = self.conditions[copy].subscribe().wait_for(|now| *now != Condition::Paused).await;
    }

    async fn until_dead(&self, copy: usize) {
        let _ = self.conditions[copy].subscribe().wait_for(|now| *now == Condition::Dead).await;
    }

    /// Waits until a copy has a free worker.
    pub async fn until_free(&self, copy: usize) {
        self.until_awake(copy).await;
        let _worker = self.workers[copy].acquire().await;
    }

    /// Serves a connection to a copy, until its other side closes it. After `finish`, it takes no more requests.
    pub async fn serve(
        self: Arc<Self>,
        copy: usize,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        finish: impl Future<Output = ()>,
    ) {
        let protocol = self.servers.protocol;
        self.until_awake(copy).await;
        let service = service_fn(|request| self.clone().answer(copy, request));
        let io = TokioIo::new(io);
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http2().max_concurrent_streams(None);
        let builder = if protocol == Protocol::Http { builder.http1_only() } else { builder.http2_only() };

        let mut connection = pin!(builder.serve_connection(io, service));
        tokio::select! {
            biased;
            () = self.until_dead(copy) => return,
            _ = &mut connection => return,
            () = finish => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }

    fn failure(&self) -> Response<Body> {
        if self.servers.protocol == Protocol::Grpc {
            return Status::internal("it fails on purpose").into_http();
        }
        let mut reply = Response::new(Body::empty());
        *reply.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        reply
    }

    async fn answer(
        self: Arc<Self>,
        copy: usize,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let order =
            request.headers().get("order").and_then(|it| serde_json::from_slice::<Order>(it.as_bytes()).ok());
        let Some(order) = order else {
            if self.servers.has_free_checks {
                self.until_awake(copy).await;
            } else {
                self.until_free(copy).await;
            }
            return Ok(Status::unimplemented("").into_http());
        };
        let mut parts = self.order(copy, order);
        let first = parts.next().await;
        if first.is_none() {
            return Ok(self.failure());
        }

        let frames = stream::iter(first).chain(parts).map(|()| Frame::data(MESSAGE));
        let success = || HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(0))]);
        let (kind, end) = match self.servers.protocol {
            Protocol::Grpc => ("application/grpc", Some(Frame::trailers(success()))),
            Protocol::Http if order.route == Route::Chat => ("text/event-stream", None),
            Protocol::Http => ("text/plain", None),
        };
        let mut reply =
            Response::new(Body::new(StreamBody::new(frames.chain(stream::iter(end)).map(Ok::<_, Status>))));
        reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        reply.headers_mut().insert("copy", copy.into());
        Ok(reply)
    }
}
