//! An overloaded machine or a network that loses packets must not cause restarts.
//!
//! Nodes with one pulsing ward each are connected to a supervisor until they have given `WARDKEEP_PULSES`
//! pulses (default 160, and 5,000 with `WARDKEEP_LONG=1`).
#![allow(clippy::print_stdout)]

use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
    task::JoinSet,
    time::{sleep, timeout},
};
use wardkeep::supervisor::Supervisor;
use wardkeep_kit::{alone, assert_passed, only_test, only_this_test, scaled, skip};
use wardkeep_node::{Node, Ward};
use wardkeep_proto::v1::{self, EventKind, WardState};

use crate::fleet_support::{Process, Sup, supervisor_at};

const PULSE: Duration = Duration::from_millis(500);
/// Address of the supervisor for [`a_fleet`], which these tests start as a process.
const ATTEND: &str = "WARDKEEP_FLEET_ATTENDS";
/// Set if the test runs inside the lossy network.
const INSIDE: &str = "WARDKEEP_INSIDE_LOSSY_NETWORK";
/// Percent of packets that are lost in each direction.
const LOSS: &str = "5";

fn fleet_size() -> usize {
    scaled(20, 100)
}

fn pulses() -> u64 {
    std::env::var("WARDKEEP_PULSES").ok().and_then(|text| text.parse().ok()).unwrap_or(scaled(160, 5_000))
}

/// What a run has shown.
#[derive(Debug, Default)]
struct Figures {
    pulses: u64,
    seconds: u64,
    restarts: u64,
    unreachable: usize,
    longest_gap: Duration,
    /// Why wards were restarted.
    alarms: Vec<String>,
}

/// Not a test: this is the fleet that another test starts as a process. For each line on stdin, it prints how
/// many pulses its wards have given. It exits when stdin ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet() {
    let Ok(uri) = std::env::var(ATTEND) else { return };
    let given = Arc::new(AtomicU64::new(0));
    let mut nodes = JoinSet::new();
    for n in 0..fleet_size() {
        let given = given.clone();
        let ward = Ward::task("pulses", move |context| {
            let given = given.clone();
            async move {
                while !context.is_cancelled() {
                    context.pulse();
                    given.fetch_add(1, Relaxed);
                    sleep(PULSE).await;
                }
                Ok(())
            }
        });
        let node = Node::builder(format!("n{n}")).supervisor(&uri).ward(ward.pulse_timeout(4 * PULSE));
        let node = node.bind("127.0.0.1:0").await.unwrap();
        nodes.spawn(node.run_until(std::future::pending()));
    }
    let mut out = tokio::io::stdout();
    let mut asked = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(_)) = asked.next_line().await {
        // With one core, the test harness has already written the start of the line.
        out.write_all(format!("\npulses {}\n", given.load(Relaxed)).as_bytes()).await.unwrap();
        out.flush().await.unwrap();
    }
    // Exit without goodbyes: the test has all its figures.
    std::process::exit(0);
}

struct Fleet(Process);

impl Fleet {
    fn start(uri: &str) -> Self {
        let this = std::env::current_exe().unwrap();
        let mut command = match std::env::var("FAR_SIDE") {
            Ok(far) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net=/proc/{far}/ns/net")).arg("--").arg(this);
                command
            }
            Err(_) => Command::new(this),
        };
        command.args(only_test("false_alarms::a_fleet")).env(ATTEND, uri);
        Self(Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped())))
    }

    async fn pulses(&mut self) -> u64 {
        self.0.child.stdin.as_mut().unwrap().write_all(b"?\n").await.unwrap();
        self.0.out.word_after("pulses ").await.parse().unwrap()
    }
}

/// Runs a supervisor and a fleet until the fleet has given enough pulses.
async fn watch(address: &str) -> Figures {
    let sup = supervisor_at(Supervisor::builder().insecure(), address).await;
    let mut fleet = Fleet::start(&sup.uri);
    let running = |fleet: &v1::Fleet| {
        let up = fleet.wards.iter().filter(|ward| ward.state() == WardState::Running).count();
        (up == fleet_size()).then_some(())
    };
    sup.until(running).await;
    let (first, begun) = (fleet.pulses().await, tokio::time::Instant::now());
    let mut figures = Figures::default();
    while figures.pulses < pulses() {
        sleep(Duration::from_millis(100)).await;
        figures.longest_gap = figures.longest_gap.max(longest_gap(&sup.fleet().await));
        figures.pulses = fleet.pulses().await - first;
    }
    figures.seconds = begun.elapsed().as_secs();
    figures.restarts = sup.fleet().await.wards.iter().map(|ward| ward.incarnation - 1).sum();
    figures.unreachable = verdicts(&sup, &mut figures.alarms).await;
    figures
}

/// Longest time since the last report of any node.
fn longest_gap(fleet: &v1::Fleet) -> Duration {
    let nanos = |at: prost_types::Timestamp| i128::from(at.seconds) * 1_000_000_000 + i128::from(at.nanos);
    let now = nanos(fleet.at.unwrap());
    let gaps = fleet.nodes.iter().filter_map(|node| node.last_report_at).map(|at| now - nanos(at));
    Duration::from_nanos(gaps.max().unwrap_or_default().try_into().unwrap_or_default())
}

/// Counts how often a node was judged unreachable. That does no harm as long as nothing is restarted.
/// Collects the verdicts on wards in `alarms`.
async fn verdicts(sup: &Sup, alarms: &mut Vec<String>) -> usize {
    let mut verdicts = 0;
    for event in sup.history().await {
        let bad = event.kind() == EventKind::NodeVerdict && event.verdict() == v1::Verdict::Unreachable;
        verdicts += usize::from(bad);
        if event.kind() == EventKind::WardVerdict {
            alarms.push(format!("{}: {}", event.node, event.text));
        }
    }
    verdicts
}

/// How long a test may take. One that hangs fails.
fn patience() -> Duration {
    let pulses = u32::try_from(pulses()).unwrap();
    Duration::from_secs(60) + 4 * PULSE * pulses / u32::try_from(fleet_size()).unwrap()
}

/// Keeps twice as many threads busy as there are cores, until it is dropped.
struct Busy(Arc<AtomicBool>);

impl Busy {
    fn twofold() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..2 * std::thread::available_parallelism().unwrap().get() {
            let stop = stop.clone();
            std::thread::spawn(move || {
                while !stop.load(Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        Self(stop)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_restarted_while_the_cores_are_oversubscribed_twofold() {
    // The cores are oversubscribed by exactly the intended factor.
    alone();
    let _busy = Busy::twofold();
    let figures = timeout(patience(), watch("127.0.0.1:0")).await.expect("the test hangs");
    println!("cores oversubscribed twofold: {figures:?}");
    assert_eq!(figures.restarts, 0, "{figures:?}");
}

/// The test runs itself again inside the lossy network.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_restarted_where_packets_are_lost() {
    if std::env::var_os(INSIDE).is_some() {
        let figures = timeout(patience(), watch("10.99.0.1:0")).await.expect("the test hangs");
        println!("{LOSS} % loss each way: {figures:?}");
        assert_eq!(figures.restarts, 0, "{figures:?}");
        return;
    }
    if let Err(missing) = can_lose_packets().await {
        return skip(missing);
    }
    alone();
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fleet/lossy_network.sh"));
    script.arg(LOSS).arg(std::env::current_exe().unwrap());
    script.args(only_this_test());
    let output = timeout(patience(), script.env(INSIDE, "1").kill_on_drop(true).output()).await;
    assert_passed(&output.expect("the test hangs").unwrap());
}

async fn can_lose_packets() -> Result<(), &'static str> {
    if !nix::unistd::geteuid().is_root() {
        return Err("not root");
    }
    for (tool, missing) in
        [("ip", "no ip"), ("nft", "no nft"), ("unshare", "no unshare"), ("nsenter", "no nsenter")]
    {
        let found =
            Command::new(tool).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().await;
        if found.is_err() {
            return Err(missing);
        }
    }
    // This fails if the process may not create namespaces, or the kernel lacks such a rule.
    let try_it = Command::new("unshare")
        .args([
            "--net",
            "--",
            "nft",
            "add table inet t; add chain inet t c { type filter hook input priority 0; }; ",
        ])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .await;
    match try_it {
        Ok(status) if status.success() => Ok(()),
        _ => Err("nft is not allowed here"),
    }
}
