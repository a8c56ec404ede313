//! A call through a node, through a node and the proxy, or through the proxy to a plain server ends as it would directly.

use tokio::process::Command;

use super::{proxy::http, *};

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/any_language");

impl Lab {
    /// Starts nodes with `scripted.py`, and returns the last.
    async fn scripted(&mut self, nodes: &[&str], compression: &str) -> Client {
        self.dir = HERE;
        let mut last = None;
        for node in nodes {
            let keys = "serve = { concurrency = 100 }";
            last = Some(self.node(node, &format!("scripted.py {compression}"), keys).await);
        }
        last.unwrap()
    }

    fn script(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.python);
        command.arg("-B").args(args).current_dir(HERE).kill_on_drop(true);
        command
    }

    /// Runs a function of `callers.py` with the address of a server, of a node, and of a proxy for two nodes.
    async fn compare(&mut self, function: &str) {
        let node = self.scripted(&["a", "b"], "none").await;
        let (mut process, proxy) = self.proxy(&[]).await;
        process.err.says("idempotent methods").await;
        let mut server =
            Process::start(self.script(&["scripted.py"]).stdin(Stdio::piped()).stdout(Stdio::piped()));
        let addresses = [server.out.word_after("listening on ").await, node.uri, proxy.uri];
        self.run_callers(function, &addresses, process).await;
    }

    /// The same with the address of a server without reflection, and of a proxy for two of them that takes these methods
    /// for idempotent.
    async fn compare_plain(&self, function: &str, idempotent: &[&str]) {
        let (mut servers, mut members) = (Vec::new(), Vec::new());
        for _ in 0..2 {
            let mut command = self.script(&["scripted.py", "none", "no-reflection"]);
            let mut server = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
            members.push(server.out.word_after("listening on ").await);
            servers.push(server);
        }
        let entry = |method| format!("[[method]]\nname = 'scripted.Actor/{method}'\nidempotent = true\n");
        self.site.write("proxy.toml", &String::from_iter(idempotent.iter().map(entry)));
        let (mut process, proxy) =
            proxy(&["--member", &members.join(","), "--config", &self.site.path("proxy.toml")]).await;
        process.err.says("lists no services by reflection").await;
        self.run_callers(function, &[members.remove(0), proxy.uri], process).await;
    }

    async fn run_callers(&self, function: &str, addresses: &[String], mut proxy: Process) {
        let mut callers = self.script(&["callers.py", function]);
        callers.args(addresses.iter().map(|uri| uri.trim_start_matches("http://")));
        let ran = tokio::select! {
            ran = callers.output() => ran.unwrap(),
            // Its log would fill the pipe.
            _ = proxy.ended() => panic!("the proxy has ended"),
        };
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    }
}

#[tokio::test]
async fn generated_calls_end_the_same_directly_through_a_node_and_through_the_proxy() {
    with_lab(async |lab| lab.compare("generated_calls").await).await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn generated_calls_end_the_same_through_the_proxy_to_servers_without_reflection() {
    with_lab(async |lab| {
        lab.compare_plain("generated_calls_to_plain_servers", &["SafeUnary", "SafeDown"]).await
    })
    .await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn odd_headers_harm_no_other_callers_of_servers_without_reflection() {
    with_lab(async |lab| lab.compare_plain("odd_headers_to_plain_servers", &[]).await).await;
}

#[tokio::test]
async fn uploads_that_a_server_without_reflection_does_not_read_hold_up_no_other_call() {
    with_lab(async |lab| lab.compare_plain("stalled_uploads", &[]).await).await;
}

#[tokio::test]
async fn a_quiet_stream_of_a_server_without_reflection_is_opened_once() {
    with_lab(async |lab| lab.compare_plain("quiet_streams", &[]).await).await;
}

#[tokio::test]
async fn streams_deliver_their_first_message_also_if_they_are_declared_idempotent_without_reflection() {
    with_lab(async |lab| lab.compare_plain("first_messages", &["SafeDown", "Both"]).await).await;
}

#[tokio::test]
async fn the_proxy_lists_no_services_for_servers_without_reflection() {
    with_lab(async |lab| lab.compare_plain("no_reflection", &[]).await).await;
}

#[tokio::test]
async fn odd_headers_harm_neither_other_callers_nor_the_standing_of_the_ward() {
    with_lab(async |lab| {
        lab.compare("odd_headers").await;
        assert!(lab.ok("status").await.contains("all well"));
    })
    .await;
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn uploads_that_nobody_reads_hold_up_no_other_call() {
    with_lab(async |lab| lab.compare("stalled_uploads").await).await;
}

#[tokio::test]
async fn a_quiet_stream_has_its_headers_at_once_and_is_opened_on_one_node() {
    with_lab(async |lab| lab.compare("quiet_streams").await).await;
}

#[tokio::test]
async fn reflection_knows_what_the_program_knows_and_a_health_watch_waits_for_its_service() {
    with_lab(async |lab| lab.compare("reflection_and_health").await).await;
}

#[tokio::test]
async fn compressed_replies_with_maps_in_any_order_reach_jobs_commands_quorums_and_browsers() {
    with_lab(async |lab| {
        lab.scripted(&["a"], "gzip").await;
        lab.scripted(&["b"], "deflate").await;
        let (mut process, proxy) = lab.proxy(&["--policy", "quorum", "--web-listen", "127.0.0.1:0"]).await;
        let web = process.err.word_after("serving gRPC-Web on ").await;
        process.err.says("idempotent methods").await;
        lab.site.write("lines", "{}\n{}\n");
        for line in [
            "call scripted.Actor/Table {} --policy quorum -n 2".to_owned(),
            format!("call scripted.Actor/Table {{}} --address {}", proxy.uri),
            format!("call scripted.Actor/Table --each {}", lab.site.path("lines")),
            "job add scripted.Actor/Table {} --wait".to_owned(),
        ] {
            assert!(lab.ok(&line).await.contains("a long key number 49"), "{line}");
        }
        let kind = "content-type: application/grpc-web\r\n";
        let answer = http(&web, "POST /scripted.Actor/Table", kind, "\0\0\0\0\0").await;
        assert!(answer.contains("a long key number 49") && answer.contains("grpc-status:0"), "{answer}");
    })
    .await;
}

#[tokio::test]
async fn browsers_may_use_any_format_padded_chunks_and_credentials_and_get_the_handlers_trailers() {
    with_lab(async |lab| {
        lab.node("n", WORKER, "serve = true").await;
        let flags =
            ["--web-listen", "127.0.0.1:0", "--allow-origin", "https://app.example", "--allow-credentials"];
        let (mut process, _) = lab.proxy(&flags).await;
        let web = process.err.word_after("serving gRPC-Web on ").await;
        process.err.says("idempotent methods").await;
        let post = async |kind: &str, body: &str| {
            let headers =
                format!("origin: https://app.example\r\ncontent-type: Application/grpc-web{kind}\r\n");
            http(&web, "POST /test.Work/Once", &headers, body).await
        };
        let json = post("+json; charset=utf-8", "\0\0\0\0\0").await;
        assert!(json.contains("application/grpc-web+json") && json.contains("grpc-status:0"), "{json}");
        // The frame's header and the request "missing", each in base64 of its own.
        let failed = post("-text", "AAAAAAk=CgdtaXNzaW5n").await;
        let exposed = failed.lines().find(|line| line.starts_with("access-control-expose-headers")).unwrap();
        assert!(exposed.contains("x-shelf") && exposed.contains("grpc-status"), "{failed}");
        for line in ["grpc-status: 5", "x-shelf: 7", "access-control-allow-credentials: true"] {
            assert!(failed.contains(line), "{failed}");
        }
    })
    .await;
}
