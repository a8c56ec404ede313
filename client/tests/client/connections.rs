//! Members that hang or are unreachable, and connections that survive many cancelled calls.
//!
//! There are 2,000 calls, 10,000 in a long run, or as many as `WARDKEEP_CALLS` says.
//! A million takes minutes in a release build:
//! `WARDKEEP_CALLS=1000000 cargo test --release --test client connections::losers -- --test-threads 1
//! --nocapture`.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::{Notify, Semaphore},
};
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;
use wardkeep_client::{HedgingLimits, Member, Replicated, ReplicationPolicy, ResponseExt as _};
use wardkeep_kit::resident_mib;
use wardkeep_proto::{
    Error,
    v1::{
        AttemptEnd, ErrorList, Fate, Fleet, GetFleetRequest, ListErrorsRequest, Supervisor, WithdrawReply,
        WithdrawRequest, replica_server::Replica,
    },
};

use crate::common::*;

#[tokio::test]
async fn a_member_that_never_speaks_http2_does_not_hold_up_the_others() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = (Member::new("silent", format!("http://{}", silent.local_addr().unwrap())), silent);
    let good = Puppet::good("good").await;
    let channel = all(vec![silent.0.clone(), good.member("good")]);
    for _ in 0..4 {
        let reply = get_fleet(&channel).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, "good");
    }
}

/// Opens a connection. For port 9 it hangs.
async fn dial(uri: http::Uri) -> std::io::Result<TokioIo<TcpStream>> {
    if uri.port_u16() == Some(9) {
        std::future::pending::<()>().await;
    }
    Ok(TokioIo::new(TcpStream::connect(uri.authority().unwrap().as_str()).await?))
}

#[tokio::test]
async fn after_a_connect_timeout_the_next_member_is_asked() {
    let good = Puppet::good("good").await;
    let members = [Member::new("hole", "http://127.0.0.1:9"), good.member("good")];
    let channel = builder(members)
        .policy(ReplicationPolicy::Single)
        .connector(tower::service_fn(dial))
        .connect_timeout(Duration::from_secs(2))
        .build()
        .unwrap();
    let reply = get_fleet(&channel).await.unwrap();
    assert_eq!((reply.winner().unwrap().node.as_str(), reply.winner().unwrap().attempts), ("good", 2));
    assert_eq!(channel.stats().connection_errors, 1);
    assert_eq!(channel.stats().connections, 1);
}

#[tokio::test]
async fn the_deadline_holds_while_connecting() {
    let channel = builder([Member::new("hole", "http://127.0.0.1:9")])
        .connector(tower::service_fn(dial))
        .connect_timeout(Duration::from_secs(60))
        .default_deadline(Duration::from_millis(100))
        .build()
        .unwrap();
    let status = get_fleet(&channel).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(Error::from_status(&status).what().contains("phase connect"));
}

#[tokio::test]
async fn a_single_call_survives_dead_members() {
    let good = Puppet::good("good").await;
    let members = vec![nobody("gone 1").await, nobody("gone 2").await, good.member("good")];
    let channel = builder(members).policy(ReplicationPolicy::Single).build().unwrap();
    for _ in 0..2 {
        let reply = get_fleet(&channel).await.unwrap();
        assert_eq!(reply.winner().unwrap().node, "good");
    }
    // The first call has tried both. The second one avoids them.
    assert_eq!(channel.stats().attempts, 4);
}

fn calls() -> usize {
    std::env::var("WARDKEEP_CALLS").map_or(wardkeep_kit::scaled(2_000, 10_000), |n| n.parse().unwrap())
}

/// A connect timeout that is long enough on a busy machine.
const PATIENT: Duration = Duration::from_secs(60);

/// Makes `times` calls, `at_a_time` of them concurrently. None may fail.
async fn call_often(channel: &Replicated, times: usize, at_a_time: usize) {
    let failed = AtomicUsize::new(0);
    let calls = stream::iter(0..times).for_each_concurrent(at_a_time, |_| {
        let (mut client, failed) = (operator(channel), &failed);
        async move {
            if let Err(status) = client.get_fleet(GetFleetRequest {}).await {
                eprintln!("{:?}", Error::from_status(&status));
                failed.fetch_add(1, SeqCst);
            }
        }
    });
    // Long enough on a busy machine.
    let patience = Duration::from_secs(300 + times as u64 / 50);
    tokio::time::timeout(patience, calls).await.expect("the calls hang");
    assert_eq!(failed.into_inner(), 0);
}

/// Calls at least `times` times, and until each of two members has its four connections. Those open only while calls pile up,
/// which depends on the scheduler. Returns the number of calls.
async fn warm_up(channel: &Replicated, times: usize, at_a_time: usize) -> usize {
    let mut made = 0;
    while made < times || channel.stats().connections < 8 {
        assert!(made < times + 50_000, "{:?}", channel.stats());
        call_often(channel, 512, at_a_time).await;
        made += 512;
    }
    made
}

/// Checks that neither side has given up a connection. A busy server has four. Three of those may be closed when they have
/// been idle for 30 s, which depends on the scheduler.
fn assert_no_connection_was_given_up(channel: &Replicated, servers: [&Puppet; 2], since: Instant) {
    let stats = channel.stats();
    assert_eq!((stats.connections_lost, stats.renewed, stats.transparent), (0, 0, 0), "{stats:?}");
    let most = 4 + 3 * (since.elapsed().as_secs() / 30) as usize;
    for server in servers {
        assert!((4..=most).contains(&server.accepted.load(SeqCst)), "{stats:?}");
    }
}

/// A reply of about 100 bytes.
fn reply(name: &str) -> Fleet {
    let supervisor = Supervisor { machine: name.to_owned(), version: "v".repeat(88), ..Default::default() };
    Fleet { supervisor: Some(supervisor), ..Default::default() }
}

/// Shared by the two servers of a race, so that they know about each other's attempts of a call.
#[derive(Clone, Default)]
struct Ring {
    /// By request ID: a permit means that the slow server has started its handler.
    begun: Arc<Mutex<HashMap<Uuid, Arc<Semaphore>>>>,
    /// Running attempts at the slow server. Notifying one ends it.
    cuts: Arc<Mutex<HashMap<Name, Arc<Notify>>>>,
    /// Number of the slow server's handlers that have ended.
    over: Arc<AtomicUsize>,
}

/// Whether this is the first call, which shows the client that both servers are wardkeep nodes.
fn is_greeting(request: &http::Request<tonic::body::Body>) -> bool {
    request.uri().path() == GREETING
}

const GREETING: &str = "/wardkeep.v1.Operator/ListErrors";

impl Ring {
    fn of(&self, id: Uuid) -> Arc<Semaphore> {
        self.begun.lock().unwrap().entry(id).or_insert_with(|| Arc::new(Semaphore::new(0))).clone()
    }

    fn is_empty(&self) -> bool {
        self.begun.lock().unwrap().is_empty() && self.cuts.lock().unwrap().is_empty()
    }
}

/// Guard of a running handler of the slow server.
struct Slow(Ring, Name);

impl Drop for Slow {
    fn drop(&mut self) {
        self.0.cuts.lock().unwrap().remove(&self.1);
        self.0.over.fetch_add(1, SeqCst);
    }
}

#[tonic::async_trait]
impl Replica for Ring {
    async fn withdraw(&self, request: Request<WithdrawRequest>) -> Result<Response<WithdrawReply>, Status> {
        let attempts = request.into_inner().attempts.into_iter().map(|attempt| {
            let name = (Uuid::from_slice(&attempt.call_id).unwrap(), attempt.attempt);
            let cut = self.cuts.lock().unwrap().get(&name).cloned();
            let fate = if cut.is_some() { Fate::Running } else { Fate::Finished };
            cut.inspect(|cut| cut.notify_one());
            AttemptEnd { fate: fate.into(), ..Default::default() }
        });
        Ok(Response::new(WithdrawReply { attempts: attempts.collect() }))
    }
}

/// Each call has one losing attempt, whose handler has started when the winner answers.
async fn losers_cost_nothing(in_flight: usize, in_band: bool) {
    wardkeep_kit::alone();
    let Some(()) = wardkeep_kit::own_process() else { return };
    let (ring, calls) = (Ring::default(), calls());
    let (at_slow, at_fast) = (ring.clone(), ring.clone());
    let slow = move |request: http::Request<_>| {
        let (ring, name, greeting) = (at_slow.clone(), name_of(&request), is_greeting(&request));
        async move {
            if greeting {
                return whole(&ErrorList::default());
            }
            let cut = ring.cuts.lock().unwrap().entry(name).or_default().clone();
            let _slow = Slow(ring.clone(), name);
            ring.of(name.0).add_permits(1);
            cut.notified().await;
            Status::cancelled("withdrawn").into_http()
        }
    };
    let fast = move |request: http::Request<_>| {
        let (ring, (id, _), greeting) = (at_fast.clone(), name_of(&request), is_greeting(&request));
        async move {
            if greeting {
                return whole(&ErrorList::default());
            }
            ring.of(id).acquire().await.unwrap().forget();
            ring.begun.lock().unwrap().remove(&id);
            whole(&reply("fast"))
        }
    };
    let slow = Puppet::node(slow, ring.clone()).await;
    let fast = Puppet::node(fast, ring.clone()).await;
    let limits = HedgingLimits::default().step_down(false).withdraw_in_band(in_band);
    let members = [slow.member("slow"), fast.member("fast")];
    let both = ReplicationPolicy::Quorum { equal: 2, of: 2 };
    let channel = builder(members)
        .policy(ReplicationPolicy::All(2))
        .idempotent(GREETING)
        .policy_for(GREETING, both)
        .hedging_limits(limits);
    let channel = channel.connect_timeout(PATIENT).build().unwrap();
    let began = Instant::now();
    within(operator(&channel).list_errors(ListErrorsRequest::default())).await.unwrap();

    // After a quarter of the calls, tables and the allocator have reached their size.
    let early = warm_up(&channel, calls / 4, in_flight).await;
    let settled = async || {
        while ring.over.load(SeqCst) < channel.stats().cancelled as usize || channel.stats().lingering > 0 {
            tokio::task::yield_now().await;
        }
    };
    within(settled()).await;
    let metrics = Handle::current().metrics();
    let (memory, tasks) = (resident_mib(), metrics.num_alive_tasks());
    let later = calls - calls / 4;
    call_often(&channel, later, in_flight).await;
    let calls = early + later;
    within(settled()).await;

    let stats = channel.stats();
    eprintln!(
        "{in_flight} in flight, in band: {in_band}: {memory} MiB, {tasks} tasks at a quarter; {} MiB, {} tasks at the end; {stats:?}",
        resident_mib(),
        metrics.num_alive_tasks()
    );
    assert_no_connection_was_given_up(&channel, [&slow, &fast], began);
    assert_eq!((stats.calls as usize, stats.failed_calls, stats.cancelled as usize), (calls + 1, 0, calls));
    assert_eq!((slow.asked(), ring.over.load(SeqCst)), (calls + 1, calls));
    let ended = stats.losers.running + stats.losers.finished + stats.losers.reset;
    // Attempts that were not sent yet when the call had its winner are reset anyway.
    assert!(if in_band { (1..=calls as u64).contains(&ended) } else { ended == 0 }, "{stats:?}");
    assert!(stats.members.values().all(|member| member.in_flight == 0) && ring.is_empty());
    assert!(metrics.num_alive_tasks() <= tasks + 2, "{} tasks, {tasks} before", metrics.num_alive_tasks());
    assert!(resident_mib() <= memory + 32, "{} MiB, {memory} before", resident_mib());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losers_that_are_reset_close_no_connection_64_at_a_time() {
    losers_cost_nothing(64, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losers_that_are_reset_close_no_connection_512_at_a_time() {
    losers_cost_nothing(512, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losers_that_are_withdrawn_close_no_connection_64_at_a_time() {
    losers_cost_nothing(64, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losers_that_are_withdrawn_close_no_connection_512_at_a_time() {
    losers_cost_nothing(512, true).await;
}

/// Both members answer equally fast, so resets cross replies on the wire, and arrive before requests are
/// accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_races_close_no_connection() {
    wardkeep_kit::alone();
    let (a, b) = (Puppet::good("a").await, Puppet::good("b").await);
    // Send both copies, however busy the machine is.
    let limits = HedgingLimits::default().step_down(false);
    let channel =
        builder(vec![a.member("a"), b.member("b")]).policy(ReplicationPolicy::All(2)).hedging_limits(limits);
    let channel = channel.connect_timeout(PATIENT).build().unwrap();
    let began = Instant::now();
    let early = warm_up(&channel, 0, 64).await;
    call_often(&channel, calls(), 64).await;
    let calls = early + calls();
    assert_no_connection_was_given_up(&channel, [&a, &b], began);
    assert_eq!(channel.stats().wins.values().sum::<u64>() as usize, calls);
    assert_eq!(channel.stats().cancelled as usize, calls);
}
