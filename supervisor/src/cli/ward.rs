//! `ward`: list, show, start, stop and restart wards.

use std::collections::BTreeMap;

use serde_json::json;
use wardkeep_console::{
    action::ward_request,
    operator::{
        exit::{Exit, Failure},
        request_text, resolve, result_tables,
        session::Session,
        ward_table::{details, table},
    },
};
use wardkeep_proto::v1::{Fleet, Ward, WardOutcome, WardRequest, WardState};
use wardkeep_report::{
    format::{count, list, now, one_line, quoted, some},
    names::{self, replicas},
    releases,
    repeats::{self, Declaring},
    services::Service,
    words::{state_phrase, ward_state, word},
};

use crate::cli::{
    args::{WardCommand, WardRestart, WardTarget, list::ListArgs},
    change::{self, Made, Operation, confirm},
    documents, logs, requests,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Start,
    Stop,
    Restart { together: bool, force: bool, stop_first: bool },
    Unblock,
}

impl Action {
    /// Which wards are changed at the same time, and in which order. Wards that start may need each other to become
    /// ready, as the members of a consensus cluster do, so none of them is waited for alone.
    fn batches(self, wards: &[&Ward]) -> Vec<Vec<usize>> {
        let is_first = |i: &usize| match self {
            Self::Start | Self::Restart { together: true, .. } => true,
            Self::Restart { together: false, .. } => {
                !matches!(wards[*i].state(), WardState::Running | WardState::Unknown)
            }
            Self::Stop | Self::Unblock => false,
        };
        let (first, others): (Vec<_>, Vec<_>) = (0..wards.len()).partition(is_first);
        [first].into_iter().chain(others.into_iter().map(|i| vec![i])).collect()
    }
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
        WardCommand::Restart(WardRestart { target, together, force, stop_first }) => {
            let action = Action::Restart { together: *together, force: *force, stop_first: *stop_first };
            change_wards(session, action, target).await
        }
        WardCommand::Unblock(target) => change_wards(session, Action::Unblock, target).await,
    }
}

async fn ls(session: &Session, list: &ListArgs) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let wards = list.wards(&fleet)?;
    let text = || table(wards.iter().map(|it| (names::path(it), *it)), now(&fleet)).render(&session.out);
    session.out.list(
        wards.iter().map(|ward| (names::path(ward), documents::ward(ward))),
        "wardkeep.ward/v1",
        |wards| json!({ "schema": "wardkeep.wards/v1", "wards": wards }),
        text,
    )
}

pub(super) async fn show(session: &Session, wanted: &str) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let wards = Vec::from_iter(replicas(&fleet, wanted));
    if wards.len() > 1 {
        return show_service(session, &Service { name: wanted, wards }, &fleet);
    }
    let ward = resolve::ward(&fleet, wanted)?;
    let name = names::short_name(ward);
    let document = json!({
        "schema": "wardkeep.ward/v1",
        "ward": documents::ward(ward),
        "totals": requests::document::totals(&fleet, name),
    });
    let out = &session.out;
    let text = details(ward, now(&fleet)).render(out)
        + &request_text::totals_text(&fleet, name, out)
        + &result_tables::render(&result_tables::of_ward(ward), out);
    out.result(&document, [names::path(ward)], &text)
}

/// Shows the wards of one name on all their nodes.
fn show_service(session: &Session, service: &Service<'_>, fleet: &Fleet) -> Result<Exit, Failure> {
    let out = &session.out;
    let document = json!({
        "schema": "wardkeep.service/v1",
        "name": service.name,
        "totals": requests::document::totals(fleet, service.name),
        "results": documents::call_results(&service.results()),
        "methods": service.methods().iter().map(documents::call_results).collect::<Vec<_>>(),
        "wards": service.wards.iter().map(|ward| documents::ward(ward)).collect::<Vec<_>>(),
    });
    let (name, nodes) = (service.name, count(service.wards.len(), "node"));
    let head = format!("{name} is on {nodes}; for one of them: wardkeep ward show NODE/{}", quoted(name));
    let mut by_release = BTreeMap::<_, Vec<_>>::new();
    for ward in &service.wards {
        by_release.entry(releases::cell(ward)).or_default().push(&ward.node);
    }
    by_release.remove("");
    let running =
        by_release.into_iter().map(|(release, nodes)| format!("release {release}: {}", list(nodes, 5)));
    let spec =
        service.wards.first().and_then(|ward| ward.spec.as_ref()).filter(|spec| !spec.methods.is_empty());
    let sent_once = spec
        .and_then(|spec| repeats::sent_once(spec, Declaring::of(service.wards.first()?)))
        .map(|it| format!("sent once: {it}"));
    let troubles = service.failure(now(fleet)).into_iter().chain(service.slowness());
    let lines = [head].into_iter().chain(running).chain(sent_once).chain(troubles);
    let text = lines.map(|line| out.paragraph(&one_line(&line), 0)).collect::<String>()
        + &request_text::totals_text(fleet, name, out)
        + &result_tables::render(&result_tables::of_service(service), out);
    out.result(&document, service.wards.iter().map(|ward| names::path(ward)), &text)
}

pub(super) async fn change_wards(
    session: &Session,
    action: Action,
    target: &WardTarget,
) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet_to_change().await?;
    let wards = target.find(&fleet)?;
    let (verb, doing) = match action {
        Action::Start => ("start", "starting"),
        Action::Stop => ("stop", "stopping"),
        Action::Restart { .. } => ("restart", "restarting"),
        Action::Unblock => ("unblock", "unblocking"),
    };
    let describe = |ward: &&Ward| {
        let (path, (state, _)) = (names::path(ward), ward_state(ward));
        format!("{path} ({state}, {} in progress)", ward.work_in_progress)
    };
    let change = &target.change;
    confirm(change, &format!("{verb} ward"), &wards.iter().map(describe).collect::<Vec<_>>()).await?;
    let action_name = format!("{verb}_ward");
    let paths: Vec<_> = wards.iter().map(|ward| names::path(ward)).collect();
    let mut operation = Operation::new(&action_name, doing, &paths, change);
    operation.batches = action.batches(&wards);
    change::each(session, operation, async |i| {
        let mut operator = operator.clone();
        let (ward, path) = (wards[i], &paths[i]);
        let stops = !change.detach
            && (matches!(action, Action::Stop | Action::Restart { .. })
                || ward.state() == WardState::Stopping);
        let session = session.granting(if stops { change::grace(ward) } else { Default::default() });
        let mut ask = async |session: &Session| {
            let request = session.request(WardRequest {
                detach: change.detach,
                force: matches!(action, Action::Restart { force: true, .. }),
                stop_first: matches!(action, Action::Restart { stop_first: true, .. }),
                ..ward_request(&ward.node, names::short_name(ward), &change.reason)
            });

            match action {
                Action::Start => session.ask(operator.start_ward(request)).await,
                Action::Stop => session.ask(operator.stop_ward(request)).await,
                Action::Restart { .. } => session.ask(operator.restart_ward(request)).await,
                Action::Unblock => session.ask(operator.unblock_ward(request)).await,
            }
        };
        let outcome = if ward.copies.is_some() && matches!(action, Action::Start | Action::Restart { .. }) {
            super::rolling::while_copies_start(&session, &ward.node, Some(names::short_name(ward)), ask)
                .await?
        } else {
            ask(&session).await?
        };
        let line = if change.detach {
            format!("{path}: {verb} requested")
        } else {
            let effect = effect(action, &outcome)?;
            change::note_new_error(&session, ward, outcome.after.as_ref());
            format!("{path}: {effect}")
        };
        let [before, after] = [outcome.before, outcome.after].map(|ward| ward.as_ref().map(documents::ward));
        Ok(Made { line, before, after })
    })
    .await
}

/// Describes the effect in a few words. Fails if the ward did not reach the requested state.
fn effect(action: Action, outcome: &WardOutcome) -> Result<String, Failure> {
    let Some(after) = &outcome.after else {
        return Err(Failure::failed("the supervisor's reply does not show the change"));
    };
    let is_wrong = match after.state() {
        _ if action == Action::Unblock => false,
        WardState::Backoff | WardState::Quarantined | WardState::Unknown | WardState::Unspecified => true,
        state => action == Action::Stop && state != WardState::Stopped,
    };
    if is_wrong {
        let note = some(&after.status).map_or_default(|status| format!(" ({status})"));
        let state = state_phrase(&word(after.state()));
        return Err(Failure::failed(format!("it is {state} now{note}")));
    }
    let from = outcome.before.as_ref().map_or_default(|before| before.incarnation);
    Ok(match action {
        Action::Start => format!("started, incarnation {}", after.incarnation),
        Action::Stop => "stopped".to_owned(),
        Action::Restart { .. } => {
            let release = outcome.before.as_ref().and_then(|before| releases::after_restart(before, after));
            let release = release.map_or_default(|it| format!("; {}", one_line(&it)));
            format!("restarted, incarnation {from} -> {}{release}", after.incarnation)
        }
        Action::Unblock => {
            let blocked = outcome.before.as_ref().map_or(0, |before| before.blocked_requests.len());
            format!("{} accepted again", count(blocked, "blocked request"))
        }
    })
}
