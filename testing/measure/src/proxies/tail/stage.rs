//! One run: the servers and the proxy of a way, and the calls that they get.

use std::{fs, thread, time::Duration};

use nix::{sys::signal::kill, unistd::Pid};
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use wardkeep_client::testing::Dice;

use super::Field;
use crate::proxies::{
    Caller, METHOD, Process, Result, Rig, addresses,
    cpu::{CpuTimes, CpuUse},
    server::Conduct,
    trouble::Trouble,
    up,
    way::{DEADLINE, SLOW_METHOD, Setup, Way},
    work_log,
};

/// Calls in this time do not count.
const WARM_UP: Duration = Duration::from_secs(2);
/// An overload is judged from this time after its start.
const SETTLES_IN: Duration = Duration::from_secs(5);
/// Each way begins this much later than the one before. Otherwise their calls would be due at the same moments.
const STAGGER: Duration = Duration::from_millis(37);
const WORK_LOG: &str = "work.log";

/// Times are in ms. A call that fails counts with the deadline.
#[derive(Clone, Copy)]
pub(super) struct Figures {
    pub(super) p999: f64,
    pub(super) p99: f64,
    pub(super) failed: f64,
    /// See [`work_log::extra_percent`].
    pub(super) extra_work: f64,
    /// Of the calls after [`SETTLES_IN`]: the percentage that succeed, and their p99.
    pub(super) settled_successes: f64,
    pub(super) settled_p99: f64,
}

/// Runs the ways at the same time, each with its own servers and its own thread.
pub(super) fn play(
    rig: &Rig,
    field: &Field,
    trouble: Trouble,
    ways: &[Way],
    seed: u64,
) -> Result<(Vec<Figures>, CpuUse)> {
    let mut stages = Vec::new();
    for way in ways {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        stages.push((runtime.block_on(Stage::set(rig, field, trouble, *way, seed))?, runtime));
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
    seed: u64,
    lasts: Duration,
    callers: Vec<Caller>,
    _proxies: Vec<Process>,
    /// Those of the servers.
    pids: Vec<u32>,
    _servers: Vec<Process>,
    dir: TempDir,
}

impl Stage {
    async fn set(rig: &Rig, field: &Field, trouble: Trouble, way: Way, seed: u64) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let lasts = Duration::from_secs_f64(f64::from(rig.calls) / trouble.rate());
        let usual = Conduct {
            seed,
            is_node: field.has_nodes,
            is_http: field.is_http,
            work_log: Some(dir.path().join(WORK_LOG)),
            ..Conduct::default()
        };
        let conducts = trouble.servers(&usual, WARM_UP, lasts);
        let mut servers = Vec::new();
        for conduct in conducts.iter().filter(|_| !way.is_up()) {
            servers.push(conduct.start(rig)?);
        }
        let members = addresses(&servers);
        let setup = Setup {
            clients: trouble.clients(),
            has_health: field.has_nodes || trouble != Trouble::Python,
            usual_seconds: trouble.seconds(),
            ..Setup::new(&members, &conducts, dir.path())
        };
        for member in &members {
            setup.direct(member).await?;
        }
        let (callers, _proxies) = way.open(rig, &setup).await?;
        let pids = if way.is_up() {
            up::pids(dir.path(), conducts.len()).await?
        } else {
            servers.iter().map(|server| server.child.id()).collect()
        };
        Ok(Self { trouble, seed, lasts, callers, _proxies, pids, _servers: servers, dir })
    }

    async fn play(&self, rig: &Rig, begin: Instant) -> Result<Figures> {
        let (times, signalled) =
            tokio::join!(self.open_loop(rig.calls.max(1), begin), self.signal(begin + WARM_UP));
        signalled?;
        let mut took = Vec::from_iter(times.iter().map(|(_, took)| *took));
        took.sort();

        // When the load stops, calls that are still waiting are served late instead of refused. That is the end of a burst.
        let last = times.iter().map(|(due, _)| *due).max().unwrap_or(begin);
        let is_settled = |due: Instant| due >= begin + SETTLES_IN && due + DEADLINE < last;
        let settled = times.iter().filter(|(due, _)| is_settled(*due)).map(|(_, took)| *took);
        let mut served = Vec::from_iter(settled.clone().filter(|took| *took < DEADLINE));
        served.sort();
        Ok(Figures {
            p999: permille(&took, 999),
            p99: permille(&took, 990),
            failed: took.iter().filter(|took| **took >= DEADLINE).count() as f64,
            extra_work: work_log::extra_percent(&fs::read_to_string(self.dir.path().join(WORK_LOG))?),
            settled_successes: served.len() as f64 * 100.0 / settled.count().max(1) as f64,
            settled_p99: permille(&served, 990),
        })
    }

    /// Makes calls until so many count. Returns when those were due, and how long they took.
    async fn open_loop(&self, mut left: u32, begin: Instant) -> Vec<(Instant, Duration)> {
        let trouble = self.trouble;
        let (mut dice, mut due, mut calls) = (Dice::new(11 + self.seed), begin, JoinSet::new());
        while left > 0 {
            due += dice.until_next(trouble.rate());
            let is_slow = trouble == Trouble::TwoMethods && dice.chance(0.25);
            let (path, seconds) =
                if is_slow { (SLOW_METHOD, 0.2) } else { (METHOD, trouble.draw_seconds(&mut dice)) };
            let counts = due >= begin + WARM_UP && !is_slow;
            left -= u32::from(counts);
            sleep_until(due).await;
            let caller = &self.callers[dice.number() as usize % self.callers.len()];
            let call =
                timeout_at(due + DEADLINE, caller((path, format!("sleep {seconds} {}", calls.len()).into())));
            calls.spawn(async move {
                let took =
                    if matches!(call.await, Ok(Ok(_))) { due.elapsed().min(DEADLINE) } else { DEADLINE };
                counts.then_some((due, took))
            });
        }
        calls.join_all().await.into_iter().flatten().collect()
    }

    async fn signal(&self, begin: Instant) -> Result<()> {
        for (after, server, signal) in self.trouble.signals(self.lasts) {
            sleep_until(begin + after).await;
            kill(Pid::from_raw(self.pids[server].cast_signed()), signal)?;
        }
        Ok(())
    }
}

/// The time in ms within which so many of 1,000 calls have ended.
fn permille(sorted: &[Duration], part: usize) -> f64 {
    sorted.get(sorted.len() * part / 1_000).unwrap_or(&DEADLINE).as_secs_f64() * 1e3
}
