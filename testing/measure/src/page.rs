//! Writes `docs/benchmarks.md` from the results, a page with the tables of each subject, and the figures of the README.

use std::{fmt::Write as _, fs, io};

use crate::{
    readme,
    report::{self, Report, Spread, Table},
    summary,
};

const PAGE: &str = "docs/benchmarks.md";
const README: &str = "README.md";

const HEAD: &str = "\
# Benchmarks

`cargo measure` compares wardkeep with its peers. The figures are medians from one machine, and yours will differ, so look at
the ratios. Each link leads to the method, the machine, the date and the spread.
";

const HOW_TO_READ: &str = "
## How to read the tables

* The rows of a table are measured in turns, in several rounds. A figure is the median of the rounds, with the lowest and the
  highest in brackets.
* The last column compares each row with the baseline, by the first column of the table. If other columns are compared, too,
  their headings say so.
* The clock has steps of about 0.01 µs and takes 0.02 µs itself. Below 0.1 µs, a figure only says that something is very fast.
* The [glossary](reference/glossary.md) explains terms such as ward, hedging and step-down.
* [End to end](benchmarks/end-to-end.md) and [Faults](benchmarks/faults.md) have the figures of other scripts.
* `cargo measure` generates the rest from `bench/results/*.json`, so edits here are lost.
";

/// Writes the pages again from these results.
///
/// # Errors
/// Fails if a file cannot be written, or the README has no place for the figures.
pub fn write(reports: &[Report]) -> io::Result<()> {
    render(reports)?.into_iter().try_for_each(|(path, text)| fs::write(report::path(&path), text))
}

/// The path and the text of each page.
fn render(reports: &[Report]) -> io::Result<Vec<(String, String)>> {
    let mut overview = HEAD.to_owned();
    // Writing to a string cannot fail.
    let _ = summary::write(&mut overview, reports);
    let _ = subjects(&mut overview, reports);
    overview.push_str(HOW_TO_READ);

    let readme = readme::with_figures(&fs::read_to_string(report::path(README))?, reports)?;
    let mut pages = vec![(PAGE.to_owned(), overview), (README.to_owned(), readme)];
    for report in reports {
        pages.push((format!("docs/benchmarks/{}.md", report.group), of_group(report)));
    }
    Ok(pages)
}

/// Lists the other pages.
fn subjects(page: &mut String, reports: &[Report]) -> std::fmt::Result {
    writeln!(page, "\n## All measurements\n\n| subject | goals met | measured |\n|---|--:|---|")?;
    for Report { title, group, goals, machine, .. } in reports {
        let met = goals.iter().filter(|goal| goal.met).count();
        let met = if goals.is_empty() { "—".to_owned() } else { format!("{met} of {}", goals.len()) };
        writeln!(page, "| [{title}](benchmarks/{group}.md) | {met} | {} |", machine.date)?;
    }
    Ok(())
}

/// The page of one group.
pub fn of_group(report: &Report) -> String {
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _ = group(&mut page, report);
    page
}

fn group(page: &mut String, report: &Report) -> std::fmt::Result {
    let machine = &report.machine;
    let versions: Vec<_> =
        machine.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
    writeln!(page, "# {}\n", report.title)?;
    writeln!(
        page,
        "`{}` generates this page. See [how to read its tables](../benchmarks.md#how-to-read-the-tables).\n",
        report.command
    )?;
    writeln!(
        page,
        "{}: {}, {} cores, {} GiB; load average before: {:.1}; {} rounds. {}.",
        machine.date,
        machine.system,
        machine.cores,
        machine.memory_gib,
        machine.load_before,
        report.rounds,
        versions.join(", "),
    )?;
    if machine.load_before > machine.cores as f32 {
        writeln!(
            page,
            "\nThe machine was busy with other work. Times are longer and rates are lower than on an idle machine, and \
            they vary more from run to run than the brackets show."
        )?;
    }
    let drawn = report.curves.first().unwrap_or(&report.tables[0].name);
    writeln!(page, "\n![{drawn}]({}.svg)", report.group)?;
    if !report.goals.is_empty() {
        writeln!(page, "\nGoals:\n")?;
    }
    for goal in &report.goals {
        writeln!(page, "* {}: {}.", if goal.met { "Met" } else { "**Missed**" }, goal.what)?;
    }
    for it in &report.tables {
        table(page, it, &report.command)?;
    }
    for note in &report.notes {
        writeln!(page, "\n{note}")?;
    }
    Ok(())
}

fn table(page: &mut String, table: &Table, command: &str) -> std::fmt::Result {
    writeln!(page, "\n## {}\n\n{} (`{command}`)\n", table.name, table.about)?;
    let mut columns = table.columns.clone();
    let is_compared = !table.baseline.is_empty();
    columns.extend(is_compared.then(|| format!("relative to *{}*", table.baseline)));
    let also = table.also.iter().filter_map(|&column| table.columns.get(column));
    columns.extend(also.map(|column| {
        let column = column.rsplit_once(" in ").map_or(column.as_str(), |(column, _)| column);
        format!("{column}, relative to *{}*", table.baseline)
    }));
    writeln!(page, "| | {} |", columns.join(" | "))?;
    writeln!(page, "|---|{}", "---:|".repeat(columns.len()))?;
    for row in &table.rows {
        let ratios = is_compared.then_some(row.ratio).into_iter().chain(row.also.iter().copied());
        let ratio = |it| if row.name == table.baseline { "1".to_owned() } else { cell(it) };
        let cells: Vec<_> = row.cells.iter().copied().map(cell).chain(ratios.map(ratio)).collect();
        writeln!(page, "| {} | {} |", row.name, cells.join(" | "))?;
    }
    Ok(())
}

fn cell(it: Option<Spread>) -> String {
    it.map_or("—".to_owned(), |spread| spread.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_agree_with_the_results() {
        let reports = report::load().unwrap();
        if std::env::var_os("WARDKEEP_WRITE_DOCS").is_some() {
            write(&reports).unwrap();
        }
        for (path, text) in render(&reports).unwrap() {
            let page = fs::read_to_string(report::path(&path)).unwrap_or_default();
            assert!(page == text, "{path} is out of date; run this test with WARDKEEP_WRITE_DOCS=1");
        }
    }
}
