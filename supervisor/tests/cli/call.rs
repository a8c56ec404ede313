//! `call` through reflection, and the `health` probe.

use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use wardkeep_proto::v1::{DirectoryView, Member, Offer};

use crate::cli_support::*;

const CHECK: &str = "grpc.health.v1.Health/Check";

#[tokio::test]
async fn any_method_can_be_called_straight_at_an_address() {
    for v1 in [true, false] {
        let server = Reflecting::start(v1).await;
        let ran = run(&["call", CHECK, r#"{"service": ""}"#, "--address", &server.address]).await;
        assert_eq!(ran.ends_with(0).stdout, "{\"status\":\"SERVING\"}\n");
        assert!(ran.complaint().starts_with("answered by "), "{ran:?}");
        assert!(ran.complaint().ends_with("(1 attempt)"), "{ran:?}");
    }
}

#[tokio::test]
async fn many_requests_are_answered_in_order_and_failures_are_named() {
    let server = Reflecting::start(true).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "{}\n\n{\"service\": \"nobody\"}\n{\"servce\": 1}\n{}\n").unwrap();
    let path = file.path().to_str().unwrap();
    let ran = run(&["call", CHECK, "--each", path, "--address", &server.address]).await;
    assert_eq!(ran.ends_with(6).stdout, "{\"status\":\"SERVING\"}\n".repeat(2));
    for part in ["line 3: ", "line 4: the JSON is not a valid", "2 answered, 2 failed in "] {
        assert!(ran.stderr.contains(part), "{part}: {ran:?}");
    }
    let (dir, address) = (tempfile::tempdir().unwrap(), server.address.as_str());
    let left = dir.path().join("left.jsonl");
    let left = left.to_str().unwrap();
    let ran = run(&["call", CHECK, "--each", path, "--address", address, "--unanswered", left]).await;
    ran.ends_with(6);
    let mut kept: Vec<_> = std::fs::read_to_string(left).unwrap().lines().map(str::to_owned).collect();
    kept.sort_unstable();
    assert_eq!(kept, ["{\"servce\": 1}", "{\"service\": \"nobody\"}"]);
    let ran = run(&["call", CHECK, "--each", left, "--address", address, "--unanswered", left]).await;
    assert!(ran.ends_with(2).complaint().contains("choose another file"), "{ran:?}");
}

#[tokio::test]
async fn streams_print_one_document_per_line() {
    let server = Reflecting::start(true).await;
    let ran =
        run(&["call", "wardkeep.v1.Operator/WatchEvents", r#"{"limit": 2}"#, "--address", &server.address])
            .await;
    let sequences: Vec<_> = ran
        .ends_with(0)
        .stdout
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["sequence"].clone())
        .collect();
    assert_eq!(sequences, ["2", "3"]);
}

#[tokio::test]
async fn invalid_json_is_reported_in_one_line_with_field_and_position() {
    let server = Reflecting::start(true).await;
    for (json, message) in [
        (r#"{"servce": ""}"#, "unrecognized field name 'servce' at line 1 column 9"),
        (r#"{"service": 5}"#, "at line 1 column 13"),
        (r#"{"service": "#, "EOF while parsing"),
        (r#"{} x"#, "trailing characters"),
    ] {
        let ran = run(&["call", CHECK, json, "--address", &server.address]).await;
        ran.ends_with(2);
        assert!(ran.complaint().contains(message), "{ran:?}");
        assert!(ran.complaint().ends_with("its fields are: service (string)"), "{ran:?}");
    }
}

#[tokio::test]
async fn an_unknown_service_or_method_is_answered_with_a_list() {
    let server = Reflecting::start(true).await;
    let call = async |method: &'static str| run(&["call", method, "--address", &server.address]).await;
    let ran = call("grpc.health.v1.Helth/Check").await;
    assert!(ran.ends_with(4).complaint().contains(r#"did you mean "grpc.health.v1.Health"?"#), "{ran:?}");
    let ran = call("grpc.health.v1.Health/Frob").await;
    assert!(
        ran.ends_with(4).complaint().ends_with("there are: Check, List, Watch")
            || ran.complaint().ends_with("there are: Check, Watch"),
        "{ran:?}"
    );
    let ran = call("nonsense").await;
    assert!(ran.ends_with(2).complaint().contains("use SERVICE/METHOD"), "{ran:?}");
    let ran = run(&["call", CHECK, "--address", &nowhere()]).await;
    assert!(ran.ends_with(5).complaint().contains("onnection refused"), "{ran:?}");
}

#[tokio::test]
async fn methods_that_are_not_idempotent_are_replicated_only_on_request() {
    let server = Reflecting::start(true).await;
    let ran = run(&["call", CHECK, "-n", "3", "--address", &server.address]).await;
    assert!(ran.ends_with(2).complaint().contains("pass --idempotent"), "{ran:?}");
    run(&["call", CHECK, "-n", "3", "--idempotent", "--address", &server.address]).await.ends_with(0);
    let ran = run(&["call", CHECK, "-n", "3", "--policy", "single", "--address", &server.address]).await;
    ran.ends_with(2);
    for (flags, complaint) in [
        (&["--policy", "hedged"][..], "pass --idempotent"),
        (&["--policy", "all", "--delay", "1s"], "--delay needs"),
        (&["--policy", "tied", "--equal", "2"], "--equal needs"),
        (&["--policy", "quorum", "-n", "2", "--equal", "3"], "raise -n"),
    ] {
        let ran = run(&[&["call", CHECK, "--address", &server.address], flags].concat()).await;
        assert!(ran.ends_with(2).complaint().contains(complaint), "{ran:?}");
    }
    // The descriptor of this method says that it is idempotent.
    let ran = run(&["call", "wardkeep.v1.Operator/GetFleet", "-n", "2", "--address", &server.address]).await;
    assert_eq!(ran.ends_with(0).json()["nodes"].as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn the_status_of_a_call_becomes_the_exit_code() {
    let server = Reflecting::start(true).await;
    let ran = run(&["call", CHECK, r#"{"service": "nope"}"#, "--address", &server.address]).await;
    ran.ends_with(4);
    assert_eq!(ran.stdout, "");
}

#[tokio::test]
async fn a_service_of_a_protobuf_edition_can_be_called() {
    for syntax in ["editions", "proto3"] {
        let server = lab::start(syntax).await;
        let ran = run(&["call", "lab.Lab/Say", r#"{"seconds":1}"#, "--address", &server.address]).await;
        assert_eq!(ran.ends_with(0).stdout, "{\"seconds\":1}\n");
    }
}

#[tokio::test]
async fn invalid_descriptors_are_reported_in_one_line() {
    let server = lab::start("proto9").await;
    let ran = run(&["call", "lab.Lab/Say", "--address", &server.address]).await;
    assert!(
        ran.ends_with(1).complaint().contains("the descriptors it sent for lab.Lab are not valid"),
        "{ran:?}"
    );
}

#[tokio::test]
async fn the_content_of_an_any_is_decoded_or_shown_as_bytes() {
    let server = lab::start("proto3").await;
    let call =
        async |method: &str, json: &str| run(&["call", method, json, "--address", &server.address]).await;
    let held = r#"{"result":{"@type":"type.googleapis.com/inner.Inner","text":"hello"}}"#;
    assert_eq!(call("lab.Lab/Get", "{}").await.ends_with(0).stdout.trim_end(), held);
    assert_eq!(call("lab.Lab/Say", held).await.ends_with(0).stdout.trim_end(), held, "in requests as well");
    let bytes = r#"{"result":{"@type":"type.googleapis.com/never.Heard","value":"CgVoZWxsbw=="}}"#;
    assert_eq!(call("lab.Lab/Odd", "{}").await.ends_with(0).stdout.trim_end(), bytes);
}

#[tokio::test]
async fn the_details_of_a_failed_call_are_shown() {
    let server = lab::start("proto3").await;
    let ran = run(&["call", "lab.Lab/Fail", "--address", &server.address]).await;
    assert!(ran.ends_with(2).complaint().contains("age: must be positive"), "{ran:?}");
    let ran = run(&["call", "lab.Lab/Fail", "--address", &server.address, "-o", "json"]).await;
    let details = &ran.ends_with(2).complaint_json()["error"]["details"];
    let request = details
        .as_array()
        .unwrap()
        .iter()
        .find(|d| d["@type"] == "type.googleapis.com/google.rpc.BadRequest");
    assert_eq!(
        request.expect("the detail is shown")["fieldViolations"][0]["description"],
        "must be positive"
    );
}

#[tokio::test]
async fn a_failure_of_another_server_shows_no_id_of_this_command() {
    let server = lab::start("proto3").await;
    for method in ["lab.Lab/Fail", "lab.Lab/Miss", "lab.Lab/Break"] {
        for more in [&[][..], &["-o", "json"], &["-n", "2", "--idempotent", "-o", "json"]] {
            let ran = run(&[&["call", method, "--address", &server.address], more].concat()).await;
            let mut words = ran.stderr.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
            let id = words.find(|word| *word == "ID" || uuid::Uuid::try_parse(word).is_ok());
            assert_eq!(id, None, "{ran:?}");
        }
    }
}

#[tokio::test]
async fn a_request_can_come_from_standard_input() {
    let server = lab::start("proto3").await;
    let mut command = command(&["call", "lab.Lab/Say", "-", "--address", &server.address]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(br#"{"seconds": 7}"#).await.unwrap();
    let ran = Ran::from(child.wait_with_output().await.unwrap());
    assert_eq!(ran.ends_with(0).stdout, "{\"seconds\":7}\n");
}

fn member(name: &str, uri: &str, ready: bool) -> Member {
    let offer = |service: &str| Offer {
        service: service.into(),
        ward: "w".into(),
        incarnation: 1,
        ready,
        ..Default::default()
    };
    Member {
        node: node(name, 1, uri).info,
        ready,
        offers: vec![offer("wardkeep.v1.Operator"), offer("grpc.health.v1.Health")],
        ..Default::default()
    }
}

#[tokio::test]
async fn members_come_from_the_directory_and_race() {
    let (a, b) = (Reflecting::start(true).await, Reflecting::start(true).await);
    let gone = nowhere();
    let directory = DirectoryView {
        version: 1,
        members: vec![
            member("gone", &gone, true),
            member("a", &a.address, true),
            member("b", &b.address, true),
        ],
    };
    let cluster = Cluster::start(Script { directory, ..Default::default() }).await;
    let ran = cluster.run(&["call", "wardkeep.v1.Operator/GetFleet", "{}", "-n", "3"]).await;
    ran.ends_with(0);
    let message = ran.complaint();
    assert!(
        message.starts_with("answered by a in ") || message.starts_with("answered by b in "),
        "{message}"
    );
    assert!(message.ends_with("(3 attempts)"), "{message}");

    let ran = cluster.run(&["call", "some.Search/Find"]).await;
    assert!(ran.ends_with(4).complaint().contains("grpc.health.v1.Health, wardkeep.v1.Operator"), "{ran:?}");
}

#[tokio::test]
async fn a_node_address_that_does_not_resolve_here_is_reported_with_a_hint() {
    let members = vec![member("a", "http://a.invalid:7500", true)];
    let directory = DirectoryView { version: 1, members };
    let cluster = Cluster::start(Script { directory, ..Default::default() }).await;
    let ran = cluster.run(&["call", "wardkeep.v1.Operator/GetFleet"]).await;
    let message = ran.ends_with(5).complaint();
    assert!(message.contains("http://a.invalid:7500"), "{message}");
    assert!(message.ends_with("run the command where it can be reached"), "{message}");
}

#[tokio::test]
async fn a_service_whose_nodes_are_not_ready_is_unreachable() {
    let directory = DirectoryView { version: 1, members: vec![member("a", "http://127.0.0.1:1", false)] };
    let cluster = Cluster::start(Script { directory, ..Default::default() }).await;
    let ran = cluster.run(&["call", CHECK]).await;
    assert!(ran.ends_with(5).complaint().ends_with("is ready: a"), "{ran:?}");
}

#[tokio::test]
async fn health_prints_one_word_and_sets_the_exit_code() {
    let cluster = Cluster::well().await;
    let ran = cluster.run(&["health"]).await;
    assert_eq!((ran.ends_with(0).stdout.as_str(), ran.stderr.as_str()), ("serving\n", ""));
    let ran = run(&["health", "--address", &cluster.address, "--service", "asleep"]).await;
    assert_eq!(ran.ends_with(1).stdout, "not serving\n");
    let ran = run(&["health", "--address", &cluster.address, "-o", "json"]).await;
    assert_eq!(ran.ends_with(0).json()["status"], "serving");
    let ran = run(&["health", "--address", &cluster.address, "--service", "nope"]).await;
    assert_eq!(ran.ends_with(4).complaint().lines().count(), 1);
    let ran = run(&["health", "--address", &nowhere()]).await;
    assert_eq!(ran.ends_with(5).complaint().lines().count(), 1);
    assert_eq!(ran.stdout, "");
}
