//! Members that have failed get their share of the calls again within seconds, whatever failed, and in
//! whichever order.

use std::time::Duration;

use wardkeep_balance::policy::{HedgeDelay, HedgingLimits, ReplicationPolicy};

use crate::testing::{
    channel::Pilot,
    dice::Dice,
    world::{Calls, Ill, Server, World},
};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const PER_SECOND: f64 = 200.0;
/// How long after the last failure each member must have its share again: the longest probation (10 s), the
/// slow start of a member that returns (5 s), and 5 s more.
const SOON: Duration = Duration::from_secs(20);

/// A server, from when to when it is ill, and how.
type Illness = (usize, Duration, Duration, Ill);
/// A kind of channel and its name.
type Named = (&'static str, fn() -> Pilot);

/// The share of the calls that each server gets in the ten seconds that begin `soon` after the last illness.
fn shares(pilot: fn() -> Pilot, illnesses: &[Illness], soon: Duration) -> Vec<f64> {
    let mut dice = Dice::new(7);
    let service = move |_| dice.lognormal(MS * 5, 0.3);
    let server = Server { slots: 16, queue: 64, tells_load: true };
    let mut world = World::new([server; 3], MS / 10, service);
    world.add(pilot(), vec![0, 1, 2]);
    for (server, from, until, ill) in illnesses {
        world.ill(*server, *from..*until, *ill);
    }
    let (mut at, mut dice) = (Duration::ZERO, Dice::new(11));
    let mut arrivals = std::iter::repeat_with(move || {
        at += dice.until_next(PER_SECOND);
        Calls { at, by: 0, tag: 0 }
    });
    let looked = illnesses.iter().map(|ill| ill.2).max().unwrap_or_default() + soon;
    let mut play = |until: Duration| {
        let calls: Vec<_> = arrivals.by_ref().take_while(|call| call.at < until).collect();
        world.run(calls, SECOND, |_| {});
        world.begun()
    };
    let (before, after) = (play(looked), play(looked + SECOND * 10));
    let begun: Vec<f64> = after.iter().zip(before).map(|(after, before)| (after - before) as f64).collect();
    let all: f64 = begun.iter().sum();
    begun.into_iter().map(|begun| begun / all).collect()
}

fn pilots() -> [Named; 7] {
    fn pilot(policy: ReplicationPolicy) -> Pilot {
        Pilot::new(policy, HedgingLimits::default(), 3)
    }
    [
        ("sent once", || pilot(ReplicationPolicy::Single).sent_once()),
        ("single", || pilot(ReplicationPolicy::Single)),
        ("all(2)", || pilot(ReplicationPolicy::All(2))),
        ("all(3)", || pilot(ReplicationPolicy::All(3))),
        ("hedged", || {
            pilot(ReplicationPolicy::Hedged { delay: HedgeDelay::Percentile(95.0), max_attempts: 2 })
        }),
        ("tied", || pilot(ReplicationPolicy::Tied { delay: HedgeDelay::Fixed(MS), max_attempts: 2 })),
        ("quorum", || pilot(ReplicationPolicy::Quorum { equal: 2, of: 2 })),
    ]
}

fn assert_fair(name: &str, pilot: fn() -> Pilot, illnesses: &[Illness]) {
    let shares = shares(pilot, illnesses, SOON);
    assert!(shares.iter().all(|share| *share > 0.2), "{name}: {shares:.3?} after {illnesses:?}");
}

#[test]
fn after_an_outage_of_all_members_each_gets_its_share_again() {
    let outage = |long: u32| [0, 1, 2].map(|server| (server, SECOND * 5, SECOND * (5 + long), Ill::Fails));
    for (name, pilot) in pilots() {
        for long in [5, 1, 60].into_iter().take(wardkeep_kit::scaled(1, 3)) {
            assert_fair(name, pilot, &outage(long));
        }
    }
}

#[test]
fn whatever_fails_in_whichever_order_each_member_gets_its_share_again() {
    for (name, pilot) in pilots() {
        // With the last two seeds members return one after the other, which takes longest.
        for seed in [1, 2, 5, 27, 46].into_iter().skip(wardkeep_kit::scaled(4, 0)) {
            let mut dice = Dice::new(seed);
            let illness = |_| {
                let server = usize::try_from(dice.number() % 3).unwrap_or_default();
                let from = SECOND.mul_f64(20.0 * dice.unit());
                let until = from + SECOND.mul_f64(8.0 * dice.unit());
                (server, from, until, if dice.chance(0.3) { Ill::Hangs } else { Ill::Fails })
            };
            let illnesses: Vec<_> = (0..1 + seed % 8).map(illness).collect();
            assert_fair(name, pilot, &illnesses);
        }
    }
}

#[test]
fn a_member_whose_first_calls_were_slow_gets_its_share_within_seconds() {
    for (name, pilot) in pilots() {
        for (per_second, slow_calls, soon) in [(30, 8, 10), (30, 20, 25), (500, 8, 10), (4, 8, 20)] {
            let (mut dice, mut cold) = (Dice::new(7), 0..slow_calls);
            let service = move |server| {
                if server == 0 && cold.next().is_some() { MS * 150 } else { dice.lognormal(MS * 5, 0.3) }
            };
            let mut world =
                World::new([Server { slots: 16, queue: 64, tells_load: true }; 3], MS / 10, service);
            world.add(pilot(), vec![0, 1, 2]);
            let mut play = |seconds: std::ops::Range<u32>| {
                let calls = seconds.start * per_second..seconds.end * per_second;
                world.run(
                    calls.map(|call| Calls { at: SECOND * call / per_second, by: 0, tag: 0 }),
                    SECOND,
                    |_| {},
                );
                world.begun()[0]
            };
            let (before, after) = (play(0..soon), play(soon..soon + 10));
            let share = (after - before) as f64 / f64::from(per_second * 10);
            assert!(share > 0.2, "{name}, {per_second} calls a second, {slow_calls} slow ones: {share:.2}");
        }
    }
}
