//! Arguments of `ward`.

use std::ffi::OsString;

use clap::{Args, Subcommand};

use crate::cli::args::{
    change::Change,
    list::{ListArgs, OfNodes},
};

/// Subcommands of `ward`.
#[derive(Debug, Subcommand)]
pub enum WardCommand {
    /// List wards
    #[command(after_help = "MEMORY and CPU are measured for process wards only.\n\nExamples:\n  \
        wardkeep ward ls --node scan --state backoff,quarantined\n  wardkeep ward ls --sort restarts")]
    Ls(ListArgs),
    /// Show one ward
    Show {
        /// NODE/WARD, or WARD if only one node has it
        ward: String,
    },
    /// Start wards that are stopped or quarantined
    #[command(after_help = "Several wards start together.\n\nExamples:\n  \
        wardkeep ward start etcd --all\n  wardkeep ward start search -l zone=eu-1")]
    Start(WardTarget),
    /// Stop wards; they stay stopped until you start them
    Stop(WardTarget),
    /// Print the latest output of process wards (external programs)
    #[command(after_help = "-o name prints the lines without time and incarnation.\n\nExamples:\n  \
        wardkeep ward logs -f\n  wardkeep ward logs vacuum -n 20\n  wardkeep ward logs vacuum --since 1d\n  wardkeep ward logs trigram/vacuum -f -o jsonl")]
    Logs(LogsArgs),
    /// Restart wards
    #[command(
        after_help = "Wards that are down start first, together. Those that run then restart one by one. If one \
        fails, no further wards are restarted.\n\nExamples:\n  \
        wardkeep ward restart trigram/search --reason 'clear its cache'\n  \
        wardkeep ward restart etcd --all --together"
    )]
    Restart(WardRestart),
    /// Unblock requests that all nodes refuse because they crashed processes
    #[command(
        after_help = "`wardkeep status` lists such requests. After 10 minutes they are accepted again anyway.\n\n\
        Example:\n  wardkeep ward unblock trigram/search --reason 'fixed in 1.4'"
    )]
    Unblock(WardTarget),
}

/// Arguments of `ward logs`.
#[derive(Args, Debug)]
pub struct LogsArgs {
    /// NODE/WARD, or WARD for all nodes that have it [default: all wards, merged by time]
    pub ward: Option<String>,
    /// Limits it to some nodes.
    #[command(flatten)]
    pub of: super::OfNodes,
    /// Begin at this time, also with lines that the node has on disk: 1d, 10m or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = super::events::since)]
    pub since: Option<super::Since>,
    /// Keep printing new lines until Ctrl-C, also after restarts
    #[arg(short = 'f', long)]
    pub follow: bool,
    /// Begin with the newest N lines of each ward on each node
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
}

/// Arguments of `run`.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// The name of a ward in the project's file
    pub ward: String,
    /// The program and its arguments. No shell reads them
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<OsString>,
}

/// The wards to change.
#[derive(Args, Debug)]
pub struct WardTarget {
    /// NODE/WARD, or WARD; if several nodes have it, add --all, --node or --label
    #[arg(required = true, value_name = "WARD")]
    pub wards: Vec<String>,
    /// On all nodes that have the ward
    #[arg(long)]
    pub all: bool,
    /// Limits the change to some nodes.
    #[command(flatten)]
    pub of: OfNodes,
    /// Options of every change.
    #[command(flatten)]
    pub change: Change,
}

/// Arguments of `ward restart`.
#[derive(Args, Debug)]
pub struct WardRestart {
    /// The wards to restart.
    #[command(flatten)]
    pub target: WardTarget,
    /// Restart all of them at the same time, not one by one
    #[arg(long)]
    pub together: bool,
    /// Start the release in the files even if a deploy has rejected it
    #[arg(long)]
    pub force: bool,
    /// For a ward with `stop_first = false`: stop its only copy first if there is no memory for a second one
    #[arg(long)]
    pub stop_first: bool,
}
