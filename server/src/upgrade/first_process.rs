//! What ties a successor to the process that was started first. That is the one that systemd, Docker or a shell watches.

use std::{
    fs::File,
    io,
    os::{
        fd::AsRawFd as _,
        unix::{
            ffi::{OsStrExt as _, OsStringExt as _},
            net::UnixStream,
        },
    },
    path::PathBuf,
    process::Command,
    sync::OnceLock,
    time::Duration,
};

use nix::{
    fcntl::{FcntlArg, fcntl},
    sys::{
        prctl,
        signal::{Signal, raise},
        socket::{MsgFlags, send},
    },
};

use super::files::{self, Manifest};

const SOCKET: &str = "first process";
const PID: &str = "first PID";
const LOCK: &str = "predecessors";
const PROGRAM: &str = "program";

const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Link {
    pid: u32,
    /// Takes lines of sd_notify(3) to the first process, and closes when that ends.
    socket: UnixStream,
    /// Each process that has handed over holds a read lock on it, until it has finished its requests.
    lock: File,
}

static LINK: OnceLock<Link> = OnceLock::new();
static INSTALLED: OnceLock<PathBuf> = OnceLock::new();

/// Makes a successor end with the first process.
pub(super) fn follow() {
    let inherited = files::take_note(PROGRAM).map(|path| std::ffi::OsString::from_vec(path).into());
    if let Some(program) = inherited.or_else(|| installed_program().ok()) {
        let _ = INSTALLED.set(program);
    }
    // `ps` and `pkill` would know a process that was started as /proc/self/exe by that name.
    if prctl::get_name().is_ok_and(|name| name.as_bytes() == b"exe") {
        let _ = prctl::set_name(c"wardkeep");
    }

    let inherit = || {
        let pid = files::take_text(PID)?.parse().ok()?;
        Some(Link { pid, socket: files::take_named(SOCKET)?.into(), lock: files::take_named(LOCK)?.into() })
    };
    let Some(link) = inherit() else { return };
    let link = LINK.get_or_init(|| link);
    std::thread::spawn(move || {
        let _ = io::copy(&mut &link.socket, &mut io::sink());
        raise(Signal::SIGKILL)
    });
}

/// Makes this the first process, unless there is one. Returns the socket on which it gets what others [`tell`] it.
pub fn begin() -> io::Result<Option<UnixStream>> {
    if LINK.get().is_some() {
        return Ok(None);
    }
    prctl::set_child_subreaper(true)?;
    let (socket, messages) = UnixStream::pair()?;
    let _ = LINK.set(Link { pid: std::process::id(), socket, lock: files::in_memory()? });
    Ok(Some(messages))
}

/// The PID by which others know this daemon.
pub fn pid() -> u32 {
    LINK.get().map_or_else(std::process::id, |link| link.pid)
}

pub fn is_this() -> bool {
    pid() == std::process::id()
}

/// Sends lines of sd_notify(3), and never waits.
pub fn tell(lines: &str) {
    if let Some(link) = LINK.get() {
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
        let _ = send(link.socket.as_raw_fd(), format!("{lines}\n").as_bytes(), flags);
    }
}

/// Ties the program that gets this manifest to the first process.
pub fn add_to(manifest: &mut Manifest) {
    if let Some((link, program)) = LINK.get().zip(INSTALLED.get()) {
        manifest.add_note(PID, link.pid.to_string());
        manifest.add_note(PROGRAM, program.as_os_str().as_bytes());
        manifest.add_file(SOCKET, &link.socket);
        manifest.add_file(LOCK, &link.lock);
    }
}

/// The same for the next image of this process, if this is a successor.
pub fn keep_through_exec(command: &mut Command) -> io::Result<()> {
    if is_this() {
        return Ok(());
    }
    let mut manifest = Manifest::default();
    add_to(&mut manifest);
    manifest.pass_to(command)
}

/// The path by which the first process was started, with its symbolic links: they may lead to a new release by now.
pub fn installed_program() -> io::Result<PathBuf> {
    if let Some(known) = INSTALLED.get() {
        return Ok(known.clone());
    }
    let real = std::env::current_exe()?;
    // It may also be that of a loader or an emulator.
    let executed = std::path::absolute(crate::process_state::executed_path())?;
    Ok(if executed.canonicalize().is_ok_and(|it| it == real) { executed } else { real })
}

fn whole_file(kind: libc::c_int) -> libc::flock {
    libc::flock { l_type: kind as libc::c_short, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 }
}

/// Makes [`has_predecessor`] true in other processes, until this one ends or executes a program.
pub fn become_predecessor() {
    if let Some(link) = LINK.get() {
        let _ = fcntl(&link.lock, FcntlArg::F_SETLK(&whole_file(libc::F_RDLCK)));
    }
}

/// Whether an earlier process may still have requests in progress, of which this one knows nothing.
pub fn has_predecessor() -> bool {
    let mut found = whole_file(libc::F_WRLCK);
    let is_known = LINK.get().is_some_and(|link| fcntl(&link.lock, FcntlArg::F_GETLK(&mut found)).is_ok());
    is_known && libc::c_int::from(found.l_type) != libc::F_UNLCK
}

/// Waits until they have finished their requests, or for so long.
pub async fn wait_for_predecessors(limit: Duration) {
    let begun = tokio::time::Instant::now();
    while has_predecessor() && begun.elapsed() < limit {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
