//! Programs that know nothing of wardkeep, and machines with addresses of their own.

use std::{fs, process::Stdio, time::Duration};

use tokio::{process::Command, time::interval};
use tonic::Code;
use wardkeep_kit::{Process, free_address, installed, python, skip};
use wardkeep_proto::{identity::Role, tls::Server};
use wardkeep_server::access::{Allowed, HTTP_PORT};
use wardkeep_tls::Credentials;

use super::support::{Fleet, GUIDE, WHO, call, channel, who};
use crate::binary::{WARDKEEP, serve, within};

/// Runs a script in a directory. Returns whether it succeeded, and what it printed.
async fn shell(dir: &str, script: &str) -> (bool, String) {
    let mut command = Command::new("bash");
    let output = command
        .args(["-ec", script])
        .current_dir(dir)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// The first block of code after a heading of the guide.
fn example(heading: &str, language: &str) -> String {
    let guide = fs::read_to_string(GUIDE).unwrap();
    let (_, code) = guide.split_once(heading).unwrap().1.split_once(&format!("```{language}\n")).unwrap();
    code.split_once("```").unwrap().0.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpcio_calls_a_ward_before_and_during_a_rotation() {
    let Some(python) = python().await else { return };
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let node = fleet.node("n", who().allow(["client/*"])).await;
        fleet.join("client", "py").await;
        let code =
            example("## Clients", "python").replace("10.0.0.2:7500", &node.handle.local_addr().to_string());
        let code = code.replace("/etc/wardkeep/tls", &fleet.site.path("py"))
            + &format!("print(channel.unary_unary('{WHO}')(b''))");
        let ask = async || {
            let output = Command::new(&python).args(["-c", &code]).kill_on_drop(true).output().await.unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("client/py"), "{output:?}");
        };
        ask().await;
        fleet.ok("sup", "tls rotate").await;
        fleet.shows("status", "waits for 1 more").await;
        ask().await;
        fleet.ok("py", "tls renew").await;
        ask().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_has_the_rules_of_its_nodes_file_while_the_supervisor_is_down() {
    let Some(python) = python().await else { return };
    within(async {
        let mut fleet = Fleet::init("30d", "").await;
        fleet.join("node", "n").await;
        let (web, other) = (fleet.join("client", "web").await, fleet.join("client", "other").await);
        fleet.supervisor.take().unwrap().killed().await;
        let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/interop/python");
        let ward = format!(
            "[[ward]]\nname = 'work'\ndir = {scripts:?}\ncommand = [{python:?}, '-B', 'worker.py', 'unix:{{socket}}']\n\
             serve = true\nallow = ['client/web']\nallow_method = {{ Once = ['client/other'] }}"
        );
        fleet.site.write("node.toml", &ward);
        let (config, dir, address) = (fleet.site.path("node.toml"), fleet.site.path("n"), free_address());
        let mut command = serve(&["node", "--config", &config, "--tls-dir", &dir, "--listen", &address]);
        let _node = Process::start(command.stderr(Stdio::null()));
        let ask = async |from: &Credentials, method: &str| {
            let channel = from.channel(&format!("https://{address}"), Server::Node("n".into())).unwrap();
            call::<String>(channel, &format!("/test.Work/{method}"), &[]).await.map_or_else(|it| it.code(), |_| Code::Ok)
        };
        // Until the program is ready.
        let mut tries = interval(Duration::from_millis(50));
        while ask(&web, "Do").await != Code::Ok {
            tries.tick().await;
        }
        assert_eq!(ask(&other, "Once").await, Code::Ok);
        for (from, method) in [(&other, "Do"), (&web, "Once"), (&web, "once"), (&web, "%4Fnce")] {
            assert_eq!(ask(from, method).await, Code::PermissionDenied, "{method}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_gets_metrics_with_the_roles_of_the_table() {
    within(async {
        if !installed("curl") {
            return;
        }
        let fleet = Fleet::init("30d", "").await;
        let curl = async |machine: &str, scheme: &str, more: &str| {
            shell(
                &fleet.site.path(machine),
                &format!("curl -sS --noproxy '*' --cacert ca.crt {more} {scheme}://{}/metrics", fleet.http),
            )
            .await
            .1
        };
        for role in Role::ALL {
            let machine = if role == Role::Supervisor { "sup" } else { role.name() };
            if role != Role::Supervisor {
                fleet.join(machine, machine).await;
            }
            let text = curl(machine, "https", "--cert tls.crt --key tls.key").await;
            let expected = if Allowed::of(HTTP_PORT).includes(Some(role)) {
                "wardkeep_errors_total"
            } else {
                "may not call"
            };
            assert!(text.contains(expected), "{role}: {text}");
        }
        assert!(curl("sup", "https", "").await.contains("it has no certificate"));
        assert!(curl("sup", "http", "").await.contains("wardkeep_denied_calls_total 4"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_gets_the_page_by_role_even_if_metrics_are_public() {
    within(async {
        if !installed("curl") {
            return;
        }
        for are_public in [false, true] {
            let fleet = Fleet::init("30d", &format!("public_metrics = {are_public}")).await;
            let gets = async |machine: &str, more: &str, path: &str| {
                let curl = "curl -sS --noproxy '*' --cacert ca.crt -o /dev/null -w '%{http_code}'";
                let line = format!("{curl} {more} https://{}{path}", fleet.http);
                let code = shell(&fleet.site.path(machine), &line).await.1;
                assert!(["200", "401", "403"].contains(&code.as_str()), "{machine} gets {path}: {code}");
                code == "200"
            };
            for role in Role::ALL {
                let machine = if role == Role::Supervisor { "sup" } else { role.name() };
                if role != Role::Supervisor {
                    fleet.join(machine, machine).await;
                }
                let (may, files) =
                    (Allowed::of(HTTP_PORT).includes(Some(role)), "--cert tls.crt --key tls.key");
                assert_eq!(gets(machine, files, "/").await, may, "{role}");
                assert_eq!(gets(machine, files, "/metrics").await, may || are_public, "{role}");
            }
            assert!(!gets("sup", "", "/").await);
            assert_eq!(gets("sup", "", "/metrics").await, are_public);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openssl_connects_with_both_versions_of_tls() {
    within(async {
        if !installed("openssl") {
            return;
        }
        let fleet = Fleet::init("30d", "").await;
        fleet.join("viewer", "v").await;
        for version in ["-tls1_2", "-tls1_3"] {
            let checks = "-CAfile ca.crt -x509_strict -verify_return_error -verify_ip 127.0.0.1";
            let line = format!(
                "openssl s_client {version} -alpn h2 -cert tls.crt -key tls.key {checks} -connect {}",
                fleet.site.address
            );
            let (is_ok, text) = shell(&fleet.site.path("v"), &line).await;
            assert!(
                is_ok && text.contains("ALPN protocol: h2") && text.contains("Verification: OK"),
                "{text}"
            );
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_authority_that_the_guide_makes_with_openssl_works() {
    within(async {
        if !installed("openssl") {
            return;
        }
        let mut fleet = Fleet::new("");
        let script = example("## Your own authority", "sh").replace("10.0.0.2", "127.0.0.1");
        let (is_ok, text) = shell(&fleet.site.path(""), &script).await;
        assert!(is_ok, "{text}");
        fleet.start().await;
        let node = fleet.start_node("shop-1", |node| node.ward(who())).await;
        assert_eq!(
            call::<String>(channel(&fleet.credentials("eve"), &node), WHO, &[]).await.unwrap(),
            "operator/eve"
        );
        let status = format!("status --supervisor {}", fleet.uri());
        fleet.ok("eve", &status).await;
        let hash =
            "openssl pkey -in eve/tls.key -pubout -outform DER | sha256sum | cut -c 1-64 > sup/revoked";
        assert!(shell(&fleet.site.path(""), hash).await.0);
        fleet.fails("eve", &status, 7, "was revoked").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_machines_get_from_nothing_to_a_call() {
    within(async {
        // Namespaces of its own: whatever the script starts or mounts ends with it.
        let apart = "unshare --net --mount --pid --fork --kill-child --mount-proc";
        if !shell(".", &format!("{apart} ip link add wk type bridge")).await.0 {
            return skip("network namespaces need root and iproute2");
        }
        let (dir, script) = (
            tempfile::tempdir().unwrap(),
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/tls/three_machines.sh"),
        );
        let (is_ok, text) =
            shell(dir.path().to_str().unwrap(), &format!("exec {apart} bash '{script}' '{WARDKEEP}'")).await;
        assert!(is_ok, "{text}");
    })
    .await;
}
