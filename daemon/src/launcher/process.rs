//! The launcher `process`: nodes that run as child processes of the supervisor.
//!
//! It starts them, notices when they end, and starts them again when the steward asks for it. Nodes that an
//! earlier supervisor started, and that still run, are taken over.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use nix::sys::signal::Signal;
use tokio::{
    process::Child,
    time::{Instant, Interval, sleep, timeout},
};
use wardkeep_config::launch::{Launch, LaunchKind};

use crate::launcher::{
    command, log,
    pidfile::{self, Process},
};

/// How long nodes may take to drain and exit when the supervisor stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval at which processes of an earlier supervisor are checked. They are not children of this one, so it
/// cannot wait for them.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Interval at which a PID file is tried again if it could not be written, for example because the disk was
/// full.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

type Exits = FuturesUnordered<BoxFuture<'static, (String, Process, String)>>;

/// Kills a process and waits until it is gone, for at most a second: the next one needs its port.
async fn kill(process: &Process) {
    process.signal(Signal::SIGKILL);
    let gone = async {
        while process.lives() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    if timeout(Duration::from_secs(1), gone).await.is_err() {
        tracing::warn!(pid = process.pid, "the process still runs after SIGKILL");
    }
}

/// The node processes of this supervisor.
pub(crate) struct Children {
    data_dir: Option<PathBuf>,
    /// The address of this supervisor, for its nodes.
    supervisor: String,
    /// Running processes, by node.
    processes: BTreeMap<String, Process>,
    exits: Exits,
    /// Nodes whose PID file could not be written yet. The next supervisor would not find their processes.
    unsaved: BTreeSet<String>,
    check_logs: Interval,
}

impl Children {
    pub(crate) fn new(data_dir: Option<PathBuf>, supervisor: String) -> Self {
        Self {
            data_dir,
            supervisor,
            processes: BTreeMap::new(),
            exits: Exits::new(),
            unsaved: BTreeSet::new(),
            check_logs: tokio::time::interval(log::CHECK_INTERVAL),
        }
    }

    /// Waits until a process ends on its own, and returns its node and how it ended. Never returns while
    /// there is none. Cancel safe. Meanwhile retries PID files that could not be written, and rotates logs.
    pub(crate) async fn ended(&mut self) -> (String, String) {
        let mut again = tokio::time::interval_at(Instant::now() + RETRY_INTERVAL, RETRY_INTERVAL);
        loop {
            tokio::select! {
                Some((node, process, how)) = self.exits.next() => if self.has_ended(&node, &process) {
                    return (node, how);
                },
                _ = again.tick(), if !self.unsaved.is_empty() => self.retry_pid_files(),
                _ = self.check_logs.tick() => self.rotate_logs(),
            }
        }
    }

    fn rotate_logs(&self) {
        let Some(dir) = &self.data_dir else { return };
        for node in self.processes.keys() {
            match log::rotate(dir, node, log::MAX_BYTES) {
                Ok(false) => {}
                Ok(true) => tracing::debug!(%node, "rotated its log to {node}.log.1"),
                Err(error) => tracing::warn!(%node, %error, "cannot rotate its log"),
            }
        }
    }

    fn retry_pid_files(&mut self) {
        for node in std::mem::take(&mut self.unsaved) {
            if let Some(process) = self.processes.get(&node).cloned() {
                self.write_pid_file(&node, &process);
            }
        }
    }

    /// Writes the PID file by which the next supervisor finds the process.
    fn write_pid_file(&mut self, node: &str, process: &Process) {
        let Some(dir) = &self.data_dir else { return };
        match pidfile::remember(dir, node, process) {
            Ok(()) => tracing::debug!(%node, pid = process.pid, "wrote its PID file"),
            Err(error) => {
                tracing::warn!(%node, %error, "cannot write its PID file yet; a supervisor that starts now would start the node a second time");
                self.unsaved.insert(node.to_owned());
            }
        }
    }

    pub(crate) fn process(&self, node: &str) -> Option<&Process> {
        self.processes.get(node)
    }

    /// Kills a node's process. Returns false if there was none.
    pub(crate) async fn clear(&mut self, node: &str) -> bool {
        let Some(old) = self.processes.remove(node) else { return false };
        kill(&old).await;
        true
    }

    /// Starts a node unless it runs. A process that an earlier supervisor started is taken over.
    pub(crate) fn adopt_or_start(&mut self, launch: &Launch) {
        let node = &launch.node;
        if self.processes.contains_key(node) {
            return;
        }
        let Some(process) = self.data_dir.as_deref().and_then(|dir| pidfile::survivor(dir, node)) else {
            return self.start(launch);
        };
        tracing::info!(%node, pid = process.pid, "its process still runs and is taken over");
        self.processes.insert(node.clone(), process.clone());
        let node = node.clone();
        self.exits.push(Box::pin(async move {
            while process.lives() {
                sleep(POLL_INTERVAL).await;
            }
            (node, process, "exit status unknown, an earlier supervisor started it".to_owned())
        }));
    }

    pub(crate) fn start(&mut self, launch: &Launch) {
        let node = launch.node.clone();
        match self.spawn(launch) {
            Ok(mut child) => {
                let process = Process::of(child.id().unwrap_or(0));
                tracing::info!(%node, pid = process.pid, "launched");
                self.write_pid_file(&node, &process);
                self.processes.insert(node.clone(), process.clone());
                self.exits.push(Box::pin(async move {
                    let how = match child.wait().await {
                        Ok(status) => status.to_string(),
                        Err(error) => error.to_string(),
                    };
                    (node, process, how)
                }));
            }
            Err(error) => {
                let how = format!("cannot start {}: {error}", launch.program.display());
                tracing::error!(%node, "{how}");
                // Register an empty process, so that the failure is reported as an exit.
                self.processes.insert(node.clone(), Process::default());
                self.exits.push(Box::pin(async move { (node, Process::default(), how) }));
            }
        }
    }

    fn spawn(&self, launch: &Launch) -> std::io::Result<Child> {
        // Without these, a node would have the name of its machine, and no supervisor.
        let own = [("WARDKEEP_NAME", launch.node.as_str()), ("WARDKEEP_SUPERVISOR", &self.supervisor)];
        let mut command = command::of(launch, &own);
        if let Some(dir) = &self.data_dir {
            let log = log::open(dir, &launch.node)?;
            command.stdout(log.try_clone()?).stderr(log);
        } else {
            command.stdout(Stdio::null());
        }
        command.spawn()
    }

    /// Removes a process that has ended. Returns false if it was replaced on purpose, which is not reported.
    fn has_ended(&mut self, node: &str, process: &Process) -> bool {
        if self.processes.get(node) != Some(process) {
            return false;
        }
        self.processes.remove(node);
        self.unsaved.remove(node);
        if let Some(dir) = &self.data_dir {
            pidfile::forget(dir, node);
        }
        true
    }

    /// Stops the processes of the nodes in `launched`: with SIGTERM first, and with SIGKILL after
    /// [`STOP_TIMEOUT`]. Others keep running.
    pub(crate) async fn end(mut self, launched: &[Launch]) {
        let ours = |node: &str| {
            launched.iter().any(|launch| launch.node == node && launch.how == LaunchKind::Process)
        };
        self.processes.retain(|node, _| ours(node));
        for (signal, patience) in [(Signal::SIGTERM, STOP_TIMEOUT), (Signal::SIGKILL, Duration::from_secs(1))]
        {
            for process in self.processes.values() {
                process.signal(signal);
            }
            let all_gone = async {
                while !self.processes.is_empty()
                    && let Some((node, process, _)) = self.exits.next().await
                {
                    self.has_ended(&node, &process);
                }
            };
            if timeout(patience, all_gone).await.is_ok() {
                return;
            }
            tracing::warn!(?patience, "launched nodes did not end in time");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pid_file_is_written_as_soon_as_there_is_room() {
        let dir = tempfile::tempdir().unwrap();
        // This directory makes the write fail, like a full disk.
        let obstacle = dir.path().join("n.pid");
        std::fs::create_dir(&obstacle).unwrap();
        let mut children = Children::new(Some(dir.path().to_owned()), String::new());
        let launch = Launch {
            node: "n".into(),
            how: LaunchKind::Process,
            program: "sleep".into(),
            args: vec!["60".into()],
            env: BTreeMap::new(),
            socket: PathBuf::new(),
        };
        children.start(&launch);
        let process = children.processes["n"].clone();
        assert_eq!(pidfile::survivor(dir.path(), "n"), None);
        std::fs::remove_dir(&obstacle).unwrap();
        let written = async {
            while pidfile::survivor(dir.path(), "n").is_none() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            ended = children.ended() => panic!("{ended:?}"),
            () = written => {}
            () = sleep(Duration::from_secs(30)) => panic!("the PID file is not tried again"),
        }
        assert_eq!(pidfile::survivor(dir.path(), "n"), Some(process.clone()));
        // A process that ends before its PID file could be written gets none.
        std::fs::remove_file(&obstacle).unwrap();
        std::fs::create_dir(&obstacle).unwrap();
        assert!(children.clear("n").await);
        children.start(&launch);
        children.processes["n"].signal(Signal::SIGKILL);
        assert_eq!(children.ended().await.0, "n");
        assert!(children.unsaved.is_empty());
    }
}
