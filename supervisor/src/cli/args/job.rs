//! Arguments of `job`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use wardkeep_proto::v1::JobRate;

use crate::{cli::args::NO_REQUEST, operator::options::duration, report::format::capital_m};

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
    Retry {
        /// IDs of jobs, or their beginnings
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// End jobs; what is running is cancelled
    Cancel {
        /// IDs of jobs, or their beginnings
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// List queues, their limits, and how many jobs they have
    Queues,
    /// Let no more jobs of a queue begin
    Pause {
        /// Name of the queue; without --queue, it is the service of the method
        queue: String,
    },
    /// Let the jobs of a paused queue begin again
    Resume {
        /// Name of the queue
        queue: String,
    },
    /// Limit how many jobs of a queue run at the same time, or begin in a period
    #[command(after_help = "Example:\n  wardkeep job limit import --concurrency 4 --rate 100/m")]
    Limit(JobLimitArgs),
}

/// Arguments of `job limit`.
#[derive(Args, Debug)]
pub struct JobLimitArgs {
    /// Name of the queue
    pub queue: String,
    /// How many of its jobs run at the same time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub concurrency: Option<u32>,
    /// How many of its jobs begin in a period: `100/s`, `20/5m`, or `off`
    #[arg(long, value_name = "N/PERIOD", value_parser = rate)]
    pub rate: Option<JobRate>,
    /// The same for jobs with the same key
    #[arg(long, value_name = "N/PERIOD", value_parser = rate)]
    pub key_rate: Option<JobRate>,
}

/// Reads `100/s`, `20/5m` or `off`.
fn rate(text: &str) -> Result<JobRate, String> {
    if text == "off" {
        return Ok(JobRate::default());
    }
    let (jobs, per) = text.split_once('/').ok_or("write it like 100/s or 20/5m")?;
    let jobs = jobs.parse().ok().filter(|jobs| *jobs > 0).ok_or("it must begin with a number above 0")?;
    let per = if per.starts_with(|c: char| c.is_ascii_digit()) { per.to_owned() } else { format!("1{per}") };
    Ok(JobRate { jobs, per: Some(wardkeep_proto::duration(duration(&per)?)) })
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
    /// Wait for the reply, at most for --timeout, and print it
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `job ls`.
#[derive(Args, Debug)]
pub struct JobListArgs {
    /// Only jobs in this state; can be repeated
    #[arg(long, value_enum, value_name = "STATE", value_delimiter = ',')]
    pub state: Vec<JobStateArg>,
    /// Only jobs of this queue
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub queue: String,
    /// Most jobs to list
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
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
}
