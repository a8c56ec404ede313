//! Converts and checks a `[[ward]]`.

use wardkeep_node::{DeployRules, Listen, ProcessWard, Program, Protocol, Recycle, Restart, Serve, Ward};
use wardkeep_server::{deploys::differences::CHANGES, wire};

use super::{NOT_SIGNIFICANT, limits::access_rules, with};
use crate::{
    file::{GoodExit, MAX_OUTPUT, OutputEntry, Place, StopTo, WardEntry},
    protobuf::sources::ProtoFiles,
};

impl WardEntry {
    /// The program with its command, its directory, its user and its variables.
    pub(crate) fn program(&self) -> Result<Program, String> {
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
        program.notify = self.notify;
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
        program.max_memory = self.max_memory;
        program.uses_proxy = self.proxy;
        if let Some(signal) = &self.stop_signal {
            program = program.stop_signal(signal).map_err(wrong)?;
        }
        for good in &self.success_exit_status {
            program = match good {
                GoodExit::Status(status) => program.succeeds_with(*status),
                GoodExit::Signal(name) => program.succeeds_on(name).map_err(wrong)?,
            };
        }
        program.stops_children = matches!(self.stop_to, StopTo::Program);
        let (OutputEntry { lines, bytes, disk }, (most_lines, most_bytes)) = (self.output, MAX_OUTPUT);
        if lines > most_lines || bytes > most_bytes {
            return Err(format!("output is kept in memory: {most_lines} lines, {most_bytes} bytes at most"));
        }
        program = program.keeps_output(lines, bytes as usize).keeps_output_on_disk(disk);
        if let Some(probe) = &self.probe {
            program = probe.add_to(program, self.is_http())?;
        }
        program.protocol = match (self.is_http(), self.serve.as_ref().is_some_and(|serve| serve.http2)) {
            (true, true) => Protocol::Http2,
            (true, false) => Protocol::Http1,
            (false, true) => return Err("serve has `http2`, which needs protocol = \"http\"".to_owned()),
            (false, false) if self.is_only_watched() || self.is_background() => Protocol::None,
            (false, false) => Protocol::Grpc,
        };
        program.engine = self.engine.clone();

        if let Some(serve) = &self.serve {
            program.workers = serve.workers.map(|workers| workers.get().into());
            program.max_wait = serve.max_wait;
            program.stop_first = serve.stop_first;
            program.has_open_port = serve.open_port;
            if !serve.proto.is_empty() {
                if serve.descriptors.is_some() {
                    return Err("serve has `proto` and `descriptors`; use one of the two".to_owned());
                }
                let files = ProtoFiles { files: serve.proto.clone(), import_paths: serve.proto_path.clone() };
                program.describe = Some(std::sync::Arc::new(files));
            }
        }
        program.serve = self.serve()?;
        Ok(program)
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
