//! The proxy, with plain clients in front of it.

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::*;

/// Sends an HTTP/1.1 request, and returns all of the answer.
pub(super) async fn http(address: &str, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request = format!(
        "{line} HTTP/1.1\r\n{headers}host: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn a_slow_idempotent_write_gets_no_second_attempt() {
    with_lab(async |lab| {
        for node in ["a", "b"] {
            lab.node(node, WORKER, "serve = { workers = 4 }\nidempotent = ['*/Once']").await;
        }
        let (mut process, proxy) = lab.proxy(&["--policy", "all"]).await;
        process.err.says("test.Work: idempotent methods: Do, Once").await;
        proxy.call("Once", &format!("note {} a 1", lab.site.path("written"))).await.unwrap();
        assert_eq!(lab.site.lines("written").len(), 1);
    })
    .await;
}

#[tokio::test]
async fn safe_calls_are_hedged_and_the_losers_handler_is_cancelled() {
    with_lab(async |lab| {
        for node in ["a", "b"] {
            lab.node(node, WORKER, "serve = { workers = 4 }").await;
        }
        let (mut process, proxy) = lab.proxy(&["--http-listen", "127.0.0.1:0"]).await;
        let metrics = process.err.word_after("serving metrics on ").await;
        process.err.says("test.Work: idempotent methods: Do").await;
        let won = proxy.send("Do", Request::new(format!("race {}", lab.site.path("race")))).await.unwrap();
        assert_eq!(won.metadata().get("wardkeep-attempts").unwrap(), "2");
        assert!(won.metadata().get("wardkeep-served-by").unwrap().as_bytes().ends_with(b"/work/1"));
        until(|| lab.site.lines("race") == ["cancelled"]).await;
        proxy.call("Once", &format!("note {} a 0.5", lab.site.path("once"))).await.unwrap();
        assert_eq!(lab.site.lines("once").len(), 1);
        let page = http(&metrics, "GET /metrics", "", "").await;
        assert!(page.contains("wardkeep_proxy_attempts_total{method=\"test.Work/Do\"} 2"), "{page}");
        lab.ok(&format!("health --address {} --service test.Work", proxy.uri)).await;
        lab.ok(&format!("call test.Work/Do {{}} --address {}", proxy.uri)).await;
        let forged =
            with_header("header wardkeep-caller", "wardkeep-on-behalf-of", "spiffe://a/role/operator/eve");
        assert_eq!(proxy.send("Do", forged).await.unwrap().get_ref().result, "None");

        // Without the supervisor, and without one node.
        for gone in lab.processes.drain(..2) {
            gone.killed().await;
        }
        for method in ["Do", "Once", "Do", "Once"] {
            proxy.call(method, "pid").await.unwrap();
        }
        let last = proxy.call("Once", &format!("note {} a 1", lab.site.path("last")));
        lab.noted("last", 1).await;
        process.signal(Signal::SIGTERM);
        last.await.unwrap();
        assert!(process.ended().await.success());
    })
    .await;
}

#[tokio::test]
async fn files_set_the_policies_of_methods() {
    with_lab(async |lab| {
        lab.site.write(
            "a6.json",
            r#"{"methodConfig": [{"name": [{"service": "test.Work", "method": "Do"}], "timeout": "1s"}]}"#,
        );
        let method = "[[method]]\nname = 'test.Work/Once'\nidempotent = true\npolicy = 'all'";
        lab.site.write(
            "proxy.toml",
            &format!("policy = 'single'\nservice_config = {:?}\n{method}", lab.site.path("a6.json")),
        );
        let (mut process, proxy) = lab.proxy(&["--config", &lab.site.path("proxy.toml")]).await;
        assert_eq!(proxy.call("Do", "pid").await.unwrap_err().code(), Code::Unavailable);
        for node in ["a", "b"] {
            lab.node(node, WORKER, "serve = true").await;
        }
        process.err.says("idempotent methods").await;
        assert_eq!(proxy.call("Do", "sleep 1000").await.unwrap_err().code(), Code::DeadlineExceeded);
        assert_eq!(
            proxy.call("Once", &format!("race {}", lab.site.path("race"))).await.unwrap().result,
            "won"
        );
        let (_process, other) = lab.proxy(&["--service", "test.Other"]).await;
        assert_eq!(other.call("Do", "pid").await.unwrap_err().code(), Code::Unimplemented);
    })
    .await;
}

#[tokio::test]
async fn browsers_call_with_grpc_web_from_allowed_origins_and_see_no_internals() {
    with_lab(async |lab| {
        lab.node("n", WORKER, "serve = true").await;
        let (mut process, _) =
            lab.proxy(&["--web-listen", "127.0.0.1:0", "--allow-origin", "https://app.example"]).await;
        let web = process.err.word_after("serving gRPC-Web on ").await;
        process.err.says("idempotent methods").await;
        let post = async |headers: &str, command: &str| {
            let [outer, inner] = [2, 0].map(|more| char::from(command.len() as u8 + more));
            http(&web, "POST /test.Work/Do", headers, &format!("\0\0\0\0{outer}\n{inner}{command}")).await
        };
        let kind = "content-type: application/grpc-web+proto\r\n";
        let good = post(kind, "echo hello").await;
        assert!(good.contains(" hello") && good.contains("grpc-status:0"), "{good}");
        assert!(post(kind, "missing").await.contains("no%20such%20photo"));
        let bug = post(kind, "bug").await;
        assert!(
            bug.contains("wardkeep-error-id") && !bug.contains("served-by") && bug.len() < 1_100,
            "{bug}"
        );
        // Pages of other sites can send this without asking first.
        assert!(post("content-type: text/plain\r\n", "pid").await.starts_with("HTTP/1.1 400"));
        assert!(post(&format!("{kind}host: evil.example\r\n"), "pid").await.starts_with("HTTP/1.1 421"));
        for (origin, is_allowed) in [("https://app.example", true), ("https://evil.example", false)] {
            let headers = format!("origin: {origin}\r\naccess-control-request-method: POST\r\n");
            let answer = http(&web, "OPTIONS /test.Work/Do", &headers, "").await;
            assert_eq!(answer.contains("access-control-allow-origin"), is_allowed, "{answer}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_ward_without_reflection_causes_no_errors_and_its_declared_methods_are_logged() {
    with_lab(async |lab| {
        let args = format!("{WORKER} no-reflection");
        let node = lab.node("n", &args, "serve = { services = ['test.Work'] }").await;
        lab.site.write("proxy.toml", "[[method]]\nname = 'test.Work/Once'\nidempotent = true");
        let (mut process, _) = lab.proxy(&["--config", &lab.site.path("proxy.toml")]).await;
        let line = process.err.says("idempotent").await;
        assert!(line.ends_with("test.Work: idempotent methods: Once"), "{line}");
        // A node reports its errors in order, so those of the proxy's question would come before this one.
        node.call("Do", "missing").await.unwrap_err();
        let (_, errors) = lab.shows("error ls -o jsonl", "no such photo").await;
        assert_eq!(errors.lines().count(), 1, "{errors}");
    })
    .await;
}
