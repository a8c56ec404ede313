//! `config apply`: asks daemons to read their configuration files again, shows what would change, and applies
//! it.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value as Json, json};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    resolve,
    session::{Session, actor},
};
use wardkeep_proto::v1::{ConfigEffect, ConfigOutcome, ConfigRequest, Fleet, Node, Ward};
use wardkeep_report::{
    format::{count, one_line, some},
    names::{name_of, path, short_name},
    releases::is_reachable,
    shortages,
    upgrades::is_part_of_up,
    words::word,
};
use wardkeep_server::config_diff::{is_of_proxy, refusal, sentence};

use crate::cli::{
    args::ConfigCommand,
    change::{self, Made, Operation, confirm},
    deploy,
};

/// Name of the supervisor among the targets of `config apply`.
const SUPERVISOR: &str = "supervisor";

/// How the file of a daemon differs from what the daemon runs with, for JSON.
fn diff(target: &str, outcome: &ConfigOutcome) -> Json {
    let changes = outcome.changes.iter().map(|change| {
        json!({
            "action": word(change.action()),
            "noun": change.noun,
            "name": change.name,
            "key": some(&change.key),
            "before": some(&change.before),
            "after": some(&change.after),
            // `live`, `restarts` or `refused`.
            "effect": word(change.effect()),
            "overridden": change.overridden,
            "text": one_line(&sentence(change)),
        })
    });
    json!({
        "target": target,
        "hosted_from_code": outcome.hosted_from_code,
        "changes": changes.collect::<Json>(),
        "restarts": outcome.restarts,
        "held_back": outcome.held_back,
    })
}

fn is_changed(outcome: &ConfigOutcome) -> bool {
    !outcome.changes.is_empty() || !outcome.restarts.is_empty()
}

/// One line of text for each change.
fn lines((target, outcome): &(String, ConfigOutcome)) -> Vec<String> {
    let changes = &outcome.changes;
    if outcome.hosted_from_code {
        return vec![format!("{target}: has no configuration file, nothing to apply")];
    }
    if !is_changed(outcome) && outcome.held_back.is_empty() {
        return vec![format!("{target}: nothing has changed")];
    }
    let is_listed = |ward: &String| {
        let restarts = changes.iter().filter(|change| change.effect() == ConfigEffect::Restarts);
        restarts.filter(|change| change.noun == "ward").any(|change| change.name == *ward)
    };
    // Wards that an earlier `config apply` changed but could not restart.
    let older = outcome.restarts.iter().filter(|ward| !is_listed(ward));
    let older = older.map(|ward| format!("{target}: ward {ward}: still runs with old settings (restarts)"));
    let changed = changes.iter().map(|change| format!("{target}: {}", one_line(&sentence(change))));
    changed.chain(older).chain(outcome.held_back.iter().map(|ward| held_back(target, ward))).collect()
}

fn held_back(target: &str, ward: &str) -> String {
    one_line(&format!(
        "{target}: ward {ward} is held back, because its changes lead to a release that was rejected; add --trial to try it again, or --force"
    ))
}

/// Runs `config apply`.
///
/// # Errors
/// Fails if the supervisor does not answer, a file cannot be applied, or the change was refused.
pub(crate) async fn run(session: &Session, command: &ConfigCommand) -> Result<Exit, Failure> {
    let (targets, dry_run, trial, force, stop_first, change) = match command {
        ConfigCommand::Apply { targets, dry_run, trial, force, stop_first, change } => {
            (targets, dry_run, trial, force, stop_first, change)
        }
        ConfigCommand::Schema { kind } => return super::init::print_schema(&session.out, *kind),
    };
    let (operator, fleet) = session.fleet_to_change().await?;
    let apply = async |session: &Session, target: &str, dry_run: bool| {
        let request = session.request(ConfigRequest {
            node: if target == SUPERVISOR { String::new() } else { target.to_owned() },
            dry_run,
            reason: change.reason.clone(),
            detach: change.detach,
            actor: actor(),
            // A rejected release can be tried again.
            force: *force || *trial && dry_run,
        });
        session.ask(operator.clone().apply_config(request)).await
    };
    if targets.is_empty() {
        change::name_missing_nodes(session, change::missing_nodes(&fleet));
        change::name_stopped_machines(session, &fleet);
    }
    let mut outcomes = Vec::new();
    for target in choose(&fleet, targets)? {
        // Check all files before any target is changed.
        let outcome = session.through_upgrade(|| apply(session, &target, true)).await;
        let named =
            |failure: Failure| Failure { message: format!("{target}: {}", failure.message), ..failure };
        outcomes.push((target.clone(), outcome.map_err(named)?));
    }
    if *dry_run {
        return show(session, &outcomes);
    }
    for (target, outcome) in &outcomes {
        if let Some(why) = refusal(&outcome.changes) {
            return Err(Failure::usage(format!("{target}: {}", one_line(&why))));
        }
    }
    let mut restarted = fleet.wards.iter().filter(|it| is_restarted(it, &outcomes));
    if !stop_first && let Some(why) = restarted.find_map(|it| shortages::restart_refusal(it, &fleet)) {
        return Err(Failure::usage(why));
    }
    // A successor applies those, and takes over the wards as they are.
    outcomes.sort_by_key(|(_, outcome)| outcome.changes.iter().any(is_of_proxy));
    let changing = outcomes.iter().filter(|(_, outcome)| is_changed(outcome));
    let changing: Vec<_> = changing.map(|(target, _)| target.clone()).collect();
    let first_held = outcomes.iter().find_map(|(target, it)| Some(held_back(target, it.held_back.first()?)));
    if changing.is_empty() {
        return match first_held {
            Some(why) => Err(Failure::usage(why)),
            None => show(session, &outcomes),
        };
    }
    outcomes.iter().flat_map(lines).for_each(|line| session.out.progress(&line));
    confirm(change, "apply the configuration of", &changing).await?;
    for (ward, nodes) in restarted_services(&fleet, &outcomes).into_iter().filter(|_| *trial) {
        Box::pin(deploy::ward(session, ward, nodes, change)).await?;
    }
    let operation = Operation::new("apply_config", "configuring", &changing, change);
    let exit = change::each(session, operation, async |i| {
        let target = &changing[i];
        let restarts =
            Vec::from_iter(fleet.wards.iter().filter(|it| it.node == *target && is_restarted(it, &outcomes)));
        // They restart one after the other.
        let graces =
            restarts.iter().map(|ward| change::grace(ward)).fold(Duration::ZERO, Duration::saturating_add);
        let session = &session.granting(graces);
        let outcome = if fleet.wards.iter().any(|ward| ward.node == *target && ward.copies.is_some()) {
            let change = async |session: &Session| apply(session, target, false).await;
            super::rolling::while_copies_start(session, target, None, change).await?
        } else {
            apply(session, target, false).await?
        };
        if outcome.changes.iter().any(is_of_proxy) && !change.detach {
            let of_up = fleet.nodes.iter().filter(|it| it.info.as_ref().is_some_and(is_part_of_up));
            for node in of_up.filter(|it| is_reachable(&fleet, name_of(it))) {
                super::upgrade::wait(session, node).await?;
            }
        }
        for scaled in outcome.changes.iter().filter(|it| it.noun == "ward" && it.key == "copies") {
            if let Ok(wanted) = scaled.after.parse()
                && !change.detach
                && !outcome.restarts.contains(&scaled.name)
            {
                super::rolling::until_scaled(session, target, &scaled.name, wanted).await?;
            }
        }
        if !restarts.is_empty() && !change.detach {
            let (_, now) = session.fleet().await?;
            for before in restarts {
                let after = now.wards.iter().find(|it| path(it) == path(before));
                change::note_new_error(session, before, after);
            }
        }
        let restarted = match (outcome.restarts.len(), change.detach) {
            (0, _) => "nothing restarted".to_owned(),
            (n, true) => format!("{} to restart", count(n, "ward")),
            (n, false) => format!("{} restarted", count(n, "ward")),
        };
        let overridden = outcome.changes.iter().filter(|it| it.overridden).count();
        let applied = count(outcome.changes.len() - overridden, "change");
        let ignored =
            if overridden > 0 { format!(", {overridden} overridden by flags") } else { String::new() };
        let line = format!("{target}: {applied} applied{ignored}, {restarted}");
        Ok(Made { line, before: None, after: Some(diff(target, &outcome)) })
    })
    .await?;
    Ok(if exit == Exit::Ok && first_held.is_some() { Exit::Partial } else { exit })
}

/// The programs that serve and would be restarted, each with its nodes.
fn restarted_services<'a>(
    fleet: &'a Fleet,
    outcomes: &[(String, ConfigOutcome)],
) -> BTreeMap<&'a str, Vec<String>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for ward in fleet.wards.iter().filter(|ward| ward.copies.is_some() && is_restarted(ward, outcomes)) {
        found.entry(short_name(ward)).or_default().push(ward.node.clone());
    }
    found
}

fn is_restarted(ward: &Ward, outcomes: &[(String, ConfigOutcome)]) -> bool {
    outcomes
        .iter()
        .any(|(node, it)| *node == ward.node && it.restarts.iter().any(|name| name == short_name(ward)))
}

/// The named targets. Without names, all daemons that have a configuration file.
fn choose(fleet: &Fleet, wanted: &[String]) -> Result<Vec<String>, Failure> {
    let mut targets = Vec::new();
    for name in wanted {
        let is_node = || Ok::<_, Failure>(name_of(resolve::node(fleet, name)?).to_owned());
        let target = if name == SUPERVISOR { name.clone() } else { is_node()? };
        if !targets.contains(&target) {
            targets.push(target);
        }
    }
    if wanted.is_empty() {
        let own = fleet.supervisor.as_ref().is_some_and(|supervisor| !supervisor.config_file.is_empty());
        targets.extend(own.then(|| SUPERVISOR.to_owned()));
        let file = |node: &&Node| node.info.as_ref().is_some_and(|info| !info.config_file.is_empty());
        let nodes = fleet.nodes.iter().filter(|node| is_reachable(fleet, name_of(node))).filter(file);
        targets.extend(nodes.map(|node| name_of(node).to_owned()));
        if targets.is_empty() {
            let none = "neither the supervisor nor a connected node has a configuration file";
            return Err(Failure::not_found(none));
        }
    }
    Ok(targets)
}

fn show(session: &Session, outcomes: &[(String, ConfigOutcome)]) -> Result<Exit, Failure> {
    // `-o name` lists the targets that would change.
    let is_shown = |outcome| session.out.format != Format::Name || is_changed(outcome);
    let shown = outcomes.iter().filter(|(_, outcome)| is_shown(outcome));
    session.out.list(
        shown.map(|(target, outcome)| (target.clone(), diff(target, outcome))),
        "wardkeep.config_diff/v1",
        |targets| json!({ "schema": "wardkeep.config_diffs/v1", "targets": targets }),
        || outcomes.iter().flat_map(lines).map(|line| line + "\n").collect(),
    )
}
