//! Ways to call three servers.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _, select_all};
use tonic::{Status, transport::Channel};
use tower::{
    Service as _, ServiceExt as _,
    balance::p2c::Balance,
    buffer::Buffer,
    discover::ServiceList,
    hedge,
    load::{CompleteOnResponse, PeakEwmaDiscover},
};
use wardkeep_client::{HedgeDelay, HedgingLimits, Replicated, ReplicationPolicy, endpoint};
use wardkeep_measure::proxies::{self, Caller, Question};

use super::servers::Servers;
use crate::ask::ask;

/// Deadline of each call.
pub const DEADLINE: Duration = Duration::from_millis(250);

pub const BARE: &str = "bare tonic, round robin";
pub const TOWER: &str = "tower::hedge at p95";
pub const NAIVE: &str = "naive: the first of three, the others dropped";
pub const SINGLE: &str = "wardkeep single";
pub const ALL_2: &str = "wardkeep all(2)";
pub const ALL: &str = "wardkeep all(3)";
pub const ALL_WITHOUT_STEP_DOWN: &str = "wardkeep all(3), without stepping down";
pub const HEDGED_FIXED: &str = "wardkeep hedged after 10 ms";
pub const HEDGED: &str = "wardkeep hedged at p95";
pub const TIED: &str = "wardkeep tied after 1 ms";
pub const QUORUM: &str = "wardkeep quorum: 2 equal of 3";

/// The replication policy of a row. `None` for rows of other libraries.
pub fn policy(name: &str) -> Option<ReplicationPolicy> {
    let fixed = |ms| HedgeDelay::Fixed(Duration::from_millis(ms));
    Some(match name {
        SINGLE => ReplicationPolicy::Single,
        ALL_2 => ReplicationPolicy::All(2),
        ALL | ALL_WITHOUT_STEP_DOWN => ReplicationPolicy::All(3),
        HEDGED_FIXED => ReplicationPolicy::Hedged { delay: fixed(10), max_attempts: 2 },
        HEDGED => ReplicationPolicy::Hedged { delay: HedgeDelay::Percentile(95.0), max_attempts: 2 },
        TIED => ReplicationPolicy::Tied { delay: fixed(1), max_attempts: 2 },
        QUORUM => ReplicationPolicy::Quorum { equal: 2, of: 3 },
        _ => return None,
    })
}

pub fn hedging_limits(name: &str) -> HedgingLimits {
    HedgingLimits::default().step_down(name != ALL_WITHOUT_STEP_DOWN)
}

/// Calls the servers in turn. Clones share the same turn.
#[derive(Clone)]
pub struct Turn(Arc<[Channel]>, Arc<AtomicUsize>);

impl Turn {
    fn next(&self) -> Channel {
        self.0[self.1.fetch_add(1, Relaxed) % self.0.len()].clone()
    }
}

impl tower::Service<()> for Turn {
    type Response = ();
    type Error = Status;
    type Future = BoxFuture<'static, Result<(), Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (): ()) -> Self::Future {
        let channel = self.next();
        async move { ask(channel, Vec::new()).await.map(drop) }.boxed()
    }
}

/// Allows hedging for all requests.
#[derive(Clone)]
pub struct Always;

impl<R: Clone> hedge::Policy<R> for Always {
    fn clone_request(&self, request: &R) -> Option<R> {
        Some(request.clone())
    }

    fn can_retry(&self, _: &R) -> bool {
        true
    }
}

/// tower's best for the group `proxies`: the better of two servers by `PeakEwma`, and a hedge at the 95th percentile.
pub fn balanced_by_tower(addresses: &[String]) -> Caller {
    let member = |address: &String| {
        let channel = endpoint(&format!("http://{address}")).expect("the address is valid").connect_lazy();
        tower::service_fn(move |question| proxies::ask(channel.clone(), question).boxed())
    };
    let members = ServiceList::new::<Question>(Vec::from_iter(addresses.iter().map(member)));
    let (first, decay) = (Duration::from_millis(30), Duration::from_secs(10));
    let members = PeakEwmaDiscover::new::<Question>(members, first, decay, CompleteOnResponse::default());
    let balanced = Buffer::new(Balance::new(members), 4_096);
    let hedged = hedge::Hedge::new::<Question>(balanced, Always, 50, 0.95, Duration::from_secs(1));
    let hedged = Buffer::new(hedged, 4_096);
    Arc::new(move |question| {
        hedged.clone().oneshot(question).map(|it| it.map_err(Status::from_error)).boxed()
    })
}

/// One way to call the servers.
pub enum Way {
    Bare(Turn),
    Tower(Box<Mutex<hedge::Hedge<Turn, Always>>>),
    Naive(Turn),
    Ours(Replicated),
}

impl Way {
    /// Opens the channels. Must be called within a runtime.
    ///
    /// Other libraries get the connection settings of our client. With tonic's defaults, cancelled calls
    /// would break their connections, as `cargo measure cancel` shows.
    pub fn open(name: &str, servers: &Servers) -> Self {
        let open = |uri: &String| endpoint(uri).expect("the address is valid").connect_lazy();
        let turn = Turn(servers.uris.iter().map(open).collect(), Arc::default());
        match name {
            BARE => Self::Bare(turn),
            NAIVE => Self::Naive(turn),
            TOWER => {
                let hedge = hedge::Hedge::new::<()>(turn, Always, 50, 0.95, Duration::from_secs(10));
                Self::Tower(Box::new(Mutex::new(hedge)))
            }
            _ => {
                let policy = policy(name).expect("it is a policy of wardkeep");
                let ours = Replicated::builder().members(servers.members()).assume_idempotent();
                let ours =
                    ours.policy(policy).hedging_limits(hedging_limits(name)).default_deadline(DEADLINE);
                Self::Ours(ours.build().expect("the settings are valid"))
            }
        }
    }

    /// Makes a call. Returns whether it succeeded before the deadline.
    pub async fn ask(&self) -> bool {
        let asked = async {
            match self {
                Self::Bare(turn) => ask(turn.next(), Vec::new()).await.is_ok(),
                Self::Naive(turn) => {
                    let copies = turn.0.iter().map(|channel| ask(channel.clone(), Vec::new()).boxed());
                    select_all(copies).await.0.is_ok()
                }
                Self::Tower(hedge) => {
                    // This service is always ready, but tower requires the call.
                    let asking = {
                        let mut hedge = hedge.lock().expect("the lock is not poisoned");
                        let mut context = Context::from_waker(std::task::Waker::noop());
                        let _ = tower::Service::<()>::poll_ready(&mut *hedge, &mut context);
                        hedge.call(())
                    };
                    asking.await.is_ok()
                }
                Self::Ours(channel) => ask(channel.clone(), Vec::new()).await.is_ok(),
            }
        };
        tokio::time::timeout(DEADLINE, asked).await.unwrap_or(false)
    }
}
