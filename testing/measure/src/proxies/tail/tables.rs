//! The tables and the goals of a field.

use super::{Field, Figures, Played};
use crate::{
    proxies::{
        Rig,
        trouble::{self, Trouble},
        way::{DEADLINE, Way},
    },
    report::{Goal, Report, Row, Table, number},
};

/// The name of a figure, its unit, and how to get it.
type Figure = (&'static str, &'static str, fn(&Figures) -> f64);

const FIGURES: [Figure; 4] = [
    ("p99.9", " in ms", |it| it.p999),
    ("p99", " in ms", |it| it.p99),
    ("failed calls", "", |it| it.failed),
    ("extra work", " in %", |it| it.extra_work),
];

/// Shows progress.
pub(super) fn print_row(row: &Played, ways: &[Way]) {
    for way in ways {
        let cells = FIGURES.iter().filter_map(|(name, _, figure)| {
            Some(format!("{name} {:20}", row.spread(*way, *figure)?.to_string()))
        });
        eprintln!("  {:24}{}", way.name(), String::from_iter(cells).trim_end());
    }
}

pub(super) fn add(rig: &Rig, field: &Field, rows: &[Played], report: &mut Report) {
    let calls = number(rig.calls.into());
    let method = format!(
        "Each figure is the median of {} seeds. A run has {calls} calls after 2 s of warm-up, and new processes. Ways run at the same \
        time as far as the CPU allows, each with its own servers. Calls arrive at random, and are timed from when they were due. A call \
        that fails counts with its deadline of 1 s. {} {}",
        rig.seeds,
        trouble::ABOUT,
        field.about
    );
    let abouts = [
        method,
        "The same runs.".to_owned(),
        format!("The same runs, of {calls} calls."),
        "The time for which servers have worked on further attempts of calls, as a share of that on first attempts.".to_owned(),
    ];
    for ((what, unit, figure), about) in FIGURES.into_iter().zip(abouts) {
        let columns = field.ways().iter().map(|way| format!("{}{unit}", way.name())).collect();
        let rows = rows
            .iter()
            .map(|row| Row::plain(row.name, field.ways().iter().map(|way| row.spread(*way, figure))));
        report.tables.push(Table::plain(format!("{}: {what}", field.name), about, columns, rows));
    }

    let (overload, below): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.trouble == Trouble::Overload);
    report.tables.extend(overload.iter().map(|row| overload_table(field, row)));
    for &way in field.ours {
        let goals = [tail_goal(field, way, &below), failure_goal(way, &below), work_goal(way, &below)];
        let goals = goals.into_iter().chain(overload.iter().map(|row| overload_goal(field, way, row)));
        report.goals.extend(
            goals.flatten().map(|goal| Goal {
                what: format!("{}, *{}*: {}", field.name, way.name(), goal.what),
                ..goal
            }),
        );
    }
}

fn tail_goal(field: &Field, way: Way, rows: &[&Played]) -> Option<Goal> {
    let most = if way.races() { 0.5 } else { 0.85 };
    let mut ratios =
        Vec::from_iter(rows.iter().filter_map(|row| Some((row.ratio(way, field.peers)?, row.name))));
    ratios.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (worst, name) = *ratios.last()?;
    let (median, _) = ratios[ratios.len() / 2];
    let what = format!(
        "the p99.9 is at most {most} of the row's best peer in the median of {} rows below capacity, and 1.1 in the worst: \
        {median:.2}, and {worst:.2} in *{name}*",
        ratios.len()
    );
    Some(Goal { what, met: median <= most && worst <= 1.1 })
}

fn failure_goal(way: Way, rows: &[&Played]) -> Option<Goal> {
    let most =
        rows.iter().filter_map(|row| Some(row.spread(way, |it| it.failed)?.highest)).reduce(f64::max)?;
    Some(Goal { what: format!("below capacity, no call fails: at most {most} in a run"), met: most == 0.0 })
}

/// Racing pays with work on purpose.
fn work_goal(way: Way, rows: &[&Played]) -> Option<Goal> {
    if way.races() {
        return None;
    }
    let most = |can_help: bool| {
        let rows = rows.iter().filter(|row| row.trouble.can_hedges_help() == can_help);
        rows.filter_map(|row| row.median(way, |it| it.extra_work)).reduce(f64::max)
    };
    let (in_vain, elsewhere) = (most(false)?, most(true)?);
    let what = format!(
        "extra work is at most 5 % where it cannot help, and 20 % elsewhere: {in_vain:.1} % and {elsewhere:.1} %"
    );
    Some(Goal { what, met: in_vain <= 5.0 && elsewhere <= 20.0 })
}

fn overload_table(field: &Field, row: &Played) -> Table {
    let of = |way: Way| {
        let cells = [row.spread(way, |it| it.settled_successes)?, row.spread(way, |it| it.settled_p99)?];
        Some(Row::plain(way.name(), cells.map(Some)))
    };
    Table::plain(
        format!("{}: lasting overload", field.name),
        "The runs with 125 % load, from 5 s after their start until 1 s before their end. About 80 % of the calls can succeed.".to_owned(),
        vec!["successes in %".to_owned(), "their p99 in ms".to_owned()],
        field.ways().into_iter().filter_map(of),
    )
}

fn overload_goal(field: &Field, way: Way, row: &Played) -> Option<Goal> {
    let successes = |way| row.median(way, |it| it.settled_successes);
    let best = field.peers.iter().filter_map(|peer| successes(*peer)).reduce(f64::max)?;
    let (ours, p99) = (successes(way)?, row.median(way, |it| it.settled_p99)?);
    let what = format!(
        "under a lasting overload, it has at least 0.9 of the best peer's successes, and a p99 of at most a third of the deadline: \
        {ours:.0} % beside {best:.0} %, and {p99:.0} ms"
    );
    Some(Goal { what, met: ours >= best * 0.9 && p99 <= DEADLINE.as_secs_f64() * 1e3 / 3.0 })
}

#[cfg(test)]
mod tests {
    use super::{super::PROXIES, *};

    #[test]
    fn the_tail_is_the_median_seed_beside_the_best_peer_of_its_row() {
        let run = |way, p999| {
            (
                way,
                Figures {
                    p999,
                    p99: 0.0,
                    failed: 0.0,
                    extra_work: 0.0,
                    settled_successes: 0.0,
                    settled_p99: 0.0,
                },
            )
        };
        let row = |name, ours: [f64; 3]| {
            let peers = [run(Way::Nginx, 20.0), run(Way::HaProxy, 10.0), run(Way::EnvoyRacing, 1.0)];
            Played { trouble: Trouble::Calm, name, runs: [ours.map(|it| run(Way::Up, it)), peers].concat() }
        };
        let rows = [row("a", [5.0, 900.0, 4.0]), row("b", [8.0; 3]), row("c", [12.0, 12.0, 1.0])];
        let goal = tail_goal(&PROXIES, Way::Up, &rows.each_ref()).unwrap();
        assert!(goal.what.ends_with("0.80, and 1.20 in *c*") && !goal.met, "{}", goal.what);
    }
}
