//! The latency of a service over time, which leads to its requests, and what wardkeep has done for those.

use std::time::Duration;

use chrono::TimeDelta;
use maud::{Markup, html};
use wardkeep_proto::{
    requests::SLOW,
    v1::{self, EventKind},
};
use wardkeep_report::{
    names::{path, short_name},
    requests::span,
    services::takes_calls,
    words::Tone,
};

use super::{
    chart::{Axis, POINTS, highest, period},
    page::facts,
    requests::{Filter, Only},
};
use crate::{operator::request_text, source::Source, summary::Summary};

/// A node's percentiles are those of the last 10 s, and are reported a moment later.
const LOOKS_BACK: TimeDelta = TimeDelta::seconds(12);

/// The history is read for each ward, so only the restarts of so many are marked.
const MAX_MARKED: usize = 16;

/// `wards` have one name. It is empty if they take no calls.
pub(super) async fn section(source: &Source, summary: &Summary, wards: &[&v1::Ward]) -> Markup {
    let Some(name) = wards.iter().copied().find(|it| takes_calls(it)).map(short_name) else {
        return html! {};
    };
    let mut restarts = Vec::new();
    for ward in wards.iter().take(MAX_MARKED) {
        let events = source.events(&summary.fleet, &path(ward)).await.unwrap_or_default();
        // The steward's events about a ward are those of its copies.
        let is_restart = |it: &&v1::Event| {
            it.ward == name && matches!(it.kind(), EventKind::WardStarted | EventKind::Steward)
        };
        restarts.extend(events.iter().filter(is_restart).cloned());
    }
    let deploys =
        summary.fleet.deploys.iter().filter(|it| it.targets.iter().any(|target| target.ward == name));

    let axis = Axis::of(summary);
    let p50 = of_slowest_node(summary, wards, |trend| &trend.p50_ms);
    let p99 = of_slowest_node(summary, wards, |trend| &trend.p99_ms);
    let all = Filter { ward: name.to_owned(), ..Filter::default() };
    html! {
        h2 { "Latency " small { "last " (period(&summary.trends)) ", UTC; a bar leads to its requests" } }
        div.lanes {
            span { "p50 (dark) and p99" @if wards.len() > 1 { " of the slowest node" } br; small { "up to " (span(time(highest(&p99)))) } }
            svg.latency viewBox="0 0 60 100" preserveAspectRatio="none" aria-hidden="true" { (bars(&axis, &p50, &p99, &all)) }
            span { "Starts, restarts" }
            svg.marks role="img" aria-label="The story of each ward lists these." { @for it in &restarts { (axis.mark(it.at, Tone::Warn, &it.text)) } }
            span { "Deploys" }
            svg.marks role="img" aria-label="The story of each ward lists these." { @for it in deploys { (axis.mark(it.started_at, Tone::Good, "a deploy began")) } }
            (axis.labels())
        }
        (all.choices(None))
        @if let Some(totals) = request_text::totals(&summary.fleet, name) {
            h2 { "What wardkeep did " small { (request_text::TOTALS_SINCE) } }
            (facts(&totals))
        }
    }
}

fn time(ms: f32) -> Duration {
    Duration::try_from_secs_f32(ms / 1e3).unwrap_or_default()
}

fn of_slowest_node(
    summary: &Summary,
    wards: &[&v1::Ward],
    figure: fn(&v1::Trend) -> &Vec<f32>,
) -> [f32; POINTS] {
    let mut all = [0.0; POINTS];
    for trend in wards.iter().filter_map(|ward| summary.trends.trends.get(&path(ward))) {
        for (slowest, value) in all.iter_mut().rev().zip(figure(trend).iter().rev()) {
            *slowest = value.max(*slowest);
        }
    }
    all
}

fn bars(axis: &Axis, p50: &[f32], p99: &[f32], all: &Filter) -> Markup {
    let most = highest(p99);
    let requests = |point: usize| Filter {
        // The slow ones of a high bar would be lost among the others.
        only: if time(p99[point]) >= 2 * SLOW { Only::Slow } else { Only::All },
        from: Some((axis.time(point) - LOOKS_BACK).timestamp()),
        to: Some(axis.time(point + 1).timestamp() + 1),
        ..all.clone()
    };
    html! {
        rect.column width="60" height="100" {}
        @for point in (0..POINTS).filter(|point| p99[*point] > 0.0) {
            a href=(requests(point).link()) tabindex="-1" {
                title { (axis.time(point).format("%T")) " p50 " (span(time(p50[point]))) ", p99 " (span(time(p99[point]))) }
                rect.column x=(point) width="1" height="100" {}
                @for (class, value) in [("p99", p99[point]), ("p50", p50[point])] {
                    @let height = (value / most * 100.0).ceil() as i32;
                    rect class=(class) x=(point) y=(100 - height) width="0.9" height=(height) {}
                }
            }
        }
    }
}
