//! Puts the reply of a server into an envelope.

use std::{
    future::ready,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    headers::HTTP_STATUS,
    hooked_io::{Hooked, IgnoreClosed},
    protocol::http::{
        envelope::{Part, write_fields},
        has_item, items, remove_hop_by_hop, write_ending,
    },
};

use super::{Failure, Request, pool::Connection};
use crate::tunnel::{self, Received};

/// A reply is held back until it is complete, up to this size. If its server dies or pauses meanwhile, another can answer.
const MAX_HELD_BYTES: usize = 256 << 10;

/// How long a reply with a length is held back.
const HELD_FOR: Duration = Duration::from_millis(250);

/// The same for a reply without a length, which may be a stream.
const STREAM_HELD_FOR: Duration = Duration::from_millis(20);

/// An extension of an envelope whose reply may never end: server-sent events, or a connection after an upgrade.
#[derive(Clone, Copy, Debug)]
pub struct Subscription;

pub(super) async fn envelope(
    mut reply: Response<Incoming>,
    connection: Connection,
    request: &mut Request,
) -> Result<Response<Body>, Failure> {
    let status = reply.status();
    let mut envelope = Response::new(Body::empty());
    write_ending(envelope.headers_mut(), status, reply.headers(), || request.route());
    if status == StatusCode::SWITCHING_PROTOCOLS {
        *envelope.body_mut() = Box::pin(upgrade(reply, connection, request)).await?;
        envelope.extensions_mut().insert(Subscription);
        return Ok(envelope);
    }
    let headers = reply.headers_mut();
    // hyper only takes off `chunked`. The caller could not know of another encoding.
    if items(headers, &header::TRANSFER_ENCODING).any(|it| !it.eq_ignore_ascii_case(b"chunked")) {
        return Err(Failure::BadReply("its Transfer-Encoding is not just chunked".to_owned()));
    }
    let may_have_stray_body = mend_length(status, headers);
    let stays_open =
        !request.is_upgrade && !may_have_stray_body && !has_item(headers, &header::CONNECTION, "close");
    if status == StatusCode::UPGRADE_REQUIRED {
        remove_hop_by_hop_except_upgrade(headers);
    } else {
        remove_hop_by_hop(headers);
    }
    let mut first =
        Part { status: status.as_u16().into(), headers: write_fields(headers), ..Part::default() };
    let is_events = is_event_stream(headers);
    let body = reply.into_body();
    let (limit, patience) = match body.size_hint().exact() {
        _ if is_events => (0, Duration::ZERO),
        Some(length) if length > MAX_HELD_BYTES as u64 => (0, Duration::ZERO),
        Some(_) => (MAX_HELD_BYTES, HELD_FOR),
        None => (MAX_HELD_BYTES, STREAM_HELD_FOR),
    };
    let is_uploaded = request.is_uploaded.take();
    let mut body = Download { body, connection: Some(connection), is_uploaded, stays_open, has_ended: false };
    first.fill(&mut body, limit, patience).await.map_err(|error| Failure::Closed(Some(error)))?;
    if is_events {
        envelope.extensions_mut().insert(Subscription);
    }
    *envelope.body_mut() = first.followed_by(body, |error| Status::unavailable(error.to_string()));
    Ok(envelope)
}

/// Leaves one `Content-Length` at most, and none in a 204, as clients of HTTP/2 demand. Returns whether a 204 has announced a body.
fn mend_length(status: StatusCode, headers: &mut HeaderMap) -> bool {
    if status == StatusCode::NO_CONTENT {
        return headers.remove(header::CONTENT_LENGTH).is_some_and(|length| length != "0");
    }
    // hyper has made sure that they are equal.
    let repeated = items(headers, &header::CONTENT_LENGTH).nth(1).map(HeaderValue::from_bytes);
    if let Some(Ok(length)) = repeated {
        headers.insert(header::CONTENT_LENGTH, length);
    }
    false
}

/// For the replies that have to name a protocol: 101 and 426 (RFC 9110, section 7.8).
fn remove_hop_by_hop_except_upgrade(headers: &mut HeaderMap) {
    let protocol = headers.remove(header::UPGRADE);
    remove_hop_by_hop(headers);
    headers.extend(protocol.map(|protocol| (header::UPGRADE, protocol)));
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    let start = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().first_chunk());
    start.is_some_and(|start: &[u8; 17]| start.eq_ignore_ascii_case(b"text/event-stream"))
}

/// The envelope of a request whose body is wanted. It says `100 Continue`, and then what the server has replied.
pub(super) fn after_continue(
    reply: impl Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
) -> Response<Body> {
    let go_on = Part { status: StatusCode::CONTINUE.as_u16().into(), ..Part::default() };
    let frames = reply.map_err(|failure| Status::unavailable(failure.to_string())).map_ok(|reply| {
        let (head, body) = reply.into_parts();
        BodyStream::new(body).chain(stream::once(ready(Ok(Frame::trailers(head.headers)))))
    });
    let frames = stream::once(ready(Ok(Frame::data(go_on.framed())))).chain(frames.try_flatten_stream());
    let mut envelope = Response::new(Body::new(StreamBody::new(frames)));
    envelope.headers_mut().insert(HTTP_STATUS, HeaderValue::from_static("100"));
    envelope
}

/// Connects the envelopes of the request and the reply to the server's connection.
async fn upgrade(
    mut reply: Response<Incoming>,
    connection: Connection,
    request: &mut Request,
) -> Result<Body, Failure> {
    if !request.is_upgrade {
        return Err(Failure::BadReply("it switches protocols without being asked to".to_owned()));
    }
    let upgraded = hyper::upgrade::on(&mut reply).await?;
    drop(connection);
    // Without hyper's wrapper, which would keep its buffer.
    let upgraded = upgraded.downcast::<TokioIo<Hooked<IgnoreClosed>>>().map_err(|_| Failure::Closed(None))?;
    let (reading, writing) = tokio::io::split(upgraded.io.into_inner().io);
    let headers = reply.headers_mut();
    remove_hop_by_hop_except_upgrade(headers);
    let first =
        Part { status: 101, headers: write_fields(headers), data: upgraded.read_buf, ..Part::default() };
    // A task of its own, so that it goes on while the caller does not read.
    let sending = AbortOnDropHandle::new(Handle::current().spawn(tunnel::send(request.content(), writing)));
    let received = Received(reading).map_frame(move |frame| {
        let _until_the_end = &sending;
        frame
    });
    Ok(first.followed_by(received, |error| Status::unavailable(error.to_string())))
}

/// The body of a server's reply. If it is read to its end, the connection can take another request.
struct Download {
    body: Incoming,
    connection: Option<Connection>,
    is_uploaded: Option<Arc<AtomicBool>>,
    stays_open: bool,
    has_ended: bool,
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.has_ended = matches!(polled, Poll::Ready(None));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        // A server that has replied early does not want the rest of the request.
        let is_uploaded = self.is_uploaded.as_ref().is_none_or(|it| it.load(Relaxed));
        let is_reusable = self.stays_open && is_uploaded && (self.has_ended || self.body.is_end_stream());
        if is_reusable && let Some(connection) = self.connection.take() {
            connection.give_back();
        }
    }
}
