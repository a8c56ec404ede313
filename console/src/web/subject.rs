//! The page of a ward or a node.

use chrono::{DateTime, Utc};
use maud::{Markup, html};
use wardkeep_proto::{
    text::clean,
    v1::{self, OutputStream, WardKind, WardState},
};
use wardkeep_report::{
    format::now,
    names::{self, find_node},
    narrative,
    words::{node_state, ward_state},
};

use super::{
    chart, latency, overview,
    page::{Page, button, facts, link, listed, state, time},
    records,
};
use crate::{
    action::Action,
    memo::Shared,
    operator::{exit::Failure, node_table, result_tables, ward_table},
    source::Source,
    summary::{Summary, is_in, reason},
};

pub(super) async fn page(source: &Source, name: &str) -> Result<Page, Failure> {
    let summary = Summary::of(source, Some(name)).await?;
    let (fleet, today) = (&summary.fleet, now(&summary.fleet));
    let ward =
        fleet.wards.iter().find(|ward| name.split_once('/') == Some((&ward.node, names::short_name(ward))));
    let node = find_node(fleet, ward.map_or(name, |ward| &ward.node));
    let node = node.ok_or_else(|| Failure::usage(format!("The fleet has no node or ward named {name}.")))?;
    // The present is shown even if the history cannot be read.
    let (story, errors) = (source.events(fleet, name).await, source.errors().await?);
    let events = story.clone().unwrap_or_default();
    let is_here = |place: &String| is_in(place, name);
    let errors: Vec<_> = errors.groups.iter().filter(|group| group.places.iter().any(is_here)).collect();
    let own_errors: Vec<_> =
        errors.iter().copied().filter(|group| group.places.iter().all(is_here)).collect();
    let (present, details) = match ward {
        Some(ward) => (ward_state(ward), ward_table::details(ward, today)),
        None => (node_state(node), node_table::details(node, today)),
    };
    let stall = if ward.is_some() { source.last_stall(&events).await } else { None };
    let printed =
        match ward.filter(|it| it.spec.as_ref().is_some_and(|spec| spec.kind() == WardKind::Process)) {
            Some(ward) => output(source.output(fleet, ward).await, today),
            None => html! {},
        };
    let calls = ward.map_or_default(result_tables::of_ward);
    let mut blocks = vec![
        html! {
            h1 {
                @if let Some(ward) = ward { a href=(link("show", &ward.node)) { (ward.node) } "/" (names::short_name(ward)) } @else { "Node " (name) }
                " " span aria-live="polite" { (state(summary.state(name, present))) }
            }
            p.buttons { @for action in actions(node, ward) { (button(*action, name)) } }
        },
        overview::findings(&summary),
        latency::section(source, &summary, ward.as_slice()).await,
        html! { @if !calls.is_empty() { h2 { "Latest calls" } @for it in &calls { (listed(it)) } } },
        chart::timeline(&summary, name, &events, &own_errors),
        html! { @if let Some(error) = stall { (records::doing(&error)) } },
        printed,
        html! { h2 { "Story " small { "newest first, UTC" } } @if let Err(why) = story { p { (reason(&why)) } } (sentences(&events, ward.is_some(), today)) },
        html! { @if !errors.is_empty() { h2 { "Errors " small { "with those of the same cause elsewhere" } } (records::error_groups(errors.iter().copied(), today)) } },
        html! { h2 { @if ward.is_some() { "Work and limits" } @else { "Process" } } (facts(&details)) },
    ];
    if ward.is_none() {
        blocks.push(html! { h2 { "Wards" } });
        blocks.extend(overview::node(&summary, node).into_iter().skip(1));
    }
    Ok(Page::new(name, blocks).live())
}

fn actions(node: &v1::Node, ward: Option<&v1::Ward>) -> &'static [Action] {
    match ward.map(v1::Ward::state) {
        _ if !node.attending => &[],
        Some(WardState::Stopped | WardState::Quarantined) => &[Action::StartWard],
        Some(_) => &[Action::RestartWard, Action::StopWard],
        None if node.draining => &[Action::RestartNode, Action::UndrainNode],
        None => &[Action::RestartNode, Action::DrainNode],
    }
}

fn sentences(events: &[v1::Event], of_ward: bool, today: DateTime<Utc>) -> Markup {
    html! {
        div.scrolls tabindex="0" role="region" aria-label="Story" {
            dl {
                @for it in narrative::story(events, of_ward).iter().rev() {
                    dt { (time(it.at, today)) }
                    dd { (it.text) @if let Some(id) = &it.error_id { " " a href=(link("error", id)) { "Error" } } }
                }
            }
        }
    }
}

fn output(lines: Shared<Vec<v1::OutputLine>>, today: DateTime<Utc>) -> Markup {
    html! {
        h2.follows { "Output" }
        @match lines {
            Err(why) => p { (reason(&why)) },
            Ok(lines) if lines.is_empty() => p { "It has printed nothing." },
            Ok(lines) => div.scrolls.output tabindex="0" role="region" aria-label="Output" {
                pre {
                    @for line in &*lines {
                        small { (time(line.at, today)) " #" (line.incarnation) @if line.stream() == OutputStream::Stderr { " err " } @else { " out " } }
                        (clean(&line.text)) "\n"
                    }
                }
            },
        }
    }
}
