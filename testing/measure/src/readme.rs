//! The figures in `README.md`: `wardkeep up` beside the best peer, in the median row of a table and in its worst.

use std::{
    cmp::Ordering,
    fmt::{self, Write as _},
    io,
};

use crate::{
    report::{Report, Table, number},
    summary::{Best, anchor},
};

const OURS: &str = "wardkeep up";
const BEGIN: &str = "<!-- `cargo measure` writes the figures from here. -->\n";
const END: &str = "<!-- End of the figures. -->\n";

/// How a table has the things that it compares.
#[derive(Clone, Copy)]
enum Ways {
    InColumns,
    /// Only the columns with the line's unit count.
    InRows,
}

/// A line of the README. All ways of its table that are not wardkeep's and do not race are peers, unless they are left out by name.
struct Line {
    what: &'static str,
    table: &'static str,
    ways: Ways,
    unit: &'static str,
    best: Best,
    /// Peers and rows, each with the reason.
    left_out: &'static [(&'static str, &'static str)],
}

const OVERLOAD: (&str, &str) = ("125 % load", "has its own line");

const LINES: &[Line] = &[
    Line {
        what: "Two copies at two requests a second: hanging requests that are rescued",
        table: "Small services: rescued requests",
        ways: Ways::InColumns,
        unit: "%",
        best: Best::Highest,
        left_out: &[],
    },
    Line {
        what: "Ordinary days with bursts, slow routes, long polls and streams: mean",
        table: "Ordinary days: mean",
        ways: Ways::InColumns,
        unit: "ms",
        best: Best::Lowest,
        left_out: &[("gunicorn alone", "is no proxy")],
    },
    Line {
        what: "Bad days, gRPC: p99.9",
        table: "Proxies: p99.9",
        ways: Ways::InColumns,
        unit: "ms",
        best: Best::Lowest,
        left_out: &[OVERLOAD],
    },
    Line {
        what: "Bad days, HTTP: p99.9",
        table: "HTTP: p99.9",
        ways: Ways::InColumns,
        unit: "ms",
        best: Best::Lowest,
        left_out: &[OVERLOAD],
    },
    Line {
        what: "125 % load, gRPC: successes",
        table: "Proxies: lasting overload",
        ways: Ways::InRows,
        unit: "%",
        best: Best::Highest,
        left_out: &[],
    },
    Line {
        what: "125 % load, HTTP: successes",
        table: "HTTP: lasting overload",
        ways: Ways::InRows,
        unit: "%",
        best: Best::Highest,
        left_out: &[],
    },
    Line {
        what: "CPU for a gRPC call",
        table: "Proxies: CPU for a call",
        ways: Ways::InRows,
        unit: "µs",
        best: Best::Lowest,
        left_out: &[("a node in front of a program", "is ours"), ("a bare relay on h2", "is no product")],
    },
    Line {
        what: "CPU for an HTTP request",
        table: "HTTP: CPU for a request",
        ways: Ways::InRows,
        unit: "µs",
        best: Best::Lowest,
        left_out: &[],
    },
];

/// One situation, and the figure of each way in it. NaN if a way has none.
struct Case<'a> {
    name: &'a str,
    figures: Vec<(&'a str, f64)>,
}

/// Our figure in a case, and that of the best peer.
struct Comparison<'a> {
    case: &'a str,
    ours: f64,
    peer: &'a str,
    theirs: f64,
}

impl Comparison<'_> {
    fn ratio(&self) -> f64 {
        self.ours / self.theirs
    }

    fn with_unit(&self, unit: &str) -> String {
        let Self { ours, peer, theirs, .. } = *self;
        format!("**{:.2}** ({} {unit}; {peer}: {} {unit})", self.ratio(), number(ours), number(theirs))
    }
}

impl Line {
    fn cases<'a>(&self, table: &'a Table) -> Vec<Case<'a>> {
        let columns = || table.columns.iter().enumerate();
        let mut cases = Vec::new();
        match self.ways {
            Ways::InColumns => {
                let unit = format!(" in {}", self.unit);
                for row in &table.rows {
                    let figures =
                        columns().map(|(at, way)| (way.trim_end_matches(&unit), table.median(&row.name, at)));
                    cases.push(Case { name: &row.name, figures: figures.collect() });
                }
            }
            Ways::InRows => {
                for (at, column) in columns().filter(|(_, column)| column.contains(self.unit)) {
                    let figures = table.rows.iter().map(|row| (&*row.name, table.median(&row.name, at)));
                    let name = column.split_once(" with ").map_or(&**column, |(_, load)| load);
                    cases.push(Case { name, figures: figures.collect() });
                }
            }
        }
        cases.retain(|case| !self.leaves_out(case.name));
        cases
    }

    fn leaves_out(&self, name: &str) -> bool {
        self.left_out.iter().any(|(it, _)| *it == name)
    }

    fn is_peer(&self, way: &str) -> bool {
        !way.starts_with("wardkeep") && !way.ends_with("racing") && !self.leaves_out(way)
    }

    fn better_first(&self, one: f64, other: f64) -> Ordering {
        match self.best {
            Best::Lowest => one.total_cmp(&other),
            Best::Highest => other.total_cmp(&one),
        }
    }

    fn compare<'a>(&self, case: &Case<'a>) -> Option<Comparison<'a>> {
        let measured = || case.figures.iter().copied().filter(|(_, figure)| figure.is_finite());
        let (_, ours) = measured().find(|(way, _)| *way == OURS)?;
        let peers = measured().filter(|(way, _)| self.is_peer(way));
        let (peer, theirs) = peers.min_by(|one, other| self.better_first(one.1, other.1))?;
        Some(Comparison { case: case.name, ours, peer, theirs })
    }

    /// Names the peers, and all that the line does not count.
    fn peers(&self, cases: &[Case<'_>]) -> String {
        let mut peers = Vec::new();
        let mut left_out = Vec::from_iter(self.left_out.iter().map(|(name, why)| format!("*{name}* {why}")));
        for (at, (way, _)) in cases[0].figures.iter().enumerate().filter(|(_, (way, _))| self.is_peer(way)) {
            if cases.iter().any(|case| case.figures[at].1.is_finite()) {
                peers.push(*way);
            } else {
                left_out.push(format!("*{way}* was not installed"));
            }
        }

        let unmeasured = cases.iter().filter(|case| self.compare(case).is_none());
        let unmeasured = Vec::from_iter(unmeasured.map(|case| format!("*{}*", case.name)));
        if !unmeasured.is_empty() {
            left_out.push(format!("`up` has no figure for {}", unmeasured.join(", ")));
        }
        let left_out =
            if left_out.is_empty() { String::new() } else { format!(". Left out: {}", left_out.join("; ")) };
        format!("{}{left_out}", peers.join("; "))
    }

    /// The cells after the first. `None` if the table lacks our figures, or those of all peers.
    fn cells(&self, table: &Table) -> Option<[String; 3]> {
        let cases = self.cases(table);
        let mut rows = Vec::from_iter(cases.iter().filter_map(|case| self.compare(case)));
        rows.sort_by(|one, other| self.better_first(one.ratio(), other.ratio()));

        let median = rows.get(rows.len() / 2)?.with_unit(self.unit);
        let worst = match &rows[..] {
            [_, .., worst] => {
                format!("{}, of {} rows: *{}*", worst.with_unit(self.unit), rows.len(), worst.case)
            }
            _ => "It has one row".to_owned(),
        };
        Some([median, worst, self.peers(&cases)])
    }

    fn row(&self, reports: &[Report]) -> Option<String> {
        reports.iter().find_map(|report| {
            let cells = self.cells(report.tables.iter().find(|table| table.name == self.table)?)?;
            let page = format!("docs/benchmarks/{}.md#{}", report.group, anchor(self.table));
            Some(format!("| [{}]({page}) | {} |", self.what, cells.join(" | ")))
        })
    }
}

fn write_figures(text: &mut String, reports: &[Report]) -> fmt::Result {
    writeln!(text, "\n| | median row | worst row | peers |\n|---|---|---|---|")?;
    for row in LINES.iter().filter_map(|line| line.row(reports)) {
        writeln!(text, "{row}")?;
    }
    let goals = || reports.iter().flat_map(|report| &report.goals);
    writeln!(
        text,
        "\n[Benchmarks](docs/benchmarks.md) has the dates, the methods, the spread and the {} of {} goals that are missed.\n",
        goals().filter(|goal| !goal.met).count(),
        goals().count()
    )
}

/// Returns the README with the figures of these results.
pub(crate) fn with_figures(readme: &str, reports: &[Report]) -> io::Result<String> {
    let lacks =
        |line: &str| io::Error::other(format!("README.md lacks the line {}; put it back", line.trim()));
    let (before, rest) = readme.split_once(BEGIN).ok_or_else(|| lacks(BEGIN))?;
    let (_, after) = rest.split_once(END).ok_or_else(|| lacks(END))?;

    let mut text = format!("{before}{BEGIN}");
    write_figures(&mut text, reports).map_err(io::Error::other)?;
    Ok(text + END + after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Row, Spread};

    const NONE: f64 = f64::NAN;

    #[test]
    fn a_line_has_the_median_and_the_worst_row_beside_their_best_peers_and_names_what_it_leaves_out() {
        let row = |name: &str, figures: [f64; 5]| Row {
            name: name.to_owned(),
            cells: figures.map(|figure| Spread::of([figure]).filter(|it| it.median.is_finite())).into(),
            ratio: None,
            also: Vec::new(),
        };
        let table = Table {
            name: String::new(),
            about: String::new(),
            columns: [OURS, "wardkeep", "nginx", "HAProxy", "Envoy"].map(|way| format!("{way} in ms")).into(),
            baseline: String::new(),
            also: Vec::new(),
            rows: vec![
                row("calm", [30.0, 1.0, 20.0, 25.0, NONE]),
                row("pauses", [10.0, 1.0, 200.0, 100.0, NONE]),
                row("hiccups", [40.0, 1.0, 90.0, 80.0, NONE]),
                row("Python", [NONE, 1.0, 5.0, 5.0, NONE]),
                row("125 % load", [900.0, 1.0, 5.0, 5.0, NONE]),
            ],
        };
        let line = LINES.iter().find(|line| line.table == "HTTP: p99.9").unwrap();
        assert_eq!(
            line.cells(&table).unwrap(),
            [
                "**0.50** (40 ms; HAProxy: 80 ms)",
                "**1.50** (30 ms; nginx: 20 ms), of 3 rows: *calm*",
                "nginx; HAProxy. Left out: *125 % load* has its own line; *Envoy* was not installed; `up` has no figure for *Python*",
            ]
        );
    }
}
