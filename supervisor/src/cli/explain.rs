//! `explain`: why a ward or a node is in its state. Shows the current state, the remaining restart budget,
//! and the events that led there, with the IDs of errors.

use chrono::{DateTime, Utc};
use serde_json::{Value as Json, json};
use wardkeep_proto::{
    date, duration,
    v1::{
        Event, EventKind, Fleet, GetErrorRequest, Group, GroupSpec, Verdict, Ward, WardKind, WardState,
        WatchEventsRequest,
    },
};
use wardkeep_steward::{INTENSITY, MAX_DEPTH, PERIOD};

use crate::cli::{
    args::{ExplainArgs, Format},
    connect::{Session, name_of},
    error::show,
    events::since,
    exit::{Exit, Failure, one_line},
    human::{age, id_prefix, node_state, now, short_duration, state_phrase, ward_state},
    out::Out,
    problems::missing,
    resolve::{self, Subject, group_name},
    table::Table,
    tell::{self, Sentence},
    view::{self, millis, rfc3339, some},
};

/// Number of events shown if there is no `--limit`.
const DEFAULT_EVENTS: u32 = 100;

/// Runs `explain`.
///
/// # Errors
/// Fails if the supervisor does not answer, or if the name is neither in the fleet nor in the history.
pub(crate) async fn run(session: &Session, args: &ExplainArgs) -> Result<Exit, Failure> {
    let (mut operator, fleet) = session.fleet().await?;
    let found = resolve::subject(&fleet, &args.name);
    let (node, ward) = match &found {
        Ok(Subject::Node(node)) => (name_of(node), ""),
        Ok(Subject::Ward(ward)) => (ward.node.as_str(), resolve::short_name(ward)),
        // It may be gone from the fleet and still be in the history.
        Err(failure) if failure.exit == Exit::NotFound => {
            args.name.split_once('/').unwrap_or((&args.name, ""))
        }
        Err(failure) => return Err(failure.clone()),
    };
    let request = session.request(WatchEventsRequest {
        limit: args.limit.unwrap_or(DEFAULT_EVENTS),
        since: since(args.since.as_ref(), now(&fleet)),
        node: node.to_owned(),
        ward: ward.to_owned(),
        ..Default::default()
    });
    let events = session.all(operator.watch_events(request)).await?;
    let about = |event: &Event| event.node == node && (ward.is_empty() || event.ward == ward);
    let name = if ward.is_empty() { node.to_owned() } else { format!("{node}/{ward}") };
    let subject = match found {
        Ok(subject) => Some(subject),
        // Only the history knows the name.
        Err(_) if events.iter().any(about) => None,
        Err(unknown) => return Err(unknown),
    };
    let (ward, node) = match subject {
        Some(Subject::Ward(ward)) => (Some(ward), None),
        Some(Subject::Node(node)) => (None, Some(node)),
        None => (None, None),
    };
    let is_ward = name.contains('/');
    let budgets = budgets(&fleet, &name, ward);
    let story = tell::story(&events, is_ward);
    let stall = match last_stall(&events).filter(|_| is_ward) {
        // Its record may not have arrived yet.
        Some(id) => session
            .answer(&session.supervisor, operator.get_error(session.request(GetErrorRequest { id })))
            .await
            .ok(),
        None => None,
    };
    let stall = stall.filter(|error| !error.activities.is_empty());
    let sentences = story.iter().map(|sentence| {
        json!({
            "at": rfc3339(sentence.at),
            "text": sentence.text,
            "error_id": sentence.error_id,
            "actor": sentence.actor,
            "sequences": sentence.sequences,
        })
    });
    let document = json!({
        "schema": "wardkeep.explain/v1",
        "subject": name,
        "kind": if is_ward { "ward" } else { "node" },
        "ward": ward.map(view::ward),
        "node": node.map(view::node),
        "budget": budgets.first().map(budget),
        "outer_budgets": budgets.iter().skip(1).map(budget).collect::<Json>(),
        "story": sentences.collect::<Json>(),
        "stall": stall.as_ref().map(|error| json!({ "error_id": error.id, "activities": view::activities(error) })),
        "history": view::history(&fleet.supervisor.clone().unwrap_or_default()),
    });
    let out = &session.out;
    let mut head = Table::bare();
    headline(&fleet, &name, subject, &budgets).lines().for_each(|line| head.row([line.into()]));
    let mut text = format!("{}\n{}", head.render(out), table(&story, &events, now(&fleet), out).render(out));
    if let Some(error) = stall {
        text.push_str(&format!(
            "\nWHAT IT WAS DOING (incarnation {})\n{}",
            error.incarnation,
            show::doing(&error, out)
        ));
    }
    out.result(&document, [&name], &text)
}

/// The ID of the error that says what a ward was doing at its latest stall: the first one after the verdict.
pub(crate) fn last_stall(events: &[Event]) -> Option<String> {
    let verdict = events
        .iter()
        .rposition(|it| it.kind() == EventKind::WardVerdict && it.verdict() == Verdict::Stalled)?;
    let mut after = events[verdict..].iter();
    after.find_map(|event| some(&event.error.as_ref()?.id)).map(str::to_owned)
}

/// The groups whose restart budgets a ward uses, innermost first. A ward without a group has its own budget,
/// as if it were a group without a name.
pub(crate) fn budgets(fleet: &Fleet, path: &str, ward: Option<&Ward>) -> Vec<Group> {
    let named = |name: &str| fleet.groups.iter().find(|group| group_name(group) == name);
    let up = |group: &&Group| named(&group.spec.as_ref()?.parent);
    let innermost = fleet.groups.iter().find(|group| group.members.iter().any(|member| member == path));
    if innermost.is_some() {
        // Declared parents may form a cycle, so the depth is bounded.
        return std::iter::successors(innermost, up).take(1 + MAX_DEPTH).cloned().collect();
    }
    let own = |ward: &Ward| {
        let spec = GroupSpec { intensity: INTENSITY, period: Some(duration(PERIOD)), ..Default::default() };
        Group {
            spec: Some(spec),
            recent_restarts: ward.recent_restarts.min(INTENSITY),
            gave_up: ward.state() == WardState::Quarantined,
            ..Default::default()
        }
    };
    ward.map(own).into_iter().collect()
}

/// How many of the allowed restarts are used.
fn budget(group: &Group) -> Json {
    let spec = group.spec.clone().unwrap_or_default();
    json!({
        // Null: the ward is in no group and has a budget of its own.
        "group": some(&spec.name),
        "recent": group.recent_restarts,
        "intensity": spec.intensity,
        "left": left(group, &spec),
        "period_ms": millis(spec.period),
        "gave_up": group.gave_up,
    })
}

fn left(group: &Group, spec: &GroupSpec) -> u32 {
    if group.gave_up { 0 } else { spec.intensity.saturating_sub(group.recent_restarts) }
}

pub(crate) fn headline(fleet: &Fleet, name: &str, subject: Option<Subject<'_>>, budgets: &[Group]) -> String {
    let mut text = match subject {
        Some(Subject::Ward(ward)) => {
            let host = fleet.nodes.iter().find(|node| name_of(node) == ward.node);
            match host.filter(|host| !host.attending) {
                Some(away) => format!("{name} is unknown: {}\n", missing(away, now(fleet))),
                None => running(name, ward, now(fleet)),
            }
        }
        Some(Subject::Node(node)) => {
            let (state, info) = (state_phrase(&node_state(node).0), node.info.clone().unwrap_or_default());
            format!("node {name} is {state}: PID {} on {}, boot {}\n", info.pid, info.machine, info.boot_id)
        }
        None => format!("{name} is not in the fleet any more; this is its history\n"),
    };
    for group in budgets {
        let spec = group.spec.clone().unwrap_or_default();
        let (recent, intensity, period) =
            (group.recent_restarts, spec.intensity, short_duration(millis(spec.period)));
        let (of, start) = match some(&spec.name) {
            Some(group) => (format!(" of group {group}"), format!("group start {group}")),
            None => (String::new(), format!("ward start {name}")),
        };
        let left = if group.gave_up {
            format!("the steward gave up until you run `wardkeep {start}`")
        } else {
            format!("{} left", left(group, &spec))
        };
        text.push_str(&format!(
            "restart budget{of}: {recent} of {intensity} restarts used within {period}, {left}\n"
        ));
    }
    let history = fleet.supervisor.as_ref().and_then(|supervisor| supervisor.history.as_ref());
    if !history.is_some_and(|history| history.durable) {
        text.push_str("(the history is in memory only and begins with this supervisor)\n");
    }
    text
}

fn running(path: &str, ward: &Ward, now: DateTime<Utc>) -> String {
    let state = state_phrase(&ward_state(ward).0);
    let mut text = format!("{path} is {state}: incarnation {}", ward.incarnation);
    if ward.started_at.is_some() {
        text.push_str(&format!(", started {} ago", age(ward.started_at, now)));
    }
    text.push('\n');
    if !ward.status.is_empty() {
        text.push_str(&format!("{}\n", one_line(&ward.status)));
    }
    if ward.spec.as_ref().is_some_and(|spec| spec.kind() == WardKind::Process) {
        text.push_str(&format!("for its output: wardkeep ward logs {path}\n"));
    }
    text
}

pub(crate) fn table(story: &[Sentence], events: &[Event], now: DateTime<Utc>, out: &Out) -> Table {
    // On a terminal a short ID fits on one line, and `error show` accepts it.
    let whole = out.format == Format::Wide || out.width.is_none();
    // Show the date unless all events are from today.
    let today =
        events.iter().filter_map(|event| date(event.at)).all(|at| at.date_naive() == now.date_naive());
    let format = if today { "%H:%M:%S%.3fZ" } else { "%F %H:%M:%SZ" };
    let mut table = Table::bare();
    if story.is_empty() {
        table.row(["".into(), "no events are recorded".into()]);
    }
    for sentence in story {
        let at = date(sentence.at).map(|at| at.format(format).to_string()).unwrap_or_default();
        table.row([at.into(), (&sentence.text).into()]);
        if let Some(id) = &sentence.error_id {
            let id = if whole { id } else { id_prefix(id) };
            table.row(["".into(), format!("-> wardkeep error show {id}").into()]);
        }
    }
    table
}
