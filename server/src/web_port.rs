//! A port with HTTP/1.1, for metrics and for browsers. Many clients may connect, so connections, headers and time are
//! limited.
//!
//! On a loopback address it only answers requests to names of this machine. Otherwise a web page could reach
//! it through a host name of its own that points to this address (DNS rebinding).

use std::{net::IpAddr, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header, uri::Authority};
use http_body_util::Full;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{body::Body, transport::server::TcpConnectInfo};
use tower::util::BoxCloneService;
use wardkeep_proto::tls::{Caller, Tls};

use crate::{
    access::{Allowed, HTTP_PORT},
    boxed_service::BoxedService,
    error_buffer::ErrorBuffer,
    handshake::{Handshakes, Opened},
    http1,
    http2::{Acceptor, Limits, Place},
    peer::Peer,
    upgrade,
};

/// The place of a denial, in its error.
const NAME: &str = "supervisor";

/// Who may make requests.
#[derive(Clone)]
pub struct Access {
    /// With it, other machines need a certificate with a role that may look.
    pub tls: Option<Arc<dyn Tls>>,
    /// Nobody needs one for `/metrics`.
    pub public_metrics: bool,
    /// Gets the requests that are denied.
    pub error_buffer: ErrorBuffer,
}

/// Where a request comes from. It is in the extensions of each request.
#[derive(Clone, Copy)]
pub struct Origin {
    pub peer: Peer,
    pub is_encrypted: bool,
}

/// Answers requests until `stop` is cancelled, and then finishes those that have arrived. A connection is closed
/// after `max_age`, however it is used.
pub async fn serve(
    mut listener: TcpListener,
    service: BoxedService,
    access: Access,
    limits: Limits,
    max_age: Duration,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    let acceptor = Acceptor::new(limits.connections, stop.clone());
    let local_only = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let handshakes = Handshakes::new(access.tls.clone(), b"http/1.1", limits.handshake_timeout);
    let handler = Handler { service, access, handshakes, caller: None, local_only, limits, stop };
    while let Some((stream, info, place)) = acceptor.next(&mut listener).await {
        tasks.spawn(connection(stream, info, place, max_age, handler.clone()));
    }
    tasks.close();
    let _ = timeout(upgrade::grace_if_retired().unwrap_or(2 * limits.shutdown_grace), tasks.wait()).await;
}

/// What is needed to answer requests.
#[derive(Clone)]
struct Handler {
    service: BoxedService,
    access: Access,
    handshakes: Handshakes,
    /// Set if the caller of this connection needs a certificate.
    caller: Option<Caller>,
    /// Whether to answer only requests to names of this machine.
    local_only: bool,
    limits: Limits,
    stop: CancellationToken,
}

async fn connection(
    stream: TcpStream,
    info: Option<TcpConnectInfo>,
    place: Place,
    max_age: Duration,
    mut handler: Handler,
) {
    let limits = handler.limits;
    let stop = handler.stop.clone();
    let connection = place.connection();
    let opened = tokio::select! {
        opened = handler.handshakes.open(stream, connection.peer()) => opened,
        _ = connection.has_to_go() => return,
        () = stop.cancelled() => return,
    };
    let Ok(Opened { io, is_encrypted, caller, outdated }) = opened else { return };
    if handler.access.tls.is_some() {
        // A Prometheus on this machine keeps working after `wardkeep tls init`.
        handler.local_only = !is_encrypted && matches!(connection.peer(), Peer::User(_));
        handler.caller = caller.filter(|_| !handler.local_only);
    }

    let origin = Origin { peer: connection.peer(), is_encrypted };
    let service = tower::service_fn(move |mut request: Request<Body>| {
        // Any page can make a browser call, so a request does not have the rights of the browser's user.
        request.extensions_mut().remove::<Peer>();
        request.extensions_mut().insert(origin);
        let handler = handler.clone();
        async move { Ok::<_, !>(answer(request, &handler).await) }
    });
    let audience = http1::Audience::Operators {
        head_timeout: limits.handshake_timeout,
        head_bytes: limits.header_bytes as usize,
    };
    let from = http1::Origin { info, connection: connection.clone(), caller: None, observer: None, audience };
    let goaway = CancellationToken::new();
    let mut served = pin!(http1::serve(
        io,
        BoxCloneService::new(service),
        from,
        Box::pin(goaway.clone().cancelled_owned())
    ));

    tokio::select! {
        () = served.as_mut() => return,
        () = stop.cancelled() => {}
        () = upgrade::retired() => {}
        () = sleep(max_age) => {}
        () = outdated => {}
        unused = connection.has_to_go() => if unused {
            return;
        },
    }
    goaway.cancel();
    let _ = timeout(upgrade::grace_if_retired().unwrap_or(limits.shutdown_grace), served).await;
}

async fn answer(request: Request<Body>, handler: &Handler) -> Response<Body> {
    if handler.access.public_metrics && handler.access.tls.is_some() && request.uri().path() == "/metrics" {
        return handler.service.serve(request).await;
    }
    if let Some(Err(denied)) =
        handler.caller.as_ref().map(|caller| Allowed::of(HTTP_PORT).check(caller, &request))
    {
        let line = format!("{denied}\n");
        denied.status(NAME, &handler.access.error_buffer);
        return plain(StatusCode::FORBIDDEN, line);
    }
    if handler.local_only && !names_this_machine(&request) {
        return plain(
            StatusCode::MISDIRECTED_REQUEST,
            "this address answers to localhost, 127.0.0.1 and [::1] only\n",
        );
    }
    handler.service.serve(request).await
}

/// The name is in the request line, or else in `Host`. A request without either does not come from a browser.
fn names_this_machine(request: &Request<Body>) -> bool {
    let host = request.headers().get(header::HOST).map(|host| host.to_str().unwrap_or("?"));
    let named = request.uri().authority().map(|authority| authority.as_str()).or(host);
    named.is_none_or(is_loopback)
}

pub fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    let is_local_name = name == "localhost" || name.ends_with(".localhost");
    is_local_name || name.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

pub fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    reply(status, "text/plain; charset=utf-8", text)
}

pub fn reply(status: StatusCode, kind: &'static str, text: impl Into<Bytes>) -> Response<Body> {
    let text = text.into();
    let length = text.len();
    let mut response = Response::new(Body::new(Full::new(text)));
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_request_does_not_count_as_one_of_its_local_user() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut browser = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        browser.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let service = tower::service_fn(|request: Request<Body>| {
            let text = format!("has a user: {}", request.extensions().get::<Peer>().is_some());
            std::future::ready(Ok::<_, !>(plain(StatusCode::OK, text)))
        });
        let access = Access { tls: None, public_metrics: false, error_buffer: ErrorBuffer::log_only() };
        let serving = serve(
            listener,
            Arc::new(service),
            access,
            Limits::default(),
            Duration::from_secs(60),
            CancellationToken::new(),
        );

        let mut reply = String::new();
        tokio::select! {
            () = serving => {}
            _ = browser.read_to_string(&mut reply) => {}
        }
        assert!(reply.ends_with("has a user: false"), "{reply}");
    }

    #[test]
    fn names_of_this_machine_are_told_from_others() {
        for local in [
            "localhost",
            "LOCALHOST:7480",
            "localhost.",
            "a.localhost:1",
            "127.0.0.1:7480",
            "127.1.2.3",
            "[::1]:7480",
        ] {
            assert!(is_loopback(local), "{local}");
        }
        for other in [
            "",
            "x",
            "evil.example:7480",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "10.0.0.1",
            "[::2]",
            "a b",
        ] {
            assert!(!is_loopback(other), "{other}");
        }
    }
}
