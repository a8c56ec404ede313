//! Programs that need each other, or something that is away: start order, and tries after a quarantine.

use std::fs;

use nix::sys::signal::Signal;
use wardkeep_kit::{Process, ms, poll_for, until};
use wardkeep_proto::v1::WardState;

use crate::binary::{Site, serve, within};

/// A `[[ward]]` that runs this script in the site's folder, and notes its start and stop in the file `log`.
fn ward(site: &Site, name: &str, script: &str, keys: &str) -> String {
    let script = format!("trap 'sleep 0.1; echo {name} stops >>log; exit' TERM; echo {name} >>log; {script}");
    format!(
        "[[ward]]\nname = '{name}'\ndir = {:?}\ncommand = ['sh', '-c', {script:?}]\n{keys}\n",
        site.path("")
    )
}

const RUN: &str = "sleep 1000 & wait";

/// Reports that it is ready, once there is a file `ready`.
const GET_READY: &str = r#"until [ -e ready ]; do sleep 0.02; done
    python3 -c "import os, socket, time
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.sendto(b'READY=1', os.environ['NOTIFY_SOCKET'])
time.sleep(1000)" & wait"#;

/// Gives up at the first failure, and does not restart its node.
const STRICT: &str = "intensity = 0\nescalate = 'quarantine'\n";

fn alone(site: &Site) -> Process {
    Process::start(&mut serve(&["node", "--config", &site.path("node.toml"), "--listen", "127.0.0.1:0"]))
}

async fn status_says(site: &Site, text: &str) -> i32 {
    poll_for(ms(50), async || {
        let (code, status, _) = site.run(&["status"]).await;
        status.contains(text).then_some(code)
    })
    .await
}

#[tokio::test]
async fn a_ward_starts_after_those_that_it_names_and_stops_before_them() {
    within(async {
        let site = Site::empty();
        let api = ward(&site, "api", RUN, "after = ['migrate']");
        let migrate =
            ward(&site, "migrate", "sleep 0.2; echo done >>log", "after = ['db']\nrestart = 'transient'");
        site.write(
            "node.toml",
            &format!("name = 'n'\n{api}{migrate}{}", ward(&site, "db", GET_READY, "notify = true")),
        );
        site.write("ready", "");
        let mut node = alone(&site);
        until(|| site.lines("log").len() == 4).await;
        node.signal(Signal::SIGTERM);
        assert!(node.ended().await.success());
        assert_eq!(site.lines("log"), ["db", "migrate", "done", "api", "api stops", "db stops"]);
    })
    .await;
}

#[tokio::test]
async fn a_rest_for_one_group_keeps_its_order_at_every_start_and_status_says_who_waits() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let file = |db: &str| {
            let group = "name = 'n'\n[[group]]\nname = 'app'\nstrategy = 'rest_for_one'\n";
            let db = ward(&site, "db", GET_READY, &format!("group = 'app'\nnotify = true\n{db}"));
            site.write("node.toml", &format!("{group}{db}{}", ward(&site, "api", RUN, "group = 'app'")));
        };
        file("");
        let _daemons = (site.supervisor(&[]).await, site.node().await);
        let starts_in_order = async |before: &[&str]| {
            status_says(&site, "for n/db, which is starting").await;
            until(|| site.lines("log").len() > before.len()).await;
            assert_eq!(site.lines("log"), [before, &["db"]].concat());
            site.write("ready", "");
            until(|| site.lines("log").len() == before.len() + 2).await;
            assert_eq!(status_says(&site, "all well").await, 0);
            ["ready", "log"].into_iter().for_each(|file| fs::remove_file(site.path(file)).unwrap());
        };
        starts_in_order(&[]).await;
        let restart = site.run(&["node", "restart", "n", "-y"]);
        let (restarted, ()) = tokio::join!(restart, starts_in_order(&["api stops", "db stops"]));
        assert_eq!(restarted.0, 0, "{restarted:?}");
    })
    .await;
}

#[tokio::test]
async fn circles_and_unknown_names_are_refused_with_their_line() {
    let site = Site::empty();
    for (after, says) in
        [("a", "after makes a cycle: a waits for b, b waits for a"), ("c", "after names c, which")]
    {
        let wards =
            ward(&site, "a", RUN, "after = ['b']") + &ward(&site, "b", RUN, &format!("after = ['{after}']"));
        site.write("node.toml", &wards);
        let checked =
            serve(&["node", "--check", "--config", &site.path("node.toml")]).output().await.unwrap();
        let said = String::from_utf8(checked.stderr).unwrap();
        assert!(!checked.status.success() && said.contains(says) && said.contains("node.toml:"), "{said}");
    }
}

#[tokio::test]
async fn a_node_that_is_alone_tries_a_quarantined_ward_again() {
    within(async {
        let site = Site::empty();
        let api = ward(&site, "api", &format!("[ -e db ] || exit 1; {RUN}"), "group = 'g'");
        site.write("node.toml", &format!("[[group]]\nname = 'g'\n{STRICT}{api}"));
        let mut node = alone(&site);
        node.err.says("quarantined").await;
        site.write("db", "");
        until(|| site.lines("log") == ["api", "api"]).await;
    })
    .await;
}

#[tokio::test]
async fn a_quarantine_ends_by_itself_under_the_next_supervisor_unless_it_is_meant_to_last() {
    within(async {
        let site = Site::empty();
        let notify = format!(
            "[[notify]]\nafter = '1s'\npause = '1s'\ncommand = ['sh', '-c', 'cat >>{}']",
            site.path("told")
        );
        site.write_supervisor(&notify);
        let wards =
            [("back", ""), ("kept", "quarantine_retry = false"), ("stopped", "")].map(|(name, keys)| {
                let ward = ward(
                    &site,
                    name,
                    &format!("[ -e db ] || exit 1; {RUN}"),
                    &format!("group = '{name}'\n{keys}"),
                );
                format!("[[group]]\nname = '{name}'\n{STRICT}{ward}")
            });
        site.write("node.toml", &format!("name = 'n'\n{}", wards.concat()));
        let (supervisor, _node) = (site.supervisor(&[]).await, site.node().await);
        site.until(|fleet| (fleet.groups.iter().filter(|it| it.gave_up).count() == 3).then_some(())).await;
        assert_eq!(status_says(&site, "next try in").await, 1);
        assert_eq!(site.run(&["ward", "stop", "stopped", "-y"]).await.0, 0);
        let told = || {
            site.lines("told")
                .into_iter()
                .map(|line| serde_json::from_str::<serde_json::Value>(&line).unwrap())
        };
        let began = || {
            told()
                .flat_map(|it| it["began"].as_array().cloned())
                .flatten()
                .filter(|it| it["subject"] == "n/back")
        };
        until(|| site.lines("data/notified.json").concat().contains("n/back")).await;

        supervisor.killed().await;
        let _supervisor = site.supervisor(&[]).await;
        site.write("db", "");
        let view = site.view().await;
        view.ward("n", "back", |it| it.state() == WardState::Running && it.retry.is_none()).await;
        let mut starts = site.lines("log");
        starts.sort();
        assert_eq!(
            (starts, began().count()),
            (["back", "back", "kept", "stopped"].map(String::from).into(), 1)
        );
    })
    .await;
}
