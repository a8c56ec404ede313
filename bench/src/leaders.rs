//! What a shared store costs a supervisor, and how soon another one leads.

use std::{
    error::Error,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

use tokio::runtime::Runtime;
use wardkeep::supervisor::{SharedStore, Supervisor, SupervisorBuilder};
use wardkeep_kit::{Postgres, Running, free_address};
use wardkeep_node::{Node, Ward};
use wardkeep_steward::Config;

use crate::{
    beside::{Contestant, side_by_side, side_by_side_in},
    child::{self, Killed},
    heal,
    load::percentile,
    report::{Goal, Report},
};

const SQLITE: &str = "SQLite";
const ETCD: &str = "etcd: `etcdctl lock`, with a lease of 3 s";
const WARDKEEP: &str = "wardkeep: PostgreSQL, with a lease of 3 s";

/// Wards that fail again and again, and for how long their restarts are counted.
const FAILING: (usize, Duration) = (64, Duration::from_secs(2));

/// A server with its default settings, so it waits for the disk.
pub fn postgres() -> Result<Postgres, Box<dyn Error>> {
    Ok(Postgres::start_in(Path::new(ON_DISK), "").ok_or("PostgreSQL is not installed")?)
}

/// Unlike `/tmp`, this is never in memory. Unlike the repository, the database's user can reach it.
pub const ON_DISK: &str = "/var/tmp";

/// The URL of a new database.
pub fn new_database(server: &Postgres) -> String {
    server.database(&format!("db_{}", uuid::Uuid::now_v7().simple()))
}

pub fn measure(rounds: usize) -> Result<Report, Box<dyn Error>> {
    let server = postgres()?;
    let on_sqlite = || {
        let dir = tempfile::tempdir_in(ON_DISK).expect("a directory can be created");
        decisions(async || Supervisor::builder().data_dir(dir.path()))
    };
    let on_postgres = || {
        decisions(async || {
            let store = SharedStore::open(&new_database(&server), None).await;
            Supervisor::builder().store(store.expect("the database can be used"))
        })
    };
    let about = "*Restart*: the time from a crash until the ward runs again, through the supervisor, which waits until its \
        decision is on disk. *Decisions*: 64 wards fail as soon as they run, for 2 s. Node and supervisor share a process, \
        and share two cores and one disk with PostgreSQL, which has its default settings.";
    let contestants = vec![Contestant::new(SQLITE, on_sqlite), Contestant::new("PostgreSQL", on_postgres)];
    let columns = ["restart, p50 in µs", "restart, p99 in µs", "decisions a second"];
    let cost = side_by_side_in(("Decisions", about), (&columns, &[2]), SQLITE, rounds, contestants);

    let mut contestants = vec![Contestant::new(WARDKEEP, || vec![ours(&new_database(&server))])];
    if Command::new("etcd").arg("--version").output().is_ok() {
        contestants.push(Contestant::new(ETCD, || vec![of_etcd()]));
    } else {
        eprintln!("skipped: etcd is not installed");
    }
    let about = "Two candidates, each a process. The leader is killed (`kill -9`) at a random moment. This is the time until \
        the other one leads.";
    let failover = side_by_side(("Failover", about), &["seconds"], WARDKEEP, rounds, contestants);
    let took = failover.cell(WARDKEEP, 0);
    let goal =
        Goal { what: format!("another supervisor leads within 5 s: {took} s"), met: took.highest <= 5.0 };
    Ok(Report {
        group: "leaders".into(),
        title: "Several supervisors".into(),
        command: "cargo measure leaders".into(),
        rounds,
        tables: vec![cost, failover],
        goals: vec![goal],
        ..Default::default()
    })
}

fn decisions(supervisor: impl AsyncFn() -> SupervisorBuilder) -> Vec<f64> {
    let runtime = Runtime::new().expect("the runtime starts");
    let mut took = runtime.block_on(async { heal::through(supervisor().await).await });
    took.sort_by(f64::total_cmp);
    vec![
        percentile(&took, 50),
        percentile(&took, 99),
        runtime.block_on(async { flood(supervisor().await).await }),
    ]
}

/// Restarts a second.
async fn flood(supervisor: SupervisorBuilder) -> f64 {
    let config = Config { restart_burst: u32::MAX, ..Config::default() };
    let supervisor = supervisor.steward(config).bind("127.0.0.1:0").await.expect("the supervisor starts");
    let mut node = Node::builder("failing").supervisor(format!("http://{}", supervisor.local_addr()));
    let supervising = Running::new(|stop| supervisor.run_until(stop.cancelled_owned()));
    let (starts, (go, goes)) = (Arc::new(AtomicU64::new(0)), tokio::sync::watch::channel(false));
    for name in (0..FAILING.0).map(|n| format!("w{n}")) {
        let (starts, goes) = (starts.clone(), goes.clone());
        let ward = Ward::task(name.as_str(), move |_| {
            let (starts, mut goes) = (starts.clone(), goes.clone());
            async move {
                let _ = goes.wait_for(|go| *go).await.is_ok();
                starts.fetch_add(1, Relaxed);
                Ok(())
            }
        });
        node = node.ward(ward.group(name.as_str())).group(heal::group(&name));
    }
    let node = node.bind("127.0.0.1:0").await.expect("the node starts");
    let mut snapshots = node.handle().snapshots();
    let hosting = Running::new(|stop| node.run_until(stop.cancelled_owned()));
    snapshots.wait_for(|now| now.attending).await.expect("the node connects to the supervisor");
    go.send_replace(true);
    tokio::time::sleep(FAILING.1).await;
    let restarts = starts.load(Relaxed) as f64 - FAILING.0 as f64;
    go.send_replace(false);
    hosting.stop().await;
    supervising.stop().await;
    restarts / FAILING.1.as_secs_f64()
}

/// Starts a candidate. The receiver gets the time at which it prints `leads`.
fn candidate(mut command: Command, leads: &'static str) -> (Killed, mpsc::Receiver<Instant>) {
    let (output, input) = std::io::pipe().expect("a pipe can be opened");
    command.stdout(input.try_clone().expect("a pipe can be shared")).stderr(input);
    let child = command.spawn().expect("the candidate starts");
    let (won, has_won) = mpsc::channel();
    let lines = BufReader::new(output).lines().map_while(Result::ok);
    thread::spawn(move || {
        lines.filter(|line| line.contains(leads)).for_each(|_| _ = won.send(Instant::now()))
    });
    (Killed(child), has_won)
}

fn failover(command: impl Fn() -> Command, leads: &'static str) -> f64 {
    let patience = Duration::from_secs(30);
    let (first, has_won) = candidate(command(), leads);
    has_won.recv_timeout(patience).expect("the first candidate leads");
    let (_second, has_won) = candidate(command(), leads);
    let jitter = uuid::Uuid::now_v7().as_u128() % 1_000;
    sleep(Duration::from_millis(1_500 + jitter as u64));
    let killed = Instant::now();
    drop(first);
    (has_won.recv_timeout(patience).expect("the second candidate leads") - killed).as_secs_f64()
}

fn ours(url: &str) -> f64 {
    let command = || {
        child::command(&format!(
            "wardkeep wardkeep serve supervisor --listen 127.0.0.1:0 --http-listen off --store {url}"
        ))
    };
    failover(command, "this supervisor leads")
}

fn of_etcd() -> f64 {
    let dir = tempfile::tempdir_in(ON_DISK).expect("a directory can be created");
    let [clients, peers] = [(); 2].map(|()| format!("http://{}", free_address()));
    let mut etcd = Command::new("etcd");
    etcd.arg("--data-dir").arg(dir.path()).args(["--listen-peer-urls", &peers]);
    etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    let _etcd = Killed(etcd.stderr(Stdio::null()).spawn().expect("etcd starts"));
    let command = || {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &clients, "--dial-timeout", "10s", "lock", "--ttl", "3", "leader"]);
        command
    };
    failover(command, "leader/")
}
