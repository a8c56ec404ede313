//! Tells a copy of `jobs.db`, such as one from a backup of its folder, from the original. Its jobs may have run since.
//!
//! The file stores when it was created, and how often it has been opened. A copy in another place has another time of creation.
//! A copy that has overwritten the original finds an empty file beside it, whose name has a higher count than its own.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use chrono::{DateTime, Utc};

use super::writes::guard_restored_jobs;
use crate::{
    database::{Database, params},
    error::StoreError,
};

/// It is no part of the format: a file without it counts as an original, and an export leaves it out.
const CREATE_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS origin (created TEXT NOT NULL, openings INTEGER NOT NULL)";

/// The count follows it.
const COUNT_FILE: &str = "jobs.opened-";

/// In a copy, treats jobs and schedules as an import does. From then on, the file counts as the original.
pub(super) fn hold_jobs_if_copied(db: &mut dyn Database, path: &Path) -> Result<(), StoreError> {
    // An original has to open on a full disk, too.
    if db.execute(CREATE_TABLE, &[]).is_err() {
        return Ok(());
    }
    let stored: Option<(String, i64)> =
        db.rows("SELECT created, openings FROM origin", &[], |row| Ok((row.get(0)?, row.get(1)?)))?.pop();

    // Some file systems do not record it.
    let created = fs::metadata(path).and_then(|file| file.created());
    let created = created.map_or_default(|at| DateTime::<Utc>::from(at).to_rfc3339());
    let count_files = count_files(path);
    let counted = count_files.iter().map(|(count, _)| *count).max().unwrap_or_default();
    let is_copy = stored.as_ref().is_some_and(|(at, openings)| *at != created || *openings < counted);
    let openings = stored.map_or_default(|(_, openings)| openings).max(counted) + 1;

    let opened = db.transaction(|db| {
        db.execute("DELETE FROM origin", &[])?;
        db.execute("INSERT INTO origin VALUES (?1, ?2)", params![created, openings])?;
        if is_copy { guard_restored_jobs(db, Utc::now()) } else { Ok(0) }
    });
    let held = match opened {
        Ok(held) => held,
        Err(error) if is_copy => return Err(error),
        Err(_) => return Ok(()),
    };

    // If this fails, the earlier file stays, and a lower count than the stored one is harmless.
    if File::create(path.with_file_name(format!("{COUNT_FILE}{openings}"))).is_ok() {
        for (_, file) in count_files {
            let _ = fs::remove_file(file);
        }
    }
    if is_copy {
        tracing::warn!(
            "{} is a copy, so jobs that must not run twice are held ({held}), and such scheduled runs are skipped; see `wardkeep job ls --state held`",
            path.display()
        );
    }
    Ok(())
}

fn count_files(database: &Path) -> Vec<(i64, PathBuf)> {
    let entries = fs::read_dir(database.with_file_name(".")).into_iter().flatten().flatten();
    let count_of = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix(COUNT_FILE)?.parse().ok();
    entries.filter_map(|entry| Some((count_of(&entry)?, entry.path()))).collect()
}
