//! Arguments of `call` and `health`.

use std::time::Duration;

use clap::Args;
use wardkeep_config::proxy::PolicyArg;
use wardkeep_console::operator::options::duration;

/// Arguments of `call`.
#[derive(Args, Debug)]
pub struct CallArgs {
    /// The method, for example `my.package.Search/Find`
    #[arg(value_name = "SERVICE/METHOD")]
    pub method: String,
    /// The request as JSON; "-" reads it from standard input [default: {}]
    #[arg(default_value = super::NO_REQUEST, hide_default_value = true)]
    pub json: String,
    /// Send one request for each line of this file ("-": standard input), and print one reply per line
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    pub each: Option<std::path::PathBuf>,
    /// With --each: how many requests to have in progress at a time
    #[arg(short = 'j', long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: u16,
    /// With --each: leave out the first N requests
    #[arg(long, value_name = "N", requires = "each")]
    pub skip: Option<usize>,
    /// With --each: print replies as they come, so that a slow request holds up no others
    #[arg(long, requires = "each")]
    pub unordered: bool,
    /// With --each: write the requests without an answer to this file, also after Ctrl-C, to send them again later
    #[arg(long, value_name = "FILE", requires = "each")]
    pub unanswered: Option<std::path::PathBuf>,
    /// Number of nodes to send the request to; the first good reply wins [default: 2; with quorum: 3]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub copies: Option<u32>,
    /// How the request is sent to nodes [default: single; with -n: all]
    #[arg(long, value_enum)]
    pub policy: Option<PolicyArg>,
    /// With hedged and tied: how long to wait before trying the next node [default: 50ms; tied: 2ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub delay: Option<Duration>,
    /// With quorum: number of equal replies needed [default: more than half]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub equal: Option<u32>,
    /// Call this server directly, without a supervisor
    #[arg(long, value_name = "URL")]
    pub address: Option<String>,
    /// Allow sending the request more than once, although the method is not declared idempotent
    #[arg(long)]
    pub idempotent: bool,
}

/// Arguments of `health`.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Address of the server [default: the supervisor]
    #[arg(long, value_name = "URL")]
    pub address: Option<String>,
    /// Name of the service to check [default: the server as a whole]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub service: String,
}
