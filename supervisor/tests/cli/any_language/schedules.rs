//! Schedules, with a real node and real supervisors.

use std::collections::BTreeSet;

use chrono::DateTime;
use serde_json::Value;

use super::*;

fn schedule(method: &str, request: &str) -> String {
    format!(
        "[[schedule]]\nname = 'tick'\nmethod = 'test.Work/{method}'\nrequest = {request}\ncron = '* * * * * *'\ntime_zone = 'Asia/Kolkata'\n"
    )
}

#[tokio::test]
async fn a_schedule_that_cannot_run_or_fails_is_named_until_it_is_mended() {
    with_lab(async |lab| {
        lab.node("n", WORKER, "serve = true").await;
        assert!(lab.ok("job schedules").await.starts_with("no schedules"));
        let own = lab.site.lines("supervisor.toml").join("\n");
        for (method, request, says) in [
            ("Dont", "{}", "cannot run: test.Work has no method Dont"),
            ("Do", "{ txet = 'secret' }", "cannot run: the JSON is not a valid test.Text"),
            ("Do", "{ text = 'fail secret' }", "fails: "),
        ] {
            lab.site.write("supervisor.toml", &format!("{own}\n{}", schedule(method, request)));
            assert!(!lab.ok("config apply supervisor -y").await.contains("secret"));
            assert_eq!(lab.shows("status -o json", &format!("schedule tick {says}")).await.0, 1);
        }
        lab.site.write(
            "supervisor.toml",
            &format!("{own}\n{}", schedule("Do", "{ text = 'header wardkeep-scheduled-at' }")),
        );
        lab.ok("config apply supervisor -y").await;
        lab.shows("job schedules -o json", r#""failure":null"#).await;
        assert!(lab.ok("job schedules").await.contains(" IST"));
        let done = lab.ok("job ls --state done -n 1 -o name").await;
        let job: Value = serde_json::from_str(
            &lab.ok(&format!("job show {} -o json", done.lines().next().unwrap())).await,
        )
        .unwrap();
        let header = job["job"]["reply"]["text"].as_str().unwrap().rsplit(' ').next().unwrap();
        assert_eq!(seconds(&header.into()), seconds(&job["job"]["scheduled_at"]));
    })
    .await;
}

fn seconds(time: &Value) -> i64 {
    DateTime::parse_from_rfc3339(time.as_str().unwrap()).unwrap().timestamp()
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn whatever_happens_to_the_leader_each_due_run_is_carried_out_once_or_counted_as_skipped() {
    let Some(postgres) = wardkeep_kit::Postgres::start() else { return };
    let Some(mut lab) = Lab::start().await else { return };
    let test = async {
        lab.processes.remove(0).killed().await;
        let addresses = [lab.site.address.clone(), wardkeep_kit::free_address()];
        lab.site.address = addresses.join(",");
        let request = format!("{{ text = 'note {} run 0.2' }}", lab.site.path("runs"));
        lab.site.write("shared.toml", &format!("lease = '2s'\n{}", schedule("Do", &request)));
        let (config, url) = (lab.site.path("shared.toml"), postgres.url());
        let start = |at: usize| {
            daemon(&["supervisor", "--config", &config, "--store", &url, "--listen", &addresses[at]])
        };
        let mut supervisors = [Some(start(0)), Some(start(1))];
        lab.describe("n", WORKER, "serve = true");
        let _node = daemon(&[
            "node",
            "--config",
            &lab.site.path("n"),
            "--listen",
            "127.0.0.1:0",
            "--supervisor",
            &lab.site.uri(),
        ]);
        let json = async |line: &str, part: &str| {
            serde_json::from_str::<Value>(&lab.shows(&format!("{line} -o json"), part).await.1).unwrap()
        };
        let state = async || {
            let state = &json("job schedules", "next_at").await["schedules"][0];
            (seconds(&state["next_at"]), state["skipped"].as_i64().unwrap())
        };
        lab.noted("runs", 1).await;
        let (from, skipped_before) = state().await;
        let mut dice = fastrand::Rng::with_seed(1);
        for _ in 0..wardkeep_kit::scaled(2, 20) {
            let leader =
                usize::from(postgres.sql("SELECT holder FROM wardkeep.lease").ends_with(&addresses[1]));
            sleep(Duration::from_millis(dice.u64(..1_000))).await;
            supervisors[leader].take().unwrap().killed().await;
            lab.noted("runs", lab.site.lines("runs").len() + 2).await;
            supervisors[leader] = Some(start(leader));
        }
        lab.ok("job pause test.Work").await;
        lab.shows("job ls --state running -o json", r#""jobs":[]"#).await;
        let ((to, skipped), jobs) = (state().await, json("job ls --all", "scheduled_at").await);
        let jobs = jobs["jobs"].as_array().unwrap();
        let times = BTreeSet::from_iter(jobs.iter().map(|job| seconds(&job["scheduled_at"])));
        assert_eq!(times.len(), jobs.len(), "no time has two jobs");
        assert_eq!(times.range(from..to).count() as i64 + skipped - skipped_before, to - from);
        assert_eq!(lab.site.lines("runs").len(), jobs.iter().filter(|job| job["state"] == "done").count());
        println!("{} due, {} skipped", to - from, skipped - skipped_before);
    };
    wardkeep_kit::within_time(Duration::from_secs(400), test).await;
}
