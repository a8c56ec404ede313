//! What happens when a group gives up: first a restart of its node, then the quarantine.

use std::collections::BTreeMap;

use wardkeep_steward::*;

use crate::common::{World, because, id, ms};

const HOUR: u64 = 3_600_000;

/// The group "pair" with the wards a and b, and the ward c without a group, on node n, which can be
/// restarted.
fn world(pair: GroupSpec) -> World {
    let of_pair = |name| WardSpec { group: Some("pair".into()), ..WardSpec::new(name) };
    let world = World::new(Steward::new(Config::default()).with_groups([pair]));
    let mut world = world.with_node("n", vec![of_pair("a"), of_pair("b"), WardSpec::new("c")]);
    restartable(&mut world, "n");
    world.run(ms(1_000));
    world
}

fn pair() -> GroupSpec {
    GroupSpec { intensity: 2, ..GroupSpec::new("pair") }
}

fn restartable(world: &mut World, node: &str) {
    world.nodes.get_mut(node).expect("it").restartable = true;
    world.connect(node);
}

/// Crashes a ward just often enough for its group to give up.
fn crash_until_given_up(world: &mut World, id: &WardId) {
    world.ward(id).expect("it").fails = 2;
    world.crash(id);
    world.run(ms(5_000));
}

fn restarts_of(world: &World, node: &str) -> usize {
    let node = NodeName::from(node);
    world.log.iter().filter(|(_, a)| matches!(a, Action::RestartNode { node: of, .. } if *of == node)).count()
}

fn phases(world: &World) -> [Phase; 3] {
    ["a", "b", "c"].map(|ward| world.phase(&id(ward)))
}

#[test]
fn the_node_of_a_group_that_gives_up_is_restarted_with_its_wards() {
    let mut world = world(pair());
    crash_until_given_up(&mut world, &id("a"));
    world.run(ms(1_000));
    assert_eq!(restarts_of(&world, "n"), 1);
    assert_eq!(world.nodes["n"].boot, 2);
    assert!(!world.notes().any(|(_, note)| matches!(note.what, What::GroupGaveUp { .. })));
    let restart = What::NodeRestart { group: Some("pair".into()) };
    let note = world.notes().find(|(_, note)| note.what == restart).expect("a note").1;
    assert_eq!((note.ward.as_ref(), note.cause.error_id.as_deref()), (Some(&id("a")), Some("E1")));
    // Their restart count has been reset.
    world.crashes("a");
    assert_eq!(phases(&world), [Phase::Running; 3]);
}

#[test]
fn the_second_time_within_the_pause_is_a_quarantine_that_an_operator_can_lift() {
    let mut world = world(pair());
    world.ward(&id("a")).expect("it").broken = true;
    world.crash(&id("a"));
    world.run(ms(60_000));
    assert_eq!(restarts_of(&world, "n"), 1, "{}", world.log_text());
    assert_eq!(phases(&world), [Phase::Quarantined, Phase::Quarantined, Phase::Running]);
    world.ward(&id("a")).expect("it").broken = false;
    for ward in ["a", "b"] {
        world.step(Event::StartWard { ward: id(ward), cause: because("mended") });
    }
    world.run(ms(5_000));
    assert_eq!(phases(&world), [Phase::Running; 3]);
    // After an hour the node may be restarted again.
    world.run(ms(HOUR));
    crash_until_given_up(&mut world, &id("a"));
    assert_eq!(restarts_of(&world, "n"), 2);
}

#[test]
fn a_group_is_quarantined_at_once_if_a_restart_of_the_node_would_not_help() {
    let quarantines = |mut world: World| {
        crash_until_given_up(&mut world, &id("a"));
        assert_eq!(restarts_of(&world, "n"), 0);
        assert_eq!(phases(&world), [Phase::Quarantined, Phase::Quarantined, Phase::Running]);
    };
    quarantines(world(GroupSpec { escalate: Escalate::Quarantine, ..pair() }));
    // This boot has not reported that it can be restarted.
    let mut fixed = world(pair());
    fixed.nodes.get_mut("n").expect("it").restartable = false;
    fixed.reboot("n");
    fixed.run(ms(1_000));
    quarantines(fixed);
    // An external program has a process of its own.
    let mut programs = world(pair());
    programs.ward(&id("a")).expect("it").spec.in_process = false;
    programs.connect("n");
    quarantines(programs);
    // The group also has a ward on another node.
    let elsewhere = WardSpec { group: Some("pair".into()), ..WardSpec::new("elsewhere") };
    let mut spans = world(pair()).with_node("o", vec![elsewhere]);
    spans.run(ms(1_000));
    quarantines(spans);
}

#[test]
fn a_node_that_does_not_restart_leaves_its_group_quarantined() {
    let mut world = world(pair());
    world.nodes.get_mut("n").expect("it").idle = true;
    crash_until_given_up(&mut world, &id("a"));
    assert_eq!(phases(&world), [Phase::Stopped, Phase::Stopped, Phase::Running]);
    world.run(ESCALATION_PATIENCE);
    assert_eq!(world.noted(&What::NodeNotRestarted), 1);
    assert_eq!(phases(&world), [Phase::Quarantined, Phase::Quarantined, Phase::Running]);
    // A restart that comes too late does not lift the quarantine.
    world.reboot("n");
    world.run(ms(5_000));
    assert_eq!(phases(&world), [Phase::Quarantined, Phase::Quarantined, Phase::Running]);
}

#[test]
fn only_one_node_is_restarted_if_all_nodes_fail_alike() {
    let steward = Steward::new(Config::default());
    let mut world = World::new(steward);
    for node in ["n", "o", "p"] {
        // Each node runs the same release, in a group of its own.
        let spec = WardSpec { group: Some(format!("of-{node}").into()), ..WardSpec::new("a") };
        world = world.with_node(node, vec![spec]);
        restartable(&mut world, node);
    }
    world.run(ms(1_000));
    for node in ["n", "o", "p"] {
        world.ward(&WardId::new(node, "a")).expect("it").broken = true;
        world.crash(&WardId::new(node, "a"));
    }
    world.run(ms(120_000));
    let restarts: usize = ["n", "o", "p"].map(|node| restarts_of(&world, node)).iter().sum();
    assert_eq!(restarts, 1, "{}", world.log_text());
    for node in ["n", "o", "p"] {
        assert_eq!(world.phase(&WardId::new(node, "a")), Phase::Quarantined);
    }
}

#[test]
fn an_operator_can_start_a_ward_before_the_node_has_restarted() {
    let mut world = world(pair());
    world.nodes.get_mut("n").expect("it").idle = true;
    crash_until_given_up(&mut world, &id("a"));
    world.step(Event::StartWard { ward: id("a"), cause: because("mended") });
    world.run(ms(1_000));
    assert_eq!(phases(&world), [Phase::Running, Phase::Quarantined, Phase::Running]);
    world.run(ESCALATION_PATIENCE);
    assert_eq!(world.noted(&What::NodeNotRestarted), 0);
    assert_eq!(phases(&world), [Phase::Running, Phase::Quarantined, Phase::Running]);
}

#[test]
fn leaked_threads_over_the_limit_restart_the_node() {
    let mut world = world(pair());
    let leak = |world: &mut World, threads| {
        world.step(Event::ThreadsLeaked { node: "n".into(), threads });
        world.run(ms(1_000));
    };
    leak(&mut world, 16);
    assert_eq!(restarts_of(&world, "n"), 0);
    leak(&mut world, 17);
    assert_eq!((restarts_of(&world, "n"), world.nodes["n"].boot), (1, 2));
    assert_eq!(world.noted(&What::NodeRestart { group: None }), 1);
    // It is too soon to restart the node again. If the threads are still there after the pause, it is
    // restarted.
    leak(&mut world, 20);
    world.run(ms(HOUR / 2));
    assert_eq!(restarts_of(&world, "n"), 1);
    world.run(ms(HOUR / 2));
    assert_eq!(restarts_of(&world, "n"), 2);
}

#[test]
fn a_node_is_restarted_if_abandoned_wards_block_its_runtime() {
    let mut world = world(pair());
    let lag = |world: &mut World, lag| {
        world.nodes.get_mut("n").expect("it").lag = lag;
        world.run(ms(1_000));
    };
    // The runtime may recover, because no leaked thread is known.
    lag(&mut world, ms(5_000));
    assert_eq!(restarts_of(&world, "n"), 0);
    lag(&mut world, ms(0));
    world.step(Event::ThreadsLeaked { node: "n".into(), threads: 2 });
    world.run(ms(1_000));
    assert_eq!(restarts_of(&world, "n"), 0, "the runtime still has threads");
    lag(&mut world, ms(5_000));
    assert_eq!((restarts_of(&world, "n"), world.nodes["n"].boot), (1, 2));
}

#[test]
fn a_new_steward_knows_which_nodes_were_restarted_before() {
    let memory = Memory { escalated: BTreeMap::from([("n".into(), ms(500))]), ..Memory::default() };
    let steward = Steward::new(Config::default()).with_groups([pair()]).with_memory(memory);
    let spec = WardSpec { group: Some("pair".into()), ..WardSpec::new("a") };
    let mut world = World::new(steward).with_node("n", vec![spec]);
    restartable(&mut world, "n");
    world.run(ms(1_000));
    crash_until_given_up(&mut world, &id("a"));
    assert_eq!(restarts_of(&world, "n"), 0);
    assert_eq!(world.phase(&id("a")), Phase::Quarantined);
}

#[test]
fn a_ward_that_an_operator_starts_before_its_group_has_stopped_it_keeps_running() {
    let of_group = |name| WardSpec { group: Some("g".into()), ..WardSpec::new(name) };
    let group = GroupSpec { intensity: 0, escalate: Escalate::Quarantine, ..GroupSpec::new("g") };
    let steward = || Steward::new(Config::default()).with_groups([group.clone()]);
    let world = World::new(steward());
    let mut world = world.with_node("n", vec![of_group("a"), of_group("b"), of_group("c")]);
    world.run(ms(1_000));
    // The last ward in start order is being stopped and takes its time. a has not been stopped yet.
    world.ward(&id("c")).expect("it").stubborn = true;
    world.crash(&id("b"));
    world.run(ms(100));
    assert_eq!(phases(&world), [Phase::Running, Phase::Quarantined, Phase::Stopping]);
    world.step(Event::StartWard { ward: id("a"), cause: because("it is well") });
    world.ward(&id("c")).expect("it").stubborn = false;
    world.exit(&id("c"), ExitKind::Stopped);
    world.run(ms(1_000));
    let lives_on = |world: &World| {
        assert_eq!(
            phases(world),
            [Phase::Running, Phase::Quarantined, Phase::Quarantined],
            "{}",
            world.log_text()
        );
        assert_eq!(world.nodes["n"].wards[0].incarnation, 1);
    };
    lives_on(&world);
    world.steward = steward();
    world.connect("n");
    world.run(ms(1_000));
    lives_on(&world);
}
