//! `cargo measure tiers`: what retries and hedges do to a stack of three tiers whose database is in trouble.

use std::time::Duration;

use futures_util::future::try_join_all;
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_client::testing::Dice;

use super::{
    Caller, METHOD, Process, Result, Rig, free_address,
    tier::{self, Client, Tier, order},
    way::{DEADLINE, Setup, Way, direct},
};
use crate::report::{Goal, Report, Row, Spread, Table};

/// The timeouts of calls to the last tier and to the middle one. Users wait for [`DEADLINE`].
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(300), Duration::from_millis(800)];
/// The trouble begins after this time. Figures about it leave out its first seconds.
const WARM_UP: Duration = Duration::from_secs(8);
const SETTLED: Duration = Duration::from_secs(2);
const COUNTED: Duration = Duration::from_secs(10);
const SLOW_FOR: Duration = Duration::from_secs(5);
/// The load at which the last tier fails. Eight times as much still causes no queue.
const LIGHT_LOAD: f64 = 0.04;

const PLAIN: &str = "plain gRPC";
const PROXIES: &str = "wardkeep's proxy";
const CLIENTS: &str = "wardkeep's client";

/// How the tiers of a stack call each other: a name, the proxy in front of each tier, and the client.
const WAYS: [(&str, Option<Way>, Client); 5] = [
    (PLAIN, None, Client::Plain),
    (PROXIES, Some(Way::Proxy), Client::Plain),
    (CLIENTS, None, Client::Default),
    ("the same with All(2) in each tier", None, Client::All),
    ("Envoy", Some(Way::Envoy), Client::Plain),
];

struct Stack {
    entrance: Caller,
    last_tier: Caller,
    _processes: Vec<Process>,
    _dir: TempDir,
}

/// When a call was due, from the start of its run, and whether it has succeeded.
type Call = (Duration, bool);

impl Stack {
    /// `None` if the proxy is not installed.
    async fn start(rig: &Rig, proxy: Option<Way>, client: Client) -> Result<Option<Self>> {
        if proxy.is_some_and(|proxy| proxy.version().is_none()) {
            return Ok(None);
        }
        let (dir, mut processes) = (tempfile::tempdir()?, Vec::new());
        let (mut below, mut database) = (Vec::new(), String::new());
        for limit in [None, Some(TIMEOUTS[0]), Some(TIMEOUTS[1])] {
            let addresses = vec![free_address()?, free_address()?];
            let tier = Tier { addresses, client, next: limit.map(|limit| (below, limit)) };
            let job = format!("proxies tier {}", serde_json::to_string(&tier)?);
            processes.push(Process::start(|_| Ok((rig.job)(&job)))?);
            below = tier.addresses;
            for address in &below {
                direct(address).await?;
            }
            if limit.is_none() {
                database.clone_from(&below[0]);
            }
            if let Some(proxy) = proxy {
                let setup = Setup::new(&below, &[], dir.path());
                let (_, proxies) = proxy.open(rig, &setup).await?;
                below = super::addresses(&proxies);
                processes.extend(proxies);
            }
        }
        let (entrance, last_tier) = (client.to(&below).await?, direct(&database).await?);
        Ok(Some(Self { entrance, last_tier, _processes: processes, _dir: dir }))
    }

    /// Makes calls at random for a time. After the warm-up, the last tier gets the order `trouble`.
    async fn play(&self, load: f64, trouble: String, lasts: Duration) -> Result<Vec<Call>> {
        let (begin, mut dice, mut calls) = (Instant::now(), Dice::new(11), JoinSet::new());
        let (mut at, mut trouble) = (Duration::ZERO, Some(trouble));
        while at < WARM_UP + lasts {
            sleep_until(begin + at).await;
            if let Some(trouble) = trouble.take_if(|_| at >= WARM_UP) {
                order(&self.last_tier, trouble).await?;
            }
            let call = (self.entrance)((METHOD, format!("query {}", calls.len()).into()));
            calls.spawn(
                async move { (at, matches!(timeout_at(begin + at + DEADLINE, call).await, Ok(Ok(_)))) },
            );
            at += dice.until_next(load * tier::capacity());
        }
        let mut calls = calls.join_all().await;
        calls.sort();
        Ok(calls)
    }

    /// While the last tier fails this share: the calls that it gets for each of a user, and the percentage that succeeds.
    async fn while_failing(&self, share: f64) -> Result<[Option<f64>; 2]> {
        let calls = self.play(LIGHT_LOAD, format!("fail {share}"), SETTLED + COUNTED * 3).await?;
        let first = calls.partition_point(|(at, _)| *at < WARM_UP + SETTLED);
        let arrived: f64 = order(&self.last_tier, format!("count {first}")).await?.parse()?;
        Ok([Some(arrived / calls[first..].len() as f64), Some(share_good(&calls[first..]) * 100.0)])
    }

    /// The seconds from the end of a slowdown until the stack has recovered, and the calls that have failed.
    async fn after_slowdown(&self, load: f64) -> Result<[Option<f64>; 2]> {
        // The queue drains with the capacity that is left over.
        let watched = SLOW_FOR.mul_f64(load / (1.0 - load)) + COUNTED * 2;
        let calls = self.play(load, format!("slow {}", SLOW_FOR.as_secs()), SLOW_FOR + watched).await?;
        let failed = calls.iter().filter(|(_, is_good)| !is_good).count();
        Ok([recovery(&calls, WARM_UP + SLOW_FOR, (load * tier::capacity()) as usize), Some(failed as f64)])
    }
}

fn share_good(calls: &[Call]) -> f64 {
    calls.iter().filter(|(_, is_good)| *is_good).count() as f64 / calls.len() as f64
}

/// The seconds from `end` until nine of ten calls succeed, in each of five seconds in a row.
fn recovery(calls: &[Call], end: Duration, per_second: usize) -> Option<f64> {
    let after = &calls[calls.partition_point(|(at, _)| *at < end)..];
    let is_well = |calls: &&[Call]| calls.chunks(per_second).all(|calls| share_good(calls) >= 0.9);
    let (at, _) = after.windows(per_second * 5).find(is_well)?[0];
    Some(at.saturating_sub(end).as_secs_f64())
}

/// Measures two figures of each way, at the same time and with new processes.
async fn row(
    rig: &Rig,
    name: String,
    measure: impl AsyncFn(&Stack) -> Result<[Option<f64>; 2]>,
) -> Result<[Row; 2]> {
    eprintln!("Three tiers: {name}");
    let mut stacks = Vec::new();
    for (_, proxy, client) in WAYS {
        stacks.push(Stack::start(rig, proxy, client).await?);
    }
    let figures = try_join_all(stacks.iter().map(async |stack| match stack {
        Some(stack) => measure(stack).await,
        None => Ok([None; 2]),
    }))
    .await?;
    eprintln!("  {figures:.2?}");
    Ok([0, 1].map(|at| Row {
        name: name.clone(),
        cells: figures.iter().map(|figures| Spread::of(figures[at])).collect(),
        ratio: None,
        also: Vec::new(),
    }))
}

/// Measures the group.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure(rig: &Rig) -> Result<Report> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut tables = tables();
    for share in [0.0, 0.3, 1.0] {
        let name = format!("the last tier fails {:.0} %", share * 100.0);
        let [calls, good] =
            runtime.block_on(row(rig, name, async |stack| stack.while_failing(share).await))?;
        tables[0].rows.push(calls);
        tables[1].rows.push(good);
    }
    for load in [0.6, 0.75, 0.9] {
        let name = format!("{:.0} % load", load * 100.0);
        let [time, failed] =
            runtime.block_on(row(rig, name, async |stack| stack.after_slowdown(load).await))?;
        tables[2].rows.push(time);
        tables[3].rows.push(failed);
    }
    Ok(Report {
        group: "tiers".into(),
        title: "Three tiers".into(),
        command: "cargo measure tiers".into(),
        rounds: 1,
        goals: goals(&tables[0], &tables[2]),
        tables: tables.into(),
        notes: vec![super::way::versions(&[Way::Envoy], "settings.rs")],
        ..Default::default()
    })
}

fn tables() -> [Table; 4] {
    let table = |name: &str, unit: &str, about: String| Table {
        name: name.to_owned(),
        about,
        columns: WAYS.iter().map(|(way, ..)| format!("{way} in {unit}")).collect(),
        baseline: String::new(),
        also: Vec::new(),
        rows: Vec::new(),
    };
    let stack = format!(
        "Each tier has two servers. Those of the last share a database with four worker slots, whose queries take \
        20 ms (lognormal, σ = 0.3), \
        so it answers {:.0} a second. It does not notice that a caller has gone. The timeouts are 1 s for users, then 0.8 s and 0.3 s. A \
        tier whose call fails answers `INTERNAL`. *Plain gRPC* is round robin without retries. The proxies stand in front of each tier. \
        With wardkeep's client the servers are nodes, and users call with the default `All(2)`. Envoy has up to four attempts and its retry \
        budget, and does not hedge. Each row is one run, in which all stacks run at the same time with the same seeds. Here the load is \
        4 %, and 30 s are counted, from 2 s after the fault begins.",
        tier::capacity()
    );
    let slowdown = "For 5 s, queries take ten times as long. The time is from the end of that until nine of ten calls succeed, in each \
        of five seconds in a row. A dash: not within 20 s after the time that the queue needs without retries. Nodes \
        refuse what their database cannot do in time, so their queue is shorter.";
    [
        table("Calls at the last tier for each call of a user", "calls", stack),
        table("Calls of users that succeed", "%", "The same runs.".into()),
        table("Time to recover from a slow database", "s", slowdown.into()),
        table("Calls of users that fail", "calls", "The same runs, from their start.".into()),
    ]
}

fn goals(calls: &Table, recovery: &Table) -> Vec<Goal> {
    let mut goals = Vec::new();
    for (column, way) in [(1, PROXIES), (2, CLIENTS)] {
        let load = calls.median("the last tier fails 100 %", column);
        goals.push(Goal {
            what: format!(
                "with {way}, a last tier that fails gets at most 1.1 calls for each call of a user: {load:.2}"
            ),
            met: load <= 1.1,
        });
        for Row { name, .. } in &recovery.rows {
            let (ours, plain) = (recovery.median(name, column), recovery.median(name, 0));
            goals.push(Goal {
                what: format!("with {way} at {name}, the stack recovers at most 2 s later than with {PLAIN}: {ours:.1} s and {plain:.1} s"),
                met: ours <= plain + 2.0,
            });
        }
    }
    goals
}
