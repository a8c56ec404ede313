//! `cargo days`: plays ordinary days through wardkeep and through a least-connections balancer, in simulated time.

mod control;
mod engine;
mod habits;
mod network;
mod processes;
mod score;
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
use wardkeep_measure::days::{Day, Replay};

use self::{
    score::{Score, Summary},
    way::Way,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Plays ordinary days through wardkeep and through a least-connections balancer, in simulated time.
///
/// Prints the days on which wardkeep is worse. Exits with 1 if it misses a goal.
#[derive(Parser)]
struct Args {
    /// The number of days.
    #[arg(long, default_value_t = 100)]
    days: usize,
    /// The seed of the first day.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// What is compared with the control.
    #[arg(long, value_delimiter = ',', default_value = "up,proxy")]
    ways: Vec<Way>,
    /// Play only the days whose description has this text, such as "long polls".
    #[arg(long, default_value = "")]
    only: String,
    /// Print every day.
    #[arg(long)]
    all: bool,
    /// Take the days from a CSV file with the columns at_s and cost_ms.
    #[arg(long)]
    trace: Option<PathBuf>,
    #[command(flatten)]
    replay: Replay,
}

fn generate(seed: u64) -> Result<Day> {
    let mut day = Day::generate(seed);
    habits::add(&mut day, seed);
    with_deadlines(day, seed)
}

fn with_deadlines(mut day: Day, seed: u64) -> Result<Day> {
    day.add_deadlines(seed, &Way::Yesterday.play(&day)?.replies);
    Ok(day)
}

fn compare(number: u64, day: &Day, way: Way) -> Result<Score> {
    Ok(Score::new(number, day, way.play(day)?, &Way::Control.play(day)?))
}

/// Plays the days on all cores.
fn compare_all(days: &[(u64, Day)], way: Way) -> Result<Vec<Score>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut scores = Vec::new();
        while let Some((number, day)) = days.get(next.fetch_add(1, Relaxed)) {
            if stderr().is_terminal() {
                eprint!("{way:?}: {} of {}\r", next.load(Relaxed).min(days.len()), days.len());
            }
            scores.push((number, compare(*number, day, way)));
        }
        scores
    };
    let cores = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        let mut scores = Vec::new();
        for thread in Vec::from_iter((0..cores).map(|_| scope.spawn(work))) {
            scores.extend(thread.join().map_err(|_| "a day has panicked")?);
        }
        scores.sort_by_key(|(number, _)| *number);
        scores.into_iter().map(|(_, score)| score).collect()
    })
}

/// Returns whether all goals are met.
fn run(args: &Args) -> Result<bool> {
    let mut days: Vec<(u64, Day)> = match &args.trace {
        Some(file) => (0..).zip(args.replay.days(file)?).take(args.days).collect(),
        None => {
            (args.seed..).take(args.days).map(|seed| Ok((seed, generate(seed)?))).collect::<Result<_>>()?
        }
    };
    days.retain(|(_, day)| day.to_string().contains(&args.only));
    if days.is_empty() {
        return Err("there is no day to play; raise --days, or change --only".into());
    }

    let mut meets_goals = true;
    for way in &args.ways {
        let scores = compare_all(&days, *way)?;
        writeln!(stdout(), "{way:?}, {} days beside the control\n{}", scores.len(), Summary(&scores))?;
        for score in
            scores.iter().filter(|it| args.all || it.does_harm() || it.alarm.is_some() || it.is_worse())
        {
            writeln!(stdout(), "  {score}")?;
        }
        meets_goals &= Summary(&scores).meets_goals();
    }
    Ok(meets_goals)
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
