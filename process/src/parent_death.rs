//! A program must end even if its node and its guard are both killed. Only code between fork and exec can see to that, which
//! needs `unsafe`. The parent-death signal would not do, because a program outlives its parent in an upgrade.
#![allow(unsafe_code)]

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    errno::Errno,
    libc,
    sys::resource::{RLIM_INFINITY, Resource, setrlimit},
};
use tokio::process::Command;

/// From <fcntl.h>. The crate `libc` lacks it.
const F_SETSIG: libc::c_int = 10;

/// Both ends of a pipe. When the last process that has them ends, the kernel kills a process group. The node has them,
/// and passes them on to its [guard](super::guard) and to a successor.
#[derive(Debug)]
pub(crate) struct Lifeline(pub Vec<OwnedFd>);

impl Lifeline {
    /// For a command that leads a process group of its own.
    pub(crate) fn attach(command: &mut Command) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let ends = [reader.as_raw_fd(), writer.as_raw_fd()];
        // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes system calls.
        unsafe {
            command.pre_exec(move || {
                // Either end may close first, and the signal comes from the other one.
                for end in ends {
                    Errno::result(libc::fcntl(end, libc::F_SETOWN, -libc::getpid()))?;
                    Errno::result(libc::fcntl(end, F_SETSIG, libc::SIGKILL))?;
                    Errno::result(libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC))?;
                }
                Ok(())
            });
        }
        Ok(Self(vec![reader.into(), writer.into()]))
    }
}

/// Gives a program the mark by which its [strays](super::strays) are found.
pub(super) fn set_mark(command: &mut Command, mark: u64) {
    // SAFETY: as above.
    unsafe {
        command.pre_exec(move || {
            // This fails if somebody has set a hard limit. The program can run all the same.
            let _ = setrlimit(Resource::RLIMIT_LOCKS, mark, RLIM_INFINITY);
            Ok(())
        });
    }
}
