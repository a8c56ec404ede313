//! Commands that only read: status, node, ward, group, events.

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use wardkeep_proto::v1;

use crate::cli_support::*;

#[tokio::test]
async fn status_shows_a_healthy_fleet_on_one_screen() {
    let cluster = Cluster::well().await;
    let ran = cluster.run(&["status"]).await;
    ran.ends_with(0);
    let lines: Vec<_> = ran.stdout.lines().collect();
    assert_eq!(lines[0], "3 nodes, 5 wards: all well");
    assert_eq!(lines[1], format!("supervisor {} on box1, up 2h, epoch 7", cluster.address));
    assert_eq!(lines[3], "NAME       KIND     STATE    AGE  RESTARTS  WORK  OLDEST  NOTE");
    assert_eq!(lines[4], "scan       node     healthy  3m                           data_path=scan");
    assert_eq!(lines[5], "└ search   service  running  12s  2         1     40ms");
    assert!(lines.iter().all(|l| l.chars().count() <= 120) && lines.len() <= 24, "{}", ran.stdout);
    assert!(ran.stdout.contains("restarted after a crash"), "{}", ran.stdout);
    assert_eq!(ran.stderr, "");
}

#[tokio::test]
async fn status_shows_problems_first_and_exits_with_1() {
    let cluster = Cluster::start(Script { fleet: ill_fleet(), ..Default::default() }).await;
    let ran = cluster.run(&["status"]).await;
    ran.ends_with(1);
    let lines: Vec<_> = ran.stdout.lines().collect();
    assert_eq!(lines[0], "3 nodes, 5 wards: 2 things are wrong");
    assert_eq!(lines[1], "  node scan is missing: it has not connected yet");
    assert!(lines[2].starts_with("  sqlite/search is quarantined (gave up after 5 restarts"), "{}", lines[2]);
    assert!(!ran.stdout.contains('\u{1b}'), "text from a ward can control the terminal");

    let ran = cluster.run(&["status", "-o", "json"]).await;
    ran.ends_with(1);
    let document = ran.json();
    assert_eq!(document["schema"], "wardkeep.status/v1");
    assert_eq!(document["healthy"], false);
    assert_eq!(document["problems"].as_array().unwrap().len(), 2);
    assert_eq!(document["at"], "2026-01-01T00:00:00.000Z");
    assert_eq!(document["wards"][1]["state"], "quarantined");
    assert_eq!(document["wards"][0]["oldest_work_ms"], 40);
    assert_eq!(document["wards"][0]["fenced_replies"], 2);
    assert_eq!(document["wards"][0]["restart"], "permanent");
    assert_eq!(document["groups"][0]["strategy"], "one_for_one");
    assert_eq!(document["nodes"][0]["labels"], json!({"data_path": "scan"}));
    assert_eq!(document["events"][0]["verdict"], "crashed");
}

#[tokio::test]
async fn without_a_supervisor_status_exits_with_3_and_other_commands_with_5() {
    let address = nowhere();
    let ran = run(&["status", "--supervisor", &address]).await;
    ran.ends_with(3);
    let expected = format!("wardkeep: not running: nothing answers at {address}; start one with");
    assert!(ran.complaint().starts_with(&expected), "{ran:?}");

    let ran = run(&["node", "ls", "--supervisor", &address]).await;
    ran.ends_with(5);
    assert!(ran.complaint().contains(&address) && ran.complaint().contains("onnection refused"), "{ran:?}");

    let ran = run(&["ward", "ls", "-o", "json", "--supervisor", &address]).await;
    ran.ends_with(5);
    let error = &ran.complaint_json()["error"];
    assert_eq!((&error["code"], &error["exit"]), (&json!("UNREACHABLE"), &json!(5)));
    assert_eq!(ran.stdout, "");
}

#[tokio::test]
async fn every_view_fits_the_columns_it_is_given() {
    let cluster = Cluster::start(Script { fleet: ill_fleet(), ..Default::default() }).await;
    for args in [
        &["status"][..],
        &["node", "ls"],
        &["node", "show", "scan"],
        &["ward", "ls"],
        &["ward", "show", "sqlite/search"],
        &["group", "ls"],
        &["group", "show", "search"],
        &["events"],
        &["explain", "trigram/search"],
        &["explain", "trigram"],
    ] {
        let shown = async |columns: usize, format: &str| {
            let mut command = command(args);
            command.args(["--supervisor", &cluster.address, "-o", format]);
            command.env("COLUMNS", columns.to_string());
            finish(command).await.stdout
        };
        let whole = shown(1_000, "wide").await + &shown(1_000, "table").await;
        let notes = "(left out: -o wide shows all) (--all shows each node and ward)";
        let all = whole.split_whitespace().chain(notes.split_whitespace());
        let words: Vec<_> = all.map(|word| word.trim_end_matches([',', ';'])).collect();
        for columns in [200, 80, 60, 40, 30] {
            let text = shown(columns, "table").await;
            let widest = text.lines().map(|l| l.chars().count()).max().unwrap();
            assert!(widest <= columns, "{args:?} takes {widest} columns:\n{text}");
            // Only text that is longer than usual words may be broken.
            let whole = |word: &str| words.iter().any(|w| *w == word || (w.len() > 24 && w.contains(word)));
            for word in text.split_whitespace().map(|word| word.trim_end_matches([',', ';'])) {
                assert!(whole(word), "{args:?} breaks {word:?} at {columns} columns:\n{text}");
            }
        }
    }
}

/// This many nodes in two zones, each with two wards.
fn large_fleet(nodes: u32) -> v1::Fleet {
    let mut fleet = fleet();
    (fleet.nodes, fleet.wards) = (Vec::new(), Vec::new());
    for n in 0..nodes {
        let name = format!("n{n:03}");
        let node = node(&name, n + 1, "http://127.0.0.1:7500");
        let info = node.info.map(|info| v1::NodeInfo { zone: format!("eu-{}", n % 2 + 1), ..info });
        fleet.nodes.push(v1::Node { info, ..node });
        fleet.wards.push(ward(&name, "search", v1::WardKind::Service));
        fleet.wards.push(ward(&name, "indexer", v1::WardKind::Process));
    }
    fleet
}

#[tokio::test]
async fn a_large_fleet_fits_one_screen_with_problems_first_and_the_rest_counted() {
    let mut fleet = large_fleet(200);
    fleet.nodes[7].verdict = v1::Verdict::Unreachable.into();
    fleet.wards[100].state = v1::WardState::Backoff.into();
    fleet.wards[100].status = "exited with 1: disk is full".into();
    let cluster = Cluster::start(Script { fleet, ..Default::default() }).await;
    let ran = cluster.run(&["status"]).await;
    let lines: Vec<_> = ran.ends_with(1).stdout.lines().collect();
    assert!(lines.len() <= 24, "{}", ran.stdout);
    assert_eq!(lines[0], "200 nodes, 400 wards: 2 things are wrong");
    let squeezed: Vec<_> = lines.iter().map(|l| l.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    let at = |start: &str| squeezed.iter().position(|l| l.starts_with(start)).expect(start);
    assert!(at("n007 node unreachable") < at("n050 node healthy"), "{}", ran.stdout);
    assert_eq!(at("└ search service backoff"), at("n050 node healthy") + 1);
    for counted in
        ["zone=eu-1 node 100 of 100", "zone=eu-2 node 99 of 100", "search service 199 of 200 400 200"]
    {
        at(counted);
    }
    // The documentation shows exactly this output.
    let page = include_str!("../../../docs/guides/command.md");
    let shown = ran.stdout.replace(&cluster.address, "http://127.0.0.1:7400");
    let shown = shown.split("\n\nTIME").next().unwrap();
    assert!(page.contains(shown), "docs/guides/command.md does not show\n{shown}");
    for whole in [&["status", "--all"][..], &["status", "-o", "wide"]] {
        assert!(cluster.run(whole).await.stdout.lines().count() > 600);
    }
    let document = cluster.run(&["status", "-o", "json"]).await.json();
    assert_eq!(document["wards"].as_array().unwrap().len(), 400);
}

#[tokio::test]
async fn lists_show_what_is_asked_for_in_the_order_asked_for() {
    let mut fleet = ill_fleet();
    fleet.wards[4].usage =
        Some(v1::ProcessUsage { resident_bytes: 5 << 20, cpu_cores: Some(0.5), ..Default::default() });
    fleet.wards[2].restarts = 9;
    let cluster = Cluster::start(Script { fleet, ..Default::default() }).await;
    for (args, names) in [
        (&["ward", "ls", "--node", "tri"][..], "trigram/search\ntrigram/indexer\ntrigram/vacuum\n"),
        (&["ward", "ls", "--state", "quarantined"], "sqlite/search\n"),
        (&["ward", "ls", "-l", "data_path=sqlite"], "sqlite/search\n"),
        (
            &["ward", "ls", "--node", "trigram", "--sort", "memory"],
            "trigram/vacuum\ntrigram/search\ntrigram/indexer\n",
        ),
        (&["node", "ls", "--state", "missing,draining"], "scan\n"),
        (&["node", "ls", "--sort", "restarts"], "trigram\nscan\nsqlite\n"),
        (&["group", "ls", "--node", "sqlite"], ""),
        (&["group", "ls", "--state", "well"], "search\n"),
        (&["events", "--node", "scan"], ""),
        (&["events", "--ward", "trigram/search", "-n", "1"], "3\n"),
        (&["events", "--kind", "ward-restart", "-n", "2"], "2\n3\n"),
        (&["events", "--kind", "operator"], ""),
    ] {
        let ran = cluster.run(&[args, &["-o", "name"]].concat()).await;
        assert_eq!(ran.ends_with(0).stdout, names, "{args:?}");
    }
    let ran = cluster.run(&["ward", "ls", "--node", "trigram"]).await;
    assert!(ran.stdout.contains("5.0MiB  50%"), "{}", ran.stdout);
}

#[tokio::test]
async fn common_aliases_and_slips_are_understood() {
    let cluster = Cluster::well().await;
    for (typed, like) in [
        ("ps", "ward ls"),
        ("ls", "ward ls"),
        ("nodes", "node ls"),
        ("get nodes", "node ls"),
        ("n l", "node ls"),
        ("wa sh trigram/se", "ward show trigram/search"),
        ("show trigram", "node show trigram"),
        ("describe ward indexer", "ward show indexer"),
        ("show indexer", "ward show indexer"),
        ("show search", "ward show search"),
        ("show scan/search", "ward show scan/search"),
        ("exp trigram", "explain trigram"),
    ] {
        let run = async |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).await;
        let (typed, like) = (run(typed).await, run(like).await);
        assert_eq!((typed.code, &typed.stdout, &typed.stderr), (like.code, &like.stdout, &like.stderr));
    }
}

#[tokio::test]
async fn every_view_is_one_versioned_document_and_a_list_of_names() {
    let cluster = Cluster::well().await;
    for (args, schema, names) in [
        (&["node", "ls"][..], "wardkeep.nodes/v1", "scan\nsqlite\ntrigram\n"),
        (&["node", "show", "t"], "wardkeep.node/v1", "trigram\n"),
        (
            &["ward", "ls"],
            "wardkeep.wards/v1",
            "scan/search\nsqlite/search\ntrigram/search\ntrigram/indexer\ntrigram/vacuum\n",
        ),
        (&["ward", "show", "ind"], "wardkeep.ward/v1", "trigram/indexer\n"),
        (&["group", "ls"], "wardkeep.groups/v1", "search\n"),
        (&["group", "show", "search"], "wardkeep.group/v1", "search\n"),
        (&["events", "-n", "2"], "wardkeep.events/v1", "2\n3\n"),
        (&["explain", "trigram/se"], "wardkeep.explain/v1", "trigram/search\n"),
        (&["explain", "trigram"], "wardkeep.explain/v1", "trigram\n"),
    ] {
        let ran = cluster.run(&[args, &["-o", "json"]].concat()).await;
        assert_eq!(ran.ends_with(0).json()["schema"], schema);
        let ran = cluster.run(&[args, &["-o", "name"]].concat()).await;
        assert_eq!(ran.ends_with(0).stdout, names);
        cluster.run(&[args, &["-o", "wide"]].concat()).await.ends_with(0);
        let ran = cluster.run(&[args, &["-o", "jsonl"]].concat()).await;
        for line in ran.ends_with(0).stdout.lines() {
            serde_json::from_str::<serde_json::Value>(line).unwrap();
        }
    }
}

#[tokio::test]
async fn names_may_be_abbreviated_while_they_are_unique() {
    let cluster = Cluster::well().await;
    let ran = cluster.run(&["ward", "show", "tri/se"]).await;
    assert!(ran.ends_with(0).stdout.starts_with("ward         trigram/search\n"), "{}", ran.stdout);

    let ran = cluster.run(&["ward", "show", "search"]).await;
    assert!(ran.ends_with(0).stdout.starts_with("search is on 3 nodes;"), "{}", ran.stdout);

    let ran = cluster.run(&["ward", "show", "sea"]).await;
    let expected =
        r#"wardkeep: "sea" matches more than one ward: scan/search, sqlite/search, trigram/search"#;
    assert_eq!(ran.ends_with(2).complaint(), expected);

    let ran = cluster.run(&["node", "show", "s"]).await;
    assert_eq!(ran.ends_with(2).complaint(), r#"wardkeep: "s" matches more than one node: scan, sqlite"#);

    let ran = cluster.run(&["node", "show", "trigarm"]).await;
    assert_eq!(ran.ends_with(4).complaint(), r#"wardkeep: no node "trigarm"; did you mean "trigram"?"#);

    let ran = cluster.run(&["node", "show", "trigarm", "-o", "json"]).await;
    assert_eq!(ran.ends_with(4).complaint_json()["error"]["code"], "NOT_FOUND");
}

#[tokio::test]
async fn followed_events_come_one_by_one_until_ctrl_c() {
    let cluster = Cluster::well().await;
    let mut command = command(&["events", "-f", "-n", "1", "-o", "json", "--supervisor", &cluster.address]);
    command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let story = async {
        for sequence in [3, 6] {
            let line = lines.next_line().await.unwrap().unwrap();
            let event: serde_json::Value = serde_json::from_str(&line).unwrap();
            assert_eq!(
                (&event["schema"], &event["sequence"]),
                (&json!("wardkeep.event/v1"), &json!(sequence))
            );
        }
        wardkeep_kit::signal(child.id().unwrap(), nix::sys::signal::Signal::SIGINT);
        child.wait_with_output().await.unwrap()
    };
    let ran = Ran::from(tokio::time::timeout(PATIENCE, story).await.expect("the command hangs"));
    ran.ends_with(130);
    assert_eq!(ran.complaint_json()["error"]["code"], "INTERRUPTED");
}

#[tokio::test]
async fn a_closed_pipe_ends_events_quietly() {
    let cluster = Cluster::well().await;
    let line = format!(
        "{} events -f -o jsonl --supervisor {} | head -n 1",
        env!("CARGO_BIN_EXE_wardkeep"),
        cluster.address
    );
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", &line]).kill_on_drop(true);
    let ran = finish(shell).await;
    assert_eq!((ran.stdout.lines().count(), ran.stderr.as_str()), (1, ""));
}
