//! Programs that serve, and the proxy. The programs are written with grpcio, and know nothing of wardkeep.

mod bad_programs;
mod call_trees;
mod copies;
mod deploys;
mod errors;
mod fatal_requests;
mod load;
mod machines;
mod members;
mod plain_http;
mod proxy;
mod results;
mod rollout;
mod schedules;
mod transparent;
mod up;
mod way_out;

use std::{process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use tokio::time::sleep;
use tonic::{
    Code, Request, Response, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;
use wardkeep_kit::{
    CommandLine, Process, Ran, connect_lazy, during, eventually, is_listed, lives, ms, poll_for, poll_until,
    repeat, signal, until,
};
use wardkeep_proto::{Error, v1};

use crate::binary;
use crate::binary::{Site, within};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/interop/python");

/// The arguments of Python for the usual program.
const WORKER: &str = "worker.py unix:{socket}";

/// A supervisor, and nodes with Python programs.
struct Lab {
    site: Site,
    python: String,
    /// Where the programs are.
    dir: &'static str,
    /// For the top of the files of nodes.
    node_keys: &'static str,
    processes: Vec<Process>,
}

/// Runs a test, unless there is no grpcio.
async fn with_lab(test: impl AsyncFnOnce(&mut Lab)) {
    if let Some(mut lab) = Lab::start().await {
        within(test(&mut lab)).await;
    }
}

/// Nobody reads its log, so a pipe would fill up.
fn daemon(args: &[&str]) -> Process {
    Process::start(binary::serve(args).stderr(Stdio::null()))
}

async fn proxy(args: &[&str]) -> (Process, Client) {
    let mut command = binary::wardkeep();
    command.args(["proxy", "--listen", "127.0.0.1:0"]).args(args);
    let mut proxy = Process::start(command.stderr(Stdio::piped()));
    let address = proxy.err.word_after("serving gRPC on ").await;
    (proxy, Client::to(format!("http://{address}")))
}

impl CommandLine for Lab {
    async fn run(&self, line: &str) -> (i32, String) {
        self.site.run_line(line).await
    }
}

impl Lab {
    async fn start() -> Option<Self> {
        let (python, site) = (wardkeep_kit::python().await?.into_string().unwrap(), Site::empty());
        site.write_default_supervisor("");
        let supervisor = daemon(&["supervisor", "--config", &site.path("supervisor.toml")]);
        within(site.view()).await;
        Some(Self { processes: vec![supervisor], site, python, dir: SCRIPTS, node_keys: "" })
    }

    /// Writes the file of a node with the ward `work`.
    fn describe(&self, node: &str, args: &str, keys: &str) {
        let command: Vec<_> = [&self.python, "-B"].into_iter().chain(args.split(' ')).collect();
        let text = format!(
            "name = {node:?}\n{}\n[[ward]]\nname = 'work'\ndir = {:?}\ncommand = {command:?}\n{keys}",
            self.node_keys, self.dir
        );
        self.site.write(node, &text);
    }

    /// Starts a node, and does not wait for its ward.
    async fn launch(&mut self, node: &str, args: &str, keys: &str) -> Client {
        self.describe(node, args, keys);
        let args = [
            "node",
            "--config",
            &self.site.path(node),
            "--listen",
            "127.0.0.1:0",
            "--supervisor",
            &self.site.uri(),
        ];
        self.processes.push(daemon(&args));
        Client::to(self.site.view().await.node(node, |it| it.attending).await.info.unwrap().uri)
    }

    /// Starts a node, and waits until all copies are ready.
    async fn node(&mut self, node: &str, args: &str, keys: &str) -> Client {
        let client = self.launch(node, args, keys).await;
        self.ready(node, 1).await;
        client
    }

    async fn ready(&self, node: &str, incarnation: u64) -> v1::Ward {
        let is_complete = |ward: &v1::Ward| ward.copies.as_ref().is_some_and(|it| it.ready == it.wanted);
        let runs =
            |ward: &v1::Ward| ward.incarnation >= incarnation && ward.state() == v1::WardState::Running;
        self.site.view().await.ward(node, "work", |ward| runs(ward) && is_complete(ward)).await
    }

    async fn proxy(&self, args: &[&str]) -> (Process, Client) {
        proxy(&[&["--directory", &self.site.uri()], args].concat()).await
    }

    /// Waits until a `note` command has written this many lines. Returns the PID in the last one.
    async fn noted(&self, file: &str, lines: usize) -> u32 {
        until(|| self.site.lines(file).len() >= lines).await;
        self.site.lines(file)[lines - 1].rsplit(' ').next().unwrap().parse().unwrap()
    }
}

/// A plain tonic client, which tries nothing twice.
#[derive(Clone)]
struct Client {
    uri: String,
    channel: Channel,
}

/// A reply of `worker.py`.
#[derive(Debug)]
struct Reply {
    pid: u32,
    version: String,
    result: String,
}

impl Client {
    fn to(uri: String) -> Self {
        Self { channel: connect_lazy(&uri), uri }
    }

    /// A client of the user `nobody`. It needs root.
    fn of_nobody(uri: &str) -> Self {
        // A socket belongs to the user of the thread that opens it.
        let open = || {
            nix::unistd::setfsuid(65534.into());
            tokio::net::TcpSocket::new_v4().unwrap()
        };
        let address: std::net::SocketAddr = uri.trim_start_matches("http://").parse().unwrap();
        let connect = tower::service_fn(move |_| async move {
            let socket = std::thread::spawn(open).join().unwrap();
            socket.connect(address).await.map(hyper_util::rt::TokioIo::new)
        });
        let channel = Endpoint::from_shared(uri.to_owned()).unwrap().connect_with_connector_lazy(connect);
        Self { uri: uri.to_owned(), channel }
    }

    async fn grpc(&self) -> Grpc<Channel> {
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        grpc
    }

    async fn send(&self, method: &str, request: Request<String>) -> Result<Response<Reply>, Status> {
        let path = format!("/test.Work/{method}").parse().unwrap();
        let reply = self.grpc().await.unary(request, path, ProstCodec::default()).await?;
        Ok(reply.map(|text: String| {
            let words: Vec<_> = text.splitn(3, ' ').collect();
            Reply { pid: words[0].parse().unwrap(), version: words[1].into(), result: words[2].into() }
        }))
    }

    /// Begins a call at once.
    fn call(
        &self,
        method: &'static str,
        command: &str,
    ) -> impl Future<Output = Result<Reply, Status>> + use<> {
        let (client, request) = (self.clone(), Request::new(command.to_owned()));
        let task = tokio::spawn(async move { client.send(method, request).await });
        async { task.await.unwrap().map(Response::into_inner) }
    }

    async fn ask(&self, command: &str) -> Reply {
        self.call("Do", command).await.unwrap()
    }
}

fn with_header(command: &str, name: &'static str, value: &str) -> Request<String> {
    let mut request = Request::new(command.to_owned());
    request.metadata_mut().insert(name, value.parse().unwrap());
    request
}

fn reason(status: &Status) -> String {
    Error::from_status(status).reason().to_owned()
}

#[tokio::test]
#[ignore = "slow; `.ci/run long` runs it"]
async fn grpcs_interop_cases_have_the_same_results_directly_through_a_node_and_through_the_proxy() {
    let Some(mut lab) = Lab::start().await else { return };
    // One case sends a thousand calls at once. The adaptive limit would refuse some of them.
    let node = within(lab.node("n", "official.py serve", "serve = { concurrency = 1000 }\ncopies = 2")).await;
    let (_proxy, proxy) = within(lab.proxy(&[])).await;
    let python = |args: &[&str]| {
        let mut command = tokio::process::Command::new(&lab.python);
        command.args(["-B", "official.py"]).args(args).current_dir(SCRIPTS).kill_on_drop(true);
        command
    };
    let mut server = Process::start(python(&["serve"]).stdin(Stdio::piped()).stdout(Stdio::piped()));
    for uri in [within(server.out.word_after("listening on ")).await, node.uri, proxy.uri] {
        let ran = within(python(&["call", uri.trim_start_matches("http://")]).output()).await.unwrap();
        let printed = String::from_utf8(ran.stdout).unwrap();
        let (passed, failed): (Vec<_>, Vec<_>) = printed.lines().partition(|line| line.starts_with("ok: "));
        // A grpcio server cannot see whether a request was compressed.
        assert_eq!(failed, ["FAILED: client_compressed_unary: Failed('the call succeeded')"], "{uri}");
        assert_eq!(passed.len(), 17);
    }
    // The thousand calls at once may have made it slow, but nothing has failed.
    let (_, status) = lab.run("status").await;
    assert!(!status.contains("failing") && lab.ready("n", 1).await.restarts == 0, "{status}");
}
