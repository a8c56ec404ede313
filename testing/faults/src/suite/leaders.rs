//! Faults of three supervisors that share a PostgreSQL database, with a lease of 3 s.
//!
//! During each, an operator keeps asking for changes. Afterwards each one that was acknowledged must be in the history
//! exactly once, epochs must never go back there, and the leader must restart a ward when it is asked to.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::{
    task::{JoinSet, block_in_place},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic_health::pb::health_check_response::ServingStatus;
use wardkeep_proto::v1::{self, operator_client::OperatorClient};

use super::{Fault, Finding, Needs, Scene, TEMPLATE};
use crate::{
    Context as _, Outcome, SuiteError,
    answer::Path,
    cluster::PATIENCE,
    process,
    proxy::Faults,
    shared::{Shared, Store},
};

const VICTIM: Path = Path::Formula;

/// Another supervisor must lead within this time.
const FAILOVER: Duration = Duration::from_secs(5);

/// Longer than a lease, and than `mandate_grace`.
const LASTS: Duration = Duration::from_secs(5);

const SHARED: Fault = Fault { store: Some(Store::Single), ..TEMPLATE };

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "kill-leader",
        promised: "kill -9 of the leader: another leads within 5 s",
        short: true,
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, kill)),
        ..SHARED
    },
    Fault {
        name: "freeze-leader",
        promised: "SIGSTOP of the leader past its lease: another leads within 5 s; after SIGCONT it stands by, and \
                   writes not one row",
        short: true,
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, freeze)),
        ..SHARED
    },
    Fault {
        name: "leader-without-database",
        promised: "the leader is cut off from the database only: it stops deciding, another leads within 5 s, and \
                   clients move on to that",
        short: true,
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, cut_from_store)),
        ..SHARED
    },
    Fault {
        name: "standby-without-database",
        promised: "a standby is cut off from the database, and so from revocations: it stops passing calls on within 5 s",
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, cut_standby_from_store)),
        ..SHARED
    },
    Fault {
        name: "leader-without-nodes",
        promised: "the leader is cut off from the nodes only: it stays the leader, and they reach it through the others \
                   within 5 s",
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, cut_from_nodes)),
        ..SHARED
    },
    Fault {
        name: "database-restart",
        promised: "the database crashes, and is back after 5 s: nobody leads meanwhile, one does within 5 s after that",
        inject: |scene| Box::pin(checked(scene, restart_store)),
        ..SHARED
    },
    Fault {
        name: "database-full",
        promised: "the database's disk is full: nobody leads until there is room, one does within 5 s after that",
        needs: Needs::Mount,
        store: Some(Store::OnSmallDisk),
        inject: |scene| Box::pin(checked(scene, fill_store)),
        ..SHARED
    },
    Fault {
        name: "database-slow",
        promised: "each commit waits 2 s for a standby, more than a third of the lease: nobody leads until it is fast again",
        store: Some(Store::WithStandby),
        inject: |scene| Box::pin(checked(scene, slow_store)),
        ..SHARED
    },
    Fault {
        name: "database-failover",
        promised: "the primary crashes, and its synchronous standby is promoted: one supervisor leads within 5 s after that",
        short: true,
        store: Some(Store::WithStandby),
        inject: |scene| Box::pin(checked(scene, fail_over)),
        ..SHARED
    },
    Fault {
        name: "leader-clock",
        promised: "one standby's clock is an hour ahead, the other's behind: neither takes the lease early, and each \
                   leads within 5 s when its turn comes",
        needs: Needs::Faketime,
        inject: |scene| Box::pin(checked(scene, wrong_clocks)),
        ..SHARED
    },
    Fault {
        name: "three-supervisors-at-once",
        promised: "all three are killed and started at once: exactly one takes the lease, within 5 s",
        detect_within: Some(FAILOVER),
        inject: |scene| Box::pin(checked(scene, all_at_once)),
        ..SHARED
    },
];

/// Injects a fault, and checks what all of them promise. `inject` gets the leader.
async fn checked(
    scene: &mut Scene,
    inject: impl AsyncFnOnce(&mut Scene, usize) -> Outcome<Finding>,
) -> Outcome<Finding> {
    let leader = one_leads(scene, PATIENCE).await?;
    let stop = CancellationToken::new();
    let mut asking = JoinSet::from_iter([keep_asking(scene.cluster.operator(), stop.clone())]);
    sleep(Duration::from_millis(500)).await;
    scene.begin();
    let mut found = inject(scene, leader).await?;
    found.healed = Some(scene.heals(|_| true).await?);
    let restart = v1::WardRequest { node: VICTIM.name().into(), ward: "tick".into(), ..Default::default() };
    timeout(PATIENCE, scene.cluster.operator().restart_ward(restart))
        .await
        .context("a restart")?
        .context("a restart")?;
    let is = Scene::incarnation(&scene.cluster.node_states().await?, VICTIM, "tick");
    let was = Scene::incarnation(&scene.before, VICTIM, "tick");
    found.require(is == was + 1, || format!("one restart has led from incarnation {was} to {is}"));
    found.wards.push((VICTIM, "tick"));

    stop.cancel();
    let acknowledged = asking.join_next().await.transpose().context("the operator")?.unwrap_or_default();
    let stored = sql(scene, "SELECT text FROM wardkeep.event WHERE kind = 'operator'")?;
    let wrong: Vec<_> = acknowledged.iter().filter(|reason| stored.matches(*reason).count() != 1).collect();
    found.require(acknowledged.len() > 1 && wrong.is_empty(), || {
        format!(
            "of {} acknowledged requests, these are not in the history exactly once: {wrong:?}",
            acknowledged.len()
        )
    });
    let back = "SELECT count(*) FROM (SELECT epoch < max(epoch) OVER (ORDER BY sequence) AS back
        FROM wardkeep.event WHERE epoch > 0) AS events WHERE back";
    let back = sql(scene, back)?;
    found.require(back == "0", || format!("{back} events are from an old leader, after those of a new one"));
    Ok(found)
}

/// Asks for a change that has no effect, again and again. Returns the reasons of those that were acknowledged.
async fn keep_asking(mut operator: OperatorClient<Channel>, stop: CancellationToken) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !stop.is_cancelled()) {
        // Long, so that a small disk is soon full.
        let reason = format!("request {number} {}", ".".repeat(300));
        let request =
            v1::NodeRequest { node: VICTIM.name().into(), reason, detach: true, ..Default::default() };
        if let Ok(Ok(_)) = timeout(LASTS, operator.undrain_node(request)).await {
            acknowledged.push(format!("request {number} ."));
        }
        sleep(Duration::from_millis(25)).await;
    }
    acknowledged
}

fn sql(scene: &mut Scene, sql: &str) -> Outcome<String> {
    let primary = &scene.cluster.shared()?.primary;
    Ok(block_in_place(|| primary.sql(sql)))
}

fn epoch(scene: &mut Scene) -> Outcome<String> {
    sql(scene, "SELECT epoch FROM wardkeep.lease")
}

fn signal(scene: &mut Scene, n: usize, signal: Signal) -> Outcome<()> {
    let pid = scene.cluster.shared()?.supervisors[n].process.as_ref().and_then(|process| process.id());
    process::signal(pid.ok_or_else(|| SuiteError(format!("supervisor {n} does not run")))?, signal)
}

async fn kill_one(scene: &mut Scene, n: usize) -> Outcome<()> {
    let Some(mut process) = scene.cluster.shared()?.supervisors[n].process.take() else { return Ok(()) };
    process.kill().await.context("a supervisor")
}

pub(super) async fn one_leads(scene: &mut Scene, patience: Duration) -> Outcome<usize> {
    Ok(scene.cluster.shared()?.until(patience, |leaders| leaders.len() == 1).await?[0])
}

/// Waits until a supervisor other than `old` is the only leader.
async fn another_leads(scene: &mut Scene, old: usize) -> Outcome<Finding> {
    scene.cluster.shared()?.until(PATIENCE, |leaders| leaders.len() == 1 && leaders[0] != old).await?;
    Ok(Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() })
}

/// Waits until nobody leads, and checks that it stays so.
async fn nobody_leads(scene: &mut Scene) -> Outcome<Finding> {
    scene.cluster.shared()?.until(PATIENCE, <[usize]>::is_empty).await?;
    let mut found = Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() };
    let leaders = scene.cluster.shared()?.until(LASTS, |leaders| !leaders.is_empty()).await;
    found.require(leaders.is_err(), || format!("nobody should lead, but {leaders:?} does"));
    let told = scene.cluster.fleet().await.map(drop);
    found.require(told.is_err(), || "operators are not told that nobody leads".to_owned());
    Ok(found)
}

pub(super) async fn kill(scene: &mut Scene, leader: usize) -> Outcome<Finding> {
    kill_one(scene, leader).await?;
    another_leads(scene, leader).await
}

async fn freeze(scene: &mut Scene, leader: usize) -> Outcome<Finding> {
    let old = epoch(scene)?;
    signal(scene, leader, Signal::SIGSTOP)?;
    let mut found = another_leads(scene, leader).await?;
    let rows = format!(
        "SELECT (SELECT count(*) FROM wardkeep.event WHERE epoch = {old}),
            (SELECT count(*) FROM wardkeep.intent WHERE epoch = {old})"
    );
    let (before, new) = (sql(scene, &rows)?, epoch(scene)?);
    sleep(LASTS).await;
    signal(scene, leader, Signal::SIGCONT)?;
    // It has a second to do harm.
    sleep(Duration::from_secs(1)).await;
    another_leads(scene, leader).await?;
    let after = sql(scene, &rows)?;
    found.require(before == after, || format!("the old leader's rows were {before}, and are {after}"));
    found.require(epoch(scene)? == new, || "the new leader has lost its lease".to_owned());
    Ok(found)
}

async fn cut_from_store(scene: &mut Scene, leader: usize) -> Outcome<Finding> {
    scene.cluster.shared()?.supervisors[leader].to_store.set(Faults::partition());
    another_leads(scene, leader).await
}

async fn cut_standby_from_store(scene: &mut Scene, leader: usize) -> Outcome<Finding> {
    let (standby, shared) = ((leader + 1) % 3, scene.cluster.shared()?);
    let says = async |status| {
        while shared.health(standby).await != Some(status) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, says(ServingStatus::NotServing)).await.context("a standby")?;
    shared.supervisors[standby].to_store.set(Faults::partition());
    timeout(PATIENCE, says(ServingStatus::Unknown)).await.context("the standby")?;
    Ok(Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() })
}

async fn cut_from_nodes(scene: &mut Scene, leader: usize) -> Outcome<Finding> {
    let before = epoch(scene)?;
    scene.cluster.shared()?.supervisors[leader].from_nodes.set(Faults::partition());
    // They may be back before the leader misses them.
    let back = "SELECT count(DISTINCT node) FROM wardkeep.event WHERE text LIKE '%connected again%'";
    while sql(scene, back)? != "3" && scene.begun.elapsed() < PATIENCE {
        sleep(Duration::from_millis(100)).await;
    }
    let mut found = Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() };
    found.require(epoch(scene)? == before, || "the leader has lost its lease".to_owned());
    Ok(found)
}

async fn restart_store(scene: &mut Scene, _: usize) -> Outcome<Finding> {
    let primary = &mut scene.cluster.shared()?.primary;
    block_in_place(|| primary.crash());
    let found = nobody_leads(scene).await?;
    let primary = &mut scene.cluster.shared()?.primary;
    block_in_place(|| primary.resume());
    one_leads(scene, FAILOVER).await.map(|_| found)
}

async fn fill_store(scene: &mut Scene, _: usize) -> Outcome<Finding> {
    let disk = scene
        .cluster
        .shared()?
        .disk
        .as_ref()
        .ok_or_else(|| SuiteError("there is no small disk".to_owned()))?;
    let filler = disk.0.fill()?;
    let found = nobody_leads(scene).await?;
    std::fs::remove_file(filler).context("the small disk")?;
    one_leads(scene, FAILOVER).await.map(|_| found)
}

async fn slow_store(scene: &mut Scene, _: usize) -> Outcome<Finding> {
    let delay = |scene: &mut Scene, delay| {
        let Shared { primary, standby, .. } = scene.cluster.shared()?;
        primary.set("synchronous_commit", "remote_apply");
        standby.iter().for_each(|standby| standby.set("recovery_min_apply_delay", delay));
        Ok(())
    };
    delay(scene, "2s")?;
    let found = nobody_leads(scene).await?;
    delay(scene, "0")?;
    // A supervisor that has given up waiting for its commit may hold the lease without knowing it.
    one_leads(scene, 2 * FAILOVER).await.map(|_| found)
}

async fn fail_over(scene: &mut Scene, _: usize) -> Outcome<Finding> {
    let is_safe = |fleet: &v1::Fleet| {
        fleet.supervisor.iter().flat_map(|it| &it.leadership).any(|it| it.survives_primary)
    };
    scene.until_fleet(is_safe).await?;
    let Shared { primary, standby, .. } = scene.cluster.shared()?;
    let standby = standby.take().ok_or_else(|| SuiteError("there is no standby".to_owned()))?;
    block_in_place(|| {
        *primary = standby;
        primary.sql("SELECT pg_promote()");
    });
    let promoted = Instant::now();
    // The old leader may still say that it leads, so only a write shows that somebody does.
    let request = v1::NodeRequest { node: VICTIM.name().into(), detach: true, ..Default::default() };
    let writes = async {
        while scene.cluster.operator().undrain_node(request.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, writes).await.context("a write after the failover")?;
    let (mut found, took) =
        (Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() }, promoted.elapsed());
    found.require(took <= FAILOVER, || format!("the first write came {took:?} after the promotion"));
    Ok(found)
}

async fn wrong_clocks(scene: &mut Scene, first: usize) -> Outcome<Finding> {
    let (before, faketime) = (epoch(scene)?, scene.capabilities.faketime.unwrap_or_default());
    for (n, offset) in [((first + 1) % 3, "+3600"), ((first + 2) % 3, "-3600")] {
        kill_one(scene, n).await?;
        let env = [("LD_PRELOAD", faketime), ("FAKETIME", offset), ("DONT_FAKE_MONOTONIC", "1")];
        scene.cluster.start_member(n, &env)?;
    }
    sleep(LASTS).await;
    let mut found = Finding::default();
    found.require(epoch(scene)? == before, || {
        "a supervisor with a wrong clock has taken the lease".to_owned()
    });
    for _ in 0..2 {
        let leader = one_leads(scene, PATIENCE).await?;
        scene.begin();
        found.detected = kill(scene, leader).await?.detected;
        found.require(found.detected <= Some(FAILOVER), || "nobody has taken over within 5 s".to_owned());
        scene.heals(|_| true).await?;
    }
    Ok(found)
}

async fn all_at_once(scene: &mut Scene, _: usize) -> Outcome<Finding> {
    let terms = "SELECT count(DISTINCT epoch) FROM wardkeep.event";
    let before: u32 = sql(scene, terms)?.parse().context("the history")?;
    for n in 0..3 {
        kill_one(scene, n).await?;
    }
    (0..3).try_for_each(|n| scene.cluster.start_member(n, &[]))?;
    one_leads(scene, PATIENCE).await?;
    let mut found = Finding { detected: Some(scene.begun.elapsed()), ..Finding::default() };
    scene.heals(|_| true).await?;
    let after: u32 = sql(scene, terms)?.parse().context("the history")?;
    found.require(after == before + 1, || format!("{} supervisors have led", after - before));
    Ok(found)
}
