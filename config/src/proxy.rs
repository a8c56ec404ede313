//! The file of `wardkeep proxy`.

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wardkeep_client::{HedgeDelay, Replicated, ReplicatedBuilder, ReplicationPolicy};
use wardkeep_proto::{patterns, protocol::http::check_paths};

use crate::setting::settings;

pub use super::values::{Protocol, parse_workers};
use crate::{convert::with, value_schemas, values::DurationText};

/// Default address of a proxy.
pub const PROXY_ADDRESS: &str = "127.0.0.1:7600";

/// In front of the name of a cookie, in `affinity`.
pub const COOKIE: &str = "cookie:";

settings! {
    /// The settings of a proxy. docs/reference/keys.md lists them.
    #[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct ProxyFile {
        /// How long a request may wait for one of `workers`. Default: `"30s"`.
        #[serde(with = "DurationText")]
        pub max_wait: Option<Duration> = "30s";
        /// Whether the health of members is checked. Default: `true`.
        pub health_checks: Option<bool> = true;
        /// The time until the next attempt. Default: it adapts; with more than 2 `attempts`, the 95th percentile;
        /// for tied, `"2ms"`.
        #[serde(with = "DurationText")]
        delay: Option<Duration>;
        /// For a quorum: how many replies have to be equal. Default: more than half.
        equal: Option<u32>;
        /// The deadline of calls that have none.
        #[serde(with = "DurationText")]
        pub default_deadline: Option<Duration>;
        /// How long calls may take to finish at a shutdown or an upgrade. Default: `"30s"`. A shutdown with `--docker` gives writes 7s, and the rest 500ms.
        #[serde(with = "DurationText")]
        pub grace: Option<Duration>;
        /// Settings of single methods.
        method: Vec<MethodEntry>;
        /// For `up`: the HTTP wards of its own file that its entrance serves.
        #[serde(skip)]
        pub own_http_wards: Vec<String>;
        /// In `up`: the wards of its file that the entrance serves, if nothing says which are public.
        #[serde(skip)]
        pub unnamed_wards: Vec<String>;
        /// Where it keeps the directory, for a start without the supervisor.
        #[serde(skip)]
        pub directory_file: Option<PathBuf>;
        /// It also listens on the ports of compose services, which may speak HTTP.
        #[serde(skip)]
        pub(crate) has_labelled_ports: bool;
    }

    /// The flags that only `proxy` has.
    flags ProxyFlags, lists: Replace {
        /// The address for callers, as `host:port`. Default: `"127.0.0.1:7600"`.
        #[serde(default, deserialize_with = "super::values::listen")]
        #[arg(long, value_name = "ADDR", help = "Address to listen on [default: 127.0.0.1:7600]")]
        pub listen: Option<String>;
        /// The address of the supervisor that knows the nodes. Default: as `--supervisor`; with `members`, none.
        #[arg(long, value_name = "URL",
            help = "Address of the supervisor that knows the nodes [default: as --supervisor; with --member none]")]
        pub directory: Option<String>;
        /// Servers: `HOST:PORT`, `unix:PATH` or `dns:///HOST:PORT`.
        #[arg(long = "member", value_name = "ADDR",
            help = "A server: HOST:PORT, `unix:PATH`, or `dns:///HOST:PORT` for all addresses of a name. With `SERVICE=` in front, it is for that gRPC service or HTTP host only. Can be repeated")]
        pub members: Vec<String>;
        /// How many requests each of `members` handles at once. Further ones wait in one queue for the next free worker.
        #[serde(deserialize_with = "super::values::workers")]
        #[arg(long, value_name = "N", value_parser = parse_workers,
            help = "How many requests each member handles at once. Further ones wait in one queue")]
        pub workers: Option<std::num::NonZeroU16>;
        /// Use TLS for members, and trust the system's authorities.
        #[arg(long)]
        pub member_tls: bool;
        /// Use TLS for members, and trust the authority in this file.
        #[arg(long, value_name = "FILE",
            help = "Use TLS for members, and trust the authority in this file (PEM)")]
        pub member_ca: Option<PathBuf>;
        /// The certificate to show to members.
        #[arg(long, value_name = "FILE", help = "Certificate to show to members (PEM)")]
        pub member_cert: Option<PathBuf>;
        /// The key of `member_cert`.
        #[arg(long, value_name = "FILE", help = "Key of that certificate (PEM)")]
        pub member_key: Option<PathBuf>;
        /// The name in the certificates of members. Default: the host of each.
        #[arg(long, value_name = "NAME",
            help = "Name in the certificates of members [default: the host of each]")]
        pub member_server_name: Option<String>;
        /// Calls with the same value of this header go to the same member. For HTTP, also `cookie:NAME`, and each value is a session.
        #[arg(long, value_name = "HEADER",
            help = "Send calls with the same value of this header to the same member. For HTTP, also cookie:NAME")]
        pub affinity: Option<String>;
        /// Pass on calls to these gRPC services and HTTP wards only. Default: all gRPC services.
        #[arg(long = "service", value_name = "NAME",
            help = "Pass on calls to this gRPC service or HTTP ward only. Can be repeated [default: all gRPC services]")]
        pub services: Vec<String>;
        /// How to send calls that may be repeated. Default: `"hedged"`.
        #[arg(long, value_enum, help = "How to send calls that may be repeated [default: hedged]")]
        pub policy: Option<PolicyArg> = "hedged";
        /// Most attempts of one call. Default: `2`; for hedged, 4 while many attempts are slow; for quorum, 3.
        #[arg(short = 'n', long, value_name = "N",
            help = "Most attempts of one call [default: 2; for hedged 4 while many are slow; for quorum 3]")]
        pub attempts: Option<u32>;
        /// Repeat and refuse nothing by wardkeep's own judgement, and record what it would have done.
        #[arg(long)]
        pub observe: bool;
        /// A file with a gRPC service config.
        #[arg(long, value_name = "FILE", help = "File with a gRPC service config (JSON, gRFC A6)")]
        pub service_config: Option<PathBuf>;
        /// The address for metrics.
        #[serde(default, deserialize_with = "super::values::listen")]
        #[arg(long, value_name = "ADDR",
            help = "Address for metrics over HTTP, and for `wardkeep requests --proxy` [default: none]")]
        pub http_listen: Option<String>;
        /// The address for browsers, which speak gRPC-Web.
        #[serde(default, deserialize_with = "super::values::listen")]
        #[arg(long, value_name = "ADDR", help = "Address for browsers, which speak gRPC-Web [default: none]")]
        pub web_listen: Option<String>;
        /// The origins of pages that may call, such as `https://app.example.com`.
        #[arg(long = "allow-origin", value_name = "URL",
            help = "Let pages of this origin make calls, such as `https://app.example.com`. Can be repeated")]
        pub allow_origins: Vec<String>;
        /// Pages of `allow_origins` may send cookies and other credentials.
        #[arg(long, help = "Let those pages send cookies and other credentials")]
        pub allow_credentials: bool;
        /// Everyone who reaches the proxy calls with its rights, without TLS.
        #[arg(long, help = "Let everyone who reaches the proxy make calls with its rights, without TLS")]
        pub insecure: bool;
    }

    /// The flags of `up` and `proxy` for methods.
    flags MethodArgs, lists: Extend {
        /// Patterns of methods without side effects, such as `*/Get*`. They are hedged and repeated. For HTTP: patterns of
        /// paths, such as `/items/*`, whose `GET`s are hedged and repeated even if their address holds a token.
        #[serde(deserialize_with = "super::values::patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = pattern,
            help = "Methods without side effects, such as '*/Get*,*/List*', or HTTP paths, such as '/items/*'. They are hedged and repeated")]
        pub safe: Vec<String>;
        /// Patterns of methods that may be carried out more than once. They are retried when the earlier attempt has
        /// certainly ended, and are not hedged.
        #[serde(deserialize_with = "super::values::patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = pattern,
            help = "Methods that change something, but may run more than once. They are retried, and not hedged")]
        pub idempotent: Vec<String>;
        /// The `.proto` files of members that have no reflection.
        #[serde(deserialize_with = "super::values::list")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(long, value_name = "FILE",
            help = "A .proto file with services, for servers without reflection. Can be repeated")]
        pub proto: Vec<PathBuf>;
        /// Folders with the imports of `proto`.
        #[serde(deserialize_with = "super::values::list")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(short = 'I', long, value_name = "DIR",
            help = "A folder with files that those import. Can be repeated")]
        pub proto_path: Vec<PathBuf>;
    }

    /// The flags of `up` and `proxy` for HTTP.
    flags HttpArgs, lists: Extend {
        /// What callers and members speak. Default: `"grpc"`; for `up`, what its wards speak.
        #[arg(long, value_enum, hide_possible_values = true, value_name = "grpc|http", help_heading = "HTTP",
            help = "What callers and servers speak [default: grpc]")]
        pub protocol: Option<Protocol>;
        /// For HTTP: patterns of paths whose requests are never hedged or repeated, such as `/login/*`.
        #[serde(deserialize_with = "super::values::patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = path_pattern, help_heading = "HTTP",
            help = "Paths whose GET changes something, such as '/login/*'. They are never hedged, repeated or shadowed")]
        pub once: Vec<String>;
        /// For HTTP: keep each visitor with one server, by a cookie of wardkeep's own.
        #[arg(long, help_heading = "HTTP",
            help = "Keep each visitor with one server, by a cookie of wardkeep's own")]
        pub sticky: bool;
        /// For HTTP: `affinity` is only for a cache. Requests are hedged and retried elsewhere, and avoid a busy server.
        #[arg(long, help_heading = "HTTP",
            help = "Use --affinity only for a cache: hedge and retry elsewhere, and avoid a busy server")]
        pub loose_affinity: bool;
        /// For HTTP: slow uploads and downloads wait in a temporary file, so that they hold no worker. Default: `true`.
        #[arg(long = "no-buffering", num_args = 0, default_missing_value = "false", hide_possible_values = true, help_heading = "HTTP",
            help = "Pass slow uploads and downloads on as they come, and keep none in a temporary file")]
        pub buffering: Option<bool>;
        /// For HTTP: a member is ready when a GET of this path succeeds. A URL also names the `Host`. Default: when it has answered once.
        #[arg(long, value_name = "PATH", help_heading = "HTTP",
            help = "A server is ready when a GET of this path succeeds. A URL also names the Host [default: when it has answered once]")]
        pub probe: Option<String>;
        /// For HTTP: the members speak HTTP/2, and not HTTP/1.1.
        #[arg(long, help_heading = "HTTP", help = "The servers speak HTTP/2, and not HTTP/1.1")]
        pub http2: bool;
        /// For HTTP: the addresses or networks of the web servers in front, whose `X-Forwarded-*` headers are believed.
        /// Default: 127.0.0.1 and ::1.
        #[serde(deserialize_with = "super::values::optional_patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        #[arg(long = "trusted-proxy", value_name = "ADDR", value_delimiter = ',', help_heading = "HTTP",
            help = "Believe the X-Forwarded-* headers of this address or network, such as 10.0.0.0/8. Can be repeated [default: 127.0.0.1 and ::1]")]
        pub trusted_proxies: Option<Vec<String>>;
    }

    /// The flags of `up` and `proxy` for the access log.
    flags AccessLogArgs, lists: Replace {
        /// A file that gets a line for each request, or `"-"` for standard output.
        #[arg(long, value_name = "FILE", help_heading = "Access log",
            help = "Write a line for each request to this file, or with - to standard output")]
        pub access_log: Option<PathBuf>;
        /// The format of those lines. Default: `"json"`.
        #[arg(long, value_enum, hide_possible_values = true, value_name = "json|combined", help_heading = "Access log",
            help = "Format of those lines [default: json]")]
        pub access_log_format: Option<AccessLogFormat> = "json";
        /// Keep the queries of requests, in the access log and for `wardkeep requests`. They often have secrets.
        #[arg(long, help_heading = "Access log",
            help = "Keep the queries of requests, also for `wardkeep requests`. They often have secrets")]
        pub log_queries: bool;
    }
}

fn path_pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim().to_owned();
    check_paths(std::slice::from_ref(&pattern)).map(|()| pattern)
}

fn pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim().to_owned();
    let is_path = pattern.starts_with('/');
    let check = if is_path { check_paths } else { patterns::check };
    check(std::slice::from_ref(&pattern)).map(|()| pattern)
}

/// Formats of the access log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum AccessLogFormat {
    /// One JSON object per line, with the names of OpenTelemetry.
    #[default]
    Json,
    /// The combined format of Apache and nginx.
    Combined,
}

/// A `[[method]]`.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
struct MethodEntry {
    /// The method, as `package.Service/Method`.
    name: String,
    /// It may be carried out more than once.
    #[serde(default)]
    idempotent: bool,
    /// How to send its calls. Default: the proxy's `policy`.
    policy: Option<PolicyArg>,
    /// Most attempts of one call. If the entry sets any of `policy`, `attempts`, `delay` and `equal`, it does
    /// not inherit the last three. Default: as for the proxy.
    attempts: Option<u32>,
    /// The time until the next attempt. Default: as for the proxy.
    #[serde(default, with = "DurationText")]
    delay: Option<Duration>,
    /// For a quorum: how many replies have to be equal. Default: as for the proxy.
    equal: Option<u32>,
}

impl MethodEntry {
    fn path(&self) -> String {
        format!("/{}", self.name.trim_start_matches('/'))
    }
}

impl ProxyFile {
    /// A channel with the policies of this file.
    ///
    /// # Errors
    /// Says in one line what is wrong.
    pub fn channel(&self) -> Result<ReplicatedBuilder, String> {
        let (keys, default) =
            (["policy", "attempts", "delay", "equal"], self.policy.unwrap_or(PolicyArg::Hedged));
        let mut channel =
            Replicated::builder().policy(default.for_proxy(self.attempts, self.delay, self.equal, keys)?);
        for method @ MethodEntry { name, idempotent, policy, attempts, delay, equal } in &self.method {
            if *idempotent {
                channel = channel.idempotent_patterns([method.path()]);
            }
            if (policy, attempts, delay, equal) != (&None, &None, &None, &None) {
                let own = policy.unwrap_or(default).for_proxy(*attempts, *delay, *equal, keys);
                channel =
                    channel.policy_for(&method.path(), own.map_err(|why| format!("method {name}: {why}"))?);
            }
        }
        let has_quorum =
            default == PolicyArg::Quorum || self.method.iter().any(|it| it.policy == Some(PolicyArg::Quorum));
        if self.observe && has_quorum {
            return Err(
                "with observe each call runs once, but a quorum needs several replies; remove one of them"
                    .to_owned(),
            );
        }
        channel = channel.only_observe(self.observe);
        let check_safe = if self.is_http() { check_paths } else { patterns::check };
        check_safe(&self.safe).map_err(|why| format!("safe: {why}"))?;
        patterns::check(&self.idempotent).map_err(|why| format!("idempotent: {why}"))?;
        if !self.is_http() {
            channel = channel.safe_patterns(self.safe.clone()).idempotent_patterns(self.idempotent.clone());
        }
        if let Some(path) = &self.service_config {
            channel = channel.service_config(&crate::input::file(path)?);
        }
        // The proxy itself marks HTTP requests.
        let affinity = self.affinity.as_deref().filter(|it| !it.starts_with(COOKIE));
        let channel = with(channel, affinity, ReplicatedBuilder::affinity);
        Ok(with(channel, self.default_deadline, ReplicatedBuilder::default_deadline))
    }

    /// Whether its members speak HTTP, and it takes no gRPC calls.
    pub fn is_http(&self) -> bool {
        self.protocol == Some(Protocol::Http)
    }

    /// Whether it takes HTTP requests, perhaps beside gRPC calls.
    pub fn takes_http(&self) -> bool {
        self.is_http() || !self.own_http_wards.is_empty()
    }

    /// Finds keys that are for the other protocol.
    pub fn check_protocol(&self) -> Result<(), String> {
        let lacks_http = !self.takes_http() && !self.has_labelled_ports;
        let of_http = [
            ("once", !self.once.is_empty() && lacks_http),
            ("trusted_proxies", self.trusted_proxies.is_some() && lacks_http),
            ("affinity by a cookie", self.affinity.iter().any(|it| it.starts_with(COOKIE)) && lacks_http),
            ("sticky", self.sticky && lacks_http),
            ("probe", self.probe.is_some() && !self.is_http()),
            ("http2", self.http2 && !self.is_http()),
        ];
        if let Some((key, _)) = of_http.into_iter().find(|(_, is_wrong)| *is_wrong) {
            return Err(format!("{key} is for HTTP; add --protocol http, or remove it"));
        }
        let of_grpc = [
            ("idempotent", !self.idempotent.is_empty()),
            ("proto", !self.proto.is_empty()),
            ("service_config", self.service_config.is_some()),
            ("web_listen", self.web_listen.is_some()),
            ("[[method]]", !self.method.is_empty()),
            ("this policy", matches!(self.policy, Some(PolicyArg::Tied | PolicyArg::Quorum))),
        ];
        match of_grpc.into_iter().find(|(_, is_set)| *is_set && self.is_http()) {
            Some((key, _)) => Err(format!("{key} is for gRPC, but the protocol is http; remove it")),
            None => Ok(()),
        }
    }

    /// Says of each key that has no effect what to do instead.
    pub fn unused_keys(&self) -> impl Iterator<Item = String> {
        let has_no_members = self.members.is_empty();
        let keys = [
            ("probe", self.probe.is_some() && has_no_members, "it is for members; give the ward a `probe`"),
            ("http2", self.http2 && has_no_members, "it is for members; put `http2` into the ward's `serve`"),
            (
                "health_checks",
                self.health_checks.is_some() && has_no_members,
                "it is for members; nodes check their wards",
            ),
            (
                "access_log_format",
                self.access_log_format.is_some() && self.access_log.is_none(),
                "it needs `access_log`",
            ),
            ("proto_path", !self.proto_path.is_empty() && self.proto.is_empty(), "it needs `proto`"),
            (
                "allow_origins",
                !self.allow_origins.is_empty() && self.web_listen.is_none(),
                "it needs `web_listen`",
            ),
        ];
        let unused = keys.into_iter().filter(|(_, is_unused, _)| *is_unused);
        unused.map(|(key, _, remedy)| format!("the proxy's {key} has no effect: {remedy}"))
    }

    /// The patterns of methods that may be repeated.
    pub fn patterns(&self) -> Vec<String> {
        if self.is_http() { Vec::new() } else { [&self.safe[..], &self.idempotent].concat() }
    }

    /// Adds the flags for HTTP. Trusted proxies are added to those of the file, although an empty list differs from none there.
    pub fn add_http_flags(&mut self, mut flags: HttpArgs) {
        if let Some(proxies) = flags.trusted_proxies.take() {
            self.trusted_proxies.get_or_insert_default().extend(proxies);
        }
        flags.add_to(self);
    }

    /// The patterns of HTTP paths that are safe even with a token.
    pub fn safe_paths(&self) -> Vec<String> {
        if self.is_http() { self.safe.clone() } else { Vec::new() }
    }

    /// The paths of the methods that it names.
    pub fn methods(&self) -> Vec<String> {
        self.method.iter().map(MethodEntry::path).collect()
    }
}

/// Replication policies of `call` and `proxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum PolicyArg {
    /// One node at a time, without hedges. A call that is lost or refused can go to another one.
    Single,
    /// Several nodes at once. The first good reply wins.
    All,
    /// One node first. The next one is tried if it is late or fails.
    Hedged,
    /// Like hedged, but once one node begins to work, the others drop the request.
    Tied,
    /// Several nodes at once. Enough of them must give the same reply.
    Quorum,
}

impl PolicyArg {
    /// Like [`with`](Self::with), but hedging adapts unless the user has set a delay, or wants more than two attempts at all
    /// times.
    fn for_proxy(
        self,
        attempts: Option<u32>,
        delay: Option<Duration>,
        equal: Option<u32>,
        names: [&str; 4],
    ) -> Result<ReplicationPolicy, String> {
        let adaptive =
            ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: attempts.unwrap_or(4) };
        let policy = self.with(attempts, delay, equal, names)?;
        Ok(if self == Self::Hedged && delay.is_none() && attempts <= Some(2) { adaptive } else { policy })
    }

    /// The policy with these settings. `names` is what the user calls the policy and the three settings.
    pub fn with(
        self,
        attempts: Option<u32>,
        delay: Option<Duration>,
        equal: Option<u32>,
        names: [&str; 4],
    ) -> Result<ReplicationPolicy, String> {
        let [policy_name, attempts_name, delay_name, equal_name] = names;
        let n = attempts.unwrap_or(if self == Self::Quorum { 3 } else { 2 });
        let after = |default| delay.map_or(default, HedgeDelay::Fixed);
        match self {
            _ if n == 0 => Err(format!("{attempts_name} must be at least 1")),
            Self::Single | Self::All | Self::Quorum if delay.is_some() => {
                Err(format!("{delay_name} needs {policy_name} hedged or tied"))
            }
            _ if equal.is_some() && self != Self::Quorum => {
                Err(format!("{equal_name} needs {policy_name} quorum"))
            }
            Self::Single if attempts > Some(1) => {
                Err(format!("{policy_name} single and {attempts_name} {n} contradict each other"))
            }
            Self::Single => Ok(ReplicationPolicy::Single),
            Self::All => Ok(ReplicationPolicy::All(n)),
            Self::Hedged => {
                Ok(ReplicationPolicy::Hedged { delay: after(HedgeDelay::Percentile(95.0)), max_attempts: n })
            }
            Self::Tied => Ok(ReplicationPolicy::Tied {
                delay: after(HedgeDelay::Fixed(Duration::from_millis(2))),
                max_attempts: n,
            }),
            Self::Quorum => match equal.unwrap_or(n / 2 + 1) {
                equal if equal > n => {
                    Err(format!("{n} nodes cannot give {equal} equal replies: raise {attempts_name}"))
                }
                equal => Ok(ReplicationPolicy::Quorum { equal, of: n }),
            },
        }
    }
}
