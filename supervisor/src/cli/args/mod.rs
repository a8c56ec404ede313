//! The command line as clap parses it. Doc comments on commands and options are their help texts. clap wraps
//! help to the terminal, so a paragraph of help has no line breaks.

pub(crate) mod list;
pub(crate) mod serve;
pub(crate) mod store;
pub(crate) mod tls;
pub(crate) mod words;

use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::{Args, Parser, Subcommand, ValueEnum};
use wardkeep_proto::v1::{EventKind, JobRate};

use crate::operator::options::duration;

pub use crate::cli::args::{
    list::{ErrorListArgs, ErrorSort, GroupListArgs, GroupSort, ListArgs, OfNodes, Sort},
    serve::{LogArgs, LogFormat, ProxyArgs, Serve, ServeNode, ServeSupervisor},
    store::{StoreArgs, StoreCommand, TransferArgs},
    tls::{JoinArgs, TlsCommand, TokenArgs},
    words::understood,
};
pub use crate::{
    config::proxy::PolicyArg,
    operator::options::{DEFAULT_SUPERVISOR, Format, Global},
};

const AFTER_HELP: &str = "\
You can shorten commands and names while they are unique: `wardkeep n ls`.
You can leave out `node` or `ward` with restart, start, stop, show and logs: `wardkeep restart NAME`.

Exit codes: 0 ok, 1 failed, 2 wrong usage or refused, 3 no supervisor (status), 4 not found, 5 unreachable, \
6 partly done, 7 not allowed, 124 timeout, 130 interrupted.";

/// Supervises gRPC services, background tasks and programs, and sends requests to several of them at once.
#[derive(Debug, Parser)]
#[command(name = "wardkeep", version, after_help = AFTER_HELP, infer_subcommands = true)]
// Every command accepts the options for logs, because scripts may pass them. Only the help of `serve` shows
// them, because only daemons log.
#[command(mut_subcommand("serve", serve::with_log_args), mut_subcommand("proxy", self::serve::with_log_args))]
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
    /// Run a supervisor or a node
    #[command(subcommand)]
    Serve(Serve),
    /// Give callers in any language replicated requests, on a local port
    #[command(
        after_help = "Point your gRPC client at the proxy. It finds the nodes that offer a service, and \
        sends a call to more than one only if its method is marked as idempotent.\n\n\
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
    /// Watch the fleet live in the terminal
    #[command(after_help = "The last line of the screen shows the keys.\n\nExamples:\n  wardkeep top")]
    Top,
    /// Watch and operate the fleet in a browser
    #[command(
        after_help = "Serves the page on this machine until Ctrl-C, and prints a link that works once. \
        What you do on the page is done with your identity.\n\nExamples:\n  wardkeep web\n  wardkeep web --open"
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
    /// Apply changed configuration files
    #[command(subcommand)]
    Config(ConfigCommand),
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
    /// Commands that work without `node` or `ward`.
    #[command(flatten)]
    Named(Verb),
}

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

/// Time limit of a drain.
#[derive(Args, Clone, Debug, Default)]
pub struct DrainLimit {
    /// How long work in progress may take to finish [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub drain_timeout: Option<Duration>,
}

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
    /// Take a node back into service
    Undrain {
        /// Name of the node, or a unique prefix
        node: String,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
    /// Remove nodes that will not come back from the list
    #[command(after_help = "Only nodes that are missing or have left can be removed.\n\nExamples:\n  \
        wardkeep node forget scan\n  wardkeep node forget --left -y")]
    Forget {
        /// Names of nodes, or unique prefixes
        #[arg(required_unless_present = "left", conflicts_with = "left")]
        nodes: Vec<String>,
        /// All nodes that have left (were shut down in order)
        #[arg(long)]
        left: bool,
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
}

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
    Start(WardTarget),
    /// Stop wards; they stay stopped until you start them
    Stop(WardTarget),
    /// Print the latest output of a process ward (an external program)
    #[command(after_help = "-o name prints the lines without time and incarnation.\n\nExamples:\n  \
        wardkeep ward logs vacuum -n 20\n  wardkeep ward logs trigram/vacuum -f -o jsonl")]
    Logs(LogsArgs),
    /// Restart wards
    #[command(after_help = "Example:\n  wardkeep ward restart trigram/search --reason 'clear its cache'")]
    Restart(WardTarget),
    /// Accept requests again that all nodes refuse because processes died of them
    #[command(
        after_help = "`wardkeep status` lists such requests. After 10 minutes they are accepted again anyway.\n\n\
        Example:\n  wardkeep ward unblock trigram/search --reason 'fixed in 1.4'"
    )]
    Unblock(WardTarget),
}

/// Arguments of `ward logs`.
#[derive(Args, Debug)]
pub struct LogsArgs {
    /// NODE/WARD, or WARD if only one node has it
    pub ward: String,
    /// Keep printing new lines until Ctrl-C, also after restarts
    #[arg(short = 'f', long)]
    pub follow: bool,
    /// Begin with the newest N lines
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
}

/// The wards to change.
#[derive(Args, Debug)]
pub struct WardTarget {
    /// NODE/WARD, or WARD if only one node has it
    #[arg(required = true, value_name = "WARD")]
    pub wards: Vec<String>,
    /// Options of every change.
    #[command(flatten)]
    pub change: Change,
}

/// Subcommands of `error`.
#[derive(Debug, Subcommand)]
pub enum ErrorCommand {
    /// List errors, grouped by cause: how often, where, and the ID of the latest
    Ls(ErrorListArgs),
    /// Show one error: what the user saw, what happened, and the stack across machines
    #[command(after_help = "Example:\n  wardkeep error show 01a20a42-abf3-7511-926f-dcb7e6f24e9e")]
    Show {
        /// ID of the error, or its beginning
        id: String,
    },
    /// Name the functions in the stack of an error from a stripped binary
    #[command(after_help = "Example:\n  \
        wardkeep error symbolize 01a20a42 --exe target/release/my-service")]
    Symbolize {
        /// ID of the error, or its beginning
        id: String,
        /// The unstripped binary of the same build, or its `objcopy --only-keep-debug` file
        #[arg(long, value_name = "FILE")]
        exe: std::path::PathBuf,
    },
}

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

/// Arguments of `job add`.
#[derive(Args, Debug)]
pub struct JobAddArgs {
    /// The method: SERVICE/METHOD
    pub method: String,
    /// The request as JSON; `-` reads it from standard input
    #[arg(default_value = "{}", hide_default_value = true)]
    pub json: String,
    /// Add one job for each line of this file; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "key", "wait"])]
    pub each: Option<std::path::PathBuf>,
    /// Do not begin before this time has passed
    #[arg(long = "in", value_name = "DURATION", value_parser = duration)]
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
        /// Options of every change.
        #[command(flatten)]
        change: Change,
    },
}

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

/// Arguments of `events`.
#[derive(Args, Debug)]
pub struct EventsArgs {
    /// Keep printing new events until Ctrl-C
    #[arg(short = 'f', long)]
    pub follow: bool,
    /// Begin with the newest N events
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
    /// Which nodes.
    #[command(flatten)]
    pub of: OfNodes,
    /// Only events of this ward: NODE/WARD, or WARD if only one node has it
    #[arg(long, value_name = "WARD", conflicts_with_all = ["node", "label"])]
    pub ward: Option<String>,
    /// Only events of this kind, for example ward_restart (KIND in -o wide); can be repeated
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind)]
    pub kind: Vec<EventKind>,
}

fn kind(text: &str) -> Result<EventKind, String> {
    let word = text.to_uppercase().replace('-', "_");
    EventKind::from_str_name(&format!("EVENT_KIND_{word}"))
        .filter(|kind| *kind != EventKind::Unspecified)
        .ok_or_else(|| {
            let all = (1..).map_while(|number| EventKind::try_from(number).ok());
            let names = all.map(|kind| kind.as_str_name().trim_start_matches("EVENT_KIND_").to_lowercase());
            format!("use one of: {}", names.collect::<Vec<_>>().join(", "))
        })
}

/// Arguments of `explain`.
#[derive(Args, Debug)]
pub struct ExplainArgs {
    /// NODE, NODE/WARD, or WARD if only one node has it
    #[arg(value_name = "WARD|NODE")]
    pub name: String,
    /// Only the newest N events [default: 100]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
}

/// Where a list of events begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// This long ago, by the supervisor's clock.
    Ago(Duration),
    /// At this time.
    At(DateTime<Utc>),
}

fn since(text: &str) -> Result<Since, String> {
    if let Ok(ago) = duration(text) {
        return Ok(Since::Ago(ago));
    }
    match DateTime::parse_from_rfc3339(text) {
        Ok(at) => Ok(Since::At(at.with_timezone(&Utc))),
        Err(_) => Err("use a duration such as 10m, or a time such as 2026-01-31T12:00:00Z".into()),
    }
}

/// Arguments of `call`.
#[derive(Args, Debug)]
pub struct CallArgs {
    /// The method, for example `my.package.Search/Find`
    #[arg(value_name = "SERVICE/METHOD")]
    pub method: String,
    /// The request as JSON; "-" reads it from standard input
    #[arg(default_value = "{}")]
    pub json: String,
    /// Send one request for each line of this file ("-": standard input), and print one reply per line
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    pub each: Option<std::path::PathBuf>,
    /// With --each: how many requests to have in progress at a time
    #[arg(short = 'j', long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: u16,
    /// With --each: print replies as they come, so that a slow request holds up no others
    #[arg(long, requires = "each")]
    pub unordered: bool,
    /// With --each: write the requests without an answer to this file, also after Ctrl-C, to send them again later
    #[arg(long, value_name = "FILE", requires = "each")]
    pub unanswered: Option<std::path::PathBuf>,
    /// Number of nodes to send the request to; the first good reply wins [default: 2; with quorum: 3]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub copies: Option<u32>,
    /// How the request is sent to nodes [default: single; with -n: all]
    #[arg(long, value_enum)]
    pub policy: Option<PolicyArg>,
    /// With hedged and tied: how long to wait before trying the next node [default: 50ms; tied: 2ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub delay: Option<Duration>,
    /// With quorum: number of equal replies needed [default: more than half]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub equal: Option<u32>,
    /// Call this server directly, without a supervisor
    #[arg(long, value_name = "URL")]
    pub address: Option<String>,
    /// Allow sending the request more than once, although the method is not declared idempotent
    #[arg(long)]
    pub idempotent: bool,
}

/// Arguments of `health`.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Address of the server [default: the supervisor]
    #[arg(long, value_name = "URL")]
    pub address: Option<String>,
    /// Name of the service to check [default: the server as a whole]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub service: String,
}

impl Cli {
    /// Copies global options into the commands that need them: `--supervisor` into `serve node`.
    #[must_use]
    pub fn settled(mut self) -> Self {
        let tls_dir = self.global.tls_dir.get_or_insert_with(wardkeep_tls::default_dir).clone();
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
