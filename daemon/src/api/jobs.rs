//! `Jobs`: adds, lists, retries and cancels jobs.

mod sweep;

use std::time::Duration;

use chrono::Utc;
use tokio::{
    sync::{broadcast::error::RecvError, mpsc},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response};
use uuid::Uuid;
use wardkeep_config::queues::{self, MAX_NAME_BYTES, is_in_range};
use wardkeep_proto::{
    Error, date,
    identity::Role,
    new_id,
    patterns::is_declared_in,
    v1::{self, JobPriority},
};
use wardkeep_report::words::job_state;
use wardkeep_server::error_buffer::ErrorBuffer;

use crate::{
    api::{Answer, access},
    error::SupervisorError,
    fleet::{errors::report, messages::FleetMessage},
    jobs::{
        Jobs,
        book::{Found, JobBook},
        store::service_of,
    },
};

/// How often somebody who waits for a job makes sure that it was not missed.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct Api {
    /// `None`: there is no data directory.
    pub(crate) jobs: Option<Jobs>,
    pub(crate) fleet: mpsc::Sender<FleetMessage>,
    /// The directory. It says which methods wards declare repeatable.
    pub(crate) view: tokio::sync::watch::Receiver<std::sync::Arc<v1::DirectoryView>>,
    pub(crate) error_buffer: ErrorBuffer,
    /// Ends the waits of callers.
    pub(crate) stop: CancellationToken,
}

/// Checks a new job, and gives it an ID if it has none.
fn checked(mut job: v1::NewJob) -> Result<v1::NewJob, Error> {
    let refuse = |what: String| Err(SupervisorError::BadJob(what).into());
    if job.id.is_empty() {
        job.id = new_id().to_string();
    }
    match Uuid::parse_str(&job.id) {
        Ok(id) => job.id = id.to_string(),
        Err(_) => return refuse(format!("the ID {:?} is not a UUID", job.id)),
    }
    job.owner = access::caller().map_or_default(|caller| caller.uri());
    job.owner_is_up = access::caller().is_some_and(|caller| caller.is_up());
    job.method = job.method.trim_start_matches('/').to_owned();
    let is_name =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c));
    let (service, name) = (service_of(&job.method), job.method.rsplit('/').next().unwrap_or_default());
    if !is_name(service) || !is_name(name) {
        return refuse(format!("{:?} is not a method: use package.Service/Method", job.method));
    }
    if job.queue.is_empty() {
        service.clone_into(&mut job.queue);
    }
    if job.method.len().max(job.key.len()).max(job.queue.len()) > MAX_NAME_BYTES {
        return refuse(format!("the method, the key or the queue has more than {MAX_NAME_BYTES} bytes"));
    }
    // PostgreSQL cannot store it.
    if job.key.contains('\0') || job.queue.contains('\0') {
        return refuse("the key or the queue has a NUL character".to_owned());
    }
    if matches!(job.priority(), JobPriority::Unspecified) {
        job.set_priority(JobPriority::Normal);
    }
    if !is_in_range(job.timeout)
        || !is_in_range(job.keep)
        || job.not_before.is_some() && date(job.not_before).is_none()
    {
        return refuse("a time of the job is out of range".to_owned());
    }
    if let Err(why) = crate::jobs::store::check_request(&job.request) {
        return refuse(why);
    }
    Ok(job)
}

/// Who has asked for a change, if that belongs in the history. What programs do with their own jobs would flood it.
fn operator(mut said: String) -> Option<String> {
    crate::api::truncate::id(&mut said);
    let actor = access::caller().map_or(said, |caller| caller.to_string());
    Some(actor).filter(|actor| !actor.is_empty() && only_owner().is_none())
}

fn event(what: &str, actor: String) -> FleetMessage {
    let text = format!("{what} (requested by {actor})");
    FleetMessage::Record { kind: v1::EventKind::Operator, node: None, text, actor }
}

/// The owner whose jobs the caller may see and change. `None`: all jobs.
fn only_owner() -> Option<String> {
    access::caller()
        .filter(|caller| !matches!(caller.role(), Role::Operator | Role::Supervisor))
        .map(|caller| caller.uri())
}

/// Removes the details of a job's error for the role `client`. The node may not trust clients with them.
fn redacted(mut job: v1::Job) -> v1::Job {
    if access::caller().is_some_and(|caller| caller.role() == Role::Client) {
        job.error = job.error.map(|full| {
            let status = Error::from_proto(full.clone()).to_untrusted_status(&full.node);
            let (v1::Error { id, occurred_at, code, domain, kind, .. }, what) =
                (full, status.message().to_owned());
            v1::Error {
                id,
                occurred_at,
                code,
                domain,
                kind,
                user_message: what.clone(),
                what,
                ..Default::default()
            }
        });
    }
    job
}

/// The job that was found for `id`. One of another owner than `only` is hidden.
fn one(found: Found, id: &str, only: Option<&String>) -> Result<v1::JobRecord, SupervisorError> {
    match found {
        Found::One(it) if only.is_none() || only == it.job.as_ref().map(|job| &job.owner) => Ok(*it),
        Found::One(_) | Found::Nothing => Err(SupervisorError::NoSuchJob(id.to_owned())),
        Found::Several => Err(SupervisorError::WhichJob(id.to_owned())),
    }
}

impl Api {
    fn jobs(&self) -> Result<&Jobs, Error> {
        Ok(self.jobs.as_ref().ok_or(SupervisorError::NoJobs)?)
    }

    fn answer<T>(&self, result: Result<T, Error>) -> Answer<T> {
        result.map(Response::new).map_err(|error| report(error, &self.error_buffer).into())
    }

    /// Puts a change by an operator into the history.
    async fn record(&self, what: String, actor: String) {
        if let Some(actor) = operator(actor) {
            // This fails only while the supervisor shuts down.
            let _ = self.fleet.send(event(&what, actor)).await;
        }
    }

    async fn add(&self, request: v1::AddJobsRequest) -> Result<v1::JobList, Error> {
        let jobs = self.jobs()?;
        let mut new = request.jobs.into_iter().map(checked).collect::<Result<Vec<_>, _>>()?;
        let view = self.view.borrow().clone();
        new.iter_mut().for_each(|job| job.repeatable |= is_declared_in(&view, &job.method));
        let now = Utc::now();
        let room = jobs.room();
        let add = move |store: &mut JobBook| {
            room()?;
            if let Some(why) = store.refuse_queues(new.iter().map(|job| &job.queue))? {
                return Ok(Err(why));
            }
            store.add(new, now).map(Ok)
        };
        let added: v1::JobList = jobs.store(add).await?.map_err(SupervisorError::BadJob)?;
        if let Some(taken) = only_owner().and_then(|only| added.jobs.iter().find(|job| job.owner != only)) {
            return Err(
                SupervisorError::BadJob(format!("another caller has used the ID {}", taken.id)).into()
            );
        }
        Ok(v1::JobList { jobs: added.jobs.into_iter().map(redacted).collect(), ..added })
    }

    async fn get(&self, request: v1::GetJobRequest) -> Result<v1::JobRecord, Error> {
        let jobs = self.jobs()?;
        let mut ends = jobs.ends.subscribe();
        loop {
            let id = request.id.clone();
            let found = jobs.store(move |store| store.find(&id)).await?;
            let record = one(found, &request.id, only_owner().as_ref())?;
            let Some(job) = record.job.as_ref().filter(|job| request.wait && job.ended_at.is_none()) else {
                return Ok(v1::JobRecord { job: record.job.map(redacted), ..record });
            };
            let ended = async { while ends.recv().await.is_ok_and(|id| *id != *job.id) {} };
            tokio::select! {
                () = self.stop.cancelled() => return Err(SupervisorError::ShuttingDown.into()),
                _ = timeout(LOOK_INTERVAL, ended) => {}
            }
        }
    }

    /// Changes one job.
    async fn change(
        &self,
        v1::JobRequest { id, actor }: v1::JobRequest,
        change: impl FnOnce(&mut JobBook, v1::Job) -> Result<v1::Job, crate::error::StoreError> + Send + 'static,
    ) -> Result<v1::Job, Error> {
        let jobs = self.jobs()?;
        let only = only_owner();
        let work = move |store: &mut JobBook| match one(store.find(&id)?, &id, only.as_ref()) {
            Ok(record) => change(store, record.job.unwrap_or_default()).map(Ok),
            Err(error) => Ok(Err(error)),
        };
        let (stopper, mut ends) = (jobs.clone(), jobs.ends.subscribe());
        let is_cancelled = |job: &&v1::Job| job.state() == v1::JobState::Cancelled;
        let stop = move |changed: &Result<v1::Job, SupervisorError>| {
            changed.iter().filter(is_cancelled).for_each(|job| stopper.stop_run(job));
        };
        let job = jobs.store_and(work, stop).await??;

        // Waits until its node has heard of it.
        let runs = || is_cancelled(&&job) && jobs.running().contains_key(&job.call_id);
        let stopped = async { while runs() && ends.recv().await != Err(RecvError::Closed) {} };
        let _ = timeout(LOOK_INTERVAL, stopped).await;
        self.record(format!("job {} is {}", job.id, job_state(job.state())), actor).await;
        Ok(redacted(job))
    }
}

#[tonic::async_trait]
impl v1::jobs_server::Jobs for Api {
    async fn add_jobs(&self, request: Request<v1::AddJobsRequest>) -> Answer<v1::JobList> {
        self.answer(self.add(request.into_inner()).await)
    }

    async fn get_job(&self, request: Request<v1::GetJobRequest>) -> Answer<v1::JobRecord> {
        self.answer(self.get(request.into_inner()).await)
    }

    async fn list_jobs(&self, request: Request<v1::ListJobsRequest>) -> Answer<v1::JobList> {
        let list = async {
            let wanted = request.into_inner();
            let token = Some(&wanted.page_token).filter(|token| !token.is_empty());
            let wrong = |_| SupervisorError::BadRequest("page_token is not from an earlier reply".to_owned());
            let before = token.map(|token| token.parse()).transpose().map_err(wrong)?;
            self.jobs()?.store(move |store| store.list(&wanted, before)).await
        };
        self.answer(list.await)
    }

    async fn retry_job(&self, request: Request<v1::JobRequest>) -> Answer<v1::Job> {
        let retry = |store: &mut JobBook, job| store.retry(job, Utc::now());
        self.answer(self.change(request.into_inner(), retry).await)
    }

    async fn cancel_job(&self, request: Request<v1::JobRequest>) -> Answer<v1::Job> {
        let cancel = |store: &mut JobBook, job| store.cancel(job, Utc::now());
        self.answer(self.change(request.into_inner(), cancel).await)
    }

    async fn change_queue(&self, request: Request<v1::ChangeQueueRequest>) -> Answer<v1::JobQueue> {
        let change = async {
            let (jobs, change) = (self.jobs()?, request.into_inner());
            queues::check(&change).map_err(|why| SupervisorError::BadJob(why.to_owned()))?;
            let change = move |store: &mut JobBook| match store.refuse_queues([&change.name])? {
                Some(why) => Ok(Err(why)),
                None => store.change_queue(change, Utc::now()).map(Ok),
            };
            let changed = jobs.store(change).await?.map_err(SupervisorError::BadJob)?;
            self.record(format!("the settings of queue {} have changed", changed.name), String::new()).await;
            Ok(changed)
        };
        self.answer(change.await)
    }
}
