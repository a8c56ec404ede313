//! `wardkeep up`, and wards that say which of their methods are safe.

use std::fs;

use tokio::process::Command;
use wardkeep_client::Replicated;
use wardkeep_kit::within_time;
use wardkeep_proto::tls::Server;
use wardkeep_tls::Credentials;

use super::*;

/// The folder of a project. It has the files of `worker.py`.
pub(super) struct Folder {
    pub(super) site: Site,
    pub(super) python: String,
}

pub(super) async fn with_folder(test: impl AsyncFnOnce(&Folder)) {
    if let Some(python) = wardkeep_kit::python().await {
        let folder = Folder { site: Site::empty(), python: python.into_string().unwrap() };
        for file in ["worker.py", "work.proto"] {
            fs::copy(format!("{SCRIPTS}/{file}"), folder.site.path(file)).unwrap();
        }
        folder.write("");
        within_time(Duration::from_secs(240), test(&folder)).await;
    }
}

impl CommandLine for Folder {
    async fn run(&self, line: &str) -> (i32, String) {
        Ran::of(&mut self.command(line)).await.merged()
    }
}

impl Folder {
    /// Other tests expect nothing at the usual addresses.
    pub(super) fn write(&self, keys: &str) {
        self.site.write(
            "wardkeep.toml",
            &format!(
                "listen = '127.0.0.1:0'\n{keys}\n[supervisor]\nproject = 'shop'\nlisten = {:?}",
                self.site.address
            ),
        );
    }

    pub(super) fn ward(&self, args: &str, keys: &str) -> String {
        format!("[[ward]]\nname = 'work'\ncommand = '{} -B worker.py {args}'\n{keys}\n", self.python)
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = binary::wardkeep();
        command
            .args(line.split(' '))
            .current_dir(self.site.dir.path())
            .env("WARDKEEP_TLS_DIR", self.site.path("tls"))
            .env("WARDKEEP_DISK_SLOW", self.site.path("slow-disk"));
        command
    }

    /// Waits until `wardkeep requests` lists so many.
    pub(super) async fn requests(&self, flags: &str, count: usize) -> Vec<serde_json::Value> {
        eventually(ms(100), async || {
            let (_, text) = self.run(format!("requests -o jsonl -n 1000 {flags}").trim()).await;
            let records = text.lines().filter(|line| line.contains("wardkeep.request/v1"));
            if records.clone().count() != count {
                return Err(format!("not {count} with {flags}:\n{text}"));
            }
            Ok(records.map(|line| line.parse().unwrap()).collect())
        })
        .await
    }

    /// Starts `up` without a log, and waits until it prints its address.
    pub(super) async fn start_up(&self, args: &str) -> (Process, Client) {
        let mut command = self.command(format!("up --listen 127.0.0.1:0 {args}").trim());
        let mut up = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::null()));
        let entrance = Client::to(format!("http://{}", up.out.word_after("call ").await));
        (up, entrance)
    }

    /// Starts `up`, and waits until a call is answered.
    async fn up(&self, args: &str) -> (Process, Client) {
        let mut command = self.command(format!("up --listen 127.0.0.1:0 {args}").trim());
        let mut up = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let client = Client::to(format!("http://{}", up.out.word_after("call ").await));
        up.out.says(" is ready").await;
        let is_answered =
            async || !client.call("Do", "").await.is_err_and(|status| status.code() == Code::Unavailable);
        poll_until(ms(20), is_answered).await;
        (up, client)
    }
}

impl Client {
    /// The first attempt waits until it is cancelled, so only a hedge can answer.
    ///
    /// A proxy learns of copies a moment after `up` has called them ready. A call that begins before that gets no hedge.
    async fn hedges(&self, method: &'static str, file: &str) {
        for turn in 0..10 {
            let file = format!("{file}-{turn}");
            let call = self.send(method, Request::new(format!("race {file}")));
            if let Ok(reply) = tokio::time::timeout(Duration::from_secs(5), call).await {
                assert_eq!(reply.unwrap().get_ref().result, "won");
                return until(|| fs::read_to_string(&file).unwrap() == "cancelled").await;
            }
        }
        panic!("no call of {method} was hedged");
    }
}

#[tokio::test]
async fn a_server_without_reflection_is_hedged_and_healed_by_one_command_and_continues_after_a_kill() {
    with_folder(async |folder| {
        let args = format!(
            "--copies 3 --safe */Do -- {} -B worker.py 127.0.0.1:{{port}} no-reflection",
            folder.python
        );
        let (mut up, client) = folder.up(&args).await;
        assert!(up.out.next().await.contains("sent only once: all methods but */Do"), "{:?}", up.out.seen);
        client.hedges("Do", &folder.site.path("race")).await;

        // A safe call that fails goes to another copy. Another call runs once.
        let broken = client.call("Once", "break").await.unwrap().pid;
        for _ in 0..6 {
            assert_ne!(client.ask("").await.pid, broken);
        }
        signal(broken, Signal::SIGKILL);
        while !folder.run("explain app").await.1.contains("SIGKILL") {}
        let (slow, note) = (client.call("Once", "sleep 0.1").await.unwrap().pid, folder.site.path("note"));
        client.call("Once", &format!("note {note} once 0.3")).await.unwrap();
        assert_eq!(folder.site.lines("note").len(), 1);

        // The program's own errors are as they were.
        let missing = client.call("Do", "missing").await.unwrap_err();
        assert_eq!(
            (missing.message(), missing.metadata().get("x-shelf").unwrap().as_bytes()),
            ("no such photo", &b"7"[..])
        );
        let id = missing.metadata().get("wardkeep-error-id").unwrap().to_str().unwrap();
        let record = folder.requests(id, 1).await.remove(0);
        assert_eq!(
            [&record["ward"], &record["outcome"], &record["status"]["grpc"]],
            ["app", "answered", "NOT_FOUND"]
        );
        assert!(record["request_bytes"] == 14 && record["attempts"][0]["copy"].is_u64(), "{record}");
        let invalid = client.call("Do", "invalid").await.unwrap_err();
        assert!(String::from_utf8_lossy(invalid.details()).contains("too wide"), "{invalid:?}");

        let (code, text) = folder.run(&format!("up {args}")).await;
        assert!(code == 2 && text.contains("is up already") && text.lines().count() == 1, "{text}");
        up.killed().await;
        until(|| !lives(slow)).await;
        let (mut up, client) = folder.up(&args).await;
        assert!(folder.ok("events").await.contains("SIGKILL"));

        // The first signal lets calls finish, and the second does not.
        let stuck = client.call("Once", &format!("hang-once {}", folder.site.path("hung")));
        up.out.says("| waiting for a lock").await;
        up.signal(Signal::SIGINT);
        up.err.says("press Ctrl-C again").await;
        up.signal(Signal::SIGINT);
        assert_eq!(up.ended().await.code(), Some(130));
        stuck.await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn what_a_ward_declares_reaches_proxies_clients_and_jobs_and_can_change_while_it_runs() {
    with_folder(async |folder| {
        let ward = |safe| {
            folder.ward(
                "unix:{socket} no-reflection",
                &format!("serve = {{ proto = 'work.proto', workers = 4 }}\ncopies = 2\nsafe = {safe:?}"),
            )
        };
        folder.write(&ward("Nothing*"));
        let (mut up, _) = folder.up("").await;
        assert!(
            up.out.next().await.contains(r#"safe = ["test.Work/Once", "test.Work/Watch"]"#),
            "{:?}",
            up.out.seen
        );
        up.err.says(r#"the pattern "Nothing*" matches none of its methods"#).await;
        assert!(folder.ok("ward show work").await.contains("Nothing* (matches no method)"));
        let (mut process, through_proxy) = proxy(&["--directory", &folder.site.uri()]).await;
        process.err.says("test.Work: idempotent methods: Do").await;

        folder.write(&ward("test.Work/On*"));
        assert!(folder.ok("config apply -y").await.contains("nothing restarted"));
        while !folder.ok("job ls --all -o json").await.contains(r#""repeatable":true"#) {
            folder.run("job add test.Work/Once").await;
        }
        process.err.says("test.Work: idempotent methods: Do, Once").await;
        through_proxy.hedges("Once", &folder.site.path("race")).await;

        // Its first call already goes to two copies.
        let channel = Replicated::builder().directory(&folder.site.uri(), "test.Work").build().unwrap();
        let (mut grpc, request) =
            (Grpc::new(channel), Request::new(format!("race {}", folder.site.path("other"))));
        let reply = grpc
            .unary::<_, String, _>(request, "/test.Work/Once".parse().unwrap(), ProstCodec::default())
            .await;
        assert!(reply.unwrap().into_inner().ends_with("won"));

        up.signal(Signal::SIGTERM);
        assert_eq!(up.ended().await.code(), Some(0));
    })
    .await;
}

#[tokio::test]
async fn callers_at_the_entrance_are_strangers_unless_they_show_a_certificate() {
    with_folder(async |folder| {
        let ask = async |client: &Client| {
            let disguised = with_header(
                "header wardkeep-caller",
                "wardkeep-on-behalf-of",
                "spiffe://127.0.0.1/client/web",
            );
            client.send("Do", disguised).await.map(|reply| reply.into_inner().result).map_err(|it| it.code())
        };
        let (open, closed) = ("serve = true", "serve = true\nallow = ['client/web']");
        folder.write(&folder.ward("unix:{socket}", closed));
        let (up, stranger) = folder.up("").await;
        assert_eq!(ask(&stranger).await, Err(Code::Unauthenticated));
        let path = "/wardkeep.v1.Operator/GetFleet".parse().unwrap();
        let refused =
            stranger.grpc().await.unary::<(), (), _>(Request::new(()), path, ProstCodec::default()).await;
        assert_eq!(refused.unwrap_err().code(), Code::Unimplemented);
        up.killed().await;

        folder.ok(&format!("tls init --name {}", folder.site.address)).await;
        let (up, stranger) = folder.up("").await;
        let join = async |role: &str, name: &str| {
            let line = folder.ok(&format!("tls token --role {role} --name {name}")).await;
            folder.ok(&format!("{} --tls-dir {name}", line.trim().strip_prefix("wardkeep ").unwrap())).await;
            Credentials::open(folder.site.path(name)).unwrap()
        };
        let with = |credentials: &Credentials, entrance: &Client| {
            let uri = entrance.uri.replace("http:", "https:");
            Client { channel: credentials.channel(&uri, Server::Host("127.0.0.1".into())).unwrap(), uri }
        };
        let (web, other) = (join("client", "web").await, join("client", "other").await);
        assert_eq!(ask(&with(&web, &stranger)).await.unwrap(), "client/web");
        assert_eq!(
            [ask(&stranger).await, ask(&with(&other, &stranger)).await],
            [Err(Code::Unauthenticated), Err(Code::PermissionDenied)]
        );
        up.killed().await;

        // A ward without `allow` is open at the entrance, also on a node that has joined.
        folder.write("");
        folder.site.write("far.toml", &folder.ward("unix:{socket}", open));
        let (_up, stranger) = folder.start_up("").await;
        join("node", "far").await;
        let _far = Process::start(
            folder
                .command("serve node --config far.toml --tls-dir far --listen 127.0.0.1:0")
                .stderr(Stdio::null()),
        );
        poll_until(ms(50), async || ask(&stranger).await == Ok("None".to_owned())).await;
        assert_eq!(ask(&with(&other, &stranger)).await.unwrap(), "client/other");

        // Others than our own user get more than the few small calls that joining needs.
        if nix::unistd::geteuid().is_root() {
            let long = "x".repeat(100_000);
            assert_eq!(Client::of_nobody(&stranger.uri).ask(&format!("echo {long}")).await.result, long);
        } else {
            wardkeep_kit::skip("not root");
        }
    })
    .await;
}

#[tokio::test]
async fn init_writes_a_file_that_up_accepts_and_mistakes_get_one_line() {
    with_folder(async |folder| {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let in_use = format!("up --listen {} -- true", taken.local_addr().unwrap());
        let fails = async |line: &str, why: &str| {
            let (code, text) = folder.run(line).await;
            assert!(code == 2 && text.contains(why) && text.lines().count() == 1, "{line}: {text}");
        };
        fails(&in_use, "choose another address with --listen").await;
        fails("up --proto nothing.proto -- true", "cannot read nothing.proto").await;
        fails("init", "wardkeep.toml exists already").await;
        fs::remove_file(folder.site.path("wardkeep.toml")).unwrap();
        fails("up", "write one with `wardkeep init`").await;
        folder.ok("init").await;
        folder.ok("up --check").await;
        assert_eq!(
            fs::read_to_string(folder.site.path("wardkeep.schema.json")).unwrap(),
            folder.ok("config schema").await
        );
    })
    .await;
}

#[tokio::test]
async fn calls_with_the_same_affinity_go_to_the_same_copy() {
    with_folder(async |folder| {
        let args = format!("--copies 3 --affinity x-user -- {} -B worker.py unix:{{socket}}", folder.python);
        let (_up, client) = folder.up(&args).await;
        let mut copies = std::collections::BTreeSet::new();
        for user in 0..30 {
            let ask =
                async || client.send("Once", with_header("", "x-user", &user.to_string())).await.unwrap();
            let pid = ask().await.into_inner().pid;
            assert_eq!(ask().await.into_inner().pid, pid);
            copies.insert(pid);
        }
        assert_eq!(copies.len(), 3);
    })
    .await;
}

#[tokio::test]
async fn an_upgrade_waits_for_the_job_that_runs_and_holds_back_the_next() {
    with_folder(async |folder| {
        let (_up, client) = folder.up(&format!("-- {} -B worker.py unix:{{socket}}", folder.python)).await;
        let before = client.ask("").await.pid;
        folder.site.write("jobs", &"{\"text\": \"note runs sleep 2\"}\n".repeat(3));
        folder.ok("call test.Work/Do {}").await;
        folder.ok("job limit test.Work --concurrency 1").await;
        folder.ok("job add test.Work/Once --each jobs").await;
        until(|| !folder.site.lines("runs").is_empty()).await;

        folder.ok("upgrade").await;
        while !folder.ok("job ls").await.contains("\n3 done\n") {}
        assert_eq!(folder.site.lines("runs").len(), 3);
        assert_eq!(client.ask("").await.pid, before);
    })
    .await;
}

#[tokio::test]
async fn a_job_that_is_on_its_way_when_an_upgrade_begins_runs_once() {
    with_folder(async |folder| {
        let _up = folder.up(&format!("-- {} -B worker.py unix:{{socket}}", folder.python)).await;
        // The old supervisor would not wait that long for its end.
        let request = r#"{"text": "note runs sleep 5"}"#;
        let mut add = folder.command("job add test.Work/Once --wait --timeout 2m");
        folder.ok("call test.Work/Do {}").await;
        folder.site.write("slow-disk", "");

        let upgrade = async {
            until(|| !fs::exists(folder.site.path("slow-disk")).unwrap()).await;
            folder.ok("upgrade").await
        };
        let (added, _) = tokio::join!(add.arg(request).output(), upgrade);

        let added = added.unwrap();
        assert!(added.status.success(), "{added:?}");
        assert_eq!(folder.site.lines("runs").len(), 1);
    })
    .await;
}

#[tokio::test]
async fn commands_wait_for_an_upgrade() {
    with_folder(async |folder| {
        let _up = folder.up(&format!("-- {} -B worker.py unix:{{socket}}", folder.python)).await;
        let is_over = std::cell::Cell::new(false);
        let repeat = async |line: &str| {
            while !is_over.get() {
                folder.ok(line).await;
            }
        };
        let upgrades = async {
            for _ in 0..3 {
                folder.ok("upgrade").await;
            }
            is_over.set(true);
        };
        tokio::join!(
            upgrades,
            repeat("job add test.Work/Once {}"),
            repeat("job add test.Work/Once {} --in 2s --wait"),
            repeat("call test.Work/Do {}")
        );
    })
    .await;
}
