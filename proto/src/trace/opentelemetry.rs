//! Trace context of the spans that an OpenTelemetry layer records. Uses OpenTelemetry's global propagator.

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::{
    global,
    propagation::{Extractor, Injector},
    trace::TraceContextExt as _,
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

struct Headers<'a>(&'a mut HeaderMap);

impl Injector for Headers<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (HeaderName::try_from(key), HeaderValue::try_from(value)) {
            self.0.insert(key, value);
        }
    }
}

struct ReadHeaders<'a>(&'a HeaderMap);

impl Extractor for ReadHeaders<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

/// Writes the span's trace context into the headers. Returns false if the span has none.
pub(super) fn inject(span: &Span, headers: &mut HeaderMap) -> bool {
    let cx = span.context();
    let is_valid = cx.span().span_context().is_valid();
    if is_valid {
        global::get_text_map_propagator(|p| p.inject_context(&cx, &mut Headers(headers)));
    }
    is_valid
}

/// Whether the span has a trace context.
pub(super) fn is_traced(span: &Span) -> bool {
    span.context().span().span_context().is_valid()
}

/// Makes the span a child of the trace context in the headers, if there is one.
pub(super) fn follow(span: &Span, headers: &HeaderMap) {
    let cx = global::get_text_map_propagator(|p| p.extract(&ReadHeaders(headers)));
    if cx.span().span_context().is_valid() {
        // This fails only if there is no OpenTelemetry layer, or if the span's export has begun.
        let _ = span.set_parent(cx);
    }
}

/// The trace ID of the span, if it has one.
pub(super) fn trace_id(span: &Span) -> Option<String> {
    let cx = span.context();
    let span = cx.span();
    let id = span.span_context();
    id.is_valid().then(|| id.trace_id().to_string())
}
