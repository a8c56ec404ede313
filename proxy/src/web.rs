//! gRPC-Web, for browsers. They are untrusted callers: they cannot set our headers, and do not see the details of errors.

use std::{future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use tonic::{Status, body::Body};
use tonic_web::GrpcWebLayer;
use tower::{Layer as _, ServiceExt as _, service_fn};
use tower_http::cors::{AllowHeaders, CorsLayer};
use wardkeep_proto::headers::{SERVED_BY, remove_headers};
use wardkeep_server::{boxed_service::BoxedService, redact::hide_details_but_metadata};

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

pub(super) fn service(router: Arc<Router>, origins: &[String], allows_credentials: bool) -> BoxedService {
    let cors = CorsLayer::new()
        .allow_origin(Vec::from_iter(origins.iter().filter_map(|origin| origin.parse::<HeaderValue>().ok())))
        .allow_methods(Method::POST)
        .allow_headers(AllowHeaders::mirror_request())
        .allow_credentials(allows_credentials)
        .max_age(PREFLIGHT_AGE);
    let call = move |mut request: Request<Body>| {
        remove_headers(request.headers_mut(), |name| {
            name.as_str().starts_with("wardkeep-") || OF_THE_CONNECTION.contains(&name.as_str())
        });
        let path = request.uri().path();
        if path.starts_with("/grpc.reflection.") || path == "/grpc.health.v1.Health/List" {
            return ready(Ok(
                Status::permission_denied("browsers cannot use reflection or list services").into_http()
            ))
            .boxed();
        }
        if let Some(format) = request.extensions_mut().remove::<Format>() {
            format.add_to(request.headers_mut());
        }
        *request.version_mut() = Version::HTTP_2;
        let request = request.map(|body| Body::new(Limited::new(body, MAX_REQUEST_BYTES)));
        router
            .call_with_details(request)
            .map(|reply| {
                // What a ward of the node that answered has said on purpose is meant for its callers.
                let served_by =
                    reply.headers().get(SERVED_BY).and_then(|name| name.to_str().ok()?.split('/').next());
                let node = served_by.unwrap_or(NAME).into();
                let mut reply = hide_details_but_metadata(reply, node);
                *reply.version_mut() = Version::HTTP_11;
                Ok::<_, !>(reply)
            })
            .boxed()
    };
    let translating = GrpcWebLayer::new().layer(service_fn(call));
    let serve = move |mut request: Request<Body>| {
        let format = simplify(&mut request);
        request.extensions_mut().insert(format.clone());
        translating.clone().oneshot(request).map(move |reply| reply.map(|reply| complete(reply, &format)))
    };
    Arc::new(cors.layer(service_fn(serve)))
}

/// The format of the messages, such as `+json`. `None` for protobuf.
#[derive(Clone)]
struct Format(Option<String>);

impl Format {
    fn add_to(&self, headers: &mut HeaderMap) {
        let with_format = |(kind, format): (&HeaderValue, &String)| {
            format!("{}{format}", kind.to_str().ok()?.trim_end_matches("+proto")).parse().ok()
        };
        if let Some(kind) = headers.get(header::CONTENT_TYPE).zip(self.0.as_ref()).and_then(with_format) {
            headers.insert(header::CONTENT_TYPE, kind);
        }
    }
}

/// Whether a content type of gRPC-Web is base64, and its format. `None` for other content types.
fn read_type(text: &str) -> Option<(bool, Format)> {
    let kind = text.split(';').next()?.trim().to_ascii_lowercase();
    let rest = kind.strip_prefix("application/grpc-web")?;
    let (is_text, format) = rest.strip_prefix("-text").map_or((false, rest), |format| (true, format));
    let is_proto = matches!(format, "" | "+proto");
    (is_proto || format.starts_with('+')).then(|| (is_text, Format((!is_proto).then(|| format.to_owned()))))
}

/// Gives a request the form that tonic-web knows: it takes four exact content types, and no padding inside a chunk.
fn simplify(request: &mut Request<Body>) -> Format {
    let read = |name| request.headers().get(name)?.to_str().ok()?.split(',').find_map(read_type);
    let Some((is_text, format)) = read(header::CONTENT_TYPE) else { return Format(None) };
    let wants_text = read(header::ACCEPT).map_or(is_text, |(is_text, _)| is_text);
    for (name, is_text) in [(header::CONTENT_TYPE, is_text), (header::ACCEPT, wants_text)] {
        let kind = if is_text { "application/grpc-web-text" } else { "application/grpc-web" };
        request.headers_mut().insert(name, HeaderValue::from_static(kind));
    }
    if is_text {
        let pieces = |chunk: Bytes| {
            let pieces = chunk.split_inclusive(|byte| *byte == b'=').map(|piece| chunk.slice_ref(piece));
            stream::iter(Vec::from_iter(pieces.map(|piece| Ok::<_, Status>(Frame::data(piece)))))
        };
        let chunks = std::mem::take(request.body_mut()).into_data_stream();
        *request.body_mut() = Body::new(StreamBody::new(chunks.map_ok(pieces).try_flatten()));
    }
    format
}

/// Lets the page read all headers. With credentials, `*` would not do that.
fn complete(mut reply: Response<Body>, format: &Format) -> Response<Body> {
    let headers = reply.headers_mut();
    format.add_to(headers);
    let names = Vec::from_iter(headers.keys().map(header::HeaderName::as_str)).join(",");
    headers.extend(names.parse().ok().map(|names| (header::ACCESS_CONTROL_EXPOSE_HEADERS, names)));
    reply
}
