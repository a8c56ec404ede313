//! Arguments of `config`.

use clap::Subcommand;
use wardkeep_config::schema::FileKind;

use crate::cli::args::change::Change;

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Read configuration files again, show what has changed, and apply it
    #[command(after_help = "Only wards that have changed are restarted, one by one.\nA file with an error \
        changes nothing.\n\nExamples:\n  \
        wardkeep config apply --dry-run\n  wardkeep config apply trigram -y --reason 'more threads'\n  \
        wardkeep config apply supervisor")]
    Apply {
        /// `supervisor`, or names of nodes [default: all that have a configuration file]
        #[arg(value_name = "supervisor|NODE")]
        targets: Vec<String>,
        /// Show what would change, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// First try each changed program with `serve`, as `wardkeep deploy` does, then apply the rest
        #[arg(long, conflicts_with_all = ["dry_run", "detach"])]
        trial: bool,
        /// Also apply changes that lead to a release that a deploy has rejected
        #[arg(long)]
        force: bool,
        /// For a ward with `stop_first = false`: stop its only copy first if there is no memory for a second one
        #[arg(long)]
        stop_first: bool,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
    /// Print the JSON Schema of a kind of file, for editors
    #[command(
        after_help = "Examples:\n  wardkeep config schema > wardkeep.schema.json\n  wardkeep config schema node"
    )]
    Schema {
        /// The kind of file
        #[arg(value_enum, default_value = "up")]
        kind: FileKind,
    },
}
