//! Starts the servers of a day, and what stands in front of them.

use std::{env, fs, io::Write as _, path::Path, process::Command, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;
use tokio::{net::TcpListener, task::JoinSet, time::interval};

use crate::{
    days::{Capacity, Day, Protocol, Servers, server::Site},
    proxies::{Process, Result, Rig, addresses, builds, free_address, server::python},
    report,
};

/// Names the file to which servers add the seconds that they have worked, line by line.
const WORK_FILE: &str = "WORK_FILE";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Front {
    Up,
    Proxy,
    HaProxy,
    Nginx,
    /// One gunicorn with a worker for each copy, and no proxy.
    Gunicorn,
    /// `wardkeep up` of the release with this commit.
    Released(&'static str),
}

pub(super) const FRONTS: [(Front, &str); 5] = [
    (Front::Up, "wardkeep up"),
    (Front::Proxy, "wardkeep proxy"),
    (Front::HaProxy, "HAProxy"),
    (Front::Nginx, "nginx"),
    (Front::Gunicorn, "gunicorn alone"),
];

/// A front and its own servers.
pub(super) struct Running {
    pub(super) address: String,
    processes: Vec<Process>,
    dir: TempDir,
}

impl Running {
    /// The seconds for which the servers have worked.
    pub(super) fn work(&self) -> Result<f64> {
        Ok(fs::read_to_string(self.dir.path().join("work"))?
            .lines()
            .filter_map(|it| it.parse::<f64>().ok())
            .sum())
    }
}

impl Drop for Running {
    /// If gunicorn were killed, its workers would stay.
    fn drop(&mut self) {
        for Process { child, .. } in self.processes.iter_mut().rev() {
            let _ = kill(Pid::from_raw(child.id() as i32), Signal::SIGTERM);
            let _ = child.wait();
        }
    }
}

/// Whether the copies are gunicorn with its default worker.
pub(super) fn are_gunicorn(servers: Servers) -> bool {
    servers.protocol == Protocol::Http && servers.capacity == Capacity::Workers(1) && !servers.can_cancel
}

fn gunicorn(address: &str, workers: usize) -> Command {
    let mut command = python();
    command.args([
        "-B",
        "-m",
        "gunicorn",
        "-b",
        address,
        "-w",
        &workers.to_string(),
        "--timeout",
        "60",
        "day_app",
    ]);
    command.env("PYTHONPATH", report::path("testing/measure/src/proxies/ordinary"));
    command
}

fn copy(rig: &Rig, servers: Servers, address: &str) -> Result<Command> {
    if are_gunicorn(servers) {
        return Ok(gunicorn(address, 1));
    }
    Ok((rig.job)(&format!("proxies day {address} {}", serde_json::to_string(&servers)?)))
}

impl Front {
    /// `None` if it cannot serve this day.
    pub(super) fn start(self, rig: &Rig, day: &Day) -> Result<Option<Running>> {
        if self == Self::Gunicorn && !are_gunicorn(day.servers) {
            return Ok(None);
        }
        let dir = tempfile::tempdir()?;
        let in_dir = |mut command: Command| {
            command.current_dir(&dir).env("HOME", dir.path()).env(WORK_FILE, dir.path().join("work"));
            command
        };
        let copies = if matches!(self, Self::Up | Self::Released(_) | Self::Gunicorn) {
            0
        } else {
            day.servers.copies
        };
        let start_copy = |_| Process::start(|address| copy(rig, day.servers, address).map(in_dir));
        let mut processes = (0..copies).map(start_copy).collect::<Result<Vec<_>>>()?;

        let members = addresses(&processes);
        let front =
            Process::start(|address| self.command(rig, day, address, &members, dir.path()).map(in_dir))?;
        let address = front.address.clone();
        processes.push(front);
        Ok(Some(Running { address, processes, dir }))
    }

    fn command(self, rig: &Rig, day: &Day, address: &str, members: &[String], dir: &Path) -> Result<Command> {
        let file = &dir.join("front.toml").display().to_string();
        let program = |name: &str, args: &[&str]| {
            let mut command = Command::new(name);
            command.args(args);
            command
        };
        let ours = |verb: &str| rig.wardkeep(&format!("{verb} --config {file}"));
        let (config, command) = match self {
            Self::Up => (up(rig, day, address)?, ours("up")),
            Self::Released(commit) => (
                up(rig, day, address)?,
                program(&builds::released(commit, "dev")?, &["up", "--config", file]),
            ),
            Self::Proxy => {
                (format!("listen = '{address}'\nmembers = {members:?}\n{}", day.keys()), ours("proxy"))
            }
            Self::HaProxy => (haproxy(day, address, members), program("haproxy", &["-db", "-f", file])),
            Self::Nginx => (nginx(day, address, members, file), program("nginx", &["-c", file])),
            Self::Gunicorn => (String::new(), gunicorn(address, day.servers.copies)),
        };
        fs::write(file, config)?;
        Ok(command)
    }
}

fn up(rig: &Rig, day: &Day, address: &str) -> Result<String> {
    let copy = copy(rig, day.servers, "127.0.0.1:{port}")?;
    let command = Vec::from_iter([copy.get_program()].into_iter().chain(copy.get_args()));
    let env = String::from_iter(
        copy.get_envs().filter_map(|(name, value)| Some(format!("{name:?} = {:?}\n", value?))),
    );
    Ok(format!(
        "[[ward]]\nname = 'app'\ncommand = {command:?}\ncopies = {}\n[ward.env]\n{env}[ward.serve]\n{}\
        [proxy]\nlisten = '{address}'\n[supervisor]\nlisten = '{}'\nhttp_listen = 'off'",
        day.servers.copies,
        day.keys(),
        free_address()?
    ))
}

/// It has no health checks, because a busy worker would fail them.
fn haproxy(day: &Day, address: &str, members: &[String]) -> String {
    let h2 = if day.servers.protocol == Protocol::Grpc { "proto h2" } else { "" };
    let limit = day.declared_workers().map(|workers| format!("maxconn {workers}")).unwrap_or_default();
    let servers = String::from_iter(
        members.iter().enumerate().map(|(n, it)| format!("server s{n} {it} {h2} {limit}\n")),
    );
    format!(
        "global\nmaxconn 4000\nnbthread 1\ntune.h2.max-concurrent-streams 2000\nlisten app\nmode http\nbind {address} {h2}\n\
        timeout connect 60s\ntimeout client 300s\ntimeout server 300s\nbalance leastconn\n{servers}"
    )
}

fn nginx(day: &Day, address: &str, members: &[String], file: &str) -> String {
    let servers = String::from_iter(members.iter().map(|it| format!("server {it} max_fails=0;")));
    let (h2, pass) = match day.servers.protocol {
        Protocol::Grpc => ("http2", "grpc_pass grpc://app"),
        Protocol::Http => {
            ("", "proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection ''")
        }
    };
    format!(
        "daemon off; master_process off; pid {file}.pid; error_log stderr; events {{ worker_connections 4000; }}
        http {{
            access_log off; keepalive_requests 1000000; http2_max_concurrent_streams 2000;
            upstream app {{ least_conn; {servers} keepalive 512; }}
            server {{ listen {address} {h2} backlog=4096; location / {{ {pass}; }} }}
        }}"
    )
}

/// Runs one copy, until it is killed.
pub(in crate::proxies) async fn serve(address: &str, servers: Servers) -> Result<()> {
    let site = Site::new(servers, Some(env::current_dir()?));
    let listener = TcpListener::bind(address).await?;
    let mut file = fs::File::options().create(true).append(true).open(env::var(WORK_FILE)?)?;
    let mut noted = Duration::ZERO;
    let mut ticks = interval(Duration::from_millis(500));
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, _) = accepted?;
                stream.set_nodelay(true)?;
                connections.spawn(site.clone().serve(0, stream, std::future::pending()));
            }
            Some(_) = connections.join_next() => {}
            _ = ticks.tick() => {
                file.write_all(format!("{}\n", (site.worked() - noted).as_secs_f64()).as_bytes())?;
                noted = site.worked();
            }
        }
    }
}
