//! Process wards: external programs, their notifications, their output, their end.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use wardkeep_node::{NodeSnapshot, Program, Restart, Ward};
use wardkeep_proto::v1::WardState;

use crate::support::*;

async fn read_pid(file: &Path) -> u32 {
    poll_for(ms(5), async || {
        let text = std::fs::read_to_string(file).ok()?;
        // The line is complete once it has its newline.
        text.strip_suffix('\n')?.trim().parse().ok()
    })
    .await
}

fn folder() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pid");
    (folder, file)
}

#[tokio::test]
async fn a_program_that_fails_is_restarted_and_a_missing_program_is_a_clear_error() {
    let (_folder, marker) = folder();
    let once = sh("test -e $M && exec sleep 1000; touch $M; exit 3").env("M", &marker);
    let missing = Program::new("/no/such/program");
    let node =
        node([Ward::process("once", once), Ward::process("missing", missing).restart(Restart::Temporary)]);
    with(node, async |node| {
        let ward = node.running("once", 2).await;
        assert!(!ward.last_error_id.is_empty());
        let now = node
            .until(|now| {
                find(now, "missing").state() == WardState::Stopped && find(now, "missing").incarnation == 1
            })
            .await;
        let ward = find(&now, "missing");
        assert!(
            ward.status.starts_with("cannot start /no/such/program: there is no such file"),
            "{}",
            ward.status
        );
        assert!(!ward.last_error_id.is_empty());
    })
    .await;
}

#[tokio::test]
async fn a_program_that_ignores_sigterm_is_killed_after_its_grace_with_all_its_children() {
    within(async {
        let (_folder, file) = folder();
        let script = "trap '' TERM; (trap '' TERM; sleep 1000 & echo $! > $F.new; mv $F.new $F; wait) & \
                      while :; do wait; done";
        let stubborn =
            Ward::process("stubborn", sh(script).env("F", &file)).grace(Duration::from_millis(100));
        let node = node([stubborn]).await;
        node.running("stubborn", 1).await;
        let grandchild = read_pid(&file).await;
        assert!(lives(grandchild));
        node.stop().await;
        until(|| !lives(grandchild)).await;
    })
    .await;
}

#[tokio::test]
async fn children_that_outlive_their_program_are_ended_with_it() {
    let (_folder, file) = folder();
    let script = "sleep 1000 & echo $! > $F.new; mv $F.new $F; exit 0";
    with(
        node([Ward::process("leaves", sh(script).env("F", &file)).restart(Restart::Temporary)]),
        async |node| {
            let child = read_pid(&file).await;
            node.until(|now| find(now, "leaves").state() == WardState::Stopped).await;
            until(|| !lives(child)).await;
        },
    )
    .await;
}

const NOTIFIER: &str = r#"
import os, socket, sys, time
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.connect(os.environ["NOTIFY_SOCKET"])
say = lambda text: s.send(text.encode())
period = int(os.environ["WATCHDOG_USEC"]) / 4e6
while not os.path.exists(os.environ["GO"]):
    time.sleep(0.005)
say("READY=1\nSTATUS=up since $WATCHDOG_USEC")
first = not os.path.exists(os.environ["GO"] + ".again")
open(os.environ["GO"] + ".again", "w").close()
for i in range(3 if first else 10**9):
    say("WATCHDOG=1")
    time.sleep(period)
time.sleep(1000)
"#;

fn has_python() -> bool {
    let found = std::process::Command::new("python3").arg("--version").stdout(Stdio::null()).status().is_ok();
    if !found {
        wardkeep_kit::skip("python3 is not installed");
    }
    found
}

/// A program that runs this Python code, in which `say` sends a message to the node, and then only sleeps.
fn says(what: &str) -> Program {
    let script = format!(
        "import os, signal, socket, time\n\
         s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)\n\
         s.connect(os.environ['NOTIFY_SOCKET'])\n\
         say = lambda text: s.send(text.encode())\n\
         {what}\n\
         time.sleep(1000)"
    );
    Program::new("python3").args(["-c", &script]).notifies()
}

#[tokio::test]
async fn a_program_can_ask_for_more_time_to_start_or_stop() {
    if !has_python() {
        return;
    }
    let slow = "say('EXTEND_TIMEOUT_USEC=15000000')\n\
        time.sleep(3)\n\
        signal.signal(signal.SIGTERM, lambda *_: (say('EXTEND_TIMEOUT_USEC=10000000'), time.sleep(2), os._exit(0)))\n\
        say('READY=1')";
    let slow = Ward::process("slow", says(slow)).start_timeout(Duration::from_secs(2));
    let silent = Ward::process("silent", says("say('STATUS=loads')")).start_timeout(Duration::from_secs(1));
    with(node([slow.grace(Duration::from_secs(1)), silent]), async |node| {
        node.running("slow", 1).await;
        let waits = |now: &NodeSnapshot| {
            let status = &find(now, "silent").status;
            status.starts_with("not ready since ") && status.ends_with("not sent READY=1 (sd_notify); loads")
        };
        node.until(waits).await;
        node.until(|now| find(now, "silent").incarnation > 1).await;
        let begun = std::time::Instant::now();
        node.handle.remove("slow").await.unwrap();
        assert!(begun.elapsed() >= Duration::from_secs(2), "it was killed while it asked for more time");
    })
    .await;
}

#[tokio::test]
async fn a_program_can_report_that_it_reloads_or_stops_and_can_ask_for_a_restart() {
    if !has_python() {
        return;
    }
    let (_folder, go) = folder();
    let wait = "\nwhile not os.path.exists(os.environ['GO']): time.sleep(0.005)\n";
    let reload = format!("say('READY=1\\nSTATUS=up')\nsay('RELOADING=1'){wait}say('READY=1')");
    let trigger = "say('READY=1')\nsay('WATCHDOG=trigger')";
    let stops = "say('READY=1')\nsay('STOPPING=1')";
    let ward = |name: &'static str, program: Program| {
        Ward::process(name, program).restart(Restart::Temporary).grace(Duration::from_secs(3))
    };
    let node = node([
        ward("reloads", says(&reload).env("GO", &go)),
        ward("trigger", says(trigger)),
        // Its pulse timeout passes long before its grace does, but a stopping program need not pulse.
        ward("stops", says(stops)).pulse_timeout(Duration::from_secs(1)),
    ]);
    with(node, async |node| {
        node.until(|now| find(now, "reloads").status == "reloading; up").await;
        std::fs::write(&go, "").unwrap();
        node.until(|now| find(now, "reloads").status == "up").await;
        for (name, status) in [
            ("trigger", "python3 asked to be restarted: it sent WATCHDOG=trigger"),
            ("stops", "python3 sent STOPPING=1 but did not exit within its grace of 3s"),
        ] {
            let now = node.until(|now| find(now, name).failed).await;
            assert_eq!(find(&now, name).status, status);
        }
    })
    .await;
}

#[tokio::test]
async fn a_program_succeeds_with_the_exit_statuses_that_were_declared() {
    let ends = |name: &'static str, script: &str| {
        let program = sh(script).succeeds_with(143).succeeds_on("SIGTERM").unwrap();
        Ward::process(name, program).restart(Restart::Transient)
    };
    let wards = [ends("good", "exit 143"), ends("killed", "kill -TERM $$"), ends("bad", "exit 142")];
    with(node(wards), async |node| {
        node.until(|now| find(now, "bad").incarnation > 1).await;
        for name in ["good", "killed"] {
            let now = node.until(|now| find(now, name).state() == WardState::Stopped).await;
            assert_eq!((find(&now, name).incarnation, find(&now, name).failed), (1, false), "{name}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_program_written_for_systemds_watchdog_needs_no_change() {
    if !has_python() {
        return;
    }
    let (_folder, go) = folder();
    let program = Program::new("python3").args(["-c", NOTIFIER]).env("GO", &go).notifies();
    let node = node([Ward::process("notifier", program)
        .pulse_timeout(Duration::from_secs(2))
        .grace(Duration::from_millis(200))]);
    with(node, async |node| {
        node.until(|now| find(now, "notifier").state() == WardState::Starting).await;
        std::fs::write(&go, "").unwrap();
        node.running("notifier", 1).await;
        node.until(|now| find(now, "notifier").status == "up since $WATCHDOG_USEC").await;
        // Its first incarnation falls silent; the second does not.
        node.running("notifier", 2).await;
    })
    .await;
}
