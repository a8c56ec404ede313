//! Runs simulated worlds, each in its own process, several at a time.

use std::{
    ops::RangeInclusive,
    process::{Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use wardkeep_node::testing::Flaw;

use super::cluster;

/// The seed of the world that a process simulates.
const SEED: &str = "WARDKEEP_SEED";
/// A deliberate bug in its nodes, if any.
const FLAW: &str = "WARDKEEP_FLAW";
/// Set in processes that simulate one world for a test. These report a broken promise instead of failing.
const ALONE: &str = "WARDKEEP_ONE_WORLD";
/// Prefix of the lines of a trace on stdout.
const MARK: &str = "|";

pub struct Outcome {
    pub seed: u64,
    pub trace: String,
    pub broken: Option<String>,
}

pub fn count(variable: &str, unless: u64) -> u64 {
    std::env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(unless)
}

/// How many worlds run at a time.
pub fn workers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The seeds to run: `WARDKEEP_SEED` alone if it is set, else as many as `WARDKEEP_SEEDS` says.
pub fn seeds() -> RangeInclusiveOfSeeds {
    match std::env::var(SEED).ok().and_then(|seed| seed.parse().ok()) {
        Some(seed) => RangeInclusiveOfSeeds(seed..=seed),
        None => {
            let first = count("WARDKEEP_FIRST_SEED", 1);
            let many = count("WARDKEEP_SEEDS", if cfg!(debug_assertions) { 4 } else { 300 });
            RangeInclusiveOfSeeds(first..=first + many - 1)
        }
    }
}

pub struct RangeInclusiveOfSeeds(RangeInclusive<u64>);

impl RangeInclusiveOfSeeds {
    pub fn len(&self) -> u64 {
        self.0.end() - self.0.start() + 1
    }
}

/// Runs the worlds of these seeds, and returns those in which a promise was broken. Stops after ten.
pub fn broken_worlds(seeds: RangeInclusiveOfSeeds, flaw: Option<Flaw>, workers: usize) -> Vec<Outcome> {
    let (first, last) = (*seeds.0.start(), *seeds.0.end());
    let next = AtomicU64::new(first);
    let broken = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Relaxed);
                    if seed > last || broken.lock().unwrap().len() >= 10 {
                        return;
                    }
                    let outcome = run_in_process(seed, flaw);
                    if first == last {
                        println!("{}", outcome.trace);
                    }
                    if outcome.broken.is_some() {
                        broken.lock().unwrap().push(outcome);
                    }
                }
            });
        }
    });
    broken.into_inner().unwrap()
}

/// Returns the first seed whose world breaks a promise because of this flaw.
pub fn first_broken(mut seeds: RangeInclusive<u64>, flaw: Flaw) -> Option<(u64, String)> {
    seeds.find_map(|seed| run_in_process(seed, Some(flaw)).broken.map(|broken| (seed, broken)))
}

/// Simulates a world in another process.
pub fn run_in_process(seed: u64, flaw: Option<Flaw>) -> Outcome {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "a_world", "--nocapture", "--test-threads=1"]);
    command.env(SEED, seed.to_string()).env(ALONE, "1").stdin(Stdio::null());
    if let Some(flaw) = flaw {
        command.env(FLAW, format!("{flaw:?}"));
    }
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let trace: String =
        said.lines().filter_map(|line| line.strip_prefix(MARK)).map(|line| format!("{line}\n")).collect();
    let last = trace.lines().last().unwrap_or_default();
    let broken = match last.strip_prefix("END ") {
        Some("well") if output.status.success() => None,
        Some(broken) => Some(broken.to_owned()),
        None => Some(format!("it died: {} {}", output.status, String::from_utf8_lossy(&output.stderr))),
    };
    Outcome { seed, trace, broken }
}

/// Simulates the world that the environment selects, or that of seed 1.
pub fn run_here() {
    let seed = count(SEED, 1);
    let flaw = std::env::var(FLAW).ok().and_then(|flaw| match flaw.as_str() {
        "ForgetsEpochs" => Some(Flaw::ForgetsEpochs),
        "HurriesStops" => Some(Flaw::HurriesStops),
        _ => None,
    });
    let wants_logs = std::env::var("RUST_LOG").is_ok();
    if wants_logs {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
    }
    let story = std::thread::spawn(move || cluster::simulate(seed, flaw)).join().unwrap();
    let end = story.broken.as_deref().unwrap_or("well").replace('\n', " ");
    let mut text: String = story.trace.iter().map(|line| format!("{MARK}{line}\n")).collect();
    text.push_str(&format!("{MARK}END {end}\n"));
    // Print everything at once, so that no line of the test harness gets in between.
    print!("\n{text}");
    if std::env::var_os(ALONE).is_none() {
        assert_eq!(story.broken, None, "seed {seed}");
    }
}
