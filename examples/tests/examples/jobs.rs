//! Jobs: calls that a supervisor stores, and makes until they are carried out.

use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal;
use prost::Message as _;
use tempfile::TempDir;
use tonic::{Code, Status, transport::Channel};
use wardkeep::supervisor::Supervisor;
use wardkeep_client::{Job as Call, Jobs};
use wardkeep_examples::pb::{TroubleReply, TroubleRequest, trouble_request::Kind};
use wardkeep_kit::{connect, connect_lazy, ms, poll_until};
use wardkeep_proto::v1::{
    AddJobsRequest, Fleet, GetJobRequest, Job, JobRecord, JobRequest, JobState, ListJobsRequest, NewJob,
    NodeRequest, jobs_client::JobsClient, operator_client::OperatorClient,
};

use crate::support;
use crate::support::{
    FleetView, Running, Trouble, launching, pids, signal, supervise, supervise_at, within_time,
};

const NODES: usize = 3;

type Client = JobsClient<Channel>;

/// Starts a supervisor with three nodes, and its files in this directory.
async fn start(dir: &TempDir) -> (Running, FleetView, Client) {
    let (running, uri) = supervise(launching(NODES).data_dir(dir.path())).await;
    let client = JobsClient::new(connect(&uri).await);
    (running, FleetView::of(&uri).await, client)
}

fn job(kind: Kind, millis: u32) -> NewJob {
    let request = TroubleRequest { kind: kind.into(), millis, ..Default::default() };
    NewJob {
        method: "wardkeep.examples.v1.Trouble/Make".into(),
        request: request.encode_to_vec(),
        repeatable: true,
        ..Default::default()
    }
}

async fn add(client: &mut Client, jobs: Vec<NewJob>) -> Result<Vec<Job>, Status> {
    Ok(client.add_jobs(AddJobsRequest { jobs }).await?.into_inner().jobs)
}

async fn ended(client: &mut Client, id: &str) -> JobRecord {
    client.get_job(GetJobRequest { id: id.into(), wait: true }).await.unwrap().into_inner()
}

/// How many jobs are in this state.
async fn count(client: &mut Client, state: JobState) -> u64 {
    let queues = client.list_jobs(ListJobsRequest::default()).await.unwrap().into_inner().queues;
    queues
        .iter()
        .flat_map(|queue| &queue.counts)
        .find(|count| count.state() == state)
        .map_or(0, |count| count.jobs)
}

/// Whether a job runs again, or is about to.
async fn is_repeating(client: &mut Client) -> bool {
    let states = [JobState::Running, JobState::Failed].map(i32::from).into();
    let request = ListJobsRequest { states, limit: 1_000, ..Default::default() };
    let jobs = client.list_jobs(request).await.unwrap().into_inner().jobs;
    jobs.iter().any(|job| job.may_run || job.deliveries > 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_are_done_although_nodes_and_the_supervisor_die() {
    let total: usize = wardkeep_kit::scaled(3_000, 10_000);
    const KILLS: usize = 10;
    within_time(Duration::from_secs(180), async {
        let dir = tempfile::tempdir().unwrap();
        let (supervisor, view, mut client) = start(&dir).await;
        // Requests that differ: one that is in progress whenever a node dies would be refused.
        let request =
            |depth| TroubleRequest { kind: Kind::Slow.into(), millis: 20, depth, ..Default::default() };
        let jobs =
            (0..total as u32).map(|n| NewJob { request: request(n).encode_to_vec(), ..job(Kind::Slow, 0) });
        for jobs in jobs.collect::<Vec<_>>().chunks(total / 10) {
            assert_eq!(add(&mut client, jobs.to_vec()).await.unwrap().len(), jobs.len());
        }
        for kill in 0..KILLS {
            let enough = ((kill + 1) * total / (KILLS + 2)) as u64;
            poll_until(ms(5), async || count(&mut client, JobState::Done).await >= enough).await;
            // A job that is there whenever a node dies would be suspected. So those of the last one have to end first.
            let mut quiet = 0;
            while quiet < 5 {
                quiet = if is_repeating(&mut client).await { 0 } else { quiet + 1 };
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let node = wardkeep_proto::new_id().as_bytes()[15] as usize % NODES;
            signal(view.until(pids(NODES)).await[node], Signal::SIGKILL);
        }
        supervisor.stop().await;
        let (supervisor, _view, mut client) = start(&dir).await;
        while count(&mut client, JobState::Done).await < total as u64 {
            assert_eq!(count(&mut client, JobState::Dead).await, 0);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        supervisor.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_ends_with_a_reply_a_reason_or_when_somebody_cancels_it() {
    within_time(Duration::from_secs(60), async {
        let dir = tempfile::tempdir().unwrap();
        let (supervisor, view, mut client) = start(&dir).await;
        let kinds = vec![job(Kind::Ok, 0), job(Kind::Abort, 0), job(Kind::Slow, 60_000)];
        let added = add(&mut client, kinds).await.unwrap();
        let record = ended(&mut client, &added[0].id).await;
        assert_eq!(record.job.unwrap().state(), JobState::Done);
        TroubleReply::decode(record.reply.as_slice()).unwrap();

        let dead = ended(&mut client, &added[1].id).await.job.unwrap();
        assert_eq!(
            (dead.state(), dead.why.as_str()),
            (JobState::Dead, "it has crashed the processes that ran it"),
            "{dead:?}"
        );

        let works = |some: bool| {
            move |fleet: &Fleet| {
                (fleet.wards.iter().any(|ward| ward.work_in_progress > 0) == some).then_some(())
            }
        };
        let slow = JobRequest { id: added[2].id.clone(), ..Default::default() };
        for _ in 0..2 {
            view.until(works(true)).await;
            let cancelled = client.cancel_job(slow.clone()).await.unwrap().into_inner();
            assert_eq!(cancelled.state(), JobState::Cancelled);
            view.until(works(false)).await;
            assert_eq!(client.retry_job(slow.clone()).await.unwrap().into_inner().state(), JobState::Waiting);
        }
        client.cancel_job(slow).await.unwrap();

        let later = NewJob {
            key: "k".into(),
            not_before: Some((SystemTime::now() + Duration::from_secs(2)).into()),
            ..job(Kind::Ok, 1)
        };
        let first = add(&mut client, vec![later.clone()]).await.unwrap();
        let second = add(&mut client, vec![NewJob { key: "k".into(), ..job(Kind::Ok, 2) }]).await.unwrap();
        let replaced = ended(&mut client, &first[0].id).await.job.unwrap();
        assert_eq!((replaced.state(), replaced.deliveries), (JobState::Cancelled, 0));
        assert_eq!(ended(&mut client, &second[0].id).await.job.unwrap().state(), JobState::Done);

        let jobs = Jobs::at(&view.uri).unwrap();
        let request = TroubleRequest { bytes: 3, ..Default::default() };
        let id = jobs.add(Call::call("wardkeep.examples.v1.Trouble/Make", &request)).await.unwrap();
        assert_eq!(jobs.result::<TroubleReply>(id).await.unwrap().payload.len(), 3);
        let request = TroubleRequest { kind: Kind::WellFormed.into(), ..Default::default() };
        let id = jobs.add(Call::call("wardkeep.examples.v1.Trouble/Make", &request)).await.unwrap();
        assert_eq!(jobs.result::<TroubleReply>(id).await.unwrap_err().domain(), "trouble.examples.wardkeep");

        let wrong = add(&mut client, vec![NewJob { method: "nothing".into(), ..Default::default() }]).await;
        assert_eq!(wrong.unwrap_err().code(), Code::InvalidArgument);
        supervisor.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_must_not_be_repeated_goes_on_while_the_supervisor_restarts() {
    within_time(Duration::from_secs(60), async {
        let (dir, address) = (tempfile::tempdir().unwrap(), wardkeep_kit::free_address());
        let uri = format!("http://{address}");
        let start = async || {
            wardkeep_kit::until_free(&address).await;
            let (running, _) = supervise_at(Supervisor::builder().data_dir(dir.path()), &address).await;
            (running, JobsClient::new(connect_lazy(&uri)))
        };
        let (supervisor, mut client) = start().await;
        let _node = Trouble::start(&["--supervisor", &uri], "warn").await;
        // Clients treat a node differently once it has answered.
        let first = add(&mut client, vec![job(Kind::Ok, 0)]).await.unwrap().remove(0).id;
        ended(&mut client, &first).await;
        let once = NewJob { repeatable: false, ..job(Kind::Slow, 6_000) };
        let id = add(&mut client, vec![once; 3]).await.unwrap().remove(0).id;
        let begun = |fleet: &Fleet| (fleet.wards.first()?.work_in_progress == 3).then_some(());
        FleetView::of(&uri).await.until(begun).await;
        supervisor.stop().await;
        let (supervisor, mut client) = start().await;
        let job = ended(&mut client, &id).await.job.unwrap();
        assert_eq!((job.state(), job.deliveries), (JobState::Done, 2), "{job:?}");
        supervisor.stop().await;
    })
    .await;
}

/// Starts a supervisor that launches nothing, two nodes, and a job that takes this long. Waits until it runs.
async fn one_job_on_two_nodes(dir: &TempDir, millis: u32) -> (Running, [Trouble; 2], Client, Job, FleetView) {
    let address = wardkeep_kit::free_address();
    let (running, uri) = supervise_at(Supervisor::builder().data_dir(dir.path()), &address).await;
    let node = async |name| Trouble::start(&["--supervisor", &uri, "--name", name], "warn").await;
    let (nodes, view) = ([node("a").await, node("b").await], FleetView::of(&uri).await);
    view.until(pids(2)).await;
    let mut client = JobsClient::new(connect_lazy(&uri));
    let id = add(&mut client, vec![job(Kind::Slow, millis)]).await.unwrap().remove(0).id;
    view.until(|fleet| fleet.wards.iter().any(|ward| ward.work_in_progress > 0).then_some(())).await;
    let job = client.get_job(GetJobRequest { id, wait: false }).await.unwrap().into_inner().job.unwrap();
    (running, nodes, client, job, view)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_job_of_a_frozen_node_moves_when_the_steward_gives_up_on_the_node() {
    within_time(Duration::from_secs(60), async {
        let dir = tempfile::tempdir().unwrap();
        let (supervisor, _nodes, mut client, job, view) = one_job_on_two_nodes(&dir, 600_000).await;
        signal(view.node(&job.node, |_| true).await.info.unwrap().pid, Signal::SIGSTOP);
        let works_elsewhere = |fleet: &Fleet| {
            fleet.wards.iter().any(|ward| ward.node != job.node && ward.work_in_progress > 0).then_some(())
        };
        view.until(works_elsewhere).await;
        let request = GetJobRequest { id: job.id.clone(), wait: false };
        let moved = client.get_job(request).await.unwrap().into_inner().job.unwrap();
        assert_eq!((moved.deliveries, moved.losses), (2, 1), "{moved:?}");
        assert!(moved.error.unwrap().what.contains("has stopped answering"), "no ping had to time out");
        supervisor.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_drains_is_asked_for_the_reply_of_its_job() {
    within_time(Duration::from_secs(60), async {
        let dir = tempfile::tempdir().unwrap();
        let (supervisor, _nodes, mut client, job, view) = one_job_on_two_nodes(&dir, 3_000).await;
        let mut operator = OperatorClient::new(connect_lazy(&view.uri));
        let drain = operator.drain_node(NodeRequest { node: job.node.clone(), ..Default::default() });
        // The answer may wait for the job.
        tokio::select! {
            drained = drain => drop(drained.unwrap()),
            _ = view.node(&job.node, |node| node.draining) => {}
        }
        supervisor.stop().await;
        let address = view.uri.trim_start_matches("http://");
        wardkeep_kit::until_free(address).await;
        let (supervisor, _) = supervise_at(Supervisor::builder().data_dir(dir.path()), address).await;
        let request = GetJobRequest { id: job.id.clone(), wait: false };
        // The old connection has to fail first.
        while client.get_job(request.clone()).await.is_err() {}
        let done = ended(&mut client, &job.id).await.job.unwrap();
        assert_eq!((done.state(), &done.node, done.losses), (JobState::Done, &job.node, 0), "{done:?}");
        assert!(view.node(&job.node, |_| true).await.draining);
        supervisor.stop().await;
    })
    .await;
}

#[tokio::test]
async fn a_pipeline_over_three_nodes_finds_what_one_process_finds() {
    let mut pipeline = tokio::process::Command::new(env!("CARGO_BIN_EXE_pipeline"));
    pipeline.args(["--files", "200"]).kill_on_drop(true);
    let output = support::in_time(60, "the pipeline", pipeline.output()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8(output.stdout).unwrap().contains(" %  "), "it has found copies");
}
