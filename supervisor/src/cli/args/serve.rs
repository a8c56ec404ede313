//! Arguments of the daemons: `serve supervisor`, `serve node`, `proxy`, and how they log.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use wardkeep_config::{
    file::{NodeFlags, StoreArgs, SupervisorFlags},
    proxy::{AccessLogArgs, HttpArgs, MethodArgs, ProxyFlags},
};
use wardkeep_daemon::join_secrets::JoinSecret;

/// The daemons.
#[derive(Debug, Subcommand)]
pub enum Serve {
    /// Run a supervisor: it watches nodes, restarts their wards, and answers this command
    #[command(after_help = "Example:\n  wardkeep serve supervisor --listen 127.0.0.1:7400")]
    Supervisor(ServeSupervisor),
    /// Run a node that hosts the programs in a configuration file
    #[command(
        after_help = "Example:\n  wardkeep serve node --config node.toml --supervisor http://127.0.0.1:7400"
    )]
    Node(ServeNode),
    /// Hold the socket of the container engine for `up --docker`, which starts this
    #[command(hide = true)]
    EngineGuard,
}

/// Arguments of `serve supervisor`.
#[derive(Args, Clone, Debug)]
pub struct ServeSupervisor {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", env = "WARDKEEP_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// The flags that set keys of the file.
    #[command(flatten)]
    pub keys: SupervisorFlags,
    /// The global `--tls-dir`, copied here by `Cli::settled`.
    #[arg(skip)]
    pub tls_dir: PathBuf,
    /// Check the configuration, then exit
    #[arg(long)]
    pub check: bool,
    /// In Kubernetes: keep a valid token for pods of this role in this Secret. Can be repeated
    #[arg(long = "join-secret", value_name = "ROLE=NAMESPACE/NAME")]
    pub join_secrets: Vec<JoinSecret>,
    /// The store that it shares with other supervisors, if any.
    #[command(flatten)]
    pub store: StoreArgs,
}

/// Arguments of `serve node`.
#[derive(Args, Clone, Debug)]
pub struct ServeNode {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", env = "WARDKEEP_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// The flags that set keys of the file.
    #[command(flatten)]
    pub keys: NodeFlags,
    /// The global `--supervisor`, copied here by `Cli::settled`. `None`: the node has no supervisor and
    /// restarts its wards itself.
    #[arg(skip)]
    pub supervisor: Option<String>,
    /// The global `--tls-dir`, copied here by `Cli::settled`.
    #[arg(skip)]
    pub tls_dir: PathBuf,
    /// Join with the token in this file, unless the node has a valid certificate
    #[arg(long, value_name = "FILE", env = "WARDKEEP_TOKEN_FILE", hide_env_values = true)]
    pub token_file: Option<PathBuf>,
    /// Check the configuration, then exit
    #[arg(long)]
    pub check: bool,
}

/// Arguments of `proxy`.
#[derive(Args, Clone, Debug)]
pub struct ProxyArgs {
    /// Configuration file (TOML), with policies for single methods
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The flags that set keys of the file.
    #[command(flatten)]
    pub keys: Box<ProxyFlags>,
    /// What is known of the methods.
    #[command(flatten)]
    pub methods: Box<MethodArgs>,
    /// Join with the token in this file, unless there is a valid certificate
    #[arg(long, value_name = "FILE", env = "WARDKEEP_TOKEN_FILE", hide_env_values = true)]
    pub token_file: Option<PathBuf>,
    /// Name with which it joins [default: the name of the machine]
    #[arg(long, value_name = "NAME", requires = "token_file")]
    pub name: Option<String>,
    /// Check the configuration, then exit
    #[arg(long)]
    pub check: bool,
    /// The settings of HTTP.
    #[command(flatten)]
    pub http: Box<HttpArgs>,
    /// The access log.
    #[command(flatten)]
    pub access_log: Box<AccessLogArgs>,
}

/// Arguments of `up`.
#[derive(Args, Clone, Debug)]
pub struct UpArgs {
    /// Run in a compose project, and make wards of its services that have a label such as wardkeep.http
    #[arg(long, conflicts_with_all = ["command", "protocol", "once", "safe", "idempotent"])]
    pub docker: bool,
    /// How this machine joins a fleet.
    #[command(flatten)]
    pub joining: Box<JoiningArgs>,
    /// Address for callers. It may be public [default: 127.0.0.1:7600, or a free port]
    #[arg(long, value_name = "ADDR", env = "WARDKEEP_LISTEN", hide_env_values = true)]
    pub listen: Option<String>,
    /// How many processes of the command share the calls [default: 1]
    #[arg(long, value_name = "N", requires = "command")]
    pub copies: Option<u16>,
    /// How many requests each copy handles at once. Further ones wait in one queue
    #[arg(long, value_name = "N", value_parser = wardkeep_config::proxy::parse_workers)]
    pub workers: Option<std::num::NonZeroU16>,
    /// Stop the command before starting it again, while calls wait. With =false, the new process starts first [default: true for one copy]
    #[arg(long, requires = "command", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub stop_first: Option<bool>,
    /// How to send calls that may be repeated. With all, copies race while they have room [default: hedged]
    #[arg(long, value_enum, hide_possible_values = true)]
    pub policy: Option<super::PolicyArg>,
    /// Most attempts of one call [default: 2; for hedged 4 while many are slow]
    #[arg(long, value_name = "N")]
    pub attempts: Option<u32>,
    /// Repeat, refuse and replace nothing by wardkeep's own judgement, and record what it would have done
    #[arg(long)]
    pub observe: bool,
    /// Name of the command's ward [default: app]
    #[arg(long, value_name = "NAME", requires = "command")]
    pub name: Option<String>,
    /// What is known of the methods.
    #[command(flatten)]
    pub methods: MethodArgs,
    /// Address for the web UI and metrics, or "off" [default: 127.0.0.1:7480, or a free port]
    #[arg(long, value_name = "ADDR", env = "WARDKEEP_HTTP_LISTEN", hide_env_values = true)]
    pub http_listen: Option<String>,
    /// Configuration file [default: wardkeep.toml]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Check the configuration, then exit
    #[arg(long)]
    pub check: bool,
    /// Send calls with the same value of this header to the same copy. For HTTP, also cookie:NAME
    #[arg(long, value_name = "HEADER")]
    pub affinity: Option<String>,
    /// The settings of HTTP.
    #[command(flatten)]
    pub http: Box<HttpArgs>,
    /// The access log.
    #[command(flatten)]
    pub access_log: Box<AccessLogArgs>,
    /// A server that listens where {port}, PORT or WARDKEEP_ADDRESS says [default: the wards of the file]
    #[arg(trailing_var_arg = true)]
    pub command: Vec<String>,
}

/// How the machine of `up` joins the fleet of another one.
#[derive(Args, Clone, Debug, Default)]
pub struct JoiningArgs {
    /// Join the fleet of another machine, with a token from `wardkeep tls token --up`. Later starts need no token
    #[arg(long, value_name = "TOKEN", group = "token", conflicts_with = "docker")]
    pub join: Option<wardkeep_tls::Token>,
    /// Join with the token in this file
    #[arg(long, value_name = "FILE", group = "token", conflicts_with = "docker")]
    pub token_file: Option<PathBuf>,
    /// Name of the node that joins [default: the name of the machine]
    #[arg(long, value_name = "NAME", requires = "token")]
    pub node_name: Option<String>,
    /// Join without asking whether programs that do not serve may run here, too
    #[arg(short = 'y', long, requires = "token")]
    pub yes: bool,
}

/// How the daemons log. Logs go to stderr.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options", next_display_order = 3)]
pub struct LogArgs {
    /// Format of log lines
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        env = "WARDKEEP_LOG_FORMAT",
        hide_env_values = true
    )]
    pub log_format: LogFormat,
    /// Log more; -vv logs everything
    #[arg(short = 'v', long = "verbose", global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
}

/// Adds the options for logs to a daemon, which keeps its own description.
pub(crate) fn with_log_args_if_daemon(command: clap::Command) -> clap::Command {
    if !["up", "serve", "proxy"].contains(&command.get_name()) {
        return command;
    }
    let about = command.get_about().cloned().unwrap_or_default();
    LogArgs::augment_args(command).about(about)
}

/// Formats of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}
