//! Collects the writes of a transaction, so that many jobs take one statement.
//!
//! They are sent before the next query, or with the commit. The transaction and its savepoints are only begun when
//! something is sent.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use prost::Message as _;
use rusqlite::types::Type::{Blob, Integer, Text};
use wardkeep_config::schedules::Timetable;
use wardkeep_proto::{
    date, timestamp,
    v1::{self, JobState},
};

use crate::{
    database::{Bulk, Database, Values, body, params},
    error::StoreError,
    jobs::{
        reason,
        store::{Millis, Number, kept_by_default, millis, owned_key, service_of},
    },
};

const INSERT: Bulk = Bulk {
    one: "INSERT INTO job (id, queue, service, method, key, priority, state, ready, due, body, request)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
    all: "INSERT INTO job (id, queue, service, method, key, priority, state, ready, due, body, request)
        SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)",
    types: &[Text, Text, Text, Text, Text, Integer, Integer, Integer, Integer, Blob, Blob],
};

/// The state 4 is `JOB_STATE_DONE`.
const UPDATE: Bulk = Bulk {
    one: "UPDATE job SET state = ?2, ready = ?3, due = ?4, ended = ?5, body = ?6,
        reply = CASE WHEN ?2 = 4 THEN coalesce(?7, reply) END WHERE id = ?1",
    all: "UPDATE job SET (state, ready, due, ended, body) = (n.state, n.ready, n.due, n.ended, n.body),
        reply = CASE WHEN n.state = 4 THEN coalesce(n.reply, job.reply) END
        FROM unnest($1, $2, $3, $4, $5, $6, $7) AS n (id, state, ready, due, ended, body, reply) WHERE job.id = n.id",
    types: &[Text, Integer, Integer, Integer, Integer, Blob, Blob],
};

/// Writes are sent as soon as they have so many bytes, because a statement has a time limit.
const MAX_WAITING_BYTES: usize = 256 << 10;

/// All methods may block, and all are called from one thread. None may become slower with the number of jobs that wait.
pub(crate) struct SqlJobs {
    db: Box<dyn Database>,
    transaction: Option<Transaction>,
}

#[derive(Default)]
struct Transaction {
    has_begun: bool,
    waiting: Vec<Write>,
    waiting_bytes: usize,
    part: Option<Part>,
    /// Writes of earlier parts may be lost, so nothing must be committed.
    failure: Option<StoreError>,
}

enum Write {
    Insert(Values),
    /// With the ID of its job.
    Update(String, Values),
}

/// A part of the transaction that can be undone.
#[derive(Clone, Copy)]
enum Part {
    /// Its writes are those that wait, from this one on.
    Buffered(usize),
    HasSavepoint,
}

impl SqlJobs {
    pub(crate) fn on(db: Box<dyn Database>) -> Self {
        Self { db, transaction: None }
    }

    /// Begins a transaction.
    pub(crate) fn begin(&mut self) {
        self.transaction = Some(Transaction::default());
    }

    /// When this returns `Ok`, the transaction is durable. After an error, all of it is stored or nothing.
    pub(crate) fn commit(&mut self) -> Result<(), StoreError> {
        let Some(mut transaction) = self.transaction.take() else { return Ok(()) };
        if !transaction.has_begun && transaction.waiting.is_empty() {
            return Ok(());
        }
        transaction.send(&mut *self.db, false).inspect_err(|_| self.db.rollback())?;
        self.db.commit()
    }

    /// Begins a part of the transaction that can be undone.
    pub(crate) fn savepoint(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.part = Some(Part::Buffered(transaction.waiting.len()));
        }
    }

    /// Ends that part, and keeps or undoes it.
    pub(crate) fn release(&mut self, keep: bool) -> Result<(), StoreError> {
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        match transaction.part.take() {
            Some(Part::Buffered(from)) if !keep => transaction.waiting.truncate(from),
            Some(Part::HasSavepoint) => {
                if !keep {
                    transaction.waiting.clear();
                    // As a query, it is sent at once. If it were sent together with the COMMIT, it could hide that an earlier
                    // statement has failed.
                    self.db.query("ROLLBACK TO part", &[])?;
                }
                self.db.execute("RELEASE part", &[])?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The database with all writes so far, for a query.
    pub(super) fn read(&mut self) -> Result<&mut dyn Database, StoreError> {
        self.flushed(false)
    }

    /// The same for a statement that writes.
    pub(super) fn write(&mut self) -> Result<&mut dyn Database, StoreError> {
        self.flushed(true)
    }

    fn flushed(&mut self, will_write: bool) -> Result<&mut dyn Database, StoreError> {
        if let Some(transaction) = &mut self.transaction {
            transaction.send(&mut *self.db, will_write)?;
        }
        Ok(&mut *self.db)
    }

    /// Stores a new job. `ready`: since when it can be sent to a node. In a transaction, a later call may get its error.
    pub(crate) fn insert(
        &mut self,
        job: &v1::Job,
        ready: Option<Millis>,
        request: Vec<u8>,
    ) -> Result<(), StoreError> {
        let (body, key) = (job.encode_to_vec(), owned_key(&job.owner, &job.key));
        let bytes = body.len() + request.len();
        let row = vec![
            job.id.clone().into(),
            job.queue.clone().into(),
            service_of(&job.method).to_owned().into(),
            job.method.clone().into(),
            Some(key).filter(|key| !key.is_empty()).into(),
            job.priority.into(),
            job.state.into(),
            ready.into(),
            millis(job.due_at).into(),
            body.into(),
            request.into(),
        ];
        self.push(Write::Insert(row), bytes)
    }

    /// Stores a changed job. One that is done keeps its reply, unless there is a new one.
    pub(crate) fn update(
        &mut self,
        job: &v1::Job,
        ready: Option<Millis>,
        reply: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let (row, bytes) = (changed(job, ready, reply), job.encoded_len() + reply.map_or(0, <[u8]>::len));
        self.push(Write::Update(job.id.clone(), row), bytes)
    }

    fn push(&mut self, write: Write, bytes: usize) -> Result<(), StoreError> {
        let Some(transaction) = &mut self.transaction else { return execute(&mut *self.db, vec![write]) };
        transaction.waiting.push(write);
        transaction.waiting_bytes += bytes;
        if transaction.waiting_bytes < MAX_WAITING_BYTES {
            return Ok(());
        }
        transaction.send(&mut *self.db, false)
    }
}

impl Transaction {
    /// Sends what waits. `will_write`: the current part is about to write directly.
    fn send(&mut self, db: &mut dyn Database, will_write: bool) -> Result<(), StoreError> {
        if self.failure.is_none() {
            self.failure = self.try_send(db, will_write).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn try_send(&mut self, db: &mut dyn Database, will_write: bool) -> Result<(), StoreError> {
        if !std::mem::replace(&mut self.has_begun, true) {
            db.begin()?;
        }
        self.waiting_bytes = 0;
        let mut waiting = std::mem::take(&mut self.waiting);
        if let Some(Part::Buffered(from)) = &mut self.part {
            let own = waiting.split_off(std::mem::take(from));
            execute(db, std::mem::replace(&mut waiting, own))?;
            if will_write || !waiting.is_empty() {
                db.execute("SAVEPOINT part", &[])?;
                self.part = Some(Part::HasSavepoint);
            }
        }
        execute(db, waiting)
    }
}

/// The parameters of [`UPDATE`].
fn changed(job: &v1::Job, ready: Option<Millis>, reply: Option<&[u8]>) -> Values {
    // The column is moved by as much as the job is kept longer than the default. So one index finds all old jobs.
    let moved = millis(job.kept_until).map(|until| until - kept_by_default(job.state()).num_milliseconds());
    vec![
        job.id.clone().into(),
        job.state.into(),
        ready.into(),
        millis(job.due_at).filter(|_| job.state() != JobState::Held).into(),
        moved.or(millis(job.ended_at)).into(),
        job.encode_to_vec().into(),
        reply.map(<[u8]>::to_vec).into(),
    ]
}

/// After a restore, keeps work that must not be repeated from running again. Returns how many jobs it holds.
/// Nothing else may use the database meanwhile.
pub(crate) fn guard_restored_jobs(db: &mut dyn Database, now: DateTime<Utc>) -> Result<usize, StoreError> {
    skip_unrepeatable_runs(db, now)?;
    hold_unrepeatable(db)
}

/// Holds all jobs that wait and must not be repeated. Returns how many.
fn hold_unrepeatable(db: &mut dyn Database) -> Result<usize, StoreError> {
    let sql =
        "SELECT body, number FROM job WHERE number > ?1 AND state IN (?2, ?3) ORDER BY number LIMIT 1000";
    let (mut last, mut held): (Number, _) = (0, 0);
    loop {
        let page = db.query(sql, params![last, JobState::Waiting as i32, JobState::Failed as i32])?;
        let Some(end) = page.last() else { return Ok(held) };
        last = end.get(1)?;
        let mut rows = Vec::new();
        for row in &page {
            let mut job: v1::Job = body(row)?;
            let why = "it may have been carried out since the backup was made, and it must not be repeated";
            if !job.repeatable {
                job.set_state(JobState::Held);
                reason::set_text(&mut job, why);
                rows.push(changed(&job, None, None));
            }
        }
        held += rows.len();
        db.execute_all(&UPDATE, rows)?;
    }
}

fn execute(db: &mut dyn Database, writes: Vec<Write>) -> Result<(), StoreError> {
    // Of several updates of a job, only the last one is sent. One statement cannot change a row twice.
    let (mut inserts, mut updates) = (Vec::new(), BTreeMap::new());
    for write in writes {
        match write {
            Write::Insert(row) => inserts.push(row),
            Write::Update(id, row) => _ = updates.insert(id, row),
        }
    }
    db.execute_all(&INSERT, inserts)?;
    db.execute_all(&UPDATE, updates.into_values().collect())
}

/// Skips the scheduled runs that were due since a backup was made, unless they may be repeated. They may have taken place.
fn skip_unrepeatable_runs(db: &mut dyn Database, now: DateTime<Utc>) -> Result<(), StoreError> {
    for mut queue in db.rows::<v1::JobQueue>("SELECT body FROM queue", &[], body)? {
        for state in &mut queue.schedules {
            let schedule = state.schedule.as_ref().filter(|it| !it.repeatable);
            if let Some(timetable) = schedule.and_then(|it| Timetable::of(it).ok())
                && date(state.next_at).is_some_and(|at| at <= now)
            {
                state.next_at = timetable.after(now).map(timestamp);
                state.planned_at = Some(timestamp(now));
                state.skipped += 1;
            }
        }
        db.upsert("queue", ("name", "body"), params![queue.name, queue.encode_to_vec()])?;
    }
    Ok(())
}
