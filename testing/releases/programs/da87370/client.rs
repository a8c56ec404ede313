//! From docs/replication.md and docs/patterns.md.

use std::time::Duration;

use tokio::sync::mpsc;
use tower::Layer as _;
use wardkeep_client::{
    CallObserver, CallSummary, Diversity, Ending, HedgeDelay, HedgingLimits, Member, Replicated,
    ReplicatedLayer, ReplicationPolicy, ResponseExt as _, SentOnce, endpoint,
};
use wardkeep_proto::error::Code;

use super::{
    Running,
    shop::{
        self,
        pb::{self, shop_client::ShopClient},
        text,
    },
    soon, start, uri,
};

async fn members(running: &mut Running) -> Vec<Member> {
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(Member::new(name, uri(&start(running, shop::node(name)).await)).label("rack", name));
    }
    members
}

#[tokio::test]
async fn every_policy_gets_an_answer() {
    let mut running = Running::new();
    let members = members(&mut running).await;
    let late = HedgeDelay::Fixed(Duration::from_secs(30));
    let policies = [
        (ReplicationPolicy::Single, 1..=1),
        (ReplicationPolicy::All(3), 3..=3),
        (ReplicationPolicy::Hedged { delay: HedgeDelay::Percentile(95.0), max_attempts: 2 }, 1..=2),
        (ReplicationPolicy::Tied { delay: late, max_attempts: 2 }, 1..=1),
        (ReplicationPolicy::Quorum { equal: 2, of: 3 }, 3..=3),
    ];
    for (policy, attempts) in policies {
        let channel = Replicated::builder()
            .members(members.clone())
            .descriptors(pb::DESCRIPTORS)
            .policy(policy)
            .diversity(Diversity::any().hard("rack"))
            .hedging_limits(HedgingLimits::default().hedge_budget(0.1, 10).retry_rounds(0).step_down(false))
            .fatal_codes([Code::InvalidArgument])
            .connect_timeout(Duration::from_secs(60))
            .attempt_timeout(Duration::from_secs(60))
            .build()
            .unwrap();
        let reply = ShopClient::new(channel.clone()).find(text("ada")).await.unwrap();
        assert_eq!(reply.get_ref().text, "ADA");
        assert!(attempts.contains(&reply.attempts().len()), "{:?}", reply.attempts());
        assert!(reply.attempts().iter().any(|attempt| attempt.ending == Ending::Won));
        assert_eq!(channel.stats().calls, 1);
        channel.close().await;
    }
}

#[tokio::test]
async fn a_method_is_sent_once_unless_it_is_declared_idempotent() {
    let mut running = Running::new();
    let members = members(&mut running).await;
    let builder = || Replicated::builder().members(members.clone()).descriptors(pb::DESCRIPTORS);
    let order = async |channel: Replicated| ShopClient::new(channel).order(text("tea")).await.unwrap();

    let reply = order(builder().build().unwrap()).await;
    assert_eq!(reply.winner().unwrap().sent_once, Some(SentOnce::NotIdempotent));

    let declared =
        builder().idempotent("/acme.Shop/Order").policy_for("/acme.Shop/Order", ReplicationPolicy::All(3));
    assert_eq!(order(declared.build().unwrap()).await.attempts().len(), 3);

    let config = r#"{"methodConfig": [{
        "name": [{"service": "acme.Shop", "method": "Order"}],
        "hedgingPolicy": {"maxAttempts": 2, "hedgingDelay": "0.05s"}
    }]}"#;
    let reply = order(builder().service_config(config).build().unwrap()).await;
    assert_eq!(reply.winner().unwrap().sent_once, None);
}

struct Codes(mpsc::UnboundedSender<Code>);

impl CallObserver for Codes {
    fn called(&self, call: &CallSummary<'_>) {
        let _ = self.0.send(call.code);
    }
}

#[tokio::test]
async fn a_silent_member_loses_and_an_observer_sees_the_call() {
    let mut running = Running::new();
    let quick = uri(&start(&mut running, shop::node("quick")).await);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", silent.local_addr().unwrap());
    let (codes, mut observed) = mpsc::unbounded_channel();
    let layer: ReplicatedLayer = Replicated::builder()
        .assume_idempotent()
        .policy(ReplicationPolicy::All(2))
        .default_deadline(Duration::from_secs(60))
        .observer(Codes(codes))
        .into_layer()
        .unwrap();
    let own = |name, uri| (Member::new(name, uri), endpoint(uri).unwrap().connect_lazy());
    let channel = layer.layer(vec![own("quick", quick.as_str()), own("silent", silent.as_str())]);
    let reply = ShopClient::new(channel).find(text("deadline")).await.unwrap();
    assert_eq!((reply.winner().unwrap().node.as_str(), reply.get_ref().text.as_str()), ("quick", "true"));
    assert_eq!(soon(observed.recv()).await, Some(Code::Ok));
}
