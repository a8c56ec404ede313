//! Describes an external program and how to run it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    os::unix::{ffi::OsStrExt as _, process::ExitStatusExt as _},
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::process::Command;
use wardkeep_proto::Error;
use wardkeep_server::process_state::{set_oom_score, start_clean};

use crate::{
    Describe, Listen, OutputLimits, Probe, Protocol, Serve, StartError,
    containers::Engine,
    env_file::{EnvFile, Variables},
    error::ProgramError,
    output_files::MIN_DISK_BYTES,
    sd_notify, start_error,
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
    pub(crate) stop_first: Option<bool>,
    #[doc(hidden)]
    pub has_open_port: bool,
    #[doc(hidden)]
    pub describe: Option<std::sync::Arc<dyn Describe>>,
    #[doc(hidden)]
    pub protocol: Protocol,
    #[doc(hidden)]
    pub engine: Option<std::sync::Arc<dyn Engine>>,
    /// `None`: only if it runs as the node's user.
    uses_proxy: Option<bool>,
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

/// No program runs in less. A smaller limit has lost its unit.
const MIN_MEMORY: u64 = 1 << 20;

/// The error for a wrong value of a setting.
fn wrong(key: &str, what: &str) -> Error {
    ProgramError::Misconfigured(format!("{key}: {what}")).into()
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

    /// Asks the program for its gRPC health (`grpc.health.v1`) at `uri` (`http://host:port`). `service` is
    /// the name to ask for, or empty for the server as a whole.
    ///
    /// The node asks every second and waits up to 500 ms for an answer. The program is ready when it answers
    /// SERVING for the first time. From then on, each SERVING is a pulse, and any other answer is not. The
    /// pulse timeout of the ward is by default three times the interval plus the time for an answer.
    ///
    /// # Errors
    /// Fails if `uri` is invalid.
    pub fn probe(mut self, uri: &str, service: impl Into<String>) -> Result<Self, Error> {
        self.probe = Some(Probe::grpc(uri, service.into())?);
        Ok(self)
    }

    /// Like [`probe`](Self::probe), with `GET` for this URL. A status from 200 to 399 is a success. The node waits up to 2 s.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` unless `url` is like `http://host:port/path`.
    pub fn probe_http(self, url: &str) -> Result<Self, Error> {
        self.with_probe(Probe::http(url))
    }

    /// For a program that serves HTTP: asks each copy for this path or URL.
    ///
    /// # Errors
    /// Fails if it is neither, or has a port.
    #[doc(hidden)]
    pub fn probe_each_copy(self, target: &str) -> Result<Self, Error> {
        self.with_probe(Probe::of_each_copy(target))
    }

    /// Lets the [HTTP probe](Self::probe_http) follow redirects to the same host, as Kubernetes does. By default, a
    /// redirect is a success.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if the program has no such probe.
    pub fn probe_follows_redirects(mut self) -> Result<Self, Error> {
        let probe = self.probe.take().and_then(Probe::following_redirects);
        self.with_probe(probe.ok_or_else(|| "follow_redirects is for HTTP, so it needs `http`".into()))
    }

    /// Like [`probe`](Self::probe). It is a success if `address` accepts a connection within 2 s.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` unless `address` is like `host:port`.
    pub fn probe_tcp(self, address: &str) -> Result<Self, Error> {
        self.with_probe(Probe::tcp(address))
    }

    /// Like [`probe`](Self::probe). It is a success if this command exits with 0 within 2 s. The command has the variables, the
    /// directory and the user of the program.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if `command` is empty.
    pub fn probe_command(
        self,
        command: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, Error> {
        self.with_probe(Probe::command(command.into_iter().map(Into::into)))
    }

    fn with_probe(self, probe: Result<Probe, String>) -> Result<Self, Error> {
        Ok(Self { probe: Some(probe.map_err(|what| wrong("probe", &what))?), ..self })
    }

    /// Sets how often the [probe](Self::probe) asks, and how long it waits for an answer.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if either is 0, or if the program has no probe.
    pub fn probes_every(mut self, interval: Duration, timeout: Duration) -> Result<Self, Error> {
        let wrong = |why: &str| Error::from(ProgramError::Misconfigured(why.to_owned()));
        let Some(probe) = &mut self.probe else {
            return Err(wrong("it has no probe to set an interval for"));
        };
        if interval.is_zero() || timeout.is_zero() {
            return Err(wrong("interval and timeout of a probe must be longer than 0"));
        }
        (probe.interval, probe.timeout) = (interval, timeout);
        Ok(self)
    }

    /// The program serves gRPC, and gets its calls through the node, like a service ward. It is
    /// ready when its health service or its reflection answers.
    #[must_use]
    pub fn serves(mut self, serve: Serve) -> Self {
        self.serve = Some(serve);
        self
    }

    /// Says how many calls each copy of a program that [serves](Self::serves) handles at once. Further calls then wait in one
    /// queue for the next free worker. A stream has its worker until it ends.
    #[must_use]
    pub fn workers(mut self, workers: std::num::NonZeroU16) -> Self {
        self.workers = Some(workers.get().into());
        self
    }

    /// Says that a program that [serves](Self::serves) cannot run twice on a node. With one copy, a restart stops it first
    /// anyway, and calls wait for the new process. With this, its deploys have no trial even if several nodes have it.
    #[must_use]
    pub fn stop_first(mut self) -> Self {
        self.stop_first = Some(true);
        self
    }

    /// Says that the only copy of a program that [serves](Self::serves) may run twice for a while: it keeps no data, sessions or
    /// timers in its memory. A restart then starts the new process first, and a deploy has a trial.
    #[must_use]
    pub fn start_first(mut self) -> Self {
        self.stop_first = Some(false);
        self
    }

    /// Lets other machines reach the port of each copy, if the program listens on all addresses. They then pass by the node.
    #[must_use]
    pub fn open_port(mut self) -> Self {
        self.has_open_port = true;
        self
    }

    /// Whether the old process has to end before the new one starts, if so many copies are wanted.
    #[doc(hidden)]
    pub fn stops_first(&self, copies: usize) -> bool {
        self.cannot_run_twice() || self.stop_first.is_none() && copies <= 1 && self.protocol != Protocol::None
    }

    #[doc(hidden)]
    pub fn cannot_run_twice(&self) -> bool {
        self.stop_first == Some(true)
            || self.serve.as_ref().is_some_and(|it| matches!(it.listen, Listen::Fixed(_)))
    }

    /// Refuses a call that has waited in the ward's queue for this long. Default: 30 s, or no limit if the ward has a
    /// [`concurrency`](Serve::concurrency).
    #[must_use]
    pub fn max_wait(mut self, max_wait: Duration) -> Self {
        self.max_wait = Some(max_wait);
        self
    }

    /// Sets what a program that [serves](Self::serves) speaks.
    #[doc(hidden)]
    #[must_use]
    pub fn speaks(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// The copies of a program that [serves](Self::serves) are containers of this engine. Its command is not run.
    #[doc(hidden)]
    #[must_use]
    pub fn in_containers(mut self, engine: std::sync::Arc<dyn Engine>) -> Self {
        self.engine = Some(engine);
        self
    }

    #[doc(hidden)]
    pub fn is_http(&self) -> bool {
        self.serve.is_some() && matches!(self.protocol, Protocol::Http1 | Protocol::Http2)
    }

    /// Whether its copies are processes that get no calls.
    #[doc(hidden)]
    pub fn is_background(&self) -> bool {
        self.serve.is_some() && self.protocol == Protocol::None && self.engine.is_none()
    }

    /// `None` if it gets no calls through the node.
    #[doc(hidden)]
    pub fn served(&self) -> Option<&Serve> {
        if self.is_background() { None } else { self.serve.as_ref() }
    }

    /// Sets whether `wardkeep serve node` gives the program an address for its own calls, in `WARDKEEP_PROXY`. By default it
    /// does, unless the program runs as another [user](Self::user) than the node.
    #[doc(hidden)]
    #[must_use]
    pub fn uses_proxy(mut self, uses_proxy: bool) -> Self {
        self.uses_proxy = Some(uses_proxy);
        self
    }

    /// Takes the descriptors of a program that serves from here, and not from its reflection.
    #[doc(hidden)]
    #[must_use]
    pub fn described_by(mut self, source: impl Describe) -> Self {
        self.describe = Some(std::sync::Arc::new(source));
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

    /// Finds paths, arguments and variables that the operating system would refuse or misunderstand.
    fn check_strings(&self) -> Result<(), String> {
        let (path, dir) = (self.path.as_os_str(), self.dir.as_ref().map(|dir| dir.as_os_str()));
        let has = |text: &OsStr, byte: u8| text.as_bytes().contains(&byte);
        for (what, text) in [("command", Some(path)), ("dir", dir)] {
            let Some(text) = text else { continue };
            if text.is_empty() {
                return Err(format!("{what} is empty"));
            }
            if matches!(text.as_bytes(), [b'~' | b'$', ..]) {
                return Err(format!(
                    "{what} ({}) is not read by a shell: write the whole path",
                    text.display()
                ));
            }
        }
        if has(path, b' ') && !has(path, b'/') {
            let words: Vec<_> = path.to_string_lossy().split_whitespace().map(str::to_owned).collect();
            return Err(format!("command has the program and its arguments in one string; write {words:?}"));
        }
        if let Some(key) = self.env.keys().find(|key| key.is_empty() || has(key, b'=')) {
            return Err(format!("env has the name {:?}, which no variable can have", key.display()));
        }
        let all = [path].into_iter().chain(dir).chain(self.args.iter().map(OsString::as_os_str));
        let env = self.env.iter().flat_map(|(key, value)| [key.as_os_str(), value]);
        match all.chain(env).find(|text| has(text, 0)) {
            Some(text) => {
                Err(format!("{:?} has a NUL in it, which cannot be passed to a program", text.display()))
            }
            None => Ok(()),
        }
    }

    /// Checks the settings, also against the pulse timeout of the ward.
    #[doc(hidden)]
    pub fn check(&self, pulse_timeout: Option<Duration>) -> Result<(), String> {
        self.check_strings()?;
        if let Some(bytes @ ..MIN_MEMORY) = self.max_memory {
            return Err(format!("max_memory is {bytes} bytes; add a unit, as in \"512MiB\""));
        }
        if (1..MIN_DISK_BYTES).contains(&self.output.disk) {
            return Err("output: disk must be 0, or at least \"64KiB\"".into());
        }
        let resolved = self.resolved().map_err(|error| match error {
            StartError::EnvFile { what, .. } => format!("env_file: {what}"),
            other => other.to_string(),
        })?;
        self.serve.as_ref().map_or(Ok(()), Serve::check)?;
        if let Some(serve) = self.served() {
            if self.is_http() {
                self.check_http(serve)?;
            }
            if self.notify || self.probe.is_some() && !self.is_http() {
                return Err(
                    "serve makes the node check the program's health; remove `notify` and `probe`".into()
                );
            }
            if self.mentions("{socket}") && (serve.listen != Listen::Socket || self.mentions("{port}")) {
                return Err(
                    "command has {socket}, but the program is to listen on a port; use one of the two".into(),
                );
            }
            if self.stop_first == Some(true) && serve.copies > 1 {
                return Err("stop_first is for a program that cannot run twice; remove it or `copies`".into());
            }
        }
        let Some(probe) = &self.probe else { return Ok(()) };
        if self.notify {
            return Err(
                "it has a probe and notifies, but only one of them can say when it is ready".to_owned()
            );
        }
        if let Some(command) = probe.program(&resolved) {
            command.check_strings().map_err(|what| format!("probe: {what}"))?;
            if start_error::file(&command).is_none() {
                return Err(format!(
                    "probe: there is no program {}; install it, or write its whole path",
                    command.name()
                ));
            }
        }
        let pause = probe.max_pulse_gap();
        match pulse_timeout {
            Some(timeout) if timeout <= pause => Err(format!(
                "pulse_timeout ({timeout:?}) must be longer than its probe's interval and timeout together ({pause:?})"
            )),
            _ => Ok(()),
        }
    }

    fn check_http(&self, serve: &Serve) -> Result<(), String> {
        let of_grpc = [
            ("services", !serve.services.is_empty()),
            ("descriptors", serve.descriptors.is_some()),
            ("proto", self.describe.is_some()),
            ("dedupe", serve.dedupe.is_some()),
            ("allow_method", !serve.allow_method.is_empty()),
        ];
        if let Some((key, _)) = of_grpc.into_iter().find(|(_, is_set)| *is_set) {
            return Err(format!("{key} is for gRPC, but the program speaks HTTP; remove it"));
        }
        if self.probe.as_ref().is_some_and(|probe| probe.http_target().is_none()) {
            return Err(
                "probe: each copy is asked at its own port, so write a path: probe = { http = \"/healthz\" }"
                    .into(),
            );
        }
        Ok(())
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
