//! Crashes, stalls and silent nodes: what the supervisor notices, does and reports.

use std::time::Duration;

use tokio::{runtime::Handle, sync::watch, task::block_in_place};
use tokio_util::sync::CancellationToken;
use wardkeep_node::Ward;
use wardkeep_proto::v1::{
    self, EventKind, Verdict, WardState, command::Kind, directory_client::DirectoryClient,
    directory_server::DirectoryServer, node_message::Kind as Up,
};

use crate::fleet_support::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wards_of_a_connected_node_are_shown_to_operators_and_offered_to_clients() {
    with(quick(), async |sup| {
        let mut views = sup.directory(HANGING).await;
        assert!(views.message().await.unwrap().unwrap().members.is_empty());
        let builder = attending(&sup, "n").label("path", "x").ward(hanging("h")).ward(calm("c"));
        let running = LocalNode::start(builder).await;
        let uri = running.uri();
        sup.runs("n", "h", 1).await;
        sup.runs("n", "c", 1).await;
        let fleet = sup.fleet().await;
        let info = node(&fleet, "n").unwrap().info.clone().unwrap();
        assert_eq!((info.uri.as_str(), info.labels["path"].as_str()), (uri.as_str(), "x"));
        assert_eq!(node(&fleet, "n").unwrap().verdict(), Verdict::Healthy);
        let names: Vec<_> = fleet.wards.iter().map(|w| w.spec.as_ref().unwrap().name.as_str()).collect();
        assert_eq!(names, ["h", "c"]);

        let seen = view_until(&mut views, |view| offers(view) == [("h".to_owned(), 1, true)]).await;
        assert_eq!(seen.last().unwrap().members[0].node.as_ref().unwrap().uri, uri);
        assert!(seen.is_sorted_by_key(|view| view.version));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_is_noticed_before_the_next_report_and_the_ward_is_restarted() {
    within(async {
        // The next report is far away, so only an immediate message can report the crash.
        let config = wardkeep_steward::Config {
            pulse_interval: Duration::from_secs(20),
            silence_floor: Duration::from_secs(60),
            silence_ceiling: Duration::from_secs(60),
            ..Default::default()
        };
        let sup = supervisor(quick().steward(config)).await;
        let poke = watch::Sender::new(0);
        let _node = LocalNode::start(attending(&sup, "n").ward(fragile("f", &poke))).await;
        sup.runs("n", "f", 1).await;
        let mut events = sup.events().await;
        poke.send_replace(1);
        sup.runs("n", "f", 2).await;
        events.says("running, incarnation 2").await;

        let story: Vec<_> = events.seen.iter().filter(|e| e.ward == "f").collect();
        let from = story.iter().position(|e| e.text.starts_with("incarnation 1 panicked")).unwrap();
        let steps: Vec<_> = story[from..].iter().map(|e| (e.kind(), e.text.as_str())).collect();
        assert_eq!(steps[0].0, EventKind::WardStopped);
        assert_eq!(steps[1].0, EventKind::WardVerdict);
        assert!(steps[1].1.starts_with("incarnation 1 crashed"), "{steps:?}");
        assert_eq!(steps[2].0, EventKind::WardRestart);
        assert!(steps[2].1.starts_with("restart 1 of 5 allowed"), "{steps:?}");
        assert_eq!(steps[3].0, EventKind::WardRestart);
        assert!(steps[3].1.starts_with("starting"), "{steps:?}");
        assert_eq!(steps[4].0, EventKind::WardStarted);
        assert_eq!(steps.len(), 5);
        assert!(steps.iter().take(4).all(|(_, text)| text.contains("poked for the 1. time")), "{steps:?}");

        let id = sup.ward("n", "f", |w| w.incarnation == 2).await.last_error_id;
        assert!(!id.is_empty());
        assert!(story[from..from + 4].iter().all(|e| e.error.as_ref().unwrap().id == id));
        let epoch = sup.fleet().await.supervisor.unwrap().epoch;
        assert!(story[from..].iter().all(|e| e.epoch == epoch));
        let sequences: Vec<_> = events.seen.iter().map(|e| e.sequence).collect();
        assert!(sequences.windows(2).all(|pair| pair[1] == pair[0] + 1), "{sequences:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_hangs_is_a_stall_and_the_ward_is_not_offered_until_it_was_restarted() {
    with(quick(), async |sup| {
        // Views can be merged. So the next incarnation waits until one without the offer has been seen.
        let withdrawal = CancellationToken::new();
        let is_seen = withdrawal.clone().drop_guard();
        let ward = Ward::service("h", move |context| {
            if context.incarnation() > 1 {
                block_in_place(|| Handle::current().block_on(withdrawal.cancelled()));
            }
            DirectoryServer::new(Hanging)
        });
        let ward = ward.stall_timeout(Duration::from_millis(300)).grace(Duration::from_secs(2));
        let node = LocalNode::start(attending(&sup, "n").ward(ward)).await;
        sup.runs("n", "h", 1).await;
        let mut views = sup.directory("").await;
        view_until(&mut views, |view| offers(view) == [("h".to_owned(), 1, true)]).await;
        let mut events = sup.events().await;
        let mut client = DirectoryClient::new(node.channel().await);
        let call =
            tokio::task::spawn(async move { client.watch(v1::WatchDirectoryRequest::default()).await });

        let verdict = events.until(|e| e.kind() == EventKind::WardVerdict).await;
        assert_eq!(verdict.verdict(), Verdict::Stalled);
        assert!(verdict.text.contains("work overdue"), "{}", verdict.text);
        let evidence = verdict.evidence.unwrap();
        assert!(evidence.oldest_work.is_some() && evidence.last_pulse.is_some(), "{evidence:?}");
        assert_eq!(verdict.group, "");
        view_until(&mut views, |view| offers(view).iter().all(|(_, _, ready)| !ready)).await;
        drop(is_seen);
        let seen = view_until(&mut views, |view| offers(view) == [("h".to_owned(), 2, true)]).await;
        let between = &seen[..seen.len() - 1];
        assert!(between.iter().flat_map(offers).all(|(_, _, ready)| !ready), "{between:?}");
        assert!(call.await.unwrap().is_err());
        assert_eq!(sup.runs("n", "h", 2).await.restarts, 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_is_unreachable_despite_its_connection_until_it_reports_again() {
    with(quick(), async |sup| {
        let (fake, welcome) = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();
        assert_eq!(welcome.pulse_interval.unwrap().nanos, 50_000_000);
        let mut views = sup.directory("").await;
        let mut events = sup.events().await;
        let reporter = fake.keep_reporting();
        view_until(&mut views, |view| offers(view) == [("w".to_owned(), 1, true)]).await;
        drop(reporter);

        let verdict = events.kind(EventKind::NodeVerdict).await;
        assert_eq!(verdict.verdict(), Verdict::Unreachable);
        assert!(verdict.text.starts_with("unreachable: nothing heard for"), "{}", verdict.text);
        let silent = sup.node("n", |n| n.verdict() == Verdict::Unreachable).await;
        assert!(silent.attending);
        let w = sup.ward("n", "w", |w| w.verdict() == Verdict::Unreachable).await;
        assert_eq!(w.state(), WardState::Unknown);
        view_until(&mut views, |view| offers(view) == [("w".to_owned(), 1, false)]).await;

        let _reporter = fake.keep_reporting();
        assert_eq!(events.kind(EventKind::NodeVerdict).await.verdict(), Verdict::Healthy);
        view_until(&mut views, |view| offers(view) == [("w".to_owned(), 1, true)]).await;
        sup.runs("n", "w", 1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_connection_is_distinguished_from_a_goodbye() {
    with(quick(), async |sup| {
        let mut events = sup.events().await;
        let first = hello("n", &["w"]);
        let (fake, _) = FakeNode::attend(&sup, first.clone()).await.unwrap();
        drop(fake);
        let left = events.kind(EventKind::NodeLeft).await;
        assert!(left.text.starts_with("lost its connection to the supervisor"), "{}", left.text);
        sup.node("n", |n| !n.attending).await;
        assert_eq!(events.kind(EventKind::NodeVerdict).await.verdict(), Verdict::Unreachable);

        // The same boot connects again: nothing is restarted.
        let (mut fake, _) = FakeNode::attend(&sup, first).await.unwrap();
        assert_eq!(events.says("connected again").await.kind(), EventKind::NodeAttended);
        fake.send(Up::Goodbye(v1::Goodbye { restarting: true, stops_within: None })).await;
        assert_eq!(events.kind(EventKind::NodeLeft).await.text, "left");
        assert!(fake.end().await.is_none());
        let gone = sup.node("n", |n| !n.attending).await;
        assert_eq!(gone.verdict(), Verdict::Healthy);

        // A new boot: its old wards are gone, and those that should run are started.
        let mut new_boot = hello("n", &["w"]);
        new_boot.wards[0].state = WardState::Stopped.into();
        new_boot.wards[0].incarnation = 0;
        let (mut fake, _) = FakeNode::attend(&sup, new_boot).await.unwrap();
        assert_eq!(events.kind(EventKind::NodeAttended).await.text, "connected");
        let Some(Kind::Start(start)) = fake.command().await.kind else { panic!("not a start") };
        assert_eq!((start.slot, start.after_incarnation), (0, 0));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_stays_with_the_connected_process_as_long_as_it_answers() {
    with(quick(), async |sup| {
        let (mut first, _) = FakeNode::attend(&sup, hello("n", &[])).await.unwrap();
        let mut other = hello("n", &[]);
        other.node.as_mut().unwrap().pid = 4_712;
        let claims = async {
            for _ in 0..3 {
                let refused = FakeNode::attend_unasked(&sup, other.clone()).await.err().expect("refused");
                let refused = error(&refused);
                assert_eq!(refused.reason(), "NAME_TAKEN");
                assert_eq!(refused.code(), tonic::Code::AlreadyExists);
                assert!(refused.what().contains("another node named n (PID 4711 on test)"), "{refused}");
            }
            let node = sup.node("n", |n| n.conflict.is_some()).await;
            assert_eq!((node.info.unwrap().pid, node.conflict.unwrap().pid), (4_711, 4_712));
        };
        // Not each claim causes a ping: there is none while another one is being answered.
        tokio::select! {
            () = claims => {}
            () = async { loop { first.answer_ping().await } } => {}
        }
        // The first process stops answering, so the second one gets the name.
        let (_second, _) = loop {
            match FakeNode::attend_unasked(&sup, other.clone()).await {
                Ok(second) => break second,
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
            }
        };
        assert!(first.end().await.is_none());
        assert_eq!(sup.node("n", |n| n.attending).await.info.unwrap().pid, 4_712);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_supervisor_has_a_higher_epoch_and_adopts_running_wards() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(quick().data_dir(dir.path())).await;
        let poke = watch::Sender::new(0);
        let node = attending(&sup, "n").ward(calm("c")).ward(fragile("f", &poke));
        let _node = LocalNode::start(node).await;
        poke.send_replace(1);
        sup.runs("n", "c", 1).await;
        sup.runs("n", "f", 2).await;
        let epoch = sup.fleet().await.supervisor.unwrap().epoch;

        let sup = sup.replaced(quick().data_dir(dir.path())).await;
        sup.runs("n", "c", 1).await;
        sup.runs("n", "f", 2).await;
        assert!(sup.fleet().await.supervisor.unwrap().epoch > epoch);
        // The node obeys the new supervisor.
        poke.send_replace(2);
        sup.runs("n", "f", 3).await;
        sup.runs("n", "c", 1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_are_replaced_within_the_restart_budget_of_the_fleet() {
    let restart_refill = Duration::from_secs(3_600);
    let budget = wardkeep_steward::Config { restart_burst: 1, restart_refill, ..Default::default() };
    with(quick().steward(budget), async |sup| {
        let (mut fake, welcome) = FakeNode::attend(&sup, hello("n", &["a", "b"])).await.unwrap();
        assert!(welcome.replaces_copies);
        for slot in [0, 1] {
            let copies = Some(v1::Copies { wanted: 4, ready: 4, to_replace: 3, ..Default::default() });
            let state = WardState::Running.into();
            fake.send(Up::WardChange(v1::WardChange {
                slot,
                incarnation: 1,
                state,
                copies,
                ..Default::default()
            }))
            .await;
        }
        assert_eq!(fake.command().await.kind, Some(Kind::ReplaceCopy(v1::ReplaceCopy { slot: 0, copy: 3 })));
        sup.ward("n", "b", |ward| ward.copies.is_some()).await;
        // The next command comes from this, so the second ward has got none.
        sup.operator.clone().stop_ward(v1::WardRequest { detach: true, ..of_ward("n", "b") }).await.unwrap();
        let command = fake.command().await;
        assert!(matches!(command.kind, Some(Kind::Stop(_) | Kind::Hold(_))), "{command:?}");
    })
    .await;
}
