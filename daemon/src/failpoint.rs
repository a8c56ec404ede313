//! Failpoints: places where a test can abort the supervisor, and a disk that a test can fill or slow down. They
//! exist only in debug builds.
//!
//! `WARDKEEP_FAILPOINT=NAME` aborts the process when it first reaches the failpoint, `NAME*2` when it reaches
//! it for the second time. With `WARDKEEP_FAILPOINT_FROM=FILE`, that begins when the file exists.
//! `WARDKEEP_DISK_FULL=FILE` makes all writes to the history fail while the file exists.
//! `WARDKEEP_DISK_SLOW=FILE` delays the next jobs by two seconds after they were taken, and removes the file before that.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::error::StoreError;

/// Aborts the process if `WARDKEEP_FAILPOINT` names this failpoint.
pub(crate) fn reach(name: &str) {
    static CHOSEN: LazyLock<Option<(String, AtomicU32)>> = LazyLock::new(|| {
        let text = env::var("WARDKEEP_FAILPOINT").ok()?;
        let (name, times) = text.split_once('*').unwrap_or((&text, "1"));
        Some((name.to_owned(), AtomicU32::new(times.parse().ok()?)))
    });
    if cfg!(debug_assertions)
        && let Some((wanted, left)) = &*CHOSEN
        && wanted == name
        && env::var_os("WARDKEEP_FAILPOINT_FROM").is_none_or(|file| Path::new(&file).exists())
        && left.fetch_sub(1, Relaxed) == 1
    {
        std::process::abort();
    }
}

/// Fails if writes must fail as if the disk were full.
pub(crate) fn check_disk() -> Result<(), StoreError> {
    static FLAG: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| env::var_os("WARDKEEP_DISK_FULL").map(PathBuf::from));
    if cfg!(debug_assertions) && FLAG.as_deref().is_some_and(Path::exists) {
        return Err(StoreError("the disk is full".into()));
    }
    Ok(())
}

/// Blocks as if the disk were slow.
pub(crate) fn wait_for_slow_disk() {
    if cfg!(debug_assertions)
        && env::var_os("WARDKEEP_DISK_SLOW").is_some_and(|flag| fs::remove_file(flag).is_ok())
    {
        std::thread::sleep(Duration::from_secs(2));
    }
}
