//! Arguments of `node`.

use std::time::Duration;

use clap::{Args, Subcommand};
use wardkeep_console::operator::options::duration;

use crate::cli::args::{change::Change, list::ListArgs};

/// Subcommands of `node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes
    #[command(after_help = "MEMORY and CPU are the sums of the node's process wards.\n\nExamples:\n  \
        wardkeep node ls --state missing\n  wardkeep node ls -l zone=eu-1 --sort memory")]
    Ls(ListArgs),
    /// Show one node and its wards
    Show {
        /// Name of the node, or a unique prefix
        node: String,
    },
    /// Restart nodes: drain each one, then start its process again with the same PID
    #[command(
        after_help = "Nodes restart one by one, or in batches (--batch). If one fails, no further nodes \
        are restarted.\nIf a node does not answer within 5s, its launcher restarts it, if it has one.\n\n\
        Examples:\n  wardkeep node restart trigram\n  \
        wardkeep node restart scan trigram sqlite -y --reason 'new build'\n  \
        wardkeep node restart --all --batch 2 --pause 30s"
    )]
    Restart {
        /// Names of nodes, or unique prefixes
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        nodes: Vec<String>,
        /// All connected nodes
        #[arg(long)]
        all: bool,
        /// Number of nodes to restart at the same time
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        batch: u16,
        /// Pause between batches
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        pause: Option<Duration>,
        /// Keep a drained node drained after its restart
        #[arg(long)]
        keep_drain: bool,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
        /// Time limit of the drain.
        #[command(flatten)]
        drain: DrainLimit,
    },
    /// Take a node out of service: it takes no new calls and finishes those it has
    Drain {
        /// Name of the node, or a unique prefix
        node: String,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
        /// Time limit of the drain.
        #[command(flatten)]
        drain: DrainLimit,
    },
    /// Put a drained node back into service
    Undrain {
        /// Name of the node, or a unique prefix
        node: String,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
    /// Take a machine out of the fleet for good: drain it, revoke its certificate, and forget it
    #[command(after_help = "Run it on the machine of a supervisor. The machine may be dead.\n\n\
        Example:\n  wardkeep node remove web3")]
    Remove {
        /// Name of the node, or a unique prefix
        node: String,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
        /// Skip the confirmation prompt
        #[arg(short = 'y', long)]
        yes: bool,
        /// Time limit of the drain.
        #[command(flatten)]
        drain: DrainLimit,
    },
    /// Remove nodes that will not come back from the list
    #[command(after_help = "Only nodes that are missing or have left can be removed.\n\nExamples:\n  \
        wardkeep node forget scan\n  wardkeep node forget --left -y")]
    Forget {
        /// Names of nodes, or unique prefixes
        #[arg(required_unless_present = "left", conflicts_with = "left")]
        nodes: Vec<String>,
        /// All nodes that have left (were shut down cleanly)
        #[arg(long)]
        left: bool,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
}

/// Time limit of a drain.
#[derive(Args, Clone, Debug, Default)]
pub struct DrainLimit {
    /// How long work in progress may take to finish [default: the longest grace of a ward, plus 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub drain_timeout: Option<Duration>,
}
