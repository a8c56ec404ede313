//! The program's panic hook sees the panics of wards. Rust's own prints them only if no log does.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use wardkeep_node::{Restart, Ward};
use wardkeep_proto::v1::{self, WardState};

use crate::support::*;

#[tokio::test]
async fn the_panic_hook_of_the_program_runs_for_all_panics() {
    static PRINTED: AtomicU64 = AtomicU64::new(0);
    let Some(()) = wardkeep_kit::own_process() else { return };
    std::panic::set_hook(Box::new(|_| {
        PRINTED.fetch_add(1, SeqCst);
    }));
    let task = Ward::task("task", |_| async { panic!("in a task") }).restart(Restart::Temporary);
    with(node([Ward::from(trouble(&Insides::default())), task.into()]), async |node| {
        node.running("trouble", 1).await;
        node.until(|now| find(now, "task").status.contains("in a task")).await;
        let mut client = node.client().await;
        client.start_ward(make("panic")).await.unwrap_err();
        let ask = v1::WatchEventsRequest { limit: 1, ..Default::default() };
        let mut events = client.watch_events(ask).await.unwrap().into_inner();
        while let Ok(Some(_)) = events.message().await {}
        assert_eq!(PRINTED.load(SeqCst), 3);
        std::thread::spawn(|| panic!("elsewhere")).join().unwrap_err();
        assert_eq!(PRINTED.load(SeqCst), 4);
        assert_eq!(find(&node.now(), "task").state(), WardState::Stopped);
    })
    .await;
}

/// How often the message of a handler's panic is on the stderr of a program without a hook.
async fn times_printed(has_log: bool) -> Option<usize> {
    const PROGRAM: &str = "WARDKEEP_TEST_PANICS";
    if std::env::var_os(PROGRAM).is_some() {
        if has_log {
            tracing_subscriber::fmt().with_writer(std::io::stderr).init();
        }
        let node = wardkeep_node::Node::builder("n").ward(trouble(&Insides::default()));
        with(LocalNode::start(node), async |node| {
            node.all_running().await;
            node.client().await.start_ward(make("panic")).await.unwrap_err();
        })
        .await;
        return None;
    }

    // Otherwise the test harness has a hook of its own.
    let [exact, name, _] = only_this_test();
    let mut program = tokio::process::Command::new(std::env::current_exe().unwrap());
    let ran = program
        .args([&exact, &name, "--nocapture"])
        .env(PROGRAM, "1")
        .env("RUST_BACKTRACE", "0")
        .output()
        .await
        .unwrap();
    assert_passed(&ran);
    Some(String::from_utf8_lossy(&ran.stderr).matches("asked to").count())
}

#[tokio::test]
async fn a_panic_is_printed_once_with_a_log() {
    assert!(matches!(times_printed(true).await, None | Some(1)));
}

#[tokio::test]
async fn a_panic_is_printed_once_without_a_log() {
    assert!(matches!(times_printed(false).await, None | Some(1)));
}
