//! The result of the quickstart, as a JSON document or as tables.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
};

use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

use crate::{
    faults::{FaultReport, Faults},
    load::Baseline,
    stats::Summary,
};

/// Number of faults that must be reported.
const FAULTS: usize = 5;

/// The JSON document. Latencies are in milliseconds.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    schema: &'static str,
    corpus: CorpusFacts,
    nodes: Vec<NodeEntry>,
    queries: u64,
    failed: u64,
    mismatched: u64,
    /// Latencies of the single node with the lowest p99.
    single: Summary,
    /// Latencies of queries to all nodes at once.
    replicated: Summary,
    wins: BTreeMap<String, u64>,
    faults: Vec<FaultReport>,
    error_sample: Option<ErrorSample>,
}

#[derive(Debug, Serialize)]
struct CorpusFacts {
    files: usize,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct NodeEntry {
    name: String,
    data_path: String,
    single: Summary,
}

#[derive(Debug, Serialize)]
struct ErrorSample {
    id: String,
    occurred_at: String,
    machine: String,
    group_hash: String,
    user_message: String,
}

impl Report {
    pub(crate) fn new(
        files: usize,
        bytes: u64,
        baseline: &mut Baseline,
        faults: Faults,
        queries: u32,
    ) -> Self {
        let nodes: Vec<_> = baseline
            .nodes
            .iter()
            .map(|node| NodeEntry {
                name: node.name.clone(),
                data_path: node.data_path.clone(),
                single: baseline.alone.entry(node.name.clone()).or_default().summary(),
            })
            .collect();
        let best = nodes.iter().map(|node| node.single).min_by(|a, b| a.p99_ms.total_cmp(&b.p99_ms));
        let sample = faults.error.map(|error| ErrorSample {
            id: error.id().to_owned(),
            occurred_at: error.occurred_at().to_rfc3339(),
            machine: error.machine().to_owned(),
            group_hash: error.group_hash().to_owned(),
            user_message: error.user_message().to_owned(),
        });
        Self {
            schema: "wardkeep.quickstart/v1",
            corpus: CorpusFacts { files, bytes },
            nodes,
            queries: u64::from(queries) + faults.tally.calls,
            failed: baseline.failed + faults.tally.failed,
            mismatched: baseline.mismatched + faults.tally.mismatched,
            single: best.unwrap_or_default(),
            replicated: baseline.racing.summary(),
            wins: baseline.wins.clone(),
            faults: faults.reports,
            error_sample: sample,
        }
    }

    /// Whether everything went as promised: no query to all nodes failed, all answers were the same,
    /// everything recovered, and the panic reached its caller as a well-formed error.
    pub(crate) fn is_good(&self) -> bool {
        let healed = |fault: &FaultReport| fault.detected_ms.is_some() && fault.healed_ms.is_some();
        self.failed == 0
            && self.mismatched == 0
            && self.faults.len() == FAULTS
            && self.faults.iter().all(healed)
            && self.error_sample.is_some()
    }

    pub(crate) fn print_json(&self) -> io::Result<()> {
        let mut out = io::stdout().lock();
        serde_json::to_writer(&mut out, self)?;
        writeln!(out)
    }

    pub(crate) fn print_table(&self, baseline: &Baseline) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let number = |n: f64| format!("{n:.2}");
        let mut latencies = Table::new();
        latencies.load_style(presets::NOTHING);
        latencies.set_header(["MS WITHOUT FAULTS", "P50", "P99", "MAX", "WINS"]);
        let mut row = |name: &str, s: Summary, wins: String| {
            latencies.add_row([name.to_owned(), number(s.p50_ms), number(s.p99_ms), number(s.max_ms), wins]);
        };
        for node in &self.nodes {
            let wins = baseline.wins.get(&node.name).copied().unwrap_or_default();
            row(&format!("{} alone", node.name), node.single, wins.to_string());
        }
        row("all at once", self.replicated, String::new());
        let mut faults = Table::new();
        faults.load_style(presets::NOTHING);
        faults.set_header(["FAULT", "TARGET", "DETECTED MS", "HEALED MS", "FAILED"]);
        for fault in &self.faults {
            let ms = |ms: Option<u64>| ms.map_or_else(|| "never".to_owned(), |ms| ms.to_string());
            let failed = fault.failed_calls.to_string();
            faults.add_row([
                fault.kind,
                &fault.target,
                &ms(fault.detected_ms),
                &ms(fault.healed_ms),
                &failed,
            ]);
        }
        for (table, from) in [(&mut latencies, 1), (&mut faults, 2)] {
            for column in table.column_iter_mut().skip(from) {
                column.set_cell_alignment(CellAlignment::Right);
            }
            writeln!(out, "\n{}", table.trim_fmt())?;
        }
        writeln!(
            out,
            "\n{} queries were sent to all nodes at once: {} failed, {} got different answers",
            self.queries, self.failed, self.mismatched
        )
    }
}
