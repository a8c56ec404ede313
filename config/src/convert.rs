//! Converts the contents of configuration files to the types that nodes and supervisors take, and checks
//! them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use humantime::format_duration;
use wardkeep_node::{
    Backoff, DeployRules, GroupSpec, Listen, NodeConfig, Priority, ProcessWard, Program, Protocol, Recycle,
    Restart, Serve, Tenants, Ward,
};
use wardkeep_proto::{
    duration,
    endpoint::address,
    identity::Pattern,
    supervisors::Supervisors,
    v1::{self, rate::Most},
};
use wardkeep_server::{deploys::differences::CHANGES, wire};
use wardkeep_steward::{Config, MAX_DEPTH};

pub use crate::file::Given;
use crate::{
    file::{
        self, ConcurrencyValue, ConcurrencyWord, GoodExit, GroupEntry, HistoryEntry, LaunchEntry, MAX_OUTPUT,
        MIN_HISTORY_BYTES, MIN_MEMORY_WINDOW, NodeFile, OutputEntry, Place, RateEntry, ServiceEntry, StopTo,
        SupervisorFile, TenantEntry, WardEntry,
    },
    launch::{COMMAND_TIMEOUT, Launch, LaunchKind, SOCKET, check_shared},
    protobuf::sources::ProtoFiles,
    queues::{MOST_QUEUES, QueueEntry},
    schedules::{MOST_SCHEDULES, ScheduleEntry},
};

/// Why the contents of a file are refused.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct Invalid {
    /// The entry that is wrong: the kind of table, and how many of them come before it. `None` for a key of
    /// the file itself.
    pub(crate) entry: Option<(&'static str, usize)>,
    /// One line that says what is wrong. If that is one key, the line starts with it, after the name of the
    /// entry and `: `.
    pub(crate) what: String,
}

impl From<String> for Invalid {
    fn from(what: String) -> Self {
        Self { entry: None, what }
    }
}

/// Sets a value on a builder, if there is one.
pub fn with<B, V>(builder: B, value: Option<V>, set: impl FnOnce(B, V) -> B) -> B {
    match value {
        Some(value) => set(builder, value),
        None => builder,
    }
}

/// Converts all entries of a kind, such as all `[[ward]]`. Their names must be unique.
fn convert<'a, T, U>(
    (kind, plural): (&'static str, &str),
    entries: &'a [T],
    name: impl Fn(&'a T) -> &'a String,
    convert: impl Fn(&'a T) -> Result<U, String>,
) -> Result<Vec<U>, Invalid> {
    let mut names = BTreeSet::new();
    let convert = |(place, entry)| {
        let is_new = names.insert(name(entry));
        let converted =
            if is_new { convert(entry) } else { Err(format!("two {plural} are named {}", name(entry))) };
        converted.map_err(|what| Invalid { entry: Some((kind, place)), what })
    };
    entries.iter().enumerate().map(convert).collect()
}

impl HistoryEntry {
    /// How long the history is kept, and how many bytes it may use.
    ///
    /// # Errors
    /// Fails with one line if either is too small.
    pub fn retention(&self) -> Result<(Duration, u64), String> {
        let Self { max_age, max_bytes } = *self;
        if max_age.is_zero() {
            return Err("history.max_age must be greater than zero".to_owned());
        }
        if max_bytes < MIN_HISTORY_BYTES {
            return Err(format!("history.max_bytes is {max_bytes}: it must be at least 1 MiB"));
        }
        Ok((max_age, max_bytes))
    }
}

impl GroupEntry {
    /// Returns the group's spec. Keys that the file leaves out have their defaults.
    pub fn spec(&self) -> GroupSpec {
        let default = GroupSpec::new(self.name.as_str());
        GroupSpec {
            strategy: self.strategy,
            intensity: self.intensity.unwrap_or(default.intensity),
            period: self.period.unwrap_or(default.period),
            backoff: Backoff {
                first: self.backoff_first.unwrap_or(default.backoff.first),
                max: self.backoff_max.unwrap_or(default.backoff.max),
                reset: self.backoff_reset.unwrap_or(default.backoff.reset),
            },
            parent: self.parent.as_deref().map(Into::into),
            restart: self.restart,
            significant: self.significant,
            auto_shutdown: self.auto_shutdown,
            escalate: self.escalate,
            ..default
        }
    }
}

/// Message for a permanent ward or group that is marked as significant. That would have no effect, because it
/// never ends for good.
const NOT_SIGNIFICANT: &str =
    "is permanent, so it cannot be significant: give it restart = \"transient\" or \"temporary\"";

/// Converts the groups of a file.
///
/// # Errors
/// Fails if two groups have the same name, their parents do not form trees, or a permanent group is marked as
/// significant.
pub fn groups(entries: &[GroupEntry]) -> Result<Vec<GroupSpec>, Invalid> {
    let parent = |name: &String| entries.iter().find(|entry| entry.name == *name)?.parent.as_ref();
    convert(
        ("group", "groups"),
        entries,
        |entry| &entry.name,
        |entry| {
            let name = &entry.name;
            if entry.significant && entry.restart == Restart::Permanent {
                return Err(format!("group {name} {NOT_SIGNIFICANT}"));
            }
            let above = std::iter::successors(parent(name), |above| parent(above));
            for (depth, above) in above.enumerate() {
                if above == name {
                    return Err(format!("group {name} contains itself: its parents lead back to it"));
                }
                if depth + 1 >= MAX_DEPTH {
                    return Err(format!("group {name} is nested more than {MAX_DEPTH} groups deep"));
                }
            }
            let spec = entry.spec();
            wire::check_group(&spec).map(|()| spec)
        },
    )
}

impl SupervisorFile {
    /// Converts the file. Keys in `given` are left out of its entries, because something else sets them.
    ///
    /// # Errors
    /// Fails with what is wrong, and where.
    pub fn configuration(&self, given: Given<'_>) -> Result<file::SupervisorConfig, Invalid> {
        self.check_store(given)?;
        Ok(file::SupervisorConfig {
            steward: self.steward()?,
            mandate_grace: self.mandate_grace.unwrap_or(file::MANDATE_GRACE),
            memory_window: self.memory_window()?,
            block_after_deaths: self.block_after_deaths.unwrap_or(file::BLOCK_AFTER_DEATHS),
            history: self.history.retention()?,
            groups: groups(&self.group)?,
            launches: self.launches()?,
            limits: self.limits()?,
            notify: convert(
                ("notify", "[[notify]] entries"),
                &self.notify,
                |entry| &entry.name,
                |entry| {
                    if entry.command.first().is_none_or(String::is_empty) {
                        return Err(r#"[[notify]] needs a program: command = ["./page-me"]"#.to_owned());
                    }
                    if entry.timeout.is_zero() {
                        return Err("the timeout of [[notify]] must be longer than 0".to_owned());
                    }
                    Ok(entry.clone())
                },
            )?,
            entries: self.entries(given)?,
        })
    }

    fn check_store(&self, given: Given<'_>) -> Result<(), Invalid> {
        let has_password = |url: &String| {
            url.contains("password=")
                || url.rsplit_once('@').is_some_and(|(user, _)| user.matches(':').count() > 1)
        };
        // `config apply` shows the keys of this file, and puts them into the history.
        if self.store.as_ref().is_some_and(has_password) {
            return Err("store must not have a password; use store_password_file".to_owned().into());
        }
        if self.lease.is_some_and(|lease| !file::LEASES.contains(&lease)) {
            return Err("lease must be between 1s and 10m".to_owned().into());
        }
        if self.store.is_some() || given.contains(&"store") {
            check_shared(&self.launches()?)?;
        } else if let Some(first) =
            self.schedule.first().filter(|_| self.data_dir.is_none() && !given.contains(&"data_dir"))
        {
            let what = format!("schedule {}: its jobs have to be stored; set data_dir or store", first.name);
            return Err(Invalid { entry: Some(("schedule", 0)), what });
        }
        Ok(())
    }

    /// The configuration of the steward.
    ///
    /// # Errors
    /// Fails with one line if a duration is zero, or if `silence_ceiling` is too short for `pulse_interval`.
    pub fn steward(&self) -> Result<Config, String> {
        let default = Config::default();
        let pulse_interval = self.pulse_interval.unwrap_or(default.pulse_interval);
        let silence_ceiling = self.silence_ceiling.unwrap_or(default.silence_ceiling);
        if pulse_interval.is_zero() {
            return Err("pulse_interval must be greater than zero".to_owned());
        }
        let attend_timeout = self.attend_timeout.unwrap_or(default.attend_timeout);
        if attend_timeout.is_zero() {
            return Err("attend_timeout must be greater than zero".to_owned());
        }
        if silence_ceiling < pulse_interval * 2 {
            let (ceiling, pulse) = (format_duration(silence_ceiling), format_duration(pulse_interval));
            return Err(format!(
                "silence_ceiling ({ceiling}) must be at least twice pulse_interval ({pulse}): one late report is not a failure"
            ));
        }
        Ok(Config {
            pulse_interval,
            silence_ceiling,
            silence_floor: default.silence_floor.min(silence_ceiling),
            relaunch_after: self.relaunch_after.unwrap_or(default.relaunch_after),
            attend_timeout,
            forget_left_after: self.forget_left_after.unwrap_or(default.forget_left_after),
            ..default
        })
    }

    fn memory_window(&self) -> Result<Duration, String> {
        let window = self.memory_window.unwrap_or(file::MEMORY_WINDOW);
        if window < MIN_MEMORY_WINDOW {
            let least = format_duration(MIN_MEMORY_WINDOW);
            return Err(format!(
                "memory_window must be at least {least}: nodes measure memory every two seconds"
            ));
        }
        Ok(window)
    }

    /// The nodes to launch.
    ///
    /// # Errors
    /// Fails if an entry is invalid, or two have the same name.
    pub fn launches(&self) -> Result<Vec<Launch>, Invalid> {
        convert(("node", "nodes to launch"), &self.node, |entry| &entry.name, LaunchEntry::launch)
    }

    /// How many calls nodes take on.
    ///
    /// # Errors
    /// Fails if a limit could never let a call through, or tenants cannot be told apart.
    fn limits(&self) -> Result<v1::CallLimits, Invalid> {
        let tenant_header = self.tenant_header.clone().unwrap_or_default();
        let limits = v1::CallLimits { tenant_header, ..Default::default() };
        if self.tenant_header.is_some() {
            Tenants::try_from(&limits).map_err(|what| format!("tenant_header: {what}"))?;
        }
        let tenant = |entry: &TenantEntry| {
            let tenant = entry.limits()?;
            if self.tenant_header.is_none() {
                let why = "needs tenant_header, the request header that names the tenant of a call";
                return Err(format!("tenant {}: {why}", entry.name));
            }
            Tenants::try_from(&v1::CallLimits { tenants: vec![tenant.clone()], ..limits.clone() })?;
            Ok(tenant)
        };
        let tenants = convert(("tenant", "tenants"), &self.tenant, |entry| &entry.name, tenant)?;
        let service = ServiceEntry::limits;
        let services = convert(("service", "services"), &self.service, |entry| &entry.name, service)?;
        let queues = convert(("queue", "queues"), &self.queue, |entry| &entry.name, QueueEntry::settings)?;
        if queues.len() > MOST_QUEUES {
            return Err(format!("queue: there can be {MOST_QUEUES} queues, not {}", queues.len()).into());
        }
        let schedules =
            convert(("schedule", "schedules"), &self.schedule, |entry| &entry.name, ScheduleEntry::schedule)?;
        if schedules.len() > MOST_SCHEDULES {
            return Err(format!(
                "schedule: there can be {MOST_SCHEDULES} schedules, not {}",
                schedules.len()
            )
            .into());
        }
        Ok(v1::CallLimits { tenants, services, queues, schedules, ..limits })
    }
}

impl TenantEntry {
    fn limits(&self) -> Result<v1::TenantLimits, String> {
        let rates: Result<_, _> = self.rates.iter().map(RateEntry::rate).collect();
        Ok(v1::TenantLimits {
            name: self.name.clone(),
            share: self.share.unwrap_or(1.0),
            concurrency: self.concurrency,
            rates: rates.map_err(|what| format!("tenant {}: {what}", self.name))?,
        })
    }
}

impl RateEntry {
    pub(crate) fn rate(&self) -> Result<v1::Rate, String> {
        let most = match (self.calls, self.bytes, self.work) {
            (Some(calls), None, None) => Most::Calls(calls),
            (None, Some(bytes), None) => Most::Bytes(bytes),
            (None, None, Some(work)) => Most::Work(duration(work)),
            _ => return Err("rates: each needs one of calls, bytes and work".to_owned()),
        };
        let per = self.per.unwrap_or(Duration::from_secs(1));
        Ok(v1::Rate { most: Some(most), per: Some(duration(per)) })
    }
}

fn check_methods<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), String> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    match names.find(|name| !is_name(name)) {
        Some(name) => Err(format!("{name:?} is not the name of a method; write it without its service")),
        None => Ok(()),
    }
}

/// Checks and converts the keys `allow` and `allow_method`.
fn access_rules(
    allow: Option<&[String]>,
    allow_method: &BTreeMap<String, Vec<String>>,
) -> Result<Vec<v1::AccessRule>, String> {
    check_methods(allow_method.keys())?;
    let rules =
        allow.map(|callers| (String::new(), callers.to_vec())).into_iter().chain(allow_method.clone());
    let rules: Vec<_> = rules.map(|(method, callers)| v1::AccessRule { method, callers }).collect();
    match rules.iter().flat_map(|rule| &rule.callers).find_map(|text| text.parse::<Pattern>().err()) {
        Some(why) => Err(format!("allow: {why}")),
        None => Ok(rules),
    }
}

impl ServiceEntry {
    fn limits(&self) -> Result<v1::ServiceLimits, String> {
        let refuse = |what: &str| Err(format!("service {}: {what}", self.name));
        let concurrency = match self.concurrency {
            Some(ConcurrencyValue::Calls(0)) => {
                return refuse("concurrency 0 admits no calls; write \"off\" for any number");
            }
            Some(ConcurrencyValue::Calls(calls)) => Some(calls),
            None | Some(ConcurrencyValue::Word(ConcurrencyWord::Adaptive)) => None,
            Some(ConcurrencyValue::Word(ConcurrencyWord::Off)) => Some(0),
        };
        if self.queue.is_some() && concurrency.is_none_or(|calls| calls == 0) {
            return refuse("queue is only possible with a number as concurrency");
        }
        if let Some(word) = self.priority.values().find(|word| Priority::named(word).is_none()) {
            return refuse(&format!("priority {word:?} does not exist; use critical, normal or batch"));
        }
        let allow = check_methods(self.priority.keys())
            .and_then(|()| access_rules(self.allow.as_deref(), &self.allow_method))
            .map_err(|what| format!("service {}: {what}", self.name))?;
        Ok(v1::ServiceLimits {
            allow,
            ward: self.name.clone(),
            concurrency,
            queue: self.queue,
            adaptive: self.concurrency.is_some() && concurrency.is_none(),
            priorities: self.priority.clone().into_iter().collect(),
        })
    }
}

impl LaunchEntry {
    /// Converts the entry for the launcher.
    ///
    /// # Errors
    /// Fails with one line if the entry has not exactly one of `launch`, `command` and `container`, or if a
    /// value is invalid.
    pub fn launch(&self) -> Result<Launch, String> {
        let node = &self.name;
        let refuse = |what: &str| Err(format!("node {node}: {what}"));
        let timeout = self.timeout.unwrap_or(COMMAND_TIMEOUT);
        if timeout.is_zero() {
            return refuse("timeout must be greater than zero");
        }
        if self.container.is_none() && self.socket.is_some() {
            return refuse("socket is for a container, and this node has none");
        }
        let (how, line) = match (&self.launch, &self.command, &self.container) {
            (Some(_), None, None) if self.timeout.is_some() => {
                return refuse("timeout is for a command or a container; launch has none");
            }
            (Some(line), None, None) => (LaunchKind::Process, line.as_slice()),
            (None, Some(line), None) => (LaunchKind::Command { timeout }, line.as_slice()),
            (None, None, Some(container)) => {
                self.check_container(container)?;
                (LaunchKind::Docker { timeout }, std::slice::from_ref(container))
            }
            (None, None, None) => {
                return refuse(
                    "needs launch (a child process of the supervisor), command (starts it somewhere else) or container",
                );
            }
            _ => return refuse("launch, command and container exclude each other"),
        };
        let Some((program, args)) = line.split_first() else {
            let key = if self.launch.is_some() { "launch" } else { "command" };
            return refuse(&format!("{key} names no program"));
        };
        if node.contains('*') && self.container.is_none() {
            return refuse("a name with a * is only for nodes in containers");
        }
        // The name is also used for file names (log and PID file).
        wire::check_name("[[node]]", node)?;
        Ok(Launch {
            node: node.clone(),
            how,
            program: program.into(),
            args: args.iter().map(Into::into).collect(),
            env: self.env.clone(),
            socket: self.socket.clone().unwrap_or_else(|| SOCKET.into()),
        })
    }

    fn check_container(&self, container: &str) -> Result<(), String> {
        let node = &self.name;
        let odd = |c: char| c.is_control() || c == '/' || c == '?' || c == '#' || c == '%';
        // A name or ID becomes part of a URL to the engine. A label does not, so it may contain anything.
        if container.is_empty() || (!container.contains('=') && container.contains(odd)) {
            return Err(format!("node {node}: {container:?} is not a container name, an ID or a label"));
        }
        if node.matches('*').count() > 1 || container.contains('*') != node.contains('*') {
            return Err(format!(
                "node {node}: a * stands for the same text in name and container, so write one in each or in neither"
            ));
        }
        if !self.env.is_empty() {
            return Err(format!(
                "node {node}: a container gets its environment from the engine, not from env"
            ));
        }
        Ok(())
    }
}

impl WardEntry {
    /// The program with its command, its directory, its user and its variables.
    pub(super) fn program(&self) -> Result<Program, String> {
        let Some((path, args)) = self.command.split_first() else {
            return Err(format!("ward {}: command names no program", self.name));
        };
        let program = with(Program::new(path).args(args), self.dir.as_ref(), Program::dir);
        let program = match &self.user {
            Some(user) => {
                program.user(user).map_err(|error| format!("ward {}: {}", self.name, error.what()))?
            }
            None => program,
        };
        let program = self.env.iter().fold(program, |program, (name, value)| program.env(name, value));
        Ok(self.env_file.iter().fold(program, |program, file| file.add_to(program)))
    }

    /// Converts the entry to a ward.
    ///
    /// # Errors
    /// Fails with one line if there is no program, or a value is invalid.
    pub fn ward(&self) -> Result<Ward, String> {
        let mut program = self.program()?;
        if self.notify {
            program = program.notifies();
        }
        let program = self.settings(program).map_err(|what| format!("ward {}: {what}", self.name))?;
        let mut ward = Ward::process(self.name.as_str(), program).restart(self.restart);
        if self.significant {
            if self.restart == Restart::Permanent {
                return Err(format!("ward {} {NOT_SIGNIFICANT}", self.name));
            }
            ward = ward.significant();
        }
        ward = with(ward, self.group.as_deref(), ProcessWard::group);
        ward = with(ward, self.pulse_timeout, ProcessWard::pulse_timeout);
        ward = with(ward, self.stall_timeout, ProcessWard::stall_timeout);
        ward = with(ward, self.start_timeout, ProcessWard::start_timeout);
        ward = with(ward, self.grace, ProcessWard::grace);
        ward = ward.after(&self.after).safe(&self.safe).idempotent(&self.idempotent);
        if self.place == Place::HereAfterOthers {
            ward = ward.waits_without_limit();
        }
        ward = ward.once(&self.once).hosts(&self.hosts).sticky(self.sticky);
        ward = ward.deploy_rules(self.deploy_rules().map_err(|what| format!("ward {}: {what}", self.name))?);
        ward = with(ward, self.release_with.as_deref(), ProcessWard::release_with);
        ward = with(ward, self.quarantine_retry, ProcessWard::quarantine_retry);
        ward = with(ward, self.max_failure_rate, ProcessWard::max_failure_rate);
        ward = with(ward, self.replace_failing, ProcessWard::replace_failing);
        ward = with(ward, self.replace_frozen, ProcessWard::replace_frozen);
        let ward = Ward::from(if self.manual_start { ward.manual_start() } else { ward });
        ward.check().map(|()| ward)
    }

    fn deploy_rules(&self) -> Result<DeployRules, String> {
        let names = CHANGES.map(|(name, _)| name);
        if let Some(wrong) = self.accept_changes.iter().find(|it| !names.contains(&it.as_str())) {
            return Err(format!("accept_changes has {wrong:.40?}; write any of {}", names.join(", ")));
        }
        if self.keep_old_assets.is_some() && !self.is_http() {
            return Err("keep_old_assets is for HTTP, so it needs serve = { protocol = \"http\" }".to_owned());
        }
        if self.release_command.as_ref().is_some_and(|words| words.first().is_none_or(String::is_empty)) {
            return Err("release_command is empty; remove it".to_owned());
        }
        if self.release_timeout.is_some_and(|time| time.is_zero() || self.release_command.is_none()) {
            return Err("release_timeout needs a release_command, and must be longer than 0".to_owned());
        }

        let accepted = CHANGES.iter().filter(|(name, _)| self.accept_changes.iter().any(|it| it == name));
        let default = DeployRules::default();
        Ok(DeployRules {
            accept_changes: accepted.map(|(_, kind)| *kind).collect(),
            keep_old_assets: self.keep_old_assets.unwrap_or(default.keep_old_assets),
            release_command: self.release_command.clone().unwrap_or_default(),
            release_timeout: self.release_timeout.unwrap_or(default.release_timeout),
        })
    }

    /// The service may be in the file of another node.
    pub(crate) fn check_release_with(&self, all: &[Self]) -> Result<(), String> {
        let Some(name) = &self.release_with else { return Ok(()) };
        wire::check_name("ward", name)
            .map_err(|_| format!("release_with has {name:.40?}; write the name of a ward"))?;
        if *name == self.name {
            return Err("release_with names the ward itself; name the program that serves".to_owned());
        }
        if self.release_command.is_some() {
            return Err(format!(
                "release_command belongs to {name}, which it is released with; move it there"
            ));
        }

        let Some(service) = all.iter().find(|it| it.name == *name) else { return Ok(()) };
        if let Some(other) = &service.release_with {
            return Err(format!("release_with names {name}, which is released with {other}; name that one"));
        }
        if service.serve.is_none() || service.is_only_watched() {
            return Err(format!("release_with names {name}, which does not serve, so it cannot be deployed"));
        }
        Ok(())
    }

    /// Applies the settings for memory, stopping, exit statuses, output and probes.
    fn settings(&self, mut program: Program) -> Result<Program, String> {
        let wrong = |error: wardkeep_proto::Error| error.what().to_owned();
        program = with(program, self.max_memory, Program::max_memory);
        program = with(program, self.proxy, Program::uses_proxy);
        if let Some(signal) = &self.stop_signal {
            program = program.stop_signal(signal).map_err(wrong)?;
        }
        for good in &self.success_exit_status {
            program = match good {
                GoodExit::Status(status) => program.succeeds_with(*status),
                GoodExit::Signal(name) => program.succeeds_on(name).map_err(wrong)?,
            };
        }
        if matches!(self.stop_to, StopTo::Program) {
            program = program.stops_its_children();
        }
        let (OutputEntry { lines, bytes, disk }, (most_lines, most_bytes)) = (self.output, MAX_OUTPUT);
        if lines > most_lines || bytes > most_bytes {
            return Err(format!("output is kept in memory: {most_lines} lines, {most_bytes} bytes at most"));
        }
        program = program.keeps_output(lines, bytes as usize).keeps_output_on_disk(disk);
        if let Some(probe) = &self.probe {
            program = probe.add_to(program, self.is_http())?;
        }
        program = match (self.is_http(), self.serve.as_ref().is_some_and(|serve| serve.http2)) {
            (true, true) => program.speaks(Protocol::Http2),
            (true, false) => program.speaks(Protocol::Http1),
            (false, true) => return Err("serve has `http2`, which needs protocol = \"http\"".to_owned()),
            (false, false) if self.is_only_watched() || self.is_background() => {
                program.speaks(Protocol::None)
            }
            (false, false) => program,
        };
        program = with(program, self.serve.as_ref().and_then(|serve| serve.workers), Program::workers);
        program = with(program, self.serve.as_ref().and_then(|serve| serve.max_wait), Program::max_wait);
        program = match self.serve.as_ref().and_then(|serve| serve.stop_first) {
            Some(true) => program.stop_first(),
            Some(false) => program.start_first(),
            None => program,
        };
        if self.serve.as_ref().is_some_and(|serve| serve.open_port) {
            program = program.open_port();
        }
        program = with(program, self.engine.clone(), Program::in_containers);
        if let Some(serve) = self.serve.as_ref().filter(|serve| !serve.proto.is_empty()) {
            if serve.descriptors.is_some() {
                return Err("serve has `proto` and `descriptors`; use one of the two".to_owned());
            }
            program = program.described_by(ProtoFiles {
                files: serve.proto.clone(),
                import_paths: serve.proto_path.clone(),
            });
        }
        Ok(with(program, self.serve()?, Program::serves))
    }

    fn serve(&self) -> Result<Option<Serve>, String> {
        let Some(entry) = &self.serve else {
            let keys = [
                ("recycle", self.recycle.is_some()),
                ("dedupe", self.dedupe.is_some()),
                ("allow", self.allow.is_some()),
                ("allow_method", !self.allow_method.is_empty()),
                ("max_failure_rate", self.max_failure_rate.is_some()),
                ("replace_failing", self.replace_failing.is_some()),
                ("replace_frozen", self.replace_frozen.is_some()),
                ("safe", !self.safe.is_empty()),
                ("idempotent", !self.idempotent.is_empty()),
                ("accept_changes", !self.accept_changes.is_empty()),
                ("release_command", self.release_command.is_some()),
            ];
            if let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set) {
                return Err(format!("{key} needs `serve = true`"));
            }
            let copies = self.copies.unwrap_or(1);
            if copies > 1 && self.restart != Restart::Permanent {
                return Err(
                    "copies are for a program that keeps running; remove them, or `restart`".to_owned()
                );
            }
            return Ok(self.is_background().then(|| Serve { copies, ..Serve::default() }));
        };
        let listen = match (&entry.address, entry.port) {
            (Some(_), true) => return Err("serve has `address` and `port`; use one of the two".to_owned()),
            (Some(address), false) => {
                let plain = address
                    .trim_start_matches("http://")
                    .trim_end_matches('/')
                    .replace("localhost", "127.0.0.1");
                Listen::Fixed(plain.parse().map_err(|_| {
                    format!("serve has the address {address:?}; write one like \"http://127.0.0.1:9000\"")
                })?)
            }
            (None, true) => Listen::Port,
            (None, false) => Listen::Socket,
        };
        access_rules(self.allow.as_deref(), &self.allow_method)?;
        let limits = self.recycle.unwrap_or_default();
        Ok(Some(Serve {
            listen,
            services: entry.services.clone(),
            descriptors: entry.descriptors.clone(),
            copies: self.copies.unwrap_or(1),
            recycle: Recycle { memory: limits.memory, calls: limits.calls, age: limits.age },
            concurrency: entry.concurrency,
            queue: entry.queue,
            dedupe: self.dedupe,
            allow: self.allow.clone(),
            allow_method: self.allow_method.clone(),
        }))
    }
}

impl NodeFile {
    /// Checks the node's own keys, except those in `given`.
    fn check_own(&self, given: Given<'_>) -> Result<(), String> {
        if let Some(name) = self.name.as_ref().filter(|_| !given.contains(&"name")) {
            wire::check_name("node", name).map_err(|what| format!("name: {what}"))?;
        }
        let uris = [("supervisor", &self.supervisor), ("advertise", &self.advertise)];
        for (key, uri) in uris.into_iter().filter(|(key, _)| !given.contains(key)) {
            let Some(uri) = uri else { continue };
            let right = match key {
                // The scheme can be left out.
                "supervisor" if !uri.contains("://") => {
                    Supervisors::parse(&format!("http://{uri}")).map(drop)
                }
                "supervisor" => Supervisors::parse(uri).map(drop),
                _ => {
                    address(&wardkeep_proto::endpoint::without_ipv4_brackets(uri).replace("{hostname}", "h"))
                        .map(drop)
                }
            };
            right.map_err(|error| format!("{key}: {error}"))?;
        }
        if let Some(listen) = self.listen.as_ref().filter(|_| !given.contains(&"listen"))
            && listen
                .rsplit_once(':')
                .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
        {
            return Err(format!("listen: {listen:?} is not an address such as \"127.0.0.1:7500\""));
        }
        let labels = self.labels.iter().flat_map(|(key, value)| [key, value]).map(|text| ("labels", text));
        let own = [("machine", &self.machine), ("zone", &self.zone)];
        let own = own.into_iter().filter_map(|(key, text)| Some((key, text.as_ref()?)));
        own.chain(labels)
            .try_for_each(|(key, text)| wire::check_text(key, text).map_err(|what| format!("{key}: {what}")))
    }

    /// Converts the file. Keys in `given` are not checked, because something else sets them.
    ///
    /// # Errors
    /// Fails with what is wrong, and where.
    pub fn configuration(&self, given: Given<'_>) -> Result<NodeConfig, Invalid> {
        self.check_own(given)?;
        let groups = groups(&self.group)?;
        let if_here = |entry: &WardEntry| {
            entry.check_nodes()?;
            // A label must not make the file of all other services invalid.
            let others = if entry.engine.is_some() { &[] } else { &self.ward[..] };
            entry.check_release_with(others).map_err(|what| format!("ward {}: {what}", entry.name))?;
            (entry.place != Place::Elsewhere).then(|| entry.ward()).transpose()
        };
        let wards = convert(("ward", "wards"), &self.ward, |entry| &entry.name, if_here)?;
        let (positions, wards): (Vec<usize>, _) =
            (0..).zip(wards).filter_map(|(position, ward)| Some((position, ward?))).unzip();
        let config = NodeConfig { groups, wards, entries: self.entries(given)? };
        config
            .check_order()
            .map_err(|error| Invalid { entry: Some(("ward", positions[error.ward])), what: error.what })?;
        Ok(config)
    }
}
