//! Jobs on a real supervisor: its commands, and what happens if it is killed or its disk fails.
// Failpoints exist only in debug builds.
#![cfg(debug_assertions)]

use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, Mutex},
};

use nix::sys::signal::Signal;
use prost::Message as _;
use tonic::{
    Request, Response, Status,
    transport::{Channel, Endpoint},
};
use wardkeep_kit::{LocalNode, connect, ms, poll_for};
use wardkeep_node::{Node, Ward};
use wardkeep_proto::{
    Error,
    v1::{
        AddJobsRequest, ChangeQueueRequest, GetJobRequest, Job, JobList, JobQueue, JobRecord, JobRequest,
        JobState, ListJobsRequest, NewJob, WardState,
        jobs_client::JobsClient,
        jobs_server::{Jobs, JobsServer},
    },
};

use crate::binary::{Site, Tmpfs, within};

/// Carries out jobs, and counts how often. Any service would do: this one is there.
#[derive(Clone, Default)]
struct Worker(Arc<Mutex<BTreeMap<String, u32>>>);

#[tonic::async_trait]
impl Jobs for Worker {
    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> Result<Response<JobList>, Status> {
        let delivery = request.metadata().get("wardkeep-delivery").unwrap();
        assert!(delivery.to_str().unwrap().parse::<u32>().unwrap() >= 1);
        *self.0.lock().unwrap().entry(request.into_inner().queue).or_default() += 1;
        Ok(Response::new(JobList::default()))
    }
    async fn add_jobs(&self, _: Request<AddJobsRequest>) -> Result<Response<JobList>, Status> {
        Err(Status::unimplemented("no job"))
    }
    async fn get_job(&self, _: Request<GetJobRequest>) -> Result<Response<JobRecord>, Status> {
        Err(Status::unimplemented("no job"))
    }
    async fn retry_job(&self, _: Request<JobRequest>) -> Result<Response<Job>, Status> {
        Err(Status::unimplemented("no job"))
    }
    async fn change_queue(&self, _: Request<ChangeQueueRequest>) -> Result<Response<JobQueue>, Status> {
        Err(Status::unimplemented("no job"))
    }
    async fn cancel_job(&self, _: Request<JobRequest>) -> Result<Response<Job>, Status> {
        Err(Status::unimplemented("no job"))
    }
}

/// The handler gets the number, and must not be called twice with the same one.
fn job(number: usize) -> AddJobsRequest {
    let request = ListJobsRequest { queue: number.to_string(), ..Default::default() }.encode_to_vec();
    let method = "wardkeep.v1.Jobs/ListJobs".to_owned();
    AddJobsRequest {
        jobs: vec![NewJob { method, request, repeatable: number.is_multiple_of(2), ..Default::default() }],
    }
}

async fn connected(site: &Site) -> JobsClient<Channel> {
    JobsClient::new(connect(&site.uri()).await)
}

/// A node that carries out jobs.
async fn node(site: &Site) -> (LocalNode, Worker) {
    let worker = Worker::default();
    let service = worker.clone();
    let ward = Ward::service("worker", move |_| JobsServer::new(service.clone()));
    let node = Node::builder("n").supervisor(site.uri()).descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET);
    (LocalNode::start(node.ward(ward)).await, worker)
}

/// Waits until all jobs have ended. Returns how many are dead.
async fn all_ended(client: &mut JobsClient<Channel>) -> u64 {
    let goes_on = [JobState::Waiting, JobState::Running, JobState::Failed];
    poll_for(ms(20), async || {
        let queues = client.list_jobs(ListJobsRequest::default()).await.unwrap().into_inner().queues;
        let of = |states: &[JobState]| -> u64 {
            let counts = queues.iter().flat_map(|queue| &queue.counts);
            counts.filter(|count| states.contains(&count.state())).map(|count| count.jobs).sum()
        };
        (of(&goes_on) == 0).then(|| of(&[JobState::Dead]))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_job_is_lost_or_done_twice_wherever_the_supervisor_dies() {
    within(async {
        let site = Site::empty();
        // Each death can leave as many jobs with an unknown outcome as run at a time.
        site.write_supervisor("[[queue]]\nname = 'wardkeep.v1.Jobs'\nconcurrency = 2");
        let (mut stored, mut next, mut running) = (Vec::new(), 0, None);
        // While nothing is written, and while it is written: during the start, while jobs are added, and while they
        // are carried out.
        for point in ["jobs-write", "jobs-written"] {
            for times in [4, 5, 17, 60] {
                let failpoint = format!("{point}*{times}");
                let mut supervisor = site.supervisor(&[("WARDKEEP_FAILPOINT", &failpoint)]).await;
                if running.is_none() {
                    running = Some(node(&site).await);
                }
                // It may die before it has answered.
                if let Ok(channel) = Endpoint::from_shared(site.uri()).unwrap().connect().await {
                    let mut client = JobsClient::new(channel);
                    while let Ok(added) = client.add_jobs(job(next)).await {
                        stored.push((next.to_string(), added.into_inner().jobs.remove(0).id));
                        next += 1;
                    }
                    next += 1;
                }
                assert!(!supervisor.ended().await.success());
            }
        }
        let _supervisor = site.supervisor(&[]).await;
        let mut client = connected(&site).await;
        let dead = all_ended(&mut client).await;
        let (node, worker) = running.unwrap();
        let carried_out = worker.0.lock().unwrap().clone();
        for (number, id) in stored.into_iter().filter(|(number, _)| !carried_out.contains_key(number)) {
            // The supervisor died before it could send it, and does not know that.
            let job =
                client.get_job(GetJobRequest { id, wait: false }).await.unwrap().into_inner().job.unwrap();
            assert!(!job.repeatable && job.state() == JobState::Dead, "{number} is lost: {job:?}");
        }
        assert!(dead <= 8 * 2, "{dead} of {next} are dead");
        assert!(carried_out.values().all(|times| *times == 1), "{carried_out:?}");
        node.run.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_supervisor_that_is_stopped_first_sends_the_jobs_that_it_has_taken() {
    const AT_A_TIME: usize = 100;
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let mut supervisor = site.supervisor(&[]).await;
        let (node, worker) = node(&site).await;
        for round in 0..3 {
            site.until(|fleet| {
                fleet.wards.iter().any(|ward| ward.state() == WardState::Running).then_some(())
            })
            .await;
            // Jobs with odd numbers must not be repeated.
            let numbers = (round * AT_A_TIME..).take(AT_A_TIME).map(|number| 2 * number + 1);
            let jobs = numbers.flat_map(|number| job(number).jobs).collect();
            connected(&site).await.add_jobs(AddJobsRequest { jobs }).await.unwrap();
            supervisor.signal(Signal::SIGTERM);
            assert!(supervisor.ended().await.success());
            supervisor = site.supervisor(&[]).await;
        }
        assert_eq!(all_ended(&mut connected(&site).await).await, 0);
        assert_eq!(Vec::from_iter(worker.0.lock().unwrap().values().copied()), [1; 3 * AT_A_TIME]);
        node.run.stop().await;
    })
    .await;
}

/// What a power cut does to a file whose bytes from `torn` on were being written.
type Tear = fn(file: &mut Vec<u8>, torn: usize);

const TEARS: [Tear; 4] = [
    |file, torn| file.truncate(torn),
    |file, torn| file.truncate(torn + 5_000),
    |file, torn| file[torn..].fill(0),
    |file, torn| file[torn + 2_000..].iter_mut().step_by(1_000).for_each(|byte| *byte = !*byte),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_write_loses_no_job_that_was_acknowledged_before() {
    const BEFORE: usize = 10;
    within(async {
        for tear in TEARS {
            let site = Site::empty();
            site.write_supervisor("");
            let (supervisor, log) = (site.supervisor(&[]).await, site.path("data/jobs.db-wal"));
            let mut client = connected(&site).await;
            for number in 0..BEFORE {
                client.add_jobs(job(number)).await.unwrap();
            }
            let safe = fs::read(&log).unwrap();
            // This one stands for a write that the power cut has interrupted.
            client.add_jobs(job(BEFORE)).await.unwrap();
            supervisor.killed().await;
            let mut written = fs::read(&log).unwrap();
            let torn = safe.iter().zip(&written).take_while(|(before, now)| before == now).count();
            tear(&mut written, torn);
            fs::write(&log, written).unwrap();

            let _supervisor = site.supervisor(&[]).await;
            let (node, worker) = node(&site).await;
            assert_eq!(all_ended(&mut connected(&site).await).await, 0);
            let once: BTreeMap<_, _> = (0..BEFORE).map(|number| (number.to_string(), 1)).collect();
            assert_eq!(*worker.0.lock().unwrap(), once);
            node.run.stop().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_adds_pauses_and_shows_jobs_and_status_says_why_they_wait() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let run = async |line: &str| {
            let (_, out, err) = site.run(&line.split(' ').collect::<Vec<_>>()).await;
            out + &err
        };
        let shows = async |line: &str, part: &str| {
            eprintln!("waiting for {part:?} from `{line}`");
            while !run(line).await.split_whitespace().collect::<Vec<_>>().join(" ").contains(part) {}
        };
        run("job add nobody.Offers/This {} --queue q").await;
        shows("status", "1 waiting job for nobody.Offers, which no ward offers").await;

        let (node, worker) = node(&site).await;
        site.view().await.runs("n", "worker", 1).await;
        assert!(run("job pause q").await.contains("paused"));
        site.write("requests", "{\"queue\": \"a\"}\n\n{\"queue\": \"b\"}\n");
        let add = format!("job add wardkeep.v1.Jobs/ListJobs --queue q --each {}", site.path("requests"));
        assert_eq!(run(&add).await, "added 2 jobs\n");
        shows("status", "queue q is paused, with 3 waiting jobs").await;
        assert!(run("job ls --state waiting").await.contains("3 waiting"));
        assert!(worker.0.lock().unwrap().is_empty());

        assert!(!run("job resume q").await.contains("paused"));
        shows("job ls", "1 waiting, 2 done").await;
        assert_eq!(Vec::from_iter(worker.0.lock().unwrap().keys()), ["a", "b"]);
        let listed = run("job ls --state done").await;
        let id = listed.split_whitespace().find(|word| word.ends_with('…')).unwrap();
        let shown = run(&format!("job show {id}")).await;
        assert!(shown.contains("n/worker/1") && shown.ends_with("{}\n"), "{shown}");
        node.run.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_new_jobs_and_loses_no_other() {
    within(async {
        let site = Site::empty();
        site.write_supervisor("");
        let full = site.path("full");
        let _supervisor = site.supervisor(&[("WARDKEEP_DISK_FULL", &full)]).await;
        let mut client = connected(&site).await;
        for number in 0..50 {
            client.add_jobs(job(number)).await.unwrap();
        }
        site.write("full", "");
        let refused = client.add_jobs(job(50)).await.unwrap_err();
        assert!(Error::from_status(&refused).what().contains("the disk is full"), "{refused:?}");
        let (node, worker) = node(&site).await;
        fs::remove_file(&full).unwrap();
        assert_eq!(all_ended(&mut client).await, 0);
        let carried_out = worker.0.lock().unwrap().clone();
        assert_eq!(carried_out.len(), 50);
        assert!(carried_out.values().all(|times| *times == 1), "{carried_out:?}");
        node.run.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_that_have_filled_the_disk_are_still_carried_out() {
    within(async {
        let site = Site::empty();
        let data = site.dir.path().join("data");
        let Some(_tmpfs) = Tmpfs::mount(&data, "32m") else { return };
        site.write_supervisor("");
        let _supervisor = site.supervisor(&[]).await;
        let (mut client, mut added) = (connected(&site).await, 0);
        let refused = loop {
            let mut large = job(added);
            let padding = ListJobsRequest { states: vec![1; 50_000], ..Default::default() };
            large.jobs[0].request.extend(padding.encode_to_vec());
            match client.add_jobs(large).await {
                Ok(_) => added += 1,
                Err(refused) => break Error::from_status(&refused),
            }
        };
        assert!(added > 100 && refused.what().contains("the disk is full"), "{added}: {refused}");
        let (node, worker) = node(&site).await;
        assert_eq!(all_ended(&mut client).await, 0);
        assert_eq!(worker.0.lock().unwrap().len(), added);
        node.run.stop().await;
    })
    .await;
}
