//! Finds the container engine, and the container in which this process runs.

use std::{io::ErrorKind, path::Path, time::Duration};

use bollard::{API_DEFAULT_VERSION, Docker};
use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};
use wardkeep_config::launch::SOCKET;
use wardkeep_proto::machine_name;

use super::{RETRY_PAUSE, container::PROJECT, engine_says, if_present};
use crate::engine::{REQUEST_TIMEOUT, describe};

/// How long a socket proxy may take to start beside us.
const START_TIMEOUT: Duration = Duration::from_secs(20);

const WITHOUT: &str = "without it, `wardkeep proxy --member dns:///SERVICE:PORT` gives hedging and failover";

/// Where the [guard](super::guard) listens. `/dev` is in memory and new at each start, even in a read-only container.
pub(super) const GUARD_SOCKET: &str = "/dev/wardkeep-engine.sock";

/// Where the engine itself listens.
pub(super) fn host() -> String {
    std::env::var("DOCKER_HOST").unwrap_or_else(|_| format!("unix://{SOCKET}"))
}

pub(super) async fn engine() -> Result<Docker, String> {
    let is_guarded = Path::new(GUARD_SOCKET).exists();
    engine_at(&if is_guarded { format!("unix://{GUARD_SOCKET}") } else { host() }).await
}

pub(super) async fn engine_at(host: &str) -> Result<Docker, String> {
    let seconds = REQUEST_TIMEOUT.as_secs();
    let docker = match host.strip_prefix("unix://") {
        Some(path) => {
            UnixStream::connect(path).await.map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied => {
                    format!("this user may not use {path}; give the service `user: \"0\"`")
                }
                _ => format!("there is no container engine at {path}; mount its socket there; {WITHOUT}"),
            })?;
            Docker::connect_with_unix(path, seconds, API_DEFAULT_VERSION)
        }
        None => Docker::connect_with_http(host, seconds, API_DEFAULT_VERSION),
    };
    let docker =
        docker.map_err(|error| format!("DOCKER_HOST: {}; write tcp://HOST:PORT", describe(&error)))?;
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match docker.clone().negotiate_version().await {
            Ok(docker) => return Ok(docker),
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            Err(error) => {
                return Err(format!("the container engine at {host}: {}; {WITHOUT}", describe(&error)));
            }
        }
    }
}

pub(super) async fn is_podman(docker: &Docker) -> bool {
    let components = docker.version().await.ok().and_then(|it| it.components);
    components.iter().flatten().any(|it| it.name.starts_with("Podman"))
}

/// Its ID, and the name of its compose project.
pub(super) async fn own_container(docker: &Docker) -> Result<(String, String), String> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let not_of_compose =
        || "--docker is for a service of a compose project; add wardkeep to your compose file".to_owned();
    let own = docker.inspect_container(id_in(&mounts).unwrap_or(machine_name()), None).await;
    let own = if_present(own).map_err(engine_says)?.ok_or_else(not_of_compose)?;
    let mode = own.host_config.and_then(|it| it.network_mode).unwrap_or_default();
    if mode == "host" || mode.starts_with("container:") {
        // Its control API is on loopback.
        return Err("wardkeep needs a network of its own; remove `network_mode` from its service".to_owned());
    }
    let project = own.config.and_then(|config| config.labels?.remove(PROJECT));
    own.id.zip(project).ok_or_else(not_of_compose)
}

/// The engine mounts `/etc/hostname` from the container's folder. The host name itself may have been chosen by the user.
fn id_in(mounts: &str) -> Option<&str> {
    let source = mounts.lines().find_map(|line| line.split_once("/hostname /etc/hostname "))?.0;
    source.rsplit('/').find(|part| part.len() == 64)
}
