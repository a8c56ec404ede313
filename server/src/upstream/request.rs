//! An HTTP request, taken out of its envelope.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, Uri, Version, header,
    uri::{Authority, PathAndQuery, Scheme},
};
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    headers::{CALLER, SHADOW, find_header},
    protocol::http::{
        envelope::{Content, Part, Reader, malformed, read_fields},
        is_marked_safe, named_route, routes,
    },
};

/// A request that can be sent until its body has been given to a server. If it has all arrived, it can be sent again.
pub struct Request {
    first: Part,
    /// Without the headers that depend on the version of HTTP. `None` while a message has them.
    headers: Option<HeaderMap>,
    /// What we tell the program.
    added: HeaderMap,
    /// `None` if there are no further parts, or a server has them.
    rest: Option<Reader>,
    /// Set when a server has been given the last byte of the body. `None` if that is in the first part.
    pub(super) is_uploaded: Option<Arc<AtomicBool>>,
    /// It may be carried out more than once.
    pub is_safe: bool,
    /// The path of its envelope, for the name of its route.
    pub envelope: Option<Uri>,
    pub(super) is_upgrade: bool,
    pub(super) expects_continue: bool,
}

impl Request {
    /// Reads the head of a request from an envelope with these headers.
    ///
    /// # Errors
    /// Fails if the envelope breaks off or is not valid.
    pub async fn read(envelope: &HeaderMap, body: Body) -> Result<Self, Status> {
        let mut reader = Reader::new(body);
        let first = reader.next().await?;
        let headers = read_fields(&first.headers)?;
        let mut added = HeaderMap::new();
        for name in [CALLER, SHADOW] {
            if let Some(value) = find_header(envelope, &name) {
                added.insert(name, value.clone());
            }
        }
        Ok(Self {
            is_safe: first.is_last && is_marked_safe(envelope),
            is_upgrade: !first.is_last && headers.contains_key(header::UPGRADE),
            expects_continue: !first.is_last && headers.contains_key(header::EXPECT),
            rest: (!first.is_last).then_some(reader),
            is_uploaded: None,
            headers: Some(headers),
            envelope: None,
            added,
            first,
        })
    }

    /// Its path, without the query.
    pub fn path(&self) -> &str {
        self.first.path()
    }

    /// The part of its envelope that has its head.
    pub fn first(&self) -> &Part {
        &self.first
    }

    /// Whether it asks for another protocol, such as WebSocket.
    pub fn is_upgrade(&self) -> bool {
        self.is_upgrade
    }

    /// Whether it has its whole body still.
    pub fn can_be_sent(&self) -> bool {
        self.first.is_last || self.rest.is_some()
    }

    /// Its name, without IDs.
    pub(super) fn route(&self) -> String {
        if let Some(route) = self.envelope.as_ref().and_then(|it| named_route(it.path())) {
            return route.to_owned();
        }
        let method = Method::from_bytes(&self.first.method).unwrap_or_default();
        routes::fold(&method, self.path())
    }

    /// Moves it out. What stays behind cannot be sent.
    pub(super) fn take(&mut self) -> Self {
        Self {
            first: self.first.clone(),
            headers: self.headers.take(),
            added: self.added.clone(),
            envelope: self.envelope.take(),
            rest: self.rest.take(),
            is_uploaded: None,
            ..*self
        }
    }

    /// Its body, or what the caller sends after an upgrade.
    pub(super) fn content(&mut self) -> Content {
        Content::new(&self.first, self.rest.take())
    }

    /// The request as hyper sends it.
    pub(super) fn message(&mut self, is_http2: bool) -> Result<http::Request<Upload>, Status> {
        let mut headers = match self.headers.take() {
            Some(headers) => headers,
            None => read_fields(&self.first.headers)?,
        };
        for (name, value) in &self.added {
            headers.insert(name, value.clone());
        }
        let target = PathAndQuery::from_maybe_shared(self.first.target.clone());
        let mut uri = Uri::from(target.map_err(|_| malformed("its path is not valid"))?);
        let content = if self.is_upgrade { None } else { Some(self.content()) };
        let has_length = content.as_ref().is_none_or(|content| content.size_hint().exact().is_some());
        // RFC 9110, section 8.6. hyper adds only a length above 0, and strict servers answer 411 without one.
        let is_empty = content.as_ref().is_some_and(Content::is_end_stream);
        if is_empty && matches!(&self.first.method[..], b"POST" | b"PUT" | b"PATCH") {
            headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        if is_http2 {
            headers.remove(header::EXPECT);
            uri = with_authority(uri, headers.remove(header::HOST))
                .ok_or_else(|| malformed("its host is not valid"))?;
        } else {
            self.add_headers_of_connection(&mut headers, has_length);
        }
        self.is_uploaded = (!has_length).then(Arc::default);
        let mut message = http::Request::new(Upload { content, has_ended: self.is_uploaded.clone() });
        *message.method_mut() =
            Method::from_bytes(&self.first.method).map_err(|_| malformed("it has no verb"))?;
        *message.version_mut() = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        *message.uri_mut() = uri;
        *message.headers_mut() = headers;
        Ok(message)
    }

    fn add_headers_of_connection(&self, headers: &mut HeaderMap, has_length: bool) {
        // hyper would leave out such a body of a GET.
        if !has_length && !headers.contains_key(header::CONTENT_LENGTH) {
            headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        if self.is_upgrade {
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        } else if headers.contains_key(header::TE) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("TE"));
        }
    }
}

fn with_authority(uri: Uri, host: Option<HeaderValue>) -> Option<Uri> {
    let mut parts = uri.into_parts();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(Authority::try_from(host?.as_bytes()).ok()?);
    Uri::from_parts(parts).ok()
}

/// The body of a request to a server.
#[derive(Default)]
pub(super) struct Upload {
    content: Option<Content>,
    has_ended: Option<Arc<AtomicBool>>,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { content: Some(content), has_ended } = &mut *self else { return Poll::Ready(None) };
        let polled = Pin::new(&mut *content).poll_frame(cx);
        if let Some(has_ended) = has_ended {
            has_ended.store(content.is_end_stream(), Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.content.as_ref().is_none_or(Content::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.content.as_ref().map_or(SizeHint::with_exact(0), Content::size_hint)
    }
}
