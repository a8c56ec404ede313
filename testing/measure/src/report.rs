//! The results of a group of measurements. They are kept as JSON, from which the page and the plots are made.

use std::{collections::BTreeMap, fmt, fs, path::PathBuf};

use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The machine and the software that were used. Contains no names of hosts or people.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Machine {
    /// Date of the run.
    pub date: String,
    /// Operating system and architecture.
    pub system: String,
    /// Number of cores that this process may use.
    pub cores: usize,
    /// Total memory.
    pub memory_gib: f64,
    /// Load average of the minute before the run: how busy the machine was with other work.
    pub load_before: f32,
    /// Versions of the measured libraries and of the compiler.
    pub versions: BTreeMap<String, String>,
}

/// The results of one group.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Report {
    /// Its name on the command line, and the name of its files.
    pub group: String,
    /// Its headline.
    pub title: String,
    /// The command that measures it again.
    pub command: String,
    /// The machine that it was measured on.
    pub machine: Machine,
    /// How many times each thing was measured. Some tables have fewer rounds.
    pub rounds: usize,
    /// The tables. The first one is drawn as a plot, unless there are `curves`.
    pub tables: Vec<Table>,
    /// The goals, and whether they were met.
    pub goals: Vec<Goal>,
    /// Names of the tables that are drawn as curves. If there are none, the first table is drawn row by row.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub curves: Vec<String>,
    /// Paragraphs that explain the figures.
    pub notes: Vec<String>,
}

/// Things that were measured side by side.
#[derive(Debug, Deserialize, Serialize)]
pub struct Table {
    /// Its headline.
    pub name: String,
    /// How it was measured.
    pub about: String,
    /// What was measured, with the unit.
    pub columns: Vec<String>,
    /// Name of the row that the others are compared with. Their first column is divided by its first column,
    /// round by round. Empty if the rows are not compared.
    pub baseline: String,
    /// Further columns that are compared with the baseline's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<usize>,
    /// The things that were compared.
    pub rows: Vec<Row>,
}

/// One of the things that were compared.
#[derive(Debug, Deserialize, Serialize)]
pub struct Row {
    /// Its name.
    pub name: String,
    /// One value for each column. `None` where a column makes no sense.
    pub cells: Vec<Option<Spread>>,
    /// Ratio of the first column to the baseline's.
    pub ratio: Option<Spread>,
    /// The same for the columns in [`Table::also`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<Option<Spread>>,
}

/// A value over several rounds.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The lowest.
    pub lowest: f64,
    /// The highest.
    pub highest: f64,
}

/// A goal, and whether it was met.
#[derive(Debug, Deserialize, Serialize)]
pub struct Goal {
    /// The goal, and the value that was measured.
    pub what: String,
    /// Whether the goal was met.
    pub met: bool,
}

impl Spread {
    /// `None` if there are no rounds.
    pub fn of(rounds: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut rounds: Vec<f64> = rounds.into_iter().collect();
        rounds.sort_by(f64::total_cmp);
        let (lowest, highest) = (*rounds.first()?, *rounds.last()?);
        let median = (rounds[(rounds.len() - 1) / 2] + rounds[rounds.len() / 2]) / 2.0;
        Some(Self { median, lowest, highest })
    }
}

/// The median, with the lowest and the highest value if they differ.
impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { median, lowest, highest } = *self;
        f.write_str(&number(median))?;
        if lowest == highest { Ok(()) } else { write!(f, " ({}–{})", number(lowest), number(highest)) }
    }
}

impl Row {
    /// A row that is not compared with a baseline.
    pub fn plain(name: &str, cells: impl IntoIterator<Item = Option<Spread>>) -> Self {
        Self { name: name.to_owned(), cells: cells.into_iter().collect(), ratio: None, also: Vec::new() }
    }
}

impl Table {
    /// A table without a baseline.
    pub fn plain(name: String, about: String, columns: Vec<String>, rows: impl Iterator<Item = Row>) -> Self {
        Self { name, about, columns, baseline: String::new(), also: Vec::new(), rows: rows.collect() }
    }

    /// A cell. NaN if there is none.
    pub fn cell(&self, row: &str, column: usize) -> Spread {
        let cell = self.row(row).and_then(|row| *row.cells.get(column)?);
        cell.unwrap_or(Spread { median: f64::NAN, lowest: f64::NAN, highest: f64::NAN })
    }

    /// The median of a cell. NaN if there is none.
    pub fn median(&self, row: &str, column: usize) -> f64 {
        self.cell(row, column).median
    }

    /// Ratio of a row to the baseline, for the first column or one of [`Table::also`]. NaN if it was not
    /// compared.
    pub fn ratio(&self, row: &str, column: usize) -> Spread {
        let also = self.also.iter().position(|&it| it == column);
        let ratio = self.row(row).and_then(|row| match (column, also) {
            (0, _) => row.ratio,
            (_, Some(index)) => *row.also.get(index)?,
            _ => None,
        });
        ratio.unwrap_or(Spread { median: f64::NAN, lowest: f64::NAN, highest: f64::NAN })
    }

    fn row(&self, name: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.name == name)
    }
}

/// Path of a file in the repository that this program was built from.
pub fn path(below: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../..", below].iter().collect()
}

/// Writes the results of a group.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save(report: &Report) -> Result<()> {
    let file = path(&format!("bench/results/{}.json", report.group));
    fs::create_dir_all(path("bench/results"))?;
    fs::write(file, serde_json::to_string_pretty(report)? + "\n")?;
    Ok(())
}

/// Reads the results of all groups, in the order of their names.
///
/// # Errors
/// Fails if a file cannot be read or does not contain results.
pub fn load() -> Result<Vec<Report>> {
    let files = fs::read_dir(path("bench/results"))?.collect::<std::io::Result<Vec<_>>>()?;
    let mut files: Vec<_> = files.into_iter().map(|file| file.path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "json"));
    files.sort();
    files.iter().map(|file| Ok(serde_json::from_slice(&fs::read(file)?)?)).collect()
}

/// Formats a number with three significant digits.
pub(crate) fn number(n: f64) -> String {
    let whole = n.abs().log10().floor().max(-3.0) as i32 + 1;
    if n == 0.0 || n.fract() == 0.0 && n.abs() < 1e15 {
        return grouped(n);
    }
    let decimals = usize::try_from(3 - whole.min(3)).unwrap_or(0);
    if decimals == 0 { grouped(n.round()) } else { format!("{n:.decimals$}") }
}

/// 1234567 -> 1,234,567
fn grouped(n: f64) -> String {
    let digits = format!("{:.0}", n.abs());
    let mut out = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    if n < 0.0 { format!("-{out}") } else { out }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_is_the_median_and_both_ends() {
        let spread = Spread::of([3.0, 1.0, 2.0, 10.0]).unwrap();
        assert_eq!((spread.median, spread.lowest, spread.highest), (2.5, 1.0, 10.0));
        assert!(Spread::of([]).is_none());
    }

    #[test]
    fn numbers_have_three_significant_digits() {
        let numbers = [0.0, 0.0456, 1.2345, 12.345, 123.45, 1_234.5, 1_234_567.0, -20.0];
        let texts = ["0", "0.0456", "1.23", "12.3", "123", "1,235", "1,234,567", "-20"];
        assert_eq!(numbers.map(number), texts);
    }
}
