//! Jobs: calls that a supervisor stores first, and makes when a node is ready.

use std::{
    convert::Infallible,
    error::Error as _,
    sync::Arc,
    time::{Duration, SystemTime},
};

use prost::Message;
use prost_types::Timestamp;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Status, transport::Channel};
use uuid::Uuid;
use wardkeep_proto::{
    Error, ResultExt as _,
    causes::find,
    duration, new_id,
    supervisors::Supervisors,
    tls::{Server, Tls, connector},
    v1::{self, JobPriority, JobState, jobs_client::JobsClient},
};

/// How long to try to store a job while the supervisor cannot be reached.
const ADD_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest job with its request and its reply, in bytes.
const MAX_RECORD_BYTES: usize = 8 << 20;

/// Pause before the supervisor is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Adds jobs to a supervisor, and gets their replies. Clones share a connection.
///
/// Any unary method can be a job, and its handler needs no change. See
/// `docs/guides/jobs.md` in the repository for what you can rely on.
///
/// ```no_run
/// use std::time::Duration;
/// use wardkeep_client::{Job, Jobs};
/// # use wardkeep_proto::v1::{GetJobRequest as Photo, JobRecord as Thumbnail};
///
/// # async fn example() -> Result<(), wardkeep_proto::Error> {
/// let jobs = Jobs::at("http://127.0.0.1:7400")?;
/// let photo = Photo { id: "17".into(), ..Default::default() };
/// let job = Job::call("acme.Thumbs/Render", &photo).key("photo-17").after(Duration::from_secs(60));
/// let id = jobs.add(job).await?;
/// // It is on disk now. Any program can wait for the reply.
/// let thumbnail: Thumbnail = jobs.result(id).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Jobs {
    client: JobsClient<Channel>,
    /// Renews the certificate, if there is one.
    _renewing: Arc<JoinSet<Infallible>>,
}

/// A call that is made later. See [`Jobs`].
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a job does nothing until it is added"]
pub struct Job(v1::NewJob);

impl Job {
    /// A call of this method (`package.Service/Method`) with this request, as soon as a node is ready.
    pub fn call(method: impl Into<String>, request: &impl Message) -> Self {
        Self(v1::NewJob {
            id: new_id().to_string(),
            method: method.into(),
            request: request.encode_to_vec(),
            ..Default::default()
        })
    }

    /// Replaces a job for the same method with this key, if that one still waits. Jobs with the same key run one after
    /// the other.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.0.key = key.into();
        self
    }

    /// Does not begin before this time has passed.
    pub fn after(mut self, pause: Duration) -> Self {
        // The supervisor refuses a time that is out of range.
        let never = Timestamp { seconds: i64::MAX, nanos: 0 };
        self.0.not_before = Some(SystemTime::now().checked_add(pause).map_or(never, Timestamp::from));
        self
    }

    /// Puts the job in this queue, which can be paused and limited. Default: the name of the service.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.0.queue = queue.into();
        self
    }

    /// Sets the priority. Jobs with a higher one begin first.
    pub fn priority(mut self, priority: JobPriority) -> Self {
        self.0.set_priority(priority);
        self
    }

    /// Allows the call to be made more than once. Without this, a job is not tried again once it may have been carried
    /// out.
    pub fn repeatable(mut self) -> Self {
        self.0.repeatable = true;
        self
    }

    /// Limits how long each try may take. Default: as its [`Queue`] says.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(duration(timeout));
        self
    }

    /// Sets how often the job may fail before it is dead. Default, and for 0: as its [`Queue`] says.
    pub fn tries(mut self, tries: u32) -> Self {
        self.0.tries = tries;
        self
    }

    /// Sets how long the job is kept after its end. Default: as its [`Queue`] says.
    pub fn keep(mut self, time: Duration) -> Self {
        self.0.keep = Some(duration(time));
        self
    }

    /// Chooses the ID. While a job with this ID is stored, no other is added. Default: a new one.
    pub fn id(mut self, id: Uuid) -> Self {
        self.0.id = id.to_string();
        self
    }
}

/// Settings of a queue, for [`Jobs::limit`]. What you do not set stays as it is.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn example(jobs: wardkeep_client::Jobs) -> Result<(), wardkeep_proto::Error> {
/// jobs.limit(wardkeep_client::Queue::named("mail").tries(5).rate(100, Duration::from_secs(60))).await
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "settings do nothing until they are passed to `Jobs::limit`"]
pub struct Queue(v1::ChangeQueueRequest);

impl Queue {
    /// The queue with this name. It need not have jobs yet.
    pub fn named(name: impl Into<String>) -> Self {
        Self(v1::ChangeQueueRequest { name: name.into(), ..Default::default() })
    }

    /// Limits how many of its jobs run at the same time. Default: 64.
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.0.concurrency = Some(jobs);
        self
    }

    /// Limits how many of its jobs begin in a period. Default, and for 0: any number.
    pub fn rate(mut self, jobs: u32, per: Duration) -> Self {
        self.0.rate = Some(v1::JobRate { jobs, per: Some(duration(per)) });
        self
    }

    /// The same for jobs with the same key.
    pub fn key_rate(mut self, jobs: u32, per: Duration) -> Self {
        self.0.key_rate = Some(v1::JobRate { jobs, per: Some(duration(per)) });
        self
    }

    /// Sets how often each of its jobs may fail before it is dead. Default, and for 0: 25.
    pub fn tries(mut self, tries: u32) -> Self {
        self.0.tries = Some(tries);
        self
    }

    /// Limits how long each try may take. Default, and for zero: as long as it needs.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(duration(timeout));
        self
    }

    /// Sets how long its jobs are kept after their end. Default, and for zero: a day. Dead jobs stay at least 30 days.
    pub fn keep(mut self, time: Duration) -> Self {
        self.0.keep = Some(duration(time));
        self
    }
}

impl Jobs {
    /// The jobs of the supervisor at this address, or of several whose addresses are separated by commas. It is
    /// connected when it is first needed.
    ///
    /// # Errors
    /// Fails if `uri` does not look like `http://host:port`.
    pub fn at(uri: &str) -> Result<Self, Error> {
        Ok(Self::over(Supervisors::parse(uri)?.channel(None)?, JoinSet::new()))
    }

    /// Like [`at`](Self::at), with mutual TLS. Pass `wardkeep_tls::Credentials`. Jobs run with their rights.
    ///
    /// # Errors
    /// Fails if `uri` does not look like `https://host:port`.
    pub fn with_tls(uri: &str, credentials: impl Tls) -> Result<Self, Error> {
        let renewing = JoinSet::from_iter([credentials.keep_renewed(None)]);
        let connector = connector(Arc::new(credentials), Server::Supervisor);
        Ok(Self::over(Supervisors::parse(uri)?.channel(Some(connector))?, renewing))
    }

    fn over(channel: Channel, renewing: JoinSet<Infallible>) -> Self {
        let client = JobsClient::new(channel).max_decoding_message_size(MAX_RECORD_BYTES);
        Self { client, _renewing: Arc::new(renewing) }
    }

    /// Stores a job, and returns its ID. If this succeeds, the job is on disk.
    ///
    /// # Errors
    /// Fails if the supervisor refuses the job, or cannot store it for 10 seconds. If the job may be stored all the
    /// same, the error says so and has its ID. Then add a clone of the job, or one with that [`id`](Job::id).
    pub async fn add(&self, job: Job) -> Result<Uuid, Error> {
        let id = Uuid::parse_str(&job.0.id).unexpected()?;
        self.add_all([job]).await?;
        Ok(id)
    }

    /// Stores several jobs: all of them, or none. This is much faster than one by one.
    ///
    /// # Errors
    /// Like [`add`](Self::add). They must not have more than 4 MB together.
    pub async fn add_all(&self, jobs: impl IntoIterator<Item = Job>) -> Result<(), Error> {
        let request = v1::AddJobsRequest { jobs: jobs.into_iter().map(|job| job.0).collect() };
        let (begun, mut is_in_doubt) = (Instant::now(), false);
        loop {
            // The jobs have IDs, so none is stored twice.
            let Err(status) = self.client.clone().add_jobs(request.clone()).await else { return Ok(()) };
            let error = Error::from_status(&status);
            let has_broken = status.source().is_some() && find::<tonic::ConnectError>(&status).is_none();
            is_in_doubt |= has_broken || ["IN_DOUBT", "NO_LEADER", "SHUTTING_DOWN"].contains(&error.reason());
            if is_passing(&status) && begun.elapsed() < ADD_TIMEOUT {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let Some(first) = request.jobs.first().filter(|_| is_in_doubt) else { return Err(error) };
            return Err(Error::from_status(&Status::unavailable(format!(
                "it is not known whether job {} was stored ({}); if you add it again, give it this ID",
                first.id,
                error.what()
            ))));
        }
    }

    /// Changes the settings of a queue. They apply at once, also to the jobs that it has.
    ///
    /// # Errors
    /// Fails if the supervisor cannot be reached, or refuses a value. With TLS, this needs the role `operator`.
    pub async fn limit(&self, queue: Queue) -> Result<(), Error> {
        self.client
            .clone()
            .change_queue(queue.0)
            .await
            .map(drop)
            .map_err(|status| Error::from_status(&status))
    }

    /// Waits until a job has ended, and returns the reply. Also waits while the supervisor restarts.
    ///
    /// # Errors
    /// Fails with the job's last error if the job is dead. Fails if it was cancelled, is not known, or has a reply of
    /// another type. Fails with `DATA_LOSS` if it was carried out, but its reply was lost.
    pub async fn result<M: Message + Default>(&self, id: Uuid) -> Result<M, Error> {
        let request = v1::GetJobRequest { id: id.to_string(), wait: true };
        let record = loop {
            match self.client.clone().get_job(request.clone()).await {
                Ok(record) => break record.into_inner(),
                Err(status) if is_passing(&status) => sleep(RETRY_INTERVAL).await,
                Err(status) => return Err(Error::from_status(&status)),
            }
        };
        reply(id, record)
    }
}

/// The reply of a job that has ended.
fn reply<M: Message + Default>(id: Uuid, record: v1::JobRecord) -> Result<M, Error> {
    let job = record.job.unwrap_or_default();
    match (job.state(), job.error) {
        (JobState::Done, _) if job.why.is_empty() => M::decode(record.reply.as_slice()).unexpected(),
        (JobState::Done, _) => Err(Error::from_status(&Status::data_loss(format!("job {id}: {}", job.why)))),
        (JobState::Dead, Some(error)) => Err(Error::from_proto(error)),
        (state, _) => {
            let state = state.as_str_name().trim_start_matches("JOB_STATE_");
            Err(Error::from_status(&Status::aborted(format!("job {id} is {state}: {}", job.why))))
        }
    }
}

/// Whether the supervisor cannot be reached now, or has no room.
fn is_passing(status: &Status) -> bool {
    // If the connection breaks, tonic says "unknown", with the reason as the source.
    status.code() == tonic::Code::Unavailable || status.source().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_that_was_lost_is_not_an_empty_one() {
        let done = |why: &str| {
            let job = v1::Job { state: JobState::Done.into(), why: why.into(), ..Default::default() };
            reply::<String>(Uuid::nil(), v1::JobRecord { job: Some(job), ..Default::default() })
        };
        assert_eq!(done("").unwrap(), "");
        let lost = done("its reply is gone").unwrap_err();
        assert!(lost.code() == tonic::Code::DataLoss && lost.what().contains("its reply is gone"), "{lost}");
    }
}
