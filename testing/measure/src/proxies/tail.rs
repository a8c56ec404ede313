//! The slowest calls of each way in each trouble.

use std::time::Duration;

use nix::{sys::signal::kill, unistd::Pid};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_client::testing::Dice;

use super::{
    Caller, Process, Result, Rig, addresses,
    server::{Conduct, python},
    trouble::{self, Trouble},
    way::{DEADLINE, METHOD, SLOW_METHOD, Setup, Way, direct},
};
use crate::report::{Goal, Report, Row, Spread, Table, number};

/// Calls in this time do not count.
const WARM_UP: Duration = Duration::from_secs(2);
/// A run is disturbed if the host of a virtual machine withholds more than this share of one core. That delays all processes
/// at once, and can make a tail several times as long.
const MAX_STOLEN: f64 = 0.05;
/// How often a disturbed run is repeated.
const REPEATS: u32 = 2;

/// Ways that are compared with each other.
struct Field {
    name: &'static str,
    ours: &'static [Way],
    /// Shown, but not held to the goals.
    others: &'static [Way],
    peers: &'static [Way],
}

const PROXIES: Field = Field {
    name: "Proxies",
    ours: &[Way::Proxy, Way::ProxyToNodes],
    others: &[],
    peers: &[Way::EnvoyHedged, Way::Envoy, Way::HaProxy, Way::Nginx],
};
const CLIENTS: Field = Field {
    name: "Clients",
    ours: &[Way::All, Way::AllToNodes, Way::Hedged],
    others: &[Way::Single],
    peers: &[Way::Tower],
};

impl Field {
    fn ways(&self) -> Vec<Way> {
        [self.ours, self.others, self.peers].concat()
    }
}

#[derive(Clone, Copy)]
struct Figures {
    /// The 99.9th and the 99th percentile in ms.
    tail: [f64; 2],
    failed: f64,
    /// For each call. NaN unless it is calm.
    attempts: f64,
}

/// The figures of one trouble.
struct Played {
    trouble: Trouble,
    name: &'static str,
    ways: Vec<(Way, Figures)>,
}

impl Played {
    fn of(&self, way: Way) -> Option<Figures> {
        self.ways.iter().find(|(it, _)| *it == way).map(|(_, figures)| *figures)
    }

    /// A figure of a way, divided by the lowest of the others.
    fn ratio(&self, way: Way, others: &[Way], figure: impl Fn(Figures) -> f64) -> Option<f64> {
        let best = others.iter().filter_map(|it| self.of(*it)).map(&figure).reduce(f64::min)?;
        Some(figure(self.of(way)?) / best)
    }
}

pub(super) fn measure(rig: &Rig, report: &mut Report) -> Result<()> {
    let mut ways = rig.chosen(&[PROXIES.ways(), CLIENTS.ways()].concat(), |way| way.name());
    ways.retain(|way| way.version().is_some());
    let has_python = python()
        .args(["-c", "import grpc_reflection, grpc_tools"])
        .output()
        .is_ok_and(|it| it.status.success());
    let mut rows = Vec::new();
    for (trouble, name) in rig.chosen(&trouble::ALL, |(_, name)| name) {
        if trouble == Trouble::Python && !has_python {
            report.notes.push("Skipped: Python servers, because Python has no grpcio.".to_owned());
            continue;
        }
        eprintln!("{name}");
        let mut row = Played { trouble, name, ways: Vec::new() };
        for way in ways.iter().filter(|way| trouble != Trouble::Python || !way.has_nodes()) {
            let figures @ Figures { tail: [p999, p99], failed, .. } = play_undisturbed(rig, trouble, *way)?;
            eprintln!("  {:16} p99 {p99:6.1}  p99.9 {p999:6.1}  failed {failed}", way.name());
            row.ways.push((*way, figures));
        }
        rows.push(row);
    }
    report.tables.extend([PROXIES, CLIENTS].iter().flat_map(|field| tables(rig, field, &rows)));
    report.goals.extend(goals(rig, &rows));
    Ok(())
}

/// Plays again after a disturbed run, whatever its figures are. The last run counts.
fn play_undisturbed(rig: &Rig, trouble: Trouble, way: Way) -> Result<Figures> {
    let mut repeats = 0;
    loop {
        let (before, begin) = (stolen_seconds()?, Instant::now());
        // A runtime of its own, so that no task of one run lives on into the next.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let figures = runtime.block_on(play(rig, trouble, way))?;
        let stolen = (stolen_seconds()? - before) / begin.elapsed().as_secs_f64();
        if stolen > MAX_STOLEN {
            eprintln!("  {:16} disturbed: the host withheld {:.0} % of a core", way.name(), stolen * 100.0);
        }
        if stolen <= MAX_STOLEN || repeats == REPEATS {
            return Ok(figures);
        }
        repeats += 1;
    }
}

/// The time for which the host has withheld cores since the machine started. proc_stat(5) has it in hundredths of a second.
fn stolen_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/stat")?;
    Ok(text.split_whitespace().nth(8).ok_or("/proc/stat has no steal time")?.parse::<f64>()? / 100.0)
}

async fn play(rig: &Rig, trouble: Trouble, way: Way) -> Result<Figures> {
    let (dir, lasts) = (tempfile::tempdir()?, Duration::from_secs_f64(f64::from(rig.calls) / trouble.rate()));
    let start = |conduct| match trouble {
        Trouble::Python => Conduct::start_in_python(&conduct, trouble.seconds()),
        _ => Conduct { is_node: way.has_nodes(), ..conduct }.start(rig),
    };
    let servers = trouble.servers(WARM_UP, lasts).into_iter().map(start).collect::<Result<Vec<_>>>()?;
    let (members, mut asides) = (addresses(&servers), Vec::new());
    for member in &members {
        asides.push(direct(member).await?);
    }
    let has_health = trouble != Trouble::Python;
    let setup = Setup { members: &members, clients: trouble.clients(), has_health, dir: dir.path() };
    let (callers, _proxies) = way.open(rig, &setup).await?;
    let begin = Instant::now();
    let ((mut took, calls), signalled) = tokio::join!(
        open_loop(rig, trouble, &callers, begin),
        signal(trouble, &servers, begin + WARM_UP, lasts)
    );
    signalled?;
    let mut arrived = if trouble == Trouble::Calm { 0.0 } else { f64::NAN };
    for aside in asides.iter().filter(|_| trouble == Trouble::Calm) {
        arrived += str::from_utf8(&aside((METHOD, "count".into())).await?)?.parse::<f64>()?;
    }
    took.sort();
    Ok(Figures {
        tail: [999, 990].map(|part| took[took.len() * part / 1_000].as_secs_f64() * 1e3),
        failed: took.iter().filter(|took| **took >= DEADLINE).count() as f64,
        attempts: arrived / calls,
    })
}

/// Makes the calls. Returns the times of those that count, from when each was due, and the number of all. A call that
/// fails counts with the deadline.
async fn open_loop(rig: &Rig, trouble: Trouble, callers: &[Caller], begin: Instant) -> (Vec<Duration>, f64) {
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
            counts.then_some(took)
        });
    }
    let all = calls.len() as f64;
    (calls.join_all().await.into_iter().flatten().collect(), all)
}

async fn signal(trouble: Trouble, servers: &[Process], begin: Instant, lasts: Duration) -> Result<()> {
    for (after, server, signal) in trouble.signals(lasts) {
        sleep_until(begin + after).await;
        kill(Pid::from_raw(servers[server].child.id().cast_signed()), signal)?;
    }
    Ok(())
}

fn tables(rig: &Rig, field: &Field, rows: &[Played]) -> [Table; 3] {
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
    let about = if field.name == PROXIES.name {
        format!(
            "Each cell is one run of {calls} calls after 2 s of warm-up, with new processes and the same seeds. A run is repeated, \
            up to {REPEATS} times, if the host of a virtual machine withholds its cores. Calls arrive at random, \
            and are timed from when they were due. A call that fails counts with its deadline of 1 s. {} The servers are plain tonic, or \
            with *nodes* wards that have no limit. wardkeep has its default settings. Envoy has least-request, retries, outlier \
            detection and health checks; *hedged* also has a hedge after 12 ms.",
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

fn goals(rig: &Rig, rows: &[Played]) -> Vec<Goal> {
    let below = || rows.iter().filter(|row| row.trouble != Trouble::Overload);
    // A goal of each row below capacity. `holds` is `None` if the row lacks a figure.
    let in_each_row = |what: String, holds: &dyn Fn(&Played) -> Option<bool>| {
        let (met, all) =
            below().filter_map(holds).fold((0, 0), |(met, all), it| (met + u32::from(it), all + 1));
        (all > 0).then(|| Goal { what: format!("{what}: in {met} of {all} rows"), met: met == all })
    };
    let is_near = |row: &Played, way, others: &[Way]| {
        Some(row.ratio(way, others, |it| it.tail[0])?.max(row.ratio(way, others, |it| it.tail[1])?) <= 1.1)
    };
    let find = |trouble| rows.iter().find(|row| row.trouble == trouble);
    let mut goals = Vec::new();
    let ours = [PROXIES.ours, CLIENTS.ours].concat();
    goals.extend(in_each_row("below capacity, no call of wardkeep fails".into(), &|row| {
        Some(ours.iter().filter_map(|way| row.of(*way)).all(|it| it.failed == 0.0))
    }));
    for (field, way) in
        [&PROXIES, &CLIENTS].iter().flat_map(|field| field.ours.iter().map(move |way| (field, *way)))
    {
        let what = format!("*{}* has a p99 and a p99.9 of at most 1.1 times the best peer's", way.name());
        goals.extend(in_each_row(what, &|row| is_near(row, way, field.peers)));
    }
    goals.extend(in_each_row("`All(2)` takes at most 1.1 times as long as `Single`".into(), &|row| {
        is_near(row, Way::All, &[Way::Single])
    }));
    let basic = trouble::ALL[..trouble::BASIC].iter();
    let ratios = basic.map(|(trouble, _)| find(*trouble)?.ratio(Way::Proxy, PROXIES.peers, |it| it.tail[0]));
    goals.extend(ratios.product::<Option<f64>>().map(|product| {
        let mean = product.powf(1.0 / trouble::BASIC as f64);
        let what = format!("over the first nine rows, the proxy's p99.9 is at most 0.85 of the best peer's, as a geometric mean: {mean:.2}");
        Goal { what, met: mean <= 0.85 }
    }));
    for (field, way) in [(PROXIES, Way::Proxy), (CLIENTS, Way::Hedged)] {
        goals.extend(find(Trouble::Calm).and_then(|row| row.of(way)).map(|Figures { attempts, .. }| Goal {
            what: format!("when calm, *{}* makes at most 1.1 attempts a call: {attempts:.2}", way.name()),
            met: attempts <= 1.1,
        }));
        // The best peer has the lowest negative number of successes.
        let successes = find(Trouble::Overload)
            .and_then(|row| row.ratio(way, field.peers, |it| it.failed - f64::from(rig.calls)));
        goals.extend(successes.map(|ratio| Goal {
            what: format!("above capacity, *{}* has at least 0.9 times the successful calls of the best peer: {ratio:.2}", way.name()),
            met: ratio >= 0.9,
        }));
    }
    goals
}
