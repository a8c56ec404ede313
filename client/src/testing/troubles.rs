//! Adaptive hedging beside the delays that one could set by hand, in front of plain servers with different troubles.
//!
//! `cargo test --workspace --lib troubles -- --nocapture` prints the figures.

use std::time::Duration;

use crate::{
    policy::{HedgeDelay, HedgingLimits, ReplicationPolicy},
    testing::{Calls, Dice, Ill, Pilot, Server, World},
};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const CALLS: u64 = 15_000;
/// These calls come first, and are not counted.
const WARM_UP: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Calm,
    /// This share of the attempts takes 100 ms longer.
    Hiccups(f64),
    /// Each second, one server pauses for 200 ms.
    Pauses,
    OneIsSlow,
    OneFails,
    OneFreezes,
    /// The servers have 1, 2 and 4 places, take 8 ms, and are 80 % busy.
    Unlike,
}

#[derive(Clone, Copy, Debug)]
struct Figures {
    failed: usize,
    /// The 99th and the 99.9th percentile, in ms.
    tail: [f64; 2],
    attempts: f64,
}

fn play(trouble: Trouble, policy: ReplicationPolicy, limits: HedgingLimits) -> Figures {
    let (slots, median, rate) =
        if trouble == Trouble::Unlike { ([1, 2, 4], 8, 670.0) } else { ([32; 3], 4, 500.0) };
    let mut dice = Dice::new(7);
    let service = move |server| {
        let took = dice.lognormal(MS * median, 0.3);
        match trouble {
            Trouble::Hiccups(share) if dice.chance(share) => took + MS * 100,
            Trouble::OneIsSlow if server == 0 => took * 10,
            _ => took,
        }
    };
    let mut world = World::new(
        slots.map(|slots| Server { slots, queue: usize::MAX, tells_load: false }),
        MS / 10,
        service,
    );
    world.add(Pilot::new(policy, limits, 3), vec![0, 1, 2]);
    match trouble {
        Trouble::Pauses => (0..40)
            .for_each(|at| world.ill(at as usize % 3, SECOND * at..SECOND * at + MS * 200, Ill::Pauses)),
        Trouble::OneFails => world.ill(0, Duration::ZERO..Duration::MAX, Ill::FailsSome(30)),
        Trouble::OneFreezes => world.ill(0, SECOND * 5..SECOND * 10, Ill::Pauses),
        _ => {}
    }
    let (mut at, mut dice, mut took) = (Duration::ZERO, Dice::new(11), Vec::new());
    let arrivals = (0..WARM_UP + CALLS).map(move |tag| {
        at += dice.until_next(rate);
        Calls { at, by: 0, tag }
    });
    world.run(arrivals, SECOND, |seen| {
        took.extend((seen.tag >= WARM_UP).then(|| seen.took.unwrap_or(SECOND)))
    });
    took.sort();
    Figures {
        failed: took.iter().filter(|took| **took == SECOND).count(),
        tail: [990, 999].map(|part| took[took.len() * part / 1_000].as_secs_f64() * 1e3),
        attempts: world.tally().attempts as f64 / world.tally().calls as f64,
    }
}

#[test]
fn the_adaptive_delay_is_near_the_best_setting_in_every_trouble() {
    use Trouble::*;
    let hedged = |delay, max_attempts| ReplicationPolicy::Hedged { delay, max_attempts };
    let (default, unlimited) =
        (HedgingLimits::default(), HedgingLimits::default().hedge_budget(3.0, 1_000).step_down(false));
    for trouble in [Calm, Hiccups(0.02), Hiccups(0.1), Pauses, OneIsSlow, OneFails, OneFreezes, Unlike] {
        let ours = play(trouble, hedged(HedgeDelay::Adaptive, 4), default);
        let others = [
            play(trouble, ReplicationPolicy::Single, default),
            play(trouble, hedged(HedgeDelay::Percentile(95.0), 2), default),
            // The 95th percentile of calm servers.
            play(trouble, hedged(HedgeDelay::Fixed(MS * 7), 3), unlimited),
        ];
        let story = format!("{trouble:?}: adaptive {ours:.2?}\n  single, percentile, fixed: {others:.2?}");
        println!("{story}");
        let is_near = |other: &Figures| {
            other.failed > 0 || [0, 1].iter().all(|at| ours.tail[*at] <= other.tail[*at] * 1.1)
        };
        assert!(ours.failed == 0 && others.iter().all(is_near), "{story}");
        assert!(trouble != Calm || ours.attempts <= 1.1, "{story}");
    }
}

#[test]
fn all_steps_down_at_busy_servers_that_do_not_report_their_load() {
    let [single, all] = [ReplicationPolicy::Single, ReplicationPolicy::All(2)]
        .map(|policy| play(Trouble::Unlike, policy, HedgingLimits::default()));
    println!("single {single:.2?}, all(2) {all:.2?}");
    assert_eq!(all.failed, 0);
}
