//! Nodes of two releases, and restarts under jobs.

use wardkeep_kit::{CommandLine as _, until};

use super::{WORKER, with_lab};

#[tokio::test]
async fn jobs_and_calls_go_to_the_node_that_has_their_method() {
    with_lab(async |lab| {
        let next = "serve = true\nenv = { PROTO = 'work_next.proto', VERSION = 2 }";
        lab.node("a", WORKER, "serve = true").await;
        lab.node("b", WORKER, "serve = true").await;
        // Its services stay the same.
        lab.describe("b", WORKER, next);
        lab.ok("config apply b -y").await;
        lab.shows("call test.Work/New {}", "answered by b").await;
        lab.site.write("in", &"{}\n".repeat(10));
        let each = format!("test.Work/New --each {}", lab.site.path("in"));
        lab.ok(&format!("job add {each}")).await;
        assert!(lab.ok(&format!("call {each}")).await.contains("10 answered"));
        let (_proxy, proxy) = lab.proxy(&[]).await;
        for _ in 0..10 {
            assert_eq!(proxy.call("New", "").await.unwrap().version, "2");
        }
        lab.shows("job ls", "\n10 done\n").await;
    })
    .await;
}

#[tokio::test]
async fn a_restart_waits_for_a_job_that_must_not_be_repeated_or_says_that_it_did_not() {
    with_lab(async |lab| {
        lab.node("n", WORKER, "serve = true").await;
        for (number, seconds, drain, state) in [(1, 3, "1m", "done"), (2, 600, "1s", "dead")] {
            let request = format!(r#"{{"text": "note {} begun {seconds}"}}"#, lab.site.path("runs"));
            let id = lab.site.run(&["job", "add", "test.Work/Once", &request]).await.1;
            until(|| lab.site.lines("runs").len() == number).await;
            let said = lab.ok(&format!("node restart n -y --drain-timeout {drain}")).await;
            assert_eq!(said.contains("cut off the work of work"), state == "dead", "{said}");
            let shown = lab
                .shows(&format!("job show {} -o json", id.trim()), &format!(r#""state":"{state}""#))
                .await
                .1;
            assert!(shown.contains(r#""runs":1"#), "{shown}");
        }
    })
    .await;
}
