//! Nodes that run outside the supervisor, and are started by a command or a container engine.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixListener,
    sync::watch,
    task::JoinSet,
};
use wardkeep::supervisor::{Launch, LaunchKind};
use wardkeep_proto::v1::{self, EventKind};
use wardkeep_steward::Config;

use crate::binary::{Site, WARDKEEP, within};
use crate::fleet_support::{FakeNode, Process, hello, lives, of_node, quick, signal, supervisor, until};

/// Starts a supervisor with a node `n`, which a script starts. `keys` has further settings of the node.
async fn launching(script: &str, keys: &str) -> (Launching, Process) {
    let site = Site::empty();
    let program = site.path("start-node");
    let script = format!(
        "#!/bin/sh\ncd {}\n[ \"$WARDKEEP_NODE\" = n ] || exit 9\necho \"$WARDKEEP_REASON\" >> reasons\n{script}\n",
        site.path("")
    );
    site.write("start-node", &script);
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    site.write_supervisor(&format!(
        "silence_ceiling = \"2s\"\nrelaunch_after = \"300ms\"\n\
         [[node]]\nname = \"n\"\ncommand = [{program:?}, {:?}]\n{keys}\n",
        site.uri()
    ));
    let supervisor = site.supervisor(&[]).await;
    (Launching(site), supervisor)
}

/// A site whose supervisor starts a node with a script.
struct Launching(Site);

impl std::ops::Deref for Launching {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.0
    }
}

impl Launching {
    /// Waits until the node is connected and `seen` is true for it.
    async fn connected(&self, seen: impl Fn(&v1::NodeInfo) -> bool) -> v1::NodeInfo {
        let connected = |fleet: &v1::Fleet| {
            let node = fleet.nodes.first().expect("the node is listed before it connects");
            assert_eq!(node.launcher, "command");
            node.info.clone().filter(|info| node.attending && seen(info))
        };
        self.until(connected).await
    }

    /// Waits until there are `times` events about launches that contain `says`, and returns them.
    async fn launches(&self, says: &str, times: usize) -> Vec<v1::Event> {
        let mut events = self.view().await.events().await;
        let mut found = Vec::new();
        while found.len() < times {
            let is = |event: &v1::Event| event.kind() == EventKind::NodeRestart && event.text.contains(says);
            found.push(events.until(is).await);
        }
        found
    }
}

/// Kills the processes that the scripts have started.
impl Drop for Launching {
    fn drop(&mut self) {
        for pid in self.lines("pids") {
            let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL);
        }
    }
}

/// A script that kills the current node and starts another.
fn starting() -> String {
    format!(
        "for pid in $(cat pids 2>/dev/null); do kill -9 $pid 2>/dev/null; done\n\
         setsid {WARDKEEP} serve node --name n --listen 127.0.0.1:0 --supervisor $1 >/dev/null 2>>log &\n\
         echo $! >> pids"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_launched_node_knows_its_name_and_its_supervisor() {
    within(async {
        let site = Site::empty();
        site.write_supervisor(&format!(
            "[[node]]\nname = \"tools\"\nlaunch = [{WARDKEEP:?}, \"serve\", \"node\", \"--listen\", \"127.0.0.1:0\"]\n"
        ));
        let mut supervisor = site.supervisor(&[]).await;
        site.until(|fleet| fleet.nodes.iter().find(|node| node.attending)?.info.clone()).await;
        // It stops the node, too.
        supervisor.signal(Signal::SIGTERM);
        assert_eq!(supervisor.ended().await.code(), Some(0));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_node_is_started_by_its_command_and_again_when_it_dies() {
    within(async {
        let (site, _supervisor) = launching(&starting(), "").await;
        let first = site.connected(|_| true).await;
        assert!(fs::read_to_string(site.path("reasons")).unwrap().starts_with("unreachable for"));
        signal(first.pid, Signal::SIGKILL);
        let second = site.connected(|info| info.boot_id != first.boot_id).await;
        assert_ne!(first.pid, second.pid);
        site.launches("its launcher's command finished in", 2).await;
        let (code, out, _) = site.run(&["node", "ls", "-o", "wide"]).await;
        assert!(code == 0 && out.contains("LAUNCHER") && out.contains("command"), "{out}");
        let (_, out, _) = site.run(&["node", "show", "n"]).await;
        assert!(out.lines().any(|line| line.starts_with("launcher") && line.contains("command")), "{out}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_fails_or_hangs_is_reported_and_tried_again() {
    within(async {
        let (site, mut supervisor) = launching("echo 'no route to host' >&2; exit 3", "").await;
        let failed = site.launches("its launcher failed", 6).await;
        for event in failed.iter().filter(|event| !event.text.starts_with("starting its process again")) {
            assert!(
                event.text.ends_with("/start-node ended with exit status: 3: no route to host"),
                "{event:?}"
            );
        }
        assert!(
            failed.iter().any(|event| event.text.starts_with("starting its process again, in ")),
            "{failed:?}"
        );
        supervisor.err.says("no route to host").await;

        let (hangs, _supervisor) =
            launching("sleep 600 & echo $! >> pids; wait", "timeout = \"300ms\"").await;
        hangs.launches("did not end within 300ms and was killed", 2).await;
        let first = hangs.lines("pids")[0].parse().unwrap();
        until(|| !lives(first)).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restart_of_a_frozen_node_falls_back_to_its_command() {
    within(async {
        let (site, _supervisor) = launching(&starting(), "").await;
        let first = site.connected(|_| true).await;
        let (code, out, _) = site.run(&["node", "restart", "n", "-y"]).await;
        assert!(code == 0 && out.contains(&format!("pid {} kept", first.pid)), "{out}");
        let first = site.connected(|info| info.boot_id != first.boot_id).await;
        signal(first.pid, Signal::SIGSTOP);
        let (code, out, error) = site.run(&["node", "restart", "n", "-y", "--reason", "it hangs"]).await;
        assert!(code == 0 && out.contains(&format!("pid {} -> ", first.pid)), "{out} {error}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_shut_down_stays_left_also_for_the_next_supervisor_until_an_operator_restarts_it() {
    within(async {
        let (site, mut supervisor) = launching(&starting(), "").await;
        let first = site.connected(|_| true).await;
        signal(first.pid, Signal::SIGTERM);
        site.view().await.node("n", |node| node.left).await;
        supervisor.signal(Signal::SIGTERM);
        supervisor.ended().await;

        let _supervisor = site.supervisor(&[]).await;
        assert!(site.view().await.node("n", |_| true).await.left);
        let (code, out, error) = site.run(&["node", "restart", "n", "-y", "--reason", "it is needed"]).await;
        assert_eq!(code, 0, "{out} {error}");
        let reasons = site.lines("reasons");
        assert!(reasons.last().unwrap().contains("it is needed"), "{reasons:?}");
    })
    .await;
}

/// A container engine that answers every question about a container with what is in `state`: JSON, or `None` for
/// "no such container". It has no events.
fn engine(socket: &std::path::Path, state: watch::Receiver<Option<&'static str>>) -> JoinSet<()> {
    let listener = UnixListener::bind(socket).unwrap();
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.is_ok_and(|read| read > 0)
            {
            }
            let (code, body) = match *state.borrow() {
                _ if head.contains("/version") => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
                _ if head.contains("/events") => (200, String::new()),
                Some(state) => (200, format!(r#"{{"State":{state}}}"#)),
                None => (404, r#"{"message":"No such container"}"#.to_owned()),
            };
            let length = body.len();
            let reply =
                format!("HTTP/1.1 {code} x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
            let _ = stream.write_all(reply.as_bytes()).await;
        }
    });
    serving
}

const RUNNING: Option<&str> = Some(r#"{"Status":"running","Running":true}"#);

/// Launches nodes `n-*` with the engine in this folder.
fn in_containers(dir: &std::path::Path) -> Launch {
    Launch {
        node: "n-*".to_owned(),
        how: LaunchKind::Docker { timeout: Duration::from_secs(10) },
        program: "*".into(),
        socket: dir.join("engine.sock"),
        ..touching(dir)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_that_was_stopped_or_removed_while_there_was_no_supervisor_has_left() {
    within(Box::pin(async {
        for now in [None, Some(r#"{"Status":"exited","Running":false,"ExitCode":0}"#)] {
            let dir = tempfile::tempdir().unwrap();
            let state = watch::Sender::new(RUNNING);
            let _engine = engine(&dir.path().join("engine.sock"), state.subscribe());
            let builder = || quick().data_dir(dir.path().join("data")).launch(in_containers(dir.path()));
            let sup = supervisor(builder()).await;
            let session = FakeNode::attend(&sup, hello("n-1f2e", &["w"])).await.unwrap();
            sup.runs("n-1f2e", "w", 1).await;
            sup.running.stop().await;
            drop(session);
            state.send_replace(now);

            let sup = supervisor(builder()).await;
            sup.node("n-1f2e", |node| node.left).await;
            assert_eq!(sup.fleet().await.wards, []);
        }
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_with_a_wrong_name_is_not_taken_for_one_that_was_removed() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let _engine = engine(&dir.path().join("engine.sock"), watch::channel(None).1);
        let steward = Config {
            silence_floor: Duration::from_secs(3),
            silence_ceiling: Duration::from_secs(3),
            relaunch_after: Duration::ZERO,
            ..Config::default()
        };
        let sup = supervisor(quick().steward(steward).launch(in_containers(dir.path()))).await;
        let mut events = sup.events().await;
        let (fake, _) = FakeNode::attend(&sup, hello("n-1f2e", &[])).await.unwrap();
        let reporter = fake.keep_reporting();
        events.says("cannot be launched: container 1f2e does not exist").await;
        drop((reporter, fake));
        events.says("its launcher failed: container 1f2e does not exist").await;
        assert!(!sup.node("n-1f2e", |_| true).await.left);
    })
    .await;
}

fn touching(file: &std::path::Path) -> Launch {
    Launch {
        node: "n".to_owned(),
        how: LaunchKind::Command { timeout: Duration::from_secs(10) },
        program: "sh".into(),
        args: vec!["-c".into(), format!("echo $WARDKEEP_REASON > {}", file.display()).into()],
        env: Default::default(),
        socket: Default::default(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_ignores_a_restart_is_restarted_by_its_launcher_and_a_disconnected_one_at_once() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("reason");
        let sup = supervisor(quick().launch(touching(&file))).await;
        let (fake, _) = FakeNode::attend(&sup, hello("n", &[])).await.unwrap();
        let _reporter = fake.keep_reporting();
        let mut events = sup.events().await;
        let asked = v1::NodeRequest { detach: true, ..of_node("n") };
        sup.operator.clone().restart_node(asked.clone()).await.unwrap();
        let event = events.says("restart by its launcher (command): it does not answer").await;
        assert!(event.text.ends_with("requested by ana@ops: a test"), "{event:?}");
        events.says("its launcher's command finished in").await;
        assert!(fs::read_to_string(&file).unwrap().contains("it does not answer"));

        drop((_reporter, fake));
        sup.node("n", |n| !n.attending).await;
        sup.operator.clone().restart_node(asked).await.unwrap();
        let event = events.says("restart by its launcher (command): requested by ana@ops").await;
        assert_eq!(event.actor, "ana@ops");
        events.says("its launcher's command finished in").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_a_container_is_matched_by_pattern_and_an_unreachable_engine_is_reported() {
    within(async {
        let dir = tempfile::tempdir().unwrap();
        let sup = supervisor(quick().launch(in_containers(dir.path()))).await;
        let (fake, _) = FakeNode::attend(&sup, hello("n-1f2e", &[])).await.unwrap();
        let _reporter = fake.keep_reporting();
        sup.node("n-1f2e", |n| n.launcher == "docker").await;
        let mut events = sup.events().await;
        let asked = v1::NodeRequest { detach: true, ..of_node("n-1f2e") };
        sup.operator.clone().restart_node(asked).await.unwrap();
        events.says("restart by its launcher (docker): it does not answer").await;
        let event = events.says("its launcher failed: the container engine at").await;
        assert_eq!(event.node, "n-1f2e");
        assert!(event.text.contains("No such file") && !event.text.contains('\n'), "{event:?}");
    })
    .await;
}
