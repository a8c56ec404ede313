//! Four copies under load, while they are killed at random. These tests are short, unless `WARDKEEP_LONG=1` is set: then the
//! calls go on for 5 minutes, and there are 10,000 jobs.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};
use wardkeep_client::{Job, Jobs};
use wardkeep_kit::{long, scaled, within_time};

use super::*;

const KEYS: &str = "serve = true\ncopies = 4";

const LIMIT: Duration = Duration::from_secs(900);

/// Kills a copy after a random pause, and once all four are ready. Returns when.
async fn kill_one(lab: &Lab, node: &Client) -> (u32, std::ops::Range<Instant>) {
    sleep(Duration::from_millis(fastrand::u64(1_000..2_000))).await;
    lab.ready("n", 1).await;
    let (pid, sent) = (node.ask("pid").await.pid, Instant::now());
    signal(pid, Signal::SIGKILL);
    // Its sockets are open until its last thread has ended. Only then can it be reaped.
    until(|| !is_listed(pid)).await;
    (pid, sent..Instant::now())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_calls_whose_outcome_is_unknown_fail_while_copies_are_killed_and_replaced() {
    // The long run keeps its rate, however little of the machine it gets.
    if long() {
        wardkeep_kit::alone();
    }
    let Some(mut lab) = Lab::start().await else { return };
    // A machine that runs other tests, too, may be overloaded. That is not what this one is about.
    let keys = scaled("serve = { concurrency = 10000 }\ncopies = 4", KEYS);
    let node = within(lab.node("n", WORKER, keys)).await;
    let (mut calls, mut kills, mut version) = (JoinSet::new(), HashMap::new(), 1);
    // There, a steady rate would pile up calls without end.
    let callers = Arc::new(Semaphore::new(scaled(16, Semaphore::MAX_PERMITS)));
    let load = async {
        let mut ticks = interval(Duration::from_millis(5));
        ticks.set_missed_tick_behavior(scaled(MissedTickBehavior::Skip, MissedTickBehavior::Burst));
        for (number, method) in ["Do", "Once"].into_iter().cycle().enumerate() {
            ticks.tick().await;
            let caller = callers.clone().acquire_owned().await;
            let (begun, call) =
                (Instant::now(), node.call(method, &format!("note {} {number} 0.02", lab.site.path(method))));
            calls.spawn(async move {
                let _caller = caller;
                (method, number, call.await, begun..Instant::now())
            });
        }
    };
    let faults = async {
        let end = Instant::now() + Duration::from_secs(scaled(1, 300));
        while Instant::now() < end {
            for _ in 0..4 {
                kills.extend([kill_one(&lab, &node).await]);
            }
            lab.ok("ward restart work -y --timeout 2m").await;
            version += 1;
            lab.describe("n", WORKER, &format!("{keys}\nenv = {{ VERSION = '{version}' }}"));
            lab.ok("config apply n -y --timeout 2m").await;
            assert_eq!(node.ask("pid").await.version, version.to_string());
        }
    };
    within_time(LIMIT, during(load, faults)).await;
    let calls = within(calls.join_all()).await;
    let (lines, mut ran_in) = (lab.site.lines("Once"), HashMap::new());
    for (number, pid) in lines.iter().filter_map(|line| line.split_once(' ')) {
        assert!(
            ran_in.insert(number.parse::<usize>().unwrap(), pid.parse::<u32>().unwrap()).is_none(),
            "{number} ran twice"
        );
    }
    let mut failed = 0;
    for (method, number, result, time) in &calls {
        let Err(status) = result else { continue };
        assert_eq!((*method, &*reason(status)), ("Once", "OUTCOME_UNKNOWN"), "{status:?}");
        // It ran in a copy that was killed, or was on its way to one. A process takes a moment to die.
        let at_a_kill = || {
            kills.values().any(|at| at.start < time.end && time.start < at.end + Duration::from_millis(500))
        };
        assert!(ran_in.get(number).map_or_else(at_a_kill, |pid| kills.contains_key(pid)), "{status:?}");
        failed += 1;
    }
    eprintln!(
        "{} calls, {} kills, {} rolling restarts: {failed} with an unknown outcome",
        calls.len(),
        kills.len(),
        2 * (version - 1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `.ci/run long` runs it"]
async fn all_jobs_are_done_while_copies_are_killed() {
    let Some(mut lab) = Lab::start().await else { return };
    let node = within(lab.node("n", WORKER, KEYS)).await;
    let (count, mut kills) = (scaled(1_000, 10_000), 0);
    let job = |number| {
        Job::call("test.Work/Do", &format!("note {} {number} 0.2", lab.site.path("done"))).repeatable()
    };
    Jobs::at(&lab.site.uri()).unwrap().add_all((0..count).map(job)).await.unwrap();
    within_time(LIMIT, async {
        loop {
            kill_one(&lab, &node).await;
            kills += 1;
            let counts = lab.site.fleet().await.supervisor.unwrap().job_queues.remove(0).counts;
            assert!(counts.iter().all(|it| it.state() != v1::JobState::Dead), "{counts:?}");
            if counts.iter().all(|it| it.state() == v1::JobState::Done) {
                break;
            }
        }
    })
    .await;
    let runs = lab.site.lines("done");
    assert_eq!(runs.iter().map(|line| line.split(' ').next()).collect::<HashSet<_>>().len(), count);
    eprintln!("{count} jobs, {kills} kills, {} runs", runs.len());
}
