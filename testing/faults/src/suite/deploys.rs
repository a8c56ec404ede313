//! A supervisor, a leader or a node is killed in each stage of a deploy. The new release is a good one.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::sleep;
use wardkeep_proto::v1::{self, DeployOutcome, DeployStage};

use super::{Fault, Finding, Scene, TEMPLATE, leaders, results::with_copies};
use crate::{
    Context as _, Outcome, SuiteError,
    answer::Path,
    cluster::{Options, PATIENCE},
    load::SERVICE,
    node::STARTS_SLOWLY,
    process::signal,
    shared::Store,
};

const STAGES: [DeployStage; 4] =
    [DeployStage::Start, DeployStage::Shadow, DeployStage::Canary, DeployStage::Roll];

/// Longer than nodes keep their candidates without a supervisor.
const AWAY: Duration = Duration::from_secs(3);

const DEPLOYS: Fault = Fault {
    cluster: |_| Options { env: vec![(STARTS_SLOWLY.into(), "1".into())], ..with_copies(&Path::ALL, 2) },
    ..TEMPLATE
};

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "deploy-kill-supervisor",
        promised: "kill -9 of the supervisor in the start, shadow, canary and roll of four deploys: each passes after \
                   its restart, no call fails",
        inject: |scene| Box::pin(in_each_stage(scene, DeployOutcome::Passed, kill_supervisor)),
        ..DEPLOYS
    },
    Fault {
        name: "deploy-kill-leader",
        promised: "kill -9 of the leader in the start, shadow, canary and roll of four deploys: the next leader \
                   finishes each, no call fails",
        store: Some(Store::Single),
        inject: |scene| Box::pin(in_each_stage(scene, DeployOutcome::Passed, kill_leader)),
        ..DEPLOYS
    },
    Fault {
        name: "deploy-kill-node",
        promised: "kill -9 of the first node in the start, shadow, canary and roll of four deploys: each goes back on \
                   all nodes, no call fails",
        inject: |scene| Box::pin(in_each_stage(scene, DeployOutcome::Aborted, kill_node)),
        ..DEPLOYS
    },
];

/// `kill` gets the first node of the deploy, and returns the node that it has killed.
async fn in_each_stage(
    scene: &mut Scene,
    outcome: DeployOutcome,
    kill: impl AsyncFn(&mut Scene, Path) -> Outcome<Option<Path>>,
) -> Outcome<Finding> {
    let mut found = Finding::default();
    for stage in STAGES {
        let is_complete = |ward: &v1::Ward| ward.copies.as_ref().is_none_or(|it| it.ready == it.wanted);
        scene.until_fleet(|fleet| fleet.wards.iter().all(is_complete)).await?;
        // Each reply has the PID of its process, and the suite must also pass on a busy machine.
        let expected_changes = ["pid", "@latency"].map(|field| format!("/{SERVICE}/Ask:{field}")).into();
        let request =
            v1::DeployRequest { ward: "answer".into(), calls: 60, expected_changes, ..Default::default() };
        let id = scene.cluster.deploys().start_deploy(request).await.context("a deploy")?.into_inner().id;
        let first =
            reaches(scene, &id, stage).await?.targets.first().map(|it| it.node.clone()).unwrap_or_default();
        scene.begin();
        found.nodes.extend(kill(scene, first.parse().map_err(SuiteError)?).await?);
        let ended = reaches(scene, &id, DeployStage::End).await?;
        found.require(ended.outcome() == outcome, || {
            format!("after a kill in {stage:?}: {:?}, {}", ended.outcome(), ended.why)
        });
        let is_settled = |it: &v1::Deploy| it.id == id && it.not_back.is_empty();
        scene.until_fleet(|fleet| fleet.deploys.iter().any(is_settled)).await?;
        found.healed = found.healed.max(Some(scene.heals(|_| true).await?));
    }
    Ok(found)
}

async fn reaches(scene: &Scene, id: &str, stage: DeployStage) -> Outcome<v1::Deploy> {
    let find = |fleet: &v1::Fleet| fleet.deploys.iter().find(|it| it.id == id).cloned();
    scene.until_fleet(|fleet| find(fleet).is_some_and(|it| it.stage() >= stage)).await?;
    let deploy = find(&scene.cluster.fleet().await?).filter(|it| it.stage() == stage);
    deploy.ok_or_else(|| SuiteError(format!("the deploy has left out the stage {stage:?}")))
}

async fn kill_supervisor(scene: &mut Scene, _: Path) -> Outcome<Option<Path>> {
    scene.cluster.kill_supervisor().await?;
    sleep(AWAY).await;
    scene.cluster.start_supervisor(&[]).map(|()| None)
}

async fn kill_leader(scene: &mut Scene, _: Path) -> Outcome<Option<Path>> {
    let leader = leaders::one_leads(scene, PATIENCE).await?;
    leaders::kill(scene, leader).await?;
    scene.cluster.start_member(leader, &[]).map(|()| None)
}

async fn kill_node(scene: &mut Scene, first: Path) -> Outcome<Option<Path>> {
    signal(scene.cluster.node_state(first).await?.pid, Signal::SIGKILL).map(|()| Some(first))
}
