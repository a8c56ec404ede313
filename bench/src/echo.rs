//! The service that calls are measured with, and its servers. Each server runs in a process of its own.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Stdio},
    time::Duration,
};

use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};
use tokio::runtime::{Builder, Runtime};
use tonic::{
    Request, Response, Status,
    transport::{Certificate, Identity, Server as Tonic, ServerTlsConfig, server::TcpIncoming},
};
use tower_http::trace::TraceLayer;
use wardkeep_node::{Node, Ward};
use wardkeep_server::http2;

use crate::{child, counted, machine};

pub mod v1 {
    #![allow(clippy::all)]
    tonic::include_proto!("wardkeep.bench.v1");
}

use v1::echo_server::{Echo, EchoServer};
pub use v1::{Words, echo_client::EchoClient};

/// Descriptors of the service. Clients find out from them which methods are idempotent.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/echo.bin"));

/// Concurrency limit of wards and layers: higher than the number of calls ever is.
const MOST_AT_A_TIME: usize = 4_096;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The variable that tells a server where its certificate is.
const TLS_DIR: &str = "WARDKEEP_BENCH_TLS_DIR";

/// Reads a directory with a certificate for tonic: the certificate with its key, and the authority.
pub fn for_tonic(dir: &Path) -> (Identity, Certificate) {
    let read = |name| std::fs::read(dir.join(name)).expect("the file is there");
    (Identity::from_pem(read("tls.crt"), read("tls.key")), Certificate::from_pem(read("ca.crt")))
}

/// How a server answers calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// tonic, and nothing else.
    Bare,
    /// tonic with the usual layers: timeout, concurrency limit and trace.
    Layers,
    /// The HTTP/2 server of a node, without a node. No ward can be faster.
    Http2,
    /// A wardkeep ward with a concurrency limit, and the usual log of a node.
    Ward,
}

/// The threads and cores of a process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Layout {
    /// One thread, bound to this core if the machine has one with this number.
    Pinned(usize),
    /// Like `#[tokio::main]`: one thread per core, and tasks move between them.
    Default,
}

impl Layout {
    fn word(self) -> String {
        match self {
            Self::Pinned(core) => core.to_string(),
            Self::Default => "default".to_owned(),
        }
    }

    pub fn runtime(self) -> Runtime {
        let mut builder = match self {
            Self::Pinned(_) => Builder::new_current_thread(),
            Self::Default => Builder::new_multi_thread(),
        };
        builder.enable_all().build().expect("the runtime starts")
    }

    /// Binds the calling thread, and all threads that it starts later.
    pub fn bind(self) {
        if let Self::Pinned(core) = self {
            let mut cores = CpuSet::new();
            cores.set(core).expect("the core number is valid");
            // Fails if the machine has fewer cores. Then the system chooses.
            let _ = sched_setaffinity(Pid::from_raw(0), &cores);
        }
    }
}

/// A server process.
pub struct Server {
    child: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
    pub port: u16,
}

/// What a server has used since its start: seconds of CPU time, and allocations while they were counted.
#[derive(Clone, Copy)]
pub struct Used {
    pub cpu: f64,
    pub allocations: f64,
}

impl Server {
    pub fn start(kind: Kind, layout: Layout) -> Self {
        Self::slow(kind, layout, 0)
    }

    /// Starts a server that is slow on purpose (see [`delay`]). With seed 0 it is not.
    pub fn slow(kind: Kind, layout: Layout, seed: u64) -> Self {
        Self::with(kind, layout, seed, None)
    }

    /// Starts a server that uses mutual TLS if it gets a directory with a certificate.
    pub fn with(kind: Kind, layout: Layout, seed: u64, tls: Option<&Path>) -> Self {
        let mut command = child::command(&format!("echo {kind:?} {} {seed}", layout.word()));
        command.envs(tls.map(|dir| (TLS_DIR, dir)));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the server starts");
        let orders = child.stdin.take().expect("the stream is piped");
        let answers = BufReader::new(child.stdout.take().expect("the stream is piped"));
        let mut server = Self { child, orders, answers, port: 0 };
        server.port = server.answer()[0] as u16;
        server
    }

    pub fn uri(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn used(&mut self) -> Used {
        self.order("used")
    }

    /// Turns the counting of allocations on or off. It slows the server down.
    pub fn count(&mut self, on: bool) -> Used {
        self.order(if on { "count" } else { "rest" })
    }

    fn order(&mut self, order: &str) -> Used {
        writeln!(self.orders, "{order}").expect("the server is reachable");
        let answer = self.answer();
        Used { cpu: answer[0], allocations: answer[1] }
    }

    fn answer(&mut self) -> Vec<f64> {
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("the server answers");
        line.split_whitespace().map(|word| word.parse().expect("the answer is a number")).collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a server. It obeys the commands on its standard input.
pub fn job(args: &[String]) {
    let [kind, layout, seed] = args else { panic!("echo KIND LAYOUT SEED") };
    let kinds = [Kind::Bare, Kind::Layers, Kind::Http2, Kind::Ward];
    let kind = kinds.into_iter().find(|it| format!("{it:?}") == *kind).expect("the kind of server is known");
    let layout = layout.parse().map_or(Layout::Default, Layout::Pinned);
    let seed: u64 = seed.parse().expect("it is a number");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    child::print(&[f64::from(listener.local_addr().expect("the listener is bound").port())]);
    std::thread::spawn(move || {
        layout.bind();
        layout.runtime().block_on(serve(kind, listener, Speaker { seed }));
    });
    for order in std::io::stdin().lines() {
        match order.expect("commands are text").as_str() {
            "count" => counted::begin(),
            "rest" => counted::end(),
            _ => {}
        }
        child::print(&[machine::cpu_seconds(), counted::allocated() as f64]);
    }
}

async fn serve(kind: Kind, listener: TcpListener, speaker: Speaker) {
    // The usual log of a node, without an exporter.
    let log =
        || wardkeep_node::telemetry::init("echo", Default::default(), 0).expect("the log can be set up");
    let _log = (kind != Kind::Bare).then(log);
    let accepting = || {
        listener.set_nonblocking(true).expect("the socket is usable");
        let listener = tokio::net::TcpListener::from_std(listener.try_clone().expect("the socket is usable"));
        listener.expect("the socket is usable")
    };
    let incoming = || TcpIncoming::from(accepting()).with_nodelay(Some(true));
    let tls = std::env::var_os(TLS_DIR);
    match kind {
        Kind::Bare => {
            let mut server = Tonic::builder();
            if let Some((own, authority)) = tls.map(|dir| for_tonic(dir.as_ref())) {
                let config = ServerTlsConfig::new().identity(own).client_ca_root(authority);
                server = server.tls_config(config).expect("the certificate is valid");
            }
            let server = server.add_service(EchoServer::new(speaker));
            server.serve_with_incoming(incoming()).await.expect("the server runs");
        }
        Kind::Layers => {
            let server = Tonic::builder()
                .timeout(TIMEOUT)
                .concurrency_limit_per_connection(MOST_AT_A_TIME)
                .layer(TraceLayer::new_for_grpc().make_span_with(
                    |request: &tonic::codegen::http::Request<_>| tracing::info_span!("call", method = %request.uri().path()),
                ))
                .add_service(EchoServer::new(speaker));
            server.serve_with_incoming(incoming()).await.expect("the server runs");
        }
        Kind::Http2 => {
            let (limits, never) = (http2::Limits::default(), http2::Ending::default());
            http2::serve(accepting(), EchoServer::new(speaker), limits, never, None).await;
        }
        Kind::Ward => {
            let ward = Ward::service("echo", move |_| EchoServer::new(speaker)).descriptors(DESCRIPTORS);
            let mut node = Node::builder("echo").ward(ward.concurrency(MOST_AT_A_TIME).allow(["client/*"]));
            if let Some(dir) = tls {
                node = node.tls(wardkeep_tls::Credentials::open(dir).expect("the certificate is valid"));
            }
            let node = node.listen_on(listener).expect("the node starts");
            node.run_until(std::future::pending()).await.expect("it keeps running");
        }
    }
}

#[derive(Clone, Copy, Default)]
pub struct Speaker {
    seed: u64,
}

#[tonic::async_trait]
impl Echo for Speaker {
    async fn say(&self, request: Request<Words>) -> Result<Response<Words>, Status> {
        let words = request.into_inner();
        if self.seed != 0 {
            tokio::time::sleep(delay(self.seed, words.call)).await;
        }
        Ok(Response::new(words))
    }
}

/// How long a server with this seed takes for this call: 2 ms and, on average, 3 ms more. One call in fifty
/// takes another 40 ms.
fn delay(seed: u64, call: u64) -> Duration {
    let (usual, unlucky) = (unit(seed, call), unit(seed.wrapping_add(1 << 32), call));
    let millis = 2.0 - 3.0 * (1.0 - usual).ln() + if unlucky < 0.02 { 40.0 } else { 0.0 };
    Duration::from_secs_f64(millis / 1_000.0)
}

/// A pseudo-random number from 0 to 1, evenly distributed: the last step of SplitMix64.
fn unit(seed: u64, call: u64) -> f64 {
    let mut z =
        seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(call.wrapping_mul(0xbf58_476d_1ce4_e5b9));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ (z >> 31)) as f64 / u64::MAX as f64
}
