//! Starts the ways to call the servers. The other proxies have the best settings that we found.

use std::{fs, process::Command};

use serde_json::json;
use wardkeep_client::{HedgeDelay, ReplicationPolicy};

use super::{
    METHOD, Process, Result, Rig,
    plain_http::settings,
    server::{node, node_command},
    up,
    way::{ATTEMPTS, Caller, SLOW_METHOD, Setup, Way, client},
};

impl Way {
    /// Starts this way for each of the clients. The processes must live as long as the callers.
    pub(super) async fn open(self, rig: &Rig, setup: &Setup<'_>) -> Result<(Vec<Caller>, Vec<Process>)> {
        let (mut callers, mut proxies) = (Vec::new(), Vec::new());
        for client_number in 0..setup.clients {
            match self {
                _ if self.is_up() && client_number > 0 => {}
                Self::All => callers.push(client(setup.members, Some(ReplicationPolicy::All(2)))?),
                Self::Hedged => {
                    let policy =
                        ReplicationPolicy::Hedged { delay: HedgeDelay::Adaptive, max_attempts: ATTEMPTS };
                    callers.push(client(setup.members, Some(policy))?);
                }
                Self::Single => callers.push(client(setup.members, Some(ReplicationPolicy::Single))?),
                Self::Tower => callers.push((rig.tower)(setup.members)),
                _ => proxies.push(Process::start(|address| self.command(rig, setup, address))?),
            }
        }
        for proxy in proxies.iter().cycle().take(setup.clients) {
            callers.push(setup.direct(&proxy.address).await?);
        }
        Ok((callers, proxies))
    }

    fn command(self, rig: &Rig, setup: &Setup<'_>, address: &str) -> Result<Command> {
        let file = setup.dir.join(port(address)?.to_string());
        let path = file.to_str().ok_or("the temporary folder has no plain name")?;
        if self.is_up() {
            return up::command(self, rig, setup, address);
        }
        if matches!(self, Self::EnvoyHedged | Self::EnvoyRacing | Self::Envoy) {
            let mut command = Command::new("envoy");
            command.args(["--disable-hot-restart", "--config-yaml", &envoy(self, setup, address)?]);
            return Ok(command);
        }
        if setup.is_http() {
            return settings::command(self, rig, setup, address, path);
        }
        let program = |name, args: &[&str]| {
            let mut command = Command::new(name);
            command.args(args);
            command
        };
        let (config, command) = match self {
            Self::HaProxy => (haproxy(setup, address), program("haproxy", &["-db", "-f", path])),
            Self::Nginx => (nginx(setup, address, path), program("nginx", &["-c", path])),
            Self::Relay => {
                (String::new(), (rig.job)(&format!("proxies relay {address} {}", setup.members.join(" "))))
            }
            Self::Node => (node(setup.dir)?, node_command(rig, path, address)),
            _ => (ours(setup, address) + self.policy(), rig.wardkeep(&format!("proxy --config {path}"))),
        };
        fs::write(&file, config)?;
        Ok(command)
    }
}

fn port(address: &str) -> Result<u16> {
    Ok(address.parse::<std::net::SocketAddr>()?.port())
}

/// The servers have no reflection, so the file says what may be repeated.
fn ours(setup: &Setup<'_>, address: &str) -> String {
    let methods = [METHOD, SLOW_METHOD].map(|path| &path[1..]);
    format!("listen = '{address}'\nmembers = {:?}\nsafe = {methods:?}\n", setup.members)
}

fn envoy(way: Way, setup: &Setup<'_>, address: &str) -> Result<String> {
    let socket = |address: &str| -> Result<_> {
        Ok(json!({"socket_address": {"address": "127.0.0.1", "port_value": port(address)?}}))
    };
    let typed = |name: &str| format!("type.googleapis.com/envoy.extensions.{name}");
    let mut action = json!({"cluster": "work", "timeout": "1s", "retry_policy": {
        "retry_on": "5xx,unavailable,internal,reset,connect-failure", "num_retries": ATTEMPTS - 1, "host_selection_retry_max_attempts": 5,
        "retry_back_off": {"base_interval": "0.001s"},
        "retry_host_predicate": [{"name": "previous", "typed_config": {
            "@type": typed("retry.host.previous_hosts.v3.PreviousHostsPredicate")}}]}});
    // The slow method is not hedged.
    let mut routes = vec![json!({"match": {"path": SLOW_METHOD}, "route": action})];
    if way != Way::Envoy {
        let delay = if way == Way::EnvoyRacing { 0.001 } else { setup.usual_times(3.0).as_secs_f64() };
        action["retry_policy"]["per_try_timeout"] = json!(format!("{delay:.3}s"));
        action["hedge_policy"] = json!({"hedge_on_per_try_timeout": true});
    }
    if way == Way::EnvoyRacing {
        action["retry_policy"]["num_retries"] = json!(2);
    }
    routes.push(json!({"match": {"prefix": "/"}, "route": action}));
    let manager = json!({"@type": typed("filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": "work", "generate_request_id": false,
        "route_config": {"virtual_hosts": [{"name": "work", "domains": ["*"], "routes": routes}]},
        "http_filters": [{"name": "router", "typed_config": {"@type": typed("filters.http.router.v3.Router")}}]});
    let members = setup.members.iter().map(|it| Ok(json!({"endpoint": {"address": socket(it)?}})));
    // The retry budget has the share of ours. Hedges get our burst, too. Without them, Envoy's own 3 does better in an outage.
    let burst = match way {
        Way::EnvoyRacing => 1_000,
        Way::EnvoyHedged => 10,
        _ => 3,
    };
    let (protocol, check, question) = if setup.is_http() {
        ("http_protocol_options", "http_health_check", json!({"path": "/?health"}))
    } else {
        ("http2_protocol_options", "grpc_health_check", json!({}))
    };
    let mut cluster = json!({"name": "work", "lb_policy": "LEAST_REQUEST", "outlier_detection": {},
        "circuit_breakers": {"thresholds": [{"retry_budget": {"budget_percent": {"value": 20}, "min_retry_concurrency": burst}}]},
        "typed_extension_protocol_options": {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": typed("upstreams.http.v3.HttpProtocolOptions"), "explicit_http_config": {protocol: {}}}},
        "load_assignment": {"cluster_name": "work", "endpoints": [{"lb_endpoints": members.collect::<Result<Vec<_>>>()?}]}});
    if setup.has_health {
        let interval = format!("{}s", setup.clients as f64 * 0.5);
        cluster["health_checks"] = json!([{check: question, "timeout": "0.5s", "interval": interval,
            "no_traffic_interval": interval, "unhealthy_threshold": 2, "healthy_threshold": 1}]);
    }
    let listener = json!({"address": socket(address)?, "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}]});
    Ok(json!({"static_resources": {"listeners": [listener], "clusters": [cluster]}}).to_string())
}

fn haproxy(setup: &Setup<'_>, address: &str) -> String {
    let (members, interval) = (setup.members.iter().enumerate(), setup.clients * 500);
    let servers =
        Vec::from_iter(members.map(|(n, it)| format!("server s{n} {it} proto h2 check inter {interval}\n")));
    format!(
        "global\nmaxconn 4000\nlisten work\nmode http\nbind {address} proto h2\ntimeout connect 1s\ntimeout client 60s\ntimeout server 60s\n\
        balance leastconn\nhttp-reuse always\nretry-on all-retryable-errors\nretries {}\noption redispatch 1\n{}",
        ATTEMPTS - 1,
        servers.concat()
    )
}

fn nginx(setup: &Setup<'_>, address: &str, file: &str) -> String {
    let servers = Vec::from_iter(setup.members.iter().map(|it| format!("server {it};"))).concat();
    format!(
        "daemon off; master_process off; pid {file}.pid; error_log stderr; events {{ worker_connections 4000; }}
        http {{
            access_log off; keepalive_requests 1000000000; client_max_body_size 0;
            upstream work {{ least_conn; {servers} keepalive 128; keepalive_requests 1000000000; }}
            server {{
                listen {address} http2;
                location / {{ grpc_pass grpc://work; grpc_next_upstream error timeout non_idempotent; grpc_next_upstream_tries {ATTEMPTS}; }}
            }}
        }}"
    )
}
