//! Converts and checks a `[[node]]` to launch.

use wardkeep_server::wire;

use crate::{
    file::LaunchEntry,
    launch::{COMMAND_TIMEOUT, Launch, LaunchKind, SOCKET},
};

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
