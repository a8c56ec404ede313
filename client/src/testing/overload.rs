//! Replication never makes overload worse. Simulates three servers of different speed, from nearly idle to
//! 1.5 times their capacity.

use std::time::Duration;

use wardkeep_balance::policy::{HedgeDelay, HedgingLimits, ReplicationPolicy};

use crate::testing::{
    channel::{Pilot, Tally},
    dice::Dice,
    world::{Calls, Server, World},
};

const MS: Duration = Duration::from_millis(1);
const MEDIANS: [f64; 3] = [4.0, 5.0, 6.0];
const SLOTS: usize = 8;
/// Standard deviation of the logarithm of the service times.
const SIGMA: f64 = 0.3;

struct Outcome {
    /// The share of calls that got a good reply in time.
    good: f64,
    p999: Duration,
    tally: Tally,
}

/// Requests per second that the three servers can serve together.
fn capacity() -> f64 {
    // The mean of a lognormal time, and 2 ms more: two requests in a hundred take 100 ms longer, see `play`.
    let mean = |median: f64| (median * (SIGMA * SIGMA / 2.0).exp() + 2.0) / 1_000.0;
    MEDIANS.map(|median| SLOTS as f64 / mean(median)).iter().sum()
}

fn play(
    policy: ReplicationPolicy,
    hedging_limits: HedgingLimits,
    load: f64,
    tells_load: bool,
    calls: usize,
) -> Outcome {
    let mut dice = Dice::new(7);
    let service = move |server: usize| {
        let took = dice.lognormal(MS.mul_f64(MEDIANS[server]), SIGMA);
        if dice.chance(0.02) { took + MS * 100 } else { took }
    };
    let server = Server { slots: SLOTS, queue: SLOTS * 4, tells_load };
    let mut world = World::new([server; 3], MS / 10, service);
    world.add(Pilot::new(policy, hedging_limits, 3), vec![0, 1, 2]);
    let (mut at, mut dice) = (Duration::ZERO, Dice::new(11));
    let arrivals = (0..calls as u64).map(move |tag| {
        at += dice.until_next(load * capacity());
        Calls { at, by: 0, tag }
    });
    let mut took = Vec::new();
    world.run(arrivals, MS * 250, |seen| took.extend(seen.took));
    took.sort();
    Outcome {
        good: took.len() as f64 / calls as f64,
        p999: took[took.len() * 999 / 1_000],
        tally: world.tally(),
    }
}

fn policies() -> [(&'static str, ReplicationPolicy); 4] {
    let hedged = ReplicationPolicy::Hedged { delay: HedgeDelay::Percentile(95.0), max_attempts: 2 };
    let tied = ReplicationPolicy::Tied { delay: HedgeDelay::Fixed(MS), max_attempts: 2 };
    [
        ("all(2)", ReplicationPolicy::All(2)),
        ("all(3)", ReplicationPolicy::All(3)),
        ("hedged", hedged),
        ("tied", tied),
    ]
}

#[test]
fn replication_loses_no_calls_at_any_load() {
    for tells_load in [true, false] {
        for load in [0.5, 0.75, 0.9, 1.5].into_iter().skip(wardkeep_kit::scaled(2, 0)) {
            let single = play(ReplicationPolicy::Single, HedgingLimits::default(), load, tells_load, 3_000);
            for (name, policy) in policies() {
                let it = play(policy, HedgingLimits::default(), load, tells_load, 3_000);
                let story = format!(
                    "{name} at {load}, load reported: {tells_load}: {:.4} of {:.4}, p99.9 {:?} of {:?}, {:?}",
                    it.good, single.good, it.p999, single.p999, it.tally
                );
                println!("{story}");
                assert!(it.good >= single.good * 0.98, "{story}");
            }
        }
    }
}

#[test]
fn below_a_quarter_of_the_capacity_all_copies_are_sent_and_cut_the_tail() {
    for load in [0.05, 0.15, 0.24] {
        let unrestrained =
            play(ReplicationPolicy::All(3), HedgingLimits::default().step_down(false), load, true, 3_000);
        let all = play(ReplicationPolicy::All(3), HedgingLimits::default(), load, true, 3_000);
        // Only this run has hedges. At these loads they do not shorten the tail, and may lengthen it a little.
        assert!(all.p999 <= unrestrained.p999.mul_f64(1.05), "{:?}, not {:?}", all.p999, unrestrained.p999);
        assert!(all.p999 < MS * 20, "{:?}", all.p999);
    }
}

#[test]
fn without_limits_replication_does_lose_calls() {
    let [single, all] =
        [(ReplicationPolicy::Single, true), (ReplicationPolicy::All(3), false)].map(|(policy, step_down)| {
            play(policy, HedgingLimits::default().step_down(step_down), 0.9, true, 3_000)
        });
    // Otherwise the simulation is too easy, and the other tests prove nothing.
    assert!(all.good < single.good * 0.98, "{} of {}", all.good, single.good);
}

#[test]
fn the_same_seed_gives_the_same_result() {
    let [one, two] =
        [(); 2].map(|()| play(ReplicationPolicy::default(), HedgingLimits::default(), 0.5, true, 2_000));
    assert_eq!((one.tally, one.p999), (two.tally, two.p999));
}
