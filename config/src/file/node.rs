//! The file of a node.

use std::{collections::BTreeMap, path::PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{group::GroupEntry, ward::WardEntry};
use crate::{
    value_schemas,
    values::{listen, texts},
};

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
    #[schemars(schema_with = "value_schemas::texts")]
    pub labels: BTreeMap<String, String>,
    /// Something else replaces this node under a new name, as Kubernetes does with pods. Once it is gone, the supervisor
    /// forgets it, unless no other node hosts one of its wards.
    pub ephemeral: bool,
    /// Repeat, refuse and replace nothing by wardkeep's own judgement, and record what it would have done.
    pub observe: bool,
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

/// Default address of a node.
pub const NODE_ADDRESS: &str = "127.0.0.1:7500";
