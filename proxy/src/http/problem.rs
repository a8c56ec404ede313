//! The replies that the proxy makes itself: a document of RFC 9457, or one plain line for a browser.

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use serde_json::json;
use tonic::{Status, body::Body};
use wardkeep_proto::{Error, error::ERROR_ID_KEY, headers::find_header, protocol::http::status_of};
use wardkeep_server::web_port::{plain, reply};

/// Why a request is not passed on, or has no reply of its program.
pub(super) enum Refusal {
    /// The caller's mistake. It has no ID, so that a scanner cannot fill the history.
    Request(StatusCode, &'static str),
    /// A request that may not be passed on any further (RFC 9110, section 7.6.2).
    LastHop,
    Error(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

/// What a caller reads best.
#[derive(Clone, Copy)]
pub(super) struct Format {
    is_browser: bool,
    has_body: bool,
}

impl Format {
    pub(super) fn of(request: &Request<Body>) -> Self {
        let accepted = find_header(request.headers(), &header::ACCEPT);
        Self {
            is_browser: accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/html")),
            has_body: request.method() != Method::HEAD,
        }
    }

    fn reply(self, status: StatusCode, detail: &str, id: Option<&str>) -> Response<Body> {
        let mut made = if self.is_browser {
            let id = id.filter(|id| !detail.contains(id)).map(|id| format!(" (error {id})"));
            plain(status, format!("{detail}{}\n", id.unwrap_or_default()))
        } else {
            let title = status.canonical_reason();
            let mut problem =
                json!({ "type": "about:blank", "title": title, "status": status.as_u16(), "detail": detail });
            if let Some(id) = id {
                problem["instance"] = format!("urn:uuid:{id}").into();
            }
            reply(status, "application/problem+json", format!("{problem}\n"))
        };
        made.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            made.headers_mut().insert(ERROR_ID_KEY, id);
        }
        if !self.has_body {
            *made.body_mut() = Body::empty();
        }
        made
    }
}

impl Refusal {
    pub(super) fn unreadable(_: Status) -> Self {
        Self::Request(StatusCode::BAD_REQUEST, "The body of the request is not valid, or is incomplete.")
    }

    pub(super) fn reply(self, format: Format) -> Response<Body> {
        match self {
            Self::LastHop => plain(StatusCode::OK, ""),
            Self::Request(status, line) => {
                let mut made = format.reply(status, line, None);
                if status == StatusCode::METHOD_NOT_ALLOWED {
                    let verbs = HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS");
                    made.headers_mut().insert(header::ALLOW, verbs);
                }
                made
            }
            Self::Error(error) => {
                // It names no node, ward or address.
                let line = error.to_untrusted_status("");
                let status = status_of(&error);
                let mut made = format.reply(status, line.message(), Some(error.id()));
                let may_pass =
                    [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS].contains(&status);
                if let Some(pause) = error.retry_after().filter(|_| may_pass) {
                    made.headers_mut().insert(header::RETRY_AFTER, (pause.as_secs() + 1).into());
                }
                made
            }
        }
    }
}
