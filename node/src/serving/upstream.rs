//! The connections to one process of a program.

use std::{
    fmt, io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use futures_util::FutureExt as _;
use h2::Reason;
use http::{
    Request, Response, StatusCode, Uri,
    uri::{Authority, Scheme},
};
use tokio::{
    net::UnixStream,
    runtime::{self, Handle},
    time::timeout,
};
use tonic::body::Body;
use wardkeep_balance::reset_budget::CancelLimits;
use wardkeep_process::containers::{Container, Engine, connect_tcp};
use wardkeep_proto::{error::Code, sync::Mutex, tls::Io};
use wardkeep_server::open_files::{is_shortage, spare_reserve};
use wardkeep_transport::{
    connection::{ConnectError, Dialer, MAX_CONNECTIONS, NotHttp2, Pool, ReplyBody, Stream},
    upstream::{self as http_upstream, Failure},
};

/// A connection is replaced after so many calls. h2 would close it after some millions of cancelled ones.
const CANCELS: CancelLimits = CancelLimits { per_second: u32::MAX, renew_after: 1_000_000 };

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

impl From<ConnectError> for Fault {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::NotAccepted(_) | ConnectError::NotAnswered(_) => Self::Silent,
            ConnectError::Failed(cause) if cause.is::<NotHttp2>() => Self::NotHttp2,
            ConnectError::Failed(cause) => cause.downcast_ref().cloned().unwrap_or(Self::ClosesConnections),
        }
    }
}

/// See the [module](self). Each runtime has its own connections, so that a call wakes no other thread.
pub(super) struct Upstream {
    pub(super) address: Address,
    /// Set if the process speaks HTTP. It then has no other connections.
    pub(super) http: Option<Arc<http_upstream::Upstream>>,
    dialer: Dialer,
    shared: Arc<Pool>,
    uploads: Mutex<Vec<(runtime::Id, Arc<Pool>)>>,
}

impl Upstream {
    pub(super) fn new(address: Address) -> Self {
        let mut dialer = dialer(address.clone(), OPEN_TIMEOUT);
        dialer.connects_each_runtime = true;
        Self { address, http: None, shared: pool(dialer.clone()), dialer, uploads: Mutex::default() }
    }

    /// For a process that speaks HTTP.
    pub(super) fn of_http(address: Address, settings: http_upstream::Settings) -> Self {
        let target = address.clone();
        let open = move || {
            let address = target.clone();
            async move { Ok(timeout(OPEN_TIMEOUT, connect(&address)).await.unwrap_or(Err(Fault::Silent))?) }
                .boxed()
        };
        let mut upstream = Self::new(address);
        upstream.http = Some(http_upstream::Upstream::new(Arc::new(open), settings));
        upstream
    }

    /// The connections that gRPC calls share.
    pub(super) fn pool(&self) -> Arc<Pool> {
        self.shared.here()
    }

    /// A connection that no other call uses, unless there are too many. A stream of requests that its handler does not
    /// read fills the window of the whole connection in many servers.
    pub(super) fn pool_for_upload(&self) -> Arc<Pool> {
        let here = Handle::current().id();
        let mut uploads = self.uploads.lock();
        let own = || uploads.iter().filter(|(runtime, _)| *runtime == here).map(|(_, pool)| pool);
        // The list has one reference, and each call another.
        if let Some(least_used) = own().min_by_key(|pool| Arc::strong_count(pool))
            && (Arc::strong_count(least_used) == 1 || own().count() >= MAX_CONNECTIONS)
        {
            return least_used.clone();
        }
        uploads.push_mut((here, pool(self.dialer.clone()))).1.clone()
    }

    /// Opens a new connection and closes it again. It waits for an answer as long as it takes.
    pub(super) async fn handshake(&self) -> Result<(), Fault> {
        match &self.http {
            Some(http) => Ok(http.ping().await?),
            None => Ok(pool(dialer(self.address.clone(), Duration::MAX)).handshake().await?),
        }
    }

    /// Ends all calls in progress, and all later ones.
    pub(super) fn close(&self) {
        self.http.iter().for_each(|http| http.close());
        self.dialer.closer.close();
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.dialer.closer.close();
    }
}

fn dialer(address: Address, timeout: Duration) -> Dialer {
    let open = move || {
        let address = address.clone();
        async move { Ok(connect(&address).await?) }.boxed()
    };
    Dialer::over(Arc::new(open), timeout, CANCELS)
}

fn pool(dialer: Dialer) -> Arc<Pool> {
    Arc::new(Pool::new(Uri::from_static("http://localhost"), dialer))
}

/// Sends a gRPC request, and waits for the headers of the reply. Dropping the future or the reply cancels the call.
pub(super) async fn send(stream: Stream, mut request: Request<Body>) -> Result<Response<ReplyBody>, Fault> {
    let mut target = std::mem::take(request.uri_mut()).into_parts();
    target.scheme = Some(Scheme::HTTP);
    target.authority.get_or_insert_with(|| Authority::from_static("localhost"));
    *request.uri_mut() = Uri::from_parts(target).map_err(|_| Fault::Refused)?;
    Ok(stream.pass_on(request).map_err(|_| Fault::Refused)?.await?)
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
