//! An HTTP request or reply inside a process.
//!
//! It is an extension of a call. The call's path names the service and the route, and its headers are all ours. So those of the
//! application never mix with them. Between processes, the message travels in an [`envelope`](super::envelope).

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, Method, Request, Response, StatusCode, header, uri::PathAndQuery};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use tokio::time::timeout;
use tonic::body::Body;

use crate::requests::Run;

/// A request as its program gets it. The body of its call has what follows `data`.
#[derive(Clone, Debug)]
pub struct HttpRequest {
    /// Its verb.
    pub method: Method,
    /// Its path and its query.
    pub target: PathAndQuery,
    /// Those of the application.
    pub headers: HeaderMap,
    /// What has arrived of its body together with the head.
    pub data: Bytes,
    /// Nothing follows `data`.
    pub is_whole: bool,
    /// It may be hedged, repeated and shadowed.
    pub is_safe: bool,
}

impl HttpRequest {
    /// A `GET` that is safe.
    pub fn get(target: PathAndQuery, headers: HeaderMap) -> Self {
        Self { method: Method::GET, target, headers, data: Bytes::new(), is_whole: true, is_safe: true }
    }

    /// `None` for a gRPC call.
    pub fn of(call: &Request<Body>) -> Option<&Arc<Self>> {
        call.extensions().get()
    }

    /// Its path, without the query.
    pub fn path(&self) -> &str {
        self.target.path()
    }

    /// Whether it asks for another protocol, such as WebSocket. The body of its call is then what the caller sends afterwards.
    pub fn is_upgrade(&self) -> bool {
        !self.is_whole && self.headers.contains_key(header::UPGRADE)
    }

    /// Whether the caller is told `100 Continue` when the body is first read.
    pub fn expects_continue(&self) -> bool {
        !self.is_whole && self.headers.contains_key(header::EXPECT)
    }
}

/// The head of a program's reply, and what is known about its way.
///
/// The body of the call is that of the reply, and has an exact size only if all of it has arrived. If the status is a failure, the
/// headers of the call have an error, too: see [`write_failure`](super::write_failure).
#[derive(Clone, Debug, Default)]
pub struct HttpReply {
    /// The program's status.
    pub status: StatusCode,
    /// Those of the application.
    pub headers: HeaderMap,
    /// The whole body had arrived when the reply was passed on. If trailers follow it, it still has no exact size.
    /// An envelope does not carry this.
    pub has_arrived: bool,
    /// The body may never end: server-sent events, or a connection after an upgrade.
    pub is_subscription: bool,
    /// The member of the channel that has answered.
    pub member: Option<Arc<str>>,
    /// The ID of the copy that has answered, if the member is a node.
    pub copy: Option<u32>,
    /// From a node in this process. Others say the same in headers.
    pub report: Option<NodeReport>,
}

impl HttpReply {
    /// `None` for a gRPC reply, and for an error of ours.
    pub fn of(reply: &Response<Body>) -> Option<&Self> {
        reply.extensions().get()
    }

    /// The status of the program's reply, if there is one.
    pub fn status_of(reply: &Response<Body>) -> Option<StatusCode> {
        Some(Self::of(reply)?.status)
    }
}

/// What a node tells a proxy about an attempt.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// See [`LOAD`](crate::headers::LOAD).
    pub load: f64,
    /// See [`RUNS`](crate::headers::RUNS).
    pub runs: Option<Vec<Run>>,
    /// See [`WOULD_LIMIT`](crate::headers::WOULD_LIMIT).
    pub would_be_limited: bool,
}

/// A body whose beginning has been read.
pub struct Begun<B> {
    /// What has been read, and not yet passed on.
    pub data: Bytes,
    trailers: Option<HeaderMap>,
    /// `None` after its end.
    rest: Option<B>,
}

impl<B: HttpBody<Data = Bytes> + Unpin> Begun<B> {
    /// Nothing has been read of `rest`.
    pub fn new(rest: B) -> Self {
        Self { data: Bytes::new(), trailers: None, rest: (!rest.is_end_stream()).then_some(rest) }
    }

    /// Whether `data` is all that there is.
    pub fn is_whole(&self) -> bool {
        self.rest.is_none() && self.trailers.is_none()
    }

    /// Whether all has been read, also any trailers.
    pub fn has_arrived(&self) -> bool {
        self.rest.is_none()
    }

    /// Reads what the body gives within `patience`, until there are `limit` bytes.
    ///
    /// # Errors
    /// Fails if the body does.
    pub async fn fill(&mut self, limit: usize, patience: Duration) -> Result<(), B::Error> {
        // Most bodies have arrived with their head, and need no timer.
        if let Some(filled) = self.read(limit).now_or_never() {
            return filled;
        }
        Box::pin(timeout(patience, self.read(limit))).await.unwrap_or(Ok(()))
    }

    async fn read(&mut self, limit: usize) -> Result<(), B::Error> {
        while self.data.len() < limit
            && let Some(rest) = &mut self.rest
        {
            let frame = rest.frame().await.transpose()?;
            let has_more = frame.as_ref().is_some_and(Frame::is_data) && !rest.is_end_stream();
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => append(&mut self.data, data),
                Some(Err(frame)) => self.trailers = frame.into_trailers().ok(),
                None => {}
            }
            if !has_more {
                self.rest = None;
            }
        }
        Ok(())
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for Begun<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.data)))));
        }
        match &mut self.rest {
            Some(rest) => Pin::new(rest).poll_frame(cx),
            None => Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.trailers.is_none() && self.rest.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        if self.is_whole() { SizeHint::with_exact(self.data.len() as u64) } else { SizeHint::default() }
    }
}

impl Begun<Body> {
    /// A body that has `data` in front of `rest`.
    pub fn with(data: Bytes, rest: Body) -> Self {
        Self { data, ..Self::new(rest) }
    }
}

/// Adds to `data`. The first piece is not copied.
pub fn append(data: &mut Bytes, more: Bytes) {
    if data.is_empty() {
        *data = more;
        return;
    }
    // After the first time, this takes the buffer back without a copy.
    let mut both = BytesMut::from(std::mem::take(data));
    both.extend_from_slice(&more);
    *data = both.freeze();
}

/// The content of an [`HttpReply`] that has arrived as a whole. The body still has it afterwards.
pub fn whole_content(body: &mut Body) -> Option<Bytes> {
    if body.size_hint().exact()? == 0 {
        return Some(Bytes::new());
    }
    let data = body.frame().now_or_never()??.ok()?.into_data().ok()?;
    *body = Body::new(Full::new(data.clone()));
    Some(data)
}

/// The body that a future gives. The future begins when the body is first read.
pub fn later(body: impl Future<Output = Body> + Send + 'static) -> Body {
    Body::new(StreamBody::new(Box::pin(body.map(BodyStream::new)).flatten_stream()))
}
