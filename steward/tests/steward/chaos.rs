//! Property tests: random events in random order. Some properties always hold.

use std::{collections::BTreeMap, sync::Arc};

use proptest::{prelude::*, strategy::Strategy};
use wardkeep_steward::*;

use crate::common::{FakeWard, World, because, ms};

const NODES: [&str; 3] = ["m", "n", "o"];
/// a and b are in the group g, c is in none, d and e are in i, whose parent is g, and f is in j, whose parent
/// is i.
const WARDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Clone, Debug)]
enum Mishap {
    Crash(WardId),
    Done(WardId),
    Hang(WardId),
    Break(WardId, bool),
    Stop(WardId),
    Start(WardId),
    Restart(WardId),
    /// The node removes the ward, or adds it again.
    Leave(WardId),
    Join(WardId),
    Disconnect(&'static str, bool),
    Connect(&'static str),
    Freeze(&'static str, bool),
    Reboot(&'static str),
    /// A late message about an incarnation that many (`back`) before the current one.
    Stale(WardId, u64, u8),
    Duplicate,
    Lag(&'static str, u16),
    /// The steward itself does not run.
    Away(u16),
    /// Events take this long to arrive.
    Delay(u16),
    Leak(&'static str, u8),
    Pass(u16),
}

fn ward() -> impl Strategy<Value = WardId> {
    (prop::sample::select(&NODES[..]), prop::sample::select(&WARDS[..])).prop_map(|(n, w)| WardId::new(n, w))
}

fn node() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&NODES[..])
}

/// Mishaps that nobody asks for. Healthy wards stay healthy.
fn weather() -> impl Strategy<Value = Mishap> {
    prop_oneof![
        3 => ward().prop_map(Mishap::Crash),
        1 => (ward(), any::<bool>()).prop_map(|(ward, on)| Mishap::Break(ward, on)),
        1 => (node(), any::<bool>()).prop_map(|(node, bye)| Mishap::Disconnect(node, bye)),
        2 => node().prop_map(Mishap::Connect),
        1 => (node(), any::<bool>()).prop_map(|(node, on)| Mishap::Freeze(node, on)),
        3 => (ward(), 0..4_u64, any::<u8>()).prop_map(|(ward, back, what)| Mishap::Stale(ward, back, what)),
        2 => Just(Mishap::Duplicate),
        1 => (node(), 0..5_000_u16).prop_map(|(node, lag)| Mishap::Lag(node, lag)),
        1 => (0..5_000_u16).prop_map(Mishap::Away),
        1 => (0..400_u16).prop_map(Mishap::Delay),
        1 => (node(), 0..4_u8).prop_map(|(node, threads)| Mishap::Leak(node, threads)),
        6 => (0..3_000_u16).prop_map(Mishap::Pass),
    ]
}

fn anything() -> impl Strategy<Value = Mishap> {
    prop_oneof![
        10 => weather(),
        1 => ward().prop_map(Mishap::Done),
        1 => ward().prop_map(Mishap::Hang),
        1 => ward().prop_map(Mishap::Stop),
        1 => ward().prop_map(Mishap::Start),
        1 => ward().prop_map(Mishap::Restart),
        1 => ward().prop_map(Mishap::Leave),
        2 => ward().prop_map(Mishap::Join),
        1 => node().prop_map(Mishap::Reboot),
    ]
}

fn strategy() -> impl Strategy<Value = wardkeep_steward::Strategy> {
    use wardkeep_steward::Strategy::{OneForAll, OneForOne, RestForOne};
    prop::sample::select(&[OneForOne, OneForAll, RestForOne][..])
}

/// The settings of the three groups.
#[derive(Clone, Debug)]
struct Shape {
    strategies: [wardkeep_steward::Strategy; 3],
    restarts: [Restart; 3],
    shutdowns: [AutoShutdown; 3],
    /// For the groups i and j, and for the wards that can be significant.
    significant: [bool; 4],
    /// Which nodes can restart themselves, and which only say so.
    restartable: [bool; 3],
    idle: [bool; 3],
}

fn restart() -> impl Strategy<Value = Restart> {
    prop::sample::select(
        &[Restart::Permanent, Restart::Permanent, Restart::Transient, Restart::Temporary][..],
    )
}

fn shape() -> impl Strategy<Value = Shape> {
    use AutoShutdown::{AllSignificant, AnySignificant, Never};
    let shutdown = || prop::sample::select(&[Never, Never, AnySignificant, AllSignificant][..]);
    let three = |_: usize| (strategy(), restart(), shutdown());
    let nodes = || any::<[bool; 3]>();
    let groups = [three(0), three(1), three(2)];
    (groups, any::<[bool; 4]>(), nodes(), nodes()).prop_map(|(groups, significant, restartable, idle)| {
        Shape {
            strategies: groups.map(|(strategy, ..)| strategy),
            restarts: groups.map(|(_, restart, _)| restart),
            shutdowns: groups.map(|(.., shutdown)| shutdown),
            significant,
            restartable,
            idle,
        }
    })
}

impl Shape {
    /// All groups are one-for-one, and none shuts down automatically.
    fn plain() -> Self {
        Self {
            strategies: Default::default(),
            restarts: Default::default(),
            shutdowns: Default::default(),
            significant: [false; 4],
            restartable: [true, true, false],
            idle: [false; 3],
        }
    }

    fn groups(&self) -> [GroupSpec; 3] {
        let [_, i, j, _] = self.significant;
        [("g", None, false), ("i", Some("g"), i), ("j", Some("i"), j)]
            .map(|(name, parent, significant)| (GroupSpec::new(name), parent, significant))
            .into_iter()
            .enumerate()
            .map(|(n, (spec, parent, significant))| GroupSpec {
                strategy: self.strategies[n],
                intensity: 3,
                period: ms(10_000),
                parent: parent.map(Into::into),
                restart: self.restarts[n],
                significant,
                auto_shutdown: self.shutdowns[n],
                ..spec
            })
            .collect::<Vec<_>>()
            .try_into()
            .expect("three")
    }

    fn spec(&self, id: &WardId) -> WardSpec {
        let (group, restart) = match &*id.ward {
            "a" => (Some("g"), Restart::Permanent),
            "b" if &*id.node == "o" => (Some("g"), Restart::Temporary),
            "b" => (Some("g"), Restart::Transient),
            "c" => (None, Restart::Permanent),
            "d" => (Some("i"), Restart::Permanent),
            "e" => (Some("i"), Restart::Transient),
            _ => (Some("j"), if &*id.node == "m" { Restart::Transient } else { Restart::Permanent }),
        };
        WardSpec {
            restart,
            group: group.map(Into::into),
            stall_timeout: Some(ms(1_000)),
            start_timeout: Some(ms(2_000)),
            significant: match &*id.ward {
                "b" => self.significant[0],
                _ => self.significant[3],
            },
            ..WardSpec::new(id.ward.clone())
        }
    }

    fn world(&self, seed: u64) -> World {
        self.world_with(seed, |steward| steward)
    }

    fn world_with(&self, seed: u64, set_up: impl FnOnce(Steward) -> Steward) -> World {
        let config = Config {
            seed,
            restart_burst: 4,
            escalation_pause: ms(30_000),
            escalation_gap: ms(5_000),
            leaked_threads: 2,
            ..Config::default()
        };
        let mut world = World::new(set_up(Steward::new(config).with_groups(self.groups())));
        for (n, name) in NODES.into_iter().enumerate() {
            let wards = WARDS.map(|ward| self.spec(&WardId::new(name, ward)));
            world = world.with_node(name, wards.into());
            let node = world.nodes.get_mut(name).expect("it");
            (node.restartable, node.idle) = (self.restartable[n], self.idle[n]);
            world.connect(name);
        }
        world
    }
}

fn befall(world: &mut World, shape: &Shape, mishap: Mishap) {
    match mishap {
        Mishap::Crash(ward) => world.crash(&ward),
        Mishap::Done(ward) => world.exit(&ward, ExitKind::Done),
        Mishap::Hang(ward) => world.hang(&ward),
        Mishap::Break(ward, on) => {
            if let Some(ward) = world.ward(&ward) {
                ward.broken = on;
            }
        }
        Mishap::Leave(ward) => leave(world, &ward),
        Mishap::Join(ward) => join(world, shape, &ward),
        Mishap::Stop(ward) => world.step(Event::StopWard { ward, cause: because("asked") }),
        Mishap::Start(ward) => world.step(Event::StartWard { ward, cause: because("asked") }),
        Mishap::Restart(ward) => world.step(Event::RestartWard { ward, cause: because("asked") }),
        Mishap::Disconnect(node, goodbye) => world.disconnect(node, goodbye),
        Mishap::Connect(node) => world.connect(node),
        Mishap::Freeze(node, on) => freeze(world, node, on),
        Mishap::Reboot(node) => world.reboot(node),
        Mishap::Stale(ward, back, what) => stale(world, ward, back, what),
        Mishap::Duplicate => {
            let copy = world.inbox.first_key_value().map(|(_, (node, event))| (node.clone(), event.clone()));
            if let Some((node, event)) = copy {
                world.send(&node, event);
            }
        }
        Mishap::Lag(node, lag) => world.nodes.get_mut(node).expect("it").lag = ms(lag.into()),
        Mishap::Away(millis) => world.now += ms(millis.into()),
        Mishap::Delay(millis) => world.delay = ms(millis.into()),
        Mishap::Leak(node, threads) => {
            world.step(Event::ThreadsLeaked { node: node.into(), threads: threads.into() });
        }
        Mishap::Pass(millis) => world.run(ms(millis.into())),
    }
}

/// Removes a ward. A disconnected node reports that when it connects again.
fn leave(world: &mut World, id: &WardId) {
    let node = &world.nodes[&id.node];
    if node.frozen || world.ward(id).is_none() {
        return;
    }
    if world.nodes[&id.node].connected {
        world.leave(id);
    } else {
        world.nodes.get_mut(&id.node).expect("it").wards.retain(|ward| ward.spec.name != id.ward);
    }
}

/// Adds a ward again. Its incarnations continue to count up while the node has the same boot.
fn join(world: &mut World, shape: &Shape, id: &WardId) {
    if world.nodes[&id.node].frozen || world.ward(id).is_some() {
        return;
    }
    let incarnation =
        world.steward.wards(world.now).find(|view| view.id == id).map_or(0, |view| view.incarnation);
    let ward = FakeWard { incarnation: incarnation + 5, ..FakeWard::new(shape.spec(id)) };
    if world.nodes[&id.node].connected {
        world.join(&id.node, ward);
    } else {
        world.nodes.get_mut(&id.node).expect("it").wards.push(ward);
    }
}

/// Freezes a node, or lets it run again. What it had sent is lost, because it comes back with a new session.
fn freeze(world: &mut World, node: &'static str, on: bool) {
    let was = std::mem::replace(&mut world.nodes.get_mut(node).expect("it").frozen, on);
    if was && !on {
        world.connect(node);
    }
}

fn stale(world: &mut World, ward: WardId, back: u64, what: u8) {
    let Some((incarnation, live)) = world.ward(&ward).map(|ward| (ward.incarnation, ward.live)) else {
        return;
    };
    let Some(incarnation) = incarnation.checked_sub(back + u64::from(live)).filter(|n| *n > 0) else {
        return;
    };
    // Only messages that are possible: the exit of that incarnation may not have arrived yet.
    let told = world.steward.wards(world.now).any(|view| *view.id == ward && view.incarnation > incarnation);
    if !told {
        return;
    }
    world.step(match what % 3 {
        0 => Event::WardExited { ward, incarnation, kind: ExitKind::Panicked, cause: because("late") },
        1 => Event::WardRunning { ward, incarnation },
        _ => Event::WardStarting { ward, incarnation },
    });
}

/// Checks that no group, and no ward without a group, restarts more often than allowed.
fn intensity_holds(world: &World, shape: &Shape) {
    let groups: BTreeMap<_, _> = world
        .steward
        .groups(world.now)
        .map(|g| (g.spec.name.clone(), (g.spec.clone(), g.parent.cloned())))
        .chain(world.steward.wards(world.now).map(|ward| alone(ward.id)))
        .collect();
    let group_of = |id: &WardId| shape.spec(id).group.unwrap_or_else(|| alone(id).0);
    let mut restarts: BTreeMap<Arc<str>, Vec<Time>> = BTreeMap::new();
    let mut latest = BTreeMap::new();
    for (at, note) in world.notes() {
        if let (What::NodeAttended { again: false }, Some(node)) = (&note.what, &note.node) {
            // In a new process, wards without a group start counting from zero.
            restarts.retain(|group, _| !group.starts_with(&format!("{node}/")));
        }
        let Some(ward) = &note.ward else { continue };
        let group = match &note.what {
            What::NodeRestart { group: Some(group) } => {
                within(&groups, group).iter().for_each(|group| drop(restarts.remove(group)));
                continue;
            }
            What::WardRestart { .. } => {
                if latest.insert(ward, note.incarnation).is_some_and(|before| before >= note.incarnation) {
                    // The same goes for one that was removed and added again.
                    restarts.remove(&alone(ward).0);
                }
                group_of(ward)
            }
            What::GroupRestart { group, .. } => {
                within(&groups, group).iter().for_each(|group| drop(restarts.remove(group)));
                groups[group].1.clone().expect("a group around it")
            }
            What::Asked(Asked::Start | Asked::Restart) => {
                // This may lift a quarantine, which resets the counts of all groups that contain the ward.
                let mut group = Some(group_of(ward));
                while let Some(name) = group {
                    group = groups.get(&name).and_then(|(_, parent)| parent.clone());
                    restarts.remove(&name);
                }
                continue;
            }
            _ => continue,
        };
        // The group has been removed if it is empty.
        let Some((spec, _)) = groups.get(&group) else { continue };
        let seen = restarts.entry(group.clone()).or_default();
        seen.push(at);
        seen.retain(|then| at - *then <= spec.period);
        assert!(seen.len() <= spec.intensity as usize, "{group} restarts too often: {seen:?}");
        if spec.strategy != wardkeep_steward::Strategy::OneForOne {
            // Groups that are restarted with others start counting from zero.
            for inner in within(&groups, &group).into_iter().filter(|inner| *inner != group) {
                restarts.remove(&inner);
            }
        }
    }
}

/// Treats a ward without a group as a group of its own.
fn alone(id: &WardId) -> (Arc<str>, (GroupSpec, Option<Arc<str>>)) {
    let spec = GroupSpec::new(id.to_string());
    (spec.name.clone(), (spec, None))
}

/// A group and all groups nested in it.
fn within(groups: &BTreeMap<Arc<str>, (GroupSpec, Option<Arc<str>>)>, name: &Arc<str>) -> Vec<Arc<str>> {
    let mut all = vec![name.clone()];
    for inner in groups.iter().filter(|(_, (_, parent))| parent.as_ref() == Some(name)) {
        all.extend(within(groups, inner.0));
    }
    all
}

/// Removes all causes of failure. After that, no start, stop or restart may remain unfinished.
fn calm(world: &mut World, shape: &Shape) {
    world.delay = ms(5);
    for name in NODES {
        let node = world.nodes.get_mut(name).expect("it");
        node.lag = ms(0);
        node.wards.iter_mut().for_each(|ward| (ward.broken, ward.hangs) = (false, None));
        world.connect(name);
        for ward in WARDS {
            join(world, shape, &WardId::new(name, ward));
        }
    }
    world.run(ms(120_000));
    let half_done =
        |view: &WardView<'_>| matches!(view.phase, Phase::Starting | Phase::Stopping | Phase::Backoff);
    let left: Vec<_> =
        world.steward.wards(world.now).filter(half_done).map(|view| view.id.to_string()).collect();
    assert!(left.is_empty(), "unfinished: {left:?}\n{}", world.log_text());
    for (name, node) in &world.nodes {
        for ward in &node.wards {
            let id = WardId::new(name.clone(), ward.spec.name.clone());
            assert_eq!(ward.live, world.phase(&id) == Phase::Running, "{id}");
        }
    }
}

fn heal(world: &mut World) {
    for name in NODES {
        for ward in WARDS {
            world.step(Event::StartWard { ward: WardId::new(name, ward), cause: because("healed") });
        }
    }
    world.run(ms(60_000));
}

fn recovers_with_retries(shape: Shape, seed: u64, mishaps: Vec<Mishap>) {
    // Nested groups that are not permanent stay down on purpose.
    let shape = Shape { restarts: [Restart::Permanent; 3], ..shape };
    let mut world = shape.world_with(seed, Steward::with_retries);
    for mishap in mishaps {
        befall(&mut world, &shape, mishap);
    }
    calm(&mut world, &shape);
    for view in world.steward.wards(world.now) {
        assert_ne!(view.phase, Phase::Quarantined, "{}\n{}", view.id, world.log_text());
    }
}

#[test]
fn a_try_does_not_strand_the_wards_of_a_restart_that_is_in_progress() {
    use Mishap::{Away, Break, Connect, Pass, Start};
    use wardkeep_steward::Strategy::{OneForAll, OneForOne, RestForOne};
    let shape =
        Shape { strategies: [RestForOne, OneForAll, OneForOne], restartable: [false; 3], ..Shape::plain() };
    let mishaps = vec![
        Break(WardId::new("n", "a"), true),
        Pass(1_063),
        Pass(2_538),
        Pass(873),
        Away(3_866),
        Break(WardId::new("m", "d"), true),
        Away(3_651),
        Connect("m"),
        Start(WardId::new("m", "a")),
        Pass(15),
    ];
    recovers_with_retries(shape, 0, mishaps);
}

#[test]
fn wards_whose_node_has_missed_a_successful_try_of_their_group_are_tried_when_it_is_back() {
    use Mishap::{Break, Crash, Freeze, Pass, Reboot};
    use wardkeep_steward::Strategy::{OneForAll, OneForOne};
    let shape =
        Shape { strategies: [OneForAll, OneForOne, OneForOne], restartable: [false; 3], ..Shape::plain() };
    // Back just after the try, after it is forgotten, and with a new process.
    for end in [vec![], vec![Pass(65_000)], vec![Pass(65_000), Reboot("n")]] {
        let mishaps = vec![
            Break(WardId::new("n", "a"), true),
            Crash(WardId::new("m", "a")),
            Pass(11_000),
            Freeze("n", true),
            Freeze("o", true),
            Pass(4_887),
        ];
        recovers_with_retries(shape.clone(), 2_076_208_639_659_336, [mishaps, end].concat());
    }
}

#[test]
fn a_ward_that_its_quarantine_has_not_stopped_yet_is_no_try() {
    use Mishap::{Crash, Hang, Pass, Reboot};
    use wardkeep_steward::Strategy::{OneForOne, RestForOne};
    let shape =
        Shape { strategies: [RestForOne, OneForOne, OneForOne], restartable: [false; 3], ..Shape::plain() };
    let first_of = |node| WardId::new(node, "a");
    let mishaps = vec![
        Crash(first_of("m")),
        Pass(1_060),
        Hang(first_of("m")),
        Crash(first_of("n")),
        Pass(1_147),
        Crash(first_of("m")),
        Reboot("n"),
    ];
    recovers_with_retries(shape, 0, mishaps);
}

#[test]
fn a_ward_that_an_operator_starts_and_that_fails_while_its_group_gives_up_is_tried_with_the_group() {
    use Mishap::{Break, Delay, Leak, Pass, Reboot, Restart, Stop};
    let inner = || WardId::new("m", "f");
    let mishaps = vec![
        Break(WardId::new("m", "a"), true),
        Break(inner(), true),
        Reboot("m"),
        Delay(118),
        Leak("m", 0),
        Pass(777),
        Stop(inner()),
        Restart(inner()),
        Pass(169),
    ];
    recovers_with_retries(Shape { restartable: [false; 3], ..Shape::plain() }, 0, mishaps);
}

#[test]
fn a_ward_whose_group_has_failed_before_its_turn_in_a_try_is_tried_after_a_new_boot() {
    use Mishap::{Away, Break, Connect, Crash, Delay, Done, Hang, Leak, Pass, Reboot, Start};
    use wardkeep_steward::Strategy::{OneForOne, RestForOne};
    let shape =
        Shape { strategies: [OneForOne, RestForOne, OneForOne], restartable: [false; 3], ..Shape::plain() };
    let first_of = |node| WardId::new(node, "a");
    let gives_up = vec![
        Crash(first_of("m")),
        Delay(205),
        Hang(first_of("n")),
        Pass(1_001),
        Connect("n"),
        Crash(first_of("o")),
        Crash(first_of("m")),
        Leak("m", 0),
        Break(WardId::new("n", "d"), true),
        Pass(1_378),
        Done(first_of("m")),
        Reboot("m"),
    ];
    let is_tried =
        vec![Away(3_929), Away(3_844), Pass(1_635), Start(first_of("m")), Pass(2_305), Reboot("o")];
    recovers_with_retries(shape, 9_709_392_783_090_433_641, [gives_up, is_tried].concat());
}

#[test]
fn a_nested_group_that_gives_up_while_its_parent_is_quarantined_is_tried_with_the_parent() {
    use Mishap::{Break, Connect, Crash, Done, Leak, Pass, Reboot, Restart};
    use wardkeep_steward::Strategy::{OneForOne, RestForOne};
    let shape =
        Shape { strategies: [RestForOne, RestForOne, OneForOne], restartable: [false; 3], ..Shape::plain() };
    let (first_of, nested) = (|node| WardId::new(node, "a"), || WardId::new("o", "e"));
    let gives_up = vec![
        Break(nested(), true),
        Done(first_of("m")),
        Leak("m", 0),
        Connect("m"),
        Crash(first_of("m")),
        Leak("m", 0),
        Leak("m", 0),
        Crash(first_of("m")),
        Leak("m", 0),
        Pass(905),
        Reboot("o"),
        Crash(WardId::new("m", "c")),
        Crash(first_of("n")),
        Pass(847),
        Pass(758),
        Pass(871),
    ];
    let fails_again = vec![Restart(nested()), Restart(first_of("o")), Reboot("o"), Pass(560)];
    recovers_with_retries(shape, 6_636_232_050_986_298_049, [gives_up, fails_again].concat());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(192) })]

    /// `World` itself asserts that no running ward is started, and that the steward never wakes without end.
    #[test]
    fn the_fleet_heals_when_the_causes_of_failure_are_gone(
        shape in shape(), seed: u64, mishaps in prop::collection::vec(anything(), 0..80),
    ) {
        let mut world = shape.world(seed);
        for mishap in mishaps {
            befall(&mut world, &shape, mishap);
        }
        calm(&mut world, &shape);
        heal(&mut world);
        intensity_holds(&world, &shape);
        for view in world.steward.wards(world.now) {
            prop_assert_eq!(view.phase, Phase::Running, "{}\n{}", view.id, world.log_text());
            prop_assert_eq!(view.verdict, Verdict::Healthy);
        }
        let live = world.nodes.values().flat_map(|node| &node.wards).all(|ward| ward.live && ward.ready);
        prop_assert!(live);
    }

    #[test]
    fn with_retries_no_ward_stays_quarantined_when_the_causes_of_failure_are_gone(
        shape in shape(), seed: u64, mishaps in prop::collection::vec(anything(), 0..80),
    ) {
        recovers_with_retries(shape, seed, mishaps);
    }

    #[test]
    fn healthy_wards_are_stopped_only_when_their_group_gives_up(
        seed: u64, mishaps in prop::collection::vec(weather(), 0..80),
    ) {
        let shape = Shape::plain();
        let mut world = shape.world(seed);
        for mishap in mishaps {
            befall(&mut world, &shape, mishap);
        }
        world.run(ms(10_000));
        intensity_holds(&world, &shape);
        let ended = |what: &What| {
            use What::{GroupFailed, GroupGaveUp, NodeRestart};
            matches!(what, GroupGaveUp { .. } | GroupFailed { .. } | NodeRestart { .. })
        };
        let gave_up = world.notes().any(|(_, note)| ended(&note.what));
        let stops: Vec<_> = world.log.iter().filter(|(_, a)| matches!(a, Action::Stop { .. })).collect();
        prop_assert!(gave_up || stops.is_empty(), "{stops:?} in\n{}", world.log_text());
    }

    #[test]
    fn the_same_events_give_the_same_actions(
        shape in shape(), seed: u64, mishaps in prop::collection::vec(anything(), 0..40),
    ) {
        let tell = || {
            let mut world = shape.world(seed);
            mishaps.iter().for_each(|mishap| befall(&mut world, &shape, mishap.clone()));
            world.log
        };
        prop_assert_eq!(tell(), tell());
    }
}
