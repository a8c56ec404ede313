//! The metrics of a supervisor, as a monitoring system scrapes them.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::watch,
};

use crate::fleet_support::*;

/// Sends a raw request, and returns everything until the connection is closed.
async fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn get(address: SocketAddr, path: &str, headers: &str) -> String {
    get_at(address, &address.to_string(), path, headers).await
}

async fn get_at(address: SocketAddr, host: &str, path: &str, headers: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n");
    exchange(address, &request).await
}

/// Scrapes until the answer has all these lines.
async fn until(address: SocketAddr, lines: &[&str]) -> String {
    poll_for(ms(20), async || {
        let text = get(address, "/metrics", "").await;
        lines.iter().all(|line| text.lines().any(|it| it == *line)).then_some(text)
    })
    .await
}

#[tokio::test]
async fn a_ward_that_fails_and_heals_is_seen_in_the_metrics() {
    with(quick().http("127.0.0.1:0"), async |sup| {
        let address = sup.http.unwrap();
        let poke = watch::Sender::new(0);
        let _node = LocalNode::start(attending(&sup, "n").ward(fragile("flaky", &poke))).await;
        sup.runs("n", "flaky", 1).await;
        poke.send_replace(1);
        sup.runs("n", "flaky", 2).await;
        let mut watcher = sup.directory("").await;
        watcher.message().await.unwrap();
        let text = until(
            address,
            &[
                "wardkeep_nodes{state=\"healthy\"} 1.0",
                "wardkeep_sessions 1.0",
                "wardkeep_directory_watchers 1.0",
                "wardkeep_wards{kind=\"task\",state=\"running\"} 1.0",
                "wardkeep_ward_up{node=\"n\",ward=\"flaky\"} 1.0",
                "wardkeep_ward_incarnation{node=\"n\",ward=\"flaky\"} 2.0",
                "wardkeep_restarts_total{of=\"ward\",reason=\"crashed\"} 1.0",
                "wardkeep_verdicts_total{of=\"ward\",verdict=\"crashed\"} 1.0",
                "wardkeep_heal_seconds_count{of=\"ward\"} 1",
                "wardkeep_errors_total{malformed=\"true\"} 1.0",
            ],
        )
        .await;
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n"), "{text}");
        assert!(text.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{text}");
        assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
        drop(watcher);
        until(address, &["wardkeep_directory_watchers 0.0"]).await;
        sup.running.stop().await;
    })
    .await;
}

#[tokio::test]
async fn other_paths_methods_and_long_headers_are_refused() {
    with(quick().http("127.0.0.1:0"), async |sup| {
        let address = sup.http.unwrap();
        assert!(get(address, "/", "").await.contains("no node is connected yet"));
        assert!(get(address, "/secrets", "").await.starts_with("HTTP/1.1 404 "));
        let post =
            "POST /metrics HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\nconnection: close\r\n\r\nabc";
        assert!(exchange(address, post).await.starts_with("HTTP/1.1 405 "));
        let long = format!("x: {}\r\n", "y".repeat(64 * 1_024));
        assert!(get(address, "/metrics", &long).await.starts_with("HTTP/1.1 431 "));
        let open = get(address, "/metrics", "accept: application/openmetrics-text; version=1.0.0\r\n").await;
        assert!(
            open.contains("content-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n")
        );
        assert!(open.contains("# EOF\n"));
        let silent = TcpStream::connect(address).await.unwrap();
        sup.running.stop().await;
        drop(silent);
    })
    .await;
}

#[tokio::test]
async fn a_silent_connection_is_closed_after_a_timeout() {
    within(async {
        let limits = wardkeep_server::http2::Limits {
            handshake_timeout: Duration::from_millis(200),
            ..Default::default()
        };
        let sup = supervisor(quick().limits(limits).http("127.0.0.1:0")).await;
        let mut silent = TcpStream::connect(sup.http.unwrap()).await.unwrap();
        silent.write_all(b"GET /metrics HT").await.unwrap();
        let mut said = Vec::new();
        let _ = silent.read_to_end(&mut said).await;
        assert!(!String::from_utf8_lossy(&said).contains("wardkeep_"));
    })
    .await;
}

#[tokio::test]
async fn half_sent_requests_do_not_hold_up_a_scrape() {
    with(quick().http("127.0.0.1:0"), async |sup| {
        let address = sup.http.unwrap();
        let mut halves = Vec::new();
        for _ in 0..280 {
            let mut half = TcpStream::connect(address).await.unwrap();
            half.write_all(b"GET /metrics HT").await.unwrap();
            halves.push(half);
        }
        // This is less than the time that the server gives an incomplete request.
        let scrape = tokio::time::timeout(Duration::from_secs(5), get(address, "/metrics", ""));
        assert!(scrape.await.expect("the scrape waits for incomplete requests").starts_with("HTTP/1.1 200 "));
    })
    .await;
}

#[tokio::test]
async fn a_web_page_cannot_read_the_metrics_by_dns_rebinding() {
    with(quick().http("127.0.0.1:0"), async |sup| {
        let address = sup.http.unwrap();
        let refused = get_at(address, "evil.example:7480", "/metrics", "").await;
        assert!(refused.starts_with("HTTP/1.1 421 ") && refused.contains("localhost"), "{refused}");
        assert!(get_at(address, "localhost:7480", "/metrics", "").await.starts_with("HTTP/1.1 200 "));
        // On an address that others can reach, the host name cannot be checked, because the supervisor does
        // not know its own names.
        let sup = supervisor(quick().insecure().http("0.0.0.0:0")).await;
        let address = SocketAddr::from(([127, 0, 0, 1], sup.http.unwrap().port()));
        assert!(get_at(address, "supervisor:7480", "/metrics", "").await.starts_with("HTTP/1.1 200 "));
    })
    .await;
}

#[tokio::test]
async fn a_public_address_is_refused_and_a_taken_one_is_reported() {
    within(async {
        let refused = quick().http("0.0.0.0:0").bind("127.0.0.1:0").await.err().unwrap();
        assert!(refused.to_string().contains("insecure"), "{refused}");
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken_at = taken.local_addr().unwrap().to_string();
        let refused = quick().http(&taken_at).bind("127.0.0.1:0").await.err().unwrap();
        assert!(refused.to_string().contains("cannot listen"), "{refused}");
        let goes_on = quick().http_if_free(&taken_at).bind("127.0.0.1:0").await.unwrap();
        assert_eq!(goes_on.http_addr(), None);
    })
    .await;
}

#[tokio::test]
async fn promtool_accepts_the_metrics() {
    with(quick().http("127.0.0.1:0"), async |sup| {
        let answer = get(sup.http.unwrap(), "/metrics", "").await;
        let (_, text) = answer.split_once("\r\n\r\n").unwrap();
        let promtool = tokio::process::Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut promtool = match promtool {
            Ok(promtool) => promtool,
            Err(why) => return wardkeep_kit::skip(&format!("promtool cannot be started: {why}")),
        };
        promtool.stdin.take().unwrap().write_all(text.as_bytes()).await.unwrap();
        let said = promtool.wait_with_output().await.unwrap();
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    })
    .await;
}
