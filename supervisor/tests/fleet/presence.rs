//! Which nodes are connected, missing or left, according to this supervisor and the next one on the same
//! data.

use std::time::Duration;

use wardkeep::supervisor::SupervisorBuilder;
use wardkeep_proto::v1::{
    self, EventKind, Verdict, WardState, node_message::Kind as Up, stewardship_client::StewardshipClient,
};
use wardkeep_steward::Config;

use crate::fleet_support::*;

fn on(dir: &tempfile::TempDir) -> SupervisorBuilder {
    quick().data_dir(dir.path())
}

/// Stops the supervisor, and starts the next one on the same data.
async fn next(sup: Sup, builder: SupervisorBuilder) -> Sup {
    sup.running.stop().await;
    supervisor(builder).await
}

const GOODBYE: Up = Up::Goodbye(v1::Goodbye { restarting: false, stops_within: None });

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_missing_until_it_returns_or_is_forgotten_also_after_a_supervisor_restart() {
    within(Box::pin(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(on(&dir)).await;
        let mut lost = hello("lost", &["w"]);
        lost.node.as_mut().unwrap().pid = 7;
        drop(FakeNode::attend(&sup, lost.clone()).await.unwrap());
        let missed = sup.node("lost", |node| !node.attending).await;
        assert!(!missed.left);
        assert_ne!(sup.ward("lost", "w", |_| true).await.state(), WardState::Running);
        let since = missed.away_since.expect("a missing node has the time since when");

        let sup = next(sup, on(&dir)).await;
        let missed = sup.node("lost", |_| true).await;
        assert_eq!((missed.attending, missed.left, missed.info.unwrap().pid), (false, false, 7));
        let known = missed.away_since.unwrap();
        assert!((known.seconds, known.nanos / 1_000_000) <= (since.seconds, since.nanos / 1_000_000));
        let ward = sup.ward("lost", "w", |_| true).await;
        assert_eq!((ward.state(), ward.verdict()), (WardState::Unknown, Verdict::Unreachable));
        assert_eq!(ward.spec.unwrap().services, ["example.w"]);

        let (back, _) = FakeNode::attend(&sup, lost).await.unwrap();
        assert!(sup.node("lost", |node| node.attending).await.away_since.is_none());
        sup.runs("lost", "w", 1).await;
        let mut operator = sup.operator.clone();
        let refused = operator.forget_node(of_node("lost")).await.unwrap_err();
        assert_eq!(error(&refused).reason(), "NOT_FORGOTTEN");
        drop(back);
        sup.node("lost", |node| !node.attending).await;
        operator.forget_node(of_node("lost")).await.unwrap();
        assert_eq!(sup.fleet().await.nodes, []);
        assert_eq!(error(&operator.forget_node(of_node("lost")).await.unwrap_err()).reason(), "NO_SUCH_NODE");
        assert_eq!(next(sup, on(&dir)).await.fleet().await.nodes, []);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_connected_when_the_supervisor_ended_is_missing_since_the_next_start() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(on(&dir)).await;
        let session = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();
        sup.node("n", |node| node.attending).await;
        let sup = next(sup, on(&dir)).await;
        drop(session);
        let fleet = sup.fleet().await;
        assert_eq!(fleet.nodes[0].away_since, fleet.supervisor.unwrap().started_at);
        assert_eq!(fleet.wards[0].state(), WardState::Unknown);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_left_has_no_wards_and_is_forgotten_after_a_while() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let builder = |after| {
            let steward = Config { forget_left_after: after, ..Config::default() };
            on(&dir).steward(steward)
        };
        let sup = supervisor(builder(Duration::from_secs(60))).await;
        let (node, _) = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();
        sup.runs("n", "w", 1).await;
        node.send(GOODBYE).await;
        let left = sup.node("n", |node| node.left).await;
        assert_eq!((left.attending, left.verdict()), (false, Verdict::Healthy));
        assert_eq!(sup.fleet().await.wards, []);

        let sup = next(sup, builder(Duration::from_secs(60))).await;
        assert!(sup.node("n", |_| true).await.left);
        assert_eq!(sup.fleet().await.wards, []);
        let sup = next(sup, builder(Duration::from_millis(100))).await;
        sup.until(|fleet| fleet.nodes.is_empty().then_some(())).await;
        // A node that restarts in place has not left.
        let (node, _) = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();
        node.send(Up::Goodbye(v1::Goodbye { restarting: true, stops_within: None })).await;
        assert!(!sup.node("n", |node| !node.attending).await.left);
    })
    .await;
}

async fn pod(sup: &Sup, name: &str, ward: &str) -> FakeNode {
    let mut hello = hello(name, &[ward]);
    hello.node.as_mut().unwrap().ephemeral = true;
    let (node, _) = FakeNode::attend(sup, hello).await.unwrap();
    sup.runs(name, ward, 1).await;
    node
}

async fn until_nodes_are(sup: &Sup, wanted: &[&str]) {
    let names =
        |fleet: &v1::Fleet| Vec::from_iter(fleet.nodes.iter().map(|it| it.info.clone().unwrap().name));
    sup.until(|fleet| (names(fleet) == wanted).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_are_gone_are_forgotten_except_for_the_last_of_a_service() {
    within(Box::pin(async {
        let dir = tempfile::tempdir().unwrap();
        let builder =
            || on(&dir).steward(Config { relaunch_after: Duration::from_millis(100), ..Config::default() });
        let sup = supervisor(builder()).await;
        let (first, killed) = (pod(&sup, "web-1", "web").await, pod(&sup, "web-2", "web").await);
        let (slow, only) = (pod(&sup, "web-3", "web").await, pod(&sup, "db-1", "db").await);
        // It may still be finishing jobs.
        let stops_within = Some(wardkeep_proto::duration(Duration::from_secs(600)));
        slow.send(Up::Goodbye(v1::Goodbye { restarting: false, stops_within })).await;
        sup.node("web-3", |node| node.left).await;
        first.send(GOODBYE).await;
        sup.until(|fleet| fleet.wards.iter().all(|ward| ward.node != "web-1").then_some(())).await;
        drop(killed);
        only.send(GOODBYE).await;
        sup.node("db-1", |node| !node.attending && !node.left).await;
        until_nodes_are(&sup, &["db-1", "web-2", "web-3"]).await;

        // The next supervisor knows that they are ephemeral. A new pod ends the alarm of its own service only.
        let sup = next(sup, builder()).await;
        let _new = LocalNode::start(attending(&sup, "web-4").ephemeral().ward(calm("web"))).await;
        until_nodes_are(&sup, &["db-1", "web-4"]).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_advertised_address_of_either_family_may_stand_in_brackets() {
    with(quick(), async |sup| {
        for (name, given, shown) in [
            ("four", "http://[10.0.0.2]:7500", "http://10.0.0.2:7500"),
            ("six", "http://[fd00::2]:7500", "http://[fd00::2]:7500"),
        ] {
            let _node = LocalNode::start(attending(&sup, name).advertise(given)).await;
            assert_eq!(sup.node(name, |node| node.attending).await.info.unwrap().uri, shown);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_node_with_a_taken_name_ends_with_an_error_before_it_starts_a_ward() {
    with(quick(), async |sup| {
        let _first = LocalNode::start(attending(&sup, "n").ward(calm("w"))).await;
        sup.runs("n", "w", 1).await;
        let began = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
        let flag = began.clone();
        let ward = wardkeep_node::Ward::task("w", move |_| {
            flag.store(true, std::sync::atomic::Ordering::Relaxed);
            async { Ok(()) }
        });
        // Another machine name makes it look like another process, although it runs in this one.
        let second = attending(&sup, "n").machine("elsewhere").ward(ward).bind("127.0.0.1:0").await.unwrap();
        let why = second.run_until(std::future::pending()).await.unwrap_err();
        assert_eq!(why.reason(), "NAME_TAKEN");
        assert!(why.what().starts_with("another node named n (PID "), "{why}");
        assert!(!began.load(std::sync::atomic::Ordering::Relaxed), "its ward was started");
        let node = sup.node("n", |node| node.conflict.is_some()).await;
        assert_eq!((node.attending, node.conflict.unwrap().machine.as_str()), (true, "elsewhere"));
        sup.runs("n", "w", 1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_node_replaces_its_old_session_if_that_does_not_answer() {
    with(quick(), async |sup| {
        // The node's machine has vanished: nothing closes the connection, and nothing answers.
        let (mut vanished, _) = FakeNode::attend(&sup, hello("n", &[])).await.unwrap();
        let _reports = vanished.keep_reporting();
        let _back = LocalNode::start(attending(&sup, "n").ward(calm("w"))).await;
        sup.runs("n", "w", 1).await;
        assert!(vanished.end().await.is_none());
        assert!(sup.node("n", |node| node.attending).await.conflict.is_none());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_died_before_it_connected_does_not_keep_its_name() {
    with(quick(), async |sup| {
        let mut client = StewardshipClient::new(connect(&sup.uri).await);
        // Two boots of a node. The first one dies right after it has claimed the name.
        for _ in 0..2 {
            let node = hello("n", &[]).node;
            client.claim_name(v1::ClaimNameRequest { node, ..Default::default() }).await.unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_are_found_by_id_after_a_supervisor_restart() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(on(&dir)).await;
        let (node, _) = FakeNode::attend(&sup, hello("n", &[])).await.unwrap();
        let record = v1::Error { id: "7faa".into(), what: "a user saw it".into(), ..Default::default() };
        node.send(Up::Errors(v1::ErrorRecords { records: vec![record.clone()], ..Default::default() })).await;
        // A second Hello causes an error of the supervisor itself.
        node.send(Up::Hello(hello("n", &[]))).await;
        sup.node("n", |node| !node.attending).await;
        let mut errors =
            sup.operator.clone().list_errors(v1::ListErrorsRequest {}).await.unwrap().into_inner();
        errors.groups.retain(|group| group.kind == "PROTOCOL");
        let own = errors.groups.remove(0).last_id;

        let sup = next(sup, on(&dir)).await;
        let mut operator = sup.operator.clone();
        let mut find = async |id: &str| {
            let found = operator.get_error(v1::GetErrorRequest { id: id.to_owned() }).await;
            found.map(tonic::Response::into_inner)
        };
        assert_eq!(find("7faa").await.unwrap(), record);
        assert_eq!(find("7fa").await.unwrap(), record);
        assert_eq!(find(&own).await.unwrap().kind, "PROTOCOL");
        assert_eq!(error(&find("02").await.unwrap_err()).reason(), "NO_SUCH_ERROR");
        let listed = sup.operator.clone().list_errors(v1::ListErrorsRequest {}).await.unwrap().into_inner();
        assert!(listed.groups.iter().any(|group| group.last_id == own));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recent_stall_is_shown_also_after_a_supervisor_restart() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(on(&dir)).await;
        let mut stalls = hello("n", &["w"]);
        stalls.wards[0].spec.as_mut().unwrap().pulse_timeout =
            Some(wardkeep_proto::duration(Duration::from_millis(100)));
        let (node, _) = FakeNode::attend(&sup, stalls.clone()).await.unwrap();
        let reports = node.keep_reporting();
        let mut events = sup.events().await;
        events.until(|event| event.kind() == EventKind::WardVerdict).await;
        sup.ward("n", "w", |ward| ward.stalled_at.is_some()).await;
        drop((reports, node));

        let sup = next(sup, on(&dir)).await;
        stalls.wards[0].incarnation = 2;
        let _back = FakeNode::attend(&sup, stalls).await.unwrap();
        assert!(sup.ward("n", "w", |ward| ward.incarnation == 2).await.stalled_at.is_some());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ages_are_right_although_the_clock_of_a_node_is_wrong() {
    with(quick(), async |sup| {
        let now = chrono::Utc::now();
        let at = |minutes| Some(wardkeep_proto::timestamp(now + chrono::TimeDelta::minutes(minutes)));
        let mut hello = hello("n", &["w"]);
        // The node's clock is an hour ahead. By that clock, the node started ten minutes ago.
        (hello.at, hello.node.as_mut().unwrap().started_at) = (at(60), at(50));
        hello.wards[0].started_at = at(55);
        let (node, _) = FakeNode::attend(&sup, hello).await.unwrap();
        let seen = sup.node("n", |node| node.attending).await;
        assert!((3_590_000..=3_600_000).contains(&seen.clock_ahead_ms), "{}", seen.clock_ahead_ms);
        let minutes = |at: Option<prost_types::Timestamp>| (now.timestamp() - at.unwrap().seconds + 30) / 60;
        assert_eq!(minutes(seen.info.unwrap().started_at), 10);
        assert_eq!(minutes(sup.ward("n", "w", |_| true).await.started_at), 5);
        let change = v1::WardChange {
            incarnation: 2,
            state: WardState::Starting.into(),
            at: at(60),
            ..Default::default()
        };
        node.send(Up::WardChange(change)).await;
        assert_eq!(minutes(sup.ward("n", "w", |ward| ward.incarnation == 2).await.started_at), 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_history_is_noticed_even_if_nothing_happens() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(on(&dir)).await;
        std::fs::remove_dir_all(dir.path()).unwrap();
        let why = sup.until(|fleet| {
            let history = fleet.supervisor.as_ref()?.history.as_ref()?;
            history.not_written_since.as_ref().map(|_| history.not_written_why.clone())
        });
        assert!(why.await.starts_with("its file is gone"));
    })
    .await;
}
