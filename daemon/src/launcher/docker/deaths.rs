//! Reports containers that have failed, or that somebody has stopped or started, from the events of their engines.
//! So a node is restarted at once, instead of after it has been unreachable for a while. Events can be missed, for
//! example while the engine is not reachable. The node is silent then, and its launch finds out why.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered, SelectAll},
};
use tokio::time::{sleep, timeout};
use wardkeep_config::launch::{Launch, LaunchKind};
use wardkeep_containers::engine::{self, Event, REQUEST_TIMEOUT};
use wardkeep_proto::backoff::doubling;

use crate::launcher::{
    LauncherEvent,
    docker::{ContainerNews, Engine, SHORT_ID, absence},
};

/// How long to wait for the engine to restart a container on its own, as the container's restart policy may
/// say.
const RESTART_GRACE: Duration = Duration::from_secs(1);

/// Pauses between attempts to reach an engine.
const RECONNECT_PAUSES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(1);

/// Most containers that are checked at the same time. Further ones are ignored.
const MAX_CHECKS: usize = 1_024;

/// A container has ended or started.
#[derive(Clone)]
struct Change {
    id: String,
    /// Everything by which a [`Launch`] may refer to it: its IDs, its name and its labels.
    names: Vec<String>,
    /// `None` if it has started.
    exit_code: Option<String>,
}

/// Watches the containers of nodes; see the [module](self).
#[derive(Default)]
pub(crate) struct Deaths {
    events: SelectAll<BoxStream<'static, (PathBuf, Change)>>,
    checks: FuturesUnordered<BoxFuture<'static, Option<LauncherEvent>>>,
}

impl Deaths {
    /// Watches the containers of these launches from now on.
    pub(crate) fn follow(&mut self, launches: &[Launch]) {
        let sockets: BTreeSet<_> = launches.iter().filter(|it| is_docker(it)).map(|it| &it.socket).collect();
        self.events = stream::select_all(sockets.into_iter().map(|socket| changes(socket.clone()).boxed()));
    }

    /// Has [`Self::next`] report it if the container of this launch was stopped or is unknown.
    pub(crate) fn inspect(&mut self, launch: Launch) {
        if is_docker(&launch) && self.checks.len() < MAX_CHECKS {
            let node = launch.node.clone();
            self.checks.push(Box::pin(async {
                Some(LauncherEvent::Container { node, news: absence(launch).await? })
            }));
        }
    }

    /// Waits for a container that has started, or has ended and is not restarted by its engine. Never returns while
    /// nothing is watched. Cancel safe.
    pub(crate) async fn next(&mut self, launches: &[Launch]) -> LauncherEvent {
        loop {
            tokio::select! {
                Some((socket, change)) = self.events.next() => {
                    for node in nodes(launches, &socket, &change.names) {
                        if self.checks.len() < MAX_CHECKS {
                            self.checks.push(Box::pin(report(node, socket.clone(), change.clone())));
                        }
                    }
                }
                Some(found) = self.checks.next() => if let Some(found) = found {
                    return found;
                },
                else => return std::future::pending().await,
            }
        }
    }
}

fn is_docker(launch: &Launch) -> bool {
    matches!(launch.how, LaunchKind::Docker { .. })
}

/// Returns the nodes that a container with these names may belong to.
fn nodes(launches: &[Launch], socket: &Path, names: &[String]) -> BTreeSet<String> {
    let of_engine = launches.iter().filter(|launch| is_docker(launch) && launch.socket == socket);
    let named = of_engine.flat_map(|launch| names.iter().filter_map(|name| launch.node_in(name)));
    // A launch with the full name of a node takes precedence over one with a `*`.
    let is_meant = |launch: Launch| names.iter().any(|name| *name == launch.program.to_string_lossy());
    named.filter(|node| Launch::find(launches, node).is_some_and(is_meant)).collect()
}

/// Returns the ends and starts of an engine's containers. Reconnects whenever the connection is lost.
fn changes(socket: PathBuf) -> impl futures_util::Stream<Item = (PathBuf, Change)> {
    let connections = stream::unfold((socket, 0), |(socket, failures)| async move {
        let engine = timeout(REQUEST_TIMEOUT, Engine::reach(&socket)).await;
        let (failures, events) = match engine {
            Ok(Ok(engine)) => (0, engine.changes().boxed()),
            Ok(Err(why)) => {
                let pause = doubling(RECONNECT_PAUSES, failures);
                tracing::debug!(?pause, "cannot watch containers, trying again: {why}");
                sleep(pause).await;
                (failures + 1, stream::empty().boxed())
            }
            Err(_) => (failures, stream::empty().boxed()),
        };
        let of = socket.clone();
        // The connection was lost: pause before the next attempt.
        let then = stream::once(sleep(*RECONNECT_PAUSES.start())).filter_map(|()| async { None });
        Some((events.map(move |change| (of.clone(), change)).chain(then), (socket, failures)))
    });
    connections.flatten()
}

impl Engine {
    fn changes(self) -> impl futures_util::Stream<Item = Change> {
        let events = engine::events(
            &self.docker,
            &[("type", &["container"]), ("event", &["die", "start"])],
            None,
            None,
        );
        events.take_while(|event| std::future::ready(event.is_ok())).filter_map(|event| async {
            let Event { id, action, mut attributes, .. } = event.ok()?;
            let has_ended = action != "start";
            let exit_code = has_ended.then(|| attributes.remove("exitCode").unwrap_or_default());
            let short: String = id.chars().take(SHORT_ID).collect();
            let own = [Some(id), Some(short.clone()), attributes.remove("name")].into_iter().flatten();
            let labels = attributes.into_iter().map(|(key, value)| format!("{key}={value}"));
            Some(Change { names: own.chain(labels).collect(), id: short, exit_code })
        })
    }
}

/// What a change means for a node. After an end it waits a moment, and reports nothing if the engine has restarted
/// the container.
async fn report(
    node: String,
    socket: PathBuf,
    Change { id, exit_code, .. }: Change,
) -> Option<LauncherEvent> {
    let Some(code) = exit_code else {
        return Some(LauncherEvent::Container { node, news: ContainerNews::Started });
    };
    sleep(RESTART_GRACE).await;
    let engine = timeout(REQUEST_TIMEOUT, Engine::reach(&socket)).await.ok()?.ok()?;
    let Some(state) = engine.state_if_known(&id).await.ok()? else {
        let news = ContainerNews::Stopped(format!("container {id} was removed"));
        return Some(LauncherEvent::Container { node, news });
    };
    if let Some(news) = engine.stopped_on_purpose(&id, &state).await {
        return Some(LauncherEvent::Container { node, news });
    }
    let memory = if state.oom_killed == Some(true) { ", out of memory" } else { "" };
    let how = format!("in container {id}, exit code {code}{memory}");
    // After exit code 0, the state may be that of a later run. That has an event of its own.
    let has_failed = code != "0" && state.running == Some(false);
    has_failed.then_some(LauncherEvent::ProcessExited { node, how })
}
