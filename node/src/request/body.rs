//! The request body and the response body of a call.
//!
//! The limits of the handler also apply to them, up to the last byte: the call counts as work, it ends at its
//! deadline or when its ward is stopped, panics are contained, and errors are well-formed.
//!
//! A caller may send or read slowly, or not at all. That time does not count as a stall of the ward, and the
//! response body is dropped at the deadline even if nobody polls it.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError, Weak, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};
use wardkeep_proto::{
    Error,
    protocol::http::{envelope, message::HttpRequest},
};
use wardkeep_server::panics;

use crate::{
    error::NodeError,
    fatal_requests::{Recognised, Recogniser},
    overload::{CallPermit, Tenant},
    request::{Call, Interruption, Registration},
    stall::Tracked,
    ward::{CallProgress, EndOnDrop},
};

/// How long to wait before trying again to drop a body that another thread is polling.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Held for as long as a call lasts. Dropping it ends the unit of work, releases the permit and cancels the
/// call's context.
pub(crate) struct CallGuard {
    pub(crate) _end: EndOnDrop,
    pub(crate) progress: Arc<CallProgress>,
    pub(crate) permit: Option<Arc<CallPermit>>,
    pub(crate) registration: Registration,
}

/// A request body. While the handler waits for more of it, the unit of work does not age, and other calls may
/// use its place in the ward.
pub(crate) struct Inbound {
    pub(crate) inner: Body,
    pub(crate) progress: Arc<CallProgress>,
    pub(crate) permit: Option<Weak<CallPermit>>,
    pub(crate) tenant: Option<Arc<Tenant>>,
    pub(crate) is_waiting: bool,
    /// `None` once the first message has been read.
    pub(crate) recogniser: Option<Recogniser>,
}

impl Inbound {
    /// For the body that follows this head.
    ///
    /// # Errors
    /// Fails if the ward must not get the request.
    pub(crate) fn begin_with(&mut self, head: &HttpRequest) -> Result<(), Status> {
        if self.tenant.is_none() && self.recogniser.is_none() {
            return Ok(());
        }
        // All nodes of a fleet have to see the same bytes, so they are those of the wire.
        self.passed(&envelope::first_part(head))
    }

    /// Charges the tenant for a part of the request, and finds out which request this is.
    ///
    /// # Errors
    /// Fails if the ward must not get it.
    fn passed(&mut self, data: &[u8]) -> Result<(), Status> {
        if let Some(tenant) = &self.tenant {
            tenant.passed(data.len());
        }

        let Some(found) = self.recogniser.as_mut().and_then(|recogniser| recogniser.read(data)) else {
            return Ok(());
        };
        self.recogniser = None;
        match found {
            Recognised::Noted(request) => {
                self.progress.note(request);
                Ok(())
            }
            Recognised::Blocked(request) => Err(Error::from(NodeError::blocked(request)).into()),
        }
    }
}

impl Drop for Inbound {
    /// The handler does not wait for its caller any more.
    fn drop(&mut self) {
        if self.is_waiting {
            self.progress.resume();
            if let Some(permit) = self.permit.as_ref().and_then(Weak::upgrade) {
                permit.resume();
            }
        }
    }
}

impl http_body::Body for Inbound {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        if polled.is_pending() {
            self.progress.pause()
        } else {
            self.progress.resume()
        }
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            self.passed(data)?;
        }
        if polled.is_pending() != self.is_waiting {
            self.is_waiting = polled.is_pending();
            if let Some(permit) = self.permit.as_ref().and_then(Weak::upgrade) {
                if self.is_waiting { permit.pause() } else { permit.resume() }
            }
        }
        // An error without details means that the connection failed. One with details is our own, about what
        // the caller sent (a message that is too long, for example), and the caller must get it.
        if matches!(&polled, Poll::Ready(Some(Err(status))) if status.details().is_empty()) {
            self.progress.caller_gone.store(true, Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// The ward's response body while it has not ended, and what the call holds.
struct OpenBody {
    inner: Body,
    guard: CallGuard,
}

impl Drop for OpenBody {
    fn drop(&mut self) {
        // The body is the ward's code: it may panic while it is dropped.
        panics::discard(std::mem::take(&mut self.inner));
    }
}

/// Where the ward's response body is. `None`: it has ended.
enum Holder {
    /// Most bodies end before they need a watchdog.
    Own(Option<OpenBody>),
    /// Shared with the watchdog, which drops the body at the deadline.
    Watched(
        Arc<Mutex<Option<OpenBody>>>,
        #[expect(dead_code, reason = "it is only dropped")] AbortOnDropHandle<()>,
    ),
}

impl Holder {
    fn with<T>(&mut self, work: impl FnOnce(&mut Option<OpenBody>) -> T) -> T {
        match self {
            Self::Own(body) => work(body),
            // Panics of the ward's code are caught while the lock is held, so its content is always consistent.
            Self::Watched(body, _) => work(&mut body.lock().unwrap_or_else(PoisonError::into_inner)),
        }
    }

    /// Does something with what the call holds, unless the body has ended.
    fn with_guard(&mut self, work: impl FnOnce(&CallGuard)) {
        self.with(|body| body.as_ref().map(|body| work(&body.guard)));
    }
}

/// What a response body has, which says how it fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// Those of gRPC. An error is in the trailers.
    Messages,
    /// Trailers are the application's, so an error stays one.
    Http,
    /// Programs often end these by closing their connection. Only the caller hears of that.
    Subscription,
}

type Item = Result<Frame<Bytes>, Status>;

/// The response body of a call.
pub(crate) struct CallBody {
    body: Holder,
    content: Content,
    /// A frame that was read ahead, so that a complete response releases its ward before it is sent.
    next: Option<Item>,
    /// The frame after `next`.
    after_next: Option<Item>,
    /// The whole body has been read from the ward.
    pub(crate) finished: bool,
    call: Arc<Call>,
    interruption: Interruption,
}

type Polled = Poll<Option<Item>>;

impl CallBody {
    pub(crate) fn new(inner: Body, content: Content, guard: CallGuard, call: Arc<Call>) -> Self {
        let finished = inner.is_end_stream();
        Self {
            body: Holder::Own((!finished).then_some(OpenBody { inner, guard })),
            content,
            next: None,
            after_next: None,
            finished,
            interruption: Interruption::default(),
            call,
        }
    }

    /// Reads the frames that are ready now, two at most. That is enough for a unary response, which then
    /// releases its ward at once.
    ///
    /// Use it for a body that is not polled before the caller has read what comes first, which may be never.
    pub(crate) fn prefetch(mut self) -> Self {
        if self.finished {
            return self;
        }
        // No wake-up is needed. The body is polled again when the caller reads on.
        let cx = &mut Context::from_waker(Waker::noop());
        self.call.scope().run(|| {
            if let Poll::Ready(frame) = self.poll_ward(cx) {
                self.next = frame;
                if !self.finished
                    && let Poll::Ready(frame) = self.poll_ward(cx)
                {
                    self.after_next = frame;
                }
            }
            self.pause_for_caller();
        });
        self
    }

    /// The next step is up to the caller. Until then the unit of work does not age, and the watchdog drops
    /// the rest of the body at the deadline.
    fn pause_for_caller(&mut self) {
        self.body.with_guard(|guard| guard.progress.pause());
        if !self.finished {
            self.start_watchdog();
        }
    }

    /// Polls the ward's body. Call it within the call's [scope](Call::scope). Panics and errors become well-formed.
    fn poll_ward(&mut self, cx: &mut Context<'_>) -> Polled {
        let begun = self.call.is_metered().then(Instant::now);
        let polled: Option<Result<Polled, Error>> = self.body.with(|body| {
            let body = body.as_mut()?;
            body.guard.progress.resume();
            let inner = Pin::new(&mut body.inner);
            let poll =
                || Tracked::poll(body.guard.progress.tracked.as_deref(), cx, |cx| inner.poll_frame(cx));
            let polled = panics::contain(poll);
            if body.guard.progress.caller_gone.load(Relaxed) {
                self.call.timing.discard();
            }
            Some(polled)
        });
        let ended = begun.map(|begun| {
            let now = Instant::now();
            self.call.worked(now - begun);
            now
        });
        let Some(polled) = polled else { return Poll::Ready(Some(self.end_early())) };
        match polled {
            Err(panic) => Poll::Ready(Some(self.fail(panic))),
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(None)) => {
                self.finish();
                Poll::Ready(None)
            }
            Ok(Poll::Ready(Some(Err(status)))) if self.content == Content::Subscription => {
                self.finish();
                Poll::Ready(Some(Err(status)))
            }
            Ok(Poll::Ready(Some(Err(status)))) => Poll::Ready(Some(self.fail(Error::from_status(&status)))),
            Ok(Poll::Ready(Some(Ok(mut frame)))) => {
                // The fence: replies of an aborted incarnation are dropped and counted.
                if self.call.incarnation().is_aborted() {
                    self.call.live.fence();
                    return Poll::Ready(Some(self.end_early()));
                }
                if let Some(tenant) = self.call.tenant() {
                    tenant.passed(frame.data_ref().map_or(0, Bytes::len));
                }
                if let Some(trailers) = frame.trailers_mut() {
                    self.end_with(trailers);
                } else if self.call.should_end(ended.unwrap_or_else(Instant::now)) {
                    return Poll::Ready(Some(self.end_early()));
                }
                Poll::Ready(Some(Ok(frame)))
            }
        }
    }

    fn end_with(&mut self, trailers: &mut HeaderMap) {
        if self.content != Content::Messages {
            self.finish();
            return;
        }
        if self.call.live.forwards() {
            self.body.with_guard(|guard| guard.progress.program_ended(trailers));
        }
        self.call.check_end(trailers);
        self.finish();
        self.call.add_fate_and_load(trailers);
    }

    /// The next frame for the caller.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Polled {
        let ready = match self.take_next() {
            Some(frame) => frame,
            None => match self.poll_ward(cx) {
                Poll::Ready(Some(frame)) => frame,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => {
                    ready!(self.interruption.poll(&self.call, cx));
                    self.end_early()
                }
            },
        };
        if ready.as_ref().is_ok_and(Frame::is_data) && !self.finished && self.next.is_none() {
            self.read_ahead(cx);
        }
        Poll::Ready(Some(ready))
    }

    /// Takes a frame that was read ahead.
    fn take_next(&mut self) -> Option<Item> {
        std::mem::replace(&mut self.next, self.after_next.take())
    }

    /// Runs after each message. Finds out whether it was the last one, and makes sure that the rest is
    /// dropped at the deadline if the caller does not read on.
    fn read_ahead(&mut self, cx: &mut Context<'_>) {
        self.body.with_guard(|guard| guard.progress.renew());
        match self.poll_ward(cx) {
            Poll::Ready(Some(frame)) => self.next = Some(frame),
            Poll::Ready(None) => {}
            Poll::Pending => self.start_watchdog(),
        }
        self.body.with_guard(|guard| guard.permit.iter().for_each(|permit| permit.first_message()));
        if self.next.is_some() {
            self.pause_for_caller();
        }
    }

    /// Starts the watchdog, a task that drops the body at the deadline. `poll_frame` cannot do that: it runs
    /// only while the caller reads.
    fn start_watchdog(&mut self) {
        if let Holder::Own(body) = &mut self.body {
            let body = Arc::new(Mutex::new(body.take()));
            let runtime = &self.call.incarnation().home.runtime;
            let watchdog = runtime.spawn(drop_at_limit(self.call.clone(), body.clone()));
            self.body = Holder::Watched(body, AbortOnDropHandle::new(watchdog));
        }
    }

    /// Ends the body early: the ward was stopped, the call was withdrawn, or its deadline passed.
    fn end_early(&mut self) -> Item {
        self.fail(self.call.error_after_start())
    }

    /// Ends the body with this error.
    fn fail(&mut self, error: Error) -> Item {
        self.finish();
        match self.content {
            Content::Messages => Ok(self.call.error_trailers(error)),
            Content::Http | Content::Subscription => Err(self.call.record_error(error).into()),
        }
    }

    fn finish(&mut self) {
        self.finished = true;
        // Taken first, so that the ward's code does not run while the lock is held.
        drop(self.body.with(Option::take));
        self.body = Holder::Own(None);
    }
}

/// Drops a body when its call is cancelled or its deadline passes.
async fn drop_at_limit(call: Arc<Call>, body: Arc<Mutex<Option<OpenBody>>>) {
    call.cancelled_or_expired().await;
    let taken = loop {
        // Another thread may be polling the body. Waiting for the lock would block this thread until that
        // poll returns.
        if let Ok(mut body) = body.try_lock() {
            break body.take();
        }
        tokio::time::sleep(LOCK_RETRY_INTERVAL).await;
    };
    drop(taken);
}

impl http_body::Body for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if self.finished {
            return Poll::Ready(self.take_next());
        }
        self.call.scope().run(|| self.poll_next(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.finished && self.next.is_none()
    }
}

impl Drop for CallBody {
    fn drop(&mut self) {
        self.finish();
    }
}
