//! One change for a ward on several nodes.

use tokio::sync::Barrier;
use wardkeep_proto::v1::{Fleet, WardState};

use crate::cli_support::*;

/// A supervisor that answers for the wards of these nodes only when it was asked for all of them.
async fn needing_each_other(fleet: Fleet, nodes: &'static [&'static str]) -> Cluster {
    Cluster::start(Script { fleet, together: Some((nodes, Barrier::new(nodes.len()))), ..Default::default() })
        .await
}

fn asked(cluster: &Cluster) -> Vec<String> {
    let path = |asked| match asked {
        Asked::Ward(_, request) => format!("{}/{}", request.node, request.ward),
        other => panic!("{other:?}"),
    };
    cluster.asked().into_iter().map(path).collect()
}

#[tokio::test]
async fn wards_that_need_each_other_are_started_together() {
    let cluster = needing_each_other(fleet(), &["scan", "sqlite", "trigram"]).await;
    for args in [
        &["ward", "start", "search", "--all"][..],
        &["start", "scan/search", "sqlite/search", "trigram/search"],
        &["ward", "restart", "search", "-l", "zone=eu-1", "--together"],
    ] {
        let ran = cluster.run(&[args, &["-y"]].concat()).await;
        assert_eq!(ran.ends_with(0).stdout.lines().count(), 3);
    }
}

#[tokio::test]
async fn a_restart_starts_the_wards_that_are_down_together_and_before_those_that_run() {
    let mut fleet = fleet();
    fleet.wards[1].state = WardState::Quarantined.into();
    fleet.wards[2].state = WardState::Stopped.into();
    let cluster = needing_each_other(fleet, &["sqlite", "trigram"]).await;
    let document = cluster.run(&["ward", "restart", "search", "--all", "-y", "-o", "json"]).await.json();
    assert_eq!(asked(&cluster)[2], "scan/search");
    assert_eq!(document["outcomes"][0]["target"], "scan/search");
}

#[tokio::test]
async fn wards_that_run_are_restarted_one_by_one_until_the_first_failure() {
    let cluster = Cluster::well().await;
    let ran = cluster.run(&["ward", "restart", "vacuum", "search", "--all", "-y"]).await;
    assert!(ran.ends_with(1).stderr.contains("not tried: scan/search, sqlite/search"), "{ran:?}");
    assert_eq!(asked(&cluster), ["trigram/vacuum"]);
}

#[tokio::test]
async fn a_ward_is_selected_on_all_nodes_or_by_label_or_by_name() {
    let mut fleet = fleet();
    fleet.wards[0].state = WardState::Unknown.into();
    fleet.nodes[0].left = true;
    for (selection, code, expected) in [
        (&["sea", "--all"][..], 0, &["sqlite/search", "scan/search"][..]),
        (&["search", "-l", "data_path=sqlite"], 0, &["sqlite/search"]),
        (&["search", "--node", "sc"], 0, &["scan/search"]),
        (&["search", "-l", "zone=mars"], 4, &[]),
        (&["search", "indexer", "--node", "scan"], 4, &[]),
        (&["scan/search", "--all"], 2, &[]),
        (&["--all"], 2, &[]),
    ] {
        let cluster = Cluster::start(Script { fleet: fleet.clone(), ..Default::default() }).await;
        cluster.run(&[&["ward", "stop", "-y"], selection].concat()).await.ends_with(code);
        assert_eq!(asked(&cluster), expected, "{selection:?}");
    }
    let ran = Cluster::well().await.run(&["ward", "stop", "search", "-y"]).await;
    assert!(ran.ends_with(2).complaint().ends_with("for all of them, pass --all"), "{ran:?}");
}
