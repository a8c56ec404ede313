//! Traces in a program that sets up OpenTelemetry itself, at the level `INFO`.

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::{
    propagation::TraceContextPropagator,
    trace::{InMemorySpanExporter, SdkTracerProvider, SpanData},
};
use tonic::Request;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tracing::{Instrument as _, info_span};
use tracing_subscriber::layer::SubscriberExt as _;
use wardkeep_client::{Member, Replicated};
use wardkeep_kit::LocalNode;
use wardkeep_node::{Node, Ward};
use wardkeep_proto::v1::{self, command::Kind};

use crate::fleet_support::*;

fn record_spans() -> InMemorySpanExporter {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let filter = tracing_subscriber::EnvFilter::new("wardkeep=info");
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(filter).with(layer)).unwrap();
    exporter
}

fn decisions(exporter: &InMemorySpanExporter, trace: &str) -> Vec<SpanData> {
    let spans = exporter.get_finished_spans().unwrap();
    spans
        .into_iter()
        .filter(|span| span.name == "steward.decide" && span.span_context.trace_id().to_string() == trace)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_belongs_to_the_trace_of_the_call_that_led_to_it() {
    let Some(()) = wardkeep_kit::own_process() else { return };
    within(async {
        let exporter = record_spans();
        let sup = supervisor(quick()).await;
        let (mut fake, _) = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();

        // A call crashed the ward.
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let exit = v1::Exit {
            kind: v1::ExitKind::Panicked.into(),
            error: Some(v1::Error { id: "01a2".into(), what: "boom".into(), ..Default::default() }),
            traceparent: format!("00-{trace}-00f067aa0ba902b7-01"),
            ..Default::default()
        };
        fake.ended(0, 1, exit).await;
        let command = fake.command().await;
        assert!(matches!(command.kind, Some(Kind::Start(_))));
        assert_eq!(&command.traceparent[3..35], trace);
        let spans = decisions(&exporter, trace);
        assert_eq!(spans.len(), 1, "{spans:?}");
        assert_eq!(spans[0].parent_span_id.to_string(), "00f067aa0ba902b7");
        assert_eq!(command.traceparent[36..52], spans[0].span_context.span_id().to_string());
        let mut events = sup.events().await;
        let event = events.says("restart 1 of").await;
        assert_eq!(&event.traceparent[3..35], trace);

        // An operator's call.
        fake.change(0, 2, v1::WardState::Running).await;
        sup.runs("n", "w", 2).await;
        let trace = "aaaaaaaabbbbbbbbccccccccdddddddd";
        let mut request = Request::new(v1::WardRequest { detach: true, ..of_ward("n", "w") });
        let parent = format!("00-{trace}-00f067aa0ba902b7-01");
        request.metadata_mut().insert("traceparent", parent.parse().unwrap());
        sup.operator.clone().stop_ward(request).await.unwrap();
        for _ in 0..2 {
            let command = fake.command().await;
            assert!(matches!(command.kind, Some(Kind::Stop(_) | Kind::Hold(_))), "{command:?}");
            assert_eq!(&command.traceparent[3..35], trace);
            assert_eq!(command.reason, "requested by ana@ops: a test");
        }
        assert!(!decisions(&exporter, trace).is_empty());
    })
    .await;
}

#[tokio::test]
async fn only_calls_that_are_part_of_a_trace_have_spans() {
    let Some(()) = wardkeep_kit::own_process() else { return };
    within(async {
        let exporter = record_spans();
        let ward = Ward::service("w", |_| tonic_health::server::health_reporter().1);
        let node = LocalNode::start(Node::builder("traced").ward(ward)).await;
        node.all_running().await;
        let mut client =
            HealthClient::new(Replicated::from_static_members([Member::new("traced", node.uri())]));
        client.check(HealthCheckRequest::default()).await.unwrap();
        client
            .check(HealthCheckRequest::default())
            .instrument(info_span!(target: "wardkeep", "order"))
            .await
            .unwrap();
        drop(client);
        node.stop().await;

        let spans = exporter.get_finished_spans().unwrap();
        let named = |name: &str| spans.iter().filter(|span| span.name == name).collect::<Vec<_>>();
        let (attempts, served) = (named("attempt"), named("/grpc.health.v1.Health/Check"));
        let ([attempt], [served]) = (&attempts[..], &served[..]) else { panic!("{spans:?}") };
        assert_eq!(attempt.parent_span_id, named("order")[0].span_context.span_id());
        assert_eq!(served.parent_span_id, attempt.span_context.span_id());
    })
    .await;
}
