//! What a process does when its successor has taken over.
//!
//! The first process stays as the parent of all. It passes signals to the current daemon and messages to systemd, reaps orphans,
//! and ends as that daemon ends. Later ones only finish their requests.

use std::{
    convert::Infallible,
    future::pending,
    io,
    os::{
        fd::AsRawFd as _,
        unix::process::{CommandExt as _, ExitStatusExt as _},
    },
    process::ExitStatus,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use nix::{
    sys::{
        signal::{SigSet, Signal, kill, raise},
        socket::{MsgFlags, recv},
    },
    unistd::Pid,
};
use tokio::{io::Interest, net::UnixStream, signal::unix::SignalKind, task::spawn_blocking, time::sleep};
use wardkeep_server::{
    log_queue,
    process_state::defer_signals,
    systemd::Systemd,
    upgrade::{
        exit,
        files::{self, Manifest},
        first_process,
    },
};

use super::successor::{SAME_PROGRAM, Successor, command};
use crate::orphans;

const PASSED_ON: [Signal; 5] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2];

/// Begins the message with the PID of the current daemon.
const MAIN_PID: &str = "MAINPID=";

/// Until the next daemon is named, nobody reads how a program has ended. So it has to stay a zombie.
const HANDOVER: &str = "X_HANDOVER=1";

/// What the first process passes to its next image.
const DAEMON: &str = "daemon";
const MESSAGES: &str = "messages";

/// Before an exec: the time to pass on signals that the runtime has caught already.
const LAST_SIGNALS: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Parent {
    /// Set in the first process.
    messages: Option<UnixStream>,
    signals: stream::SelectAll<stream::BoxStream<'static, Signal>>,
    daemon: i32,
    keeps_zombies: bool,
    caught: Vec<Signal>,
}

impl Parent {
    /// Call it before each handover. Signals to stop are kept for the successor from then on.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        if let Some(messages) = first_process::begin()? {
            messages.set_nonblocking(true)?;
            self.messages = Some(UnixStream::from_std(messages)?);
        }
        self.catch(&[Signal::SIGTERM, Signal::SIGINT])
    }

    /// Such a handover always ends with a successor.
    pub(super) fn begin_handover_of_node(&mut self) {
        first_process::tell(HANDOVER);
        let _ = self.catch(&[Signal::SIGHUP]);
    }

    fn catch(&mut self, signals: &[Signal]) -> io::Result<()> {
        for &signal in signals {
            if self.caught.contains(&signal) {
                continue;
            }
            self.caught.push(signal);
            let mut caught = tokio::signal::unix::signal(SignalKind::from_raw(signal as i32))?;
            self.signals.push(
                stream::poll_fn(move |context| caught.poll_recv(context)).map(move |()| signal).boxed(),
            );
        }
        Ok(())
    }

    /// Lets the successor take over. `finished` completes when this process has no requests any more.
    pub(super) async fn follow(mut self, successor: Successor, finished: impl Future) -> Infallible {
        let _ = self.catch(&PASSED_ON);
        self.daemon = successor.pid;
        first_process::tell(&format!("{MAIN_PID}{}", successor.pid));
        drop(successor);

        if first_process::is_this() {
            let ready_for_exec = async {
                finished.await;
                log_queue::flush();
                let _ = defer_signals(&PASSED_ON);
                sleep(LAST_SIGNALS).await;
            };
            tokio::select! {
                biased;
                never = self.watch_daemon() => match never {},
                () = ready_for_exec => {}
            }
            let error = self.shrink();
            tracing::warn!(%error, "the first process keeps its memory");
            self.take_deferred_signals();
            self.watch_daemon().await;
        }

        let first = Pid::from_raw(first_process::pid().cast_signed());
        tokio::select! {
            biased;
            () = self.signals.for_each(async |signal| _ = kill(first, signal)) => {}
            _ = finished => {}
        }
        log_queue::flush();
        std::process::exit(0)
    }

    /// Passes on the signals that all threads block.
    fn take_deferred_signals(&mut self) {
        let next =
            async |()| Some((spawn_blocking(|| SigSet::from_iter(PASSED_ON).wait()).await.ok()?.ok()?, ()));
        self.signals.push(stream::unfold((), next).boxed());
    }

    async fn watch_daemon(&mut self) -> Infallible {
        let mut reaping = None;
        loop {
            reaping = if self.keeps_zombies { None } else { reaping.or_else(orphans::reap) };
            let daemon = self.daemon;
            let Some(messages) = &self.messages else { pending::<!>().await };
            tokio::select! {
                _ = messages.async_io(Interest::READABLE, || Ok(recv(messages.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK)?)) => {
                    if !self.read_messages() {
                        end_with(exit::status_of(self.daemon).await);
                    }
                }
                Some(signal) = self.signals.next() => {
                    self.read_messages();
                    let _ = kill(Pid::from_raw(self.daemon), signal);
                }
                status = exit::status_of(daemon) => {
                    // It may have named a successor.
                    self.read_messages();
                    if self.daemon == daemon {
                        end_with(status);
                    }
                }
            }
        }
    }

    /// Returns whether more can come. Each is written at once, so no line is incomplete.
    fn read_messages(&mut self) -> bool {
        let Some(messages) = &self.messages else { return false };
        let mut bytes = Vec::new();
        let mut buffer = [0; 1_024];
        // The runtime may not know yet that the socket is readable.
        let is_open = loop {
            match nix::unistd::read(messages, &mut buffer) {
                Ok(0) => break false,
                Ok(length) => bytes.extend(&buffer[..length]),
                Err(_) => break true,
            }
        };
        for line in String::from_utf8_lossy(&bytes).lines() {
            match line.strip_prefix(MAIN_PID).and_then(|pid| pid.parse().ok()) {
                Some(pid) => {
                    self.daemon = pid;
                    self.keeps_zombies = false;
                }
                None if line == HANDOVER => self.keeps_zombies = true,
                None => Systemd::of_this_process().iter().for_each(|systemd| systemd.send(line)),
            }
        }
        is_open
    }

    /// Executes this program again, which frees the memory and the files of the daemon. Returns only if that fails.
    fn shrink(&self) -> io::Error {
        let mut manifest = Manifest::default();
        manifest.add_note(DAEMON, self.daemon.to_string());
        if self.keeps_zombies {
            manifest.add_note(HANDOVER, "");
        }
        self.messages.iter().for_each(|messages| manifest.add_file(MESSAGES, messages));
        let mut command = command(SAME_PROGRAM.as_ref());
        manifest.pass_to(&mut command).err().unwrap_or_else(|| command.exec())
    }
}

/// Does not return if the first process has executed itself again, to stay as a small parent.
///
/// # Errors
/// Fails if it cannot watch the daemon.
pub fn continue_if_parent() -> io::Result<()> {
    let daemon = files::take_text(DAEMON).and_then(|pid| pid.parse().ok());
    let Some((daemon, messages)) = daemon.zip(files::take_named(MESSAGES)) else { return Ok(()) };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut parent =
            Parent { messages: Some(UnixStream::from_std(messages.into())?), daemon, ..Parent::default() };
        parent.keeps_zombies = files::take_note(HANDOVER).is_some();
        parent.take_deferred_signals();
        match parent.watch_daemon().await {}
    })
}

fn end_with(status: io::Result<ExitStatus>) -> ! {
    log_queue::flush();
    let signal = status.as_ref().ok().and_then(ExitStatus::signal);
    if signal == Some(Signal::SIGKILL as i32) {
        let _ = raise(Signal::SIGKILL);
    }
    let code = status.ok().and_then(|status| status.code());
    std::process::exit(code.or(signal.map(|signal| 128 + signal)).unwrap_or(1))
}
