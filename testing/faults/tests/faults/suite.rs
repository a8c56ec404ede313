//! However the suite ends, it leaves nothing running.

use std::{process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use tokio::{
    process::{Child, Command},
    time::timeout,
};
use wardkeep_faults::process::{self, PARENT};
use wardkeep_kit::{ms, poll_until, processes_with};

/// A test that takes longer hangs.
const PATIENCE: Duration = Duration::from_secs(60);

/// PIDs of the processes in this suite's cluster: the supervisor, the nodes, their programs, and the guards
/// of those programs.
fn of_suite(pid: u32) -> Vec<u32> {
    processes_with(PARENT, &pid.to_string())
}

/// Starts the suite and waits until its cluster runs.
async fn begun(report: &str) -> (Child, u32) {
    let child = Command::new(env!("CARGO_BIN_EXE_wardkeep-faults"))
        // This fault takes so long that nothing ends by itself during the test.
        .args(["hang-node", "--report", report])
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let pid = child.id().unwrap();
    // A supervisor, three nodes and their three programs, at least.
    let all = poll_until(ms(20), async || of_suite(pid).len() >= 7);
    timeout(PATIENCE, all).await.expect("the cluster does not start");
    (child, pid)
}

async fn nothing_is_left(pid: u32) {
    let none = poll_until(ms(50), async || of_suite(pid).is_empty());
    let ended = timeout(PATIENCE, none).await;
    assert!(ended.is_ok(), "still running: {:?}", of_suite(pid));
}

#[tokio::test]
async fn when_it_is_killed_its_cluster_ends() {
    let dir = tempfile::tempdir().unwrap();
    let (mut suite, pid) = begun(dir.path().join("report.json").to_str().unwrap()).await;
    process::signal(pid, Signal::SIGKILL).unwrap();
    suite.wait().await.unwrap();
    nothing_is_left(pid).await;
}

#[tokio::test]
async fn when_it_is_interrupted_its_cluster_has_ended_before_it_has() {
    let dir = tempfile::tempdir().unwrap();
    let (mut suite, pid) = begun(dir.path().join("report.json").to_str().unwrap()).await;
    process::signal(pid, Signal::SIGINT).unwrap();
    let status = timeout(PATIENCE, suite.wait()).await.unwrap().unwrap();
    assert_eq!(status.code(), Some(130));
    assert_eq!(of_suite(pid), Vec::<u32>::new());
}

#[tokio::test]
async fn an_unknown_fault_is_refused_in_one_line() {
    let done = Command::new(env!("CARGO_BIN_EXE_wardkeep-faults")).arg("kill-moon").output().await.unwrap();
    assert_eq!(done.status.code(), Some(2));
    let said = String::from_utf8(done.stderr).unwrap();
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(said.contains("kill-moon") && said.contains("--list"), "{said}");
}
