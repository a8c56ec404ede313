//! Upgrades in place, and changes to `[proxy]`. `testing/steps/in_place` has many more, and kills.

use std::os::unix::fs::{PermissionsExt as _, symlink};

use super::{healing::under_load, *};

impl Folder {
    /// A command whose program can be replaced.
    fn installed(&self, line: &str) -> tokio::process::Command {
        self.site.write("web.py", include_str!("web.py"));
        let usual = self.command(line);
        let usual = usual.as_std();
        symlink(usual.get_program(), self.site.path("wardkeep")).unwrap();

        let mut command = tokio::process::Command::new(self.site.path("wardkeep"));
        command.args(usual.get_args()).current_dir(self.site.dir.path());
        command.envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        command
    }

    async fn up_installed(&self, line: &str) -> (Process, Web) {
        self.start_web(&mut self.installed(line), 1).await
    }

    /// Installs a program that runs this script, and then wardkeep.
    async fn install(&self, script: &str) {
        let real = self.command("up").as_std().get_program().to_owned();
        self.site.write("script", &format!("#!/bin/bash\n{script}\nexec {real:?} \"$@\""));
        fs::set_permissions(self.site.path("script"), fs::Permissions::from_mode(0o755)).unwrap();
        // A file that this process has written may still be open in a child of another test, and could not be executed.
        let mut copy = tokio::process::Command::new("cp");
        copy.args(["--remove-destination", "script", "wardkeep"]).current_dir(self.site.dir.path());
        assert!(copy.status().await.unwrap().success());
    }

    pub(super) async fn fails(&self, line: &str, code: i32, part: &str) {
        let (found, text) = self.run(line).await;
        assert!(found == code && text.contains(part), "{found}: {text}");
    }
}

pub(super) fn script_ward(name: &str, script: &str, keys: &str) -> String {
    format!("[[ward]]\nname = '{name}'\ncommand = ['sh', '-c', {script:?}]\n{keys}\n")
}

#[tokio::test]
async fn programs_streams_and_the_way_out_go_on_and_a_kill_still_leaves_nothing() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", "copies = 2\n[proxy]\ngrace = '5m'"));
        let (up, web) = folder.up_web("", 2).await;
        let before = folder.pids().await;
        let mut stream = Raw::open(&web.0, "GET /events?go HTTP/1.1\nHost: a\n\n").await;
        stream.read_to("first").await;

        for _ in 0..3 {
            assert!(under_load(&web, folder.ok("upgrade")).await.contains("main: continues with wardkeep"));
            web.ok("GET /ask?app").await;
        }
        assert_eq!(folder.pids().await, before);

        // The old copies stay for the stream, although the current process knows nothing of it.
        folder.ok("ward restart app -y").await;
        folder.site.write("go", "");
        assert!(stream.read_to("second").await.ends_with("second"));
        until(|| !before.iter().copied().any(lives)).await;

        folder.ok("upgrade").await;
        let last = folder.pids().await;
        up.killed().await;
        until(|| !last.iter().copied().any(lives) && std::net::TcpStream::connect(&web.0).is_err()).await;
    })
    .await;
}

#[tokio::test]
async fn each_ward_stays_as_it_was_and_its_output_and_its_end_are_seen() {
    with_folder(async |folder| {
        let until_go = "until [ -e go ]; do sleep 0.05; done";
        let wards = [
            folder.web_ward("app", ""),
            script_ward("done", "echo $$ >>done", "restart = 'transient'"),
            script_ward("held", "exec sleep 600", ""),
            script_ward("good", &format!("echo $$ >>good; {until_go}"), "restart = 'transient'"),
            script_ward("bad", &format!("echo one; {until_go}; echo two; exit 7"), "restart = 'temporary'"),
            script_ward("tidy", "trap 'touch tidied; exit' TERM; while :; do sleep 1; done", ""),
        ];
        // The slots of the others have a gap afterwards.
        folder.write(&(script_ward("gone", "exec sleep 600", "") + &wards.concat()));
        let (mut up, _) = folder.up_installed("up --listen 127.0.0.1:0").await;
        folder.write(&wards.concat());
        folder.ok("config apply -y").await;
        folder.ok("ward stop held -y").await;
        up.out.says("bad | one").await;

        folder.ok("upgrade").await;
        folder.site.write("go", "");
        assert!(up.out.says("bad | ").await.contains("two"));
        folder.shows("explain bad", "exit status: 7").await;
        let names_of_running = |fleet: &v1::Fleet| {
            let running = fleet.wards.iter().filter(|it| it.state() != v1::WardState::Stopped);
            Vec::from_iter(running.map(|it| it.spec.clone().unwrap().name))
        };
        folder.site.until(|fleet| (names_of_running(fleet) == ["app", "tidy"]).then_some(())).await;
        assert_eq!([folder.site.lines("done").len(), folder.site.lines("good").len()], [1, 1]);

        up.signal(Signal::SIGTERM);
        assert!(up.ended().await.success() && fs::exists(folder.site.path("tidied")).unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_websocket_works_after_an_upgrade_until_the_grace_is_over() {
    with_folder(async |folder| {
        folder.write(&folder.web_ward("app", "[proxy]\ngrace = '5m'"));
        let (_up, web) = folder.up_web("", 1).await;
        let open = async || {
            let request = "GET /echo HTTP/1.1\nHost: a\nConnection: Upgrade\nUpgrade: websocket\n\n";
            let mut socket = Raw::open(&web.0, request).await;
            socket.read_to("\r\n\r\n").await;
            socket
        };
        let mut with_long_grace = open().await;
        folder.write(&folder.web_ward("app", "[proxy]\ngrace = '1s'"));
        folder.ok("upgrade").await;

        let mut with_short_grace = open().await;
        folder.ok("upgrade").await;
        assert_eq!(with_short_grace.read_to("\0").await, "");
        with_long_grace.send("hello\n").await;
        assert_eq!(with_long_grace.read_to("HELLO").await, "HELLO");
    })
    .await;
}

#[tokio::test]
async fn a_bad_program_a_bad_file_or_a_deploy_changes_nothing() {
    with_folder(async |folder| {
        let good = folder.web_ward("app", "");
        folder.write(&good);
        let (_up, web) = folder.up_installed("up --listen 127.0.0.1:0").await;
        let before = folder.pids().await;
        under_load(&web, async {
            folder.write("colour = 1");
            folder.fails("upgrade", 2, "wardkeep.toml:2").await;
            folder.write(&folder.web_ward("app", "copies = 2"));
            folder.fails("upgrade", 2, "not applied: ward app: copies 1 -> 2").await;
            folder.write(&good);

            folder.install("exit 0").await;
            folder.fails("upgrade", 2, "cannot take over").await;
            folder.install("[[ $* == *--check ]] || exit 3").await;
            folder.fails("upgrade", 1, "goes on as before, because the new process failed").await;
            folder.install("").await;
            folder.ok("upgrade").await;
        })
        .await;
        assert_eq!(folder.pids().await, before);

        folder.site.write("web.py", "import time; time.sleep(600)");
        folder.ok("deploy app -y --detach").await;
        folder.fails("upgrade", 2, "a deploy of app is in progress").await;
    })
    .await;
}

#[tokio::test]
async fn changes_to_the_proxy_apply_while_it_runs_and_one_that_fails_is_taken_back() {
    with_folder(async |folder| {
        let write = |keys: String| folder.write(&folder.web_ward("app", &format!("[proxy]\n{keys}")));
        let address = Site::empty().address;
        write(format!("listen = '{address}'"));
        let (_up, web) = folder.up_installed("up").await;
        let copy = web.ok("GET /pid").await;
        // A change is no upgrade.
        folder.install("exit 1").await;

        under_load(&web, async {
            write(format!("listen = '{address}'\naccess_log = 'access.log'"));
            folder.ok("config apply -y").await;
            until(|| !folder.site.lines("access.log").is_empty()).await;

            write(format!("listen = '{address}'\naccess_log = 'missing/access.log'"));
            folder.fails("config apply --dry-run", 2, "the folder of the access log is missing").await;

            let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            write(format!("listen = '{}'", taken.local_addr().unwrap()));
            folder.fails("config apply -y", 1, "cannot listen on").await;
            assert!(folder.ok("config apply --dry-run").await.contains("proxy.listen"));
        })
        .await;

        write(format!("listen = '{}'", address.replace("127.0.0.1", "0.0.0.0")));
        folder.ok("config apply -y").await;
        assert_eq!(web.ok("GET /pid").await, copy);
        assert_eq!(Web(address.replace("127.0.0.1", "127.0.0.2")).ok("GET /pid").await, copy);
    })
    .await;
}

#[tokio::test]
async fn a_proxy_hands_over_at_sigusr2_and_systemd_still_hears_from_it() {
    with_folder(async |folder| {
        let member = Site::empty().address;
        let mut command =
            folder.installed(&format!("proxy --protocol http --listen 127.0.0.1:0 --member {member}"));
        let _server = folder.web_server(&member);
        until(|| std::net::TcpStream::connect(&member).is_ok()).await;
        let systemd = tokio::net::UnixDatagram::bind(folder.site.path("notify")).unwrap();
        let (mut proxy, web) = start_proxy(command.env("NOTIFY_SOCKET", folder.site.path("notify"))).await;
        web.ok("GET /pid").await;

        for _ in 0..2 {
            let upgrade = async {
                proxy.signal(Signal::SIGUSR2);
                proxy.err.says("upgrade: continues with").await
            };
            under_load(&web, upgrade).await;
        }

        let mut message = [0; 100];
        while let Ok(length) = systemd.try_recv(&mut message) {
            assert_ne!(&message[..length], b"STOPPING=1");
        }
        proxy.signal(Signal::SIGTERM);
        while !message.starts_with(b"STOPPING=1") {
            systemd.recv(&mut message).await.unwrap();
        }
        assert!(proxy.ended().await.success());
    })
    .await;
}

#[tokio::test]
async fn an_upgrade_is_refused_until_the_migration_of_a_stopped_deploy_has_ended() {
    with_folder(async |folder| {
        let script = "echo begun >>steps; until [ -e go ]; do sleep 0.05; done; echo ended >>steps";
        folder.write(&folder.overlapping_ward("app", &format!("release_command = ['sh', '-c', '{script}']")));
        let _up = folder.up_web("", 1).await;
        folder.ok("deploy app -y --detach").await;
        until(|| fs::exists(folder.site.path("steps")).unwrap()).await;
        folder.run("deploy app --undo -y").await;

        folder.shows("upgrade", "the release_command of app still runs").await;
        folder.site.write("go", "");
        folder.shows("upgrade", "continues with wardkeep").await;
        assert_eq!(folder.site.lines("steps"), ["begun", "ended"]);
    })
    .await;
}

#[tokio::test]
async fn the_data_stays_the_same_when_the_link_to_the_project_moves() {
    with_folder(async |folder| {
        let path = |name: &str| folder.site.path(name);
        folder.write(&script_ward("app", "exec sleep 600", ""));
        for release in ["r1", "r2"] {
            fs::create_dir(path(release)).unwrap();
            fs::copy(path("wardkeep.toml"), path(&format!("{release}/wardkeep.toml"))).unwrap();
        }
        let start = async || {
            let mut command = folder.command("up --config current/wardkeep.toml");
            let up = Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
            folder
                .shows(
                    &format!("ward ls --state running -o name --supervisor {}", folder.site.uri()),
                    "main/app",
                )
                .await;
            up
        };
        symlink("r1", path("current")).unwrap();
        let mut up = start().await;
        fs::remove_file(path("current")).unwrap();
        symlink("r2", path("current")).unwrap();

        let upgrade = format!("upgrade --supervisor {}", folder.site.uri());
        folder.ok(&upgrade).await;

        up.signal(Signal::SIGTERM);
        assert!(up.ended().await.success());
        let _up = start().await;
        assert!(fs::exists(path("r1/.wardkeep")).unwrap() && !fs::exists(path("r2/.wardkeep")).unwrap());
    })
    .await;
}

#[tokio::test]
async fn a_rejected_release_does_not_start_when_up_itself_runs_behind_the_link() {
    with_folder(async |folder| {
        let path = |name: &str| folder.site.path(name);
        folder.write(&folder.web_ward("app", &format!("dir = '{}'", path("current"))));
        for (release, program) in [("r1", include_str!("web.py")), ("r2", "raise ImportError")] {
            fs::create_dir(path(release)).unwrap();
            fs::copy(path("wardkeep.toml"), path(&format!("{release}/wardkeep.toml"))).unwrap();
            folder.site.write(&format!("{release}/web.py"), program);
        }
        let start = async || {
            let mut command = folder.command("up --listen 127.0.0.1:0");
            command.current_dir(path("current")).env("PWD", path("current"));
            folder.start_web(&mut command, 1).await
        };
        symlink("r1", path("current")).unwrap();
        let (mut up, _) = start().await;
        fs::remove_file(path("current")).unwrap();
        symlink("r2", path("current")).unwrap();
        folder.fails(&format!("deploy app -y --supervisor {}", folder.site.uri()), 1, "ImportError").await;

        up.signal(Signal::SIGTERM);
        assert!(up.ended().await.success());
        let (_up, web) = start().await;
        web.ok("GET /pid").await;

        // A shell stays in the folder to which the link led when it entered.
        fs::remove_file(path("current")).unwrap();
        symlink("r1", path("current")).unwrap();
        let mut list = folder.command("ward ls");
        let listed = list.current_dir(path("r2")).env("PWD", path("current")).output().await.unwrap();
        assert!(listed.status.success(), "{listed:?}");
    })
    .await;
}

#[tokio::test]
async fn a_deploy_waits_for_its_migration_also_if_it_had_to_replace_a_copy_first() {
    with_folder(async |folder| {
        let path = |name: &str| folder.site.path(name);
        let migration = "release_command = ['sh', '-c', 'sleep 3; exit 3']";
        folder
            .write(&folder.web_ward("app", &format!("dir = '{}'\ncopies = 2\n{migration}", path("current"))));
        for release in ["r1", "r2"] {
            fs::create_dir(path(release)).unwrap();
            folder
                .site
                .write(&format!("{release}/web.py"), &format!("{}# {release}", include_str!("web.py")));
        }
        symlink("r1", path("current")).unwrap();
        let (_up, web) = folder.up_web("", 2).await;
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < 2 {
            seen.insert(web.ok("GET /pid").await);
        }

        fs::remove_file(path("current")).unwrap();
        symlink("r2", path("current")).unwrap();
        signal(seen.first().unwrap().parse().unwrap(), Signal::SIGKILL);
        while seen.len() < 3 {
            seen.insert(web.ok("GET /pid").await);
        }

        folder.fails("deploy app -y --allow-unproven --within 1s", 1, "release_command: sh").await;
    })
    .await;
}
