//! The history in a [database](crate::database) of either engine.
//!
//! Without a data directory, the database is in memory. It then keeps fewer entries, and nothing survives the
//! process.

use std::{path::Path, sync::Arc};

use prost::Message as _;
use rusqlite::types::Value;
use wardkeep_proto::v1;

use crate::{
    database::{
        Database, Row, body, number, params,
        sqlite::{Schema, Sqlite},
    },
    error::StoreError,
    failpoint,
    history::{
        pending::{CommandKind, Millis, PendingCommand},
        store::{
            Away, Change, DECISIONS, Filter, GROUP_EVENTS, KnownNode, MAX_DECISIONS, MAX_ERRORS, Retention,
            State, Write, error_budget, millis,
        },
    },
};

/// "wdkp".
pub(crate) const SCHEMA: Schema = Schema {
    name: "history",
    application_id: 0x7764_6B70,
    migrations: &[include_str!("schema_1.sql"), include_str!("schema_2.sql"), include_str!("schema_3.sql")],
};

/// Most rows to delete in one call of `trim`.
const TRIM_BATCH: usize = 500;

/// Most events kept in memory. Beyond this, the oldest are dropped.
const MAX_EVENTS_IN_MEMORY: i64 = 10_000;

/// Most errors kept in memory. Beyond this, the oldest are dropped.
const MAX_ERRORS_IN_MEMORY: i64 = 5_000;

/// The columns of tables, without their keys.
pub(crate) const EVENT: &str = "at, kind, node, ward, grp, incarnation, text, error_id, actor, epoch, body";

pub(crate) const INTENT: &str = "aim, node, ward, incarnation, boot, counted, asked, drain_ms, decided_at, due_at, \
    reason, actor, error_id, traceparent, epoch";

/// Runs before each commit in a test. The commit fails if it does.
#[cfg(test)]
pub(super) type BeforeCommit = Box<dyn FnMut(&[Arc<Write>]) -> Result<(), StoreError> + Send>;

/// See the [module](self). All methods may block.
pub(crate) struct SqlStore {
    db: Box<dyn Database>,
    /// The size, if the engine does not know it. It is estimated again after a check or a trim.
    estimate: Option<u64>,
    #[cfg(test)]
    pub(super) before_commit: Option<BeforeCommit>,
}

impl SqlStore {
    pub(crate) fn new(db: Box<dyn Database>) -> Self {
        Self {
            db,
            estimate: None,
            #[cfg(test)]
            before_commit: None,
        }
    }

    /// Opens an SQLite file, or creates it if it does not exist.
    ///
    /// # Errors
    /// Fails with a message of one line that says what to do.
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        Ok(Self::new(Box::new(Sqlite::open(path, &SCHEMA)?)))
    }

    /// Creates a database in memory.
    pub(crate) fn in_memory() -> Result<Self, StoreError> {
        Ok(Self::new(Box::new(Sqlite::in_memory(&SCHEMA)?)))
    }

    /// Runs a query that returns one number.
    fn number(&mut self, sql: &str, params: &[Value]) -> Result<Option<u64>, StoreError> {
        Ok(self.db.value(sql, params)?.map(i64::unsigned_abs))
    }

    /// Estimates the size of a table from its newest rows, whose numbers have few gaps. Adding up all rows would take too
    /// long. The other columns and the indexes take about as much as `body`.
    fn estimate(&mut self, table: &str, key: &str) -> Result<u64, StoreError> {
        let sql = format!(
            "SELECT (SELECT max({key}) - min({key}) + 1 FROM {table}) * 2 * sum(length(body)) / count(*)
            FROM (SELECT body FROM {table} ORDER BY {key} DESC LIMIT 1000) AS newest HAVING count(*) > 0"
        );
        Ok(self.number(&sql, &[])?.unwrap_or(0))
    }

    /// Writes everything or nothing. When it returns `Ok`, the data is durable. After an error the
    /// same writes may be passed again.
    pub(crate) fn commit(&mut self, writes: &[Arc<Write>]) -> Result<(), StoreError> {
        #[cfg(test)]
        if let Some(before) = &mut self.before_commit {
            before(writes)?;
        }
        failpoint::check_disk()?;
        let all = self.db.transaction(|db| {
            for write in writes {
                write.changes.iter().try_for_each(|made| change(db, made))?;
                write.events.iter().try_for_each(|event| insert(db, event))?;
                write.errors.iter().try_for_each(|(at, error)| insert_error(db, *at, error))?;
            }
            if db.is_volatile() {
                let events = "DELETE FROM event WHERE sequence <= (SELECT max(sequence) FROM event) - ?1";
                db.execute(events, params![MAX_EVENTS_IN_MEMORY])?;
                let errors = "DELETE FROM error WHERE number <= (SELECT max(number) FROM error) - ?1";
                db.execute(errors, params![MAX_ERRORS_IN_MEMORY])?;
            }
            Ok(())
        });
        if !all.as_ref().is_err_and(StoreError::is_of_row) {
            return all;
        }
        // One row must not keep all later ones from being written, which would cost a leader its lease.
        let mut alone = |row: &dyn Fn(&mut dyn Database) -> Result<(), StoreError>| {
            self.db.transaction(|db| row(db)).or_else(|error| {
                error
                    .is_of_row()
                    .then(|| tracing::error!("history: an entry is left out: {error}"))
                    .ok_or(error)
            })
        };
        for write in writes {
            write.changes.iter().try_for_each(|made| alone(&|db| change(db, made)))?;
            write.events.iter().try_for_each(|event| alone(&|db| insert(db, event)))?;
            write.errors.iter().try_for_each(|(at, error)| alone(&|db| insert_error(db, *at, error)))?;
        }
        Ok(())
    }

    /// Loads what a starting supervisor needs. Decisions older than `since` are left out.
    pub(crate) fn state(&mut self, since: Millis) -> Result<State, StoreError> {
        let kinds = DECISIONS.map(|kind| format!("'{}'", word(kind))).join(", ");
        let decisions = format!(
            "SELECT body FROM event WHERE at >= ?1 AND kind IN ({kinds}) ORDER BY sequence DESC LIMIT ?2"
        );
        let mut decisions = self.db.rows(&decisions, params![since, number(MAX_DECISIONS)], body)?;
        decisions.reverse();
        let errors = "SELECT body FROM error ORDER BY number DESC LIMIT ?1";
        let mut errors = self.db.rows(errors, params![number(MAX_ERRORS)], body)?;
        errors.reverse();
        let intents = format!("SELECT id, {INTENT} FROM intent WHERE closed_at IS NULL ORDER BY id");
        let hold = |row: &Row| Ok(((row.get(0)?, row.get(1)?), row.get(2)?));
        Ok(State {
            last_sequence: self.number("SELECT max(sequence) FROM event", &[])?.unwrap_or(0),
            last_intent: self.number("SELECT max(id) FROM intent", &[])?.unwrap_or(0),
            intents: self.db.rows(&intents, &[], intent)?.into_iter().flatten().collect(),
            holds: self.db.rows("SELECT node, ward, quarantined FROM hold", &[], hold)?,
            decisions,
            nodes: self.db.rows("SELECT body, name, away_at, for_good FROM node ORDER BY name", &[], node)?,
            errors,
            recent: Vec::new(),
        })
    }

    /// Finds where the events that match `filter` begin, and returns the sequence before the first one. Pass
    /// it to [`Self::page`].
    pub(crate) fn locate(&mut self, filter: &Filter) -> Result<u64, StoreError> {
        let mut after = filter.after;
        if let Some(since) = filter.since {
            // With the sum, PostgreSQL looks at the recent events, and not at all others until it meets one of them.
            let first = self.number("SELECT min(sequence + 0) FROM event WHERE at >= ?1", params![since])?;
            let newest = self.number("SELECT max(sequence) FROM event", &[])?.unwrap_or(0);
            after = after.max(first.map_or(newest, |first| first.saturating_sub(1)));
        }
        if filter.newest == 0 {
            return Ok(after);
        }
        let (parts, values) = conditions(filter, after, filter.newest);
        let sql = format!("SELECT min(sequence) FROM ({}) AS newest", union("sequence", &parts, "DESC"));
        let first = self.number(&sql, &values)?;
        Ok(first.map_or(after, |first| first.saturating_sub(1)))
    }

    /// Returns the first `limit` events with a sequence above `after` that match the filter's node, ward and
    /// groups, in order.
    pub(crate) fn page(
        &mut self,
        filter: &Filter,
        after: u64,
        limit: usize,
    ) -> Result<Vec<v1::Event>, StoreError> {
        let (parts, values) = conditions(filter, after, limit);
        self.db.rows(&union("body, sequence", &parts, "ASC"), &values, body)
    }

    /// Returns up to `limit` errors whose ID starts with `id`, ordered by ID.
    pub(crate) fn errors(&mut self, id: &str, limit: usize) -> Result<Vec<v1::Error>, StoreError> {
        // This is the highest character, so every ID that starts with `id` is below `end`.
        let end = format!("{id}{}", char::MAX);
        let sql = "SELECT body FROM error WHERE id >= ?1 AND id < ?2 ORDER BY id LIMIT ?3";
        self.db.rows(sql, params![id, end, number(limit)], body)
    }

    /// Checks that the storage is still in place. Fails if, for example, its file was deleted, which writes
    /// alone would not notice.
    pub(crate) fn check(&mut self) -> Result<(), StoreError> {
        self.estimate = None;
        self.db.check()
    }

    /// Removes a batch of the entries that exceed the retention, but never the newest event. Errors may use
    /// only a part of the size ([`error_budget`]). Returns whether there is more to remove.
    pub(crate) fn trim(&mut self, retention: &Retention, now: Millis) -> Result<bool, StoreError> {
        let age = i64::try_from(retention.max_age.as_millis()).unwrap_or(i64::MAX);
        let oldest = now.saturating_sub(age);
        let too_much = self.used()? > retention.max_bytes;
        let too_many_errors = self.number("SELECT sum(length(body)) FROM error", &[])?.unwrap_or(0)
            > error_budget(retention.max_bytes);
        let (errors, dropped, closed) = self.db.transaction(|db| {
            let mut errors = remove(db, ("error", "number"), "at < ?1 ORDER BY at", params![oldest])?;
            if too_many_errors && errors == 0 {
                errors = remove(db, ("error", "number"), "true ORDER BY number", &[])?;
            }
            let (table, events) = (("event", "sequence"), "sequence < (SELECT max(sequence) FROM event)");
            let mut dropped =
                remove(db, table, &format!("{events} AND at < ?1 ORDER BY at"), params![oldest])?;
            if too_much && dropped + errors == 0 {
                dropped = remove(db, table, &format!("{events} ORDER BY sequence"), &[])?;
            }
            // Closed commands are removed together with the events of their time.
            let since = db.value("SELECT min(at) FROM event", &[])?.unwrap_or(oldest);
            let closed = "id < (SELECT max(id) FROM intent) AND closed_at < ?1 ORDER BY closed_at";
            Ok((errors, dropped, remove(db, ("intent", "id"), closed, params![since])?))
        })?;
        if dropped + closed + errors > 0 {
            self.estimate = None;
            self.db.shrink()?;
        }
        Ok(dropped.max(closed).max(errors) >= TRIM_BATCH
            || (dropped + errors > 0 && self.used()? > retention.max_bytes))
    }

    /// Size of the stored data in bytes.
    pub(crate) fn used(&mut self) -> Result<u64, StoreError> {
        if let Some(size) = self.db.size()?.or(self.estimate) {
            return Ok(size);
        }
        let size = self.estimate("event", "sequence")? + self.estimate("error", "number")?;
        Ok(*self.estimate.insert(size))
    }
}

/// Translates the filter's node, ward and groups into SQL conditions and their parameters (after, limit,
/// node, ward, groups). An index serves each condition, and no event meets two of them.
fn conditions(filter: &Filter, after: u64, limit: usize) -> (Vec<String>, Vec<Value>) {
    let mut params: Vec<Value> = vec![number(after).into(), number(limit).into()];
    let parts = if filter.node.is_empty() {
        vec!["true".to_owned()]
    } else if filter.ward.is_empty() {
        params.push(filter.node.clone().into());
        vec!["node = ''".to_owned(), "node = ?3".to_owned()]
    } else {
        let texts = [&filter.node, &filter.ward].into_iter().chain(&filter.groups);
        params.extend(texts.map(|text| Value::from(text.clone())));
        let kinds = GROUP_EVENTS.map(|kind| format!("'{}'", word(kind))).join(", ");
        let group =
            |n| format!("grp = ?{} AND kind IN ({kinds}) AND NOT (node = ?3 AND ward IN (?4, ''))", 5 + n);
        let own = ["node = ''", "node = ?3 AND ward = ''", "node = ?3 AND ward = ?4"].map(str::to_owned);
        own.into_iter().chain((0..filter.groups.len()).map(group)).collect()
    };
    (parts, params)
}

fn union(columns: &str, parts: &[String], order: &str) -> String {
    let part = |condition: &String| {
        format!(
            "SELECT * FROM (SELECT {columns} FROM event WHERE {condition} AND sequence > ?1 ORDER BY sequence {order} LIMIT ?2) AS part"
        )
    };
    let all = parts.iter().map(part).collect::<Vec<_>>().join(" UNION ALL ");
    format!("SELECT * FROM ({all}) AS parts ORDER BY sequence {order} LIMIT ?2")
}

/// Removes the first rows that match, at most [`TRIM_BATCH`]. Returns how many there were.
fn remove(
    db: &mut dyn Database,
    (table, key): (&str, &str),
    which: &str,
    params: &[Value],
) -> Result<usize, StoreError> {
    let rows = format!("SELECT {key} FROM {table} WHERE {which} LIMIT {TRIM_BATCH}");
    Ok(db.query(&format!("DELETE FROM {table} WHERE {key} IN ({rows}) RETURNING 1"), params)?.len())
}

/// The kind as it is stored. It must not change with the words that people are shown.
fn word(kind: v1::EventKind) -> String {
    let name = kind.as_str_name();
    name.strip_prefix("EVENT_KIND_").unwrap_or(name).to_ascii_lowercase()
}

fn insert(db: &mut dyn Database, event: &v1::Event) -> Result<(), StoreError> {
    let params = params![
        number(event.sequence),
        event.at.map_or(0, millis),
        word(event.kind()),
        event.node,
        event.ward,
        event.group,
        number(event.incarnation),
        event.text,
        event.error.as_ref().map_or("", |error| &error.id),
        event.actor,
        number(event.epoch),
        event.encode_to_vec(),
    ];
    db.upsert("event", ("sequence", EVENT), params)
}

fn insert_error(db: &mut dyn Database, at: Millis, error: &v1::Error) -> Result<(), StoreError> {
    let sql = "INSERT INTO error (id, at, node, ward, kind, what, body)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7) ON CONFLICT DO NOTHING";
    let body = error.encode_to_vec();
    db.execute(sql, params![error.id, at, error.node, error.ward, error.kind, error.what, body])
}

fn node(row: &Row) -> Result<KnownNode, StoreError> {
    let for_good = row.get(3)?;
    let away = row.get::<Option<Millis>>(2)?.map(|at| Away { at, for_good });
    Ok(KnownNode { name: row.get(1)?, hello: body(row)?, away })
}

fn change(db: &mut dyn Database, change: &Change) -> Result<(), StoreError> {
    match change {
        Change::Open(intent) => open(db, intent),
        Change::Close { id, at, outcome } => {
            let sql = "UPDATE intent SET closed_at = ?2, outcome = ?3 WHERE id = ?1";
            db.execute(sql, params![number(*id), at, outcome])
        }
        Change::Hold { ward: (node, ward), quarantined } => {
            db.upsert("hold", ("node, ward", "quarantined"), params![node, ward, quarantined])
        }
        Change::Release { ward: (node, ward) } => {
            db.execute("DELETE FROM hold WHERE node = ?1 AND ward = ?2", params![node, ward])
        }
        Change::Attends(node) => {
            let KnownNode { name, hello, away } = &**node;
            let (at, for_good) = (away.map(|away| away.at), away.is_some_and(|away| away.for_good));
            db.upsert(
                "node",
                ("name", "away_at, for_good, body"),
                params![name, at, for_good, hello.encode_to_vec()],
            )
        }
        Change::Away { node, away } => {
            let sql = "UPDATE node SET away_at = ?2, for_good = ?3 WHERE name = ?1";
            db.execute(sql, params![node, away.at, away.for_good])
        }
        Change::Forget { node } => db.execute("DELETE FROM node WHERE name = ?1", params![node]),
    }
}

fn open(db: &mut dyn Database, intent: &PendingCommand) -> Result<(), StoreError> {
    let params = params![
        number(intent.id),
        <&str>::from(intent.aim),
        intent.node,
        intent.ward,
        number(intent.incarnation),
        intent.boot,
        intent.counted,
        intent.asked,
        intent.drain_ms,
        intent.decided_at,
        intent.due_at,
        intent.reason,
        intent.actor,
        intent.error_id,
        intent.traceparent,
        number(intent.epoch),
    ];
    db.upsert("intent", ("id", INTENT), params)
}

/// Returns `None` for a kind that this version does not know. Such a row is left as it is.
fn intent(row: &Row) -> Result<Option<PendingCommand>, StoreError> {
    let Ok(aim) = row.get::<String>(1)?.parse::<CommandKind>() else { return Ok(None) };
    Ok(Some(PendingCommand {
        id: row.unsigned(0)?,
        aim,
        node: row.get(2)?,
        ward: row.get(3)?,
        incarnation: row.unsigned(4)?,
        boot: row.get(5)?,
        counted: row.get(6)?,
        asked: row.get(7)?,
        drain_ms: row.get(8)?,
        decided_at: row.get(9)?,
        due_at: row.get(10)?,
        reason: row.get(11)?,
        actor: row.get(12)?,
        error_id: row.get(13)?,
        traceparent: row.get(14)?,
        epoch: row.unsigned(15)?,
    }))
}

#[cfg(test)]
mod tests;
