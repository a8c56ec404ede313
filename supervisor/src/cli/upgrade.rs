//! `upgrade`: has each node hand over to the installed program, and waits for the outcome.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use wardkeep_console::{
    action::node_request,
    operator::{
        exit::{Exit, Failure},
        resolve,
        session::Session,
    },
    project,
};
use wardkeep_proto::v1::{Fleet, Node, UpgradeOutcome, UpgradeState, upgrades_client::UpgradesClient};
use wardkeep_report::{format::one_line, names::name_of, upgrades};

use crate::cli::{
    args::Change,
    change::{self, Made, Operation, confirm},
    documents,
};

/// A node may wait for a job, and for a new process that hangs.
const LONGEST_UPGRADE: Duration = Duration::from_secs(150);

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The port of a supervisor stays open through an upgrade. If it is closed for so long, the supervisor has ended.
const GONE_AFTER: Duration = Duration::from_secs(3);

fn state(node: &Node) -> Option<&UpgradeState> {
    node.info.as_ref()?.upgrades.as_deref()
}

pub(super) async fn run(session: &Session, names: &[String], change: &Change) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet_to_change().await?;
    let nodes = choose(session, &fleet, names)?;
    let targets = Vec::from_iter(nodes.iter().map(|node| name_of(node).to_owned()));
    if targets.len() > 1 {
        confirm(change, "upgrade", &targets).await?;
    }

    let operation = Operation::new("upgrade", "upgrading", &targets, change);
    let knew_defaults = changed_defaults().is_some();
    let exit = change::each(session, operation, async |index| {
        let name = &targets[index];
        let request = session.request(node_request(name, &change.reason));
        let mut client = UpgradesClient::new(session.channel(&session.supervisor).await?);
        let answer = session.ask(client.upgrade_node(request)).await?;
        drop(client);

        let node = answer.before.unwrap_or_default();
        let before = Some(documents::node(&node));
        if change.detach {
            return Ok(Made { line: format!("{name}: upgrade requested"), before, after: None });
        }
        let (after, text) = wait(session, &node).await?;
        Ok(Made { line: format!("{name}: {text}"), before, after: Some(documents::node(&after)) })
    })
    .await?;

    if !knew_defaults {
        changed_defaults().unwrap_or_default().lines().for_each(|line| session.out.note(&one_line(line)));
    }
    Ok(exit)
}

/// What the `up` of this folder has said about new defaults. `None` until it has had them.
fn changed_defaults() -> Option<String> {
    let (_, data) = project::find_with_data()?;
    std::fs::read_to_string(data?.dir.join(project::CHANGED_DEFAULTS)).ok()
}

/// The named nodes. Without names, all that can be upgraded in place.
fn choose<'a>(session: &Session, fleet: &'a Fleet, names: &[String]) -> Result<Vec<&'a Node>, Failure> {
    let named =
        names.iter().map(|name| resolve::node(fleet, name).map(name_of)).collect::<Result<Vec<_>, _>>()?;
    let missing = if named.is_empty() { change::missing_nodes(fleet) } else { Vec::new() };
    let is_meant = |node: &&Node| match named[..] {
        [] => !node.left && !missing.contains(&name_of(node)),
        _ => named.contains(&name_of(node)),
    };
    change::name_missing_nodes(session, missing.iter().copied());
    if named.is_empty() {
        change::name_stopped_machines(session, fleet);
    }
    let (mut able, unable): (Vec<_>, Vec<_>) =
        fleet.nodes.iter().filter(is_meant).partition(|it| state(it).is_some());

    for node in unable {
        let why = upgrades::needs_restart(name_of(node));
        if !named.is_empty() || able.is_empty() {
            return Err(Failure::usage(why));
        }
        session.out.note(&format!("left out: {why}"));
    }
    if able.is_empty() && !missing.is_empty() {
        return Err(Failure::failed("no node is connected; see `wardkeep status`"));
    }
    if able.is_empty() {
        return Err(Failure::not_found("there are no nodes; to upgrade a proxy, send it SIGUSR2"));
    }
    // The others have to connect again after the upgrade of their supervisor.
    let leader = fleet.supervisor.as_ref().map(|it| &it.machine);
    able.sort_by_key(|node| {
        node.info.as_ref().map(|it| (upgrades::is_part_of_up(it), Some(&it.machine) == leader, !it.joined))
    });
    Ok(able)
}

/// Waits until the next upgrade of a node has ended well. Returns the node, and what to say.
pub(super) async fn wait(session: &Session, before: &Node) -> Result<(Node, String), Failure> {
    let show_progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            session.out.progress("it still waits for a job, a restart or the new process ...");
        }
    };
    let ended = tokio::select! {
        ended = timeout(session.granting(LONGEST_UPGRADE).timeout, until_ended(session, before)) => ended,
        never = show_progress => never,
    };
    let node =
        ended.map_err(|_| Failure::new(Exit::Timeout, "it has not ended yet; see `wardkeep events`"))??;

    let state = state(&node).cloned().unwrap_or_default();
    let text = upgrades::outcome(state.outcome(), &state.program, &state.why);
    match state.outcome() {
        UpgradeOutcome::Refused => Err(Failure::usage(text)),
        UpgradeOutcome::Failed => Err(Failure::failed(text)),
        _ => Ok((node, text)),
    }
}

async fn until_ended(session: &Session, before: &Node) -> Result<Node, Failure> {
    let count = |node: &Node| state(node).map(|state| state.count);
    let pid = |node: &Node| node.info.as_ref().map(|info| info.pid);
    let mut failed_for = Duration::ZERO;
    loop {
        sleep(LOOK_INTERVAL).await;
        let asked_at = Instant::now();
        let fleet = match session.fleet().await {
            Ok((_, fleet)) => fleet,
            Err(failure) if failed_for >= GONE_AFTER => return Err(failure),
            Err(_) => {
                // A port that is only waiting for the successor does not fail at once.
                failed_for =
                    if asked_at.elapsed() < GONE_AFTER { failed_for + LOOK_INTERVAL } else { Duration::ZERO };
                continue;
            }
        };
        failed_for = Duration::ZERO;

        let found = fleet.nodes.into_iter().find(|node| name_of(node) == name_of(before) && node.attending);
        match found {
            Some(node) if pid(&node) != pid(before) => {
                return Err(Failure::failed("it has ended meanwhile, and was started again; see its log"));
            }
            Some(node) if count(&node) > count(before) => return Ok(node),
            _ => {}
        }
    }
}
