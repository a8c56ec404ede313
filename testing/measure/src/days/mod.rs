//! Ordinary days: healthy servers, and traffic in which the cost belongs to the request.
//!
//! A [`Day`] comes from a seed (`generate`) or from a `trace`. [`server`] does its work, and [`caller`] sends its requests. Both
//! use tokio's clock, so they run in real and in simulated time.

pub mod caller;
mod generate;
pub mod server;
mod trace;

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::trace::Replay;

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
    /// Every 6 s one copy stops for this long, and they take turns. Zero on an ordinary day.
    pub pause: Duration,
}

/// What the application does beside its requests. Only simulated days have any.
#[derive(Clone, Copy, Debug, Default)]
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

/// What a request asks of any server that gets it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Order {
    /// Where it is sent.
    pub route: Route,
    /// How long it occupies a worker.
    pub cost: Duration,
}

/// One request of a day.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// When it is sent.
    pub at: Duration,
    /// What it asks for.
    pub order: Order,
    /// Its caller gives up after this time. With gRPC, the call has it as its deadline.
    pub deadline: Option<Duration>,
}

/// Servers, and the requests that they get.
#[derive(Clone, Debug)]
pub struct Day {
    /// They are healthy.
    pub servers: Servers,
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
        let Servers { protocol, copies, capacity, can_cancel, .. } = self.servers;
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
        write!(f, "{cancels}; {} requests, {}", self.requests.len(), self.traits.join(", "))
    }
}
