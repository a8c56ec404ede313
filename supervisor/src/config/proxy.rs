//! The file of `wardkeep proxy`.

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use serde::Deserialize;
use wardkeep_client::{HedgeDelay, Replicated, ReplicatedBuilder, ReplicationPolicy};

use crate::config::{convert::with, file::duration};

/// Default address of a proxy.
pub const PROXY_ADDRESS: &str = "127.0.0.1:7600";

/// The settings of a proxy. docs/proxy.md describes them.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProxyFile {
    #[serde(default, deserialize_with = "super::values::listen")]
    pub(crate) listen: Option<String>,
    #[serde(default, deserialize_with = "super::values::listen")]
    pub(crate) http_listen: Option<String>,
    #[serde(default, deserialize_with = "super::values::listen")]
    pub(crate) web_listen: Option<String>,
    pub(crate) allow_origins: Vec<String>,
    pub(crate) allow_credentials: bool,
    pub(crate) insecure: bool,
    pub(crate) directory: Option<String>,
    pub(crate) members: Vec<String>,
    pub(crate) member_tls: bool,
    pub(crate) member_ca: Option<PathBuf>,
    pub(crate) member_cert: Option<PathBuf>,
    pub(crate) member_key: Option<PathBuf>,
    pub(crate) member_server_name: Option<String>,
    pub(crate) health_checks: Option<bool>,
    pub(crate) affinity: Option<String>,
    pub(crate) services: Vec<String>,
    pub(crate) policy: Option<PolicyArg>,
    pub(crate) attempts: Option<u32>,
    #[serde(with = "duration")]
    delay: Option<Duration>,
    equal: Option<u32>,
    #[serde(with = "duration")]
    default_deadline: Option<Duration>,
    #[serde(with = "duration")]
    pub(crate) grace: Option<Duration>,
    pub(crate) service_config: Option<PathBuf>,
    method: Vec<MethodEntry>,
}

/// A `[[method]]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MethodEntry {
    name: String,
    #[serde(default)]
    idempotent: bool,
    policy: Option<PolicyArg>,
    attempts: Option<u32>,
    #[serde(default, with = "duration")]
    delay: Option<Duration>,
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
                channel = channel.idempotent(&method.path());
            }
            if (policy, attempts, delay, equal) != (&None, &None, &None, &None) {
                let own = policy.unwrap_or(default).for_proxy(*attempts, *delay, *equal, keys);
                channel =
                    channel.policy_for(&method.path(), own.map_err(|why| format!("method {name}: {why}"))?);
            }
        }
        if let Some(path) = &self.service_config {
            channel = channel.service_config(&crate::input::file(path)?);
        }
        let channel = with(channel, self.affinity.as_deref(), ReplicatedBuilder::affinity);
        Ok(with(channel, self.default_deadline, ReplicatedBuilder::default_deadline))
    }

    /// The paths of the methods that it names.
    pub(crate) fn methods(&self) -> Vec<String> {
        self.method.iter().map(MethodEntry::path).collect()
    }
}

/// Replication policies of `call` and `proxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum PolicyArg {
    /// One node. Another one is tried only if the first cannot be reached.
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
    pub(crate) fn with(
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
