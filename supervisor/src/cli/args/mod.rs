//! The command line as clap parses it. Doc comments on commands and options are their help texts. clap wraps
//! help to the terminal, so a paragraph of help has no line breaks.

mod call;
mod change;
mod config;
mod deploy;
mod error;
mod events;
mod group;
pub(super) mod help;
mod job;
pub(crate) mod list;
mod node;
mod requests;
pub(crate) mod serve;
pub(crate) mod store;
pub(crate) mod tls;
mod ward;
pub(crate) mod words;

use std::path::PathBuf;

pub use crate::cli::args::{
    call::{CallArgs, HealthArgs},
    change::{Change, Target, Verb},
    config::ConfigCommand,
    deploy::DeployArgs,
    error::ErrorCommand,
    events::{EventsArgs, ExplainArgs, Since},
    group::GroupCommand,
    job::{
        JobAddArgs, JobCommand, JobFilter, JobLimitArgs, JobListArgs, JobMatchArgs, JobPriorityArg,
        JobStateArg, JobTargets,
    },
    list::{ErrorListArgs, ErrorSort, GroupListArgs, GroupSort, ListArgs, OfNodes, Sort},
    node::{DrainLimit, NodeCommand},
    requests::RequestsArgs,
    serve::{JoiningArgs, LogArgs, LogFormat, ProxyArgs, Serve, ServeNode, ServeSupervisor, UpArgs},
    store::{StoreArgs, StoreCommand, TransferArgs},
    tls::{GrantArgs, JoinArgs, TlsCommand, TokenArgs},
    ward::{LogsArgs, RunArgs, WardCommand, WardRestart, WardTarget},
    words::understood,
};
use clap::{Parser, Subcommand};
pub use wardkeep_config::{proxy::PolicyArg, schema::FileKind};
pub use wardkeep_console::operator::options::{DEFAULT_SUPERVISOR, Format, Global};
use wardkeep_console::project;
pub use wardkeep_daemon::join_secrets::JoinSecret;

/// The commit is from `build.rs`.
pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WARDKEEP_BUILT_FROM"), ")");

const AFTER_HELP: &str = "\
You can shorten commands and names while they are unique: `wardkeep n ls`.
You can leave out `node` or `ward` with restart, start, stop, show and logs: `wardkeep restart NAME`.

Exit codes: 0 ok, 1 failed, 2 wrong usage or refused, 3 no supervisor (status), 4 not found, 5 unreachable, \
6 partly done, 7 not allowed, 8 not proven (deploy), 124 timeout, 130 interrupted.";

/// The request if none is given. The space tells it from a `{}` that the user has typed.
pub(crate) const NO_REQUEST: &str = "{} ";

/// Keeps gRPC and HTTP services answering, with self-healing, load balancing, hedging and canary deploys.
#[derive(Debug, Parser)]
#[command(name = "wardkeep", version = VERSION, after_help = AFTER_HELP, infer_subcommands = true)]
// Every command accepts the options for logs, because scripts may pass them. Only the help of `serve` shows
// them, because only daemons log.
#[command(mut_subcommands = serve::with_log_args_if_daemon)]
#[command(mut_arg("log_format", |arg| arg.hide(true)), mut_arg("verbose", |arg| arg.hide(true)))]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// How the daemons log.
    #[command(flatten)]
    pub log: LogArgs,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a service on this machine: supervised, hedged, and with a web UI
    #[command(
        after_help = "It runs a supervisor, a node and a proxy in one process, until Ctrl-C. History and releases \
        are kept in .wardkeep. Other commands in this folder reach it.\n\n\
        Examples:\n  wardkeep up --copies 3 --listen 127.0.0.1:50051 --safe '*/Get*' -- python app.py\n  \
        wardkeep up"
    )]
    Up(UpArgs),
    /// Stop the `wardkeep up` of this folder, and wait until it has ended
    #[command(
        after_help = "Requests in progress finish, and each program gets its grace.\n\nExample:\n  wardkeep down"
    )]
    Down,
    /// Write a wardkeep.toml for `wardkeep up`
    #[command(
        after_help = "It has the programs of your Procfile, if there is one here or in `current`.\n\nExample:\n  wardkeep init"
    )]
    Init,
    /// Run a command with the live release, folder, variables and user of a ward
    #[command(
        after_help = "It runs on this machine, with your terminal and your rights, also while the project is not up. \
        Exits as the command does, or with 126 or 127 if that cannot be started.\n\n\
        Examples:\n  wardkeep run web -- python manage.py shell\n  wardkeep run web -- sh -c 'psql $DATABASE_URL'"
    )]
    Run(RunArgs),
    /// Run a supervisor or a node
    #[command(subcommand)]
    Serve(Serve),
    /// Load-balance and hedge the calls of any client, on a local port
    #[command(
        after_help = "Point your gRPC or HTTP client at the proxy. It finds the nodes that offer a service, and \
        sends a call to more than one only if it may be repeated.\n\n\
        Examples:\n  wardkeep proxy\n  wardkeep proxy --policy all -n 3\n  \
        wardkeep proxy --config proxy.toml"
    )]
    Proxy(ProxyArgs),
    /// Show the whole fleet on one screen, problems first
    #[command(after_help = "Exits with 0 if all is well, 1 if not, 3 if no supervisor answers.\n\
        In a large fleet, healthy nodes and wards are only counted.\n\n\
        Examples:\n  wardkeep status\n  wardkeep status --all\n  wardkeep status -o json | jq .problems")]
    Status {
        /// List every node and ward, even in a large fleet
        #[arg(short = 'a', long)]
        all: bool,
    },
    /// Show which service calls which, and the cause of any trouble
    #[command(
        after_help = "Each line shows the calls a second, the failure rate and the median latency, as the caller \
        above it sees them.\n\n\
        Examples:\n  wardkeep graph\n  wardkeep graph -o json | jq .edges"
    )]
    Graph,
    /// Watch the fleet live in the terminal
    #[command(after_help = "The last line of the screen shows the keys.\n\nExamples:\n  wardkeep top")]
    Top,
    /// Watch and operate the fleet in a browser
    #[command(
        after_help = "Serves the web UI on this machine until Ctrl-C, and prints a link that works once. \
        Changes that you make there use your identity.\n\nExamples:\n  wardkeep web\n  wardkeep web --open"
    )]
    Web {
        /// Port on 127.0.0.1 [default: any free one]
        #[arg(long)]
        port: Option<u16>,
        /// Open the link in your browser
        #[arg(long)]
        open: bool,
    },
    /// List, show, restart, drain and forget nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// List, show, start, stop and restart wards, and read their logs
    #[command(subcommand)]
    Ward(WardCommand),
    /// List, show and start groups of wards
    #[command(subcommand)]
    Group(GroupCommand),
    /// Apply changed configuration files, and print their schemas
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Roll out a new release, and go back if it is worse than the old one
    #[command(
        after_help = "The new release is what a restart would pick up: new files, a moved link, an edited node \
        file. It first gets shadowed calls, then a small share of real calls as a canary, node by node.\n\
        Exits with 0 if it has passed, 1 if it was stopped, 8 if there were too few calls.\n\n\
        Examples:\n  wardkeep deploy thumbs\n  wardkeep deploy thumbs --diff\n  wardkeep deploy thumbs -y --accept-changes\n  \
        wardkeep deploy thumbs --release v1.4 --watch 10m\n  wardkeep deploy thumbs --undo\n  wardkeep deploy --node shop-4"
    )]
    Deploy(DeployArgs),
    /// Continue with the wardkeep that is installed now, while programs keep running
    #[command(
        after_help = "It upgrades `wardkeep up`, or each `wardkeep serve node` in turn. The new program checks the files \
        first. No port closes, and requests in progress get 30 s to finish.\n\
        SIGUSR2 does the same, also for `wardkeep proxy`.\n\n\
        Examples:\n  wardkeep upgrade\n  wardkeep upgrade shop-1 shop-2 -y"
    )]
    Upgrade {
        /// Names of nodes, or unique prefixes [default: all]
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
    /// List recent, slow and failed requests, and show the attempts of one
    #[command(
        after_help = "TOOK is the time until the reply began. QUEUED is the part of it that the request waited in \
        wardkeep, and not for your program.\n\n\
        Examples:\n  wardkeep requests --failed --since 5m\n  wardkeep requests shop --slow\n  \
        wardkeep requests -f --route /checkout\n  wardkeep requests 5e0c91d7"
    )]
    Requests(RequestsArgs),
    /// List errors, and look one up by its ID
    #[command(subcommand)]
    Error(ErrorCommand),
    /// Explain why a ward or node is in its state
    #[command(
        after_help = "Examples:\n  wardkeep explain trigram/search\n  wardkeep explain trigram --since 1h"
    )]
    Explain(ExplainArgs),
    /// List events, oldest first
    #[command(after_help = "Examples:\n  wardkeep events -n 20\n  wardkeep events --since 10m\n  \
        wardkeep events -f -o jsonl")]
    Events(EventsArgs),
    /// Call a gRPC method with JSON, through server reflection
    #[command(after_help = "Examples:\n  \
        wardkeep call my.Search/Find '{\"query\": \"fn main\"}' -n 3\n  \
        wardkeep call grpc.health.v1.Health/Check '{}' --address http://127.0.0.1:7500\n  \
        wardkeep call my.Search/Find - < request.json\n  \
        wardkeep call my.Search/Find --each queries.jsonl -j 64 > replies.jsonl")]
    Call(CallArgs),
    /// Add, list, show, retry and cancel jobs: calls that are stored until a node has carried them out
    #[command(subcommand)]
    Job(JobCommand),
    /// Manage the certificates with which machines trust each other
    Tls {
        /// What to do.
        #[command(subcommand)]
        command: TlsCommand,
        /// Where the authority is, if it is not in the directory with the certificate.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Back up history and jobs, restore them, or move them to PostgreSQL
    #[command(subcommand)]
    Store(StoreCommand),
    /// Get a certificate for this machine, with a token from `wardkeep tls token`
    #[command(after_help = "Examples:\n  wardkeep join wk1.AUTHORITY.SECRET@sup.example.com:7400\n  \
        wardkeep join TOKEN --name shop-1 --host shop-1.example.com")]
    Join(JoinArgs),
    /// Check the gRPC health of a server
    #[command(after_help = "Exits with 0 if it is serving, 1 if it is not, 5 if it cannot be reached.\n\n\
        Examples:\n  wardkeep health\n  \
        wardkeep health --address http://127.0.0.1:7500 --timeout 2s")]
    Health(HealthArgs),
    /// Print a completion script for your shell
    #[command(after_help = "Example:\n  source <(wardkeep completions bash)")]
    Completions {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
    /// Write man pages into a folder
    #[command(after_help = "Example:\n  wardkeep man-pages ~/.local/share/man/man1")]
    ManPages {
        /// The folder. It is created if it is missing
        dir: PathBuf,
    },
    /// Copy this program into a folder, for init containers: the image has no cp
    #[command(after_help = "Example:\n  wardkeep copy-to /shared")]
    CopyTo {
        /// The folder. It is created if it is missing
        dir: PathBuf,
    },
    /// Commands that work without `node` or `ward`.
    #[command(flatten)]
    Named(Verb),
}

impl Cli {
    /// Copies global options into the commands that need them: `--supervisor` into `serve node`.
    #[must_use]
    pub fn settled(mut self) -> Self {
        let tls_dir = self.global.tls_dir.get_or_insert_with(wardkeep_tls::default_dir);
        if self.global.supervisor.is_none()
            && !matches!(self.command, Command::Up(_) | Command::Serve(_))
            && let Some((_, Some(data))) = project::find_with_data()
            && let Some(own) =
                project::fleet::own_tls_dir(tls_dir, &data.dir.canonicalize().unwrap_or(data.dir))
        {
            *tls_dir = own;
        }
        let tls_dir = tls_dir.clone();
        match &mut self.command {
            Command::Serve(Serve::Node(node)) => {
                (node.supervisor, node.tls_dir) = (self.global.supervisor.clone(), tls_dir)
            }
            Command::Serve(Serve::Supervisor(supervisor)) => supervisor.tls_dir = tls_dir,
            _ => {}
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_node_has_no_supervisor_unless_one_is_named() {
        let parse = |line: &str| match Cli::parse_from(line.split(' ')).settled().command {
            Command::Serve(Serve::Node(node)) => node.supervisor,
            _ => None,
        };
        assert_eq!(parse("wardkeep serve node --name n"), std::env::var("WARDKEEP_SUPERVISOR").ok());
        assert_eq!(parse("wardkeep serve node --supervisor http://h:1"), Some("http://h:1".into()));
    }
}
