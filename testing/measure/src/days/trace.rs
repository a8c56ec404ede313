//! Makes a day from a trace of real traffic.

use std::{fs, path::Path, time::Duration};

use super::{Capacity, Day, Protocol, Route, Servers, Trouble};

/// How a trace is fitted to servers that finish what they have accepted.
#[derive(Clone, Debug, clap::Args)]
pub struct Replay {
    /// For a trace: the number of copies.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    pub copies: u16,
    /// For a trace: the workers of each copy.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub workers: u16,
    /// For a trace: how busy the workers are on average, in percent.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    pub load: u16,
    /// For a trace: the mean cost of a request.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    pub mean_ms: u16,
    /// For a trace: every 6 s, one copy stops for this long.
    #[arg(long, default_value_t = 0)]
    pub pause_ms: u16,
    /// For a trace: tell the balancers the number of workers.
    #[arg(long)]
    pub declare: bool,
}

/// The length of a day from a trace.
const SECONDS: f64 = 60.0;

impl Replay {
    /// Cuts a CSV file with the columns `at_s` and `cost_ms` into days of a minute. There is at least one.
    ///
    /// # Errors
    /// Says in one line what is wrong with the file.
    pub fn days(&self, file: &Path) -> Result<Vec<Day>, String> {
        let text = fs::read(file).map_err(|error| error.to_string());
        let rows = text.and_then(|text| rows(&String::from_utf8_lossy(&text)));
        let rows = rows.map_err(|why| format!("{}: {why}", file.display()))?;
        let size = ((SECONDS * self.rate()) as usize).clamp(1, rows.len());
        Ok(rows.chunks_exact(size).map(|rows| self.day(rows)).collect())
    }

    fn rate(&self) -> f64 {
        let busy = f64::from(self.copies) * f64::from(self.workers) * f64::from(self.load) / 100.0;
        busy * 1e3 / f64::from(self.mean_ms)
    }

    fn day(&self, rows: &[(f64, f64)]) -> Day {
        let servers = Servers {
            protocol: Protocol::Http,
            copies: self.copies.into(),
            capacity: Capacity::Workers(self.workers.into()),
            can_cancel: false,
            has_free_checks: false,
        };
        let first = rows[0].0;
        let span = (rows[rows.len() - 1].0 - first).max(f64::EPSILON);
        let count = rows.len() as f64;
        let mean = (rows.iter().map(|(_, cost)| cost).sum::<f64>() / count).max(f64::EPSILON);

        let traits = vec![format!("a trace at {} % load", self.load)];
        let mut day = Day { is_declared: self.declare, traits, ..Day::new(servers) };
        if self.pause_ms > 0 {
            let lasts = Duration::from_millis(self.pause_ms.into());
            day.trouble = Some(Trouble::Pauses { lasts, every: Duration::from_secs(6) });
        }
        for (at, cost) in rows {
            day.add(
                (at - first) / span * count / self.rate(),
                Route::Page,
                cost / mean * f64::from(self.mean_ms) / 1e3,
            );
        }
        day
    }
}

/// The arrival and the cost of each request, in the order of their arrival.
fn rows(text: &str) -> Result<Vec<(f64, f64)>, String> {
    let heading = text.trim_start().lines().next().unwrap_or_default();
    let separator = heading.bytes().find(|it| b",;\t".contains(it)).unwrap_or(b',');
    let reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes());
    let records: Vec<_> =
        reader.into_records().collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let mut lines = (1..).zip(records).filter(|(_, cells)| cells.iter().any(|it| !it.is_empty()));
    // Where commas separate the cells, one in a number may stand for thousands.
    let decimal_sign = if separator == b',' { '.' } else { ',' };
    let (_, names) = lines.next().unwrap_or_default();
    let column = |name: &str| names.iter().position(|it| it.eq_ignore_ascii_case(name));
    let (at, cost) = column("at_s")
        .zip(column("cost_ms"))
        .ok_or("the first line has to name the columns at_s and cost_ms, in UTF-8")?;

    let mut rows = Vec::new();
    for (line, cells) in lines {
        let number = |column: usize| {
            let value = cells.get(column).and_then(|cell| cell.replace(decimal_sign, ".").parse().ok());
            let value = value.filter(|it: &f64| it.is_finite() && *it >= 0.0);
            value.ok_or_else(|| format!("row {line}: {} has to be a plain number, 0 or more", &names[column]))
        };
        rows.push((number(at)?, number(cost)?));
    }
    rows.sort_by(|a, b| a.0.total_cmp(&b.0));
    if rows.is_empty() { Err("it has no requests; add a line for each".to_owned()) } else { Ok(rows) }
}

#[cfg(test)]
mod tests {
    use super::rows;

    #[test]
    fn a_trace_is_read_as_spreadsheets_save_it_and_a_bad_cell_is_named() {
        assert_eq!(
            rows("\u{feff}cost_ms;\"at_s\"\r\n7;1,5\r\n;\r\n3;0\r\n"),
            Ok(vec![(0.0, 3.0), (1.5, 7.0)])
        );
        for text in ["at_s,cost_ms\r1,x", "at_s,cost_ms\n1,\"1,357\""] {
            assert_eq!(rows(text).unwrap_err(), "row 2: cost_ms has to be a plain number, 0 or more");
        }
    }
}
