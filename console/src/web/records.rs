//! The pages for errors, jobs and calls, and the search.

use std::{cmp::Reverse, sync::Arc};

use chrono::{DateTime, Utc};
use maud::{Markup, html};
use wardkeep_proto::v1::{self, JobState};
use wardkeep_report::{
    format::{age, count, now},
    names::{name_of, path},
    words::{Tone, jobs_in, runs, word},
};

use super::{
    chart,
    page::{Page, button, facts, link, state, table, text, time},
    requests,
};
use crate::{
    action::Action,
    operator::{
        error_text, error_trail,
        exit::{Exit, Failure},
    },
    source::{MOST, Source},
};

const STATES: [JobState; 5] =
    [JobState::Held, JobState::Dead, JobState::Failed, JobState::Running, JobState::Waiting];

/// The page of the one thing that a search finds.
pub(super) async fn find(source: &Source, wanted: &str) -> Option<String> {
    let names = names(&*source.fleet().await.ok()?, wanted);
    if let Some(name) = names.iter().find(|name| names.len() == 1 || *name == wanted) {
        return Some(link("show", name));
    }
    if !names.is_empty() {
        return None;
    }
    // That page also says if several errors match, or if the history cannot be read.
    let is_uuid = wanted.len() >= 8 && wanted.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    if is_uuid && !source.error(wanted).await.is_err_and(|why| why.exit == Exit::NotFound) {
        return Some(link("error", wanted));
    }
    if requests::with_id(source, wanted).await.is_ok_and(|found| !found.requests.is_empty()) {
        return Some(link("request", wanted));
    }
    // Nodes of earlier releases have only attempts.
    uuid::Uuid::parse_str(wanted).ok()?;
    source.attempts(wanted).await.ok()?.attempts.first().map(|_| link("calls", wanted))
}

fn names(fleet: &v1::Fleet, wanted: &str) -> Vec<String> {
    let nodes = fleet.nodes.iter().map(|node| name_of(node).to_owned());
    nodes.chain(fleet.wards.iter().map(path)).filter(|name| name.contains(wanted)).collect()
}

pub(super) async fn matches(source: &Source, wanted: &str) -> Result<Page, Failure> {
    let names = names(&*source.fleet().await?, wanted);
    Ok(Page::new(
        "Search",
        [html! {
            h1 { (count(names.len(), "result")) " for “" (wanted) "”" }
            @if names.is_empty() { p { "No node or ward has this in its name, and it identifies no error or recent request." } }
            ul { @for name in names { li { a href=(link("show", &name)) { (name) } } } }
        }],
    ))
}

pub(super) async fn errors(source: &Source) -> Result<Page, Failure> {
    let (fleet, errors) = (source.fleet().await?, source.errors().await?);
    let list = html! {
        h1 { "Errors " small { "grouped by cause, latest first" } }
        @if errors.groups.is_empty() { p { "There are none." } } @else { (error_groups(&errors.groups, now(&fleet))) }
    };
    Ok(Page::new("Errors", [list]).live())
}

pub(super) fn error_groups<'a>(
    groups: impl IntoIterator<Item = &'a v1::ErrorGroup>,
    today: DateTime<Utc>,
) -> Markup {
    let row = |it: &v1::ErrorGroup| {
        [
            html! {
                @if it.sites.is_empty() {
                    a href=(link("error", &it.last_id)) { (text(&it.last_what)) } br; small { (text(&it.last_id)) }
                } @else {
                    (text(error_text::group_title(it)))
                    ul { @for site in &it.sites { li {
                        a href=(link("error", &site.last_id)) { (text(&site.last_what)) } br;
                        small { (site.count) " at " (text(error_text::source_line(site))) }
                    } } }
                }
            },
            text(it.count),
            text(time(it.last_at, today)),
            text(it.places.join(" ")),
        ]
    };
    table(["Latest", "Count", "At (UTC)", "Where"], groups.into_iter().map(row))
}

pub(super) async fn error(source: &Source, id: &str) -> Result<Page, Failure> {
    let error = source.error(id).await?;
    let find = |id: String| async move { source.error(&id).await.ok().map(Arc::unwrap_or_clone) };
    let steps = error_trail::follow(&error, find).await;
    let step = |(index, it): (usize, &error_trail::Step)| {
        [
            html! { a href=(link("error", &it.error.id)) { (it.place()) } },
            text(it.what(index + 1 == steps.len())),
        ]
    };
    let (hops, ward) = (error_text::stack(&error.hops).rows, format!("{}/{}", error.node, error.ward));
    let origin = error.hops.last().cloned().unwrap_or_default();
    let origin = v1::Activity { what: String::new(), frames: origin.frames, lines: origin.functions };
    let hop = |cells: &Vec<crate::operator::table::Cell>| [1, 2, 3, 4].map(|n| text(&cells[n].text));
    Ok(Page::new(
        "Error",
        [html! {
            h1 { "Error " (text(&error.kind)) @if !error.ward.is_empty() { " in " a href=(link("show", &ward)) { (text(&ward)) } } }
            (facts(&error_text::facts(&error)))
            @if let Some(lines) = error_text::traceback(&error) {
                h2 { "What copy " (error.copy) " printed " small { (error_text::MATCHED_BY_TIME) } }
                pre.box { (lines) }
            }
            @if !steps.is_empty() {
                h2 { "Caused by " small { "next tier first" } }
                (table(["Where", "What"], steps.iter().enumerate().map(step)))
            }
            (doing(&error))
            @if error.activities.is_empty() {
                h2 { "Stack " small { "caller first" } }
                (table(["Machine", "Ward", "Entered", "Method and sites"], hops.iter().map(hop)))
                @if !origin.frames.is_empty() { h2 { "Functions " small { "innermost first" } } pre.box { (error_text::lines(&origin).join("\n")) } }
            }
        }],
    ))
}

/// What a ward was doing when it stalled.
pub(super) fn doing(error: &v1::Error) -> Markup {
    html! {
        @if !error.activities.is_empty() {
            h2 { "What it was doing " small { "when it stalled at " (time(error.occurred_at, Utc::now())) " UTC" } }
            pre.box { @for it in &error.activities { b { (text(&it.what)) } "\n" @for line in error_text::lines(it) { "  " (line) "\n" } } }
        }
    }
}

pub(super) fn queues(fleet: &v1::Fleet) -> Markup {
    let row = |queue: &v1::JobQueue| {
        let jobs = |state| text(jobs_in(queue, state));
        let [_, dead, failed, running, waiting] = STATES.map(jobs);
        let name = html! { (text(&queue.name)) " " @if queue.paused { (state(("paused", Tone::Warn))) } };
        let longest_wait = text(age(queue.waiting_since, now(fleet)));
        [name, waiting, longest_wait, running, failed, dead, jobs(JobState::Done)]
    };
    let queues = fleet.supervisor.iter().flat_map(|it| &it.job_queues);
    table(["Queue", "Waiting", "Longest wait", "Running", "Failed", "Dead", "Done"], queues.map(row))
}

pub(super) async fn jobs(source: &Source) -> Result<Page, Failure> {
    let fleet = source.fleet().await?;
    let counts: Vec<_> =
        fleet.supervisor.iter().flat_map(|it| &it.job_queues).flat_map(|it| &it.counts).collect();
    let mut blocks = vec![html! {
        h1 { "Jobs" }
        @if counts.is_empty() { p { "There are none. Add one with " code { "wardkeep job add" } "." } } @else { (queues(&fleet)) }
    }];
    let row = |job: &v1::Job| {
        [
            html! { (text(&job.method)) " " (text(&job.key)) br; small { (job.id) } },
            text(time(job.added_at, now(&fleet))),
            text(runs(job)),
            html! { (text(&job.why)) @if let Some(error) = &job.error { br; samp { (text(&error.what)) } } },
            html! { @if matches!(job.state(), JobState::Held | JobState::Dead | JobState::Failed) { (button(Action::RetryJob, &job.id)) } },
        ]
    };
    for state in STATES {
        let all: u64 = counts.iter().filter(|it| it.state() == state).map(|it| it.jobs).sum();
        if all > 0 {
            let list = source.jobs(state).await?;
            blocks.push(html! {
                h2 { (all) " " (word(state)) @if all > MOST.into() { small { " the newest " (MOST) } } }
                (table(["Job", "Added (UTC)", "Tries", "Failure", "Action"], list.jobs.iter().map(row)))
            });
        }
    }
    Ok(Page::new("Jobs", blocks).live())
}

/// The race of one call. Without an ID: those of the latest calls.
pub(super) async fn calls(source: &Source, id: &str) -> Result<Page, Failure> {
    let v1::AttemptList { mut attempts, silent_nodes } = Arc::unwrap_or_clone(source.attempts(id).await?);
    attempts.sort_by_cached_key(|it| (Reverse(it.call_id.clone()), it.attempt));
    Ok(Page::new(
        "Calls",
        [html! {
            h1 { @if id.is_empty() { "Calls " small { "the latest with several attempts; reload for newer ones" } } @else { "Call " (id) } }
            p {
                @if attempts.is_empty() { "No node remembers such a call. Each keeps its last 4,096 attempts." }
                @else { small { "Thin: waiting for its turn. Thick: running. Times are by the clock of each node. Attempts appear when they have ended." } }
            }
            @if silent_nodes > 0 { p.warn { (count(silent_nodes, "node")) " did not answer, so attempts may be missing." } }
            @for call in attempts.chunk_by(|a, b| a.call_id == b.call_id) {
                h2 { (text(&call[0].method)) " " small { (time(call[0].arrived_at, Utc::now())) " UTC, " (text(&call[0].call_id)) } }
                (chart::race(call))
            }
        }],
    ))
}
