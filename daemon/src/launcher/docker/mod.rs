//! The launcher `docker`: nodes in containers, which the container engine starts or restarts. A container that
//! has failed, was killed, is paused, or runs but is silent, runs afterwards. It remains the same container, with
//! its image, volumes and networks. One that somebody has stopped or removed stays so.
//!
//! **Whoever can reach the engine's socket is root on its machine.** The launcher uses few of its commands:
//! it lists, inspects, unpauses, kills and starts containers, and listens to their events.

pub(crate) mod deaths;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    time::Duration,
};

use bollard::{
    API_DEFAULT_VERSION, Docker,
    errors::Error,
    models::{ContainerState, ContainerStateStatusEnum as Status},
    query_parameters::ListContainersOptions,
};
use chrono::{DateTime, Utc};
use futures_util::StreamExt as _;
use tokio::{
    net::UnixStream,
    time::{Instant, sleep, timeout},
};
use wardkeep_config::launch::Launch;
use wardkeep_containers::engine::{self, ORDERLY_EXITS, REQUEST_TIMEOUT, describe};

/// Interval at which a killed container is checked until it has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Length of the short container IDs that `docker ps` shows.
const SHORT_ID: usize = 12;

/// Something about a node's container that is no failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContainerNews {
    /// Somebody has started it.
    Started,
    /// Somebody has stopped or removed it, as this phrase says.
    Stopped(String),
    /// The engine does not know it, as this phrase says. It was removed, or the configuration names it wrongly.
    NotFound(String),
}

/// What a launch does with a container that somebody has stopped or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfStopped {
    Leave,
    /// An operator has asked for the launch.
    Start,
}

/// How a launch has ended, if it has not failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Launched {
    /// What was done.
    Done(String),
    LeftAlone(ContainerNews),
}

/// Starts or restarts the container of a node. Returns what was done, or why it failed. If the future is
/// dropped, no further requests are sent.
pub(crate) async fn run(
    launch: Launch,
    patience: Duration,
    if_stopped: IfStopped,
) -> Result<Launched, String> {
    let begun = Instant::now();
    let Launch { socket, program, .. } = launch;
    let container = program.to_string_lossy().into_owned();
    let ended = timeout(patience, async {
        let engine = Engine::reach(&socket).await?;
        if if_stopped == IfStopped::Leave
            && let Some(news) = engine.absence(&container).await?
        {
            return Ok(Launched::LeftAlone(news));
        }
        let id = engine.find(&container).await?.ok_or_else(|| not_found(&container))?;
        let done = engine.restart(&id).await?;
        Ok(Launched::Done(format!("{done}, in {:.1} s", begun.elapsed().as_secs_f64())))
    });
    match ended.await {
        Ok(launched) => launched,
        Err(_) => Err(format!(
            "container {container}: the engine at {} did not finish within {}",
            socket.display(),
            humantime::format_duration(patience)
        )),
    }
}

/// Asks the engine whether the container of a node was stopped or is unknown. `None` if not, or if the engine does
/// not answer.
async fn absence(launch: Launch) -> Option<ContainerNews> {
    let asked =
        async { Engine::reach(&launch.socket).await?.absence(&launch.program.to_string_lossy()).await };
    timeout(REQUEST_TIMEOUT, asked).await.ok()?.ok()?
}

fn not_found(container: &str) -> String {
    if container.contains('=') {
        format!("no container has the label {container}")
    } else {
        format!("container {container} does not exist")
    }
}

/// A connection to a container engine that has answered.
struct Engine {
    docker: Docker,
    socket: PathBuf,
}

impl Engine {
    async fn reach(socket: &Path) -> Result<Self, String> {
        let at = socket.display();
        // Bollard's own errors say only that the connection failed. This one says why.
        drop(UnixStream::connect(socket).await.map_err(|error| {
            let hint = match error.kind() {
                std::io::ErrorKind::NotFound => " (is it mounted here?)",
                std::io::ErrorKind::PermissionDenied => " (is the supervisor's user in the socket's group?)",
                _ => "",
            };
            format!("the container engine at {at} cannot be reached: {error}{hint}")
        })?);
        let docker = Docker::connect_with_unix(
            &socket.to_string_lossy(),
            REQUEST_TIMEOUT.as_secs(),
            API_DEFAULT_VERSION,
        )
        .map_err(|error| describe(&error))?;
        let docker = docker.negotiate_version().await;
        let docker = docker.map_err(|error| format!("the container engine at {at}: {}", describe(&error)))?;
        Ok(Self { docker, socket: socket.to_owned() })
    }

    fn failure(&self, about: &str, error: &Error) -> String {
        format!("container {about}: the engine at {} says: {}", self.socket.display(), describe(error))
    }

    /// Resolves a container name, an ID, or a label that only one container has. `None` if none has the label.
    async fn find(&self, container: &str) -> Result<Option<String>, String> {
        if !container.contains('=') {
            return Ok(Some(container.to_owned()));
        }
        let filters = HashMap::from([("label".to_owned(), vec![container.to_owned()])]);
        let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
        let found = self.docker.list_containers(Some(options)).await;
        let found = found.map_err(|error| self.failure(container, &error))?;
        let mut ids = found.into_iter().filter_map(|summary| summary.id);
        match (ids.next(), ids.count()) {
            (Some(id), 0) => Ok(Some(id.chars().take(SHORT_ID).collect())),
            (None, _) => Ok(None),
            (Some(_), more) => {
                Err(format!("{} containers have the label {container}: it must belong to only one", more + 1))
            }
        }
    }

    /// Finds out whether a container was stopped or is unknown. `None` if it should run.
    async fn absence(&self, container: &str) -> Result<Option<ContainerNews>, String> {
        let unknown = Some(ContainerNews::NotFound(not_found(container)));
        let Some(id) = self.find(container).await? else { return Ok(unknown) };
        let Some(state) = self.state_if_known(&id).await? else { return Ok(unknown) };
        Ok(self.stopped_on_purpose(&id, &state).await)
    }

    async fn stopped_on_purpose(&self, id: &str, state: &ContainerState) -> Option<ContainerNews> {
        let is_orderly = state.exit_code.is_some_and(|code| ORDERLY_EXITS.contains(&code));
        let what = match state.status? {
            Status::REMOVING => "removed",
            Status::EXITED if is_orderly || self.has_stop_event(id, state).await => "stopped",
            _ => return None,
        };
        Some(ContainerNews::Stopped(format!("container {id} was {what}")))
    }

    /// Whether a container that has ended was told to stop. If it took too long for that, it has the exit code of one
    /// that was killed, and only the engine's latest events tell them apart.
    async fn has_stop_event(&self, id: &str, state: &ContainerState) -> bool {
        let started = state.started_at.as_deref().and_then(|at| DateTime::parse_from_rfc3339(at).ok());
        let Some(started) = started else { return false };
        let filters: [(_, &[_]); 3] = [("type", &["container"]), ("event", &["stop"]), ("container", &[id])];
        let mut events = engine::events(&self.docker, &filters, Some(started.to_utc()), Some(Utc::now()));
        matches!(timeout(REQUEST_TIMEOUT, events.next()).await, Ok(Some(Ok(_))))
    }

    async fn restart(&self, id: &str) -> Result<String, String> {
        let state = self.state(id).await?;
        let paused = state.paused == Some(true);
        let runs = state.running == Some(true);
        let failure = |error: &Error| self.failure(id, error);
        if runs {
            // Some engines do not kill a paused container. It is killed right after it is unpaused.
            if paused {
                self.docker.unpause_container(id).await.map_err(|error| failure(&error))?;
            }
            match self.docker.kill_container(id, None).await {
                // 409: the container has ended on its own in the meantime.
                Ok(()) | Err(Error::DockerResponseServerError { status_code: 409, .. }) => {}
                Err(error) => return Err(failure(&error)),
            }
            self.has_ended(id, &state).await?;
        }
        // If the engine has restarted it already, the answer is that it runs, which is not an error.
        self.docker.start_container(id, None).await.map_err(|error| failure(&error))?;
        let was = match (runs, paused) {
            (true, true) => "was unpaused, killed and started",
            (true, false) => "was killed and started",
            _ => "was started",
        };
        Ok(format!("container {id} {was}"))
    }

    /// Waits until the container has ended, or the engine has restarted it.
    async fn has_ended(&self, id: &str, before: &ContainerState) -> Result<(), String> {
        loop {
            let now = self.state(id).await?;
            let up = matches!(now.status, Some(Status::RUNNING | Status::PAUSED));
            if !up || now.started_at != before.started_at {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn state(&self, id: &str) -> Result<ContainerState, String> {
        let seen = self.docker.inspect_container(id, None).await.map_err(|error| self.failure(id, &error))?;
        seen.state.ok_or_else(|| format!("container {id}: the engine does not report its state"))
    }

    async fn state_if_known(&self, id: &str) -> Result<Option<ContainerState>, String> {
        match self.docker.inspect_container(id, None).await {
            Ok(seen) => Ok(Some(seen.state.unwrap_or_default())),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(self.failure(id, &error)),
        }
    }
}
