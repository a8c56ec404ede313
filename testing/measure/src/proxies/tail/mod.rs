//! The slowest calls of each way in each trouble.
//!
//! [`stage`] plays one run, and [`tables`] turns the runs into tables and goals.

mod stage;
mod tables;

use std::thread::available_parallelism;

use self::stage::Figures;
use super::{
    Result, Rig,
    cpu::CpuUse,
    server::python,
    trouble::{self, Trouble},
    up,
    way::Way,
};
use crate::report::{Report, Spread};

/// The report says so if the host of a virtual machine withholds more than this share of one core. That delays all processes
/// at once, and can make a tail several times as long.
const MAX_STOLEN: f64 = 0.05;
/// If the cores are busier than this, processes wait for one, and a run measures that. It is played again with fewer ways at once.
const MAX_BUSY: f64 = 0.7;
/// Ways run at the same time while they get at most so many calls a second together, for each core.
const CALLS_OF_A_CORE: f64 = 750.0;

/// Ways that are compared with each other.
pub(super) struct Field {
    name: &'static str,
    about: &'static str,
    has_nodes: bool,
    is_http: bool,
    ours: &'static [Way],
    /// Shown, but not held to the goals.
    others: &'static [Way],
    peers: &'static [Way],
}

pub(super) const PROXIES: Field = Field {
    name: "Proxies",
    about: "The servers are plain tonic. *wardkeep* is `wardkeep proxy`. `wardkeep up` starts the same servers itself, may replace a bad \
        one, and is one entrance for all clients. Both have their default settings; *racing* is `policy = \"all\"` with three attempts. \
        Each other proxy may make four attempts. Envoy has least-request, a retry budget of 20 %, outlier detection and health checks. \
        *Envoy, hedged* is tuned to each row: it hedges after three usual times. *Envoy, racing* starts three attempts, 1 ms apart, in \
        all rows, and does not count as a peer.",
    has_nodes: false,
    is_http: false,
    ours: &[Way::Up, Way::Proxy, Way::UpRacing, Way::ProxyRacing],
    others: &[Way::UpReleased, Way::EnvoyRacing],
    peers: &[Way::EnvoyHedged, Way::HaProxy, Way::Nginx],
};
pub(super) const CLIENTS: Field = Field {
    name: "Clients",
    about: "The calls come from Rust, without a proxy. `All(2)` is the default of wardkeep's client, and `Hedged` has the adaptive \
        delay. tower has `p2c` with `PeakEwma`, and `hedge` at the 95th percentile.",
    ours: &[Way::All, Way::Hedged],
    others: &[Way::Single],
    peers: &[Way::Tower],
    ..PROXIES
};
const OF_NODES: &str =
    "Each server is a node. Its ward has no limit, and the node does not know how many worker slots it has.";
pub(super) const PROXIES_OF_NODES: Field = Field {
    name: "Proxies in front of nodes",
    about: OF_NODES,
    has_nodes: true,
    ours: &[Way::Proxy],
    others: &[],
    ..PROXIES
};
pub(super) const CLIENTS_OF_NODES: Field =
    Field { name: "Clients of nodes", about: OF_NODES, has_nodes: true, ..CLIENTS };
pub(super) const HTTP: Field = Field {
    name: "HTTP",
    about: "The requests are `GET`s, over HTTP/1.1 on both sides. wardkeep and Envoy are set up as for [gRPC](proxies.md#proxies-p999). \
        The others choose the least busy server, keep connections open, check health where they can, and make up to four attempts. \
        They cannot hedge. *HAProxy with a timeout* gives up an attempt after five usual times, so it fails each request that needs longer.",
    is_http: true,
    peers: &[Way::EnvoyHedged, Way::HaProxyWithTimeout, Way::HaProxy, Way::Nginx, Way::Caddy, Way::Traefik],
    ..PROXIES
};

impl Field {
    fn ways(&self) -> Vec<Way> {
        [self.ours, self.others, self.peers].concat()
    }
}

/// The runs of one field in one trouble.
struct Played {
    trouble: Trouble,
    name: &'static str,
    /// One for each way and seed.
    runs: Vec<(Way, Figures)>,
}

impl Played {
    /// A figure of a way over its seeds. `None` if the way has not run.
    fn spread(&self, way: Way, figure: fn(&Figures) -> f64) -> Option<Spread> {
        Spread::of(self.runs.iter().filter(|(it, _)| *it == way).map(|(_, figures)| figure(figures)))
    }

    fn median(&self, way: Way, figure: fn(&Figures) -> f64) -> Option<f64> {
        self.spread(way, figure).map(|it| it.median)
    }

    /// The p99.9 of a way, divided by the lowest of the peers.
    fn ratio(&self, way: Way, peers: &[Way]) -> Option<f64> {
        let tail = |way| self.median(way, |it| it.p999);
        Some(tail(way)? / peers.iter().filter_map(|peer| tail(*peer)).reduce(f64::min)?)
    }
}

pub(super) fn measure(rig: &Rig, fields: &[Field], report: &mut Report) -> Result<()> {
    let mut chosen = rig.chosen(&Vec::from_iter(fields.iter().flat_map(Field::ways)), |way| way.name());
    chosen.retain(|way| way.version().is_some());
    // A build during a run would disturb it.
    if chosen.contains(&Way::UpReleased) {
        up::last_release()?;
    }
    let mut troubles = rig.chosen(&trouble::ALL, |(_, name)| name);
    let imports = python().args(["-c", "import grpc_reflection, grpc_tools"]).output();
    if !imports.is_ok_and(|it| it.status.success()) {
        report.notes.push("Skipped: Python servers, because Python has no grpcio.".to_owned());
        troubles.retain(|(trouble, _)| *trouble != Trouble::Python);
    }
    for field in rig.chosen(&Vec::from_iter(fields), |field| field.name) {
        let ways = Vec::from_iter(field.ways().into_iter().filter(|way| chosen.contains(way)));
        if ways.is_empty() {
            continue;
        }
        let (mut rows, mut disturbed) = (Vec::new(), Vec::new());
        // Two cores cannot run 24 of each proxy for HTTP, and the Python servers speak gRPC.
        for &(trouble, name) in troubles.iter().filter(|(it, _)| !field.is_http || !it.needs_whole_machine())
        {
            eprintln!("{}: {name}", field.name);
            let (runs, cpu) = play_row(rig, field, &ways, trouble)?;
            let played = Played { trouble, name, runs };
            tables::print_row(&played, &ways);
            eprintln!("  {cpu}");
            if cpu.stolen > MAX_STOLEN || cpu.busy > MAX_BUSY {
                disturbed.push(format!("*{name}* ({cpu})"));
            }
            rows.push(played);
        }
        if !disturbed.is_empty() {
            report.notes.push(format!(
                "{}: CPU was short in these rows: {}.",
                field.name,
                disturbed.join("; ")
            ));
        }
        tables::add(rig, field, &rows, report);
    }
    Ok(())
}

/// Plays each way with each seed. Also returns the highest use of the CPU.
fn play_row(
    rig: &Rig,
    field: &Field,
    ways: &[Way],
    trouble: Trouble,
) -> Result<(Vec<(Way, Figures)>, CpuUse)> {
    let takes_turns = trouble.needs_whole_machine() || trouble == Trouble::Overload;
    let calls = CALLS_OF_A_CORE * available_parallelism()?.get() as f64;
    let mut at_once = if takes_turns { 1 } else { ways.len().min((calls / trouble.rate()) as usize) };
    let (mut runs, mut worst) = (Vec::new(), CpuUse::default());
    for seed in 0..rig.seeds {
        let mut left = ways.to_vec();
        while !left.is_empty() {
            // Ours come first among the ways, so this puts each of them beside peers.
            let together = Vec::from_iter(left.iter().copied().step_by(left.len().div_ceil(at_once)));
            let (figures, cpu) = stage::play(rig, field, trouble, &together, seed)?;
            if cpu.busy > MAX_BUSY && together.len() > 1 {
                at_once = together.len() - 1;
                eprintln!("  {cpu}; again, with {at_once} at once");
                continue;
            }
            left.retain(|way| !together.contains(way));
            runs.extend(together.into_iter().zip(figures));
            worst = CpuUse { busy: worst.busy.max(cpu.busy), stolen: worst.stolen.max(cpu.stolen) };
        }
    }
    Ok((runs, worst))
}
