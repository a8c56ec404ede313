//! `group`: list, show and start groups of wards.

use std::cmp::Reverse;

use serde_json::json;
use wardkeep_console::{
    action::group_request,
    operator::{
        exit::{Exit, Failure},
        resolve,
        session::Session,
        table::{Table, state_cell},
    },
};
use wardkeep_proto::v1::{AutoShutdown, Escalate, Fleet, Group, GroupRequest, GroupSpec};
use wardkeep_report::{
    format::{count, millis, next_try, now, short_duration},
    names::group_name,
    words::{Tone, word},
};

use crate::cli::{
    args::{GroupCommand, GroupListArgs, GroupSort},
    change::{self, Made, Operation, confirm},
    documents,
};

/// Runs a subcommand of `group`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if there is no such group.
pub(crate) async fn run(session: &Session, command: &GroupCommand) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet().await?;
    let out = &session.out;
    match command {
        GroupCommand::Ls(list) => {
            let groups = chosen(&fleet, list)?;
            out.list(
                groups.iter().map(|group| (group_name(group).to_owned(), documents::group(group))),
                "wardkeep.group/v1",
                |groups| json!({ "schema": "wardkeep.groups/v1", "groups": groups }),
                || table(&groups).render(out),
            )
        }
        GroupCommand::Start { group, change } => {
            let group = resolve::group(&fleet, group)?;
            let name = group_name(group).to_owned();
            let shown = format!("{name} ({})", group.members.join(" "));
            confirm(change, "start group", &[shown]).await?;
            let operation =
                Operation::new("start_group", "starting group", std::slice::from_ref(&name), change);
            change::each(session, operation, async |_| {
                let request = GroupRequest { detach: change.detach, ..group_request(&name, &change.reason) };
                let outcome = session.ask(operator.clone().start_group(session.request(request))).await?;
                let started = count(outcome.started.len(), "ward");
                let done = if change.detach { "start requested for" } else { "started" };
                let after = (!change.detach).then(|| outcome.started.iter().map(documents::ward).collect());
                Ok(Made { line: format!("group {name}: {done} {started}"), before: None, after })
            })
            .await
        }
        GroupCommand::Show { group } => {
            let group = resolve::group(&fleet, group)?;
            let document = json!({ "schema": "wardkeep.group/v1", "group": documents::group(group) });
            out.result(&document, [group_name(group)], &details(group, &fleet).render(out))
        }
    }
}

fn spec(group: &Group) -> GroupSpec {
    group.spec.clone().unwrap_or_default()
}

fn chosen<'a>(fleet: &'a Fleet, list: &GroupListArgs) -> Result<Vec<&'a Group>, Failure> {
    let nodes = list.of.names(fleet)?;
    let on_them = |group: &Group| {
        let mut nodes_of = group.members.iter().filter_map(|member| member.split('/').next());
        nodes.as_ref().is_none_or(|nodes| nodes_of.any(|node| nodes.contains(node)))
    };
    let in_state = |group: &Group| list.state.as_ref().is_none_or(|wanted| state(group).0 == wanted);
    let mut groups: Vec<_> = fleet.groups.iter().filter(|group| on_them(group) && in_state(group)).collect();
    match list.sort {
        GroupSort::Name => groups.sort_by_key(|group| group_name(group)),
        GroupSort::Restarts => groups.sort_by_key(|group| Reverse(group.recent_restarts)),
    }
    Ok(groups)
}

fn state(group: &Group) -> (&'static str, Tone) {
    if group.gave_up { ("gave-up", Tone::Bad) } else { ("well", Tone::Good) }
}

fn restarts_used(group: &Group) -> String {
    let spec = spec(group);
    let period = short_duration(millis(spec.period));
    format!("{} of {} in {period}", group.recent_restarts, spec.intensity)
}

fn table(groups: &[&Group]) -> Table {
    let heading = ["NAME", "STATE", "STRATEGY", "RESTARTS", "MEMBERS"];
    let mut table = Table::new(heading).optional(&["STRATEGY"]);
    for group in groups {
        let spec = spec(group);
        table.row([
            spec.name.as_str().into(),
            state_cell(state(group)),
            word(spec.strategy()).into(),
            restarts_used(group).into(),
            group.members.join(" ").into(),
        ]);
    }
    table
}

fn details(group: &Group, fleet: &Fleet) -> Table {
    let spec = spec(group);
    let duration = |duration| short_duration(millis(duration));
    let mut table = Table::bare();
    table.fact("name", &spec.name);
    table.fact("state", state_cell(state(group)));
    if let Some(retry) = &group.retry {
        table.fact("quarantine", next_try(retry, now(fleet)));
    }
    table.fact("strategy", word(spec.strategy()));
    table.fact("restarts", restarts_used(group));
    table.fact("backoff", format!("{} up to {}", duration(spec.backoff_first), duration(spec.backoff_max)));
    table.fact("backoff reset", duration(spec.backoff_reset));
    if !spec.parent.is_empty() {
        let significant = if spec.significant { ", significant" } else { "" };
        table.fact("parent", format!("{} ({}{significant})", spec.parent, word(spec.restart())));
    }
    if matches!(spec.auto_shutdown(), AutoShutdown::AnySignificant | AutoShutdown::AllSignificant) {
        let which = word(spec.auto_shutdown()).replace('_', " ");
        table.fact("shuts down", format!("when {which} members have ended"));
    }
    if spec.parent.is_empty() {
        let is_quarantined = spec.escalate() == Escalate::Quarantine;
        let then = if is_quarantined { "quarantined" } else { "node restarted, then quarantined" };
        table.fact("escalation", then);
    }
    for (i, member) in group.members.iter().enumerate() {
        table.row([if i == 0 { "members" } else { "" }.into(), member.into()]);
    }
    table
}
