//! `cargo days`: scores the help and the harm of wardkeep on pairs of a calm and a troubled day, in simulated time.

mod control;
mod engine;
mod habits;
mod help;
mod network;
mod pair;
mod processes;
mod record;
mod repeatable;
mod score;
mod stage;
mod summary;
#[cfg(test)]
mod tests;
mod visitors;
mod way;

use std::{
    io::{IsTerminal as _, Write as _, stderr, stdout},
    path::PathBuf,
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

use clap::Parser;
use wardkeep_measure::days::Replay;

use self::{
    pair::{Pair, Played},
    summary::Summary,
    way::Way,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Plays calm days and their troubled twins through wardkeep and through a least-connections balancer, in simulated time.
///
/// Prints the days on which wardkeep is worse. Exits with 1 if it misses a goal.
#[derive(Parser)]
struct Args {
    /// The number of pairs.
    #[arg(long, default_value_t = 100)]
    days: usize,
    /// The seed of the first day. With several, each is followed by so many days.
    #[arg(long, value_delimiter = ',', default_value = "0")]
    seed: Vec<u64>,
    /// What is compared with the control.
    #[arg(long, value_delimiter = ',', default_value = "up,proxy,client,hedged")]
    ways: Vec<Way>,
    /// Play only the days whose description has this text, such as "long polls".
    #[arg(long, default_value = "")]
    only: String,
    /// Print every day.
    #[arg(long)]
    all: bool,
    /// Fail if a figure is worse than in this file, and not if it misses a goal.
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Write the figures to this file, for --check.
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    record: Option<PathBuf>,
    #[arg(long, hide = true)]
    child: bool,
    /// Take the days from a CSV file with the columns at_s and cost_ms.
    #[arg(long)]
    trace: Option<PathBuf>,
    #[command(flatten)]
    replay: Replay,
}

/// Prints the ways on which a pair has gone badly, or `all`.
fn print_pair(ways: &[Played], all: bool) -> std::io::Result<()> {
    let mut out = stdout().lock();
    for Played { way, score, trouble, help, .. } in ways {
        if all || score.does_harm() || score.is_worse() || !help.is_enough() {
            writeln!(out, "{way:?}, {score}")?;
            trouble.iter().try_for_each(|trouble| writeln!(out, "    with {trouble}: {help}"))?;
        }
    }
    Ok(())
}

/// Plays the pairs on all cores. Each is printed when it ends, as a thousand take an hour.
fn play_all(pairs: &[Pair], args: &Args) -> Result<Vec<Played>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut played = Vec::new();
        while let Some(pair) = pairs.get(next.fetch_add(1, Relaxed)) {
            if stderr().is_terminal() {
                eprint!("{} of {}\r", next.load(Relaxed).min(pairs.len()), pairs.len());
            }
            let ways = pair.play(&args.ways).and_then(|ways| {
                print_pair(&ways, args.all)?;
                Ok(ways)
            });
            played.push((pair.number, ways));
        }
        played
    };
    let cores = thread::available_parallelism()?.get();
    let mut played = Vec::new();
    thread::scope(|scope| {
        for thread in Vec::from_iter((0..cores).map(|_| scope.spawn(work))) {
            played.extend(thread.join().map_err(|_| "a day has panicked")?);
        }
        Result::Ok(())
    })?;

    played.sort_by_key(|(number, _)| *number);
    let mut all = Vec::new();
    for (number, ways) in played {
        all.extend(ways.map_err(|error| format!("day {number}: {error}"))?);
    }
    Ok(all)
}

/// Returns whether all goals are met.
fn run(args: &Args) -> Result<bool> {
    if args.child {
        return repeatable::run_child().map(|()| true);
    }
    let mut pairs: Vec<Pair> = match &args.trace {
        Some(file) => {
            (0..).zip(args.replay.days(file)?).take(args.days).map(|(n, day)| Pair::of(n, day)).collect()
        }
        None => {
            let seeds = args.seed.iter().flat_map(|first| (*first..).take(args.days));
            seeds.map(Pair::generate).collect::<Result<_>>()?
        }
    };
    pairs.retain(|pair| pair.troubled.to_string().contains(&args.only));
    let played = play_all(&pairs, args)?;
    if played.is_empty() {
        return Err("there is no day to play; raise --days, or change --only".into());
    }

    let ways = args.ways.iter().filter(|way| played.iter().any(|day| day.way == **way));
    let summaries = Vec::from_iter(ways.map(|way| Summary::new(*way, &played)));
    for summary in &summaries {
        writeln!(stdout(), "\n{summary}")?;
    }
    if let Some(file) = &args.record {
        return record::write(file, &summaries).map(|()| true);
    }
    if let Some(file) = &args.check {
        let regressions = record::regressions(file, &summaries)?;
        regressions.iter().try_for_each(|line| writeln!(stdout(), "{line}"))?;
        return Ok(regressions.is_empty());
    }
    Ok(summaries.iter().all(Summary::meets_goals))
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
