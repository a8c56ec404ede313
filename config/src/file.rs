//! The contents of the configuration files, as structs for serde, and the default values.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use wardkeep_proto::v1;
use wardkeep_server::config_diff::Entry;
use wardkeep_steward::{AutoShutdown, Config, Escalate, GroupSpec, Restart, Strategy};

use super::schema;
use crate::{
    launch::Launch,
    program::{EnvFileEntry, ProbeEntry, env_files},
    queues::QueueEntry,
    schedules::ScheduleEntry,
    values::{Protocol, bytes, command, list, listen, patterns, text, texts},
};

/// Shortest `memory_window`. Nodes measure the memory of programs every two seconds, so a shorter window
/// would have too few values.
pub(crate) const MIN_MEMORY_WINDOW: Duration = Duration::from_secs(12);

/// The file of `wardkeep serve supervisor --config`.
#[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct SupervisorFile {
    /// The address to listen on, as `host:port`. Default: `"127.0.0.1:7400"`; with a certificate, all
    /// addresses.
    #[serde(deserialize_with = "listen")]
    pub listen: Option<String>,
    /// The address for the web UI and metrics, as `host:port`, or `"off"`. Default: `"127.0.0.1:7480"`, if
    /// that is free.
    #[serde(deserialize_with = "listen")]
    pub http_listen: Option<String>,
    /// Directory for everything that must survive a restart. Without it or `store`, the history is lost when
    /// the supervisor ends.
    pub data_dir: Option<PathBuf>,
    /// The URL of a PostgreSQL database that several supervisors share, without a password. Without a store,
    /// the supervisor works alone.
    pub store: Option<String>,
    /// A file with the password for `store`. Default: `PGPASSWORD`, then `~/.pgpass`.
    pub store_password_file: Option<PathBuf>,
    /// A file with the secret that encrypts the certificate authority in `store`.
    pub store_secret_file: Option<PathBuf>,
    /// How long the lease of the leader lasts, from 1s to 10m. Default: `"3s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub lease: Option<Duration>,
    /// Where other supervisors reach this one, as `host:port`. Default: where it listens, or the machine's
    /// name.
    pub advertise: Option<String>,
    /// Turns TLS off, even with a certificate, and lets everyone make changes. Without it, plaintext is for
    /// loopback only, where only root and the supervisor's own user can make changes.
    pub insecure: bool,
    /// Everyone who reaches `http_listen` may read the metrics.
    pub public_metrics: bool,
    /// How often nodes report. Default: `"500ms"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub pulse_interval: Option<Duration>,
    /// After this much silence, a node always counts as unreachable. At least twice `pulse_interval`.
    /// Default: `"2s 500ms"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub silence_ceiling: Option<Duration>,
    /// Silence after which an unreachable node is launched again. Default: `"15s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub relaunch_after: Option<Duration>,
    /// How long a launched node may take to connect before it is launched again. Default: `"60s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub attend_timeout: Option<Duration>,
    /// How long nodes that shut down cleanly are still shown. Default: `"1h"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub forget_left_after: Option<Duration>,
    /// How long a node waits without a connection to its supervisor before it supervises its own wards.
    /// Default: `"2s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub mandate_grace: Option<Duration>,
    /// How long the memory of a program or node must grow steadily before `wardkeep status` reports it. At
    /// least 12s. Default: `"2m"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub memory_window: Option<Duration>,
    /// All nodes refuse a request that was in progress when this many processes died. 0: never. Default: `2`.
    pub block_after_deaths: Option<usize>,
    /// The request header that names the tenant of a call.
    pub tenant_header: Option<String>,
    /// How much of the history is kept.
    pub history: HistoryEntry,
    /// Settings of groups.
    #[serde(skip_serializing)]
    pub group: Vec<GroupEntry>,
    /// Nodes to launch.
    #[serde(skip_serializing)]
    pub node: Vec<LaunchEntry>,
    /// What tenants may use of each node.
    #[serde(skip_serializing)]
    pub tenant: Vec<TenantEntry>,
    /// How many calls service wards work on.
    #[serde(skip_serializing)]
    pub service: Vec<ServiceEntry>,
    /// Programs that are told about problems.
    #[serde(skip_serializing)]
    pub notify: Vec<NotifyEntry>,
    /// Settings of job queues.
    #[serde(skip_serializing)]
    pub queue: Vec<QueueEntry>,
    /// Jobs that are added at fixed times.
    #[serde(skip_serializing)]
    pub schedule: Vec<ScheduleEntry>,
}

/// A `[[notify]]` in a supervisor's file.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyEntry {
    /// Tells several entries apart. Default: `"default"`.
    #[serde(skip_serializing)]
    pub name: String,
    /// Program and arguments. You must set it.
    #[serde(deserialize_with = "command")]
    #[schemars(schema_with = "schema::command")]
    pub command: Vec<String>,
    /// How long a problem must last to count, and how long it must be gone to have ended. Default: `"10s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub after: Duration,
    /// The shortest time between two runs. What happens meanwhile comes in one message. Default: `"1m"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub pause: Duration,
    /// After this time, the program is killed. Default: `"30s"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub timeout: Duration,
}

impl Default for NotifyEntry {
    fn default() -> Self {
        let [after, pause, timeout] = [10, 60, 30].map(Duration::from_secs);
        Self { name: "default".into(), command: Vec::new(), after, pause, timeout }
    }
}

/// The table `[history]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HistoryEntry {
    /// Entries that are older are removed. Default: `"30d"`.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) max_age: Duration,
    /// The maximum size, at least 1 MiB. Beyond it, the oldest entries are removed. Default: `"256MiB"`.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) max_bytes: u64,
}

/// A `[[tenant]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TenantEntry {
    /// The value of `tenant_header`. `"*"` stands for each tenant without an entry of its own.
    #[serde(skip_serializing)]
    pub(crate) name: String,
    /// Its weight among the tenants whose calls wait for a busy ward. Default: `1`.
    pub(crate) share: Option<f64>,
    /// Most calls in progress on each node. Default: no limit.
    pub(crate) concurrency: Option<u32>,
    /// What it may use of each node in a period. Each rate has one of `calls`, `bytes` and `work`.
    #[serde(default)]
    pub(crate) rates: Vec<RateEntry>,
}

/// One of the `rates` of a tenant. Exactly one of the first three keys is set.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RateEntry {
    /// Most calls in the period.
    pub(crate) calls: Option<u32>,
    /// Most bytes of requests in the period.
    #[serde(default, deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) bytes: Option<u64>,
    /// Most time that handlers work in the period.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) work: Option<Duration>,
    /// The period. Default: `"1s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) per: Option<Duration>,
}

/// A `[[service]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceEntry {
    /// The name of a service ward, on any node.
    #[serde(skip_serializing)]
    pub(crate) name: String,
    /// How many calls it works on at a time. `"adaptive"`: as many as help. `"off"`: any number. Default: as
    /// in its program.
    pub(crate) concurrency: Option<ConcurrencyValue>,
    /// How many more calls may wait. It needs a number as `concurrency`. Default: as many as `concurrency`.
    pub(crate) queue: Option<u32>,
    /// `"critical"`, `"normal"` or `"batch"` for each method, such as `{ BuildReport = "batch" }`.
    /// Default: as in its program.
    #[serde(default)]
    pub(crate) priority: BTreeMap<String, String>,
    /// Who may call it, such as `client/web-*`. Default: as in its program.
    pub(crate) allow: Option<Vec<String>>,
    /// Who may call single methods, by their names. Default: as in its program.
    #[serde(default)]
    pub(crate) allow_method: BTreeMap<String, Vec<String>>,
}

/// How many calls a service ward works on at a time: a number, `"adaptive"` or `"off"`.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged, expecting = "expected a number, \"adaptive\" or \"off\"")]
pub(crate) enum ConcurrencyValue {
    Calls(u32),
    Word(ConcurrencyWord),
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConcurrencyWord {
    Adaptive,
    Off,
}

impl Default for HistoryEntry {
    fn default() -> Self {
        Self { max_age: HISTORY_AGE, max_bytes: HISTORY_BYTES }
    }
}

/// The file of `wardkeep serve node --config`.
#[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeFile {
    /// The node's name. `{hostname}` in it is the machine's name. Default: the name in its certificate, or
    /// the machine's.
    pub name: Option<String>,
    /// The address to listen on, as `host:port`. Default: `"127.0.0.1:7500"`; with a certificate, all
    /// addresses.
    #[serde(deserialize_with = "listen")]
    pub listen: Option<String>,
    /// The address of the supervisor, as `http://host:port`, or several with commas. On loopback, the
    /// supervisor must run as root or as the node's user. A node without one supervises its own wards.
    /// Default: the one that it has joined, or none.
    pub supervisor: Option<String>,
    /// Where clients reach it. `{hostname}` is the machine's name. Default: where it listens; on all
    /// addresses, the first host in its certificate, or the machine's name.
    pub advertise: Option<String>,
    /// Allows plaintext on addresses that other machines can reach.
    pub insecure: bool,
    /// The name of the machine that the node runs on. Default: the real one.
    pub machine: Option<String>,
    /// Zone that the node runs in.
    pub zone: Option<String>,
    /// Free-form labels. A supervisor accepts 128, and `--check` refuses more.
    #[serde(deserialize_with = "texts")]
    #[schemars(schema_with = "schema::texts")]
    pub labels: BTreeMap<String, String>,
    /// Something else replaces this node under a new name, as Kubernetes does with pods. Once it is gone, the supervisor
    /// forgets it, unless no other node hosts one of its wards.
    pub ephemeral: bool,
    /// The folder for the output of programs. Without it, their output is only in memory.
    pub output_dir: Option<PathBuf>,
    /// `${NAME}` in the texts of this file is replaced by the node's variable.
    #[serde(skip_serializing)]
    pub interpolate: bool,
    /// The same file without the values of variables that may be secrets, if it has variables.
    #[serde(skip)]
    pub shown: Option<Box<NodeFile>>,
    /// Settings of groups.
    #[serde(skip_serializing)]
    pub group: Vec<GroupEntry>,
    /// Programs to run as wards. A node with a supervisor can have at most 1,024.
    #[serde(skip_serializing)]
    pub ward: Vec<WardEntry>,
}

/// A `[[group]]` in either file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct GroupEntry {
    /// The name that wards have in `group`.
    #[serde(skip_serializing)]
    pub(crate) name: String,
    /// Which members are restarted when one fails. Default: `"one_for_one"`.
    #[serde(default, with = "StrategyWord")]
    pub(crate) strategy: Strategy,
    /// Most restarts in `period`. After more, the steward gives up on the group for a while. Default: `5`.
    pub(crate) intensity: Option<u32>,
    /// The time in which restarts are counted. Default: `"30s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) period: Option<Duration>,
    /// The pause before the second restart in a row. Default: `"200ms"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) backoff_first: Option<Duration>,
    /// The longest pause before a restart. Default: `"30s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) backoff_max: Option<Duration>,
    /// After this time without a failure, the pauses start again from the shortest. Default: `"1m"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) backoff_reset: Option<Duration>,
    /// The group that this one is a member of.
    pub(crate) parent: Option<String>,
    /// Whether the parent restarts the group when it ends. Default: `"permanent"`.
    #[serde(default, with = "RestartWord")]
    pub(crate) restart: Restart,
    /// Its end counts for its parent's `auto_shutdown`.
    #[serde(default)]
    pub(crate) significant: bool,
    /// Stops the group when any or all of its significant members have ended. Default: `"never"`.
    #[serde(default, with = "AutoShutdownWord")]
    pub(crate) auto_shutdown: AutoShutdown,
    /// What happens when the steward gives up on a group without a parent: its node is restarted, or the
    /// group is quarantined at once. Default: `"node"`.
    #[serde(default, with = "EscalateWord")]
    pub(crate) escalate: Escalate,
}

/// A `[[node]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LaunchEntry {
    /// The name of the node. With `container`, a `*` stands for any text.
    pub(crate) name: String,
    /// Program and arguments of the node itself, which runs as a child process of the supervisor.
    #[serde(default, deserialize_with = "command")]
    #[schemars(schema_with = "schema::command")]
    pub(crate) launch: Option<Vec<String>>,
    /// Instead of `launch`: program and arguments that start the node somewhere else.
    #[serde(default, deserialize_with = "command")]
    #[schemars(schema_with = "schema::command")]
    pub(crate) command: Option<Vec<String>>,
    /// Instead of `launch`: the container that the node runs in, by name, ID or a unique label (`key=value`).
    pub(crate) container: Option<String>,
    /// The socket of the container engine. Default: `"/var/run/docker.sock"`.
    pub(crate) socket: Option<PathBuf>,
    /// How long the command or the engine may take. Default: `"30s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) timeout: Option<Duration>,
    /// Variables for `launch` or `command`, in addition to the supervisor's own.
    #[serde(default, deserialize_with = "texts")]
    #[schemars(schema_with = "schema::texts")]
    pub(crate) env: BTreeMap<String, String>,
}

/// A `[[ward]]` in a node's file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct WardEntry {
    /// Its name on this node. Wards of one name on several nodes are one service.
    #[serde(skip_serializing)]
    pub(crate) name: String,
    /// Program and arguments.
    #[serde(deserialize_with = "command")]
    #[schemars(schema_with = "schema::command")]
    pub(crate) command: Vec<String>,
    /// Variables for the program.
    #[serde(default, deserialize_with = "texts")]
    #[schemars(schema_with = "schema::texts")]
    pub(crate) env: BTreeMap<String, String>,
    /// Files with further variables. Each is a path, or a table.
    #[serde(default, deserialize_with = "env_files", skip_serializing)]
    #[schemars(schema_with = "schema::env_files")]
    pub(crate) env_file: Vec<EnvFileEntry>,
    /// Its working directory. Default: the node's.
    pub(crate) dir: Option<PathBuf>,
    /// The user as which it runs. Default: the node's.
    #[serde(default, deserialize_with = "text")]
    #[schemars(schema_with = "schema::text")]
    pub(crate) user: Option<String>,
    /// It is restarted when it takes more memory. Default: no limit.
    #[serde(default, deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) max_memory: Option<u64>,
    /// The program uses sd_notify: it is ready when it says so.
    #[serde(default)]
    pub(crate) notify: bool,
    /// How to ask the program whether it is ready and healthy. Set one of `http`, `tcp`, `command` and
    /// `address`.
    pub(crate) probe: Option<ProbeEntry>,
    /// The program is a gRPC or HTTP server, and gets its calls through the node.
    #[serde(default, deserialize_with = "serve")]
    #[schemars(schema_with = "schema::serve")]
    pub(crate) serve: Option<ServeEntry>,
    /// How many processes share the calls. Needs `serve`. Default: `1`.
    pub(crate) copies: Option<usize>,
    /// When a healthy copy is replaced. Needs `serve`. Default: never.
    pub(crate) recycle: Option<RecycleEntry>,
    /// A call that is sent again within this time runs only once. Needs `serve`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) dedupe: Option<Duration>,
    /// Who may call it, such as `client/web-*`. Needs `serve`. Default: operators.
    pub(crate) allow: Option<Vec<String>>,
    /// Who may call single methods, by their names. Needs `serve`.
    #[serde(default)]
    pub(crate) allow_method: BTreeMap<String, Vec<String>>,
    /// The program is restarted if a call takes longer. Needs `serve`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) stall_timeout: Option<Duration>,
    /// The signal that stops it, such as `"SIGINT"`. Default: `"SIGTERM"`.
    pub(crate) stop_signal: Option<String>,
    /// Who gets the stop signal: its whole process group, or only the program. Default: `"group"`.
    #[serde(default)]
    pub(crate) stop_to: StopTo,
    /// Exit statuses and signals, besides status 0, that count as success.
    #[serde(default)]
    pub(crate) success_exit_status: Vec<GoodExit>,
    /// How much of its output is kept.
    #[serde(default)]
    pub(crate) output: OutputEntry,
    /// The group in which it is supervised. Without one, it is supervised alone.
    pub(crate) group: Option<String>,
    /// When it is restarted. `"permanent"`: after any end. `"transient"`: after a failure. `"temporary"`:
    /// never. Default: `"permanent"`.
    #[serde(default, with = "RestartWord")]
    pub(crate) restart: Restart,
    /// The longest time without a sign of life. Default: none; with a probe, three times the sum of its
    /// `interval` and `timeout`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) pulse_timeout: Option<Duration>,
    /// The longest time from its start until it is ready.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) start_timeout: Option<Duration>,
    /// How long it may take to stop before it is killed. Default: `"5s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) grace: Option<Duration>,
    /// It does not start with the node. An operator starts it.
    #[serde(default)]
    pub(crate) manual_start: bool,
    /// Its end counts for its group's `auto_shutdown`.
    #[serde(default)]
    pub(crate) significant: bool,
    /// The wards that it waits for before each start. A change applies from its next start.
    #[serde(default)]
    pub(crate) after: Vec<String>,
    /// Whether it is tried again after it has given up. Default: `true`.
    pub(crate) quarantine_retry: Option<bool>,
    /// The share of its calls that it may fail without an alarm. Needs `serve`. Default: `0.1`.
    pub(crate) max_failure_rate: Option<f64>,
    /// Whether a copy that fails where the other copies succeed is replaced. Needs `serve`. Default: `true`.
    pub(crate) replace_failing: Option<bool>,
    /// Whether a copy that answers nothing for 10s is replaced. Needs `serve`. Default: `true`.
    pub(crate) replace_frozen: Option<bool>,
    /// Whether it gets `WARDKEEP_PROXY`, to call other services through the node. Default: `true`; with
    /// another `user`, `false`.
    pub(crate) proxy: Option<bool>,
    /// Patterns of methods without side effects, such as `*/Get*`. They are hedged, repeated, and shadowed in
    /// a deploy. Needs `serve`.
    #[serde(default, deserialize_with = "patterns")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) safe: Vec<String>,
    /// Patterns of methods that may be carried out more than once. They are hedged and repeated. Needs
    /// `serve`.
    #[serde(default, deserialize_with = "patterns")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) idempotent: Vec<String>,
    /// For HTTP: patterns of paths whose requests are never hedged, repeated or shadowed, such as `/login/*`.
    /// Needs `serve`.
    #[serde(default, deserialize_with = "patterns")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) once: Vec<String>,
    /// For HTTP: the names in `Host` by which an entrance with several wards chooses this one. Needs `serve`.
    #[serde(default, deserialize_with = "patterns")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) hosts: Vec<String>,
    /// For HTTP: keep each visitor with one copy, by a cookie of wardkeep's own. Needs `serve`.
    #[serde(default)]
    pub(crate) sticky: bool,
    /// The changes that a deploy accepts without asking: any of `"text"`, `"values"`, `"headers"`, `"statuses"` and `"files"`.
    /// Needs `serve`.
    #[serde(default, deserialize_with = "patterns")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) accept_changes: Vec<String>,
    /// For HTTP: how long after a deploy one old copy still serves its assets with a hash in their names. Default: `"30s"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) keep_old_assets: Option<Duration>,
    /// A command that each deploy runs once, before the new release starts, such as a migration. It has the `dir`,
    /// the variables and the user of the new release. Needs `serve`.
    #[serde(default, deserialize_with = "command")]
    #[schemars(schema_with = "schema::command")]
    pub(crate) release_command: Option<Vec<String>>,
    /// How long the `release_command` may take. Default: `"10m"`.
    #[serde(default, with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) release_timeout: Option<Duration>,
    /// Set if its copies are the containers of a compose service.
    #[serde(skip)]
    pub(crate) engine: Option<std::sync::Arc<dyn wardkeep_node::containers::Engine>>,
}

impl WardEntry {
    /// Whether it has containers that get no calls from us.
    pub(crate) fn is_only_watched(&self) -> bool {
        self.engine.is_some() && self.serve.as_ref().is_none_or(|serve| serve.protocol.is_none())
    }

    pub(crate) fn is_http(&self) -> bool {
        self.serve.as_ref().is_some_and(|serve| serve.protocol == Some(Protocol::Http))
    }
}

/// The key `serve` of a ward. See [`wardkeep_node::Serve`].
#[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ServeEntry {
    /// What the program speaks. Default: `"grpc"`.
    pub(crate) protocol: Option<Protocol>,
    /// With the protocol `http`: the program speaks HTTP/2 without TLS, and not HTTP/1.1.
    pub(crate) http2: bool,
    /// The fixed address at which the program listens.
    pub(crate) address: Option<String>,
    /// It listens on a free port, which is in `PORT`, and not on a Unix socket.
    pub(crate) port: bool,
    /// The program cannot run twice, so a restart stops it first. Calls wait meanwhile.
    pub(crate) stop_first: bool,
    /// The services to offer. With `["*"]`, it needs no reflection, and gets all calls that no other ward
    /// takes. Default: all.
    pub(crate) services: Vec<String>,
    /// A file with an encoded `FileDescriptorSet`, in place of reflection.
    pub(crate) descriptors: Option<PathBuf>,
    /// The `.proto` files with its services, in place of reflection. They are relative to `dir`.
    #[serde(deserialize_with = "list")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) proto: Vec<PathBuf>,
    /// Folders with the imports of `proto`.
    #[serde(deserialize_with = "list")]
    #[schemars(schema_with = "schema::list")]
    pub(crate) proto_path: Vec<PathBuf>,
    /// Most calls in progress, for all copies together. Default: it adapts.
    pub(crate) concurrency: Option<usize>,
    /// How many more calls may wait. Needs `concurrency`. Default: as many as `concurrency`.
    pub(crate) queue: Option<usize>,
    /// How many requests each copy handles at once. Further ones wait in one queue for the next free worker.
    #[serde(deserialize_with = "super::values::workers")]
    pub(crate) workers: Option<std::num::NonZeroU16>,
    /// How long a request may wait in the queue. Default: `"30s"`; with `concurrency`, no limit.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) max_wait: Option<Duration>,
}

/// Parses `true`, `false` or a table.
fn serve<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ServeEntry>, D::Error> {
    use serde::de::Error as _;
    match toml::Value::deserialize(deserializer)? {
        toml::Value::Boolean(serves) => Ok(serves.then(ServeEntry::default)),
        toml::Value::Table(table) if table.get("port").is_some_and(|port| !port.is_bool()) => {
            Err(D::Error::custom(
                "serve: port is true or false; for a fixed port, write { address = \"http://127.0.0.1:9000\" }",
            ))
        }
        toml::Value::Table(table) => {
            table.try_into().map(Some).map_err(|error| D::Error::custom(error.message()))
        }
        _ => Err(D::Error::custom(
            "serve must be true, or a table such as { address = \"http://127.0.0.1:9000\" }",
        )),
    }
}

/// The key `recycle` of a ward.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RecycleEntry {
    /// When it takes more memory.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) memory: Option<u64>,
    /// After so many calls.
    pub(crate) calls: Option<u64>,
    /// After this time.
    #[serde(with = "duration")]
    #[schemars(schema_with = "schema::duration")]
    pub(crate) age: Option<Duration>,
}

/// An item of `success_exit_status`.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(untagged, expecting = "an exit status such as 143 or the name of a signal such as \"SIGTERM\"")]
pub(crate) enum GoodExit {
    Status(u8),
    Signal(String),
}

/// The key `output` of a ward.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct OutputEntry {
    /// Most lines in memory, up to 1,000,000. Default: `1000`.
    pub(crate) lines: usize,
    /// Most bytes in memory, up to 256 MiB. Default: `"256KiB"`.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) bytes: u64,
    /// Most bytes on disk, if the node has an `output_dir`. Default: `"16MiB"`.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "schema::bytes")]
    pub(crate) disk: u64,
}

impl Default for OutputEntry {
    fn default() -> Self {
        Self { lines: 1_000, bytes: 256 * 1_024, disk: 16 << 20 }
    }
}

/// Most lines and bytes of output in memory.
pub(crate) const MAX_OUTPUT: (usize, u64) = (1_000_000, 256 << 20);

/// Who gets the stop signal: the whole process group, or only the program itself.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StopTo {
    #[default]
    Group,
    Program,
}

/// The words for [`Strategy`]. The steward itself knows nothing of serde.
#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(remote = "Strategy", rename_all = "snake_case")]
enum StrategyWord {
    OneForOne,
    OneForAll,
    RestForOne,
}

#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(remote = "AutoShutdown", rename_all = "snake_case")]
enum AutoShutdownWord {
    Never,
    AnySignificant,
    AllSignificant,
}

#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(remote = "Escalate", rename_all = "snake_case")]
enum EscalateWord {
    Node,
    Quarantine,
}

#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(remote = "Restart", rename_all = "snake_case")]
enum RestartWord {
    Permanent,
    Transient,
    Temporary,
}

/// Durations as text, such as `"500ms"`.
pub(crate) mod duration {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(
        duration: &(impl Copy + Into<Option<Duration>>),
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let duration: Option<Duration> = (*duration).into();
        duration.map(|duration| humantime::format_duration(duration).to_string()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: From<Duration>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let text = String::deserialize(deserializer).map_err(|_| {
            D::Error::custom("a duration needs quotes and a unit, such as \"500ms\" or \"2s\"")
        })?;
        humantime::parse_duration(&text).map(T::from).map_err(|e| {
            D::Error::custom(format!("{text:?} is not a duration such as \"500ms\" or \"2s\" ({e})"))
        })
    }
}

/// Smallest `history.max_bytes`.
pub(crate) const MIN_HISTORY_BYTES: u64 = 1 << 20;

/// Keys that flags or environment variables set. The values in the file are ignored for them.
pub type Given<'a> = &'a [&'static str];

/// Default of `history.max_age`.
pub const HISTORY_AGE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Default of `history.max_bytes`.
pub const HISTORY_BYTES: u64 = 256 << 20;

/// Default of `mandate_grace`.
pub const MANDATE_GRACE: Duration = Duration::from_secs(2);

/// Default of `block_after_deaths`.
pub const BLOCK_AFTER_DEATHS: usize = 2;

/// Default of `lease`.
pub const LEASE: Duration = Duration::from_secs(3);

/// Shortest and longest lease.
pub const LEASES: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(600);

/// Default of `memory_window`.
pub const MEMORY_WINDOW: Duration = Duration::from_secs(120);

/// The configuration that a supervisor's file describes.
#[derive(Clone, Debug, Default)]
pub struct SupervisorConfig {
    /// The steward's settings. Its seed is not taken from here.
    pub steward: Config,
    /// How long a node waits without a connection before it supervises its own wards.
    pub mandate_grace: Duration,
    /// How long the memory of a program must grow steadily before it is reported.
    pub memory_window: Duration,
    /// A request is refused on all nodes after it was in progress at this many deaths. 0: never.
    pub block_after_deaths: usize,
    /// How long the history is kept, and how many bytes it may use.
    pub history: (Duration, u64),
    /// Settings of groups.
    pub groups: Vec<GroupSpec>,
    /// Nodes to launch.
    pub launches: Vec<Launch>,
    /// How many calls nodes take on, and the settings of job queues.
    pub limits: v1::CallLimits,
    /// Programs that are told about problems.
    pub notify: Vec<NotifyEntry>,
    /// All keys of the file, to compare it with a later version.
    pub entries: Vec<Entry>,
}

/// Reads the file again.
pub type Read = Arc<dyn Fn() -> Result<SupervisorConfig, String> + Send + Sync>;

/// A configuration file.
#[derive(Clone)]
pub struct ConfigFile {
    pub path: String,
    pub read: Read,
}

impl fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Default address of a supervisor.
pub const SUPERVISOR_ADDRESS: &str = "127.0.0.1:7400";

/// Default address of a supervisor's metrics.
pub const HTTP_ADDRESS: &str = "127.0.0.1:7480";

/// Default address of a node.
pub const NODE_ADDRESS: &str = "127.0.0.1:7500";
