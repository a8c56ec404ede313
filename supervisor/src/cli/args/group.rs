//! Arguments of `group`.

use clap::Subcommand;

use crate::cli::args::{change::Change, list::GroupListArgs};

/// Subcommands of `group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List groups
    Ls(GroupListArgs),
    /// Show one group
    Show {
        /// Name of the group, or a unique prefix
        group: String,
    },
    /// Start all wards of a group, one by one, after the group gave up or was stopped
    Start {
        /// Name of the group, or a unique prefix
        group: String,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
}
