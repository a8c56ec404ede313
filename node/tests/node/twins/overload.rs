//! Tenants with limits, and wards that are overloaded.

use std::time::Duration;

use tonic::Code;
use wardkeep_node::{Audience, Node, Priority, Rate, TenantLimits, Tenants};
use wardkeep_proto::v1;

use super::{Caller, failure, is_full, text, with_caller};
use crate::support::{Insides, start, trouble, well_formed, with};

const MINUTE: Duration = Duration::from_secs(60);

fn tenant(name: &str) -> [(&'static str, String); 1] {
    [("x-tenant", name.to_owned())]
}

#[tokio::test]
async fn a_tenant_over_its_limit_is_told_which_one_and_others_notice_nothing() {
    let insides = Insides::default();
    let tenants =
        Tenants::named_by("x-tenant").tenant("acme", TenantLimits::new().rate(Rate::calls(2, MINUTE)));
    with(start(Node::builder("n").ward(trouble(&insides)).tenants(tenants)), async |node| {
        node.running("trouble", 1).await;
        let caller = Caller::to(node).await;
        for _ in 0..2 {
            assert_eq!(failure(&caller.start("ok", &tenant("acme")).await.end().await).0, Code::Ok);
        }
        let refused = caller.start("ok", &tenant("acme")).await.end().await;
        assert_eq!(failure(&refused), (Code::ResourceExhausted, "TENANT_OVER_LIMIT".to_owned()));
        let error = well_formed(&tonic::Status::from_header_map(&refused).unwrap());
        assert!(error.to_string().contains("tenant \"acme\" is over its limit of 2 calls/60 s"), "{error}");
        let millis: u64 = text(&refused, "grpc-retry-pushback-ms").parse().unwrap();
        assert!((20_000..=30_000).contains(&millis), "{millis}");
        assert_eq!(text(&refused, "wardkeep-refused"), "1");
        for headers in [&tenant("other")[..], &[]] {
            assert_eq!(failure(&caller.start("ok", headers).await.end().await).0, Code::Ok);
        }
        let is_told = |ward: &v1::Ward| {
            ward.calls.as_ref().is_some_and(|calls| calls.refused_why == "tenant acme is over 2 calls/60 s")
        };
        node.until(|now| now.wards.iter().any(is_told)).await;
    })
    .await;
}

#[tokio::test]
async fn callers_that_are_not_trusted_cannot_name_a_tenant() {
    let insides = Insides::default();
    let tenants = Tenants::named_by("x-tenant").others(TenantLimits::new().rate(Rate::calls(2, MINUTE)));
    let node = Node::builder("n").ward(trouble(&insides)).tenants(tenants).audience(Audience::Untrusted);
    with(start(node), async |node| {
        node.running("trouble", 1).await;
        let caller = Caller::to(node).await;
        let mut codes = Vec::new();
        for name in ["a", "b", "c"] {
            codes.push(failure(&caller.start("ok", &tenant(name)).await.end().await).0);
        }
        assert_eq!(codes, [Code::Ok, Code::Ok, Code::ResourceExhausted]);
    })
    .await;
}

#[tokio::test]
async fn limits_that_admit_no_calls_are_refused_before_the_node_starts() {
    let tenants = Tenants::named_by("x-tenant").tenant("acme", TenantLimits::new().concurrency(0));
    let node = Node::builder("n").ward(trouble(&Insides::default())).tenants(tenants);
    let refused = node.bind("127.0.0.1:0").await.err().unwrap();
    assert_eq!(refused.reason(), "MISCONFIGURED");
    assert!(refused.to_string().contains("tenant acme: concurrency 0 admits no calls"), "{refused}");
}

#[tokio::test]
async fn a_call_has_the_priority_of_its_method_unless_it_asks_for_another() {
    let insides = Insides::default();
    let ward = trouble(&insides).concurrency(1).queue(1).priority("StartWard", Priority::Batch);
    with_caller(ward, async |_, caller| {
        let first = caller.end_of("gate", &[]);
        insides.started.reaches(1).await;
        let batch = caller.end_of("ok", &[]);
        is_full(&caller).await;
        let normal = caller.end_of("ok", &[("wardkeep-priority", "normal".to_owned())]);
        assert_eq!(failure(&batch.await.unwrap()).0, Code::ResourceExhausted);
        insides.gate.open();
        for call in [first, normal] {
            assert_eq!(failure(&call.await.unwrap()).0, Code::Ok);
        }
    })
    .await;
}

#[tokio::test]
async fn a_tenant_at_its_limit_can_join_its_run_and_cannot_begin_another_that_way() {
    let insides = Insides::default();
    let tenants = Tenants::named_by("x-tenant").others(TenantLimits::new().rate(Rate::calls(1, MINUTE)));
    with(start(Node::builder("n").ward(trouble(&insides)).tenants(tenants)), async |node| {
        node.running("trouble", 1).await;
        let (caller, id) = (Caller::to(node).await, uuid::Uuid::now_v7().to_string());
        let detached =
            |how: &str| [("wardkeep-detached", how.to_owned()), ("wardkeep-request-id", id.clone())];
        for how in ["run", "join"] {
            assert_eq!(failure(&caller.start("ok", &detached(how)).await.end().await).0, Code::Ok, "{how}");
        }
        let without_id = caller.start("ok", &detached("join")[..1]).await.end().await;
        assert_eq!(failure(&without_id).1, "NOTHING_TO_JOIN");
    })
    .await;
}

#[tokio::test]
async fn work_on_a_blocking_thread_counts_for_its_tenant() {
    let insides = Insides::default();
    let limits = TenantLimits::new().rate(Rate::work(Duration::from_millis(200), 60 * MINUTE));
    let tenants = Tenants::named_by("x-tenant").tenant("acme", limits);
    with(start(Node::builder("n").ward(trouble(&insides)).tenants(tenants)), async |node| {
        node.running("trouble", 1).await;
        let caller = Caller::to(node).await;
        let blocking = caller.end_of("blocking", &tenant("acme"));
        insides.started.reaches(2).await;
        // The work goes on until another call has reached its deadline.
        caller.start("forever", &[("grpc-timeout", "300m".to_owned())]).await.end().await;
        insides.gate.open();
        assert_eq!(failure(&blocking.await.unwrap()).0, Code::Ok);
        assert_eq!(failure(&caller.start("ok", &tenant("acme")).await.end().await).1, "TENANT_OVER_LIMIT");
    })
    .await;
}
