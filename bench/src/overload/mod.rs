//! More calls than a server can answer: what different kinds of protection make of them.

mod greedy;
mod server;

use std::time::{Duration, Instant};

use tokio::{task::JoinSet, time::sleep_until};
use tonic::{
    IntoRequest,
    transport::{Channel, Endpoint},
};
use wardkeep_client::testing::Dice;
use wardkeep_measure::proxies::chosen;

use crate::{
    ask::ask,
    echo::Layout,
    report::{Goal, Report, Row, Spread, Table},
    tail::percentile,
};

pub use server::job;

use server::{GUARDS, Guard, Server, WORKS, Work};

/// Offered load, as a multiple of what the server can do.
const LOADS: [f64; 3] = [2.0, 5.0, 10.0];

/// Callers give up after this time.
const DEADLINE: Duration = Duration::from_secs(1);

/// A quiet time, the overload, and another quiet time. In quiet times, the load is half of what the server can do.
const CALM: Duration = Duration::from_millis(1_200);
const BUSY: Duration = Duration::from_secs(5);
const AFTER: Duration = Duration::from_secs(3);

/// The first part of the overload, which is not measured: the limits adapt.
const ADAPTS: Duration = Duration::from_secs(3);

const CONNECTIONS: usize = 4;

fn name(guard: Guard) -> &'static str {
    match guard {
        Guard::Nothing => "tonic",
        Guard::GoodLimit => "tower: ConcurrencyLimit with a good number, LoadShed",
        Guard::BadLimit => "tower: ConcurrencyLimit with a bad number, LoadShed",
        Guard::Resilience => "tower-resilience-adaptive (Vegas), LoadShed",
        Guard::Acc => "tower-acc (Vegas), LoadShed",
        Guard::Wardkeep | Guard::Tenants => "wardkeep: a ward without settings",
    }
}

fn about(work: Work) -> (&'static str, &'static str) {
    match work {
        Work::Computes => ("Overload: calls that compute", "Each call computes for 5 ms."),
        Work::Waits => {
            ("Overload: calls that mostly wait", "Each call waits for 50 ms and then computes for 5 ms.")
        }
        Work::Locks => ("Overload: calls that need a lock", "Each call holds the same lock for 5 ms."),
        Work::Queries => (
            "Overload: calls that need a database",
            "Each call uses one of 8 connections to a database for 20 ms. In the column \"slow\", the load stays \
            at half, but the database takes ten times as long for 5 s.",
        ),
    }
}

/// Prints one round of the servers and kinds of work that `--only` names.
pub fn try_out(only: &[String]) {
    let guards = chosen(only, &GUARDS, |guard| name(*guard));
    for work in chosen(only, &WORKS, |work| about(*work).0) {
        table(work, &guards, 1);
    }
}

pub fn measure(rounds: usize) -> Report {
    let mut tables: Vec<Table> = WORKS.into_iter().map(|work| table(work, &GUARDS, rounds)).collect();
    let mut goals: Vec<Goal> = tables.iter().flat_map(goals).collect();
    let greedy = greedy::table(capacity(Work::Computes), rounds.div_ceil(3));
    goals.push(greedy::goal(&greedy));
    tables.push(greedy);
    Report {
        group: "overload".into(),
        title: "Overload".into(),
        command: "cargo measure overload".into(),
        rounds,
        tables,
        goals,
        notes: vec![NOTE_ON_LIMITS.to_owned(), NOTE.to_owned(), NOTE_ON_REFUSALS.to_owned()],
        ..Default::default()
    }
}

const NOTE: &str = "Calls that compute for several milliseconds without a pause also keep tokio from checking its \
    sockets and timers: it does so after 61 polls, unless it runs out of work. A node pauses between such calls.";

const NOTE_ON_REFUSALS: &str = "What limits throughput if calls compute: the server has one core, which also has to read \
    and refuse the other calls. At ten times the capacity, these are nine for each call of 5 ms. If a refusal takes 30 µs, \
    system calls included, that is 5 % of the core.";

const NOTE_ON_LIMITS: &str = "A limit on the number of calls in progress cannot protect a service that computes without \
    a pause: with one thread, only one such call is ever in progress, and all others wait for the thread. A node \
    counts a call from its arrival.";

/// What happened to the calls of one run.
struct Seen {
    /// Good answers per second, and their p99 in ms.
    calm: (f64, f64),
    busy: (f64, f64),
    /// How long after the overload the last call was lost or slow, in seconds.
    normal_after: f64,
}

fn table(work: Work, guards: &[Guard], rounds: usize) -> Table {
    let (title, what) = about(work);
    let capacity = capacity(work);
    let mut columns = vec!["calm: p99 in ms".to_owned()];
    for load in LOADS {
        columns.extend([format!("{load} times: answered in %"), format!("{load} times: p99 in ms")]);
    }
    columns.push("back to normal after s".to_owned());
    if work == Work::Queries {
        columns.push("slow: back to normal after s".to_owned());
    }
    let mut seen = vec![vec![Vec::new(); columns.len()]; guards.len()];
    for round in 0..rounds {
        for turn in 0..guards.len() {
            let at = (turn + round) % guards.len();
            // One run takes 25 s, and a pause of the machine can spoil it. The goals need more than one.
            if guards[at] != Guard::Wardkeep && round % 3 != 0 {
                continue;
            }
            eprintln!("{title}: {}, round {} of {rounds}", name(guards[at]), round + 1);
            let mut values = Vec::new();
            let mut normal = 0.0;
            for load in LOADS {
                let run = run(guards[at], work, capacity, load, false);
                if values.is_empty() {
                    values.push(run.calm.1);
                }
                values.extend([run.busy.0 * 100.0 / capacity, run.busy.1]);
                normal = f64::max(normal, run.normal_after);
            }
            values.push(normal);
            if work == Work::Queries {
                values.push(run(guards[at], work, capacity, 0.5, true).normal_after);
            }
            eprintln!("  {values:.1?}");
            values.into_iter().zip(&mut seen[at]).for_each(|(value, cell)| cell.push(value));
        }
    }
    let rows = guards.iter().zip(seen).map(|(guard, cells)| Row {
        name: name(*guard).to_owned(),
        cells: cells
            .into_iter()
            .map(|cell| Spread::of(cell.into_iter().filter(|it: &f64| !it.is_nan())))
            .collect(),
        ratio: None,
        also: Vec::new(),
    });
    let about = format!(
        "{what} tonic can answer {capacity:.0} calls a second. Calls arrive at random, two, five and ten times as \
        many, for 5 s. \"Answered\" is the share of {capacity:.0} a second that got a good answer within 1 s, and \
        p99 is that of these answers. Those of the first three seconds are left out: limits adapt in that time, and a ward takes the load for a \
        burst until calls are lost. Before and after, there are half as many calls \
        as the server can answer. The ward runs in each round, the others in every third."
    );
    Table {
        name: title.to_owned(),
        about,
        columns,
        baseline: name(Guard::Nothing).to_owned(),
        also: Vec::new(),
        rows: rows.collect(),
    }
}

fn goals(table: &Table) -> Vec<Goal> {
    let ours = |column| table.median(name(Guard::Wardkeep), column);
    let calm = table.median(name(Guard::Nothing), 0);
    let answered = [1, 3, 5].map(ours);
    let slowest = [2, 4, 6].map(ours).into_iter().fold(0.0, f64::max);
    let least = answered.into_iter().fold(f64::INFINITY, f64::min);
    let last = (7..table.columns.len()).map(ours).fold(0.0, f64::max);
    let what = table.name.trim_start_matches("Overload: ");
    vec![
        Goal {
            what: format!(
                "{what}: at least 95 % of what tonic can answer at most, at any load: {least:.0} %"
            ),
            met: least >= 95.0,
        },
        Goal {
            what: format!("{what}: p99 at most twice that of a calm server ({calm:.0} ms): {slowest:.0} ms"),
            met: slowest <= 2.0 * calm,
        },
        Goal { what: format!("{what}: back to normal within 3 s: {last:.1} s"), met: last < 2.9 },
    ]
}

/// What tonic can answer at most, in calls per second.
fn capacity(work: Work) -> f64 {
    // Too few callers leave the server idle while all of them wait.
    [24, 96].map(|callers| answered(work, callers)).into_iter().fold(0.0, f64::max)
}

/// What tonic answers in a second if so many callers make one call after another.
fn answered(work: Work, callers: usize) -> f64 {
    let server = Server::start(Guard::Nothing, work);
    Layout::Pinned(0).runtime().block_on(async {
        let channel = connect(&server).await.remove(0);
        let (begin, lasts) = (Instant::now(), Duration::from_secs(3));
        let mut running = JoinSet::new();
        for _ in 0..callers {
            let channel = channel.clone();
            running.spawn(async move {
                let mut good = 0.0;
                while begin.elapsed() < lasts {
                    good += f64::from(u8::from(ask(channel.clone(), vec![7; 100]).await.is_ok()));
                }
                good
            });
        }
        let good: f64 = running.join_all().await.into_iter().sum();
        good / begin.elapsed().as_secs_f64()
    })
}

/// Connects to a server, and waits until it answers.
async fn connect(server: &Server) -> Vec<Channel> {
    let endpoint = Endpoint::from_shared(server.uri.clone()).expect("the address is valid");
    let channels: Vec<_> = (0..CONNECTIONS).map(|_| endpoint.connect_lazy()).collect();
    for channel in &channels {
        while ask(channel.clone(), vec![7; 100]).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    channels
}

/// Calls the server, and returns how long the answer took in ms, if there was one.
async fn time(channel: Channel, request: impl IntoRequest<Vec<u8>>) -> Option<f64> {
    let asked = Instant::now();
    let answer = tokio::time::timeout(DEADLINE, ask(channel, request)).await;
    matches!(answer, Ok(Ok(_))).then(|| asked.elapsed().as_secs_f64() * 1_000.0)
}

/// Offers a load to a new server. With `slow`, its database is slow during that time.
fn run(guard: Guard, work: Work, capacity: f64, load: f64, slow: bool) -> Seen {
    let mut server = Server::start(guard, work);
    let answers = std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let layout = Layout::Pinned(0);
            layout.bind();
            layout.runtime().block_on(offer(&mut server, capacity, load, slow))
        });
        thread.join().expect("the task does not panic")
    });
    let within = |from: Duration, to: Duration| {
        // By the time of the answer. Otherwise a queue that drains later would add to the capacity.
        let is_within =
            |at: Duration, ms: f64| (from..to).contains(&(at + Duration::from_secs_f64(ms / 1e3)));
        let mut times: Vec<f64> =
            answers.iter().filter_map(|(at, took)| took.filter(|ms| is_within(*at, *ms))).collect();
        times.sort_by(f64::total_cmp);
        (times.len() as f64 / (to - from).as_secs_f64(), percentile(&times, 0.99))
    };
    let calm = within(CALM / 5, CALM);
    let over = CALM + BUSY;
    let is_odd = |took: Option<f64>| took.is_none_or(|took| took > 3.0 * calm.1);
    let odd = answers.iter().filter(|(at, took)| *at > over && is_odd(*took)).map(|(at, _)| *at - over);
    let normal_after = odd.max().unwrap_or_default().as_secs_f64();
    Seen { calm, busy: within(CALM + ADAPTS, over), normal_after }
}

/// When each call was sent, and how long its answer took in ms, if there was one.
async fn offer(server: &mut Server, capacity: f64, load: f64, slow: bool) -> Vec<(Duration, Option<f64>)> {
    let channels = connect(server).await;
    let (mut dice, begin) = (Dice::new(7), tokio::time::Instant::now());
    let (mut at, mut calls, mut is_slow) = (Duration::ZERO, JoinSet::new(), false);
    let mut sent = 0;
    // The return to normal is only interesting after the worst.
    let lasts = CALM + BUSY + if load == LOADS[2] || slow { AFTER } else { Duration::ZERO };
    while at < lasts {
        let is_busy = (CALM..CALM + BUSY).contains(&at);
        at += dice.until_next(capacity * if is_busy { load } else { 0.5 });
        if slow && is_busy != is_slow {
            is_slow = is_busy;
            server.set_slow(is_slow);
        }
        sleep_until(begin + at).await;
        let channel = channels[sent % CONNECTIONS].clone();
        sent += 1;
        calls.spawn(async move { (at, time(channel, vec![7; 100]).await) });
    }
    calls.join_all().await
}
