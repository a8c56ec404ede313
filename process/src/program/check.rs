//! Finds settings of a program that cannot work.

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt as _,
    time::Duration,
};

use super::Program;
use crate::{Listen, Serve, StartError, output_files::MIN_DISK_BYTES, program::executable};

/// No program runs in less. A smaller limit has lost its unit.
const MIN_MEMORY: u64 = 1 << 20;

impl Program {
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
        if let Some(command) = resolved.probe_program(probe) {
            command.check_strings().map_err(|what| format!("probe: {what}"))?;
            if executable::file(&command).is_none() {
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
}
