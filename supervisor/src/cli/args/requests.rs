//! Arguments of `requests`.

use std::time::Duration;

use clap::Args;
use wardkeep_console::operator::options::duration;

use super::events::{Since, since};

/// Arguments of `requests`.
#[derive(Args, Debug)]
pub struct RequestsArgs {
    /// A ward. Or an ID, to see one request in full: from the list, of an error or a trace, or an X-Request-Id
    #[arg(value_name = "WARD|ID")]
    pub name: Option<String>,
    /// Keep printing requests as they end, until Ctrl-C
    #[arg(short = 'f', long)]
    pub follow: bool,
    /// Only those that failed, were refused, or whose caller left
    #[arg(long)]
    pub failed: bool,
    /// Only those that took 100ms or longer
    #[arg(long)]
    pub slow: bool,
    /// Only those that took this long or longer, such as 2s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub slower_than: Option<Duration>,
    /// Only those that were sent more than once: hedged, raced or retried
    #[arg(long)]
    pub hedged: bool,
    /// Only those that would have been hedged, retried or limited without --observe
    #[arg(long)]
    pub would_have: bool,
    /// Only those with this text in their route, path or gRPC method
    #[arg(long, value_name = "TEXT")]
    pub route: Option<String>,
    /// Only those since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
    /// Only the newest N [default: 20; with --since, 1000]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub limit: Option<u32>,
    /// Ask a proxy that has no supervisor, at the address of its --http-listen
    #[arg(long, value_name = "ADDR")]
    pub proxy: Option<String>,
}
