//! Charts, as SVG.

use std::fmt::Write as _;

use chrono::{DateTime, TimeDelta, Utc};
use maud::{Markup, html};
use prost_types::Timestamp;
use wardkeep_proto::{
    date,
    v1::{self, AttemptOutcome, EventKind, Verdict},
};
use wardkeep_report::{
    format::{fraction_ms, millis, now, one_line, rough, short_duration},
    words::{Tone, word},
};

use super::page::{link, state, time};
use crate::summary::{FIGURES, Summary, shape};

/// Values in a chart. The last one is at its right edge.
pub(super) const POINTS: usize = 60;

pub(super) fn highest(values: &[f32]) -> f32 {
    values.iter().copied().fold(0.0, f32::max)
}

/// Values from zero to the highest. Without any, there is no chart.
pub(super) fn line(values: &[f32]) -> Markup {
    let (most, mut height) = (highest(values), 0);
    if most <= 0.0 {
        return html! {};
    }
    let mut path = String::from("M0 20");
    for (x, value) in (POINTS.saturating_sub(values.len())..).zip(values) {
        let next = (value / most * 19.0).ceil() as u8;
        if std::mem::replace(&mut height, next) != next {
            let _ = write!(path, "H{x}V{}", 20 - next);
        }
    }
    html! { svg.line viewBox="0 0 60 21" preserveAspectRatio="none" aria-hidden="true" { path d={ (path) "H60V20" } {} } }
}

/// The time that charts cover, in words.
pub(super) fn period(trends: &v1::Trends) -> String {
    short_duration(millis(trends.step).map(|step| step * POINTS as u64 + 30_000))
}

/// The time that charts cover.
pub(super) struct Axis {
    today: DateTime<Utc>,
    step: TimeDelta,
    end: DateTime<Utc>,
}

impl Axis {
    pub(super) fn of(summary: &Summary) -> Self {
        let today = now(&summary.fleet);
        let step = TimeDelta::milliseconds(fraction_ms(summary.trends.step) as i64);
        Self { today, step, end: date(summary.trends.last_at).unwrap_or(today) + step }
    }

    /// When a value begins.
    pub(super) fn time(&self, point: usize) -> DateTime<Utc> {
        self.end - self.step * (POINTS - point) as i32
    }

    pub(super) fn mark(&self, at: Option<Timestamp>, tone: Tone, text: &str) -> Markup {
        let long = (self.end - self.time(0)).as_seconds_f64();
        let x = date(at).map_or(-1.0, |at| 100.0 - 100.0 * (self.end - at).as_seconds_f64().max(0.0) / long);
        html! { @if x >= 0.0 { text class=(word(tone)) x=(format!("{x:.1}%")) y="75%" { title { (time(at, self.today)) " " (one_line(text)) } (shape(tone)) } } }
    }

    /// The last row of a chart.
    pub(super) fn labels(&self) -> Markup {
        html! { span {} div.axis { @for point in [0, POINTS / 2, POINTS] { small { (self.time(point).format("%T")) } } } }
    }
}

/// The figures of a node or ward and its events, on one axis of time.
pub(super) fn timeline(
    summary: &Summary,
    name: &str,
    events: &[v1::Event],
    errors: &[&v1::ErrorGroup],
) -> Markup {
    let axis = Axis::of(summary);
    let marks = |tone, is: fn(&v1::Event) -> bool| html! { @for it in events.iter().filter(|it| is(it)) { (axis.mark(it.at, tone, &it.text)) } };
    let lanes = [
        (
            "Deploys, operators",
            marks(Tone::Warn, |it| {
                matches!(it.kind(), EventKind::Operator | EventKind::NodeAttended) || !it.actor.is_empty()
            }),
        ),
        (
            "Errors, failures",
            html! {
                @for group in errors { @for at in [group.first_at, group.last_at] { (axis.mark(at, Tone::Bad, &group.last_what)) } }
                (marks(Tone::Bad, |it| !matches!(it.verdict(), Verdict::Healthy | Verdict::Unspecified)))
            },
        ),
        ("Starts", marks(Tone::Good, |it| it.kind() == EventKind::WardStarted)),
    ];
    html! {
        h2 { "Timeline " small { "last " (period(&summary.trends)) ", UTC" } }
        div.lanes {
            @for ((title, write), values) in FIGURES.iter().zip(summary.series(name)).skip(1).rev() {
                @if !values.is_empty() { span { (title) @if *title == "Memory" && !name.contains('/') { " without programs" } " " small { "up to " (write(highest(values).into())) } } (line(values)) }
            }
            @for (title, marks) in lanes { span { (title) } svg.marks role="img" aria-label="The story below lists these." { (marks) } }
            (axis.labels())
        }
    }
}

/// The attempts of one call, as bars.
pub(super) fn race(attempts: &[v1::EndedAttempt]) -> Markup {
    let arrived = |it: &v1::EndedAttempt| date(it.arrived_at).unwrap_or_default();
    let first: DateTime<Utc> = attempts.iter().map(arrived).min().unwrap_or_default();
    let begin = |it| (arrived(it) - first).as_seconds_f64() * 1e3;
    let end = |it| begin(it) + fraction_ms(it.took);
    let long = attempts.iter().map(end).fold(1e-3, f64::max);
    let won = attempts.iter().filter(|it| it.outcome() == AttemptOutcome::Answered).map(end).reduce(f64::min);
    let percent = |ms: f64| format!("{:.1}%", ms / long * 100.0);
    html! {
        div.lanes.race {
            @for it in attempts {
                @let (outcome, tone) = match it.outcome() {
                    AttemptOutcome::Answered if won == Some(end(it)) => ("won", Tone::Good),
                    AttemptOutcome::Answered => ("answered", Tone::Plain),
                    AttemptOutcome::Cancelled => ("stopped", Tone::Warn),
                    AttemptOutcome::Failed => ("failed", Tone::Bad),
                    AttemptOutcome::Unspecified => ("ended", Tone::Plain),
                };
                span {
                    (it.attempt) ". " a href=(link("show", &it.node)) { (it.node) } " " (state((outcome, tone))) " "
                    small {
                        @match won.filter(|won| *won < end(it)) {
                            Some(won) => { (rough(end(it) - won)) " ms after the winner" }
                            None => { "at " (rough(end(it))) " ms" }
                        }
                    }
                }
                svg.marks.(word(tone)) aria-hidden="true" {
                    rect x=(percent(begin(it))) width=(percent(fraction_ms(it.took))) y="45%" height="10%" {}
                    rect x=(percent(end(it) - fraction_ms(it.ran))) width=(percent(fraction_ms(it.ran))) y="15%" height="70%" {}
                    @if let Some(won) = won { line x1=(percent(won)) x2=(percent(won)) y2="100%" {} }
                }
            }
        }
    }
}
