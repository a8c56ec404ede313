//! Keeps some of the files that this process may open from its callers, so that it can still start programs and answer operators.
//!
//! The kernel gives each new file the lowest free number. So a number near the limit means that few are left.

use std::{
    cell::Cell,
    error::Error,
    io,
    os::fd::{AsFd, AsRawFd as _},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use nix::sys::resource::{Resource, getrlimit};

/// The start of a program takes about ten files, and a command a few. With a low limit, the reserve is a quarter of that.
const MOST_RESERVED: u64 = 256;

/// What a daemon with a few programs has open without any caller.
const OWN_FILES: u64 = 64;

/// Lower numbers are not reserved under any limit with which a daemon can run. Most files have one, and need no system call.
const NEVER_RESERVED: u64 = 48;

static WAS_SHORT: AtomicBool = AtomicBool::new(false);

thread_local! {
    static MAY_USE_RESERVE: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

fn unreserved() -> u64 {
    let limit = limit();
    limit - MOST_RESERVED.min(limit / 4)
}

/// How many connections of HTTP callers there is room for. Each may need another one, to a server.
pub fn room_for_http_callers() -> usize {
    let files = unreserved();
    usize::try_from((files - OWN_FILES.min(files / 2)) / 2).unwrap_or(usize::MAX)
}

/// Call it on the thread that supervises programs.
pub fn let_thread_use_reserve() {
    MAY_USE_RESERVE.set(true);
}

/// Closes a file that has just been opened for a caller, if it is one of the reserve.
///
/// # Errors
/// Fails then, as if the kernel had refused it.
pub fn spare_reserve<F: AsFd>(file: F) -> io::Result<F> {
    let number = u64::from(file.as_fd().as_raw_fd().unsigned_abs());
    if number < NEVER_RESERVED || MAY_USE_RESERVE.get() || number < unreserved() {
        return Ok(file);
    }
    note_shortage();
    Err(io::Error::from_raw_os_error(libc::EMFILE))
}

/// Whether an error or one of its causes says that this process is short of files, memory or processes.
pub fn is_shortage(error: &(dyn Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |it| (*it).source());
    let mut codes = causes.filter_map(|it| it.downcast_ref::<io::Error>()?.raw_os_error());
    codes.any(|code| matches!(code, libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::ENOBUFS))
}

/// A caller has been turned away for lack of files.
pub fn note_shortage() {
    WAS_SHORT.store(true, Relaxed);
}

/// One line about it, if that has happened since the last call.
pub fn take_shortage() -> Option<String> {
    WAS_SHORT.swap(false, Relaxed).then(|| {
        format!(
            "wardkeep may open {}, and has turned callers away; raise `ulimit -Hn` or LimitNOFILE",
            limit()
        )
    })
}
