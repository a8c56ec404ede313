//! Restarts after a crash, within one process.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, oneshot},
    task::JoinSet,
};
use wardkeep_node::{Node, TaskWard, Ward};
use wardkeep_proto::Error;
use wardkeep_steward::{Backoff, GroupSpec};

use super::{percentiles, probe::CrashProbe, runtime, time_restarts};
use crate::{
    beside::{Contestant, LATENCY, side_by_side},
    erlang, peers,
    report::Table,
};

const WARDKEEP: &str = "wardkeep: a task ward panics";
const JOIN_SET: &str = "tokio: a JoinSet whose owner spawns again";
const TIMES: usize = 200;
/// Crashes per node. A node may restart about this many wards at once before its restart budget is used up.
const OF_ONE_NODE: usize = 40;

pub const NOTE: &str = "What bounds a local restart: wardkeep takes the stack of the panic for its error, \
    and wakes the steward's thread. A bare JoinSet and ractor do neither. The steward has a thread of its \
    own, so that a node can heal even if the runtime of its wards is stuck. It counts the restart against \
    the limits. Logging and recording happen after the start. After a panic, capturing the stack takes a \
    tenth of the time, unwinding and the error a fifth, waking the steward's thread a fifth, the decision \
    and its record three tenths, and starting the ward on its own thread a fifth. The row of a ward that \
    returns an error shows what unwinding adds.";

/// A group without pauses between restarts, and without a limit. The benchmark measures single restarts, not
/// a series.
pub fn group(name: &str) -> GroupSpec {
    let none = Backoff { first: Duration::ZERO, max: Duration::ZERO, ..Backoff::default() };
    GroupSpec { intensity: u32::MAX, backoff: none, ..GroupSpec::new(name) }
}

pub fn table(rounds: usize) -> Table {
    let about = "The time from just before the panic to the first statement of the new run, 200 times a \
        round, with a pause before each. Nothing is printed, and the log goes to a writer that only counts.";
    let mut contestants = vec![
        Contestant::new(JOIN_SET, || percentiles(runtime().block_on(join_set()))),
        Contestant::new(WARDKEEP, || wardkeep(true)),
        Contestant::new("wardkeep: a task ward returns an error", || wardkeep(false)),
        Contestant::new("ractor: a supervisor that spawns again", || {
            percentiles(runtime().block_on(async {
                let (probe, mut began) = CrashProbe::new();
                let crash = peers::ractor::heal(probe).await;
                time_restarts(TIMES, &mut began, crash).await
            }))
        }),
        Contestant::new("kameo: a supervised actor", || {
            percentiles(runtime().block_on(async {
                let (probe, mut began) = CrashProbe::new();
                let crash = peers::kameo::heal(probe).await;
                time_restarts(TIMES, &mut began, crash).await
            }))
        }),
    ];
    if erlang::is_here() {
        contestants.push(Contestant::new("Erlang/OTP: a supervisor's child", || {
            erlang::figures(&["heal", &TIMES.to_string()])
        }));
    }
    side_by_side(("From a crash to running again", about), &LATENCY, JOIN_SET, rounds, contestants)
}

async fn join_set() -> Vec<f64> {
    let (probe, mut began) = CrashProbe::new();
    let go = Arc::new(Notify::new());
    let wait = go.clone();
    let task = move || {
        let (probe, wait) = (probe.clone(), wait.clone());
        async move {
            probe.mark_running();
            wait.notified().await;
            probe.crash()
        }
    };
    let owner = tokio::task::spawn(async move {
        let mut tasks = JoinSet::<()>::new();
        tasks.spawn(task());
        while let Some(Err(_)) = tasks.join_next().await {
            tasks.spawn(task());
        }
    });
    let took = time_restarts(TIMES, &mut began, || go.notify_one()).await;
    owner.abort();
    took
}

fn wardkeep(panics: bool) -> Vec<f64> {
    let runtime = runtime();
    let took = (0..TIMES / OF_ONE_NODE).flat_map(|_| runtime.block_on(on_a_node(panics))).collect();
    percentiles(took)
}

/// A ward that crashes on request.
pub fn fragile(probe: CrashProbe, go: Arc<Notify>, panics: bool) -> TaskWard {
    Ward::task("fragile", move |_| {
        let (probe, go) = (probe.clone(), go.clone());
        async move {
            probe.mark_running();
            go.notified().await;
            if panics {
                probe.crash();
            }
            probe.mark_crash();
            Err::<(), _>(Error::from(crate::errors::failure()))
        }
    })
    .group("fragile")
}

async fn on_a_node(panics: bool) -> Vec<f64> {
    let (probe, mut began) = CrashProbe::new();
    let go = Arc::new(Notify::new());
    let node = Node::builder("alone").ward(fragile(probe, go.clone(), panics)).group(group("fragile"));
    let node = node.bind("127.0.0.1:0").await.expect("the node starts");
    let (stop, stopped) = oneshot::channel::<()>();
    let hosting = tokio::task::spawn(node.run_until(async { drop(stopped.await) }));
    let took = time_restarts(OF_ONE_NODE, &mut began, || go.notify_one()).await;
    drop(stop);
    hosting.await.expect("the task does not panic").expect("the node stops without an error");
    took
}
