//! Launchers start the processes of nodes, and start them again when the steward asks for it.
//!
//! * `process`: the node is a child process of the supervisor, and is stopped together with it.
//! * `command`: the node runs somewhere else, and a program (re)starts it there.
//! * `docker`: the node runs in a container, which the container engine (re)starts.

pub(crate) mod command;
pub(crate) mod docker;
pub(crate) mod log;
pub(crate) mod pidfile;
pub(crate) mod process;

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wardkeep_config::launch::{Launch, LaunchKind};

use crate::launcher::{
    docker::{ContainerNews, IfStopped, Launched, deaths::Deaths},
    pidfile::Process,
    process::Children,
};

/// How long a program may take to check that it could run.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Most [`ContainerRequest`]s that wait: a new supervisor has one for each container. Further ones are dropped, and
/// the launch of such a node finds out the same later.
pub(crate) const CONTAINER_QUEUE: usize = 1_024;

/// Commands from the fleet to the launcher.
pub(crate) enum LauncherCommand {
    /// Starts a new process for a node. A process that still runs is killed first.
    Launch { node: String, reason: String },
    /// Replaces the list of nodes to launch. Processes of nodes that are not in it keep running, but nobody
    /// watches them any more.
    Configure(Vec<Launch>),
}

/// What the fleet tells the launcher about containers. It changes nothing by itself, so unlike a command it does not
/// wait for the history.
pub(crate) enum ContainerRequest {
    /// Reports it if the container of this node was stopped or is unknown.
    Inspect(String),
    /// An operator has asked for the next launch of this node. It starts the container even if that was stopped.
    Override(String),
}

/// Events from the launcher to the fleet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LauncherEvent {
    /// A node's process has ended.
    ProcessExited { node: String, how: String },
    /// A requested launch has finished: what was done, or why it failed.
    Done { node: String, outcome: Result<String, String> },
    /// Something has happened to a node's container that is no failure.
    Container { node: String, news: ContainerNews },
    /// A requested launch has finished, and has done nothing because of this.
    LeftAlone { node: String, news: ContainerNews },
}

/// Runs the launchers until `stop` is cancelled. Then stops the child processes: with SIGTERM first, and with
/// SIGKILL if they take too long.
///
/// `children` must not have started a process yet.
pub(crate) async fn run(
    mut launches: Vec<Launch>,
    mut children: Children,
    mut commands: mpsc::Receiver<LauncherCommand>,
    mut container_requests: mpsc::Receiver<ContainerRequest>,
    fleet: mpsc::Sender<impl From<LauncherEvent>>,
    stop: CancellationToken,
) {
    let (mut launching, mut deaths) = (Launching::default(), Deaths::default());
    start_children(&mut children, &launches);
    deaths.follow(&launches);
    loop {
        let news = tokio::select! {
            // An override has to be seen before its launch.
            biased;
            () = stop.cancelled() => break,
            Some(request) = container_requests.recv() => {
                match request {
                    ContainerRequest::Inspect(node) => {
                        if let Some(launch) = Launch::find(&launches, &node) {
                            deaths.inspect(launch);
                        }
                    }
                    ContainerRequest::Override(node) => _ = launching.overridden.insert(node),
                }
                None
            }
            Some(command) = commands.recv() => {
                match command {
                    LauncherCommand::Configure(now) => {
                        launches = now;
                        start_children(&mut children, &launches);
                        deaths.follow(&launches);
                    }
                    LauncherCommand::Launch { node, reason } => {
                        if let Some(launch) = Launch::find(&launches, &node) {
                            launching.begin(launch, reason, children.process(&node).cloned());
                        }
                    }
                }
                None
            }
            (node, how) = children.ended() => Some(LauncherEvent::ProcessExited { node, how }),
            event = deaths.next(&launches) => Some(event),
            EndedLaunch { launch, reason, old, outcome } = launching.ended() => match outcome {
                Ok(_) if launch.how == LaunchKind::Process => {
                    let now = children.process(&launch.node);
                    // A new configuration may have started another process meanwhile.
                    if now.is_some() && now != old.as_ref() {
                        continue;
                    }
                    restart_process(&launch, &reason, &mut children).await
                }
                Ok(Launched::LeftAlone(news)) => Some(LauncherEvent::LeftAlone { node: launch.node, news }),
                Ok(Launched::Done(done)) => Some(LauncherEvent::Done { node: launch.node, outcome: Ok(done) }),
                Err(why) => Some(LauncherEvent::Done { node: launch.node, outcome: Err(why) }),
            },
        };
        if let Some(news) = news
            && fleet.send(news.into()).await.is_err()
        {
            break;
        }
    }
    // Dropping this kills commands that still run.
    drop(launching);
    // A successor finds them by their PID files.
    if !wardkeep_server::upgrade::is_leaving() {
        children.end(&launches).await;
    }
}

fn start_children(children: &mut Children, launches: &[Launch]) {
    for launch in launches.iter().filter(|launch| launch.how == LaunchKind::Process) {
        children.adopt_or_start(launch);
    }
}

async fn restart_process(launch: &Launch, reason: &str, children: &mut Children) -> Option<LauncherEvent> {
    let node = &launch.node;
    tracing::warn!(%node, "restarting its process: {reason}");
    let cleared = children.clear(node).await;
    children.start(launch);
    // The steward waits for this event, so that it does not take the old process's end for that of the new
    // one.
    let how = "killed for a restart".to_owned();
    cleared.then(|| LauncherEvent::ProcessExited { node: node.clone(), how })
}

/// Checks that a new process could run. A process that no longer reports may still do its work, so it is not
/// killed for one that could not start. Only `wardkeep` itself is known to have such a check (`--check`).
async fn check(mut launch: Launch, reason: String) -> Result<String, String> {
    if launch.program.file_name().is_none_or(|name| name != "wardkeep") {
        return Ok(String::new());
    }
    launch.args.push("--check".into());
    let checked = command::run(launch, reason, CHECK_TIMEOUT).await;
    checked.map_err(|why| format!("its process was not replaced, because a new one could not run: {why}"))
}

/// Launches in progress, at most one per node: commands, requests to container engines, and checks of new
/// processes. The launcher goes on with its other work meanwhile.
#[derive(Default)]
struct Launching {
    nodes: Vec<String>,
    /// See [`ContainerRequest::Override`].
    overridden: BTreeSet<String>,
    running: FuturesUnordered<BoxFuture<'static, EndedLaunch>>,
}

struct EndedLaunch {
    launch: Launch,
    reason: String,
    /// The process that the node had when the launch began.
    old: Option<Process>,
    /// What was done, or why it failed.
    outcome: Result<Launched, String>,
}

impl Launching {
    /// Begins a launch. `old` is the node's process, which would be killed for the new one.
    fn begin(&mut self, launch: Launch, reason: String, old: Option<Process>) {
        let (node, launcher) = (&launch.node, launch.how.word());
        let if_stopped = if self.overridden.remove(node) { IfStopped::Start } else { IfStopped::Leave };
        if self.nodes.contains(node) {
            tracing::info!(%node, launcher, "its launcher is still running, so it is not started a second time");
            return;
        }
        if launch.how != LaunchKind::Process {
            tracing::warn!(%node, launcher, program = %launch.program.display(), "starting its launcher: {reason}");
        }
        self.nodes.push(node.clone());
        self.running.push(Box::pin(async move {
            let outcome = match launch.how {
                LaunchKind::Process if old.is_some() => {
                    check(launch.clone(), reason.clone()).await.map(Launched::Done)
                }
                LaunchKind::Process => Ok(Launched::Done(String::new())),
                LaunchKind::Command { timeout } => {
                    command::run(launch.clone(), reason.clone(), timeout).await.map(Launched::Done)
                }
                LaunchKind::Docker { timeout } => docker::run(launch.clone(), timeout, if_stopped).await,
            };
            EndedLaunch { launch, reason, old, outcome }
        }));
    }

    /// Waits for a launch to end. Never returns while there is none. Cancel safe.
    async fn ended(&mut self) -> EndedLaunch {
        let Some(ended) = self.running.next().await else { return std::future::pending().await };
        self.nodes.retain(|node| *node != ended.launch.node);
        ended
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        path::{Path, PathBuf},
    };

    use wardkeep_config::launch::{COMMAND_TIMEOUT, Launch, LaunchKind};

    use super::*;
    use crate::supervisor::SOCKET;

    #[test]
    fn a_star_matches_the_same_text_in_node_and_container_and_full_names_come_first() {
        let launch = |node: &str, container: &str| Launch {
            node: node.to_owned(),
            how: LaunchKind::Docker { timeout: COMMAND_TIMEOUT },
            program: container.into(),
            args: Vec::new(),
            env: BTreeMap::new(),
            socket: SOCKET.into(),
        };
        let all = [launch("scan-*", "*"), launch("*.db", "key=*"), launch("scan-1", "first")];
        let found = |node: &str| Launch::find(&all, node).map(|launch| (launch.node, launch.program));
        let is = |node: &str, container: &str| Some((node.to_owned(), PathBuf::from(container)));
        assert_eq!(found("scan-1f2e"), is("scan-1f2e", "1f2e"));
        assert_eq!(found("a.db"), is("a.db", "key=a"));
        assert_eq!(found("scan-1"), is("scan-1", "first"));
        assert_eq!(found("scan-"), None);
        assert_eq!(found("other"), None);
    }

    #[tokio::test]
    async fn a_check_that_hangs_holds_up_neither_other_launches_nor_the_shutdown() {
        let dir = tempfile::tempdir().unwrap();
        // Only programs of this name are checked.
        let program = dir.path().join("wardkeep");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let launch = |node: &str, how, program: &Path, script: &str| Launch {
            node: node.to_owned(),
            how,
            program: program.to_owned(),
            args: ["-c", script].map(Into::into).to_vec(),
            env: BTreeMap::new(),
            socket: PathBuf::new(),
        };
        let command = LaunchKind::Command { timeout: COMMAND_TIMEOUT };
        let launches = vec![
            launch("silent", LaunchKind::Process, &program, "exec sleep 600"),
            launch("other", command, Path::new("/bin/sh"), "exit 0"),
        ];
        let (to_launcher, commands) = mpsc::channel(2);
        let (fleet, mut news) = mpsc::channel::<LauncherEvent>(9);
        let stop = CancellationToken::new();
        for node in ["silent", "other"] {
            let request = LauncherCommand::Launch { node: node.to_owned(), reason: String::new() };
            to_launcher.send(request).await.ok().unwrap();
        }
        let children = Children::new(None, String::new());
        let test = async {
            let first = news.recv().await;
            assert!(matches!(first, Some(LauncherEvent::Done { node, outcome: Ok(_) }) if node == "other"));
            stop.cancel();
            news.recv().await
        };
        let (last, ()) =
            tokio::join!(test, run(launches, children, commands, mpsc::channel(1).1, fleet, stop.clone()));
        assert!(last.is_none(), "the check was given up");
    }
}
