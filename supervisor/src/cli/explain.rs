//! `explain`: why a ward or a node is in its state. Shows the current state, the remaining restart budget,
//! and the events that led there, with the IDs of errors.

use serde_json::{Value as Json, json};
use wardkeep_console::operator::{
    error_text,
    exit::{Exit, Failure},
    explanation::{budgets, headline, last_stall, left, table},
    resolve::{self, Subject},
    session::Session,
    table::Table,
};
use wardkeep_proto::v1::{Event, GetErrorRequest, Group, WatchEventsRequest};
use wardkeep_report::{
    format::{millis, now, rfc3339, some},
    names::{self, name_of},
    narrative,
};

use crate::cli::{args::ExplainArgs, documents, events::since};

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
        Ok(Subject::Ward(ward)) => (ward.node.as_str(), names::short_name(ward)),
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
    if args.limit.is_none() && events.len() >= DEFAULT_EVENTS as usize {
        session.out.note(&format!("(from the newest {DEFAULT_EVENTS} events; for more, add --limit)"));
    }
    let about = |event: &Event| event.node == node && (ward.is_empty() || event.ward == ward);
    let name = names::node_or_path(node, ward);
    let subject = match found {
        Ok(subject) => Some(subject),
        // Only the history knows the name.
        Err(_) if events.iter().any(about) => None,
        Err(unknown) => return Err(unknown),
    };
    let ward = if let Some(Subject::Ward(ward)) = subject { Some(ward) } else { None };
    let node = if let Some(Subject::Node(node)) = subject { Some(node) } else { None };
    let is_ward = name.contains('/');
    let budgets = budgets(&fleet, &name, ward);
    let story = narrative::story(&events, is_ward);
    let stall = match last_stall(&events).filter(|_| is_ward) {
        // Its record may not have arrived yet.
        Some(id) => session.ask(operator.get_error(session.request(GetErrorRequest { id }))).await.ok(),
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
        "ward": ward.map(documents::ward),
        "node": node.map(documents::node),
        "budget": budgets.first().map(budget),
        "outer_budgets": budgets.iter().skip(1).map(budget).collect::<Json>(),
        "story": sentences.collect::<Json>(),
        "stall": stall.as_ref().map(|error| json!({ "error_id": error.id, "activities": documents::activities(error) })),
        "history": documents::history(&fleet.supervisor.clone().unwrap_or_default()),
    });
    let out = &session.out;
    let mut head = Table::bare();
    headline(&fleet, &name, subject, &budgets).lines().for_each(|line| head.row([line.into()]));
    let mut text = format!("{}\n{}", head.render(out), table(&story, &events, now(&fleet), out).render(out));
    if let Some(error) = stall {
        text.push_str(&format!(
            "\nWHAT IT WAS DOING (incarnation {})\n{}",
            error.incarnation,
            error_text::doing(&error, out)
        ));
    }
    out.result(&document, [&name], &text)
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
