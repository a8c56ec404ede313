//! Stops and restarts do what they say.

use std::{fs, os::unix::fs::symlink, process::Stdio};

use nix::sys::signal::Signal;
use tokio::process::Command;
use wardkeep_kit::{Process, until};

use crate::binary::{Site, WARDKEEP, within};

#[tokio::test]
async fn a_program_behind_a_start_script_has_its_grace() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        site.write("app", "trap 'sleep 0.5; echo saved >>log; exit' TERM; echo up >>log; sleep 1000 & wait");
        let ward = "name = 'n'\n[[ward]]\nname = 'w'\ncommand = ['sh', '-c', 'sh app; true']\ngrace = '1h'";
        site.write("node.toml", &format!("{ward}\ndir = {:?}", site.path("")));
        let _daemons = (site.supervisor(&[]).await, site.node().await);
        until(|| site.lines("log") == ["up"]).await;
        assert_eq!(site.run(&["ward", "stop", "w", "-y"]).await.0, 0);
        assert_eq!(site.lines("log"), ["up", "saved"]);
    })
    .await;
}

#[tokio::test]
async fn a_node_restarts_into_the_release_that_its_link_leads_to_and_says_that_its_drain_has_ended() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let (link, next) = (site.path("current"), site.path("next"));
        symlink(WARDKEEP, &link).unwrap();
        let mut command = Command::new(&link);
        command.args([
            "serve",
            "node",
            "--name",
            "n",
            "--listen",
            "127.0.0.1:0",
            "--supervisor",
            &site.uri(),
        ]);
        let mut node = Process::start(command.env("WARDKEEP_TLS_DIR", "/nonexistent").stderr(Stdio::piped()));
        node.err.says("connected to the supervisor").await;

        // The next release leaves a trace. Another process writes it, so that none of our children has it open.
        site.write("script", &format!("#!/bin/sh\necho ran >>{}\nexec {WARDKEEP} \"$@\"", site.path("log")));
        assert!(
            Command::new("install").args([&site.path("script"), &next]).status().await.unwrap().success()
        );
        fs::remove_file(&link).unwrap();
        symlink(&next, &link).unwrap();
        assert_eq!(site.run(&["node", "drain", "n", "-y"]).await.0, 0);
        let (code, said, why) = site.run(&["node", "restart", "n", "-y"]).await;
        assert!(code == 0 && said.contains("its drain has ended"), "{said}{why}");
        assert_eq!(site.lines("log"), ["ran", "ran"], "once for the check, and once for good");
    })
    .await;
}

#[tokio::test]
async fn a_restart_can_keep_a_drain_and_says_whose_work_it_has_cut_off() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let ward = |name, script| {
            format!(
                "[[ward]]\nname = '{name}'\ncommand = ['sh', '-c', {script:?}]\ndir = {:?}\n",
                site.path("")
            )
        };
        let wards =
            ward("slow", "trap '' TERM; echo up >>log; sleep 1000") + &ward("quick", "exec sleep 1000");
        site.write("node.toml", &format!("name = 'n'\n{wards}"));
        let _daemons = (site.supervisor(&[]).await, site.node().await);
        until(|| site.lines("log") == ["up"]).await;
        assert_eq!(site.run(&["node", "drain", "n", "-y"]).await.0, 0);
        let (code, said, why) =
            site.run(&["node", "restart", "n", "-y", "--keep-drain", "--drain-timeout", "2s"]).await;
        assert!(
            code == 0 && said.contains("it cut off the work of slow; it is still drained"),
            "{said}{why}"
        );
        assert!(site.fleet().await.nodes[0].draining);
        assert!(site.events().await.iter().any(|event| event.text.ends_with("cut off the work of slow")));
        site.write("node.toml", "name = 'n'");
        assert_eq!(site.run(&["node", "restart", "n", "-y", "--drain-timeout", "10ms"]).await.0, 0);
    })
    .await;
}

#[tokio::test]
async fn a_frozen_node_that_was_not_restarted_does_not_restart_when_it_continues() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        site.write("node.toml", "name = 'n'");
        let (_supervisor, mut node) = (site.supervisor(&[]).await, site.node().await);
        let before = site.fleet().await.nodes.remove(0).info;
        node.signal(Signal::SIGSTOP);
        let (code, _, why) = site.run(&["node", "restart", "n", "-y", "--timeout", "1h"]).await;
        assert!(code != 0 && why.contains("does not answer"), "{why}");
        let was_sent = why.contains("it has no launcher");
        let (code, _, why) = site.run(&["node", "drain", "n", "-y", "--timeout", "1h"]).await;
        assert_eq!(code, 5, "{why}");
        node.signal(Signal::SIGCONT);
        if was_sent {
            node.err.says("the command was too old").await;
        }
        let is_back = |it: &wardkeep_proto::v1::Node| {
            it.attending && it.verdict() == wardkeep_proto::v1::Verdict::Healthy
        };
        let after = site.view().await.node("n", is_back).await;
        assert_eq!((after.info.unwrap().boot_id, after.draining), (before.unwrap().boot_id, false));
    })
    .await;
}

#[tokio::test]
async fn the_failure_of_a_launcher_is_the_answer_to_a_restart() {
    within(async {
        for (key, says) in [("command", "its launcher failed"), ("launch", "its process ended")] {
            let site = Site::empty();
            site.write_supervisor(&format!("[[node]]\nname = 'n'\n{key} = ['sh', '-c', 'exit 3']"));
            let _supervisor = site.supervisor(&[]).await;
            let reason = format!("{says} yesterday");
            let (code, _, why) =
                site.run(&["node", "restart", "n", "-y", "--timeout", "1h", "--reason", &reason]).await;
            assert!(code == 1 && why.contains(says) && why.contains("keeps trying"), "{why}");
            assert!(!why.contains("yesterday"), "the operator's words are no failure: {why}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_check_refuses_more_labels_than_a_supervisor_accepts() {
    let site = Site::empty();
    for (labels, code) in [(128, 0), (129, 2)] {
        site.write("node.toml", &(0..labels).map(|n| format!("labels.l{n} = 'x'\n")).collect::<String>());
        let args = ["node", "--config", &site.path("node.toml"), "--check"];
        let output = within(crate::binary::serve(&args).output()).await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}
