//! Task wards: what happens after each kind of end, and how they are stopped.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use wardkeep_node::TaskWard;

use wardkeep_node::{Backoff, GroupSpec, Node, NodeError, Restart, Ward};
use wardkeep_proto::v1::{self, WardState};

use crate::support::*;

/// A group that restarts its wards almost at once, so that tests need not wait.
fn eager(intensity: u32) -> GroupSpec {
    let pause = Duration::from_millis(1);
    let backoff = Backoff { first: pause, max: pause, reset: Duration::from_secs(60) };
    GroupSpec { intensity, backoff, ..GroupSpec::new("eager") }
}

/// A task whose first incarnation ends with `end`. Later ones run until they are stopped.
fn ends_once(name: &str, end: fn() -> Result<(), wardkeep_proto::Error>) -> TaskWard {
    Ward::task(name, move |context| async move {
        if context.incarnation() == 1 {
            return end();
        }
        context.cancelled().await;
        Ok(())
    })
}

#[tokio::test]
async fn a_task_that_is_done_is_restarted_only_if_it_is_permanent() {
    let node = node([
        ends_once("permanent", || Ok(())),
        ends_once("transient", || Ok(())).restart(Restart::Transient),
        ends_once("temporary", || Ok(())).restart(Restart::Temporary),
    ]);
    with(node, async |node| {
        node.running("permanent", 2).await;
        let now = node
            .until(|now| {
                ["transient", "temporary"].iter().all(|w| find(now, w).state() == WardState::Stopped)
            })
            .await;
        assert_eq!((find(&now, "transient").incarnation, find(&now, "temporary").incarnation), (1, 1));
    })
    .await;
}

#[tokio::test]
async fn an_error_and_a_panic_are_failures_with_an_error_id() {
    let node = node([
        ends_once("errs", || Err(NodeError::Cancelled.into())).restart(Restart::Transient),
        ends_once("panics", || panic!("on purpose")).restart(Restart::Transient),
        ends_once("never again", || panic!("on purpose")).restart(Restart::Temporary),
    ]);
    with(node, async |node| {
        assert!(!node.running("errs", 2).await.last_error_id.is_empty());
        assert!(!node.running("panics", 2).await.last_error_id.is_empty());
        let now = node.until(|now| find(now, "never again").state() == WardState::Stopped).await;
        assert!(find(&now, "never again").status.contains("on purpose"));
    })
    .await;
}

#[tokio::test]
async fn a_task_that_stops_pulsing_is_replaced_and_an_idle_one_that_pulses_is_not() {
    let pulses = |context: wardkeep_node::WardContext, stop_after: usize| async move {
        for _ in 0..stop_after {
            context.pulse();
            tokio::select! {
                () = context.cancelled() => return Ok(()),
                () = tokio::time::sleep(Duration::from_millis(50)) => {}
            }
        }
        context.cancelled().await;
        Ok(())
    };
    let timeout = Duration::from_secs(2);
    let node = node([
        Ward::task("steady", move |context| pulses(context, 1_000)).pulse_timeout(timeout),
        Ward::task("tires", move |context| pulses(context, 2)).pulse_timeout(timeout),
        Ward::task("sleeps", async move |context| {
            context.sleep(Duration::from_secs(3_600)).await;
            Ok(())
        })
        .pulse_timeout(timeout),
        Ward::task("waits", async move |context| {
            context.wait(context.cancelled()).await;
            Ok(())
        })
        .pulse_timeout(timeout),
    ]);
    with(node, async |node| {
        node.running("tires", 2).await;
        for alive in ["steady", "sleeps", "waits"] {
            assert_eq!(node.running(alive, 1).await.incarnation, 1);
        }
    })
    .await;
}

#[tokio::test]
async fn a_task_whose_unit_of_work_hangs_is_replaced() {
    let node = node([Ward::task("worker", |context| async move {
        let _unit = (context.incarnation() == 1).then(|| context.work());
        context.cancelled().await;
        Ok(())
    })
    .stall_timeout(Duration::from_millis(200))]);
    with(node, async |node| {
        node.running("worker", 2).await;
    })
    .await;
}

#[tokio::test]
async fn a_task_that_ignores_its_cancellation_is_aborted_when_its_grace_is_over() {
    within(async {
        let dropped = Counter::default();
        let inside = dropped.clone();
        let mut node = node([Ward::task("stubborn", move |_| {
            let dropped = OnDrop(inside.clone());
            async move {
                let _dropped = dropped;
                std::future::pending().await
            }
        })
        .grace(Duration::from_millis(50))])
        .await;
        node.running("stubborn", 1).await;
        node.run.tell_to_stop();
        dropped.reaches(1).await;
        node.run.ended().await;
        assert_eq!(node.now().leaked_threads, 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_task_that_blocks_its_thread_is_left_behind_and_its_replacement_starts() {
    let gate = Gate::default();
    let inside = gate.clone();
    let node = node([Ward::task("blocks", move |context| {
        let gate = inside.clone();
        async move {
            if context.incarnation() == 1 {
                let _unit = context.work();
                gate.pass();
            }
            context.cancelled().await;
            Ok(())
        }
    })
    .stall_timeout(Duration::from_millis(200))
    .grace(Duration::from_millis(50))]);
    with(node, async |node| {
        node.running("blocks", 2).await;
        node.until(|now| now.leaked_threads == 1).await;
        gate.open();
        node.until(|now| now.leaked_threads == 0).await;
    })
    .await;
}

#[tokio::test]
async fn blocking_work_of_a_task_that_ended_is_told_to_stop() {
    let preempted = Counter::default();
    let inside = preempted.clone();
    let node = node([Ward::task("leaves work", move |context| {
        let preempted = inside.clone();
        async move {
            if context.incarnation() == 1 {
                drop(context.blocking(move |context| {
                    while context.preempt_point().is_ok() {
                        std::thread::yield_now();
                    }
                    preempted.add();
                }));
                return Ok(());
            }
            context.cancelled().await;
            Ok(())
        }
    })]);
    with(node, async |node| {
        preempted.reaches(1).await;
        node.running("leaves work", 2).await;
    })
    .await;
}

#[tokio::test]
async fn wards_stop_in_the_reverse_order_of_their_start() {
    within(async {
        let order = Arc::new(Mutex::new(Vec::new()));
        let ward = |name: &'static str| {
            let order = order.clone();
            Ward::task(name, move |context| {
                let order = order.clone();
                async move {
                    order.lock().unwrap().push(format!("+{name}"));
                    context.cancelled().await;
                    // Long enough for another ward to get in between, if all were stopped together.
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    order.lock().unwrap().push(format!("-{name}"));
                    Ok(())
                }
            })
        };
        let node = node([ward("a"), ward("b"), ward("c")]).await;
        for name in ["a", "b", "c"] {
            node.running(name, 1).await;
        }
        // "Running" only means that the tasks were spawned. Waits until all of them have started.
        while order.lock().unwrap().len() < 3 {
            tokio::task::yield_now().await;
        }
        node.stop().await;
        assert_eq!(order.lock().unwrap()[3..], ["-c", "-b", "-a"]);
    })
    .await;
}

#[tokio::test]
async fn a_ward_that_fails_too_often_is_quarantined_and_stays_down() {
    let starts = Counter::default();
    let inside = starts.clone();
    let hopeless = Ward::task("hopeless", move |_| {
        inside.add();
        async { Err(NodeError::Cancelled.into()) }
    });
    with(start(Node::builder("n").group(eager(3)).ward(hopeless.group("eager"))), async |node| {
        let now = node.until(|now| find(now, "hopeless").held).await;
        assert_eq!(find(&now, "hopeless").incarnation, 4, "the first start and three restarts");
        node.never(Duration::from_millis(500), |now| find(now, "hopeless").incarnation > 4).await;
        assert_eq!(starts.get(), 4);
    })
    .await;
}

#[tokio::test]
async fn repeated_restarts_have_growing_pauses() {
    let starts = Counter::default();
    let inside = starts.clone();
    let node = node([Ward::task("fails", move |_| {
        inside.add();
        async { Err(NodeError::Cancelled.into()) }
    })]);
    with(node, async |_| {
        starts.reaches(3).await;
        // From the third start on, there is a pause of at least 200 ms, so the ward does not spin.
        assert!(starts.get() <= 4);
    })
    .await;
}

#[tokio::test]
async fn a_status_line_is_in_the_snapshot() {
    let node = node([Ward::task("talks", |context| async move {
        context.set_status("indexing 3 of 7");
        context.cancelled().await;
        Ok(())
    })]);
    with(node, async |node| {
        node.until(|now| find(now, "talks").status == "indexing 3 of 7").await;
    })
    .await;
}

#[tokio::test]
async fn a_node_whose_future_is_dropped_stops_its_wards_even_if_its_handle_is_kept() {
    within(async {
        let dropped = Counter::default();
        let inside = dropped.clone();
        let node = Node::builder("n")
            .ward(Ward::task("t", move |context| {
                let dropped = OnDrop(inside.clone());
                async move {
                    let _dropped = dropped;
                    context.cancelled().await;
                    Ok(())
                }
            }))
            .bind("127.0.0.1:0")
            .await
            .unwrap();
        let handle = node.handle();
        let mut snapshots = handle.snapshots();
        let run = tokio::task::spawn(node.run_until(std::future::pending()));
        let is_running =
            |now: &Arc<wardkeep_node::NodeSnapshot>| find(now, "t").state() == v1::WardState::Running;
        snapshots.wait_for(is_running).await.unwrap();
        run.abort();
        dropped.reaches(1).await;
        snapshots.wait_for(|now| find(now, "t").state() == WardState::Stopped).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn an_error_during_a_stop_is_reported_unless_it_only_says_that_the_task_was_stopped() {
    let flushes = Ward::task("flushes", |context| async move {
        context.cancelled().await;
        Err(wardkeep_proto::error::Bug::because("the last batch is lost"))
    });
    let obeys = Ward::task("obeys", |context| async move {
        context.cancelled().await;
        Ok(context.preempt_point()?)
    });
    let hangs = Ward::task("hangs", |_| std::future::pending()).grace(Duration::from_millis(10));
    let node = within(node([flushes, obeys, hangs])).await;
    let snapshots = node.handle.snapshots();
    within(node.all_running()).await;
    within(node.stop()).await;

    let last = snapshots.borrow().clone();
    assert_eq!(find(&last, "flushes").status, "the last batch is lost");
    assert_eq!(find(&last, "flushes").crashes, None);
    assert!(find(&last, "hangs").status.contains("within its grace"));
    assert_eq!(find(&last, "obeys").status, "");
}
