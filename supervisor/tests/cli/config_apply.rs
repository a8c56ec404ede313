//! `wardkeep config apply` and SIGHUP with real daemons: changes in files are shown and applied, and nothing
//! else is touched.

use std::fs;

use nix::sys::signal::Signal;
use tokio_stream::Empty;
use tonic::{Code, Request, Response, Status};
use wardkeep_kit::{LocalNode, Process, is_listed, until};
use wardkeep_node::{Node, Ward};
use wardkeep_proto::v1::{
    self, DirectoryView, Fleet, WardState, WatchDirectoryRequest,
    directory_client::DirectoryClient,
    directory_server::{Directory, DirectoryServer},
};

use crate::binary::{Site, WARDKEEP, serve, within};

impl Site {
    /// A ward that writes down each start to a file with its name, and each stop to the file `stopped`.
    fn ward(&self, name: &str, keys: &str) -> String {
        let dir = self.path("");
        let script = format!(
            "echo $$ >> {dir}{name}; trap 'echo {name} >> {dir}stopped; exit 0' TERM; sleep 1000 & wait"
        );
        format!("[[ward]]\nname = {name:?}\ncommand = [\"sh\", \"-c\", {script:?}]\n{keys}\n")
    }

    /// Waits until exactly these wards run, and each has written down a start.
    async fn all_run(&self, names: &[&str]) {
        let running = |fleet: &Fleet| {
            let runs = |ward: &&v1::Ward| ward.state() == WardState::Running;
            fleet.wards.iter().filter(runs).count() == names.len()
        };
        self.until(|fleet| running(fleet).then_some(())).await;
        until(|| names.iter().all(|name| !self.lines(name).is_empty())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_wards_whose_program_has_changed_restart() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let before = ["same", "policy", "env", "old", "older", "program"]
            .map(|name| site.ward(name, "grace = \"9s\""));
        site.write("node.toml", &format!("name = \"n\"\n{}", before.concat()));
        let (_supervisor, _node) = (site.supervisor(&[]).await, site.node().await);
        site.all_run(&["same", "policy", "env", "old", "older", "program"]).await;
        let (code, out, _) = site.run(&["config", "apply", "n", "--dry-run"]).await;
        assert_eq!((code, out.as_str()), (0, "n: nothing has changed\n"));

        let after = [
            site.ward("same", "grace = \"9000ms\""),
            site.ward("policy", "grace = \"10s\"\ngroup = \"g\"\nrestart = \"transient\""),
            site.ward("env", "grace = \"9s\"\nenv = { TOKEN = \"hush\" }"),
            site.ward("program", "grace = \"9s\"").replace("sleep 1000", "sleep 2000"),
            site.ward("new", ""),
        ];
        let group = "[[group]]\nname = \"g\"\nintensity = 3\n";
        site.write("node.toml", &format!("name = \"n\"\n{group}{}", after.concat()));
        let (code, out, _) = site.run(&["config", "apply", "--dry-run", "n"]).await;
        assert_eq!(code, 0);
        let out: Vec<_> = out.lines().filter(|line| !line.contains("program: command")).collect();
        assert_eq!(
            out,
            [
                "n: + group g",
                "n: ward policy: grace 9s -> 10s",
                "n: ward policy: group none -> g",
                "n: ward policy: restart permanent -> transient",
                "n: ward env: env.TOKEN is new (restarts)",
                "n: + ward new (is started)",
                "n: - ward older (is stopped)",
                "n: - ward old (is stopped)",
            ]
        );
        let (code, _, error) = site.run(&["config", "apply", "n"]).await;
        assert_eq!(code, 2);
        assert!(error.ends_with("there is no terminal to ask on: pass -y\n"), "{error}");
        assert_eq!(
            (site.lines("env").len(), site.lines("new").len(), site.lines("stopped").len()),
            (1, 0, 0)
        );

        let (code, out, error) = site.run(&["config", "apply", "n", "-y", "--reason", "tidy up"]).await;
        assert_eq!(code, 0, "{error}");
        assert!(out.starts_with("n: 9 changes applied, 2 wards restarted, "), "{out}");
        site.all_run(&["same", "policy", "env", "program", "new"]).await;
        until(|| ["env", "program"].iter().all(|name| site.lines(name).len() >= 2)).await;
        let starts =
            ["same", "policy", "env", "old", "older", "program", "new"].map(|name| site.lines(name).len());
        assert_eq!(starts, [1, 1, 2, 1, 1, 2, 1]);
        assert_eq!(site.lines("stopped"), ["older", "old", "env", "program"]);
        let fleet = site.fleet().await;
        let wards: Vec<_> =
            fleet.wards.iter().map(|w| (w.spec.as_ref().unwrap().name.as_str(), w.incarnation)).collect();
        assert_eq!(wards, [("same", 1), ("policy", 1), ("env", 2), ("program", 2), ("new", 1)]);
        let group = fleet.groups.iter().find(|group| group.spec.as_ref().unwrap().name == "g").unwrap();
        assert_eq!(
            (group.spec.as_ref().unwrap().intensity, group.members.as_slice()),
            (3, &["n/policy".to_owned()][..])
        );

        let events = site.events().await;
        let of_config: Vec<_> =
            events.iter().filter(|e| e.text.starts_with("configuration applied: ")).collect();
        assert_eq!(of_config.len(), 9);
        assert!(of_config.iter().all(|e| e.actor.contains('@') && e.node == "n"), "{of_config:?}");
        assert!(
            of_config
                .iter()
                .any(|e| e.text.contains("ward policy: grace 9s -> 10s: ") && e.text.ends_with("tidy up"))
        );
        assert!(!events.iter().any(|e| e.text.contains("hush")));
        let (code, out, _) = site.run(&["config", "apply", "-y"]).await;
        assert_eq!((code, out.as_str()), (0, "supervisor: nothing has changed\nn: nothing has changed\n"));
        // A later restart uses the new description.
        let (code, out, error) = site.run(&["ward", "restart", "program", "-y"]).await;
        assert!(code == 0 && out.contains("incarnation 2 -> 3"), "{out}{error}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_file_changes_nothing_and_the_error_names_line_and_key() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        site.write("node.toml", &format!("name = \"n\"\n{}", site.ward("a", "")));
        let (_supervisor, _node) = (site.supervisor(&[]).await, site.node().await);
        site.all_run(&["a"]).await;
        let file = site.path("node.toml");
        let changed = site.ward("a", "env = { X = \"1\" }");
        for (text, says) in [
            (format!("name = \"n\"\n{changed}grcae = \"1s\"\n"), format!("{file}:6: unknown field `grcae`")),
            (
                format!("{changed}[[ward]]\nname = \"b\"\ncommand = []\n"),
                format!("{file}:7: ward b: command names no program"),
            ),
            (format!("{changed}{changed}"), format!("{file}:5: two wards are named a")),
            (format!("{changed}[[ward]]\nname = \"a/b\"\ncommand = [\"x\"]\n"), "slash".to_owned()),
            (
                format!("name = \"n\"\nzone = \"z\"\n{changed}"),
                "nothing was changed: zone cannot be changed while it runs: restart the node".to_owned(),
            ),
        ] {
            site.write("node.toml", &text);
            let (code, out, error) = site.run(&["config", "apply", "n", "-y"]).await;
            assert_eq!((code, out.as_str(), error.lines().count()), (2, "", 1), "{error}");
            assert!(error.contains(&says), "{says}: {error}");
        }
        let (code, out, _) = site.run(&["config", "apply", "n", "--dry-run", "-o", "json"]).await;
        let out: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!((code, &out["schema"]), (0, &"wardkeep.config_diffs/v1".into()));
        let effects: Vec<_> =
            out["targets"][0]["changes"].as_array().unwrap().iter().map(|c| &c["effect"]).collect();
        assert_eq!(effects, ["refused", "restarts"]);
        fs::remove_file(&file).unwrap();
        let (code, _, error) = site.run(&["config", "apply", "-y"]).await;
        assert!(code == 2 && error.contains("cannot read") && error.contains(&file), "{error}");
        assert_eq!(site.lines("a").len(), 1);
        assert!(site.run(&["config", "apply", "nobody", "-y"]).await.0 == 4);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_supervisor_applies_groups_limits_and_launches_from_its_file() {
    within(async {
        let site = Site::empty();
        let uri = site.uri();
        let launch = |name: &str| {
            let line =
                [WARDKEEP, "serve", "node", "--name", name, "--listen", "127.0.0.1:0", "--supervisor", &uri];
            format!("[[node]]\nname = {name:?}\nlaunch = {line:?}\n")
        };
        let group = |intensity: u32| format!("[[group]]\nname = \"g\"\nintensity = {intensity}\n");
        site.write_supervisor(&(group(5) + &launch("one")));
        let mut supervisor = site.supervisor(&[]).await;
        let connected = |name: &'static str| {
            move |fleet: &Fleet| {
                let named = |n: &&v1::Node| n.attending && n.info.as_ref().unwrap().name == name;
                fleet.nodes.iter().find(named).cloned()
            }
        };
        let one = site.until(connected("one")).await;
        assert_eq!(one.launcher, "process");

        let history = "[history]\nmax_bytes = \"64MiB\"\n";
        site.write_supervisor(&format!("relaunch_after = \"1m\"\n{history}{}{}", group(3), launch("two")));
        let (code, out, error) = site.run(&["config", "apply", "-y"]).await;
        assert_eq!(code, 0, "{error}");
        assert!(out.starts_with("supervisor: 5 changes applied, nothing restarted, "), "{out}");
        for line in [
            "supervisor: relaunch_after 15s -> 1m",
            "supervisor: history.max_bytes 268435456 -> 67108864",
            "supervisor: group g: intensity 5 -> 3",
            "supervisor: + node two (is launched)",
            "supervisor: - node one (keeps running, but is not launched again)",
        ] {
            assert!(error.lines().any(|out| out == line), "{line}: {error}");
        }
        let two = site.until(connected("two")).await;
        let fleet = site.fleet().await;
        let spec = fleet
            .groups
            .iter()
            .filter_map(|group| group.spec.as_ref())
            .find(|spec| spec.name == "g")
            .unwrap();
        assert_eq!(spec.intensity, 3);
        assert_eq!(fleet.supervisor.as_ref().unwrap().history.as_ref().unwrap().max_bytes, 64 << 20);
        let again = site.until(connected("one")).await;
        assert_eq!(
            (again.launcher.as_str(), &again.info.unwrap().boot_id),
            ("", &one.info.as_ref().unwrap().boot_id)
        );

        // A node that is added again is not started twice: its process still runs.
        site.write_supervisor(&(launch("one") + &launch("two")));
        assert_eq!(site.run(&["config", "apply", "supervisor", "-y"]).await.0, 0);
        let again =
            site.until(|fleet| connected("one")(fleet).filter(|node| node.launcher == "process")).await;
        assert_eq!(again.info.unwrap().pid, one.info.unwrap().pid);

        site.write_supervisor("pulse_interval = \"1s\"\n");
        let (code, _, error) = site.run(&["config", "apply", "supervisor", "-y"]).await;
        assert!(code == 2 && error.contains(":4: duplicate key"), "{error}");
        site.write_supervisor("insecure = true\n");
        let (code, _, error) = site.run(&["config", "apply", "supervisor", "-y"]).await;
        assert!(
            code == 2 && error.contains("insecure cannot be changed while it runs: restart the supervisor"),
            "{error}"
        );
        // Both nodes are still its children, and end with it.
        supervisor.signal(Signal::SIGTERM);
        assert_eq!(supervisor.ended().await.code(), Some(0));
        for pid in [pid_of(&two), pid_of(&node_one(&fleet))] {
            assert!(!is_listed(pid), "it is not even a zombie");
        }
    })
    .await;
}

fn pid_of(node: &v1::Node) -> u32 {
    node.info.as_ref().unwrap().pid
}

fn node_one(fleet: &Fleet) -> v1::Node {
    fleet.nodes.iter().find(|node| node.info.as_ref().unwrap().name == "one").unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_could_not_start_again_is_not_restarted_and_keeps_running() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let right = format!("name = \"n\"\n{}", site.ward("a", ""));
        site.write("node.toml", &right);
        let (_supervisor, _node) = (site.supervisor(&[]).await, site.node().await);
        site.all_run(&["a"]).await;
        let file = site.path("node.toml");
        for (text, says) in [
            (format!("{right}\ngrcae = \"1s\"\n"), format!("{file}:7: unknown field `grcae`")),
            (
                format!("{right}\nstart_timeout = \"0s\"\n"),
                format!("{file}:7: ward a: start_timeout must be"),
            ),
            (right.replace("\"n\"", "\"n/m\""), format!("{file}:1: name: the name")),
        ] {
            site.write("node.toml", &text);
            let (code, out, error) = site.run(&["node", "restart", "n", "-y"]).await;
            assert_eq!((code, out.as_str()), (2, ""), "{error}");
            assert!(
                error.contains("The node was not restarted and keeps running.") && error.contains(&says),
                "{error}"
            );
        }
        assert_eq!(site.lines("a").len(), 1);
        let refused = |event: &&v1::Event| {
            event.text.starts_with("not restarted, because the new process could not run")
        };
        assert_eq!(site.events().await.iter().filter(refused).count(), 3);
        site.write("node.toml", &right);
        let (code, out, error) = site.run(&["node", "restart", "n", "-y"]).await;
        assert_eq!(code, 0, "{out}{error}");
        until(|| site.lines("a").len() >= 2).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_says_why_a_new_build_has_not_started() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        site.write("node.toml", &format!("name = \"n\"\n{}", site.ward("a", "")));
        let _supervisor = site.supervisor(&[]).await;
        wardkeep_kit::shell(
            site.dir.path(),
            &format!("ln {WARDKEEP} node 2>/dev/null || cp {WARDKEEP} node"),
        );
        let mut command = tokio::process::Command::new(site.path("node"));
        command.args([
            "serve",
            "node",
            "--config",
            "node.toml",
            "--listen",
            "127.0.0.1:0",
            "--supervisor",
            &site.uri(),
        ]);
        let _node = Process::start(
            command.current_dir(site.dir.path()).stderr(fs::File::create(site.path("log")).unwrap()),
        );
        site.all_run(&["a"]).await;

        // It passes its check.
        site.write(
            "new",
            "#!/bin/sh\ncase $* in *--check) exit 0;; esac\necho 'Error: no database' >&2\nexit 1\n",
        );
        wardkeep_kit::shell(site.dir.path(), "rm node && cp new node && chmod +x node");
        let (code, _, error) = site.run(&["node", "restart", "n", "-y"]).await;
        assert!(code == 1 && error.contains("its last words: Error: no database"), "{error}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemons_apply_their_files_when_they_get_sighup() {
    within(async {
        let site = Site::empty();
        let group = |intensity: u32| format!("[[group]]\nname = \"g\"\nintensity = {intensity}\n");
        site.write_supervisor(&group(5));
        site.write("node.toml", &format!("name = \"n\"\n{}{}", site.ward("a", ""), site.ward("same", "")));
        let mut supervisor = site.supervisor(&[]).await;
        let mut node = site.node().await;
        let config = site.path("node.toml");
        let mut lone = Process::start(&mut serve(&["node", "--config", &config, "--listen", "127.0.0.1:0"]));
        let starts = async |name: &str, n: usize| until(|| site.lines(name).len() >= n).await;
        starts("a", 2).await;
        starts("same", 2).await;

        site.write_supervisor(&group(3));
        supervisor.signal(Signal::SIGHUP);
        let intensity = |fleet: &Fleet| {
            let mut specs = fleet.groups.iter().filter_map(|group| group.spec.as_ref());
            specs.any(|spec| spec.name == "g" && spec.intensity == 3).then_some(())
        };
        site.until(intensity).await;
        let changed = site.ward("a", "env = { X = \"1\" }");
        site.write("node.toml", &format!("name = \"n\"\n{changed}{}", site.ward("same", "")));
        // A node with a supervisor, and one without.
        for (daemon, n) in [(&mut node, 3), (&mut lone, 4)] {
            daemon.signal(Signal::SIGHUP);
            daemon.err.says("configuration applied: ward a: env.X is new").await;
            starts("a", n).await;
        }
        assert_eq!(site.lines("same").len(), 2);
        site.write("node.toml", "nmae = \"n\"\n");
        lone.signal(Signal::SIGHUP);
        lone.err.says("unknown field `nmae`").await;
        for daemon in [&mut lone, &mut node, &mut supervisor] {
            daemon.signal(Signal::SIGTERM);
            assert_eq!(daemon.ended().await.code(), Some(0));
        }
    })
    .await;
}

/// A service that refuses all calls that reach it.
struct Refusing;

#[tonic::async_trait]
impl Directory for Refusing {
    type WatchStream = Empty<Result<DirectoryView, Status>>;

    async fn watch(&self, _: Request<WatchDirectoryRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::not_found("it has arrived"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_for_calls_change_on_all_nodes_without_a_restart() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("[[service]]\nname = \"search\"\nconcurrency = 7\n");
        let _supervisor = site.supervisor(&[]).await;
        let service = Ward::service("search", |_| DirectoryServer::new(Refusing));
        let node = LocalNode::start(Node::builder("n").supervisor(site.uri()).ward(service)).await;
        node.all_running().await;
        let limit = async |calls, adaptive| {
            let is_so = |load: &v1::CallLoad| load.limit == calls && load.adaptive == adaptive;
            site.until(|fleet| is_so(fleet.wards.first()?.calls.as_ref()?).then_some(())).await;
        };
        limit(7, false).await;

        let tenant = "[[tenant]]\nname = \"acme\"\nrates = [{ calls = 1, per = \"1h\" }]\n";
        site.write_supervisor(&format!("tenant_header = \"x-tenant\"\n{tenant}"));
        let (code, out, error) = site.run(&["config", "apply", "supervisor", "--dry-run"]).await;
        assert_eq!(code, 0, "{error}");
        let changes = [
            "tenant_header none -> x-tenant",
            "+ tenant acme",
            "- service search (its settings are as in its program)",
        ];
        assert_eq!(out, changes.map(|change| format!("supervisor: {change}\n")).concat());
        let (code, _, error) = site.run(&["config", "apply", "supervisor", "-y"]).await;
        assert_eq!(code, 0, "{error}");
        limit(0, true).await;

        let mut client = DirectoryClient::new(node.channel().await);
        let mut call = async |tenant: &'static str| {
            let mut request = Request::new(WatchDirectoryRequest::default());
            request.metadata_mut().insert("x-tenant", tenant.parse().unwrap());
            client.watch(request).await.unwrap_err().code()
        };
        assert_eq!(call("acme").await, Code::NotFound);
        assert_eq!(call("acme").await, Code::ResourceExhausted);
        assert_eq!(call("other").await, Code::NotFound);
        assert_eq!(node.now().wards[0].incarnation, 1, "it was not restarted");
        node.run.stop().await;
    })
    .await;
}
