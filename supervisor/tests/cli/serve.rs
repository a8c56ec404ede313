//! `wardkeep serve` as real processes: how they start and end, and what happens if one of them is killed.

use std::{fs, time::Duration};

use nix::sys::signal::Signal;
use wardkeep_kit::{Process, free_address, lives, signal, within};
use wardkeep_proto::v1::{self, Fleet};

use crate::binary::{Site, WARDKEEP, serve};

fn daemon(args: &[&str]) -> Process {
    Process::start(&mut serve(args))
}

/// Waits until a daemon ends, and returns its exit code and its log.
async fn end(mut daemon: Process) -> (Option<i32>, Vec<String>) {
    (daemon.ended().await.code(), daemon.err.seen)
}

#[tokio::test]
async fn sigterm_and_ctrl_c_end_a_daemon_in_order_and_quickly() {
    within(async {
        for signal in [Signal::SIGTERM, Signal::SIGINT] {
            let mut supervisor = daemon(&["supervisor", "--listen", "127.0.0.1:0"]);
            let address = supervisor.err.word_after("address=").await;
            let uri = format!("http://{address}");
            let mut node = daemon(&["node", "--name", "n", "--listen", "127.0.0.1:0", "--supervisor", &uri]);
            node.err.says("connected to the supervisor").await;
            let begun = tokio::time::Instant::now();
            supervisor.signal(signal);
            let (code, said) = end(supervisor).await;
            assert_eq!(code, Some(0), "{said:#?}");
            node.signal(signal);
            let (code, said) = end(node).await;
            assert_eq!(code, Some(0), "{said:#?}");
            assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        }
    })
    .await;
}

#[tokio::test]
async fn a_daemon_that_cannot_start_says_why_in_one_line() {
    within(async {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap().to_string();
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let unknown = file("unknown.toml", "listen = \"127.0.0.1:0\"\nlistn = 1\n");
        let slash = file("slash.toml", "[[node]]\nname = \"a/b\"\nlaunch = [\"true\"]\n");
        let pulse = file("pulse.toml", "pulse_interval = \"1m\"\n");
        for (kind, args, code, says) in [
            ("supervisor", ["--listen", &address], 1, "in use"),
            ("node", ["--listen", &address], 1, "in use"),
            ("supervisor", ["--listen", "0.0.0.0:0"], 2, "insecure"),
            ("supervisor", ["--listen", "nonsense"], 2, "nonsense"),
            ("node", ["--listen", "nonsense"], 2, "nonsense"),
            ("supervisor", ["--config", &unknown], 2, "did you mean `listen`?"),
            ("node", ["--config", &unknown], 2, "did you mean `listen`?"),
            ("supervisor", ["--config", "/does/not/exist.toml"], 2, "/does/not/exist.toml"),
            ("supervisor", ["--config", &slash], 2, "slash"),
            ("supervisor", ["--config", &pulse], 2, "silence_ceiling"),
            ("supervisor", ["--data-dir", &unknown], 1, "unknown.toml"),
        ] {
            let mut arguments = vec![kind];
            if !args.contains(&"--listen") {
                arguments.extend(["--listen", "127.0.0.1:0"]);
            }
            arguments.extend(args);
            let (ended, said) = end(daemon(&arguments)).await;
            assert_eq!((ended, said.len()), (Some(code), 1), "{arguments:?}: {said:#?}");
            assert!(said[0].contains(says), "{arguments:?}: {said:#?}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_node_without_its_supervisor_keeps_trying_and_says_so_once() {
    within(async {
        let address = free_address();
        let uri = format!("http://{address}");
        let mut node = daemon(&["node", "--name", "n", "--listen", "127.0.0.1:0", "--supervisor", &uri]);
        node.err.says("no session with the supervisor").await;
        // Start the supervisor only after the node has tried a few times.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let mut supervisor = daemon(&["supervisor", "--listen", &address]);
        supervisor.err.says("supervisor up").await;
        node.err.says("connected to the supervisor").await;
        let complaints = node.err.seen.iter().filter(|line| line.contains("no session with")).count();
        assert_eq!(complaints, 1, "{:#?}", node.err.seen);
        node.signal(Signal::SIGTERM);
        supervisor.signal(Signal::SIGTERM);
        assert_eq!((end(node).await.0, end(supervisor).await.0), (Some(0), Some(0)));
    })
    .await;
}

/// The configuration of nodes that the supervisor launches.
fn launching(nodes: &[(&str, &[&str])]) -> String {
    nodes.iter().map(|(name, launch)| format!("[[node]]\nname = {name:?}\nlaunch = {launch:?}\n")).collect()
}

fn attending(fleet: &Fleet, name: &str) -> Option<v1::NodeInfo> {
    fleet.nodes.iter().filter(|n| n.attending).filter_map(|n| n.info.clone()).find(|info| info.name == name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn launched_nodes_outlive_a_killed_supervisor_and_the_next_one_takes_them_over() {
    within(async {
        let site = Site::empty();
        let uri = site.uri();
        let node =
            [WARDKEEP, "serve", "node", "--name", "n", "--listen", "127.0.0.1:0", "--supervisor", &uri];
        site.write_supervisor(&launching(&[("n", &node)]));
        let config = site.path("supervisor.toml");
        let serve = || daemon(&["supervisor", "--config", &config]);

        let first = site.supervisor(&[]).await;
        let before = site.until(|fleet| attending(fleet, "n")).await;
        // The supervisor's own settings have not reached its node. A second supervisor on the same data is
        // refused.
        let second = daemon(&["supervisor", "--config", &config, "--listen", "127.0.0.1:0"]);
        let (code, said) = end(second).await;
        assert_eq!(code, Some(1));
        assert!(said.last().unwrap().contains("another supervisor uses"), "{said:#?}");

        first.killed().await;
        assert!(lives(before.pid));
        let mut next = serve();
        next.err.says("is taken over").await;
        let after = site.until(|fleet| attending(fleet, "n")).await;
        assert_eq!((&after.boot_id, after.pid), (&before.boot_id, before.pid));

        // The exit of a process that was taken over is noticed like that of a child.
        signal(after.pid, Signal::SIGKILL);
        next.err.says("its process ended: exit status unknown").await;
        let restarted =
            site.until(|fleet| attending(fleet, "n").filter(|info| info.boot_id != before.boot_id)).await;
        assert!(
            !next.err.seen.iter().any(|line| line.contains("another node named")),
            "{:#?}",
            next.err.seen
        );
        next.killed().await;

        // A process that was taken over is stopped with its supervisor.
        let mut last = serve();
        last.err.says("is taken over").await;
        site.until(|fleet| attending(fleet, "n")).await;
        last.signal(Signal::SIGTERM);
        let (code, said) = end(last).await;
        assert_eq!(code, Some(0), "{said:#?}");
        assert!(!lives(restarted.pid), "{said:#?}");
        assert!(!fs::exists(site.path("data/n.pid")).unwrap());

        // So is a process that the supervisor started itself.
        let mut own = serve();
        own.err.says("launched").await;
        let pid = site.until(|fleet| attending(fleet, "n")).await.pid;
        own.signal(Signal::SIGTERM);
        assert_eq!(end(own).await.0, Some(0));
        assert!(!lives(pid));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_child_that_exits_is_launched_again_after_growing_pauses() {
    within(async {
        let site = Site::empty();
        let script = format!("echo x >> {}; exit 3", site.path("starts"));
        let nodes: [(&str, &[&str]); 2] =
            [("brief", &["sh", "-c", &script]), ("absent", &["/does/not/exist"])];
        site.write_supervisor(&launching(&nodes));
        let mut supervisor = site.supervisor(&[]).await;
        supervisor.err.says("starting its process again, in").await;
        let mut events = site.view().await.events().await;
        let (mut brief, mut absent) = (Vec::new(), Vec::new());
        while brief.len() < 4 || absent.len() < 4 {
            let event = events.kind(v1::EventKind::NodeRestart).await;
            if event.node == "brief" { &mut brief } else { &mut absent }.push(event.text);
        }
        assert!(brief.iter().all(|text| text.contains("its process ended: exit status: 3")), "{brief:?}");
        assert!(absent.iter().all(|text| text.contains("cannot start /does/not/exist")), "{absent:?}");
        assert!(brief[0].starts_with("starting its process again: "), "{brief:?}");
        assert!(
            brief[1..].iter().all(|text| text.starts_with("starting its process again, in ")),
            "{brief:?}"
        );
        assert!(site.lines("starts").len() >= 4);
        // Operators see nodes that have never connected.
        let fleet = site.fleet().await;
        let names: Vec<_> = fleet.nodes.iter().map(|n| n.info.as_ref().unwrap().name.as_str()).collect();
        assert_eq!(names, ["absent", "brief"]);
        assert!(fleet.nodes.iter().all(|n| n.verdict() == v1::Verdict::Unreachable && !n.attending));
        supervisor.signal(Signal::SIGTERM);
        assert_eq!(end(supervisor).await.0, Some(0));
    })
    .await;
}
