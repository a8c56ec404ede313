//! gRPC-Web, for browsers. They are untrusted callers: they cannot set our headers, and do not see the details of errors.

use std::{convert::Infallible, future::ready, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{HeaderValue, Method, Request, Uri, Version, header};
use http_body_util::Limited;
use tonic::{Status, body::Body};
use tonic_web::GrpcWebLayer;
use tower::ServiceBuilder;
use tower_http::cors::{AllowHeaders, Any, CorsLayer};
use wardkeep_proto::headers::SERVED_BY;
use wardkeep_server::{boxed_service::BoxedService, redact::hide_details};

use super::route::{NAME, Router};

/// Headers of HTTP/1.1 that HTTP/2 forbids or does not need (RFC 9113, section 8.2.2).
const OF_THE_CONNECTION: [&str; 6] =
    ["connection", "host", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// Largest request of a browser.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// How long a browser may remember that its origin is allowed.
const PREFLIGHT_AGE: Duration = Duration::from_secs(600);

/// Whether this is what a browser sends in `Origin`.
pub(super) fn is_origin(text: &str) -> bool {
    let uri = text.parse::<Uri>().unwrap_or_default();
    uri.scheme().zip(uri.authority()).is_some_and(|(scheme, host)| text == format!("{scheme}://{host}"))
}

pub(super) fn service(router: Arc<Router>, origins: &[String]) -> BoxedService {
    let cors = CorsLayer::new()
        .allow_origin(Vec::from_iter(origins.iter().filter_map(|origin| origin.parse::<HeaderValue>().ok())))
        .allow_methods(Method::POST)
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(Any)
        .max_age(PREFLIGHT_AGE);
    let call = move |mut request: Request<Body>| {
        let is_removed = |name: &&header::HeaderName| {
            name.as_str().starts_with("wardkeep-") || OF_THE_CONNECTION.contains(&name.as_str())
        };
        for name in Vec::from_iter(request.headers().keys().filter(is_removed).cloned()) {
            request.headers_mut().remove(name);
        }
        if request.uri().path().starts_with("/grpc.reflection.") {
            return ready(Ok(Status::permission_denied("browsers cannot use reflection").into_http()))
                .boxed();
        }
        *request.version_mut() = Version::HTTP_2;
        let request = request.map(|body| Body::new(Limited::new(body, MAX_REQUEST_BYTES)));
        router
            .call(request)
            .map(|reply| {
                // What a ward of the node that answered has said on purpose is meant for its callers.
                let served_by =
                    reply.headers().get(SERVED_BY).and_then(|name| name.to_str().ok()?.split('/').next());
                let node = served_by.unwrap_or(NAME).into();
                let mut reply = hide_details(reply, node);
                *reply.version_mut() = Version::HTTP_11;
                Ok::<_, Infallible>(reply)
            })
            .boxed()
    };
    Arc::new(ServiceBuilder::new().layer(cors).layer(GrpcWebLayer::new()).service_fn(call))
}
