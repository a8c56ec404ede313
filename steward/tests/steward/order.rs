//! Every start keeps the order of `rest_for_one` groups, and of `after`.

use wardkeep_steward::*;

use crate::common::{FakeNode, FakeWard, World, because, id, ms};

fn after(wards: &[WardId]) -> WardRules {
    let mut rules = WardRules::default();
    rules.after = wards.to_vec();
    rules
}

/// Connects the node `n`. Its ward `db` stays in the phase `Starting` until the test makes it ready.
fn world(steward: Steward, wards: Vec<WardSpec>) -> World {
    let mut world = World::new(steward).with_node("n", Vec::new());
    let ward = |spec: WardSpec| FakeWard { never_ready: &*spec.name == "db", ..FakeWard::new(spec) };
    let FakeNode { wards: hosted, .. } = world.nodes.get_mut("n").expect("it");
    *hosted = wards.into_iter().map(ward).collect();
    world.connect("n");
    world.run(ms(1_000));
    world
}

fn with_rules(rules: Vec<(&str, WardRules)>) -> Steward {
    let mut steward = Steward::new(Config::default());
    rules.into_iter().for_each(|(ward, rules)| steward.set_rules(&id(ward), rules));
    steward
}

fn in_group(strategy: Strategy, steward: Steward, wards: &[&str]) -> World {
    let member = |name: &&str| WardSpec { group: Some("g".into()), ..WardSpec::new(*name) };
    world(
        steward.with_groups([GroupSpec { strategy, ..GroupSpec::new("g") }]),
        wards.iter().map(member).collect(),
    )
}

fn db_is_ready(world: &mut World) {
    let ward = world.ward(&id("db")).expect("it");
    ward.ready = true;
    let incarnation = ward.incarnation;
    world.step(Event::WardRunning { ward: id("db"), incarnation });
    world.run(ms(1_000));
}

fn waits_for(world: &World, ward: &str) -> Option<String> {
    world.steward.waits_for(&id(ward)).map(|(other, _)| other.to_string())
}

#[test]
fn a_rest_for_one_group_keeps_its_order_at_each_start_of_its_node_however_long_that_takes() {
    let mut world = in_group(Strategy::RestForOne, with_rules(vec![]), &["db", "api", "web"]);
    for _ in 0..2 {
        world.run(ms(300_000));
        assert_eq!((world.commands(), waits_for(&world, "api")), (vec!["+db".into()], Some("n/db".into())));
        db_is_ready(&mut world);
        assert_eq!(world.commands(), ["+db", "+api", "+web"]);
        assert_eq!(world.steward.ward(&id("api")).expect("it").restarts, 0);
        world.log.clear();
        world.reboot("n");
    }
}

#[test]
fn other_groups_start_all_at_once() {
    for strategy in [Strategy::OneForOne, Strategy::OneForAll] {
        assert_eq!(in_group(strategy, with_rules(vec![]), &["db", "api"]).commands(), ["+db", "+api"]);
    }
}

#[test]
fn after_gives_order_without_a_shared_fate() {
    let mut world =
        world(with_rules(vec![("api", after(&[id("db")]))]), ["api", "db"].map(WardSpec::new).into());
    assert_eq!(world.commands(), ["+db"]);
    db_is_ready(&mut world);
    world.crashes("db");
    assert_eq!(world.commands(), ["+db", "+api", "+db"]);
    // It uses up no restarts while the other is away.
    world.crashes("api");
    world.run(ms(100_000));
    assert_eq!((world.commands().len(), waits_for(&world, "api")), (3, Some("n/db".into())));
    db_is_ready(&mut world);
    assert_eq!(world.phase(&id("api")), Phase::Running);
}

#[test]
fn a_ward_that_is_meant_to_finish_is_awaited_until_it_has_with_success() {
    let mut once = WardRules::default();
    once.ready_when_done = true;
    let steward = with_rules(vec![("migrate", once), ("api", after(&[id("migrate")]))]);
    let migrate = WardSpec { restart: Restart::Transient, ..WardSpec::new("migrate") };
    let mut world = world(steward, vec![migrate, WardSpec::new("api")]);
    world.crashes("migrate");
    assert_eq!(world.commands(), ["+migrate", "+migrate"]);
    world.exit(&id("migrate"), ExitKind::Done);
    world.run(ms(1_000));
    world.connect("n");
    world.crashes("api");
    assert_eq!(world.commands()[2..], ["+api", "+api"], "{}", world.log_text());
}

#[test]
fn a_wait_for_a_ward_of_another_node_ends_and_a_restart_does_not_wait_for_a_node_that_is_away() {
    let steward = || with_rules(vec![("api", after(&[WardId::new("far", "store")]))]);
    let mut lonely = world(steward(), vec![WardSpec::new("api")]);
    lonely.run(START_PATIENCE - ms(2_000));
    assert_eq!(waits_for(&lonely, "api").as_deref(), Some("far/store"));
    lonely.run(ms(2_000));
    lonely.crashes("api");
    assert_eq!(lonely.commands(), ["+api", "+api"]);

    let mut joined =
        world(steward(), vec![WardSpec::new("api")]).with_node("far", vec![WardSpec::new("store")]);
    joined.run(ms(100));
    assert_eq!(joined.commands(), ["+store", "+api"]);
}

#[test]
fn a_ward_may_wait_without_a_limit_for_as_long_as_the_other_node_is_connected() {
    let mut rules = after(&[WardId::new("far", "store")]);
    rules.waits_without_limit = true;
    let alone = || world(with_rules(vec![("api", rules.clone())]), vec![WardSpec::new("api")]);
    let mut lonely = alone();
    lonely.run(START_PATIENCE);
    assert_eq!(lonely.commands(), ["+api"]);

    let mut joined =
        alone().with_node("far", vec![WardSpec { manual_start: true, ..WardSpec::new("store") }]);
    joined.run(START_PATIENCE * 3);
    assert_eq!(waits_for(&joined, "api").as_deref(), Some("far/store"));
    joined.step(Event::StartWard { ward: WardId::new("far", "store"), cause: because("asked") });
    joined.run(ms(100));
    assert_eq!(joined.commands(), ["+store", "+api"]);
}

#[test]
fn wards_never_wait_for_each_other_whatever_their_settings() {
    let mut world =
        in_group(Strategy::RestForOne, with_rules(vec![("a", after(&[id("c")]))]), &["a", "b", "c"]);
    assert_eq!(world.commands(), ["+c", "+a", "+b"]);
    world.crashes("a");
    world.step(Event::StopWard { ward: id("b"), cause: because("asked") });
    world.crashes("a");
    assert_eq!(["a", "c"].map(|ward| world.phase(&id(ward))), [Phase::Running; 2], "{}", world.log_text());
}
