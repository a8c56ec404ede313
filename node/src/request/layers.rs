//! Runs a call behind the tower layers of the node's owner.
//!
//! Layers give a handler its context by polling it: a span, or a task-local value. So a handler must stay within their future
//! also where it would otherwise get a task of its own: to be [isolated], to serve several [equal calls](super::dedupe), or to
//! run on as a loser. Instead, that future has the task, and it outlives the caller if the handler does.
//!
//! [`serve`] is outside of the layers, and [`call_wards`] inside. They share a [`LayeredCall`].

mod loser_end;

use std::{
    convert::Infallible,
    future::poll_fn,
    mem::DropGuard,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use tokio::{runtime::Handle, sync::oneshot, task};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Status, body::Body};
use tower::Service as _;
use tracing::Span;
use wardkeep_proto::{headers, sync::Mutex, trace};
use wardkeep_server::{
    boxed_service::BoxedService,
    well_formed::{self, Place},
};

use self::loser_end::LoserEnd;
use super::{Call, Router, early_headers, isolated};

/// An extension of a request that passes the layers.
pub(crate) struct LayeredCall {
    reply: Mutex<Option<oneshot::Sender<Response<Body>>>>,
    begun: Mutex<Option<oneshot::Sender<Arc<Call>>>>,
    /// Cancelled when the caller has its reply, or has gone.
    done: CancellationToken,
    /// Cancelled when the outer side watches the handler, or is done.
    watched: CancellationToken,
    /// The task of the layers' future.
    task: OnceLock<task::Id>,
    /// Keeps the layers' future alive while the inner side has something to do.
    inner_side: TaskTracker,
    /// What runs apart from the reply.
    work: Mutex<Option<BoxFuture<'static, ()>>>,
    loser_end: Arc<LoserEnd>,
    /// The node's own span, if the handler runs in that of a layer. It is exported when the call ends.
    own_span: OnceLock<Span>,
}

impl LayeredCall {
    /// Leaves it to the outer side to send early headers, and to answer for a handler that is overdue.
    pub(super) fn begin(&self, call: &Arc<Call>) {
        if let Some(begun) = self.begun.lock().take() {
            let _ = begun.send(call.clone());
        }
    }

    /// A handler waits for this after [`begin`](Self::begin). If it blocked its thread at once, the outer side might never run.
    pub(super) async fn watched(&self) {
        self.watched.cancelled().await;
    }

    /// Runs this within the layers' future, also after the caller has gone. A call has one such piece of work at most.
    pub(super) fn keep(&self, work: BoxFuture<'static, ()>) {
        *self.work.lock() = Some(work);
    }

    /// Whether the layers' future still runs the call.
    pub(super) fn is_within_layers(&self) -> bool {
        !self.inner_side.is_empty()
    }

    /// The span for the handler: that of a layer, unless that would take the handler out of its caller's trace.
    pub(super) fn span_for_handler(&self, own: Span) -> Span {
        let current = Span::current();
        let is_of_layer = current.metadata().is_some_and(|it| it.target() != trace::CALLS);
        if !is_of_layer || trace::trace_id(&own).is_some_and(|id| Some(id) != trace::trace_id(&current)) {
            return own;
        }
        let _ = self.own_span.set(own);
        current
    }

    fn answer(&self, reply: Response<Body>) {
        if let Some(sender) = self.reply.lock().take() {
            let _ = sender.send(reply);
        }
    }

    /// Gives the work a task of its own if a layer drops its future, as a timeout does. Other callers may wait for it.
    fn spawn_leftover(&self) {
        let work = self.work.lock().take();
        if let Some((work, runtime)) = work.zip(Handle::try_current().ok()) {
            runtime.spawn(work);
        }
    }

    /// Ready if there is no work left.
    fn poll_work(&self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mut work) = self.work.lock().take() else { return Poll::Ready(()) };
        let polled = work.poll_unpin(cx);
        if polled.is_pending() {
            self.keep(work);
        }
        polled
    }
}

/// Passes a request to the layers, in a task that ends with the call and its work.
pub(super) fn serve(
    place: Place,
    layers: &BoxedService,
    mut request: Request<Body>,
) -> BoxFuture<'static, Response<Body>> {
    let (reply, replied) = oneshot::channel();
    let (begun, has_begun) = oneshot::channel();
    let done = CancellationToken::new();
    let watched = done.child_token();
    let layered = Arc::new(LayeredCall {
        reply: Mutex::new(Some(reply)),
        begun: Mutex::new(Some(begun)),
        done,
        watched: watched.clone(),
        task: OnceLock::new(),
        inner_side: TaskTracker::new(),
        work: Mutex::default(),
        loser_end: Arc::default(),
        own_span: OnceLock::new(),
    });
    layered.inner_side.close();
    request.extensions_mut().insert(layered.clone());
    let caller = layered.done.clone().drop_guard();

    let through_layers = well_formed::serve(place, &**layers, request);
    Handle::current().spawn(async move {
        let _ = layered.task.set(task::id());
        tokio::select! {
            biased;
            () = layered.done.cancelled().then(|()| layered.inner_side.wait()) => {}
            reply = through_layers => layered.answer(reply.map(|body| layered.loser_end.clone().outside(body))),
        }
    });

    let mut replied = Box::pin(async move {
        let _caller = caller;
        // The task sends no reply only if the runtime shuts down.
        replied.await.unwrap_or_else(|_| cancelled())
    });
    Box::pin(async move {
        let call = tokio::select! {
            biased;
            Ok(call) = has_begun => call,
            reply = &mut replied => return reply,
        };
        watched.cancel();
        let answer = isolated::unless_overdue(call.clone(), replied);
        if call.is_tied() { early_headers::respond(call, answer) } else { answer.await }
    })
}

/// The service behind the last layer.
pub(super) async fn call_wards(
    mut wards: Router,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    // A layer may have made a new request, or have spawned the call so that it outlives its caller.
    let layered = request.extensions_mut().remove::<Arc<LayeredCall>>();
    let Some(layered) = layered.filter(|it| it.task.get().copied() == task::try_id()) else {
        return wards.call(request).await;
    };
    request.extensions_mut().insert(layered.clone());
    let inner_side = layered.inner_side.token();
    let _leftover = DropGuard::new(&*layered, LayeredCall::spawn_leftover);

    let mut reply = wards.call(request);
    let reply_side = &*layered;
    let reply_and_work = poll_fn(move |cx| {
        let polled = reply.poll_unpin(cx);
        let _ = reply_side.poll_work(cx);
        polled
    });
    if let Some(Ok(reply)) = layered.done.run_until_cancelled(reply_and_work).await {
        if layered.work.lock().is_none() && !is_of_loser(&reply) {
            return Ok(reply.map(|body| layered.loser_end.clone().inside(body)));
        }
        layered.answer(reply);
    }

    // The layers see their future dropped, as they do under tonic when a caller cancels.
    poll_fn(|cx| layered.poll_work(cx)).await;
    layered.done.cancel();
    drop(inner_side);
    // Only a layer that has moved this future to another task polls it again.
    task::yield_now().await;
    Ok(cancelled())
}

/// Whether a reply only says that an attempt was withdrawn, or that a hedge found no room. Layers would take it for a failure.
fn is_of_loser(reply: &Response<Body>) -> bool {
    reply.headers().contains_key(headers::FATE) || reply.headers().contains_key(headers::HEDGE)
}

fn cancelled() -> Response<Body> {
    Status::cancelled("the call was cancelled").into_http()
}
