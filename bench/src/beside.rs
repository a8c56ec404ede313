//! Measures several things in turns, so that other work on the machine affects all of them alike.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use crate::report::{Row, Spread, Table};

/// One of the things that are compared. A round returns one value for each column of the table. NaN means
/// that a column makes no sense.
pub struct Contestant<'a> {
    name: String,
    round: Box<dyn FnMut() -> Vec<f64> + 'a>,
}

impl<'a> Contestant<'a> {
    pub fn new(name: impl Into<String>, round: impl FnMut() -> Vec<f64> + 'a) -> Self {
        Self { name: name.into(), round: Box::new(round) }
    }

    /// Runs one round.
    pub fn round(&mut self) -> Vec<f64> {
        (self.round)()
    }

    /// Times many calls one by one. The columns are [`LATENCY`]. The results of the calls are dropped outside
    /// of the measured time.
    pub fn timed<O>(name: impl Into<String>, mut call: impl FnMut() -> O + 'a) -> Self {
        Self::timed_with(name, || (), move |()| call())
    }

    /// The same for calls that consume a value, which is prepared outside of the measured time.
    pub fn timed_with<I, O>(
        name: impl Into<String>,
        mut prepare: impl FnMut() -> I + 'a,
        mut call: impl FnMut(I) -> O + 'a,
    ) -> Self {
        Self::new(name, move || {
            let mut took: Vec<f64> = (0..CALLS)
                .map(|_| {
                    let input = black_box(prepare());
                    let begin = Instant::now();
                    let output = call(input);
                    let took = begin.elapsed();
                    drop(black_box(output));
                    took.as_nanos() as f64 / 1_000.0
                })
                .collect();
            took.sort_by(f64::total_cmp);
            vec![took[CALLS / 2], took[CALLS * 99 / 100]]
        })
    }
}

/// Calls in a round.
const CALLS: usize = 10_000;
/// The columns of things that are timed call by call.
pub const LATENCY: [&str; 2] = ["p50 in µs", "p99 in µs"];

/// Runs all contestants in turns. Each round starts with another one. The first round is a warm-up and does
/// not count.
pub fn side_by_side(
    about: (&str, &str),
    columns: &[&str],
    baseline: &str,
    rounds: usize,
    contestants: Vec<Contestant<'_>>,
) -> Table {
    side_by_side_in(about, (columns, &[]), baseline, rounds, contestants)
}

/// The same, but compares further columns with the baseline's, not only the first.
pub fn side_by_side_in(
    about: (&str, &str),
    columns: (&[&str], &[usize]),
    baseline: &str,
    rounds: usize,
    contestants: Vec<Contestant<'_>>,
) -> Table {
    compare(about, columns, baseline, (rounds, 1), contestants)
}

/// How long a contestant of [`in_short_turns`] runs at a time.
pub const TURN: Duration = Duration::from_millis(150);
const TURNS: usize = 11;

/// The same for differences of a few percent. The speed of a shared machine changes by more than that from
/// one second to the next. So each round has many short turns, and a turn is compared with the baseline's
/// turn beside it.
pub fn in_short_turns(
    (name, about): (&str, &str),
    columns: (&[&str], &[usize]),
    baseline: &str,
    rounds: usize,
    contestants: Vec<Contestant<'_>>,
) -> Table {
    let about = format!("{about} A round is the median of {TURNS} turns of {} ms.", TURN.as_millis());
    compare((name, &about), columns, baseline, (rounds, TURNS), contestants)
}

fn compare(
    (name, about): (&str, &str),
    (columns, also): (&[&str], &[usize]),
    baseline: &str,
    (rounds, turns): (usize, usize),
    mut contestants: Vec<Contestant<'_>>,
) -> Table {
    let many = contestants.len();
    eprintln!("{name}: warming up");
    contestants.iter_mut().for_each(|contestant| drop(contestant.round()));
    // For each contestant, the figures of all its turns.
    let mut seen = vec![Vec::new(); many];
    for turn in 0..rounds * turns {
        if turn % turns == 0 {
            eprintln!("{name}: round {} of {rounds}", turn / turns + 1);
        }
        for at in (0..many).map(|place| (turn + 1 + place) % many) {
            seen[at].push(contestants[at].round());
        }
    }
    let base = contestants
        .iter()
        .position(|it| it.name == baseline)
        .expect("the baseline is one of the contestants");
    let over_rounds = |of_turns: Vec<f64>| {
        let rounds = of_turns.chunks(turns).map(|round| round.iter().copied().filter(|it| !it.is_nan()));
        Spread::of(rounds.filter_map(Spread::of).map(|round| round.median))
    };
    let cell = |at: usize, column: usize| over_rounds(seen[at].iter().map(|turn| turn[column]).collect());
    let ratio = |at: usize, column: usize| {
        let pairs = seen[at].iter().zip(&seen[base]).filter(|_| at != base);
        over_rounds(pairs.map(|(it, base)| it[column] / base[column]).collect())
    };
    let rows = (0..many).map(|at| Row {
        name: contestants[at].name.clone(),
        cells: (0..columns.len()).map(|column| cell(at, column)).collect(),
        ratio: ratio(at, 0),
        also: also.iter().map(|&column| ratio(at, column)).collect(),
    });
    let rows: Vec<Row> = rows.collect();
    for row in &rows {
        let cells = row.cells.iter().map(|cell| cell.map_or("-".into(), |it| format!("{:.3}", it.median)));
        eprintln!("  {:50} {}", row.name, cells.collect::<Vec<String>>().join("  "));
    }
    let columns = columns.iter().map(|&column| column.to_owned()).collect();
    let (name, about, baseline) = (name.to_owned(), about.to_owned(), baseline.to_owned());
    Table { name, about, columns, baseline, also: also.to_vec(), rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_of_all_rounds_but_the_first_and_ratios_are_taken_round_by_round() {
        let mut round = 0.0;
        let base = Contestant::new("base", || {
            round += 1.0;
            vec![if round == 1.0 { 1e9 } else { round }, 1.0]
        });
        let twice = Contestant::new("twice", || vec![4.0, 3.0]);
        let table = side_by_side_in(("t", ""), (&["n", "m"], &[1]), "base", 3, vec![base, twice]);
        let base = table.rows[0].cells[0].unwrap();
        assert_eq!((base.lowest, base.median, base.highest), (2.0, 3.0, 4.0));
        let ratio = table.rows[1].ratio.unwrap();
        assert_eq!((ratio.lowest, ratio.highest), (1.0, 2.0));
        assert_eq!((table.ratio("twice", 0).lowest, table.ratio("twice", 1).median), (1.0, 3.0));
        assert!(table.rows[0].ratio.is_none());
    }

    #[test]
    fn short_turns_are_not_fooled_by_a_machine_that_slows_down() {
        let speed = std::cell::Cell::new(1_000.0);
        let of = |share: f64| {
            speed.set(speed.get() - 1.0);
            vec![speed.get() * share]
        };
        let contestants = vec![Contestant::new("base", || of(1.0)), Contestant::new("half", || of(0.5))];
        let ratio = in_short_turns(("t", ""), (&["n"], &[]), "base", 5, contestants).ratio("half", 0);
        assert!(ratio.lowest > 0.499 && ratio.highest < 0.501, "{ratio}");
    }
}
