//! Starts supervisors and nodes in this process, and `trouble` nodes in processes of their own.

use std::{
    collections::BTreeMap,
    env,
    fs::File,
    io::{Read as _, Seek as _},
    path::PathBuf,
    process::Stdio,
};

use tokio::process::Command;
use wardkeep::supervisor::{Launch, LaunchKind, Supervisor, SupervisorBuilder};
pub use wardkeep_kit::{FleetView, LocalNode, Process, Running, in_time, python, signal, within_time};
use wardkeep_node::NodeBuilder;
use wardkeep_proto::v1::{Fleet, WardState};

/// Starts a node in this process, and waits until all its wards run.
pub async fn host(node: NodeBuilder) -> LocalNode {
    let node = LocalNode::start(node).await;
    node.all_running().await;
    node
}

/// Starts a supervisor in this process, on a free port. Returns its URI, too.
pub async fn supervise(builder: SupervisorBuilder) -> (Running, String) {
    supervise_at(builder, "127.0.0.1:0").await
}

/// Starts a supervisor in this process, at this address. Returns its URI, too.
pub async fn supervise_at(builder: SupervisorBuilder, address: &str) -> (Running, String) {
    let supervisor = builder.bind(address).await.unwrap();
    let uri = format!("http://{}", supervisor.local_addr());
    (Running::new(|stop| supervisor.run_until(stop.cancelled_owned())), uri)
}

/// The program `trouble` on a free port. The process ends when this is dropped.
pub struct Trouble {
    pub process: Process,
    /// `host:port`.
    pub address: String,
    log: File,
}

impl Trouble {
    /// Starts it with these additional arguments. `log_filter` is its `RUST_LOG`.
    pub async fn start(args: &[&str], log_filter: &str) -> Self {
        let log = tempfile::tempfile().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_trouble"));
        command.args(["--listen", "127.0.0.1:0"]).args(args);
        command.env_remove("WARDKEEP_SUPERVISOR").env("RUST_LOG", log_filter);
        let (process, address) = listening(command.stderr(log.try_clone().unwrap())).await;
        Self { process, address, log }
    }

    pub fn uri(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Its log so far.
    pub fn log(&mut self) -> String {
        let mut logged = String::new();
        self.log.rewind().and_then(|()| self.log.read_to_string(&mut logged)).unwrap();
        logged
    }
}

/// Starts a program that prints "listening on" and its address. Returns this address, too.
pub async fn listening(command: &mut Command) -> (Process, String) {
    let mut process = Process::start(command.stdout(Stdio::piped()));
    let address = in_time(60, "starting the program", process.out.word_after("listening on ")).await;
    (process, address)
}

/// A supervisor that starts this many `trouble` nodes.
pub fn launching(nodes: usize) -> SupervisorBuilder {
    let launch = |node: String| Launch {
        how: LaunchKind::Process,
        program: env!("CARGO_BIN_EXE_trouble").into(),
        args: ["--listen", "127.0.0.1:0", "--name", &node].map(Into::into).into(),
        env: BTreeMap::new(),
        socket: PathBuf::new(),
        node,
    };
    let names = (0..nodes).map(|number| format!("trouble-{number}"));
    names.fold(Supervisor::builder(), |builder, name| builder.launch(launch(name)))
}

/// The PIDs of this many nodes, once all their wards run.
pub fn pids(nodes: usize) -> impl Fn(&Fleet) -> Option<Vec<u32>> {
    move |fleet| {
        let up = fleet.wards.iter().filter(|ward| ward.state() == WardState::Running).count();
        let pids =
            fleet.nodes.iter().filter(|node| node.attending).filter_map(|node| Some(node.info.as_ref()?.pid));
        Some(pids.collect()).filter(|pids: &Vec<_>| up == nodes && pids.len() == nodes)
    }
}

/// The path of a script in `testing/interop/python`.
pub fn script(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../testing/interop/python", name].iter().collect()
}
