//! Arguments of `job`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use wardkeep_config::queues;
use wardkeep_console::operator::options::duration;
use wardkeep_proto::v1::JobRate;
use wardkeep_report::format::capital_m;

use crate::cli::args::NO_REQUEST;

/// Subcommands of `job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Store a call to any unary gRPC method; a node carries it out as soon as one is ready
    #[command(after_help = "When the ID is printed, the job is on disk.\n\nExamples:\n  \
        wardkeep job add acme.Thumbs/Render '{\"photo\": 17}' --wait\n  \
        wardkeep job add acme.Thumbs/Render '{\"photo\": 17}' --in 5m --key photo-17\n  \
        wardkeep job add acme.Thumbs/Render --each photos.jsonl --queue import --priority batch")]
    Add(JobAddArgs),
    /// List jobs, the newest first
    #[command(after_help = "Example:\n  wardkeep job ls --state dead,failed")]
    Ls(JobListArgs),
    /// Show one job, and its reply if it is done
    Show {
        /// ID of the job, or its beginning
        id: String,
    },
    /// Run jobs again, even those that are done; running ones are left alone
    #[command(
        after_help = "With --queue and without --state, these are the failed, dead and held jobs.\n\nExample:\n  \
        wardkeep job retry --queue import --state dead"
    )]
    Retry(JobTargets),
    /// Cancel jobs, including those that are running
    #[command(after_help = "Example:\n  wardkeep job cancel --queue import")]
    Cancel(JobTargets),
    /// Remove jobs that are done, dead or cancelled, with their requests and replies
    #[command(after_help = "Example:\n  wardkeep job purge --queue import --state done,cancelled")]
    Purge(JobMatchArgs),
    /// List queues, their limits, and how many jobs they have
    Queues,
    /// List the schedules of the supervisor's file, with their last result and their next time
    Schedules,
    /// Pause a queue: no more of its jobs start
    Pause {
        /// Name of the queue; without --queue, it is the service of the method
        queue: String,
    },
    /// Resume a paused queue
    Resume {
        /// Name of the queue
        queue: String,
    },
    /// Set a queue's concurrency, rate limit, tries, timeout and retention
    #[command(after_help = "Examples:\n  wardkeep job limit import --concurrency 4 --rate 100/m\n  \
        wardkeep job limit mail --tries 5 --try-timeout 30s --keep 7d")]
    Limit(JobLimitArgs),
}

/// Arguments of `job limit`.
#[derive(Args, Clone, Debug)]
pub struct JobLimitArgs {
    /// Name of the queue
    pub queue: String,
    /// How many of its jobs run at the same time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub concurrency: Option<u32>,
    /// How many of its jobs begin in a period: `100/s`, `20/5m`, or `off`
    #[arg(long, value_name = "N/PERIOD", value_parser = rate)]
    pub rate: Option<JobRate>,
    /// How many jobs with the same key begin in a period
    #[arg(long, value_name = "N/PERIOD", value_parser = rate)]
    pub key_rate: Option<JobRate>,
    /// How often each of its jobs may fail before it is dead [default: 25]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub tries: Option<u32>,
    /// How long each try may take, or `off` [default: off]
    #[arg(long, value_name = "DURATION", value_parser = time_or_off)]
    pub try_timeout: Option<Duration>,
    /// How long its jobs are kept after their end; dead ones at least 30 days [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    pub keep: Option<Duration>,
}

fn rate(text: &str) -> Result<JobRate, String> {
    capital_m(text).map_or_else(|| queues::rate(text), Err)
}

fn time_or_off(text: &str) -> Result<Duration, String> {
    if text == "off" { Ok(Duration::ZERO) } else { delay(text) }
}

fn delay(text: &str) -> Result<Duration, String> {
    capital_m(text).map_or_else(|| duration(text), Err)
}

/// Arguments of `job add`.
#[derive(Args, Debug)]
pub struct JobAddArgs {
    /// The method: SERVICE/METHOD
    pub method: String,
    /// The request as JSON; `-` reads it from standard input
    #[arg(default_value = NO_REQUEST, hide_default_value = true)]
    pub json: String,
    /// Add one job for each line of this file; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "key", "wait"])]
    pub each: Option<std::path::PathBuf>,
    /// With --each: leave out the first N requests
    #[arg(long, value_name = "N", requires = "each")]
    pub skip: Option<usize>,
    /// Idempotency key, a UUID or any text: if you repeat the command with it, no job is added twice
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Do not begin before this time has passed
    #[arg(long = "in", value_name = "DURATION", value_parser = delay)]
    pub delay: Option<Duration>,
    /// Replaces a job for this method with the same key, if that is still waiting
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub key: String,
    /// Name of its queue; you can pause a queue, and limit it [default: the service]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub queue: String,
    /// Jobs with a higher priority begin first
    #[arg(long, value_enum, default_value_t = JobPriorityArg::Normal)]
    pub priority: JobPriorityArg,
    /// The method may be carried out more than once, although it is not declared idempotent
    #[arg(long)]
    pub repeatable: bool,
    /// How often it may fail before it is dead [default: as its queue says]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub tries: Option<u32>,
    /// How long each try may take [default: as its queue says]
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    pub try_timeout: Option<Duration>,
    /// How long it is kept after its end [default: as its queue says]
    #[arg(long, value_name = "DURATION", value_parser = delay)]
    pub keep: Option<Duration>,
    /// Wait for the reply, at most for --timeout, and print it
    #[arg(long)]
    pub wait: bool,
}

/// Chooses jobs.
#[derive(Args, Debug)]
pub struct JobFilter {
    /// Only jobs in this state; can be repeated
    #[arg(long, value_enum, value_name = "STATE", value_delimiter = ',')]
    pub state: Vec<JobStateArg>,
    /// Only jobs of this queue
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub queue: String,
}

/// Arguments of `job ls`.
#[derive(Args, Debug)]
pub struct JobListArgs {
    /// Which jobs to list.
    #[command(flatten)]
    pub filter: JobFilter,
    /// Maximum number of jobs to list
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// List all of them
    #[arg(long, conflicts_with = "limit")]
    pub all: bool,
}

/// All jobs that match a filter, for a change.
#[derive(Args, Debug)]
pub struct JobMatchArgs {
    /// Which jobs to change.
    #[command(flatten)]
    pub filter: JobFilter,
    /// Include jobs that must not be repeated and whose outcome is unknown
    #[arg(long)]
    pub include_unknown: bool,
    /// Skip the confirmation prompt
    #[arg(short = 'y', long)]
    pub yes: bool,
}

/// Jobs to change: by their IDs, or by a filter.
#[derive(Args, Debug)]
pub struct JobTargets {
    /// IDs of jobs, or their beginnings
    #[arg(value_name = "ID", required_unless_present_any = ["state", "queue"], conflicts_with_all = ["state", "queue"])]
    pub ids: Vec<String>,
    /// Otherwise.
    #[command(flatten)]
    pub matching: JobMatchArgs,
}

/// Priorities of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum JobPriorityArg {
    /// Before all others.
    Critical,
    /// The default.
    Normal,
    /// After all others.
    Batch,
}

/// States of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum JobStateArg {
    /// It has not begun yet.
    Waiting,
    /// A node works on it.
    Running,
    /// It has failed, and will be tried again.
    Failed,
    /// It was carried out.
    Done,
    /// It has failed, and is not tried again.
    Dead,
    /// It was cancelled.
    Cancelled,
    /// It is from a backup, may have run since, and must not be repeated.
    Held,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_it_is_shown_and_months_are_never_taken_for_minutes() {
        assert_eq!(delay("5M").unwrap_err(), "M means months; write 5m for minutes, or 5months for months");
        assert_eq!(rate("9/M").unwrap_err(), "M means months; write 9/m for minutes, or 9/months for months");
        let mut dice = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let time = Duration::from_nanos(dice.u64(1..3_000) * 10_u64.pow(dice.u32(..14)));
            assert_eq!(delay(&humantime::format_duration(time).to_string()), Ok(time));
            let parts = ["0", "5", "18446744073709551615", "M", "m", "s", "y", "ms", "-", ".", " ", "ü"];
            let text: String = (0..dice.u8(..6)).filter_map(|_| dice.choice(parts)).collect();
            if let Ok(time) = delay(&text) {
                assert!(!text.contains('M') && !time.is_zero() && time.as_secs() <= 366 * 86_400, "{text:?}");
            }
        }
    }
}
