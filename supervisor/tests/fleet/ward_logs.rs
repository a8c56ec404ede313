//! `wardkeep ward logs`, over the supervisor's sessions with its nodes.

use std::{fs, path::Path, process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use tonic::Streaming;
use wardkeep_node::{Program, Ward};
use wardkeep_proto::{
    error::Code,
    v1::{self, node_message::Kind as Up, steward_message::Kind as Down},
};

use crate::binary::{run, serve, wardkeep};
use crate::fleet_support::*;

fn watch(node: &str, ward: &str, follow: bool) -> v1::WatchOutputRequest {
    v1::WatchOutputRequest { node: node.into(), ward: ward.into(), follow, ..Default::default() }
}

async fn watching(sup: &Sup, node: &str, ward: &str, follow: bool) -> Streaming<v1::WardOutput> {
    sup.operator.clone().watch_output(watch(node, ward, follow)).await.unwrap().into_inner()
}

/// Returns the texts of the next lines, and how many lines were dropped before them.
async fn page(stream: &mut Streaming<v1::WardOutput>) -> (Vec<String>, u64) {
    let page = stream.message().await.unwrap().expect("the stream ended");
    (page.lines.into_iter().map(|line| line.text).collect(), page.dropped)
}

/// A node with a process ward `p`.
fn printer(boot: u128) -> v1::Hello {
    let mut hello = hello("n", &["p", "s"]);
    hello.wards[0].spec.as_mut().unwrap().kind = v1::WardKind::Process.into();
    let boot = uuid::Builder::from_unix_timestamp_millis(u64::try_from(boot).unwrap(), &[1; 10]).into_uuid();
    hello.node.as_mut().unwrap().boot_id = boot.to_string();
    hello
}

async fn question(node: &mut FakeNode) -> v1::ReadOutput {
    loop {
        if let Some(Down::ReadOutput(asked)) = node.down.message().await.unwrap().unwrap().kind {
            return asked;
        }
    }
}

async fn answer(node: &FakeNode, id: u64, lines: std::ops::RangeInclusive<u64>, dropped: u64, newest: u64) {
    let line = |sequence: u64| v1::OutputLine { sequence, text: sequence.to_string(), ..Default::default() };
    let lines = lines.map(line).collect();
    node.send(Up::Output(v1::Output { id, lines, dropped, newest_sequence: newest, error: None })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_is_read_page_by_page_and_followed_across_sessions_and_restarts_of_the_node() {
    with(quick(), async |sup| {
        let (mut node, _) = FakeNode::attend(&sup, printer(1)).await.unwrap();
        let _reports = node.keep_reporting();
        let mut stream = watching(&sup, "n", "p", true).await;
        let asked = question(&mut node).await;
        assert_eq!((asked.slot, asked.after_sequence, asked.wait.unwrap().seconds), (0, 0, 0));
        answer(&node, asked.id, 3..=4, 2, 5).await;
        assert_eq!(page(&mut stream).await, (vec!["3".to_owned(), "4".to_owned()], 2));
        let asked = question(&mut node).await;
        assert_eq!(asked.after_sequence, 4);
        // An empty answer is not a page, and an answer to no question is ignored.
        answer(&node, 999, 1..=1, 0, 1).await;
        answer(&node, asked.id, std::ops::RangeInclusive::new(1, 0), 0, 4).await;
        let asked = question(&mut node).await;
        assert_eq!(asked.after_sequence, 4);
        assert!(asked.wait.unwrap().seconds >= 5);
        answer(&node, asked.id, 5..=5, 0, 5).await;
        assert_eq!(page(&mut stream).await, (vec!["5".to_owned()], 0));
        question(&mut node).await;

        // A new session of the same boot continues where it was.
        drop((node, _reports));
        let (mut node, _) = FakeNode::attend(&sup, printer(1)).await.unwrap();
        let _reports = node.keep_reporting();
        assert_eq!(question(&mut node).await.after_sequence, 5);
        // A new boot is read from its beginning.
        drop((node, _reports));
        let (mut node, _) = FakeNode::attend(&sup, printer(2)).await.unwrap();
        let _reports = node.keep_reporting();
        let asked = question(&mut node).await;
        assert_eq!(asked.after_sequence, 0);
        answer(&node, asked.id, 1..=1, 0, 1).await;
        assert_eq!(page(&mut stream).await, (vec!["1".to_owned()], 0));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wards_without_output_are_refused_and_readers_are_limited() {
    with(quick(), async |sup| {
        let (node, _) = FakeNode::attend(&sup, printer(1)).await.unwrap();
        let refused = async |node: &str, ward: &str| {
            let status = watching(&sup, node, ward, true).await.message().await.unwrap_err();
            let error = error(&status);
            (error.code(), error.what().to_owned())
        };
        assert_eq!(refused("x", "p").await.0, Code::NotFound);
        assert_eq!(refused("n", "x").await.0, Code::NotFound);
        let (code, what) = refused("n", "s").await;
        assert_eq!(code, Code::FailedPrecondition);
        assert!(what.starts_with("n/s is not a process ward"), "{what}");

        let mut readers = Vec::new();
        while readers.len() < 64 {
            readers.push(watching(&sup, "n", "p", true).await);
        }
        let full = sup.operator.clone().watch_output(watch("n", "p", true)).await.unwrap_err();
        assert_eq!(error(&full).code(), Code::ResourceExhausted);
        // Readers that have left make room for others.
        readers.clear();
        let has_room = async || sup.operator.clone().watch_output(watch("n", "p", true)).await.is_ok();
        poll_until(ms(5), has_room).await;
        // A node that is disconnected has no output to read.
        drop(node);
        sup.node("n", |n| !n.attending).await;
        assert_eq!(refused("n", "p").await.0, Code::FailedPrecondition);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_reader_learns_how_much_it_missed_and_delays_nobody() {
    with(quick(), async |sup| {
        let flood = Program::new("sh").args(["-c", "yes 0123456789"]).keeps_output(2_000, 1 << 20);
        let builder = attending(&sup, "n").ward(Ward::process("p", flood).grace(Duration::from_millis(200)));
        let _node = LocalNode::start(builder).await;
        sup.runs("n", "p", 1).await;
        // These readers never read.
        let mut idle = Vec::new();
        for _ in 0..8 {
            idle.push(watching(&sup, "n", "p", true).await);
        }
        let mut stream = watching(&sup, "n", "p", true).await;
        let (mut last, mut seen, mut missed) = (0, 0, 0);
        while missed == 0 || seen < 5_000 {
            let page = stream.message().await.unwrap().unwrap();
            missed += page.dropped;
            seen += page.lines.len() as u64;
            last = page.lines.last().map_or(last, |line| line.sequence);
            assert_eq!(seen + missed, last, "each line is either delivered or counted as dropped");
        }
        // Everything else works as usual.
        let mut operator = sup.operator.clone();
        operator.restart_ward(of_ward("n", "p")).await.unwrap();
        sup.runs("n", "p", 2).await;
        assert!(sup.node("n", |n| n.attending).await.attending);
    })
    .await;
}

// --- the command itself ---

fn config(dir: &Path, text: &str) -> String {
    let path = dir.join("node.toml");
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_reads_and_follows_the_output_of_a_program() {
    with(quick(), async |sup| {
        let dir = tempfile::tempdir().unwrap();
        let script = "printf 'a\\033[31mb\\n'; echo wrong >&2; until test -e $D/go; do sleep 0.01; done; rm $D/go; exit 1";
        let config = config(
            dir.path(),
            &format!(
                "name = \"n\"\n[[ward]]\nname = \"p\"\ncommand = [\"sh\", \"-c\", {script:?}]\nenv = {{ D = {:?} }}\n",
                dir.path()
            ),
        );
        let args = ["node", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", &sup.uri];
        let mut node = Process::start(serve(&args).stderr(Stdio::null()));
        sup.runs("n", "p", 1).await;
        let mut follow = wardkeep();
        follow.args(["ward", "logs", "p", "-f", "--supervisor", &sup.uri]).stdout(Stdio::piped());
        let mut following = Process::start(&mut follow);
        let mut next = async || following.out.next().await;
        // The order between stdout and stderr is not defined.
        let mut first = [next().await, next().await];
        first.sort_by_key(|line| line.contains("wrong"));
        assert!(first[0].ends_with("Z #1 out ab"), "{first:?}");
        assert!(first[1].ends_with("Z #1 err wrong"), "{first:?}");
        fs::write(dir.path().join("go"), "").unwrap();
        let mut second = [next().await, next().await];
        second.sort_by_key(|line| line.contains("wrong"));
        assert!(second[1].ends_with("Z #2 err wrong"), "{second:?}");

        let (code, out, err) = run(&sup.uri, &["ward", "logs", "p", "-o", "json"]).await;
        assert_eq!((code, err.as_str()), (0, ""));
        let json: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!((&json["schema"], &json["ward"]), (&"wardkeep.output/v1".into(), &"n/p".into()));
        assert_eq!(json["lines"].as_array().unwrap().len(), 4);
        let (_, out, _) = run(&sup.uri, &["ward", "logs", "p", "-o", "jsonl", "-n", "1"]).await;
        let line: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!((&line["sequence"], &line["incarnation"]), (&4.into(), &2.into()));
        let (_, out, _) = run(&sup.uri, &["ward", "logs", "p", "-o", "name", "-n", "4"]).await;
        assert!(out.lines().any(|line| line == "a\u{1b}[31mb") && out.lines().count() == 4, "{out:?}");

        // Memory and CPU time appear after the first measurement.
        let used = sup.ward("n", "p", |ward| ward.usage.is_some_and(|usage| usage.processes >= 1)).await.usage.unwrap();
        assert!(used.resident_bytes > 0 && used.pid > 0 && used.at.is_some());
        let (_, out, _) = run(&sup.uri, &["ward", "show", "p"]).await;
        assert!(out.contains("memory ") && out.contains("PID "), "{out}");
        let (_, out, _) = run(&sup.uri, &["ward", "show", "p", "-o", "json"]).await;
        let json: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert!(json["ward"]["usage"]["resident_bytes"].as_u64().unwrap() > 0, "{out}");

        following.signal(Signal::SIGINT);
        assert_eq!(following.child.wait().await.unwrap().code(), Some(130));
        node.signal(Signal::SIGTERM);
        assert!(node.ended().await.success());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_that_is_not_a_process_is_refused_in_one_line() {
    with(quick(), async |sup| {
        let _node = LocalNode::start(attending(&sup, "n").ward(calm("c"))).await;
        sup.runs("n", "c", 1).await;
        let (code, out, err) = run(&sup.uri, &["ward", "logs", "c"]).await;
        assert_eq!((code, out.as_str(), err.lines().count()), (2, "", 1));
        assert!(err.contains("n/c is not a process ward"), "{err}");
    })
    .await;
}
