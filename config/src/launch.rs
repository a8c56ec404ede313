//! Describes how each node is launched.

use std::{collections::BTreeMap, ffi::OsString, path::PathBuf, time::Duration};

use wardkeep_steward::Event;

/// How long a command or a container engine may take by default.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Default socket of the container engine.
pub const SOCKET: &str = "/var/run/docker.sock";

/// The event that tells the steward that a node can be launched.
pub fn launchable(node: &str, how: LaunchKind) -> Event {
    Event::NodeLaunchable { node: node.into(), takes: how.takes(), awaited: how != LaunchKind::Process }
}

/// Refuses launches that cannot work if supervisors take turns.
pub fn check_shared(launches: &[Launch]) -> Result<(), String> {
    let Some(child) = launches.iter().find(|launch| launch.how == LaunchKind::Process) else { return Ok(()) };
    Err(format!(
        "node {}: with a shared store, a node cannot be a child of one supervisor; start it with systemd or in a \
         container, and replace `launch` by `command` or `container`",
        child.node
    ))
}

/// A node, and how to start it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The name under which the node connects. For [`LaunchKind::Docker`] it may contain one `*`, which
    /// matches any text: the launch then applies to every node with such a name.
    pub node: String,
    /// How the program relates to the node.
    pub how: LaunchKind,
    /// The program: a path, or a name to look up in `PATH`. For [`LaunchKind::Docker`] the container: its
    /// name, its ID, or a label (`key=value`) that no other container has. A `*` in it is replaced by the
    /// text that the `*` in `node` matched.
    pub program: PathBuf,
    /// The program's arguments.
    pub args: Vec<OsString>,
    /// Environment variables, in addition to the supervisor's own. Variables that configure the supervisor
    /// itself are not passed on. With [`LaunchKind::Process`], `WARDKEEP_NAME` is the name of the node and
    /// `WARDKEEP_SUPERVISOR` the address of this supervisor, unless you set them here.
    pub env: BTreeMap<String, String>,
    /// Socket of the container engine, for [`LaunchKind::Docker`].
    pub socket: PathBuf,
}

impl Launch {
    /// Finds the launch for a node. A full name takes precedence over one with a `*`.
    #[doc(hidden)]
    pub fn find(launches: &[Self], node: &str) -> Option<Self> {
        let named = launches.iter().find(|launch| launch.node == node).cloned();
        named.or_else(|| launches.iter().find_map(|launch| launch.for_node(node)))
    }

    /// If the name of this launch has a `*` that matches `node`, returns the launch for that node alone.
    fn for_node(&self, node: &str) -> Option<Self> {
        let (before, after) = self.node.split_once('*')?;
        let star = node.strip_prefix(before)?.strip_suffix(after).filter(|star| !star.is_empty())?;
        let program = self.program.to_string_lossy().replace('*', star).into();
        Some(Self { node: node.to_owned(), program, ..self.clone() })
    }

    /// Returns the node that runs in a container with this name, ID or label, if the launch is for such
    /// containers.
    #[doc(hidden)]
    pub fn node_in(&self, container: &str) -> Option<String> {
        let program = self.program.to_string_lossy();
        let Some((before, after)) = program.split_once('*') else {
            return (program == container).then(|| self.node.clone());
        };
        // A name pattern must not match a label.
        let star = container.strip_prefix(before)?.strip_suffix(after).filter(|star| !star.is_empty())?;
        (program.contains('=') || !star.contains('=')).then(|| self.node.replacen('*', star, 1))
    }
}

/// How the program of a [`Launch`] relates to its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchKind {
    /// The program is the node. It runs as a child process of the supervisor, is started and stopped together
    /// with it, and is started again whenever it exits.
    Process,
    /// The program starts or restarts a node that runs somewhere else (`systemctl --host=...`, `ssh`, a
    /// script), and exits with 0 once that is done.
    ///
    /// It is run when the node is disconnected or does not respond, not when the supervisor starts, and not
    /// after the node has shut down in order. It finds
    /// the node's name in `WARDKEEP_NODE` and the reason in `WARDKEEP_REASON`.
    Command {
        /// How long the program may run. After this, its whole process group is killed, and the launch has
        /// failed.
        timeout: Duration,
    },
    /// The node runs in a container. The container engine starts or restarts it when the node is disconnected
    /// or does not respond, not when the supervisor starts. A container that somebody has stopped or removed
    /// stays so.
    Docker {
        /// How long the engine may take.
        timeout: Duration,
    },
}

impl LaunchKind {
    /// The name that operators see.
    pub fn word(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Command { .. } => "command",
            Self::Docker { .. } => "docker",
        }
    }

    /// How long starting a node may take.
    pub(crate) fn takes(self) -> Duration {
        match self {
            Self::Process => Duration::ZERO,
            Self::Command { timeout } | Self::Docker { timeout } => timeout,
        }
    }
}
