//! An HTTP/2 server. The caller provides the listener and decides when the server ends. Everything that a
//! peer can make the server hold is limited.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, select},
};
use http::{Request, Response, Version};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    body::Body,
    transport::server::{Connected as _, TcpConnectInfo},
};
use tower::Service;
use wardkeep_proto::{
    Error,
    tls::{Io, Tls},
};

use crate::{
    connections::Connections,
    error::ServerError,
    handshake::{Handshakes, Opened},
    http1,
    limits::LAST_CALLS_GRACE,
    peer::{self, Peer},
    preface,
    streams::{Handler, Streams},
    upgrade,
};

pub use crate::{
    connections::{Calling, Connection, Place},
    http1::RequestObserver,
    limits::{Limits, SMALL_REQUEST_BYTES},
    streams::Protocols,
};

/// A source of connections.
pub trait Listener: Send + 'static {
    /// A connection.
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Waits for the next one.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, Option<TcpConnectInfo>)>> + Send;

    /// The user whose program opened the connection. `None` if it is not on this machine or the system does
    /// not tell.
    fn user(_: &Self::Io) -> Option<u32> {
        None
    }

    /// The runtime that serves the connection that was accepted last.
    fn runtime(&self) -> Handle {
        Handle::current()
    }

    /// Who keeps the records of its requests.
    fn observer(&self) -> Option<Arc<dyn RequestObserver>> {
        None
    }
}

impl Listener for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Option<TcpConnectInfo>)> {
        let (stream, _) = TcpListener::accept(self).await?;
        // Without this, small replies would wait until the one before has been acknowledged.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "TCP_NODELAY cannot be set; the connection has probably gone");
        }
        let info = stream.connect_info();
        Ok((stream, Some(info)))
    }

    fn user(stream: &TcpStream) -> Option<u32> {
        let user = peer::user_of(&stream.local_addr().ok()?, &stream.peer_addr().ok()?)?;
        // If our end had been closed before the look-up, another program could own the port by now.
        stream.peer_addr().is_ok().then_some(user)
    }
}

/// Controls when a server ends. Clones control the same server.
#[derive(Clone, Debug)]
pub struct Ending {
    stop: CancellationToken,
    /// Cancelled together with `stop`, or earlier.
    leaving: CancellationToken,
}

/// The server ends when this token is cancelled.
impl From<CancellationToken> for Ending {
    fn from(stop: CancellationToken) -> Self {
        Self { leaving: stop.child_token(), stop }
    }
}

impl Default for Ending {
    fn default() -> Self {
        CancellationToken::new().into()
    }
}

impl Ending {
    /// Announces that the server is about to end. Connected clients are told to go away and may finish their
    /// calls. New connections are still served, because health checks and late clients need an answer, and
    /// are told to go away a moment later.
    pub fn leave(&self) {
        self.leaving.cancel();
    }

    /// Ends the server.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Completes when a connection that opens now has to be told to go away.
    fn goaway(&self) -> impl Future<Output = ()> + use<> {
        let (Self { stop, leaving }, late) = (self.clone(), self.leaving.is_cancelled());
        async move {
            leaving.cancelled().await;
            if late {
                let _ = timeout(LAST_CALLS_GRACE, stop.cancelled()).await;
            }
        }
    }
}

/// Accepts connections until `stop` is cancelled. No peer can use up the room of the others.
#[derive(Debug)]
pub struct Acceptor {
    connections: Arc<Connections>,
    stop: CancellationToken,
}

impl Acceptor {
    /// Creates an acceptor for at most this many open connections.
    pub fn new(connections: usize, stop: CancellationToken) -> Self {
        Self { connections: Connections::new(connections), stop }
    }

    /// Waits for the next connection. Keep the returned [`Place`] until the connection ends. `None` if the
    /// server stops, or a successor has taken over.
    pub async fn next<L: Listener>(
        &self,
        listener: &mut L,
    ) -> Option<(L::Io, Option<TcpConnectInfo>, Place)> {
        let accepted = async {
            loop {
                match listener.accept().await {
                    Ok((io, info)) => {
                        let (local, remote) =
                            info.as_ref().map_or((None, None), |info| (info.local_addr, info.remote_addr));
                        let peer = Peer::new(local, remote, || L::user(&io));
                        if let Some(place) = self.connections.admit(peer).await {
                            return (io, info, place);
                        }
                    }
                    Err(error) if is_peer_error(&error) => {}
                    // The successor has closed it.
                    Err(_) if upgrade::grace_if_retired().is_some() => std::future::pending().await,
                    Err(error) => {
                        // This happens, for example, without free file descriptors. Without a pause, the loop
                        // would use a whole core.
                        tracing::warn!(%error, "cannot accept a connection; trying again in 100 ms");
                        sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            // First, because the listener may hold a connection that it has accepted already.
            accepted = self.stop.run_until_cancelled(accepted) => accepted,
            () = upgrade::retired() => None,
        }
    }
}

/// Whether the error is about one connection, which was closed before it could be accepted. The next one may
/// be fine.
fn is_peer_error(error: &io::Error) -> bool {
    use io::ErrorKind as K;
    matches!(error.kind(), K::ConnectionAborted | K::ConnectionReset | K::Interrupted)
}

/// Serves until `ending` says so. Then no more connections are accepted, and open ones are told to go away
/// and may finish their calls within [`Limits::shutdown_grace`]. Returns the listener.
///
/// With `tls`, requests say who their [`Caller`](wardkeep_proto::tls::Caller) is. The service has to check that.
pub async fn serve<L, S>(
    listener: L,
    service: S,
    limits: Limits,
    ending: impl Into<Ending>,
    tls: Option<Arc<dyn Tls>>,
) -> L
where
    L: Listener,
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    serve_protocols(Protocols::Grpc, Strangers::Limited, listener, service, limits, ending, tls).await
}

/// How a server with TLS treats callers without a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strangers {
    /// They get a few small calls, as they need to join.
    Limited,
    /// They are served as if there were no TLS: their requests have no `Caller`.
    Welcome,
}

/// Like [`serve`], for a server that may also take plain HTTP, or may be meant for strangers.
#[doc(hidden)]
pub async fn serve_protocols<L, S>(
    protocols: Protocols,
    strangers: Strangers,
    mut listener: L,
    service: S,
    mut limits: Limits,
    ending: impl Into<Ending>,
    tls: Option<Arc<dyn Tls>>,
) -> L
where
    L: Listener,
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    if protocols == Protocols::GrpcAndHttp {
        limits.header_bytes = limits.header_bytes.max(http1::MAX_HEAD_BYTES as u32);
        limits.connections = limits.connections.min(crate::open_files::room_for_http_callers());
    }
    let service = Handler::new(service);
    let (tasks, ending) = (TaskTracker::new(), ending.into());
    let _work = upgrade::work();
    let end = CancellationToken::new();
    // If this future is dropped instead of stopped, its connections are dropped, too.
    let _end_with_me = end.clone().drop_guard();
    let acceptor = Acceptor::new(limits.connections, ending.stop.clone());
    let handshakes = Handshakes::new(tls, b"h2", limits.handshake_timeout);
    let mut trimming = std::pin::pin!(acceptor.connections.trim_memory());
    while let Some((io, info, place)) = tokio::select! {
        next = acceptor.next(&mut listener) => next,
        never = trimming.as_mut() => match never {},
    } {
        let accepted = Accepted {
            io: Box::new(io),
            info,
            place,
            service: service.clone(),
            handshakes: handshakes.clone(),
            observer: listener.observer(),
            protocols,
            strangers,
            limits,
        };
        // Each poll locks the token, so threads must not share one.
        accepted.spawn(ending.goaway().boxed(), end.child_token(), &tasks, &listener.runtime());
    }
    tasks.close();
    ending.leave();
    let grace = upgrade::grace_if_retired().unwrap_or(limits.shutdown_grace);
    if timeout(grace, tasks.wait()).await.is_err() {
        tracing::warn!(?grace, "calls did not finish in time; closing their connections");
        if let Some(observer) = listener.observer() {
            observer.grace_is_over();
        }
        end.cancel();
        let _ = timeout(Duration::from_secs(1), tasks.wait()).await;
    }
    listener
}

/// A new connection, and how to serve it.
struct Accepted {
    io: Box<dyn Io>,
    info: Option<TcpConnectInfo>,
    place: Place,
    service: Handler,
    handshakes: Handshakes,
    observer: Option<Arc<dyn RequestObserver>>,
    protocols: Protocols,
    strangers: Strangers,
    limits: Limits,
}

impl Accepted {
    /// When `goaway` completes, its caller is told to go. When `end` is cancelled, it is closed.
    fn spawn(
        self,
        goaway: BoxFuture<'static, ()>,
        end: CancellationToken,
        tasks: &TaskTracker,
        runtime: &Handle,
    ) {
        tasks.spawn_on(self.serve(goaway.shared(), end), runtime);
    }

    async fn serve(self, goaway: Shared<BoxFuture<'static, ()>>, end: CancellationToken) {
        let Self { io, info, place, service, handshakes, observer, protocols, strangers, limits } = self;
        let here = place.connection();
        let (local, peer) = info.as_ref().map_or((None, None), |info| (info.local_addr, info.remote_addr));
        // Boxed, so that an idle connection needs no room for it.
        let greeting =
            Box::pin(greet(io, &handshakes, protocols, (local, here.peer()), limits.handshake_timeout));
        let greeted = tokio::select! {
            greeted = greeting => greeted,
            // A client that has just connected may already have sent a call.
            () = async { goaway.clone().await; sleep(LAST_CALLS_GRACE).await } => None,
            _ = here.has_to_go() => None,
            () = end.cancelled() => None,
        };
        let Some((Opened { io, caller, outdated, .. }, version)) = greeted else { return };
        let caller = caller.filter(|it| strangers == Strangers::Limited || it.identity().is_some());

        if version != Version::HTTP_2 {
            let origin = http1::Origin {
                info,
                connection: here,
                caller,
                observer,
                audience: http1::Audience::Visitors,
            };
            let goaway = select(goaway, outdated).map(drop).boxed();
            end.run_until_cancelled(http1::serve(io, service, origin, goaway)).await;
            return;
        }

        let calls = TaskTracker::new();
        let streams = Streams::new(limits, protocols, info, here, caller, calls.clone());
        if let Err(error) = Box::pin(streams.serve(io, service, goaway, outdated, end)).await {
            tracing::debug!(?peer, %error, "connection ended");
        }
        drop(place);
        calls.close();
        calls.wait().await;
    }
}

/// Waits for the HTTP/2 preface. A client that speaks another protocol gets an explanation, unless the server takes
/// HTTP/1. A connection that sends nothing in time is closed.
async fn greet(
    io: impl Io,
    handshakes: &Handshakes,
    protocols: Protocols,
    (local, peer): (Option<SocketAddr>, Peer),
    limit: Duration,
) -> Option<(Opened, Version)> {
    let opened = handshakes.open(io, peer).await.ok()?;
    match timeout(limit, preface::read(opened.io)).await {
        Ok(Ok(greeted)) if greeted.is_http2() || protocols == Protocols::GrpcAndHttp => {
            let version = if greeted.is_http2() { Version::HTTP_2 } else { Version::HTTP_11 };
            return Some((Opened { io: greeted.rewind(), ..opened }, version));
        }
        Ok(Ok(greeted)) => {
            if greeted.is_tls() && !opened.is_encrypted {
                let why = "it uses TLS, but this server has no certificate; restart it after `wardkeep tls init` or `wardkeep join`";
                handshakes.warn(peer, why);
            }
            tracing::debug!(?peer, "a client does not speak HTTP/2; answering with an HTTP/1.1 error");
            let _ = timeout(limit, greeted.explain(local)).await;
        }
        Ok(Err(error)) => tracing::debug!(?peer, %error, "connection closed before its HTTP/2 preface"),
        Err(_) => tracing::debug!(?peer, "no HTTP/2 preface in time; connection closed"),
    }
    None
}

/// Opens a listening socket.
///
/// # Errors
/// Fails if the address cannot be parsed, resolved or bound. Fails if it can be reached from other machines
/// and `insecure` is not set.
pub async fn open(address: &str, insecure: bool) -> Result<StdListener, Error> {
    let resolved = resolve(address, insecure).await?;
    let cannot = |source| ServerError::CannotListen { address: address.to_owned(), source };
    StdListener::bind(resolved.as_slice()).map_err(cannot).map_err(Error::from)
}

/// Like [`open`], for a port that stays open through an upgrade, under this name.
#[doc(hidden)]
pub async fn inherit_or_open(name: &str, address: &str, insecure: bool) -> Result<StdListener, Error> {
    let cannot = |source| ServerError::CannotListen { address: address.to_owned(), source };
    let listener = match upgrade::files::take_named(name).map(StdListener::from) {
        Some(inherited) => {
            // The settings that allowed its address may be gone.
            resolve(&inherited.local_addr().map_err(cannot)?.to_string(), insecure).await?;
            inherited
        }
        None => open(address, insecure).await?,
    };
    upgrade::files::keep(name, &listener).map_err(cannot)?;
    Ok(listener)
}

/// Resolves an address.
///
/// # Errors
/// Fails like [`open`], but does not notice if the address is in use.
pub async fn resolve(address: &str, insecure: bool) -> Result<Vec<SocketAddr>, Error> {
    let cannot = |source| ServerError::CannotListen { address: address.to_owned(), source };
    let resolved = upgrade::listeners::candidates(address).await.map_err(cannot)?;
    if !insecure && !resolved.iter().all(|a| a.ip().is_loopback()) {
        return Err(ServerError::NotLoopback { address: address.to_owned() }.into());
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connected_clients_are_told_to_go_away_at_once_and_new_ones_a_moment_later() {
        let (ending, begun) = (Ending::default(), Instant::now());
        let there = ending.goaway();
        ending.leave();
        there.await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        ending.goaway().await;
        assert_eq!(begun.elapsed(), LAST_CALLS_GRACE);
        let latest = ending.goaway();
        ending.stop();
        latest.await;
        assert_eq!(begun.elapsed(), LAST_CALLS_GRACE);
    }
}
