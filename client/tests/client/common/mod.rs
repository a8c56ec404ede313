//! Servers over real sockets that answer as a test wants.

pub mod raw;
pub mod records;

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::Instant,
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{
    Status,
    body::Body,
    server::NamedService,
    transport::{Server, server::TcpIncoming},
};
use uuid::Uuid;
use wardkeep_client::{Member, Replicated, ReplicatedBuilder, ReplicationPolicy};
use wardkeep_proto::{
    context::RequestContext,
    v1::{
        Fleet, GetFleetRequest, Supervisor, WithdrawReply, WithdrawRequest,
        operator_client::OperatorClient,
        replica_server::{Replica, ReplicaServer},
    },
};

/// Request ID and number of an attempt.
pub type Name = (Uuid, u32);

/// The name of the attempt that sent this request.
pub fn name_of(request: &Request<Body>) -> Name {
    let context = RequestContext::from_headers("", request.headers(), Instant::now());
    (context.request_id, context.attempt)
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The Operator service. A closure answers its requests at the level of HTTP.
#[derive(Clone)]
struct Act(Arc<dyn Fn(Request<Body>) -> BoxFuture<Response<Body>> + Send + Sync>);

impl NamedService for Act {
    const NAME: &'static str = "wardkeep.v1.Operator";
}

impl tower::Service<Request<Body>> for Act {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let reply = (self.0)(request);
        Box::pin(async { Ok(reply.await) })
    }
}

/// Any implementation of the service.
struct Boxed(Box<dyn Replica>);

#[tonic::async_trait]
impl Replica for Boxed {
    async fn withdraw(
        &self,
        request: tonic::Request<WithdrawRequest>,
    ) -> Result<tonic::Response<WithdrawReply>, Status> {
        self.0.withdraw(request).await
    }
}

/// A server whose answers are given by a closure.
pub struct Puppet {
    pub uri: String,
    pub accepted: Arc<AtomicUsize>,
    /// Number of requests whose handler has started.
    pub asked: Arc<AtomicUsize>,
    _server: JoinSet<()>,
}

impl Puppet {
    pub async fn start<F, R>(act: F) -> Self
    where
        F: Fn(Request<Body>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<Body>> + Send + 'static,
    {
        Self::serve(act, None).await
    }

    /// A server that looks like a wardkeep node, and accepts withdrawals.
    pub async fn node<F, R>(act: F, replica: impl Replica) -> Self
    where
        F: Fn(Request<Body>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<Body>> + Send + 'static,
    {
        let signed = move |request| {
            let reply = act(request);
            async move {
                let mut reply = reply.await;
                reply.headers_mut().insert("wardkeep-served-by", HeaderValue::from_static("n"));
                reply
            }
        };
        Self::serve(signed, Some(ReplicaServer::from_arc(Arc::new(Boxed(Box::new(replica)))))).await
    }

    async fn serve<F, R>(act: F, replica: Option<ReplicaServer<Boxed>>) -> Self
    where
        F: Fn(Request<Body>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<Body>> + Send + 'static,
    {
        Self::serve_boxed(Act(Arc::new(move |request| Box::pin(act(request)))), replica).await
    }

    /// Not generic, or tonic's server would be compiled again for each test.
    async fn serve_boxed(Act(act): Act, replica: Option<ReplicaServer<Boxed>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let (accepted, asked) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let count = accepted.clone();
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true)).map(move |connection| {
            count.fetch_add(1, SeqCst);
            connection
        });
        let count = asked.clone();
        let act = Act(Arc::new(move |request| {
            count.fetch_add(1, SeqCst);
            act(request)
        }));
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut server = Server::builder().http2_max_pending_accept_reset_streams(Some(8_192));
            server
                .add_service(act)
                .add_optional_service(replica)
                .serve_with_incoming(incoming)
                .await
                .unwrap();
        });
        Self { uri, accepted, asked, _server: server }
    }

    pub fn asked(&self) -> usize {
        self.asked.load(SeqCst)
    }

    pub fn member(&self, name: &str) -> Member {
        Member::new(name, &self.uri)
    }

    /// Answers GetFleet with this supervisor name.
    pub async fn good(name: &'static str) -> Self {
        Self::start(move |_| async move { whole(&fleet(name)) }).await
    }

    /// Never answers.
    pub async fn mute() -> Self {
        Self::start(|_| std::future::pending()).await
    }

    /// Never answers either. The first semaphore gets a permit when a handler has begun, the second when it is
    /// dropped.
    pub async fn hanging() -> (Self, Arc<Semaphore>, Arc<Semaphore>) {
        let (begun, dropped) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let (b, d) = (begun.clone(), dropped.clone());
        let act = move |_| {
            b.add_permits(1);
            let guard = Dropped(d.clone());
            async move {
                let _guard = guard;
                std::future::pending().await
            }
        };
        (Self::start(act).await, begun, dropped)
    }

    pub async fn refusing(status: Status) -> Self {
        Self::start(move |_| std::future::ready(status.clone().into_http())).await
    }
}

/// A member whose address refuses connections.
pub async fn nobody(name: &str) -> Member {
    Member::new(name, format!("http://{}", wardkeep_kit::free_address()))
}

pub fn fleet(machine: &str) -> Fleet {
    let supervisor = Supervisor { machine: machine.to_owned(), ..Default::default() };
    Fleet { supervisor: Some(supervisor), ..Default::default() }
}

pub fn framed(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    let mut bytes = BytesMut::new();
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(encoded.len()).unwrap());
    bytes.extend_from_slice(&encoded);
    bytes.freeze()
}

pub fn trailers(pairs: &[(&'static str, &'static str)]) -> Frame<Bytes> {
    let mut map = HeaderMap::new();
    pairs.iter().for_each(|(k, v)| _ = map.append(*k, HeaderValue::from_static(v)));
    Frame::trailers(map)
}

pub fn ok() -> Frame<Bytes> {
    trailers(&[("grpc-status", "0")])
}

/// A reply with these frames. If there is a receiver, further frames come from it until it closes.
pub fn frames(first: Vec<Frame<Bytes>>, then: Option<mpsc::Receiver<Frame<Bytes>>>) -> Response<Body> {
    let first = tokio_stream::iter(first);
    let body = match then {
        None => Body::new(StreamBody::new(first.map(Ok::<_, Status>))),
        Some(rest) => Body::new(StreamBody::new(first.chain(ReceiverStream::new(rest)).map(Ok::<_, Status>))),
    };
    let mut reply = Response::new(body);
    reply.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    reply
}

pub fn whole(message: &impl Message) -> Response<Body> {
    frames(vec![Frame::data(framed(message)), ok()], None)
}

/// A builder that knows the methods of wardkeep.v1.
pub fn builder(members: impl IntoIterator<Item = Member>) -> ReplicatedBuilder {
    Replicated::builder().start_in_order().members(members).descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
}

pub fn all(members: Vec<Member>) -> Replicated {
    let n = u32::try_from(members.len()).unwrap();
    builder(members).policy(ReplicationPolicy::All(n)).build().unwrap()
}

pub fn operator(channel: &Replicated) -> OperatorClient<Replicated> {
    OperatorClient::new(channel.clone())
}

/// Calls GetFleet, and fails the test if the call hangs.
pub async fn get_fleet(channel: &Replicated) -> Result<tonic::Response<Fleet>, Status> {
    within(operator(channel).get_fleet(GetFleetRequest {})).await
}

/// Makes a call, and reads its stream to the end. Returns the number of messages, and how the stream ended.
/// `on_message` is called after each message.
pub async fn read_stream<M>(
    call: impl Future<Output = Result<tonic::Response<tonic::Streaming<M>>, Status>>,
    mut on_message: impl FnMut(),
) -> (usize, Result<(), Status>) {
    let mut stream = match within(call).await {
        Ok(stream) => stream.into_inner(),
        Err(status) => return (0, Err(status)),
    };
    let mut messages = 0;
    loop {
        match within(stream.message()).await {
            Ok(Some(_)) => messages += 1,
            Ok(None) => return (messages, Ok(())),
            Err(status) => return (messages, Err(status)),
        }
        on_message();
    }
}

/// Adds a permit when dropped.
pub struct Dropped(pub Arc<Semaphore>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.add_permits(1);
    }
}

/// Fails the test if the future hangs.
pub fn within<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    wardkeep_kit::in_time(20, "a step of the test", future)
}
