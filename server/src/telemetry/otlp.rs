//! Exports spans and log records over OTLP.

use std::{collections::BTreeSet, thread, time::Duration};

use opentelemetry::{
    InstrumentationScope, TraceId,
    logs::{AnyValue, LogRecord as _},
    trace::{SpanId, TraceFlags, TracerProvider as _},
};
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_otlp::{ExporterBuildError, LogExporter, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    logs::{BatchLogProcessor, LogProcessor, SdkLogRecord, SdkLoggerProvider},
    propagation::TraceContextPropagator,
    trace::{BatchSpanProcessor, SdkTracerProvider},
};
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::{FilterExt as _, LevelFilter, filter_fn},
};

use crate::telemetry::{
    BoxedLayer,
    collector::{Collector, Variables},
    counted::Counted,
    line,
};

const METRICS_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT";

/// How long the collector may take for the remaining data when the export ends.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The running export of each signal. When this is dropped, remaining data is sent and the export ends.
#[derive(Debug, Default)]
pub(super) struct Export {
    traces: Option<SdkTracerProvider>,
    logs: Option<SdkLoggerProvider>,
}

impl Export {
    /// Starts the export of the signals that the environment asks for. Returns a line for each thing that does not work.
    pub(super) fn start(service: &str) -> (Self, BTreeSet<String>) {
        let mut warnings = BTreeSet::new();
        if env(METRICS_ENDPOINT).is_some_and(|value| !value.is_empty()) {
            warnings
                .insert(format!("{METRICS_ENDPOINT} is not supported; let the collector scrape /metrics"));
        }
        let spans =
            exporter("TRACES", &mut warnings, |to| to.apply(SpanExporter::builder().with_tonic()).build());
        let traces = spans.map(|exporter| {
            let processor = BatchSpanProcessor::builder(Counted::new(exporter)).build();
            SdkTracerProvider::builder()
                .with_span_processor(processor)
                .with_resource(resource(service))
                .build()
        });
        let records =
            exporter("LOGS", &mut warnings, |to| to.apply(LogExporter::builder().with_tonic()).build());
        let logs = records.map(|exporter| {
            SdkLoggerProvider::builder()
                .with_log_processor(ExceptionAttributes)
                .with_log_processor(BatchLogProcessor::builder(Counted::new(exporter)).build())
                .with_resource(resource(service))
                .build()
        });
        (Self { traces, logs }, warnings)
    }

    /// The layers that export. `filter` is that of the log.
    pub(super) fn layers(&self, filter: &EnvFilter) -> impl Iterator<Item = BoxedLayer> {
        let traces = self.traces.as_ref().map(|provider| {
            opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
            // Spans of the transport are left out, because the exporter's own transport would create more of
            // them forever.
            let transport = "h2=off,hyper=off,tonic=off,tower=off,opentelemetry=off";
            let traced = EnvFilter::new(format!("info,{}=debug,{transport}", wardkeep_proto::trace::CALLS));
            tracing_opentelemetry::layer()
                .with_tracer(provider.tracer("wardkeep"))
                .with_filter(traced)
                .boxed()
        });
        let logs = self.logs.as_ref().map(|provider| {
            let errors =
                filter_fn(|it| it.target() == line::ERROR_TARGET).with_max_level_hint(LevelFilter::INFO);
            let others = filter_fn(|it| !is_transport(it.target()) && !line::is_call_span(it));
            let others = others.with_max_level_hint(LevelFilter::TRACE);
            let filter = errors.or(filter.clone().and(others));
            OpenTelemetryTracingBridge::new(provider).with_filter(filter).boxed()
        });
        traces.into_iter().chain(logs)
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        // Both at once, so that a collector that hangs is waited for only once.
        thread::scope(|scope| {
            if let Some(provider) = &self.traces {
                let shut_down = || provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
                let _ = thread::Builder::new().spawn_scoped(scope, shut_down);
            }
            if let Some(provider) = &self.logs {
                let _ = provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
            }
        });
    }
}

/// Whether a target belongs to the transport that the exporter uses. Exporting its events would create more
/// of them forever.
fn is_transport(target: &str) -> bool {
    ["h2", "hyper", "tonic", "tower", "opentelemetry"].iter().any(|name| {
        target.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['_', ':']))
    })
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The exporter of a signal, if it is wanted and can be built.
fn exporter<T>(
    signal: &str,
    warnings: &mut BTreeSet<String>,
    build: impl FnOnce(Collector) -> Result<T, ExporterBuildError>,
) -> Option<T> {
    let collector = Variables { signal, env }.collector(|line| _ = warnings.insert(line)).transpose()?;
    let built = collector.and_then(|collector| {
        let variable = collector.variable.clone();
        build(collector).map_err(|why| format!("{variable} cannot be used: {why}"))
    });
    built.map_err(|why| warnings.insert(format!("{} are not exported: {why}", signal.to_lowercase()))).ok()
}

impl Collector {
    fn apply<B: WithExportConfig + WithTonicConfig>(self, builder: B) -> B {
        self.tls.into_iter().fold(builder.with_endpoint(self.endpoint), B::with_tls_config)
    }
}

fn resource(service: &str) -> Resource {
    // OTEL_SERVICE_NAME takes precedence.
    let name = env("OTEL_SERVICE_NAME").unwrap_or_else(|| service.to_owned());
    Resource::builder().with_service_name(name).build()
}

/// Completes the exported records of errors. It adds `exception.message`, which is the text of the log line,
/// and the trace ID, if the line was written outside the trace's spans.
#[derive(Debug)]
struct ExceptionAttributes;

impl LogProcessor for ExceptionAttributes {
    fn emit(&self, record: &mut SdkLogRecord, _: &InstrumentationScope) {
        let text = |name: &str| {
            let mut values = record.attributes_iter();
            values.find_map(|(key, value)| match value {
                AnyValue::String(text) if key.as_str() == name => Some(text.as_str().to_owned()),
                _ => None,
            })
        };
        if text("exception.type").is_none() {
            return;
        }
        let trace = text("trace").and_then(|trace| TraceId::from_hex(&trace).ok());
        if let Some(trace) = trace.filter(|_| record.trace_context().is_none()) {
            record.set_trace_context(trace, SpanId::INVALID, Some(TraceFlags::SAMPLED));
        }
        if let Some(message) = record.body().cloned() {
            record.add_attribute("exception.message", message);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use opentelemetry::logs::{Logger as _, LoggerProvider as _};

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct RecordedLogs(Arc<Mutex<Vec<SdkLogRecord>>>);

    impl LogProcessor for RecordedLogs {
        fn emit(&self, record: &mut SdkLogRecord, _: &InstrumentationScope) {
            self.0.lock().unwrap().push(record.clone());
        }

        fn force_flush(&self) -> OTelSdkResult {
            Ok(())
        }
    }

    #[test]
    fn an_error_logged_outside_its_spans_still_gets_its_trace() {
        let kept = RecordedLogs::default();
        let provider = SdkLoggerProvider::builder().with_log_processor(ExceptionAttributes);
        let logger = provider.with_log_processor(kept.clone()).build().logger("");
        let trace = "ba25ef77246b64d21b7bc87e125f76b6";
        for kind in [Some("domain/KIND"), None] {
            let mut record = logger.create_log_record();
            record.set_body("it broke".into());
            record.add_attribute("trace", trace);
            kind.into_iter().for_each(|kind| record.add_attribute("exception.type", kind));
            logger.emit(record);
        }
        let kept = kept.0.lock().unwrap();
        assert_eq!(kept[0].trace_context().unwrap().trace_id, TraceId::from_hex(trace).unwrap());
        let message = (opentelemetry::Key::new("exception.message"), AnyValue::from("it broke"));
        assert!(kept[0].attributes_iter().any(|it| *it == message));
        assert_eq!((kept[1].trace_context(), kept[1].attributes_iter().count()), (None, 1));
    }

    #[test]
    fn transport_targets_are_recognized_by_their_full_crate_name() {
        for target in ["h2::codec", "hyper_util::client", "tonic", "tower::buffer", "opentelemetry_sdk"] {
            assert!(is_transport(target), "{target}");
        }
        for target in ["wardkeep::error", "h2o", "towers", "my_tonic"] {
            assert!(!is_transport(target), "{target}");
        }
    }
}
