//! The epoch: the authority number of this supervisor's steward. It is higher than that of any supervisor
//! before.
//!
//! It is the Unix time of the start in milliseconds, or one more than the last epoch in the data directory,
//! whichever is higher. So it grows even if the clock was set back.

use std::{fs, io, num::ParseIntError, os::unix::fs::DirBuilderExt as _, path::Path};

use chrono::Utc;
use wardkeep_proto::Error;
use wardkeep_server::whole_file;

use crate::{disk, error::SupervisorError};

#[derive(Debug)]
pub(crate) struct Epoch {
    pub(crate) number: u64,
    _lock: Option<Lock>,
}

/// Lock on the data directory. The operating system releases it when the process ends.
#[derive(Debug)]
struct Lock(fs::File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough: a program that another thread is starting has a copy of it for a moment.
        let _ = self.0.unlock();
    }
}

/// Chooses the epoch of this run. With a data directory, locks the directory and saves the epoch there.
pub(crate) fn next(data_dir: Option<&Path>) -> Result<Epoch, Error> {
    let now = u64::try_from(Utc::now().timestamp_millis()).unwrap_or(0);
    let Some(dir) = data_dir else { return Ok(Epoch { number: now, _lock: None }) };
    let file = dir.join("epoch");
    let cannot = |source| SupervisorError::DataDir { path: file.clone(), source };
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(cannot)?;
    let lock = lock(dir)?;
    let damaged = |e: ParseIntError| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{e}; remove the file if it is damaged"))
    };
    let last = match fs::read_to_string(&file).and_then(|text| text.trim().parse::<u64>().map_err(damaged)) {
        Ok(last) => Some(last),
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(e) => return Err(cannot(e).into()),
    };
    let number = last.map_or(now, |last| now.max(last.saturating_add(1)));
    match whole_file::replace(&file, format!("{number}\n").as_bytes(), whole_file::READABLE) {
        // The clock alone makes the next epoch higher, unless it is set back meanwhile.
        Err(error) if disk::is_full(dir) => {
            tracing::warn!("the epoch is not saved: {}: {error}", file.display())
        }
        saved => saved.map_err(cannot)?,
    }
    Ok(Epoch { number, _lock: Some(lock) })
}

/// The last epoch of a data directory, unless a supervisor uses it, or it was moved since.
pub fn if_stopped(dir: &Path) -> Option<u64> {
    let lock =
        fs::File::open(dir.join("lock")).ok().filter(|file| file.try_lock_shared().is_ok()).map(Lock)?;
    let epoch = fs::read_to_string(dir.join("epoch")).ok()?.trim().parse().ok();
    drop(lock);
    epoch.filter(|epoch: &u64| fs::read_to_string(dir.join("moved")).ok() != Some(epoch.to_string()))
}

/// Notes that the jobs of a data directory go on in another store.
pub fn mark_moved(dir: &Path, epoch: u64) -> io::Result<()> {
    fs::write(dir.join("moved"), epoch.to_string())
}

/// Locks the data directory, because two supervisors on the same data would take each other's nodes away.
fn lock(dir: &Path) -> Result<Lock, Error> {
    let path = dir.join("lock");
    let cannot = |source| SupervisorError::DataDir { path: path.clone(), source };
    let file = fs::File::create(&path).map_err(cannot)?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(fs::TryLockError::WouldBlock) => {
            Err(SupervisorError::DataDirInUse { path: dir.to_path_buf() }.into())
        }
        Err(fs::TryLockError::Error(e)) => Err(cannot(e).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_grows_even_if_the_clock_was_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let first = next(Some(dir.path())).unwrap();
        let ahead = first.number + 1_000_000_000;
        drop(first);
        fs::write(dir.path().join("epoch"), ahead.to_string()).unwrap();
        let second = next(Some(dir.path())).unwrap();
        assert_eq!(second.number, ahead + 1);
    }

    #[test]
    fn two_supervisors_cannot_use_the_same_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = next(Some(dir.path())).unwrap();
        let refused = next(Some(dir.path())).unwrap_err();
        assert_eq!(refused.reason(), "DATA_DIR_IN_USE");
        drop(first);
        next(Some(dir.path())).unwrap();
    }

    #[test]
    fn a_copy_of_the_lock_file_in_a_starting_program_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let first = lock(dir.path()).unwrap();
        let _copy = first.0.try_clone().unwrap();
        drop(first);
        lock(dir.path()).unwrap();
    }

    #[test]
    fn a_damaged_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("epoch"), "x").unwrap();
        let error = next(Some(dir.path())).unwrap_err();
        assert!(error.what().contains("epoch"), "{error}");
    }
}
