//! `ward`: list, show, start, stop and restart wards.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use serde_json::json;
use wardkeep_proto::v1::{Ward, WardOutcome, WardRequest, WardState};

use crate::cli::{
    args::{WardCommand, WardTarget, list::ListArgs},
    change::{self, Made, Operation, confirm},
    connect::{Session, actor},
    exit::{Exit, Failure},
    human::{
        age, blocked_request, bytes, call_load, count, now, percent, refusal, short_duration, state_cell,
        state_phrase, tenants, ward_state,
    },
    logs, resolve,
    select::Figures,
    table::{Cell, Table},
    view::{self, millis, some, word},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Start,
    Stop,
    Restart,
    Unblock,
}

/// Runs a subcommand of `ward`.
///
/// # Errors
/// Fails if the supervisor does not answer, if there is no such ward, or if a change was refused or failed.
pub(crate) async fn run(session: &Session, command: &WardCommand) -> Result<Exit, Failure> {
    match command {
        WardCommand::Ls(list) => ls(session, list).await,
        WardCommand::Logs(args) => logs::run(session, args).await,
        WardCommand::Show { ward } => show(session, ward).await,
        WardCommand::Start(target) => change_wards(session, Action::Start, target).await,
        WardCommand::Stop(target) => change_wards(session, Action::Stop, target).await,
        WardCommand::Restart(target) => change_wards(session, Action::Restart, target).await,
        WardCommand::Unblock(target) => change_wards(session, Action::Unblock, target).await,
    }
}

async fn ls(session: &Session, list: &ListArgs) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let wards = list.wards(&fleet)?;
    let text = || {
        let mut table = table();
        wards.iter().for_each(|ward| table.row(cells(resolve::path(ward), ward, now(&fleet))));
        table.render(&session.out)
    };
    session.out.list(
        wards.iter().map(|ward| (resolve::path(ward), view::ward(ward))),
        "wardkeep.ward/v1",
        |wards| json!({ "schema": "wardkeep.wards/v1", "wards": wards }),
        text,
    )
}

/// Number of columns in the table of wards.
pub(crate) const COLUMNS: usize = 15;

/// An empty table of wards. [`cells`] makes its rows.
pub(crate) fn table() -> Table {
    let heading: [_; COLUMNS] = [
        "NAME",
        "KIND",
        "STATE",
        "INCARNATION",
        "AGE",
        "RESTARTS",
        "WORK",
        "OLDEST",
        "DONE",
        "MEMORY",
        "CPU",
        "GROUP",
        "RESTART",
        "LAST ERROR",
        "NOTE",
    ];
    Table::new(heading)
        .wide_only(&["INCARNATION", "DONE", "GROUP", "RESTART", "LAST ERROR"])
        .optional(&["KIND", "OLDEST", "WORK", "CPU", "MEMORY", "AGE", "RESTARTS"])
}

/// The row of a ward, under this name.
pub(crate) fn cells(name: String, ward: &Ward, now: DateTime<Utc>) -> [Cell; COLUMNS] {
    let spec = ward.spec.clone().unwrap_or_default();
    let figures = Figures::of_ward(ward);
    [
        name.into(),
        word(spec.kind()).into(),
        state_cell(ward_state(ward)),
        ward.incarnation.to_string().into(),
        age(ward.started_at, now).into(),
        ward.restarts.to_string().into(),
        ward.work_in_progress.to_string().into(),
        short_duration(millis(ward.oldest_work)).into(),
        ward.work_done.to_string().into(),
        figures.memory.map(bytes).unwrap_or_default().into(),
        figures.cpu.map(percent).unwrap_or_default().into(),
        (&spec.group).into(),
        word(spec.restart()).into(),
        some(&ward.last_error_id).unwrap_or("-").into(),
        (&ward.status).into(),
    ]
}

async fn show(session: &Session, wanted: &str) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let ward = resolve::ward(&fleet, wanted)?;
    let document = json!({ "schema": "wardkeep.ward/v1", "ward": view::ward(ward) });
    let text = details(ward, now(&fleet)).render(&session.out);
    session.out.result(&document, [resolve::path(ward)], &text)
}

pub(crate) fn details(ward: &Ward, now: DateTime<Utc>) -> Table {
    let spec = ward.spec.clone().unwrap_or_default();
    let limit = |limit| millis(limit).map_or("none".to_owned(), |ms| short_duration(Some(ms)));
    let limits = format!(
        "work {}, pulse {}, start {}, grace {}",
        limit(spec.stall_timeout),
        limit(spec.pulse_timeout),
        limit(spec.start_timeout),
        limit(spec.grace)
    );
    let oldest = short_duration(millis(ward.oldest_work));
    let work = format!("{} in progress, oldest {oldest}, {} done", ward.work_in_progress, ward.work_done);
    let mut table = Table::bare();
    table.fact("ward", resolve::path(ward));
    table.fact("kind", word(spec.kind()));
    table.fact("state", state_cell(ward_state(ward)));
    // Only a running ward has a current verdict.
    if ward.state() == WardState::Running {
        table.fact("verdict", word(ward.verdict()));
    }
    let incarnation = match ward.state() {
        _ if ward.started_at.is_none() => ward.incarnation.to_string(),
        WardState::Running => format!("{}, up {}", ward.incarnation, age(ward.started_at, now)),
        _ => format!("{}, started {} ago", ward.incarnation, age(ward.started_at, now)),
    };
    table.fact("incarnation", incarnation);
    table.fact("restarts", format!("{} ({})", ward.restarts, word(spec.restart())));
    table.fact("group", &spec.group);
    table.fact("work", work);
    if let Some(calls) = ward.calls.as_ref().filter(|calls| calls.per_second > 0.0 || calls.waiting > 0) {
        table.fact("calls", call_load(calls));
        if let Some(tenants) = tenants(calls) {
            table.fact("tenants", tenants);
        }
        if let Some(refusal) = refusal(calls, now) {
            table.fact("overload", refusal);
        }
    }
    if let Some(copies) = &ward.copies {
        let problem = some(&copies.problem).map(|problem| format!("; {problem}")).unwrap_or_default();
        table.fact("copies", format!("{} of {} ready{problem}", copies.ready, copies.wanted));
    }
    for blocked in &ward.blocked_requests {
        table.fact("blocked", blocked_request(blocked, now));
    }
    if ward.fenced_replies > 0 {
        let late = format!("{} (late replies of old incarnations, discarded)", ward.fenced_replies);
        table.fact("fenced", late);
    }
    if let Some(usage) = &ward.usage {
        let now = usage.cpu_cores.map(|cores| format!("{} now, ", percent(cores))).unwrap_or_default();
        table.fact("program", format!("PID {}, {}", usage.pid, count(usage.processes as usize, "process")));
        table.fact("memory", format!("{} resident", bytes(usage.resident_bytes)));
        table.fact("CPU", format!("{now}{} in all", short_duration(millis(usage.cpu))));
    }
    table.fact("limits", limits);
    table.fact("services", spec.services.join(" "));
    table.fact("last error", &ward.last_error_id);
    table.fact("note", &ward.status);
    table
}

async fn change_wards(session: &Session, action: Action, target: &WardTarget) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet().await?;
    let wards: Result<Vec<&Ward>, _> = target.wards.iter().map(|name| resolve::ward(&fleet, name)).collect();
    let (mut wards, mut seen) = (wards?, BTreeSet::new());
    wards.retain(|ward| seen.insert(resolve::path(ward)));
    let (verb, doing) = match action {
        Action::Start => ("start", "starting"),
        Action::Stop => ("stop", "stopping"),
        Action::Restart => ("restart", "restarting"),
        Action::Unblock => ("unblock", "unblocking"),
    };
    let describe = |ward: &&Ward| {
        let (path, (state, _)) = (resolve::path(ward), ward_state(ward));
        format!("{path} ({state}, {} in progress)", ward.work_in_progress)
    };
    let change = &target.change;
    confirm(change, &format!("{verb} ward"), &wards.iter().map(describe).collect::<Vec<_>>()).await?;
    let action_name = format!("{verb}_ward");
    let operation = Operation::new(&action_name, doing, change);
    let paths: Vec<_> = wards.iter().map(|ward| resolve::path(ward)).collect();
    change::each(session, operation, &paths, async |i| {
        let mut operator = operator.clone();
        let (ward, path) = (wards[i], &paths[i]);
        let request = session.request(WardRequest {
            node: ward.node.clone(),
            ward: resolve::short_name(ward).to_owned(),
            reason: change.reason.clone(),
            detach: change.detach,
            actor: actor(),
        });
        let address = &session.supervisor;
        let outcome = match action {
            Action::Start => session.answer(address, operator.start_ward(request)).await?,
            Action::Stop => session.answer(address, operator.stop_ward(request)).await?,
            Action::Restart => session.answer(address, operator.restart_ward(request)).await?,
            Action::Unblock => session.answer(address, operator.unblock_ward(request)).await?,
        };
        let line = if change.detach {
            format!("{path}: {verb} requested")
        } else {
            format!("{path}: {}", effect(action, &outcome)?)
        };
        let [before, after] = [outcome.before, outcome.after].map(|ward| ward.as_ref().map(view::ward));
        Ok(Made { line, before, after })
    })
    .await
}

/// Describes the effect in a few words. Fails if the ward did not reach the requested state.
fn effect(action: Action, outcome: &WardOutcome) -> Result<String, Failure> {
    let Some(after) = &outcome.after else {
        return Err(Failure::new(Exit::Failed, "the supervisor's reply does not show the change"));
    };
    let is_wrong = match after.state() {
        _ if action == Action::Unblock => false,
        WardState::Backoff | WardState::Quarantined | WardState::Unknown | WardState::Unspecified => true,
        state => action == Action::Stop && state != WardState::Stopped,
    };
    if is_wrong {
        let note = some(&after.status).map(|status| format!(" ({status})")).unwrap_or_default();
        let state = state_phrase(&word(after.state()));
        return Err(Failure::new(Exit::Failed, format!("it is {state} now{note}")));
    }
    let from = outcome.before.as_ref().map(|before| before.incarnation).unwrap_or_default();
    Ok(match action {
        Action::Start => format!("started, incarnation {}", after.incarnation),
        Action::Stop => "stopped".to_owned(),
        Action::Restart => format!("restarted, incarnation {from} -> {}", after.incarnation),
        Action::Unblock => {
            let blocked = outcome.before.as_ref().map_or(0, |before| before.blocked_requests.len());
            format!("{} accepted again", count(blocked, "blocked request"))
        }
    })
}
