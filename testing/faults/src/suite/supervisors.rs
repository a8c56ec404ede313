//! Faults of the supervisor: it dies at any moment, its disk is full, there is a second one, or its clock
//! jumps. In production an init system restarts a supervisor. Here the suite does.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, timeout};
use wardkeep_kit::usage;
use wardkeep_proto::v1::{self, EventKind};

use super::{Fault, Finding, Needs, Scene, TEMPLATE};
use crate::{
    Context as _, Outcome, SuiteError,
    answer::Path,
    cluster::{Options, PATIENCE},
    pb::{Kind, Trouble},
    process,
    world::Capabilities,
};

const VICTIM: Path = Path::Formula;
/// How long the fleet is without a supervisor: longer than `mandate_grace`.
const AWAY: Duration = Duration::from_secs(4);
/// The failpoints at which a supervisor can be made to crash while it restarts a ward.
const POINTS: [&str; 6] = [
    "restart-decided",
    "restart-written",
    "restart-sent",
    "restart-effect",
    "restart-closing",
    "restart-closed",
];

pub(super) const FAULTS: &[Fault] = &[
    Fault {
        name: "kill-supervisor",
        promised: "kill -9 of the supervisor, started again after 4 s: nodes keep working, then reconnect; \
                   nothing else is restarted, no call fails, no event is lost",
        short: true,
        inject: |scene| Box::pin(kill(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "kill-supervisor-mid-restart",
        promised: "the supervisor dies at six different points of a ward's restart: each time the ward is \
                   restarted exactly once, nothing else is restarted, no call fails",
        needs: Needs::Failpoints,
        cluster: |_| Options { config: patient_group(), ..Options::default() },
        inject: |scene| Box::pin(kill_mid_restart(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "supervisor-disk-full",
        promised: "the supervisor's disk is full while a node is killed: it reports the full disk and \
                   restarts the node all the same; it writes again when there is room; no call fails",
        needs: Needs::Mount,
        inject: |scene| Box::pin(disk_full(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "sigterm-supervisor",
        promised: "SIGTERM of the supervisor: it stops the nodes that it launched and exits with 0; when it \
                   runs again, it launches them again; calls may fail meanwhile",
        may_fail: true,
        inject: |scene| Box::pin(terminate(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "two-supervisors-one-disk",
        promised: "a second supervisor on the same data directory: it is refused in one line, nothing else \
                   happens",
        short: true,
        inject: |scene| Box::pin(second_on_same_disk(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "two-supervisors-two-disks",
        promised: "nodes are redirected to a second supervisor with its own data, and back: nothing is \
                   restarted, each ward has one steward at a time, no call fails",
        cluster: |_| Options { proxies: true, ..Options::default() },
        inject: |scene| Box::pin(second_on_other_disk(scene)),
        ..TEMPLATE
    },
    Fault {
        name: "clock-plus-1h",
        promised: "all clocks jump forward by an hour: nothing is restarted, no call fails",
        needs: Needs::Faketime,
        cluster: clocks,
        inject: |scene| Box::pin(clock(scene, "+3600")),
        ..TEMPLATE
    },
    Fault {
        name: "clock-minus-1h",
        promised: "all clocks jump back by an hour, then the supervisor is killed: nothing is restarted, \
                   nodes obey the next supervisor, no call fails",
        needs: Needs::Faketime,
        cluster: clocks,
        inject: |scene| Box::pin(clock_back(scene)),
        ..TEMPLATE
    },
];

/// The ward is restarted six times in a row. The supervisor must not give up on it.
fn patient_group() -> String {
    format!(
        "[[group]]\nname = \"{VICTIM}-tick\"\nintensity = 20\nbackoff_first = \"50ms\"\nbackoff_max = \"200ms\"\n"
    )
}

/// Waits until the supervisor no longer answers. Returns the time since the start of the fault.
pub(super) async fn wait_until_unreachable(scene: &Scene) -> Option<Duration> {
    let deadline = scene.begun + Duration::from_secs(10);
    while Instant::now() < deadline {
        if scene.cluster.fleet().await.is_err() {
            return Some(scene.begun.elapsed());
        }
        sleep(Duration::from_millis(5)).await;
    }
    None
}

async fn kill(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    scene.cluster.kill_supervisor().await?;
    let detected = wait_until_unreachable(scene).await;
    sleep(AWAY).await;
    // Wards must work without it.
    let alone = scene.cluster.answers(VICTIM).await;
    scene.cluster.start_supervisor(&[])?;
    let mut found = Finding { detected, ..Finding::default() };
    found.require(alone.is_ok(), || format!("a node does not answer without its supervisor: {alone:?}"));
    Ok(found)
}

async fn kill_mid_restart(scene: &mut Scene) -> Outcome<Finding> {
    let mut found = Finding { wards: vec![(VICTIM, "tick")], ..Finding::default() };
    let mut wanted = Scene::incarnation(&scene.before, VICTIM, "tick");
    scene.begin();
    for point in POINTS {
        scene.cluster.kill_supervisor().await?;
        scene.cluster.start_supervisor(&[("WARDKEEP_FAILPOINT", point)])?;
        scene.cluster.wait_until_healthy(PATIENCE).await?;
        let flap = Trouble { kind: Kind::Flap.into(), millis: 0, times: 1 };
        scene.cluster.trouble(VICTIM, flap).await?;
        let ended = scene.cluster.supervisor_ended().await?;
        found.require(!ended.success(), || {
            format!("{point}: the supervisor should crash, but it ended with {ended}")
        });
        found.detected.get_or_insert(scene.begun.elapsed());
        scene.cluster.start_supervisor(&[])?;
        wanted += 1;
        let is = |now: &crate::cluster::NodeStates| Scene::incarnation(now, VICTIM, "tick");
        let now = scene.cluster.until(PATIENCE, |now| is(now) >= wanted).await?;
        scene.cluster.wait_until_healthy(PATIENCE).await?;
        found.require(is(&now) == wanted, || {
            format!("{point}: expected incarnation {wanted}, got {}", is(&now))
        });
    }
    Ok(found)
}

/// The fault begins after the supervisor has been restarted with its data on a small disk.
async fn disk_full(scene: &mut Scene) -> Outcome<Finding> {
    scene.cluster.signal_supervisor(Signal::SIGKILL)?;
    scene.cluster.supervisor_ended().await?;
    scene.cluster.move_to_small_disk(8 << 20)?;
    scene.cluster.start_supervisor(&[])?;
    scene.cluster.wait_until_healthy(PATIENCE).await?;

    scene.begin();
    let filler = scene.cluster.fill_disk()?;
    let pid = scene.before_fault(VICTIM).0;
    process::signal(pid, Signal::SIGKILL)?;
    let says = |fleet: &v1::Fleet| {
        let history = fleet.supervisor.as_ref().and_then(|s| s.history.as_ref());
        history.is_some_and(|history| history.not_written_since.is_some())
    };
    let detected = scene.until_fleet(says).await?;
    let healed = Some(scene.heals(|now| scene.has_restarted(now, VICTIM)).await?);
    std::fs::remove_file(&filler).context("the filler")?;
    scene.until_fleet(|fleet| !says(fleet)).await?;
    let mut found = Finding { detected: Some(detected), healed, nodes: vec![VICTIM], ..Finding::default() };
    let dropped = scene.cluster.fleet().await?.supervisor.and_then(|s| s.history).map_or(0, |h| h.dropped);
    found.require(dropped == 0, || format!("{dropped} events were dropped"));
    Ok(found)
}

async fn terminate(scene: &mut Scene) -> Outcome<Finding> {
    scene.begin();
    scene.cluster.signal_supervisor(Signal::SIGTERM)?;
    let detected = wait_until_unreachable(scene).await;
    let ended = scene.cluster.supervisor_ended().await?;
    let left = Path::ALL.into_iter().filter(|path| usage(scene.before_fault(*path).0).threads > 0);
    let left: Vec<_> = left.collect();
    let mut found = Finding { detected, nodes: Path::ALL.to_vec(), ..Finding::default() };
    found.require(ended.success(), || format!("expected exit status 0, got {ended}"));
    found.require(left.is_empty(), || format!("still running: {left:?}"));
    scene.cluster.start_supervisor(&[])?;
    Ok(found)
}

async fn second_on_same_disk(scene: &mut Scene) -> Outcome<Finding> {
    let begun = scene.begin();
    let listen = ([127, 0, 0, 1], 0).into();
    let mut second = scene.cluster.second_supervisor(listen, &scene.cluster.data_dir())?;
    let ended = timeout(Duration::from_secs(10), second.wait()).await;
    let detected = ended.is_ok().then(|| begun.elapsed());
    let text = std::fs::read_to_string(scene.cluster.beside("second.log")).unwrap_or_default();
    let said: Vec<_> = text.lines().filter(|line| line.contains("data")).collect();
    let mut found = Finding { detected, ..Finding::default() };
    let refused = matches!(ended, Ok(Ok(status)) if !status.success());
    found.require(refused && said.len() == 1, || format!("{ended:?}: {text}"));
    Ok(found)
}

async fn second_on_other_disk(scene: &mut Scene) -> Outcome<Finding> {
    let listen =
        std::net::TcpListener::bind("127.0.0.1:0").context("a port")?.local_addr().context("a port")?;
    let mut second = scene.cluster.second_supervisor(listen, &scene.cluster.beside("second"))?;
    wait_until_listening(listen).await?;
    scene.begin();
    let lead = |to| {
        for place in &scene.cluster.nodes {
            if let Some(proxy) = &place.supervisor {
                proxy.lead_to(to);
                proxy.reset_share(1.0);
            }
        }
    };
    lead(listen);
    let endpoint = wardkeep_client::node_endpoint(&format!("http://{listen}")).context("its address")?;
    let mut other = v1::operator_client::OperatorClient::new(endpoint.connect_lazy());
    let deadline = Instant::now() + PATIENCE;
    let detected = loop {
        let fleet =
            other.get_fleet(v1::GetFleetRequest {}).await.context("the second supervisor")?.into_inner();
        if fleet.nodes.iter().filter(|node| node.attending).count() == 3 {
            break Some(scene.begun.elapsed());
        }
        if Instant::now() > deadline {
            break None;
        }
        sleep(Duration::from_millis(20)).await;
    };
    sleep(Duration::from_secs(3)).await;
    lead(scene.cluster.address());
    // The first supervisor now has the lower epoch, so nodes refuse its commands. It gets a higher one when
    // it is restarted. This way a ward never has two stewards.
    sleep(Duration::from_secs(2)).await;
    let mut refused = false;
    for _ in 0..20 {
        // A node that connects counts as connected for a moment, until it sees the old epoch and leaves.
        refused |= scene.cluster.node_states().await?.values().any(|state| !state.healthy);
        sleep(Duration::from_millis(50)).await;
    }
    let mut found = Finding { detected, ..Finding::default() };
    found.require(refused, || "nodes obey a steward with an old epoch".to_owned());
    scene.cluster.kill_supervisor().await?;
    scene.cluster.start_supervisor(&[])?;
    found.healed = Some(scene.heals(|_| true).await?);
    let pid = second.id().unwrap_or(0);
    process::signal(pid, Signal::SIGTERM)?;
    let ended = timeout(Duration::from_secs(20), second.wait()).await;
    found.require(matches!(ended, Ok(Ok(status)) if status.success()), || {
        format!("the second supervisor: {ended:?}")
    });
    Ok(found)
}

async fn wait_until_listening(address: std::net::SocketAddr) -> Outcome<()> {
    let deadline = Instant::now() + PATIENCE;
    while let Err(why) = tokio::net::TcpStream::connect(address).await {
        if Instant::now() > deadline {
            return Err(SuiteError(format!("{address}: {why}")));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

// --- clocks ---

/// The file that sets the offset of all clocks in the cluster.
fn clock_file() -> std::path::PathBuf {
    std::env::temp_dir().join(format!("wardkeep-faults-clock-{}", std::process::id()))
}

fn set_clock(offset: &str) -> Outcome<()> {
    // Replaced in one step, because a process must not read half of the file.
    let file = clock_file();
    let beside = file.with_extension("new");
    std::fs::write(&beside, format!("{offset}\n")).context(beside.display())?;
    std::fs::rename(&beside, &file).context(file.display())
}

/// Only the wall clock changes. The monotonic clock, which measures waits, does not, as when a real clock is
/// set.
fn clocks(capabilities: Capabilities) -> Options {
    // If this fails, the fault fails too, and says why.
    let _ = set_clock("+0");
    let env = [
        ("LD_PRELOAD", capabilities.faketime.unwrap_or_default().to_owned()),
        ("FAKETIME_TIMESTAMP_FILE", clock_file().to_string_lossy().into_owned()),
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("DONT_FAKE_MONOTONIC", "1".to_owned()),
        ("FAKETIME_DONT_RESET", "1".to_owned()),
    ];
    let env = env.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    Options { env, ..Options::default() }
}

/// The supervisor's wall clock, as a Unix time in seconds.
async fn supervisor_time(scene: &Scene) -> Outcome<i64> {
    Ok(scene.cluster.fleet().await?.at.map_or(0, |at| at.seconds))
}

async fn jump(scene: &mut Scene, offset: &str) -> Outcome<Finding> {
    let before = supervisor_time(scene).await?;
    scene.begin();
    set_clock(offset)?;
    let mut moved = 0;
    let mut detected = None;
    while scene.begun.elapsed() < Duration::from_secs(5) && detected.is_none() {
        moved = supervisor_time(scene).await? - before;
        detected = (moved.abs() > 3_000).then(|| scene.begun.elapsed());
        sleep(Duration::from_millis(20)).await;
    }
    let mut found = Finding { detected, ..Finding::default() };
    found.require(detected.is_some(), || {
        format!("the clock should jump by an hour, but it moved by {moved} s")
    });
    // Anything that was scheduled by the wall clock would happen within this time.
    sleep(Duration::from_secs(5)).await;
    Ok(found)
}

async fn clock(scene: &mut Scene, offset: &str) -> Outcome<Finding> {
    let found = jump(scene, offset).await?;
    let healed = scene.heals(|_| true).await;
    let _ = std::fs::remove_file(clock_file());
    Ok(Finding { healed: Some(healed?), ..found })
}

async fn clock_back(scene: &mut Scene) -> Outcome<Finding> {
    let mut found = jump(scene, "-3600").await?;
    scene.cluster.kill_supervisor().await?;
    scene.cluster.start_supervisor(&[])?;
    let attended = |e: &v1::Event| e.kind() == EventKind::NodeAttended;
    let again = Instant::now();
    let obeyed = scene.observer.wait_for(again, Duration::from_secs(20), attended).await;
    found.require(obeyed.is_some(), || "no node has connected to the next supervisor".to_owned());
    let healed = scene.heals(|_| true).await;
    let _ = std::fs::remove_file(clock_file());
    found.healed = Some(healed?);
    Ok(found)
}
