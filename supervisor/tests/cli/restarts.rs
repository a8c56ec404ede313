//! Stops and restarts do what they say.

use std::{fs, os::unix::fs::symlink, process::Stdio};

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
