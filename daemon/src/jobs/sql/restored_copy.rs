//! Tells a copy of `jobs.db`, such as one from a backup of its folder, from the original. Its jobs may have run since.
//!
//! The file stores the time at which it was created. A copy has another one, and a file that was renamed keeps it.

use std::{fs, path::Path};

use chrono::{DateTime, Utc};

use super::writes::{hold_unrepeatable, skip_unrepeatable_runs};
use crate::{
    database::{Database, params},
    error::StoreError,
};

/// It is no part of the format: a file without it counts as an original, and an export leaves it out.
const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS file_created (at TEXT NOT NULL)";

/// In a copy, treats jobs and schedules as an import does. From then on, the file counts as the original.
pub(super) fn hold_jobs_if_copied(db: &mut dyn Database, path: &Path) -> Result<(), StoreError> {
    // Some file systems do not record it.
    let Ok(created) = fs::metadata(path).and_then(|file| file.created()) else { return Ok(()) };
    let created = DateTime::<Utc>::from(created).to_rfc3339();

    // An original has to open on a full disk, too.
    if db.execute(CREATE_TABLE, &[]).is_err() {
        return Ok(());
    }
    let remember = |db: &mut dyn Database| {
        db.execute("DELETE FROM file_created", &[])?;
        db.execute("INSERT INTO file_created VALUES (?1)", params![created])
    };
    match db.value::<String>("SELECT at FROM file_created", &[])? {
        None => _ = remember(db),
        Some(stored) if stored == created => {}
        Some(_) => {
            let held = db.transaction(|db| {
                remember(db)?;
                skip_unrepeatable_runs(db, Utc::now())?;
                hold_unrepeatable(db)
            })?;
            if held > 0 {
                tracing::warn!(
                    target: "wardkeep::jobs",
                    held,
                    "{} is a copy, so jobs that must not run twice are held; see `wardkeep job ls --state held`",
                    path.display()
                );
            }
        }
    }
    Ok(())
}
