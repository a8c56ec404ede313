//! Runs measurements in a process of their own: this program again, with the job in an environment variable.

use std::{
    env,
    process::{Child, Command},
};

const JOB: &str = "WARDKEEP_BENCH_JOB";

/// The job of this process and its arguments, if it was started for one.
pub fn job() -> Option<(String, Vec<String>)> {
    let job = env::var(JOB).ok()?;
    let mut words = job.split(' ').map(str::to_owned);
    Some((words.next()?, words.collect()))
}

/// A command that runs a job.
pub fn command(job: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("the path of this program is known"));
    command.env(JOB, job);
    command
}

/// Runs a job and returns the values that it prints.
pub fn figures(job: &str) -> Vec<f64> {
    figures_of(command(job))
}

/// Runs a program and returns the values that it prints.
pub fn figures_of(mut command: Command) -> Vec<f64> {
    let output = command.output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let figures: Option<Vec<f64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    match figures.filter(|figures| !figures.is_empty() && output.status.success()) {
        Some(figures) => figures,
        None => panic!("{command:?} printed {text:?} and {}", String::from_utf8_lossy(&output.stderr)),
    }
}

/// Prints the values of a job.
pub fn print(figures: &[f64]) {
    println!("{}", figures.iter().map(f64::to_string).collect::<Vec<_>>().join(" "));
}

/// A process that is killed when this is dropped.
pub struct Killed(pub Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
