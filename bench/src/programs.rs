//! Programs that serve: what the way through a node costs, and what the proxy makes of one slow process.

use std::{
    error::Error,
    ffi::OsString,
    fs,
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use clap::Parser as _;
use futures_util::stream;
use nix::{time::clock_getcpuclockid, unistd::Pid};
use tokio::{net::UnixListener, task::JoinSet};
use tonic::{
    Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;
use wardkeep::{
    cli::{
        Cli,
        args::{self, Serve},
    },
    serve,
};

use crate::{
    beside::{Contestant, side_by_side, side_by_side_in},
    child::{self, Killed},
    echo::{DESCRIPTORS, Kind, Layout, Server, Speaker, v1::echo_server::EchoServer},
    load::{Caller, percentile},
    report::{self, Goal, Report, Table},
};

const DIRECT: &str = "direct";
const NGINX: &str = "through nginx (`grpc_pass`)";
const NODE: &str = "through a node";

pub fn measure(rounds: usize) -> Result<Report, Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let python = std::env::var_os("WARDKEEP_PYTHON").unwrap_or_else(|| "python3".into());
    let works = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    let (mut tables, mut notes) = (Vec::new(), Vec::new());
    if works(Command::new("nginx").arg("-v")) {
        tables.extend(hop(rounds, dir.path())?);
    } else {
        notes.push("Skipped: the cost of the hop, because nginx is not installed.".to_owned());
    }
    let goal = |table: &Table| {
        let ratio = table.ratio(NODE, 0);
        Goal {
            what: format!(
                "{}: a node uses at most 1.5 times the CPU of nginx: {ratio}",
                table.name.to_lowercase()
            ),
            met: ratio.median <= 1.5,
        }
    };
    let goals = tables.iter().map(goal).collect();
    if works(Command::new(&python).args(["-c", "import grpc_reflection, grpc_tools"])) {
        tables.push(slow_copy(rounds, dir.path(), &python)?);
    } else {
        notes.push("Skipped: one slow process, because Python has no grpcio.".to_owned());
    }
    notes.iter().for_each(|note| eprintln!("{note}"));
    if tables.is_empty() {
        return Err("the group `programs` needs nginx, or Python with grpcio".into());
    }
    let (group, title, command) = ("programs".into(), "Programs".into(), "cargo measure programs".into());
    Ok(Report { group, title, command, rounds, tables, goals, notes, ..Default::default() })
}

pub fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port is free").to_string()
}

fn start(command: &mut Command) -> Killed {
    Killed(
        command
            .env("WARDKEEP_TLS_DIR", "/nonexistent")
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the program starts"),
    )
}

pub fn wardkeep(line: &str) -> Killed {
    start(&mut child::command(&format!("wardkeep wardkeep {line}")))
}

fn channel(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).expect("the address is valid").connect_lazy()
}

fn hop(rounds: usize, dir: &Path) -> Result<[Table; 2], Box<dyn Error>> {
    let (dir, of_nginx, of_node, us) =
        (dir.display(), free_address(), free_address(), std::env::current_exe()?);
    fs::write(format!("{dir}/echo.bin"), DESCRIPTORS)?;
    let ward = format!(
        "[[ward]]\nname = 'echo'\ncommand = [{us:?}]\nenv = {{ WARDKEEP_BENCH_JOB = 'socket {{socket}}' }}\n\
        serve = {{ descriptors = '{dir}/echo.bin' }}"
    );
    fs::write(format!("{dir}/node.toml"), ward)?;
    let config = format!(
        "daemon off; master_process off; pid {dir}/pid; error_log stderr; events {{}}
        http {{
            access_log off; keepalive_requests 1000000000;
            upstream echo {{ server unix:{dir}/echo; keepalive 128; keepalive_requests 1000000000; }}
            server {{ listen {of_nginx} http2; location / {{ grpc_pass grpc://echo; }} }}
        }}"
    );
    fs::write(format!("{dir}/nginx.conf"), config)?;
    let (direct, _behind_nginx) = (
        Server::start(Kind::Bare, Layout::Default),
        start(&mut child::command(&format!("socket {dir}/echo"))),
    );
    let nginx = start(Command::new("nginx").args(["-c", &format!("{dir}/nginx.conf")]));
    let node = wardkeep(&format!("serve node --config {dir}/node.toml --listen {of_node}"));
    let ways = [
        (DIRECT, format!("127.0.0.1:{}", direct.port), None),
        (NGINX, of_nginx, Some(nginx)),
        (NODE, of_node, Some(node)),
    ];
    let ways = ways
        .map(|(name, address, hop)| (name, Caller::new(Layout::Default, || vec![channel(&address)]), hop));
    let table = |text, column, is_busy: bool| {
        let contestants = ways.iter().map(|(name, caller, hop)| {
            Contestant::new(*name, move || {
                caller.wake();
                let (cpu, lasts) = (|| hop.as_ref().map_or(f64::NAN, cpu_seconds), Duration::from_secs(1));
                let before = cpu();
                let (figure, load) = if is_busy {
                    let load = caller.closed(64, lasts);
                    (load.calls / load.seconds, load)
                } else {
                    let (took, load) = caller.one_by_one(lasts, Duration::ZERO);
                    (percentile(&took, 50), load)
                };
                vec![(cpu() - before) / load.calls * 1e6, figure]
            })
        });
        side_by_side_in(
            text,
            (&["the hop's CPU in µs a call", column], &[1]),
            NGINX,
            rounds,
            contestants.collect(),
        )
    };
    let about = "Unary calls of 100 bytes each way, from tonic to a plain tonic server. nginx and the node reach it over \
        a Unix socket. nginx has one process, keeps its connections, and logs nothing. The node has its default settings.";
    Ok([
        table(("One hop, one call in flight", about), "p50 in µs", false),
        table(("One hop, 64 calls in flight", "The same."), "calls a second", true),
    ])
}

pub fn cpu_seconds(process: &Killed) -> f64 {
    let clock = clock_getcpuclockid(Pid::from_raw(process.0.id().cast_signed()));
    Duration::from(clock.and_then(|clock| clock.now()).expect("the process runs")).as_secs_f64()
}

fn slow_copy(rounds: usize, dir: &Path, python: &OsString) -> Result<Table, Box<dyn Error>> {
    let (scripts, supervisor, proxy) =
        (report::path("testing/interop/python"), free_address(), free_address());
    let mut processes = vec![wardkeep(&format!("serve supervisor --listen {supervisor} --http-listen off"))];
    let (mut direct, mut nodes) = (Vec::new(), Vec::new());
    for (name, slower) in [("a", "0.2"), ("b", "0"), ("c", "0"), ("d", "0")] {
        let (own, node, file) = (free_address(), free_address(), dir.join(name));
        processes.push(start(
            Command::new(python).args(["-B", "worker.py", &own]).env("SLOWER", slower).current_dir(&scripts),
        ));
        let ward = format!(
            "name = '{name}'\n[[ward]]\nname = 'work'\ncommand = [{python:?}, '-B', 'worker.py', 'unix:{{socket}}']\n\
            dir = {scripts:?}\nenv = {{ SLOWER = '{slower}' }}\nserve = true"
        );
        fs::write(&file, ward)?;
        processes.push(wardkeep(&format!(
            "serve node --config {} --listen {node} --supervisor http://{supervisor}",
            file.display()
        )));
        direct.push(own);
        nodes.push(node);
    }
    processes.push(wardkeep(&format!("proxy --listen {proxy} --directory http://{supervisor}")));
    let runtime = &Layout::Default.runtime();
    let ways = [
        (DIRECT, direct.clone()),
        ("direct, without the slow one", direct[1..].to_vec()),
        ("through their nodes, in turn", nodes),
        ("through the proxy", vec![proxy]),
    ];
    let contestants =
        ways.map(|(name, addresses)| Contestant::new(name, move || runtime.block_on(in_turn(&addresses))));
    let about = "Four Python processes (grpcio) take 5 ms for a call, and one of them 200 ms more. 200 calls arrive in a \
        second, for 3 s. *Direct*: they go to the processes in turn, like gRPC's `round_robin`. For the other rows, each \
        process has a node. The proxy has its default settings.";
    Ok(side_by_side(
        ("One of four processes is slow", about),
        &["p99 in ms", "p50 in ms"],
        DIRECT,
        rounds,
        contestants.into(),
    ))
}

async fn in_turn(addresses: &[String]) -> Vec<f64> {
    let channels: Vec<_> = addresses.iter().map(|address| channel(address)).collect();
    for channel in &channels {
        while work(channel.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let (mut ticks, mut calls) = (tokio::time::interval(Duration::from_millis(5)), JoinSet::new());
    for channel in channels.iter().cycle().take(600) {
        ticks.tick().await;
        calls.spawn(work(channel.clone()));
    }
    let mut took: Vec<_> =
        calls.join_all().await.into_iter().map(|took| took.expect("the call succeeds")).collect();
    took.sort_by(f64::total_cmp);
    vec![percentile(&took, 99), percentile(&took, 50)]
}

/// Calls `worker.py`, and returns how long it took in ms.
async fn work(channel: Channel) -> Result<f64, Status> {
    let (mut grpc, begun) = (Grpc::new(channel), Instant::now());
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let (request, path) =
        (Request::new("sleep 0.005".to_owned()), "/test.Work/Do".parse().expect("it is a path"));
    grpc.unary(request, path, ProstCodec::<_, String>::default()).await?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

/// Runs a plain tonic server on a Unix socket.
pub fn on_socket(path: &str) {
    Layout::Default.runtime().block_on(async {
        let listener = UnixListener::bind(path).expect("the path is free");
        let incoming =
            stream::poll_fn(move |cx| listener.poll_accept(cx).map_ok(|(stream, _)| stream).map(Some));
        let server = tonic::transport::Server::builder().add_service(EchoServer::new(Speaker::default()));
        server.serve_with_incoming(incoming).await.expect("the server runs");
    });
}

/// Runs a daemon, as the command `wardkeep` does.
pub fn daemon(line: &[String]) {
    let cli = Cli::parse_from(line).settled();
    let daemon = match cli.command {
        args::Command::Serve(Serve::Supervisor(args)) => serve::supervisor(args, &cli.log),
        args::Command::Serve(Serve::Node(args)) => serve::node(args, &cli.log),
        args::Command::Up(args) => serve::up(args, cli.global, &cli.log),
        args::Command::Proxy(args) => serve::proxy(args, cli.global, &cli.log),
        other => panic!("{other:?} is no daemon"),
    };
    Layout::Default.runtime().block_on(daemon).expect("it keeps running");
}
