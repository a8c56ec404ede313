//! Wards without a group share nothing: each has its own restart limit, its own backoff and its own
//! quarantine.

use wardkeep_steward::*;

use crate::common::{World, because, id, ms};

/// The wards a, b and c on a node that can be restarted.
fn world() -> World {
    let wards = ["a", "b", "c"].map(WardSpec::new).into();
    let mut world = World::new(Steward::new(Config::default())).with_node("n", wards);
    world.nodes.get_mut("n").expect("it").restartable = true;
    world.connect("n");
    world.run(ms(1_000));
    world.log.clear();
    world
}

fn breaks(world: &mut World, ward: &str) {
    world.ward(&id(ward)).expect("it").broken = true;
    world.crash(&id(ward));
    world.run(ms(60_000));
}

fn recent(steward: &Steward, ward: &str) -> u32 {
    steward.ward(&id(ward)).expect("it").recent
}

#[test]
fn a_ward_that_keeps_failing_is_quarantined_without_its_neighbours_and_its_node() {
    let mut world = world();
    breaks(&mut world, "a");
    assert_eq!(world.phase(&id("a")), Phase::Quarantined);
    assert_eq!(world.noted(&What::WardGaveUp { recent: 6 }), 1);
    assert_eq!(world.commands(), ["+a"; 5], "nothing else is stopped or started\n{}", world.log_text());
    for ward in ["b", "c"] {
        assert_eq!((world.phase(&id(ward)), recent(&world.steward, ward)), (Phase::Running, 0));
    }
    assert_eq!((world.nodes["n"].boot, world.steward.groups(world.now).count()), (1, 0));
}

#[test]
fn each_ward_has_its_own_limit_and_its_own_backoff() {
    let mut world = world();
    for _ in 0..4 {
        world.crash(&id("a"));
        world.run(ms(2_000));
    }
    world.log.clear();
    world.crashes("b");
    let first = What::WardRestart { recent: 1, intensity: INTENSITY, delay: ms(0) };
    assert_eq!(world.noted(&first), 1, "{}", world.log_text());
    assert_eq!((recent(&world.steward, "a"), recent(&world.steward, "b")), (4, 1));
    world.run(PERIOD);
    assert_eq!((recent(&world.steward, "a"), recent(&world.steward, "b")), (0, 0));
}

#[test]
fn a_start_by_an_operator_resets_the_restart_count() {
    let mut world = world();
    breaks(&mut world, "a");
    world.ward(&id("a")).expect("it").broken = false;
    world.step(Event::StartWard { ward: id("a"), cause: because("mended") });
    assert_eq!(recent(&world.steward, "a"), 0);
    world.run(ms(1_000));
    world.crash(&id("a"));
    world.run(ms(60_000));
    assert_eq!(world.phase(&id("a")), Phase::Running);
}

#[test]
fn the_restart_count_is_handed_over_to_the_next_steward() {
    let mut world = world();
    for _ in 0..3 {
        world.crash(&id("a"));
        world.run(ms(2_000));
    }
    let (groups, memory) = world.steward.legacy("n", world.now);
    assert_eq!((groups.len(), memory.wards.len()), (0, 1), "only the failed ward has something to hand over");
    world.steward = Steward::new(Config::default()).with_groups(groups).with_memory(memory);
    world.connect("n");
    assert_eq!(recent(&world.steward, "a"), 3);
    // And back again, with one more restart by the other steward.
    let told = |ward| Event::RestartTold {
        ward,
        group: None,
        counts_for: None,
        inner_groups: vec![],
        at: world.now,
    };
    let told = told(id("a"));
    world.step(told);
    assert_eq!((recent(&world.steward, "a"), recent(&world.steward, "b")), (4, 0));
    world.ward(&id("a")).expect("it").broken = true;
    world.crash(&id("a"));
    world.run(ms(20_000));
    assert_eq!(world.noted(&What::WardGaveUp { recent: 6 }), 1, "{}", world.log_text());
}
