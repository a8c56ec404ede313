//! Logs and traces of a process: readable lines on stderr, or JSON if you ask for it, and OTLP export of both
//! if `OTEL_EXPORTER_OTLP_ENDPOINT` or the endpoint of a signal is set.
//!
//! The exported logs are the lines on stderr, each with its trace and span. Well-formed errors are always
//! exported, whatever `RUST_LOG` says, as exceptions in OpenTelemetry's conventions.
//! `OTEL_LOGS_EXPORTER=none` and `OTEL_TRACES_EXPORTER=none` turn either export off. The export needs the
//! feature `otlp`.
//!
//! No thread waits for the reader of stderr or for the collector. What they do not take is dropped, and a line
//! says how much when they are back. Lines are written in the background, so your own output on stderr may
//! overtake them.
//!
//! A line that is written while a call is served names that call. The names come from the call's context when
//! the line is written. Spans of calls (target `wardkeep::call`) are created only if traces are exported, so
//! they cost nothing otherwise.

#[cfg(feature = "otlp")]
mod collector;
#[cfg(feature = "otlp")]
mod counted;
mod line;
#[cfg(feature = "otlp")]
mod otlp;

pub use line::LogFormat;

use std::io::IsTerminal as _;

use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::{FilterExt as _, LevelFilter, filter_fn},
    fmt::{MakeWriter, format::Format},
    layer::SubscriberExt as _,
    registry::LookupSpan as _,
    util::SubscriberInitExt as _,
};

use crate::{log_queue, telemetry::line::Line};

/// Keeps the export running. When this is dropped, remaining data is sent, the export ends and the log is
/// flushed. That takes five seconds at most.
#[must_use = "traces and logs are lost when this is dropped too early"]
#[derive(Debug, Default)]
pub struct Telemetry {
    #[cfg(feature = "otlp")]
    _export: otlp::Export,
    _flush: FlushOnDrop,
}

#[derive(Debug, Default)]
struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        log_queue::flush();
    }
}

/// Sets up logs and traces of this process. `RUST_LOG` sets the filter. Without it, the level is `info`,
/// `debug` with `verbose` 1, and `trace` with 2. `service` is the service name in exported data. Call this
/// once, within a tokio runtime. Further calls change nothing.
///
/// # Errors
/// Never fails. If the export cannot start, a line in the log says why.
pub fn init(service: &str, format: LogFormat, verbose: u8) -> Result<Telemetry, String> {
    let filter = match verbose {
        0 => "info,h2=warn,hyper=warn,tonic=warn,tower=warn",
        1 => "debug,h2=info,hyper=info,tonic=info,tower=info",
        _ => "trace",
    };
    start(service, filter, |colour, filter| log_layer(format, colour, || log_queue::Writer, filter))
}

/// Like [`init`], for a person who watches: each line has only its message, its ward and the ID of its error.
///
/// # Errors
/// As [`init`].
#[doc(hidden)]
pub fn init_brief(service: &str, filter: &str) -> Result<Telemetry, String> {
    let layer = tracing_subscriber::fmt::layer().event_format(line::Brief).with_writer(|| log_queue::Writer);
    start(service, filter, |_, filter| layer.with_filter(filter).boxed())
}

/// `filter` applies unless `RUST_LOG` is set. `log` gets it, and whether to use colours.
fn start(
    service: &str,
    filter: &str,
    log: impl FnOnce(bool, EnvFilter) -> BoxedLayer,
) -> Result<Telemetry, String> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(filter));
    let mut layers = Vec::new();
    #[cfg(feature = "otlp")]
    let (export, warnings) = otlp::Export::start(service);
    #[cfg(feature = "otlp")]
    layers.extend(export.layers(&filter));
    let colour = std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty())
        && std::env::var_os("TERM").is_none_or(|t| t != "dumb");
    log_queue::start();
    layers.push(log(colour, filter));
    let _ = tracing_subscriber::registry().with(layers).try_init();
    #[cfg(not(feature = "otlp"))]
    let warnings = ["", "TRACES_", "LOGS_"].into_iter().filter_map(|signal| {
        let name = format!("OTEL_EXPORTER_OTLP_{signal}ENDPOINT");
        let is_set = std::env::var_os(&name).is_some_and(|it| !it.is_empty());
        is_set.then(|| format!("{name} has no effect, because this program lacks the feature `otlp`"))
    });
    for line in warnings {
        tracing::warn!(service, "{line}");
    }
    Ok(Telemetry {
        #[cfg(feature = "otlp")]
        _export: export,
        _flush: FlushOnDrop,
    })
}

/// The names of the spans that this thread is in, the outermost first.
pub fn current_spans() -> Vec<&'static str> {
    let names = tracing::Span::current().with_subscriber(|(id, subscriber)| {
        let span = subscriber.downcast_ref::<Registry>()?.span(id)?;
        Some(span.scope().from_root().map(|span| span.name()).collect())
    });
    names.flatten().unwrap_or_default()
}

type BoxedLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// The layer that writes the log to `writer`.
fn log_layer<W>(format: LogFormat, colour: bool, writer: W, filter: EnvFilter) -> BoxedLayer
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(writer);
    let layer = match format {
        LogFormat::Text => {
            let layer = layer.with_ansi(colour).fmt_fields(line::CleanFields);
            let line = |usual: Format| Line { inner: usual.with_ansi(colour), format };
            layer.map_event_format(line).boxed()
        }
        LogFormat::Json => {
            let layer = layer.json().flatten_event(true);
            layer.map_event_format(|inner| Line { inner, format }).boxed()
        }
    };
    let all = filter_fn(|it| !line::is_call_span(it)).with_max_level_hint(LevelFilter::TRACE);
    layer.with_filter(filter.and(all)).boxed()
}
