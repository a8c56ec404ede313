//! `node`: list, show, restart, drain, undrain, forget and [remove] nodes.

mod new_build;
mod remove;

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use wardkeep_console::{
    action::node_request,
    operator::{
        exit::{Exit, Failure},
        node_table::{details, table},
        resolve,
        session::Session,
        ward_table,
    },
};
use wardkeep_proto::{
    duration,
    v1::{Fleet, Node, NodeInfo, NodeOutcome, NodeRequest},
};
use wardkeep_report::{
    format::{count, now, short_id},
    names::{self, name_of, wards_of},
    services::offered,
    upgrades::is_part_of_up,
};
use wardkeep_server::wire::EXTRA_STOP_TIME;

use self::new_build::LocalProcess;
use crate::cli::{
    args::{Change, DrainLimit, NodeCommand, list::ListArgs},
    change::{self, Made, Operation, confirm},
    documents,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Restart { keep_drain: bool, batch: usize, pause: Duration },
    Drain,
    Undrain,
    Forget,
}

impl DrainLimit {
    /// How long the work on a node may take to finish.
    fn time(&self, fleet: &Fleet, node: &str) -> Duration {
        let graces = wards_of(fleet, node).iter().map(change::grace).max().unwrap_or_default();
        self.drain_timeout.unwrap_or(graces + EXTRA_STOP_TIME)
    }
}

/// Runs a subcommand of `node`.
///
/// # Errors
/// Fails if the supervisor does not answer, if there is no such node, or if a change was refused or failed.
pub(crate) async fn run(session: &Session, command: &NodeCommand) -> Result<Exit, Failure> {
    let none = DrainLimit::default();
    let one = std::slice::from_ref;
    let (action, nodes, change, drain) = match command {
        NodeCommand::Ls(list) => return ls(session, list).await,
        NodeCommand::Show { node } => return show(session, node).await,
        NodeCommand::Restart { nodes, all: _, batch, pause, keep_drain, change, drain } => {
            let pause = pause.unwrap_or_default();
            let restart = Action::Restart { keep_drain: *keep_drain, batch: usize::from(*batch), pause };
            (restart, nodes.as_slice(), change, drain)
        }
        NodeCommand::Drain { node, change, drain } => (Action::Drain, one(node), change, drain),
        NodeCommand::Undrain { node, change } => (Action::Undrain, one(node), change, &none),
        NodeCommand::Remove { node, reason, yes, drain } => {
            let change = Change { reason: reason.clone(), detach: false, yes: *yes };
            return remove::run(session, node, &change, drain).await;
        }
        NodeCommand::Forget { nodes, left: _, change } => (Action::Forget, nodes.as_slice(), change, &none),
    };
    change_nodes(session, action, nodes, change, drain).await
}

async fn ls(session: &Session, list: &ListArgs) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let nodes = list.nodes(&fleet)?;
    session.out.list(
        nodes.iter().map(|node| (name_of(node).to_owned(), documents::node(node))),
        "wardkeep.node/v1",
        |nodes| json!({ "schema": "wardkeep.nodes/v1", "nodes": nodes }),
        || table(&nodes, &fleet).render(&session.out),
    )
}

pub(super) async fn show(session: &Session, wanted: &str) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let (out, now) = (&session.out, now(&fleet));
    let node = resolve::node(&fleet, wanted)?;
    let wards = wards_of(&fleet, name_of(node));
    let mut text = details(node, now).render(out);
    if !wards.is_empty() {
        let table = ward_table::table(wards.iter().map(|it| (names::short_name(it).to_owned(), it)), now);
        text.push_str(&format!("\n{}", table.render(out)));
    }
    let document = json!({
        "schema": "wardkeep.node/v1",
        "node": documents::node(node),
        "wards": wards.iter().map(documents::ward).collect::<Json>(),
    });
    out.result(&document, [name_of(node)], &text)
}

pub(super) async fn change_nodes(
    session: &Session,
    action: Action,
    wanted: &[String],
    change: &Change,
    drain: &DrainLimit,
) -> Result<Exit, Failure> {
    if !change.detach && session.timeout_is_given && drain.drain_timeout.is_some_and(|d| d >= session.timeout)
    {
        return Err(Failure::usage("--drain-timeout must be shorter than --timeout (or pass --detach)"));
    }
    let (operator, fleet) = session.fleet_to_change().await?;
    let mut nodes: Vec<&Node> = match (wanted, action) {
        ([], Action::Forget) => fleet.nodes.iter().filter(|node| node.left).collect(),
        ([], _) => all_to_restart(session, &fleet)?,
        (names, _) => names.iter().map(|name| resolve::node(&fleet, name)).collect::<Result<_, _>>()?,
    };
    if nodes.is_empty() {
        return Err(Failure::not_found("no node has left"));
    }
    let mut seen = BTreeSet::new();
    nodes.retain(|node| seen.insert(name_of(node)));
    let (verb, doing) = match action {
        Action::Restart { .. } => ("restart", "restarting"),
        Action::Drain => ("drain", "draining"),
        Action::Undrain => ("undrain", "undraining"),
        Action::Forget => ("forget", "forgetting"),
    };
    let shown: Vec<_> = nodes.iter().map(|node| describe(node, &fleet)).collect();
    confirm(change, &format!("{verb} node"), &shown).await?;

    let action_name = format!("{verb}_node");
    let names: Vec<_> = nodes.iter().map(|node| name_of(node).to_owned()).collect();
    let mut operation = Operation::new(&action_name, doing, &names, change);
    if let Action::Restart { batch, pause, .. } = action {
        operation.batches = Vec::from_iter(0..names.len()).chunks(batch).map(<[_]>::to_vec).collect();
        operation.pause = pause;
    }
    change::each(session, operation, async |i| {
        let (mut operator, node) = (operator.clone(), &names[i]);
        let waits = matches!(action, Action::Restart { .. }) && !change.detach;
        let session = session.granting(if waits { drain.time(&fleet, node) } else { Duration::ZERO });
        let request = session.request(NodeRequest {
            keep_drain: matches!(action, Action::Restart { keep_drain: true, .. }),
            detach: change.detach,
            drain_timeout: drain.drain_timeout.map(duration),
            ..node_request(node, &change.reason)
        });

        let outcome = match action {
            Action::Restart { .. } => {
                let local = LocalProcess::of(nodes[i]).filter(|_| !change.detach);
                tokio::select! {
                    outcome = session.ask(operator.restart_node(request)) => outcome?,
                    failure = new_build::failure(local) => return Err(failure),
                }
            }
            Action::Drain => session.ask(operator.drain_node(request)).await?,
            Action::Undrain => session.ask(operator.undrain_node(request)).await?,
            Action::Forget => session.ask(operator.forget_node(request)).await?,
        };
        let left = match (action, change.detach, drain.drain_timeout) {
            (Action::Drain, false, Some(time)) => calls_end(&session, node, time).await?,
            _ => String::new(),
        };
        let line = if change.detach && action != Action::Forget {
            format!("{node}: {verb} requested")
        } else {
            format!("{node}: {}{left}", effect(action, &outcome)?)
        };
        let [before, after] = [outcome.before, outcome.after].map(|node| node.as_ref().map(documents::node));
        Ok(Made { line, before, after })
    })
    .await
}

/// The nodes of `restart --all`. It names those that it skips.
fn all_to_restart<'a>(session: &Session, fleet: &'a Fleet) -> Result<Vec<&'a Node>, Failure> {
    let missing = change::missing_nodes(fleet);
    // A launcher can restart a node that does not answer.
    let is_able =
        |node: &&Node| node.attending && (!missing.contains(&name_of(node)) || !node.launcher.is_empty());
    let connected = fleet.nodes.iter().filter(is_able);
    let (of_up, nodes): (Vec<_>, Vec<_>) =
        connected.partition(|node| node.info.as_ref().is_some_and(is_part_of_up));
    let why =
        "it is part of `wardkeep up`; use `wardkeep upgrade` for a new wardkeep, or `wardkeep ward restart`";
    let skipped = Vec::from_iter(of_up.iter().map(|node| name_of(node)));
    if nodes.is_empty() && skipped.is_empty() {
        return Err(Failure::not_found("no node is connected to the supervisor"));
    }
    if nodes.is_empty() {
        return Err(Failure::usage(format!("{}: not restarted, because {why}", resolve::list(skipped))));
    }
    skipped.iter().for_each(|name| session.out.note(&format!("left out: {name}, because {why}")));
    let is_skipped = |name: &&str| !nodes.iter().any(|node| name_of(node) == *name);
    change::name_missing_nodes(session, missing.iter().copied().filter(is_skipped));
    Ok(nodes)
}

/// Waits until a node has no calls in progress. Says how many are left if that takes too long.
async fn calls_end(session: &Session, node: &str, within: Duration) -> Result<String, Failure> {
    let until = Instant::now() + within;
    loop {
        let (_, fleet) = session.fleet().await?;
        let serving = wards_of(&fleet, node).iter().filter(|ward| !offered(ward).is_empty());
        let busy: u64 = serving.map(|ward| ward.work_in_progress).sum();
        if busy == 0 {
            return Ok(String::new());
        }
        if Instant::now() >= until {
            return Ok(format!(", but still has {} in progress", count(busy, "call")));
        }
        sleep(Duration::from_millis(250)).await;
    }
}

fn describe(node: &Node, fleet: &Fleet) -> String {
    let name = name_of(node);
    let wards = wards_of(fleet, name);
    let busy: u64 = wards.iter().map(|ward| ward.work_in_progress).sum();
    let pid = node.info.as_ref().map_or_default(|info| info.pid);
    match node.launcher.as_str() {
        _ if node.left => format!("{name} (left)"),
        _ if node.attending => {
            format!("{name} (pid {pid}, {}, {busy} in progress)", count(wards.len(), "ward"))
        }
        "" => format!("{name} (missing)"),
        launcher => format!("{name} (missing, launcher {launcher})"),
    }
}

/// Describes the effect in a few words. Fails if the reply does not show it.
fn effect(action: Action, outcome: &NodeOutcome) -> Result<String, Failure> {
    let info = |node: &Node| node.info.clone().unwrap_or_default();
    let done = match (action, &outcome.before, &outcome.after) {
        (Action::Restart { keep_drain, .. }, Some(before), Some(after)) => {
            let mut line = restarted(&info(before), &info(after))?;
            if let cut_off @ [_, ..] = info(after).cut_off.as_slice() {
                line +=
                    &format!("; its drain timed out, so it cut off the work of {}", resolve::list(cut_off));
            }
            match (before.draining, after.draining) {
                (true, false) if keep_drain => {
                    let why = "it has restarted, but could not keep its drain; drain it again";
                    return Err(Failure::failed(why));
                }
                (true, false) => {
                    line += "; its drain has ended, so it takes calls again (--keep-drain keeps it)"
                }
                (_, true) => line += "; it is still drained",
                (false, false) => {}
            }
            return Ok(line);
        }
        (Action::Forget, _, None) => "forgotten",
        (Action::Drain, _, Some(after)) if after.draining => "drained",
        (Action::Undrain, _, Some(after)) if !after.draining => "back in service",
        _ => return Err(Failure::failed("the supervisor's reply does not show the change")),
    };
    Ok(done.to_owned())
}

fn restarted(before: &NodeInfo, after: &NodeInfo) -> Result<String, Failure> {
    let boot = short_id(&after.boot_id);
    if before.boot_id == after.boot_id {
        let why = "its boot ID has not changed, so it was not restarted";
        return Err(Failure::failed(why));
    }
    if before.boot_id.is_empty() {
        return Ok(format!("started, pid {}, boot {boot}", after.pid));
    }
    let pid = if before.pid == after.pid { "kept".to_owned() } else { format!("-> {}", after.pid) };
    Ok(format!("restarted, pid {} {pid}, boot {} -> {boot}", before.pid, short_id(&before.boot_id)))
}
