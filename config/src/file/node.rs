//! The file of a node.

use std::{collections::BTreeMap, path::PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{group::GroupEntry, ward::WardEntry};
use crate::{
    setting::settings,
    value_schemas,
    values::{listen, texts},
};

settings! {
    /// The file of `wardkeep serve node --config`.
    #[derive(Debug, Default, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct NodeFile {
        /// The address of the supervisor, as `http://host:port`, or several with commas. On loopback, the
        /// supervisor must run as root or as the node's user. A node without one supervises its own wards.
        /// Default: the one that it has joined, or none.
        pub supervisor: Option<String> => Refused;
        /// Where clients reach it. `{hostname}` is the machine's name. Default: where it listens; on all
        /// addresses, the first host in its certificate, or the machine's name.
        pub advertise: Option<String> = "where it listens" => Refused;
        /// The name of the machine that the node runs on. Default: the real one.
        pub machine: Option<String> = "this machine" => Refused;
        /// Zone that the node runs in.
        pub zone: Option<String> => Refused;
        /// Free-form labels. A supervisor accepts 128, and `--check` refuses more.
        #[serde(deserialize_with = "texts")]
        #[schemars(schema_with = "value_schemas::texts")]
        pub labels: BTreeMap<String, String> => Refused;
        /// Something else replaces this node under a new name, as Kubernetes does with pods. Once it is gone, the supervisor
        /// forgets it, unless no other node hosts one of its wards.
        pub ephemeral: bool => Refused;
        /// The folder for the output of programs. Without it, their output is only in memory.
        pub output_dir: Option<PathBuf> => Refused;
        /// `${NAME}` in the texts of this file is replaced by the node's variable.
        #[serde(skip_serializing)]
        pub interpolate: bool => Live;
        /// The same file without the values of variables that may be secrets, if it has variables.
        #[serde(skip)]
        pub shown: Option<Box<NodeFile>>;
        /// Settings of groups.
        #[serde(skip_serializing)]
        pub group: Vec<GroupEntry>;
        /// Programs to run as wards. A node with a supervisor can have at most 1,024.
        #[serde(skip_serializing)]
        pub ward: Vec<WardEntry>;
    }

    /// The flags of `serve node` that set keys.
    flags NodeFlags, lists: Replace {
        /// The address to listen on, as `host:port`. Default: `"127.0.0.1:7500"`; with a certificate, all
        /// addresses.
        #[serde(deserialize_with = "listen")]
        #[arg(long, value_name = "ADDR", env = "WARDKEEP_LISTEN", hide_env_values = true,
            help = "Address to listen on [default: 127.0.0.1:7500; with a certificate, all addresses]")]
        pub listen: Option<String> = NODE_ADDRESS => Refused;
        /// The node's name. `{hostname}` in it is the machine's name. Default: the name in its certificate, or
        /// the machine's.
        #[arg(long, value_name = "NAME", env = "WARDKEEP_NAME", hide_env_values = true,
            help = "Name of the node [default: the name in its certificate, or that of the machine]")]
        pub name: Option<String> = "the machine's" => Refused;
        /// Repeat, refuse and replace nothing by wardkeep's own judgement, and record what it would have done.
        #[arg(long)]
        pub observe: bool => Refused;
        /// Allows plaintext on addresses that other machines can reach.
        #[arg(long, help = "Allow an address that other machines can reach. Nothing is encrypted")]
        pub insecure: bool => Refused;
    }
}

/// Default address of a node.
pub const NODE_ADDRESS: &str = "127.0.0.1:7500";
