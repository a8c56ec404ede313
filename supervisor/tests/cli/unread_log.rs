//! Daemons whose log or export nobody takes.

use std::{
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Stdio,
};

use nix::sys::signal::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use wardkeep_kit::{FullStream, Process, free_address, signal, until};

use crate::binary::{Site, serve, wardkeep, within};

#[tokio::test]
async fn daemons_heal_restart_and_obey_sigterm_while_nobody_reads_their_log() {
    within(async {
        let (site, log) = (Site::empty(), FullStream::default());
        let start = |args: &[&str]| Process::start(wardkeep().args(args).stderr(log.stdio()));
        let (uri, config, pids) = (site.uri(), site.path("node.toml"), site.path("pids"));
        let script = format!("echo up; echo $$ >> {pids}; exec sleep 600");
        site.write(
            "node.toml",
            &format!("name = 'n'\n[[ward]]\nname = 'w'\ncommand = ['sh', '-c', '{script}']"),
        );
        let supervisor = start(&["serve", "supervisor", "--listen", &site.address]);
        let node =
            start(&["serve", "node", "--config", &config, "--listen", "127.0.0.1:0", "--supervisor", &uri]);
        let (address, metrics) = (free_address(), free_address());
        let proxy = start(&["proxy", "--listen", &address, "--http-listen", &metrics, "--directory", &uri]);
        site.view().await.runs("n", "w", 1).await;
        until(|| !site.lines("pids").is_empty()).await;
        signal(site.lines("pids")[0].parse().unwrap(), Signal::SIGKILL);
        site.view().await.runs("n", "w", 2).await;
        let (code, _, err) = site.run(&["node", "restart", "n", "-y"]).await;
        assert_eq!(code, 0, "{err}");
        assert_eq!(dropped_lines(&metrics).await, 0.0, "they still wait in memory");

        let mut failed = start(&["serve", "supervisor", "--listen", &site.address]);
        assert_eq!(failed.ended().await.code(), Some(1));
        let mut daemons = [proxy, node, supervisor];
        daemons.iter().for_each(|daemon| daemon.signal(Signal::SIGTERM));
        for daemon in &mut daemons {
            assert_eq!(daemon.ended().await.code(), Some(0));
        }
    })
    .await;
}

#[tokio::test]
async fn lines_for_a_closed_stderr_are_counted_in_the_metrics() {
    within(async {
        for command in [&["serve", "supervisor"][..], &["proxy", "--directory", &free_address()]] {
            let (log, metrics) = (UnixStream::pair().unwrap().0, free_address());
            log.shutdown(std::net::Shutdown::Write).unwrap();
            let args = [command, &["--listen", "127.0.0.1:0", "--http-listen", &metrics]].concat();
            let mut daemon = Process::start(wardkeep().args(args).stderr(Stdio::from(OwnedFd::from(log))));
            while dropped_lines(&metrics).await == 0.0 {}
            daemon.signal(Signal::SIGTERM);
            assert_eq!(daemon.ended().await.code(), Some(0));
        }
    })
    .await;
}

#[tokio::test]
async fn a_collector_that_is_away_or_hangs_is_named_in_the_log_and_stops_nothing() {
    within(async {
        let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for collector in [free_address(), hanging.local_addr().unwrap().to_string()] {
            let mut command = serve(&["node", "--name", "n", "--listen", "127.0.0.1:0"]);
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{collector}"));
            let mut node = Process::start(command.env("OTEL_EXPORTER_OTLP_TIMEOUT", "100"));
            node.err.says("cannot export log records").await;
            node.signal(Signal::SIGTERM);
            assert_eq!(node.ended().await.code(), Some(0));
        }
    })
    .await;
}

/// Waits until a daemon serves its metrics, and returns how many lines it has dropped.
async fn dropped_lines(address: &str) -> f64 {
    until(|| std::net::TcpStream::connect(address).is_ok()).await;
    let (mut stream, mut page) = (TcpStream::connect(address).await.unwrap(), String::new());
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut page).await.unwrap();
    let count = page.lines().find_map(|line| line.strip_prefix("wardkeep_log_lines_dropped_total "));
    count.expect(&page).parse().unwrap()
}
