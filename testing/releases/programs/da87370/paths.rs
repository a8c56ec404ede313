//! Items that one crate re-exports from another. cargo-semver-checks does not see them.
#![allow(unused_imports)]

use wardkeep_client::{endpoint, node_endpoint};
use wardkeep_node::{
    Backoff, ErrorBuffer, Escalate, GroupSpec, Limits, Peer, Restart, ServerError, Services, Strategy,
    WellFormed, WellFormedLayer, open, own_users,
    telemetry::{LogFormat, Telemetry, init},
    user_name, users_are_known,
};
use wardkeep_proto::error::Status;
