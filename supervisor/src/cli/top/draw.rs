//! Draws the screen of `top`.

use ratatui::{
    Frame,
    layout::{
        Constraint::{Fill, Length},
        Layout, Rect,
    },
    style::{Style, Stylize as _},
    text::{Line, Text},
    widgets::{Row, Table},
};
use wardkeep_console::{
    operator::out::wrapped,
    summary::{FIGURES, service_name, shape},
};
use wardkeep_report::{
    format::{age, leadership, now, one_line},
    services,
    words::{Tone, job_counts},
};

use crate::cli::top::screen::{Input, ORDERS, Screen, View};

/// From this width on, figures have a chart of the last hour, of [`CHART`] characters.
const WIDE: u16 = 140;
const CHART: u16 = 12;

/// Width of the columns for failures and latencies.
const RESULT: u16 = 6;

pub(super) fn draw(frame: &mut Frame<'_>, screen: &mut Screen) {
    let (area, width) = (frame.area(), usize::from(frame.area().width.max(8)));
    let (head, foot) = (head(screen, width, usize::from(area.height / 2)), foot(screen, width));
    let height = |lines: &[Line<'_>]| Length(u16::try_from(lines.len()).unwrap_or(u16::MAX));
    let [top, middle, bottom] = Layout::vertical([height(&head), Fill(1), height(&foot)]).areas(area);
    frame.render_widget(Text::from(head), top);
    frame.render_widget(Text::from(foot), bottom);
    screen.height = middle.height.saturating_sub(1).into();
    let title = match &screen.view {
        View::List => return list(frame, screen, middle),
        View::Story(name) if service_name(name).is_some() => format!("LATEST CALLS OF {name}"),
        View::Story(name) => format!("STORY OF {name}"),
        View::Logs(name) => format!("OUTPUT OF {name}"),
    };
    let title = if screen.below > 0 { format!("{title} (paused; End follows it again)") } else { title };
    let above = screen.text.lines().count().saturating_sub(screen.height + screen.below);
    let lines = screen.text.lines().skip(above).map(Line::from);
    frame.render_widget(Text::from_iter(std::iter::once(Line::from(title).bold()).chain(lines)), middle);
}

fn style(screen: &Screen, tone: Tone) -> Style {
    match tone {
        Tone::Good if screen.colour => Style::new().green(),
        Tone::Warn if screen.colour => Style::new().yellow(),
        Tone::Bad if screen.colour => Style::new().red(),
        _ => Style::new(),
    }
}

/// The sentence, and as many findings as fit into `room` lines.
fn head(screen: &Screen, width: usize, room: usize) -> Vec<Line<'static>> {
    let (summary, at) = (&screen.summary, now(&screen.summary.fleet));
    let item = |mark: &str, text: &str, style: Style| -> Vec<_> {
        let line = |(n, line)| Line::styled(format!("{} {line}", if n == 0 { mark } else { " " }), style);
        wrapped(text, width - 2).into_iter().take(3).enumerate().map(line).collect()
    };
    if let Some(why) = &screen.lost {
        let text = format!(
            "LOST THE SUPERVISOR. This screen is from {}. Connecting again: {why}",
            at.format("%F %T UTC")
        );
        return item(shape(Tone::Bad), &text, style(screen, Tone::Bad).bold().reversed());
    }
    let mut lines = item(shape(summary.tone), &summary.sentence, style(screen, summary.tone).bold());
    let mut left = if screen.view == View::List { summary.explained.len() + summary.more.len() } else { 0 };
    for it in summary.explained.iter().take(left) {
        let since = it.since.map_or_default(|since| format!(", down for {}", age(Some(since), at)));
        let mut next = item(shape(it.tone), &format!("{}{since}", it.finding.text), style(screen, it.tone));
        let details = it.evidence().into_iter().filter(|(_, text)| !it.finding.text.contains(text));
        let step = it.next.clone().filter(|_| it.tone == Tone::Bad || room > 15).map(|next| ("Next", next));
        next.extend(
            details
                .chain(step)
                .flat_map(|(label, text)| item(" ", &format!("{label}: {text}"), Style::new())),
        );
        if lines.len() + next.len() >= room {
            break;
        }
        lines.extend(next);
        left -= 1;
    }
    lines.extend((left > 0).then(|| format!("  {left} not shown: wardkeep status --all").into()));
    let queues = summary.fleet.supervisor.iter().flat_map(|it| &it.job_queues);
    lines.extend(job_counts(queues).map(|jobs| format!("  jobs: {jobs}").into()));
    let shared = summary.fleet.supervisor.iter().flat_map(|it| &it.leadership);
    lines.extend(shared.map(|it| format!("  {}", one_line(&leadership(it, now(&summary.fleet))[0])).into()));
    lines.push(Line::default());
    lines
}

fn foot(screen: &Screen, width: usize) -> Vec<Line<'static>> {
    let text = match &screen.input {
        Input::Question(action, name) => format!("{}? {} [y/N]", action.title(name), action.words()[2]),
        Input::Filter => format!("Filter by name or state: {}_", screen.filter),
        Input::Commands if !screen.message.is_empty() => screen.message.clone(),
        Input::Commands if screen.view != View::List => {
            "Esc back  ↑↓ scroll  Enter story  l logs  r restart  q quit".into()
        }
        Input::Commands => {
            let filter =
                if screen.filter.is_empty() { "/ filter".into() } else { format!("/{}", screen.filter) };
            format!(
                "↑↓ move  Enter story  l logs  r restart  s sort: {}  {filter}  q quit",
                ORDERS[screen.order]
            )
        }
    };
    wrapped(&text, width).into_iter().take(5).map(|line| Line::from(line).reversed()).collect()
}

fn list(frame: &mut Frame<'_>, screen: &mut Screen, area: Rect) {
    let (selected, all) = (screen.selected(), screen.rows.len());
    screen.first = screen
        .first
        .min(all.saturating_sub(screen.height))
        .max((selected + 1).saturating_sub(screen.height))
        .min(selected);
    let has_calls = screen.rows.iter().any(|row| !row.results[0].is_empty());
    let results =
        if has_calls { usize::from(area.width.saturating_sub(40) / (RESULT + 1)).min(3) } else { 0 };
    let room = area.width - results as u16 * (RESULT + 1);
    let is_wide = room >= WIDE;
    // Positions in `FIGURES`, the most important first.
    let mut figures = if has_calls { vec![3, 0, 2, 1] } else { vec![0, 1, 2, 3] };
    figures.truncate(usize::from(room.saturating_sub(36) / 10));
    figures.sort_unstable();
    let rows = screen.rows.iter().enumerate().skip(screen.first).take(screen.height).map(|(n, row)| {
        let (word, tone) =
            if screen.lost.is_some() { ("not known", Tone::Plain) } else { (&*row.state.0, row.state.1) };
        let name = format!("{} {}", if n == selected { ">" } else { " " }, row.name);
        let mut cells =
            vec![name.into(), Line::styled(format!("{} {word}", shape(tone)), style(screen, tone))];
        let series = screen.summary.series(&row.name);
        for ((_, write), value, series) in figures.iter().map(|i| (FIGURES[*i], row.figures[*i], series[*i]))
        {
            // Of a node, only its own memory is listed.
            let series = if value > 0.0 || row.name.contains('/') { series } else { &[] };
            let value = if value > 0.0 { write(value) } else { "-".into() };
            cells.push(
                Line::from(if is_wide { format!("{} {value:>8}", chart(series)) } else { value })
                    .right_aligned(),
            );
        }
        cells.extend(row.results[1..=results].iter().map(|text| Line::from(text.as_str()).right_aligned()));
        cells.push(row.note.as_str().into());
        Row::new(cells).style(if n == selected { Style::new().bold() } else { Style::new() })
    });
    let title = format!("  NAME ({} of {all})", all.min(selected + 1));
    let longest = screen.rows.iter().map(|row| row.name.len() + 2).fold(title.len(), usize::max);
    let mut widths = vec![15];
    widths.extend(std::iter::repeat_n(if is_wide { CHART + 10 } else { 9 }, figures.len()));
    widths.extend(std::iter::repeat_n(RESULT, results));
    let room = area.width.saturating_sub(widths.iter().map(|width| width + 1).sum());
    let name = room.min(u16::try_from(longest).unwrap_or(room));
    let widths = [name].into_iter().chain(widths).map(Length).chain((room > name + 12).then_some(Fill(1)));
    let titles = figures.iter().map(|i| ["RESTARTS", "OLDEST", "MEMORY", "CALLS/S"][*i]);
    let titles = titles.chain(services::FIGURES[1..=results].iter().copied());
    let heading = [title.into(), "STATE".into()]
        .into_iter()
        .chain(titles.map(|title| Line::from(title).right_aligned()))
        .chain(["NOTE".into()]);
    frame.render_widget(Table::new(rows, widths).header(Row::new(heading).bold()), area);
}

fn chart(values: &[f32]) -> String {
    let highest = |values: &[f32]| values.iter().copied().fold(0.0, f32::max);
    let bar = |part| "▁▂▃▄▅▆▇█".chars().nth((highest(part) / highest(values) * 7.0) as usize);
    values.rchunks(60 / usize::from(CHART)).rev().filter_map(bar).collect()
}
