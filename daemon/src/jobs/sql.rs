//! Jobs in a [database](crate::database) of either engine.

mod restored_copy;
mod writes;

use std::{ops::Range, path::Path};

use prost::Message as _;
use rusqlite::types::Type;
use wardkeep_proto::v1::{self, JobState};

pub(crate) use self::writes::{SqlJobs, guard_restored_jobs};
use crate::{
    database::{
        Bulk, Row, Values, body, number, params,
        sqlite::{Schema, Sqlite},
    },
    error::StoreError,
    jobs::store::{Among, Delivery, First, Key, Line, Millis, Number, kept_by_default},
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

const WITH_KEY: Bulk = Bulk {
    one: "SELECT body FROM job WHERE method = ?1 AND key = ?2 AND ended IS NULL AND state != ?3",
    all: "SELECT body FROM unnest($1, $2, $3) AS wanted (method, key, running) JOIN job
        ON job.method = wanted.method AND job.key = wanted.key WHERE ended IS NULL AND state != running",
    types: &[Type::Text, Type::Text, Type::Integer],
};

const HIGHEST: &str = "SELECT id FROM job ORDER BY id DESC LIMIT ?1";

/// The numbers of the jobs in a queue and a state.
const OLDEST_FIRST: &str = "SELECT number FROM job
    WHERE queue = ?1 AND state = ?2 AND number >= ?3 AND number < ?4 ORDER BY number ASC LIMIT ?5";

const NEWEST_FIRST: &str = "SELECT number FROM job
    WHERE queue = ?1 AND state = ?2 AND number >= ?3 AND number < ?4 ORDER BY number DESC LIMIT ?5";

const WITH_ID: Bulk = Bulk {
    one: "SELECT body FROM job WHERE id = ?1",
    all: "SELECT body FROM job WHERE id = ANY($1)",
    types: &[Type::Text],
};

const WITH_NUMBER: Bulk = Bulk {
    one: "SELECT body, number FROM job WHERE number = ?1",
    all: "SELECT body, number FROM job WHERE number = ANY($1)",
    types: &[Type::Integer],
};

const REMOVE: Bulk = Bulk {
    one: "DELETE FROM job WHERE number = ?1",
    all: "DELETE FROM job WHERE number = ANY($1)",
    types: &[Type::Integer],
};

const OLD: &str = "DELETE FROM job WHERE number IN
    (SELECT number FROM job WHERE state = ?1 AND ended < ?2 LIMIT ?3) RETURNING 1";

impl SqlJobs {
    /// Opens an SQLite file, or creates it.
    ///
    /// # Errors
    /// Fails with a message of one line that says what to do.
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        let mut db = Sqlite::open(path, &SCHEMA)?;
        restored_copy::hold_jobs_if_copied(&mut db, path)?;
        Ok(Self::on(Box::new(db)))
    }

    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self::on(Box::new(Sqlite::in_memory(&SCHEMA).unwrap()))
    }

    /// Looks up jobs. If none are wanted, buffered writes can stay so.
    fn jobs_with(
        &mut self,
        query: &Bulk,
        wanted: impl Iterator<Item = Values>,
    ) -> Result<Vec<v1::Job>, StoreError> {
        let wanted: Vec<_> = wanted.collect();
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        self.read()?.query_all(query, wanted)?.iter().map(body).collect()
    }

    /// The jobs that have one of these IDs, in any order.
    pub(crate) fn jobs(&mut self, ids: &[&str]) -> Result<Vec<v1::Job>, StoreError> {
        self.jobs_with(&WITH_ID, ids.iter().map(|&id| vec![id.to_owned().into()]))
    }

    /// Up to two jobs whose ID starts with `id`.
    pub(crate) fn records(&mut self, id: &str) -> Result<Vec<v1::JobRecord>, StoreError> {
        // This is the highest character, so every ID that starts with `id` is below `end`.
        let end = format!("{id}{}", char::MAX);
        let sql = "SELECT body, request, reply FROM job WHERE id >= ?1 AND id < ?2 LIMIT 2";
        self.read()?.rows(sql, params![id, end], |row| {
            let reply = row.get::<Option<Vec<u8>>>(2)?.unwrap_or_default();
            Ok(v1::JobRecord { job: Some(body(row)?), request: row.get(1)?, reply })
        })
    }

    /// The highest IDs.
    pub(crate) fn highest_ids(&mut self, limit: usize) -> Result<Vec<String>, StoreError> {
        self.read()?.rows(HIGHEST, params![number(limit)], |row| row.get(0))
    }

    /// The jobs with one of these keys that neither run nor have ended, in any order.
    pub(crate) fn waiting(&mut self, keys: Vec<Key>) -> Result<Vec<v1::Job>, StoreError> {
        self.jobs_with(
            &WITH_KEY,
            keys.into_iter().map(|(method, key)| vec![method.into(), key.into(), RUNNING.into()]),
        )
    }

    /// The jobs that are in one of these queues and states, and have one of these numbers.
    pub(crate) fn page(
        &mut self,
        among: &[Among],
        numbers: Range<Number>,
        first: First,
        limit: usize,
    ) -> Result<Vec<(Number, v1::Job)>, StoreError> {
        let (sql, sign) = if first == First::Oldest { (OLDEST_FIRST, 1) } else { (NEWEST_FIRST, -1) };
        let mut found: Vec<Number> = Vec::new();
        for (queue, state) in among {
            let wanted = params![queue, state, numbers.start, numbers.end, number(limit)];
            found.append(&mut self.read()?.rows(sql, wanted, |row| row.get(0))?);
        }
        if found.is_empty() {
            return Ok(Vec::new());
        }
        found.sort_unstable_by_key(|number| sign * number);
        let wanted = found.into_iter().take(limit).map(|number| vec![number.into()]).collect();
        let rows = self.read()?.query_all(&WITH_NUMBER, wanted)?;
        let mut jobs =
            rows.iter().map(|row| Ok((row.get(1)?, body(row)?))).collect::<Result<Vec<_>, StoreError>>()?;
        jobs.sort_by_key(|(number, _): &(Number, _)| sign * number);
        Ok(jobs)
    }

    /// The ready jobs of a line that no job with their key holds up, the oldest first, and since when they are ready.
    pub(crate) fn runnable(
        &mut self,
        line: &Line,
        limit: usize,
    ) -> Result<Vec<(Millis, Delivery)>, StoreError> {
        let ready = |row: &Row| Ok((row.get(1)?, Delivery { job: body(row)?, request: row.get(2)? }));
        self.read()?.rows(
            READY,
            params![line.queue, line.service, line.priority, RUNNING, number(limit)],
            ready,
        )
    }

    /// Since when the first of these is ready.
    pub(crate) fn first_runnable(&mut self, line: &Line) -> Result<Option<Millis>, StoreError> {
        self.read()?.value(FIRST, params![line.queue, line.service, line.priority, RUNNING, 1])
    }

    /// Since when the oldest job of a line is ready, even if it is held up.
    pub(crate) fn first_ready(&mut self, line: &Line) -> Result<Option<Millis>, StoreError> {
        self.read()?.value(OLDEST, params![line.queue, line.service, line.priority])
    }

    /// The jobs whose `due_at` has come, the earliest first.
    pub(crate) fn due(&mut self, now: Millis, limit: usize) -> Result<Vec<v1::Job>, StoreError> {
        self.read()?.rows(DUE, params![now, number(limit)], body)
    }

    pub(crate) fn next_due(&mut self) -> Result<Option<Millis>, StoreError> {
        self.read()?.value(NEXT, &[])
    }

    /// Removes jobs in this state whose time to be kept is over. Returns how many.
    pub(crate) fn remove_old(
        &mut self,
        state: JobState,
        now: Millis,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let before = now - kept_by_default(state).num_milliseconds();
        Ok(self.write()?.query(OLD, params![state as i32, before, number(limit)])?.len())
    }

    pub(crate) fn remove(&mut self, jobs: Vec<Number>) -> Result<(), StoreError> {
        self.write()?.execute_all(&REMOVE, jobs.into_iter().map(|number| vec![number.into()]).collect())
    }

    /// How many jobs there are, by the name of their queue. No count is 0.
    pub(crate) fn counts(&mut self) -> Result<Vec<(String, v1::JobCount)>, StoreError> {
        self.read()?.rows(
            "SELECT queue, service, state, jobs FROM job_count WHERE jobs > 0 ORDER BY 1, 2, 3",
            &[],
            |row| {
                let jobs = row.unsigned(3)?;
                Ok((row.get(0)?, v1::JobCount { service: row.get(1)?, state: row.get(2)?, jobs }))
            },
        )
    }

    /// The queues that have settings of their own.
    pub(crate) fn queues(&mut self) -> Result<Vec<v1::JobQueue>, StoreError> {
        self.read()?.rows("SELECT body FROM queue ORDER BY name", &[], body)
    }

    /// Stores the settings of a queue, or removes them.
    pub(crate) fn set_queue(
        &mut self,
        name: &str,
        settings: Option<&v1::JobQueue>,
    ) -> Result<(), StoreError> {
        match settings.map(v1::JobQueue::encode_to_vec) {
            Some(body) => self.write()?.upsert("queue", ("name", "body"), params![name, body]),
            None => self.write()?.execute("DELETE FROM queue WHERE name = ?1", params![name]),
        }
    }

    /// Until when a queue, or a key in it, has used up its [rate](super::rate).
    pub(crate) fn used_until(&mut self, queue: &str, key: &str) -> Result<Option<f64>, StoreError> {
        self.read()?.value("SELECT until FROM rate_used WHERE queue = ?1 AND key = ?2", params![queue, key])
    }

    pub(crate) fn use_until(&mut self, queue: &str, key: &str, until: f64) -> Result<(), StoreError> {
        self.write()?.upsert("rate_used", ("queue, key", "until"), params![queue, key, until])
    }

    /// Removes rates and counts that no longer matter.
    pub(crate) fn tidy(&mut self, now: Millis) -> Result<(), StoreError> {
        self.write()?.execute("DELETE FROM job_count WHERE jobs = 0", &[])?;
        self.write()?.execute("DELETE FROM rate_used WHERE until < ?1", params![now as f64])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_serves_each_query() {
        let store = Sqlite::in_memory(&SCHEMA).unwrap();
        for sql in [READY, FIRST, OLDEST, DUE, NEXT, WITH_KEY.one, HIGHEST, OLDEST_FIRST, NEWEST_FIRST, OLD] {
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
