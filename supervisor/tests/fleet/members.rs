//! Wards that are added to and removed from a connected node: the supervisor heals those that exist, and
//! forgets the others.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::sync::watch;
use wardkeep_node::{GroupSpec, Node, NodeConfig, Program, Ward};
use wardkeep_proto::v1::{self, EventKind, WardState, node_message::Kind as Up};
use wardkeep_server::config_diff::Entry;

use crate::fleet_support::*;

fn pool() -> GroupSpec {
    GroupSpec { intensity: 200, ..GroupSpec::new("pool") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_workers_join_crash_and_leave_and_a_new_session_knows_the_remaining_ones() {
    with(quick(), async |sup| {
        let node = LocalNode::start(attending(&sup, "n").group(pool())).await;
        sup.node("n", |n| n.attending).await;
        let poke = watch::Sender::new(0_u64);
        for number in 0..100 {
            let name = format!("w{number}");
            let ward = if number % 10 == 0 { fragile(&name, &poke) } else { calm(&name) };
            node.handle.add(ward.group("pool")).await.unwrap();
        }
        let running = |fleet: &v1::Fleet, n: usize, incarnation: u64| {
            let so = |w: &&v1::Ward| w.state() == WardState::Running && w.incarnation == incarnation;
            fleet.wards.iter().filter(so).count() == n
        };
        sup.until(|fleet| running(fleet, 100, 1).then_some(())).await;
        poke.send_replace(1);
        sup.until(|fleet| running(fleet, 10, 2).then_some(())).await;
        for number in (5..100).step_by(10) {
            node.handle.remove(&format!("w{number}")).await.unwrap();
        }
        let fleet = sup.until(|fleet| (fleet.wards.len() == 90).then(|| fleet.clone())).await;
        assert!(running(&fleet, 80, 1) && running(&fleet, 10, 2));
        let group = fleet.groups.iter().find(|g| g.spec.as_ref().unwrap().name == "pool").unwrap();
        assert_eq!((group.members.len(), group.recent_restarts), (90, 10));
        assert_eq!(sup.events().await.says("left its node").await.ward, "w5");

        // The node connects to a new supervisor. Its slots have gaps where wards were removed, and every ward
        // must still be recognized.
        let address = sup.uri.trim_start_matches("http://").to_owned();
        sup.running.stop().await;
        node.handle.remove("w6").await.unwrap();
        let sup = supervisor_at(quick(), &address).await;
        sup.until(|fleet| (running(fleet, 79, 1) && running(fleet, 10, 2)).then_some(())).await;
        sup.operator.clone().restart_ward(of_ward("n", "w97")).await.unwrap();
        poke.send_replace(2);
        sup.until(|fleet| running(fleet, 10, 3).then_some(())).await;
        node.handle.add(calm("w5").group("pool")).await.unwrap();
        sup.runs("n", "w5", 1).await;
        sup.runs("n", "w97", 2).await;
        sup.runs("n", "w96", 1).await;
        sup.operator.clone().stop_ward(of_ward("n", "w96")).await.unwrap();
        node.handle.remove("w96").await.unwrap();
        node.handle.add(calm("w96")).await.unwrap();
        // The hold was removed together with the old ward.
        sup.runs("n", "w96", 1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_offered_a_service_for_as_long_as_it_is_hosted() {
    with(quick(), async |sup| {
        let node = LocalNode::start(attending(&sup, "n")).await;
        sup.node("n", |n| n.attending).await;
        let mut views = sup.directory(HANGING).await;
        node.handle.add(hanging("h")).await.unwrap();
        view_until(&mut views, |view| offers(view) == [("h".to_owned(), 1, true)]).await;
        node.handle.remove("h").await.unwrap();
        view_until(&mut views, |view| view.members.is_empty()).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_too_many_wards_gets_an_error_and_a_peer_with_wrong_slots_is_disconnected() {
    with(quick(), async |sup| {
        let idle = |n: usize| Ward::process(format!("w{n}"), Program::new("true")).manual_start();
        let builder = (0..1_023).fold(attending(&sup, "n"), |node, n| node.ward(idle(n)));
        let node = LocalNode::start(builder).await;
        sup.node("n", |n| n.attending).await;
        node.handle.add(idle(1_023)).await.unwrap();
        let full = node.handle.add(idle(1_024)).await.unwrap_err();
        assert_eq!(full.reason(), "TOO_MANY_WARDS");
        assert_eq!(full.what(), "node n has too many wards: its supervisor accepts at most 1024 per node");
        node.handle.remove("w7").await.unwrap();
        node.handle.add(idle(1_024)).await.unwrap();
        sup.until(|fleet| fleet.wards.iter().any(|w| w.spec.as_ref().unwrap().name == "w1024").then_some(()))
            .await;
        let many = (0..1_025).fold(Node::builder("m").supervisor(&sup.uri), |node, n| node.ward(idle(n)));
        assert_eq!(many.bind("127.0.0.1:0").await.err().unwrap().reason(), "TOO_MANY_WARDS");

        let join = |slot: u32, name: &str| {
            let ward = hello("x", &[name]).wards.into_iter().next();
            Up::WardJoined(v1::WardJoined { slot, ward })
        };
        for (messages, says) in [
            (vec![join(1, "b")], "ward b joins in slot 1, which is not free"),
            (
                vec![Up::WardLeft(v1::WardLeft { slot: 1 }), join(1, "c")],
                "ward c joins in slot 1, which is not free",
            ),
            (vec![join(7, "a")], "ward a joins in slot 7, which is not free"),
            (vec![Up::WardLeft(v1::WardLeft { slot: 9 })], "a ward left slot 9, which no ward has"),
            (vec![join(2, "")], "a ward has an empty name"),
        ] {
            let (mut fake, _) = FakeNode::attend(&sup, hello("x", &["a", "b2"])).await.unwrap();
            for message in messages {
                fake.send(message).await;
            }
            let refused = error(&fake.end().await.expect("an error"));
            assert!(
                refused.reason() == "PROTOCOL" && refused.what().ends_with(says),
                "{says}: {}",
                refused.what()
            );
        }
        let (fake, _) = FakeNode::attend(&sup, hello("x", &["a"])).await.unwrap();
        let _reporter = fake.keep_reporting();
        fake.send(join(u32::MAX, "far")).await;
        sup.ward("x", "far", |_| true).await;
    })
    .await;
}

fn entry(name: &str, program: &str) -> Entry {
    Entry::new("ward", name).key("command", v1::ConfigEffect::Restarts, program)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_of_wards_stops_at_the_first_that_fails() {
    with(quick(), async |sup| {
        let described = |program: &'static str| {
            let ward = |name: &'static str| {
                Ward::process(name, Program::new(program).arg("1000"))
                    .group("g")
                    .grace(Duration::from_millis(200))
            };
            NodeConfig {
                entries: vec![entry("a", program), entry("b", program)],
                groups: Vec::new(),
                wards: vec![ward("a").into(), ward("b").into()],
            }
        };
        let file = Arc::new(Mutex::new(described("sleep")));
        let read = file.clone();
        let node = attending(&sup, "n")
            .configured("a file", described("sleep"), move || Ok(read.lock().unwrap().clone()));
        let group = GroupSpec { intensity: 0, ..GroupSpec::new("g") };
        let _node = LocalNode::start(node.group(group)).await;
        sup.runs("n", "b", 1).await;
        let request = |dry_run| v1::ConfigRequest {
            node: "n".into(),
            dry_run,
            actor: "ana@ops".into(),
            ..Default::default()
        };
        let mut operator = sup.operator.clone();
        assert!(operator.apply_config(request(false)).await.unwrap().into_inner().changes.is_empty());

        *file.lock().unwrap() = described("/does/not/exist");
        let mut events = sup.events().await;
        let would = operator.apply_config(request(true)).await.unwrap().into_inner();
        assert_eq!(would.restarts, ["a", "b"]);
        let failed = error(&operator.apply_config(request(false)).await.unwrap_err());
        assert!(
            failed.what().starts_with("start of n/a with its new configuration: it is quarantined"),
            "{failed}"
        );
        let event = events.says("is quarantined with its new configuration").await;
        assert_eq!((event.kind(), event.actor.as_str()), (EventKind::Operator, "ana@ops"));
        assert!(event.text.ends_with("not restarted: b"), "{}", event.text);

        let _code = LocalNode::start(attending(&sup, "code").ward(calm("c"))).await;
        sup.runs("code", "c", 1).await;
        let of_code = v1::ConfigRequest { node: "code".into(), ..Default::default() };
        assert!(operator.apply_config(of_code).await.unwrap().into_inner().hosted_from_code);
        let own = operator.apply_config(v1::ConfigRequest::default()).await.unwrap().into_inner();
        assert!(own.hosted_from_code);
    })
    .await;
}

/// A report that the ward in this slot has one unit of work in progress.
fn works(slot: u32) -> Up {
    Up::Report(v1::Report {
        worked: vec![slot],
        work_begun: vec![1],
        work_ended: vec![0],
        oldest_work_ms: vec![1],
        ..Default::default()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_match_wards_by_slot_even_if_slots_have_gaps() {
    with(quick(), async |sup| {
        let holes = v1::Hello { slots: vec![2, 5], ..hello("n", &["a", "b"]) };
        let (mut fake, _) = FakeNode::attend(&sup, holes).await.unwrap();
        let busy = async |name: &'static str| {
            let fleet = sup.until(|fleet| {
                ward(fleet, "n", name).filter(|w| w.work_in_progress > 0).map(|_| fleet.clone())
            });
            let at_work = fleet.await.wards.into_iter().filter(|w| w.work_in_progress > 0);
            at_work.map(|w| w.spec.unwrap().name).collect::<Vec<_>>()
        };
        fake.send(works(5)).await;
        assert_eq!(busy("b").await, ["b"]);
        let joins = hello("n", &["c"]).wards.into_iter().next();
        fake.send(Up::WardJoined(v1::WardJoined { slot: 9, ward: joins })).await;
        fake.send(works(9)).await;
        assert_eq!(busy("c").await, ["c"]);
        fake.send(Up::WardLeft(v1::WardLeft { slot: 2 })).await;
        fake.send(works(5)).await;
        assert_eq!(busy("b").await, ["b"]);
        // A late report about a ward that has left is not an error.
        fake.send(works(2)).await;
        fake.send(works(9)).await;
        assert_eq!(busy("c").await, ["c"]);
        fake.send(works(10)).await;
        let refused = error(&fake.end().await.expect("an error"));
        assert!(refused.what().ends_with("a report about slot 10, which no ward has"), "{}", refused.what());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_that_was_replaced_while_its_node_was_disconnected_starts_a_new_count() {
    with(quick(), async |sup| {
        let first = hello("n", &["a", "b"]);
        let mut before = first.clone();
        before.wards[1].incarnation = 7;
        let (fake, _) = FakeNode::attend(&sup, before).await.unwrap();
        sup.runs("n", "b", 7).await;
        drop(fake);
        let again = v1::Hello { slots: vec![0, 2], ..first };
        let (fake, _) = FakeNode::attend(&sup, again).await.unwrap();
        let _reporter = fake.keep_reporting();
        sup.runs("n", "b", 1).await;
    })
    .await;
}

#[tokio::test]
async fn the_memory_and_the_calls_of_a_ward_are_both_kept_although_they_come_apart() {
    with(quick(), async |sup| {
        let (node, _) = FakeNode::attend(&sup, hello("n", &["w"])).await.unwrap();
        let _reporter = node.keep_reporting();
        let measured = v1::WardUsage { incarnation: 1, ..Default::default() };
        let memory = |resident_bytes| {
            let usage = Some(v1::ProcessUsage { resident_bytes, ..Default::default() });
            Up::Usages(v1::Usages { wards: vec![v1::WardUsage { usage, ..measured.clone() }] })
        };
        node.send(memory(1)).await;
        let calls = Some(v1::CallLoad::default());
        node.send(Up::Usages(v1::Usages { wards: vec![v1::WardUsage { calls, ..measured.clone() }] })).await;
        assert!(sup.ward("n", "w", |ward| ward.calls.is_some()).await.usage.is_some());
        node.send(memory(2)).await;
        let newer = |ward: &v1::Ward| ward.usage.as_ref().is_some_and(|usage| usage.resident_bytes == 2);
        assert!(sup.ward("n", "w", newer).await.calls.is_some());
    })
    .await;
}
