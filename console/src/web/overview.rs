//! The first screen: one sentence, what is wrong, and then all groups, nodes and wards.

use std::collections::BTreeSet;

use maud::{Markup, html};
use wardkeep_proto::v1;
use wardkeep_report::{
    format::{age, bytes, leadership, millis, now, short_duration},
    names::{group_name, labels, name_of, path, short_name, wards_of},
    problems::{About, Finding},
    releases,
    services::{self, Service, figures},
    words::{Tone, node_state, ward_state, word},
};
use wardkeep_steward::MAX_DEPTH;

use super::{
    chart, deploys,
    page::{Page, button, link, state, table, text, time},
    records,
};
use crate::{
    operator::exit::Failure,
    source::Source,
    summary::{FIGURES, Summary, service_path},
};

/// Most services on the first screen. Those with a finding come first.
const MAX_SERVICES: usize = 25;

/// Most wards in a block. A browser gets only the blocks that have changed, and lays out only those that it shows.
const BLOCK: usize = 25;

/// The columns after the calls a second.
const RESULTS: [&str; 3] = ["Failed", "p50", "p99"];

/// Most members that are named for a group.
const MAX_MEMBERS: usize = 12;

pub(super) async fn page(source: &Source) -> Result<Page, Failure> {
    let summary = Summary::of(source, None).await?;
    let (fleet, supervisor) = (&summary.fleet, summary.fleet.supervisor.clone().unwrap_or_default());
    let is_known = |name: &str| fleet.groups.iter().any(|it| group_name(it) == name);
    let mut blocks = vec![
        html! {
            h1 aria-live="polite" { (state((&summary.sentence, summary.tone))) }
            @if fleet.nodes.is_empty() { p { "Start one with " code { "wardkeep serve node --config FILE --supervisor ADDRESS" } "." } }
        },
        findings(&summary),
        deploys::list(fleet),
        service_list(&summary),
        html! { @if !supervisor.job_queues.is_empty() { h2 { a href="jobs" { "Queues" } } (records::queues(fleet)) } },
        html! { @if !fleet.groups.is_empty() { h2 { "Groups" } (groups(&summary, &|parent| !is_known(parent), MAX_DEPTH)) } },
        html! { @if !fleet.nodes.is_empty() { h2 { "Nodes and wards " small { "charts: last " (chart::period(&summary.trends)) } } } },
    ];
    blocks.extend(fleet.nodes.iter().flat_map(|it| node(&summary, it)));
    blocks.push(html! {
        p { small {
            "Supervisor " (supervisor.version) " on " (supervisor.machine) ", up since " (time(supervisor.started_at, now(fleet))) " UTC. "
            @match supervisor.history.filter(|it| it.durable) {
                Some(history) => { "History: " (history.path) " (" (bytes(history.bytes)) ")." }
                None => "The history is in memory only.",
            }
            @for line in supervisor.leadership.iter().flat_map(|it| leadership(it, now(fleet))) { br; (text(&line)) }
        } }
    });
    Ok(Page::new(&summary.sentence, blocks).live())
}

pub(super) fn findings(summary: &Summary) -> Markup {
    let today = now(&summary.fleet);
    let page = |it: &Finding| match &it.subject {
        About::Node(name) | About::Ward(name) => Some(link("show", name)),
        About::Service(name) => Some(link("show", &service_path(name))),
        About::Request(id) => Some(link("error", id)),
        About::Queue(_) | About::Schedule(_) => Some("jobs".to_owned()),
        About::Supervisor | About::Group(_) | About::Certificate(_) | About::Deploy(_) => None,
    };
    html! {
        @for it in &summary.explained {
            article.finding data-tone=(word(it.tone)) {
                h2 { (state((if it.tone == Tone::Bad { "Wrong: " } else { "Worth a look: " }, it.tone))) (it.finding.text) }
                dl {
                    @if it.since.is_some() { dt { "Down since" } dd { (time(it.since, today)) " UTC, " (age(it.since, today)) " ago" } }
                    @for (label, text) in it.evidence() { dt { (label) } dd { samp { (text) } } }
                    @if let Some(next) = &it.next { dt { "Next step" } dd { (next) } }
                }
                p.buttons {
                    @if let Some(page) = page(&it.finding) { a href=(page) aria-label={ "Details of " (it.finding.subject.name()) } { "Details" } }
                    @if let Some(error) = &it.error { a href=(link("error", &error.id)) { "Error" } }
                    @if let Some(action) = it.action { (button(action, it.finding.subject.name())) }
                }
            }
        }
        @if !summary.more.is_empty() {
            details { summary { (summary.more.len()) " more" } ul { @for it in &summary.more { li { a href=[page(it)] { (it.text) } } } } }
        }
    }
}

/// The groups with such a parent, and those in them.
fn groups(summary: &Summary, is_parent: &dyn Fn(&str) -> bool, depth: usize) -> Markup {
    let all = summary.fleet.groups.iter().filter_map(|group| Some((group, group.spec.as_ref()?)));
    html! {
        ul.tree {
            @for (group, spec) in all.filter(|(_, spec)| depth > 0 && is_parent(&spec.parent)) {
                li {
                    b { (spec.name) } " "
                    @if group.gave_up || group.retry.is_some() { (state(("gave up ", Tone::Bad))) }
                    small { (word(spec.strategy())) ", " (group.recent_restarts) " of " (spec.intensity) " restarts in " (short_duration(millis(spec.period))) }
                    @for member in group.members.iter().take(MAX_MEMBERS) { " " a href=(link("show", member)) { (member) } }
                    @if group.members.len() > MAX_MEMBERS { " and " (group.members.len() - MAX_MEMBERS) " more" }
                    (groups(summary, &|parent| parent == spec.name, depth - 1))
                }
            }
        }
    }
}

/// The blocks of a node and its wards.
pub(super) fn node(summary: &Summary, node: &v1::Node) -> Vec<Markup> {
    let name = name_of(node);
    let head = html! {
        h3 {
            a href=(link("show", name)) { (name) } " " (state(summary.state(name, node_state(node)))) " "
            @if let Some(info) = node.info.as_ref().filter(|it| !it.machine.is_empty()) { small { "on " (text(&info.machine)) " " (text(labels(info))) } }
        }
    };
    let has_calls = summary.fleet.wards.iter().any(|ward| ward.results.is_some());
    let block = |wards: &[v1::Ward]| {
        html! {
            div.wards.long[wards.len() > BLOCK / 2] {
                table aria-label={ "Wards of " (name) } {
                    thead { tr { th { "Ward" } th { "State" } @for (title, _) in FIGURES { th { (title) } } @if has_calls { @for title in RESULTS { th.narrow { (title) } } } } }
                    tbody { @for it in wards { (ward(summary, it, has_calls)) } }
                }
            }
        }
    };
    std::iter::once(head).chain(wards_of(&summary.fleet, name).chunks(BLOCK).map(block)).collect()
}

fn ward(summary: &Summary, ward: &v1::Ward, has_calls: bool) -> Markup {
    let name = path(ward);
    html! {
        tr {
            th scope="row" { a href=(link("show", &name)) { (short_name(ward)) } " " small { (text(&ward.status)) } }
            td { (state(summary.state(&name, ward_state(ward)))) }
            @for (((title, write), value), series) in FIGURES.iter().zip(summary.figures(&name, ward)).zip(summary.series(&name)) {
                @if value > 0.0 || !series.is_empty() { td data-is=(title) { (chart::line(series)) (write(value)) } } @else { td {} }
            }
            @if has_calls {
                @for (title, value) in RESULTS.iter().zip(&services::figures(services::results(ward))[1..]) { td data-is=(title) { (value) } }
            }
        }
    }
}

fn service_list(summary: &Summary) -> Markup {
    let mut all: Vec<_> = services::services(&summary.fleet.wards)
        .into_iter()
        .map(|it| (summary.service_state(&it), it))
        .collect();
    all.sort_by_key(|((_, tone), _)| std::cmp::Reverse(*tone));
    let more = all.split_off(all.len().min(MAX_SERVICES)).len();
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
