//! One tier of a stack: two servers that call the next tier, or that share a database.
//!
//! They are ordinary programs. Each has a timeout for its call, and fails if that does. The database does not notice that a caller
//! has gone. A request says "query CALL". The last tier also obeys "slow SECONDS", "fail SHARE" and "count FIRST_CALL".

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use wardkeep_client::{ReplicationPolicy, testing::Dice};

use super::{
    Caller, METHOD, Result,
    server::serve,
    way::{client, direct},
};

/// The median time of a query, and the standard deviation of its logarithm.
const QUERY: Duration = Duration::from_millis(20);
const SIGMA: f64 = 0.3;
const PLACES: usize = 4;
/// How many times as long queries take while the database is slow.
const SLOWNESS: u32 = 10;

/// Queries that the database can answer in a second.
pub(super) fn capacity() -> f64 {
    PLACES as f64 / (QUERY.as_secs_f64() * (SIGMA * SIGMA / 2.0).exp())
}

/// How a tier is called.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) enum Client {
    /// tonic's channels, which take turns.
    Plain,
    /// wardkeep's client, with its defaults.
    Default,
    /// The same with `All(2)`, set by the user.
    All,
}

impl Client {
    pub(super) async fn to(self, addresses: &[String]) -> Result<Caller> {
        let mut callers = Vec::new();
        for address in addresses {
            callers.push(direct(address).await?);
        }
        let turn = AtomicUsize::new(0);
        match self {
            Self::Plain => {
                Ok(Arc::new(move |question| callers[turn.fetch_add(1, Relaxed) % callers.len()](question)))
            }
            Self::Default => client(addresses, None),
            Self::All => client(addresses, Some(ReplicationPolicy::All(2))),
        }
    }
}

#[derive(Deserialize, Serialize)]
pub(super) struct Tier {
    pub(super) addresses: Vec<String>,
    /// With wardkeep's client, the servers are nodes.
    pub(super) client: Client,
    /// The addresses of the next tier, and the timeout of calls to it. `None` for the last.
    pub(super) next: Option<(Vec<String>, Duration)>,
}

impl Tier {
    pub(super) async fn run(self) -> Result<()> {
        let database = Arc::new(Mutex::new(Database::new()));
        let mut servers = Vec::new();
        for address in &self.addresses {
            let handler = match &self.next {
                Some((addresses, limit)) => calling_on(self.client.to(addresses).await?, *limit),
                None => querying(database.clone()),
            };
            servers.push(serve(address, !matches!(self.client, Client::Plain), handler));
        }
        try_join_all(servers).await?;
        Ok(())
    }
}

fn calling_on(next: Caller, limit: Duration) -> Caller {
    Arc::new(move |question| {
        let next = next.clone();
        async move {
            if !question.1.starts_with(b"query") {
                return Ok(question.1);
            }
            let reply = timeout(limit, next(question)).await.ok().and_then(std::result::Result::ok);
            reply.ok_or_else(|| Status::internal("the next tier has failed"))
        }
        .boxed()
    })
}

fn querying(database: Arc<Mutex<Database>>) -> Caller {
    Arc::new(move |(_, text)| {
        let answer = database.lock().unwrap_or_else(PoisonError::into_inner).obey(&text);
        async move {
            let (at, reply) = answer.unwrap_or_else(|| (Instant::now(), Ok(text)));
            sleep_until(at).await;
            reply
        }
        .boxed()
    })
}

/// It computes when each query ends, so its capacity does not depend on the timers of a busy machine.
struct Database {
    free_at: [Instant; PLACES],
    slow_until: Instant,
    failures: f64,
    /// How often each call has arrived.
    arrived: BTreeMap<u64, u64>,
}

impl Database {
    fn new() -> Self {
        let now = Instant::now();
        Self { free_at: [now; PLACES], slow_until: now, failures: 0.0, arrived: BTreeMap::new() }
    }

    /// The reply to an order, and when it is due. `None` if the request is only to be sent back.
    fn obey(&mut self, text: &[u8]) -> Option<(Instant, std::result::Result<Bytes, Status>)> {
        let (order, number) = str::from_utf8(text).ok()?.split_once(' ')?;
        let now = Instant::now();
        match order {
            "query" => return self.query(now, number.parse().ok()?),
            "count" => {
                let count: u64 =
                    self.arrived.range(number.parse::<u64>().ok()?..).map(|(_, times)| times).sum();
                return Some((now, Ok(count.to_string().into())));
            }
            "slow" => self.slow_until = now + Duration::from_secs(number.parse().ok()?),
            "fail" => self.failures = number.parse().ok()?,
            _ => {}
        }
        None
    }

    fn query(&mut self, now: Instant, call: u64) -> Option<(Instant, std::result::Result<Bytes, Status>)> {
        let times = self.arrived.entry(call).or_default();
        *times += 1;
        let mut dice = Dice::new(*times << 32 | call);
        let place = self.free_at.iter_mut().min()?;
        let begins = now.max(*place);
        *place = begins + dice.lognormal(QUERY, SIGMA) * if begins < self.slow_until { SLOWNESS } else { 1 };
        let has_failed = dice.chance(self.failures);
        Some((
            *place,
            if has_failed { Err(Status::internal("it fails on purpose")) } else { Ok(Bytes::new()) },
        ))
    }
}

/// Tells the last tier what to do, and returns its reply.
pub(super) async fn order(last_tier: &Caller, order: String) -> Result<String> {
    Ok(String::from_utf8(last_tier((METHOD, order.into())).await?.to_vec())?)
}
