//! Shared by the node's tests: a service that misbehaves on request, nodes that host it, and small helpers.

pub mod supervisor;

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{net::TcpListener, sync::watch};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, body::Body, transport::Channel};
use tonic_prost::ProstCodec;
pub use wardkeep_kit::*;
use wardkeep_node::{Node, NodeBuilder, Program, ServiceWard, Services, Ward, WardContext};
use wardkeep_proto::{
    Error,
    v1::{self, operator_client::OperatorClient},
};
use wardkeep_server::http2::{self, Limits};

/// Blocks threads until it is opened.
#[derive(Clone, Default)]
pub struct Gate(Arc<(Mutex<bool>, Condvar)>);

impl Gate {
    pub fn open(&self) {
        *self.0.0.lock().unwrap() = true;
        self.0.1.notify_all();
    }

    /// Blocks this thread until the gate is open, but not for ever if a test forgets to open it.
    pub fn pass(&self) {
        let guard = self.0.0.lock().unwrap();
        drop(self.0.1.wait_timeout_while(guard, PATIENCE, |open| !*open).unwrap());
    }
}

/// A counter. Tests can wait until it reaches a number.
#[derive(Clone)]
pub struct Counter(Arc<watch::Sender<u64>>);

impl Default for Counter {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl Counter {
    pub fn add(&self) {
        self.0.send_modify(|n| *n += 1);
    }

    pub fn get(&self) -> u64 {
        *self.0.borrow()
    }

    pub async fn reaches(&self, n: u64) {
        self.0.subscribe().wait_for(|now| *now >= n).await.unwrap();
    }
}

/// Increments its counter when it is dropped.
pub struct OnDrop(pub Counter);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.add();
    }
}

/// What a test can see and control inside the service.
#[derive(Clone, Default)]
pub struct Insides {
    pub started: Counter,
    pub dropped: Counter,
    pub cancelled: Counter,
    pub preempted: Counter,
    pub returned: Counter,
    pub gate: Gate,
    /// The time left that nested calls would inherit, in milliseconds.
    pub remaining_ms: Arc<AtomicU64>,
}

/// A service that misbehaves on request. The field `ward` selects what `StartWard` does (see [`make`]), and
/// `limit` what `WatchEvents` does.
#[derive(Clone)]
pub struct Trouble {
    pub insides: Insides,
}

type Events = Pin<Box<dyn Stream<Item = Result<v1::Event, Status>> + Send>>;

impl Trouble {
    async fn make(&self, request: Request<v1::WardRequest>) -> Result<Response<v1::WardOutcome>, Status> {
        let context = WardContext::of(&request).expect("calls have a context");
        let inside = self.insides.clone();
        let _dropped = OnDrop(inside.dropped.clone());
        inside.started.add();
        match request.get_ref().ward.as_str() {
            "panic" => panic!("asked to"),
            "panic in drop" => {
                struct Bomb;
                impl Drop for Bomb {
                    fn drop(&mut self) {
                        panic!("in drop");
                    }
                }
                let _bomb = Bomb;
                std::future::pending().await
            }
            "big" => {
                let ward = v1::Ward { status: "x".repeat(2_000), ..Default::default() };
                Ok(Response::new(v1::WardOutcome { before: Some(ward), after: None }))
            }
            "not found" => Err(Status::not_found("no such book")),
            "internal" => Err(Status::internal("secret")),
            "well-formed" => Err(Error::from(wardkeep_node::NodeError::Cancelled).into()),
            "forever" => std::future::pending().await,
            // Like a loop over a channel that is never empty.
            "busy" => loop {
                tokio::task::coop::consume_budget().await;
            },
            "moment" => {
                tokio::time::sleep(Duration::from_millis(5)).await;
                inside.returned.add();
                Ok(Response::new(Default::default()))
            }
            "gate" => {
                // A slow call that ends well: waits without blocking.
                let gate = inside.gate.clone();
                tokio::task::spawn_blocking(move || gate.pass()).await.unwrap();
                inside.returned.add();
                Ok(Response::new(Default::default()))
            }
            "deadline" => {
                let left = wardkeep_proto::context::current().unwrap();
                let left = left.remaining(tokio::time::Instant::now());
                inside.remaining_ms.store(u64::try_from(left.as_millis()).unwrap(), SeqCst);
                std::future::pending().await
            }
            "blocking" => {
                let work = context.blocking(move |context| {
                    inside.started.add();
                    inside.gate.pass();
                    if context.preempt_point().is_err() {
                        inside.preempted.add();
                    }
                    inside.returned.add();
                });
                work.await?;
                Ok(Response::new(Default::default()))
            }
            "preempted" => {
                let work = context.blocking(move |context| {
                    inside.started.add();
                    while context.preempt_point().is_ok() {
                        std::thread::yield_now();
                    }
                    inside.preempted.add();
                });
                work.await?;
                Ok(Response::new(Default::default()))
            }
            // A shell with this script.
            "program" => {
                let script = request.get_ref().reason.clone();
                let output = context.run(&Program::new("/bin/sh").arg("-c").arg(script)).await?;
                let printed = String::from_utf8_lossy(&output.stdout[..output.stdout.len().min(100)]);
                let status =
                    format!("{:?} {printed} {} {}", output.status.code(), output.stdout.len(), output.cut);
                let ward = v1::Ward { status, ..Default::default() };
                Ok(Response::new(v1::WardOutcome { before: None, after: Some(ward) }))
            }
            "park" => {
                inside.gate.pass();
                inside.returned.add();
                Ok(Response::new(Default::default()))
            }
            _ => {
                let mut ward = v1::Ward { incarnation: context.incarnation(), ..Default::default() };
                ward.status = request.into_inner().reason;
                Ok(Response::new(v1::WardOutcome { before: None, after: Some(ward) }))
            }
        }
    }
}

impl Trouble {
    async fn start_ward(
        &self,
        request: Request<v1::WardRequest>,
    ) -> Result<Response<v1::WardOutcome>, Status> {
        let context = WardContext::of(&request).expect("calls have a context");
        let (cancelled, cancellation) = (self.insides.cancelled.clone(), context.cancellation().clone());
        // A task of its own, because it must notice that the handler was dropped.
        tokio::task::spawn(async move {
            cancellation.cancelled().await;
            cancelled.add();
        });
        self.make(request).await
    }

    async fn watch_events(
        &self,
        request: Request<v1::WatchEventsRequest>,
    ) -> Result<Response<Events>, Status> {
        let dropped = OnDrop(self.insides.dropped.clone());
        let event = |sequence| v1::Event { sequence, ..Default::default() };
        self.insides.started.add();
        let events: Events = match request.get_ref().limit {
            // Two events, then a panic.
            1 => Box::pin(tokio_stream::iter(0u64..).map(move |i| {
                let _ = &dropped;
                assert!(i < 2, "mid-stream");
                Ok(event(i))
            })),
            // Large events without end.
            2 => Box::pin(tokio_stream::iter(0u64..).map(move |i| {
                let _ = &dropped;
                Ok(v1::Event { text: "x".repeat(64 * 1024), ..event(i) })
            })),
            // One, then silence.
            3 => Box::pin(tokio_stream::once(Ok(event(0))).chain(tokio_stream::pending()).map(move |e| {
                let _ = &dropped;
                e
            })),
            // One, then a bare status.
            4 => Box::pin(tokio_stream::iter([Ok(event(0)), Err(Status::data_loss("bare"))])),
            // One, and another when the gate opens.
            5 => {
                let gate = self.insides.gate.clone();
                let opened = tokio::task::spawn_blocking(move || gate.pass());
                let second = futures_util::FutureExt::into_stream(opened).map(move |_| Ok(event(1)));
                Box::pin(tokio_stream::once(Ok(event(0))).chain(second))
            }
            // One, and later a thread that is blocked until the gate opens.
            6 => {
                let gate = self.insides.gate.clone();
                let second = async move {
                    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                    gate.pass();
                    Ok(event(1))
                };
                let second = futures_util::FutureExt::into_stream(second);
                Box::pin(tokio_stream::once(Ok(event(0))).chain(second))
            }
            _ => Box::pin(tokio_stream::iter((0..3).map(move |i| Ok(event(i))))),
        };
        Ok(Response::new(events))
    }
}

/// Written by hand, so that new methods of the `Operator` service do not affect these tests.
impl tower::Service<http::Request<Body>> for Trouble {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            Ok(match request.uri().path() {
                "/wardkeep.v1.Operator/StartWard" => {
                    let codec = ProstCodec::<v1::WardOutcome, v1::WardRequest>::default();
                    let call = tower::service_fn(move |request| {
                        let this = this.clone();
                        async move { this.start_ward(request).await }
                    });
                    tonic::server::Grpc::new(codec).unary(call, request).await
                }
                "/wardkeep.v1.Operator/WatchEvents" => {
                    let codec = ProstCodec::<v1::Event, v1::WatchEventsRequest>::default();
                    let call = tower::service_fn(move |request| {
                        let this = this.clone();
                        async move { this.watch_events(request).await }
                    });
                    tonic::server::Grpc::new(codec).server_streaming(call, request).await
                }
                _ => Status::unimplemented("not here").into_http(),
            })
        })
    }
}

impl tonic::server::NamedService for Trouble {
    const NAME: &'static str = "wardkeep.v1.Operator";
}

/// A service ward around [`Trouble`].
pub fn trouble(insides: &Insides) -> ServiceWard {
    let insides = insides.clone();
    Ward::service("trouble", move |_| Trouble { insides: insides.clone() })
}

/// Starts a node that knows the methods of `wardkeep.v1`.
pub async fn start(builder: NodeBuilder) -> LocalNode {
    show_log();
    LocalNode::start(builder.descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)).await
}

/// Starts a node with these wards and no supervisor.
pub async fn node(wards: impl IntoIterator<Item: Into<Ward>>) -> LocalNode {
    start(wards.into_iter().fold(Node::builder("n"), NodeBuilder::ward)).await
}

/// Starts a node with this ward, and waits until the ward runs.
pub async fn hosting(ward: impl Into<Ward>) -> LocalNode {
    let node = node([ward]).await;
    node.all_running().await;
    node
}

/// Runs a test with this node, and stops the node. Fails if the test hangs, or if the node ends with an error.
pub fn with(
    node: impl Future<Output = LocalNode>,
    test: impl AsyncFnOnce(&LocalNode),
) -> impl Future<Output = ()> {
    within(async {
        let node = node.await;
        test(&node).await;
        node.stop().await;
    })
}

/// Serves these services on a free port. Returns the URI.
pub async fn serve(services: Services) -> (String, Running) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap());
    let limits = Limits { shutdown_grace: Duration::from_millis(10), ..Limits::default() };
    let running = Running::new(|stop| async move {
        http2::serve(listener, services.into_service("test"), limits, stop, None).await;
        Ok(())
    });
    (uri, running)
}

/// A program that runs this shell script.
pub fn sh(script: &str) -> Program {
    Program::new("sh").args(["-c", script])
}

/// Clients of [`Trouble`].
pub trait Clients {
    async fn client(&self) -> OperatorClient<Channel>;

    /// A client without timers or limits of its own.
    async fn raw_client(&self) -> OperatorClient<RawChannel>;
}

impl Clients for LocalNode {
    async fn client(&self) -> OperatorClient<Channel> {
        OperatorClient::new(self.channel().await)
    }

    async fn raw_client(&self) -> OperatorClient<RawChannel> {
        let channel = RawChannel::connect(self.handle.local_addr(), 5 << 20).await;
        OperatorClient::with_origin(channel, self.uri().parse().unwrap())
    }
}

/// A request that selects what [`Trouble`] does.
pub fn make(what: &str) -> v1::WardRequest {
    v1::WardRequest { ward: what.to_owned(), ..Default::default() }
}

/// The well-formed error in a status; fails if there is none.
pub fn well_formed(status: &Status) -> Error {
    let id = status.metadata().get("wardkeep-error-id").expect("an error ID").to_str().unwrap().to_owned();
    let error = Error::from_status(status);
    assert_eq!(error.id(), id, "details and header name the same error");
    assert!(!error.machine().is_empty() && !error.group_hash().is_empty());
    error
}

/// A plain HTTP/2 connection.
#[derive(Clone)]
pub struct RawChannel(hyper::client::conn::http2::SendRequest<Body>);

impl RawChannel {
    pub async fn connect(address: SocketAddr, window: u32) -> Self {
        let tcp = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut builder = hyper::client::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
        builder.initial_connection_window_size(window).initial_stream_window_size(1 << 20);
        let (send, connection) = builder.handshake(hyper_util::rt::TokioIo::new(tcp)).await.unwrap();
        tokio::task::spawn(connection);
        Self(send)
    }
}

impl tower::Service<http::Request<Body>> for RawChannel {
    type Response = http::Response<hyper::body::Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
