//! The faults, what is promised about each of them, and how the suite checks it.

mod containers;
mod deploys;
mod leaders;
mod network;
mod nodes;
mod report;
mod results;
pub mod soak;
mod strangers;
mod supervisors;
mod wards;

use std::{
    future::Future,
    path::Path as FilePath,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::transport::Channel;
use wardkeep_proto::v1::{EventKind, Fleet, GetFleetRequest, Verdict, operator_client::OperatorClient};

pub use self::report::{Row, table};

use crate::{
    Context as _, Outcome, SuiteError,
    answer::Path,
    cluster::{Cluster, NodeStates, Options, PATIENCE},
    load::{Load, Pace, Tally},
    observe::Observer,
    shared::Store,
    world::Capabilities,
};

/// How many calls are made before a fault, and again after it.
const CALLS_AROUND_FAULT: u64 = 60;
/// A killed node must be detected within this time and one round trip to the supervisor.
pub const DETECT_DEATH_WITHIN: Duration = Duration::from_millis(100);
/// A node that falls silent must be detected within this time.
pub const DETECT_SILENCE_WITHIN: Duration = Duration::from_secs(3);

/// A fault that the suite can inject.
#[derive(Clone, Copy)]
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What must hold. In addition, no answer may ever be wrong, no call may be lost, and nothing healthy may
    /// be restarted.
    pub promised: &'static str,
    /// Whether it belongs to the short selection that `.ci/run faults` runs.
    pub short: bool,
    /// The kind of cluster that it needs.
    pub cluster_kind: ClusterKind,
    needs: Needs,
    /// `None`: there is one supervisor, with SQLite.
    store: Option<Store>,
    /// Calls may fail, because no healthy replica is left for a while.
    may_fail: bool,
    /// How soon it must be detected.
    detect_within: Option<Duration>,
    cluster: fn(Capabilities) -> Options,
    pace: fn() -> Pace,
    inject: Inject,
}

/// Injects the fault and waits until the cluster is healthy again.
type Inject = for<'a> fn(&'a mut Scene) -> Pin<Box<dyn Future<Output = Outcome<Finding>> + Send + 'a>>;

/// What a cluster consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterKind {
    /// Processes on this machine.
    Process,
    /// Containers on this machine.
    Docker,
}

impl ClusterKind {
    /// Its name in reports and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Docker => "docker",
        }
    }
}

/// What a fault needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    Nothing,
    Network,
    Mount,
    Faketime,
    Failpoints,
    Docker,
}

impl Needs {
    /// Why the fault cannot be injected here. `None` if it can.
    fn lacking(self, capabilities: Capabilities) -> Option<&'static str> {
        match self {
            Self::Network if !capabilities.network => Some("needs root, iproute2 and nft"),
            Self::Mount if !capabilities.mount => Some("needs root"),
            Self::Faketime if capabilities.faketime.is_none() => Some("needs Debian's libfaketime"),
            Self::Docker if !capabilities.docker => Some("Docker does not answer"),
            Self::Failpoints if !cfg!(debug_assertions) => Some("needs a debug build"),
            _ => None,
        }
    }
}

/// A cluster under load, and an observer of its events.
pub struct Scene {
    /// The cluster.
    pub cluster: Cluster,
    /// Records the supervisor's events.
    pub observer: Observer,
    /// The calls in the background.
    pub load: Load,
    /// The nodes before the fault.
    pub before: NodeStates,
    /// Start of the fault.
    pub begun: Instant,
    /// What this machine allows.
    pub capabilities: Capabilities,
    /// Seed of everything that is random.
    pub seed: u64,
}

/// What was observed during a fault.
#[derive(Debug, Default)]
pub struct Finding {
    /// Time from the start of the fault to its detection.
    detected: Option<Duration>,
    /// Time from the start of the fault until everything was healthy again. If it is `None`, the suite waits
    /// until everything is healthy and all of `nodes` have been restarted.
    healed: Option<Duration>,
    /// Nodes that the fault restarts.
    nodes: Vec<Path>,
    /// Wards that the fault may restart.
    wards: Vec<(Path, &'static str)>,
    /// Copies of programs that were replaced, and how many of them the fault calls for.
    copies: (u64, u64),
    /// Results of calls in addition to those of the load.
    more: Tally,
    /// What was promised and did not hold.
    broken: Vec<String>,
}

impl Finding {
    /// Records a broken promise unless the condition holds.
    fn require(&mut self, condition: bool, otherwise: impl FnOnce() -> String) {
        if !condition {
            self.broken.push(otherwise());
        }
    }
}

impl Scene {
    /// Marks the start of the fault.
    fn begin(&mut self) -> Instant {
        self.begun = Instant::now();
        self.begun
    }

    /// Waits until `is` accepts the states of the nodes and everything is healthy. Returns the time since the
    /// start of the fault.
    async fn heals(&self, is: impl Fn(&NodeStates) -> bool) -> Outcome<Duration> {
        self.cluster.until(PATIENCE, is).await.context("did not become healthy again")?;
        self.cluster.wait_until_healthy(PATIENCE).await.context("did not become healthy again")?;
        Ok(self.begun.elapsed())
    }

    /// Waits until `is` accepts the fleet. Returns how long that took.
    async fn until_fleet(&self, is: impl Fn(&Fleet) -> bool) -> Outcome<Duration> {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            if self.cluster.fleet().await.is_ok_and(|fleet| is(&fleet)) {
                return Ok(begun.elapsed());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Err(SuiteError("the fleet did not get into the expected state".to_owned()))
    }

    /// PID and boot ID of a node before the fault.
    fn before_fault(&self, path: Path) -> (u32, String) {
        self.before.get(path.name()).map(|state| (state.pid, state.boot.clone())).unwrap_or_default()
    }

    fn incarnation(node_states: &NodeStates, path: Path, ward: &str) -> u64 {
        node_states.get(path.name()).and_then(|state| state.wards.get(ward)).copied().unwrap_or(0)
    }

    /// Whether the node has been restarted since the start of the fault.
    fn has_restarted(&self, node_states: &NodeStates, path: Path) -> bool {
        node_states.get(path.name()).is_some_and(|state| state.boot != self.before_fault(path).1)
    }

    async fn wait_for_verdict(&self, path: Path, verdict: Verdict) -> Option<Duration> {
        self.observer.wait_for_node_verdict(path.name(), verdict, self.begun).await
    }
}

/// All faults, in the order in which they are injected.
pub fn all() -> Vec<Fault> {
    let parts = [
        nodes::FAULTS,
        wards::FAULTS,
        results::FAULTS,
        supervisors::FAULTS,
        leaders::FAULTS,
        deploys::FAULTS,
        network::FAULTS,
        strangers::FAULTS,
    ];
    [&parts.concat(), containers::FAULTS].concat()
}

impl Fault {
    /// Why the fault cannot be injected here. `None` if it can.
    pub fn lacking(&self, capabilities: Capabilities) -> Option<&'static str> {
        let lacks_postgres = self.store.is_some() && wardkeep_kit::Postgres::programs().is_none();
        self.needs.lacking(capabilities).or(lacks_postgres.then_some("needs PostgreSQL"))
    }

    /// Starts a cluster, injects the fault and returns the result. `program` is the program of this suite or,
    /// for a cluster of containers, the image that contains it.
    pub async fn run(&self, program: &FilePath, capabilities: Capabilities, seed: u64) -> Row {
        let mut row = Row::of(self);
        match self.scene(program, capabilities, seed).await {
            Ok(mut scene) => {
                if let Err(error) = self.inject_and_check(&mut scene, &mut row).await {
                    row.broken.push(error.to_string());
                }
                self.close(scene, &mut row).await;
            }
            Err(error) => row.broken.push(error.to_string()),
        }
        row.ok = row.broken.is_empty();
        row
    }

    async fn scene(&self, program: &FilePath, capabilities: Capabilities, seed: u64) -> Outcome<Scene> {
        let cluster = match (self.cluster_kind, self.store) {
            (_, Some(store)) => {
                Cluster::start_shared(program, (self.cluster)(capabilities), store, seed).await?
            }
            (ClusterKind::Process, None) => {
                Cluster::start(program, (self.cluster)(capabilities), seed).await?
            }
            (ClusterKind::Docker, None) => Cluster::start_in_containers(&program.to_string_lossy()).await?,
        };
        let observer = Observer::begin(cluster.operator()).await;
        let load = Load::begin(&cluster.uri(), (self.pace)(), seed)?;
        load.wait_for_calls(CALLS_AROUND_FAULT).await;
        let before = cluster.node_states().await?;
        Ok(Scene { cluster, observer, load, before, begun: Instant::now(), capabilities, seed })
    }

    async fn inject_and_check(&self, scene: &mut Scene, row: &mut Row) -> Outcome<()> {
        let machine = RoundTrips::begin(scene.cluster.operator());
        let mut found = (self.inject)(scene).await?;
        row.broken.append(&mut found.broken);
        let healed = match found.healed {
            Some(healed) => healed,
            None => {
                let all_back =
                    |now: &NodeStates| found.nodes.iter().all(|path| scene.has_restarted(now, *path));
                scene.heals(all_back).await?
            }
        };
        let round_trip = machine.slowest();
        scene.load.wait_for_calls(CALLS_AROUND_FAULT).await;
        let after = scene.cluster.wait_until_healthy(PATIENCE).await.context("after the fault")?;
        row.count_restarts(&scene.before, &after, &found);
        let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        (row.detected_ms, row.healed_ms) = (found.detected.map(millis), Some(millis(healed)));
        row.add(&found.more);
        if let Some(within) = self.detect_within
            && found.detected.is_none_or(|took| took > within + round_trip)
        {
            row.broken.push(format!("not detected within {within:?} and a round trip of {round_trip:?}"));
        }
        // Every event that was reported must also be in the history.
        let gaps = history_gaps(scene).await?;
        if gaps > 0 {
            row.broken.push(format!("{gaps} reported events are missing from the history"));
            row.lost += gaps;
        }
        Ok(())
    }

    async fn close(&self, scene: Scene, row: &mut Row) {
        let tally = scene.load.stop().await;
        row.add(&tally);
        if row.wrong > 0 {
            row.broken.push("wrong answers".to_owned());
        }
        if row.lost > 0 {
            row.broken.push("calls that never ended".to_owned());
        }
        let failed = row.failed - row.outage;
        if failed > 0 && !self.may_fail {
            row.broken.push(format!("{failed} failed calls: {}", row.failures.join("; ")));
        }
        if row.false_restarts > 0 {
            row.broken.push(format!(
                "{} restarts of nodes or wards that the fault did not affect",
                row.false_restarts
            ));
        }
        if !row.broken.is_empty() {
            row.events = last_events(&scene.observer);
        }
        drop(scene.observer);
        if let Err(error) = scene.cluster.stop().await {
            row.broken.push(error.to_string());
        }
    }
}

/// Measures the slowest call to the supervisor while a fault lasts. On a busy machine such a call takes long,
/// and nothing can be detected faster.
struct RoundTrips {
    slowest: Arc<Mutex<Duration>>,
    _asking: JoinSet<()>,
}

impl RoundTrips {
    fn begin(mut operator: OperatorClient<Channel>) -> Self {
        let slowest = Arc::new(Mutex::new(Duration::ZERO));
        let told = slowest.clone();
        let mut asking = JoinSet::new();
        asking.spawn(async move {
            loop {
                let begun = Instant::now();
                // A failed call is ignored: the supervisor itself may be what is broken.
                if operator.get_fleet(GetFleetRequest {}).await.is_ok() {
                    let mut slowest = told.lock().unwrap_or_else(PoisonError::into_inner);
                    *slowest = slowest.max(begun.elapsed());
                }
                sleep(Duration::from_millis(20)).await;
            }
        });
        Self { slowest, _asking: asking }
    }

    fn slowest(&self) -> Duration {
        *self.slowest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of reported events that are missing from the history.
async fn history_gaps(scene: &Scene) -> Outcome<u64> {
    let mut operator = scene.cluster.operator();
    let request = wardkeep_proto::v1::WatchEventsRequest::default();
    let mut kept = operator.watch_events(request).await.context("the history")?.into_inner();
    let mut sequences = std::collections::HashSet::new();
    // Events that are reported after the request need not be in the response.
    let told = scene.observer.all();
    while let Some(event) = kept.message().await.context("the history")? {
        sequences.insert((event.sequence, event.text));
    }
    let missing =
        told.iter().filter(|seen| !sequences.contains(&(seen.event.sequence, seen.event.text.clone())));
    Ok(missing.count() as u64)
}

/// The supervisor's latest events, for people who look into a broken promise.
fn last_events(observer: &Observer) -> Vec<String> {
    let all = observer.all();
    let first = all.first().map(|seen| seen.at);
    let told = all.iter().filter(|seen| seen.event.kind() != EventKind::WardStarted).map(|seen| {
        let after = first.map_or(0, |first| (seen.at - first).as_millis());
        format!("{after:>7} ms  {}/{} {}", seen.event.node, seen.event.ward, seen.event.text)
    });
    let told: Vec<String> = told.collect();
    told[told.len().saturating_sub(30)..].to_vec()
}

/// The values that most faults use.
const TEMPLATE: Fault = Fault {
    name: "",
    promised: "",
    short: false,
    cluster_kind: ClusterKind::Process,
    needs: Needs::Nothing,
    store: None,
    may_fail: false,
    detect_within: None,
    cluster: |_| Options::default(),
    pace: Pace::default,
    inject: |_| Box::pin(async { Ok(Finding::default()) }),
};
