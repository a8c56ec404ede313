//! Existing services on a node: with interceptors and layers, with a health service of their own, or on a
//! server of their own.

use std::time::Duration;

use tokio::net::TcpListener;
use tonic::{
    Code, Request, Status, TimeoutExpired,
    body::Body,
    server::NamedService,
    service::{LayerExt as _, interceptor::InterceptedService},
    transport::{Server, server::TcpIncoming},
};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tower::{
    BoxError, ServiceBuilder, limit::ConcurrencyLimitLayer, timeout::TimeoutLayer, util::MapRequestLayer,
};
use tower_http::trace::TraceLayer;
use wardkeep_node::{Node, Ward, WellFormedLayer};
use wardkeep_proto::v1::{WatchEventsRequest, operator_client::OperatorClient};

use crate::support::*;

/// A request with this deadline.
fn with_timeout_ms<T>(millis: u32, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("grpc-timeout", format!("{millis}m").parse().unwrap());
    request
}

#[tokio::test]
async fn a_refusal_by_an_interceptor_or_a_layer_is_a_well_formed_error_of_the_ward() {
    let insides = Insides::default();
    let guarded = insides.clone();
    let guarded = Ward::service("guarded", move |_| {
        let check = |request: Request<()>| match request.metadata().get("authorization") {
            Some(token) if token == "Bearer secret" => Ok(request),
            _ => Err(Status::unauthenticated("no valid token")),
        };
        let layers =
            ServiceBuilder::new().layer(TraceLayer::new_for_grpc()).layer(ConcurrencyLimitLayer::new(9));
        layers.named_layer(InterceptedService::new(Trouble { insides: guarded.clone() }, check))
    });
    with(node([guarded]), async |node| {
        node.running("guarded", 1).await;
        let mut client = node.client().await;
        let refused = client.start_ward(make("ok")).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated);
        assert_eq!((well_formed(&refused).what(), insides.started.get()), ("no valid token", 0));
        assert_eq!(well_formed(&refused).as_proto().ward, "guarded");

        let allowed = |what| {
            let mut request = Request::new(make(what));
            request.metadata_mut().insert("authorization", "Bearer secret".parse().unwrap());
            request
        };
        client.start_ward(allowed("ok")).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_layer_that_sheds_load_refuses_with_resource_exhausted() {
    let insides = Insides::default();
    let inner = insides.clone();
    let node = hosting(Ward::service("trouble", move |_| {
        let layers = ServiceBuilder::new().load_shed().concurrency_limit(1);
        layers.named_layer(Trouble { insides: inner.clone() })
    }));
    with(node, async |node| {
        let mut client = node.client().await;
        let mut first = client.clone();
        let first = tokio::spawn(async move { first.start_ward(make("gate")).await });
        insides.started.reaches(1).await;
        let shed = client.start_ward(make("ok")).await.unwrap_err();
        assert_eq!((shed.code(), well_formed(&shed).is_malformed()), (Code::ResourceExhausted, false));
        insides.gate.open();
        first.await.unwrap().unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_timeout_layer_ends_calls_with_deadline_exceeded_around_a_ward_and_around_all() {
    within(async {
        let short = Duration::from_millis(20);
        let of_the_ward = Ward::service("trouble", move |_| {
            let layers = ServiceBuilder::new().buffer::<http::Request<Body>>(8).timeout(short);
            layers.named_layer(Trouble { insides: Insides::default() })
        });
        let of_the_node = Node::builder("n").layer(TimeoutLayer::new(short));
        for node in [Node::builder("n").ward(of_the_ward), of_the_node.ward(trouble(&Insides::default()))] {
            let node = start(node).await;
            node.running("trouble", 1).await;
            let late = node.client().await.start_ward(make("forever")).await.unwrap_err();
            assert_eq!((late.code(), well_formed(&late).is_malformed()), (Code::DeadlineExceeded, false));
            node.stop().await;
        }
    })
    .await;
}

#[tokio::test]
async fn an_unexpected_error_of_a_layer_is_a_bug_and_callers_do_not_see_its_text() {
    within(async {
        let unforeseen: fn() -> BoxError = || "secret".into();
        let timeout: fn() -> BoxError = || TimeoutExpired(()).into();
        for (error, code, is_bug) in
            [(unforeseen, Code::Unknown, true), (timeout, Code::DeadlineExceeded, false)]
        {
            let node = node([Ward::service("trouble", move |_| {
                let fails = move |_| Err::<http::Response<Body>, _>(error());
                let layers = ServiceBuilder::new().map_result(fails);
                layers.named_layer(Trouble { insides: Insides::default() })
            })])
            .await;
            node.running("trouble", 1).await;
            let failed = node.client().await.start_ward(make("ok")).await.unwrap_err();
            assert_eq!((failed.code(), well_formed(&failed).is_malformed()), (code, is_bug));
            assert!(!failed.message().contains("secret"), "{failed:?}");
            node.stop().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_layer_of_the_node_is_shared_by_all_wards_and_does_not_apply_to_health() {
    let insides = Insides::default();
    let (_, health) = tonic_health::server::health_reporter();
    let other = Ward::service("other", move |_| Renamed(health.clone()));
    let layers = Node::builder("n").layer(TraceLayer::new_for_grpc()).layer(ConcurrencyLimitLayer::new(1));
    with(start(layers.ward(trouble(&insides)).ward(other)), async |node| {
        node.running("other", 1).await;
        let (mut client, channel) = (node.client().await, node.channel().await);
        let mut first = client.clone();
        let first = tokio::spawn(async move { first.start_ward(make("gate")).await });
        insides.started.reaches(1).await;

        // The only permit is taken, so another call waits until its deadline.
        let waits = node.raw_client().await.start_ward(with_timeout_ms(50, make("ok"))).await.unwrap_err();
        assert_eq!((waits.code(), insides.started.get()), (Code::DeadlineExceeded, 1));
        well_formed(&waits);
        let ask = || HealthCheckRequest::default();
        HealthClient::new(channel).check(ask()).await.unwrap();
        insides.gate.open();
        first.await.unwrap().unwrap();
        client.start_ward(make("ok")).await.unwrap();
    })
    .await;
}

/// A health service under another name.
#[derive(Clone)]
struct Renamed<S>(S);

impl<S> NamedService for Renamed<S> {
    const NAME: &'static str = "other.Service";
}

impl<R, S: tower::Service<R>> tower::Service<R> for Renamed<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: R) -> S::Future {
        self.0.call(request)
    }
}

#[tokio::test]
async fn a_panic_in_a_layer_of_the_node_fails_its_call_and_no_other() {
    let checks = MapRequestLayer::new(|request: http::Request<tonic::body::Body>| {
        assert!(!request.headers().contains_key("poison"), "a layer fails");
        request
    });
    with(start(Node::builder("n").layer(checks).ward(trouble(&Insides::default()))), async |node| {
        node.running("trouble", 1).await;
        let mut client = node.client().await;
        let mut poisonous = Request::new(make("ok"));
        poisonous.metadata_mut().insert("poison", "1".parse().unwrap());
        let failed = client.start_ward(poisonous).await.unwrap_err();
        let error = well_formed(&failed);
        assert_eq!((error.reason(), error.as_proto().node.as_str()), ("PANIC", "n"));
        client.start_ward(make("ok")).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_ward_that_brings_its_own_health_and_reflection_answers_in_place_of_the_node() {
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter.set_service_status("mine", tonic_health::ServingStatus::NotServing).await;
    let health = Ward::service("health", move |_| health.clone());
    let reflection = Ward::service("reflection", |_| {
        let builder = tonic_reflection::server::Builder::configure();
        builder.register_encoded_file_descriptor_set(wardkeep_proto::FILE_DESCRIPTOR_SET).build_v1().unwrap()
    });
    with(node([health, reflection, trouble(&Insides::default())]), async |node| {
        node.running("health", 1).await;
        node.running("reflection", 1).await;
        let mut client = HealthClient::new(node.channel().await);
        let ask = || HealthCheckRequest { service: "mine".into() };
        let answer = client.check(ask()).await.unwrap();
        assert_eq!(answer.metadata().get("wardkeep-served-by").unwrap(), "n/health/1");
        assert_eq!(
            answer.get_ref().status(),
            tonic_health::pb::health_check_response::ServingStatus::NotServing
        );

        // After the ward is removed, the node's own health service answers again.
        node.handle.remove("health").await.unwrap();
        assert_eq!(client.check(ask()).await.unwrap_err().code(), Code::NotFound);
        client.check(HealthCheckRequest::default()).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_plain_tonic_server_with_our_layer_returns_only_well_formed_errors() {
    within(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_, health) = tonic_health::server::health_reporter();
        let server = Server::builder()
            .layer(WellFormedLayer::new("own"))
            .add_service(Trouble { insides: Insides::default() })
            // Admits no calls.
            .add_service(ConcurrencyLimitLayer::new(0).named_layer(health));
        let serving = tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));

        let (channel, origin) = (RawChannel::connect(address, 5 << 20).await, format!("http://{address}"));
        let mut client = OperatorClient::with_origin(channel.clone(), origin.parse().unwrap());
        // The handler panics, because it expects a `WardContext`, which only nodes provide.
        let panic = client.start_ward(make("ok")).await.unwrap_err();
        assert_eq!(
            (well_formed(&panic).reason(), well_formed(&panic).as_proto().node.as_str()),
            ("PANIC", "own")
        );
        for (limit, kind) in [(1, "PANIC"), (4, "DATA_LOSS")] {
            let ask = WatchEventsRequest { limit, ..Default::default() };
            let mut events = client.watch_events(ask).await.unwrap().into_inner();
            let failed = loop {
                match events.message().await {
                    Ok(message) => assert!(message.is_some()),
                    Err(status) => break status,
                }
            };
            assert_eq!(well_formed(&failed).reason(), kind);
        }
        let mut health = HealthClient::with_origin(channel, origin.parse().unwrap());
        let late = health.check(with_timeout_ms(50, HealthCheckRequest::default())).await.unwrap_err();
        assert_eq!((late.code(), well_formed(&late).is_malformed()), (Code::DeadlineExceeded, false));
        serving.abort();
    })
    .await;
}
