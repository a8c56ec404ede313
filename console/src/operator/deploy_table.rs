//! The calls of a deploy as a table: the old and the new release side by side.

use std::cmp::Reverse;

use wardkeep_proto::v1::{Deploy, MethodTrial};
use wardkeep_report::{
    format::{bytes, count, rough},
    proof::{dependencies, differences, p99},
    services::{latency, short_method},
};
use wardkeep_server::{
    deploys::counts::{add, compared, sides},
    wire::to_duration,
};

use crate::operator::table::{Cell, Table};

/// The rows of one stage, unless all are wanted.
pub const FEW_ROWS: usize = 8;

/// The calls, what the processes use, and what the neighbours get. A table without rows is left out.
pub fn tables(deploy: &Deploy, most_rows: usize) -> Vec<Table> {
    [calls(deploy, most_rows), usage(deploy), outgoing(deploy), callers(deploy)]
        .into_iter()
        .filter(|table| !table.rows.is_empty())
        .collect()
}

fn both(new: String, old: String) -> Cell {
    Cell::from(if new.is_empty() || old.is_empty() { new } else { format!("{new} ({old})") })
}

fn usage(deploy: &Deploy) -> Table {
    let mut table = Table::new(["NODE", "MEMORY (OLD)", "CPU/CALL (OLD)"]).optional(&["CPU/CALL (OLD)"]);
    for target in &deploy.targets {
        let Some((usage, memory)) = target.usage.as_ref().and_then(|it| Some((it, *it.new_bytes.last()?)))
        else {
            continue;
        };
        let [new_cpu, old_cpu] =
            [usage.new_cpu, usage.old_cpu].map(|it| to_duration(it).map_or_default(latency));
        table.row([
            (&target.node).into(),
            both(bytes(memory), bytes(usage.old_bytes)),
            both(new_cpu, old_cpu),
        ]);
    }
    table
}

fn outgoing(deploy: &Deploy) -> Table {
    let mut table = Table::new(["DEPENDENCY", "CALLS FOR EACH (OLD)"]);
    for used in dependencies(deploy) {
        table.row([(&used.service).into(), both(rough(used.new_calls), rough(used.old_calls))]);
    }
    table
}

fn callers(deploy: &Deploy) -> Table {
    let mut table = Table::new(["CALLER", "METHOD", "FAILED AFTER A REPLY (OLD)"]);
    for (ward, method) in deploy.callers.iter().filter_map(|it| Some((&it.ward, it.calls.as_ref()?))) {
        let [old, new] = sides(method).map(|side| format!("{} of {}", side.failures, side.calls));
        table.row([ward.into(), short_method(&method.name).into(), both(new, old)]);
    }
    table
}

/// Each method with its name. If there are many, those without failures and with the fewest calls share a row.
fn rows(methods: &[MethodTrial], most: usize) -> Vec<(String, MethodTrial)> {
    let mut shown = methods.to_vec();
    let mut rest = Vec::new();
    if shown.len() > most {
        shown.sort_by_key(|it| Reverse(it.new.as_ref().map(|new| (new.failures, new.calls))));
        rest = shown.split_off(most - 1);
    }
    let mut rows = Vec::from_iter(shown.into_iter().map(|it| (short_method(&it.name), it)));
    if !rest.is_empty() {
        rows.push((count(rest.len(), "other"), rest.iter().fold(MethodTrial::default(), add)));
    }
    rows
}

fn calls(deploy: &Deploy, most: usize) -> Table {
    let heading = ["STAGE", "METHOD", "CALLS (OLD)", "FAILED (OLD)", "P99 (OLD)", "REPLIES THAT DIFFER"];
    let mut table = Table::new(heading).optional(&["P99 (OLD)", "STAGE", "FAILED (OLD)"]);
    for (stage, methods) in [("shadow", &deploy.shadow), ("canary", &deploy.canary)] {
        for (name, method) in &rows(methods, most) {
            let [old, new] = sides(method);
            let differences = match differences(deploy, method) {
                _ if stage == "canary" => String::new(),
                _ if compared(method) == 0 => "not compared".to_owned(),
                none if none.is_empty() => "none".to_owned(),
                some => some,
            };
            table.row([
                stage.into(),
                name.into(),
                both(new.calls.to_string(), old.calls.to_string()),
                both(new.failures.to_string(), old.failures.to_string()),
                both(p99(&new), p99(&old)),
                differences.into(),
            ]);
        }
    }
    table
}
