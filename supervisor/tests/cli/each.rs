//! `wardkeep call --each` accounts for every line.

use std::{fs, process::Stdio};

use nix::sys::signal::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};
use wardkeep_kit::{Process, connect};
use wardkeep_proto::v1::{AddJobsRequest, JobRequest, NewJob, jobs_client::JobsClient};

use crate::binary::{Site, wardkeep, within};

/// Passes connections on to a server, and keeps what the clients have sent.
async fn relay(listener: TcpListener, server: String, sent: watch::Sender<String>) {
    let mut tasks = JoinSet::new();
    loop {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(&server).await.unwrap().into_split();
        let sent = sent.clone();
        tasks.spawn(async move { drop(copy(&mut from_server, &mut to_client).await) });
        tasks.spawn(async move {
            let mut bytes = [0; 4096];
            while let Ok(length @ 1..) = from_client.read(&mut bytes).await
                && to_server.write_all(&bytes[..length]).await.is_ok()
            {
                sent.send_modify(|sent| sent.push_str(&String::from_utf8_lossy(&bytes[..length])));
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_waits_for_answers_and_keeps_the_requests_that_were_not_sent() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let mut jobs = JobsClient::new(connect(&site.uri()).await);
        // No node carries it out, so whoever waits for it waits until it is cancelled.
        let method = "nobody.offers/This".to_owned();
        let added =
            jobs.add_jobs(AddJobsRequest { jobs: vec![NewJob { method, ..Default::default() }] }).await;
        let id = added.unwrap().into_inner().jobs.remove(0).id;
        let (now, later) = (format!("{{\"id\": \"{id}\"}}"), format!("{{\"id\": \"{id}\", \"wait\": true}}"));
        site.write("requests", &format!("{now}\n{later}\n{now}\n"));

        let (requests, left, uri) = (site.path("requests"), site.path("left"), site.uri());
        let args = ["call", "wardkeep.v1.Jobs/GetJob", "--each", &requests, "-j", "1", "--unanswered", &left];
        let (listener, (keep, mut sent)) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::channel(String::new()));
        let relayed = format!("http://{}", listener.local_addr().unwrap());
        let _relay = JoinSet::from_iter([relay(listener, site.address.clone(), keep)]);
        let mut command = wardkeep();
        command.args(args).args(["--address", &relayed]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut each = Process::start(&mut command);
        each.out.says("WAITING").await;
        // The second request follows the first answer.
        sent.wait_for(|sent| sent.matches(&id).count() >= 2).await.unwrap();
        each.signal(Signal::SIGINT);
        each.err.says("waiting for 1 answer").await;

        // With --unordered, the last request overtakes the one that waits.
        let mut command = wardkeep();
        let mut unordered = Process::start(
            command.args(&args[..4]).args(["--unordered", "--address", &uri]).stdout(Stdio::piped()),
        );
        for _ in 0..2 {
            assert!(unordered.out.next().await.contains("WAITING"));
        }

        jobs.cancel_job(JobRequest { id, ..Default::default() }).await.unwrap();
        each.out.says("CANCELLED").await;
        assert_eq!(each.ended().await.code(), Some(130), "{:?}", each.err.seen);
        assert_eq!(fs::read_to_string(left).unwrap(), now + "\n");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipe_that_stays_open_holds_up_neither_requests_nor_ctrl_c() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let mut command = wardkeep();
        command.args([
            "call",
            "wardkeep.v1.Operator/GetFleet",
            "--each",
            "-",
            "-j",
            "8",
            "--address",
            &site.uri(),
        ]);
        let mut each =
            Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()));
        let mut pipe = each.child.stdin.take().unwrap();
        pipe.write_all(b"{}\n").await.unwrap();
        each.out.says("supervisor").await;
        each.signal(Signal::SIGINT);
        each.err.says("stopped after line 1; to go on, repeat the command with --skip 1").await;
        assert_eq!(each.ended().await.code(), Some(130), "{:?}", each.err.seen);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_of_an_array_on_one_line_is_answered_skipped_or_named_in_any_format() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        site.write("requests", &format!("[{}{{\"no\": 1}}]", "{},".repeat(50)));
        let (requests, uri) = (site.path("requests"), site.uri());
        let method = "wardkeep.v1.Operator/ListErrors";
        let (code, out, err) = site
            .run(&["call", method, "--each", &requests, "--skip", "10", "--address", &uri, "-o", "json"])
            .await;
        assert_eq!((code, out.lines().count()), (6, 40), "{err}");
        let note: serde_json::Value = serde_json::from_str(&err).unwrap();
        assert!(note["note"].as_str().unwrap().starts_with("line 1: the JSON is not a valid"), "{note}");
    })
    .await;
}
