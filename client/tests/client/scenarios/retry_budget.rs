//! Work that a member has begun is repeated only while that helps.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use wardkeep_client::{HedgeDelay, HedgingLimits, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_proto::{
    context::{self, RequestContext, ServedBy},
    v1::{GetErrorRequest, WardRequest},
};

use super::stage::*;
use crate::common::operator;

const ADAPTIVE: ReplicationPolicy =
    ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: 4 };
const POLICIES: [ReplicationPolicy; 3] = [ReplicationPolicy::Single, ReplicationPolicy::All(2), ADAPTIVE];

fn three(act: impl Fn(usize) -> Does + Copy + Send + Sync + 'static) -> Stage {
    Stage::new().replica("a", act).replica("b", act).replica("c", act)
}

/// The attempts for this many calls, ten a second.
async fn attempts(stage: &Stage, channel: &Replicated, calls: usize) -> usize {
    stage.clear();
    for _ in 0..calls {
        let _ = get(channel).await;
        sleep(MS * 100).await;
    }
    stage.starts().len()
}

#[tokio::test(start_paused = true)]
async fn while_all_members_fail_each_call_is_sent_once() {
    for (policy, code) in POLICIES.into_iter().flat_map(|it| [(it, Code::Unknown), (it, Code::Unavailable)]) {
        let stage = three(move |_| Fails(1, code)).policy(policy);
        let channel = stage.channel();
        assert!(attempts(&stage, &channel, 20).await <= 26, "{policy:?}, {code:?}");
        assert_eq!(attempts(&stage, &channel, 300).await, 300, "{policy:?}, {code:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn while_all_members_hang_each_call_is_sent_once() {
    for policy in POLICIES {
        let stage = three(|_| Hangs).policy(policy).with(|builder| builder.default_deadline(MS * 500));
        let channel = stage.channel();
        attempts(&stage, &channel, 10).await;
        assert_eq!(attempts(&stage, &channel, 100).await, 100, "{policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_give_up_end_the_copies_unless_they_go_before_the_usual_time() {
    for (patience, copies) in [(10, 2), (150, 1)] {
        let stage = three(|n| if n < 10 { Answers(100) } else { Hangs });
        let channel = stage.channel();
        attempts(&stage, &channel, 12).await;
        for _ in 0..20 {
            stage.clear();
            let _ = timeout(MS * patience, get(&channel)).await;
        }
        assert_eq!(stage.starts().len(), copies, "after {patience} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_budget_can_be_turned_off() {
    let limits = HedgingLimits::default().step_down(false);
    let stage = three(|_| Fails(1, Code::Unknown)).policy(ADAPTIVE).with(|it| it.hedging_limits(limits));
    assert_eq!(attempts(&stage, &stage.channel(), 50).await, 100);
}

#[tokio::test(start_paused = true)]
async fn the_outage_of_one_method_leaves_the_others_their_copies() {
    let stage = three(|_| Fails(1, Code::Unknown));
    let channel = stage.channel();
    attempts(&stage, &channel, 20).await;
    stage.clear();
    operator(&channel).get_error(GetErrorRequest::default()).await.unwrap_err();
    assert_eq!(stage.starts().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_calls_that_nobody_has_begun_move_on_at_once_and_copies_return() {
    let stage = Stage::new()
        .replica("a", |n| if n < 5 { Fails(1, Code::Unknown) } else { Unreachable(0) })
        .replica("b", |n| if n < 10 { Fails(1, Code::Unknown) } else { Answers(1) });
    let channel = stage.channel();
    while get(&channel).await.is_err() {
        sleep(MS * 100).await;
    }
    for _ in 0..150 {
        assert_eq!(answer(&channel).await, "b");
        sleep(MS * 100).await;
    }
    assert_eq!(get(&channel).await.unwrap().winner().unwrap().attempts, 2);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_fails_a_hundred_calls_at_once_costs_none_of_them() {
    // It fails at once, or after a long time, as a node does whose program hangs.
    for (policy, after) in POLICIES.into_iter().flat_map(|it| [(it, 1), (it, 3_000)]) {
        let stage = Stage::new()
            .policy(policy)
            .replica("bad", move |n| if n < 50 { Answers(2) } else { Fails(after, Code::Unavailable) })
            .replica("good", |_| Answers(2));
        let channel = stage.channel();
        attempts(&stage, &channel, 40).await;
        let replies = join_all((0..300).map(|_| get(&channel))).await;
        let failed = replies.iter().filter(|reply| reply.is_err()).count();
        assert_eq!(failed, 0, "{policy:?}, after {after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hangs_costs_no_call_after_a_long_time_of_hedges_that_lose() {
    let usual = |n: usize| Answers(if n.is_multiple_of(25) { 20 } else { 10 });
    let stage = Stage::new()
        .policy(ADAPTIVE)
        .with(|builder| builder.default_deadline(MS * 1_000))
        .replica("a", move |n| if n < 500 { usual(n) } else { Hangs })
        .replica("b", usual)
        // A hedge never takes the last free worker.
        .replica("c", usual);
    let channel = stage.channel();
    for _ in 0..1_500 {
        get(&channel).await.unwrap();
    }
}

/// The attempts of a call that a handler makes.
async fn attempts_while_serving(stage: Stage) -> u32 {
    let mut served = RequestContext::from_headers("/shop.Cart/Get", &Default::default(), Instant::now());
    served.enter(ServedBy::new("node", "cart", 1), Instant::now());
    let channel = stage.channel();
    let reply = context::scope(Arc::new(served), async { get(&channel).await }).await;
    reply.unwrap().winner().unwrap().attempts
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_handler_are_hedged_unless_the_user_has_set_a_policy() {
    assert_eq!(attempts_while_serving(three(|_| Answers(1))).await, 1);
    assert_eq!(attempts_while_serving(three(|_| Answers(70))).await, 2);
    assert_eq!(attempts_while_serving(three(|_| Answers(1)).policy(ReplicationPolicy::All(2))).await, 2);
    let outside = get(&three(|_| Answers(1)).channel()).await.unwrap();
    assert_eq!(outside.winner().unwrap().attempts, 2);
}

#[tokio::test(start_paused = true)]
async fn the_throttle_of_a_service_config_counts_only_the_codes_of_a_policy() {
    const CONFIG: &str = r#"{"retryThrottling": {"maxTokens": 10, "tokenRatio": 0.1}, "methodConfig": [{
        "name": [{"service": "wardkeep.v1.Operator", "method": "GetFleet"}],
        "retryPolicy": {"maxAttempts": 3, "initialBackoff": "0.01s", "maxBackoff": "0.01s", "backoffMultiplier": 1,
                        "retryableStatusCodes": ["UNAVAILABLE"]}}]}"#;
    let act = |n| match n {
        0..10 => Fails(0, Code::Unavailable),
        10..20 => Fails(0, Code::NotFound),
        20..30 => Fails(0, Code::Internal),
        _ => Fails(0, Code::Unavailable),
    };
    let stage = Stage::new().with(|builder| builder.service_config(CONFIG)).replica("a", act);
    let channel = stage.channel();
    for _ in 0..10 {
        operator(&channel).restart_ward(WardRequest::default()).await.unwrap_err();
    }
    for _ in 0..10 {
        operator(&channel).get_error(GetErrorRequest::default()).await.unwrap_err();
    }
    assert_eq!(attempts(&stage, &channel, 10).await, 10);
    assert_eq!(attempts(&stage, &channel, 1).await, 3);
}
