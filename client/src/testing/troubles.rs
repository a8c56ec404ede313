//! The policies beside each other, in front of plain servers with different troubles.
//!
//! `cargo test --workspace --lib troubles -- --nocapture` prints the figures.

use std::time::Duration;

use wardkeep_balance::policy::{HedgeDelay, HedgingLimits, ReplicationPolicy};

use crate::testing::{Calls, Dice, Ill, Pilot, Server, World};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const CALLS: u64 = 15_000;
/// Calls in this time are not counted.
const WARM_UP: Duration = Duration::from_secs(3);

const SINGLE: ReplicationPolicy = ReplicationPolicy::Single;
const ALL: ReplicationPolicy = ReplicationPolicy::All(2);
const ADAPTIVE: ReplicationPolicy =
    ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: 4 };

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Calm,
    /// The servers are idle, and their latencies differ widely.
    Wide,
    /// This share of the attempts takes 100 ms longer.
    Hiccups(f64),
    /// Each second, one server pauses for 200 ms.
    Pauses,
    OneIsSlow,
    OneFails,
    OneFreezes,
    /// The servers have 1, 2 and 4 places, take 8 ms, and are this busy.
    Unlike(f64),
    /// 24 clients share 12 servers, which have 2 places, take 40 ms, and are this busy.
    Crowd(f64),
    /// The same at 85 %, and the servers report their load.
    InformedCrowd,
    /// Every fourth call is of a method that takes 50 times as long. Only the others are counted.
    TwoMethods,
}

#[derive(Clone, Copy, Debug)]
struct Figures {
    failed: usize,
    /// The 99th and the 99.9th percentile, in ms.
    tail: [f64; 2],
    attempts: f64,
}

impl Figures {
    /// Whether no call has failed, and the tail is at most this many times the other's.
    fn is_within(&self, times: f64, other: &Self) -> bool {
        self.failed == 0
            && (other.failed > 0 || [0, 1].iter().all(|at| self.tail[*at] <= other.tail[*at] * times))
    }
}

fn play(trouble: Trouble, policy: ReplicationPolicy) -> Figures {
    play_with(trouble, policy, HedgingLimits::default(), 7)
}

fn play_with(trouble: Trouble, policy: ReplicationPolicy, limits: HedgingLimits, seed: u64) -> Figures {
    let (slots, median, rate, clients) = match trouble {
        Trouble::Unlike(busy) => (vec![1, 2, 4], 8, 837.0 * busy, 1),
        Trouble::Crowd(busy) => (vec![2; 12], 40, 574.0 * busy, 24),
        Trouble::InformedCrowd => (vec![2; 12], 40, 574.0 * 0.85, 24),
        _ => (vec![64; 3], 4, 500.0, 1),
    };
    let mut dice = Dice::new(seed);
    let service = move |server| {
        let took = dice.lognormal(MS * median, if trouble == Trouble::Wide { 1.0 } else { 0.3 });
        match trouble {
            Trouble::Hiccups(share) if dice.chance(share) => took + MS * 100,
            Trouble::OneIsSlow if server == 0 => took * 10,
            _ => took,
        }
    };
    let tells_load = trouble == Trouble::InformedCrowd;
    let servers = slots.iter().map(|slots| Server { slots: *slots, queue: usize::MAX, tells_load });
    let mut world = World::new(servers, MS / 10, service);
    (0..clients).for_each(|_| world.add(Pilot::new(policy, limits, slots.len()), (0..slots.len()).collect()));
    match trouble {
        Trouble::Pauses => (0..40)
            .for_each(|at| world.ill(at as usize % 3, SECOND * at..SECOND * at + MS * 200, Ill::Pauses)),
        Trouble::OneFails => world.ill(0, Duration::ZERO..Duration::MAX, Ill::FailsSome(30)),
        Trouble::OneFreezes => world.ill(0, SECOND * 5..SECOND * 10, Ill::Pauses),
        Trouble::TwoMethods => world.methods(&[1, 50]),
        _ => {}
    }
    let (mut at, mut dice, mut took) = (Duration::ZERO, Dice::new(11), Vec::new());
    let arrivals = (0..CALLS).map(move |_| {
        at += dice.until_next(rate);
        let is_slow = trouble == Trouble::TwoMethods && dice.chance(0.25);
        // Only the tag 0 is counted.
        Calls {
            at,
            by: (dice.number() % clients) as usize,
            tag: u64::from(is_slow) + 2 * u64::from(at < WARM_UP),
        }
    });
    world.run(arrivals, SECOND, |seen| took.extend((seen.tag == 0).then(|| seen.took.unwrap_or(SECOND))));
    took.sort();
    let figures = Figures {
        failed: took.iter().filter(|took| **took == SECOND).count(),
        tail: [990, 999].map(|part| took[took.len() * part / 1_000].as_secs_f64() * 1e3),
        attempts: world.tally().attempts as f64 / world.tally().calls as f64,
    };
    println!("{trouble:?}, {policy:?}: {figures:.2?}");
    figures
}

#[test]
fn the_adaptive_delay_is_near_the_best_setting_in_every_trouble() {
    use Trouble::*;
    let hedged = |delay, max_attempts| ReplicationPolicy::Hedged { delay, max_attempts };
    let unlimited = HedgingLimits::default().hedge_budget(3.0, 1_000).step_down(false);
    let all = [Calm, Hiccups(0.02), Hiccups(0.1), Pauses, OneIsSlow, OneFails, OneFreezes, Unlike(0.8)];
    for trouble in all {
        let ours = play(trouble, ADAPTIVE);
        let others = [play(trouble, SINGLE), play(trouble, hedged(HedgeDelay::Percentile(95.0), 2))];
        let without_losses = others.iter().filter(|other| other.failed == 0);
        let best = without_losses.min_by(|a, b| a.tail[1].total_cmp(&b.tail[1])).unwrap();
        assert!(ours.is_within(1.1, best), "{trouble:?}");

        // The 95th percentile of calm servers, without a budget. It loses calls on busy servers.
        let tuned = play_with(trouble, hedged(HedgeDelay::Fixed(MS * 7), 3), unlimited, 7);
        assert!(ours.is_within(1.2, &tuned), "{trouble:?}");
        assert!(trouble != Calm || ours.attempts <= 1.1);
    }
}

#[test]
fn all_is_near_single_at_busy_servers_that_do_not_report_their_load() {
    for trouble in [Trouble::Unlike(0.5), Trouble::Crowd(0.6)] {
        assert!(play(trouble, ALL).is_within(1.1, &play(trouble, SINGLE)), "{trouble:?}");
    }

    // At this load, the tails of two runs differ by a fifth by chance.
    let [all, single] = [ALL, SINGLE].map(|policy| {
        let runs = [3, 4, 5, 6, 7]
            .map(|seed| play_with(Trouble::Unlike(0.8), policy, HedgingLimits::default(), seed));
        assert!(runs.iter().all(|run| run.failed == 0));
        [0, 1].map(|at| runs.iter().map(|run| run.tail[at]).sum::<f64>())
    });
    assert!(all[0] <= single[0] * 1.1 && all[1] <= single[1] * 1.1, "{all:?} beside {single:?}");
}

#[test]
fn many_clients_do_not_herd_on_old_reports_of_load() {
    let [informed, blind] = [Trouble::InformedCrowd, Trouble::Crowd(0.85)].map(|it| play(it, SINGLE));
    assert!(informed.tail[0] < 1.1 * blind.tail[0]);
}

#[test]
fn many_clients_that_begin_with_too_many_copies_lose_no_call() {
    let [all, single] = [ALL, SINGLE].map(|policy| play(Trouble::Crowd(0.85), policy));
    // The queues of the first seconds make the difference.
    assert!(all.failed == 0 && all.tail[1] < 1.4 * single.tail[1]);
}

#[test]
fn all_keeps_its_copies_at_idle_servers_whose_latencies_differ() {
    for trouble in [Trouble::Wide, Trouble::TwoMethods, Trouble::Pauses] {
        // The late calls get a hedge.
        assert!((2.0..2.1).contains(&play(trouble, ALL).attempts), "{trouble:?}");
    }
}
