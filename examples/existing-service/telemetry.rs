//! The program's own log, traces and crash reporter.

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{Resource, propagation::TraceContextPropagator, trace::SdkTracerProvider};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _, util::SubscriberInitExt as _};

#[derive(Clone)]
pub(crate) struct Traces(Option<SdkTracerProvider>);

pub(crate) fn init(collector: Option<&str>) -> anyhow::Result<Traces> {
    std::panic::set_hook(Box::new(|panic| eprintln!("crash report: {panic}")));

    let provider = collector.map(provider).transpose()?;
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
    tracing_subscriber::registry()
        .with(EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info")))
        .with(tracing_subscriber::fmt::layer().with_ansi(false).with_writer(std::io::stderr))
        .with(provider.as_ref().map(|it| tracing_opentelemetry::layer().with_tracer(it.tracer("shop"))))
        .init();
    Ok(Traces(provider))
}

fn provider(collector: &str) -> anyhow::Result<SdkTracerProvider> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(collector).build()?;
    let resource = Resource::builder().with_service_name("shop").build();
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build())
}

impl Traces {
    pub(crate) async fn flush(self) {
        let Some(provider) = self.0 else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || provider.shutdown()).await {
            eprintln!("cannot send the last spans: {error}");
        }
    }
}
