//! SQLite files in WAL mode with `synchronous=FULL`, so that committed data survives a power cut.
//!
//! A file that is damaged, was written by a newer version, or belongs to something else is refused when it is
//! opened. It is never replaced by a new one.
//!
//! A file on a full disk is opened for reading. Writes fail until there is room.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use rusqlite::{
    Connection, ErrorCode, TransactionBehavior, config::DbConfig, params_from_iter, types::Value,
};

use crate::{
    database::{Database, Row},
    disk,
    error::StoreError,
};

/// How long to wait for a lock, such as that of a person who reads the file with `sqlite3`.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// How many compiled statements are kept: more than there are.
const STATEMENTS: usize = 128;

/// Most pages to free in one call of `shrink`.
const SHRINK_PAGES: usize = 500;

/// The write-ahead log grows for as long as somebody reads from a snapshot. Afterwards it shrinks to this size.
const WAL_BYTES: i64 = 8 << 20;

/// What a database contains.
#[derive(Debug)]
pub(crate) struct Schema {
    /// What it is called in messages: "history".
    pub(crate) name: &'static str,
    /// Marks its files, so that `file` and people can tell what they belong to.
    pub(crate) application_id: i64,
    /// Each migration upgrades a database from the version before. The version of a database is the number of
    /// migrations that it has had.
    pub(crate) migrations: &'static [&'static str],
}

/// An open database.
pub(crate) struct Sqlite {
    pub(crate) db: Connection,
    schema: &'static Schema,
    /// The file's path, and what identifies the file that is open, even if another one takes its path. `None`
    /// if the database is in memory.
    file: Option<(PathBuf, FileId)>,
    /// The file, while its disk is too full to open it for writing.
    awaits_room: Option<PathBuf>,
    /// The rows that had been changed when the transaction began.
    changes_before: u64,
    in_transaction: bool,
    has_read_snapshot: bool,
}

/// Device and inode.
type FileId = (u64, u64);

fn file_id(path: &Path) -> io::Result<FileId> {
    fs::metadata(path).map(|data| (data.dev(), data.ino()))
}

impl Sqlite {
    /// Opens the file, or creates it if it does not exist.
    ///
    /// # Errors
    /// Fails with a message of one line that says what to do.
    pub(crate) fn open(path: &Path, schema: &'static Schema) -> Result<Self, StoreError> {
        match Self::open_for_writing(path, schema) {
            Err(_) if is_on_full_disk(path) => Self::open_for_reading(path, schema),
            opened => opened,
        }
    }

    /// Needs no room on the disk. A database that does not exist yet is empty, and in memory meanwhile.
    fn open_for_reading(path: &Path, schema: &'static Schema) -> Result<Self, StoreError> {
        let mut db = Connection::open_in_memory()?;
        if path.metadata().is_ok_and(|file| file.len() > 0) {
            let file = Connection::open(path)?;
            // The index of the write-ahead log is then in memory, and not in a further file.
            file.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
            if !check_identity(&file, schema)? {
                check_integrity(&file)?;
                db = file;
            }
        }
        let mut store = Self::migrated(db, schema, None)?;
        store.awaits_room = Some(path.to_owned());
        Ok(store)
    }

    fn open_for_writing(path: &Path, schema: &'static Schema) -> Result<Self, StoreError> {
        let db = Connection::open(path)?;
        make_private(path);
        db.busy_timeout(BUSY_TIMEOUT)?;
        let fresh = check_identity(&db, schema)?;
        if fresh {
            // SQLite accepts this only before the first table exists.
            db.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
        }
        assert_durable(&db)?;
        db.pragma_update(None, "journal_size_limit", WAL_BYTES)?;
        if !fresh {
            check_integrity(&db)?;
        }
        let file = file_id(path).map_err(|e| StoreError(e.to_string()))?;
        let store = Self::migrated(db, schema, Some((path.to_owned(), file)))?;
        if fresh {
            // Move the schema from the write-ahead log into the file. Otherwise a file that loses its log
            // would look like a new one.
            store.db.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))?;
            tracing::info!(path = %path.display(), "{}: created a new file", schema.name);
        }
        Ok(store)
    }

    /// Creates a database in memory.
    pub(crate) fn in_memory(schema: &'static Schema) -> Result<Self, StoreError> {
        Self::migrated(Connection::open_in_memory()?, schema, None)
    }

    fn migrated(
        mut db: Connection,
        schema: &'static Schema,
        file: Option<(PathBuf, FileId)>,
    ) -> Result<Self, StoreError> {
        // Pages that a savepoint may have to restore. By default SQLite writes them to a temporary file.
        db.pragma_update(None, "temp_store", "MEMORY")?;
        db.set_prepared_statement_cache_capacity(STATEMENTS);
        // Otherwise SQLite compiles statements again when their parameters change, to see whether another index fits.
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        let version = pragma(&db, "user_version")?;
        let tx = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
        for (to, migration) in (1_i64..).zip(schema.migrations) {
            if version < to {
                tx.execute_batch(migration)?;
                tx.pragma_update(None, "user_version", to)?;
                tx.pragma_update(None, "application_id", schema.application_id)?;
            }
        }
        tx.commit()?;
        Ok(Self {
            db,
            schema,
            file,
            awaits_room: None,
            changes_before: 0,
            in_transaction: false,
            has_read_snapshot: false,
        })
    }

    fn gone(&self, what: &str) -> StoreError {
        StoreError(format!(
            "{what}: put it back, or restart the supervisor to start a new {}",
            self.schema.name
        ))
    }

    fn start(&mut self, sql: &str) -> Result<(), StoreError> {
        if let Some(path) = self.awaits_room.clone().filter(|path| !is_on_full_disk(path)) {
            // This releases the lock on the file.
            self.db = Connection::open_in_memory()?;
            *self = Self::open(&path, self.schema)?;
        }
        self.check()?;
        self.execute(sql, &[])?;
        self.changes_before = self.db.total_changes();
        self.in_transaction = true;
        Ok(())
    }

    /// After some errors, such as a full disk, SQLite ends the whole transaction. What follows must not be stored either.
    fn check_transaction(&self) -> Result<(), StoreError> {
        if self.in_transaction && self.db.is_autocommit() {
            return Err(StoreError("the transaction has failed".into()));
        }
        Ok(())
    }
}

impl Drop for Sqlite {
    /// A supervisor that writes nothing more would keep the log that has grown during an export.
    fn drop(&mut self) {
        if self.has_read_snapshot {
            self.rollback();
            // The first copies the log without holding up writers. The second gives up if there is one.
            let _ = self.db.busy_timeout(Duration::ZERO);
            for mode in ["PASSIVE", "TRUNCATE"] {
                let _ = self.query(&format!("PRAGMA wal_checkpoint({mode})"), &[]);
            }
        }
    }
}

impl Database for Sqlite {
    fn begin(&mut self) -> Result<(), StoreError> {
        self.start("BEGIN IMMEDIATE")
    }

    fn begin_snapshot(&mut self) -> Result<(), StoreError> {
        self.has_read_snapshot = true;
        self.start("BEGIN")
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        if self.awaits_room.is_some() && self.db.total_changes() != self.changes_before {
            self.rollback();
            return Err(disk_is_full());
        }
        let committed = self.execute("COMMIT", &[]).inspect_err(|_| self.rollback());
        self.in_transaction = false;
        committed
    }

    fn rollback(&mut self) {
        // This fails if SQLite has ended the transaction itself.
        let _ = self.execute("ROLLBACK", &[]);
        self.in_transaction = false;
    }

    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<(), StoreError> {
        self.check_transaction()?;
        self.db.prepare_cached(sql)?.execute(params_from_iter(params))?;
        Ok(())
    }

    fn query(&mut self, sql: &str, params: &[Value]) -> Result<Vec<Row>, StoreError> {
        self.check_transaction()?;
        let mut statement = self.db.prepare_cached(sql)?;
        let columns = statement.column_count();
        let rows = statement
            .query_map(params_from_iter(params), |row| (0..columns).map(|at| row.get(at)).collect())?;
        Ok(rows.map(|values| values.map(Row)).collect::<Result<_, _>>()?)
    }

    fn is_volatile(&self) -> bool {
        self.file.is_none() && self.awaits_room.is_none()
    }

    /// SQLite can still write to a file that was deleted, but nobody could read it again.
    fn check(&self) -> Result<(), StoreError> {
        let Some((path, opened)) = &self.file else { return Ok(()) };
        match file_id(path) {
            Ok(file) if file == *opened => Ok(()),
            Ok(_) => Err(self.gone("another file is in its place")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(self.gone("its file is gone")),
            Err(error) => Err(StoreError(error.to_string())),
        }
    }

    fn size(&mut self) -> Result<Option<u64>, StoreError> {
        let pages = pragma(&self.db, "page_count")? - pragma(&self.db, "freelist_count")?;
        Ok(Some(pages.unsigned_abs() * pragma(&self.db, "page_size")?.unsigned_abs()))
    }

    fn shrink(&mut self) -> Result<(), StoreError> {
        // SQLite frees one page for each row that is read.
        self.query(&format!("PRAGMA incremental_vacuum({SHRINK_PAGES})"), &[]).map(drop)
    }
}

/// Whether the file is new. Fails if it belongs to something else, or is from a newer version.
fn check_identity(db: &Connection, schema: &Schema) -> Result<bool, StoreError> {
    let application = pragma(db, "application_id")?;
    let version = pragma(db, "user_version")?;
    let tables: i64 = db.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
    if (application, version, tables) == (0, 0, 0) {
        return Ok(true);
    }
    if application != schema.application_id {
        return Err(StoreError(format!(
            "it is a database, but not a wardkeep {}; move it away",
            schema.name
        )));
    }
    let known = i64::try_from(schema.migrations.len()).unwrap_or(i64::MAX);
    if version > known {
        let text = format!(
            "it was written by a newer wardkeep (version {version}, this one reads up to {known}); use that one, or move the file away"
        );
        return Err(StoreError(text));
    }
    Ok(false)
}

/// Turns on durable writes, and fails if the file system does not support them: a confirmed write must
/// survive a power cut.
fn assert_durable(db: &Connection) -> Result<(), StoreError> {
    let mode: String = db.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0))?;
    db.pragma_update(None, "synchronous", "FULL")?;
    let synchronous = pragma(db, "synchronous")?;
    if mode != "wal" || synchronous != 2 {
        let text = format!(
            "its file system does not support durable writes (journal_mode is {mode}, synchronous is {synchronous}); use a local disk"
        );
        return Err(StoreError(text));
    }
    Ok(())
}

fn check_integrity(db: &Connection) -> Result<(), StoreError> {
    let found: String = db.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if found == "ok" { Ok(()) } else { Err(damaged(&found.replace('\n', " "))) }
}

fn is_on_full_disk(file: &Path) -> bool {
    file.parent().is_some_and(disk::is_full)
}

fn disk_is_full() -> StoreError {
    StoreError("the disk is full".into())
}

fn damaged(what: &str) -> StoreError {
    StoreError(format!(
        "it is damaged ({what}); recover what is readable with `sqlite3 FILE .recover`, or move it away to start a new one"
    ))
}

pub(crate) fn pragma(db: &Connection, name: &str) -> Result<i64, StoreError> {
    Ok(db.pragma_query_value(None, name, |row| row.get(0))?)
}

/// SQLite gives new files beside a database the mode of that. On some volumes a mode cannot be set, and the folder has to do.
fn make_private(database: &Path) {
    for ending in ["", "-wal", "-shm"] {
        let mut path = database.as_os_str().to_owned();
        path.push(ending);
        _ = std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600));
    }
}

impl From<rusqlite::Error> for StoreError {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => damaged(&error.to_string()),
            Some(ErrorCode::DiskFull) => disk_is_full(),
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
                StoreError("another program holds a lock on it".into())
            }
            _ => StoreError(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_opened_without_room_is_read_whole_and_written_when_there_is_room() {
        static SCHEMA: Schema =
            Schema { name: "test", application_id: 1, migrations: &["CREATE TABLE t (n)"] };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        for stored in 0..2 {
            let mut db = Sqlite::open_for_reading(&path, &SCHEMA).unwrap();
            assert_eq!(db.query("SELECT n FROM t", &[]).unwrap().len(), stored);
            db.begin().unwrap();
            db.execute("INSERT INTO t VALUES (1)", &[]).unwrap();
            db.commit().unwrap();

            let mut other = Sqlite::open(&path, &SCHEMA).unwrap();
            assert_eq!(other.query("SELECT n FROM t", &[]).unwrap().len(), stored + 1);
        }
    }

    #[test]
    fn the_log_that_has_grown_during_an_export_shrinks_afterwards() {
        static SCHEMA: Schema =
            Schema { name: "test", application_id: 1, migrations: &["CREATE TABLE t (bytes)"] };
        let dir = tempfile::tempdir().unwrap();
        let [mut writer, mut export] =
            [(); 2].map(|()| Sqlite::open(&dir.path().join("db"), &SCHEMA).unwrap());
        let size = || fs::metadata(dir.path().join("db-wal")).unwrap().len().cast_signed();
        export.begin_snapshot().unwrap();
        export.query("SELECT count(*) FROM t", &[]).unwrap();
        writer.execute("INSERT INTO t VALUES (zeroblob(?1))", &[(2 * WAL_BYTES).into()]).unwrap();
        assert!(size() > WAL_BYTES);
        drop(export);
        assert_eq!(size(), 0);
    }
}
