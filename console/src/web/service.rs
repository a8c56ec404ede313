//! Services: the wards of one name on all their nodes.

use std::collections::BTreeSet;

use maud::{Markup, html};
use wardkeep_report::{
    names::path,
    releases,
    services::{Service, figures, services},
};

use super::{
    overview,
    page::{Page, link, listed, state, table, text},
};
use crate::{
    operator::{exit::Failure, result_tables},
    source::Source,
    summary::{Summary, service_path},
};

/// Most services on the first screen. Those with a finding come first.
const MAX_LISTED: usize = 25;

pub(super) fn list(summary: &Summary) -> Markup {
    let mut all: Vec<_> =
        services(&summary.fleet.wards).into_iter().map(|it| (summary.service_state(&it), it)).collect();
    all.sort_by_key(|((_, tone), _)| std::cmp::Reverse(*tone));
    let more = all.split_off(all.len().min(MAX_LISTED)).len();
    let is_empty = all.is_empty();
    let row = |(present, it): (_, Service<'_>)| {
        let running: BTreeSet<_> =
            it.wards.iter().map(|ward| releases::cell(ward)).filter(|it| !it.is_empty()).collect();
        let running = html! { @if !running.is_empty() { " " small { "release " (text(Vec::from_iter(running).join("; "))) } } };
        let [rate, failed, p50, p99] = figures(Some(&it.results())).map(|text| html! { (text) });
        let name = html! { a href=(link("show", &service_path(it.name))) { (it.name) } (running) };
        [name, state(present), html! { (it.wards.len()) }, rate, failed, p50, p99]
    };
    html! {
        @if !is_empty {
            h2 { "Services " small { "latest calls, on all nodes together" } }
            (table(["Service", "State", "Nodes", "Calls/s", "Failed", "p50", "p99"], all.into_iter().map(row)))
            @if more > 0 { p { "and " (more) " more" } }
        }
    }
}

pub(super) async fn page(source: &Source, name: &str) -> Result<Page, Failure> {
    let summary = Summary::of(source, Some(&service_path(name))).await?;
    let service = services(&summary.fleet.wards).into_iter().find(|it| it.name == name);
    let service = service.ok_or_else(|| Failure::usage(format!("No ward named {name} has had calls.")))?;
    let blocks = [
        html! { h1 { "Service " (name) " " span aria-live="polite" { (state(summary.service_state(&service))) } } },
        overview::findings(&summary),
        html! { h2 { "Latest calls" } @for it in result_tables::of_service(&service) { (listed(&it)) } },
        html! { h2 { "Wards" } p.buttons { @for ward in &service.wards { a href=(link("show", &path(ward))) { (path(ward)) } } } },
    ];
    Ok(Page::new(name, blocks).live())
}
