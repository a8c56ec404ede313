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
    time::{Instant, sleep, timeout},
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

/// The largest payload of a frame that a peer may send before it has our SETTINGS (RFC 9113, section 6.5.2).
pub const MAX_FRAME_SIZE: usize = 16_384;

/// What our SETTINGS allow. A proxy reads nearly so much of a body at a time, and each frame costs a turn of several tasks.
#[doc(hidden)]
pub const LARGE_FRAME_SIZE: u32 = 128 << 10;

/// The wait for the answer to a ping is counted in so many steps. If this process does not run for a while, that is one step
/// and not the peer's silence.
const STEPS: u32 = 10;

/// Pings the peer at an interval, and returns when the answer takes longer than `limit`. It may take longer
/// behind a large message, so the wait begins again each time the peer has sent or read as much as a whole frame. A peer
/// that never finishes its headers cannot answer, and sends less.
///
/// `received` is the [count](crate::batched_writes::BatchedWrites::received) of those bytes. Without `ping_pong`,
/// which h2 gives out once for each connection, this never returns.
pub async fn until_silent(
    ping_pong: Option<PingPong>,
    (interval, limit): (Duration, Duration),
    received: &AtomicUsize,
) {
    let Some(mut ping_pong) = ping_pong else { return pending().await };
    loop {
        sleep(interval).await;
        if ping(&mut ping_pong, limit, received).await.is_none() {
            return;
        }
    }
}

/// Pings the peer, and returns how long its answer has taken. `None` if that is over `limit`: see [`until_silent`].
pub async fn ping(ping_pong: &mut PingPong, limit: Duration, received: &AtomicUsize) -> Option<Duration> {
    let sent = Instant::now();
    if ping_pong.send_ping(Ping::opaque()).is_err() {
        // The connection is ending.
        return pending().await;
    }
    let mut before = received.load(Relaxed);
    let mut silent_steps = 0;
    while timeout(limit / STEPS, poll_fn(|cx| ping_pong.poll_pong(cx))).await.is_err() {
        let now = received.load(Relaxed);
        silent_steps += 1;
        if now.wrapping_sub(before) >= MAX_FRAME_SIZE {
            before = now;
            silent_steps = 0;
        } else if silent_steps == STEPS {
            return None;
        }
    }
    Some(sent.elapsed())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
        task::JoinSet,
        time::{Instant, advance},
    };

    use super::*;
    use crate::{batched_writes::BatchedWrites, endpoint::Pings};

    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const WINDOW_UPDATE: u8 = 8;
    /// Receivers ignore frames of a type that they do not know.
    const UNKNOWN: u8 = 0xff;
    const ACK: u8 = 1;
    const MINUTE: Duration = Duration::from_secs(60);

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 0], payload].concat()
    }

    /// Reads up to the next frame of the type `PING`, and returns its payload.
    async fn next_ping(peer: &mut DuplexStream) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            peer.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            peer.read_exact(&mut payload).await.unwrap();
            if head[3] == PING {
                return payload;
            }
        }
    }

    /// A client that uploads so many bytes, and the server's end of its connection. The task ends when the client has
    /// found the server silent.
    async fn client(upload: usize) -> (JoinSet<()>, DuplexStream) {
        let (ours, mut server) = duplex(1 << 16);
        let window = (1u32 << 30).to_be_bytes();
        server.write_all(&frame(SETTINGS, 0, &[&[0, 4], &window[..]].concat())).await.unwrap();
        server.write_all(&frame(WINDOW_UPDATE, 0, &window)).await.unwrap();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let io = BatchedWrites::new(ours);
            let received = io.received();
            let (mut requests, mut connection) = h2::client::handshake(io).await.unwrap();
            let request = http::Request::post("http://h/").body(()).unwrap();
            let (_reply, mut stream) = requests.send_request(request, false).unwrap();
            stream.send_data(vec![0; upload].into(), true).unwrap();
            let silent = until_silent(connection.ping_pong(), Pings::Quick.times(), &received);
            select! {
                biased;
                ended = connection => panic!("{ended:?}"),
                () = silent => {}
            }
        });
        server.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        (task, server)
    }

    #[tokio::test]
    async fn a_ping_is_answered_while_the_peer_sends_faster_than_we_read() {
        let flood = frame(UNKNOWN, 0, &[0; MAX_FRAME_SIZE]).repeat(1_000);
        let (ours, mut peer) = duplex(2 * flood.len());
        for bytes in [PREFACE, &frame(SETTINGS, 0, &[]), &frame(PING, 0, b"anybody?"), &flood] {
            peer.write_all(bytes).await.unwrap();
        }
        let io = BatchedWrites::new(ours);
        let received = io.received();
        let mut server = JoinSet::new();
        server.spawn(async move { h2::server::handshake(io).await.unwrap().accept().await.is_some() });
        assert_eq!(next_ping(&mut peer).await, b"anybody?");
        let read = received.load(Relaxed);
        assert!(read < flood.len() / 2, "the answer came after {read} bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_peer_is_found_in_8_seconds_also_during_an_upload() {
        for upload in [0, 16 << 20] {
            let begun = Instant::now();
            let (mut client, _frozen) = client(upload).await;
            client.join_next().await.unwrap().unwrap();
            assert_eq!(begun.elapsed().as_secs(), 8);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_reads_an_upload_slowly_is_alive_until_it_stops() {
        let (mut client, mut server) = client(16 << 20).await;
        for _ in 0..60 {
            server.read_exact(&mut vec![0; 1 << 16]).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            assert!(client.try_join_next().is_none());
        }
        timeout(Duration::from_secs(3), client.join_next()).await.unwrap().unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_this_process_has_not_run_is_not_the_peers_silence() {
        let (mut client, mut server) = client(0).await;
        let ping = next_ping(&mut server).await;
        advance(MINUTE).await;
        sleep(Duration::from_millis(10)).await;
        server.write_all(&frame(PING, ACK, &ping)).await.unwrap();
        next_ping(&mut server).await;
        assert!(client.try_join_next().is_none());
    }
}
