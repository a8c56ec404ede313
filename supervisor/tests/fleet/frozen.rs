//! Nodes, supervisors, threads and runtimes that freeze and continue later. The supervisor tells these cases
//! apart, and nothing that a frozen part says late has an effect.

use std::{
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use nix::sys::signal::Signal;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    process::Command,
    sync::watch,
    task::JoinSet,
};
use tonic::{Request, Response, Status};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use wardkeep::supervisor::Supervisor;
use wardkeep_client::{HedgeDelay, Member, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_node::{Node, TaskWard, Ward, WardContext};
use wardkeep_proto::v1::{
    self, Event, EventKind, Verdict,
    directory_client::DirectoryClient,
    directory_server::{Directory, DirectoryServer},
};
use wardkeep_steward::Config;

use crate::binary::serve;
use crate::fleet_support::*;

/// Longest time from a freeze to the verdict, with the default pulse interval of 500 ms.
const SEEN_WITHIN: Duration = Duration::from_secs(3);

/// Starts a node as a process of its own.
fn a_process(name: &str, sup: &Sup, more: &[&str]) -> Process {
    let args = ["node", "--name", name, "--listen", "127.0.0.1:0", "--supervisor", &sup.uri];
    Process::start(serve(&args).args(more).stderr(Stdio::null()))
}

/// Starts a supervisor as a process of its own.
async fn a_supervisor() -> (Process, String) {
    let mut supervisor = Process::start(&mut serve(&["supervisor", "--listen", "127.0.0.1:0"]));
    let address = supervisor.err.word_after("address=").await;
    (supervisor, address)
}

/// Waits until the supervisor knows the rhythm of a node's reports.
async fn rhythm_is_known(sup: &Sup, node: &str) {
    for _ in 0..4 {
        let before = sup.node(node, |_| true).await.last_report_at;
        sup.node(node, |node| node.last_report_at != before).await;
    }
}

fn at(event: &Event) -> SystemTime {
    let at = event.at.unwrap();
    SystemTime::UNIX_EPOCH + Duration::new(at.seconds.unsigned_abs(), at.nanos.unsigned_abs())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_node_is_unreachable_within_three_seconds_and_keeps_its_wards_when_it_continues() {
    with(Supervisor::builder(), async |sup| {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("node.toml");
        std::fs::write(&config, "[[ward]]\nname = \"w\"\ncommand = [\"sleep\", \"3600\"]\n").unwrap();
        let config = config.to_str().unwrap();
        let node = a_process("n", &sup, &["--config", config]);
        let program = sup.ward("n", "w", |w| w.incarnation == 1 && w.usage.is_some()).await;
        let mut events = sup.events().await;
        sup.node("n", |node| node.last_report_at.is_some()).await;
        rhythm_is_known(&sup, "n").await;

        let frozen = SystemTime::now();
        node.signal(Signal::SIGSTOP);
        let verdict = events.kind(EventKind::NodeVerdict).await;
        assert_eq!(verdict.verdict(), Verdict::Unreachable);
        let seen = at(&verdict).duration_since(frozen).unwrap();
        assert!(seen <= SEEN_WITHIN, "unreachable after {seen:?}");
        node.signal(Signal::SIGCONT);
        assert_eq!(events.kind(EventKind::NodeVerdict).await.verdict(), Verdict::Healthy);
        sup.node("n", |node| node.verdict() == Verdict::Healthy).await;
        let w = sup.runs("n", "w", 1).await;
        assert_eq!((w.restarts, w.usage.map(|usage| usage.pid)), (0, program.usage.map(|usage| usage.pid)));
        let restart =
            |event: &&Event| matches!(event.kind(), EventKind::WardVerdict | EventKind::WardRestart);
        assert_eq!(events.seen.iter().find(restart), None);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_learn_that_a_node_is_suspected_before_the_verdict_and_when_it_is_healthy_again() {
    with(Supervisor::builder(), async |sup| {
        let node = a_process("n", &sup, &[]);
        let channel = wardkeep_client::node_endpoint(&sup.uri).unwrap().connect().await.unwrap();
        let everyone = v1::WatchDirectoryRequest::default();
        let mut views = DirectoryClient::new(channel).watch(everyone).await.unwrap().into_inner();
        let mut view = async |wanted: fn(&v1::Member) -> bool| loop {
            let view = views.message().await.unwrap().unwrap();
            if let Some(member) = view.members.into_iter().next().filter(wanted) {
                return member;
            }
        };
        view(|member| member.ready && !member.suspected).await;
        rhythm_is_known(&sup, "n").await;
        node.signal(Signal::SIGSTOP);
        let member = view(|member| member.suspected || !member.ready).await;
        assert!(member.ready && member.suspected, "suspected first: {member:?}");
        view(|member| !member.ready).await;
        node.signal(Signal::SIGCONT);
        view(|member| member.ready && !member.suspected).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_move_away_from_a_suspected_node_and_new_ones_avoid_it() {
    const CHECK: &str = "/grpc.health.v1.Health/Check";
    within(async {
        // During the test there is no verdict, and no hedge is due. Only the suspicion can make calls move
        // on.
        let silence = Duration::from_secs(60);
        let config = Config { silence_floor: silence, silence_ceiling: silence, ..Config::default() };
        let sup = supervisor(Supervisor::builder().steward(config)).await;
        let (frozen, _other) = (a_process("frozen", &sup, &[]), a_process("other", &sup, &[]));
        let client = || {
            let delay = HedgeDelay::Fixed(Duration::from_secs(60));
            Replicated::builder()
                .start_in_order()
                .directory(&sup.uri, "")
                .idempotent(CHECK)
                .policy_for(CHECK, ReplicationPolicy::Hedged { delay, max_attempts: 2 })
                .build()
                .unwrap()
        };
        let check = async |channel: &Replicated| {
            let reply =
                HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await.unwrap();
            reply.winner().unwrap().clone()
        };
        let seen = async |channel: &Replicated, fits: fn(&Member) -> bool| {
            // On a busy machine, a late report makes either node suspected for a moment.
            let fits = |m: &Member| if m.name == "frozen" { fits(m) } else { m.ready && !m.suspected };
            channel.members().wait_for(|now| now.len() == 2 && now.iter().all(fits)).await.unwrap();
        };
        let known = client();
        rhythm_is_known(&sup, "frozen").await;
        seen(&known, |frozen| frozen.ready && !frozen.suspected).await;
        frozen.signal(Signal::SIGSTOP);
        // The calls are spread over the nodes, two on each.
        let waiting = join_all((0..4).map(|_| check(&known))).await;
        assert!(waiting.iter().all(|winner| winner.node == "other"), "{waiting:?}");
        assert!(waiting.iter().any(|winner| winner.attempts == 2), "{waiting:?}");
        // A client without bad experiences also tries the other node first.
        let fresh = client();
        seen(&fresh, |frozen| frozen.ready && frozen.suspected).await;
        for _ in 0..4 {
            let winner = check(&fresh).await;
            assert_eq!((winner.node.as_str(), winner.attempts), ("other", 1));
        }
        let node = sup.node("frozen", |_| true).await;
        assert!(node.verdict() == Verdict::Healthy && node.suspected, "{node:?}");
        frozen.signal(Signal::SIGCONT);
        seen(&fresh, |frozen| frozen.ready && !frozen.suspected).await;
        // A healthy node gets calls again.
        while check(&fresh).await.node != "frozen" {}
    })
    .await;
}

/// Of all instances, the one that is called first withholds its answer until [`Stuck::let_go`], even if its
/// caller leaves.
#[derive(Clone, Default)]
struct Stuck(Arc<(Mutex<Option<bool>>, Condvar)>);

impl Stuck {
    fn let_go(&self) {
        *self.0.0.lock().unwrap() = Some(true);
        self.0.1.notify_all();
    }
}

#[tonic::async_trait]
impl Directory for Stuck {
    type WatchStream = tokio_stream::Once<Result<v1::DirectoryView, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchDirectoryRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (context, gate) = (WardContext::of(&request).unwrap(), self.0.clone());
        let first = gate.0.lock().unwrap().is_none();
        if first {
            *gate.0.lock().unwrap() = Some(false);
            let hold = move |_: &WardContext| {
                let open = gate.0.lock().unwrap();
                drop(gate.1.wait_timeout_while(open, PATIENCE, |open| *open != Some(true)).unwrap());
            };
            context.blocking(hold).await?;
        }
        Ok(Response::new(tokio_stream::once(Ok(v1::DirectoryView::default()))))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_move_away_from_a_suspected_ward_and_new_ones_avoid_it() {
    // With frequent reports, a late one would make its whole node suspected for a moment.
    let (pulse_interval, silence) = (Duration::from_secs(2), Duration::from_secs(60));
    let config =
        Config { pulse_interval, silence_floor: silence, silence_ceiling: silence, ..Config::default() };
    with(quick().steward(config), async |sup| {
        let stuck = Stuck::default();
        let mut nodes = Vec::new();
        for name in ["a", "b"] {
            let service = stuck.clone();
            // The ward is suspected after half of this time. The verdict comes much later.
            let ward = Ward::service("w", move |_| DirectoryServer::new(service.clone()))
                .stall_timeout(Duration::from_secs(12));
            nodes.push(LocalNode::start(attending(&sup, name).ward(ward)).await);
        }
        let client = || {
            let delay = HedgeDelay::Fixed(Duration::from_secs(60));
            Replicated::builder()
                .start_in_order()
                .directory(&sup.uri, "wardkeep.v1.Directory")
                .descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
                .policy(ReplicationPolicy::Hedged { delay, max_attempts: 2 })
                .build()
                .unwrap()
        };
        let ask = async |channel: &Replicated| {
            let mut client = DirectoryClient::new(channel.clone());
            client.watch(v1::WatchDirectoryRequest::default()).await.unwrap().winner().unwrap().clone()
        };
        let suspected = async |channel: &Replicated, how_many: usize| {
            let ready = |member: &&Member| member.offers.iter().all(|offer| offer.ready);
            let count = |now: &[Member]| now.iter().filter(|member| member.suspected).count();
            let mut members = channel.members();
            members
                .wait_for(|now| now.iter().filter(ready).count() == 2 && count(now) == how_many)
                .await
                .unwrap();
        };
        let (known, fresh) = (client(), client());
        suspected(&known, 0).await;
        let winner = ask(&known).await;
        assert_eq!(winner.attempts, 2, "{winner:?}");
        suspected(&fresh, 1).await;
        for _ in 0..4 {
            let now = ask(&fresh).await;
            assert_eq!((&now.node, now.attempts), (&winner.node, 1));
        }
        let fleet = sup.fleet().await;
        assert!(fleet.wards.iter().all(|w| w.verdict() == Verdict::Healthy && w.restarts == 0), "{fleet:?}");
        stuck.let_go();
        suspected(&fresh, 0).await;
        // A healthy node gets calls again.
        while ask(&fresh).await.node == winner.node {}
    })
    .await;
}

/// Address of the supervisor for [`a_node`], which a test below starts as a process.
const ATTEND: &str = "WARDKEEP_FROZEN_NODE_ATTENDS";
/// The file that the ward `held` of [`a_node`] waits for.
const GATE: &str = "WARDKEEP_FROZEN_NODE_WAITS_FOR";

/// A service whose first incarnation blocks its thread, and withholds its replies, until the file exists.
struct Held(Option<PathBuf>);

#[tonic::async_trait]
impl Directory for Held {
    type WatchStream = tokio_stream::Pending<Result<v1::DirectoryView, Status>>;

    async fn watch(
        &self,
        _: Request<v1::WatchDirectoryRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        while self.0.as_ref().is_some_and(|gate| !gate.exists()) {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(Response::new(tokio_stream::pending()))
    }
}

/// Not a test: this is the node that another test starts as a process.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node() {
    let Ok(uri) = std::env::var(ATTEND) else { return };
    let gate = PathBuf::from(std::env::var(GATE).unwrap());
    let held = Ward::service("held", move |context| {
        DirectoryServer::new(Held((context.incarnation() == 1).then(|| gate.clone())))
    });
    let held = held.stall_timeout(Duration::from_secs(1)).grace(Duration::from_millis(100));
    // Its pulses and the node's reports have no fixed order, so either may be late.
    let pulses = Ward::task("pulses", |context| async move {
        while !context.is_cancelled() {
            context.pulse();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    });
    let pulses = pulses.pulse_timeout(Duration::from_secs(2));
    let node = Node::builder("n").supervisor(&uri).ward(held).ward(calm("calm")).ward(pulses);
    node.bind("127.0.0.1:0").await.unwrap().run_until(std::future::pending()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_reply_of_a_replaced_ward_is_dropped_and_counted() {
    with(Supervisor::builder(), async |sup| {
        let dir = tempfile::tempdir().unwrap();
        let gate = dir.path().join("gate");
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(wardkeep_kit::only_test("frozen::a_node")).env(ATTEND, &sup.uri).env(GATE, &gate);
        let process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
        sup.runs("n", "held", 1).await;
        sup.runs("n", "calm", 1).await;

        let uri = sup.node("n", |_| true).await.info.unwrap().uri;
        let mut client = DirectoryClient::new(connect(&uri).await);
        let call = tokio::task::spawn(async move {
            client.watch(v1::WatchDirectoryRequest { service: String::new() }).await
        });
        // The first incarnation blocks its thread and has been replaced.
        sup.runs("n", "held", 2).await;
        sup.node("n", |node| node.leaked_threads == 1).await;
        let mut events = sup.events().await;
        process.signal(Signal::SIGSTOP);
        let unreachable = |event: &Event| event.kind() == EventKind::NodeVerdict;
        assert_eq!(events.until(unreachable).await.verdict(), Verdict::Unreachable);
        std::fs::write(&gate, "").unwrap();
        process.signal(Signal::SIGCONT);
        assert_eq!(events.until(unreachable).await.verdict(), Verdict::Healthy);

        let late = error(&call.await.unwrap().unwrap_err());
        assert_eq!(late.reason(), "OUTCOME_UNKNOWN", "{late}");
        let held = sup.ward("n", "held", |ward| ward.fenced_replies == 1).await;
        assert_eq!((held.incarnation, held.state()), (2, v1::WardState::Running));
        sup.node("n", |node| node.leaked_threads == 0).await;
        for healthy in ["calm", "pulses"] {
            assert_eq!(sup.runs("n", healthy, 1).await.restarts, 0);
        }
    })
    .await;
}

/// A TCP proxy to the address in `target`. When the address changes, existing connections are closed.
async fn switch(target: watch::Receiver<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::task::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (mut from, _) = listener.accept().await.unwrap();
            let mut target = target.clone();
            connections.spawn(async move {
                let now = target.borrow_and_update().clone();
                let Ok(mut to) = TcpStream::connect(&now).await else { return };
                tokio::select! {
                    _ = copy_bidirectional(&mut from, &mut to) => {}
                    _ = target.changed() => {}
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_supervisor_that_was_frozen_and_replaced_has_no_authority_when_it_continues() {
    within(async {
        let (old, old_address) = a_supervisor().await;
        let (point, target) = watch::channel(old_address.clone());
        let uri = format!("http://{}", switch(target).await);
        let node = LocalNode::start(Node::builder("n").supervisor(&uri).ward(calm("w"))).await;
        let old_view = FleetView::of(&format!("http://{old_address}")).await;
        old_view.ward("n", "w", |ward| ward.incarnation == 1).await;

        old.signal(Signal::SIGSTOP);
        let (_young, young_address) = a_supervisor().await;
        point.send_replace(young_address.clone());
        let young_view = FleetView::of(&format!("http://{young_address}")).await;
        young_view.ward("n", "w", |ward| ward.incarnation == 1).await;
        // A node reports only after the welcome, from which it learns the new epoch.
        young_view.node("n", |node| node.last_report_at.is_some()).await;

        // The old supervisor continues, and the node connects to it first.
        old.signal(Signal::SIGCONT);
        point.send_replace(old_address);
        old_view.node("n", |node| !node.attending).await;
        // Its commands have no effect.
        for _ in 0..5 {
            let stop = timed(of_ward("n", "w"), Duration::from_millis(300));
            assert!(old_view.operator.clone().stop_ward(stop).await.is_err());
        }
        point.send_replace(young_address);
        young_view.node("n", |node| node.attending).await;
        young_view.ward("n", "w", |ward| ward.incarnation == 1).await;
        node.stop().await;
    })
    .await;
}

/// A separate runtime for a node, so that blocked threads are its own.
fn workers(threads: usize) -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap()
}

/// A task that pulses. Its first incarnation blocks its thread for this time, and stores in `begun` when that
/// began.
fn blocks_once(name: &str, block: Duration, begun: Arc<AtomicU64>) -> TaskWard {
    Ward::task(name.to_owned(), move |context| {
        let begun = begun.clone();
        async move {
            if context.incarnation() == 1 {
                // Pulse until the supervisor has seen the ward running.
                for _ in 0..5 {
                    context.pulse();
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                context.pulse();
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
                begun.store(u64::try_from(now.as_millis()).unwrap(), Relaxed);
                std::thread::sleep(block);
            }
            while !context.is_cancelled() {
                context.pulse();
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ward_that_blocks_its_thread_is_replaced_within_twice_its_stall_timeout() {
    within(async {
        const STALL: Duration = Duration::from_secs(2);
        let sup = supervisor(Supervisor::builder()).await;
        let mut events = sup.events().await;
        let (own, begun) = (workers(2), Arc::new(AtomicU64::new(0)));
        let ward = blocks_once("w", Duration::from_secs(9), begun.clone());
        let ward = ward.pulse_timeout(STALL).grace(Duration::from_millis(100));
        let node = Node::builder("n").supervisor(&sup.uri).ward(ward);
        let node = own.spawn(LocalNode::start(node)).await.unwrap();
        let replaced = events.says("running, incarnation 2").await;
        let begun = SystemTime::UNIX_EPOCH + Duration::from_millis(begun.load(Relaxed));
        let took = at(&replaced).duration_since(begun).unwrap();
        assert!(took <= 2 * STALL, "replaced after {took:?}");
        let stalled =
            |event: &Event| event.kind() == EventKind::WardVerdict && event.verdict() == Verdict::Stalled;
        assert!(events.seen.iter().any(stalled), "{:#?}", events.seen);
        // The supervisor's own loop was never late, and the node was never silent.
        let doubt = |event: &&Event| {
            event.text.contains("longer before it judges") || event.kind() == EventKind::NodeVerdict
        };
        assert_eq!(events.seen.iter().find(doubt), None);
        sup.node("n", |node| node.leaked_threads == 1).await;
        node.run.kill().await;
        own.shutdown_background();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_runtime_is_blocked_is_not_mistaken_for_one_that_is_gone() {
    with(Supervisor::builder(), async |sup| {
        let mut events = sup.events().await;
        let (own, begun) = (workers(2), Arc::new(AtomicU64::new(0)));
        let block = Duration::from_secs(5);
        let mut builder = Node::builder("n").supervisor(&sup.uri);
        for name in ["a", "b", "c"] {
            builder = builder.ward(blocks_once(name, block, begun.clone()));
        }
        let node = own.spawn(LocalNode::start(builder)).await.unwrap();
        let verdict = events.kind(EventKind::NodeVerdict).await;
        assert_eq!(verdict.verdict(), Verdict::RuntimeStalled, "{}", verdict.text);
        let seen = sup.node("n", |node| node.verdict() == Verdict::RuntimeStalled).await;
        assert!(seen.attending);
        let verdict = events.kind(EventKind::NodeVerdict).await;
        assert_eq!(verdict.verdict(), Verdict::Healthy, "{}", verdict.text);
        for name in ["a", "b", "c"] {
            sup.runs("n", name, 1).await;
        }
        node.run.kill().await;
        own.shutdown_background();
    })
    .await;
}
