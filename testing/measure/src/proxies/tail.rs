//! The slowest calls of each way in each trouble.

use std::{thread, time::Duration};

use nix::{sys::signal::kill, unistd::Pid};
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_client::testing::Dice;

use super::{
    Caller, METHOD, Process, Result, Rig, addresses,
    cpu::{CpuTimes, CpuUse},
    server::{Conduct, python},
    trouble::{self, Trouble},
    up,
    way::{DEADLINE, SLOW_METHOD, Setup, Way},
};
use crate::report::{Goal, Report, Row, Spread, Table, number};

/// Calls in this time do not count.
const WARM_UP: Duration = Duration::from_secs(2);
/// An overload is judged from this time after its start.
const SETTLES_IN: Duration = Duration::from_secs(5);
/// Each way of a field begins this much later than the one before. Otherwise their calls would be due at the same moments.
const STAGGER: Duration = Duration::from_millis(37);
/// The report says so if the host of a virtual machine withholds more than this share of one core. That delays all processes
/// at once, and can make a tail several times as long.
const MAX_STOLEN: f64 = 0.05;
/// So many ways run at the same time. Seven, with their servers and callers, use up two cores.
const WAYS_AT_ONCE: usize = 3;
/// The report also says so if the cores are busier than this. Processes then wait for a core, and the row measures that.
const MAX_BUSY: f64 = 0.8;

/// Ways that are compared with each other.
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) has_nodes: bool,
    pub(super) ours: &'static [Way],
    /// Shown, but not held to the goals.
    pub(super) others: &'static [Way],
    pub(super) peers: &'static [Way],
}

const PROXIES: Field = Field {
    name: "Proxies",
    has_nodes: false,
    ours: &[Way::Up, Way::Proxy],
    others: &[],
    peers: &[Way::EnvoyHedged, Way::Envoy, Way::HaProxy, Way::Nginx],
};
const CLIENTS: Field = Field {
    name: "Clients",
    has_nodes: false,
    ours: &[Way::All, Way::Hedged],
    others: &[Way::Single],
    peers: &[Way::Tower],
};
const FIELDS: [Field; 4] = [
    PROXIES,
    CLIENTS,
    Field { name: "Proxies in front of nodes", has_nodes: true, ours: &[Way::Proxy], ..PROXIES },
    Field { name: "Clients of nodes", has_nodes: true, ..CLIENTS },
];

impl Field {
    pub(super) fn ways(&self) -> Vec<Way> {
        [self.ours, self.others, self.peers].concat()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Figures {
    /// The 99.9th and the 99th percentile in ms.
    pub(super) tail: [f64; 2],
    pub(super) failed: f64,
    /// For each call. NaN unless it is calm.
    attempts: f64,
    /// Of the calls after [`SETTLES_IN`]: the percentage that succeed, and their p99 in ms.
    settled: [f64; 2],
}

/// The figures of one field in one trouble.
pub(super) struct Played {
    pub(super) trouble: Trouble,
    pub(super) name: &'static str,
    ways: Vec<(Way, Figures)>,
}

impl Played {
    pub(super) fn of(&self, way: Way) -> Option<Figures> {
        self.ways.iter().find(|(it, _)| *it == way).map(|(_, figures)| *figures)
    }

    /// A figure of a way, divided by the lowest of the others.
    pub(super) fn ratio(&self, way: Way, others: &[Way], figure: impl Fn(Figures) -> f64) -> Option<f64> {
        let best = others.iter().filter_map(|it| self.of(*it)).map(&figure).reduce(f64::min)?;
        Some(figure(self.of(way)?) / best)
    }
}

pub(super) fn measure(rig: &Rig, report: &mut Report) -> Result<()> {
    let mut chosen = rig.chosen(&[PROXIES.ways(), CLIENTS.ways()].concat(), |way| way.name());
    chosen.retain(|way| way.version().is_some());
    let mut troubles = rig.chosen(&trouble::ALL, |(_, name)| name);
    let imports = python().args(["-c", "import grpc_reflection, grpc_tools"]).output();
    if !imports.is_ok_and(|it| it.status.success()) {
        report.notes.push("Skipped: Python servers, because Python has no grpcio.".to_owned());
        troubles.retain(|(trouble, _)| *trouble != Trouble::Python);
    }
    for field in rig.chosen(&FIELDS.each_ref(), |field| field.name) {
        let ways = Vec::from_iter(field.ways().into_iter().filter(|way| chosen.contains(way)));
        let rows = play_all(rig, field, &ways, &troubles, report)?;
        report.tables.extend(tables(rig, field, &rows));
        report.goals.extend(goals(field, &rows));
        add_overload(field, &rows, report);
    }
    Ok(())
}

/// Plays one trouble after the other. The report gets a note about rows in which CPU was short.
pub(super) fn play_all(
    rig: &Rig,
    field: &Field,
    ways: &[Way],
    troubles: &[(Trouble, &'static str)],
    report: &mut Report,
) -> Result<Vec<Played>> {
    let (mut rows, mut disturbed) = (Vec::new(), Vec::new());
    for &(trouble, name) in troubles.iter().filter(|_| !ways.is_empty()) {
        eprintln!("{}: {name}", field.name);
        // Those rows have many proxies, or servers that `up` cannot tell apart.
        let ways =
            Vec::from_iter(ways.iter().copied().filter(|way| !way.is_up() || !trouble.needs_whole_machine()));
        let takes_turns = trouble.needs_whole_machine() || trouble == Trouble::Overload;
        let groups = if takes_turns { ways.len() } else { ways.len().div_ceil(WAYS_AT_ONCE) };
        let mut played = Played { trouble, name, ways: Vec::new() };
        let mut worst = CpuUse::default();
        for first in 0..groups {
            // Ours come first among the ways, so this puts each of them beside peers.
            let together = Vec::from_iter(ways[first..].iter().copied().step_by(groups));
            let (figures, cpu) = play(rig, trouble, &together, field.has_nodes)?;
            played.ways.extend(together.into_iter().zip(figures));
            worst = CpuUse { busy: worst.busy.max(cpu.busy), stolen: worst.stolen.max(cpu.stolen) };
        }
        played.ways.sort_by_key(|(way, _)| ways.iter().position(|it| it == way));

        for (way, Figures { tail: [p999, p99], failed, settled, .. }) in &played.ways {
            eprintln!("  {:22} p99 {p99:6.1}  p99.9 {p999:6.1}  failed {failed}", way.name());
            if trouble == Trouble::Overload {
                eprintln!("    settled: {:.1} % succeed, p99 {:.0}", settled[0], settled[1]);
            }
        }
        eprintln!("  {worst}");
        if worst.stolen > MAX_STOLEN || worst.busy > MAX_BUSY {
            disturbed.push(format!("*{name}* ({worst})"));
        }
        rows.push(played);
    }
    if !disturbed.is_empty() {
        report.notes.push(format!("{}: CPU was short in these rows: {}.", field.name, disturbed.join("; ")));
    }
    Ok(rows)
}

/// Runs the ways at the same time, each with its own servers and its own thread.
fn play(rig: &Rig, trouble: Trouble, ways: &[Way], has_nodes: bool) -> Result<(Vec<Figures>, CpuUse)> {
    let mut stages = Vec::new();
    for way in ways {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        stages.push((runtime.block_on(Stage::set(rig, trouble, *way, has_nodes))?, runtime));
    }
    let before = CpuTimes::read()?;
    let begin = Instant::now();
    let figures = thread::scope(|scope| {
        let threads = Vec::from_iter((0..).zip(&stages).map(|(at, (stage, runtime))| {
            scope.spawn(move || {
                runtime.block_on(stage.play(rig, begin + STAGGER * at)).map_err(|it| it.to_string())
            })
        }));
        threads.into_iter().map(|it| Ok(it.join().map_err(|_| "a run has panicked")??)).collect::<Result<_>>()
    })?;
    Ok((figures, CpuTimes::read()?.since(before, begin.elapsed())))
}

/// The processes of one way in one trouble.
struct Stage {
    trouble: Trouble,
    lasts: Duration,
    callers: Vec<Caller>,
    /// Straight to each server.
    asides: Vec<Caller>,
    _proxies: Vec<Process>,
    /// Those of the servers.
    pids: Vec<u32>,
    _servers: Vec<Process>,
    _dir: TempDir,
}

impl Stage {
    async fn set(rig: &Rig, trouble: Trouble, way: Way, has_nodes: bool) -> Result<Self> {
        let (dir, lasts) =
            (tempfile::tempdir()?, Duration::from_secs_f64(f64::from(rig.calls) / trouble.rate()));
        let for_way = |conduct| Conduct { is_node: has_nodes, is_http: way.is_http(), ..conduct };
        let conducts = Vec::from_iter(trouble.servers(WARM_UP, lasts).into_iter().map(for_way));
        let start = |conduct: &Conduct| match trouble {
            Trouble::Python => conduct.start_in_python(rig, trouble.seconds(), dir.path()),
            _ => conduct.start(rig),
        };
        let servers =
            if way.is_up() { Vec::new() } else { conducts.iter().map(start).collect::<Result<_>>()? };
        let (members, mut asides) = (addresses(&servers), Vec::new());
        for member in &members {
            asides.push(way.direct(member).await?);
        }
        let has_health = has_nodes || trouble != Trouble::Python;
        let setup = Setup {
            members: &members,
            conducts: &conducts,
            clients: trouble.clients(),
            has_health,
            dir: dir.path(),
        };
        let (callers, _proxies) = way.open(rig, &setup).await?;
        let pids = if way.is_up() {
            up::pids(dir.path(), conducts.len()).await?
        } else {
            servers.iter().map(|server| server.child.id()).collect()
        };
        Ok(Self { trouble, lasts, callers, asides, _proxies, pids, _servers: servers, _dir: dir })
    }

    async fn play(&self, rig: &Rig, begin: Instant) -> Result<Figures> {
        let Self { trouble, lasts, .. } = *self;
        let ((times, calls), signalled) = tokio::join!(
            open_loop(rig, trouble, &self.callers, begin),
            signal(trouble, &self.pids, begin + WARM_UP, lasts)
        );
        signalled?;
        let mut arrived = if trouble == Trouble::Calm { 0.0 } else { f64::NAN };
        for aside in self.asides.iter().filter(|_| trouble == Trouble::Calm) {
            arrived += str::from_utf8(&aside((METHOD, "count".into())).await?)?.parse::<f64>()?;
        }
        let mut took = Vec::from_iter(times.iter().map(|(_, took)| *took));
        took.sort();

        // When the load stops, calls that are still waiting are served late instead of refused. That is the end of a burst.
        let last = times.iter().map(|(due, _)| *due).max().unwrap_or(begin);
        let is_settled = |due: Instant| due >= begin + SETTLES_IN && due + DEADLINE < last;
        let settled = times.iter().filter(|(due, _)| is_settled(*due)).map(|(_, took)| *took);
        let mut served = Vec::from_iter(settled.clone().filter(|took| *took < DEADLINE));
        served.sort();
        let p99 = served.get(served.len() * 99 / 100).unwrap_or(&DEADLINE);
        Ok(Figures {
            tail: [999, 990].map(|part| took[took.len() * part / 1_000].as_secs_f64() * 1e3),
            failed: took.iter().filter(|took| **took >= DEADLINE).count() as f64,
            settled: [served.len() as f64 * 100.0 / settled.count().max(1) as f64, p99.as_secs_f64() * 1e3],
            attempts: arrived / calls,
        })
    }
}

/// Makes the calls. Returns when those that count were due and how long they took, and the number of all. A call that
/// fails counts with the deadline.
async fn open_loop(
    rig: &Rig,
    trouble: Trouble,
    callers: &[Caller],
    begin: Instant,
) -> (Vec<(Instant, Duration)>, f64) {
    let (mut dice, mut due, mut calls, mut left) = (Dice::new(11), begin, JoinSet::new(), rig.calls.max(1));
    while left > 0 {
        due += dice.until_next(trouble.rate());
        let is_slow = trouble == Trouble::TwoMethods && dice.chance(0.25);
        let (path, seconds) = if is_slow { (SLOW_METHOD, 0.2) } else { (METHOD, trouble.seconds()) };
        let counts = due >= begin + WARM_UP && !is_slow;
        left -= u32::from(counts);
        sleep_until(due).await;
        let caller = &callers[dice.number() as usize % callers.len()];
        let call =
            timeout_at(due + DEADLINE, caller((path, format!("sleep {seconds} {}", calls.len()).into())));
        calls.spawn(async move {
            let took = if matches!(call.await, Ok(Ok(_))) { due.elapsed().min(DEADLINE) } else { DEADLINE };
            counts.then_some((due, took))
        });
    }
    let all = calls.len() as f64;
    (calls.join_all().await.into_iter().flatten().collect(), all)
}

async fn signal(trouble: Trouble, pids: &[u32], begin: Instant, lasts: Duration) -> Result<()> {
    for (after, server, signal) in trouble.signals(lasts) {
        sleep_until(begin + after).await;
        kill(Pid::from_raw(pids[server].cast_signed()), signal)?;
    }
    Ok(())
}

pub(super) fn tables(rig: &Rig, field: &Field, rows: &[Played]) -> [Table; 3] {
    let table = |what, unit, about: String, figure: fn(Figures) -> f64| Table {
        name: format!("{}: {what}", field.name),
        about,
        columns: field.ways().iter().map(|way| format!("{}{unit}", way.name())).collect(),
        baseline: String::new(),
        also: Vec::new(),
        rows: Vec::from_iter(rows.iter().map(|row| Row {
            name: row.name.to_owned(),
            cells: field.ways().iter().map(|way| Spread::of(row.of(*way).map(figure))).collect(),
            ratio: None,
            also: Vec::new(),
        })),
    };
    let calls = number(rig.calls.into());
    let about = if field.has_nodes {
        "The same, but each server is a node. Its ward has no limit, and the node does not know how many worker \
        slots it has.".to_owned()
    } else if field.name == PROXIES.name {
        format!(
            "Each row is one run of {calls} calls after 2 s of warm-up, with new processes. Up to {WAYS_AT_ONCE} proxies run at the same time, \
            each with its own servers and the same seeds. With 24 clients, with Python and at 125 %, \
            each runs alone. Calls arrive at random, \
            and are timed from when they were due. A call that fails counts with its deadline of 1 s. {} The servers are plain tonic. \
            *wardkeep* is `wardkeep proxy`. `wardkeep up` starts the same servers itself and may replace a bad one, and has no figure \
            with 24 proxies or Python. wardkeep has its default settings, and each proxy may make four attempts. Envoy has least-request, a retry budget of 20 %, \
            outlier detection and health checks; *hedged* also has a hedge after 12 ms.",
            trouble::ABOUT
        )
    } else {
        "The same calls from Rust, without a proxy. `All(2)` is the default of wardkeep's client, and `Hedged` has the adaptive \
        delay. tower has `p2c` with `PeakEwma`, and `hedge` at the 95th percentile."
            .to_owned()
    };
    [
        table("p99.9", " in ms", about, |it| it.tail[0]),
        table("p99", " in ms", "The same runs.".into(), |it| it.tail[1]),
        table("failed calls", "", format!("The same runs, of {calls} calls."), |it| it.failed),
    ]
}

/// Adds the table and the goals of the row above capacity.
pub(super) fn add_overload(field: &Field, rows: &[Played], report: &mut Report) {
    let Some(played) = rows.iter().find(|row| row.trouble == Trouble::Overload) else { return };
    let row = |(way, figures): &(Way, Figures)| Row {
        name: way.name().to_owned(),
        cells: figures.settled.map(|figure| Spread::of([figure])).into(),
        ratio: None,
        also: Vec::new(),
    };
    report.tables.push(Table {
        name: format!("{}: lasting overload", field.name),
        about: "The run with 125 % load, from 5 s after its start until 1 s before its end. About 80 % of the calls can succeed."
            .to_owned(),
        columns: vec!["successes in %".to_owned(), "their p99 in ms".to_owned()],
        baseline: String::new(),
        also: Vec::new(),
        rows: played.ways.iter().map(row).collect(),
    });

    let best = field.peers.iter().filter_map(|peer| Some(played.of(*peer)?.settled[0])).fold(0.0, f64::max);
    for (way, Figures { settled: [successes, p99], .. }) in
        played.ways.iter().filter(|it| field.ours.contains(&it.0))
    {
        let what = format!(
            "{}: under a lasting overload, *{}* has at least 0.9 of the best peer's successes, and a p99 of at most a third of the \
            deadline: {successes:.0} % beside {best:.0} %, and {p99:.0} ms",
            field.name,
            way.name()
        );
        report
            .goals
            .push(Goal { what, met: *successes >= best * 0.9 && *p99 <= DEADLINE.as_secs_f64() * 1e3 / 3.0 });
    }
}

/// The headline of a proxy.
pub(super) fn median_of_rows(proxy: Way, field: &Field, rows: &[Played]) -> Option<Goal> {
    let ratio = |row: &Played| Some((row.ratio(proxy, field.peers, |it| it.tail[0])?, row.name));
    let mut ratios =
        Vec::from_iter(rows.iter().filter(|row| row.trouble != Trouble::Overload).filter_map(ratio));
    ratios.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (worst, name) = ratios.last()?;
    let (median, _) = ratios[ratios.len() / 2];
    let what = format!(
        "in the median of {} rows below capacity, the p99.9 of *{}* is at most 0.9 of the row's best peer: {median:.2}. \
        The worst row is *{name}*, with {worst:.2}",
        ratios.len(),
        proxy.name()
    );
    Some(Goal { what, met: median <= 0.9 })
}

fn goals(field: &Field, rows: &[Played]) -> Vec<Goal> {
    let below = || rows.iter().filter(|row| row.trouble != Trouble::Overload);
    // A goal of each row below capacity. `holds` is `None` if the row lacks a figure.
    let in_each_row = |what: String, holds: &dyn Fn(&Played) -> Option<bool>| {
        let all = below().filter_map(holds).count();
        let missed = Vec::from_iter(
            below().filter(|row| holds(row) == Some(false)).map(|row| format!("*{}*", row.name)),
        );
        let result = match missed.len() {
            0 => format!("it holds in all {all} rows"),
            some => format!("it does not hold in {some} of {all} rows: {}", missed.join("; ")),
        };
        (all > 0).then(|| Goal { what: format!("{what}; {result}"), met: missed.is_empty() })
    };
    let is_near = |row: &Played, way, others: &[Way]| {
        Some(row.ratio(way, others, |it| it.tail[0])?.max(row.ratio(way, others, |it| it.tail[1])?) <= 1.1)
    };
    let find = |trouble| rows.iter().find(|row| row.trouble == trouble);
    let mut goals = Vec::from_iter(in_each_row("below capacity, no call of wardkeep fails".into(), &|row| {
        Some(field.ours.iter().filter_map(|way| row.of(*way)).all(|it| it.failed == 0.0))
    }));
    for &way in field.ours {
        let what = format!("*{}* has a p99 and a p99.9 of at most 1.1 times the best peer's", way.name());
        goals.extend(in_each_row(what, &|row| is_near(row, way, field.peers)));
    }
    goals.extend(in_each_row("`All(2)` takes at most 1.1 times as long as `Single`".into(), &|row| {
        is_near(row, Way::All, &[Way::Single])
    }));
    goals.extend([Way::Up, Way::Proxy].into_iter().filter_map(|way| median_of_rows(way, field, rows)));
    for way in [Way::Proxy, Way::Hedged] {
        goals.extend(find(Trouble::Calm).and_then(|row| row.of(way)).map(|Figures { attempts, .. }| Goal {
            what: format!("when calm, *{}* makes at most 1.1 attempts a call: {attempts:.2}", way.name()),
            met: attempts <= 1.1,
        }));
    }
    goals
        .into_iter()
        .map(|goal| Goal { what: format!("{}: {}", field.name.to_lowercase(), goal.what), ..goal })
        .collect()
}
