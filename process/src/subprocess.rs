//! Runs a program for a single request or unit of work. The program is killed when that ends.

use std::{pin::pin, process::ExitStatus, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{FusedFuture as _, join},
};
use nix::{
    sys::wait::{Id, WaitPidFlag, WaitStatus, waitid},
    unistd::Pid,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::Child,
    signal::unix::{Signal, SignalKind, signal},
    time::timeout,
};
use wardkeep_proto::Error;

use crate::{Group, Guard, Program, StartError, cpu_time, error::ProgramError};

/// How long to wait for the end of the output after the program has ended. A process that has left the
/// process group may keep the output open forever.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The result of a program that has ended. See `WardContext::run`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProgramOutput {
    /// The exit status.
    pub status: ExitStatus,
    /// What it printed to standard output, up to the limit set with [`Program::captures`] (16 MiB by
    /// default).
    pub stdout: Vec<u8>,
    /// What it printed to standard error, up to the same limit.
    pub stderr: Vec<u8>,
    /// At least one of the streams was longer than the limit. The rest was discarded.
    pub cut: bool,
    /// User and system time of the program and of the processes that it has started, with the resolution of
    /// the kernel's clock (usually 10 ms).
    pub cpu: Duration,
}

/// A running program. Dropping it kills its process group.
struct Subprocess {
    /// The first field, so that the group is killed before anything else is dropped.
    _group: Group,
    child: Child,
    worked: Box<dyn Fn(Duration) + Send + Sync>,
}

impl Subprocess {
    /// Waits until the program has ended, but does not reap it. Its CPU time can be read only as long as it
    /// is a zombie.
    async fn ended(&self, child_signals: &mut Signal) {
        while self.child.id().is_some_and(|pid| !has_ended(pid)) {
            if child_signals.recv().await.is_none() {
                return;
            }
        }
    }

    /// Returns its CPU time so far, and reports it. Works only until the program is
    /// reaped.
    fn used(&self) -> Duration {
        let used = self.child.id().map(|pid| cpu_time(pid.cast_signed())).unwrap_or_default();
        (self.worked)(used);
        used
    }
}

impl Drop for Subprocess {
    fn drop(&mut self) {
        self.used();
    }
}

/// Runs a program until it ends, without a time limit. `worked` gets its CPU time, also if it is cancelled.
///
/// # Errors
/// Fails if the program cannot be started, or if `cancelled` completes first. The program is killed in that
/// case.
pub async fn run(
    program: &Program,
    guard: &Arc<Guard>,
    worked: impl Fn(Duration) + Send + Sync + 'static,
    cancelled: impl Future<Output = ()>,
    started: impl FnOnce(i32),
) -> Result<ProgramOutput, Error> {
    let mut cancelled = pin!(cancelled);
    let program = &program.resolved()?;
    let cannot = |source| Error::from(StartError::new(program, source));
    // Before the program starts, so that SIGCHLD is not missed.
    let mut child_signals = signal(SignalKind::child()).map_err(cannot)?;
    let (child, group) = guard.start(program.base_command()).map_err(cannot)?;
    started(group.id().as_raw());
    let mut running = Subprocess { _group: group, child, worked: Box::new(worked) };
    let (out, err) = (running.child.stdout.take(), running.child.stderr.take());
    let capture = || Capture { bytes: Vec::new(), limit: program.captures, cut: false };
    let (mut stdout, mut stderr) = (capture(), capture());
    let (ended, cpu) = {
        let mut reading = pin!(join(stdout.read(out), stderr.read(err)).fuse());
        loop {
            tokio::select! {
                biased;
                () = &mut cancelled => return Err(ProgramError::Cancelled.into()),
                () = running.ended(&mut child_signals) => break,
                _ = &mut reading, if !reading.is_terminated() => {}
            }
        }
        let cpu = running.used();
        let ended = running.child.wait().await;
        // This kills processes that the program has left behind.
        drop(running);
        if !reading.is_terminated() {
            let _ = timeout(OUTPUT_DRAIN_TIMEOUT, &mut reading).await;
        }
        (ended, cpu)
    };
    let status = ended.map_err(|e| {
        Error::from(ProgramError::ProgramEnded { program: program.name(), status: e.to_string() })
    })?;
    Ok(ProgramOutput {
        status,
        cut: stdout.cut || stderr.cut,
        stdout: stdout.bytes,
        stderr: stderr.bytes,
        cpu,
    })
}

/// Keeps the beginning of a stream. The rest is read and discarded.
struct Capture {
    bytes: Vec<u8>,
    limit: usize,
    cut: bool,
}

impl Capture {
    /// Reads until the end of the stream. An error counts as the end.
    async fn read(&mut self, from: Option<impl AsyncRead + Unpin>) {
        let Some(mut from) = from else { return };
        let mut chunk = vec![0; 16 * 1024];
        while let Ok(n @ 1..) = from.read(&mut chunk).await {
            let room = n.min(self.limit - self.bytes.len());
            self.bytes.extend_from_slice(&chunk[..room]);
            self.cut |= room < n;
        }
    }
}

/// Whether a child has ended. Also true if there is no such child, because then there is nothing to wait for.
pub(super) fn has_ended(pid: u32) -> bool {
    let dead = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | WaitPidFlag::WNOHANG;
    !matches!(waitid(Id::Pid(Pid::from_raw(pid.cast_signed())), dead), Ok(WaitStatus::StillAlive))
}
