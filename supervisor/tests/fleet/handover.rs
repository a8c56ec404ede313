//! Decisions that a node made without a supervisor still hold when a supervisor takes over.

use std::time::Duration;

use wardkeep_node::{Backoff, GroupSpec, Node, Ward};
use wardkeep_proto::{
    error::Bug,
    v1::{self, WardState},
};

use crate::fleet_support::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_that_a_lone_node_quarantined_stays_quarantined_under_a_supervisor() {
    within(async {
        let address = free_address();
        let hopeless = Ward::task("f", |_| async { Err(Bug::because("it never works")) }).group("g");
        let group = GroupSpec { intensity: 1, ..GroupSpec::new("g") };
        let node = Node::builder("n").supervisor(format!("http://{address}")).group(group).ward(hopeless);
        let node = LocalNode::start(node).await;
        let gave_up = node.until(|now| find(now, "f").state() == WardState::Quarantined).await;
        let before = find(&gave_up, "f").incarnation;

        let sup = supervisor_at(quick(), &address).await;
        node.until(|now| now.attending).await;
        let fleet = sup.fleet().await;
        assert_eq!(fleet.wards[0].state(), WardState::Quarantined, "{:#?}", fleet.wards);
        assert_eq!(fleet.wards[0].incarnation, before);
        let group = fleet.groups.iter().find(|g| g.spec.as_ref().unwrap().name == "g").unwrap();
        assert!(group.gave_up);

        // An operator can start the ward again, which uses the next incarnation.
        let start = v1::WardRequest { detach: true, ..of_ward("n", "f") };
        sup.operator.clone().start_ward(start).await.unwrap();
        node.until(|now| find(now, "f").incarnation > before).await;
        let ended = async { tokio::join!(node.stop(), sup.running.stop()) };
        tokio::time::timeout(Duration::from_secs(10), ended)
            .await
            .expect("node and supervisor end when they are stopped");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_loses_its_supervisor_continues_with_its_groups_and_restart_counts() {
    within(async {
        // Only the supervisor knows this group, and only it has seen the first restart.
        let group = GroupSpec { intensity: 1, ..GroupSpec::new("g") };
        let sup = supervisor(quick().mandate_grace(Duration::from_millis(200)).group(group)).await;
        let poke = tokio::sync::watch::Sender::new(0_u64);
        let node = LocalNode::start(attending(&sup, "n").ward(fragile("f", &poke).group("g"))).await;
        sup.runs("n", "f", 1).await;
        poke.send_replace(1);
        sup.runs("n", "f", 2).await;

        sup.running.kill().await;
        node.until(|now| now.alone).await;
        poke.send_replace(2);
        node.until(|now| {
            let ward = find(now, "f");
            assert!(ward.incarnation <= 2, "its group allows one restart: {ward:?}");
            ward.state() == WardState::Quarantined
        })
        .await;
        node.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_by_a_lone_node_count_under_its_next_supervisors() {
    within(async {
        let address = free_address();
        let dir = tempfile::tempdir().unwrap();
        let poke = tokio::sync::watch::Sender::new(0_u64);
        let group = GroupSpec { intensity: 2, ..GroupSpec::new("g") };
        let node = Node::builder("n").supervisor(format!("http://{address}")).group(group);
        let node = LocalNode::start(node.ward(fragile("f", &poke).group("g"))).await;
        node.running("f", 1).await;
        poke.send_replace(1);
        node.running("f", 2).await;

        let recent = |fleet: &v1::Fleet| {
            let group = fleet.groups.iter().find(|group| group.spec.as_ref().unwrap().name == "g")?;
            Some(group.recent_restarts).filter(|recent| *recent > 0)
        };
        let sup = supervisor_at(quick().data_dir(dir.path()), &address).await;
        assert_eq!(sup.until(recent).await, 1);
        let event = sup.events().await.says("restart 1 of 2 allowed").await;
        assert_eq!(event.decision.map(|decision| decision.group), Some("g".into()), "{}", event.text);
        assert_eq!(sup.runs("n", "f", 2).await.restarts, 1);
        node.until(|now| now.attending).await;
        poke.send_replace(2);
        sup.runs("n", "f", 3).await;
        // The next supervisor knows all restarts, and counts each once.
        let sup = sup.replaced(quick().data_dir(dir.path())).await;
        sup.runs("n", "f", 3).await;
        assert_eq!(sup.until(recent).await, 2);
        poke.send_replace(3);
        let ended = sup.ward("n", "f", |ward| ward.state() == WardState::Quarantined).await;
        assert_eq!(ended.incarnation, 3);
        node.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_of_a_ward_in_no_group_are_counted_by_its_node_and_by_each_supervisor() {
    within(async {
        let address = free_address();
        let dir = tempfile::tempdir().unwrap();
        let poke = tokio::sync::watch::Sender::new(0_u64);
        let node = Node::builder("n").supervisor(format!("http://{address}"));
        let node = LocalNode::start(node.ward(fragile("f", &poke))).await;
        node.running("f", 1).await;
        poke.send_replace(1);
        node.running("f", 2).await;

        let sup = supervisor_at(quick().data_dir(dir.path()), &address).await;
        assert_eq!(sup.ward("n", "f", |ward| ward.recent_restarts > 0).await.recent_restarts, 1);
        // The node decides on its own until it has received the Welcome.
        node.until(|now| now.attending).await;
        poke.send_replace(2);
        sup.runs("n", "f", 3).await;
        let sup = sup.replaced(quick().data_dir(dir.path())).await;
        assert_eq!(sup.runs("n", "f", 3).await.recent_restarts, 2);
        assert!(sup.fleet().await.groups.is_empty());
        node.stop().await;
    })
    .await;
}

/// The supervisor makes the pending restart, and counts it once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_restart_of_a_lone_node_is_made_by_its_supervisor_and_counted_once() {
    within(async {
        let address = free_address();
        let poke = tokio::sync::watch::Sender::new(0_u64);
        let hour = Duration::from_secs(3_600);
        let backoff = Backoff { first: hour, max: hour, ..Backoff::default() };
        let group = GroupSpec { intensity: 3, period: hour, backoff, ..GroupSpec::new("g") };
        let node = Node::builder("n").supervisor(format!("http://{address}")).group(group);
        let node = LocalNode::start(node.ward(fragile("f", &poke).group("g"))).await;
        node.running("f", 1).await;
        // The first restart comes without a pause. The second one waits for an hour.
        poke.send_replace(1);
        node.running("f", 2).await;
        poke.send_replace(2);
        node.until(|now| find(now, "f").state() == WardState::Stopped).await;

        let sup = supervisor_at(quick(), &address).await;
        sup.runs("n", "f", 3).await;
        let fleet = sup.fleet().await;
        let group = fleet.groups.iter().find(|group| group.spec.as_ref().unwrap().name == "g").unwrap();
        assert_eq!(group.recent_restarts, 2);
        node.stop().await;
    })
    .await;
}

/// Between the Hello and the Welcome, both the node's steward and the supervisor's handle a failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_by_the_node_between_hello_and_welcome_counts_once() {
    with(quick(), async |sup| {
        let mut hello = hello("n", &["w"]);
        let (node, _) = FakeNode::attend(&sup, hello.clone()).await.unwrap();
        node.ended(0, 1, v1::Exit { kind: v1::ExitKind::Panicked.into(), ..Default::default() }).await;
        node.change(0, 2, WardState::Starting).await;
        node.change(0, 2, WardState::Running).await;
        assert_eq!(sup.runs("n", "w", 2).await.recent_restarts, 1);
        drop(node);

        hello.wards[0].incarnation = 2;
        let mut event =
            v1::Event { sequence: 1, ward: "w".into(), text: "reported late".into(), ..Default::default() };
        event.set_kind(v1::EventKind::WardRestart);
        hello.history.push(event);
        let (_node, _) = FakeNode::attend(&sup, hello).await.unwrap();
        sup.events().await.says("reported late").await;
        assert_eq!(sup.runs("n", "w", 2).await.recent_restarts, 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_supervisor_records_only_that_a_node_obeys_a_later_one() {
    with(quick(), async |sup| {
        let mut hello = hello("n", &["w"]);
        hello.highest_epoch = u64::MAX;
        hello.wards[0].set_state(WardState::Stopped);
        let event = v1::Event { sequence: 1, text: "it did this".into(), ..Default::default() };
        hello.history.push(event);
        for _ in 0..5 {
            let mut node =
                FakeNode::open(&sup.uri, Some(v1::node_message::Kind::Hello(hello.clone()))).await.unwrap();
            let refused = error(&node.end().await.expect("it is refused"));
            assert_eq!(
                (refused.reason(), refused.code()),
                ("SUPERSEDED", wardkeep_proto::error::Code::FailedPrecondition)
            );
        }
        assert_eq!(sup.fleet().await.nodes, []);
        let texts: Vec<_> = sup.history().await.into_iter().map(|event| event.text).collect();
        assert_eq!(texts.len(), 2, "the start, and that it is superseded: {texts:#?}");
        assert!(texts[1].contains("obey a newer supervisor"), "{texts:#?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_start_that_never_reached_its_node_is_continued_by_the_next_supervisor() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let mut stopped = hello("n", &["w"]);
        stopped.wards[0].set_state(WardState::Stopped);
        stopped.wards[0].held = true;
        let first = supervisor(quick().data_dir(dir.path())).await;
        let (mut node, _) = FakeNode::attend(&first, stopped.clone()).await.unwrap();
        let request = v1::WardRequest { detach: true, ..of_ward("n", "w") };
        first.operator.clone().start_ward(request).await.unwrap();
        start_after(&mut node, 1).await;
        // The command has no effect: the node has lost the supervisor, and the command with it.
        drop(node);
        first.running.kill().await;

        let second = supervisor(quick().data_dir(dir.path())).await;
        let (mut node, _) = FakeNode::attend(&second, stopped).await.unwrap();
        start_after(&mut node, 1).await;
        let mut events = second.events().await;
        assert!(events.says("resumed a restart by ana@ops").await.text.contains("a test"));
    })
    .await;
}

/// Waits for the command that starts the ward's next incarnation.
async fn start_after(node: &mut FakeNode, incarnation: u64) {
    loop {
        let command = node.command().await.kind;
        if let Some(v1::command::Kind::Start(start)) = command {
            assert_eq!(start.after_incarnation, incarnation);
            return;
        }
    }
}
