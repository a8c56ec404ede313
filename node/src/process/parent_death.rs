//! A program must not outlive its node, even if the node is killed. Only code between fork and exec can see to that, which
//! needs `unsafe`.
#![allow(unsafe_code)]

use nix::sys::{prctl, signal::Signal};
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
