//! Failpoints: places where a test can abort the supervisor, and a disk that a test can fill or slow down. They
//! exist only in debug builds.
//!
//! `WARDKEEP_FAILPOINT=NAME` aborts the process when it first reaches the failpoint, `NAME*2` when it reaches
//! it for the second time. With `WARDKEEP_FAILPOINT_FROM=FILE`, that begins when the file exists.
//! `WARDKEEP_DISK_FULL=FILE` makes all writes to the history fail while the file exists.
//! `WARDKEEP_DISK_SLOW=FILE` delays the next jobs by two seconds after they were taken, and removes the file before that.

/// Aborts the process if `WARDKEEP_FAILPOINT` names this failpoint.
#[cfg(debug_assertions)]
pub(crate) fn reach(name: &str) {
    use std::sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    };
    static CHOSEN: OnceLock<Option<(String, AtomicU32)>> = OnceLock::new();
    let chosen = CHOSEN.get_or_init(|| {
        let text = std::env::var("WARDKEEP_FAILPOINT").ok()?;
        let (name, times) = text.split_once('*').unwrap_or((&text, "1"));
        Some((name.to_owned(), AtomicU32::new(times.parse().ok()?)))
    });
    if let Some((wanted, left)) = chosen
        && wanted == name
        && std::env::var_os("WARDKEEP_FAILPOINT_FROM").is_none_or(|file| std::path::Path::new(&file).exists())
        && left.fetch_sub(1, Relaxed) == 1
    {
        std::process::abort();
    }
}

/// Whether writes must fail as if the disk were full.
#[cfg(debug_assertions)]
pub(crate) fn disk_is_full() -> bool {
    use std::{path::PathBuf, sync::OnceLock};
    static FLAG: OnceLock<Option<PathBuf>> = OnceLock::new();
    FLAG.get_or_init(|| std::env::var_os("WARDKEEP_DISK_FULL").map(PathBuf::from))
        .as_ref()
        .is_some_and(|flag| flag.exists())
}

/// Blocks as if the disk were slow.
#[cfg(debug_assertions)]
pub(crate) fn wait_for_slow_disk() {
    if std::env::var_os("WARDKEEP_DISK_SLOW").is_some_and(|flag| std::fs::remove_file(flag).is_ok()) {
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
}

#[cfg(not(debug_assertions))]
pub(crate) fn wait_for_slow_disk() {}

#[cfg(not(debug_assertions))]
pub(crate) fn reach(_: &str) {}

#[cfg(not(debug_assertions))]
pub(crate) fn disk_is_full() -> bool {
    false
}
