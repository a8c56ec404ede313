//! What happens to programs and their children when their node ends, is killed or restarts in place, and to
//! orphans that a node inherits. Each test starts a node as a process of its own.

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use tokio::process::Command;
use wardkeep_node::{Restart, Ward};
use wardkeep_proto::{
    duration,
    v1::{self, command::Kind, node_message::Kind as Up},
};

use crate::support::{supervisor::*, *};

/// A program that starts three children and a grandchild, and writes all five PIDs into a file.
const PROCESS_TREE: &str = "sleep 1000 & a=$!; sleep 1000 & b=$!; \
    (sleep 1000 & echo $! > $D/c; wait) & \
    until test -s $D/c; do :; done; \
    echo $$ $a $b $! $(cat $D/c) > $D/pids.new; mv $D/pids.new $D/pids; wait";

async fn pids(dir: &Path) -> Vec<u32> {
    let file = dir.join("pids");
    until(|| file.exists()).await;
    let pids = fs::read_to_string(&file).unwrap();
    fs::remove_file(&file).unwrap();
    pids.split_whitespace().map(|pid| pid.parse().unwrap()).collect()
}

/// The two children of a node, once neither is a zombie. For a moment after a start, there are two guards.
async fn program_and_guard(node: u32) -> BTreeSet<(u32, bool)> {
    let mut both = BTreeSet::new();
    until(|| {
        both = children(node);
        both.len() == 2 && both.iter().all(|(_, is_zombie)| !is_zombie)
    })
    .await;
    both
}

fn node_with(script: &str, dir: &Path, more: &[(&str, &str)]) -> Process {
    let mut command = Command::new(example("process_node"));
    command.env("SCRIPT", script).env("D", dir).envs(more.iter().copied()).stdout(Stdio::piped());
    Process::start(&mut command)
}

#[tokio::test]
async fn programs_and_their_children_end_when_their_node_is_killed() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let mut node = node_with(PROCESS_TREE, dir.path(), &[]);
        let tree = pids(dir.path()).await;
        assert_eq!(tree.len(), 5);
        let helpers = program_and_guard(node.pid()).await;
        assert!(tree.iter().all(|pid| lives(*pid)));
        node.child.kill().await.unwrap();
        until(|| !tree.iter().any(|pid| lives(*pid))).await;
        // The guard ends, too.
        until(|| !helpers.iter().any(|(pid, _)| lives(*pid))).await;
    })
    .await;
}

#[tokio::test]
async fn a_node_that_ends_cleanly_leaves_neither_programs_nor_a_guard() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let mut node = node_with(PROCESS_TREE, dir.path(), &[]);
        let tree = pids(dir.path()).await;
        let helpers = children(node.pid());
        node.signal(Signal::SIGTERM);
        assert!(node.child.wait().await.unwrap().success());
        // The node waited for them, so they are gone by now.
        assert!(!helpers.iter().any(|(pid, _)| lives(*pid)), "{helpers:?}");
        until(|| !tree.iter().any(|pid| lives(*pid))).await;
    })
    .await;
}

/// Starts a daemon: it has no parent, no variables and a session of its own. It needs a moment to save its state.
const STARTS_DAEMON: &str = "cd $D; rm -f daemon; \
    (setsid env -i /bin/sh -c 'trap \"sleep 0.2; echo saved >> log; exit\" TERM; echo started >> log; echo $$ > daemon; \
        while :; do sleep 1 & wait; done' &); \
    until test -s daemon; do sleep 0.01; done; echo $$ $(cat daemon) > pids.new; mv pids.new pids";

fn log(dir: &Path) -> String {
    fs::read_to_string(dir.join("log")).unwrap().replace('\n', " ")
}

#[tokio::test]
async fn a_daemon_that_a_program_has_started_gets_its_grace_and_never_runs_twice() {
    build_examples();
    within(async {
        for end_of_node in [Signal::SIGTERM, Signal::SIGKILL] {
            let dir = tempfile::tempdir().unwrap();
            let mut node = node_with(&format!("{STARTS_DAEMON}; exec sleep 1000"), dir.path(), &[]);
            let first = pids(dir.path()).await;
            signal(first[0], Signal::SIGKILL);
            let second = pids(dir.path()).await;
            assert_eq!(log(dir.path()), "started saved started ");

            // Only a guard that has the program among its arguments gives it a grace.
            let is_its_guard = |(pid, _): &(u32, bool)| {
                let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                words.contains(&format!("\0{},", second[0]))
            };
            until(|| children(node.pid()).iter().any(is_its_guard)).await;
            node.signal(end_of_node);
            node.child.wait().await.unwrap();
            until(|| !lives(second[1])).await;
            assert_eq!(log(dir.path()), "started saved started saved ", "{end_of_node}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_daemon_is_named_if_it_has_to_be_killed_or_its_program_does_not_wait_for_it() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let starts_deaf_daemon = "cd $D; rm -f $N; (setsid sh -c 'trap \"\" TERM; touch $N; exec sleep 1000' &); \
            until test -e $N; do sleep 0.01; done";
        let wards = [("crashes", "exit 3"), ("returns", "exit 0")].map(|(name, end)| {
            let program = sh(&format!("{starts_deaf_daemon}; {end}")).env("D", dir.path()).env("N", name);
            Ward::process(name, program).grace(Duration::from_millis(100))
        });
        let node = node(wards).await;
        for (ward, part) in [("crashes", "exit status: 3, and its daemon s"), ("returns", "run it in the foreground")] {
            node.until(|now| find(now, ward).status.contains(part)).await;
        }
        node.stop().await;
    })
    .await;
}

#[tokio::test]
async fn a_program_that_runs_once_may_leave_a_daemon() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let ward = Ward::process("w", sh(STARTS_DAEMON).env("D", dir.path())).restart(Restart::Temporary);
        let node = node([ward]).await;
        let daemon = pids(dir.path()).await[1];
        node.until(|now| find(now, "w").state() == v1::WardState::Stopped).await;
        assert_eq!(log(dir.path()), "started ");
        assert!(lives(daemon));

        nix::sys::signal::killpg(nix::unistd::Pid::from_raw(daemon.cast_signed()), Signal::SIGKILL).unwrap();
        node.stop().await;
    })
    .await;
}

#[tokio::test]
async fn a_restart_in_place_leaves_no_zombie_and_has_a_guard_again() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let mut supervisor = FakeSupervisor::start().await;
        let mut node = node_with(PROCESS_TREE, dir.path(), &[("SUPERVISOR", &supervisor.uri)]);
        let before = pids(dir.path()).await;
        let (mut session, _) = supervisor.new_session().await;
        session.welcome(1, Duration::from_secs(5)).await;
        let drain_timeout = Some(duration(Duration::from_millis(500)));
        session
            .command(1, Kind::RestartNode(v1::RestartNode { drain_timeout, ..Default::default() }))
            .await
            .unwrap();
        session.find(|up| matches!(up, Up::Goodbye(_)).then_some(())).await;
        session.closed().await;
        drop(session);
        let (session, _) = supervisor.session().await;
        session.welcome(2, Duration::from_secs(5)).await;
        let after = pids(dir.path()).await;
        until(|| !before.iter().any(|pid| lives(*pid))).await;
        program_and_guard(node.pid()).await;
        node.child.kill().await.unwrap();
        until(|| !after.iter().any(|pid| lives(*pid))).await;
    })
    .await;
}

#[tokio::test]
async fn a_guard_that_was_killed_is_replaced() {
    build_examples();
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let mut node = node_with(PROCESS_TREE, dir.path(), &[]);
        let tree = pids(dir.path()).await;
        let id = node.pid();
        let helpers = program_and_guard(id).await;
        let (guard, _) = *helpers.iter().find(|(pid, _)| *pid != tree[0]).unwrap();
        signal(guard, Signal::SIGKILL);
        until(|| {
            let now = children(id);
            now.len() == 2 && !now.iter().any(|(pid, zombie)| *pid == guard || *zombie)
        })
        .await;
        node.child.kill().await.unwrap();
        until(|| !tree.iter().any(|pid| lives(*pid))).await;
    })
    .await;
}

/// For tests that wait for orphans to be reaped. A node scans all processes for orphans, and on a busy machine
/// those scans are up to 10 s apart.
const LONGER: Duration = Duration::from_secs(100);

/// A program that exits with code 3 and leaves three processes that the node cannot find. The node inherits them,
/// and must still learn the exit code.
const LEAVES_ORPHANS: &str = "test -e $D/once && exec sleep 1000; touch $D/once; \
    setsid prlimit --locks=unlimited sh -c 'for i in 1 2 3; do \
        sh -c \"echo \\$\\$ >> $D/orphans; until test -e $D/go; do sleep 0.01; done\" & done'; \
    until test $(wc -l < $D/orphans) = 3; do :; done; exit 3";

async fn reaps_its_orphans(mut node: Process, id: u32, dir: &Path) {
    let address = node.out.next().await;
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    until(|| fs::read_to_string(dir.join("orphans")).is_ok_and(|text| text.lines().count() == 3)).await;
    // The three orphans, the guard, and the next incarnation of the program.
    until(|| children(id).len() == 5).await;
    fs::write(dir.join("go"), "").unwrap();
    until(|| {
        let now = children(id);
        now.len() == 2 && now.iter().all(|(_, zombie)| !zombie)
    })
    .await;
    signal(id, Signal::SIGTERM);
    assert!(node.child.wait().await.unwrap().success());
}

#[tokio::test]
async fn a_subreaper_reaps_the_orphans_it_inherits_and_still_learns_how_its_programs_end() {
    build_examples();
    within_time(LONGER, async {
        let dir = tempfile::tempdir().unwrap();
        let node = node_with(LEAVES_ORPHANS, dir.path(), &[("SUBREAPER", "1")]);
        let id = node.pid();
        reaps_its_orphans(node, id, dir.path()).await;
    })
    .await;
}

#[tokio::test]
async fn children_that_the_program_around_a_node_started_are_left_to_it() {
    build_examples();
    within_time(LONGER, async {
        let dir = tempfile::tempdir().unwrap();
        let mut node = node_with(LEAVES_ORPHANS, dir.path(), &[("SUBREAPER", "1"), ("OWN", "1")]);
        let id = node.pid();
        until(|| fs::read_to_string(dir.path().join("orphans")).is_ok_and(|text| text.lines().count() == 3))
            .await;
        // The children of the surrounding program end before the orphans do. The ward's first run is a zombie for a moment, too.
        let mut own = Vec::new();
        until(|| {
            let all = children(id);
            own = all.iter().copied().filter(|(_, zombie)| *zombie).collect();
            all.len() == 7 && own.len() == 2
        })
        .await;
        fs::write(dir.path().join("go"), "").unwrap();
        until(|| children(id).len() <= 4).await;
        assert!(own.iter().all(|child| children(id).contains(child)), "{own:?}, {:?}", children(id));
        signal(id, Signal::SIGTERM);
        let address = node.out.next().await;
        assert!(address.starts_with("127.0.0.1:"), "{address}");
        assert_eq!(node.out.next().await, "Some(7) Some(8)");
        assert!(node.child.wait().await.unwrap().success());
    })
    .await;
}

#[tokio::test]
async fn a_node_that_is_pid_1_of_a_namespace_leaves_no_process_behind() {
    let unshare = || {
        let mut command = tokio::process::Command::new("unshare");
        command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]).kill_on_drop(true);
        command
    };
    if !unshare().arg("true").status().await.is_ok_and(|status| status.success()) {
        return wardkeep_kit::skip("PID namespaces need root and unshare");
    }
    build_examples();
    within_time(LONGER, async {
        let dir = tempfile::tempdir().unwrap();
        let mut command = unshare();
        command.arg(example("process_node")).env("SCRIPT", LEAVES_ORPHANS).env("D", dir.path());
        let node = Process::start(command.stdout(Stdio::piped()));
        let outer = node.pid();
        until(|| children(outer).len() == 1).await;
        let (id, _) = children(outer).pop_first().unwrap();
        reaps_its_orphans(node, id, dir.path()).await;
    })
    .await;
}
