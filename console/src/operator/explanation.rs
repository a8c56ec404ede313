//! Why a ward or a node is in its state, as text: its state, its restart budgets, and the events that led there.

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date, duration,
    v1::{Event, EventKind, Fleet, Group, GroupSpec, Verdict, Ward, WardKind, WardState},
};
use wardkeep_report::{
    alarms::Diagnosis,
    format::{age, id_prefix, millis, next_try, now, one_line, quoted, short_duration, some},
    names::{find_node, group_name, short_name},
    narrative::Sentence,
    problems::missing,
    services::Service,
    shortages,
    words::{node_state, state_phrase, ward_state},
};
use wardkeep_steward::{INTENSITY, MAX_DEPTH, PERIOD};

use crate::operator::{options::Format, out::Out, resolve::Subject, table::Table};

/// The ID of the error that says what a ward was doing at its latest stall: the first one after the verdict.
pub fn last_stall(events: &[Event]) -> Option<String> {
    let verdict = events
        .iter()
        .rposition(|it| it.kind() == EventKind::WardVerdict && it.verdict() == Verdict::Stalled)?;
    let mut after = events[verdict..].iter();
    after.find_map(|event| some(&event.error.as_ref()?.id)).map(str::to_owned)
}

/// The groups whose restart budgets a ward uses, innermost first. A ward without a group has its own budget,
/// as if it were a group without a name.
pub fn budgets(fleet: &Fleet, path: &str, ward: Option<&Ward>) -> Vec<Group> {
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
            retry: ward.retry,
            ..Default::default()
        }
    };
    ward.map(own).into_iter().collect()
}

pub fn left(group: &Group, spec: &GroupSpec) -> u32 {
    if group.gave_up { 0 } else { spec.intensity.saturating_sub(group.recent_restarts) }
}

pub fn headline(fleet: &Fleet, name: &str, subject: Option<Subject<'_>>, budgets: &[Group]) -> String {
    let mut text = match subject {
        Some(Subject::Ward(ward)) => match find_node(fleet, &ward.node).filter(|host| !host.attending) {
            Some(away) => format!("{name} is unknown: {}\n", missing(away, now(fleet))),
            None => running(name, ward, now(fleet)),
        },
        Some(Subject::Node(node)) => {
            let (state, info) = (state_phrase(&node_state(node).0), node.info.clone().unwrap_or_default());
            format!("node {name} is {state}: PID {} on {}, boot {}\n", info.pid, info.machine, info.boot_id)
        }
        None => format!("{name} is not in the fleet any more; this is its history\n"),
    };
    let node = name.split('/').next().unwrap_or_default();
    for shortage in shortages::of_node(node, &Diagnosis::of(fleet).findings) {
        text.push_str(&format!("{shortage}\n"));
    }
    for group in budgets {
        let spec = group.spec.clone().unwrap_or_default();
        let (recent, intensity, period) =
            (group.recent_restarts, spec.intensity, short_duration(millis(spec.period)));
        let (of, start) = match some(&spec.name) {
            Some(group) => (format!(" of group {group}"), format!("group start {group}")),
            None => (String::new(), format!("ward start {name}")),
        };
        let left = if let Some(retry) = &group.retry {
            format!("the steward gave up; {}", next_try(retry, now(fleet)))
        } else if group.gave_up {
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
    let failure = Service { name: short_name(ward), wards: vec![ward] }.failure(now);
    let copies = ward.copies.as_ref().and_then(|copies| some(&copies.problem));
    for problem in failure.as_deref().into_iter().chain(copies) {
        text.push_str(&format!("{}\n", one_line(problem)));
    }
    if ward.spec.as_ref().is_some_and(|spec| spec.kind() == WardKind::Process) {
        text.push_str(&format!("for its output: wardkeep ward logs {}\n", quoted(path)));
    }
    text
}

pub fn table(story: &[Sentence], events: &[Event], now: DateTime<Utc>, out: &Out) -> Table {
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
        let at = date(sentence.at).map_or_default(|at| at.format(format).to_string());
        table.row([at.into(), (&sentence.text).into()]);
        if let Some(id) = &sentence.error_id {
            let id = if whole { id } else { id_prefix(id) };
            table.row(["".into(), format!("-> wardkeep error show {id}").into()]);
        }
    }
    table
}
