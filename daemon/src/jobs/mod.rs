//! Jobs: calls that are stored first, and made when a node is ready. Any unary method can be one.
//!
//! * [`store`]: the types that are stored. [`sql`] stores them in SQLite and PostgreSQL.
//! * [`book`]: what happens to jobs. [`retry`] decides what follows a failure, and [`rate`]
//!   how many may begin.
//! * [`deliver`]: sends jobs to nodes. [`schedules`] adds them at fixed times.
//! * This module: a thread that writes what many callers ask for in one transaction. If that has changed
//!   something, it also takes the jobs that can run, so that they need no transaction of their own.

pub mod book;
pub(crate) mod deliver;
mod rate;
mod reason;
mod retry;
pub(crate) mod schedules;
pub(crate) mod sql;
pub mod store;

use std::{
    collections::HashMap,
    path::Path,
    sync::{Arc, MutexGuard},
    thread,
    time::Duration,
};

use chrono::{DateTime, TimeDelta, Utc};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use wardkeep_proto::{Error, sync::Mutex, v1};
use wardkeep_server::metrics::Histogram;

use crate::{
    disk,
    error::{StoreError, SupervisorError},
    failpoint,
    jobs::{
        book::{JobBook, Offers},
        store::Delivery,
    },
};

/// File name in the data directory.
pub(crate) const FILE: &str = "jobs.db";

/// Most requests that wait for the disk. Others wait until there is room.
const QUEUE: usize = 1_024;

/// New jobs are refused if the disk has less room than this, in bytes. The others need it to record how they end.
const RESERVE: u64 = 16 << 20;

/// Most requests in one transaction.
const BATCH: usize = 1_000;

/// Most ends of jobs that a caller who waits for one may have missed. Then it looks at its job again.
const ENDS: usize = 1_024;

/// While requests keep coming, the statistics are brought up to date at this interval.
const STATS_INTERVAL: Duration = Duration::from_millis(100);

/// Pause after jobs could not be taken.
const TAKE_AGAIN: TimeDelta = TimeDelta::seconds(1);

/// Does its work in a transaction, or gets the reason why there is none. What it returns is called after the commit.
type Request = Box<dyn FnOnce(Result<&mut JobBook, StoreError>) -> Reply + Send>;

/// Gets the result of the commit.
type Reply = Box<dyn FnOnce(Result<(), StoreError>)>;

/// What metrics and `status` say about jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct JobStats {
    pub(crate) queues: Vec<v1::JobQueue>,
    /// How long jobs waited that could have run. `None` if there are no jobs.
    pub(crate) waits: Option<Histogram>,
}

/// Jobs, and what [`deliver::run`] needs.
pub(crate) type Opened = (Jobs, Dispatch);

/// Cancels the deliveries of running jobs, by the IDs of their calls.
type Cancels = Arc<Mutex<HashMap<String, CancellationToken>>>;

/// Jobs that are stored as running, and have to be sent.
type Taken = Vec<(Delivery, CancellationToken)>;

/// The channels between the thread that writes jobs and [`deliver::run`], which sends them to nodes.
pub(crate) struct Dispatch {
    /// No job is taken while this is `None`.
    offers: watch::Sender<Option<Arc<Offers>>>,
    /// The thread waits while this is full, so its receiver must not wait for the thread.
    taken: mpsc::Receiver<Taken>,
    /// When to call [`Jobs::look`], because jobs may be able to run then.
    next_look: watch::Receiver<Option<DateTime<Utc>>>,
    /// See [`Jobs::lost`].
    lost: mpsc::Receiver<v1::Job>,
}

/// The thread's side of a [`Dispatch`].
struct Taker {
    offers: watch::Receiver<Option<Arc<Offers>>>,
    taken: mpsc::Sender<Taken>,
    next_look: watch::Sender<Option<DateTime<Utc>>>,
    running: Cancels,
    /// Taking has failed, and is not tried again before this.
    paused_until: DateTime<Utc>,
}

/// The jobs of a supervisor. Clones share them.
#[derive(Clone)]
pub(crate) struct Jobs {
    requests: mpsc::Sender<Request>,
    /// The data directory, if the jobs are there.
    dir: Option<Arc<Path>>,
    /// IDs of jobs that have ended.
    pub(crate) ends: broadcast::Sender<Arc<str>>,
    pub(crate) stats: watch::Receiver<JobStats>,
    /// Jobs that were cancelled, and that may still run although they are not being delivered.
    lost: mpsc::Sender<v1::Job>,
    running: Cancels,
}

impl Jobs {
    /// Opens the jobs in a data directory, and starts their thread. It ends with the last clone.
    ///
    /// # Errors
    /// Fails with a message of one line if the file is damaged, or cannot be written.
    pub(crate) async fn open(data_dir: &Path) -> Result<Opened, Error> {
        let path = data_dir.join(FILE);
        Self::open_with(path.display().to_string(), Some(data_dir.into()), move || sql::SqlJobs::open(&path))
            .await
    }

    /// Like [`open`](Self::open), in the store that `open` returns, which may block. `place` says where that is.
    pub(crate) async fn open_with(
        place: String,
        dir: Option<Arc<Path>>,
        open: impl FnOnce() -> Result<sql::SqlJobs, StoreError> + Send + 'static,
    ) -> Result<Opened, Error> {
        let unusable = |what: String| SupervisorError::Jobs { what: format!("cannot use {place}: {what}") };
        let is_full = dir.as_deref().is_some_and(disk::is_full);
        let open_book = move || {
            if is_full { Ok(JobBook::new(open()?, Utc::now())) } else { JobBook::open(open()?, Utc::now()) }
        };
        let opened = tokio::task::spawn_blocking(open_book).await;
        let store = opened.map_err(|e| unusable(e.to_string()))?.map_err(|e| unusable(e.to_string()))?;
        let (requests, asked) = mpsc::channel(QUEUE);
        let (count, stats) = watch::channel(JobStats::default());
        let (offers, next_look, running) = (watch::channel(None), watch::channel(None), Cancels::default());
        let (taken, lost) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let taker = Taker {
            offers: offers.1,
            taken: taken.0,
            next_look: next_look.0,
            running: running.clone(),
            paused_until: DateTime::UNIX_EPOCH,
        };
        let run = move || write(store, asked, taker, &count);
        thread::Builder::new()
            .name("wardkeep-jobs".into())
            .spawn(run)
            .map_err(|e| unusable(e.to_string()))?;
        let jobs = Self { requests, dir, stats, lost: lost.0, ends: broadcast::Sender::new(ENDS), running };
        Ok((jobs, Dispatch { offers: offers.0, taken: taken.1, next_look: next_look.1, lost: lost.1 }))
    }

    /// Does work in a transaction. When this returns `Ok`, it is on disk.
    ///
    /// # Errors
    /// Fails if it cannot be written. Then nothing of it is stored, unless the error is
    /// [`InDoubt`](SupervisorError::InDoubt).
    pub(crate) async fn store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut JobBook) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Error> {
        self.store_and(work, |_| {}).await
    }

    /// Like [`store`](Self::store). Once the work is on disk, calls `then`, even if nobody waits any more.
    ///
    /// # Errors
    /// The same.
    pub(crate) async fn store_and<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut JobBook) -> Result<T, StoreError> + Send + 'static,
        then: impl FnOnce(&T) + Send + 'static,
    ) -> Result<T, Error> {
        let (answer, answered) = oneshot::channel();
        let request = move |store: Result<&mut JobBook, StoreError>| -> Reply {
            let done = store.and_then(|store| store.atomically(work));
            let done =
                done.map_err(|e| SupervisorError::Jobs { what: format!("jobs cannot be stored: {e}") });
            Box::new(move |committed| {
                let committed = committed.map_err(|e| SupervisorError::InDoubt(e.0));
                drop(answer.send(done.and_then(|done| committed.map(|()| done)).inspect(then)));
            })
        };
        let ended = || SupervisorError::ShuttingDown;
        self.requests.send(Box::new(request)).await.map_err(|_| ended())?;
        Ok(answered.await.map_err(|_| ended())??)
    }

    /// Stops the run of a job that is stored as cancelled, and tells those who wait for it.
    pub(crate) fn stop_run(&self, job: &v1::Job) {
        match self.running().get(&job.call_id) {
            // Its delivery tells them when the node has heard of it.
            Some(delivery) => return delivery.cancel(),
            // If there are very many, some of them go on for a while.
            None if job.may_run => drop(self.lost.try_send(job.clone())),
            None => {}
        }
        let _ = self.ends.send(job.id.as_str().into());
    }

    /// Takes the jobs that can run, although no job has changed.
    ///
    /// # Errors
    /// Like [`store`](Self::store).
    async fn look(&self) -> Result<(), Error> {
        self.store(|book| {
            book.changes += 1;
            Ok(())
        })
        .await
    }

    /// A check that fails if the disk is too full for new jobs. It may block.
    pub(crate) fn room(&self) -> impl FnOnce() -> Result<(), StoreError> + use<> {
        let dir = self.dir.clone();
        move || match dir {
            Some(dir) if disk::has_less_than(RESERVE, &dir) => Err(StoreError(format!(
                "the disk is full: {} has less than {} MiB left",
                dir.display(),
                RESERVE >> 20
            ))),
            _ => Ok(()),
        }
    }

    pub(crate) fn running(&self) -> MutexGuard<'_, HashMap<String, CancellationToken>> {
        self.running.lock()
    }
}

/// Carries out requests, as many as are waiting in one transaction.
fn write(
    mut book: JobBook,
    mut requests: mpsc::Receiver<Request>,
    mut taker: Taker,
    stats: &watch::Sender<JobStats>,
) {
    let (mut counted, mut counted_at) = (None, Instant::now());
    while let Some(first) = requests.blocking_recv() {
        if let Err(error) = book.begin() {
            first(Err(error))(Ok(()));
            taker.hand_over(None);
            continue;
        }
        let before = book.changes;
        let mut replies = vec![first(Ok(&mut book))];
        while replies.len() < BATCH
            && let Ok(next) = requests.try_recv()
        {
            replies.push(next(Ok(&mut book)));
        }
        let taken = (book.changes != before).then(|| taker.take(&mut book));
        failpoint::reach("jobs-write");
        let committed = book.commit();
        failpoint::reach("jobs-written");
        if let Some(taken) = taken {
            taker.hand_over(taken.filter(|_| committed.is_ok()));
        }
        replies.into_iter().for_each(|reply| reply(committed.clone()));
        if counted != Some(book.changes)
            && (requests.is_empty() || counted_at.elapsed() > STATS_INTERVAL)
            && let Ok(queues) = book.queues()
        {
            (counted, counted_at) = (Some(book.changes), Instant::now());
            let new = JobStats { queues, waits: Some(book.waits.clone()) };
            stats.send_if_modified(|known| std::mem::replace(known, new) != *known);
        }
    }
}

impl Taker {
    /// Takes the jobs that can run, and says when to look again. `None` if that has failed.
    fn take(&mut self, book: &mut JobBook) -> Option<(Vec<Delivery>, Option<DateTime<Utc>>)> {
        book.stopping.retain(|job| self.running.lock().contains_key(&job.call_id));
        let offers = self.offers.borrow().clone().filter(|_| !self.taken.is_closed());
        let (Some(offers), now) = (offers, Utc::now()) else { return Some(Default::default()) };
        if now < self.paused_until {
            return Some((Vec::new(), Some(self.paused_until)));
        }
        let failed = |error: &StoreError| {
            tracing::warn!("jobs cannot be sent: {error}");
            self.paused_until = now + TAKE_AGAIN;
        };
        book.atomically(|book| book.take(&offers, now)).inspect_err(failed).ok()
    }

    /// Passes on what was taken, once it is stored. No request to cancel one of these jobs can come before.
    fn hand_over(&self, taken: Option<(Vec<Delivery>, Option<DateTime<Utc>>)>) {
        let (taken, next) = taken.unwrap_or_else(|| (Vec::new(), Some(Utc::now() + TAKE_AGAIN)));
        if !taken.is_empty() {
            failpoint::wait_for_slow_disk();
            let taken: Taken =
                taken.into_iter().map(|delivery| (delivery, CancellationToken::new())).collect();
            let cancels =
                taken.iter().map(|(delivery, cancel)| (delivery.job.call_id.clone(), cancel.clone()));
            self.running.lock().extend(cancels);
            // This fails if the supervisor is ending. The next one asks for these jobs.
            let _ = self.taken.blocking_send(taken);
        }
        self.next_look.send_if_modified(|known| std::mem::replace(known, next) != next);
    }
}
