//! A program must not outlive its node, even if the node is killed. Only code between fork and exec can see to that, which
//! needs `unsafe`.
#![allow(unsafe_code)]

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    errno::Errno,
    libc,
    sys::{prctl, signal::Signal},
};
use tokio::process::Command;

/// Makes the kernel kill the program when the thread that starts it ends.
///
/// Use it only for programs of process wards. The thread of the control loop starts them, and it lives as
/// long as the node. Programs that are run for a request are started by threads that may end earlier. The
/// [guard](super::guard) takes care of those.
pub(crate) fn kill_with_parent(command: &mut Command) {
    // SAFETY: between fork and exec, the closure must neither allocate nor lock. It only makes the system
    // call prctl(2).
    unsafe {
        command.pre_exec(|| prctl::set_pdeathsig(Signal::SIGKILL).map_err(std::io::Error::from));
    }
}

/// From <fcntl.h>. The crate `libc` lacks it.
const F_SETSIG: libc::c_int = 10;

/// Both ends of a pipe. When the last process that has them ends, the kernel kills a process group. Unlike the signal of
/// [`kill_with_parent`], this can be passed on to a successor.
#[derive(Debug, Default)]
pub(crate) struct Lifeline(pub(crate) Vec<OwnedFd>);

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
