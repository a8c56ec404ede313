//! An HTTP request on its way to a server.

use std::{sync::Arc, time::Duration};

use http::{
    HeaderMap, HeaderValue, Method, StatusCode, Uri, Version, header,
    request::Parts,
    uri::{Authority, Scheme},
};
use tokio::{sync::Notify, time::timeout};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    headers::{CALLER, SHADOW, find_header},
    protocol::http::{
        message::{Begun, HttpRequest, later},
        named_route,
    },
};

/// If a server has not said `100 Continue` after this time, the caller is asked for the body anyway. curl waits as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a request to a server.
pub(super) type Upload = Begun<Body>;

/// A request that can be sent until its body has been given to a server. If it has all arrived, it can be sent again.
pub struct Request<'a> {
    pub(super) message: &'a HttpRequest,
    /// The head of its call.
    call: &'a Parts,
    /// What follows the data of the message. `None` once a server has it.
    rest: Option<Body>,
    /// It may be carried out more than once.
    pub is_safe: bool,
}

impl<'a> Request<'a> {
    /// `rest` is the body of the `call` that has this `message`.
    pub fn new(message: &'a HttpRequest, call: &'a Parts, rest: Body) -> Self {
        Self { message, call, rest: Some(rest), is_safe: message.is_safe }
    }

    /// Whether it has its whole body still.
    pub fn can_be_sent(&self) -> bool {
        self.message.is_whole || self.rest.is_some()
    }

    /// Its name, without IDs.
    pub(super) fn route(&self) -> String {
        named_route(self.call.uri.path()).map_or_else(|| self.message.route(), str::to_owned)
    }

    /// Its body, or what the caller sends after an upgrade.
    pub(super) fn content(&mut self) -> Begun<Body> {
        let rest = if self.message.is_whole { None } else { self.rest.take() };
        Begun::with(self.message.data.clone(), rest.unwrap_or_default())
    }

    /// The request as hyper sends it.
    pub(super) fn for_hyper(&mut self, is_http2: bool) -> Result<http::Request<Upload>, Status> {
        let mut request = http::Request::new(Begun::new(Body::empty()));
        *request.method_mut() = self.message.method.clone();
        *request.uri_mut() = self.message.target.clone().into();
        *request.headers_mut() = self.message.headers.clone();
        for name in [CALLER, SHADOW] {
            if let Some(value) = find_header(&self.call.headers, &name) {
                request.headers_mut().insert(name, value.clone());
            }
        }

        if self.message.expects_continue() {
            // hyper does not pass on the interim replies of HTTP/2.
            self.withhold_body(&mut request, if is_http2 { Duration::ZERO } else { CONTINUE_TIMEOUT });
        }
        if !self.message.is_upgrade() {
            *request.body_mut() = self.content();
        }
        // RFC 9110, section 8.6. hyper adds only a length above 0, and strict servers answer 411 without one.
        let is_empty = self.message.is_whole && self.message.data.is_empty();
        if is_empty && matches!(self.message.method, Method::POST | Method::PUT | Method::PATCH) {
            request.headers_mut().entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }

        if is_http2 {
            adapt_to_http2(&mut request).ok_or_else(|| Status::invalid_argument("the host is not valid"))?;
        } else {
            self.add_headers_of_connection(request.headers_mut());
        }
        Ok(request)
    }

    /// Lets the server decide whether it wants the body (RFC 9110, section 10.1.1).
    fn withhold_body(&mut self, request: &mut http::Request<Upload>, patience: Duration) {
        let wants_body = Arc::new(Notify::new());
        let notified = wants_body.clone();
        hyper::ext::on_informational(request, move |interim| {
            if interim.status() == StatusCode::CONTINUE {
                wants_body.notify_one();
            }
        });

        let rest = self.rest.take().unwrap_or_default();
        self.rest = Some(later(async move {
            _ = timeout(patience, notified.notified()).await;
            rest
        }));
    }

    fn add_headers_of_connection(&self, headers: &mut HeaderMap) {
        if self.message.is_upgrade() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            return;
        }
        // hyper would leave out such a body of a GET.
        if !self.message.is_whole && !headers.contains_key(header::CONTENT_LENGTH) {
            headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        if headers.contains_key(header::TE) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("TE"));
        }
    }
}

/// `None` if its host is not valid.
fn adapt_to_http2(request: &mut http::Request<Upload>) -> Option<()> {
    request.headers_mut().remove(header::EXPECT);
    let host = request.headers_mut().remove(header::HOST)?;

    let mut uri = std::mem::take(request.uri_mut()).into_parts();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = Some(Authority::try_from(host.as_bytes()).ok()?);
    *request.uri_mut() = Uri::from_parts(uri).ok()?;
    *request.version_mut() = Version::HTTP_2;
    Some(())
}
