//! The export of telemetry to a receiver with TLS, and settings that cannot work.

use std::process::Stdio;

use tokio::process::Command;
use wardkeep_kit::{Process, installed, shell};

use crate::binary::{Site, serve, within};

/// Takes any export from clients with a certificate, and prints what it is.
const RECEIVER: &str = r#"
import concurrent.futures, grpc, sys
class Any(grpc.GenericRpcHandler):
    def service(self, call):
        def take(request, context):
            print(call.method, dict(call.invocation_metadata).get("x-key"), b"node up" in request, flush=True)
            return b""
        return grpc.unary_unary_rpc_method_handler(take)
server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [Any()])
key, own, root = (open(name, "rb").read() for name in ("own.key", "own.crt", "ca.crt"))
print("port", server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key, own)], root, True)), flush=True)
server.start()
sys.stdin.read()
"#;

const CERTIFICATES: &str = "new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -keyout ca.key -out ca.crt -subj /CN=ca
    $new -keyout own.key -out own.crt -subj /CN=own -CA ca.crt -CAkey ca.key \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";

fn node(site: &Site, variables: &[(&str, &str)]) -> Process {
    let mut command = serve(&["node", "--listen", "127.0.0.1:0"]);
    command.envs(variables.iter().map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value)));
    Process::start(command.current_dir(site.dir.path()).env("SSL_CERT_FILE", "ca.crt"))
}

#[tokio::test]
async fn logs_reach_their_own_endpoint_over_mutual_tls() {
    let Some(python) = wardkeep_kit::python().await.filter(|_| installed("openssl")) else { return };
    within(async {
        let site = Site::empty();
        shell(site.dir.path(), CERTIFICATES);
        let mut command = Command::new(python);
        command
            .args(["-c", RECEIVER])
            .current_dir(site.dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut receiver = Process::start(&mut command);
        let endpoint = format!("https://127.0.0.1:{}", receiver.out.word_after("port ").await);
        // The empty name leaves it to the roots of the system.
        for (key, roots) in [("named", "ca.crt"), ("system", "")] {
            let _node = node(
                &site,
                &[
                    ("LOGS_ENDPOINT", &endpoint),
                    ("CERTIFICATE", roots),
                    ("CLIENT_CERTIFICATE", "own.crt"),
                    ("LOGS_CLIENT_KEY", "own.key"),
                    ("COMPRESSION", "gzip"),
                    ("HEADERS", &format!("x-key={key}")),
                ],
            );
            receiver.out.says(&format!("LogsService/Export {key} True")).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_setting_that_cannot_work_is_named_and_the_daemon_runs() {
    within(async {
        let site = Site::empty();
        for (variables, line) in [
            (
                [("ENDPOINT", "http://127.0.0.1:1"), ("PROTOCOL", "http/protobuf")],
                "http/protobuf is not supported",
            ),
            (
                [("ENDPOINT", "http://a b"), ("PROTOCOL", "grpc")],
                "logs are not exported: OTEL_EXPORTER_OTLP_ENDPOINT",
            ),
            (
                [("TRACES_ENDPOINT", "https://127.0.0.1:1"), ("CERTIFICATE", "none")],
                "traces are not exported",
            ),
        ] {
            let mut node = node(&site, &variables);
            node.err.says(line).await;
            node.err.says("node up").await;
        }
    })
    .await;
}
