//! Runs process wards: external programs, each in a process group of its own.
//!
//! A stop sends the stop signal to the group, or only to the program if that stops its own children. After
//! the grace the whole group gets SIGKILL. Processes that have left the group get SIGTERM once the program has ended, and the rest of the grace.

use std::{
    io,
    os::{fd::AsRawFd as _, unix::process::ExitStatusExt as _},
    process::ExitStatus,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::FusedFuture};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wardkeep_process::{
    Group, LastWords, Message, Program, Socket, Source, StartError, Tail, child::Child, group_emptied,
    handover::ProcessState, inspect, oom_score, output, strays::Strays,
};
use wardkeep_proto::{Error, text::clean, v1};
use wardkeep_server::upgrade;
use wardkeep_steward::{Restart, WardSpec};

use crate::{
    error::NodeError,
    outgoing::way_out::Port,
    ward::{Ended, Incarnation, NotifyState, StopOrder, StopSignal, health, stop_order},
};

/// How long to wait for a process after SIGKILL. The kernel ends it at once, unless it hangs in a system
/// call.
const REAP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to read output after a program has exited. A process that left its group may keep the output open
/// for ever.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);

/// Interval at which the node pulses for a program that cannot be heard, or has sent `STOPPING=1` and need not pulse any more.
const OWN_PULSE_INTERVAL: Duration = Duration::from_millis(100);

/// A large process takes a moment to end after the kernel has counted its kill.
const KILL_NOTICED_WITHIN: Duration = Duration::from_secs(2);

/// After an error in reading sd_notify messages.
const READ_PAUSE: Duration = Duration::from_secs(10);

/// A running program.
pub(crate) struct Running<'a> {
    pub(crate) program: &'a Program,
    pub(crate) incarnation: &'a Incarnation,
    pub(crate) child: Child,
    pub(crate) group: Group,
    pub(crate) socket: Option<Socket>,
}

/// Why the node stopped waiting for a program to exit.
enum Outcome {
    Ended(io::Result<ExitStatus>),
    Stop(StopOrder),
    Failed(NodeError),
}

/// A program that has been started or adopted.
pub(crate) struct Begun {
    program: Program,
    process: (Child, Group, Option<Port>),
    socket: Option<Socket>,
    /// A predecessor has seen it become ready.
    is_ready: bool,
}

impl Begun {
    pub(crate) fn start(program: &Program, incarnation: &Incarnation) -> Result<Self, Ended> {
        let resolved = program.resolved_for_start(&incarnation.ward);
        let mut program =
            resolved.map_err(|error| FailureReport { program, incarnation }.start_failed(error))?;
        program.oom_score = oom_score::usual(&incarnation.home.machine);
        let failure = FailureReport { program: &program, incarnation };
        let socket = match Socket::open() {
            Ok(socket) => Some(socket),
            Err(source) if program.needs_socket() => {
                return Err(failure.start_failed(StartError::NoSocket { program: program.name(), source }));
            }
            Err(_) => None,
        };

        let command = program.command(socket.as_ref());
        let process = incarnation
            .start_process(&program, incarnation.calls(), command, socket.as_ref().map(Socket::as_raw_fd))
            .map_err(|source| failure.start_failed(StartError::new(&program, source)))?;
        Ok(Self { program, process, socket, is_ready: false })
    }

    pub(crate) fn adopt(
        program: &Program,
        incarnation: &Incarnation,
        state: ProcessState,
        is_ready: bool,
    ) -> Self {
        // It runs, even if its files are gone.
        let program = program.resolved().unwrap_or_else(|_| program.clone());
        let socket = state.socket.and_then(Socket::adopt);
        let process = incarnation.adopt_process(&program, incarnation.calls(), state);
        Self { program, process, socket, is_ready }
    }

    pub(crate) fn group(&self) -> i32 {
        self.process.1.id().as_raw()
    }

    /// Whether it is ready without a sign from the program.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready || !self.program.notify && self.program.probe.is_none()
    }
}

/// Starts a program, as soon as none of an earlier process of the node is left, and [`run`]s it.
pub(crate) async fn start_and_run(
    program: Arc<Program>,
    incarnation: Arc<Incarnation>,
    mut stop: StopSignal,
    tail: Arc<Tail>,
    spec: Arc<WardSpec>,
) -> Ended {
    while let Some(why) = incarnation.home.guard.wait_for_earlier(&incarnation.ward) {
        incarnation.set_status(why);
        incarnation.extend_start(spec.start_timeout.unwrap_or_default().saturating_add(OWN_PULSE_INTERVAL));
        if timeout(OWN_PULSE_INTERVAL, stop_order(&mut stop)).await.is_ok() {
            return Ended::new(v1::ExitKind::Stopped);
        }
        incarnation.set_status(String::new());
    }

    match Begun::start(&program, &incarnation) {
        Ok(begun) => run(begun, incarnation, stop, tail, spec).await,
        Err(ended) => ended,
    }
}

/// Runs one incarnation until the program exits, fails or is stopped. The output goes to `tail`.
pub(crate) async fn run(
    begun: Begun,
    incarnation: Arc<Incarnation>,
    mut stop: StopSignal,
    tail: Arc<Tail>,
    spec: Arc<WardSpec>,
) -> Ended {
    let grace = spec.grace;
    let Begun { program, process: (mut child, group, _way_out), socket, is_ready } = begun;
    let failure = FailureReport { program: &program, incarnation: &incarnation };
    incarnation.set_program_group(group.id().as_raw());
    let source = incarnation.source(incarnation.copy());
    let mut output = output::read_both(&mut child, source, &tail);
    if !program.notify && program.probe.is_none() {
        incarnation.report_ready();
    }
    let mut state = NotifyState::new(&incarnation, &program, is_ready);
    let probing = async {
        if let Some(probe) = &program.probe {
            health::watch(probe, &program, &incarnation, is_ready).await;
        }
    };
    let mut probing = Box::pin(probing.fuse());
    let mut running = Running { program: &program, incarnation: &incarnation, child, group, socket };
    // Set when the program sends `STOPPING=1`: the time by which it must have exited.
    let mut exit_deadline: Option<Instant> = None;
    let outcome = loop {
        tokio::select! {
            status = running.child.wait() => break Outcome::Ended(status),
            messages = next_messages(&mut running.socket, &running.group) => {
                let mut wants_restart = false;
                for message in messages {
                    match message {
                        Message::Stopping => exit_deadline = exit_deadline.or(Instant::now().checked_add(grace)),
                        Message::Extend(time) => exit_deadline = exit_deadline.map(|by| extended(by, time)),
                        Message::Trigger => wants_restart = true,
                        _ => {}
                    }
                    state.handle(message);
                }
                if wants_restart {
                    break Outcome::Failed(NodeError::RestartWanted { program: program.name() });
                }
            }
            () = sleep(OWN_PULSE_INTERVAL), if exit_deadline.is_some() => {
                if exit_deadline.is_some_and(|by| by <= Instant::now()) {
                    break Outcome::Failed(NodeError::Overstayed { program: program.name(), grace });
                }
                incarnation.heart.pulse();
            }
            () = &mut output => {}
            () = &mut probing => {}
            // Its messages are not read yet.
            () = sleep(OWN_PULSE_INTERVAL), if upgrade::phase() == upgrade::Phase::Starting => incarnation.heart.pulse(),
            (used, limit) = incarnation.over_memory() => {
                break Outcome::Failed(NodeError::OverMemory { program: program.name(), used, limit });
            }
            order = stop_order(&mut stop) => break Outcome::Stop(order),
        }
    };
    // Its command or its connection must not hold up a program that stops.
    drop(probing);
    match outcome {
        Outcome::Ended(status) => {
            // A program that runs once may be there to start a daemon.
            let is_done = status.as_ref().is_ok_and(|status| program.ended_well(*status));
            let daemon = if is_done && spec.restart != Restart::Permanent {
                running.warn_of_daemon().await;
                None
            } else {
                running.stop_daemon(grace).await
            };
            running.finish(output).await;
            match daemon {
                Some(daemon) if is_done => failure.ended_before(&daemon),
                daemon => failure.classify_exit_with(daemon, status, || tail.last_words(source)),
            }
        }
        Outcome::Stop(order) => {
            let (stall, grace) = tokio::select! {
                inspected = order.begin(failure.stalled(&tail, source, order.grace)) => inspected,
                // Python prints its stacks.
                never = (&mut output).then(|()| std::future::pending()) => never,
            };
            incarnation.stop();
            running.stop(grace, &mut stop, output, || tail.last_words(source)).await.after(stall)
        }
        Outcome::Failed(error) => {
            incarnation.stop();
            let ended = running.stop(grace, &mut stop, output, || tail.last_words(source)).await;
            let error = failure.with_output(error.into(), tail.last_words(source));
            Ended { kind: v1::ExitKind::Failed, ..ended }.with_error(error)
        }
    }
}

/// Waits for the next messages of the program. Never returns if there is no socket.
async fn next_messages(socket: &mut Option<Socket>, group: &Group) -> Vec<Message> {
    loop {
        match socket {
            None => return std::future::pending().await,
            Some(open) => match open.next(group.id()).await {
                Ok(messages) => return messages,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the program's sd_notify messages");
                    // The socket stays open, because a successor may get it.
                    sleep(READ_PAUSE).await;
                }
            },
        }
    }
}

/// Moves a deadline to `time` from now. As in systemd, it never becomes earlier.
fn extended(by: Instant, time: Duration) -> Instant {
    Instant::now().checked_add(time).map_or(by, |later| by.max(later))
}

/// Asks the processes that have left a group to end, and waits for that.
async fn terminate(strays: &Strays, group: &Group) {
    strays.signal(Signal::SIGTERM);
    strays.ended().await;
    // They may have started others meanwhile.
    group.strays().await.signal(Signal::SIGKILL);
}

/// A process that had left the group of a program, and was stopped after the program's exit.
pub(crate) struct StoppedDaemon {
    name: String,
    was_killed: bool,
}

fn daemon_killed(name: &str) -> NodeError {
    NodeError::Killed { program: format!("its daemon {name}") }
}

impl Running<'_> {
    /// After the program has exited: stops what has left its group, which would otherwise run beside its next start.
    pub(crate) async fn stop_daemon(&self, grace: Duration) -> Option<StoppedDaemon> {
        self.group.signal(Signal::SIGKILL);
        let strays = self.group.strays().await;
        let name = strays.name()?;
        self.incarnation.set_status(format!("has exited; waits for its daemon {name} to stop"));

        let was_killed = timeout(grace, terminate(&strays, &self.group)).await.is_err();
        if was_killed {
            self.group.strays().await.signal(Signal::SIGKILL);
        }
        Some(StoppedDaemon { name, was_killed })
    }

    async fn warn_of_daemon(&self) {
        if let Some(name) = self.group.strays().await.name() {
            let ward = &*self.incarnation.ward;
            tracing::warn!(ward, "its daemon {} runs on, and nothing watches or stops it", clean(&name));
        }
    }

    /// After the program has exited: kills what is left of its group, and reads the rest of its output.
    pub(crate) async fn finish(self, output: impl FusedFuture<Output = ()>) {
        drop(self);
        if !output.is_terminated() {
            let _ = timeout(OUTPUT_TIMEOUT, output).await;
        }
    }

    /// Stops the program. Meanwhile it may ask for more time, and another stop order may shorten the grace.
    pub(crate) async fn stop(
        mut self,
        grace: Duration,
        stop: &mut StopSignal,
        mut output: impl FusedFuture<Output = ()> + Unpin,
        last_words: impl FnOnce() -> LastWords,
    ) -> Ended {
        let Self { program, incarnation, .. } = self;
        // A predecessor may have sent it, and many programs quit at once at the second one.
        if !std::mem::replace(&mut self.child.state.lock().has_stop_signal, true) {
            self.group.send_stop_signal(program);
        }
        let mut by = Instant::now().checked_add(grace);
        let mut more_orders = true;
        let (child, group) = (&mut self.child, &self.group);
        let mut daemon = None;
        let awaited = &mut daemon;
        let mut ended = Box::pin(async move {
            drop(child.wait().await);
            // A start script ends at once. The program that it has started has got the signal, too.
            if !program.stops_children {
                group_emptied(group.id()).await;
            }
            let strays = group.strays().await;
            if let Some(name) = strays.name() {
                *awaited = Some(name);
                terminate(&strays, group).await;
            }
        });
        let ended_well = loop {
            tokio::select! {
                () = &mut ended => break true,
                () = &mut output => {}
                messages = next_messages(&mut self.socket, group) => for message in messages {
                    match message {
                        Message::Extend(time) => by = by.map(|by| extended(by, time)),
                        Message::Status(text) => incarnation.set_status(format!("stopping; {text}")),
                        _ => {}
                    }
                },
                changed = stop.changed(), if more_orders => {
                    more_orders = changed.is_ok();
                    let sooner = stop.borrow_and_update().and_then(|order| Instant::now().checked_add(order.grace));
                    by = by.into_iter().chain(sooner).min();
                }
                () = sleep_until(by.unwrap_or_else(Instant::now)), if by.is_some() => break false,
            }
        };
        drop(ended);
        // Kills what is left of the group, including the program if its grace is over.
        self.group.signal(Signal::SIGKILL);
        if !ended_well {
            self.group.strays().await.signal(Signal::SIGKILL);
        }
        if ended_well || timeout(REAP_TIMEOUT, self.child.wait()).await.is_ok() {
            if !output.is_terminated() {
                let _ = timeout(OUTPUT_TIMEOUT, &mut output).await;
            }
            let unclean_stop = match self.child.wait().await {
                _ if !ended_well && let Some(name) = daemon => Some(daemon_killed(&name).into()),
                _ if !ended_well => Some(NodeError::Killed { program: program.name() }.into()),
                Ok(status) if !program.stopped_well(status) => {
                    Some(FailureReport { program, incarnation }.failed_stop(status, last_words()))
                }
                _ => None,
            };
            return Ended { unclean_stop, ..Ended::new(v1::ExitKind::Stopped) };
        }
        let Self { mut child, group, .. } = self;
        let leftover = async move {
            drop(child.wait().await);
            drop(group);
        };
        Ended { leftover: Some(Box::pin(leftover)), ..Ended::new(v1::ExitKind::Abandoned) }
    }
}

/// Turns the failure of a program into the end of an incarnation.
pub(crate) struct FailureReport<'a> {
    pub(crate) program: &'a Program,
    pub(crate) incarnation: &'a Incarnation,
}

impl FailureReport<'_> {
    pub(crate) fn with_output(&self, error: Error, output: LastWords) -> Error {
        error.of_program(&format!("{} ({})", self.incarnation.ward, self.program.name()), output.lines)
    }

    fn program_ended(&self, status: String, output: LastWords) -> Error {
        self.with_output(NodeError::ProgramEnded { program: self.program.name(), status }.into(), output)
    }

    /// The error of a program that has stalled, with what it is doing.
    async fn stalled(&self, tail: &Tail, source: Source<'_>, grace: Duration) -> Option<Error> {
        let (group, output) = (self.incarnation.program_group()?, tail.last_words(source));
        let found = inspect::program(group, self.program, tail, source, grace).await;
        let does = found.does.as_deref().unwrap_or("it could not be inspected in time");
        let error = NodeError::Stalled(format!("{does}{}", found.at));
        Some(self.with_output(error.into(), output).doing(found.activities))
    }

    pub(crate) fn start_failed(&self, error: StartError) -> Ended {
        Ended::new(v1::ExitKind::StartFailed).with_error(self.with_output(error.into(), LastWords::default()))
    }

    /// The kernel only counts its kills. A shell exits with 137 if its child got SIGKILL.
    fn is_kill_by_kernel(&self, status: ExitStatus) -> bool {
        let is_kill = status.signal() == Some(Signal::SIGKILL as i32) || status.code() == Some(137);
        is_kill && self.incarnation.home.machine.kills_within(KILL_NOTICED_WITHIN) > 0
    }

    fn out_of_memory(&self, status: ExitStatus, output: LastWords) -> Ended {
        let memory = self.incarnation.home.machine.memory(Duration::ZERO);
        let used_up = memory.map_or_default(|it| format!(", because {} were used up", it.whole()));
        let status = format!("{status}: the kernel has killed it for lack of memory (OOM){used_up}");

        let ended = Ended { is_out_of_memory: true, ..Ended::new(v1::ExitKind::Failed) };
        ended.with_error(self.program_ended(status, output))
    }

    pub(crate) fn classify_exit(
        &self,
        status: io::Result<ExitStatus>,
        output: impl FnOnce() -> LastWords,
    ) -> Ended {
        let status = match status {
            Ok(status) if self.program.ended_well(status) => return Ended::new(v1::ExitKind::Done),
            Ok(status) if self.is_kill_by_kernel(status) => return self.out_of_memory(status, output()),
            Ok(status) => match StartError::behind_exit(self.program, status.code()) {
                Some(error) => return self.start_failed(error),
                None => status.to_string(),
            },
            Err(error) => error.to_string(),
        };
        let output = output();
        let why = output.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
        Ended::new(v1::ExitKind::Failed).with_error(self.program_ended(format!("{status}{why}"), output))
    }

    /// Like [`classify_exit`](Self::classify_exit), and tells if a daemon had to be killed.
    pub(crate) fn classify_exit_with(
        &self,
        daemon: Option<StoppedDaemon>,
        status: io::Result<ExitStatus>,
        output: impl FnOnce() -> LastWords,
    ) -> Ended {
        let Some(killed) = daemon.filter(|it| it.was_killed).map(|it| daemon_killed(&it.name)) else {
            return self.classify_exit(status, output);
        };
        let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let error = self.program_ended(format!("{status}, and {killed}"), output());
        Ended::new(v1::ExitKind::Failed).with_error(error)
    }

    /// A permanent program has put itself in the background.
    fn ended_before(&self, daemon: &StoppedDaemon) -> Ended {
        let how = if daemon.was_killed { "killed" } else { "stopped" };
        let status = format!("success, so its daemon {} was {how}; run it in the foreground", daemon.name);
        let error = NodeError::ProgramEnded { program: self.program.name(), status };
        Ended::new(v1::ExitKind::Failed).with_error(error.into())
    }

    fn failed_stop(&self, status: ExitStatus, output: LastWords) -> Error {
        let why = output.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
        self.program_ended(format!("{status} when it was told to stop{why}"), output)
    }
}
