//! The writer: the only thread that uses the store. It commits everything that is queued in one transaction,
//! and then reports how far it has got. Nobody else blocks on the disk.
//!
//! If a commit fails, the writer logs it once and retries until it succeeds. Meanwhile writes stay in memory,
//! up to a limit. Beyond it, the oldest events and errors are dropped and counted, except those in the commit
//! that is under way. Changes to other state (pending commands, holds, nodes) are never dropped, unless a
//! later change overrides them.

#[cfg(test)]
mod tests;

use std::{sync::Arc, thread, time::Duration};

use chrono::Utc;
use tokio::{
    runtime,
    sync::{Notify, Semaphore, oneshot, watch},
    time::{Instant, sleep, timeout},
};
use wardkeep_proto::{sync::Mutex, v1};

use crate::{
    error::StoreError,
    history::{
        queue::{Failing, Progress, Queue, ReadRequest, Shared},
        sql::SqlStore,
        store::{Filter, Retention, Write},
    },
};

/// Pause before a failed write is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which the writer checks that the history file is still in place.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Interval at which old entries are removed.
const TRIM_INTERVAL: Duration = Duration::from_mins(1);

/// Pause between two batches while there is more to remove, so that writes are not held up.
const TRIM_PAUSE: Duration = Duration::from_millis(20);

/// Most reads in progress at once. Others wait for their turn.
const MAX_READERS: usize = 16;

/// How long a read may take, including its wait for a turn.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the remaining writes may take when the history is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The history of a running supervisor. Dropping it ends the writer without waiting for it; prefer
/// [`History::close`].
pub(crate) struct History {
    shared: Arc<Shared>,
    /// Closed when the writer has ended.
    progress: watch::Receiver<Progress>,
    /// How much is kept. A change applies from the next write or trim on.
    pub(crate) retention: watch::Sender<Retention>,
    /// Runs the writer in simulations.
    #[cfg(any(test, feature = "testing"))]
    task: tokio::task::JoinSet<()>,
}

/// Reads pages of the history.
#[derive(Clone)]
pub(crate) struct Reader {
    shared: Arc<Shared>,
    turns: Arc<Semaphore>,
}

impl History {
    /// Starts the writer on its own thread. `last_intent` is the highest ID of a pending command in the
    /// store.
    pub(crate) fn start(store: Arc<Mutex<SqlStore>>, retention: Retention, last_intent: u64) -> Self {
        let (history, writer) = Self::new(store, retention, last_intent);
        let run = move || match runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime.block_on(writer.run(None)),
            Err(error) => {
                tracing::error!(%error, "history: cannot start the writer, so nothing is written")
            }
        };
        if let Err(error) = thread::Builder::new().name("wardkeep-history".into()).spawn(run) {
            tracing::error!(%error, "history: cannot start the writer thread, so nothing is written");
        }
        history
    }

    /// Starts the writer as a task, for tests in simulated time. Each write takes as long as `takes` returns.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn start_in_task(
        store: Arc<Mutex<SqlStore>>,
        retention: Retention,
        last_intent: u64,
        takes: fn() -> Duration,
    ) -> Self {
        let (mut history, writer) = Self::new(store, retention, last_intent);
        history.task.spawn(writer.run(Some(takes)));
        history
    }

    fn new(store: Arc<Mutex<SqlStore>>, retention: Retention, last_intent: u64) -> (Self, Writer) {
        let queue = Mutex::new(Queue { last_stored: last_intent, ..Queue::default() });
        let shared = Arc::new(Shared { queue, wake: Notify::new() });
        let (publish, progress) = watch::channel(Progress::default());
        let (retention, retained) = watch::channel(retention);
        let now = Instant::now();
        let writer = Writer {
            store,
            retention: retained,
            shared: shared.clone(),
            progress: publish,
            retry_at: None,
            trim_at: now,
            check_at: now + CHECK_INTERVAL,
        };
        let history = Self {
            shared,
            progress,
            retention,
            #[cfg(any(test, feature = "testing"))]
            task: Default::default(),
        };
        (history, writer)
    }

    /// Queues a write and returns its ticket. The write is durable once [`Progress::written`] has reached the
    /// ticket. Never blocks on the disk.
    pub(crate) fn push(&self, write: Write) -> u64 {
        let ticket = self.shared.queue.lock().push(write);
        self.shared.wake.notify_one();
        ticket
    }

    /// Returns how far the writer has got.
    pub(crate) fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Number of events and errors that wait to be written.
    pub(crate) fn waiting(&self) -> usize {
        self.shared.queue.lock().records
    }

    /// Waits until the progress changes. Cancel safe.
    pub(crate) async fn progressed(&mut self) {
        if self.progress.changed().await.is_err() {
            // The writer has ended: the progress never changes again.
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn reader(&self) -> Reader {
        Reader { shared: self.shared.clone(), turns: Arc::new(Semaphore::new(MAX_READERS)) }
    }

    /// Writes everything that is queued and ends the writer. Gives up after [`CLOSE_TIMEOUT`].
    pub(crate) async fn close(mut self) {
        self.end_writer();
        let ended = async { while self.progress.changed().await.is_ok() {} };
        if timeout(CLOSE_TIMEOUT, ended).await.is_err() {
            tracing::error!("history: the disk does not answer, so its last entries are lost");
        }
    }

    fn end_writer(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_one();
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.end_writer();
    }
}

impl Reader {
    /// Returns the next events that match the filter. `after` is the sequence of the last event that you have
    /// read, or `None` to begin.
    ///
    /// # Errors
    /// Fails with a message of one line if the store cannot be read, the disk does not answer in time, or the
    /// supervisor is shutting down.
    pub(crate) async fn page(
        &self,
        filter: &Filter,
        after: Option<u64>,
        limit: usize,
    ) -> Result<Vec<v1::Event>, String> {
        let filter = filter.clone();
        let read = move |store: &mut SqlStore, shared: &Shared| {
            let after = after.map_or_else(|| store.locate(&filter), Ok)?;
            let mut page = store.page(&filter, after, limit)?;
            let after = page.last().map_or(after, |event| event.sequence);
            let queue = shared.queue.lock();
            let waiting = queue.writes.iter().flat_map(|waiting| &waiting.write.events);
            let fitting = waiting.filter(|event| event.sequence > after && filter.matches(event));
            page.extend(fitting.take(limit.saturating_sub(page.len())).map(|event| v1::Event::clone(event)));
            Ok(page)
        };
        self.read(read).await
    }

    /// Returns up to `limit` errors whose ID starts with `id`.
    ///
    /// # Errors
    /// As [`Reader::page`].
    pub(crate) async fn errors(&self, id: &str, limit: usize) -> Result<Vec<v1::Error>, String> {
        let id = id.to_owned();
        let read = move |store: &mut SqlStore, shared: &Shared| {
            let mut found = store.errors(&id, limit)?;
            let queue = shared.queue.lock();
            for (_, error) in queue.writes.iter().flat_map(|waiting| &waiting.write.errors) {
                let is_new = error.id.starts_with(&id) && !found.iter().any(|known| known.id == error.id);
                if is_new && found.len() < limit {
                    found.push(v1::Error::clone(error));
                }
            }
            Ok(found)
        };
        self.read(read).await
    }

    /// Has the writer read from the store. `read` also looks at what is still queued.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut SqlStore, &Shared) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, String> {
        let ended = || "the history is closed".to_owned();
        let read = async {
            let turn = self.turns.clone().acquire_owned().await.map_err(|_| ended())?;
            let (answer, answered) = oneshot::channel();
            let request: ReadRequest = Box::new(move |store, shared| {
                // Nobody may be waiting for the result any more.
                if !answer.is_closed() {
                    let _ = answer.send(read(store, shared));
                }
                drop(turn);
            });
            {
                let mut queue = self.shared.queue.lock();
                if queue.closed {
                    return Err(ended());
                }
                queue.reads.push_back(request);
            }
            self.shared.wake.notify_one();
            answered.await.map_err(|_| ended())?.map_err(|e| e.to_string())
        };
        timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| Err("the disk does not answer".to_owned()))
    }
}

struct Writer {
    /// In tests and simulations, it is shared with the disk, which outlives the writer.
    store: Arc<Mutex<SqlStore>>,
    retention: watch::Receiver<Retention>,
    shared: Arc<Shared>,
    /// Dropped after the store, so that the store is closed when others notice the end.
    progress: watch::Sender<Progress>,
    /// Set after a failure: do not write before this time.
    retry_at: Option<Instant>,
    trim_at: Instant,
    check_at: Instant,
}

/// The work of one turn of the writer.
struct Turn {
    writes: Vec<Arc<Write>>,
    /// Ticket of the last of `writes`.
    ticket: u64,
    reads: Vec<ReadRequest>,
    closed: bool,
}

impl Writer {
    /// Runs until the history is closed. In simulations, each turn takes as long as `takes` returns.
    async fn run(mut self, takes: Option<fn() -> Duration>) {
        loop {
            let turn = self.due(&mut self.shared.queue.lock());
            match turn {
                Ok(turn) => {
                    if let Some(takes) = takes {
                        sleep(takes()).await;
                    }
                    if self.run_turn(turn) {
                        return;
                    }
                }
                Err(wait) => drop(timeout(wait, self.shared.wake.notified()).await),
            }
        }
    }

    /// Does the work of one turn. Returns true if it was the last one.
    fn run_turn(&mut self, turn: Turn) -> bool {
        if !turn.writes.is_empty() {
            self.write(&turn);
        }
        for read in turn.reads {
            read(&mut self.store.lock(), &self.shared);
        }
        if !turn.closed {
            self.check();
            self.trim();
            return false;
        }
        let queue = self.shared.queue.lock();
        if queue.writes.is_empty() {
            return true;
        }
        // More than one transaction was left. Continue as long as the disk works.
        if self.progress.borrow().failing.is_none() {
            return false;
        }
        tracing::error!(events = queue.records, "history: its last entries could not be written");
        true
    }

    /// Returns the work that is due now. If there is none, returns how long to wait at most.
    fn due(&self, queue: &mut Queue) -> Result<Turn, Duration> {
        let now = Instant::now();
        let may_write = queue.closed || self.retry_at.is_none_or(|at| at <= now);
        let writes = may_write && !queue.writes.is_empty();
        let trims = self.trim_at <= now && self.retry_at.is_none();
        if writes || !queue.reads.is_empty() || queue.closed || trims || self.check_at <= now {
            let (writes, ticket) = if writes { queue.take() } else { Default::default() };
            return Ok(Turn { writes, ticket, reads: queue.reads.drain(..).collect(), closed: queue.closed });
        }
        let until = if queue.writes.is_empty() { None } else { self.retry_at };
        let until = until.unwrap_or(if self.retry_at.is_some() { now + TRIM_INTERVAL } else { self.trim_at });
        Err(until.min(self.check_at).saturating_duration_since(now))
    }

    fn write(&mut self, turn: &Turn) {
        let committed = self.store.lock().commit(&turn.writes);
        if let Err(error) = committed {
            return self.failed(&error);
        }

        let dropped = self.shared.queue.lock().written();
        self.retry_at = None;
        let used = self.store.lock().used().unwrap_or(0);
        if used > self.retention.borrow().max_bytes {
            self.trim_at = self.trim_at.min(Instant::now());
        }
        let progress = Progress { written: turn.ticket, failing: None, used, dropped };
        // Log only after the progress is published: nobody should wait for the log to learn of it.
        if let Some(failing) = self.progress.send_replace(progress).failing {
            tracing::info!(since = %failing.since, dropped, "history: writing works again");
        }
    }

    fn failed(&mut self, error: &StoreError) {
        self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
        let dropped = self.shared.queue.lock().put_back();
        let mut progress = self.progress.borrow().clone();
        if progress.failing.is_none() {
            tracing::error!("history: cannot be written: {error}; trying again");
        }
        let since = progress.failing.map_or_else(Utc::now, |failing| failing.since);
        progress.failing = Some(Failing { since, why: error.to_string() });
        self.progress.send_replace(Progress { dropped, ..progress });
    }

    /// Notices if the history file is gone, even while there is nothing to write.
    fn check(&mut self) {
        let now = Instant::now();
        if self.check_at > now {
            return;
        }
        self.check_at = now + CHECK_INTERVAL;
        let checked = self.store.lock().check();
        if let Err(error) = checked
            && self.retry_at.is_none()
        {
            self.failed(&error);
        }
    }

    fn trim(&mut self) {
        let now = Instant::now();
        if self.trim_at > now || self.retry_at.is_some() {
            return;
        }
        self.trim_at = now + TRIM_INTERVAL;
        let retention = *self.retention.borrow();
        match self.store.lock().trim(&retention, Utc::now().timestamp_millis()) {
            Ok(true) => self.trim_at = now + TRIM_PAUSE,
            Ok(false) => {}
            Err(error) => tracing::warn!("history: cannot remove old entries: {error}"),
        }
    }
}
