//! `cargo measure http`: the proxy for HTTP beside Envoy, nginx, HAProxy, Caddy and Traefik.
//!
//! The troubles and the servers are those of gRPC. `wire` speaks HTTP/1.1 for them, `settings` starts the proxies, and `cost`
//! measures CPU and memory.

mod cost;
pub(super) mod settings;
pub(super) mod wire;

use super::{
    Result, Rig, tail,
    way::{
        self,
        Way::{Caddy, Envoy, HaProxy, Nginx, Traefik},
    },
};
use crate::report::Report;

/// Measures the group.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure(rig: &Rig) -> Result<Report> {
    let mut report = rig.report("http", "Beside other proxies for HTTP");
    report.notes.push(way::versions(&[Envoy, HaProxy, Nginx, Caddy, Traefik], "plain_http/settings.rs"));
    let names_hop = rig.only.iter().any(|word| word == "hop");
    if !names_hop {
        tail::measure(rig, &[tail::HTTP], &mut report)?;
    }
    if names_hop || rig.only.is_empty() {
        cost::measure(rig, &mut report)?;
    }
    Ok(report)
}
