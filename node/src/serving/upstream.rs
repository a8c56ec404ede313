//! The connections to one process of a program.

use std::{
    fmt, io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::{Ping, Reason, client::SendRequest};
use http::{
    Request, Response, StatusCode, Uri,
    uri::{Authority, Scheme},
};
use tokio::{
    net::UnixStream,
    runtime::{self, Handle},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use wardkeep_process::containers::{Container, Engine, connect_tcp};
use wardkeep_proto::{
    batched_writes::BatchedWrites,
    endpoint,
    error::Code,
    http2::{ReceivedBody, send_body},
    sync::Mutex,
    tls::Io,
};
use wardkeep_server::open_files::{is_shortage, spare_reserve};
use wardkeep_transport::upstream::{self as http_upstream, Failure};

/// Most connections of a runtime. Another one is opened while all streams of the others are in use.
const MAX_CONNECTIONS: usize = 64;

/// A connection is replaced after so many calls. h2 would close it after some millions of cancelled ones.
const RENEW_AFTER: u32 = 1_000_000;

/// How long a process may take to accept a connection and answer on it.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Nothing answers at the address of a container that has just ended. This leaves time to send the first packet twice.
const CONTAINER_CONNECT_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Where a process listens. It is shown as gRPC libraries write it.
#[derive(Clone, Debug)]
pub(super) enum Address {
    Unix(PathBuf),
    /// It changes if the process has taken its port at another address, such as `::1` for `localhost`.
    Tcp(Arc<ArcSwap<SocketAddr>>),
    /// That of a container, which has one when it runs.
    Container(Arc<dyn Engine>, Known),
}

impl Address {
    pub(super) fn tcp(address: SocketAddr) -> Self {
        Self::Tcp(Arc::new(ArcSwap::from_pointee(address)))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
            Self::Tcp(address) => address.load().fmt(f),
            Self::Container(_, container) => match container.get().and_then(|it| it.address) {
                Some(address) => write!(f, "port {}", address.port()),
                None => f.write_str("any address"),
            },
        }
    }
}

/// What a process did instead of answering. The text continues "copy 3".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("does not listen on {0}")]
    NotListening(String),
    #[error(
        "listens on port {port}, not on {expected}; make it listen on $WARDKEEP_ADDRESS, pass it {{port}}, or set serve = {{ address = \"http://127.0.0.1:{port}\" }}"
    )]
    WrongPort { port: u16, expected: String },
    #[error("does not listen on {0}; check its label, and let it listen on 0.0.0.0, not only on 127.0.0.1")]
    ClosedPort(String),
    #[error("is unhealthy: {0}")]
    Unhealthy(String),
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// That says nothing about the copy.
    #[error("was not asked, because its node is short of files or memory: {0}")]
    NotAsked(String),
    #[error("does not answer")]
    Silent,
    #[error("answers with HTTP/1.1, TLS or another protocol; it has to serve gRPC without TLS")]
    NotHttp2,
    #[error("closes new connections without an answer; it has to serve gRPC without TLS")]
    ClosesConnections,
    /// It has not begun the call.
    #[error("refused the call")]
    Refused,
    #[error("closed the connection during a call")]
    Closed,
    #[error("reset a call ({0:?})")]
    Reset(Reason),
    #[error("sent a reply that is not gRPC: {0}")]
    BadReply(String),
    #[error("sent a reply that is not gRPC: its trailers have no grpc-status")]
    NoStatus,
    #[error("sent a reply that is not gRPC: HTTP status {}, content type {content_type}", .0.as_u16(), content_type = .1)]
    NotGrpc(StatusCode, String),
    #[error("sent a reply that is not HTTP: {0}")]
    NotHttp(String),
    #[error("{0}")]
    NotReady(String),
    /// Its probe is wrong, so waiting is unlikely to help.
    #[error("{0}")]
    RefusesProbe(String),
    #[error("{0}")]
    Undescribed(String),
}

impl Fault {
    /// If the process has answered, the code that a direct caller would get (gRPC's PROTOCOL-HTTP2.md).
    pub(super) fn code(&self) -> Option<Code> {
        Some(match self {
            Self::Reset(Reason::ENHANCE_YOUR_CALM) => Code::ResourceExhausted,
            Self::Reset(Reason::INADEQUATE_SECURITY) => Code::PermissionDenied,
            Self::Reset(_) | Self::BadReply(_) => Code::Internal,
            Self::NoStatus | Self::NotHttp(_) => Code::Unknown,
            Self::NotGrpc(status, _) => Code::of_http(*status),
            _ => return None,
        })
    }
}

impl From<h2::Error> for Fault {
    fn from(error: h2::Error) -> Self {
        match error.reason() {
            // h2 fails a stream with a GOAWAY only if the server has not processed it.
            Some(reason) if error.is_remote() && (error.is_go_away() || reason == Reason::REFUSED_STREAM) => {
                Self::Refused
            }
            Some(reason) if error.is_remote() => Self::Reset(reason),
            Some(reason) => Self::BadReply(format!("it breaks the rules of HTTP/2 ({reason:?})")),
            None => Self::Closed,
        }
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unsent(error) => {
                error.downcast().map_or_else(|error| Self::Unreachable(error.to_string()), |fault| *fault)
            }
            Failure::BadReply(what) => Self::NotHttp(what),
            Failure::Closed(_) | Failure::BadRequest(_) => Self::Closed,
        }
    }
}

/// The body of a reply. It keeps its connection, and the task that sends the rest of the request.
pub(super) type ReplyBody = ReceivedBody<(Arc<Connection>, Option<AbortOnDropHandle<()>>)>;

/// See the [module](self). Each runtime has its own connections, so that a call wakes no other thread.
pub(super) struct Upstream {
    pub(super) address: Address,
    /// Set if the process speaks HTTP. It then has no other connections.
    pub(super) http: Option<Arc<http_upstream::Upstream>>,
    shared: Connections,
    uploads: Connections,
}

#[derive(Default)]
struct Connections {
    /// With the number of calls that each has had.
    open: Mutex<Vec<(Arc<Connection>, u32)>>,
    opening: tokio::sync::Mutex<()>,
}

impl Upstream {
    pub(super) fn new(address: Address) -> Self {
        Self { address, http: None, shared: Connections::default(), uploads: Connections::default() }
    }

    /// For a process that speaks HTTP.
    pub(super) fn of_http(address: Address, settings: http_upstream::Settings) -> Self {
        let target = address.clone();
        let open = move || {
            let address = target.clone();
            async move { Ok(timeout(OPEN_TIMEOUT, connect(&address)).await.unwrap_or(Err(Fault::Silent))?) }
                .boxed()
        };
        Self { http: Some(http_upstream::Upstream::new(Arc::new(open), settings)), ..Self::new(address) }
    }

    /// A connection for one call.
    pub(super) async fn connection(&self) -> Result<Arc<Connection>, Fault> {
        self.shared.take(&self.address, usize::MAX).await
    }

    /// A connection that no other call uses, unless there are too many. A stream of requests that its handler does not
    /// read fills the window of the whole connection in many servers.
    pub(super) async fn connection_for_upload(&self) -> Result<Arc<Connection>, Fault> {
        self.uploads.take(&self.address, 1).await
    }

    /// Opens a new connection and closes it again. It waits for an answer as long as it takes.
    pub(super) async fn handshake(&self) -> Result<(), Fault> {
        match &self.http {
            Some(http) => Ok(http.ping().await?),
            None => Connection::open(&self.address).await.map(drop),
        }
    }

    /// Ends all calls in progress.
    pub(super) fn close(&self) {
        self.http.iter().for_each(|http| http.close());
        for connections in [&self.shared, &self.uploads] {
            let mut open = connections.open.lock();
            open.drain(..).for_each(|(connection, _)| connection.driver.abort());
        }
    }
}

impl Connections {
    /// Opens another connection if each has `most` calls.
    async fn take(&self, address: &Address, most: usize) -> Result<Arc<Connection>, Fault> {
        if let Some(free) = self.free(most) {
            return Ok(free);
        }
        let open = async {
            let _alone = self.opening.lock().await;
            if let Some(free) = self.free(most) {
                return Ok(free);
            }
            let new = Arc::new(Connection::open(address).await?);
            self.open.lock().push((new.clone(), 1));
            Ok(new)
        };
        Box::pin(timeout(OPEN_TIMEOUT, open)).await.unwrap_or(Err(Fault::Silent))
    }

    fn free(&self, most: usize) -> Option<Arc<Connection>> {
        let mut open = self.open.lock();
        open.retain(|(connection, calls)| *calls < RENEW_AFTER && connection.is_open());
        let here = Handle::current().id();
        let is_full =
            open.iter().filter(|(connection, _)| connection.runtime == here).count() >= MAX_CONNECTIONS;
        let own = open.iter_mut().filter(|(connection, _)| connection.runtime == here);
        // The list has one reference, and each call another.
        let (connection, calls) = own.min_by_key(|(connection, _)| Arc::strong_count(connection))?;
        *calls += 1;
        let has_stream =
            Arc::strong_count(connection) <= connection.requests.current_max_send_streams().min(most);
        // Without a free stream, h2 lets the call wait for one.
        (has_stream || is_full).then(|| connection.clone())
    }
}

pub(super) struct Connection {
    requests: SendRequest<Bytes>,
    driver: AbortOnDropHandle<()>,
    runtime: runtime::Id,
}

impl Connection {
    async fn open(address: &Address) -> Result<Self, Fault> {
        let io = connect(address).await?;
        let fault = |error: h2::Error| if error.is_io() { Fault::ClosesConnections } else { Fault::NotHttp2 };
        let (requests, mut driver) =
            endpoint::http2_nearby().handshake(BatchedWrites::new(io)).await.map_err(fault)?;
        // The answer to a ping comes after the server's SETTINGS, which say how many streams it allows.
        if let Some(mut pings) = driver.ping_pong() {
            tokio::select! {
                biased;
                ended = &mut driver => return Err(ended.map_or_else(fault, |()| Fault::ClosesConnections)),
                Ok(_) = pings.ping(Ping::opaque()) => {}
            }
        }
        Ok(Self { requests, driver: spawn(driver.map(drop)), runtime: Handle::current().id() })
    }

    fn is_open(&self) -> bool {
        !matches!(
            self.requests.clone().poll_ready(&mut Context::from_waker(Waker::noop())),
            Poll::Ready(Err(_))
        )
    }

    /// Sends a request, and waits for the headers of the reply. Dropping the future or the reply cancels the call.
    pub(super) async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<ReplyBody>, Fault> {
        let (mut head, body) = request.into_parts();
        let mut target = head.uri.into_parts();
        target.scheme = Some(Scheme::HTTP);
        target.authority.get_or_insert_with(|| Authority::from_static("localhost"));
        head.uri = Uri::from_parts(target).map_err(|_| Fault::Refused)?;
        let sent = self.requests.clone().send_request(Request::from_parts(head, ()), false);
        let (reply, stream) = sent.map_err(|_| Fault::Refused)?;
        let rest = send_body(body, stream).map(spawn);
        Ok(reply.await?.map(|stream| ReceivedBody::new(stream, (self, rest))))
    }
}

/// Runs a task until its handle is dropped.
fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(Handle::current().spawn(task))
}

async fn connect(address: &Address) -> Result<Box<dyn Io>, Fault> {
    let opened = match address {
        Address::Unix(path) => {
            UnixStream::connect(path).await.and_then(spare_reserve).map(|it| Box::new(it) as Box<dyn Io>)
        }
        Address::Tcp(address) => connect_tcp(*address.load_full()).await,
        Address::Container(engine, container)
            if let Some(address) = container.get().and_then(|it| it.address) =>
        {
            timeout(CONTAINER_CONNECT_TIMEOUT, engine.connect(address)).await.map_err(|_| Fault::Silent)?
        }
        Address::Container(..) => Err(io::ErrorKind::NotFound.into()),
    };
    opened.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            Fault::NotListening(address.to_string())
        }
        _ if is_shortage(&error) => Fault::NotAsked(error.to_string()),
        _ => Fault::Unreachable(error.to_string()),
    })
}

/// A container as it was when its copy began. That of a candidate is set once it has been made.
pub(super) type Known = Arc<OnceLock<Container>>;
