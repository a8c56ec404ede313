//! Describes an external program and how to run it.

mod check;
pub(crate) mod executable;
mod probes;
mod serving;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::process::Command;
use wardkeep_proto::Error;
use wardkeep_server::process_state::{set_oom_score, start_clean};

use crate::{
    Describe, OutputLimits, Probe, Protocol, Serve, StartError,
    containers::Engine,
    env_file::{EnvFile, Variables},
    error::ProgramError,
    sd_notify,
    user::User,
};

/// An external program and how to run it, for `Ward::process` and
/// `WardContext::run`.
///
/// ```
/// use wardkeep_node::Program;
/// let solver = Program::new("/usr/bin/minisat").arg("-verb=0").env("TMPDIR", "/tmp");
/// ```
#[derive(Clone, Debug)]
pub struct Program {
    pub(crate) path: PathBuf,
    /// What is executed in place of `path`, which stays its name.
    pub(crate) real_path: Option<PathBuf>,
    pub(crate) args: Vec<OsString>,
    #[doc(hidden)]
    pub env: BTreeMap<OsString, OsString>,
    pub(crate) env_files: Vec<EnvFile>,
    /// The variables of `env` in which placeholders are plain text.
    pub(crate) literal_env: BTreeSet<String>,
    #[doc(hidden)]
    pub dir: Option<PathBuf>,
    #[doc(hidden)]
    pub user: Option<User>,
    #[doc(hidden)]
    pub max_memory: Option<u64>,
    /// `None`: that of the node.
    #[doc(hidden)]
    pub oom_score: Option<i32>,
    #[doc(hidden)]
    pub notify: bool,
    /// The pulse timeout that the program finds in `WATCHDOG_USEC`, as under systemd.
    #[doc(hidden)]
    pub watchdog: Option<Duration>,
    #[doc(hidden)]
    pub stop_signal: Signal,
    #[doc(hidden)]
    pub stops_children: bool,
    success_codes: Vec<u8>,
    success_signals: Vec<Signal>,
    #[doc(hidden)]
    pub output: OutputLimits,
    pub(crate) captures: usize,
    #[doc(hidden)]
    pub probe: Option<Probe>,
    #[doc(hidden)]
    pub serve: Option<Serve>,
    #[doc(hidden)]
    pub workers: Option<usize>,
    #[doc(hidden)]
    pub max_wait: Option<Duration>,
    /// `None`: if it has one copy.
    #[doc(hidden)]
    pub stop_first: Option<bool>,
    #[doc(hidden)]
    pub has_open_port: bool,
    /// Takes the place of its reflection.
    #[doc(hidden)]
    pub describe: Option<std::sync::Arc<dyn Describe>>,
    #[doc(hidden)]
    pub protocol: Protocol,
    /// Its copies are containers of this engine, and its command is not run.
    #[doc(hidden)]
    pub engine: Option<std::sync::Arc<dyn Engine>>,
    /// Whether it gets an address for its own calls, in `WARDKEEP_PROXY`. `None`: only if it runs as the node's user.
    #[doc(hidden)]
    pub uses_proxy: Option<bool>,
}

/// Signals that do not end a program by default.
const NOT_TERMINATING: [Signal; 6] =
    [Signal::SIGSTOP, Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU, Signal::SIGCONT, Signal::SIGCHLD];

/// Environment variables with which a service manager, or the previous image of this process, talks to the
/// node. Programs must not inherit them.
const NOT_INHERITED: [&str; 8] = [
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "LISTEN_FDS",
    "LISTEN_FDS_FIRST_FD",
    "LISTEN_FDNAMES",
    "LISTEN_PID",
    crate::handover::HELD_VARIABLE,
];

/// Has the address to which a program sends its own calls.
pub const PROXY_VARIABLE: &str = "WARDKEEP_PROXY";

fn misconfigured(why: &str) -> Error {
    ProgramError::Misconfigured(why.to_owned()).into()
}

/// The error for a wrong value of a setting.
fn wrong(key: &str, what: &str) -> Error {
    misconfigured(&format!("{key}: {what}"))
}

/// Parses the name of a signal that ends programs, with or without `SIG`.
fn signal(name: &str) -> Result<Signal, Error> {
    let full = if name.starts_with("SIG") { name.to_owned() } else { format!("SIG{name}") };
    let found = full.parse().ok().filter(|signal| !NOT_TERMINATING.contains(signal));
    found.ok_or_else(|| {
        let why = format!("{name:?} is not a signal that ends a program, such as \"SIGTERM\" or \"SIGINT\"");
        ProgramError::Misconfigured(why).into()
    })
}

fn is_among(name: &OsStr, names: &BTreeSet<String>) -> bool {
    name.to_str().is_some_and(|name| names.contains(name))
}

impl Program {
    /// Names the program by its path, or by a name that is looked up in `PATH`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            real_path: None,
            args: Vec::new(),
            env: BTreeMap::new(),
            env_files: Vec::new(),
            literal_env: BTreeSet::new(),
            dir: None,
            user: None,
            max_memory: None,
            oom_score: None,
            notify: false,
            watchdog: None,
            stop_signal: Signal::SIGTERM,
            stops_children: false,
            success_codes: Vec::new(),
            success_signals: Vec::new(),
            output: OutputLimits::default(),
            captures: 16 * 1024 * 1024,
            probe: None,
            serve: None,
            workers: None,
            max_wait: None,
            stop_first: None,
            has_open_port: false,
            describe: None,
            protocol: Protocol::Grpc,
            engine: None,
            uses_proxy: None,
        }
    }

    /// Adds an argument.
    #[must_use]
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Adds arguments.
    #[must_use]
    pub fn args(mut self, args: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable. The program also inherits those of the node.
    #[must_use]
    pub fn env(mut self, key: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        let key = key.into();
        self.literal_env.retain(|name| key != **name);
        self.env.insert(key, value.into());
        self
    }

    /// Adds a file with environment variables, in the format of docker-compose's `env_file`. It is read at each start. A
    /// relative path begins in the [working directory](Self::dir). Later files win over earlier ones, and [`env`](Self::env) over all.
    #[must_use]
    pub fn env_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.env_files.push(EnvFile { path: path.into(), is_required: true });
        self
    }

    /// Like [`env_file`](Self::env_file), for a file that may be missing.
    #[must_use]
    pub fn optional_env_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.env_files.push(EnvFile { path: path.into(), is_required: false });
        self
    }

    /// The variables that a start would add to those of the node now.
    ///
    /// # Errors
    /// Fails with [`StartError::EnvFile`] if a file cannot be read.
    pub fn variables(&self) -> Result<BTreeMap<OsString, OsString>, StartError> {
        Ok(self.resolved()?.env)
    }

    /// What is doubtful in its [files with variables](Self::env_file) now, such as a `$NAME` that is not set. Each line
    /// has file, line number and remedy. A ward logs them at each start. It is empty if a file has an error.
    pub fn env_file_warnings(&self) -> Vec<String> {
        self.read_env_files().map(|read| read.warnings).unwrap_or_default()
    }

    /// The [variables](Self::variables) in which `{port}` and `{socket}` are plain text.
    #[doc(hidden)]
    pub fn literal_variables(&self) -> BTreeSet<String> {
        self.resolved().map(|resolved| resolved.literal_env).unwrap_or_default()
    }

    fn read_env_files(&self) -> Result<Variables, StartError> {
        // The same order as in `base_command`.
        let outer = |name: &str| {
            if let Some(value) = self.env.get(OsStr::new(name)) {
                return value.to_str().map(str::to_owned);
            }
            match self.user.iter().flat_map(User::variables).find(|(known, _)| *known == name) {
                Some((_, value)) => Some(value.to_owned()),
                None => std::env::var(name).ok(),
            }
        };
        let mut read = Variables::default();
        let dir = self.dir.clone().unwrap_or_default();
        for file in &self.env_files {
            file.read(&dir, &outer, &mut read)
                .map_err(|what| StartError::EnvFile { program: self.name(), what })?;
        }
        Ok(read)
    }

    fn with_variables(&self, read: Variables) -> Self {
        let mut program = Self { env_files: Vec::new(), ..self.clone() };
        for (name, value) in read.values {
            if self.env.contains_key(OsStr::new(&name)) {
                continue;
            }
            if read.literal.contains(&name) {
                program.literal_env.insert(name.clone());
            }
            program.env.insert(name.into(), value.into());
        }
        program
    }

    /// The same program, with the variables that its files have now.
    #[doc(hidden)]
    pub fn resolved(&self) -> Result<Self, StartError> {
        Ok(self.with_variables(self.read_env_files()?))
    }

    /// Like [`resolved`](Self::resolved), and logs the warnings.
    #[doc(hidden)]
    pub fn resolved_for_start(&self, ward: &str) -> Result<Self, StartError> {
        let read = self.read_env_files()?;
        for warning in &read.warnings {
            tracing::warn!(%ward, "env_file: {warning}");
        }
        Ok(self.with_variables(read))
    }

    /// Another program with the variables, the directory and the user of this one.
    #[doc(hidden)]
    pub fn beside(&self, path: &OsStr, args: &[OsString]) -> Self {
        let Self { env, env_files, dir, user, .. } = self.clone();
        Self { env, env_files, dir, user, ..Self::new(path).args(args) }
    }

    /// Runs the program as another user: `"postgres"`, `"app:www-data"` or `"1000:1000"`. It gets that user's groups, and
    /// `HOME`, `USER` and `LOGNAME`.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if `/etc/passwd` or `/etc/group` has no such name, or if this process may not
    /// switch users.
    pub fn user(mut self, user: &str) -> Result<Self, Error> {
        self.user = Some(User::named(user).map_err(|what| wrong("user", &what))?);
        Ok(self)
    }

    /// Restarts the ward in order when its processes together take more memory than this. Pages that they share count
    /// once, and mapped files on disk do not count. If it [serves](Self::serves), the limit is for each copy. Memory
    /// is measured about every 2 s, so this is no hard limit.
    #[must_use]
    pub fn max_memory(mut self, bytes: u64) -> Self {
        self.max_memory = Some(bytes);
        self
    }

    /// Sets the working directory. By default, it is that of the node.
    #[must_use]
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// The program reports itself when it is ready, with `READY=1` (sd_notify(3)). By default, it counts as
    /// ready as soon as it has started.
    #[must_use]
    pub fn notifies(mut self) -> Self {
        self.notify = true;
        self
    }

    /// Sets the signal that asks the program to stop, by name (`SIGINT` or `INT`). The default is SIGTERM. If
    /// the program is still running after the grace period of its ward, it gets SIGKILL.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if there is no such signal, or if it does not end programs.
    pub fn stop_signal(mut self, name: &str) -> Result<Self, Error> {
        self.stop_signal = signal(name)?;
        Ok(self)
    }

    /// Counts this exit status as a success, in addition to 0. For example, a JVM exits with 143 after
    /// SIGTERM. This is systemd's `SuccessExitStatus`.
    #[must_use]
    pub fn succeeds_with(mut self, status: u8) -> Self {
        self.success_codes.push(status);
        self
    }

    /// Counts it as a success if this signal has ended the program, whoever sent it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::stop_signal`].
    pub fn succeeds_on(mut self, name: &str) -> Result<Self, Error> {
        self.success_signals.push(signal(name)?);
        Ok(self)
    }

    #[doc(hidden)]
    pub fn ended_well(&self, status: ExitStatus) -> bool {
        let is_good = |code: i32| self.success_codes.iter().any(|good| i32::from(*good) == code);
        let is_fine = |signal: i32| self.success_signals.iter().any(|good| *good as i32 == signal);
        status.success() || status.code().is_some_and(is_good) || status.signal().is_some_and(is_fine)
    }

    /// The same after its stop signal. A program without a handler dies of that, and a shell or a JVM then exits with 128 more.
    #[doc(hidden)]
    pub fn stopped_well(&self, status: ExitStatus) -> bool {
        let signal = self.stop_signal as i32;
        self.ended_well(status) || status.signal() == Some(signal) || status.code() == Some(128 + signal)
    }

    /// Sends the stop signal only to the program, which then has to stop its own children. By default, all
    /// processes of its group get the signal. In both cases, the rest of the group is killed when the program
    /// has ended or the grace period is over.
    #[must_use]
    pub fn stops_its_children(mut self) -> Self {
        self.stops_children = true;
        self
    }

    /// Sets how much of the output is kept for `wardkeep ward logs`, by default 1,000 lines and 256 KiB.
    /// `bytes` includes some overhead for each line.
    #[must_use]
    pub fn keeps_output(mut self, lines: usize, bytes: usize) -> Self {
        self.output = OutputLimits { lines, bytes, ..self.output };
        self
    }

    /// Sets how many bytes of the output are kept on disk if the node has a folder for
    /// it, by default 16 MiB. 0: none.
    #[must_use]
    pub fn keeps_output_on_disk(mut self, bytes: u64) -> Self {
        self.output.disk = bytes;
        self
    }

    /// Sets how many bytes of each output stream `WardContext::run` returns, by
    /// default 16 MiB. The rest is discarded.
    #[must_use]
    pub fn captures(mut self, bytes: usize) -> Self {
        self.captures = bytes;
        self
    }

    /// The user who may connect to its way out. `None` if it is to have none. The program must be [resolved](Self::resolved).
    #[doc(hidden)]
    pub fn user_of_way_out(&self) -> Option<u32> {
        let own = nix::unistd::geteuid().as_raw();
        let user = self.user.as_ref().map_or(own, |user| user.uid);
        let is_set =
            self.env.contains_key(OsStr::new(PROXY_VARIABLE)) || std::env::var_os(PROXY_VARIABLE).is_some();
        (!is_set && self.uses_proxy.unwrap_or(user == own)).then_some(user)
    }

    /// Whether an argument or a variable contains this placeholder.
    #[doc(hidden)]
    pub fn mentions(&self, placeholder: &str) -> bool {
        let variables = self.env.iter().filter(|(name, _)| !is_among(name, &self.literal_env));
        let mut texts = self.args.iter().chain(variables.map(|(_, value)| value));
        texts.any(|text| text.to_string_lossy().contains(placeholder))
    }

    /// Replaces a placeholder in all arguments, and in the variables that are not literal.
    #[doc(hidden)]
    pub fn filled(mut self, placeholder: &str, value: &str) -> Self {
        let variables = self.env.iter_mut().filter(|(name, _)| !is_among(name, &self.literal_env));
        for text in self.args.iter_mut().chain(variables.map(|(_, value)| value)) {
            if let Some(filled) = text.to_str().map(|text| text.replace(placeholder, value)) {
                *text = filled.into();
            }
        }
        self
    }

    /// The pulse timeout of its ward, if none is set.
    #[doc(hidden)]
    pub fn default_pulse_timeout(&self) -> Option<Duration> {
        // A copy that fails its probe is only avoided. All copies fail it while their database is away.
        if self.served().is_some() {
            return None;
        }
        self.probe.as_ref().map(|probe| probe.max_pulse_gap().saturating_mul(3))
    }

    /// Whether the program has to be able to send notifications, because it would otherwise never be ready or
    /// never pulse.
    #[doc(hidden)]
    pub fn needs_socket(&self) -> bool {
        self.notify || (self.watchdog.is_some() && self.probe.is_none())
    }

    /// The command for a process ward.
    #[doc(hidden)]
    pub fn command(&self, notify: Option<&sd_notify::Socket>) -> Command {
        let mut command = self.base_command();
        if let Some(timeout) = self.watchdog.filter(|_| self.probe.is_none() && self.served().is_none()) {
            command.env("WATCHDOG_USEC", timeout.as_micros().to_string());
        }
        if let Some(socket) = notify {
            command.env("NOTIFY_SOCKET", socket.path());
        }
        command
    }

    /// The command for a single request.
    pub(crate) fn base_command(&self) -> Command {
        let mut command = Command::new(self.real_path.as_ref().unwrap_or(&self.path));
        for key in NOT_INHERITED {
            command.env_remove(key);
        }
        start_clean(command.as_std_mut());
        if let Some(score) = self.oom_score {
            set_oom_score(command.as_std_mut(), score);
        }
        if let Some(user) = &self.user {
            user.apply(&mut command);
        }
        command.args(&self.args).envs(&self.env).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command
    }

    #[doc(hidden)]
    pub fn name(&self) -> String {
        self.path.display().to_string()
    }
}
