//! From docs/replication.md and docs/jobs.md.

use std::time::Duration;

use wardkeep_client::{HedgeDelay, Member, Queue, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_tls::MemberTls;

use super::{
    Running,
    greeter::{
        self,
        pb::{self, GreetRequest, greeter_client::GreeterClient},
    },
    start,
};

#[tokio::test]
async fn members_can_be_checked_and_replaced() {
    let (mut running, mut members) = (Running::new(), Vec::new());
    for name in ["a", "b"] {
        let node = start(&mut running, greeter::node(name)).await;
        members
            .push(Member::new(name, format!("http://{}", node.local_addr())).offering("greeter.v1.Greeter"));
    }
    assert!(!members[0].takes_any_service());
    let channel = Replicated::builder()
        .members([members[0].clone()])
        .keep_members()
        .check_health()
        .affinity("x-user-id")
        .member_tls(MemberTls::default())
        .descriptors(pb::DESCRIPTORS)
        .policy(ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: 4 })
        .build()
        .unwrap();
    assert_eq!(channel.idempotent_methods("greeter.v1.Greeter"), ["/greeter.v1.Greeter/Greet"]);
    for member in members {
        channel.set_members([member.clone()]).unwrap();
        let reply =
            GreeterClient::new(channel.clone()).greet(GreetRequest { name: "Ada".into() }).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, member.name);
        assert!(channel.stats().members[&member.name].attempts > 0);
    }
}

/// It only has to compile.
#[expect(dead_code)]
async fn limit_a_queue(jobs: &wardkeep_client::Jobs) -> Result<(), wardkeep_proto::Error> {
    let minute = Duration::from_secs(60);
    let queue = Queue::named("mail").concurrency(4).rate(100, minute).key_rate(5, minute);
    jobs.limit(queue.tries(3).timeout(minute).keep(minute)).await
}
