//! `wardkeep call --each`, interrupted.

use std::{fs, process::Stdio};

use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt as _;
use wardkeep_kit::Process;
use wardkeep_proto::v1::{AddJobsRequest, JobRequest, NewJob, jobs_client::JobsClient};

use crate::binary::{Site, wardkeep, within};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_waits_for_answers_and_keeps_the_requests_that_were_not_sent() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let endpoint = tonic::transport::Endpoint::from_shared(site.uri()).unwrap();
        let mut jobs = JobsClient::new(endpoint.connect().await.unwrap());
        // No node carries it out, so whoever waits for it waits until it is cancelled.
        let method = "nobody.offers/This".to_owned();
        let added =
            jobs.add_jobs(AddJobsRequest { jobs: vec![NewJob { method, ..Default::default() }] }).await;
        let id = added.unwrap().into_inner().jobs.remove(0).id;
        let (now, later) = (format!("{{\"id\": \"{id}\"}}"), format!("{{\"id\": \"{id}\", \"wait\": true}}"));
        site.write("requests", &format!("{now}\n{later}\n{now}\n"));

        let (requests, left, uri) = (site.path("requests"), site.path("left"), site.uri());
        let args = ["call", "wardkeep.v1.Jobs/GetJob", "--each", &requests, "-j", "1", "--unanswered", &left];
        let mut command = wardkeep();
        command.args(args).args(["--address", &uri]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut each = Process::start(&mut command);
        each.out.says("WAITING").await;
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
        assert_eq!(each.ended().await.code(), Some(130), "{:?}", each.err.seen);
    })
    .await;
}
