//! The summary at the top of `docs/benchmarks.md`. It fits one screen, and takes its figures from the results.

use std::fmt::{self, Write as _};

use crate::report::{Report, number};

/// A line of the summary: two cells of one table.
struct Headline {
    what: &'static str,
    unit: &'static str,
    /// Name of the table, in any group.
    table: &'static str,
    column: usize,
    /// Name of wardkeep's row.
    ours: &'static str,
    /// Name of the row to compare it with.
    theirs: &'static str,
    /// A short name for that row.
    peer: &'static str,
}

const HEADLINES: &[Headline] = &[
    Headline {
        what: "A crashed task runs again, p50",
        unit: "µs",
        table: "From a crash to running again",
        column: 0,
        ours: "wardkeep: a task ward panics",
        theirs: "ractor: a supervisor that spawns again",
        peer: "ractor",
    },
    Headline {
        what: "The same through a supervisor that writes to disk, p50",
        unit: "µs",
        table: "From a crash to running again, through a supervisor",
        column: 0,
        ours: "wardkeep: supervisor with its history on disk",
        theirs: "Erlang/OTP: a supervisor's child on another node",
        peer: "Erlang/OTP, which writes nothing",
    },
    Headline {
        what: "A frozen node is detected",
        unit: "s",
        table: "Time to detect a frozen node",
        column: 0,
        ours: "wardkeep: reports every 500 ms (default)",
        theirs: "Erlang/OTP: a net tick time of 2 s (the default is 60)",
        peer: "Erlang/OTP with a tick of 2 s",
    },
    Headline {
        what: "Hedged calls when one in fifty is slow, p99.9",
        unit: "ms",
        table: "Ways to call three servers: latency and cost",
        column: 3,
        ours: "wardkeep hedged at p95",
        theirs: "tower::hedge at p95",
        peer: "tower::hedge",
    },
    Headline {
        what: "The same with three attempts at once, p99.9",
        unit: "ms",
        table: "Ways to call three servers: latency and cost",
        column: 3,
        ours: "wardkeep all(3)",
        theirs: "bare tonic, round robin",
        peer: "tonic, not replicated",
    },
    Headline {
        what: "Node and client, 64 calls in flight",
        unit: "calls/s",
        table: "Default set-ups, 64 calls in flight",
        column: 0,
        ours: "wardkeep: node and Replicated, default settings",
        theirs: "tonic, as in its guide",
        peer: "tonic",
    },
    Headline {
        what: "Node and client, one call in flight, p50",
        unit: "µs",
        table: "Default set-ups, one call in flight",
        column: 0,
        ours: "wardkeep: node and Replicated, default settings",
        theirs: "tonic, as in its guide",
        peer: "tonic",
    },
    Headline {
        what: "Share of its capacity that a server answers at ten times the load",
        unit: "%",
        table: "Overload: calls that compute",
        column: 5,
        ours: "wardkeep: a ward without settings",
        theirs: "tower: ConcurrencyLimit with a good number, LoadShed",
        peer: "tower's ConcurrencyLimit",
    },
    Headline {
        what: "CPU of the hop to a program, 64 calls in flight",
        unit: "µs",
        table: "One hop, 64 calls in flight",
        column: 0,
        ours: "through a node",
        theirs: "through nginx (`grpc_pass`)",
        peer: "nginx",
    },
    Headline {
        what: "Jobs done, in SQLite",
        unit: "jobs/s",
        table: "Jobs in SQLite",
        column: 2,
        ours: "wardkeep",
        theirs: "apalis",
        peer: "apalis",
    },
    Headline {
        what: "Failover to another supervisor",
        unit: "s",
        table: "Failover",
        column: 0,
        ours: "wardkeep: PostgreSQL, with a lease of 3 s",
        theirs: "etcd: `etcdctl lock`, with a lease of 3 s",
        peer: "etcd",
    },
    Headline {
        what: "Live memory of a supervised task",
        unit: "bytes",
        table: "Memory of a supervised task",
        column: 0,
        ours: "wardkeep: a task ward that pulses and sleeps",
        theirs: "Erlang/OTP: a supervised process",
        peer: "Erlang/OTP",
    },
    Headline {
        what: "A node starts",
        unit: "ms",
        table: "From start to ready",
        column: 0,
        ours: "wardkeep serve node, no wards",
        theirs: "tonic: a server with health checks",
        peer: "tonic",
    },
];

impl Headline {
    /// Our median and theirs. `None` if the results lack one of them.
    fn figures(&self, reports: &[Report]) -> Option<[f64; 2]> {
        let table = reports.iter().flat_map(|report| &report.tables).find(|it| it.name == self.table)?;
        let figures = [self.ours, self.theirs].map(|row| table.median(row, self.column));
        figures.iter().all(|figure| figure.is_finite()).then_some(figures)
    }
}

/// Appends the summary to the page.
pub(crate) fn write(page: &mut String, reports: &[Report]) -> fmt::Result {
    writeln!(page, "\n| | wardkeep | peer | |\n|---|--:|--:|---|")?;
    for line in HEADLINES {
        // A peer that is not installed has no row.
        let Some([ours, theirs]) = line.figures(reports).map(|it| it.map(number)) else { continue };
        let Headline { what, unit, peer, .. } = line;
        writeln!(page, "| {} | {ours} {unit} | {theirs} {unit} | {peer} |", link(what, line.table))?;
    }
    let goals = || reports.iter().flat_map(|report| &report.goals);
    write!(page, "\n{} of {} goals are met.", goals().filter(|goal| goal.met).count(), goals().count())?;
    let missed = reports.iter().filter(|report| report.goals.iter().any(|goal| !goal.met));
    let missed: Vec<_> = missed.map(|report| link(&report.title, &report.title)).collect();
    if !missed.is_empty() {
        write!(page, " The others are in {}.", missed.join(", "))?;
    }
    writeln!(page)
}

/// A link to a heading of the page.
fn link(text: &str, heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || it == '-');
    format!("[{text}](#{anchor})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_have_every_figure_of_the_summary() {
        let reports = crate::report::load().unwrap();
        for line in HEADLINES {
            assert!(line.figures(&reports).is_some(), "no figures for: {}", line.what);
        }
    }
}
