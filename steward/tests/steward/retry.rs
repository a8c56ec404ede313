//! Giving up is not for ever: what is quarantined is tried again.

use std::time::Duration;

use wardkeep_steward::*;

use crate::common::{World, because, id, ms};

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn steward() -> Steward {
    Steward::new(Config::default()).with_retries()
}

fn alone(steward: Steward) -> World {
    let mut world = World::new(steward).with_node("n", vec![WardSpec::new("a")]);
    world.run(secs(1));
    world
}

fn set_broken(world: &mut World, id: &WardId, broken: bool) {
    world.ward(id).expect("it").broken = broken;
    if broken {
        world.crash(id);
    }
}

/// Breaks a ward until it is quarantined.
fn quarantine(world: &mut World, id: &WardId) {
    set_broken(world, id, true);
    world.run(secs(5));
    assert_eq!(world.phase(id), Phase::Quarantined, "{}", world.log_text());
    world.log.clear();
}

fn starts(world: &World) -> Vec<Time> {
    world.log.iter().filter(|(_, action)| matches!(action, Action::Start { .. })).map(|(at, _)| *at).collect()
}

#[test]
fn a_quarantined_ward_gets_one_start_after_10_s_and_then_at_doubling_pauses_of_up_to_5_minutes() {
    let mut world = alone(steward());
    set_broken(&mut world, &id("a"), true);
    world.run(secs(1_500));
    // Its first start, and five restarts.
    let starts = &starts(&world)[5..];
    let pauses: Vec<_> = starts.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect();
    for (pause, least) in pauses.iter().zip([10, 20, 40, 80, 160, 240, 240, 240]) {
        assert!((least..=least + least / 4).contains(pause), "{pauses:?}");
    }
    assert!(pauses.len() >= 8, "{pauses:?}");
    let retry = world.steward.retry(&id("a")).expect("tries");
    assert!(retry.tries as usize == pauses.len() && retry.due > Some(world.now));
}

#[test]
fn a_ward_that_has_recovered_has_all_its_restarts_again() {
    let mut world = alone(steward());
    quarantine(&mut world, &id("a"));
    set_broken(&mut world, &id("a"), false);
    world.run(secs(20));
    assert_eq!((world.phase(&id("a")), world.steward.retry(&id("a"))), (Phase::Running, None));
    world.crashes("a");
    world.run(secs(5));
    assert_eq!(world.phase(&id("a")), Phase::Running, "{}", world.log_text());
}

#[test]
fn a_ward_that_runs_for_seconds_before_it_fails_has_not_recovered() {
    let mut world = alone(steward());
    while world.steward.retry(&id("a")).is_none_or(|retry| retry.tries < 3) {
        world.run(ms(100));
        if world.phase(&id("a")) == Phase::Running {
            world.run(secs(4));
            world.crashes("a");
        }
    }
    assert_eq!(world.noted(&What::WardVerdict(Verdict::Healthy)), 0, "{}", world.log_text());
}

#[test]
fn when_one_ward_recovers_its_replicas_are_tried_at_once() {
    let mut world = alone(steward()).with_node("m", vec![WardSpec::new("a"), WardSpec::new("b")]);
    let all = [id("a"), WardId::new("m", "a"), WardId::new("m", "b")];
    world.run(secs(1));
    all.iter().for_each(|id| set_broken(&mut world, id, true));
    world.run(secs(200));
    all.iter().for_each(|id| set_broken(&mut world, id, false));
    world.step(Event::StartWard { ward: id("a"), cause: because("asked") });
    world.run(secs(3));
    assert_eq!(all.map(|id| world.phase(&id)), [Phase::Running, Phase::Running, Phase::Quarantined]);
}

#[test]
fn what_an_operator_has_stopped_or_the_rules_keep_down_is_never_tried() {
    let mut stopped = alone(steward());
    quarantine(&mut stopped, &id("a"));
    stopped.step(Event::StopWard { ward: id("a"), cause: because("asked") });
    let mut kept = alone(steward());
    let mut rules = WardRules::default();
    rules.stays_quarantined = true;
    kept.steward.set_rules(&id("a"), rules);
    quarantine(&mut kept, &id("a"));
    for mut world in [stopped, kept] {
        world.run(secs(1_000));
        assert_eq!((starts(&world), world.steward.retry(&id("a"))), (vec![], None));
    }
}

#[test]
fn a_quarantine_that_is_taken_over_is_tried_only_if_it_comes_with_tries() {
    for told in [false, true] {
        let mut world = alone(Steward::new(Config::default()));
        quarantine(&mut world, &id("a"));
        set_broken(&mut world, &id("a"), false);
        world.steward = steward();
        if told {
            world
                .steward
                .expect_retry(Member::Ward(id("a")), Retry { tries: 2, due: Some(world.now + secs(30)) });
        }
        world.connect("n");
        world.run(secs(29));
        assert_eq!(world.phase(&id("a")), Phase::Quarantined);
        world.run(secs(1_000));
        assert_eq!(world.phase(&id("a")) == Phase::Running, told, "{}", world.log_text());
    }
}

#[test]
fn a_ward_that_its_node_has_tried_meanwhile_is_left_running() {
    let mut world = alone(steward());
    quarantine(&mut world, &id("a"));
    world.disconnect("n", false);
    world.run(secs(60));
    let ward = world.ward(&id("a")).expect("it");
    (ward.broken, ward.live, ward.ready, ward.held, ward.incarnation) = (false, true, true, None, 9);
    world.connect("n");
    world.run(secs(60));
    assert_eq!((world.phase(&id("a")), world.commands()), (Phase::Running, vec![]));
}

#[test]
fn a_group_is_tried_as_a_whole_without_the_wards_that_only_an_operator_starts() {
    let member =
        |name: &str| WardSpec { group: Some("g".into()), manual_start: name == "d", ..WardSpec::new(name) };
    let mut world = World::new(steward()).with_node("n", ["a", "b", "c", "d"].map(member).into());
    world.run(secs(1));
    world.step(Event::StopWard { ward: id("c"), cause: because("asked") });
    quarantine(&mut world, &id("b"));
    world.run(secs(15));
    assert_eq!(world.commands(), ["+a", "+b", "-a"], "one start each\n{}", world.log_text());
    assert!(world.steward.group_retry("g").is_some_and(|retry| retry.tries == 1));
    set_broken(&mut world, &id("b"), false);
    world.run(secs(40));
    let phases = ["a", "b", "c", "d"].map(|ward| world.phase(&id(ward)));
    assert_eq!(phases, [Phase::Running, Phase::Running, Phase::Stopped, Phase::Stopped]);
    assert!(
        world.steward.group_retry("g").is_none() && !world.steward.group("g", world.now).expect("it").gave_up
    );
}

#[test]
fn a_replacement_needs_the_budget_of_the_fleet_and_not_that_of_the_ward() {
    let config = Config { restart_burst: 1, restart_refill: secs(10), ..Config::default() };
    let mut world = World::new(Steward::new(config)).with_node("n", ["a", "b"].map(WardSpec::new).into());
    world.run(secs(1));
    let mut stops = |ward| {
        let actions = world.steward.replace(world.now, &id(ward), because("it fails"));
        actions.iter().any(|action| matches!(action, Action::Stop { replaced: true, .. }))
    };
    assert_eq!([stops("a"), stops("b")], [true, false]);
    assert_eq!(world.steward.ward(&id("a")).map(|view| (view.restarts, view.recent)), Some((1, 0)));
}
