//! Wards with a concurrency limit and a queue.

use std::time::Duration;

use tonic::Code;
use uuid::Uuid;
use wardkeep_node::Node;
use wardkeep_proto::v1;

use super::{Caller, failure, has_room, is_full, named, text, with_caller};
use crate::support::{Insides, find, hosting, node, trouble, well_formed, with, within};

#[tokio::test]
async fn a_call_that_finds_the_queue_full_is_refused_with_a_retry_hint() {
    let insides = Insides::default();
    with_caller(trouble(&insides).concurrency(1).queue(1), async |_, caller| {
        let first = caller.end_of("gate", &[]);
        insides.started.reaches(1).await;
        let second = caller.end_of("ok", &named(uuid::Uuid::now_v7(), 1));
        is_full(&caller).await;
        let refused = caller.start("ok", &named(uuid::Uuid::now_v7(), 1)).await.end().await;
        assert_eq!(failure(&refused), (Code::ResourceExhausted, "QUEUE_FULL".to_owned()));
        let error = well_formed(&tonic::Status::from_header_map(&refused).unwrap());
        let millis: u128 = text(&refused, "grpc-retry-pushback-ms").parse().unwrap();
        assert_eq!(error.retry_after().unwrap().as_millis(), millis);
        assert!(millis > 0 && !error.is_malformed());
        assert_eq!(text(&refused, "wardkeep-load"), "1.00");
        assert_eq!(insides.started.get(), 1, "a waiting call has not begun");
        insides.gate.open();
        assert_eq!(failure(&first.await.unwrap()).0, Code::Ok);
        assert_eq!(failure(&second.await.unwrap()).0, Code::Ok);
    })
    .await;
}

#[tokio::test]
async fn a_waiting_call_never_runs_if_its_deadline_passes_or_its_caller_leaves() {
    let insides = Insides::default();
    with_caller(trouble(&insides).concurrency(1).queue(1), async |_, caller| {
        let first = caller.end_of("gate", &[]);
        insides.started.reaches(1).await;
        let late = caller.start("late", &[("grpc-timeout", "50m".to_owned())]).await.end().await;
        assert_eq!(failure(&late), (Code::DeadlineExceeded, "DEADLINE_EXCEEDED".to_owned()));

        let leaves = caller.end_of("leaves", &[]);
        is_full(&caller).await;
        leaves.abort();
        has_room(&caller).await;
        assert_eq!(insides.started.get(), 1);

        insides.gate.open();
        assert_eq!(failure(&first.await.unwrap()).0, Code::Ok);
        let begun = insides.started.get();
        assert_eq!(failure(&caller.start("ok", &[]).await.end().await).0, Code::Ok);
        assert_eq!(insides.started.get(), begun + 1);
    })
    .await;
}

#[tokio::test]
async fn a_stopping_ward_refuses_waiting_calls_and_lets_running_ones_finish() {
    within(async {
        let insides = Insides::default();
        let mut node = node([trouble(&insides).concurrency(1).queue(1)]).await;
        node.running("trouble", 1).await;
        let caller = Caller::to(&node).await;
        let first = caller.end_of("gate", &[]);
        insides.started.reaches(1).await;
        let waits = caller.end_of("ok", &[]);
        is_full(&caller).await;
        node.run.tell_to_stop();
        node.until(|now| find(now, "trouble").state() == v1::WardState::Stopping).await;
        assert_eq!(failure(&waits.await.unwrap()), (Code::Unavailable, "WARD_NOT_RUNNING".to_owned()));
        insides.gate.open();
        assert_eq!(failure(&first.await.unwrap()).0, Code::Ok);
        node.run.ended().await;
        assert_eq!(insides.started.get(), 1);
    })
    .await;
}

#[tokio::test]
async fn blocking_work_keeps_its_permit_until_it_returns() {
    let insides = Insides::default();
    with_caller(trouble(&insides).concurrency(1).queue(0), async |_, caller| {
        let call = caller.end_of("blocking", &[]);
        insides.started.reaches(2).await;
        call.abort();
        insides.dropped.reaches(1).await;
        assert_eq!(failure(&caller.start("ok", &[]).await.end().await).1, "QUEUE_FULL");
        insides.gate.open();
        insides.returned.reaches(1).await;
        has_room(&caller).await;
        assert_eq!(failure(&caller.start("ok", &[]).await.end().await).0, Code::Ok);
    })
    .await;
}

#[tokio::test]
async fn a_call_that_waits_for_its_turn_is_no_stall() {
    let insides = Insides::default();
    let stall = Duration::from_millis(300);
    let ward = trouble(&insides).concurrency(1).stall_timeout(stall);
    with(hosting(ward), async |node| {
        // A stream whose caller does not read is no stall, and keeps the only permit.
        let caller = Caller::to(node).await;
        let ask = v1::WatchEventsRequest { limit: 2, ..Default::default() };
        let _unread = caller.call(super::WATCH, &ask, &[]).await;
        insides.started.reaches(1).await;
        let waits = caller.end_of("ok", &[]);
        node.never(3 * stall, |now| find(now, "trouble").incarnation > 1).await;
        assert!(!waits.is_finished());
    })
    .await;
}

#[tokio::test]
async fn a_complete_reply_frees_its_permit_and_is_no_stall_even_if_its_caller_does_not_read() {
    let insides = Insides::default();
    let stall = Duration::from_millis(300);
    with(hosting(trouble(&insides).concurrency(2).queue(0).stall_timeout(stall)), async |node| {
        // Fills the flow-control window of the connection.
        let caller = Caller::narrow(node).await;
        let endless = v1::WatchEventsRequest { limit: 2, ..Default::default() };
        let _unread = caller.call(super::WATCH, &endless, &[]).await;
        let other = Caller::to(node).await;
        let mut done = Vec::new();
        for tied in ["0", "1"] {
            let [id, _] = named(Uuid::now_v7(), 1);
            done.push(caller.start("ok", &[id, ("wardkeep-tied", tied.to_owned())]).await);
            has_room(&other).await;
        }
        node.never(3 * stall, |now| find(now, "trouble").incarnation > 1).await;
        drop(done);
    })
    .await;
}

#[tokio::test]
async fn settings_that_cannot_work_are_refused_before_the_node_starts() {
    let insides = Insides::default();
    let wards = [
        trouble(&insides).concurrency(0),
        trouble(&insides).queue(3),
        trouble(&insides).dedupe(Duration::ZERO, 1, 1),
        trouble(&insides).dedupe(Duration::from_secs(1), 1, 1),
    ];
    for ward in wards {
        let shown = format!("{ward:?}");
        let refused = Node::builder("n").ward(ward).bind("127.0.0.1:0").await.err();
        assert_eq!(refused.map(|e| e.reason().to_owned()).as_deref(), Some("MISCONFIGURED"), "{shown}");
    }
}
