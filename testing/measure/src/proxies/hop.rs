//! The CPU that each proxy spends on a call.

use std::{fs, time::Duration};

use bytes::Bytes;
use tokio::{task::JoinSet, time::Instant};

use super::{
    Caller, METHOD, Process, Result, Rig, addresses,
    server::Conduct,
    way::{Setup, Way},
};
use crate::report::{Goal, Report, Row, Spread, Table};

const WAYS: [Way; 7] = [Way::Proxy, Way::Up, Way::Node, Way::Relay, Way::HaProxy, Way::Nginx, Way::Envoy];
const TURN: Duration = Duration::from_secs(1);

/// A kind of load, and its goal: at most `times` the CPU of the best of `peers`.
pub(super) struct Load {
    name: &'static str,
    in_flight: usize,
    bytes: usize,
    times: f64,
    peers: &'static [Way],
}

pub(super) const LOADS: [Load; 3] = [
    Load { name: "64 in flight", in_flight: 64, bytes: 100, times: 1.5, peers: &[Way::HaProxy] },
    Load {
        name: "one in flight",
        in_flight: 1,
        bytes: 100,
        times: 1.2,
        peers: &[Way::HaProxy, Way::Nginx, Way::Envoy],
    },
    Load { name: "8 of 1 MB in flight", in_flight: 8, bytes: 1_000_000, times: 1.0, peers: &[Way::Envoy] },
];
/// The goal for the memory at the first load.
const MIB: f64 = 25.0;

pub(super) fn measure(rig: &Rig, report: &mut Report) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let table = runtime.block_on(table(rig, &WAYS, Conduct::default()))?;
    for (way, who) in [(Way::Proxy, "the proxy"), (Way::Node, Way::Node.name())] {
        for (column, Load { name, times, peers, .. }) in LOADS.iter().enumerate() {
            let each = peers.iter().map(|peer| (table.median(peer.name(), column), peer.name()));
            let best = each.filter(|(cpu, _)| cpu.is_finite()).min_by(|a, b| a.0.total_cmp(&b.0));
            report.goals.extend(best.map(|(cpu, peer)| {
                let ratio = table.median(way.name(), column) / cpu;
                let what =
                    format!("with {name}, {who} uses at most {times} times the CPU of {peer}: {ratio:.2}");
                Goal { what, met: ratio <= *times }
            }));
        }
        let mib = table.median(way.name(), LOADS.len());
        let what = format!("with 64 in flight, {who} has at most {MIB} MiB: {mib:.1}");
        report.goals.push(Goal { what, met: mib <= MIB });
    }
    report.tables.push(table);
    Ok(())
}

pub(super) async fn table(rig: &Rig, all: &[Way], conduct: Conduct) -> Result<Table> {
    let dir = tempfile::tempdir()?;
    let servers = (0..3).map(|_| conduct.start(rig)).collect::<Result<Vec<_>>>()?;
    let members = addresses(&servers);
    let conducts = vec![conduct; servers.len()];
    let setup = Setup::new(&members, &conducts, dir.path());
    for member in &members {
        setup.direct(member).await?;
    }
    let mut ways = Vec::new();
    for way in rig.chosen(all, |way| way.name()).into_iter().filter(|way| way.version().is_some()) {
        ways.push((way, way.open(rig, &setup).await?, vec![Vec::new(); LOADS.len() + 1]));
    }
    for (column, load) in LOADS.iter().enumerate() {
        eprintln!("the hop: {}", load.name);
        // The first round is a warm-up.
        for round in 0..=rig.rounds {
            for (way, (callers, proxies), cells) in &mut ways {
                let before = cpu_micros(&proxies[0])?;
                let (calls, failed) = closed_loop(&callers[0], load).await;
                // Go's proxies now and then cut off the reply to a large upload.
                if failed > 0.0 && !matches!(way, Way::Caddy | Way::Traefik) || failed > calls / 10.0 {
                    return Err(
                        format!("{failed} of {calls} calls through {} have failed", way.name()).into()
                    );
                }
                cells[column].extend((round > 0).then_some((cpu_micros(&proxies[0])? - before) / calls));
                cells[LOADS.len()].extend((column == 0).then_some(resident_mib(&proxies[0])?));
            }
        }
    }
    let rows = ways.into_iter().map(|(way, _, cells)| {
        let cells: Vec<_> = cells.into_iter().map(Spread::of).collect();
        eprintln!(
            "  {:20} {}",
            way.name(),
            Vec::from_iter(cells.iter().flatten().map(Spread::to_string)).join("  ")
        );
        Row { name: way.name().to_owned(), cells, ratio: None, also: Vec::new() }
    });
    let columns = LOADS.iter().map(|load| format!("µs with {}", load.name));
    Ok(Table {
        name: "Proxies: CPU for a call".into(),
        about: "A tonic client keeps calls in flight to three plain tonic servers, which send each request back at once. A request has \
            100 bytes, or 1 MB. The proxies take turns of a second. The relay only passes streams on, and has one thread. The node has three \
            such servers as its copies, and reaches them over Unix sockets."
            .into(),
        columns: columns.chain(["MiB with 64 in flight".to_owned()]).collect(),
        baseline: String::new(),
        also: Vec::new(),
        rows: rows.collect(),
    })
}

/// Returns the number of calls, and how many of them have failed.
async fn closed_loop(caller: &Caller, load: &Load) -> (f64, f64) {
    let (text, end, mut loops) = (Bytes::from(vec![b'x'; load.bytes]), Instant::now() + TURN, JoinSet::new());
    for _ in 0..load.in_flight {
        let (caller, text) = (caller.clone(), text.clone());
        loops.spawn(async move {
            let (mut calls, mut failed) = (0.0, 0.0);
            while Instant::now() < end {
                failed += f64::from(caller((METHOD, text.clone())).await.is_err());
                calls += 1.0;
            }
            (calls, failed)
        });
    }
    loops
        .join_all()
        .await
        .into_iter()
        .fold((0.0, 0.0), |sum, (calls, failed)| (sum.0 + calls, sum.1 + failed))
}

/// The time that the threads of a process have run.
fn cpu_micros(process: &Process) -> Result<f64> {
    let threads = fs::read_dir(format!("/proc/{}/task", process.child.id()))?.flatten();
    let texts = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
    Ok(texts.filter_map(|text| text.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e3)
}

pub(super) fn resident_mib(process: &Process) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.child.id()))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
    Ok(kib.ok_or("the proxy has ended")?.parse::<f64>()? / 1024.0)
}
