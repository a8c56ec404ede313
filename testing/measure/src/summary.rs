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
    /// The rows of other libraries and programs that do the same, each with a short name. The summary shows the best.
    peers: &'static [(&'static str, &'static str)],
    best: Best,
}

#[derive(Clone, Copy)]
pub(crate) enum Best {
    Lowest,
    Highest,
}

const PROXIES: &[(&str, &str)] = &[("HAProxy", "HAProxy"), ("nginx", "nginx"), ("Envoy", "Envoy")];

const fn overload(what: &'static str, table: &'static str) -> Headline {
    Headline {
        what,
        unit: "%",
        table,
        column: 5,
        ours: "wardkeep: a ward without settings",
        peers: &[
            ("tower: ConcurrencyLimit with a good number, LoadShed", "tower's ConcurrencyLimit"),
            ("tower-resilience-adaptive (Vegas), LoadShed", "tower-resilience-adaptive"),
            ("tower-acc (Vegas), LoadShed", "tower-acc"),
        ],
        best: Best::Highest,
    }
}

const HEADLINES: &[Headline] = &[
    Headline {
        what: "A crashed task runs again, p50",
        unit: "µs",
        table: "From a crash to running again",
        column: 0,
        ours: "wardkeep: a task ward panics",
        peers: &[
            ("Erlang/OTP: a supervisor's child", "Erlang/OTP"),
            ("ractor: a supervisor that spawns again", "ractor"),
            ("kameo: a supervised actor", "kameo"),
        ],
        best: Best::Lowest,
    },
    Headline {
        what: "The same through a supervisor that writes to disk, p50",
        unit: "µs",
        table: "From a crash to running again, through a supervisor",
        column: 0,
        ours: "wardkeep: supervisor with its history on disk",
        peers: &[("Erlang/OTP: a supervisor's child on another node", "Erlang/OTP, which writes nothing")],
        best: Best::Lowest,
    },
    Headline {
        what: "A frozen node is detected",
        unit: "s",
        table: "Time to detect a frozen node",
        column: 0,
        ours: "wardkeep: reports every 500 ms (default)",
        peers: &[("Erlang/OTP: a net tick time of 2 s (the default is 60)", "Erlang/OTP with a tick of 2 s")],
        best: Best::Lowest,
    },
    Headline {
        what: "Hedged calls when one in fifty is slow, p99.9",
        unit: "ms",
        table: "Ways to call three servers: latency and cost",
        column: 3,
        ours: "wardkeep hedged at p95",
        peers: &[("tower::hedge at p95", "tower::hedge")],
        best: Best::Lowest,
    },
    Headline {
        what: "The same with three attempts at once, p99.9",
        unit: "ms",
        table: "Ways to call three servers: latency and cost",
        column: 3,
        ours: "wardkeep all(3)",
        peers: &[
            ("naive: the first of three, the others dropped", "three tonic calls at once"),
            ("tower::hedge at p95", "tower::hedge"),
        ],
        best: Best::Lowest,
    },
    Headline {
        what: "Node and client, 64 calls in flight",
        unit: "calls/s",
        table: "Default set-ups, 64 calls in flight",
        column: 0,
        ours: "wardkeep: node and Replicated, default settings",
        peers: &[
            ("tonic, as in its guide", "tonic"),
            ("tonic, with four channels", "tonic with four channels"),
        ],
        best: Best::Highest,
    },
    Headline {
        what: "Node and client, one call in flight, p50",
        unit: "µs",
        table: "Default set-ups, one call in flight",
        column: 0,
        ours: "wardkeep: node and Replicated, default settings",
        peers: &[("tonic, as in its guide", "tonic")],
        best: Best::Lowest,
    },
    overload(
        "Share of its capacity that a server answers at ten times the load: calls that compute",
        "Overload: calls that compute",
    ),
    overload("The same for calls that mostly wait", "Overload: calls that mostly wait"),
    overload("The same for calls that need a lock", "Overload: calls that need a lock"),
    overload("The same for calls that need a database", "Overload: calls that need a database"),
    Headline {
        what: "CPU of the proxy for a call, 64 in flight",
        unit: "µs",
        table: "Proxies: CPU for a call",
        column: 0,
        ours: "wardkeep",
        peers: PROXIES,
        best: Best::Lowest,
    },
    Headline {
        what: "The same for a node in front of a program",
        unit: "µs",
        table: "Proxies: CPU for a call",
        column: 0,
        ours: "a node in front of a program",
        peers: PROXIES,
        best: Best::Lowest,
    },
    Headline {
        what: "Jobs done, in SQLite",
        unit: "jobs/s",
        table: "Jobs in SQLite",
        column: 2,
        ours: "wardkeep",
        peers: &[("apalis", "apalis"), ("fang", "fang")],
        best: Best::Highest,
    },
    Headline {
        what: "Failover to another supervisor",
        unit: "s",
        table: "Failover",
        column: 0,
        ours: "wardkeep: PostgreSQL, with a lease of 3 s",
        peers: &[("etcd: `etcdctl lock`, with a lease of 3 s", "etcd")],
        best: Best::Lowest,
    },
    Headline {
        what: "Live memory of a supervised task",
        unit: "bytes",
        table: "Memory of a supervised task",
        column: 0,
        ours: "wardkeep: a task ward that pulses and sleeps",
        peers: &[
            ("Erlang/OTP: a supervised process", "Erlang/OTP"),
            ("ractor: an actor", "ractor"),
            ("kameo: an actor", "kameo"),
        ],
        best: Best::Lowest,
    },
    Headline {
        what: "A node starts",
        unit: "ms",
        table: "From start to ready",
        column: 0,
        ours: "wardkeep serve node, no wards",
        peers: &[("tonic: a server with health checks", "tonic")],
        best: Best::Lowest,
    },
];

impl Headline {
    /// Our median, and that of the best peer with its name. `None` if the results lack ours, or those of all peers.
    fn figures(&self, reports: &[Report]) -> Option<(f64, f64, &'static str)> {
        let table = reports.iter().flat_map(|report| &report.tables).find(|it| it.name == self.table)?;
        let median = |row| Some(table.median(row, self.column)).filter(|figure| figure.is_finite());
        let peers = self.peers.iter().filter_map(|(row, name)| Some((median(row)?, *name)));
        let (theirs, peer) = match self.best {
            Best::Lowest => peers.min_by(|one, other| one.0.total_cmp(&other.0)),
            Best::Highest => peers.max_by(|one, other| one.0.total_cmp(&other.0)),
        }?;
        Some((median(self.ours)?, theirs, peer))
    }
}

/// Appends the summary to the page.
pub(crate) fn write(page: &mut String, reports: &[Report]) -> fmt::Result {
    writeln!(page, "\n| | wardkeep | best peer | |\n|---|--:|--:|---|")?;
    for line in HEADLINES {
        // A peer that is not installed has no row.
        let Some((ours, theirs, peer)) = line.figures(reports) else { continue };
        let (ours, theirs, unit) = (number(ours), number(theirs), line.unit);
        let Some(report) = reports.iter().find(|it| it.tables.iter().any(|it| it.name == line.table)) else {
            continue;
        };
        let link = format!("[{}](benchmarks/{}.md#{})", line.what, report.group, anchor(line.table));
        writeln!(page, "| {link} | {ours} {unit} | {theirs} {unit} | {peer} |")?;
    }
    let goals = || reports.iter().flat_map(|report| &report.goals);
    writeln!(page, "\n{} of {} goals are met.", goals().filter(|goal| goal.met).count(), goals().count())
}

pub(crate) fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || it == '-');
    anchor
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
