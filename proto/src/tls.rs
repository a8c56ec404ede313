//! What servers and clients need of TLS. The crate `wardkeep-tls` implements it, so programs without TLS do not compile
//! any cryptography.

use std::{fmt, io, net::IpAddr, sync::Arc};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint};
use tower::{BoxError, Service, ServiceExt as _, service_fn, util::BoxCloneSyncService};

use crate::{
    endpoint::{is_tls, tcp_connector},
    identity::Identity,
};

/// A byte stream in both directions, such as a TCP connection.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for T {}

/// Encrypts connections with the certificate of this process. Callers limit how long a handshake may take.
pub trait Tls: fmt::Debug + Send + Sync + 'static {
    /// Who this process is.
    fn identity(&self) -> Identity;

    /// The first host name or IP address in its certificate.
    fn host(&self) -> Option<String>;

    /// Encrypts a connection that a client has opened, for the protocol with this ALPN name (RFC 7301). This also
    /// succeeds if the client has no valid certificate, so that you can tell it why.
    fn accept(&self, io: Box<dyn Io>, protocol: &[u8]) -> BoxFuture<'static, io::Result<Accepted>>;

    /// Encrypts a connection for HTTP/2. Fails if the other end is not `server`.
    fn connect(&self, io: Box<dyn Io>, server: Server) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;

    /// Gets new certificates from the supervisor for as long as it is polled. Without a channel, it opens one.
    fn keep_renewed(&self, supervisor: Option<Channel>) -> BoxFuture<'static, !>;

    /// The addresses of the supervisors that this machine has been told of.
    fn supervisors(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Encrypts connections to servers whose certificates are not from the fleet's authority. Callers limit how long a
/// handshake may take.
pub trait ClientTls: fmt::Debug + Send + Sync + 'static {
    /// Encrypts a connection for HTTP/2. Fails if the other end is not `host`, a name or an IP address.
    fn connect(&self, io: Box<dyn Io>, host: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// Whom a client expects at the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Server {
    /// A supervisor, at any address.
    Supervisor,
    /// The node with this name, at any address.
    Node(String),
    /// A node or supervisor with this host name or IP address in its certificate.
    Host(String),
}

impl Server {
    /// The server that has the host of this address.
    pub fn at(uri: &Uri) -> Self {
        Self::Host(bare_host(uri).to_owned())
    }
}

/// The host of an address, without the brackets of IPv6.
pub fn bare_host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Whether an address is one that only this machine reaches.
pub fn is_loopback(uri: &Uri) -> bool {
    let host = bare_host(uri);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether a process that has a certificate encrypts its connection to this address.
///
/// # Errors
/// Fails for `http://` on another machine: a wrong address must not turn encryption off.
pub fn encrypts(uri: &Uri) -> Result<bool, String> {
    if is_tls(uri) || is_loopback(uri) {
        return Ok(is_tls(uri));
    }
    Err(format!("{uri} is not encrypted; with a certificate, use https:// for other machines"))
}

/// An encrypted connection that a client has opened.
pub struct Accepted {
    /// The decrypted stream. It fails once the client's key is revoked.
    pub io: Box<dyn Io>,
    /// Who the client is.
    pub caller: Caller,
    /// Completes when the client's certificate has expired, or its authority is no longer trusted.
    pub outdated: BoxFuture<'static, ()>,
}

/// Who makes a call to a server with TLS. Requests have it as an extension, unless they are plaintext from root or the
/// server's own user on the same machine.
#[derive(Clone, Debug)]
pub enum Caller {
    /// It has a valid certificate.
    Known {
        /// Who it is.
        identity: Arc<Identity>,
        /// The SHA-256 hash of its public key, in hex.
        key: Arc<str>,
    },
    /// It has none. The text says what is wrong, and what to do.
    Unknown(Arc<str>),
}

impl Caller {
    /// Who it is, if that is known.
    pub fn identity(&self) -> Option<&Arc<Identity>> {
        match self {
            Self::Known { identity, .. } => Some(identity),
            Self::Unknown(_) => None,
        }
    }
}

/// Opens encrypted connections for a [`tls_endpoint`](crate::endpoint::tls_endpoint).
pub type Connector = BoxCloneSyncService<Uri, TokioIo<Box<dyn Io>>, BoxError>;

/// Makes a channel that connects at its first call. If each crate asked tonic itself, each would have its own copy of hyper and h2.
#[doc(hidden)]
#[inline(never)]
pub fn lazy_channel(endpoint: &Endpoint, connector: Connector) -> Channel {
    endpoint.connect_with_connector_lazy(connector)
}

/// A [`lazy_channel`] without TLS.
#[doc(hidden)]
pub fn plain_channel(endpoint: &Endpoint) -> Channel {
    lazy_channel(endpoint, boxed(tcp_connector()))
}

/// Like [`lazy_channel`], but connects at once.
#[doc(hidden)]
#[inline(never)]
pub fn connected_channel(
    endpoint: &Endpoint,
    connector: Connector,
) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
    Box::pin(endpoint.connect_with_connector(connector))
}

/// Turns a connector of any type into a [`Connector`].
pub fn boxed<C>(connector: C) -> Connector
where
    C: Service<Uri, Error: Into<BoxError>, Future: Send> + Clone + Send + Sync + 'static,
    C::Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
{
    let boxed = |io| TokioIo::new(Box::new(TokioIo::new(io)) as Box<dyn Io>);
    Connector::new(connector.map_response(boxed).map_err(Into::into))
}

/// A connector that accepts only `server` at the other end.
pub fn connector(tls: Arc<dyn Tls>, server: Server) -> Connector {
    connector_with(move |io| tls.connect(io, server.clone()))
}

/// A connector that opens a TCP connection, and passes it to `handshake`.
pub fn connector_with(
    handshake: impl Fn(Box<dyn Io>) -> BoxFuture<'static, io::Result<Box<dyn Io>>> + Clone + Send + Sync + 'static,
) -> Connector {
    Connector::new(service_fn(move |uri: Uri| {
        let handshake = handshake.clone();
        async move {
            let tcp = tcp_connector().oneshot(uri).await?.into_inner();
            Ok(TokioIo::new(handshake(Box::new(tcp)).await?))
        }
    }))
}
