//! The graph as a picture: callers on the left, and what they call on the right.

use maud::{Markup, html};
use wardkeep_report::{
    alarms::Diagnosis,
    graph::{Edge, Graph, VertexKind},
    services::figures,
    tree::{self, Place},
    words::{Tone, word},
};

use super::{
    overview,
    page::{Page, link, table, text},
};
use crate::{
    operator::exit::Failure,
    source::Source,
    summary::{Summary, service_path, shape},
};

/// The size of a box, and the distance from one to the next. The gap between two columns has the labels.
const BOX: (usize, usize) = (128, 44);
const STEP: (usize, usize) = (288, 72);
const MARGIN: usize = 24;

/// Characters that fit into a box.
const MAX_LABEL: usize = 16;

/// A larger graph would be too slow to draw twice a second. The table has all edges.
const MAX_DRAWN: usize = 500;

pub(super) async fn page(source: &Source) -> Result<Page, Failure> {
    let summary = Summary::of(source, None).await?;
    let diagnosis = Diagnosis::of(&summary.fleet);
    let graph = &diagnosis.graph;
    let row = |edge: &Edge<'_>| {
        let [rate, failed, p50, p99] = figures(Some(&edge.results())).map(text);
        [text(&graph.vertices[edge.from].name), text(&graph.vertices[edge.to].name), rate, failed, p50, p99]
    };
    let blocks = [
        html! { h1 { "Who calls whom" } },
        overview::findings(&summary),
        picture(&diagnosis),
        html! {
            @if !graph.edges.is_empty() {
                h2 { "Calls " small { "as their callers see them" } }
                (table(["Caller", "Service", "Calls/s", "Failed", "p50", "p99"], graph.edges.iter().map(row)))
            }
        },
    ];
    Ok(Page::new("Graph", blocks).live())
}

/// The corner of each vertex that is drawn. A service is to the right of all its callers, except in a cycle.
fn layout(graph: &Graph<'_>) -> Vec<Option<(usize, usize)>> {
    let lines = tree::lines(graph, usize::MAX);
    let has_proxies = graph.vertices.first().is_some_and(|it| it.kind == VertexKind::Proxy);
    let proxies = has_proxies.then_some(0);
    let order = Vec::from_iter(
        proxies
            .into_iter()
            .chain(lines.iter().filter(|it| it.place == Place::First).map(|it| it.vertex))
            .take(MAX_DRAWN),
    );
    let forward = lines.iter().filter(|it| it.place != Place::Cycle).filter_map(|it| it.edge);
    let forward = Vec::from_iter(proxies.into_iter().flat_map(|it| graph.edges_from(it)).chain(forward));
    let mut columns = vec![0; graph.vertices.len()];
    for _ in 0..order.len() {
        let mut has_moved = false;
        for Edge { from, to, .. } in forward.iter().map(|index| &graph.edges[*index]) {
            has_moved |= columns[*to] <= columns[*from];
            columns[*to] = columns[*to].max(columns[*from] + 1);
        }
        if !has_moved {
            break;
        }
    }
    // An edge that skips columns needs a free row in them. A service is level with its first caller if there is room.
    let (mut corners, mut taken) = (vec![None; graph.vertices.len()], Vec::new());
    let mut rows = vec![0; graph.vertices.len()];
    for vertex in order {
        let caller = forward
            .iter()
            .map(|index| &graph.edges[*index])
            .find(|it| it.to == vertex && corners[it.from].is_some());
        let (first, mut row) =
            caller.map_or((columns[vertex], 0), |it| (columns[it.from] + 1, rows[it.from]));
        while (first..=columns[vertex]).any(|column| taken.contains(&(column, row))) {
            row += 1;
        }
        taken.extend((first..=columns[vertex]).map(|column| (column, row)));
        rows[vertex] = row;
        corners[vertex] = Some((MARGIN + columns[vertex] * STEP.0, MARGIN + row * STEP.1));
    }
    corners
}

fn picture(diagnosis: &Diagnosis<'_>) -> Markup {
    let (graph, corners) = (&diagnosis.graph, layout(&diagnosis.graph));
    let drawn = || corners.iter().enumerate().filter_map(|(vertex, corner)| Some((vertex, (*corner)?)));
    let Some((right, bottom)) = drawn().map(|(_, corner)| corner).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
    else {
        return html! { p { "No calls yet. To see who calls whom, let your programs call the address in " code { "WARDKEEP_PROXY" } "." } };
    };
    let edges = || graph.edges.iter().filter_map(|edge| Some((edge, corners[edge.from]?, corners[edge.to]?)));
    let (arrows, labels): (Vec<_>, Vec<_>) =
        edges().map(|(edge, from, to)| arrow(diagnosis, edge, from, to)).unzip();
    let (width, height) = (right + BOX.0 + MARGIN, bottom + STEP.1 + MARGIN);
    // The cause is often in the last column, which should be in sight. More columns would get too small to read.
    let shrinks = (3..=4).contains(&(right / STEP.0));
    html! {
        div.graph tabindex="0" {
            svg.shrinks[shrinks] width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } role="img" aria-label="The table below lists these calls." {
                @for it in arrows { (it) }
                @for (vertex, corner) in drawn() { (service(diagnosis, vertex, corner)) }
                @for it in labels { (it) }
            }
        }
    }
}

/// The line of an edge, and its label.
fn arrow(
    diagnosis: &Diagnosis<'_>,
    edge: &Edge<'_>,
    from: (usize, usize),
    to: (usize, usize),
) -> (Markup, Markup) {
    let index =
        diagnosis.trail.witnesses[edge.to].iter().find(|it| diagnosis.graph.edges[**it].from == edge.from);
    let tone = word(if index.is_some() { Tone::Bad } else { Tone::Plain });
    let ((x1, y1), (x2, y2)) = ((from.0 + BOX.0, from.1 + BOX.1 / 2), (to.0, to.1 + BOX.1 / 2));
    let gap = STEP.0 - BOX.0;
    let (path, label_x, label_y) = if x2 == x1 + gap {
        let middle = x1 + gap / 2;
        (format!("M{x1} {y1}C{middle} {y1} {middle} {y2} {x2} {y2}m-7-4l7 4l-7 4"), middle, (y1 + y2) / 2 - 6)
    } else {
        // It runs below the boxes that it passes.
        let (start, end) = ((from.0 + BOX.0 * 2 / 3, from.1 + BOX.1), (to.0 + BOX.0 / 3, to.1 + BOX.1));
        let lane = end.1 + (STEP.1 - BOX.1) * 2 / 3;
        let aside = if start.1 == end.1 {
            format!("M{} {}V{lane}", start.0, start.1)
        } else {
            format!("M{x1} {y1}h12V{lane}")
        };
        let label_x = if x2 > x1 { x2 - gap / 2 } else { to.0 + BOX.0 + gap / 2 };
        (
            format!("{aside}H{}V{}m-4 7l4-7l4 7", end.0, end.1),
            label_x.min(from.0.max(to.0) + BOX.0 / 2),
            lane - 4,
        )
    };
    let [rate, failed, p50, _] = figures(Some(&edge.results()));
    let line = html! { path.(tone).declared[edge.calls.is_empty()] d=(path) {} };
    let label = html! { @if !rate.is_empty() { text.label.(tone) x=(label_x) y=(label_y) { (rate) "/s · " (failed) " fail · " (p50) } } };
    (line, label)
}

fn service(diagnosis: &Diagnosis<'_>, index: usize, (x, y): (usize, usize)) -> Markup {
    let vertex = &diagnosis.graph.vertices[index];
    let (state, tone) =
        match (diagnosis.reasons.contains_key(&index), &diagnosis.trail.troubles[index], vertex.kind) {
            (true, ..) => ("the cause", Tone::Bad),
            (false, Some(_), _) => ("waits", Tone::Warn),
            (false, None, VertexKind::Proxy) => ("for users", Tone::Plain),
            (false, None, VertexKind::Outside) => ("no ward", Tone::Plain),
            (false, None, VertexKind::Ward) => ("well", Tone::Good),
        };
    let is_long = vertex.name.chars().count() > MAX_LABEL;
    let name = String::from_iter(
        vertex.name.chars().take(MAX_LABEL - usize::from(is_long)).chain(is_long.then_some('…')),
    );
    let has_page = vertex.wards.iter().any(|ward| ward.results.is_some());
    html! {
        a.(word(tone)) href=[has_page.then(|| link("show", &service_path(&vertex.name)))] {
            title { (vertex.name) @if let Some(role) = diagnosis.role(index) { ": " (role) } }
            rect x=(x) y=(y) width=(BOX.0) height=(BOX.1) rx="6" {}
            text.name x=(x + BOX.0 / 2) y=(y + 18) { (name) }
            text.state x=(x + BOX.0 / 2) y=(y + 35) { (shape(tone)) " " (state) }
        }
    }
}
