//! Makes a day from a seed.

use std::{ops::Range, time::Duration};

use wardkeep_client::testing::Dice;

use super::{Capacity, Day, Order, Protocol, Request, Route, Servers, caller::Reply};

/// A day has about this many requests, and lasts between these seconds.
const REQUESTS: f64 = 1_200.0;
const SHORTEST: f64 = 8.0;
const LONGEST: f64 = 900.0;
/// The same for a quiet day, in which most of the time to play it goes to heartbeats and checks.
const QUIET_REQUESTS: f64 = 400.0;
const LONGEST_QUIET: f64 = 240.0;
/// No request costs more seconds. nginx gives up at 60.
const MAX_COST: f64 = 45.0;

pub(super) fn between(dice: &mut Dice, low: f64, high: f64) -> f64 {
    low + (high - low) * dice.unit()
}

/// Each order of magnitude is as likely as the others.
pub(super) fn magnitude(dice: &mut Dice, low: f64, high: f64) -> f64 {
    between(dice, low.ln(), high.ln()).exp()
}

/// Simulated timers have whole milliseconds.
pub(super) fn millis(seconds: f64) -> Duration {
    Duration::from_millis((seconds * 1e3).round().max(1.0) as u64)
}

fn servers(dice: &mut Dice) -> Servers {
    let capacity = match dice.number() % 4 {
        0 => Capacity::Workers(1),
        1 => Capacity::Workers(magnitude(dice, 2.0, 17.0) as usize),
        2 => Capacity::Unlimited,
        _ => Capacity::Database(magnitude(dice, 2.0, 33.0) as usize),
    };
    Servers {
        protocol: if dice.chance(0.5) { Protocol::Http } else { Protocol::Grpc },
        copies: between(dice, 1.0, 9.0) as usize,
        capacity,
        can_cancel: dice.chance(0.4),
        has_free_checks: false,
    }
}

/// Random times in seconds. Bursts have a third of them, at `peak` times the mean rate.
fn arrivals(dice: &mut Dice, rate: f64, lasts: f64, peak: Option<f64>) -> Vec<f64> {
    let all = (rate * lasts) as usize;
    let mut times = Vec::new();
    while let Some(peak) = peak
        && times.len() < all / 3
    {
        // What would come in up to 20 s.
        let size = (magnitude(dice, 1.0, 20.0) * rate).clamp(3.0, all as f64 / 6.0);
        let start = between(dice, 0.0, lasts);
        times.extend((0..size as usize).map(|_| start + between(dice, 0.0, size / rate / peak)));
    }
    times.resize_with(all, || between(dice, 0.0, lasts));
    times
}

impl Day {
    /// The day of this seed, without deadlines. Its servers are at most 70 % busy on average.
    pub fn generate(seed: u64) -> Self {
        let dice = &mut Dice::new(seed);
        let servers = servers(dice);
        let slots = servers.slots().map_or_else(|| magnitude(dice, 1.0, 100.0), |slots| slots as f64);
        let busy = slots * between(dice, 0.3, 0.7);
        let rate = magnitude(dice, 0.1, 500.0).min(busy / 0.004);
        let mean = (busy / rate).min(magnitude(dice, 0.3, 3.0));
        let lasts = (REQUESTS / rate).clamp(SHORTEST, LONGEST);
        Self::with_traffic(dice, servers, rate, mean, lasts)
    }

    /// A day with so many copies and requests a second, whose usual time is between 5 ms and 2 s. Its servers are mostly idle.
    pub fn generate_quiet(seed: u64, copies: Range<usize>, rates: Range<f64>) -> Self {
        let dice = &mut Dice::new(seed);
        let mut servers = servers(dice);
        servers.copies = copies.start + dice.number() as usize % copies.len();
        servers.has_free_checks = matches!(servers.capacity, Capacity::Workers(_)) && dice.chance(0.3);

        let busy = servers.slots().unwrap_or(100) as f64 * between(dice, 0.1, 0.5);
        let rate = magnitude(dice, rates.start, rates.end).min(busy / 0.005);
        let mean = magnitude(dice, 0.005, 2.0).min(busy / rate);
        let lasts = (QUIET_REQUESTS / rate).clamp(SHORTEST.max(mean * 50.0), LONGEST_QUIET);
        Self::with_traffic(dice, servers, rate, mean, lasts)
    }

    /// `mean` is the cost of a request, and the day `lasts` for so many seconds.
    fn with_traffic(dice: &mut Dice, servers: Servers, rate: f64, mean: f64, lasts: f64) -> Self {
        let has_workers = matches!(servers.capacity, Capacity::Workers(_));
        let sigma = between(dice, 0.2, 1.6);
        let peak = dice.chance(0.6).then(|| magnitude(dice, 2.0, 30.0));
        let mut traits = vec![format!("{rate:.1}/s"), format!("σ {sigma:.1}")];
        traits.extend(peak.map(|peak| format!("bursts of {peak:.0} times")));
        let mut share = |name: &str, chance: f64, low: f64, high: f64| {
            if !dice.chance(chance) {
                return 0.0;
            }
            traits.push(name.to_owned());
            magnitude(dice, low, high)
        };
        let writes = share("writes", 0.5, 0.05, 0.5);
        let reports = share("a slow route", 0.4, 0.003, if has_workers { 0.03 } else { 0.5 });
        let chats = share("token streams", 0.25, 0.02, 0.9);
        let browsers = share("long polls", if has_workers { 0.0 } else { 0.4 }, 2.0, 400.0);

        let reports_begin = between(dice, 0.2, 0.6) * lasts;
        let mut weighted = Vec::new();
        for at in arrivals(dice, rate, lasts, peak) {
            let weight = dice.lognormal(Duration::from_secs(1), sigma).as_secs_f64();
            weighted.push(if at > reports_begin && dice.chance(reports) {
                (at, Route::Report, between(dice, 20.0, 60.0))
            } else if dice.chance(chats) {
                (at, Route::Chat, weight * 5.0)
            } else {
                (at, if dice.chance(writes) { Route::Write } else { Route::Page }, weight)
            });
        }
        let uses_slot = weighted.iter().filter(|(_, route, _)| has_workers || *route != Route::Report);
        let scale =
            mean * uses_slot.clone().count() as f64 / uses_slot.map(|(.., weight)| weight).sum::<f64>();
        traits.push(format!("mean {:?}", millis(mean)));

        let mut day = Self {
            is_declared: has_workers && dice.chance(0.25),
            has_bursts: peak.is_some(),
            traits,
            ..Self::new(servers)
        };
        weighted.into_iter().for_each(|(at, route, weight)| day.add(at, route, weight * scale));
        // There are about as many polls as other requests, at most.
        for _ in 0..browsers.min(REQUESTS * 20.0 / lasts) as usize {
            day.add_polls(dice, lasts);
        }
        day.requests.sort_by_key(|request| request.at);
        day
    }

    pub(super) fn add(&mut self, at: f64, route: Route, cost: f64) {
        let order = Order::new(route, millis(cost.min(MAX_COST)));
        self.requests.push(Request { at: millis(at), order, deadline: None });
    }

    /// Adds a browser that asks again as soon as it has had news, or none for 25 s.
    fn add_polls(&mut self, dice: &mut Dice, until: f64) {
        let mut at = between(dice, 0.1, 0.5) * until;
        while at < until {
            let waits = dice.until_next(1.0 / 30.0).as_secs_f64().min(25.0);
            self.add(at, Route::Poll, waits);
            at += waits;
        }
    }

    /// On half of all days, gives some or all callers a deadline, as an owner would who has seen the `replies` of a balancer:
    /// one to four times the route's 99th percentile.
    pub fn add_deadlines(&mut self, seed: u64, replies: &[Reply]) {
        let dice = &mut Dice::new(!seed);
        if dice.chance(0.5) {
            return;
        }
        let share = between(dice, 0.2, 1.8).min(1.0);
        let factor = magnitude(dice, 1.0, 4.0);
        self.traits.push(format!("{:.0} % with a deadline of {factor:.1} times p99", share * 100.0));

        for route in [Route::Page, Route::Write, Route::Report, Route::Chat] {
            let own = Vec::from_iter(
                self.requests.iter_mut().zip(replies).filter(|(it, _)| it.order.route == route),
            );
            let mut times = Vec::from_iter(own.iter().map(|(_, reply)| reply.took));
            times.sort_unstable();
            for (request, _) in own {
                let p99 = times[times.len() * 99 / 100];
                request.deadline = dice.chance(share).then(|| millis(p99.as_secs_f64() * factor));
            }
        }
    }
}
