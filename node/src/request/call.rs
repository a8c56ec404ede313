//! One call to one incarnation of a ward: its deadline, its cancellation and its errors.
//!
//! A call ends early if its caller disconnects, it is withdrawn, its deadline passes or its ward is stopped.
//! Every error that leaves here is well-formed, says where it arose, and is logged once.
//!
//! [`admission`](super::admission) and [`handler`](super::handler) run the call.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use tokio::{task::coop::unconstrained, time::Instant};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};
use tonic::{Status, body::Body};
use tracing::Instrument as _;
use wardkeep_proto::{
    Error,
    attempt::AttemptOptions,
    context::{self, RequestContext},
    error::{Code, OUTCOME_UNKNOWN},
    headers, trace,
};
use wardkeep_server::well_formed::refuse;

use crate::{
    attempts::{Attempt, Ticket},
    error::NodeError,
    overload::{Priority, Tenant, TenantCall},
    request::{layers::LayeredCall, outcome::Timing},
    utilisation,
    ward::{CallParts, Incarnation, Live, OnPanic, Panicked},
};

/// A call, and the incarnation that serves it.
pub(crate) struct Call {
    pub(crate) live: Arc<Live>,
    pub(crate) parts: Arc<CallParts>,
    pub(crate) span: tracing::Span,
    /// Set if the node has layers.
    pub(super) layered: Option<Arc<LayeredCall>>,
    /// Its sender is in this process, and needs no headers to hear of an HTTP reply.
    pub(crate) is_local: bool,
    pub(crate) priority: Priority,
    /// Set if the node distinguishes tenants.
    pub(crate) tenant: OnceLock<Arc<TenantCall>>,
    /// The caller already got an error because the handler did not return in time. Later errors of the
    /// handler are not logged.
    pub(crate) answered: AtomicBool,
    pub(crate) timing: Timing,
}

/// Held from the arrival of a call to its end, also while it waits for admission.
pub(crate) struct Registration {
    pub(crate) _token: TaskTrackerToken,
    pub(crate) ticket: Option<Ticket>,
}

/// The span and the context of a call. It does not borrow the call, so code that it runs can change the call's owner.
pub(crate) struct Scope(tracing::Span, Arc<RequestContext>);

impl Scope {
    /// Runs a closure within both, so that its errors and log lines record the request.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let Self(span, context) = self;
        span.in_scope(|| context::sync_scope(context, work))
    }
}

/// Waits until a call is cancelled or its deadline passes. It costs nothing before it is polled, and most calls end
/// without a wait.
#[derive(Default)]
pub(crate) struct Interruption(Option<BoxFuture<'static, ()>>);

impl Interruption {
    /// Must not be called again once it is ready.
    pub(crate) fn poll(&mut self, call: &Arc<Call>, cx: &mut Context<'_>) -> Poll<()> {
        let waits = self.0.get_or_insert_with(|| {
            let call = call.clone();
            // The ward's code is polled first, and may leave nothing of tokio's budget for this poll.
            Box::pin(unconstrained(async move { call.cancelled_or_expired().await }))
        });
        waits.as_mut().poll(cx)
    }
}

impl Call {
    pub(crate) fn incarnation(&self) -> &Arc<Incarnation> {
        &self.live.incarnation
    }

    /// The shared run of a deduplicated call. It can outlive the call that started it, because other attempts
    /// may wait for its reply.
    pub(crate) fn for_shared_run(first: &Self, cancellation: CancellationToken) -> Self {
        let options = AttemptOptions { is_tied: false, is_recorded: false, ..first.parts.options };
        let caller = first.parts.caller.clone();
        Self {
            live: first.live.clone(),
            parts: CallParts::new(first.context().clone(), caller, Some(cancellation), None, options),
            span: first.span.clone(),
            layered: None,
            is_local: false,
            priority: first.priority,
            tenant: first.tenant.clone(),
            answered: AtomicBool::new(false),
            timing: Timing::new(Instant::now(), first.timing.caller),
        }
    }

    /// Whether the response headers are sent as soon as the work begins.
    pub(crate) fn is_tied(&self) -> bool {
        self.parts.options.is_tied
    }

    /// Runs work that may outlive the caller. The work has to end with the incarnation.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        match &self.layered {
            Some(layered) if layered.is_within_layers() => layered.keep(Box::pin(work)),
            _ => drop(self.incarnation().home.runtime.spawn(work)),
        }
    }

    pub(crate) fn context(&self) -> &Arc<RequestContext> {
        &self.parts.request
    }

    pub(crate) fn tenant(&self) -> Option<&Arc<Tenant>> {
        self.tenant.get().map(|call| &call.0)
    }

    /// Set if clients can withdraw the call.
    pub(crate) fn attempt(&self) -> Option<&Attempt> {
        self.parts.attempt.as_deref()
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.parts.is_cancelled(self.incarnation())
    }

    /// Whether somebody wants to know how long the call has [worked](Self::worked).
    pub(crate) fn is_metered(&self) -> bool {
        self.attempt().is_some() || self.tenant().is_some_and(|tenant| tenant.is_metered)
    }

    /// The ward's code has computed for this time, on a thread of the runtime.
    pub(crate) fn worked(&self, time: Duration) {
        self.parts.worked(time);
    }

    /// Runs a future within the context and the tracing span of this call.
    ///
    /// # Errors
    /// Fails with the result of `error` if the call is cancelled or its deadline passes first.
    pub(crate) async fn run_until_cancelled<T>(
        &self,
        work: impl Future<Output = T>,
        error: fn(&Self) -> Error,
    ) -> Result<T, Error> {
        let bounded = context::scope(self.context().clone(), async {
            tokio::select! {
                biased;
                () = self.cancelled_or_expired() => Err(error(self)),
                done = work => Ok(done),
            }
        });
        bounded.instrument(self.span.clone()).await
    }

    /// Ends the call with this error: logs it and returns the response.
    pub(crate) fn fail(&self, error: Error) -> Response<Body> {
        let error = self.record_error(error);
        let pushback = match error.reason() {
            "QUEUE_FULL" | "TENANT_OVER_LIMIT" => {
                error.retry_after().map(|wait| i64::try_from(wait.as_millis()).unwrap_or(i64::MAX))
            }
            // gRFC A6: a negative value tells clients not to retry on their own.
            OUTCOME_UNKNOWN => Some(-1),
            _ => None,
        };
        let mut response = refuse(error);
        let headers = response.headers_mut();
        headers.extend(pushback.map(|millis| (headers::RETRY_PUSHBACK, HeaderValue::from(millis))));
        self.add_fate_and_load(headers);
        self.incarnation().sign(headers);
        response
    }

    /// Adds where the error arose and logs it, unless it was logged before or the call was cancelled on
    /// purpose.
    pub(crate) fn record_error(&self, error: Error) -> Error {
        let incarnation = self.incarnation();
        // An error that names a node was logged by that node.
        let here = error.as_proto().node.is_empty();
        let error = self.with_cause(error).at(&incarnation.home.node, &incarnation.ward, incarnation.number);
        self.span.in_scope(|| {
            // The call was withdrawn, or nobody waits for its reply any more: that is no failure.
            let wanted = self.is_cancelled() && !incarnation.is_aborted();
            let known = self.answered.load(Relaxed) || (wanted && error.code() == Code::Cancelled);
            if here && !known {
                incarnation.home.error_buffer.write(&error);
            }
            self.crash_if_panicked(&error);
        });
        self.count_error(&error);
        error
    }

    /// Ends a response body with this error: logs it and returns the trailers.
    pub(crate) fn error_trailers(&self, error: Error) -> Frame<Bytes> {
        let error = self.record_error(error);
        let mut trailers = HeaderMap::new();
        // Our own header values are always valid.
        let _ = Status::from(error).add_header(&mut trailers);
        self.add_fate_and_load(&mut trailers);
        Frame::trailers(trailers)
    }

    /// Records that the caller got an answer although the handler has not returned.
    pub(crate) fn mark_answered(&self) {
        self.answered.store(true, Relaxed);
    }

    /// Adds what only the end of a reply can tell: the fate of a withdrawn attempt, and how busy the ward is.
    pub(crate) fn add_fate_and_load(&self, headers: &mut HeaderMap) {
        if let Some(attempt) = self.attempt().filter(|attempt| attempt.is_withdrawn()) {
            headers.insert(headers::FATE, attempt.fate_header());
        }
        // Only clients of ours send an ID, and only they ask.
        if self.context().identified {
            headers.insert(headers::LOAD, utilisation::header(self.load_percent()));
        }
    }

    pub(super) fn load_percent(&self) -> usize {
        let home = &self.incarnation().home;
        let load = self.live.call_queue.as_ref().and_then(|call_queue| call_queue.load());
        load.unwrap_or_else(|| home.utilisation.percent(&home.runtime))
    }

    pub(crate) fn scope(&self) -> Scope {
        Scope(self.span.clone(), self.context().clone())
    }

    /// Runs a closure within the context of this call, so that errors made in it record the request.
    pub(crate) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        context::sync_scope(self.context().clone(), work)
    }

    /// Whether the call was cancelled or its deadline has passed.
    pub(crate) fn should_end(&self, now: Instant) -> bool {
        self.is_cancelled() || now >= self.context().deadline
    }

    /// Waits until the call is cancelled or its deadline passes.
    pub(crate) async fn cancelled_or_expired(&self) {
        tokio::select! {
            biased;
            () = self.parts.cancellation(self.incarnation()).cancelled() => {}
            () = self.context().expired() => {}
        }
    }

    /// Marks the attempt as running, so that a later withdrawal says so.
    ///
    /// # Errors
    /// Fails if the attempt has been withdrawn. The handler must not run then.
    pub(crate) fn begin(&self, now: Instant) -> Result<(), Error> {
        match self.attempt() {
            Some(attempt) if !attempt.begin(now) => Err(self.error_before_start()),
            _ => Ok(()),
        }
    }

    /// The error of a call that ended early, before its handler started.
    pub(crate) fn error_before_start(&self) -> Error {
        self.within(|| self.end_reason().into())
    }

    /// The error of a call that ended early, after its handler had started. Unless the method is idempotent,
    /// the error says that the outcome is unknown, so that clients do not retry.
    pub(crate) fn error_after_start(&self) -> Error {
        let method = &self.context().method;
        let may_repeat = self.live.record.may_repeat(method);
        self.within(|| match self.end_reason() {
            why @ (NodeError::Stopped(_) | NodeError::DeadlineExceeded { .. }) if !may_repeat => {
                NodeError::OutcomeUnknown { method: method.to_string(), source: Box::new(why) }.into()
            }
            why => why.into(),
        })
    }

    /// Why the call ended early. If there are several reasons, the first one in this order counts.
    fn end_reason(&self) -> NodeError {
        let incarnation = self.incarnation();
        let stopped = || NodeError::Stopped(incarnation.ward.to_string());
        let withdrawn = self.attempt().is_some_and(|attempt| attempt.is_withdrawn());
        if incarnation.is_aborted() {
            stopped()
        } else if withdrawn {
            NodeError::Withdrawn { method: self.context().method.to_string() }
        } else if Instant::now() >= self.context().deadline {
            NodeError::DeadlineExceeded { method: self.context().method.to_string() }
        } else if self.is_cancelled() {
            NodeError::Cancelled
        } else {
            stopped()
        }
    }

    /// Under [`OnPanic::Restart`], a panic ends the incarnation.
    fn crash_if_panicked(&self, error: &Error) {
        let panicked = error.is_malformed() && error.reason() == "PANIC";
        if panicked && self.live.on_panic == OnPanic::Restart {
            self.incarnation().crash(Panicked {
                error: error.clone(),
                traceparent: trace::traceparent(&self.span).map(Into::into),
            });
        }
    }
}
