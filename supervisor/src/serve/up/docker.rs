//! What `--docker` adds to `wardkeep up`.

use std::{
    convert::Infallible, future::pending, net::Ipv4Addr, os::unix::process::CommandExt as _,
    process::Command, sync::Arc, time::Duration,
};

use tokio::{net::TcpListener, runtime::Handle, time::sleep};
use tokio_util::sync::CancellationToken;
use wardkeep_config::{
    containers::Services,
    up::{Machine, Source},
};
use wardkeep_console::{
    operator::session::Session,
    project::{IN_CONTAINER, Project},
    web,
};
use wardkeep_containers::{Compose, guard};
use wardkeep_node::{NodeConfig, NodeHandle};
use wardkeep_server::upgrade::listeners;

use super::print;

/// The port of the web UI in the container.
const WEB_PORT: u16 = 7480;

/// The node refuses new labels of a ward while that is deployed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Gives up root, and reads the project.
pub(super) async fn open() -> Result<Arc<Compose>, String> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("wardkeep").args(["serve", "engine-guard"]);
    guard::start(command, IN_CONTAINER.as_ref()).await?;
    Compose::open().await
}

pub(super) fn services(compose: &Arc<Compose>) -> Services {
    let compose = compose.clone();
    Services(Arc::new(move || compose.wards()))
}

/// How the node reads its wards again. It does that on a thread that may block, and also at the beginning of a deploy.
pub(super) fn reader(
    source: Source,
    machine: Machine,
    compose: Option<Arc<Compose>>,
) -> impl Fn() -> Result<NodeConfig, String> {
    let runtime = Handle::current();
    move || {
        if let Some(compose) = &compose {
            // The image may have been built a moment ago. If the engine is away, each ward says so.
            let _ = runtime.block_on(compose.look_at_images());
        }
        Ok(source.read_for(&machine)?.node.1)
    }
}

/// Opens the web UI, if its port is published. It shows nothing without a link from `wardkeep web`.
pub(super) async fn open_web(compose: &Compose, project: &Project) -> Result<Option<TcpListener>, String> {
    let published = compose.published(WEB_PORT);
    project
        .announce_web(published.as_deref().unwrap_or_default())
        .map_err(|error| format!("cannot write to /data: {error}"))?;
    if published.is_none() {
        return Ok(None);
    }
    let listener =
        listeners::inherit_or("published web UI", TcpListener::bind((Ipv4Addr::UNSPECIFIED, WEB_PORT))).await;
    listener.map(Some).map_err(|error| {
        format!("the web UI cannot listen on port {WEB_PORT}: {error}; give --http-listen another port")
    })
}

/// Follows the project, and serves the web UI until `stop` is cancelled.
pub(super) async fn run(
    compose: Option<&Compose>,
    node: &NodeHandle,
    (web, session, project): (Option<TcpListener>, &Session, &Project),
    stop: &CancellationToken,
) -> Infallible {
    let Some(compose) = compose else { pending::<!>().await };
    compose.warning().into_iter().for_each(print::say);
    let serve_web = async {
        if let Some(listener) = web {
            web::published(listener, session.clone(), project.links(), stop.clone()).await;
        }
    };
    tokio::join!(compose.follow(), follow_labels(compose, node, stop), serve_web).0
}

/// Gives the node the wards that the labels describe.
async fn follow_labels(compose: &Compose, node: &NodeHandle, stop: &CancellationToken) {
    let mut descriptions = compose.descriptions();
    let follow = async {
        while descriptions.changed().await.is_ok() {
            let mut said = String::new();
            while let Err(error) = node.try_reload().await {
                if said != error.what() {
                    error.what().clone_into(&mut said);
                    print::say(&format!("the labels have changed, and are not applied yet: {said}"));
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    };
    stop.run_until_cancelled(follow).await;
}
