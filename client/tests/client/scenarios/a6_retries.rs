//! `retryPolicy`, as the text of gRFC A6 has it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tonic::Code;
use wardkeep_client::{Member, Replicated};
use wardkeep_proto::v1::{GetErrorRequest, WardRequest};

use super::stage::*;
use crate::common::{frames, operator, trailers, within};

fn json(more: &str) -> String {
    format!(
        r#"{{"methodConfig": [{{"name": [{{"service": "wardkeep.v1.Operator"}}],
            "retryPolicy": {{"maxAttempts": 4, "initialBackoff": ".1s", "maxBackoff": "0.3s", "backoffMultiplier": 2,
                             "retryableStatusCodes": ["UNAVAILABLE", "ABORTED"]}}}}]{more}}}"#
    )
}

fn config(more: &str) -> Stage {
    Stage::new().with(|builder| builder.service_config(&json(more)))
}

/// Checks the pauses between attempts that fail at once.
fn assert_pauses(stage: &Stage, nominal: &[u64]) {
    let pauses = Vec::from_iter(stage.starts().windows(2).map(|pair| pair[1].0 - pair[0].0));
    let fits = |(pause, nominal): (&u64, &u64)| (nominal * 8 / 10..=nominal * 12 / 10 + 1).contains(pause);
    assert!(pauses.len() == nominal.len() && pauses.iter().zip(nominal).all(fits), "{pauses:?}");
}

/// Calls a method that is not idempotent.
async fn restart(channel: &Replicated, reason: String) -> Code {
    within(operator(channel).restart_ward(WardRequest { reason, ..Default::default() }))
        .await
        .unwrap_err()
        .code()
}

#[tokio::test(start_paused = true)]
async fn pauses_grow_to_their_limit_members_take_turns_and_the_caller_gets_the_last_error() {
    let stage =
        config("").replica("a", |_| Fails(0, Code::Unavailable)).replica("b", |_| Fails(0, Code::Aborted));
    let status = get(&stage.channel()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Aborted, "b fails"));
    assert_eq!(Vec::from_iter(stage.starts().iter().map(|it| it.1)), ["a", "b", "a", "b"]);
    assert_pauses(&stage, &[100, 200, 300]);
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_is_not_hedged_and_another_code_ends_the_call() {
    let stage = config("").replica("a", |_| Fails(5_000, Code::Internal)).replica("b", |_| Answers(0));
    assert_eq!(code(&stage.channel()).await, Code::Internal);
    assert_eq!(stage.starts(), [(0, "a")]);
}

#[tokio::test(start_paused = true)]
async fn a_pushback_replaces_the_pause_and_resets_the_backoff_or_ends_the_call() {
    let stage = config("").replica("a", |n| match n {
        1 => Pushes(0, "700"),
        3 => Answers(0),
        4 => Pushes(0, "-1"),
        _ => Fails(0, Code::Unavailable),
    });
    let channel = stage.channel();
    assert_eq!(answer(&channel).await, "a");
    assert_pauses(&stage, &[100, 700, 100]);
    stage.clear();
    assert_eq!(code(&channel).await, Code::Unavailable);
    assert_pauses(&stage, &[]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_be_reached_is_replaced_at_once_and_does_not_count() {
    let stage = config("").replica("a", |_| Unreachable(0)).replica("b", |_| Fails(0, Code::Aborted));
    assert_eq!(code(&stage.channel()).await, Code::Aborted);
    assert_eq!(stage.starts().iter().filter(|it| it.1 == "b").count(), 4);
    assert_eq!(stage.starts()[..2], [(0, "a"), (0, "b")]);
}

#[tokio::test(start_paused = true)]
async fn the_throttle_and_the_deadline_end_the_retries() {
    let fails = |_| Fails(0, Code::Unavailable);
    let stage = config(r#", "retryThrottling": {"maxTokens": 4, "tokenRatio": 0.1}"#).replica("a", fails);
    assert_eq!(code(&stage.channel()).await, Code::Unavailable);
    assert_pauses(&stage, &[100]);
    let stage = config("").with(|builder| builder.default_deadline(MS * 200)).replica("a", fails);
    assert_eq!(code(&stage.channel()).await, Code::Unavailable);
    assert_pauses(&stage, &[100]);
}

#[tokio::test(start_paused = true)]
async fn a_method_that_is_not_idempotent_is_retried_while_its_request_fits_into_the_buffer() {
    for (bytes, pauses) in [(500_000, &[100, 200, 300][..]), (2_000_000, &[])] {
        let stage = config("").replica("a", |_| Fails(0, Code::Unavailable));
        assert_eq!(restart(&stage.channel(), "x".repeat(bytes)).await, Code::Unavailable);
        assert_pauses(&stage, pauses);
    }
}

#[tokio::test(start_paused = true)]
async fn the_headers_of_a_reply_commit_a_call_that_is_not_idempotent() {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let service = tower::service_fn(move |_| {
        count.fetch_add(1, SeqCst);
        async { Ok::<_, Never>(frames(vec![trailers(&[("grpc-status", "14")])], None)) }
    });
    let channel = config("").builder.member_over(Member::new("a", "http://a:1"), service).build().unwrap();
    assert_eq!(restart(&channel, String::new()).await, Code::Unavailable);
    assert_eq!(asked.swap(0, SeqCst), 1);
    within(operator(&channel).get_error(GetErrorRequest::default())).await.unwrap_err();
    assert_eq!(asked.load(SeqCst), 4);
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_is_not_grpc_is_retried_only_if_its_code_is_listed() {
    for (status, attempts) in [(503, 4), (500, 1)] {
        let service = tower::service_fn(move |_| async move {
            Ok::<_, Never>(http::Response::builder().status(status).body(tonic::body::Body::empty()).unwrap())
        });
        let channel =
            config("").builder.member_over(Member::new("a", "http://a:1"), service).build().unwrap();
        restart(&channel, String::new()).await;
        assert_eq!(channel.stats().attempts, attempts, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_refusal_does_not_hide_an_attempt_that_has_begun() {
    let asked = Arc::new(AtomicUsize::new(0));
    let service = tower::service_fn(move |_| {
        let mut reply = tonic::Status::aborted("begun").into_http::<tonic::body::Body>();
        if asked.fetch_add(1, SeqCst) > 0 {
            reply = tonic::Status::unavailable("draining").into_http();
            reply.headers_mut().insert("wardkeep-refused", "1".parse().unwrap());
        }
        async { Ok::<_, Never>(reply) }
    });
    let channel = config("").builder.member_over(Member::new("a", "http://a:1"), service).build().unwrap();
    assert_eq!(restart(&channel, String::new()).await, Code::Aborted);
}
