//! Collects the writes of a transaction, so that many jobs take one statement.
//!
//! They are sent before the next query, or with the commit. The transaction and its savepoints are only begun when
//! something is sent.

use std::collections::BTreeMap;

use prost::Message as _;
use rusqlite::types::Type::{Blob, Integer, Text};
use wardkeep_proto::v1;

use crate::{
    database::{Bulk, Database, Values},
    error::StoreError,
    jobs::store::{Millis, millis, owned_key, service_of},
};

const INSERT: Bulk = Bulk {
    one: "INSERT INTO job (id, queue, service, method, key, priority, state, ready, due, body, request)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
    all: "INSERT INTO job (id, queue, service, method, key, priority, state, ready, due, body, request)
        SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)",
    types: &[Text, Text, Text, Text, Text, Integer, Integer, Integer, Integer, Blob, Blob],
};

const UPDATE: Bulk = Bulk {
    one: "UPDATE job SET state = ?2, ready = ?3, due = ?4, ended = ?5, body = ?6, reply = ?7 WHERE id = ?1",
    all: "UPDATE job SET (state, ready, due, ended, body, reply) = (n.state, n.ready, n.due, n.ended, n.body, n.reply)
        FROM unnest($1, $2, $3, $4, $5, $6, $7) AS n (id, state, ready, due, ended, body, reply) WHERE job.id = n.id",
    types: &[Text, Integer, Integer, Integer, Integer, Blob, Blob],
};

/// Writes are sent as soon as they have so many bytes, because a statement has a time limit.
const MAX_WAITING_BYTES: usize = 256 << 10;

/// See the [module](self).
pub(super) struct Writes {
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

impl Writes {
    pub(super) fn to(db: Box<dyn Database>) -> Self {
        Self { db, transaction: None }
    }

    pub(super) fn begin(&mut self) {
        self.transaction = Some(Transaction::default());
    }

    pub(super) fn commit(&mut self) -> Result<(), StoreError> {
        let Some(mut transaction) = self.transaction.take() else { return Ok(()) };
        if !transaction.has_begun && transaction.waiting.is_empty() {
            return Ok(());
        }
        transaction.send(&mut *self.db, false).inspect_err(|_| self.db.rollback())?;
        self.db.commit()
    }

    pub(super) fn savepoint(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.part = Some(Part::Buffered(transaction.waiting.len()));
        }
    }

    pub(super) fn release(&mut self, keep: bool) -> Result<(), StoreError> {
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

    pub(super) fn insert(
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

    pub(super) fn update(
        &mut self,
        job: &v1::Job,
        ready: Option<Millis>,
        reply: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let body = job.encode_to_vec();
        let bytes = body.len() + reply.map_or(0, <[u8]>::len);
        let row = vec![
            job.id.clone().into(),
            job.state.into(),
            ready.into(),
            millis(job.due_at).into(),
            millis(job.ended_at).into(),
            body.into(),
            reply.map(<[u8]>::to_vec).into(),
        ];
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
