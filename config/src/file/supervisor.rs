//! The file of a supervisor, and its default values.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wardkeep_steward::Config;

use super::{
    group::GroupEntry,
    limits::{ServiceEntry, TenantEntry},
};
use crate::{
    queues::QueueEntry,
    schedules::ScheduleEntry,
    setting::settings,
    value_schemas,
    values::{DurationText, bytes, command, listen, shown, texts},
};

/// Shortest `memory_window`. Nodes measure the memory of programs every two seconds, so a shorter window
/// would have too few values.
pub(crate) const MIN_MEMORY_WINDOW: Duration = Duration::from_secs(12);

settings! {
    /// The file of `wardkeep serve supervisor --config`.
    #[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct SupervisorFile {
        /// For `up`: the name of the project. A machine can join only if it has the same name or the same file. Default: the name of its folder.
        pub project: Option<String> => Refused;
        /// How long the lease of the leader lasts, from 1s to 10m. Default: `"3s"`.
        #[serde(with = "DurationText")]
        pub lease: Option<Duration> = shown(LEASE) => Refused;
        /// How often nodes report. Default: `"500ms"`.
        #[serde(with = "DurationText")]
        pub pulse_interval: Option<Duration> = shown(Config::default().pulse_interval) => Refused;
        /// After this much silence, a node counts as unreachable. That of `up` has `relaunch_after`. At least twice
        /// `pulse_interval`. Default: `"2s 500ms"`.
        #[serde(with = "DurationText")]
        pub silence_ceiling: Option<Duration> = shown(Config::default().silence_ceiling) => Live;
        /// Silence after which an unreachable node is launched again. Default: `"15s"`.
        #[serde(with = "DurationText")]
        pub relaunch_after: Option<Duration> = shown(Config::default().relaunch_after) => Live;
        /// How long a launched node may take to connect before it is launched again. Default: `"60s"`.
        #[serde(with = "DurationText")]
        pub attend_timeout: Option<Duration> = shown(Config::default().attend_timeout) => Live;
        /// How long nodes that shut down cleanly are still shown. Default: `"1h"`.
        #[serde(with = "DurationText")]
        pub forget_left_after: Option<Duration> = shown(Config::default().forget_left_after) => Live;
        /// How long a node waits without a connection to its supervisor before it supervises its own wards.
        /// Default: `"2s"`.
        #[serde(with = "DurationText")]
        pub mandate_grace: Option<Duration> = shown(MANDATE_GRACE) => ForNewSessions;
        /// How long the memory of a program or node must grow steadily before `wardkeep status` reports it. At
        /// least 12s. Default: `"2m"`.
        #[serde(with = "DurationText")]
        pub memory_window: Option<Duration> = shown(MEMORY_WINDOW) => Live;
        /// All nodes refuse a request that was in progress when this many processes died. 0: never. Default: `2`.
        pub block_after_deaths: Option<usize> = BLOCK_AFTER_DEATHS => Live;
        /// The request header that names the tenant of a call.
        pub tenant_header: Option<String> => Live;
        /// How much of the history is kept.
        pub history: HistoryEntry => Live;
        /// Settings of groups.
        #[serde(skip_serializing)]
        pub group: Vec<GroupEntry>;
        /// Nodes to launch.
        #[serde(skip_serializing)]
        pub node: Vec<LaunchEntry>;
        /// What tenants may use of each node.
        #[serde(skip_serializing)]
        pub tenant: Vec<TenantEntry>;
        /// How many calls service wards work on.
        #[serde(skip_serializing)]
        pub service: Vec<ServiceEntry>;
        /// Programs that are told about problems.
        #[serde(skip_serializing)]
        pub notify: Vec<NotifyEntry>;
        /// Settings of job queues.
        #[serde(skip_serializing)]
        pub queue: Vec<QueueEntry>;
        /// Jobs that are added at fixed times.
        #[serde(skip_serializing)]
        pub schedule: Vec<ScheduleEntry>;
    }

    /// The flags of `serve supervisor` that set keys.
    flags SupervisorFlags, lists: Replace {
        /// The address to listen on, as `host:port`. Default: `"127.0.0.1:7400"`; with a certificate, all
        /// addresses.
        #[serde(deserialize_with = "listen")]
        #[arg(long, value_name = "ADDR", env = "WARDKEEP_LISTEN", hide_env_values = true,
            help = "Address to listen on [default: 127.0.0.1:7400; with a certificate, all addresses]")]
        pub listen: Option<String> = SUPERVISOR_ADDRESS => Refused;
        /// The address for the web UI and metrics, as `host:port`, or `"off"`. Default: `"127.0.0.1:7480"`, if
        /// that is free.
        #[serde(deserialize_with = "listen")]
        #[arg(long, value_name = "ADDR", env = "WARDKEEP_HTTP_LISTEN", hide_env_values = true,
            help = "Address for metrics over HTTP, or \"off\" [default: 127.0.0.1:7480, if it is free]")]
        pub http_listen: Option<String> = HTTP_ADDRESS => Refused;
        /// Directory for everything that must survive a restart. Without it or `store`, the history is lost when
        /// the supervisor ends.
        #[arg(long, value_name = "DIR", env = "WARDKEEP_DATA_DIR", hide_env_values = true,
            help = "Directory for the history [default: none; the history is lost when the supervisor ends]")]
        pub data_dir: Option<PathBuf> => Refused;
        /// Everyone who reaches `http_listen` may read the metrics.
        #[arg(long, help = "Let everyone who reaches the HTTP port read the metrics, also without TLS")]
        pub public_metrics: bool => Refused;
        /// Turns TLS off, even with a certificate, and lets everyone make changes. Without it, plaintext is for
        /// loopback only, where only root and the supervisor's own user can make changes.
        #[arg(long,
            help = "Allow an address that other machines can reach. Nothing is encrypted, and anyone who connects can make changes")]
        pub insecure: bool => Refused;
        /// Where other supervisors reach this one, as `host:port`. Default: where it listens, or the machine's
        /// name.
        #[arg(long, value_name = "HOST:PORT", env = "WARDKEEP_ADVERTISE", hide_env_values = true, help_heading = "Shared store",
            help = "Where other supervisors reach this one [default: where it listens, or the name of this machine]")]
        pub advertise: Option<String> => Refused;
    }

    /// A store that several supervisors share.
    #[command(next_help_heading = "Shared store")]
    flags StoreArgs, lists: Replace {
        /// The URL of a PostgreSQL database that several supervisors share, without a password. Without a store,
        /// the supervisor works alone.
        #[arg(long, global = true, value_name = "URL", env = "WARDKEEP_STORE", hide_env_values = true,
            help = "PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE")]
        pub store: Option<String> => Refused;
        /// A file with the password for `store`. Default: `PGPASSWORD`, then `~/.pgpass`.
        #[arg(long, global = true, value_name = "FILE", env = "WARDKEEP_STORE_PASSWORD_FILE", hide_env_values = true,
            help = "File with the password for the database [default: the variable PGPASSWORD]")]
        pub store_password_file: Option<PathBuf> => Refused;
        /// A file with the secret that encrypts the certificate authority in `store`.
        #[arg(long, global = true, value_name = "FILE", env = "WARDKEEP_STORE_SECRET_FILE", hide_env_values = true,
            help = "File with the secret that encrypts the certificate authority in the database")]
        pub store_secret_file: Option<PathBuf> => Refused;
    }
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
    #[schemars(schema_with = "value_schemas::command")]
    pub command: Vec<String>,
    /// How long a problem must last to count, and how long it must be gone to have ended. Default: `"10s"`.
    #[serde(with = "DurationText")]
    pub after: Duration,
    /// The shortest time between two runs. What happens meanwhile comes in one message. Default: `"1m"`.
    #[serde(with = "DurationText")]
    pub pause: Duration,
    /// After this time, the program is killed. Default: `"30s"`.
    #[serde(with = "DurationText")]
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
    #[serde(with = "DurationText")]
    pub(crate) max_age: Duration,
    /// The maximum size, at least 1 MiB. Beyond it, the oldest entries are removed. Default: `"256MiB"`.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "value_schemas::bytes")]
    pub(crate) max_bytes: u64,
}

impl Default for HistoryEntry {
    fn default() -> Self {
        Self { max_age: HISTORY_AGE, max_bytes: HISTORY_BYTES }
    }
}

/// A `[[node]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LaunchEntry {
    /// The name of the node. With `container`, a `*` stands for any text.
    pub(crate) name: String,
    /// Program and arguments of the node itself, which runs as a child process of the supervisor.
    #[serde(default, deserialize_with = "command")]
    #[schemars(schema_with = "value_schemas::command")]
    pub(crate) launch: Option<Vec<String>>,
    /// Instead of `launch`: program and arguments that start the node somewhere else.
    #[serde(default, deserialize_with = "command")]
    #[schemars(schema_with = "value_schemas::command")]
    pub(crate) command: Option<Vec<String>>,
    /// Instead of `launch`: the container that the node runs in, by name, ID or a unique label (`key=value`).
    pub(crate) container: Option<String>,
    /// The socket of the container engine. Default: `"/var/run/docker.sock"`.
    pub(crate) socket: Option<PathBuf>,
    /// How long the command or the engine may take. Default: `"30s"`.
    #[serde(default, with = "DurationText")]
    pub(crate) timeout: Option<Duration>,
    /// Variables for `launch` or `command`, in addition to the supervisor's own.
    #[serde(default, deserialize_with = "texts")]
    #[schemars(schema_with = "value_schemas::texts")]
    pub(crate) env: BTreeMap<String, String>,
}

/// Smallest `history.max_bytes`.
pub(crate) const MIN_HISTORY_BYTES: u64 = 1 << 20;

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

/// Default address of a supervisor.
pub const SUPERVISOR_ADDRESS: &str = "127.0.0.1:7400";

/// Default address of a supervisor's metrics.
pub const HTTP_ADDRESS: &str = "127.0.0.1:7480";
