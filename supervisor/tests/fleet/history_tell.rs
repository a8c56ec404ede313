//! `wardkeep explain` and `wardkeep events` for events from before the supervisor started.

use serde_json::Value;

use crate::history_support::{Site, VICTIM, within};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Checks that the text contains these phrases in this order.
fn assert_phrases(story: &str, phrases: &[&str]) {
    let mut rest = story;
    for phrase in phrases {
        let at = rest.find(phrase).unwrap_or_else(|| panic!("{phrase:?} does not follow in\n{story}"));
        rest = &rest[at + phrase.len()..];
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_supervisor_can_explain_an_earlier_restart() {
    within(async {
        let site = Site::new("intensity = 3\nperiod = \"10m\"");
        let first = site.supervisor(&[]).await;
        let node = site.node().await;
        site.runs(VICTIM, 1).await;
        site.crash(VICTIM);
        site.runs(VICTIM, 2).await;
        let path = format!("n/{VICTIM}");
        let restart = ["ward", "restart", &path, "-y", "--reason", "clear its cache"];
        assert_eq!(site.run(&restart).await.0, 0);
        site.runs(VICTIM, 3).await;
        site.settled().await;
        let error: String = site.ask("SELECT error_id FROM event WHERE error_id != '' LIMIT 1");
        first.killed().await;

        let second = site.supervisor(&[]).await;
        site.runs(VICTIM, 3).await;
        let (code, out, err) = site.run(&["explain", VICTIM]).await;
        assert_eq!((code, err.as_str()), (0, ""));
        assert_phrases(
            &out,
            &[
                "n/victim is running: incarnation 3, started",
                "restart budget of group g: 1 of 3 restarts used within 10m, 2 left",
                "the supervisor started",
                "node n: connected",
                "incarnation 1 failed",
                "(crash)",
                &format!("-> wardkeep error show {error}"),
                "the steward decided to restart it at once: restart 1 of 3 allowed within 10m",
                "starting",
                "running, incarnation 2",
                "after that failure",
                "restart requested by",
                "incarnation 2 stopped",
                "starting\n",
                "running, incarnation 3",
                // The supervisor that answers.
                "the supervisor started",
                "node n: connected",
            ],
        );
        assert!(!out.contains("bystander"), "{out}");

        let (_, out, _) = site.run(&["explain", &path, "-o", "json"]).await;
        let document = json(&out);
        assert_eq!(
            (&document["schema"], &document["subject"]),
            (&"wardkeep.explain/v1".into(), &path.as_str().into())
        );
        assert_eq!((&document["budget"]["recent"], &document["budget"]["left"]), (&1.into(), &2.into()));
        assert_eq!(document["ward"]["incarnation"], 3);
        assert!(document["story"].as_array().unwrap().iter().any(|line| line["error_id"] == error.as_str()));
        let (_, out, _) = site.run(&["explain", "n"]).await;
        assert_phrases(
            &out,
            &["node n is healthy: PID", "node n: connected", "victim: incarnation 1 failed"],
        );

        // A supervisor to which the node has never connected.
        second.killed().await;
        node.killed().await;
        let _third = site.supervisor(&[]).await;
        let (code, out, _) = site.run(&["explain", &path]).await;
        assert_eq!(code, 0);
        assert_phrases(
            &out,
            &[
                "n/victim is unknown: node n is missing since ",
                "incarnation 1 failed",
                "running, incarnation 3",
            ],
        );
        let (code, _, err) = site.run(&["explain", "n/nobody"]).await;
        assert_eq!(code, 4, "{err}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_events_are_read_page_by_page_and_a_follower_misses_none() {
    within(async {
        let site = Site::new("intensity = 1000\nbackoff_first = \"1ms\"\nbackoff_max = \"1ms\"");
        let first = site.supervisor(&[]).await;
        let _node = site.node().await;
        for incarnation in 1..=60 {
            site.runs(VICTIM, incarnation).await;
            site.crash(VICTIM);
        }
        site.runs(VICTIM, 61).await;
        site.settled().await;
        first.killed().await;
        let _second = site.supervisor(&[]).await;
        let events = site.events().await;
        assert!(events.len() > 256, "more than a page: {}", events.len());
        assert!(events.windows(2).all(|pair| pair[1].sequence == pair[0].sequence + 1));
        let (_, out, _) = site.run(&["events", "-n", "3", "-o", "name"]).await;
        assert_eq!(out.lines().count(), 3);
        let (_, out, _) = site.run(&["events", "--since", "1h", "-o", "json"]).await;
        assert!(json(&out)["events"].as_array().unwrap().len() >= events.len());
        let last = &events[events.len() - 1];
        let after =
            chrono::DateTime::from_timestamp(last.at.unwrap().seconds + 3_600, 0).unwrap().to_rfc3339();
        let (code, out, _) = site.run(&["events", "--since", &after, "-o", "name"]).await;
        assert_eq!((code, out.as_str()), (0, ""));
        let (code, _, err) = site.run(&["events", "--since", "yesterday"]).await;
        assert!(code == 2 && err.contains("such as 10m"), "{err}");

        let mut story = site.view().await.events().await;
        site.crash(VICTIM);
        story.until(|event| event.text == "running, incarnation 62").await;
        assert!((1..).zip(&story.seen).all(|(sequence, event)| event.sequence == sequence));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_whose_effect_is_not_seen_ends_after_its_deadline_with_an_event() {
    within(async {
        let site = Site::new("");
        site.supervisor(&[]).await.killed().await;
        let minute = 60_000;
        let now = chrono::Utc::now().timestamp_millis();
        let db = rusqlite::Connection::open(site.file()).unwrap();
        for (id, aim, node, drain_ms, ago) in [
            (1, "drain", "late", None, 16 * minute),
            (2, "restart_node", "slow", Some(10 * minute), 16 * minute),
            (3, "undrain", "young", None, minute),
        ] {
            let sql = "INSERT INTO intent VALUES (?1, ?2, ?3, '', 0, 'b', 0, 1, ?4, ?5, ?5, 'deploy', 'ana@ops', '', '', 1, NULL, NULL)";
            db.execute(sql, rusqlite::params![id, aim, node, drain_ms, now - ago]).unwrap();
        }
        drop(db);
        // None of the nodes has ever connected.
        let _next = site.supervisor(&[]).await;
        site.written(
            "event WHERE node = 'late' AND actor = 'ana@ops' AND text LIKE 'gave up on the drain: it has not taken effect within 15m%'",
        )
        .await;
        assert_eq!(site.count("intent WHERE closed_at IS NULL"), 2, "the others have more time");
    })
    .await;
}
