//! How soon a new node answers, and what it uses when idle.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use procfs::process::Process;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{
    beside::{Contestant, side_by_side},
    child,
    report::{self, Report, Table},
};

const BARE: &str = "tonic: a server with health checks";
const COLUMNS: [&str; 5] = [
    "time to ready in ms",
    "resident memory in MiB",
    "private memory in MiB",
    "threads",
    "idle CPU in ms a second",
];
/// Time for work that is left over from the start.
const SETTLES: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(20);

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

pub fn measure(rounds: usize) -> Result<Report> {
    let wardkeep = build()?;
    let folder = tempfile::tempdir()?;
    let with_a_ward = folder.path().join("node.toml");
    fs::write(
        &with_a_ward,
        "name = \"start\"\n\n[[ward]]\nname = \"sleeper\"\ncommand = [\"sleep\", \"3600\"]\n",
    )?;
    let started = started(rounds, &wardkeep, &with_a_ward);
    let size = size(&wardkeep, folder.path())?;
    let notes = vec![format!(
        "No goal was set. An idle node uses {:.1} ms of CPU a second: its control loop checks the wards, and \
        asks the async runtime for a heartbeat.",
        started.median(NODE, 4)
    )];
    Ok(Report {
        group: "start".into(),
        title: "Start".into(),
        command: "cargo measure start".into(),
        rounds,
        tables: vec![started, size],
        notes,
        ..Default::default()
    })
}

const NODE: &str = "wardkeep serve node, no wards";

/// Builds the published program, from the workspace in this repository.
fn build() -> Result<PathBuf> {
    eprintln!("building wardkeep in release mode");
    let manifest = report::path("Cargo.toml");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let target = report::path("target");
    let mut command = Command::new(cargo);
    command.args(["build", "--quiet", "--release", "--locked", "-p", "wardkeep", "--manifest-path"]);
    let built = command.arg(manifest).arg("--target-dir").arg(&target).status()?;
    if !built.success() {
        return Err("cannot build the program wardkeep".into());
    }
    Ok(target.join("release/wardkeep"))
}

fn started(rounds: usize, wardkeep: &Path, with_a_ward: &Path) -> Table {
    let about = "The time from the start of a process until it accepts a connection and its gRPC health \
        check says SERVING, polled every 0.1 ms. After another second, its memory and its threads are \
        measured, then its CPU over 2 s. *Cold*: the program's file was removed from the page cache first \
        (system libraries stay there).";
    let node = |config: Option<&Path>| {
        let mut command = Command::new(wardkeep);
        command.args(["serve", "node", "--name", "start"]);
        command.args(config.iter().flat_map(|file| [Path::new("--config"), file]));
        command
    };
    let bare = || child::command("health");
    let this = std::env::current_exe().expect("the path of this program is known");
    let contestants = vec![
        warm(BARE, bare),
        cold("tonic: the same, cold", this, bare),
        warm(NODE, move || node(None)),
        cold("wardkeep serve node, no wards, cold", wardkeep.to_owned(), move || node(None)),
        warm("wardkeep serve node, one process ward", move || node(Some(with_a_ward))),
    ];
    side_by_side(("From start to ready", about), &COLUMNS, BARE, rounds, contestants)
}

/// Starts the program without further preparation.
fn warm<'a>(name: &str, command: impl Fn() -> Command + 'a) -> Contestant<'a> {
    Contestant::new(name, move || start(command()))
}

/// Starts the program after its file was removed from the page cache.
fn cold<'a>(name: &str, file: PathBuf, command: impl Fn() -> Command + 'a) -> Contestant<'a> {
    Contestant::new(name, move || {
        drop_from_page_cache(&file);
        start(command())
    })
}

/// Removes a file from the page cache, as far as the system agrees.
fn drop_from_page_cache(file: &Path) {
    let file = File::open(file).expect("the program's file can be opened");
    posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).expect("the file is open");
}

fn start(mut command: Command) -> Vec<f64> {
    let address = free_port();
    command.env("WARDKEEP_LISTEN", address.to_string());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let begin = Instant::now();
    let mut child = StopOnDrop(command.spawn().expect("the program starts"));
    while TcpStream::connect(address).is_err() {
        assert!(begin.elapsed() < PATIENCE, "{command:?} does not listen");
        std::thread::sleep(Duration::from_micros(100));
    }
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime starts");
    runtime.block_on(serving(address));
    let ready = begin.elapsed();
    std::thread::sleep(SETTLES);
    let process = i32::try_from(child.0.id())
        .map(Process::new)
        .expect("the process ID fits")
        .expect("it keeps running");
    let memory = process.statm().expect("/proc is readable");
    let mib = |pages: u64| pages as f64 * procfs::page_size() as f64 / f64::from(1 << 20);
    let threads = process.stat().expect("/proc is readable").num_threads;
    let before = cpu_nanos(&process);
    std::thread::sleep(IDLE);
    let cpu = (cpu_nanos(&process) - before) / IDLE.as_secs_f64() / 1e6;
    child.stop();
    vec![
        ready.as_secs_f64() * 1_000.0,
        mib(memory.resident),
        mib(memory.resident - memory.shared),
        threads as f64,
        cpu,
    ]
}

/// Waits until the health service says SERVING.
async fn serving(address: SocketAddr) {
    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{address}")).expect("the URI is valid");
    let mut health = HealthClient::new(endpoint.connect().await.expect("the server is reachable"));
    let begin = Instant::now();
    loop {
        let answer = health.check(HealthCheckRequest::default()).await;
        if answer.is_ok_and(|answer| answer.into_inner().status == 1) {
            return;
        }
        assert!(begin.elapsed() < PATIENCE, "the health service never says SERVING");
        tokio::time::sleep(Duration::from_micros(100)).await;
    }
}

/// CPU time of all threads, from the scheduler. The times in `/proc/PID/stat` have steps of 10 ms.
fn cpu_nanos(process: &Process) -> f64 {
    let tasks = process.tasks().expect("/proc is readable").flatten();
    tasks.filter_map(|task| Some(task.schedstat().ok()?.sum_exec_runtime as f64)).sum()
}

/// A free port. If another program takes it before the child does, the round fails.
fn free_port() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port is free")
}

/// A process that is killed when this is dropped.
struct StopOnDrop(Child);

impl StopOnDrop {
    /// Sends SIGTERM, so that the node stops its wards, and waits for the end.
    fn stop(&mut self) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).expect("the process ID fits"));
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a server with tonic alone and its health service.
pub fn job() {
    let address = std::env::var("WARDKEEP_LISTEN")
        .expect("the address is valid")
        .parse()
        .expect("the address is valid");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("the runtime starts");
    runtime.block_on(async {
        let (_reporter, health) = tonic_health::server::health_reporter();
        let server = tonic::transport::Server::builder().add_service(health);
        server.serve(address).await.expect("the server runs");
    });
}

/// Size of the program as it is built, and without its symbols.
fn size(wardkeep: &Path, folder: &Path) -> Result<Table> {
    let mib = |file: &Path| Ok::<_, std::io::Error>(fs::metadata(file)?.len() as f64 / f64::from(1 << 20));
    let stripped = folder.join("stripped");
    let strip = Command::new("strip").arg("-o").arg(&stripped).arg(wardkeep).status();
    let without = match strip.is_ok_and(|status| status.success()) {
        true => mib(&stripped)?,
        false => f64::NAN,
    };
    let with = mib(wardkeep)?;
    let contestants = vec![
        Contestant::new("wardkeep, stripped", move || vec![without]),
        Contestant::new("wardkeep, as it is installed", move || vec![with]),
    ];
    let about = "One binary contains the supervisor, the node and the command.";
    Ok(side_by_side(("Size of the binary", about), &["size in MiB"], "wardkeep, stripped", 1, contestants))
}
