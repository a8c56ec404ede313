//! Reads the reply of a server.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    hooked_io::{Hooked, IgnoreClosed},
    protocol::http::{
        has_item, items,
        message::{Begun, HttpReply, append},
        remove_hop_by_hop, write_failure,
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

/// The reply to a safe request wins with the first byte of its body, so a server that stalls after its headers can be hedged. After
/// this time it wins with the headers, which a long poll may need.
const FIRST_BYTE_WITHIN: Duration = Duration::from_secs(1);
/// Chunks that have arrived together are joined until they have this size. Each frame costs a write, and a TLS record has as much.
const GATHERED_BYTES: usize = 16 << 10;

/// Makes the reply to a call from that of the server.
pub(super) async fn read(
    mut reply: Response<Incoming>,
    mut connection: Connection,
    request: &mut Request<'_>,
) -> Result<Response<Body>, Failure> {
    let mut head = HttpReply { status: reply.status(), ..HttpReply::default() };
    head.headers = std::mem::take(reply.headers_mut());
    let body = if head.status == StatusCode::SWITCHING_PROTOCOLS {
        head.is_subscription = true;
        remove_hop_by_hop_except_upgrade(&mut head.headers);
        Box::pin(upgrade(reply, connection, request)).await?
    } else {
        // The server may read on while the caller takes nothing of the reply, and after its end.
        if !request.message.is_whole {
            connection.detach();
        }
        let stays_open = mend_head(&mut head)? && !request.message.is_upgrade();
        head.is_subscription = is_event_stream(&head.headers);
        let body = Download {
            body: reply.into_body(),
            connection: Some(connection),
            next: None,
            stays_open,
            has_ended: false,
        };
        let body = hold_back(body, head.is_subscription, request.is_safe).await?;
        head.has_arrived = body.has_arrived();
        if body.is_whole() {
            Body::new(Full::new(body.data))
        } else {
            Body::new(body.map_err(|error| Status::unavailable(error.to_string())))
        }
    };

    let mut reply = Response::new(body);
    write_failure(reply.headers_mut(), &head, || request.route());
    reply.extensions_mut().insert(head);
    Ok(reply)
}

/// Removes what is about the connection. Returns whether that can take another request.
fn mend_head(HttpReply { status, headers, .. }: &mut HttpReply) -> Result<bool, Failure> {
    // hyper only takes off `chunked`. The caller could not know of another encoding.
    if items(headers, &header::TRANSFER_ENCODING).any(|it| !it.eq_ignore_ascii_case(b"chunked")) {
        return Err(Failure::BadReply("its Transfer-Encoding is not just chunked".to_owned()));
    }
    let may_have_stray_body = mend_length(*status, headers);
    let is_closing = has_item(headers, &header::CONNECTION, "close");
    if *status == StatusCode::UPGRADE_REQUIRED {
        remove_hop_by_hop_except_upgrade(headers);
    } else {
        remove_hop_by_hop(headers);
    }
    Ok(!may_have_stray_body && !is_closing)
}

/// Waits a moment for a short body to be complete.
async fn hold_back(body: Download, is_events: bool, is_safe: bool) -> Result<Begun<Download>, Failure> {
    let patience = match body.body.size_hint().exact() {
        _ if is_events => None,
        Some(length) => (length <= MAX_HELD_BYTES as u64).then_some(HELD_FOR),
        None => Some(STREAM_HELD_FOR),
    };
    let mut body = Begun::new(body);
    let closed = |error| Failure::Closed(Some(error));
    if is_safe && !is_events {
        body.fill(1, FIRST_BYTE_WITHIN).await.map_err(closed)?;
    }
    if let Some(patience) = patience {
        body.fill(MAX_HELD_BYTES, patience).await.map_err(closed)?;
    }
    Ok(body)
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

/// Connects the bodies of the call and its reply to the server's connection.
async fn upgrade(
    mut reply: Response<Incoming>,
    mut connection: Connection,
    request: &mut Request<'_>,
) -> Result<Body, Failure> {
    if !request.message.is_upgrade() {
        return Err(Failure::BadReply("it switches protocols without being asked to".to_owned()));
    }
    let upgraded = connection.drive(hyper::upgrade::on(&mut reply)).await?;
    drop(connection);
    // Without hyper's wrapper, which would keep its buffer.
    let upgraded = upgraded.downcast::<TokioIo<Hooked<IgnoreClosed>>>().map_err(|_| Failure::Closed(None))?;
    let (reading, writing) = tokio::io::split(upgraded.io.into_inner().io);

    // A task of its own, so that it goes on while the caller does not read.
    let sending = AbortOnDropHandle::new(Handle::current().spawn(tunnel::send(request.content(), writing)));
    let received = Received(reading).map_frame(move |frame| {
        let _until_the_end = &sending;
        frame
    });
    let received = Body::new(received.map_err(|error| Status::unavailable(error.to_string())));
    Ok(Body::new(Begun::with(Bytes::copy_from_slice(&upgraded.read_buf), received)))
}

type NextFrame = Option<hyper::Result<Frame<Bytes>>>;

/// The body of a server's reply. If it is read to its end, the connection can take another request.
struct Download {
    body: Incoming,
    /// Taken when this is dropped.
    connection: Option<Connection>,
    /// What has followed the data that was passed on last.
    next: Option<NextFrame>,
    stays_open: bool,
    has_ended: bool,
}

impl Download {
    fn poll_server(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(next) = self.next.take() {
            return Poll::Ready(next);
        }
        let Some(connection) = &mut self.connection else { return Poll::Ready(None) };
        let frame = ready!(connection.poll(cx, |cx| Pin::new(&mut self.body).poll_frame(cx)));
        self.has_ended = frame.is_none();
        Poll::Ready(frame)
    }
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let mut frame = ready!(self.poll_server(cx));
        let Some(data) = frame.as_mut().and_then(|it| it.as_mut().ok()?.data_mut()) else {
            return Poll::Ready(frame);
        };
        // This waits for nothing, so no event is delayed.
        while data.len() < GATHERED_BYTES && !self.body.is_end_stream() {
            match self.poll_server(cx) {
                Poll::Ready(Some(Ok(more))) if more.is_data() => {
                    append(data, more.into_data().unwrap_or_default())
                }
                Poll::Ready(other) => {
                    self.next = Some(other);
                    break;
                }
                Poll::Pending => break,
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.next.is_none() && self.body.is_end_stream()
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if self.stays_open
            && self.is_end_stream()
            && let Some(connection) = self.connection.take()
        {
            connection.give_back();
        }
    }
}
