//! The tower layers: one opens a span in the caller's trace, and one sets a task-local value.

use std::task::{Context, Poll};

use http::{HeaderMap, Request};
use opentelemetry::propagation::Extractor;
use tokio::task::futures::TaskLocalFuture;
use tonic::body::Body;
use tower::{
    Service,
    layer::{LayerFn, layer_fn},
};
use tower_http::trace::{GrpcMakeClassifier, TraceLayer};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

tokio::task_local! {
    /// The header `x-tenant` of the call.
    pub(crate) static TENANT: String;
}

type Traced = TraceLayer<GrpcMakeClassifier, fn(&Request<Body>) -> Span>;
type TenantLayer<S> = LayerFn<fn(S) -> WithTenant<S>>;

pub(crate) fn layers<S>() -> (Traced, TenantLayer<S>) {
    (TraceLayer::new_for_grpc().make_span_with(span), layer_fn(WithTenant))
}

fn span(request: &Request<Body>) -> Span {
    let span = tracing::info_span!("order", item = tracing::field::Empty);
    let caller = opentelemetry::global::get_text_map_propagator(|it| it.extract(&Headers(request.headers())));
    // This fails if no traces are sent.
    let _ = span.set_parent(caller);
    span
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

#[derive(Clone)]
pub(crate) struct WithTenant<S>(S);

impl<S: Service<Request<Body>>> Service<Request<Body>> for WithTenant<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TaskLocalFuture<String, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let tenant = Headers(request.headers()).get("x-tenant").unwrap_or("guest").to_owned();
        TENANT.scope(tenant, self.0.call(request))
    }
}
