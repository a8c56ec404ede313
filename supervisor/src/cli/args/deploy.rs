//! Arguments of `deploy`.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use crate::cli::args::{change::Change, list::OfNodes};

/// Arguments of `deploy`.
#[derive(Args, Clone, Debug, Default)]
// The command that a report suggests may be added to one that has some of its flags.
#[command(args_override_self = true)]
pub struct DeployArgs {
    /// The ward to deploy: a program with `serve`. Without it, --node names a node that was started with WARDKEEP_TRIAL=1
    #[arg(value_name = "WARD", required_unless_present = "node")]
    pub ward: Option<String>,
    /// Limits the deploy to some nodes.
    #[command(flatten)]
    pub of: OfNodes,
    /// Stop the deploy in progress. If there is none, roll back the last deploy
    #[arg(long, conflicts_with_all = ["accept_changes", "diff", "expect_change", "shadow", "requests", "calls", "within", "warm_up", "allow_unproven", "watch", "release", "image"])]
    pub undo: bool,
    /// Undo the last deploy that has passed, even if a later one was stopped
    #[arg(long, requires = "undo")]
    pub further: bool,
    /// Accept all that has changed in the replies, and nothing that is broken
    #[arg(long)]
    pub accept_changes: bool,
    /// Show an example of each group of differences. It has contents of real replies
    #[arg(long, conflicts_with = "detach")]
    pub diff: bool,
    /// A difference that is intended: SERVICE/METHOD, or with :FIELD, :@status or :@latency; a field such as acme.Thumb.width; or @memory. Can be repeated
    #[arg(long, value_name = "CHANGE")]
    pub expect_change: Vec<String>,
    /// Also shadow this unary method. Both releases then carry out each call; can be repeated
    #[arg(long, value_name = "SERVICE/METHOD")]
    pub shadow: Vec<String>,
    /// Repeat these calls during the trial. For HTTP, a path or URL on each line; for gRPC, {"method": ..., "request": ...}
    #[arg(long, value_name = "FILE", conflicts_with = "detach")]
    pub requests: Option<PathBuf>,
    /// How many calls have to be compared [default: 300]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub calls: Option<u32>,
    /// How long a stage may wait for its calls [default: 2m, or 10s with --allow-unproven]
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub within: Option<Duration>,
    /// Ignore the latency of a new process for this long after it starts [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = time)]
    pub warm_up: Option<Duration>,
    /// Roll out even if there are too few calls. A release that proves worse is still stopped
    #[arg(long)]
    pub allow_unproven: bool,
    /// Start the candidate even if there seems to be no memory for it beside the only copy
    #[arg(long, requires = "ward")]
    pub ignore_memory: bool,
    /// For containers: deploy this image, such as shop:1.4 [default: the name that they were made with]
    #[arg(long, value_name = "IMAGE", requires = "ward", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub image: Option<String>,
    /// Let old and new containers write to the service's volumes at the same time
    #[arg(long, requires = "ward")]
    pub share_volumes: bool,
    /// Wait this long after the rollout, and roll back if the release fails where the old one works [default: 10m, in the background]
    #[arg(long, value_name = "DURATION", value_parser = time, requires = "ward")]
    pub watch: Option<Duration>,
    /// A name for the new release. Nodes that join later know it by WARDKEEP_RELEASE=NAME
    #[arg(long, value_name = "NAME", requires = "ward")]
    pub release: Option<String>,
    /// Options of every change.
    #[command(flatten)]
    pub change: Change,
}

fn time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let is_short = time <= Duration::from_hours(24);
    is_short.then_some(time).ok_or_else(|| "it can be a day at most; minutes are written 5m".to_owned())
}
