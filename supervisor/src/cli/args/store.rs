//! Arguments of `store`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
pub use wardkeep_config::file::StoreArgs;

/// Subcommands of `store`.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Write history, jobs and certificate authority to standard output
    #[command(
        after_help = "Supervisors can keep running. The authority is left out unless you name a secret.\n\n\
        Examples:\n  wardkeep store export --data-dir data > backup.jsonl\n  \
        wardkeep store export --store postgres://wardkeep@db/fleet | gzip > backup.jsonl.gz"
    )]
    Export(TransferArgs),
    /// Import an export from standard input into an empty store, completely or not at all
    #[command(
        after_help = "No supervisor may use the store meanwhile. Waiting jobs that must not be repeated are held, \
        unless you move a stopped data directory of this machine.\n\n\
        Example:\n  wardkeep store export --data-dir data |\n    wardkeep store import --store postgres://wardkeep@db/fleet"
    )]
    Import {
        /// The store.
        #[command(flatten)]
        to: TransferArgs,
        /// Do not hold any jobs. Use it only if no supervisor has used the exported store since the export, and none will
        #[arg(long)]
        no_hold: bool,
    },
}

/// The store of an export or an import.
#[derive(Args, Clone, Debug)]
pub struct TransferArgs {
    /// Data directory of a supervisor. It takes precedence over --store
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Otherwise.
    #[command(flatten)]
    pub store: StoreArgs,
}
