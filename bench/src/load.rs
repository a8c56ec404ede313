//! Makes calls, many at a time or one by one, and measures what they cost the client.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use tokio::{runtime::Runtime, task::JoinSet};
use tonic::{
    body::Body,
    client::GrpcService,
    codegen::{Body as HttpBody, Bytes, StdError},
    transport::Channel,
};
use wardkeep_client::Replicated;

use crate::{
    echo::{EchoClient, Layout, Words},
    machine,
};

/// A channel that generated clients can use.
pub trait ClientChannel:
    GrpcService<Body, Future: Send, ResponseBody: HttpBody<Data = Bytes, Error: Into<StdError> + Send> + Send>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl ClientChannel for Channel {}
impl ClientChannel for Replicated {}

/// A client process: a runtime of its own, and channels that are used in turn.
pub struct Caller<W> {
    layout: Layout,
    runtime: Runtime,
    clients: Vec<EchoClient<W>>,
}

/// What a series of calls took.
#[derive(Clone, Copy)]
pub struct Load {
    pub calls: f64,
    pub seconds: f64,
    /// CPU time of this process, in seconds.
    pub cpu: f64,
}

impl<W: ClientChannel> Caller<W> {
    /// Creates a client. `open` is called within its runtime, where the connections will live.
    pub fn new(layout: Layout, open: impl FnOnce() -> Vec<W>) -> Self {
        let runtime = layout.runtime();
        let clients = {
            let _entered = runtime.enter();
            open().into_iter().map(EchoClient::new).collect()
        };
        Self { layout, runtime, clients }
    }

    /// Runs a future on the client's runtime, in a thread with its layout.
    pub fn run<T: Send>(&self, work: impl Future<Output = T> + Send) -> T {
        let runtime = &self.runtime;
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || {
                self.layout.bind();
                runtime.block_on(work)
            });
            thread.join().expect("the task does not panic")
        })
    }

    /// Makes one successful call on every channel. While other clients had their turn, this runtime did not
    /// run, and servers may have closed its connections.
    pub fn wake(&self) {
        self.run(async {
            for client in &self.clients {
                let mut client = client.clone();
                while client.say(words(0)).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        });
    }

    /// Keeps this many calls in flight (a closed loop).
    pub fn closed(&self, at_a_time: usize, lasts: Duration) -> Load {
        self.wake();
        let before = machine::cpu_seconds();
        let (calls, seconds) = self.run(async {
            let begin = Instant::now();
            let mut callers = JoinSet::new();
            for n in 0..at_a_time {
                let mut client = self.clients[n % self.clients.len()].clone();
                callers.spawn(async move {
                    let mut calls = 0.0;
                    while begin.elapsed() < lasts {
                        say(&mut client, 0).await;
                        calls += 1.0;
                    }
                    calls
                });
            }
            let calls: f64 = callers.join_all().await.into_iter().sum();
            (calls, begin.elapsed().as_secs_f64())
        });
        Load { calls, seconds, cpu: machine::cpu_seconds() - before }
    }

    /// Makes one call after another, with a pause before each. Returns the times in microseconds, sorted.
    pub fn one_by_one(&self, lasts: Duration, pause: Duration) -> (Vec<f64>, Load) {
        self.wake();
        let before = machine::cpu_seconds();
        let begin = Instant::now();
        let mut took = self.run(async {
            let mut client = self.clients[0].clone();
            let mut took = Vec::new();
            while begin.elapsed() < lasts {
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                took.push(timed(&mut client, 0).await);
            }
            took
        });
        let load = Load {
            calls: took.len() as f64,
            seconds: begin.elapsed().as_secs_f64(),
            cpu: machine::cpu_seconds() - before,
        };
        took.sort_by(f64::total_cmp);
        (took, load)
    }

    /// Makes these calls, one after another. Returns the time of each in microseconds.
    pub fn each(&self, calls: std::ops::Range<u64>) -> Vec<f64> {
        self.run(async {
            let mut client = self.clients[0].clone();
            let mut took = Vec::new();
            for call in calls {
                took.push(timed(&mut client, call).await);
            }
            took
        })
    }

    /// Makes this many calls, one after another.
    pub fn times(&self, calls: u64) {
        self.each(0..calls);
    }
}

pub async fn timed<W: ClientChannel>(client: &mut EchoClient<W>, call: u64) -> f64 {
    let begin = Instant::now();
    say(client, call).await;
    begin.elapsed().as_nanos() as f64 / 1_000.0
}

async fn say<W: ClientChannel>(client: &mut EchoClient<W>, call: u64) {
    client.say(words(call)).await.expect("the call succeeds");
}

fn words(call: u64) -> Words {
    Words { text: vec![7; 100], call }
}

/// A percentile of sorted values.
pub fn percentile(sorted: &[f64], percent: usize) -> f64 {
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}
