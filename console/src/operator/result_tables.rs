//! The results of calls as tables: by node, by method and by copy.

use wardkeep_proto::v1::{CallResults, Ward};
use wardkeep_report::{
    services::{self, FIGURES, Service, figures, method_name},
    words::{Tone, ward_state},
};

use crate::operator::{
    out::Out,
    table::{Cell, Table, state_cell},
};

/// Calls a second, failures, p50 and p99.
pub(crate) fn cells(results: Option<&CallResults>) -> [Cell; 4] {
    let mut cells = figures(results).map(Cell::from);
    if results.is_some_and(|it| it.failing_since.is_some()) {
        cells[1].tone = Tone::Bad;
    }
    cells
}

/// A table whose rows have a name, results and a note. `None` if it has no rows.
fn table<'a>(
    [name, note]: [&str; 2],
    rows: impl IntoIterator<Item = (impl Into<Cell>, Option<&'a CallResults>, Cell)>,
) -> Option<Table> {
    let [rate, failed, p50, p99] = FIGURES;
    let mut table = Table::new([name, rate, failed, p50, p99, note]).optional(&["P50", "P99"]);
    for (name, results, note) in rows {
        let [rate, failed, p50, p99] = cells(results);
        table.row([name.into(), rate, failed, p50, p99, note]);
    }
    (!table.rows.is_empty()).then_some(table)
}

fn by_method(methods: &[CallResults]) -> Option<Table> {
    let called = methods.iter().filter(|it| it.calls > 0);
    table(["METHOD", "FAILURE"], called.map(|it| (method_name(it), Some(it), failure(it))))
}

fn failure(results: &CallResults) -> Cell {
    results.failure.as_ref().map(|error| &error.what).map_or_default(Cell::from)
}

/// The calls of a ward by method, and by copy.
pub fn of_ward(ward: &Ward) -> Vec<Table> {
    let copies = ward.results.iter().filter(|_| services::results(ward).is_some()).flat_map(|it| &it.copies);
    let note = |copy: &CallResults| Cell::toned(if copy.avoided { "avoided" } else { "" }, Tone::Warn);
    let copies = table(["COPY", "NOTE"], copies.map(|it| (it.name.as_str(), Some(it), note(it))));
    by_method(services::methods(ward)).into_iter().chain(copies).collect()
}

/// The calls of a service by node, and by method.
pub fn of_service(service: &Service<'_>) -> Vec<Table> {
    let all = service.results();
    let nodes =
        service.wards.iter().map(|it| (it.node.as_str(), services::results(it), state_cell(ward_state(it))));
    let nodes = table(["NODE", "STATE"], nodes.chain([("all", Some(&all), Cell::default())]));
    nodes.into_iter().chain(by_method(&service.methods())).collect()
}

/// Tables one below the other, each after an empty line, and what they count.
pub fn render(tables: &[Table], out: &Out) -> String {
    let mut text = String::from_iter(tables.iter().map(|table| format!("\n{}", table.render(out))));
    if !tables.is_empty() {
        text += &out.paragraph("(each row counts its attempts of the last 10s, or else its last few)", 0);
    }
    text
}
