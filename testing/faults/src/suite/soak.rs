//! Injects random faults into one cluster under load for a long time. No call may fail, and nothing may grow.
//!
//! The supervisor and the node `formula` are never killed, so that their use of resources can be compared
//! between the beginning and the end. All other faults affect them too.

use std::{path::Path as FilePath, time::Duration};

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};
use wardkeep_kit::{Usage, usage};

use crate::{
    Context as _, Outcome,
    answer::Path,
    attack,
    cluster::{Cluster, Options, PATIENCE},
    load::{Load, Pace, Tally},
    pb::{Kind, Trouble},
    process::signal,
    proxy::Faults,
};

/// Pause between two faults. It is long enough that no group exceeds its restart intensity.
const PAUSE: Duration = Duration::from_secs(6);
/// Differences up to these do not count as growth: memory, files and threads vary from one moment to the
/// next.
const SLACK_BYTES: u64 = 32 << 20;
const SLACK_FILES: usize = 24;
const SLACK_THREADS: usize = 8;
/// Size limit of the history, and room for its write-ahead log.
const HISTORY: u64 = 4 << 20;
const HISTORY_LOG: u64 = 8 << 20;

/// A fault of one node.
#[derive(Clone, Copy, Debug)]
enum RandomFault {
    Kill,
    Terminate,
    Freeze,
    Partition,
    Late,
    Reset,
    Panic,
    Block,
    Flap,
    RapidReset,
    Garbage,
    Silent,
}

/// The faults that a node's process survives.
const NON_FATAL: [RandomFault; 10] = [
    RandomFault::Freeze,
    RandomFault::Partition,
    RandomFault::Late,
    RandomFault::Reset,
    RandomFault::Panic,
    RandomFault::Block,
    RandomFault::Flap,
    RandomFault::RapidReset,
    RandomFault::Garbage,
    RandomFault::Silent,
];

/// Resources that are in use at one moment.
#[derive(Debug)]
struct Sample {
    supervisor: Usage,
    node: Usage,
    suite: Usage,
    history: u64,
}

/// The result of a soak.
#[derive(Debug)]
pub struct SoakReport {
    /// Resources at the first sample and at the end, one line each.
    pub lines: Vec<String>,
    /// What did not hold.
    pub broken: Vec<String>,
}

/// Injects faults for this long. The seed determines which. `say` gets a line about once a minute.
///
/// # Errors
/// Fails if the cluster does not start, or does not become healthy after a fault.
pub async fn run(program: &FilePath, time: Duration, seed: u64, say: impl Fn(&str)) -> Outcome<SoakReport> {
    let config = format!("[history]\nmax_bytes = \"{HISTORY}B\"\n");
    let options = Options { proxies: true, restart_on_panic: true, config, ..Options::default() };
    let cluster = Cluster::start(program, options, seed).await?;
    let pace = Pace { rate: 100, ..Pace::default() };
    let load = Load::begin(&cluster.uri(), pace, seed)?;
    let mut rng = fastrand::Rng::with_seed(seed);
    let begun = Instant::now();
    // The first sample is taken only now. Before, memory grows once: code is loaded, caches fill up, and the
    // allocator keeps what some faults have used.
    let warm = (time / 3).min(Duration::from_secs(600));
    let (mut first, mut faults, mut last_line) = (None, 0, begun);
    while begun.elapsed() < time {
        let (fault, path) = choose(&mut rng);
        let what = format!("fault {faults}, {fault:?} of {path}");
        inject(&cluster, fault, path, rng.u64(..)).await.context(&what)?;
        cluster.wait_until_healthy(PATIENCE).await.context(&what)?;
        faults += 1;
        sleep(PAUSE).await;
        if begun.elapsed() >= warm && first.is_none() {
            first = Some(sample(&cluster).await?);
        }
        if last_line.elapsed() > Duration::from_secs(60) {
            last_line = Instant::now();
            say(&line(begun.elapsed(), faults, &load.tally(), &sample(&cluster).await?));
        }
    }
    let last = sample(&cluster).await?;
    let tally = load.stop().await;
    cluster.stop().await?;
    let first =
        first.ok_or_else(|| crate::SuiteError("the soak was too short for a comparison".to_owned()))?;
    let mut broken = grown(&first, &last);
    if tally.failed + tally.wrong + tally.lost > 0 {
        broken.push(format!(
            "failed {}, wrong {}, lost {}: {:?}",
            tally.failed, tally.wrong, tally.lost, tally.failures
        ));
    }
    let lines = vec![line(warm, 0, &Tally::default(), &first), line(begun.elapsed(), faults, &tally, &last)];
    Ok(SoakReport { lines, broken })
}

fn choose(rng: &mut fastrand::Rng) -> (RandomFault, Path) {
    let path = Path::ALL[rng.usize(0..3)];
    let fatal = path != Path::Formula && rng.u8(0..4) == 0;
    let fault = match fatal {
        true => [RandomFault::Kill, RandomFault::Terminate][rng.usize(0..2)],
        false => NON_FATAL[rng.usize(0..NON_FATAL.len())],
    };
    (fault, path)
}

async fn inject(cluster: &Cluster, fault: RandomFault, path: Path, seed: u64) -> Outcome<()> {
    const METHOD: &str = "/wardkeep.faults.v1.Answer/AskOnce";
    let place = cluster.place(path);
    let state = cluster.node_state(path).await?;
    let proxies = || [&place.clients, &place.supervisor].into_iter().flatten();
    let for_a_while = async |faults: Faults, time| {
        proxies().for_each(|proxy| proxy.set(faults.clone()));
        sleep(time).await;
        proxies().for_each(|proxy| proxy.set(Faults::default()));
    };
    let trouble = |kind: Kind, millis| Trouble { kind: kind.into(), millis, times: 1 };
    let restarted = |before: String| {
        cluster.until(PATIENCE, move |now| now.get(path.name()).is_some_and(|state| state.boot != before))
    };
    match fault {
        RandomFault::Kill => {
            signal(state.pid, Signal::SIGKILL)?;
            restarted(state.boot).await?;
        }
        RandomFault::Terminate => {
            signal(state.pid, Signal::SIGTERM)?;
            restarted(state.boot).await?;
        }
        RandomFault::Freeze => {
            signal(state.pid, Signal::SIGSTOP)?;
            sleep(Duration::from_secs(4)).await;
            signal(state.pid, Signal::SIGCONT)?;
        }
        RandomFault::Partition => for_a_while(Faults::partition(), Duration::from_secs(4)).await,
        RandomFault::Late => {
            let late = Faults::late(Duration::from_millis(30), Duration::from_millis(25));
            for_a_while(late, Duration::from_secs(3)).await;
        }
        RandomFault::Reset => proxies().for_each(|proxy| proxy.reset_share(1.0)),
        RandomFault::Panic => cluster.trouble(path, trouble(Kind::Panic, 0)).await?,
        RandomFault::Block => cluster.trouble(path, trouble(Kind::BlockThread, 3_000)).await?,
        RandomFault::Flap => cluster.trouble(path, trouble(Kind::Flap, 0)).await?,
        RandomFault::RapidReset => {
            attack::rapid_reset(place.address, METHOD, 500).await.context("rapid reset")?;
        }
        RandomFault::Garbage => {
            attack::garbage(place.address, METHOD, seed).await.context("garbage")?;
        }
        RandomFault::Silent => drop(attack::silent(cluster.address(), 50).await),
    }
    Ok(())
}

async fn sample(cluster: &Cluster) -> Outcome<Sample> {
    let node = cluster.node_state(Path::Formula).await?.pid;
    let size = |name: &str| std::fs::metadata(cluster.data_dir().join(name)).map_or(0, |file| file.len());
    Ok(Sample {
        supervisor: usage(cluster.supervisor_pid().unwrap_or(0)),
        node: usage(node),
        suite: usage(std::process::id()),
        history: size("history.db") + size("history.db-wal"),
    })
}

fn line(at: Duration, faults: u32, tally: &Tally, sample: &Sample) -> String {
    let of =
        |usage: &Usage| format!("{} MiB {} fds {} threads", usage.bytes >> 20, usage.files, usage.threads);
    format!(
        "{:>5} s  {faults} faults, {} calls, {} failed, {} wrong, {} lost; supervisor {}; node {}; suite {}; \
         history {} KiB",
        at.as_secs(),
        tally.calls,
        tally.failed,
        tally.wrong,
        tally.lost,
        of(&sample.supervisor),
        of(&sample.node),
        of(&sample.suite),
        sample.history >> 10
    )
}

/// Says what uses more at the end than at the beginning.
fn grown(first: &Sample, last: &Sample) -> Vec<String> {
    let mut broken = Vec::new();
    let pairs = [
        ("the supervisor", first.supervisor, last.supervisor),
        ("the node", first.node, last.node),
        ("the suite", first.suite, last.suite),
    ];
    for (who, first, last) in pairs {
        let more = last.bytes > first.bytes + first.bytes / 4 + SLACK_BYTES
            || last.files > first.files + SLACK_FILES
            || last.threads > first.threads + SLACK_THREADS;
        if more {
            broken.push(format!("{who} has grown from {first:?} to {last:?}"));
        }
    }
    if last.history > HISTORY + HISTORY_LOG {
        broken.push(format!("the history has grown to {} KiB", last.history >> 10));
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_faults_and_formula_is_never_killed() {
        let faults = |seed| {
            let mut rng = fastrand::Rng::with_seed(seed);
            (0..500).map(|_| choose(&mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(format!("{:?}", faults(1)), format!("{:?}", faults(1)));
        assert_ne!(format!("{:?}", faults(1)), format!("{:?}", faults(2)));
        let killed = |(fault, path): &(RandomFault, Path)| {
            *path == Path::Formula && matches!(fault, RandomFault::Kill | RandomFault::Terminate)
        };
        assert!(!faults(3).iter().any(killed));
        assert!(faults(3).iter().any(|(fault, _)| matches!(fault, RandomFault::Kill)));
    }

    #[test]
    fn growth_is_reported() {
        let sample = |bytes, files| {
            let usage = Usage { bytes, files, ..Usage::default() };
            Sample { supervisor: usage, node: usage, suite: usage, history: 0 }
        };
        assert!(grown(&sample(1 << 20, 10), &sample(2 << 20, 20)).is_empty());
        assert_eq!(grown(&sample(1 << 20, 10), &sample(1 << 30, 10)).len(), 3);
        assert_eq!(grown(&sample(1 << 20, 10), &sample(1 << 20, 100)).len(), 3);
    }
}
