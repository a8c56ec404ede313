//! Hostile peers of a node and of the supervisor: they are silent, slow, flood the server, send garbage, or
//! are too many.

use std::{net::SocketAddr, time::Duration};

use nix::sys::{
    resource::{Resource, getrlimit},
    signal::Signal,
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use wardkeep_kit::{Usage, usage};
use wardkeep_proto::v1::{GetFleetRequest, operator_client::OperatorClient};

use super::{Fault, Finding, Needs, Scene, TEMPLATE};
use crate::{
    Context as _, Outcome,
    answer::Path,
    attack::{self, Flood},
    cluster::Options,
    process::signal,
};

const VICTIM: Path = Path::Table;
const OF_NODE: &str = "/wardkeep.faults.v1.Answer/AskOnce";
const OF_SUPERVISOR: &str = "/wardkeep.v1.Operator/GetFleet";
/// Connections that one user holds: more than a supervisor accepts in total.
const HOARD: usize = 10_050;
/// The user `nobody`.
const NOBODY: u32 = 65_534;
/// A new client must be answered within this time, however many connections others hold.
const NEWCOMER: Duration = Duration::from_secs(5);
/// How many hostile connections each server gets.
const CROWD: usize = 200;
/// A connection that never starts HTTP/2 is closed within 10 s. One that never finishes its first headers is
/// closed within 20 s. Both get 3 s more, in case the machine is busy.
const CLOSED_WITHIN: Duration = Duration::from_secs(13);
const CUT_OFF_WITHIN: Duration = Duration::from_secs(23);
/// Limit on open files of the node in `fd-exhaustion`: fewer than there are hostile connections.
const FILES: u64 = 96;

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "silent-connections",
        promised: "200 connections that send nothing, to a node and to the supervisor: closed within 10 s, \
                   others are not affected",
        inject: |scene| Box::pin(silent(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "slow-loris",
        promised: "200 connections that never finish their first headers, to a node and to the supervisor: \
                   closed within 20 s, others are not affected",
        inject: |scene| Box::pin(slow_loris(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "fd-exhaustion",
        promised: "more silent connections to a node than it may have open files: some files stay free for \
                   other uses, it does not spin, and it answers new callers",
        cluster: |_| Options {
            node_args: vec![(VICTIM, format!("--max-files={FILES}"))],
            ..Options::default()
        },
        inject: |scene| Box::pin(crowd(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "hoarding-stranger",
        promised: "another user of the machine holds more connections than the supervisor accepts: a new \
                   client is answered within 5 s, a killed node reconnects, no call fails, and the memory is \
                   freed again",
        needs: Needs::Mount,
        inject: |scene| Box::pin(hoard(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "rapid-reset",
        promised: "10,000 requests that are opened and reset on one connection, to a node and to the \
                   supervisor: others are not affected, memory grows by less than 128 MiB",
        inject: |scene| Box::pin(rapid_reset(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "malformed-headers",
        promised: "20,000 requests with illegal headers, and headers without an end, to a node and to the \
                   supervisor: cut off, others are not affected",
        short: true,
        inject: |scene| Box::pin(malformed(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "garbage",
        promised: "oversized, truncated and random messages, to a node and to the supervisor: each is \
                   refused, others are not affected",
        short: true,
        inject: |scene| Box::pin(garbage(scene)),
        ..TEMPLATE
    },
];

/// The servers that are attacked: name, address, PID, and the path of a method.
fn targets(scene: &Scene) -> [(&'static str, SocketAddr, u32, &'static str); 2] {
    let node = (VICTIM.name(), scene.cluster.place(VICTIM).address, scene.before_fault(VICTIM).0, OF_NODE);
    let pid = scene.cluster.supervisor_pid().unwrap_or(0);
    [node, ("the supervisor", scene.cluster.address(), pid, OF_SUPERVISOR)]
}

/// How much more memory a server may use after an attack.
const MEMORY: u64 = 128 << 20;

fn check_memory(found: &mut Finding, who: &str, before: Usage, after: Usage) {
    let grown = after.bytes.saturating_sub(before.bytes);
    found.require(grown < MEMORY, || format!("{who} has grown by {} MiB", grown >> 20));
}

async fn silent(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let mut found = Finding::default();
    let [(_, node, ..), (_, supervisor, ..)] = targets(scene);
    let (at_node, at_supervisor) =
        tokio::join!(attack::silent(node, CROWD), attack::silent(supervisor, CROWD));
    let all = at_node.len() + at_supervisor.len();
    let everyone = at_node.into_iter().chain(at_supervisor).collect();
    let closed = attack::closed(everyone, CLOSED_WITHIN).await;
    found.require((all, closed) == (2 * CROWD, 2 * CROWD), || {
        format!("{} of {} connections were closed, {all} were open", closed, 2 * CROWD)
    });
    found.detected = Some(scene.begun.elapsed());
    Ok(found)
}

async fn slow_loris(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let mut found = Finding::default();
    let [(_, node, ..), (_, supervisor, ..)] = targets(scene);
    let (at_node, at_supervisor) = tokio::join!(
        attack::slow_loris(node, CROWD, CUT_OFF_WITHIN),
        attack::slow_loris(supervisor, CROWD, CUT_OFF_WITHIN)
    );
    found.require((at_node, at_supervisor) == (CROWD, CROWD), || {
        format!("{at_node} and {at_supervisor} connections were cut off, not {CROWD} each")
    });
    found.detected = Some(scene.begun.elapsed());
    Ok(found)
}

async fn crowd(scene: &mut Scene) -> Outcome<Finding> {
    let [(_, node, pid, _), _] = targets(scene);
    scene.begin();
    let before = usage(pid);
    let strangers = attack::silent(node, CROWD).await;
    let crowded = usage(pid);
    // No file descriptor is free, and connections are waiting. The accept loop must not spin.
    sleep(Duration::from_secs(3)).await;
    let spent = usage(pid).cpu.saturating_sub(crowded.cpu);
    let mut found = Finding::default();
    found.require(before.files < crowded.files && (crowded.files as u64) < FILES, || {
        format!("{} of {FILES} files are open, and {} were before", crowded.files, before.files)
    });
    found.require(spent < Duration::from_millis(1_500), || {
        format!("the node used {spent:?} of CPU time in 3 s")
    });
    found.detected = Some(scene.begun.elapsed());
    let closed = attack::closed(strangers, CLOSED_WITHIN * 3).await;
    found.require(closed > 0, || "no hostile connection was closed".to_owned());
    Ok(found)
}

async fn hoard(scene: &mut Scene) -> Outcome<Finding> {
    let [_, (_, supervisor, pid, _)] = targets(scene);
    // The suite needs some files itself.
    let (files, _) = getrlimit(Resource::RLIMIT_NOFILE).context("open files")?;
    let many = usize::try_from(files).unwrap_or(usize::MAX).saturating_sub(200).min(HOARD);
    let before = usage(pid);
    scene.begin();
    let held =
        spawn_blocking(move || attack::hoard(NOBODY, supervisor, many)).await.context("another user")?;
    let held = held.context("another user")?;
    let mut found = Finding { nodes: vec![VICTIM], ..Finding::default() };
    signal(scene.before_fault(VICTIM).0, Signal::SIGKILL)?;
    let endpoint = wardkeep_client::endpoint(&scene.cluster.uri()).context("its address")?;
    let newcomer = timeout(NEWCOMER, async {
        let mut operator = OperatorClient::new(endpoint.connect().await.context("the supervisor")?);
        operator.get_fleet(GetFleetRequest {}).await.context("the supervisor")
    });
    let newcomer = newcomer.await;
    found.require(matches!(newcomer, Ok(Ok(_))), || {
        format!("with {} connections held by another user, a new client got {newcomer:?}", held.len())
    });
    found.healed = Some(scene.heals(|now| scene.has_restarted(now, VICTIM)).await?);
    drop(held);
    sleep(Duration::from_secs(3)).await;
    check_memory(&mut found, "the supervisor", before, usage(pid));
    Ok(found)
}

async fn rapid_reset(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let mut found = Finding::default();
    for (who, address, pid, path) in targets(scene) {
        let before = usage(pid);
        let flood = attack::rapid_reset(address, path, 10_000).await.context(who)?;
        check_memory(&mut found, who, before, usage(pid));
        found.require(flood.cut_off || flood.sent == 10_000, || format!("{who}: {flood:?}"));
    }
    Ok(found)
}

async fn malformed(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let mut found = Finding::default();
    for (who, address, pid, _) in targets(scene) {
        let before = usage(pid);
        let bad: Flood = attack::malformed_headers(address, 20_000).await.context(who)?;
        found.require(bad.cut_off, || format!("{who}, malformed headers: {bad:?}"));
        let endless = attack::endless_headers(address, 10_000).await.context(who)?;
        found.require(endless.cut_off, || format!("{who}, endless headers: {endless:?}"));
        check_memory(&mut found, who, before, usage(pid));
    }
    found.detected = Some(scene.begun.elapsed());
    Ok(found)
}

async fn garbage(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    let mut found = Finding::default();
    for (who, address, pid, path) in targets(scene) {
        let before = usage(pid);
        let taken = attack::garbage(address, path, scene.seed).await.context(who)?;
        found.require(taken == 0, || format!("{who} accepted {taken} invalid messages"));
        check_memory(&mut found, who, before, usage(pid));
    }
    Ok(found)
}
