//! A rendered page, and the pieces that all pages use. All links are relative, so the site works under any path.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use http::{Response, StatusCode};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use prost_types::Timestamp;
use serde::Serialize;
use tonic::body::Body;
use wardkeep_proto::date;
use wardkeep_report::{
    format::one_line,
    words::{Tone, word},
};
use wardkeep_server::web_port::reply;

use crate::{
    action::Action,
    operator::table::{Cell, Table},
    summary::shape,
};

pub(super) struct Page {
    status: StatusCode,
    title: String,
    /// A page that shows the present follows it. One that shows a record does not.
    is_live: bool,
    blocks: Vec<Block>,
    at: String,
}

struct Block {
    html: String,
    hash: u64,
    event: Bytes,
}

/// A server-sent event. JSON has no line breaks, so the data cannot forge another one.
pub(super) fn event(name: &str, data: &impl Serialize) -> Bytes {
    format!("event: {name}\ndata: {}\n\n", serde_json::to_string(data).unwrap_or_default()).into()
}

impl Page {
    pub(super) fn new(title: &str, blocks: impl IntoIterator<Item = Markup>) -> Self {
        let block = |(n, PreEscaped(html)): (usize, Markup)| Block {
            hash: BuildHasherDefault::<DefaultHasher>::new().hash_one(&html),
            event: event("block", &(n, &html)),
            html,
        };
        let (blocks, at) =
            (blocks.into_iter().enumerate().map(block).collect(), Utc::now().format("%F %T UTC").to_string());
        Self { status: StatusCode::OK, title: format!("{title} · wardkeep"), is_live: false, blocks, at }
    }

    pub(super) fn failed(status: StatusCode, title: &str, why: &str) -> Self {
        Self { status, ..Self::new(title, [html! { h1 { (title) } p { (why) } }]) }
    }

    pub(super) fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    /// The events that make this page of one that a browser shows.
    pub(super) fn changes(&self, shown: Option<&Self>) -> Vec<Bytes> {
        let is_new = |(n, block): &(usize, &Block)| {
            shown.and_then(|it| it.blocks.get(*n)).is_none_or(|it| it.hash != block.hash)
        };
        let blocks = self.blocks.iter().enumerate().filter(is_new).map(|(_, block)| block.event.clone());
        blocks.chain([event("page", &(self.blocks.len(), &self.title, &self.at))]).collect()
    }

    pub(super) fn response(&self) -> Response<Body> {
        let document = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) }
                    link rel="icon" href="data:,";
                    link rel="stylesheet" href="style.css";
                    script type="module" src="live.js" {}
                }
                body data-live[self.is_live] {
                    a.skip href="#main" { "Skip to the content" }
                    header {
                        nav { b { "wardkeep" } a href="./" { "Fleet" } a href="requests" { "Requests" } a href="graph" { "Graph" } a href="errors" { "Errors" } a href="calls" { "Calls" } a href="jobs" { "Jobs" } }
                        span #at { "As of " (self.at) }
                        form role="search" action="find" {
                            input #search type="search" name="name" aria-label="Search" placeholder="Error ID, request ID or name" required;
                        }
                    }
                    p #lost role="alert" {}
                    main #main tabindex="-1" { @for block in &self.blocks { div { (PreEscaped(&block.html)) } } }
                }
            }
        };
        reply(self.status, "text/html; charset=utf-8", document.0)
    }
}

pub(super) fn link(page: &str, name: &str) -> String {
    format!("{page}?{}", serde_urlencoded::to_string([("name", name)]).unwrap_or_default())
}

/// A button that leads to the question about an action.
pub(super) fn button(action: Action, name: &str) -> Markup {
    let query = serde_urlencoded::to_string([("action", action)]).unwrap_or_default();
    html! { a.button href={ (link("act", name)) "&" (query) } aria-label=(action.title(name)) { (action.words()[0]) "…" } }
}

/// A state as shape, colour and word. Screen readers get only the word.
pub(super) fn state((text, tone): (impl AsRef<str>, Tone)) -> Markup {
    html! { span class=(word(tone)) { i aria-hidden="true" { (shape(tone)) } (text.as_ref()) } }
}

/// The time in UTC, with the date unless it is today.
pub(super) fn time(at: Option<Timestamp>, now: DateTime<Utc>) -> String {
    date(at).map_or_default(|at| {
        at.format(if at.date_naive() == now.date_naive() { "%T" } else { "%F %T" }).to_string()
    })
}

/// The names and values of `ward show` and its like.
pub(super) fn facts(table: &Table) -> Markup {
    html! {
        dl {
            @for row in &table.rows {
                @if let [name, value] = &row[..] {
                    @if !name.text.is_empty() { dt { (name.text) } }
                    dd {
                        @match name.text.as_str() {
                            "last error" | "error ID" | "related" => @for id in value.text.split(' ') { a href=(link("error", id)) { (id) } " " },
                            "request" => a href=(link("request", &value.text)) { (value.text) },
                            "output" | "" => samp { (value.text) },
                            _ => (value.text),
                        }
                    }
                }
            }
        }
    }
}

/// A table. On narrow screens, its rows become paragraphs.
pub(super) fn table<const N: usize>(
    heading: [&str; N],
    rows: impl IntoIterator<Item = [Markup; N]>,
) -> Markup {
    html! {
        table.list {
            thead { tr { @for title in heading { th scope="col" { (title) } } } }
            tbody { @for row in rows { tr { @for (cell, title) in row.into_iter().zip(heading) { td data-is=(title) { (cell) } } } } }
        }
    }
}

/// A table of the command line.
pub(super) fn listed(table: &Table) -> Markup {
    let title = |cell: &Cell| cell.text.to_lowercase();
    html! {
        table.list.figures {
            thead { tr { @for cell in &table.heading { th scope="col" { (title(cell)) } } } }
            tbody { @for row in &table.rows { tr { @for (cell, heading) in row.iter().zip(&table.heading) {
                td data-is=(title(heading)) {
                    @if cell.tone == Tone::Plain || cell.text.is_empty() { (cell.text) } @else { (state((&cell.text, cell.tone))) }
                }
            } } } }
        }
    }
}

/// Text from elsewhere.
pub(super) fn text(text: impl ToString) -> Markup {
    html! { (one_line(&text.to_string())) }
}
