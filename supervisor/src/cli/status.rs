//! `status`: the whole fleet on one screen. Problems come first, then nodes and wards, then the latest
//! events.

use std::{pin::pin, time::Duration};

use serde_json::{Value as Json, json};
use tokio::time::timeout;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    options::Format,
    out::Out,
    session::Session,
};
use wardkeep_proto::v1::{CallResults, Event, Fleet, Proxy, WatchEventsRequest};
use wardkeep_report::{
    alarms::{Alarm, Diagnosis},
    format::{age, count, leadership, now, one_line, rfc3339, rough},
    names::{self, name_of},
    narrative,
    problems::{Finding, Findings, size, texts},
    proxies,
    services::{figures, sum},
    words::job_counts,
};

use crate::cli::{deploy, documents, events, overview::overview};

/// Number of latest events shown.
const LAST_EVENTS: u32 = 5;

/// How long to wait for those if something is wrong. They are on disk.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of entries in each list above the table. `--all` lists all problems.
const MAX_PROBLEMS: usize = 8;

/// Runs `status`. Exit codes: 0 all is well, 1 something is wrong, 3 no supervisor answers.
///
/// # Errors
/// Fails if the supervisor does not answer.
pub(crate) async fn run(session: &Session, all: bool) -> Result<Exit, Failure> {
    let (fleet, events) = session.through_upgrade(|| read_fleet_and_events(session)).await?;
    let diagnosis = Diagnosis::of(&fleet);
    let Diagnosis { findings, alarms, .. } = &diagnosis;
    let is_healthy = findings.problems.is_empty();
    let out = &session.out;
    let document = json!({
        "schema": "wardkeep.status/v1",
        "at": rfc3339(fleet.at),
        "healthy": is_healthy,
        "problems": texts(&findings.problems),
        "notices": texts(&findings.notices),
        "alarms": alarms.iter().map(alarm_document).collect::<Json>(),
        "proxies": fleet.proxies.iter().map(proxy_document).collect::<Json>(),
        "supervisor": documents::supervisor(&session.supervisor, &fleet.supervisor.clone().unwrap_or_default()),
        "nodes": fleet.nodes.iter().map(documents::node).collect::<Json>(),
        "wards": fleet.wards.iter().map(documents::ward).collect::<Json>(),
        "groups": fleet.groups.iter().map(documents::group).collect::<Json>(),
        "deploys": fleet.deploys.iter().map(deploy::document).collect::<Json>(),
        "releases": fleet.releases.iter().map(documents::service_releases).collect::<Json>(),
        "events": events.iter().map(documents::event).collect::<Json>(),
    });
    let mut text = headline(session, &fleet, &diagnosis, all);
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

/// If the fleet has a problem, it is returned even without events.
async fn read_fleet_and_events(session: &Session) -> Result<(Fleet, Vec<Event>), Failure> {
    let explain = |failure| not_running(failure, session);
    let (mut operator, mut fleet) = session.fleet().await.map_err(explain)?;

    let request = WatchEventsRequest { limit: 2 * LAST_EVENTS, ..Default::default() };
    let mut reading = pin!(session.all(operator.watch_events(session.request(request))));
    let failure = match timeout(EVENTS_TIMEOUT, &mut reading).await {
        Ok(Ok(events)) => return Ok((fleet, latest(events))),
        Ok(Err(failure)) => Some(failure),
        Err(_) => {
            // The supervisor may have noticed the cause meanwhile.
            let (_, current) = session.fleet().await.map_err(explain)?;
            fleet = current;
            None
        }
    };

    // The state of the fleet is in memory, and matters most now.
    if !Diagnosis::of(&fleet).findings.problems.is_empty() {
        session.out.note("(without the latest events: the history cannot be read)");
        return Ok((fleet, Vec::new()));
    }
    match failure {
        Some(failure) => Err(failure),
        None => Ok((fleet, latest(reading.await?))),
    }
}

/// The latest events. A crash causes two events, the end of the incarnation and the verdict on it. Only the
/// end is shown.
fn latest(mut events: Vec<Event>) -> Vec<Event> {
    events.dedup_by(|next, event| narrative::is_end_and_verdict(event, next));
    events.split_off(events.len().saturating_sub(LAST_EVENTS as usize))
}

fn not_running(failure: Failure, session: &Session) -> Failure {
    if failure.exit != Exit::Unreachable || failure.is_handshake() {
        return failure;
    }
    if let Some(not_up) = session.project_is_not_up() {
        return Failure::new(Exit::NotRunning, format!("not running: {}", not_up.message));
    }
    let address = &session.supervisor;
    // The project's own supervisor is reached without TLS.
    if session.project_is_up() && address.starts_with("https://") {
        let message = format!(
            "`up` runs here, but its supervisor does not answer at {address}; start that machine, and `up` on it"
        );
        return Failure::new(Exit::NotRunning, message);
    }
    if session.project_is_up() {
        let message = format!("`up` runs, but does not answer at {address}; if that lasts, restart it");
        return Failure::new(Exit::NotRunning, message);
    }
    let place = if address.starts_with("https://") { " there" } else { "" };
    let message = format!(
        "not running: nothing answers at {address}; start one{place} with `wardkeep serve supervisor`, or name another with --supervisor"
    );
    let why = failure.message.trim_start_matches(&format!("cannot reach {address}: ")).to_owned();
    Failure { what: Some(why), ..Failure::new(Exit::NotRunning, message) }
}

fn headline(session: &Session, fleet: &Fleet, diagnosis: &Diagnosis<'_>, all: bool) -> String {
    let Diagnosis { alarms, findings: Findings { notices, .. }, .. } = diagnosis;
    let (out, address) = (&session.out, &session.supervisor);
    let left = fleet.nodes.iter().filter(|node| node.left).count();
    let draining = fleet.nodes.iter().filter(|node| node.draining && !node.left).count();
    let size = size(fleet);
    let aside = [(draining, "draining"), (left, "left")].into_iter().filter(|(n, _)| *n > 0);
    let aside: Vec<_> = aside.map(|(n, word)| format!("{n} {word}")).collect();
    let aside = if aside.is_empty() { String::new() } else { format!(" ({})", aside.join(", ")) };
    let first = match &alarms[..] {
        [] if fleet.nodes.is_empty() => {
            format!("no node is connected yet; start one with `wardkeep serve node --supervisor {address}`")
        }
        [] if !notices.is_empty() => format!("{size}: {}{aside}; worth a look:", diagnosis.verdict().0),
        // Its node has said goodbye, and no longer counts.
        [only] if only.finding.kind == "stopping" => only.finding.text.clone(),
        [only] => format!("{size}: {}{aside}", only.finding.text),
        _ => format!("{size}: {}{aside}", diagnosis.verdict().0),
    };
    let mut text = out.paragraph(&first, 0);
    let most = if all || out.format == Format::Wide { usize::MAX } else { MAX_PROBLEMS };
    match &alarms[..] {
        [only] => text.push_str(&details(only, 2, most, out)),
        _ => {
            let lines =
                alarms.iter().map(|it| out.paragraph(&it.finding.text, 2) + &details(it, 4, most, out));
            text.push_str(&list(lines, most, 2));
        }
    }
    if !alarms.is_empty() && !notices.is_empty() {
        text.push_str("worth a look:\n");
    }
    text.push_str(&list(notices.iter().map(|it| out.paragraph(&it.text, 2)), most, 2));
    let supervisor = fleet.supervisor.clone().unwrap_or_default();
    let up = age(supervisor.started_at, now(fleet));
    let (machine, epoch) = (supervisor.machine, supervisor.epoch);
    let address = supervisor.leadership.as_ref().map_or(address, |it| &it.leader);
    let about = format!("supervisor {address} on {machine}, up {up}, epoch {epoch}");
    text.push_str(&out.paragraph(&about, 0));
    for line in supervisor.leadership.iter().flat_map(|it| leadership(it, now(fleet))) {
        text.push_str(&out.paragraph(&line, 0));
    }
    text.push_str(&list(fleet.proxies.iter().map(|it| out.paragraph(&proxy_line(it), 0)), most, 0));
    if !supervisor.open_to.is_empty() {
        text.push_str(&out.paragraph(&format!("changes are accepted from {}", supervisor.open_to), 0));
    }
    if !supervisor.history.is_some_and(|history| history.durable) {
        let memory = "the history is in memory only and ends with the supervisor; --data-dir keeps it";
        text.push_str(&out.paragraph(memory, 0));
    }
    if let Some(jobs) = job_counts(&supervisor.job_queues) {
        text.push_str(&out.paragraph(&format!("jobs: {jobs}"), 0));
    }
    text.push('\n');
    text
}

/// What goes with an alarm: the other problems of its service, and what follows from it.
fn details(alarm: &Alarm, indent: usize, most: usize, out: &Out) -> String {
    let also = alarm.also.iter().map(|it| out.paragraph(&format!("also: {}", it.text), indent));
    let mut text = list(also, most, indent);
    if let Some(consequence) = &alarm.consequence {
        text.push_str(&out.paragraph(&format!("because of that, {consequence}"), indent));
    }
    // `--all` lists each problem.
    if most == usize::MAX {
        text.extend(alarm.follows.iter().map(|it| out.paragraph(&it.text, indent + 2)));
    }
    text
}

/// The first of these entries, and the number of the others.
fn list(entries: impl ExactSizeIterator<Item = String>, most: usize, indent: usize) -> String {
    let more = entries.len().saturating_sub(most);
    let shown = String::from_iter(entries.take(most));
    if more == 0 { shown } else { format!("{shown}{:indent$}and {more} more\n", "") }
}

fn alarm_document(alarm: &Alarm) -> Json {
    let Finding { kind, subject, text } = &alarm.finding;
    json!({
        "kind": kind,
        "subject": subject.name(),
        "text": text,
        "service": alarm.service,
        "also": texts(&alarm.also),
        "affected": alarm.affected,
        "follows": texts(&alarm.follows),
    })
}

fn calls_of(proxy: &Proxy) -> CallResults {
    let methods = proxy.dependencies.iter().flat_map(|it| &it.methods);
    CallResults { name: String::new(), ..sum(methods.filter_map(|it| it.results.as_ref())) }
}

fn proxy_line(proxy: &Proxy) -> String {
    let results = calls_of(proxy);
    let [rate, failed, p50, p99] = figures(Some(&results));
    let methods = || proxy.dependencies.iter().flat_map(|it| &it.methods);
    let cancelled: f64 = methods().flat_map(|it| &it.results).map(|it| it.cancelled_per_second).sum();
    let waiting: u64 = methods().map(|it| u64::from(it.waiting)).sum();

    let mut parts = Vec::new();
    if results.per_second > 0.0 {
        parts.push(format!("{rate} calls/s, {failed} failed, p50 {p50}, p99 {p99}"));
    } else if waiting > 0 {
        parts.push(format!("{} in progress", count(waiting, "call")));
    }
    if cancelled > 0.0 {
        parts.push(format!("{} callers/s leave before their reply", rough(cancelled)));
    }
    let calls = if parts.is_empty() { "no calls lately".to_owned() } else { parts.join("; ") };
    one_line(&format!("proxy {}: {calls}", proxies::place(proxy)))
}

fn proxy_document(proxy: &Proxy) -> Json {
    json!({ "machine": proxy.machine, "address": proxy.address, "results": documents::call_results(&calls_of(proxy)) })
}
