//! The guard is a small process beside the node. If the node is killed, the guard stops its programs.
//!
//! It is a [shell] in a process group of its own. It ignores signals, and reads from a pipe which process groups
//! exist. When the node ends, however that happens, its end of the pipe closes. The guard then gives the programs of
//! wards their stop signal and their grace, kills every group that is still listed, and exits. After a clean shutdown,
//! the list is empty. The next process of the node waits for these [earlier] programs.
//!
//! A shell cannot receive open files, so a new guard takes over after each start of a ward's program. A program whose
//! [lifeline](super::parent_death) no guard holds is killed by the kernel.
//!
//! The node can be killed between the start of a program and the message with its process group. So each
//! program has a unique mark in its environment, and the guard learns the mark before the program starts. It
//! can then find the program in `/proc`.

mod earlier;
mod shell;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Display,
    io,
    sync::Arc,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    sync::Notify,
    time::timeout,
};
use wardkeep_proto::{backoff::doubling, new_id, sync::Mutex};
use wardkeep_server::upgrade;

pub use self::shell::HowToStop;
use self::{
    earlier::Earlier,
    shell::{Guarded, SHELL, Shell},
};
use super::{
    ProcessStats, Program,
    strays::{Scanner, Strays},
};
use crate::handover::ProcessState;

/// Environment variable with the mark of a program. Everything that the program starts inherits it.
const MARK_VARIABLE: &str = "WARDKEEP_PROGRAM";

/// How long the guard may take to exit when it is no longer needed.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of process groups that are remembered after they have ended. Orphans from these groups are reaped a
/// moment later.
const MAX_PAST_GROUPS: usize = 256;

/// Starts programs, and keeps the guard process informed about them. See the [module](self). The guard
/// process starts with the first program.
#[derive(Debug, Default)]
pub struct Guard {
    state: Mutex<State>,
    outdated: Notify,
    scanner: Scanner,
}

#[derive(Debug, Default)]
struct State {
    /// The same in each process of this node.
    node: String,
    /// The process groups of programs that this process has started.
    groups: BTreeSet<i32>,
    /// The processes of wards by PID, with their slots. A successor takes these over.
    of_wards: BTreeMap<i32, (u32, Arc<Mutex<ProcessState>>)>,
    /// The process groups that have ended most recently, oldest first.
    past_groups: VecDeque<i32>,
    shell: Option<Shell>,
    /// The guard process is missing, or does not know all programs. The machine may be short of something.
    has_failed: bool,
    /// There is no shell, or a successor has the programs.
    is_off: bool,
    /// `None` until the first start of a ward's program.
    earlier: Option<Vec<Earlier>>,
}

/// The process group of a program. Dropping it kills what is left of the group.
#[derive(Debug)]
pub struct Group {
    id: Pid,
    guard: Arc<Guard>,
}

impl Guard {
    /// Call it before the first start. `node` has to be the same after a restart.
    pub fn set_node(&self, node: &str) {
        node.clone_into(&mut self.state.lock().node);
    }

    /// Starts a program that leads a process group of its own.
    ///
    /// The state stays locked until the program is registered. Otherwise [`Self::owns_process`] could be
    /// asked about a program that ends at once, and the program would be reaped as an orphan.
    ///
    /// # Errors
    /// Fails if the program cannot be started.
    pub(crate) fn start(self: &Arc<Self>, mut command: Command) -> io::Result<(Child, Group)> {
        let mark = new_id();
        let mut state = self.state.lock();
        if state.shell.is_none() && state.of_wards.is_empty() && !state.has_failed {
            state.start_shell(&[]);
        }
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

    /// Takes over a group from a predecessor.
    pub(crate) fn adopt(self: &Arc<Self>, leader: i32) -> Group {
        Group { id: Pid::from_raw(leader), guard: self.clone() }
    }

    /// `None` if the process has ended.
    pub fn state_of(&self, leader: i32) -> Option<ProcessState> {
        Some(self.state.lock().of_wards.get(&leader)?.1.lock().clone())
    }

    /// Says why a ward's program must not start yet: one of a killed process of this node is still stopping.
    pub fn wait_for_earlier(&self, ward: &str) -> Option<String> {
        let State { node, earlier, .. } = &mut *self.state.lock();
        let group = Earlier::of_ward(earlier.get_or_insert_with(|| Earlier::find(node)), ward)?;
        Some(format!("waits until PID {group} has stopped; it was running when wardkeep was killed"))
    }

    /// Asks for a call of [`renew`](Self::renew), because a ward is to be stopped in another way.
    pub fn outdate(&self) {
        self.outdated.notify_one();
    }

    /// Completes when it is time to [`renew`](Self::renew) the guard. Cancel safe.
    pub async fn outdated(&self) {
        // A guard would stop the programs if this successor failed.
        upgrade::taken_over().await;
        self.outdated.notified().await;
    }

    pub fn is_needed(&self) -> bool {
        let state = self.state.lock();
        !state.groups.is_empty() || !state.of_wards.is_empty()
    }

    /// Replaces the guard process. `wards` is by slot. Call it on the thread of the control loop, which closes the files of programs.
    pub fn renew(&self, wards: &BTreeMap<u32, HowToStop>) {
        let mut state = self.state.lock();
        let describe = |(slot, process): &(u32, Arc<Mutex<ProcessState>>)| {
            Some(Guarded { how: wards.get(slot)?.clone(), process: process.lock().clone() })
        };
        let mut guarded = Vec::from_iter(state.of_wards.values().filter_map(describe));
        guarded.sort_by_key(|it| it.how.stage);
        state.start_shell(&guarded);
    }

    /// Leaves the processes of wards to a successor, and kills all others, such as probes.
    pub async fn hand_over(&self) {
        let shell = {
            let mut state = self.state.lock();
            for group in state.groups.iter().filter(|group| !state.of_wards.contains_key(group)) {
                let _ = killpg(Pid::from_raw(*group), Signal::SIGKILL);
            }
            state.is_off = true;
            state.shell.take()
        };
        if let Some(shell) = shell {
            let _ = timeout(STOP_TIMEOUT, shell.kill().wait()).await;
        }
    }

    /// Has a guard process replaced that has ended or could not start. Call it at intervals.
    pub fn maintain(&self) {
        let mut state = self.state.lock();
        if state.shell.take_if(Shell::has_ended).is_some() {
            tracing::warn!("the guard process has ended and is being replaced");
            state.has_failed = true;
        }
        if state.has_failed && !state.is_off {
            self.outdate();
        }
    }

    /// Whether a child of this process is a program or the guard process. Such children must not be reaped as
    /// orphans.
    pub fn owns_process(&self, pid: i32) -> bool {
        let state = self.state.lock();
        let shell = state.shell.as_ref().and_then(|shell| shell.process.id());
        state.groups.contains(&pid) || shell.is_some_and(|shell| shell.cast_signed() == pid)
    }

    /// Whether this process group belongs to a program, or belonged to one that has ended recently.
    pub fn owns_group(&self, group: i32) -> bool {
        let state = self.state.lock();
        state.groups.contains(&group) || state.past_groups.contains(&group)
    }

    /// Kills the groups that are still listed, and ends the guard process.
    pub async fn dismiss(&self) {
        let shell = {
            let mut state = self.state.lock();
            for group in state.groups.iter().chain(state.of_wards.keys()) {
                let _ = killpg(Pid::from_raw(*group), Signal::SIGKILL);
            }
            state.shell.take()
        };
        if let Some(shell) = shell {
            let _ = timeout(STOP_TIMEOUT, shell.kill().wait()).await;
        }
    }
}

impl State {
    fn start_shell(&mut self, guarded: &[Guarded]) {
        if self.is_off {
            return;
        }
        let groups = self.groups.iter().copied().chain(guarded.iter().map(|it| it.process.pid)).collect();
        match Shell::start(&self.node, &groups, guarded) {
            Ok(shell) => {
                // The runtime reaps it.
                drop(self.shell.replace(shell).map(Shell::kill));
                self.has_failed = false;
            }
            Err(error) => {
                // If PID 1 ends, the kernel kills everything else in its PID namespace, so no guard can help.
                if !self.has_failed && std::process::id() != 1 {
                    tracing::warn!(
                        "cannot start {SHELL} ({error}): if this node is killed, its programs get no grace"
                    );
                }
                self.has_failed = true;
                self.is_off = error.kind() == io::ErrorKind::NotFound;
            }
        }
    }

    /// [`Guard::maintain`] notices if the guard has ended.
    fn send(&mut self, sign: char, of: impl Display) {
        if let Some(shell) = &mut self.shell {
            let _ = shell.send(sign, of);
        }
    }
}

/// Returns when only zombies are left of a group. The kernel does not announce that.
pub async fn group_emptied(id: Pid) {
    let mut looks = 0;
    let is_alive = move || ProcessStats::take().is_ok_and(|all| all.usage(id.as_raw()).processes > 0);
    while killpg(id, None).is_ok() && tokio::task::spawn_blocking(is_alive).await.unwrap_or(false) {
        tokio::time::sleep(doubling(Duration::from_millis(5)..=Duration::from_millis(200), looks)).await;
        looks += 1;
    }
}

impl Group {
    pub fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to all processes of the group. Does nothing if none is left.
    pub fn signal(&self, signal: Signal) {
        let _ = killpg(self.id, signal);
    }

    /// What the program of a ward has started, and has left this group.
    pub async fn strays(&self) -> Strays {
        let mark = self.guard.state_of(self.id.as_raw()).map_or_default(|process| process.mark);
        self.guard.scanner.strays(mark, self.id).await
    }

    /// Makes it a group of the ward in this slot. [`Guard::state_of`] finds the state of its leader, for as long as it exists.
    pub(crate) fn keep_state(&self, slot: u32, state: ProcessState) -> Arc<Mutex<ProcessState>> {
        let state = Arc::new(Mutex::new(state));
        self.guard.state.lock().of_wards.insert(self.id.as_raw(), (slot, state.clone()));
        self.guard.outdate();
        state
    }

    /// Sends a program its stop signal. Do not call it after the program was reaped: its PID may then belong to
    /// another process.
    pub fn send_stop_signal(&self, program: &Program) {
        // First, so that a program that has got its signal gets no second one from the guard.
        self.guard.state.lock().send('!', self.id);
        if program.stops_children {
            let _ = kill(self.id, program.stop_signal);
        } else {
            self.signal(program.stop_signal);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let mut state = self.guard.state.lock();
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

    /// As the kernel does when the node is killed.
    async fn close_pipe(guard: &Guard) {
        let Shell { mut process, pipe, .. } = guard.state.lock().shell.take().unwrap();
        drop(pipe);
        process.wait().await.unwrap();
    }

    #[tokio::test]
    async fn only_listed_groups_are_killed_when_the_pipe_closes() {
        let guard = Arc::new(Guard::default());
        let (mut kept, kept_id) = group_of_sleepers();
        let (mut ended, ended_id) = group_of_sleepers();
        guard.renew(&BTreeMap::new());
        for (id, sign) in [(kept_id, '+'), (ended_id, '+'), (kept_id, '-')] {
            guard.state.lock().send(sign, id.as_raw());
        }
        close_pipe(&guard).await;
        assert!(!timeout(Duration::from_secs(10), ended.wait()).await.unwrap().unwrap().success());
        assert!(kept.try_wait().unwrap().is_none());
        killpg(kept_id, Signal::SIGKILL).unwrap();
    }

    /// Simulates a node that is killed right after it has started a program.
    #[tokio::test]
    async fn a_program_that_was_just_being_started_is_found_by_its_mark() {
        let guard = Arc::new(Guard::default());
        guard.renew(&BTreeMap::new());
        let marks = [(); 3].map(|()| new_id());
        let mut begun = marks.map(|mark| sleepers().env(MARK_VARIABLE, mark.to_string()).spawn().unwrap());
        guard.state.lock().send('?', marks[0]);
        guard.state.lock().send('+', i32::MAX);
        guard.state.lock().send('-', i32::MAX);
        guard.state.lock().send('?', marks[1]);
        close_pipe(&guard).await;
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
        let first = guard.state.lock().shell.as_ref().unwrap().process.id().unwrap();
        kill(Pid::from_raw(first.cast_signed()), Signal::SIGKILL).unwrap();
        let noticed = async {
            while timeout(Duration::from_millis(5), guard.outdated()).await.is_err() {
                guard.maintain();
            }
        };
        timeout(Duration::from_secs(10), noticed).await.unwrap();
        guard.renew(&BTreeMap::new());
        assert!(guard.owns_process(id.as_raw()) && !guard.owns_process(first.cast_signed()));
        close_pipe(&guard).await;
        timeout(Duration::from_secs(10), child.wait()).await.unwrap().unwrap();
        drop(group);
    }

    #[tokio::test]
    async fn a_guard_that_does_not_read_does_not_block_the_node() {
        let guard = Arc::new(Guard::default());
        guard.renew(&BTreeMap::new());
        let shell = guard.state.lock().shell.as_ref().unwrap().process.id().unwrap();
        let shell = Pid::from_raw(shell.cast_signed());
        kill(shell, Signal::SIGSTOP).unwrap();
        // No process group can have this ID.
        for _ in 0..20_000 {
            guard.state.lock().send('+', i32::MAX);
            guard.state.lock().send('-', i32::MAX);
        }
        assert!(!guard.state.lock().shell.as_ref().unwrap().unwritten.is_empty());
        kill(shell, Signal::SIGCONT).unwrap();
        let caught_up = async {
            while !guard.state.lock().shell.as_ref().unwrap().unwritten.is_empty() {
                guard.maintain();
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(30), caught_up).await.unwrap();
        guard.dismiss().await;
    }
}
