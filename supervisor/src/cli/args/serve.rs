//! Arguments of the daemons: `serve supervisor`, `serve node`, `proxy`, and how they log.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use wardkeep_config::proxy::{AccessLogFormat, PolicyArg, Protocol, ProxyFile};
use wardkeep_daemon::join_secrets::JoinSecret;

use crate::cli::args::store::StoreArgs;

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
#[derive(Args, Clone, Debug, Default)]
pub struct ServeSupervisor {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", env = "WARDKEEP_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Address to listen on [default: 127.0.0.1:7400; with a certificate, all addresses]
    #[arg(long, value_name = "ADDR", env = "WARDKEEP_LISTEN", hide_env_values = true)]
    pub listen: Option<String>,
    /// Address for metrics over HTTP, or "off" [default: 127.0.0.1:7480, if it is free]
    #[arg(long, value_name = "ADDR", env = "WARDKEEP_HTTP_LISTEN", hide_env_values = true)]
    pub http_listen: Option<String>,
    /// Directory for the history [default: none; the history is lost when the supervisor ends]
    #[arg(long, value_name = "DIR", env = "WARDKEEP_DATA_DIR", hide_env_values = true)]
    pub data_dir: Option<PathBuf>,
    /// The global `--tls-dir`, copied here by `Cli::settled`.
    #[arg(skip)]
    pub tls_dir: PathBuf,
    /// Let everyone who reaches the HTTP port read the metrics, also without TLS
    #[arg(long)]
    pub public_metrics: bool,
    /// Allow an address that other machines can reach. Nothing is encrypted, and anyone who connects can make
    /// changes
    #[arg(long)]
    pub insecure: bool,
    /// Check the configuration, then exit
    #[arg(long)]
    pub check: bool,
    /// In Kubernetes: keep a valid token for pods of this role in this Secret. Can be repeated
    #[arg(long = "join-secret", value_name = "ROLE=NAMESPACE/NAME")]
    pub join_secrets: Vec<JoinSecret>,
    /// The store that it shares with other supervisors, if any.
    #[command(flatten)]
    pub store: StoreArgs,
    /// Where other supervisors reach this one [default: where it listens, or the name of this machine]
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "WARDKEEP_ADVERTISE",
        hide_env_values = true,
        help_heading = "Shared store"
    )]
    pub advertise: Option<String>,
}

/// Arguments of `serve node`.
#[derive(Args, Clone, Debug)]
pub struct ServeNode {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", env = "WARDKEEP_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Address to listen on [default: 127.0.0.1:7500; with a certificate, all addresses]
    #[arg(long, value_name = "ADDR", env = "WARDKEEP_LISTEN", hide_env_values = true)]
    pub listen: Option<String>,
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
    /// Name of the node [default: the name in its certificate, or that of the machine]
    #[arg(long, value_name = "NAME", env = "WARDKEEP_NAME", hide_env_values = true)]
    pub name: Option<String>,
    /// Repeat, refuse and replace nothing by wardkeep's own judgement, and record what it would have done
    #[arg(long)]
    pub observe: bool,
    /// Allow an address that other machines can reach. Nothing is encrypted
    #[arg(long)]
    pub insecure: bool,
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
    /// Address to listen on [default: 127.0.0.1:7600]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Address of the supervisor that knows the nodes [default: as --supervisor; with --member none]
    #[arg(long, value_name = "URL")]
    pub directory: Option<String>,
    /// A server: HOST:PORT, `unix:PATH`, or `dns:///HOST:PORT` for all addresses of a name. With `SERVICE=` in front, it
    /// is for that gRPC service or HTTP host only. Can be repeated
    #[arg(long = "member", value_name = "ADDR")]
    pub members: Vec<String>,
    /// How many requests each member handles at once. Further ones wait in one queue
    #[arg(long, value_name = "N", value_parser = wardkeep_config::proxy::parse_workers)]
    pub workers: Option<std::num::NonZeroU16>,
    /// Use TLS for members, and trust the system's authorities
    #[arg(long)]
    pub member_tls: bool,
    /// Use TLS for members, and trust the authority in this file (PEM)
    #[arg(long, value_name = "FILE")]
    pub member_ca: Option<PathBuf>,
    /// Certificate to show to members (PEM)
    #[arg(long, value_name = "FILE")]
    pub member_cert: Option<PathBuf>,
    /// Key of that certificate (PEM)
    #[arg(long, value_name = "FILE")]
    pub member_key: Option<PathBuf>,
    /// Name in the certificates of members [default: the host of each]
    #[arg(long, value_name = "NAME")]
    pub member_server_name: Option<String>,
    /// Send calls with the same value of this header to the same member. For HTTP, also cookie:NAME
    #[arg(long, value_name = "HEADER")]
    pub affinity: Option<String>,
    /// Pass on calls to this gRPC service or HTTP ward only. Can be repeated [default: all gRPC services]
    #[arg(long = "service", value_name = "NAME")]
    pub services: Vec<String>,
    /// What is known of the methods.
    #[command(flatten)]
    pub methods: Box<MethodArgs>,
    /// How to send calls that may be repeated [default: hedged]
    #[arg(long, value_enum)]
    pub policy: Option<PolicyArg>,
    /// Most attempts of one call [default: 2; for hedged 4 while many are slow; for quorum 3]
    #[arg(short = 'n', long, value_name = "N")]
    pub attempts: Option<u32>,
    /// Repeat and refuse nothing by wardkeep's own judgement, and record what it would have done
    #[arg(long)]
    pub observe: bool,
    /// File with a gRPC service config (JSON, gRFC A6)
    #[arg(long, value_name = "FILE")]
    pub service_config: Option<PathBuf>,
    /// Address for metrics over HTTP, and for `wardkeep requests --proxy` [default: none]
    #[arg(long, value_name = "ADDR")]
    pub http_listen: Option<String>,
    /// Address for browsers, which speak gRPC-Web [default: none]
    #[arg(long, value_name = "ADDR")]
    pub web_listen: Option<String>,
    /// Let pages of this origin make calls, such as `https://app.example.com`. Can be repeated
    #[arg(long = "allow-origin", value_name = "URL")]
    pub allow_origins: Vec<String>,
    /// Let those pages send cookies and other credentials
    #[arg(long)]
    pub allow_credentials: bool,
    /// Join with the token in this file, unless there is a valid certificate
    #[arg(long, value_name = "FILE", env = "WARDKEEP_TOKEN_FILE", hide_env_values = true)]
    pub token_file: Option<PathBuf>,
    /// Name with which it joins [default: the name of the machine]
    #[arg(long, value_name = "NAME", requires = "token_file")]
    pub name: Option<String>,
    /// Let everyone who reaches the proxy make calls with its rights, without TLS
    #[arg(long)]
    pub insecure: bool,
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

/// The flags of `up` and `proxy` for the access log.
#[derive(Args, Clone, Debug, Default)]
pub struct AccessLogArgs {
    /// Write a line for each request to this file, or with - to standard output
    #[arg(long, value_name = "FILE", help_heading = "Access log")]
    pub access_log: Option<PathBuf>,
    /// Format of those lines [default: json]
    #[arg(
        long,
        value_enum,
        hide_possible_values = true,
        value_name = "json|combined",
        help_heading = "Access log"
    )]
    pub access_log_format: Option<AccessLogFormat>,
    /// Keep the queries of requests, also for `wardkeep requests`. They often have secrets
    #[arg(long, help_heading = "Access log")]
    pub log_queries: bool,
}

impl AccessLogArgs {
    pub(crate) fn add_to(&self, file: &mut ProxyFile) {
        file.access_log = self.access_log.clone().or(file.access_log.take());
        file.access_log_format = self.access_log_format.or(file.access_log_format);
        file.log_queries |= self.log_queries;
    }
}

/// The flags of `up` and `proxy` for HTTP.
#[derive(Args, Clone, Debug, Default)]
pub struct HttpArgs {
    /// What callers and servers speak [default: grpc]
    #[arg(long, value_enum, hide_possible_values = true, value_name = "grpc|http", help_heading = "HTTP")]
    pub protocol: Option<Protocol>,
    /// Paths whose GET changes something, such as '/login/*'. They are never hedged, repeated or shadowed
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = path_pattern, help_heading = "HTTP")]
    pub once: Vec<String>,
    /// Believe the X-Forwarded-* headers of this address or network, such as 10.0.0.0/8. Can be repeated [default: 127.0.0.1 and ::1]
    #[arg(long = "trusted-proxy", value_name = "ADDR", value_delimiter = ',', help_heading = "HTTP")]
    pub trusted_proxies: Vec<String>,
    /// Keep each visitor with one server, by a cookie of wardkeep's own
    #[arg(long, help_heading = "HTTP")]
    pub sticky: bool,
    /// Use --affinity only for a cache: hedge and retry elsewhere, and avoid a busy server
    #[arg(long, help_heading = "HTTP")]
    pub loose_affinity: bool,
    /// Pass slow uploads and downloads on as they come, and keep none in a temporary file
    #[arg(long, help_heading = "HTTP")]
    pub no_buffering: bool,
    /// A server is ready when a GET of this path succeeds. A URL also names the Host [default: when it has answered once]
    #[arg(long, value_name = "PATH", help_heading = "HTTP")]
    pub probe: Option<String>,
    /// The servers speak HTTP/2, and not HTTP/1.1
    #[arg(long, help_heading = "HTTP")]
    pub http2: bool,
}

fn path_pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim().to_owned();
    wardkeep_proto::protocol::http::check_paths(std::slice::from_ref(&pattern)).map(|()| pattern)
}

/// The flags of `up` and `proxy` for methods.
#[derive(Args, Clone, Debug, Default)]
pub struct MethodArgs {
    /// Methods without side effects, such as '*/Get*,*/List*', or HTTP paths, such as '/items/*'. They are hedged and repeated
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = pattern)]
    pub safe: Vec<String>,
    /// Methods that change something, but may run more than once. They are retried, and not hedged
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = pattern)]
    pub idempotent: Vec<String>,
    /// A .proto file with services, for servers without reflection. Can be repeated
    #[arg(long, value_name = "FILE")]
    pub proto: Vec<PathBuf>,
    /// A folder with files that those import. Can be repeated
    #[arg(short = 'I', long, value_name = "DIR")]
    pub proto_path: Vec<PathBuf>,
}

fn pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim().to_owned();
    let is_path = pattern.starts_with('/');
    let check =
        if is_path { wardkeep_proto::protocol::http::check_paths } else { wardkeep_proto::patterns::check };
    check(std::slice::from_ref(&pattern)).map(|()| pattern)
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
