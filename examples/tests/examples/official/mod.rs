//! Runs gRPC's official interoperability test cases.
//!
//! Clients of tonic and grpcio with default settings call a ward. [`Replicated`] calls wards, and servers of
//! tonic and grpcio. The service was written for plain tonic. It runs as it is, with an interceptor and
//! layers, and in a tonic server of its own.

mod cases;
mod service;

/// The messages and services of the test cases.
#[allow(clippy::derive_partial_eq_without_eq)]
mod pb {
    tonic::include_proto!("grpc.testing");
}

use std::{ffi::OsString, process::Stdio, time::Duration};

use cases::{all_pass, channel, concurrent_large_unary, lasts};
use http::{Request, Response};
use tokio::{net::TcpListener, process::Command, task::JoinSet};
use tonic::{
    body::Body,
    service::{InterceptorLayer, LayerExt as _, Routes},
    transport::{Server, server::TcpIncoming},
};
use tower::{BoxError, Layer, Service, ServiceBuilder, limit::ConcurrencyLimitLayer};
use tower_http::trace::TraceLayer;
use wardkeep_client::{Member, Replicated, ReplicationPolicy};
use wardkeep_kit::connect;
use wardkeep_node::{Node, Ward, WellFormedLayer, testing::TestNode};

use crate::support::{LocalNode, Process, host, in_time, listening, python, script};

const UNARY_CALL: &str = "/grpc.testing.TestService/UnaryCall";

/// One case makes a thousand calls with large messages. If the machine is busy, they keep coming for seconds. That looks
/// like an overload, and the ward would refuse some of them.
async fn ward() -> LocalNode {
    host(Node::builder("official").ward(Ward::service("official", |_| service::server()).unlimited())).await
}

/// Starts a tonic server. It ends when the returned `JoinSet` is dropped.
async fn plain<L>(mut server: Server<L>) -> (String, JoinSet<Result<(), tonic::transport::Error>>)
where
    L: Layer<
            Routes,
            Service: Service<
                Request<Body>,
                Response = Response<Body>,
                Error: Into<BoxError> + Send,
                Future: Send,
            > + Clone
                         + Send
                         + 'static,
        > + Clone
        + Send
        + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap());
    let server = server.add_service(service::server());
    let mut tasks = JoinSet::new();
    tasks.spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    (uri, tasks)
}

/// A tonic channel with default settings.
async fn tonic_client(uri: String) -> cases::Channel {
    channel(connect(&uri).await)
}

fn replicated(uri: &str) -> cases::Channel {
    channel(Replicated::builder().members([Member::new("official", uri)]).build().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_tonic_client_and_a_ward_pass_all_cases() {
    let node = ward().await;
    all_pass(tonic_client(node.uri()).await, &[]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_client_and_a_ward_pass_all_cases() {
    let node = ward().await;
    all_pass(replicated(&node.uri()), &[]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn our_client_and_a_plain_tonic_server_pass_all_cases() {
    let (uri, _server) = plain(Server::builder()).await;
    all_pass(replicated(&uri), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_behind_an_interceptor_and_under_layers_passes_all_cases() {
    let ward = Ward::service("official", |_| {
        let layers = ServiceBuilder::new()
            .layer(TraceLayer::new_for_grpc())
            .layer(ConcurrencyLimitLayer::new(10_000))
            .layer(InterceptorLayer::new(Ok));
        layers.named_layer(service::server())
    })
    .unlimited();
    let node = host(Node::builder("official").layer(TraceLayer::new_for_grpc()).ward(ward)).await;
    all_pass(tonic_client(node.uri()).await, &[]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tonic_server_with_our_layer_passes_all_cases() {
    let (uri, _server) = plain(Server::builder().layer(WellFormedLayer::new("official"))).await;
    all_pass(tonic_client(uri).await, &[]).await;
}

/// Runs a command of `testing/interop/python/official.py`.
async fn run<const N: usize>(python: OsString, arguments: [&str; N]) {
    let mut command = Command::new(python);
    command.arg(script("official.py")).args(arguments).kill_on_drop(true);
    let output = in_time(300, "the Python peer", command.output()).await.unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grpcio_client_and_a_ward_pass_all_cases() {
    let Some(python) = python().await else { return };
    let node = ward().await;
    run(python, ["call", &node.handle.local_addr().to_string()]).await;
    node.stop().await;
}

/// Starts a grpcio server. It ends when the returned process is dropped.
async fn grpcio_server(python: OsString) -> (String, Process) {
    let mut server = Command::new(python);
    let command = server.arg(script("official.py")).arg("serve").stdin(Stdio::piped());
    let (server, address) = listening(command).await;
    (format!("http://{address}"), server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_client_and_a_grpcio_server_pass_all_cases() {
    let Some(python) = python().await else { return };
    let (uri, _server) = grpcio_server(python).await;
    // grpcio does not tell its handlers whether a request was compressed.
    all_pass(replicated(&uri), &["client_compressed_unary"]).await;
}

/// Lasts an hour of simulated time, longer than any default timeout would allow.
#[tokio::test(start_paused = true)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn a_stream_without_a_deadline_lasts_as_long_as_it_takes() {
    let node = Node::builder("official").ward(Ward::service("official", |_| service::server()));
    TestNode::run(node, async |node| {
        node.runs("official", 1).await;
        let member = Member::new("official", "http://official");
        let ours = Replicated::builder().member_over(member, node.service()).build().unwrap();
        for channel in [channel(node.service()), channel(ours)] {
            lasts(channel, 4, Duration::from_secs(900)).await;
        }
    })
    .await;
}

/// The same in real time, with real peers. It takes a minute with `WARDKEEP_LONG=1`, and 3 s otherwise.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_without_a_deadline_lasts_a_minute_between_all_peers() {
    let python = python().await;
    let seconds = wardkeep_kit::scaled(3, 60);
    let (node, (plain, _server)) = (ward().await, plain(Server::builder()).await);
    let stream = |channel| lasts(channel, seconds, Duration::from_secs(1));
    let peers = async {
        let Some(python) = python else { return };
        let (uri, _server) = grpcio_server(python.clone()).await;
        let seconds = seconds.to_string();
        let address = node.handle.local_addr().to_string();
        tokio::join!(stream(replicated(&uri)), run(python, ["last", &address, &seconds]));
    };
    let theirs = stream(tonic_client(node.uri()).await);
    tokio::join!(theirs, stream(replicated(&node.uri())), stream(replicated(&plain)), peers);
    node.stop().await;
}

/// In our client, calls that may be repeated take a different path from others. There, too, waiting for a
/// free stream must not count as a failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_repeatable_calls_at_once_pass_at_servers_that_allow_a_hundred_streams() {
    let (uri, _server) = plain(Server::builder().max_concurrent_streams(100)).await;
    for policy in [ReplicationPolicy::Single, ReplicationPolicy::All(2)] {
        let members = [Member::new("a", &uri), Member::new("b", &uri)];
        let ours =
            Replicated::builder().members(members).idempotent(UNARY_CALL).policy_for(UNARY_CALL, policy);
        let outcome = concurrent_large_unary(channel(ours.build().unwrap()).into()).await;
        assert!(outcome.is_ok(), "{policy:?}: {outcome:?}");
    }
}
