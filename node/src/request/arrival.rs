//! What a call says about itself when it arrives, and how the node registers it.

use std::sync::Arc;

use http::Request;
use tokio::time::Instant;
use tonic::body::Body;
use uuid::Uuid;
use wardkeep_proto::{
    affinity::Affinity,
    attempt::{AttemptOptions, LocalAttempt},
    call_span,
    context::{self, RequestContext},
    protocol::http::is_http,
    trace,
};

use super::{Call, Registration, access, layers::LayeredCall, outcome::Timing};
use crate::{
    attempts::{Arrival, AttemptRegistry, Origin},
    overload::Priority,
    results::Caller,
    ward::{CallParts, Live},
};

/// A call that has not reached a ward yet.
pub(crate) struct Arrived {
    pub(super) context: RequestContext,
    pub(super) options: AttemptOptions,
    /// All its attempts share it.
    id: Option<Uuid>,
    at: Instant,
    is_local: bool,
}

pub(super) struct Registered {
    pub(super) call: Arc<Call>,
    pub(super) registration: Registration,
    pub(super) id: Option<Uuid>,
}

impl Arrived {
    /// Reads the headers of a call.
    pub(crate) fn read(request: &Request<Body>) -> Self {
        let at = Instant::now();
        let headers = request.headers();
        let context = RequestContext::from_headers(request.uri().path(), headers, at);
        let id = context::call_id(headers, &context);
        Self { context, options: AttemptOptions::read(headers), id, at, is_local: false }
    }

    pub(super) fn local(request: &Request<Body>, attempt: LocalAttempt<'_>) -> Self {
        let context = attempt.context.arrived(request.headers());
        let id = attempt.call_id.or_else(|| context::call_id(request.headers(), &context));
        Self { context, options: attempt.options, id, at: Instant::now(), is_local: true }
    }

    /// Opens the tracing span, and registers the call with its ward and among the attempts.
    pub(super) fn register(
        self,
        live: Arc<Live>,
        calls: &Arc<AttemptRegistry>,
        request: &Request<Body>,
    ) -> Registered {
        let Self { mut context, mut options, id, at, is_local } = self;
        let incarnation = &live.incarnation;
        let headers = request.headers();
        let is_http = is_http(&context.method);

        context.enter(incarnation.place().served_by.clone(), at);
        let mut span = call_span!(context.traceparent.is_some(), "ward.call", otel.name = %context.method, otel.kind = "server",
            rpc.system = "grpc", ward = %incarnation.ward, incarnation = incarnation.number,
            request = %context.request_id, attempt = context.attempt);
        trace::follow(&span, headers);
        let layered = request.extensions().get::<Arc<LayeredCall>>().cloned();
        if let Some(layered) = &layered {
            span = layered.span_for_handler(span);
        }

        let origin = Origin::of(headers, options);
        options.is_recorded = origin == Origin::Proxy;
        options.is_tied &= context.identified && !is_http;
        let ticket = id.and_then(|id| {
            let arrival = Arrival {
                origin,
                method: context.method.clone(),
                ward: incarnation.ward.clone(),
                is_program: live.forwards(),
                request_id: context.request_id,
                trace_id: context.trace_id().map(Box::from),
            };
            calls.enter((id, context.attempt), arrival, at)
        });
        let attempt = ticket.as_ref().map(|ticket| ticket.attempt.clone());
        let registration = Registration { _token: incarnation.work().token(), ticket };

        let priority = Priority::of(headers, context.attempt, options.is_retry)
            .unwrap_or_else(|| live.priority(&context.method));
        let caller = if is_http {
            Affinity::read(headers).and_then(Affinity::session).map(Caller::Session)
        } else if context.identified {
            None
        } else {
            request.extensions().get().copied().map(Caller::Peer)
        };
        let identity = access::identity(request).cloned();
        let call = Call {
            live,
            parts: CallParts::new(Arc::new(context), identity, None, attempt, options),
            span,
            layered,
            is_local,
            priority,
            tenant: Default::default(),
            answered: false.into(),
            timing: Timing::new(at, caller),
        };
        Registered { call: Arc::new(call), registration, id }
    }
}
