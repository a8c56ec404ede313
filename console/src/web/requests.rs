//! The list of requests, and the page of one.

use std::time::Duration;

use chrono::{DateTime, Utc};
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use wardkeep_proto::{
    date, duration,
    requests::{SLOW, ended_after, time},
    text::clean,
    timestamp, v1,
};
use wardkeep_report::{
    format::now,
    names::short_name,
    requests::{self, span},
    words::word,
};

use super::page::{self, Page, facts, link, state, table, text};
use crate::{
    memo::Shared,
    operator::{error_text::MATCHED_BY_TIME, exit::Failure, request_text},
    source::{MOST, Source},
    summary::reason,
};

/// Programs log a request after their reply.
const PRINTED_WITHIN: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Only {
    #[default]
    All,
    Failed,
    Slow,
    Hedged,
}

/// The fields in the address of a list.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Filter {
    pub(super) ward: String,
    pub(super) only: Only,
    /// When the requests have ended, in seconds since 1970.
    pub(super) from: Option<i64>,
    pub(super) to: Option<i64>,
}

impl Filter {
    pub(super) fn link(&self) -> String {
        format!("requests?{}", serde_urlencoded::to_string(self).unwrap_or_default())
    }

    /// Links to each kind of its requests.
    pub(super) fn choices(&self, current: Option<Only>) -> Markup {
        let kinds = [
            (Only::All, "All requests"),
            (Only::Failed, "Failed"),
            (Only::Slow, "Slow"),
            (Only::Hedged, "Hedged or retried"),
        ];
        html! {
            p.buttons { @for (only, title) in kinds {
                a.button href=(Self { only, ..self.clone() }.link()) aria-current=[(current == Some(only)).then_some("page")] { (title) }
            } }
        }
    }
}

pub(super) async fn list(source: &Source, fields: &str) -> Result<Page, Failure> {
    let filter: Filter = serde_urlencoded::from_str(fields)
        .map_err(|_| Failure::usage("This address is not that of a list."))?;
    let today = now(&*source.fleet().await?);
    let [from, to] = [filter.from, filter.to].map(|seconds| DateTime::from_timestamp(seconds?, 0));
    let age = |at: DateTime<Utc>| duration((today - at).to_std().unwrap_or_default());
    let query = v1::RequestQuery {
        ward: filter.ward.clone(),
        failed: filter.only == Only::Failed,
        repeated: filter.only == Only::Hedged,
        slower_than: (filter.only == Only::Slow).then(|| duration(SLOW)),
        max_age: from.map(age),
        min_age: to.map(age),
        limit: MOST,
        ..Default::default()
    };

    let found = source.requests(filter.link(), query).await?;
    let content = html! {
        h1 {
            "Requests" @if !filter.ward.is_empty() { " to " (text(&filter.ward)) } " "
            small {
                @if let Some((from, to)) = from.zip(to) { "from " (from.format("%T")) " to " (to.format("%T")) " UTC" }
                @else { "newest first; reload for newer ones" }
            }
        }
        (filter.choices(Some(filter.only)))
        (rows(&found))
    };
    Ok(Page::new("Requests", [content]))
}

fn rows(found: &v1::RequestList) -> Markup {
    let row = |it: &v1::RequestRecord| {
        [
            html! { a href=(link("request", &it.id)) { (text(requests::name(it))) } },
            text(page::time(it.started_at, Utc::now())),
            text(&it.ward),
            state(requests::status(it)),
            text(span(time(it.took))),
            text(span(time(it.queued))),
            text(requests::note(it)),
        ]
    };
    html! {
        @if found.silent > 0 { p.warn { (found.silent) " of the proxies and nodes did not answer, so requests may be missing." } }
        @if found.requests.is_empty() { p { "No such request is remembered. Slow and failed ones are kept for longer than others." } }
        @else { (table(["Request", "At (UTC)", "Ward", "Status", "Took", "Queued", "Note"], found.requests.iter().rev().map(row))) }
        @if found.requests.len() == MOST as usize { p { small { "These are the newest " (MOST) "." } } }
    }
}

pub(super) async fn with_id(source: &Source, id: &str) -> Shared<v1::RequestList> {
    let query = v1::RequestQuery { id: id.to_owned(), limit: MOST, ..Default::default() };
    source.requests(link("request", id), query).await
}

pub(super) async fn one(source: &Source, id: &str) -> Result<Page, Failure> {
    let found = with_id(source, id).await?;
    // The calls that were made for a request, or within a trace, have its ID too.
    let record = match &found.requests[..] {
        [] => return Err(Failure::not_found("No request with this ID is remembered.")),
        [only] => Some(only),
        several => several.iter().find(|it| it.id == id),
    };

    let mut blocks = Vec::new();
    if let Some(record) = record {
        blocks.push(html! { h1 { (text(requests::name(record))) } (facts(&request_text::facts(record))) });
        blocks.push(attempts(record));
        let fleet = source.fleet().await?;
        // A viewer gets no path, and the program's own access line would show it.
        let is_path_hidden = record.path.is_empty() && !record.route.starts_with('/');
        for attempt in record.attempts.iter().filter(|it| it.copy > 0 && !is_path_hidden) {
            blocks.extend(printed(source, &fleet, record, attempt).await);
        }
    }
    if found.requests.len() > 1 {
        blocks.push(html! { @if record.is_some() { h2 { "All with this ID" } } @else { h1 { "Requests with this ID" } } (rows(&found)) });
    }
    Ok(Page::new("Request", blocks))
}

fn attempts(record: &v1::RequestRecord) -> Markup {
    if record.attempts.is_empty() {
        return html! {};
    }
    let percent = |share: f64| format!("{:.1}%", share * 100.0);
    html! {
        h2 { "Attempts " small { "thin: queued; thick: running" } }
        div.lanes.race {
            @for (number, attempt) in (1..).zip(&record.attempts) {
                @let (ending, tone) = requests::ending(attempt);
                @let [waiting, running] = request_text::shares(record, attempt);
                span {
                    (number) ". " (word(attempt.reason())) " to " (text(requests::place(attempt))) " " (state((ending, tone))) " "
                    small { (span(time(attempt.took))) }
                }
                svg.marks.(word(tone)) aria-hidden="true" {
                    rect x=(percent(waiting.start)) width=(percent(waiting.end - waiting.start)) y="45%" height="10%" {}
                    rect x=(percent(running.start)) width=(percent(running.end - running.start)) y="15%" height="70%" {}
                }
            }
            span {}
            div.axis { small { "0" } small { (span(request_text::length(record))) } }
        }
    }
}

/// What the copy of an attempt has printed meanwhile.
async fn printed(
    source: &Source,
    fleet: &v1::Fleet,
    record: &v1::RequestRecord,
    attempt: &v1::RequestAttempt,
) -> Option<Markup> {
    let ward = fleet.wards.iter().find(|it| it.node == attempt.member && short_name(it) == record.ward)?;
    let started = date(record.started_at).filter(|at| at.timestamp() < u32::MAX.into())?;
    let until = started + ended_after(attempt) + PRINTED_WITHIN;
    let read = source.output_since(fleet, ward, timestamp(started + time(attempt.started_after))).await;
    let lines = Vec::from_iter(
        read.iter().flatten().filter(|it| it.copy == attempt.copy && date(it.at) <= Some(until)),
    );
    Some(html! {
        h2 { "What copy " (attempt.copy) " on " (text(&attempt.member)) " printed " small { (MATCHED_BY_TIME) } }
        @if let Err(why) = &read { p { (reason(why)) } }
        @else if lines.is_empty() { p { "Nothing, or it is no longer kept." } }
        @else { pre.box { @for line in lines { (clean(&line.text)) "\n" } } }
    })
}
