//! The daemons under systemd and as PID 1, and what their programs inherit.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Stdio};

use nix::{sys::signal::Signal, unistd::geteuid};
use tokio::{net::UnixDatagram, process::Command};
use wardkeep_kit::{Process, installed, shell, skip, until};
use wardkeep_proto::v1::WardState;

use crate::binary::{Site, WARDKEEP, wardkeep, within};

/// `wardkeep ARGS`, started by a script that ends with `exec "$@"`.
fn behind(script: &str, args: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-c", &format!("{script} \"$@\""), "bash", WARDKEEP]).args(args.split(' '));
    command
        .env("WARDKEEP_TLS_DIR", "/nonexistent")
        .env("WARDKEEP_HTTP_LISTEN", "off")
        .env_remove("INVOCATION_ID");
    command.stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

fn node_args(site: &Site) -> String {
    format!(
        "serve node --name n --listen 127.0.0.1:0 --config {} --supervisor {}",
        site.path("node.toml"),
        site.uri()
    )
}

fn is_root() -> bool {
    geteuid().is_root() || {
        skip("not root");
        false
    }
}

#[tokio::test]
async fn each_daemon_reports_that_it_is_ready_alive_and_stopping() {
    within(async {
        let site = Site::empty();
        for daemon in ["serve supervisor", "serve node", "proxy"] {
            let path = site.path(daemon);
            let systemd = UnixDatagram::bind(&path).unwrap();
            let next = async || {
                let mut message = [0; 100];
                let length = systemd.recv(&mut message).await.unwrap();
                str::from_utf8(&message[..length]).unwrap().lines().next().unwrap().to_owned()
            };
            let mut command = wardkeep();
            command.args(daemon.split(' ')).args(["--listen", &site.address]).stderr(Stdio::null());
            let mut process =
                Process::start(command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "100000"));
            assert_eq!(next().await, "READY=1", "{daemon}");
            tokio::net::TcpStream::connect(&site.address).await.unwrap();
            for _ in 0..3 {
                assert_eq!(next().await, "WATCHDOG=1", "{daemon}");
            }
            process.signal(Signal::SIGTERM);
            while next().await != "STOPPING=1" {}
            assert!(process.ended().await.success());
        }
    })
    .await;
}

#[test]
fn systemd_finds_nothing_wrong_with_the_units() {
    if !installed("systemd-analyze") {
        return;
    }
    let site = Site::empty();
    for (unit, name) in [("supervisor", "supervisor"), ("node@", "node@a"), ("up@", "up@a")] {
        let file = format!("{}/../deploy/systemd/wardkeep-{unit}.service", env!("CARGO_MANIFEST_DIR"));
        let text = fs::read_to_string(file).unwrap();
        for line in ["StartLimitIntervalSec=0", "OOMPolicy=continue", "Type=notify"] {
            assert!(text.lines().any(|it| it == line), "{unit}: {line}");
        }
        site.write(&format!("wardkeep-{unit}.service"), &text.replace("/usr/bin/wardkeep", WARDKEEP));
        let check = format!(
            "said=$(systemd-analyze verify ./wardkeep-{name}.service 2>&1); ! echo \"$said\" | grep wardkeep >&2"
        );
        shell(site.dir.path(), &check);
    }
}

#[tokio::test]
async fn programs_start_clean_however_their_node_was_started_or_restarted() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let sleeper = |n| format!("[[ward]]\nname = 'w{n}'\ncommand = ['sleep', '600']\n");
        site.write("node.toml", &(0..40).map(sleeper).collect::<String>());
        let _supervisor = site.supervisor(&[]).await;
        let odd = "trap '' HUP USR1 RTMIN; umask 0; ulimit -Sn 64; exec 7</dev/null; exec";
        let node = Process::start(behind(odd, &node_args(&site)).stderr(Stdio::null()));
        for restarts in [false, true] {
            if restarts {
                assert_eq!(site.run(&["node", "restart", "n", "-y"]).await.0, 0);
            }
            site.until(|fleet| {
                let running = fleet.wards.iter().filter(|ward| ward.state() == WardState::Running);
                (running.count() == 40).then_some(())
            })
            .await;
            let all = procfs::process::all_processes().unwrap().filter_map(|it| it.ok()?.stat().ok());
            let pid = all
                .filter(|it| it.ppid.cast_unsigned() == node.pid() && it.comm == "sleep")
                .last()
                .unwrap()
                .pid;
            let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
            let state =
                Vec::from_iter((read("status") + &read("limits")).split_whitespace().map(str::to_owned))
                    .join(" ");
            let none = "0".repeat(16);
            for part in [
                &format!("SigBlk: {none} SigIgn: {none}"),
                "Umask: 0022",
                &format!("NSsid: {pid} "),
                "open files 64 ",
            ] {
                assert!(state.contains(part), "{part}: {state}");
            }
            until(|| fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count() == 3).await;
        }
    })
    .await;
}

#[tokio::test]
async fn systemd_notify_is_heard_after_its_program_has_dropped_its_privileges() {
    if !installed("systemd-notify") || !installed("setpriv") || !is_root() {
        return;
    }
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let with_file = "import os, socket, time; s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); \
            s.connect(os.environ['NOTIFY_SOCKET']); socket.send_fds(s, [b'READY=1'], [0, 1]); time.sleep(600)";
        let script = "systemd-notify --ready && systemd-notify --status=heard && exec sleep 600";
        site.write(
            "node.toml",
            &format!(
                "[[ward]]\nname = 'file'\nnotify = true\ncommand = ['python3', '-c', {with_file:?}]\n\
                 [[ward]]\nname = 'nobody'\nnotify = true\ncommand = ['setpriv', '--reuid=65534', 'sh', '-c', {script:?}]"
            ),
        );
        let _supervisor = site.supervisor(&[]).await;
        let mut node = Process::start(&mut behind("umask 077; exec", &node_args(&site)));
        let view = site.view().await;
        view.ward("n", "file", |ward| ward.state() == WardState::Running).await;
        view.ward("n", "nobody", |ward| ward.state() == WardState::Running && ward.status == "heard").await;
        node.signal(Signal::SIGTERM);
        node.ended().await;
        assert!(!node.err.seen.concat().contains("notification"), "{:#?}", node.err.seen);
    })
    .await;
}

#[tokio::test]
async fn a_supervisor_that_is_pid_1_reaps_orphans() {
    if !is_root() {
        return;
    }
    within(async {
        // Its launcher, or a health check of the container, leaves such a child behind.
        let script = "exec unshare --pid --fork --mount-proc --kill-child sh -c 'sleep 0.5 & exec \"$@\"' sh";
        let mut outer = Process::start(&mut behind(script, "serve supervisor --listen 127.0.0.1:0"));
        outer.err.says("supervisor up").await;
        let children = |pid: &str| fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        let supervisor = children(&outer.pid().to_string());
        assert_ne!(children(supervisor.trim()), "");
        until(|| children(supervisor.trim()).is_empty()).await;
    })
    .await;
}

#[tokio::test]
async fn a_key_that_kubernetes_has_mounted_works_for_another_user() {
    if !installed("setpriv") || !is_root() {
        return;
    }
    within(async {
        let site = Site::empty();
        fs::set_permissions(site.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // That user may not be able to reach the program where it was built.
        let script = format!(
            "{WARDKEEP} tls init --tls-dir made --name localhost; ln {WARDKEEP} . || cp {WARDKEEP} .; mkdir -m 755 secret
            cp made/tls.* made/ca.crt secret; chown 0:65534 secret/*; chmod 440 secret/*"
        );
        shell(site.dir.path(), &script);
        let start = |env: &str| {
            let script = format!("shift; {env} exec setpriv --reuid=65534 --regid=65534 --clear-groups {}", site.path("wardkeep"));
            Process::start(&mut behind(&script, &format!("serve supervisor --listen 127.0.0.1:0 --tls-dir {}", site.path("secret"))))
        };
        assert!(start("").err.says("supervisor up").await.contains("tls=true"));
        shell(site.dir.path(), "chmod 644 secret/*");
        start("").err.says("WARDKEEP_ALLOW_READABLE_KEY=1").await;
        assert!(start("WARDKEEP_ALLOW_READABLE_KEY=1").err.says("supervisor up").await.contains("tls=true"));
    })
    .await;
}
