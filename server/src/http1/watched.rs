//! Sees what an HTTP/1 connection waits for, and how long. hyper has one limit for idle connections and for heads, and none
//! for bodies.

use std::{
    pin::Pin,
    sync::{Arc, MutexGuard},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::{io::ReadBuf, time::sleep};
use tonic::{Status, body::Body};
use wardkeep_proto::{
    hooked_io::{Hook, Polled},
    sync::Mutex,
    tls::Io,
};

use super::{IDLE_TIMEOUT, MAX_HEAD_BYTES};
use crate::{connections::Calling, preface::Unread};

/// The time from the first byte of a head to its last.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time in which a caller has to send or take some of a body. nginx has the same.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits are counted in steps, so that a request needs no timer.
const STEP: Duration = Duration::from_secs(2);

/// More memory for heads is given back after the request.
const USUAL_HEAD_BYTES: usize = 4 << 10;

/// Why hyper is to let go of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waited {
    /// It is idle, and need not keep its buffers.
    ForRequest,
    /// Its caller has taken too long.
    TooLong,
}

#[derive(Default)]
struct State {
    is_in_request: bool,
    /// What has arrived since the last reply.
    head: Vec<u8>,
    has_unread_body: bool,
    waits_for_body: bool,
    waits_to_write: bool,
    /// Since the caller has last done what we wait for.
    waited: Duration,
}

impl State {
    /// `None` while it is not the caller's turn.
    fn limit(&self) -> Option<(Duration, Waited)> {
        if self.waits_for_body || self.waits_to_write {
            Some((BODY_TIMEOUT, Waited::TooLong))
        } else if self.is_in_request {
            None
        } else if !self.head.is_empty() {
            Some((HEAD_TIMEOUT, Waited::TooLong))
        } else if self.has_unread_body {
            Some((IDLE_TIMEOUT, Waited::TooLong))
        } else {
            Some((STEP, Waited::ForRequest))
        }
    }

    fn received(&mut self, bytes: &[u8]) {
        if self.is_in_request || self.head.is_empty() {
            self.waited = Duration::ZERO;
        }
        if !self.is_in_request {
            let room = MAX_HEAD_BYTES.saturating_sub(self.head.len());
            self.head.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }
}

#[derive(Default)]
pub(super) struct Activity(Mutex<State>);

impl Activity {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Completes when the caller has done nothing for a while.
    pub(super) async fn has_waited(&self) -> Waited {
        loop {
            sleep(STEP).await;
            let mut state = self.state();
            let Some((limit, waited)) = state.limit() else { continue };
            if state.waited >= limit {
                return waited;
            }
            state.waited += STEP;
        }
    }

    /// Whether the head that has just arrived has a `Content-Length`. hyper hides that beside a `Transfer-Encoding`. The head
    /// of a pipelined request is not seen here; hyper then goes by the encoding, and closes the connection afterwards.
    pub(super) fn head_has_length(&self) -> bool {
        let state = self.state();
        let lines = state.head.trim_ascii_start().split(|byte| *byte == b'\n');
        let mut names =
            lines.take_while(|line| !line.trim_ascii().is_empty()).filter_map(|line| line.first_chunk());
        names.any(|name: &[u8; 15]| name.eq_ignore_ascii_case(b"content-length:"))
    }

    /// Whether the caller has sent nothing that has not been read.
    pub(super) fn has_read_all(&self) -> bool {
        !self.state().has_unread_body
    }

    /// A request has arrived.
    pub(super) fn begin(self: &Arc<Self>, calling: Calling) -> Exchange {
        let mut state = self.state();
        state.is_in_request = true;
        state.waited = Duration::ZERO;
        state.head.clear();
        state.head.shrink_to(USUAL_HEAD_BYTES);
        Exchange { activity: self.clone(), _calling: calling }
    }

    /// Watches the body of a request.
    pub(super) fn watch(self: &Arc<Self>, body: Incoming) -> Body {
        self.state().has_unread_body = !body.is_end_stream();
        if body.is_end_stream() { Body::empty() } else { Body::new(Upload { body, activity: self.clone() }) }
    }
}

/// A request and its reply. They have ended when this is dropped.
pub(super) struct Exchange {
    activity: Arc<Activity>,
    _calling: Calling,
}

impl Exchange {
    pub(super) fn until_end_of(self, body: Body) -> Body {
        // What is in memory is sent at once.
        if body.size_hint().exact().is_some() {
            return body;
        }
        Body::new(Download { body, error: None, _exchange: self })
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut state = self.activity.state();
        state.is_in_request = false;
        state.waited = Duration::ZERO;
    }
}

type NextFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

struct Download {
    body: Body,
    /// At an error, hyper drops what it has not written yet. So it first gets a turn to write that.
    error: Option<Status>,
    _exchange: Exchange,
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        if let Some(error) = self.error.take() {
            return Poll::Ready(Some(Err(error)));
        }
        match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Err(error)) => {
                self.error = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            other => Poll::Ready(other),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.error.is_none() && self.body.is_end_stream()
    }
}

struct Upload {
    body: Incoming,
    activity: Arc<Activity>,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let mut state = self.activity.state();
        state.waits_for_body = polled.is_pending();
        state.has_unread_body &= !matches!(polled, Poll::Ready(None)) && !self.body.is_end_stream();
        polled.map_err(|error| Status::cancelled(error.to_string()))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.activity.state().waits_for_body = false;
    }
}

/// Tells the [`Activity`] of a connection what happens.
pub(super) struct Watcher {
    pub(super) activity: Arc<Activity>,
    /// What has been taken from the connection while hyper did not have it.
    pub(super) unread: Unread,
}

impl Hook for Watcher {
    fn read(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Polled<()> {
        let before = buf.filled().len();
        ready!(self.unread.read(io, cx, buf))?;
        self.activity.state().received(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }

    fn write(&mut self, _size: usize, write: impl FnOnce() -> Polled<usize>) -> Polled<usize> {
        let written = write();
        let mut state = self.activity.state();
        state.waits_to_write = written.is_pending();
        if written.is_ready() {
            state.waited = Duration::ZERO;
        }
        written
    }

    /// TLS may still hold the end of a reply.
    fn flush(&mut self, io: Pin<&mut dyn Io>, cx: &mut Context<'_>) -> Polled<()> {
        let flushed = io.poll_flush(cx);
        self.activity.state().waits_to_write = flushed.is_pending();
        flushed
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    /// How long the connection lasts if `each_second` happens.
    async fn lasts(state: State, each_second: &[u8]) -> Option<(u64, Waited)> {
        let (activity, begun) = (Activity(Mutex::new(state)), Instant::now());
        let drip = async {
            while !each_second.is_empty() {
                activity.state().received(each_second);
                sleep(Duration::from_secs(1)).await;
            }
            std::future::pending().await
        };
        let ended = async {
            tokio::select! {
                waited = activity.has_waited() => waited,
                never = drip => never,
            }
        };
        timeout(Duration::from_secs(1_000), ended)
            .await
            .ok()
            .map(|waited| (begun.elapsed().as_secs(), waited))
    }

    #[tokio::test(start_paused = true)]
    async fn each_wait_for_the_caller_has_a_limit() {
        let in_request = || State { is_in_request: true, ..State::default() };
        assert_eq!(lasts(State::default(), b"").await, Some((4, Waited::ForRequest)));
        assert_eq!(
            lasts(State { has_unread_body: true, ..State::default() }, b"").await,
            Some((182, Waited::TooLong))
        );
        assert_eq!(lasts(State::default(), b"G").await, Some((12, Waited::TooLong)));
        assert_eq!(
            lasts(State { waits_for_body: true, ..in_request() }, b"").await,
            Some((62, Waited::TooLong))
        );
        assert_eq!(
            lasts(State { waits_to_write: true, ..in_request() }, b"").await,
            Some((62, Waited::TooLong))
        );
        assert_eq!(lasts(State { waits_for_body: true, ..in_request() }, b"x").await, None);
        assert_eq!(lasts(in_request(), b"").await, None);
    }
}
