//! Carries W3C trace context between spans and headers.
//!
//! Spans have a trace context only with the feature `opentelemetry` and an OpenTelemetry layer. Without them,
//! the trace context of the request being served is passed on.

#[cfg(feature = "opentelemetry")]
mod opentelemetry;
mod unlogged;

use http::{HeaderMap, HeaderValue};
use tracing::Span;

pub use self::unlogged::unlogged;
use crate::{context, headers::TRACEPARENT};

/// Stands in for the module of this name. No span has a trace context.
#[cfg(not(feature = "opentelemetry"))]
mod opentelemetry {
    use http::HeaderMap;
    use tracing::Span;

    pub(super) fn inject(_: &Span, _: &mut HeaderMap) -> bool {
        false
    }

    pub(super) fn is_traced(_: &Span) -> bool {
        false
    }

    pub(super) fn follow(_: &Span, _: &HeaderMap) {}

    pub(super) fn trace_id(_: &Span) -> Option<String> {
        None
    }
}

/// Tracing target of the spans of calls, in clients and in nodes. These spans are only for export. Log lines
/// get their fields from the context of the call.
///
/// A span has the level `INFO` if its call is part of a trace, and `DEBUG` otherwise. So a usual log does not
/// pay for spans that nobody exports.
pub const CALLS: &str = "wardkeep::call";

/// Creates the span of a call: see `CALLS`. The first argument says whether the call is part of a trace. The
/// others are those of `tracing::info_span`.
#[doc(hidden)]
#[macro_export]
macro_rules! call_span {
    ($is_traced:expr, $($span:tt)*) => {
        if $is_traced {
            ::tracing::info_span!(target: $crate::trace::CALLS, $($span)*)
        } else {
            ::tracing::debug_span!(target: $crate::trace::CALLS, $($span)*)
        }
    };
}

/// Whether an OpenTelemetry layer records the current span.
pub fn is_traced() -> bool {
    let span = Span::current();
    !span.is_disabled() && opentelemetry::is_traced(&span)
}

/// Writes the span's trace context into the headers. If it has none, the `traceparent` of the request being
/// served is passed on.
pub fn inject(span: &Span, headers: &mut HeaderMap) {
    if (span.is_disabled() || !opentelemetry::inject(span, headers))
        && let Some(parent) = context::current().and_then(|c| c.traceparent.clone())
        && let Ok(value) = HeaderValue::from_str(&parent)
    {
        headers.insert(TRACEPARENT, value);
    }
}

/// Makes the span a child of the trace context in the headers, if there is one.
pub fn follow(span: &Span, headers: &HeaderMap) {
    if !span.is_disabled() {
        opentelemetry::follow(span, headers);
    }
}

/// Makes the span a child of a `traceparent` that came in an event or a command.
pub fn follow_parent(span: &Span, traceparent: &str) {
    if let Ok(value) = HeaderValue::from_str(traceparent) {
        follow(span, &HeaderMap::from_iter([(TRACEPARENT, value)]));
    }
}

/// The span's `traceparent`, for use in events and commands.
pub fn traceparent(span: &Span) -> Option<String> {
    let mut headers = HeaderMap::with_capacity(2);
    inject(span, &mut headers);
    headers.get(TRACEPARENT).and_then(|v| v.to_str().ok()).map(str::to_owned)
}

/// The trace ID of a span (32 hex digits), if an OpenTelemetry layer records it.
#[doc(hidden)]
pub fn trace_id(span: &Span) -> Option<String> {
    if span.is_disabled() { None } else { opentelemetry::trace_id(span) }
}
