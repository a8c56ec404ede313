//! Days of traffic in which the cost belongs to the request. The servers are healthy, unless the day has a [`Trouble`].
//!
//! A [`Day`] comes from a seed (`generate`) or from a `trace`. [`server`] does its work, and [`caller`] sends its requests. Both
//! use tokio's clock, so they run in real and in simulated time.

pub mod caller;
mod generate;
pub mod server;
mod trace;
mod trouble;

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::{trace::Replay, trouble::Trouble};

/// The path of the `.proto` file of the gRPC servers.
pub const PROTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/days/work.proto");

/// What callers and servers speak.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Protocol {
    /// HTTP/1.1.
    Http,
    /// gRPC.
    Grpc,
}

/// What limits the servers.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Capacity {
    /// Each copy has this many workers, and queues the rest.
    Workers(usize),
    /// Nothing.
    Unlimited,
    /// All copies share this many connections to a database.
    Database(usize),
}

/// The servers of a day.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Servers {
    /// What they speak.
    pub protocol: Protocol,
    /// How many there are.
    pub copies: usize,
    /// What limits them.
    pub capacity: Capacity,
    /// Work stops when its caller has gone. Otherwise a copy finishes what it has accepted.
    pub can_cancel: bool,
    /// A health check needs no worker, as at a model server.
    pub has_free_checks: bool,
}

impl Servers {
    /// How many requests all copies together can work on. `None` if there is no limit.
    pub fn slots(&self) -> Option<usize> {
        match self.capacity {
            Capacity::Workers(workers) => Some(workers * self.copies),
            Capacity::Unlimited => None,
            Capacity::Database(connections) => Some(connections),
        }
    }
}

/// What the application does beside its requests. Only simulated days have any.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Habits {
    /// It keeps sessions in memory, so the balancers are sticky.
    pub has_sessions: bool,
    /// A new process answers only after this time. The first copy begins the day as a new one.
    pub loads_for: Duration,
    /// When all copies have served for this long, the next one exits without an error, and is started again.
    pub recycles_after: Option<Duration>,
    /// A copy that works does not even answer a new connection.
    pub has_one_thread: bool,
}

/// An HTTP route, or a gRPC method.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Route {
    /// Most requests.
    Page,
    /// Like a page, but it must not be repeated.
    Write,
    /// It waits for an outside API, and users begin to call it in the middle of the day.
    Report,
    /// A long poll. Its time is neither work nor latency.
    Poll,
    /// A stream of tokens.
    Chat,
}

impl Route {
    /// Whether its requests may be sent twice.
    pub fn is_safe(self) -> bool {
        !matches!(self, Self::Write | Self::Chat)
    }
}

/// What a request asks of any server that gets it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Order {
    /// Where it is sent.
    pub route: Route,
    /// How long it occupies a worker.
    pub cost: Duration,
    /// Set if it hangs at the first server that gets it.
    pub hang: Option<Hang>,
}

impl Order {
    /// One that does not hang.
    pub fn new(route: Route, cost: Duration) -> Self {
        Self { route, cost, hang: None }
    }
}

/// A wait during which a request keeps its worker.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Hang {
    /// Tells it from the others of its day.
    pub id: usize,
    /// It comes on top of the request's cost.
    pub lasts: Duration,
}

/// One request of a day.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Request {
    /// When it is sent.
    pub at: Duration,
    /// What it asks for.
    pub order: Order,
    /// Its caller gives up after this time. With gRPC, the call has it as its deadline.
    pub deadline: Option<Duration>,
}

/// Servers, and the requests that they get.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Day {
    /// They begin the day healthy.
    pub servers: Servers,
    /// `None` on a calm day.
    pub trouble: Option<Trouble>,
    /// None of them is a fault.
    pub habits: Habits,
    /// The balancers are told the number of workers.
    pub is_declared: bool,
    /// The generator has added bursts.
    pub has_bursts: bool,
    /// In the order of their times.
    pub requests: Vec<Request>,
    /// Words for the traffic.
    pub traits: Vec<String>,
}

impl Day {
    /// A calm day without requests.
    pub fn new(servers: Servers) -> Self {
        Self {
            servers,
            trouble: None,
            habits: Habits::default(),
            is_declared: false,
            has_bursts: false,
            requests: Vec::new(),
            traits: Vec::new(),
        }
    }

    /// The time of its last request.
    pub fn lasts(&self) -> Duration {
        self.requests.last().map_or(Duration::ZERO, |request| request.at)
    }

    /// Requests a second, without long polls.
    pub fn rate(&self) -> f64 {
        let requests = self.requests.iter().filter(|it| it.order.route != Route::Poll);
        requests.count() as f64 / self.lasts().as_secs_f64()
    }

    /// The mean share of the slots that its requests keep busy, if nothing goes wrong.
    pub fn load(&self) -> f64 {
        let Some(slots) = self.servers.slots() else { return 0.0 };
        let has_workers = matches!(self.servers.capacity, Capacity::Workers(_));
        let orders = self.requests.iter().map(|request| request.order);
        let in_slots = orders.filter(|it| has_workers || !matches!(it.route, Route::Report | Route::Poll));
        in_slots.map(|it| it.cost).sum::<Duration>().div_duration_f64(self.lasts()) / slots as f64
    }

    /// What wardkeep is told about the servers, as keys of a proxy or of `serve`.
    pub fn keys(&self) -> String {
        let mut keys = match self.servers.protocol {
            Protocol::Http => "protocol = 'http'\n".to_owned(),
            Protocol::Grpc => format!("proto = {PROTO:?}\n"),
        };
        keys.extend(self.declared_workers().map(|workers| format!("workers = {workers}\n")));
        keys
    }

    /// The workers of a copy, if the balancers are told.
    pub fn declared_workers(&self) -> Option<usize> {
        match self.servers.capacity {
            Capacity::Workers(workers) if self.is_declared => Some(workers),
            _ => None,
        }
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Servers { protocol, copies, capacity, can_cancel, has_free_checks } = self.servers;
        let protocol = if protocol == Protocol::Http { "HTTP" } else { "gRPC" };
        let declared = if self.is_declared { " declared" } else { "" };
        match capacity {
            Capacity::Workers(workers) => write!(f, "{protocol}, {copies} × {workers}{declared} workers")?,
            Capacity::Unlimited => write!(f, "{protocol}, {copies} × async")?,
            Capacity::Database(connections) => {
                write!(f, "{protocol}, {copies} × async with {connections} database connections")?
            }
        }
        let cancels = if can_cancel { ", cancellable" } else { "" };
        let checks = if has_free_checks { ", free checks" } else { "" };
        write!(f, "{checks}{cancels}; {} requests, {}", self.requests.len(), self.traits.join(", "))?;
        self.trouble.iter().try_for_each(|trouble| write!(f, "; {trouble}"))
    }
}
