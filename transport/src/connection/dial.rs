//! Opens connections: looks up the host, tries its addresses, and waits for an HTTP/2 server to answer.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::TryFutureExt as _;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::lookup_host;
use tokio_util::task::TaskTracker;
use tower::{ServiceExt as _, service_fn};
use wardkeep_balance::{Stats, reset_budget::CancelLimits};
use wardkeep_proto::{
    endpoint::{NO_CERTIFICATE, is_tls, port},
    supervisors::Supervisors,
    tls::{ClientTls, Connector, Server, Tls, bare_host, boxed, encrypts},
};

use crate::{
    Member,
    connection::{
        BoxError, BoxFuture, Closer, ConnectError, Connection, Driver, HttpServer, Io,
        endpoint::tcp_connector, first_to_answer, interleaved,
    },
};

const NO_ADDRESS: &str = "the host name has no address";

/// Opens a connection to one member, within a time limit and with TLS if it has that, and speaks nothing on it.
pub type Connect = Arc<dyn Fn() -> BoxFuture<Result<Box<dyn Io>, BoxError>> + Send + Sync>;

/// Makes the way to a member that speaks plain HTTP.
pub type ConnectHttp = Arc<dyn Fn(&Member, Connect) -> Arc<dyn HttpServer> + Send + Sync>;

/// Connects to a Unix socket, whatever the address is.
#[cfg(unix)]
fn dial_socket(path: String) -> Connector {
    boxed(service_fn(move |_: Uri| {
        let path = path.clone();
        async move { tokio::net::UnixStream::connect(path).await.map(TokioIo::new) }
    }))
}

#[cfg(not(unix))]
fn dial_socket(_: String) -> Connector {
    Connector::new(service_fn(|_: Uri| std::future::ready(Err("this system has no Unix sockets".into()))))
}

/// Opens the connections of a channel, to all of its members.
#[derive(Clone)]
pub struct Dialer {
    /// A connector of the user, or that of a Unix socket. It gets the name of the host.
    dial: Option<Connector>,
    pub tls: Option<Arc<dyn Tls>>,
    /// Replaces `tls` for members with `https://` that are not from the directory.
    pub member_tls: Option<Arc<dyn ClientTls>>,
    /// Replaces the look-up of the host.
    address: Option<SocketAddr>,
    /// Who has to answer if the connection has TLS.
    server: Server,
    /// If it connects to a supervisor: those to choose from.
    supervisors: Option<Supervisors>,
    pub(crate) timeout: Duration,
    /// See [`Pool::here`](super::Pool::here).
    pub connects_each_runtime: bool,
    pub(super) cancels: CancelLimits,
    pub(super) stats: Arc<Stats>,
    /// One task for each connection. It ends with the connection, which closes when it is no longer used.
    pub(super) tasks: TaskTracker,
    pub closer: Closer,
}

impl Dialer {
    /// Without `dial`, host names are looked up here, and connections are opened over TCP.
    pub fn new(dial: Option<Connector>, timeout: Duration, cancels: CancelLimits, stats: Arc<Stats>) -> Self {
        Self {
            dial,
            tls: None,
            member_tls: None,
            address: None,
            server: Server::Supervisor,
            supervisors: None,
            timeout,
            connects_each_runtime: false,
            cancels,
            stats,
            tasks: TaskTracker::new(),
            closer: Closer::default(),
        }
    }

    /// For one server, to which `connect` leads.
    pub fn over(connect: Connect, timeout: Duration, cancels: CancelLimits) -> Self {
        let dial = Connector::new(service_fn(move |_: Uri| connect().map_ok(TokioIo::new)));
        Self::new(Some(dial), timeout, cancels, Arc::default())
    }

    /// The same, for a member instead of the supervisor. No certificate has a colon in its name, so a member with one is
    /// named by its address.
    pub(crate) fn for_member(&self, member: &Member, uri: &Uri) -> Self {
        let member_tls = self.member_tls.clone().filter(|_| is_tls(uri) && !member.is_listed);
        let is_by_host = member.name.contains(':') || member_tls.is_some();
        let server = if is_by_host { Server::at(uri) } else { Server::Node(member.name.clone()) };
        let dial = member.socket().map(dial_socket).or_else(|| self.dial.clone());
        Self { dial, server, member_tls, address: member.address, ..self.clone() }
    }

    /// The same, for the best of these supervisors.
    pub fn for_supervisors(&self, supervisors: Supervisors) -> Self {
        Self { supervisors: Some(supervisors), member_tls: None, ..self.clone() }
    }

    /// Connects to the first address of the host at which an HTTP/2 server answers.
    pub(super) async fn open(&self, uri: &Uri) -> Result<(Connection, Driver), ConnectError> {
        let tls = match &self.tls {
            _ if self.member_tls.is_some() => None,
            Some(tls) => {
                let is_encrypted =
                    self.supervisors.as_ref().map_or_else(|| encrypts(uri), Supervisors::are_encrypted);
                is_encrypted.map_err(ConnectError::new)?.then(|| tls.clone())
            }
            // A connector of the user may have TLS of its own.
            None if is_tls(uri) && self.dial.is_none() => return Err(ConnectError::new(NO_CERTIFICATE)),
            None => None,
        };
        let supervisors = match (&self.supervisors, &tls) {
            (Some(given), Some(tls)) => Some(given.and_those_of(&**tls)),
            (given, _) => given.clone(),
        };
        let accepted = Arc::new(AtomicBool::new(false));
        let connector = self.connector(tls, accepted.clone());
        let connect = async |address: Uri| {
            let dialled = tokio::time::Instant::now();
            let io = connector.clone().oneshot(address).await?;
            Connection::open(io.into_inner(), dialled, self.cancels.per_second, self.tasks.clone()).await
        };
        let opening = async {
            let best = match &supervisors {
                Some(supervisors) => supervisors.best(connector.clone(), self.dial.is_none()).await?,
                None => None,
            };
            let addresses = self.addresses(best.as_ref().unwrap_or(uri)).await?;
            first_to_answer(addresses, self.timeout, connect).await.unwrap_or_else(|| Err(NO_ADDRESS.into()))
        };
        let opened = match tokio::time::timeout(self.timeout, opening).await {
            Ok(opened) => opened.map_err(ConnectError::new),
            Err(_) if accepted.load(Relaxed) => Err(ConnectError::NotAnswered(self.timeout)),
            Err(_) => Err(ConnectError::NotAccepted(self.timeout)),
        };
        let Stats { connections, connection_errors, .. } = &*self.stats;
        let counter = if opened.is_ok() { connections } else { connection_errors };
        counter.fetch_add(1, Relaxed);
        opened
    }

    async fn addresses(&self, uri: &Uri) -> Result<Vec<Uri>, BoxError> {
        Ok(match self.address {
            Some(address) => vec![format!("http://{address}").parse()?],
            None if self.dial.is_none() => look_up(uri).await?,
            None => vec![uri.clone()],
        })
    }

    /// Connects to a member that does not speak gRPC. It is no node, so the certificate of the fleet is not used.
    pub(crate) fn into_connect(self, uri: Uri) -> Connect {
        let shared = Arc::new((self.connector(None, Arc::default()), self, uri));
        Arc::new(move || {
            let shared = shared.clone();
            Box::pin(async move {
                let (connector, dialer, uri) = &*shared;
                let opening = async {
                    let connect = async |address: Uri| connector.clone().oneshot(address).await;
                    let first = first_to_answer(dialer.addresses(uri).await?, dialer.timeout, connect).await;
                    first.unwrap_or_else(|| Err(NO_ADDRESS.into()))
                };
                match tokio::time::timeout(dialer.timeout, opening).await {
                    Ok(Ok(io)) => Ok(io.into_inner()),
                    Ok(Err(error)) => Err(ConnectError::new(error).into()),
                    Err(_) => Err(ConnectError::NotAccepted(dialer.timeout).into()),
                }
            })
        })
    }

    /// Opens connections up to the point where HTTP/2 begins. Sets `accepted` when a server has accepted one.
    fn connector(&self, tls: Option<Arc<dyn Tls>>, accepted: Arc<AtomicBool>) -> Connector {
        let (dial, server) =
            (self.dial.clone().unwrap_or_else(|| boxed(tcp_connector())), self.server.clone());
        let member_tls = self.member_tls.clone();
        Connector::new(service_fn(move |address: Uri| {
            let (dial, server, accepted) = (dial.clone(), server.clone(), accepted.clone());
            let (tls, member_tls) = (tls.clone(), member_tls.clone());
            async move {
                let io = dial.oneshot(address).await?;
                accepted.store(true, Relaxed);
                let handshake = match (member_tls, tls, server) {
                    (Some(tls), _, Server::Host(host)) => tls.connect(io.into_inner(), &host),
                    (_, Some(tls), server) => tls.connect(io.into_inner(), server),
                    _ => return Ok(io),
                };
                Ok(TokioIo::new(handshake.await?))
            }
        }))
    }
}

/// Looks up the addresses of the host, and returns each as a URI.
async fn look_up(uri: &Uri) -> Result<Vec<Uri>, BoxError> {
    let host = uri.host().unwrap_or_default();
    let found = lookup_host((bare_host(uri), port(uri)))
        .await
        .map_err(|e| format!("the host {host:?} was not found: {e}"))?;
    let uri = |address: SocketAddr| Ok(format!("http://{address}").parse()?);
    interleaved(found.collect()).into_iter().map(uri).collect()
}
