//! `graph`: who calls whom, as a tree, with the cause of any trouble.

use serde_json::{Value as Json, json};
use textwrap::core::display_width;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::{Out, wrapped},
    session::Session,
};
use wardkeep_proto::v1::CallResults;
use wardkeep_report::{
    alarms::Diagnosis,
    format::{rfc3339, rough},
    graph::{Graph, VertexKind},
    services::{figures, percent},
    tree::{self, Line, Place},
    words::word,
};

use crate::cli::documents;

const NO_CALLS: &str =
    "no calls yet; to see who calls whom, let your programs call the address in WARDKEEP_PROXY";

/// Indentation may take this part of a line. A deeper tree is continued in another one.
const INDENTED_SHARE: usize = 5;
const WIDTH_OF_PIPE: usize = 120;

/// A note gets lines of its own if there is less room beside the figures.
const ROOM_FOR_NOTE: usize = 24;

/// Longest note, in bytes. `status` has the whole text.
const MAX_NOTE: usize = 200;

/// Runs `graph`.
///
/// # Errors
/// Fails if the supervisor does not answer.
pub(crate) async fn run(session: &Session) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let (diagnosis, out) = (Diagnosis::of(&fleet), &session.out);
    let graph = &diagnosis.graph;
    let lines = tree::lines(graph, out.width.map_or(WIDTH_OF_PIPE, usize::from) / INDENTED_SHARE / 2);
    let shown = Vec::from_iter(lines.iter().filter(|it| it.place == Place::First).map(|it| it.vertex));
    let document = json!({
        "schema": "wardkeep.graph/v1",
        "at": rfc3339(fleet.at),
        "services": shown.iter().map(|it| service_document(&diagnosis, *it)).collect::<Json>(),
        "edges": edge_documents(graph),
    });
    let text = if lines.is_empty() { out.paragraph(NO_CALLS, 0) } else { text(&diagnosis, &lines, out) };
    out.result(&document, shown.iter().map(|it| &graph.vertices[*it].name), &text)
}

fn service_document(diagnosis: &Diagnosis<'_>, index: usize) -> Json {
    let vertices = &diagnosis.graph.vertices;
    let results = CallResults { name: String::new(), ..vertices[index].service().results() };
    json!({
        "name": vertices[index].name,
        "kind": word(vertices[index].kind),
        "nodes": vertices[index].wards.iter().map(|ward| ward.node.as_str()).collect::<Json>(),
        "results": documents::call_results(&results),
        "cause": diagnosis.reasons.get(&index).map(|it| &it.text),
        "waits_for": diagnosis.trail.waits_for[index].iter().map(|it| vertices[*it].name.as_str()).collect::<Json>(),
    })
}

fn edge_documents(graph: &Graph<'_>) -> Json {
    let documents = graph.edges.iter().map(|edge| {
        let (from, results) =
            (&graph.vertices[edge.from], CallResults { name: String::new(), ..edge.results() });
        json!({
            "from": (from.kind != VertexKind::Proxy).then_some(&from.name),
            "to": graph.vertices[edge.to].name,
            "results": (!edge.calls.is_empty()).then(|| documents::call_results(&results)),
            "waiting": edge.calls.iter().map(|it| u64::from(it.waiting)).sum::<u64>(),
        })
    });
    documents.collect()
}

/// A line before it is laid out.
struct Row {
    /// The branches in front of its name, and in front of further lines that it needs.
    branches: [String; 2],
    name: String,
    figures: [String; 3],
    note: String,
}

fn rows(diagnosis: &Diagnosis<'_>, lines: &[Line]) -> Vec<Row> {
    let (graph, mut stems, mut rows) = (&diagnosis.graph, Vec::new(), Vec::new());
    for line in lines {
        stems.truncate(line.depth.saturating_sub(1));
        let mut first = stems.concat();
        if line.depth > 0 {
            first += if line.is_last { "└ " } else { "├ " };
            stems.push(if line.is_last { "  " } else { "│ " });
        }
        let has_branches = line.place == Place::First && !graph.edges_from(line.vertex).is_empty();
        let further = stems.concat() + if has_branches { "│ " } else { "  " };
        let (vertex, edge) = (&graph.vertices[line.vertex], line.edge.map(|it| &graph.edges[it]));
        let results = edge.map_or_else(|| vertex.service().results(), |edge| edge.results());
        let [_, _, p50, _] = figures(Some(&results));
        let figures = match results.calls {
            0 => Default::default(),
            calls => [
                format!("{}/s", rough(results.per_second)),
                format!("{} % fail", percent(results.failures, calls)),
                p50,
            ],
        };
        let mut note = match line.place {
            Place::First if let Some(role) = diagnosis.role(line.vertex) => role,
            Place::First if vertex.kind == VertexKind::Outside => "no ward offers it".to_owned(),
            Place::First if edge.is_some_and(|it| it.calls.is_empty()) => {
                "needed by `after` or a group".to_owned()
            }
            Place::First => String::new(),
            Place::Again if diagnosis.reasons.contains_key(&line.vertex) => "the cause, see above".to_owned(),
            Place::Again => "see above".to_owned(),
            Place::Cycle => "a cycle".to_owned(),
            Place::Continued => "see below".to_owned(),
        };
        if wardkeep_proto::cut(&mut note, MAX_NOTE) {
            note.push('…');
        }
        rows.push(Row { branches: [first, further], name: vertex.name.clone(), figures, note });
    }
    rows
}

fn text(diagnosis: &Diagnosis<'_>, lines: &[Line], out: &Out) -> String {
    let rows = rows(diagnosis, lines);
    let width = out.width.map_or(usize::MAX, usize::from);
    let name_width = |row: &Row| display_width(&row.branches[0]) + display_width(&row.name);
    let [rates, shares, times] =
        [0, 1, 2].map(|it| rows.iter().map(|row| row.figures[it].len()).max().unwrap_or_default());
    let figures_width = rates + shares + times + 6;
    // A name that is too long for the column gets a line of its own.
    let names =
        rows.iter().map(name_width).filter(|it| it + figures_width <= width).max().unwrap_or_default();
    let mut text = String::new();
    for row in &rows {
        let ([first, further], [rate, share, time]) = (&row.branches, &row.figures);
        let room = width.saturating_sub(display_width(further)).max(1);
        let (mut line, mut below) = (format!("{first}{}", row.name), Vec::new());
        if name_width(row) <= names {
            let pad = names - name_width(row);
            line += &format!("{:pad$}  {rate:>rates$}  {share:>shares$}  {time:>times$}", "");
        } else {
            below = wrapped(&row.name, room);
            line = format!("{first}{}", below.remove(0));
            below.extend(wrapped(&row.figures.join("  "), room));
        }
        let beside = width.saturating_sub(names + figures_width + 2);
        if below.is_empty() && (beside >= ROOM_FOR_NOTE || display_width(&row.note) <= beside) {
            let mut note = wrapped(&row.note, beside).into_iter();
            line += &format!("  {}", note.next().unwrap_or_default());
            let indent = (names + figures_width + 2).saturating_sub(display_width(further));
            below.extend(note.map(|rest| format!("{:indent$}{rest}", "")));
        } else {
            below.extend(wrapped(&row.note, room));
        }
        text += &format!("{}\n", line.trim_end());
        text.extend(below.iter().filter(|it| !it.trim().is_empty()).map(|rest| format!("{further}{rest}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use wardkeep_console::operator::options::Format;
    use wardkeep_report::examples::{Calls, fleet, service};

    use super::*;

    fn shown(fleet: &wardkeep_proto::v1::Fleet, width: u16) -> String {
        let diagnosis = Diagnosis::of(fleet);
        let lines = tree::lines(&diagnosis.graph, usize::from(width) / INDENTED_SHARE / 2);
        text(
            &diagnosis,
            &lines,
            &Out { format: Format::Table, width: Some(width), colour: false, terminal: false },
        )
    }

    #[test]
    fn a_shared_dependency_and_a_cycle_are_listed_once() {
        let (fails, well) = (Calls::Fail(100), Calls::Well);
        let fleet = fleet([
            service("front", fails, &[("cart", fails), ("stock", fails)]),
            service("cart", fails, &[("stock", fails)]),
            service("stock", fails, &[("cart", well)]),
        ]);
        let expected = "\
front       10/s  100 % fail  21ms  waits for cart and stock
├ cart      10/s  100 % fail  21ms  waits for stock
│ └ stock   10/s  100 % fail  21ms  the cause: stock says no
│   └ cart  10/s    0 % fail  21ms  a cycle
└ stock     10/s  100 % fail  21ms  the cause, see above
";
        assert_eq!(shown(&fleet, 80), expected);
    }

    #[test]
    fn a_ring_of_100_services_with_long_names_fits_into_40_columns() {
        let name = |number: usize| format!("{}{}", "recommendation-".repeat(number % 4), number % 100);
        let ward =
            |number| service(&name(number), Calls::Fail(100), &[(&name(number + 1), Calls::Fail(100))]);
        let text = shown(&fleet((0..100).map(ward)), 40);
        assert!(text.lines().all(|line| display_width(line) <= 40), "{text}");
        assert_eq!(
            (text.matches("waits for").count(), text.matches("the cause:").count()),
            (99, 1),
            "{text}"
        );
    }
}
