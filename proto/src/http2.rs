//! What the HTTP/2 connections of clients and servers have in common: the bodies they send and receive, and pings that
//! find out whether the peer is still there.

use std::{
    future::{pending, poll_fn},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use tokio::{
    select,
    time::{sleep, timeout},
};
use tonic::body::Body;

/// A body that is received over HTTP/2. It keeps `K` until it is dropped.
#[derive(Debug)]
pub struct ReceivedBody<K> {
    stream: RecvStream,
    /// The trailers have not been reached.
    has_data: bool,
    _kept: K,
}

impl<K> ReceivedBody<K> {
    /// Wraps a stream.
    pub fn new(stream: RecvStream, kept: K) -> Self {
        Self { stream, has_data: true, _kept: kept }
    }
}

impl<K: Unpin> http_body::Body for ReceivedBody<K> {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if self.has_data {
            if let Some(data) = ready!(self.stream.poll_data(cx)) {
                let data = data?;
                self.stream.flow_control().release_capacity(data.len())?;
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            self.has_data = false;
        }
        let trailers = ready!(self.stream.poll_trailers(cx)).transpose();
        Poll::Ready(trailers.map(|trailers| trailers.map(Frame::trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

/// Waits until the peer takes more of a body, so that no more than one chunk is buffered. Returns false if the
/// stream has ended.
pub async fn has_room(stream: &mut SendStream<Bytes>) -> bool {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        if !matches!(poll_fn(|cx| stream.poll_capacity(cx)).await, Some(Ok(_))) {
            return false;
        }
    }
    true
}

/// Sends what the body of a request gives at once. If there is more, returns a future that sends it. A body that fails
/// resets the stream.
pub fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Option<impl Future<Output = ()>> {
    match send_ready(&mut body, &mut stream) {
        Rest::Sent => None,
        Rest::After(next) => Some(send_rest(next, body, stream)),
    }
}

/// What is left of a request's body.
enum Rest {
    Sent,
    /// This chunk is next, and what the body still gives.
    After(Option<Bytes>),
}

/// Sends what the body gives without waiting. This is all of it if the request has one message.
fn send_ready(body: &mut Body, stream: &mut SendStream<Bytes>) -> Rest {
    let mut last = None;
    // Whoever sends the rest polls it again, with a waker of its own.
    let mut cx = Context::from_waker(Waker::noop());
    while !body.is_end_stream() {
        match Pin::new(&mut *body).poll_frame(&mut cx) {
            Poll::Ready(Some(Ok(frame))) if last.is_none() => last = frame.into_data().ok(),
            Poll::Ready(Some(Ok(frame))) => {
                // h2 keeps what it cannot send yet. If this fails, so does the next chunk.
                _ = stream.send_data(last.take().unwrap_or_default(), false);
                return Rest::After(frame.into_data().ok());
            }
            Poll::Ready(Some(Err(_))) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Rest::Sent;
            }
            Poll::Ready(None) => break,
            Poll::Pending => return Rest::After(last),
        }
    }
    // This fails if the stream has ended. Then the reply says why.
    _ = stream.send_data(last.unwrap_or_default(), true);
    Rest::Sent
}

/// Sends `next`, and all that follows it.
async fn send_rest(mut next: Option<Bytes>, mut body: Body, mut stream: SendStream<Bytes>) {
    loop {
        if let Some(data) = next.take().filter(|data| !data.is_empty())
            && (!has_room(&mut stream).await || stream.send_data(data, false).is_err())
        {
            return;
        }
        let frame = select! {
            biased;
            // The server does not want the rest.
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return,
            frame = body.frame() => frame,
        };
        match frame {
            Some(Ok(frame)) => next = frame.into_data().ok(),
            Some(Err(_)) => return stream.send_reset(Reason::INTERNAL_ERROR),
            None => {
                _ = stream.send_data(Bytes::new(), true);
                return;
            }
        }
    }
}

/// The largest payload of a frame that a peer may send, since our own SETTINGS do not allow more (RFC 9113,
/// section 6.5.2).
pub const MAX_FRAME_SIZE: usize = 16_384;

/// Pings the peer at an interval, and returns when the answer takes longer than `limit`. It may take longer
/// behind a large message, so the wait goes on while a whole frame arrives within the limit. A peer that never
/// finishes its headers cannot answer, and sends less.
///
/// `received` counts the connection's bytes. A ping is left out if `is_due` returns false. Without `ping_pong`,
/// which h2 gives out once for each connection, this never returns.
pub async fn until_silent(
    ping_pong: Option<PingPong>,
    (interval, limit): (Duration, Duration),
    received: &AtomicUsize,
    is_due: impl Fn() -> bool,
) {
    let Some(mut ping_pong) = ping_pong else { return pending().await };
    loop {
        sleep(interval).await;
        if !is_due() {
            continue;
        }
        if ping_pong.send_ping(Ping::opaque()).is_err() {
            // The connection is ending.
            return pending().await;
        }
        let mut before = received.load(Relaxed);
        while timeout(limit, poll_fn(|cx| ping_pong.poll_pong(cx))).await.is_err() {
            let now = received.load(Relaxed);
            if now.wrapping_sub(before) < MAX_FRAME_SIZE {
                return;
            }
            before = now;
        }
    }
}
