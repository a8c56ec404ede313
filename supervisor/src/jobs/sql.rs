//! Jobs in a [database](crate::database) of either engine.

use std::path::Path;

use prost::Message as _;
use rusqlite::params;
use wardkeep_proto::v1::{self, JobState};

use crate::{
    database::{
        Database, Row, StoreError, body, number,
        sqlite::{Schema, Sqlite},
    },
    jobs::store::{Delivery, Line, Millis, Store, millis, owned_key, service_of},
};

/// "wdkj".
pub(crate) const SCHEMA: Schema =
    Schema { name: "job list", application_id: 0x7764_6B6A, migrations: &[include_str!("schema_1.sql")] };

const RUNNING: i32 = JobState::Running as i32;

// An index serves each of these queries, however many jobs there are.

/// The jobs of a queue, a service and a priority that can run now.
macro_rules! runnable {
    ($columns:literal) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM job AS this WHERE queue = ?1 AND service = ?2 AND priority = ?3 AND ready IS NOT NULL
                AND (key IS NULL OR NOT EXISTS (SELECT 1 FROM job AS other
                    WHERE other.method = this.method AND other.key = this.key AND other.ended IS NULL
                        AND (other.state = ?4 OR other.number < this.number)))
            ORDER BY ready, number LIMIT ?5"
        )
    };
}

const READY: &str = runnable!("body, ready, request");

const FIRST: &str = runnable!("ready");

const DUE: &str = "SELECT body FROM job WHERE due <= ?1 ORDER BY due, number LIMIT ?2";

const OLDEST: &str =
    "SELECT min(ready) FROM job WHERE queue = ?1 AND service = ?2 AND priority = ?3 AND ready IS NOT NULL";

const NEXT: &str = "SELECT min(due) FROM job WHERE due IS NOT NULL";

const WITH_KEY: &str =
    "SELECT body FROM job WHERE method = ?1 AND key = ?2 AND ended IS NULL AND state != ?3";

const NEWEST: &str = "SELECT number FROM job WHERE queue = ?1 AND state = ?2 ORDER BY number DESC LIMIT ?3";

const OLD: &str = "DELETE FROM job WHERE number IN
    (SELECT number FROM job WHERE state = ?1 AND ended < ?2 LIMIT ?3) RETURNING 1";

/// See the [module](self).
pub(crate) struct SqlJobs {
    db: Box<dyn Database>,
    /// Whether something was written since [`Store::has_changed`] was last called.
    has_changed: bool,
}

impl SqlJobs {
    pub(crate) fn on(db: Box<dyn Database>) -> Box<dyn Store> {
        Box::new(Self { db, has_changed: true })
    }

    /// Opens an SQLite file, or creates it.
    ///
    /// # Errors
    /// Fails with a message of one line that says what to do.
    pub(crate) fn open(path: &Path) -> Result<Box<dyn Store>, StoreError> {
        Ok(Self::on(Box::new(Sqlite::open(path, &SCHEMA)?)))
    }

    #[cfg(test)]
    pub(crate) fn in_memory() -> Box<dyn Store> {
        Self::on(Box::new(Sqlite::in_memory(&SCHEMA).unwrap()))
    }

    /// The database, for a write.
    fn changed(&mut self) -> &mut dyn Database {
        self.has_changed = true;
        &mut *self.db
    }
}

impl Store for SqlJobs {
    fn begin(&mut self) -> Result<(), StoreError> {
        self.db.begin()
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        self.db.commit()
    }

    fn savepoint(&mut self) -> Result<(), StoreError> {
        self.db.execute("SAVEPOINT part", &[])
    }

    fn release(&mut self, keep: bool) -> Result<(), StoreError> {
        if !keep {
            // A query is sent at once. In one batch with the COMMIT, this could undo the failure of an earlier part.
            self.db.query("ROLLBACK TO part", &[])?;
        }
        self.db.execute("RELEASE part", &[])
    }

    fn has_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    fn insert(&mut self, job: &v1::Job, ready: Option<Millis>, request: &[u8]) -> Result<(), StoreError> {
        let sql =
            "INSERT INTO job (id, queue, service, method, key, priority, state, ready, due, body, request)
            VALUES (?1, ?2, ?3, ?4, nullif(?5, ''), ?6, ?7, ?8, ?9, ?10, ?11)";
        let v1::Job { id, queue, method, priority, state, .. } = job;
        let (service, key) = (service_of(method), owned_key(&job.owner, &job.key));
        let (due, body) = (millis(job.due_at), job.encode_to_vec());
        self.changed().execute(
            sql,
            params![id, queue, service, method, key, priority, state, ready, due, body, request],
        )
    }

    fn update(
        &mut self,
        job: &v1::Job,
        ready: Option<Millis>,
        reply: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let sql = "UPDATE job SET state = ?2, ready = ?3, due = ?4, ended = ?5, body = ?6, reply = ?7 WHERE id = ?1";
        let (due, ended) = (millis(job.due_at), millis(job.ended_at));
        self.changed().execute(sql, params![job.id, job.state, ready, due, ended, job.encode_to_vec(), reply])
    }

    fn job(&mut self, id: &str) -> Result<Option<v1::Job>, StoreError> {
        Ok(self.db.rows("SELECT body FROM job WHERE id = ?1", params![id], body)?.pop())
    }

    fn records(&mut self, id: &str) -> Result<Vec<v1::JobRecord>, StoreError> {
        // This is the highest character, so every ID that starts with `id` is below `end`.
        let end = format!("{id}{}", char::MAX);
        let sql = "SELECT body, request, reply FROM job WHERE id >= ?1 AND id < ?2 LIMIT 2";
        self.db.rows(sql, params![id, end], |row| {
            let reply = row.get::<Option<Vec<u8>>>(2)?.unwrap_or_default();
            Ok(v1::JobRecord { job: Some(body(row)?), request: row.get(1)?, reply })
        })
    }

    fn waiting(&mut self, method: &str, key: &str) -> Result<Option<v1::Job>, StoreError> {
        Ok(self.db.rows(WITH_KEY, params![method, key, RUNNING], body)?.into_iter().next())
    }

    fn newest(&mut self, among: &[(String, i32)], limit: usize) -> Result<Vec<v1::Job>, StoreError> {
        let mut numbers: Vec<i64> = Vec::new();
        for (queue, state) in among {
            numbers
                .append(&mut self.db.rows(NEWEST, params![queue, state, number(limit)], |row| row.get(0))?);
        }
        numbers.sort_unstable();
        let mut jobs = Vec::new();
        for number in numbers.into_iter().rev().take(limit) {
            jobs.append(&mut self.db.rows(
                "SELECT body FROM job WHERE number = ?1",
                params![number],
                body,
            )?);
        }
        Ok(jobs)
    }

    fn runnable(&mut self, line: &Line, limit: usize) -> Result<Vec<(Millis, Delivery)>, StoreError> {
        let ready = |row: &Row| Ok((row.get(1)?, Delivery { job: body(row)?, request: row.get(2)? }));
        self.db.rows(READY, params![line.queue, line.service, line.priority, RUNNING, number(limit)], ready)
    }

    fn first_runnable(&mut self, line: &Line) -> Result<Option<Millis>, StoreError> {
        self.db.value(FIRST, params![line.queue, line.service, line.priority, RUNNING, 1])
    }

    fn first_ready(&mut self, line: &Line) -> Result<Option<Millis>, StoreError> {
        self.db.value(OLDEST, params![line.queue, line.service, line.priority])
    }

    fn due(&mut self, now: Millis, limit: usize) -> Result<Vec<v1::Job>, StoreError> {
        self.db.rows(DUE, params![now, number(limit)], body)
    }

    fn next_due(&mut self) -> Result<Option<Millis>, StoreError> {
        self.db.value(NEXT, &[])
    }

    fn remove(&mut self, state: JobState, before: Millis, limit: usize) -> Result<usize, StoreError> {
        Ok(self.changed().query(OLD, params![state as i32, before, number(limit)])?.len())
    }

    fn counts(&mut self) -> Result<Vec<(String, v1::JobCount)>, StoreError> {
        self.db.rows(
            "SELECT queue, service, state, jobs FROM job_count WHERE jobs > 0 ORDER BY 1, 2, 3",
            &[],
            |row| {
                let jobs = row.unsigned(3)?;
                Ok((row.get(0)?, v1::JobCount { service: row.get(1)?, state: row.get(2)?, jobs }))
            },
        )
    }

    fn queues(&mut self) -> Result<Vec<v1::JobQueue>, StoreError> {
        self.db.rows("SELECT body FROM queue ORDER BY name", &[], body)
    }

    fn set_queue(&mut self, name: &str, settings: Option<&v1::JobQueue>) -> Result<(), StoreError> {
        match settings.map(v1::JobQueue::encode_to_vec) {
            Some(body) => self.changed().upsert("queue", ("name", "body"), params![name, body]),
            None => self.changed().execute("DELETE FROM queue WHERE name = ?1", params![name]),
        }
    }

    fn used_until(&mut self, queue: &str, key: &str) -> Result<Option<f64>, StoreError> {
        self.db.value("SELECT until FROM rate_used WHERE queue = ?1 AND key = ?2", params![queue, key])
    }

    fn use_until(&mut self, queue: &str, key: &str, until: f64) -> Result<(), StoreError> {
        self.changed().upsert("rate_used", ("queue, key", "until"), params![queue, key, until])
    }

    fn tidy(&mut self, now: Millis) -> Result<(), StoreError> {
        self.changed().execute("DELETE FROM job_count WHERE jobs = 0", &[])?;
        self.changed().execute("DELETE FROM rate_used WHERE until < ?1", params![now as f64])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_serves_each_query() {
        let store = Sqlite::in_memory(&SCHEMA).unwrap();
        for sql in [READY, FIRST, OLDEST, DUE, NEXT, WITH_KEY, NEWEST, OLD] {
            let mut plan = store.db.prepare(&format!("EXPLAIN QUERY PLAN {sql}")).unwrap();
            let nothing = vec![None::<i64>; plan.parameter_count()];
            let steps =
                plan.query_map(rusqlite::params_from_iter(nothing), |row| row.get::<_, String>(3)).unwrap();
            let steps: Vec<_> = steps.map(Result::unwrap).collect();
            let is_slow = |step: &String| {
                step.starts_with("SCAN") && !step.contains("INDEX") || step.contains("TEMP B-TREE")
            };
            assert!(!steps.iter().any(is_slow), "{sql}: {steps:#?}");
        }
    }
}
