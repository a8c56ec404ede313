//! Serves metrics over [HTTP](crate::web_port). The body of a request is not read.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::{
    boxed_service::BoxedService,
    http2::Limits,
    metrics::{
        Family,
        text::{Format, text},
    },
    web_port::{self, Access, plain, reply},
};

/// Maximum number of connections. If there are more, those that have not sent a request yet are closed first.
const MAX_CONNECTIONS: usize = 256;

/// Maximum lifetime of a connection. Nobody can keep one by reading slowly.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(120);

/// How long a connection may take to finish its last answer.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Serves what `measure` returns until `stop` is cancelled. `daemon` is "supervisor" or "proxy". `pages` gets all other paths.
pub async fn serve<F: Future<Output = Option<Vec<Family>>> + Send + 'static>(
    listener: TcpListener,
    daemon: &'static str,
    measure: impl Fn() -> F + Clone + Send + Sync + 'static,
    pages: Option<BoxedService>,
    access: Access,
    limits: Limits,
    stop: CancellationToken,
) {
    let page = move |request: Request<Body>| {
        let answer = match pages.as_ref().filter(|_| request.uri().path() != "/metrics") {
            Some(pages) => pages.serve(request),
            None => answer(request.into_parts().0, daemon, measure()).boxed(),
        };
        answer.map(Ok::<_, !>)
    };
    let limits = Limits {
        connections: limits.connections.min(MAX_CONNECTIONS),
        shutdown_grace: SHUTDOWN_GRACE,
        ..limits
    };
    web_port::serve(listener, Arc::new(tower::service_fn(page)), access, limits, MAX_CONNECTION_AGE, stop)
        .await;
}

async fn answer(
    request: Parts,
    daemon: &str,
    measured: impl Future<Output = Option<Vec<Family>>>,
) -> Response<Body> {
    if request.method != Method::GET && request.method != Method::HEAD {
        let mut refused = plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed\n");
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    match request.uri.path() {
        "/metrics" => {}
        "/" => return plain(StatusCode::OK, format!("wardkeep {daemon}: see /metrics\n")),
        _ => return plain(StatusCode::NOT_FOUND, "not found; the metrics are at /metrics\n"),
    }
    let accept = request.headers.get(header::ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let format = Format::wanted(accept);
    let Some(measured) = measured.await else {
        return plain(StatusCode::SERVICE_UNAVAILABLE, format!("the {daemon} does not answer\n"));
    };
    match text(measured, format) {
        Ok(text) => reply(StatusCode::OK, format.content_type(), text),
        Err(error) => {
            tracing::error!(%error, "cannot encode the metrics");
            plain(StatusCode::INTERNAL_SERVER_ERROR, "the metrics cannot be encoded\n")
        }
    }
}
