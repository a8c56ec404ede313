//! The results: a table for people, and the rows of `report.json` for programs.

use comfy_table::{CellAlignment, Table, presets::UTF8_HORIZONTAL_ONLY};
use serde::{Deserialize, Serialize};

use super::{Fault, Finding};
use crate::{cluster::NodeStates, load::Tally};

/// The result of one fault.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Row {
    /// Its name.
    pub fault: String,
    /// What the cluster consisted of: `process` or `docker`.
    pub cluster: String,
    /// What was promised.
    pub promised: String,
    /// Time from the start of the fault to its detection.
    pub detected_ms: Option<u64>,
    /// Time from the start of the fault until everything was healthy again.
    pub healed_ms: Option<u64>,
    /// Calls from before the fault until after it.
    pub calls: u64,
    /// Of those, how many failed.
    pub failed: u64,
    /// Of the failed calls, how many got the error of an outage that the suite had caused.
    #[serde(skip)]
    pub outage: u64,
    /// Calls that got a wrong answer.
    pub wrong: u64,
    /// Restarts of nodes and wards, including false ones.
    pub restarts: u64,
    /// Restarts of nodes and wards that the fault did not affect.
    pub false_restarts: u64,
    /// Calls that never ended, and reported events that are missing from the history.
    pub lost: u64,
    /// Whether everything that was promised held.
    pub ok: bool,
    /// What did not hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "why")]
    pub broken: Vec<String>,
    /// The supervisor's latest events, if something did not hold.
    #[serde(skip)]
    pub events: Vec<String>,
    /// The first calls that failed, in words.
    #[serde(skip)]
    pub failures: Vec<String>,
}

impl Row {
    pub(super) fn of(fault: &Fault) -> Self {
        Self {
            fault: fault.name.to_owned(),
            cluster: fault.cluster_kind.name().to_owned(),
            promised: fault.promised.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, tally: &Tally) {
        self.calls += tally.calls;
        self.failed += tally.failed;
        self.outage += tally.outage;
        self.wrong += tally.wrong;
        self.lost += tally.lost;
        self.failures.extend(tally.failures.iter().cloned());
        self.failures.truncate(3);
    }

    /// Counts the restarts between two states of the nodes. A node that was restarted counts once. For other
    /// nodes, each new incarnation of a ward counts.
    pub(super) fn count_restarts(&mut self, before: &NodeStates, after: &NodeStates, found: &Finding) {
        let (replaced, meant) = found.copies;
        self.restarts += replaced;
        self.false_restarts += replaced.saturating_sub(meant);
        for (name, was) in before {
            let Some(is) = after.get(name) else { continue };
            if was.boot != is.boot {
                self.restarts += 1;
                self.false_restarts += u64::from(!found.nodes.iter().any(|path| path.name() == name));
                continue;
            }
            for (ward, incarnation) in &is.wards {
                let more = incarnation.saturating_sub(was.wards.get(ward).copied().unwrap_or(0));
                self.restarts += more;
                let meant = |(path, of): &(crate::answer::Path, &str)| path.name() == name && of == ward;
                if !found.wards.iter().any(meant) {
                    self.false_restarts += more;
                }
            }
        }
    }
}

/// Formats the rows as a table for a terminal.
pub fn table(rows: &[Row]) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_HORIZONTAL_ONLY);
    let heads = [
        "fault", "detected", "healed", "calls", "failed", "wrong", "restarts", "false", "lost", "",
        "promised",
    ];
    table.set_header(heads);
    for row in rows {
        let ms = |value: Option<u64>| value.map_or("-".to_owned(), |ms| format!("{ms} ms"));
        table.add_row([
            row.fault.clone(),
            ms(row.detected_ms),
            ms(row.healed_ms),
            row.calls.to_string(),
            row.failed.to_string(),
            row.wrong.to_string(),
            row.restarts.to_string(),
            row.false_restarts.to_string(),
            row.lost.to_string(),
            if row.ok { "ok" } else { "BROKEN" }.to_owned(),
            row.promised.clone(),
        ]);
    }
    for column in 1..=8 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{answer::Path, cluster::NodeState};

    fn node_states(boot: &str, answer: u64) -> NodeStates {
        let wards = BTreeMap::from([("answer".to_owned(), answer), ("tick".to_owned(), 1)]);
        let state = NodeState { pid: 1, boot: boot.to_owned(), healthy: true, wards, program: 0 };
        BTreeMap::from([("loop".to_owned(), state)])
    }

    fn counted(after: NodeStates, found: Finding) -> (u64, u64) {
        let mut row = Row::of(&super::super::TEMPLATE);
        row.count_restarts(&node_states("a", 1), &after, &found);
        (row.restarts, row.false_restarts)
    }

    #[test]
    fn a_restart_is_false_unless_it_is_of_what_was_broken() {
        let ward = Finding { wards: vec![(Path::Loop, "answer")], ..Finding::default() };
        let node = Finding { nodes: vec![Path::Loop], ..Finding::default() };
        assert_eq!(counted(node_states("a", 1), Finding::default()), (0, 0));
        assert_eq!(counted(node_states("a", 3), Finding::default()), (2, 2));
        assert_eq!(counted(node_states("a", 3), ward), (2, 0));
        assert_eq!(counted(node_states("b", 1), Finding::default()), (1, 1));
        assert_eq!(counted(node_states("b", 1), node), (1, 0));
    }

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/benchmarks/faults.md");
    const REPORT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/report.json");

    /// Replaces the line of a fault on the page.
    fn with_row(page: &str, row: &Row) -> String {
        let ms = |value: Option<u64>| value.map_or(String::new(), |ms| format!("{ms} ms"));
        let counts = [row.calls, row.failed, row.wrong, row.restarts, row.false_restarts, row.lost];
        let start = format!("| {} |", row.fault);
        let new = format!(
            "{start} {} | {} | {} | {} | {} |\n",
            row.promised,
            ms(row.detected_ms),
            ms(row.healed_ms),
            counts.map(|count| count.to_string()).join(" | "),
            if row.ok { "ok" } else { "BROKEN" },
        );
        page.split_inclusive('\n').map(|line| if line.starts_with(&start) { &new } else { line }).collect()
    }

    #[test]
    fn the_page_has_every_fault_with_its_promise_and_no_other() {
        let mut page = std::fs::read_to_string(PAGE).unwrap();
        if std::env::var_os("WARDKEEP_WRITE_DOCS").is_some()
            && let Ok(report) = std::fs::read(REPORT)
        {
            let rows: Vec<Row> = serde_json::from_slice(&report).unwrap();
            page = rows.iter().fold(page, |page, row| with_row(&page, row));
            std::fs::write(PAGE, &page).unwrap();
        }
        let faults = super::super::all();
        for fault in &faults {
            let start = format!("| {} | {} |", fault.name, fault.promised);
            assert!(page.contains(&start), "docs/benchmarks/faults.md has no line that begins with: {start}");
        }
        let held = page.lines().filter(|line| line.ends_with("| ok |")).count();
        assert_eq!(
            held,
            faults.len(),
            "docs/benchmarks/faults.md has a fault that is gone, or one that did not hold"
        );
    }
}
