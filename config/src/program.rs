//! The keys `env_file` and `probe` of a ward.

use std::{path::PathBuf, time::Duration};

use humantime::format_duration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use toml::Value;
use wardkeep_node::Program;

use crate::{
    value_schemas,
    values::{DurationText, command},
};

/// An item of `env_file`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EnvFileEntry {
    /// The file.
    path: PathBuf,
    /// Whether the ward fails without it. Default: `true`.
    required: Option<bool>,
}

impl EnvFileEntry {
    pub(super) fn add_to(&self, program: Program) -> Program {
        if self.required == Some(false) {
            program.optional_env_file(&self.path)
        } else {
            program.env_file(&self.path)
        }
    }
}

/// A path, a table with `path` and `required`, or a list of these.
pub(super) fn env_files<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<EnvFileEntry>, D::Error> {
    let wrong = "env_file is a path or a list of paths; one that may be missing is { path = \".env\", required = false }";
    let entry = |item| match item {
        Value::String(path) => Ok(EnvFileEntry { path: path.into(), required: None }),
        other => other.try_into().map_err(|_| D::Error::custom(wrong)),
    };
    match Value::deserialize(deserializer)? {
        Value::Array(items) => items.into_iter().map(entry).collect(),
        one => Ok(vec![entry(one)?]),
    }
}

/// The key `probe`. Exactly one of the first four keys is set.
#[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default, expecting = "a table, such as { http = \"/healthz\" }")]
pub(crate) struct ProbeEntry {
    /// The address of a gRPC server, as `http://host:port`.
    address: Option<String>,
    /// A URL that has to answer a GET. For a ward that serves HTTP: a path, such as `/healthz`, or a URL without a port, which also names the `Host`.
    http: Option<String>,
    /// A `host:port` that has to accept a connection.
    tcp: Option<String>,
    /// A command that has to succeed.
    #[serde(deserialize_with = "command")]
    #[schemars(schema_with = "value_schemas::command")]
    command: Option<Vec<String>>,
    /// With `address`: the service whose health is checked. Default: the server as a whole.
    service: String,
    /// With `http`: whether redirects are followed.
    follow_redirects: bool,
    /// The time between two checks. Default: `"1s"`.
    #[serde(with = "DurationText")]
    interval: Option<Duration>,
    /// How long a check may take. Default: `"2s"`; with `address`, `"500ms"`.
    #[serde(with = "DurationText")]
    timeout: Option<Duration>,
}

impl ProbeEntry {
    pub(crate) fn of_path(path: &str) -> Self {
        Self { http: Some(path.to_owned()), ..Self::default() }
    }

    /// The interval and the timeout.
    fn times(&self) -> (Duration, Duration) {
        let timeout = Duration::from_millis(if self.address.is_some() { 500 } else { 2_000 });
        (self.interval.unwrap_or(Duration::from_secs(1)), self.timeout.unwrap_or(timeout))
    }

    /// `serves_http`: each copy is asked at its own address.
    pub(super) fn add_to(&self, program: Program, serves_http: bool) -> Result<Program, String> {
        let probed = match (&self.address, &self.http, &self.tcp, &self.command) {
            (None, Some(url), None, None) if serves_http => program.probe_each_copy(url),
            (Some(address), None, None, None) => program.probe(address, &self.service),
            (None, ..) if !self.service.is_empty() => {
                return Err("probe: service is for gRPC, so it needs `address`".into());
            }
            (None, Some(url), None, None) => program.probe_http(url),
            (None, None, Some(address), None) => program.probe_tcp(address),
            (None, None, None, Some(command)) => program.probe_command(command),
            _ => {
                return Err(
                    "probe needs exactly one of `http`, `tcp`, `command` and `address` (for gRPC)".into()
                );
            }
        };
        let probed =
            if self.follow_redirects { probed.and_then(Program::probe_follows_redirects) } else { probed };
        let (interval, timeout) = self.times();
        probed
            .and_then(|program| program.probes_every(interval, timeout))
            .map_err(|error| error.what().to_owned())
    }

    /// As `config apply` shows it.
    pub(super) fn text(&self) -> String {
        // Taken apart, so that a new key does not compile until it is shown here.
        let Self { address, http, tcp, command, service, follow_redirects, interval: _, timeout: _ } = self;
        let redirects = if *follow_redirects { " and its redirects" } else { "" };
        let ways = [
            address.as_ref().map(|address| format!("{address} {service:?}")),
            http.as_ref().map(|url| format!("GET {url}{redirects}")),
            tcp.as_ref().map(|address| format!("TCP {address}")),
            command.as_ref().map(|command| format!("{command:?}")),
        ];
        let (way, (interval, timeout)) = (String::from_iter(ways.into_iter().flatten()), self.times());
        format!("{way} every {} within {}", format_duration(interval), format_duration(timeout))
    }
}

pub(super) fn env_files_schema(generator: &mut SchemaGenerator) -> Schema {
    let one = json_schema!({ "anyOf": [{ "type": "string" }, generator.subschema_for::<EnvFileEntry>()] });
    json_schema!({ "anyOf": [one, { "type": "array", "items": one }] })
}
