//! A `[[ward]]` in a node's file.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use wardkeep_node::DeployRules;
use wardkeep_server::wire::MAX_FAILURE_RATE;
use wardkeep_steward::{Restart, WardSpec};

use super::group::RestartWord;
use crate::{
    program::{EnvFileEntry, ProbeEntry, env_files},
    setting::settings,
    value_schemas,
    values::{DurationText, Protocol, bytes, command, list, patterns, shown, text, texts},
};

settings! {
    /// A `[[ward]]` in a node's file.
    #[derive(Debug, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields)]
    pub struct WardEntry {
        /// Its name on this node. Wards of one name on several nodes are one service.
        #[serde(skip_serializing)]
        pub(crate) name: String;
        /// Program and arguments.
        #[serde(deserialize_with = "command")]
        #[schemars(schema_with = "value_schemas::command")]
        pub(crate) command: Vec<String> => Restarts;
        /// Variables for the program.
        #[serde(default, deserialize_with = "texts")]
        #[schemars(schema_with = "value_schemas::texts")]
        pub(crate) env: BTreeMap<String, String> => Restarts;
        /// Files with further variables. Each is a path, or a table.
        #[serde(default, deserialize_with = "env_files", skip_serializing)]
        #[schemars(schema_with = "crate::program::env_files_schema")]
        pub(crate) env_file: Vec<EnvFileEntry> => Restarts;
        /// Its working directory. Default: the node's.
        pub(crate) dir: Option<PathBuf> = "the node's" => Restarts;
        /// The user as which it runs. Default: the node's.
        #[serde(default, deserialize_with = "text")]
        #[schemars(schema_with = "value_schemas::text")]
        pub(crate) user: Option<String> = "the node's" => Restarts;
        /// It is restarted when it takes more memory. Default: no limit.
        #[serde(default, deserialize_with = "bytes")]
        #[schemars(schema_with = "value_schemas::bytes")]
        pub(crate) max_memory: Option<u64> => RestartsCopies;
        /// The program uses sd_notify: it is ready when it says so.
        #[serde(default)]
        pub(crate) notify: bool => Restarts;
        /// How to ask the program whether it is ready and healthy. Set one of `http`, `tcp`, `command` and
        /// `address`.
        pub(crate) probe: Option<ProbeEntry> => Restarts, label(probe);
        /// The program is a gRPC or HTTP server, and gets its calls through the node.
        #[serde(default, deserialize_with = "serve")]
        #[schemars(schema_with = "serve_schema")]
        pub(crate) serve: Option<ServeEntry> => Restarts;
        /// How many processes it has. With `serve`, they share the calls. Adding the key restarts a ward that has neither `serve`
        /// nor `release_with`. Default: one.
        pub(crate) copies: Option<usize> = 1 => Live;
        /// When a healthy copy is replaced. Needs `serve`. Default: never.
        pub(crate) recycle: Option<RecycleEntry> => Restarts;
        /// A call that is sent again within this time runs only once. Needs `serve`.
        #[serde(default, with = "DurationText")]
        pub(crate) dedupe: Option<Duration> => Refused;
        /// Who may call it, such as `client/web-*`. Needs `serve`. Default: operators.
        pub(crate) allow: Option<Vec<String>> => Refused;
        /// Who may call single methods, by their names. Needs `serve`.
        #[serde(default)]
        pub(crate) allow_method: BTreeMap<String, Vec<String>> => Refused;
        /// The program is restarted if a call takes longer. Needs `serve`.
        #[serde(default, with = "DurationText")]
        pub(crate) stall_timeout: Option<Duration> => Restarts;
        /// The signal that stops it, such as `"SIGINT"`. Default: `"SIGTERM"`.
        pub(crate) stop_signal: Option<String> = "SIGTERM" => Restarts;
        /// Who gets the stop signal: its whole process group, or only the program. Default: `"group"`.
        #[serde(default)]
        pub(crate) stop_to: StopTo => Restarts;
        /// Exit statuses and signals, besides status 0, that count as success.
        #[serde(default)]
        pub(crate) success_exit_status: Vec<GoodExit> => Restarts;
        /// How much of its output is kept.
        #[serde(default)]
        pub(crate) output: OutputEntry => Live;
        /// The group in which it is supervised. Without one, it is supervised alone.
        pub(crate) group: Option<String> => Live;
        /// When it is restarted. `"permanent"`: after any end. `"transient"`: after a failure. `"temporary"`:
        /// never. Default: `"permanent"`.
        #[serde(default, with = "RestartWord")]
        pub(crate) restart: Restart => Live;
        /// The longest time without a sign of life. Default: none; with a probe, three times the sum of its
        /// `interval` and `timeout`.
        #[serde(default, with = "DurationText")]
        pub(crate) pulse_timeout: Option<Duration> => RestartsCopiesAndNotifying;
        /// The longest time from its start until it is ready.
        #[serde(default, with = "DurationText")]
        pub(crate) start_timeout: Option<Duration> => RestartsCopies;
        /// How long it may take to stop before it is killed. Default: `"5s"`.
        #[serde(default, with = "DurationText")]
        pub(crate) grace: Option<Duration> = shown(WardSpec::new("").grace) => RestartsCopies;
        /// It does not start with the node. An operator starts it.
        #[serde(default)]
        pub(crate) manual_start: bool => Live;
        /// Its end counts for its group's `auto_shutdown`.
        #[serde(default)]
        pub(crate) significant: bool => Live;
        /// The wards that it waits for before each start. A change applies from its next start.
        #[serde(default)]
        pub(crate) after: Vec<String> => Live;
        /// The nodes on which it runs, if several have this file. `after` waits for it there. Default: all.
        #[serde(default)]
        pub(crate) nodes: Vec<String> => Live;
        /// What follows from `nodes` on this node.
        #[serde(skip)]
        pub(crate) place: Place;
        /// Whether it is tried again after it has given up. Default: `true`.
        pub(crate) quarantine_retry: Option<bool> = true => Live;
        /// The share of its calls that it may fail without an alarm. Needs `serve`. Default: `0.1`.
        pub(crate) max_failure_rate: Option<f64> = MAX_FAILURE_RATE => Live;
        /// Whether a copy that fails where the other copies succeed is replaced. Needs `serve`. Default: `true`.
        pub(crate) replace_failing: Option<bool> = true => Live;
        /// Whether a copy that answers nothing for 10s is replaced. Needs `serve`. Default: `true`.
        pub(crate) replace_frozen: Option<bool> = true => Live;
        /// Whether it gets `WARDKEEP_PROXY`, to call other services through the node. Default: `true`; with
        /// another `user`, `false`.
        pub(crate) proxy: Option<bool> => Restarts;
        /// Patterns of methods without side effects, such as `*/Get*`. They are hedged, repeated, and shadowed in
        /// a deploy. For HTTP: patterns of paths, such as `/items/*`, whose `GET`s change nothing, even with a token or a
        /// cookie. Needs `serve`.
        #[serde(default, deserialize_with = "patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) safe: Vec<String> => Live, label(list);
        /// Patterns of methods that may be carried out more than once. They are retried when the earlier attempt has
        /// certainly ended, and are not hedged. Needs `serve`.
        #[serde(default, deserialize_with = "patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) idempotent: Vec<String> => Live, label(list);
        /// For HTTP: patterns of paths whose requests are never hedged, repeated or shadowed, such as `/login/*`.
        /// Needs `serve`.
        #[serde(default, deserialize_with = "patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) once: Vec<String> => Live, label(list);
        /// For HTTP: the names in `Host` by which an entrance with several wards chooses this one. Needs `serve`.
        #[serde(default, deserialize_with = "patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) hosts: Vec<String> => Live, label(list);
        /// For HTTP: keep each visitor with one copy, by a cookie of wardkeep's own. Needs `serve`.
        #[serde(default)]
        pub(crate) sticky: bool => Live, label(switch);
        /// The changes that a deploy accepts without asking: any of `"text"`, `"values"`, `"headers"`, `"statuses"` and `"files"`.
        /// Needs `serve`.
        #[serde(default, deserialize_with = "patterns")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) accept_changes: Vec<String> => Live, label(list);
        /// For HTTP: how long after a deploy one old copy still serves its assets with a hash in their names. Default: `"30s"`.
        #[serde(default, with = "DurationText")]
        pub(crate) keep_old_assets: Option<Duration> = shown(DeployRules::default().keep_old_assets) => Live, label(duration);
        /// A command that each deploy runs once, before the new release starts, such as a migration. It has the `dir`,
        /// the variables and the user of the new release. Needs `serve`.
        #[serde(default, deserialize_with = "command")]
        #[schemars(schema_with = "value_schemas::command")]
        pub(crate) release_command: Option<Vec<String>> => Live, label(command);
        /// How long the `release_command` may take. Default: `"10m"`.
        #[serde(default, with = "DurationText")]
        pub(crate) release_timeout: Option<Duration> = shown(DeployRules::default().release_timeout) => Live, label(duration);
        /// The service whose release it is a part of. It is then deployed and undone with that service.
        pub(crate) release_with: Option<String> => Restarts, label(name);
        /// Set if its copies are the containers of a compose service.
        #[serde(skip)]
        pub(crate) engine: Option<std::sync::Arc<dyn wardkeep_node::containers::Engine>>;
    }
}

impl WardEntry {
    /// Whether it has containers that get no calls from us.
    pub(crate) fn is_only_watched(&self) -> bool {
        self.engine.is_some() && self.serve.as_ref().is_none_or(|serve| serve.protocol.is_none())
    }

    /// Whether it has copies that are processes, and get no calls.
    pub(crate) fn is_background(&self) -> bool {
        self.serve.is_none() && (self.copies.is_some() || self.release_with.is_some())
    }

    pub(crate) fn is_http(&self) -> bool {
        self.serve.as_ref().is_some_and(|serve| serve.protocol == Some(Protocol::Http))
    }
}

settings! {
    /// The key `serve` of a ward. See [`wardkeep_node::Serve`].
    #[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields, default)]
    pub(crate) struct ServeEntry {
        /// What the program speaks. Default: `"grpc"`.
        pub(crate) protocol: Option<Protocol>;
        /// With the protocol `http`: the program speaks HTTP/2 without TLS, and not HTTP/1.1.
        pub(crate) http2: bool, label(switch);
        /// The fixed address at which the program listens.
        pub(crate) address: Option<String>;
        /// It listens on a free port, which is in `PORT`, and not on a Unix socket.
        pub(crate) port: bool;
        /// Other machines may reach the port of each copy, if the program listens on all addresses.
        pub(crate) open_port: bool;
        /// Whether the old process ends before the new one starts, while calls wait. Its deploys then have no trial. Default:
        /// true for one copy.
        pub(crate) stop_first: Option<bool>, label(boolean);
        /// The services to offer. With `["*"]`, it needs no reflection, and gets all calls that no other ward
        /// takes. Default: all.
        pub(crate) services: Vec<String>, label(list);
        /// A file with an encoded `FileDescriptorSet`, in place of reflection.
        pub(crate) descriptors: Option<PathBuf>;
        /// The `.proto` files with its services, in place of reflection. They are relative to `dir`.
        #[serde(deserialize_with = "list")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) proto: Vec<PathBuf>;
        /// Folders with the imports of `proto`.
        #[serde(deserialize_with = "list")]
        #[schemars(schema_with = "value_schemas::list")]
        pub(crate) proto_path: Vec<PathBuf>;
        /// Most calls in progress, for all copies together. Default: it adapts.
        pub(crate) concurrency: Option<usize>;
        /// How many more calls may wait. Needs `concurrency`. Default: as many as `concurrency`.
        pub(crate) queue: Option<usize>;
        /// How many requests each copy handles at once. Further ones wait in one queue for the next free worker.
        #[serde(deserialize_with = "crate::values::workers")]
        pub(crate) workers: Option<std::num::NonZeroU16>, label(workers);
        /// How long a request may wait in the queue. Default: `"30s"`; with `concurrency`, no limit.
        #[serde(with = "DurationText")]
        pub(crate) max_wait: Option<Duration>;
    }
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
    #[schemars(schema_with = "value_schemas::bytes")]
    pub(crate) memory: Option<u64>,
    /// After so many calls.
    pub(crate) calls: Option<u64>,
    /// After this time.
    #[serde(with = "DurationText")]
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
    #[schemars(schema_with = "value_schemas::bytes")]
    pub(crate) bytes: u64,
    /// Most bytes on disk, if the node has an `output_dir`. Default: `"16MiB"`.
    #[serde(deserialize_with = "bytes")]
    #[schemars(schema_with = "value_schemas::bytes")]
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

fn serve_schema(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [{ "type": "boolean" }, generator.subschema_for::<ServeEntry>()] })
}

/// What a ward of the file is for the node that has read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Place {
    #[default]
    Here,
    /// It runs here, after a ward that runs elsewhere.
    HereAfterOthers,
    /// Nothing that it names has to exist on this machine.
    Elsewhere,
}
