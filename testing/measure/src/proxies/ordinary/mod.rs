//! `cargo measure days`: [ordinary days](crate::days) with real processes, beside HAProxy, nginx and gunicorn alone.

pub(super) mod fronts;
pub mod small;

use std::{path::Path, time::Duration};

use futures_util::future::{join_all, try_join_all};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::time::{sleep, timeout};
use tonic::body::Body;

use self::fronts::{FRONTS, Front, Running, are_gunicorn};
use super::{
    Result, Rig,
    way::{self, Way},
};
use crate::{
    days::{Capacity, Day, Order, Protocol, Replay, Request, Route, caller},
    report::{Goal, Report, Row, Spread, Table},
};

const MAX_RATIO: f64 = 1.15;
/// The time from the first answer of a front until all its copies have started, and after the last reply until losers have ended.
const SETTLES_IN: Duration = Duration::from_secs(3);

/// How a day has gone through one front.
#[derive(Clone, Copy)]
struct Figures {
    mean_ms: f64,
    p99_ms: f64,
    failed: f64,
    work_s: f64,
    /// Requests that were answered before half of their hang was over.
    rescued: f64,
}

/// A day, and the rounds of all fronts.
struct Played {
    name: String,
    day: Day,
    rounds: Vec<(Front, Figures)>,
}

impl Played {
    fn spread(&self, front: Front, of: fn(&Figures) -> f64) -> Option<Spread> {
        Spread::of(self.rounds.iter().filter(|(it, _)| *it == front).map(|(_, figures)| of(figures)))
    }

    /// The median of the worse way of wardkeep, as a multiple of that of the better proxy.
    fn ratio(&self, of: fn(&Figures) -> f64) -> f64 {
        let median = |front| self.spread(front, of).map_or(f64::NAN, |it| it.median);
        median(Front::Up).max(median(Front::Proxy)) / median(Front::HaProxy).min(median(Front::Nginx))
    }
}

/// For each kind of site, the day of the first seed that has it and lasts 20 to 45 s.
fn generated_days() -> Vec<(String, Day)> {
    let first = |name: &str, fits: &dyn Fn(&Day) -> bool| {
        let is_short = |day: &Day| day.requests.last().is_some_and(|it| (20..45).contains(&it.at.as_secs()));
        let day =
            (0..).map(Day::generate).find(|day| day.servers.copies == 3 && is_short(day) && fits(day))?;
        Some((name.to_owned(), day))
    };
    let has = |day: &Day, route| day.requests.iter().any(|it| it.order.route == route);
    let is_gunicorn = |day: &Day| are_gunicorn(day.servers) && !day.is_declared && !has(day, Route::Chat);
    let is_pool = |day: &Day| matches!(day.servers.capacity, Capacity::Workers(2..)) && !day.is_declared;

    let bursts = first("gunicorn, bursts", &|day| is_gunicorn(day) && day.has_bursts);
    let declared =
        bursts.clone().map(|(name, day)| (name + ", workers declared", Day { is_declared: true, ..day }));
    let days = [
        first("gunicorn, a slow route", &|day| {
            is_gunicorn(day) && !day.has_bursts && has(day, Route::Report)
        }),
        bursts,
        declared,
        first("gRPC pools, token streams", &|day| {
            day.servers.protocol == Protocol::Grpc && is_pool(day) && has(day, Route::Chat)
        }),
        first("async, long polls", &|day| {
            day.servers.capacity == Capacity::Unlimited && has(day, Route::Poll)
        }),
    ];
    days.into_iter().flatten().collect()
}

/// Measures the group, with the first minute of a `trace` if there is one.
///
/// # Errors
/// Fails if the trace cannot be read, or a process does not start.
pub fn measure(rig: &Rig, trace: Option<(&Path, &Replay)>) -> Result<Report> {
    let days = match trace {
        Some((_, replay)) if replay.pause_ms > 0 => {
            return Err("--pause-ms is only simulated; use `cargo days`".into());
        }
        Some((file, replay)) => vec![(file.display().to_string(), replay.days(file)?.swap_remove(0))],
        None => generated_days(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut rows = Vec::new();
    for (name, day) in days {
        let mut row = Played { name, day, rounds: Default::default() };
        for round in 1..=rig.rounds {
            eprintln!("{}, round {round} of {}: {}", row.name, rig.rounds, row.day);
            runtime.block_on(play_round(rig, &FRONTS, &mut row))?;
        }
        rows.push(row);
    }
    Ok(report(rig, &rows))
}

/// All fronts run at the same time, so a stall of the machine hits all of them.
///
/// Returns them still running. Dropping them blocks the thread for seconds, which would stall a row that plays beside this one.
async fn play_round(rig: &Rig, fronts: &[(Front, &str)], row: &mut Played) -> Result<Vec<Caller>> {
    let day = &row.day;
    let mut callers = Vec::new();
    for &(front, name) in fronts {
        let running = front.start(rig, day).map_err(|error| format!("cannot start {name}: {error}"))?;
        callers.extend(running.map(|running| Caller::new(front, running, day.servers.protocol)));
    }
    try_join_all(callers.iter().map(Caller::until_ready)).await?;
    sleep(SETTLES_IN).await;
    let replies = join_all(callers.iter().map(|it| caller::play(day, |request| it.send(request)))).await;
    sleep(SETTLES_IN).await;

    for (Caller { front, running, .. }, replies) in callers.iter().zip(replies) {
        let (mean, p99) = caller::latency(day, &replies);
        let failed = replies.iter().filter(|reply| !reply.is_served).count() as f64;
        let work_s = running.work()?;
        let hung = day.requests.iter().zip(&replies).filter_map(|(it, reply)| Some((it.order.hang?, reply)));
        let rescued = hung.filter(|(hang, reply)| reply.took < hang.lasts / 2).count() as f64;
        eprintln!("  {front:?}: mean {mean:.1?}, p99 {p99:.1?}, {failed} failed, {work_s:.1} s of work");
        let [mean_ms, p99_ms] = [mean, p99].map(|time| time.as_secs_f64() * 1e3);
        row.rounds.push((*front, Figures { mean_ms, p99_ms, failed, work_s, rescued }));
    }
    Ok(callers)
}

struct Caller {
    client: Client<HttpConnector, Body>,
    front: Front,
    running: Running,
    protocol: Protocol,
}

impl Caller {
    fn new(front: Front, running: Running, protocol: Protocol) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client =
            Client::builder(TokioExecutor::new()).http2_only(protocol == Protocol::Grpc).build(connector);
        Self { client, front, running, protocol }
    }

    fn send(&self, request: Request) -> impl Future<Output = bool> + use<> {
        let protocol = self.protocol;
        let sent =
            request.message(protocol, &self.running.address).map(|message| self.client.request(message));
        async move {
            let Some(sent) = sent else { return false };
            let Ok(reply) = sent.await else { return false };
            caller::is_success(protocol, reply.map(Body::new)).await
        }
    }

    async fn until_ready(&self) -> Result<()> {
        let order = Order::new(Route::Page, Duration::ZERO);
        let answers = async {
            while !self.send(Request { at: Duration::ZERO, order, deadline: None }).await {
                sleep(Duration::from_millis(200)).await;
            }
        };
        let why = |_| format!("{:?} does not answer; is gunicorn installed in $WARDKEEP_PYTHON?", self.front);
        Ok(timeout(Duration::from_secs(60), answers).await.map_err(why)?)
    }
}

fn table(
    fronts: &[(Front, &str)],
    rows: &[Played],
    [name, unit, about]: [&str; 3],
    of: fn(&Figures) -> f64,
) -> Table {
    let row = |it: &Played| Row {
        name: it.name.clone(),
        cells: fronts.iter().map(|(front, _)| it.spread(*front, of)).collect(),
        ratio: None,
        also: Vec::new(),
    };
    Table {
        name: name.to_owned(),
        about: about.to_owned(),
        columns: fronts.iter().map(|(_, name)| format!("{name} in {unit}")).collect(),
        baseline: String::new(),
        also: Vec::new(),
        rows: rows.iter().map(row).collect(),
    }
}

fn report(rig: &Rig, rows: &[Played]) -> Report {
    let table = |name: &str, unit: &str, about: &str, of: fn(&Figures) -> f64| {
        table(&FRONTS, rows, [&format!("Ordinary days: {name}"), unit, about], of)
    };
    let about = "Nothing is broken, and a request costs the same at every server. All ways get the same requests at the same time, \
        each with three copies of its own. HAProxy and nginx choose the copy with the fewest connections. With *workers declared*, \
        wardkeep has `workers` and HAProxy has `maxconn`. *gunicorn alone* is `gunicorn -w 3`, whose workers share one queue. \
        Long polls do not count.";
    let tables = vec![
        table("mean", "ms", about, |it| it.mean_ms),
        table("p99", "ms", "The same runs.", |it| it.p99_ms),
        table("work", "s", "The time for which the servers have worked, also on hedges.", |it| it.work_s),
    ];

    let ours = rows
        .iter()
        .flat_map(|row| &row.rounds)
        .filter(|(front, _)| matches!(front, Front::Up | Front::Proxy));
    let failed: f64 = ours.map(|(_, figures)| figures.failed).sum();
    let goal = |name: &str, most: f64, of: fn(&Figures) -> f64| {
        let worst = rows.iter().max_by(|a, b| a.ratio(of).total_cmp(&b.ratio(of)))?;
        let ratio = worst.ratio(of);
        let what = format!(
            "{name} is at most {most} times that of the better of HAProxy and nginx; the worst is *{}*, with {ratio:.2}",
            worst.name
        );
        Some(Goal { what, met: ratio <= most })
    };
    let goals = [
        Some(Goal { what: format!("no request of wardkeep fails: {failed} did"), met: failed == 0.0 }),
        goal("the mean", MAX_RATIO, |it| it.mean_ms),
        goal("p99", MAX_RATIO, |it| it.p99_ms),
        goal("the work", 1.1, |it| it.work_s),
    ];
    let days = Vec::from_iter(rows.iter().map(|row| format!("* *{}*: {}.", row.name, row.day))).join("\n");
    Report {
        group: "days".into(),
        title: "Ordinary days".into(),
        command: format!("cargo measure days --rounds {}", rig.rounds),
        rounds: rig.rounds,
        tables,
        goals: goals.into_iter().flatten().collect(),
        notes: vec![days, way::versions(&[Way::HaProxy, Way::Nginx], "ordinary/fronts.rs")],
        ..Default::default()
    }
}
