//! Copies all rows out of a store, and into an empty one of either engine.
//!
//! An export is JSON lines: a first line with the format, one for each row, and a last one with the SHA-256 hash of all
//! the others.

use std::{
    io::{BufRead, Write},
    path::Path,
};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rusqlite::types::Value;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    database::{
        Database, params, placeholders,
        postgres::{
            driver::Address,
            transactions::{Postgres, User},
        },
        sqlite::Sqlite,
    },
    epoch::{self, Epoch},
    error::StoreError,
    history::{
        self,
        sql::{EVENT, INTENT},
    },
    jobs,
};

const FORMAT: &str = "wardkeep.store/v1";

/// Rows that are read at a time. A job can have 5 MB.
const PAGE: usize = 200;

/// Rows between two reports of progress.
const PROGRESS_ROWS: usize = 100_000;

/// Gets the number of rows so far.
pub type Progress<'a> = &'a dyn Fn(usize);

struct Table {
    name: &'static str,
    /// With SQLite, it is in the file of the jobs.
    of_jobs: bool,
    /// The number by which a large table is read in pages.
    key: Option<&'static str>,
    /// The key is not among them if the engine assigns it.
    columns: &'static [&'static str],
}

const fn table(
    name: &'static str,
    of_jobs: bool,
    key: Option<&'static str>,
    columns: &'static [&'static str],
) -> Table {
    Table { name, of_jobs, key, columns }
}

/// `job_count` is missing, because triggers fill it.
const TABLES: [Table; 8] = [
    table("event", false, Some("sequence"), &["sequence", EVENT]),
    table("intent", false, Some("id"), &["id", INTENT, "closed_at, outcome"]),
    table("hold", false, None, &["node, ward, quarantined"]),
    table("node", false, None, &["name, away_at, for_good, body"]),
    table("error", false, Some("number"), &["id, at, node, ward, kind, what, body"]),
    table(
        "job",
        true,
        Some("number"),
        &["id, queue, service, method, key, priority, state, ready, due, ended, body, request, reply"],
    ),
    table("queue", true, None, &["name, body"]),
    table("rate_used", true, None, &["queue, key, until"]),
];

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Schema(String),
    /// Encrypted.
    Authority(Cell),
    /// The name of a table, and the values of its columns.
    Row(String, Vec<Cell>),
    /// The hash of the lines before it, without their line ends.
    End(String),
}

#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Cell {
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Blob { base64: String },
}

impl From<Value> for Cell {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Integer(number) => Self::Integer(number),
            Value::Real(number) => Self::Real(number),
            Value::Text(text) => Self::Text(text),
            Value::Blob(bytes) => Self::Blob { base64: BASE64_STANDARD.encode(bytes) },
        }
    }
}

impl Cell {
    fn into_value(self) -> Result<Value, StoreError> {
        Ok(match self {
            Self::Null => Value::Null,
            Self::Integer(number) => number.into(),
            Self::Real(number) => number.into(),
            Self::Text(text) => text.into(),
            Self::Blob { base64 } => BASE64_STANDARD.decode(base64).map_err(StoreError::of)?.into(),
        })
    }
}

/// The databases of a store.
pub struct Stores {
    history: Box<dyn Database>,
    /// `None`: they are in the same one, which supervisors share.
    jobs: Option<Box<dyn Database>>,
    /// Keeps supervisors out of a data directory.
    _lock: Option<Epoch>,
}

impl Stores {
    /// Opens a data directory. For an import, it is created and locked.
    pub fn in_dir(dir: &Path, imports: bool) -> Result<Self, StoreError> {
        let lock = imports.then(|| epoch::next(Some(dir))).transpose().map_err(StoreError::of)?;
        if !imports && !dir.join(history::FILE).exists() {
            return Err(StoreError(format!("it has no {}", history::FILE)));
        }
        let history = Box::new(Sqlite::open(&dir.join(history::FILE), &history::sql::SCHEMA)?);
        let jobs = Box::new(Sqlite::open(&dir.join(jobs::FILE), &jobs::sql::SCHEMA)?);
        Ok(Self { history, jobs: Some(jobs), _lock: lock })
    }

    pub fn shared(address: &Address) -> Result<Self, StoreError> {
        Ok(Self { history: Postgres::open(address, User::Transfer)?, jobs: None, _lock: None })
    }

    fn of(&mut self, table: &Table) -> &mut dyn Database {
        self.jobs.as_mut().filter(|_| table.of_jobs).unwrap_or(&mut self.history).as_mut()
    }

    fn each(&mut self, work: impl Fn(&mut dyn Database) -> Result<(), StoreError>) -> Result<(), StoreError> {
        self.jobs.iter_mut().chain([&mut self.history]).try_for_each(|database| work(database.as_mut()))
    }

    /// Writes everything as it is at one moment. Returns the number of rows. `hashed` gets the hash before a reader does.
    pub fn export(
        mut self,
        authority: Option<Vec<u8>>,
        mut out: impl Write,
        hashed: impl FnOnce(&str),
        progress: Progress<'_>,
    ) -> Result<usize, StoreError> {
        let mut hash = Sha256::new();
        let mut write = |line: Line| write_line(&mut out, &line).map(|text| hash.update(text));
        self.each(|database| database.begin_snapshot())?;
        write(Line::Schema(FORMAT.to_owned()))?;
        authority.map_or(Ok(()), |sealed| write(Line::Authority(Value::Blob(sealed).into())))?;
        let mut rows = 0;
        for table in &TABLES {
            let (name, columns) = (table.name, table.columns.join(", "));
            let sql = match table.key {
                Some(key) => format!(
                    "SELECT {key}, {columns} FROM {name} WHERE {key} > ?1 ORDER BY {key} LIMIT {PAGE}"
                ),
                None => format!("SELECT 0, {columns} FROM {name} WHERE ?1 < 0 ORDER BY 2, 3"),
            };
            let mut after = -1;
            loop {
                let page = self.of(table).query(&sql, params![after])?;
                let Some(last) = page.last() else { break };
                after = last.get::<i64>(0)?;
                for row in page {
                    write(Line::Row(name.to_owned(), row.0.into_iter().skip(1).map(Cell::from).collect()))?;
                    count(&mut rows, progress);
                }
            }
        }
        let hash = BASE64_STANDARD.encode(hash.finalize());
        hashed(&hash);
        write_line(&mut out, &Line::End(hash))?;
        out.flush().map(|()| rows).map_err(StoreError::of)
    }

    /// Stores all of an export, or nothing. Returns the number of rows, and of the jobs that are held. `holds` says
    /// whether the jobs of the export with this hash may have run since.
    pub fn import(
        mut self,
        input: impl BufRead,
        restore_authority: impl FnOnce(Vec<u8>) -> Result<(), StoreError>,
        holds: impl FnOnce(&str) -> bool,
        progress: Progress<'_>,
    ) -> Result<(usize, usize), StoreError> {
        self.each(|database| database.begin())?;
        self.check_unused()?;
        let (mut rows, mut authority, mut hash) = (0, None, Sha256::new());
        for (before, line) in input.lines().enumerate() {
            let wrong = || StoreError(format!("line {} is not from `wardkeep store export`", before + 1));
            let line = line.map_err(StoreError::of)?;
            match (before, serde_json::from_str(&line).map_err(|_| wrong())?) {
                (0, Line::Schema(format)) if format == FORMAT => {}
                (0, Line::Schema(_)) => {
                    return Err(StoreError::of("the export is from a newer wardkeep; use that one"));
                }
                (1.., Line::Authority(sealed)) => authority = Some(sealed.into_value()?),
                (1.., Line::Row(name, cells)) => {
                    self.insert(TABLES.iter().find(|table| table.name == name).ok_or_else(wrong)?, cells)?;
                    count(&mut rows, progress);
                }
                (1.., Line::End(expected)) => {
                    if BASE64_STANDARD.encode(hash.finalize()) != expected {
                        return Err(StoreError::of("the export is damaged: its hash is wrong"));
                    }
                    let jobs = self.jobs.as_mut().unwrap_or(&mut self.history).as_mut();
                    let mut held = 0;
                    if holds(&expected) {
                        held = jobs::sql::guard_restored_jobs(jobs, chrono::Utc::now())?;
                    }
                    // Errors of the last rows must show before the authority is stored.
                    self.each(|database| database.query("SELECT 1", &[]).map(drop))?;
                    if let Some(Value::Blob(sealed)) = authority {
                        restore_authority(sealed)?;
                    }
                    return self.each(|database| database.commit()).map(|()| (rows, held));
                }
                _ => return Err(wrong()),
            }
            hash.update(line);
        }
        Err(StoreError::of("the export is not complete"))
    }

    /// Fails unless the store is empty. No supervisor can take its lease until the transaction ends.
    fn check_unused(&mut self) -> Result<(), StoreError> {
        let leader = "SELECT CASE WHEN ends_at > clock_timestamp() THEN holder END FROM lease FOR UPDATE";
        if self.jobs.is_none()
            && let Some(leader) = self.history.value::<String>(leader, &[])?
        {
            return Err(StoreError(format!(
                "the supervisor {leader} uses it; import into an empty database"
            )));
        }
        for table in &TABLES {
            if !self.of(table).query(&format!("SELECT 1 FROM {} LIMIT 1", table.name), &[])?.is_empty() {
                return Err(StoreError(format!(
                    "its table `{}` has rows; import into an empty store",
                    table.name
                )));
            }
        }
        Ok(())
    }

    fn insert(&mut self, table: &Table, cells: Vec<Cell>) -> Result<(), StoreError> {
        let values = cells.into_iter().map(Cell::into_value).collect::<Result<Vec<_>, _>>()?;
        let (columns, places) = (table.columns.join(", "), placeholders(values.len()));
        self.of(table).execute(&format!("INSERT INTO {} ({columns}) VALUES ({places})", table.name), &values)
    }
}

fn write_line(mut out: impl Write, line: &Line) -> Result<String, StoreError> {
    let text = serde_json::to_string(line).map_err(StoreError::of)?;
    writeln!(out, "{text}").map(|()| text).map_err(StoreError::of)
}

fn count(rows: &mut usize, progress: Progress<'_>) {
    *rows += 1;
    if rows.is_multiple_of(PROGRESS_ROWS) {
        progress(*rows);
    }
}
