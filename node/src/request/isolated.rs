//! Runs a handler, and reads its response body, in a task of its own.
//!
//! A handler that blocks its thread then delays no other call on the same connection, and its caller still
//! gets an answer when the deadline passes or the ward is stopped.
//!
//! This costs a few microseconds per call. It is used for wards with a stall timeout and for tied requests.

use std::{
    sync::Arc,
    task::{Poll, ready},
};

use futures_util::{FutureExt as _, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, body::Body};

use crate::{
    error::NodeError,
    overload::CallPermit,
    request::{Call, CallBody, Registration},
    ward::ABORT_TIMEOUT,
};

/// Frames that are read ahead of the caller.
const READ_AHEAD: usize = 1;

/// Runs an admitted call in a task of its own.
pub(crate) fn serve(
    call: Arc<Call>,
    permit: Option<Arc<CallPermit>>,
    registration: Registration,
    request: Request<Body>,
) -> impl Future<Output = Response<Body>> + Send + use<> {
    let runtime = &call.incarnation().home.runtime;
    let run = AbortOnDropHandle::new(runtime.spawn(call.clone().handle(permit, registration, request)));
    unless_overdue(call.clone(), async move {
        // Panics are caught inside the task. It fails only if the runtime shuts down.
        run.await.unwrap_or_else(|_| call.fail(call.within(|| NodeError::Cancelled.into())))
    })
}

/// Waits for the answer from the task of a handler.
pub(super) async fn unless_overdue(
    call: Arc<Call>,
    answer: impl Future<Output = Response<Body>>,
) -> Response<Body> {
    tokio::select! {
        biased;
        response = answer => response,
        () = overdue(call.clone()) => {
            let response = call.fail(call.error_after_start());
            call.mark_answered();
            response
        }
    }
}

/// Completes when the handler is overdue: the call was cancelled or its deadline passed, and the handler
/// still has not returned after [`ABORT_TIMEOUT`].
async fn overdue(call: Arc<Call>) {
    call.cancelled_or_expired().await;
    tokio::time::sleep(ABORT_TIMEOUT).await;
}

/// Reads the rest of a response body in a task of its own.
pub(crate) fn relay(mut body: CallBody, call: Arc<Call>) -> Body {
    if body.finished {
        return Body::new(body);
    }
    let (sender, mut frames) = mpsc::channel(READ_AHEAD);
    let runtime = call.incarnation().home.runtime.clone();
    let reader = AbortOnDropHandle::new(runtime.spawn(async move {
        // A `CallBody` reports failures in its trailers and never returns an error.
        while let Some(Ok(frame)) = body.frame().await {
            if sender.send(frame).await.is_err() {
                return;
            }
        }
    }));
    let mut overdue = Box::pin(overdue(call.clone()));
    let mut finished = false;
    Body::new(StreamBody::new(stream::poll_fn(move |cx| {
        // Dropped with this body.
        let _ = &reader;
        if finished {
            return Poll::Ready(None);
        }
        let frame = match frames.poll_recv(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                ready!(overdue.poll_unpin(cx));
                let trailers = call.error_trailers(call.error_after_start());
                call.mark_answered();
                Some(trailers)
            }
        };
        finished = frame.as_ref().is_none_or(Frame::is_trailers);
        Poll::Ready(frame.map(Ok::<_, Status>))
    })))
}
