//! Tables for people: no borders, no wider than the terminal, and colour only for states.
//!
//! If a table is too wide, columns are left out, the least important first, and a note names them. Only the
//! last column is wrapped, between words. If there is no room for it beside the other columns, its text goes
//! below the row. `-o wide` leaves nothing out.

use textwrap::core::display_width;
use wardkeep_report::{format::one_line, words::Tone};

use crate::operator::{
    options::Format,
    out::{Out, wrapped},
};

/// Spaces between columns, and before text below its row.
const GAP: usize = 2;

/// Minimum width of a wrapped last column, unless its text is shorter.
const MIN_TEXT: usize = 20;

/// A word longer than this (a path, an ID) may be broken, so that no column has to be left out for it.
const MAX_WORD: usize = 24;

/// The text in the colour of a tone, for a terminal.
pub fn painted(text: &str, tone: Tone) -> String {
    let colour = match tone {
        Tone::Plain => return text.to_owned(),
        Tone::Good => 32,
        Tone::Warn => 33,
        Tone::Bad => 31,
    };
    format!("\u{1b}[{colour}m{text}\u{1b}[0m")
}

/// One cell.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    pub text: String,
    pub tone: Tone,
}

impl Cell {
    /// A cell with a tone.
    pub fn toned(text: &str, tone: Tone) -> Self {
        Self { text: one_line(text), tone }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::toned(text.as_ref(), Tone::Plain)
    }
}

/// A table. Add rows, then [`render`](Self::render) it.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) heading: Vec<Cell>,
    pub rows: Vec<Vec<Cell>>,
    optional: &'static [&'static str],
    wide_only: &'static [&'static str],
    min_widths: Vec<usize>,
    is_continued: bool,
}

/// The columns to show, and their widths.
struct Layout {
    /// Index and width of each column.
    columns: Vec<(usize, usize)>,
    /// Index and width of the column whose text goes below the row.
    below: Option<(usize, usize)>,
    left_out: Vec<&'static str>,
}

impl Table {
    /// A table with a heading.
    pub fn new<const N: usize>(heading: [&str; N]) -> Self {
        Self { heading: heading.map(Cell::from).into(), ..Self::default() }
    }

    /// A table without a heading.
    pub fn bare() -> Self {
        Self::default()
    }

    /// Columns that may be left out if the terminal is too narrow, in this order.
    pub fn optional(self, names: &'static [&'static str]) -> Self {
        Self { optional: names, ..self }
    }

    /// Columns that only `-o wide` shows.
    pub fn wide_only(self, names: &'static [&'static str]) -> Self {
        Self { wide_only: names, ..self }
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [Cell; N]) {
        self.rows.push(cells.into());
    }

    /// Adds a row with a name and a value, unless the value is empty.
    pub fn fact(&mut self, name: &str, value: impl Into<Cell>) {
        let value = value.into();
        if !value.text.is_empty() {
            self.row([name.into(), value]);
        }
    }

    /// Sets minimum widths for the first columns, so that tables printed one after the other line up.
    pub fn at_least(&mut self, widths: &[usize]) {
        self.min_widths = widths.to_vec();
    }

    /// Leaves out the heading and the note, which an earlier table has had.
    pub fn continues(&mut self) {
        self.is_continued = true;
    }

    /// Formats the table for the width and colours of `out`. Each line ends with a newline.
    pub fn render(&self, out: &Out) -> String {
        let layout = self.layout(out.width.map(usize::from), out.format == Format::Wide);
        let mut text = String::new();
        if !self.heading.is_empty() && !self.is_continued {
            write(&mut text, &self.heading, &layout.columns, false);
        }
        for row in &self.rows {
            write(&mut text, row, &layout.columns, out.colour);
            if let Some((i, width)) = layout.below
                && let Some(cell) = row.get(i).filter(|cell| !cell.text.is_empty())
            {
                for line in wrapped(&cell.text, width) {
                    text.push_str(&format!("{:GAP$}{line}\n", ""));
                }
            }
        }
        if !layout.left_out.is_empty() && !self.is_continued {
            let names = layout.left_out.join(", ");
            text.push_str(&out.paragraph(&format!("(left out: {names}; -o wide shows all)"), 0));
        }
        text
    }

    fn columns(&self) -> usize {
        self.rows.iter().map(Vec::len).chain([self.heading.len()]).max().unwrap_or(0)
    }

    fn cells(&self, i: usize) -> impl Iterator<Item = &Cell> {
        self.rows.iter().filter_map(move |row| row.get(i))
    }

    fn place(&self, name: &str) -> Option<usize> {
        self.heading.iter().position(|cell| cell.text == name)
    }

    /// Width that shows every cell of a column on one line.
    fn needed(&self, i: usize) -> usize {
        let widths = self.cells(i).chain(self.heading.get(i)).map(|cell| display_width(&cell.text));
        widths.chain(self.min_widths.get(i).copied()).max().unwrap_or(0)
    }

    /// Minimum width of a column that may be wrapped between words.
    fn min_width(&self, i: usize) -> usize {
        let words = self.cells(i).chain(self.heading.get(i)).flat_map(|cell| cell.text.split(' '));
        let longest = words.map(display_width).max().unwrap_or(0).min(MAX_WORD);
        longest.max(self.needed(i).min(MIN_TEXT))
    }

    fn layout(&self, width: Option<usize>, wide: bool) -> Layout {
        let wide_only: Vec<_> = self.wide_only.iter().filter_map(|name| self.place(name)).collect();
        // Columns with only empty cells are not shown.
        let has_text = |i: &usize| !wide_only.contains(i) && self.cells(*i).any(|cell| !cell.text.is_empty());
        let all = 0..self.columns();
        let shown: Vec<usize> = all.filter(|i| wide || self.rows.is_empty() || has_text(i)).collect();
        let natural = |shown: &[usize]| shown.iter().map(|i| (*i, self.needed(*i))).collect::<Vec<_>>();
        let whole = |shown| Layout { columns: natural(shown), below: None, left_out: Vec::new() };
        let (Some(width), Some((last, others))) = (width, shown.split_last()) else { return whole(&shown) };
        let taken = |others: &[usize]| others.iter().map(|i| self.needed(*i) + GAP).sum::<usize>();
        let beside = |shown: &[usize]| {
            let (last, others) = shown.split_last()?;
            width.checked_sub(taken(others)).filter(|rest| *rest >= self.min_width(*last))
        };
        if wide && beside(&shown).is_none() {
            // `-o wide` never leaves out columns. The terminal wraps lines that are too long.
            return whole(&shown);
        }
        let (fewer, left_out) = self.leave_out(&shown, |shown| beside(shown).is_some());
        if let Some(rest) = beside(&fewer) {
            let mut columns = natural(&fewer);
            if let Some((_, last)) = columns.last_mut() {
                *last = rest.min(*last);
            }
            return Layout { columns, below: None, left_out };
        }
        let is_text = self.needed(*last) > MIN_TEXT && !others.is_empty();
        let below = is_text.then(|| (*last, width.saturating_sub(GAP).max(1)));
        let beside = if is_text { others } else { &shown };
        let (fewer, left_out) = self.leave_out(beside, |shown| taken(shown) <= width + GAP);
        let mut columns = natural(&fewer);
        // If names are still too long, the widest column is narrowed and its words are broken.
        let excess = taken(&fewer).saturating_sub(width + GAP);
        if let Some((_, widest)) = columns.iter_mut().max_by_key(|(_, width)| *width) {
            *widest = widest.saturating_sub(excess).max(1);
        }
        Layout { columns, below, left_out }
    }

    /// Leaves out optional columns until the others fit. Returns the remaining columns and the names of those
    /// left out.
    fn leave_out(&self, shown: &[usize], fits: impl Fn(&[usize]) -> bool) -> (Vec<usize>, Vec<&'static str>) {
        let (mut shown, mut left_out) = (shown.to_vec(), Vec::new());
        for name in self.optional {
            if fits(&shown) {
                break;
            }
            if let Some(at) = shown.iter().position(|i| self.place(name) == Some(*i)) {
                shown.remove(at);
                left_out.push(*name);
            }
        }
        (shown, left_out)
    }
}

fn write(text: &mut String, row: &[Cell], columns: &[(usize, usize)], colour: bool) {
    let cells: Vec<_> = columns
        .iter()
        .filter_map(|(i, width)| row.get(*i).map(|cell| (cell.tone, *width, wrapped(&cell.text, *width))))
        .collect();
    let height = cells.iter().map(|(.., lines)| lines.len()).max().unwrap_or(0);
    for n in 0..height {
        // Padding is written only if text follows it, so lines have no trailing spaces.
        let mut padding = 0;
        for (tone, width, lines) in &cells {
            let part = lines.get(n).map_or("", String::as_str);
            if !part.is_empty() {
                text.push_str(&" ".repeat(std::mem::take(&mut padding)));
                text.push_str(&painted(part, if colour { *tone } else { Tone::Plain }));
            }
            padding += width.saturating_sub(display_width(part)) + GAP;
        }
        text.push('\n');
    }
}

/// A state as a table cell.
pub fn state_cell((word, tone): (impl AsRef<str>, Tone)) -> Cell {
    Cell::toned(&word.as_ref().replace('_', "-"), tone)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn out(width: Option<u16>, colour: bool) -> Out {
        Out { format: Format::Table, width, colour, terminal: colour }
    }

    fn sample() -> Table {
        let mut table = Table::new(["NAME", "KIND", "STATE", "AGE", "NOTE"]).optional(&["AGE", "KIND"]);
        let running = Cell::toned("running", Tone::Good);
        table.row(["a".into(), "task".into(), running, "2h".into(), "x\u{1b}[2J\n y".into()]);
        let waiting = Cell::toned("backoff", Tone::Bad);
        table.row(["long-name".into(), "service".into(), waiting, "5m".into(), "word ".repeat(30).into()]);
        table
    }

    #[test]
    fn columns_line_up_and_nothing_is_cut_when_piped() {
        let text = sample().render(&out(None, false));
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 3);
        assert_eq!(lines[0], "NAME       KIND     STATE    AGE  NOTE");
        assert_eq!(lines[1], "a          task     running  2h   x  y");
        assert!(lines[2].len() > 150);
    }

    #[test]
    fn a_narrow_terminal_gets_fewer_columns_and_is_told_which_are_missing() {
        let lines = |width| {
            let text = sample().render(&out(Some(width), false));
            assert!(text.lines().all(|l| l.chars().count() <= usize::from(width)), "{text}");
            text.lines().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(lines(80)[0], "NAME       KIND     STATE    AGE  NOTE");
        assert_eq!(lines(50)[0], "NAME       KIND     STATE    NOTE");
        let narrow = lines(42);
        assert_eq!(narrow[0], "NAME       STATE    NOTE");
        assert_eq!(narrow[2], "long-name  backoff  word word word word");
        assert_eq!(narrow.last().unwrap(), "(left out: AGE, KIND; -o wide shows all)");
        // Text that does not fit beside the other columns goes below the row, in whole words.
        let narrowest = lines(30);
        assert_eq!(narrowest[..3], ["NAME       KIND     STATE", "a          task     running", "  x  y"]);
        assert_eq!(narrowest[4], "  word word word word word");
    }

    #[test]
    fn wide_shows_all_columns_on_any_terminal() {
        let wide = Out { format: Format::Wide, ..out(Some(30), false) };
        let table = || sample().wide_only(&["KIND"]);
        assert!(table().render(&wide).starts_with("NAME       KIND     STATE    AGE  NOTE\n"));
        assert!(table().render(&out(None, false)).starts_with("NAME       STATE    AGE  NOTE\n"));
    }

    #[test]
    fn a_column_with_nothing_in_it_is_not_shown() {
        let mut table = Table::new(["NAME", "MEMORY", "NOTE"]);
        table.row(["a".into(), "".into(), "b".into()]);
        assert_eq!(table.render(&out(Some(80), false)), "NAME  NOTE\na     b\n");
    }

    #[test]
    fn only_the_state_is_coloured_and_colour_moves_nothing() {
        let plain = sample().render(&out(Some(80), false));
        let coloured = sample().render(&out(Some(80), true));
        assert!(
            coloured.contains("\u{1b}[32mrunning\u{1b}[0m")
                && coloured.contains("\u{1b}[31mbackoff\u{1b}[0m")
        );
        let escapes = ["\u{1b}[32m", "\u{1b}[31m", "\u{1b}[0m"];
        assert_eq!(escapes.iter().fold(coloured, |text, escape| text.replace(escape, "")), plain);
    }

    #[test]
    fn a_name_is_broken_only_if_no_column_can_go() {
        let render = |name: &str| {
            let mut table = Table::new(["NAME", "STATE", "NOTE"]);
            table.row([name.into(), "quarantined".into(), "word ".repeat(9).into()]);
            table.render(&out(Some(44), false))
        };
        assert!(render("trigram").contains("trigram  quarantined  word word"));
        assert!(render("trigram-6cde1fd178cf").contains("trigram-6cde1fd178cf  quarantined\n  word word"));
        let long = render(&"n".repeat(60));
        assert!(long.contains("  quarantined\n") && long.lines().all(|l| l.len() <= 44), "{long}");
    }
}
