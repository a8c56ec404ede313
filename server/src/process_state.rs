//! What a program inherits from the daemon that starts it. It gets the state that systemd would give it, however the daemon
//! was started. That takes code between fork and exec, which needs `unsafe`.
#![allow(unsafe_code)]

use std::{
    ffi::{CStr, OsStr},
    os::{
        fd::RawFd,
        unix::{ffi::OsStrExt as _, process::CommandExt as _},
    },
    path::PathBuf,
    process::Command,
    sync::OnceLock,
};

use nix::{
    fcntl::{OFlag, open},
    sys::{
        resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit},
        signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction},
        stat::{Mode, umask},
    },
    unistd::{Gid, Uid, setgid, setgroups, setsid, setuid, write},
};

/// The soft and the hard limit of open files, before [`raise_file_limit`].
static FILE_LIMIT: OnceLock<(u64, u64)> = OnceLock::new();

/// Linux allows no more by default, even if the hard limit says "unlimited".
const MOST_FILES: u64 = 1 << 20;

/// The path that the kernel was told to execute: after a shell's search of `PATH`, and with its symbolic links.
pub(crate) fn executed_path() -> PathBuf {
    // SAFETY: Linux always passes this entry. It points to a C string that lasts as long as the process.
    let path = unsafe { CStr::from_ptr(libc::getauxval(libc::AT_EXECFN) as *const libc::c_char) };
    OsStr::from_bytes(path.to_bytes()).into()
}

/// Lets this process open as many files as its hard limit allows. The usual soft limit, 1,024, is there for programs that
/// use select(2), so those that it starts keep it.
pub fn raise_file_limit() {
    let Ok(now) = getrlimit(RLIMIT_NOFILE) else { return };
    let (soft, hard) = *FILE_LIMIT.get_or_init(|| now);
    if let Err(error) = setrlimit(RLIMIT_NOFILE, hard.min(MOST_FILES).max(soft), hard) {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}

/// Makes a program that is linked statically with glibc look up hosts, users and groups only in ways that are built in.
/// Otherwise it loads the modules that `/etc/nsswitch.conf` names. Those are for the glibc of the machine, and may crash it.
/// Call it before any thread is started. In other programs it does nothing.
pub fn use_built_in_name_services() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    {
        unsafe extern "C" {
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        let built_in = [
            (c"hosts", c"files dns"),
            (c"passwd", c"files"),
            (c"group", c"files"),
            (c"initgroups", c"files"),
        ];
        for (database, services) in built_in {
            // SAFETY: this is the declaration in <nss.h>, and both strings are static.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}

/// Undoes [`raise_file_limit`], before an exec.
pub fn restore_file_limit() {
    if let Some((soft, hard)) = FILE_LIMIT.get() {
        let _ = setrlimit(RLIMIT_NOFILE, *soft, *hard);
    }
}

/// Makes the program lead a session and a process group of its own, without a terminal. No signal is ignored or blocked,
/// only its three standard streams are open, and its umask is ours, but at least 022 unless systemd has chosen it.
pub fn start_clean(command: &mut Command) {
    let tightens_umask = std::env::var_os("INVOCATION_ID").is_none();
    let last_signal = libc::c_long::from(libc::SIGRTMAX());
    let clean = move || {
        setsid()?;
        // The kernel's `struct sigaction` with the default action, and room to spare.
        let (default, no_answer) = ([0_u64; 8], std::ptr::null_mut::<u8>());
        for signal in 1..=last_signal {
            // SAFETY: this installs no handler, and fails for signals whose action cannot be changed. The C library
            // would refuse the two signals that it uses itself, although its posix_spawn(3) leaves them ignored.
            unsafe {
                libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), no_answer, last_signal / 8)
            };
        }
        SigSet::empty().thread_set_mask()?;
        if tightens_umask {
            let at_least = Mode::S_IWGRP | Mode::S_IWOTH;
            umask(umask(at_least) | at_least);
        }
        close_files_at_exec();
        restore_file_limit();
        Ok(())
    };
    // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
    unsafe { command.pre_exec(clean) };
}

/// Sets the `oom_score_adj` of the program and its children. Call it before [`switch_user`], which ends the right to do so.
pub fn set_oom_score(command: &mut Command, score: i32) {
    let score = score.to_string();
    let set = move || {
        if let Ok(file) = open(c"/proc/self/oom_score_adj", OFlag::O_WRONLY, Mode::empty()) {
            let _ = write(file, score.as_bytes());
        }
        Ok(())
    };
    // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
    unsafe { command.pre_exec(set) };
}

/// Lets the program inherit these files. They have to stay open until it has started.
pub fn keep_open(command: &mut Command, files: Vec<RawFd>) {
    let keep = move || {
        for file in &files {
            // SAFETY: this only clears a flag, and ignores a descriptor that is not open.
            unsafe { libc::fcntl(*file, libc::F_SETFD, 0) };
        }
        Ok(())
    };
    // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
    unsafe { command.pre_exec(keep) };
}

/// Makes the program run as another user. It gets its output streams, so that it can open `/dev/stdout`.
pub fn switch_user(command: &mut Command, user: Uid, group: Gid, groups: Vec<Gid>) {
    let switch = move || {
        for stream in [libc::STDOUT_FILENO, libc::STDERR_FILENO] {
            // SAFETY: this only changes the owner of a pipe.
            unsafe { libc::fchown(stream, user.as_raw(), group.as_raw()) };
        }
        Ok(setgroups(&groups).and_then(|()| setgid(group)).and_then(|()| setuid(user))?)
    };
    // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
    unsafe { command.pre_exec(switch) };
}

/// Keeps these signals pending from now on, for the next image of this process. Call it on the thread that will exec.
///
/// Blocking them only there is not enough: other threads would take them, until the exec has ended those.
pub fn defer_signals(signals: &[Signal]) -> nix::Result<()> {
    /// Blocks the signal in the thread that has got it, and sends it again.
    extern "C" fn defer(signal: libc::c_int, _: *mut libc::siginfo_t, context: *mut libc::c_void) {
        // SAFETY: the kernel passes the thread's context, whose mask it restores afterwards. All three calls are async-signal-safe.
        unsafe {
            libc::sigaddset(&raw mut (*context.cast::<libc::ucontext_t>()).uc_sigmask, signal);
            libc::kill(libc::getpid(), signal);
        }
    }

    SigSet::from_iter(signals.iter().copied()).thread_block()?;
    let action = SigAction::new(SigHandler::SigAction(defer), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler touches no shared state.
    signals.iter().try_for_each(|signal| unsafe { sigaction(*signal, &action) }.map(drop))
}

/// Files that this process has opened itself are marked already. Those that it has inherited are not.
fn close_files_at_exec() {
    // SAFETY: both calls only set a flag, and ignore descriptors that are not open.
    unsafe {
        if libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) != 0 {
            // Linux before 5.11. Shells pass on low numbers.
            for file in 3..256 {
                libc::fcntl(file, libc::F_SETFD, libc::FD_CLOEXEC);
            }
        }
    }
}
