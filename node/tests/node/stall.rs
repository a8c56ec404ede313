//! Wards whose work hangs: they are replaced, their late replies are dropped, and their threads count as
//! leaked until they return.

use std::time::Duration;

use tonic::Code;
use wardkeep_proto::{
    error::OUTCOME_UNKNOWN,
    v1::{self, WardState},
};

use crate::support::*;

const STALL: Duration = Duration::from_millis(300);

async fn hangs_and_is_replaced(how: &'static str) {
    let insides = Insides::default();
    let node = node([trouble(&insides).stall_timeout(STALL).grace(Duration::from_millis(50))]).await;
    node.running("trouble", 1).await;
    let mut client = node.client().await;
    let hanging = tokio::spawn(async move { client.start_ward(make(how)).await });
    insides.started.reaches(1).await;
    node.running("trouble", 2).await;
    node.until(|now| now.leaked_threads == 1).await;
    // The caller does not have to wait until the thread returns.
    let cut_off = hanging.await.unwrap().unwrap_err();
    assert_eq!((cut_off.code(), well_formed(&cut_off).reason()), (Code::Unavailable, OUTCOME_UNKNOWN));
    let reply = node.client().await.start_ward(make("ok")).await.unwrap().into_inner();
    assert_eq!(reply.after.unwrap().incarnation, 2);
    // The work of the old incarnation does not count against the new one.
    node.never(3 * STALL, |now| find(now, "trouble").incarnation > 2).await;
    insides.gate.open();
    node.until(|now| now.leaked_threads == 0).await;
    insides.returned.reaches(1).await;
    // The late reply of the handler is dropped and counted. Blocking work sends no reply.
    let replies = u64::from(how == "park");
    node.until(|now| find(now, "trouble").fenced_replies == replies).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_work_that_hangs_gets_its_ward_replaced_and_counts_as_leaked_until_it_returns() {
    within(hangs_and_is_replaced("blocking")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_handler_that_blocks_its_thread_gets_its_ward_replaced() {
    within(hangs_and_is_replaced("park")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_caller_of_a_stream_that_blocks_its_thread_is_told_when_its_ward_is_replaced() {
    let insides = Insides::default();
    with(hosting(trouble(&insides).stall_timeout(STALL).grace(Duration::from_millis(50))), async |node| {
        let request = v1::WatchEventsRequest { limit: 6, ..Default::default() };
        let mut events = node.client().await.watch_events(request).await.unwrap().into_inner();
        assert_eq!(events.message().await.unwrap().unwrap().sequence, 0);
        let cut_off = events.message().await.unwrap_err();
        // The method is idempotent, so the error does not say that the outcome is unknown.
        assert_eq!((cut_off.code(), well_formed(&cut_off).reason()), (Code::Unavailable, "WARD_STOPPED"));
        node.running("trouble", 2).await;
        insides.gate.open();
        node.until(|now| now.leaked_threads == 0).await;
    })
    .await;
}

#[tokio::test]
async fn a_runtime_that_is_blocked_for_a_moment_is_no_stall_of_its_wards() {
    let insides = Insides::default();
    with(hosting(trouble(&insides).stall_timeout(STALL)), async |node| {
        let mut client = node.client().await;
        let call = tokio::spawn(async move { client.start_ward(make("gate")).await });
        insides.started.reaches(1).await;
        // Everything except the control loop runs on this thread.
        std::thread::sleep(4 * STALL);
        insides.gate.open();
        let reply = call.await.unwrap().unwrap();
        assert_eq!(reply.metadata().get("wardkeep-served-by").unwrap(), "n/trouble/1");
        node.running("trouble", 1).await;
    })
    .await;
}

#[tokio::test]
async fn a_caller_that_is_slow_to_send_its_request_is_no_stall() {
    let insides = Insides::default();
    with(hosting(trouble(&insides).stall_timeout(STALL).grace(Duration::from_millis(50))), async |node| {
        // A request whose only message never comes.
        let (_keep_open, messages) = tokio::sync::mpsc::channel::<v1::WardRequest>(1);
        let body = tokio_stream::wrappers::ReceiverStream::new(messages);
        let mut grpc = tonic::client::Grpc::new(node.channel().await);
        grpc.ready().await.unwrap();
        let path = http::uri::PathAndQuery::from_static("/wardkeep.v1.Operator/StartWard");
        let codec = tonic_prost::ProstCodec::<_, v1::WardOutcome>::default();
        let mut never_sent = std::pin::pin!(grpc.client_streaming(tonic::Request::new(body), path, codec));
        let waited = tokio::time::timeout(4 * STALL, &mut never_sent).await;
        assert!(waited.is_err(), "nothing can be answered yet");
        assert_eq!(node.running("trouble", 1).await.incarnation, 1);
        let now = node.until(|_| true).await;
        assert_eq!(find(&now, "trouble").state(), WardState::Running);
    })
    .await;
}
