//! `cargo measure proxies`, `fleet` and `tower`: the proxy beside Envoy, HAProxy and nginx, and the client beside tower, as real
//! processes.
//!
//! `trouble` says what goes wrong, `server` acts it, `way` starts what is compared, and `tail` and `hop` measure.
//! [`tiers`] uses the same parts for a stack, of which `tier` is one process, and [`plain_http`] uses them for HTTP.
//! [`ordinary`] has no trouble at all.

pub mod builds;
mod cpu;
mod hop;
pub mod ordinary;
pub mod plain_http;
mod relay;
mod server;
mod settings;
mod tail;
mod tier;
pub mod tiers;
mod trouble;
mod up;
mod way;
mod work_log;

use std::{
    error::Error,
    net::TcpListener,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

pub use self::way::{Caller, Question, ask};
use crate::report::Report;

const METHOD: &str = "/test.Work/Do";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// What the program that measures has to provide.
pub struct Rig {
    /// A command that runs this program again with a job: `proxies …` for [`job`].
    pub job: fn(&str) -> Command,
    /// tower's balancer and hedge, over these addresses.
    pub tower: fn(&[String]) -> Caller,
    /// Calls that count, for each trouble and way.
    pub calls: u32,
    /// Runs of each trouble and way, each with its own seed.
    pub seeds: u64,
    /// The command that runs `up`, proxies and nodes.
    pub wardkeep: PathBuf,
    /// Rounds of the hop.
    pub rounds: usize,
    /// If not empty: only the tables, troubles and ways whose names contain one of these words, and the hop if it is named.
    pub only: Vec<String>,
}

impl Rig {
    /// The command `wardkeep`. Single spaces separate its arguments.
    fn wardkeep(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.wardkeep);
        command.args(arguments.split(' '));
        command
    }

    /// The empty report of a group that plays troubles.
    fn report(&self, group: &str, title: &str) -> Report {
        let Self { calls, seeds, rounds, .. } = *self;
        let command = format!("cargo measure {group} --calls {calls} --seeds {seeds} --rounds {rounds}");
        Report { group: group.into(), title: title.into(), command, rounds, ..Default::default() }
    }

    fn chosen<T: Copy>(&self, all: &[T], name: impl Fn(&T) -> &str) -> Vec<T> {
        chosen(&self.only, all, name)
    }
}

/// Those of `all` whose names contain one of the `words`, or all if none does.
pub fn chosen<T: Copy>(words: &[String], all: &[T], name: impl Fn(&T) -> &str) -> Vec<T> {
    let is_named = |it: &T| words.iter().any(|word| name(it).contains(word));
    let names_any = all.iter().any(is_named);
    all.iter().copied().filter(|it| !names_any || is_named(it)).collect()
}

/// Measures `up` and the proxy for gRPC.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure(rig: &Rig) -> Result<Report> {
    let mut report = rig.report("proxies", "Beside other proxies");
    report.notes.push(versions_of_proxies());
    let names_hop = rig.only.iter().any(|word| word == "hop");
    if !names_hop {
        tail::measure(rig, &[tail::PROXIES], &mut report)?;
    }
    if names_hop || rig.only.is_empty() {
        hop::measure(rig, &mut report)?;
    }
    Ok(report)
}

/// Measures the proxy in front of nodes.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure_fleet(rig: &Rig) -> Result<Report> {
    let mut report = rig.report("fleet", "Proxies in front of nodes");
    report.notes.push(versions_of_proxies());
    tail::measure(rig, &[tail::PROXIES_OF_NODES], &mut report)?;
    Ok(report)
}

/// Measures the Rust client.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure_clients(rig: &Rig) -> Result<Report> {
    let mut report = rig.report("tower", "The Rust client beside tower");
    tail::measure(rig, &[tail::CLIENTS, tail::CLIENTS_OF_NODES], &mut report)?;
    Ok(report)
}

fn versions_of_proxies() -> String {
    way::versions(&[way::Way::Envoy, way::Way::HaProxy, way::Way::Nginx], "settings.rs")
}

/// Runs a server, a tier or the relay, until it is killed.
///
/// # Errors
/// Fails if the arguments are not those that [`measure`] passes, or the address is taken.
pub fn job(args: &[String]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match args {
        [kind, address, members @ ..] if kind == "relay" => runtime.block_on(relay::run(address, members)),
        [kind, tier] if kind == "tier" => runtime.block_on(serde_json::from_str::<tier::Tier>(tier)?.run()),
        [kind, address, servers] if kind == "day" => {
            runtime.block_on(ordinary::fronts::serve(address, serde_json::from_str(servers)?))
        }
        [kind, address] if kind == "copy" => match up::take_conduct()? {
            conduct if conduct.python_seconds.is_some() => Err(conduct.python(address).exec().into()),
            conduct => runtime.block_on(server::run(address, conduct)),
        },
        [address, conduct] => runtime.block_on(server::run(address, serde_json::from_str(conduct)?)),
        _ => Err(format!("unknown job: {args:?}").into()),
    }
}

/// A process that serves at an address. It is killed when this is dropped.
struct Process {
    child: Child,
    address: String,
}

impl Process {
    /// `command` gets a free address.
    fn start(command: impl FnOnce(&str) -> Result<Command>) -> Result<Self> {
        let address = free_address()?;
        let mut command = command(&address)?;
        // Certificates of this machine's fleet must not be used.
        command.env("WARDKEEP_TLS_DIR", "/nonexistent");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { child, address })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A port below those that the system gives to connections, which could take it before its process listens.
fn free_address() -> Result<String> {
    use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let ports = (0..10_000).map(|_| 20_000 + NEXT.fetch_add(1, Relaxed) % 10_000);
    let mut addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    Ok(addresses.find(|address| TcpListener::bind(address).is_ok()).ok_or("no port is free")?)
}

fn addresses(processes: &[Process]) -> Vec<String> {
    processes.iter().map(|it| it.address.clone()).collect()
}
