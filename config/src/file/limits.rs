//! The entries of a supervisor's file that limit calls: `[[tenant]]` and `[[service]]`.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    setting::settings,
    value_schemas,
    values::{DurationText, bytes},
};

settings! {
    /// A `[[tenant]]` in a supervisor's file.
    #[derive(Debug, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields)]
    pub struct TenantEntry {
        /// The value of `tenant_header`. `"*"` stands for each tenant without an entry of its own.
        #[serde(skip_serializing)]
        pub(crate) name: String;
        /// Its weight among the tenants whose calls wait for a busy ward. Default: `1`.
        pub(crate) share: Option<f64> = 1.0 => Live;
        /// Most calls in progress on each node. Default: no limit.
        pub(crate) concurrency: Option<u32> => Live;
        /// What it may use of each node in a period. Each rate has one of `calls`, `bytes` and `work`.
        #[serde(default)]
        pub(crate) rates: Vec<RateEntry> => Live;
    }
}

/// One of the `rates` of a tenant. Exactly one of the first three keys is set.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RateEntry {
    /// Most calls in the period.
    pub(crate) calls: Option<u32>,
    /// Most bytes of requests in the period.
    #[serde(default, deserialize_with = "bytes")]
    #[schemars(schema_with = "value_schemas::bytes")]
    pub(crate) bytes: Option<u64>,
    /// Most time that handlers work in the period.
    #[serde(default, with = "DurationText")]
    pub(crate) work: Option<Duration>,
    /// The period. Default: `"1s"`.
    #[serde(default, with = "DurationText")]
    pub(crate) per: Option<Duration>,
}

settings! {
    /// A `[[service]]` in a supervisor's file.
    #[derive(Debug, Deserialize, JsonSchema, Serialize)]
    #[serde(deny_unknown_fields)]
    pub struct ServiceEntry {
        /// The name of a service ward, on any node.
        #[serde(skip_serializing)]
        pub(crate) name: String;
        /// How many calls it works on at a time. `"adaptive"`: as many as help. `"off"`: any number. Default: as
        /// in its program.
        pub(crate) concurrency: Option<ConcurrencyValue> = "as in its program" => Live;
        /// How many more calls may wait. It needs a number as `concurrency`. Default: as many as `concurrency`.
        pub(crate) queue: Option<u32> = "as long as concurrency" => Live;
        /// `"critical"`, `"normal"` or `"batch"` for each method, such as `{ BuildReport = "batch" }`.
        /// Default: as in its program.
        #[serde(default)]
        pub(crate) priority: BTreeMap<String, String> => Live;
        /// Who may call it, such as `client/web-*`. Default: as in its program.
        pub(crate) allow: Option<Vec<String>> => Live;
        /// Who may call single methods, by their names. Default: as in its program.
        #[serde(default)]
        pub(crate) allow_method: BTreeMap<String, Vec<String>> => Live;
    }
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
