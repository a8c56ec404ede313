//! Retries and hedges never keep an outage going, at any depth of a tree of calls.
//!
//! `WARDKEEP_SEEDS=100 cargo test --workspace --lib tiers -- --nocapture` tries more stacks, and prints the figures.

use std::time::Duration;

use wardkeep_balance::policy::{HedgingLimits, ReplicationPolicy};
use wardkeep_proto::error::Code;

use crate::testing::{
    Dice, Pilot,
    stack::{Stack, Trigger, UserCall},
};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const WARM_UP: Duration = Duration::from_secs(10);

/// How the calls of a stack are made.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    SentOnce,
    Proxies,
    RustClients,
    WithoutRetryBudget,
}

fn run(stack: &Stack, way: Way, seed: u64, end: Duration) -> Vec<UserCall> {
    let pilot = |policy, limits| Pilot::new(policy, limits, stack.servers);
    let (hedged, limits) = (ReplicationPolicy::WHILE_SERVING, HedgingLimits::default());
    stack.run(seed, end, |tier| match way {
        Way::SentOnce => pilot(ReplicationPolicy::Single, limits).sent_once(),
        Way::RustClients if tier == 0 => pilot(ReplicationPolicy::default(), limits),
        Way::Proxies | Way::RustClients => pilot(hedged, limits),
        Way::WithoutRetryBudget => pilot(hedged, limits.step_down(false)),
    })
}

fn share_good(calls: &[UserCall]) -> f64 {
    calls.iter().filter(|call| call.is_good).count() as f64 / calls.len() as f64
}

/// The time from the end of the trigger until nine of ten calls succeed, in each of five seconds in a row.
fn recovery(stack: &Stack, calls: &[UserCall]) -> Option<Duration> {
    let after = &calls[calls.partition_point(|call| call.began < stack.during.end)..];
    let second = (stack.rate() as usize).max(10);
    let is_well = |calls: &&[UserCall]| calls.chunks(second).all(|calls| share_good(calls) >= 0.9);
    Some(after.windows(second * 5).find(is_well)?[0].began - stack.during.end)
}

/// Three tiers, whose database takes 20 ms.
fn shop(load: f64, trigger: Trigger, lasts: Duration) -> Stack {
    Stack {
        timeouts: vec![MS * 1_500, MS * 1_200, MS * 300],
        servers: 2,
        fan_out: 1,
        places: 2,
        query: MS * 20,
        load,
        cached: 0.0,
        code: Code::Unknown,
        trigger,
        during: WARM_UP..WARM_UP + lasts,
    }
}

fn any_stack(seed: u64) -> Stack {
    let mut dice = Dice::new(seed);
    let mut between = |low: f64, high: f64| low + (high - low) * dice.unit();
    let query = MS.mul_f64(between(40.0, 200.0));
    let mut timeouts = vec![query.mul_f64(between(8.0, 30.0))];
    for _ in 0..seed % 5 {
        timeouts.insert(0, timeouts[0].mul_f64(between(0.9, 2.0)));
    }
    let trigger = match between(0.0, 5.0) {
        ..1.0 => Trigger::Fails(between(0.2, 1.2).min(1.0)),
        ..2.0 => Trigger::Rush(between(1.5, 3.0)),
        _ => Trigger::Slow(between(2.0, 20.0) as u32),
    };
    Stack {
        timeouts,
        servers: between(2.0, 5.0) as usize,
        fan_out: between(1.0, 2.5) as usize,
        places: between(2.0, 7.0) as usize,
        query,
        load: between(0.3, 1.0).min(0.9),
        cached: between(-1.0, 0.7).max(0.0),
        code: if between(0.0, 1.0) < 0.5 { Code::Unknown } else { Code::Unavailable },
        trigger,
        during: WARM_UP..WARM_UP + SECOND.mul_f64(between(1.0, 6.0)),
    }
}

/// The same, with calls for longer and longer, up to this time after the trigger.
fn recovery_within(stack: &Stack, way: Way, seed: u64, limit: Duration) -> Option<Duration> {
    let times =
        std::iter::successors(Some(SECOND * 12), |time| (*time < limit).then(|| limit.min(*time * 3)));
    times.map(|time| run(stack, way, seed, stack.during.end + time)).find_map(|calls| recovery(stack, &calls))
}

#[test]
fn whatever_recovers_without_retries_and_hedges_recovers_with_the_defaults() {
    let seeds = std::env::var("WARDKEEP_SEEDS").map_or(10, |seeds| seeds.parse().unwrap());
    let mut compared = 0;
    for seed in 0..seeds {
        let stack = any_stack(seed);
        let Some(plain) = recovery_within(&stack, Way::SentOnce, seed, SECOND * 120) else { continue };
        compared += 1;
        for way in [Way::Proxies, Way::RustClients] {
            // Each client spends a few attempts to learn that they do not help. At ten calls a second and 90 % load, those of 17
            // clients take minutes to drain.
            let ours = recovery_within(&stack, way, seed, SECOND * 400);
            println!("seed {seed}, {way:?}: {ours:.1?}, sent once {plain:.1?}, {stack:.2?}");
            assert!(ours.is_some(), "seed {seed}, {way:?}: {stack:.2?}");
        }
    }
    assert!(compared * 2 > seeds, "only {compared} stacks recover by themselves");
}

#[test]
fn answers_from_a_cache_do_not_keep_an_outage_going() {
    let stack = any_stack(103);
    assert!(stack.cached > 0.3 && stack.load == 0.9);
    assert!(recovery(&stack, &run(&stack, Way::Proxies, 103, SECOND * 100)).is_some());
}

#[test]
fn the_probes_of_five_tiers_leave_a_database_room_to_recover() {
    let stack = any_stack(34);
    assert!(stack.timeouts.len() == 5 && stack.cached > 0.5 && stack.load == 0.9);
    assert!(recovery(&stack, &run(&stack, Way::RustClients, 34, SECOND * 100)).is_some());
}

#[test]
fn five_busy_tiers_do_not_prolong_a_short_trouble() {
    let stack = Stack {
        timeouts: [3_700, 3_200, 2_700, 2_200, 1_700].map(|millis| MS * millis).to_vec(),
        places: 4,
        query: MS * 240,
        during: WARM_UP..WARM_UP + SECOND * 3,
        ..shop(0.84, Trigger::Slow(3), Duration::ZERO)
    };
    let [plain, ours] = [Way::SentOnce, Way::Proxies].map(|way| {
        let calls = Vec::from_iter((0..10).flat_map(|seed| run(&stack, way, seed, SECOND * 50)));
        let queries: u32 = calls.iter().map(|call| call.at_last_tier).sum();
        println!("{way:?}: {queries} queries, {:.3} good", share_good(&calls));
        1.0 - share_good(&calls)
    });
    assert!(
        plain > 0.01 && ours <= plain * 1.3,
        "{ours} of the calls fail, and {plain} if they are sent once"
    );
}

#[test]
fn five_calm_tiers_add_little_load() {
    let stack = Stack { timeouts: vec![SECOND; 5], ..shop(0.5, Trigger::Slow(1), SECOND * 20) };
    assert!(while_it_lasts(&stack, Way::Proxies).1 < 1.05);
}

#[test]
fn a_slow_database_is_over_at_most_two_seconds_later_than_with_calls_that_are_sent_once() {
    for load in [0.6, 0.75, 0.9] {
        let stack = shop(load, Trigger::Slow(10), SECOND * 2);
        let ways = [Way::SentOnce, Way::Proxies, Way::RustClients];
        let [plain, ours @ ..] = ways.map(|way| recovery_within(&stack, way, 1, SECOND * 30));
        println!("at {load}: {ours:.1?}, sent once {plain:.1?}");
        let limit = plain.unwrap() + SECOND * 2;
        assert!(ours.iter().all(|ours| ours.is_some_and(|ours| ours <= limit)), "at {load}");
    }
}

#[test]
fn without_the_retry_budget_that_outage_never_ends() {
    let stack = shop(0.6, Trigger::Slow(10), SECOND * 2);
    assert_eq!(recovery_within(&stack, Way::WithoutRetryBudget, 1, SECOND * 20), None);
}

/// The share of calls that succeed, and the calls at the last tier for each, from two seconds into the trigger.
fn while_it_lasts(stack: &Stack, way: Way) -> (f64, f64) {
    let mut calls = run(stack, way, 1, stack.during.end);
    calls.retain(|call| call.began > stack.during.start + SECOND * 2);
    let mean = |figure: fn(&UserCall) -> f64| calls.iter().map(figure).sum::<f64>() / calls.len() as f64;
    let figures = (mean(|call| call.is_good.into()), mean(|call| call.at_last_tier.into()));
    println!("{:?}, {way:?}: {figures:.3?}", stack.trigger);
    figures
}

#[test]
fn a_last_tier_that_fails_gets_its_usual_load() {
    for code in [Code::Unknown, Code::Unavailable] {
        let stack = Stack { code, ..shop(0.2, Trigger::Fails(1.0), SECOND * 20) };
        for way in [Way::Proxies, Way::RustClients] {
            assert!(while_it_lasts(&stack, way).1 < 1.03, "{way:?}, {code:?}");
        }
    }
}

#[test]
fn failures_by_chance_are_retried_while_there_is_room_and_do_no_harm_when_there_is_none() {
    let (good, calls) = while_it_lasts(&shop(0.3, Trigger::Fails(0.3), SECOND * 30), Way::Proxies);
    assert!(good > 0.9 && calls < 1.6);
    let (good, _) = while_it_lasts(&shop(0.85, Trigger::Fails(0.3), SECOND * 30), Way::Proxies);
    assert!(good > 0.68);
}

#[test]
fn one_bad_server_among_good_ones_costs_no_call() {
    for (load, share) in [(0.3, 1.0), (0.3, 0.3), (0.7, 1.0), (0.7, 0.3)] {
        let stack = Stack { timeouts: vec![SECOND; 2], ..shop(load, Trigger::OneFails(share), SECOND * 20) };
        let calls = run(&stack, Way::Proxies, 1, stack.during.end);
        assert!(calls.iter().all(|call| call.is_good), "{stack:?}");
    }
}
