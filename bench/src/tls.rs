//! What mutual TLS costs, beside plaintext and beside tonic's own TLS.

use std::{
    error::Error,
    path::Path,
    time::{Duration, SystemTime},
};

use tonic::transport::{ClientTlsConfig, Endpoint};
use wardkeep::supervisor::Supervisor;
use wardkeep_client::{Member, Replicated, ReplicationPolicy};
use wardkeep_tls::{
    Credentials,
    authority::{Authority, AuthorityFile, Grant},
};

use crate::{
    beside::{Contestant, in_short_turns, side_by_side},
    echo::{DESCRIPTORS, EchoClient, Kind, Layout, Server, for_tonic},
    load::{Caller, ClientChannel, percentile, timed},
    machine,
    node::{LATENCY, Pair, THROUGHPUT},
    report::Report,
};

const BASELINE: &str = "tonic, mutual TLS";

/// New connections in each round.
const CONNECTIONS: u32 = 200;

#[derive(Clone, Copy)]
enum Work {
    Many,
    One,
    Connect,
}

/// A server and its client. Returns the figures of one round.
type SetUp = Box<dyn Fn(Work) -> Vec<f64>>;

pub fn measure(rounds: usize) -> Result<Report, Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    Layout::Default.runtime().block_on(create_certificates(dir.path()))?;
    let set_ups = [
        ("tonic, plaintext", tonic(None)?),
        (BASELINE, tonic(Some(dir.path()))?),
        ("wardkeep, plaintext", wardkeep(None)?),
        ("wardkeep, mutual TLS", wardkeep(Some(dir.path()))?),
    ];
    let table = |text, columns: &[&str], work| {
        let contestants = set_ups.iter().map(|(name, set_up)| Contestant::new(*name, move || set_up(work)));
        match work {
            Work::Connect => side_by_side(text, columns, BASELINE, rounds, contestants.collect()),
            Work::Many | Work::One => {
                in_short_turns(text, (columns, &[]), BASELINE, rounds, contestants.collect())
            }
        }
    };
    let many = "Unary calls of 100 bytes each way, with default settings on both sides: tonic as in its guide, and a \
        node with a `Replicated` channel. Both use rustls with ring, TLS 1.3 and the same P-256 certificates. The node \
        also checks the caller's rights at each call.";
    let connect =
        "The first call of a new channel: TCP, a full handshake if there is TLS, HTTP/2 and the call itself.";
    let tables = vec![
        table(("TLS, 64 calls in flight", many), &THROUGHPUT, Work::Many),
        table(("TLS, one call in flight", "The same, with one call after another."), &LATENCY, Work::One),
        table(("TLS, a new connection", connect), &LATENCY, Work::Connect),
    ];
    Ok(Report {
        group: "tls".into(),
        title: "TLS".into(),
        command: "cargo measure tls".into(),
        rounds,
        tables,
        ..Default::default()
    })
}

/// Lets a node and a client join. Their directories have the names of their roles.
async fn create_certificates(dir: &Path) -> Result<(), Box<dyn Error>> {
    let (file, now, day) = (AuthorityFile::of(dir), SystemTime::now(), Duration::from_secs(86_400));
    file.create(&Authority::new("localhost", day, now)?, now)?;
    let supervisor = Supervisor::builder().tls(dir)?.bind("127.0.0.1:0").await?;
    let address = supervisor.local_addr().to_string();
    tokio::spawn(supervisor.run_until(std::future::pending()));
    for role in ["node", "client"] {
        let grant = Grant { role: role.into(), name: None, until: now + day, reusable: false };
        let mut token = file.change(now, |authority| authority.token(grant, "bench"))?;
        token.supervisor.clone_from(&address);
        wardkeep_tls::join(&token, "echo", &[], &dir.join(role)).await??;
        // The supervisor ends with this function, so nobody should ask it for a renewal.
        std::fs::remove_file(dir.join(role).join("supervisor"))?;
    }
    Ok(())
}

fn server(kind: Kind, tls: Option<&Path>) -> (Server, String) {
    let server = Server::with(kind, Layout::Default, 0, tls.map(|dir| dir.join("node")).as_deref());
    let uri = if tls.is_some() { server.uri().replace("http", "https") } else { server.uri() };
    (server, uri)
}

fn tonic(tls: Option<&Path>) -> Result<SetUp, Box<dyn Error>> {
    let (server, uri) = server(Kind::Bare, tls);
    let endpoint = Endpoint::from_shared(uri)?.tcp_nodelay(true);
    let files = tls.map(|dir| for_tonic(&dir.join("client")));
    let config = files.map(|(own, authority)| ClientTlsConfig::new().identity(own).ca_certificate(authority));
    // Set up for each channel, so that no session is resumed.
    Ok(set_up(server, move || match config.clone() {
        Some(config) => endpoint.clone().tls_config(config).expect("the certificate is valid").connect_lazy(),
        None => endpoint.connect_lazy(),
    }))
}

fn wardkeep(tls: Option<&Path>) -> Result<SetUp, Box<dyn Error>> {
    let (server, uri) = server(Kind::Ward, tls);
    let mut builder = Replicated::builder()
        .descriptors(DESCRIPTORS)
        .policy(ReplicationPolicy::Single)
        .members([Member::new("echo", uri)]);
    if let Some(dir) = tls {
        builder = builder.tls(Credentials::open(dir.join("client"))?);
    }
    Ok(set_up(server, move || builder.clone().build().expect("the settings are valid")))
}

fn set_up<W: ClientChannel>(server: Server, open: impl Fn() -> W + Sync + 'static) -> SetUp {
    let pair = Pair::new(server, Caller::new(Layout::Default, || vec![open()]));
    Box::new(move |work| match work {
        Work::Many => pair.throughput(64),
        Work::One => pair.one_by_one(Duration::ZERO),
        Work::Connect => {
            let cpu = || {
                [pair.server.borrow_mut().used().cpu, machine::cpu_seconds()]
                    .map(|seconds| seconds * 1e6 / f64::from(CONNECTIONS))
            };
            let channels: Vec<_> = pair.caller.run(async { (0..CONNECTIONS).map(|_| open()).collect() });
            let (before, mut took) = (cpu(), Vec::new());
            pair.caller.run(async {
                for channel in channels {
                    took.push(timed(&mut EchoClient::new(channel), 0).await);
                }
            });
            let after = cpu();
            took.sort_by(f64::total_cmp);
            vec![percentile(&took, 50), percentile(&took, 99), after[0] - before[0], after[1] - before[1]]
        }
    })
}
