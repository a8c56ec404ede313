//! The guard is a small process beside the node. If the node is killed, the guard kills what the programs of
//! the node have started. The kernel kills only the programs themselves (see
//! [`parent_death`](super::parent_death)).
//!
//! The guard is a shell in a process group of its own. It ignores signals, and reads from a pipe which
//! process groups exist. When the node ends, however that happens, its end of the pipe closes. The guard then
//! sends SIGKILL to every group that is still listed, and exits. After a clean shutdown, the list is empty.
//!
//! The node can be killed between the start of a program and the message with its process group. So each
//! program has a unique mark in its environment, and the guard learns the mark before the program starts. It
//! can then find the program in `/proc`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Display,
    io::{self, ErrorKind, PipeWriter, Write as _},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    time::timeout,
};
use wardkeep_proto::{backoff::doubling, new_id, sync::Mutex};

use super::ProcessStats;
use crate::handover::ProcessState;

/// The guard's program. It reads these lines:
///
/// * `? MARK`: a program with this mark is about to start.
/// * `+ GROUP`: the program has started and leads this process group.
/// * `- GROUP`: the group has ended.
///
/// An incomplete last line is ignored. When the pipe closes, a program that was being started already has its
/// own environment, and therefore its mark: until exec, the forked process still holds the pipe open.
const SCRIPT: &str = r#"
set -f
trap '' HUP INT QUIT TERM PIPE ALRM USR1 USR2 TSTP TTIN TTOU
groups=' ' mark=
while read -r sign group; do
  case $sign in
  '?') mark=$group ;;
  +) groups="$groups$group " mark= ;;
  -) case $groups in *" $group "*) groups="${groups%%" $group "*} ${groups#*" $group "}" ;; esac ;;
  esac
done
for group in $groups; do kill -s KILL -- "-$group"; done
[ "$mark" ] || exit 0
set +f
grep -lzxF "WARDKEEP_PROGRAM=$mark" /proc/[0-9]*/environ | while IFS=/ read -r _ _ leader _; do
  kill -s KILL -- "-$leader"
done
"#;

/// Environment variable with the mark of a program. Everything that the program starts inherits it.
const MARK_VARIABLE: &str = "WARDKEEP_PROGRAM";

const SHELL: &str = "/bin/sh";

/// How long the guard may take to exit when it is no longer needed.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of process groups that are remembered after they have ended. Orphans from these groups are reaped a
/// moment later.
const MAX_PAST_GROUPS: usize = 256;

/// How often a guard that has ended unexpectedly is replaced.
const MAX_REPLACEMENTS: u32 = 5;

/// Starts programs, and keeps the guard process informed about them. See the [module](self). The guard
/// process starts with the first program.
#[derive(Debug, Default)]
pub(crate) struct Guard(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The process groups of running programs.
    groups: BTreeSet<i32>,
    /// The processes of wards, by PID. A successor takes these over.
    of_wards: BTreeMap<i32, Arc<Mutex<ProcessState>>>,
    /// The process groups that have ended most recently, oldest first.
    past_groups: VecDeque<i32>,
    process: Option<GuardProcess>,
    /// How many guard processes have ended unexpectedly.
    losses: u32,
    /// No guard process can be started, or too many have ended. Do not try again.
    unavailable: bool,
}

/// A running guard process.
#[derive(Debug)]
struct GuardProcess {
    shell: Child,
    pipe: PipeWriter,
    /// Lines for which the pipe had no room yet.
    unwritten: Vec<u8>,
}

/// The process group of a program. Dropping it kills what is left of the group.
#[derive(Debug)]
pub(crate) struct Group {
    id: Pid,
    guard: Arc<Guard>,
}

impl Guard {
    /// Starts a program that leads a process group of its own.
    ///
    /// The state stays locked until the program is registered. Otherwise [`Self::owns_process`] could be
    /// asked about a program that ends at once, and the program would be reaped as an orphan.
    ///
    /// # Errors
    /// Fails if the program cannot be started.
    pub(crate) fn start(self: &Arc<Self>, mut command: Command) -> io::Result<(Child, Group)> {
        let mark = new_id();
        let mut state = self.0.lock();
        state.ensure_started();
        state.send('?', mark);
        let child = command.env(MARK_VARIABLE, mark.to_string()).spawn()?;
        let leader = child.id().map(u32::cast_signed);
        let leader =
            leader.ok_or_else(|| io::Error::other("the process ended before it could be watched"))?;
        state.groups.insert(leader);
        state.send('+', leader);
        drop(state);
        Ok((child, Group { id: Pid::from_raw(leader), guard: self.clone() }))
    }

    /// Takes over a group from a predecessor. The guard process is not told: it would kill the group if this successor failed.
    pub(crate) fn adopt(self: &Arc<Self>, leader: i32) -> Group {
        Group { id: Pid::from_raw(leader), guard: self.clone() }
    }

    /// `None` if the process has ended.
    pub(crate) fn state_of(&self, leader: i32) -> Option<ProcessState> {
        Some(self.0.lock().of_wards.get(&leader)?.lock().clone())
    }

    /// Leaves the processes of wards to a successor, and kills all others, such as probes.
    pub(crate) async fn hand_over(&self) {
        let process = {
            let mut state = self.0.lock();
            for group in state.groups.iter().filter(|group| !state.of_wards.contains_key(group)) {
                let _ = killpg(Pid::from_raw(*group), Signal::SIGKILL);
            }
            state.unavailable = true;
            state.process.take()
        };
        // Its pipe is still open, so it kills nothing.
        if let Some(mut process) = process {
            let _ = timeout(STOP_TIMEOUT, process.shell.kill()).await;
        }
    }

    /// Writes lines that had to wait, and replaces a guard process that has ended. Call it at intervals.
    pub(crate) fn maintain(&self) {
        let mut state = self.0.lock();
        if let Some(process) = &mut state.process {
            let ended = !matches!(process.shell.try_wait(), Ok(None));
            if ended || write(&process.pipe, &mut process.unwritten).is_err() {
                state.replace();
            }
        }
    }

    /// Whether a child of this process is a program or the guard process. Such children must not be reaped as
    /// orphans.
    pub(crate) fn owns_process(&self, pid: i32) -> bool {
        let state = self.0.lock();
        let shell = state.process.as_ref().and_then(|process| process.shell.id());
        state.groups.contains(&pid) || shell.is_some_and(|shell| shell.cast_signed() == pid)
    }

    /// Whether this process group belongs to a program, or belonged to one that has ended recently.
    pub(crate) fn owns_group(&self, group: i32) -> bool {
        let state = self.0.lock();
        state.groups.contains(&group) || state.past_groups.contains(&group)
    }

    /// Ends the guard process and waits for it. It kills the groups that are still listed.
    pub(crate) async fn dismiss(&self) {
        let Some(GuardProcess { mut shell, pipe, .. }) = self.0.lock().process.take() else { return };
        drop(pipe);
        if timeout(STOP_TIMEOUT, shell.wait()).await.is_err() {
            let _ = shell.start_kill();
            let _ = timeout(STOP_TIMEOUT, shell.wait()).await;
        }
    }
}

impl State {
    /// Starts the guard process if there is none.
    fn ensure_started(&mut self) {
        if self.process.is_some() || self.unavailable {
            return;
        }
        match GuardProcess::start(&self.groups) {
            Ok(process) => self.process = Some(process),
            Err(error) => {
                self.unavailable = true;
                // If PID 1 ends, the kernel kills everything else in its PID namespace, so no guard is
                // needed.
                if std::process::id() != 1 {
                    tracing::warn!(
                        "cannot start {SHELL} ({error}): if this node is killed, what its programs have \
                         started keeps running; install {SHELL} or run the node as PID 1"
                    );
                }
            }
        }
    }

    /// Writes a line for the guard process. See [`SCRIPT`].
    fn send(&mut self, sign: char, of: impl Display) {
        let Some(process) = &mut self.process else { return };
        // Writing to a `Vec` cannot fail.
        let _ = writeln!(process.unwritten, "{sign} {of}");
        if write(&process.pipe, &mut process.unwritten).is_err() {
            self.replace();
        }
    }

    fn replace(&mut self) {
        // Dropping the old process lets the runtime reap it.
        self.process = None;
        self.losses += 1;
        if self.losses > MAX_REPLACEMENTS {
            self.unavailable = true;
            tracing::warn!("the guard process has ended {} times and is not replaced again", self.losses);
            return;
        }
        tracing::warn!("the guard process has ended and is being replaced");
        self.ensure_started();
    }
}

impl GuardProcess {
    fn start(groups: &BTreeSet<i32>) -> io::Result<Self> {
        let (read, pipe) = io::pipe()?;
        // Nonblocking, because the node must never wait for the guard. Both ends are close-on-exec.
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let mut unwritten = Vec::new();
        for group in groups {
            let _ = writeln!(unwritten, "+ {group}");
        }
        // Written before the guard starts, so that it knows all groups even if this process is killed at
        // once.
        write(&pipe, &mut unwritten)?;
        let shell = Command::new(SHELL)
            .args(["-c", SCRIPT, "wardkeep-guard"])
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::from(read))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { shell, pipe, unwritten })
    }
}

/// Writes as much as the pipe has room for. Fails if nobody reads from the pipe any more.
fn write(mut pipe: &PipeWriter, text: &mut Vec<u8>) -> io::Result<()> {
    while !text.is_empty() {
        match pipe.write(text) {
            Ok(written) => drop(text.drain(..written)),
            Err(e) if e.kind() == ErrorKind::WouldBlock => break,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Returns when only zombies are left of a group. The kernel does not announce that.
pub(crate) async fn group_emptied(id: Pid) {
    let mut looks = 0;
    let is_alive = move || ProcessStats::take().is_ok_and(|all| all.usage(id.as_raw()).processes > 0);
    while killpg(id, None).is_ok() && tokio::task::spawn_blocking(is_alive).await.unwrap_or(false) {
        tokio::time::sleep(doubling(Duration::from_millis(5)..=Duration::from_millis(200), looks)).await;
        looks += 1;
    }
}

impl Group {
    pub(crate) fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to all processes of the group. Does nothing if none is left.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = killpg(self.id, signal);
    }

    /// Lets [`Guard::state_of`] find the state of its leader, for as long as the group exists.
    pub(crate) fn keep_state(&self, state: ProcessState) -> Arc<Mutex<ProcessState>> {
        let state = Arc::new(Mutex::new(state));
        self.guard.0.lock().of_wards.insert(self.id.as_raw(), state.clone());
        state
    }

    /// Sends a signal to the program itself. Do not call it after the program was reaped: its PID may then
    /// belong to another process.
    pub(crate) fn signal_leader(&self, signal: Signal) {
        let _ = kill(self.id, signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let mut state = self.guard.0.lock();
        state.groups.remove(&self.id.as_raw());
        state.of_wards.remove(&self.id.as_raw());
        if state.past_groups.len() >= MAX_PAST_GROUPS {
            state.past_groups.pop_front();
        }
        state.past_groups.push_back(self.id.as_raw());
        state.send('-', self.id.as_raw());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleepers() -> Command {
        let mut command = Command::new(SHELL);
        command.args(["-c", "sleep 1000 & sleep 1000 & wait"]).process_group(0).kill_on_drop(true);
        command
    }

    fn group_of_sleepers() -> (Child, Pid) {
        let child = sleepers().spawn().unwrap();
        let pid = Pid::from_raw(child.id().unwrap().cast_signed());
        (child, pid)
    }

    #[tokio::test]
    async fn only_listed_groups_are_killed_when_the_pipe_closes() {
        let guard = Arc::new(Guard::default());
        let (mut kept, kept_id) = group_of_sleepers();
        let (mut ended, ended_id) = group_of_sleepers();
        guard.0.lock().ensure_started();
        for (id, sign) in [(kept_id, '+'), (ended_id, '+'), (kept_id, '-')] {
            guard.0.lock().send(sign, id.as_raw());
        }
        guard.dismiss().await;
        assert!(!timeout(Duration::from_secs(10), ended.wait()).await.unwrap().unwrap().success());
        assert!(kept.try_wait().unwrap().is_none());
        killpg(kept_id, Signal::SIGKILL).unwrap();
    }

    /// Simulates a node that is killed right after it has started a program.
    #[tokio::test]
    async fn a_program_that_was_just_being_started_is_found_by_its_mark() {
        let guard = Arc::new(Guard::default());
        guard.0.lock().ensure_started();
        let marks = [(); 3].map(|()| new_id());
        let mut begun = marks.map(|mark| sleepers().env(MARK_VARIABLE, mark.to_string()).spawn().unwrap());
        guard.0.lock().send('?', marks[0]);
        guard.0.lock().send('+', i32::MAX);
        guard.0.lock().send('-', i32::MAX);
        guard.0.lock().send('?', marks[1]);
        guard.dismiss().await;
        let ended = timeout(Duration::from_secs(10), begun[1].wait()).await.unwrap().unwrap();
        assert!(!ended.success());
        for other in [0, 2] {
            assert!(begun[other].try_wait().unwrap().is_none());
            killpg(Pid::from_raw(begun[other].id().unwrap().cast_signed()), Signal::SIGKILL).unwrap();
        }
    }

    #[tokio::test]
    async fn a_guard_that_was_killed_is_replaced_and_knows_all_groups() {
        let guard = Arc::new(Guard::default());
        let (mut child, group) = guard.start(sleepers()).unwrap();
        let id = group.id();
        let first = guard.0.lock().process.as_ref().unwrap().shell.id().unwrap();
        kill(Pid::from_raw(first.cast_signed()), Signal::SIGKILL).unwrap();
        let replaced = async {
            while guard.0.lock().process.as_ref().and_then(|process| process.shell.id()) == Some(first) {
                guard.maintain();
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(10), replaced).await.unwrap();
        assert!(guard.owns_process(id.as_raw()) && !guard.owns_process(first.cast_signed()));
        guard.dismiss().await;
        timeout(Duration::from_secs(10), child.wait()).await.unwrap().unwrap();
        drop(group);
    }

    #[tokio::test]
    async fn a_guard_that_does_not_read_does_not_block_the_node() {
        let guard = Arc::new(Guard::default());
        guard.0.lock().ensure_started();
        let shell = guard.0.lock().process.as_ref().unwrap().shell.id().unwrap();
        let shell = Pid::from_raw(shell.cast_signed());
        kill(shell, Signal::SIGSTOP).unwrap();
        // No process group can have this ID.
        for _ in 0..20_000 {
            guard.0.lock().send('+', i32::MAX);
            guard.0.lock().send('-', i32::MAX);
        }
        assert!(!guard.0.lock().process.as_ref().unwrap().unwritten.is_empty());
        kill(shell, Signal::SIGCONT).unwrap();
        let caught_up = async {
            while !guard.0.lock().process.as_ref().unwrap().unwritten.is_empty() {
                guard.maintain();
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(30), caught_up).await.unwrap();
        guard.dismiss().await;
    }
}
