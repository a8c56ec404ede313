//! `status`: the whole fleet on one screen. Problems come first, then nodes and wards, then the latest
//! events.

use serde_json::{Value as Json, json};
use wardkeep_proto::v1::{Event, Fleet, WatchEventsRequest};

use crate::{
    cli::{deploy, documents, events, overview::overview},
    operator::{
        exit::{Exit, Failure},
        options::Format,
        out::Out,
        session::Session,
    },
    report::{
        format::{age, leadership, now, rfc3339},
        names::{self, name_of},
        narrative,
        problems::{Findings, findings, size, texts},
        words::in_each_state,
    },
};

/// Number of latest events shown.
const LAST_EVENTS: u32 = 5;

/// Maximum number of problems listed, and of notices. `--all` lists all problems.
const MAX_PROBLEMS: usize = 8;

/// Runs `status`. Exit codes: 0 all is well, 1 something is wrong, 3 no supervisor answers.
///
/// # Errors
/// Fails if the supervisor does not answer.
pub(crate) async fn run(session: &Session, all: bool) -> Result<Exit, Failure> {
    let (mut operator, fleet) = session.fleet().await.map_err(|f| not_running(f, &session.supervisor))?;
    let findings = findings(&fleet);
    let is_healthy = findings.problems.is_empty();
    let request = WatchEventsRequest { limit: 2 * LAST_EVENTS, ..Default::default() };
    let events = latest(session.all(operator.watch_events(session.request(request))).await?);
    let out = &session.out;
    let document = json!({
        "schema": "wardkeep.status/v1",
        "at": rfc3339(fleet.at),
        "healthy": is_healthy,
        "problems": texts(&findings.problems),
        "notices": texts(&findings.notices),
        "supervisor": documents::supervisor(&session.supervisor, &fleet.supervisor.clone().unwrap_or_default()),
        "nodes": fleet.nodes.iter().map(documents::node).collect::<Json>(),
        "wards": fleet.wards.iter().map(documents::ward).collect::<Json>(),
        "groups": fleet.groups.iter().map(documents::group).collect::<Json>(),
        "deploys": fleet.deploys.iter().map(deploy::document).collect::<Json>(),
        "releases": fleet.releases.iter().map(documents::service_releases).collect::<Json>(),
        "events": events.iter().map(documents::event).collect::<Json>(),
    });
    let mut text = headline(session, &fleet, &findings, all);
    if !fleet.nodes.is_empty() {
        text.push_str(&overview(&fleet, all, out));
    }
    if !events.is_empty() {
        text.push_str(&format!("\n{}", events::table(&events, out).render(out)));
    }
    let names = fleet.nodes.iter().map(|node| name_of(node).to_owned());
    out.result(&document, names.chain(fleet.wards.iter().map(names::path)), &text)?;
    Ok(if is_healthy { Exit::Ok } else { Exit::Failed })
}

/// The latest events. A crash causes two events, the end of the incarnation and the verdict on it. Only the
/// end is shown.
fn latest(mut events: Vec<Event>) -> Vec<Event> {
    events.dedup_by(|next, event| narrative::is_end_and_verdict(event, next));
    events.split_off(events.len().saturating_sub(LAST_EVENTS as usize))
}

fn not_running(failure: Failure, address: &str) -> Failure {
    if failure.exit != Exit::Unreachable || failure.is_handshake() {
        return failure;
    }
    let place = if address.starts_with("https://") { " there" } else { "" };
    let message = format!(
        "not running: nothing answers at {address}; start one{place} with `wardkeep serve supervisor`, \
         or name another with --supervisor"
    );
    let why = failure.message.trim_start_matches(&format!("cannot reach {address}: ")).to_owned();
    Failure { what: Some(why), ..Failure::new(Exit::NotRunning, message) }
}

fn headline(session: &Session, fleet: &Fleet, findings: &Findings, all: bool) -> String {
    let (out, address) = (&session.out, &session.supervisor);
    let (problems, notices) = (&texts(&findings.problems), &texts(&findings.notices));
    let left = fleet.nodes.iter().filter(|node| node.left).count();
    let draining = fleet.nodes.iter().filter(|node| node.draining && !node.left).count();
    let size = size(fleet);
    let aside = [(draining, "draining"), (left, "left")].into_iter().filter(|(n, _)| *n > 0);
    let aside: Vec<_> = aside.map(|(n, word)| format!("{n} {word}")).collect();
    let aside = if aside.is_empty() { String::new() } else { format!(" ({})", aside.join(", ")) };
    let first = match problems.as_slice() {
        [] if fleet.nodes.is_empty() => {
            format!("no node is connected yet; start one with `wardkeep serve node --supervisor {address}`")
        }
        [] if notices.is_empty() => format!("{size}: all well{aside}"),
        [] => format!("{size}: nothing is wrong{aside}; worth a look:"),
        [only] => format!("{size}: {only}{aside}"),
        several => format!("{size}: {} things are wrong{aside}", several.len()),
    };
    let mut text = out.paragraph(&first, 0);
    if problems.len() > 1 {
        text.push_str(&list(problems, all, out));
    }
    if !problems.is_empty() && !notices.is_empty() {
        text.push_str("worth a look:\n");
    }
    text.push_str(&list(notices, all, out));
    let supervisor = fleet.supervisor.clone().unwrap_or_default();
    let up = age(supervisor.started_at, now(fleet));
    let (machine, epoch) = (supervisor.machine, supervisor.epoch);
    let address = supervisor.leadership.as_ref().map_or(address, |it| &it.leader);
    let about = format!("supervisor {address} on {machine}, up {up}, epoch {epoch}");
    text.push_str(&out.paragraph(&about, 0));
    for line in supervisor.leadership.iter().flat_map(|it| leadership(it, now(fleet))) {
        text.push_str(&out.paragraph(&line, 0));
    }
    if !supervisor.open_to.is_empty() {
        text.push_str(&out.paragraph(&format!("changes are accepted from {}", supervisor.open_to), 0));
    }
    if !supervisor.history.is_some_and(|history| history.durable) {
        let memory = "the history is in memory only and ends with the supervisor; --data-dir keeps it";
        text.push_str(&out.paragraph(memory, 0));
    }
    let jobs = in_each_state(&supervisor.job_queues).map(|(state, jobs)| format!("{jobs} {state}"));
    let jobs: Vec<_> = jobs.collect();
    if !jobs.is_empty() {
        text.push_str(&out.paragraph(&format!("jobs: {}", jobs.join(", ")), 0));
    }
    text.push('\n');
    text
}

/// The first of these lines, or all of them with `--all` and `-o wide`.
fn list(lines: &[&str], all: bool, out: &Out) -> String {
    let most = if all || out.format == Format::Wide { usize::MAX } else { MAX_PROBLEMS };
    let shown = lines.iter().take(most).map(|line| out.paragraph(line, 2)).collect::<String>();
    match lines.len().saturating_sub(most) {
        0 => shown,
        more => format!("{shown}  and {more} more\n"),
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::EventKind;

    use super::*;

    #[test]
    fn a_crash_is_shown_as_one_event() {
        let event = |sequence, kind: EventKind, incarnation| Event {
            sequence,
            kind: kind.into(),
            incarnation,
            ..Default::default()
        };
        let crash =
            |n: u64| [event(2 * n, EventKind::WardStopped, n), event(2 * n + 1, EventKind::WardVerdict, n)];
        let left = |events: Vec<Event>| latest(events).iter().map(|e| e.sequence).collect::<Vec<_>>();
        assert_eq!(left((1..=2).flat_map(crash).collect()), [2, 4]);
        assert_eq!(left((1..=9).flat_map(crash).collect()), [10, 12, 14, 16, 18]);
        assert_eq!(
            left(vec![event(1, EventKind::WardVerdict, 1)]),
            [1],
            "a stall is a verdict without an end before it"
        );
    }
}
