//! Starts the proxies for HTTP. The others have the best settings that we found.

use std::{fs, process::Command};

use serde_json::json;

use crate::proxies::{
    Result, Rig,
    way::{ATTEMPTS, Setup, Way},
};

/// `file` is free for its configuration.
pub(in crate::proxies) fn command(
    way: Way,
    rig: &Rig,
    setup: &Setup<'_>,
    address: &str,
    file: &str,
) -> Result<Command> {
    // Traefik goes by the ending.
    let file = &format!("{file}.yaml");
    let program = |name, args: &[&str]| {
        let mut command = Command::new(name);
        command.args(args).env("HOME", setup.dir);
        command
    };
    let (config, mut command) = match way {
        Way::HaProxy => (haproxy(setup, address, "60s"), program("haproxy", &["-db", "-f", file])),
        Way::HaProxyWithTimeout => {
            let timeout = format!("{}ms", setup.usual_times(5.0).as_millis());
            (haproxy(setup, address, &timeout), program("haproxy", &["-db", "-f", file]))
        }
        Way::Nginx => (nginx(setup, address, file), program("nginx", &["-c", file])),
        Way::Caddy => {
            (caddy(setup, address), program("caddy", &["run", "--adapter", "caddyfile", "--config", file]))
        }
        Way::Traefik => {
            let flags = [
                &format!("--entrypoints.web.address={address}"),
                &format!("--providers.file.filename={file}"),
                "--serverstransport.maxidleconnsperhost=512",
                "--global.checknewversion=false",
            ];
            (traefik(setup), program("traefik", &flags))
        }
        _ => (
            format!(
                "protocol = 'http'\nlisten = '{address}'\nmembers = {:?}\n{}",
                setup.members,
                way.policy()
            ),
            rig.wardkeep(&format!("proxy --config {file}")),
        ),
    };
    fs::write(file, config)?;
    command.current_dir(setup.dir);
    Ok(command)
}

fn haproxy(setup: &Setup<'_>, address: &str, timeout: &str) -> String {
    let members = setup.members.iter().enumerate();
    let servers =
        Vec::from_iter(members.map(|(n, it)| format!("server s{n} {it} check inter 500 fall 2 rise 1\n")));
    format!(
        "listen work\nmode http\nbind {address}\ntimeout connect 1s\ntimeout client 60s\ntimeout server {timeout}\n\
        timeout tunnel 1h\ntimeout check 500\noption httpchk GET /?health\noption forwardfor\nbalance leastconn\nhttp-reuse always\n\
        retry-on all-retryable-errors\nretries {}\noption redispatch 1\n{}",
        ATTEMPTS - 1,
        servers.concat()
    )
}

fn nginx(setup: &Setup<'_>, address: &str, file: &str) -> String {
    let servers = Vec::from_iter(setup.members.iter().map(|it| format!("server {it};"))).concat();
    format!(
        "daemon off; master_process off; pid {file}.pid; error_log stderr; events {{ worker_connections 30000; }}
        http {{
            access_log off; keepalive_requests 1000000000; client_max_body_size 0;
            map $http_upgrade $wish {{ default upgrade; '' ''; }}
            upstream work {{ least_conn; {servers} keepalive 512; keepalive_requests 1000000000; }}
            server {{
                listen {address} backlog=4096;
                location / {{
                    proxy_pass http://work; proxy_http_version 1.1; proxy_read_timeout 1h;
                    proxy_set_header Host $http_host; proxy_set_header X-Forwarded-For $remote_addr;
                    proxy_set_header Connection $wish; proxy_set_header Upgrade $http_upgrade;
                    proxy_next_upstream error timeout http_500; proxy_next_upstream_tries {ATTEMPTS};
                    proxy_request_buffering off; proxy_max_temp_file_size 0; proxy_buffers 8 64k; client_body_buffer_size 64k;
                }}
            }}
        }}"
    )
}

fn caddy(setup: &Setup<'_>, address: &str) -> String {
    format!(
        "{{\nadmin off\nauto_https off\n}}\nhttp://{address} {{\nbind 127.0.0.1\nreverse_proxy {} {{\n\
        lb_policy least_conn\nlb_retries {}\nfail_duration 5s\nunhealthy_status 5xx\n\
        health_uri /?health\nhealth_interval 500ms\nhealth_timeout 500ms\n\
        transport http {{\nkeepalive_idle_conns_per_host 512\ncompression off\n}}\n}}\n}}\n",
        setup.members.join(" "),
        ATTEMPTS - 1
    )
}

fn traefik(setup: &Setup<'_>) -> String {
    let servers = Vec::from_iter(setup.members.iter().map(|it| json!({"url": format!("http://{it}")})));
    let check = json!({"path": "/?health", "interval": "500ms", "timeout": "450ms"});
    json!({"http": {
        "routers": {"work": {"rule": "PathPrefix(`/`)", "service": "work", "middlewares": ["retry"]}},
        "middlewares": {"retry": {"retry": {"attempts": ATTEMPTS, "status": ["500-599"]}}},
        "services": {"work": {"loadBalancer": {"strategy": "p2c", "servers": servers, "healthCheck": check}}},
    }})
    .to_string()
}
