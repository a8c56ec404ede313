//! Starts the guard's shell script, and sends it the process groups to stop.

use std::{
    collections::BTreeSet,
    fmt::{self, Display},
    io::{self, ErrorKind, PipeWriter, Write as _},
    os::fd::RawFd,
    process::Stdio,
    time::Duration,
};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    sys::signal::Signal,
};
use tokio::process::{Child, Command};
use wardkeep_server::process_state::keep_open;

use crate::{handover::ProcessState, state_dir::digest};

pub(super) const SHELL: &str = "/bin/sh";

/// The first argument of [`SCRIPT`]. Then come the node's identity, its PID, and each [`Guarded`] in the order of the stages.
/// A node of a later release reads them, too.
pub(super) const NAME: &str = "wardkeep-guard";

/// The guard's program. It reads these lines:
///
/// * `? MARK`: a program with this mark is about to start.
/// * `+ GROUP`: the program has started and leads this process group.
/// * `! GROUP`: it has got its stop signal. Many programs quit at once at a second one.
/// * `- GROUP`: the group has ended.
///
/// An incomplete last line is ignored. When the pipe closes, a program that was being started already has its
/// own environment, and therefore its mark: until exec, the forked process still holds the pipe open.
const SCRIPT: &str = r#"
set -f
trap '' HUP INT QUIT TERM PIPE ALRM USR1 USR2 TSTP TTIN TTOU
groups=' ' stopping=' ' mark=
while read -r sign group; do
  case $sign in
  '?') mark=$group ;;
  +) groups="$groups$group " mark= ;;
  !) stopping="$stopping$group " ;;
  -) case $groups in *" $group "*) groups="${groups%%" $group "*} ${groups#*" $group "}" ;; esac ;;
  esac
done
shift 2
for group in $groups; do
  case " $*" in *" $group,"*) ;; *) kill -s KILL -- "-$group" ;; esac
done
set +f
[ -z "$mark" ] || grep -lzxF "WARDKEEP_PROGRAM=$mark" /proc/[0-9]*/environ | while IFS=/ read -r _ _ leader _; do
  kill -s KILL -- "-$leader"
done
load() {
  IFS=,
  set -- $1
  unset IFS
  group=$1 stage=$3 target=$4 signal=$5 grace=$6 pipes=$7 limit=$8
  case $stopping in *" $group "*) signal=0 ;; esac
  case $groups in *" $group "*) ;; *) false ;; esac
}
clock() {
  read -r now _ </proc/uptime
  now=$((${now%.*} * 100 + 1${now#*.}))
}
runs() {
  read -r stat <"/proc/$group/stat" && case ${stat##*) } in [!ZX]*) return ;; esac
  [ "$target" != "$group" ] && kill -s 0 -- "$target" || return
  grep -qsE "\) [^ZX] [0-9]+ $group " /proc/[0-9]*/stat || [ $? != 1 ]
}
strays() {
  grep -ls "^Max file locks  *$limit " /proc/[0-9]*/limits | while IFS=/ read -r _ _ pid _; do
    read -r stat <"/proc/$pid/stat" && case ${stat##*) } in [!ZX]*) echo "$pid" ;; esac
  done
}
stop() {
  kill -s "$signal" -- "$target"
  clock
  end=$((now + grace))
  while [ "$now" -lt "$end" ] && runs; do sleep 0.05; clock; done
  kill -s KILL -- "-$group"
  [ "$limit" != 0 ] || return
  kill -s TERM $(strays)
  while [ "$now" -lt "$end" ] && [ -n "$(strays)" ]; do sleep 0.05; clock; done
  kill -s KILL $(strays)
}
for program; do
  load "$program" && for pipe in $pipes; do cat "/proc/self/fd/$pipe" & done
done
stops= last=0
for program; do
  load "$program" || continue
  [ "$stage" = "$last" ] || [ -z "$stops" ] || { wait $stops; stops=; }
  stop &
  stops="$stops $!" last=$stage
done
[ -z "$stops" ] || wait $stops
kill -s KILL 0
"#;

/// How the processes of a ward are stopped.
#[derive(Clone, Debug)]
pub struct HowToStop {
    pub ward: String,
    /// It is stopped when all with a lower number have ended.
    pub stage: usize,
    pub signal: Signal,
    pub stops_children: bool,
    pub grace: Duration,
}

/// A process of a ward. The guard holds its lifeline, so that it outlives the node, and its output, so that it can print then.
pub(super) struct Guarded {
    pub(super) how: HowToStop,
    pub(super) process: ProcessState,
}

impl Guarded {
    fn pipes(&self) -> impl Iterator<Item = RawFd> {
        self.process.stdout.iter().chain(&self.process.stderr).map(|stream| stream.pipe)
    }
}

/// As an argument of [`SCRIPT`].
impl Display for Guarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = self.process.pid;
        let ward = digest([self.how.ward.as_str()]);
        let stage = self.how.stage;
        let target = if self.how.stops_children { group } else { -group };
        let signal = if self.process.has_stop_signal {
            "0"
        } else {
            self.how.signal.as_str().trim_start_matches("SIG")
        };
        let centiseconds = (self.how.grace.as_millis() / 10).min(u32::MAX.into());

        write!(f, "{group},{ward},{stage},{target},{signal},{centiseconds},")?;
        self.pipes().try_for_each(|pipe| write!(f, "{pipe} "))?;
        write!(f, ",{}", self.process.mark)
    }
}

/// A running guard process.
#[derive(Debug)]
pub(super) struct Shell {
    pub(super) process: Child,
    pub(super) pipe: PipeWriter,
    /// Lines for which the pipe had no room yet.
    pub(super) unwritten: Vec<u8>,
}

impl Shell {
    pub(super) fn start(node: &str, groups: &BTreeSet<i32>, guarded: &[Guarded]) -> io::Result<Self> {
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

        let mut command = Command::new(SHELL);
        command.args(["-c", SCRIPT, NAME, node, &std::process::id().to_string()]);
        command.args(guarded.iter().map(Guarded::to_string));
        command.env_clear().current_dir("/").process_group(0);
        command.stdin(Stdio::from(read)).stdout(Stdio::null()).stderr(Stdio::null());
        let files = guarded.iter().flat_map(|it| it.pipes().chain(it.process.lifeline.iter().copied()));
        keep_open(command.as_std_mut(), files.collect());
        Ok(Self { process: command.spawn()?, pipe, unwritten })
    }

    /// Writes a line for [`SCRIPT`]. Fails if the guard has ended.
    pub(super) fn send(&mut self, sign: char, of: impl Display) -> io::Result<()> {
        // Writing to a `Vec` cannot fail.
        let _ = writeln!(self.unwritten, "{sign} {of}");
        write(&self.pipe, &mut self.unwritten)
    }

    /// Also writes the lines that had to wait.
    pub(super) fn has_ended(&mut self) -> bool {
        !matches!(self.process.try_wait(), Ok(None)) || write(&self.pipe, &mut self.unwritten).is_err()
    }

    /// Ends it before its pipe closes, so that it stops nothing.
    pub(super) fn kill(mut self) -> Child {
        let _ = self.process.start_kill();
        self.process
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
