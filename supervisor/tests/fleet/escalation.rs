//! Restarts of nodes for their wards: before a group is quarantined, and after too many threads have leaked.

use wardkeep_proto::v1::{self, EventKind, ExitKind, WardState, command::Kind, node_message::Kind as Up};

use crate::fleet_support::*;

/// A node with one task ward, whose group allows one restart.
fn node() -> v1::Hello {
    let mut hello = hello("n", &["w"]);
    let spec = hello.wards[0].spec.as_mut().unwrap();
    (spec.group, spec.kind) = ("g".into(), v1::WardKind::Task.into());
    hello.groups = vec![v1::GroupSpec { name: "g".into(), intensity: 1, ..Default::default() }];
    hello.restartable = true;
    hello
}

fn failed() -> v1::Exit {
    v1::Exit { kind: ExitKind::Failed.into(), ..Default::default() }
}

/// Waits for the next command, but skips those that hold a ward.
async fn next_command(node: &mut FakeNode) -> v1::Command {
    loop {
        let command = node.command().await;
        if !matches!(command.kind, Some(Kind::Hold(_))) {
            return command;
        }
    }
}

/// The ward fails once more than its group allows.
async fn fail_too_often(node: &mut FakeNode) {
    node.ended(0, 1, failed()).await;
    assert!(matches!(next_command(node).await.kind, Some(Kind::Start(_))));
    node.change(0, 2, WardState::Starting).await;
    node.change(0, 2, WardState::Running).await;
    node.ended(0, 2, failed()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_gives_up_gets_one_restart_of_its_node_before_it_is_quarantined() {
    with(quick(), async |sup| {
        let mut events = sup.events().await;
        let (mut fake, _) = FakeNode::attend(&sup, node()).await.unwrap();
        fail_too_often(&mut fake).await;
        let command = next_command(&mut fake).await;
        assert!(matches!(command.kind, Some(Kind::RestartNode(_))), "{command:?}");
        let event = events.says("restarting in place, because group g gave up").await;
        assert_eq!(
            (event.kind(), event.node.as_str(), event.ward.as_str()),
            (EventKind::NodeRestart, "n", "w")
        );
        drop(fake);

        // After the restart the ward has its full restart limit again, but keeps failing.
        let (mut again, _) = FakeNode::attend(&sup, node()).await.unwrap();
        sup.ward("n", "w", |ward| ward.state() == WardState::Running).await;
        fail_too_often(&mut again).await;
        let _reporter = again.keep_reporting();
        events.kind(EventKind::GroupGaveUp).await;
        sup.ward("n", "w", |ward| ward.state() == WardState::Quarantined).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leaks_too_many_threads_is_restarted() {
    with(quick(), async |sup| {
        let (mut fake, _) = FakeNode::attend(&sup, node()).await.unwrap();
        fake.send(Up::Report(v1::Report { leaked_threads: 17, ..Default::default() })).await;
        let command = fake.command().await;
        assert!(matches!(command.kind, Some(Kind::RestartNode(_))), "{command:?}");
        assert_eq!(command.reason, "17 threads are leaked, allowed 16");
    })
    .await;
}
