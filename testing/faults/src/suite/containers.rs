//! Faults that a container engine causes, by itself or at an operator's command. The supervisor restarts
//! containers with its launcher `docker`. The engine restarts none by itself.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep, sleep_until};
use wardkeep_client::ReplicationPolicy;
use wardkeep_proto::v1::{EventKind, Verdict};

use super::{
    ClusterKind, DETECT_DEATH_WITHIN, DETECT_SILENCE_WITHIN, Fault, Finding, Needs, Scene, TEMPLATE,
    nodes::slow_load, supervisors::wait_until_unreachable,
};
use crate::{
    Outcome,
    answer::Path,
    load::Pace,
    pb::{Kind, Trouble},
};

/// The node that is affected.
const VICTIM: Path = Path::Loop;
/// The second node, if two are affected.
const SECOND: Path = Path::Table;
/// How long a paused container stays paused after its detection.
const PAUSED: Duration = Duration::from_secs(2);
/// How long a container is disconnected from the network.
const UNPLUGGED: Duration = Duration::from_secs(6);
/// Limit for the detection when most nodes fall silent at once. The steward then suspects itself first.
const DETECT_MOST_SILENT_WITHIN: Duration = Duration::from_secs(5);
/// How long a stopped container is watched. A node that is expected back would be launched by then.
const STOPPED: Duration = Duration::from_secs(30);
/// How long there is no supervisor.
const AWAY: Duration = Duration::from_secs(4);

const CONTAINERS: Fault = Fault { cluster_kind: ClusterKind::Docker, needs: Needs::Docker, ..TEMPLATE };

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "docker-kill-node",
        promised: "docker kill of a node: detected within 100 ms and a round trip, its container restarted, \
                   no call fails",
        short: true,
        detect_within: Some(DETECT_DEATH_WITHIN),
        inject: |scene| Box::pin(kill(scene, &[VICTIM])),
        ..CONTAINERS
    },
    Fault {
        name: "docker-pause-node",
        promised: "docker pause of a node, unpause 2 s after its detection: detected within 3 s, no restart, \
                   no call fails",
        short: true,
        detect_within: Some(DETECT_SILENCE_WITHIN),
        inject: |scene| Box::pin(pause(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-pause-node-for-good",
        promised: "docker pause of a node for good: detected within 3 s, its container restarted, no call \
                   fails",
        detect_within: Some(DETECT_SILENCE_WITHIN),
        inject: |scene| Box::pin(pause_for_good(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-kill-one-pause-another",
        promised: "docker kill of one node and pause of another: the third keeps answering, both are \
                   detected within 5 s and restarted, no call fails",
        detect_within: Some(DETECT_MOST_SILENT_WITHIN),
        pace: || Pace { policy: ReplicationPolicy::All(3), ..Pace::default() },
        inject: |scene| Box::pin(kill_and_pause(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-kill-all-nodes",
        promised: "docker kill of all nodes at once: detected, all containers restarted; calls may fail \
                   meanwhile",
        may_fail: true,
        detect_within: Some(DETECT_DEATH_WITHIN),
        inject: |scene| Box::pin(kill(scene, &Path::ALL)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-disconnect-node",
        promised: "docker network disconnect of a node, connect after 6 s: detected within 3 s, healthy \
                   again without a restart, no call fails",
        short: true,
        detect_within: Some(DETECT_SILENCE_WITHIN),
        inject: |scene| Box::pin(disconnect(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-stop-node",
        promised: "docker stop of a node under load, then start: it drains and exits with 0; no call fails, \
                   even those that are not replicated",
        short: true,
        inject: |scene| Box::pin(stop(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-out-of-memory",
        promised: "a node exceeds its container's memory: the kernel kills it, its container is restarted, \
                   no call fails",
        short: true,
        inject: |scene| Box::pin(eat_memory(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-kill-supervisor",
        promised: "docker kill of the supervisor, start after 4 s: nodes keep working, then reconnect; \
                   nothing else is restarted, no call fails, no event is lost",
        short: true,
        inject: |scene| Box::pin(kill_supervisor(scene)),
        ..CONTAINERS
    },
    Fault {
        name: "docker-pause-supervisor",
        promised: "docker pause of the supervisor for 6 s: nodes keep working alone, then obey it again; \
                   nothing is restarted, no call fails",
        inject: |scene| Box::pin(pause_supervisor(scene)),
        ..CONTAINERS
    },
];

async fn kill(scene: &mut Scene, victims: &[Path]) -> Outcome<Finding> {
    let began = SystemTime::now();
    scene.begin();
    for path in victims {
        scene.cluster.containers()?.control("kill", path.name()).await?;
    }
    let mut detected = Some(Duration::ZERO);
    for path in victims {
        let took = wait_until_disconnected(scene, *path).await;
        // `docker kill` itself takes time, so count from the end of the container.
        let ended = scene.cluster.containers()?.ended_at(path.name()).await?;
        let took = took.map(|took| took.saturating_sub(ended.duration_since(began).unwrap_or_default()));
        detected = detected.zip(took).map(|(a, b)| a.max(b));
    }
    Ok(Finding { detected, nodes: victims.to_vec(), ..Finding::default() })
}

/// Waits until the supervisor has noticed the end of a node's connection. The verdict comes later, because
/// the cause may be the network.
async fn wait_until_disconnected(scene: &Scene, path: Path) -> Option<Duration> {
    let lost =
        |e: &wardkeep_proto::v1::Event| e.node == path.name() && e.text.contains("lost its connection");
    scene.observer.wait_for(scene.begun, Duration::from_secs(30), lost).await
}

async fn pause(scene: &mut Scene) -> Outcome<Finding> {
    scene.cluster.containers()?.control("pause", VICTIM.name()).await?;
    scene.begin();
    let detected = scene.wait_for_verdict(VICTIM, Verdict::Unreachable).await;
    sleep(PAUSED).await;
    scene.cluster.containers()?.control("unpause", VICTIM.name()).await?;
    Ok(Finding { detected, ..Finding::default() })
}

async fn pause_for_good(scene: &mut Scene) -> Outcome<Finding> {
    scene.cluster.containers()?.control("pause", VICTIM.name()).await?;
    scene.begin();
    let detected = scene.wait_for_verdict(VICTIM, Verdict::Unreachable).await;
    Ok(Finding { detected, nodes: vec![VICTIM], ..Finding::default() })
}

async fn kill_and_pause(scene: &mut Scene) -> Outcome<Finding> {
    let killing = Instant::now();
    let containers = scene.cluster.containers()?;
    containers.control("kill", VICTIM.name()).await?;
    containers.control("pause", SECOND.name()).await?;
    let begun = scene.begin();
    let killed = scene.observer.wait_for_node_verdict(VICTIM.name(), Verdict::Unreachable, killing).await;
    let paused = scene.observer.wait_for_node_verdict(SECOND.name(), Verdict::Unreachable, begun).await;
    let both = [VICTIM, SECOND];
    let mut found = Finding { detected: paused, nodes: both.to_vec(), ..Finding::default() };
    found.require(killed.is_some(), || "the killed node was not detected".to_owned());
    Ok(found)
}

async fn disconnect(scene: &mut Scene) -> Outcome<Finding> {
    scene.cluster.containers()?.disconnect(VICTIM).await?;
    scene.begin();
    let detected = scene.wait_for_verdict(VICTIM, Verdict::Unreachable).await;
    sleep_until(scene.begun + UNPLUGGED).await;
    scene.cluster.containers()?.connect(VICTIM).await?;
    Ok(Finding { detected, ..Finding::default() })
}

async fn stop(scene: &mut Scene) -> Outcome<Finding> {
    let slow = slow_load(scene)?;
    slow.wait_for_calls(60).await;
    scene.begin();
    let containers = scene.cluster.containers()?;
    containers.control("stop", VICTIM.name()).await?;
    let left = |e: &wardkeep_proto::v1::Event| e.node == VICTIM.name() && e.kind() == EventKind::NodeLeft;
    let detected = scene.observer.wait_for(scene.begun, Duration::from_secs(30), left).await;
    let code = containers.field(VICTIM.name(), ".State.ExitCode").await?;
    // The supervisor does not restart a node that left in order. Whoever stopped its container has to start
    // it again.
    sleep(STOPPED).await;
    let status = containers.field(VICTIM.name(), ".State.Status").await?;
    containers.control("start", VICTIM.name()).await?;
    let healed = Some(scene.heals(|now| scene.has_restarted(now, VICTIM)).await?.saturating_sub(STOPPED));
    slow.wait_for_calls(60).await;
    let mut found =
        Finding { detected, healed, nodes: vec![VICTIM], more: slow.stop().await, ..Finding::default() };
    found.require(status == "exited", || format!("the stopped container is {status} after {STOPPED:?}"));
    found.require(code == "0", || format!("expected exit code 0, got {code}"));
    found.require(detected.is_some(), || {
        "the supervisor did not notice that the node left in order".to_owned()
    });
    Ok(found)
}

async fn eat_memory(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let trouble = Trouble { kind: Kind::EatMemory.into(), ..Trouble::default() };
    scene.cluster.trouble(VICTIM, trouble).await?;
    let detected = wait_until_disconnected(scene, VICTIM).await;
    let healed = Some(scene.heals(|now| scene.has_restarted(now, VICTIM)).await?);
    let mut found = Finding { detected, healed, nodes: vec![VICTIM], ..Finding::default() };
    let told = scene.observer.all().into_iter().map(|seen| seen.event);
    let launched =
        told.filter(|e| e.node == VICTIM.name() && e.text.contains("its launcher's container")).count();
    found.require(launched == 1, || format!("its container was started {launched} times instead of once"));
    Ok(found)
}

async fn kill_supervisor(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    scene.cluster.containers()?.control("kill", "supervisor").await?;
    away(scene, "start").await
}

async fn pause_supervisor(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    scene.cluster.containers()?.control("pause", "supervisor").await?;
    away(scene, "unpause").await
}

/// Waits until the supervisor is gone, checks that wards work without it, and brings it back with the
/// `docker` command `back`.
async fn away(scene: &mut Scene, back: &str) -> Outcome<Finding> {
    let detected = wait_until_unreachable(scene).await;
    sleep(AWAY).await;
    let alone = scene.cluster.answers(VICTIM).await;
    scene.cluster.containers()?.control(back, "supervisor").await?;
    let mut found = Finding { detected, ..Finding::default() };
    found.require(alone.is_ok(), || format!("a node does not answer without its supervisor: {alone:?}"));
    Ok(found)
}
