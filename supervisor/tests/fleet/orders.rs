//! Commands to nodes that are lost on their way.

use wardkeep_proto::v1::{self, command::Kind};

use crate::fleet_support::*;

async fn reconnect(sup: &Sup, before: FakeNode, hello: &v1::Hello) -> FakeNode {
    drop(before);
    sup.node("n", |node| !node.attending).await;
    FakeNode::attend(sup, hello.clone()).await.unwrap().0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_was_lost_with_its_session_is_sent_again_until_its_effect_is_seen() {
    with(quick(), async |sup| {
        let (mut operator, mut events) = (sup.operator.clone(), sup.events().await);
        let request = || v1::NodeRequest { detach: true, ..of_node("n") };
        let first = hello("n", &["w"]);
        let (mut fake, _) = FakeNode::attend(&sup, first.clone()).await.unwrap();
        let (mut restarter, restart) = (operator.clone(), request());
        let requested = tokio::spawn(async move { restarter.restart_node(restart).await });
        let command = fake.command().await;
        assert!(matches!(command.kind, Some(Kind::RestartNode(_))), "{command:?}");

        fake = reconnect(&sup, fake, &first).await;
        requested.await.unwrap().unwrap();
        let repeated = fake.command().await;
        assert!(matches!(repeated.kind, Some(Kind::RestartNode(_))), "{repeated:?}");
        assert_eq!(repeated.reason, command.reason);
        let event = events.says("repeated the restart in place").await;
        assert_eq!(event.actor, "ana@ops");

        // The restart was meant for the previous boot, so the new boot gets only the next command.
        let mut second = hello("n", &["w"]);
        fake = reconnect(&sup, fake, &second).await;
        operator.drain_node(request()).await.unwrap();
        let command = fake.command().await;
        assert_eq!(command.kind, Some(Kind::Drain(v1::Drain { on: true })));
        fake = reconnect(&sup, fake, &second).await;
        assert_eq!(fake.command().await.kind, command.kind);

        // The node has drained, but the supervisor did not hear of it.
        second.draining = true;
        fake = reconnect(&sup, fake, &second).await;
        operator.undrain_node(request()).await.unwrap();
        let command = fake.command().await;
        assert_eq!(command.kind, Some(Kind::Drain(v1::Drain { on: false })));
        fake = reconnect(&sup, fake, &second).await;
        assert_eq!(fake.command().await.kind, command.kind);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_that_is_on_its_way_does_not_have_the_age_of_the_previous_incarnation() {
    with(quick(), async |sup| {
        let mut hello = hello("n", &["w"]);
        hello.wards[0].started_at = Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos: 0 });
        let (mut fake, _) = FakeNode::attend(&sup, hello).await.unwrap();
        let _reporter = fake.keep_reporting();

        fake.ended(0, 1, v1::Exit { kind: v1::ExitKind::Panicked.into(), ..Default::default() }).await;
        fake.command().await;
        let ward = sup.ward("n", "w", |ward| ward.state() == v1::WardState::Starting).await;
        assert_eq!(ward.started_at, None, "`status` would say that it has been starting for years");
    })
    .await;
}
