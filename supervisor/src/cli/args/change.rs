//! Arguments of commands that change something, and of those that take any name.

use clap::{Args, Subcommand};

/// Commands that take any name and find out what it belongs to: `restart NAME` restarts a node or a ward.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Show a node, ward, group or error
    #[command(hide = true)]
    Show {
        /// Name, or a unique prefix; for an error, its ID
        name: String,
    },
    /// Start wards that are stopped or quarantined
    #[command(hide = true)]
    Start(Target),
    /// Stop wards; they stay stopped
    #[command(hide = true)]
    Stop(Target),
    /// Restart nodes or wards
    #[command(hide = true)]
    Restart(Target),
}

/// Nodes or wards to change.
#[derive(Args, Debug)]
pub struct Target {
    /// Names of nodes or wards, or unique prefixes
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Options of every change.
    #[command(flatten)]
    pub change: Change,
}

/// Options of every change.
#[derive(Args, Clone, Debug, Default)]
pub struct Change {
    /// Reason to record in the history
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub reason: String,
    /// Return at once, without waiting for the change to take effect
    #[arg(long)]
    pub detach: bool,
    /// Skip the confirmation prompt
    #[arg(short = 'y', long)]
    pub yes: bool,
}
