//! A `[[group]]`, in the file of a node or a supervisor.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wardkeep_steward::{AutoShutdown, Escalate, GroupSpec, Restart, Strategy};

use crate::{
    setting::settings,
    values::{DurationText, shown},
};

settings! {
    /// A `[[group]]` in either file.
    #[derive(Debug, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields)]
    pub struct GroupEntry {
        /// The name that wards have in `group`.
        #[serde(skip_serializing)]
        pub(crate) name: String;
        /// Which members are restarted when one fails. Default: `"one_for_one"`.
        #[serde(default, with = "StrategyWord")]
        pub(crate) strategy: Strategy => Live;
        /// Most restarts in `period`. After more, the steward gives up on the group for a while. Default: `5`.
        pub(crate) intensity: Option<u32> = defaults().intensity => Live;
        /// The time in which restarts are counted. Default: `"30s"`.
        #[serde(default, with = "DurationText")]
        pub(crate) period: Option<Duration> = shown(defaults().period) => Live;
        /// The pause before the second restart in a row. Default: `"200ms"`.
        #[serde(default, with = "DurationText")]
        pub(crate) backoff_first: Option<Duration> = shown(defaults().backoff.first) => Live;
        /// The longest pause before a restart. Default: `"30s"`.
        #[serde(default, with = "DurationText")]
        pub(crate) backoff_max: Option<Duration> = shown(defaults().backoff.max) => Live;
        /// After this time without a failure, the pauses start again from the shortest. Default: `"1m"`.
        #[serde(default, with = "DurationText")]
        pub(crate) backoff_reset: Option<Duration> = shown(defaults().backoff.reset) => Live;
        /// The group that this one is a member of.
        pub(crate) parent: Option<String> => Live;
        /// Whether the parent restarts the group when it ends. Default: `"permanent"`.
        #[serde(default, with = "RestartWord")]
        pub(crate) restart: Restart => Live;
        /// Its end counts for its parent's `auto_shutdown`.
        #[serde(default)]
        pub(crate) significant: bool => Live;
        /// Stops the group when any or all of its significant members have ended. Default: `"never"`.
        #[serde(default, with = "AutoShutdownWord")]
        pub(crate) auto_shutdown: AutoShutdown => Live;
        /// What happens when the steward gives up on a group without a parent: its node is restarted, or the
        /// group is quarantined at once. Default: `"node"`.
        #[serde(default, with = "EscalateWord")]
        pub(crate) escalate: Escalate => Live;
    }
}

fn defaults() -> GroupSpec {
    GroupSpec::new("")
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
pub(super) enum RestartWord {
    Permanent,
    Transient,
    Temporary,
}
