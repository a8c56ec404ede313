//! Notes how `up` was started, so that `wardkeep down` can stop it and `wardkeep run` finds its releases.

use procfs::process::Process;
use wardkeep_config::up::Source;
use wardkeep_console::project::started::Started;
use wardkeep_server::upgrade::first_process;

use super::{Up, handover};

impl Up {
    /// The path by which its node stores releases.
    pub(super) fn stored_as(&self) -> String {
        match &self.source {
            Source { named_file: Some(name), file: Some(path), .. } => {
                self.project.first_target(name, path).display().to_string()
            }
            _ => self.name_of_source(),
        }
    }

    pub(super) fn note_start(&self, node: &str) {
        let pid = first_process::pid().cast_signed();
        let process = Process::new(pid).ok();
        let started = Started {
            pid,
            start_time: process.as_ref().and_then(|it| it.stat().ok()).map_or(0, |stat| stat.starttime),
            is_stopping: false,
            systemctl: process.as_ref().and_then(systemctl_arguments),
            folder: std::env::current_dir().unwrap_or_default(),
            named_folder: handover::working_folder(),
            file: if self.args.command.is_empty() { self.source.named_file.clone() } else { None },
            releases: self.project.releases_of(&self.args.command),
            node: node.to_owned(),
            stored_as: self.stored_as(),
            stop_failures: Vec::new(),
        };
        self.write(&started);
    }

    pub(super) fn note_stop(&self) {
        if let Some(started) = Started::read(&self.project.path("")) {
            self.write(&Started { is_stopping: true, ..started });
        }
    }

    pub(super) fn note_stop_failures(&self, stop_failures: Vec<String>) {
        stop_failures.iter().for_each(|failure| super::print::say(failure));
        if let Some(started) = Started::read(&self.project.path("")).filter(|_| !stop_failures.is_empty()) {
            self.write(&Started { stop_failures, ..started });
        }
    }

    fn write(&self, started: &Started) {
        if let Err(error) = started.write(&self.project) {
            tracing::warn!("cannot write to .wardkeep, so `wardkeep down` will not work: {error}");
        }
    }
}

/// `None` unless this is the main process of a unit. What a terminal or cron starts is in a unit, too, and inherits its variables.
fn systemctl_arguments(process: &Process) -> Option<String> {
    let is_main = match std::env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid == process.pid.to_string(),
        // Before version 248.
        Err(_) => {
            let parent = Process::new(process.stat().ok()?.ppid).and_then(|parent| parent.stat()).ok()?;
            std::env::var_os("INVOCATION_ID").is_some() && parent.comm == "systemd"
        }
    };
    if !is_main {
        return None;
    }

    let groups = process.cgroups().map(|it| it.0).unwrap_or_default();
    let group = groups.iter().map(|it| it.pathname.as_str()).find(|it| it.ends_with(".service"));
    Some(stop_arguments(group.unwrap_or("UNIT.service"), wardkeep_node::has_socket_of_systemd()))
}

fn stop_arguments(cgroup: &str, has_socket: bool) -> String {
    let unit = cgroup.rsplit('/').next().unwrap_or_default().trim_end_matches(".service");
    let user = if cgroup.contains("/user@") { "--user " } else { "" };
    // The next caller would start it again.
    let socket = if has_socket { format!(" {unit}.socket") } else { String::new() };
    format!("{user}stop {unit}.service{socket}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_names_the_unit_its_manager_and_its_socket() {
        assert_eq!(stop_arguments("/system.slice/shop.service", false), "stop shop.service");
        assert_eq!(
            stop_arguments("/user.slice/user-1000.slice/user@1000.service/app.slice/up@shop.service", true),
            "--user stop up@shop.service up@shop.socket"
        );
    }
}
