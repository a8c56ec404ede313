//! The server and its peers: misbehaving clients, limits, and clients of a node that stops.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use wardkeep_node::Node;
use wardkeep_proto::{
    error::OUTCOME_UNKNOWN,
    v1::{self, operator_client::OperatorClient},
};
use wardkeep_server::http2::Limits;

use crate::support::*;

#[tokio::test]
async fn thousands_of_resets_do_not_end_the_connection() {
    let insides = Insides::default();
    with(hosting(trouble(&insides)), async |node| {
        let mut client = node.client().await;
        for _ in 0..40 {
            let calls: Vec<_> = (0..50)
                .map(|_| {
                    let mut client = client.clone();
                    async move { client.start_ward(make("forever")).await }
                })
                .collect();
            // Each call is polled once or twice and then dropped, which resets its stream.
            let all = futures_util::future::join_all(calls);
            let _ = tokio::time::timeout(Duration::from_millis(2), all).await;
        }
        client.start_ward(make("ok")).await.unwrap();
        while insides.dropped.get() < insides.started.get() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_connection_that_says_nothing_is_closed() {
    let limits = Limits { handshake_timeout: Duration::from_millis(200), ..Limits::default() };
    with(start(Node::builder("n").ward(trouble(&Insides::default())).limits(limits)), async |node| {
        let mut silent = TcpStream::connect(node.handle.local_addr()).await.unwrap();
        let mut talks = node.client().await;
        // Returns when the server closes the connection.
        let _ = silent.read_to_end(&mut Vec::new()).await;
        // A connection that has completed the handshake stays open, however idle it is.
        node.running("trouble", 1).await;
        talks.start_ward(make("ok")).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_client_that_does_not_speak_http2_is_told_to_use_grpc() {
    with(node([trouble(&Insides::default())]), async |node| {
        let post =
            format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 40000\r\n\r\n{}", "x".repeat(40_000));
        // The last one is the beginning of a TLS handshake.
        for said in [
            b"GET / HTTP/1.1\r\nhost: x\r\n\r\n",
            post.as_bytes(),
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        ] {
            let mut client = TcpStream::connect(node.handle.local_addr()).await.unwrap();
            client.write_all(said).await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            assert!(answer.starts_with("HTTP/1.1 505 ") && answer.contains("gRPC"), "{answer}");
            assert!(answer.contains(&node.handle.local_addr().to_string()), "{answer}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_message_longer_than_the_limit_passes_in_neither_direction() {
    let insides = Insides::default();
    let limits = Limits { message_bytes: 1_000, ..Limits::default() };
    with(start(Node::builder("n").ward(trouble(&insides)).limits(limits)), async |node| {
        node.running("trouble", 1).await;
        let mut client = node.client().await;
        for words in [make("big"), v1::WardRequest { reason: "x".repeat(2_000), ..make("ok") }] {
            let error = well_formed(&client.start_ward(words).await.unwrap_err());
            assert_eq!(
                (error.reason(), error.code()),
                ("MESSAGE_TOO_LARGE", wardkeep_proto::error::Code::OutOfRange),
                "{error}"
            );
        }
        // The connection is as good as before.
        client.start_ward(make("ok")).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_hanging_call_does_not_hold_up_the_end_for_longer_than_its_grace() {
    within(async {
        let insides = Insides::default();
        let node = node([trouble(&insides).grace(Duration::from_millis(100))]).await;
        node.running("trouble", 1).await;
        let mut client = node.client().await;
        let hanging = tokio::spawn(async move { client.start_ward(make("forever")).await });
        insides.started.reaches(1).await;
        // The node does not wait for an open health stream either.
        let mut health = tonic_health::pb::health_client::HealthClient::new(node.channel().await);
        let _watch = health.watch(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
        let begun = tokio::time::Instant::now();
        node.stop().await;
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        let ended = hanging.await.unwrap().unwrap_err();
        let error = well_formed(&ended);
        assert_eq!((error.reason(), error.retry_after()), (OUTCOME_UNKNOWN, None), "it may have been done");
        assert_eq!(ended.metadata().get("grpc-retry-pushback-ms").unwrap(), "-1");
        insides.dropped.reaches(1).await;
    })
    .await;
}

#[tokio::test]
async fn a_call_in_progress_may_finish_within_the_grace() {
    within(async {
        let insides = Insides::default();
        let mut node = node([trouble(&insides)]).await;
        node.running("trouble", 1).await;
        let mut client = node.client().await;
        let call = tokio::spawn(async move { client.start_ward(make("gate")).await });
        insides.started.reaches(1).await;
        node.run.tell_to_stop();
        node.until(|now| find(now, "trouble").state() == v1::WardState::Stopping).await;
        insides.gate.open();
        call.await.unwrap().unwrap();
        node.run.ended().await;
    })
    .await;
}

#[tokio::test]
async fn clients_of_a_stopping_node_are_sent_elsewhere_while_their_calls_go_on() {
    within(async {
        let insides = Insides::default();
        let mut node = node([trouble(&insides)]).await;
        node.running("trouble", 1).await;
        let connections = Counter::default();
        // A plain tonic client.
        let (counter, address) = (connections.clone(), node.handle.local_addr());
        let dial = tower::service_fn(move |_| {
            counter.add();
            async move { TcpStream::connect(address).await.map(hyper_util::rt::TokioIo::new) }
        });
        let uri = tonic::transport::Endpoint::try_from(node.uri()).unwrap();
        let client = OperatorClient::new(uri.connect_with_connector(dial).await.unwrap());
        let mut slow = client.clone();
        let slow = tokio::spawn(async move { slow.start_ward(make("gate")).await });
        insides.started.reaches(1).await;

        node.run.tell_to_stop();
        node.until(|now| find(now, "trouble").state() == v1::WardState::Stopping).await;
        // New calls are refused. Soon the old connection takes none at all, and the client opens another one.
        while connections.get() == 1 {
            let refused = client.clone().start_ward(make("ok")).await.unwrap_err();
            // This is tonic's error for a call that was not sent yet when its connection closed.
            let unsent = refused.message() == "operation was canceled";
            assert!(unsent || refused.code() == tonic::Code::Unavailable, "{refused:?}");
        }
        // New clients learn that the node is draining.
        let refused = node.client().await.start_ward(make("ok")).await.unwrap_err();
        assert_eq!(well_formed(&refused).reason(), "NODE_DRAINING");
        assert!(refused.metadata().contains_key("wardkeep-refused"));
        let mut health = tonic_health::pb::health_client::HealthClient::new(node.channel().await);
        let health = health.check(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
        assert_eq!(
            health.get_ref().status(),
            tonic_health::pb::health_check_response::ServingStatus::NotServing
        );

        insides.gate.open();
        slow.await.unwrap().unwrap();
        node.run.ended().await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_may_finish_within_the_grace_and_a_longer_one_ends_with_the_reason() {
    within(async {
        let insides = Insides::default();
        let mut node = node([trouble(&insides).grace(Duration::from_secs(1))]).await;
        node.running("trouble", 1).await;
        let ask = |limit| v1::WatchEventsRequest { limit, ..Default::default() };
        let mut streams = Vec::new();
        // The second one sends one event and then nothing.
        for limit in [5, 3] {
            let mut stream = node.client().await.watch_events(ask(limit)).await.unwrap().into_inner();
            assert_eq!(stream.message().await.unwrap().unwrap().sequence, 0);
            streams.push(stream);
        }
        node.run.tell_to_stop();
        node.until(|now| find(now, "trouble").state() == v1::WardState::Stopping).await;
        let [mut ends, mut goes_on] = <[_; 2]>::try_from(streams).unwrap();
        insides.gate.open();
        assert_eq!(ends.message().await.unwrap().unwrap().sequence, 1);
        assert_eq!(ends.message().await.unwrap(), None);
        let cut = goes_on.message().await.unwrap_err();
        assert_eq!((cut.code(), well_formed(&cut).reason()), (tonic::Code::Unavailable, "WARD_STOPPED"));
        node.run.ended().await;
    })
    .await;
}

#[tokio::test]
async fn a_port_in_use_and_a_public_address_are_clear_errors() {
    within(async {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap().to_string();
        let error = Node::builder("n").bind(&address).await.err().unwrap();
        assert!(error.to_string().contains(&address), "{error}");
        let error = Node::builder("n").bind("0.0.0.0:0").await.err().unwrap();
        assert!(error.to_string().contains("--insecure"), "{error}");
        let insides = Insides::default();
        let twice =
            Node::builder("n").ward(trouble(&insides)).ward(trouble(&insides)).bind("127.0.0.1:0").await;
        assert_eq!(twice.err().unwrap().reason(), "MISCONFIGURED");
    })
    .await;
}
