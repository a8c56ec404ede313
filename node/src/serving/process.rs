//! Runs one copy: starts it, checks it, lets it finish its calls, and stops it.

use std::{
    io,
    net::{Ipv4Addr, TcpListener},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    net::TcpSocket,
    process::Child,
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use wardkeep_proto::v1::ExitKind;
use wardkeep_server::upstream::Settings as HttpSettings;
use wardkeep_steward::WardSpec;

use super::{
    copies::Worker,
    frozen, offer,
    upstream::{Address, Fault, Upstream},
};
use crate::{
    error::NodeError,
    outgoing::CopyCalls,
    process::{
        Group, Kept, LastWords, Listen, Probe, Program, Protocol, Release, Serve, Socket, StartError,
        Started, Tail, inspect, output,
    },
    ward::{
        Ended, Incarnation, Route,
        process::{FailureReport, Running},
    },
};

/// Pause between two checks of a ready copy. A check that takes longer counts as failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between two looks at a copy that starts, or finishes its calls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A check that has had no answer for this long is given up, and made again.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// A copy that has been ready is replaced if it accepts no connections for this long.
const UNREACHABLE_FOR: Duration = Duration::from_secs(5);

/// A program may open other ports first, for metrics for example. After this time, they look like a mistake.
const WRONG_PORT_AFTER: Duration = Duration::from_secs(3);

/// Time to exit for a copy whose calls have used up its grace.
const LAST_MOMENT: Duration = Duration::from_secs(1);

/// A copy is not replaced for its `max_memory` before it has been ready for this long.
const MIN_AGE_AT_LIMIT: Duration = Duration::from_secs(10);

/// An incarnation of a program that serves.
pub(crate) struct Run {
    pub(super) incarnation: Arc<Incarnation>,
    program: Arc<Program>,
    pub(super) release: Kept,
    pub(super) serve: Serve,
    pub(super) spec: Arc<WardSpec>,
    pub(super) route: Arc<Route>,
    tail: Arc<Tail>,
}

/// Tells a copy to end. All times count from `since`.
#[derive(Clone, Copy)]
pub(super) struct Leave {
    pub(super) since: Instant,
    /// Time for streams to end, and then for the process.
    pub(super) grace: Duration,
    /// Time for other calls.
    pub(super) patience: Duration,
    /// One of its calls has exceeded the stall timeout.
    pub(super) is_stuck: bool,
}

type Orders = watch::Receiver<Option<Leave>>;

/// Keeps an address for a copy.
type Reservation = Box<dyn Send>;

impl Run {
    pub(crate) fn new(
        incarnation: Arc<Incarnation>,
        program: Arc<Program>,
        release: Kept,
        spec: Arc<WardSpec>,
        route: Arc<Route>,
        tail: Arc<Tail>,
    ) -> Arc<Self> {
        let serve = program.serve.clone().unwrap_or_default();
        Arc::new(Self { incarnation, program, release, serve, spec, route, tail })
    }

    /// Why a copy has to be replaced, if it has to.
    pub(super) fn worn_out(&self, memory: u64, calls: u64, age: Duration) -> Option<String> {
        // If the limit is too low for a new copy, that must not keep the machine busy with starts.
        let limit = self.program.max_memory.filter(|limit| memory > *limit && age >= MIN_AGE_AT_LIMIT);
        let over = limit
            .map(|limit| NodeError::OverMemory { program: "it".into(), used: memory, limit }.to_string());
        over.or_else(|| self.serve.recycle.reason(memory, calls, age))
    }

    fn failure(&self) -> FailureReport<'_> {
        FailureReport { program: &self.program, incarnation: &self.incarnation }
    }

    fn not_serving(&self, what: String, output: LastWords) -> Ended {
        let error = NodeError::NotServing { program: self.program.name(), what };
        Ended::new(ExitKind::Failed).with_error(self.failure().with_output(error.into(), output))
    }

    fn reserve(&self, program: &Program) -> io::Result<(Address, Reservation)> {
        // Most HTTP servers know `PORT`, and no socket.
        let wants_port = program.mentions("{port}") || program.is_http() && !program.mentions("{socket}");
        Ok(match self.serve.listen {
            Listen::Socket if !wants_port => {
                // Its folder is private, and is cleaned up even if the node is killed.
                let neighbour = Socket::open_private()?;
                let path = neighbour.path().with_file_name("grpc");
                if let Some((user, folder)) = program.user.as_ref().zip(path.parent()) {
                    std::os::unix::fs::chown(folder, Some(user.uid), Some(user.gid))?;
                }
                (Address::Unix(path), Box::new(neighbour))
            }
            Listen::Socket | Listen::Port => {
                // The program can bind this port, but the system gives it to nobody else.
                let socket = TcpSocket::new_v4()?;
                socket.set_reuseaddr(true)?;
                socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
                (Address::Tcp(socket.local_addr()?), Box::new(socket))
            }
            Listen::Fixed(address) => {
                // gRPC's core binds with SO_REUSEPORT, and would share the calls with whoever is there already.
                TcpListener::bind(address)
                    .map_err(|error| io::Error::other(format!("{address}: {error}")))?;
                (Address::Tcp(address), Box::new(()))
            }
        })
    }

    /// Starts a copy. The future runs it to its end, and notifies `changed` when it is ready or has other services.
    pub(super) fn start(
        self: Arc<Self>,
        number: u64,
        orders: Orders,
        changed: Arc<Notify>,
    ) -> Result<(Arc<Worker>, BoxFuture<'static, Ended>), Ended> {
        let (program, release) = match self.release.get() {
            Some(release) => (release.program(&self.program), release.clone()),
            None => {
                let program = self
                    .program
                    .resolved_for_start(&self.incarnation.ward)
                    .map_err(|error| self.failure().start_failed(error))?;
                let release = Arc::new(Release::of(&program));
                (program, release)
            }
        };
        let is_substitute = self.release.get().is_some() && !release.is_intact();
        let marks = if is_substitute { Release::of(&program).marks() } else { release.marks() };
        let origin = Started { generation: self.release.clone(), release, marks, at: Instant::now() };
        let settings = offer::Settings::of(&program);
        let (address, reservation) = self.reserve(&program).map_err(|error| {
            self.not_serving(format!("has nowhere to listen: {error}"), LastWords::default())
        })?;
        let program = program.env("WARDKEEP_ADDRESS", address.to_string());
        let program = match &address {
            Address::Unix(path) => {
                program.filled("{socket}", &path.to_string_lossy()).env("WARDKEEP_SOCKET", path)
            }
            Address::Tcp(address) => {
                program.env("PORT", "{port}").filled("{port}", &address.port().to_string())
            }
        };
        let outgoing = CopyCalls::new(&self.incarnation.home.outgoing, self.incarnation.slot, number);
        let mut command = program.command(None);
        let way_out = self.incarnation.open_way_out(&program, &outgoing, &mut command);
        let started = self.incarnation.home.guard.start(command);
        let (child, group) =
            started.map_err(|error| self.failure().start_failed(StartError::new(&program, error)))?;
        let worker =
            Worker::new(number, group.id().as_raw(), upstream_of(&program, address), origin, outgoing);
        let copy = Process { run: self, settings, worker: worker.clone(), changed };
        Ok((worker, copy.run(child, group, orders).inspect(|_| drop((reservation, way_out))).boxed()))
    }
}

fn upstream_of(program: &Program, address: Address) -> Upstream {
    if !program.is_http() {
        return Upstream::new(address);
    }
    let probe = program.probe.as_ref().and_then(Probe::http_path).cloned();
    Upstream::of_http(address, HttpSettings { is_http2: program.protocol == Protocol::Http2, probe })
}

struct Process {
    run: Arc<Run>,
    settings: offer::Settings,
    worker: Arc<Worker>,
    changed: Arc<Notify>,
}

impl Process {
    fn source(&self) -> output::Source<'_> {
        let Incarnation { ward, number, .. } = &*self.run.incarnation;
        output::Source { ward, incarnation: *number, copy: self.worker.number }
    }

    async fn run(self, mut child: Child, group: Group, orders: Orders) -> Ended {
        let Run { program, incarnation, tail, spec, .. } = &*self.run;
        let mut output = output::read_both(&mut child, self.source(), tail);
        let mut running = Running { program, incarnation, child, group, socket: None };
        // The time that it has to exit, and its failure.
        let mut has_to_end = Box::pin(async {
            let what = tokio::select! {
                what = self.watch() => what,
                left = self.leave(orders.clone()) => match left {
                    Some(grace) => {
                        self.worker.upstream.http.iter().for_each(|http| http.close_idle());
                        return (grace, None);
                    }
                    None => format!("was stuck on a call for {:?}", spec.stall_timeout.unwrap_or_default()),
                },
            };
            let failure = self.explain(what).await;
            // The other calls of a copy that is stuck may still end well.
            while orders.borrow().is_some_and(|leave| leave.is_stuck && !self.is_drained(leave)) {
                sleep(POLL_INTERVAL).await;
            }
            // It may well hang, and callers wait for it.
            (Duration::ZERO, Some(failure))
        });
        let ended = loop {
            tokio::select! {
                status = running.child.wait() => {
                    running.finish(output).await;
                    break self.run.failure().classify_exit(status, || tail.last_words(self.source()));
                }
                () = &mut output => {}
                (grace, failure) = &mut has_to_end => {
                    let stopped = running.stop(grace, &mut watch::channel(None).1, output).await;
                    break Ended { leftover: stopped.leftover, ..failure.unwrap_or(Ended::new(stopped.kind)) };
                }
            }
        };
        self.worker.state().unhealthy.get_or_insert((Fault::Closed, Instant::now()));
        // Its calls are about to notice, and to record which requests it has lost.
        for _ in 0..25 {
            if !self.worker.state().calls.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        }
        ended
    }

    /// Checks the copy again and again. Returns what is wrong when it has to be stopped.
    async fn watch(&self) -> String {
        let limits = async {
            // Counted in steps, so that time in which the node itself was frozen is left out.
            let (step, mut lasted) = (CHECK_INTERVAL / 10, Duration::ZERO);
            loop {
                sleep(step).await;
                let state = self.worker.state();
                let Some((fault, since)) = &state.unhealthy else { continue };
                lasted = since.elapsed().min(lasted + step);
                let limit = match fault {
                    _ if state.offer.is_none() => self.run.spec.start_timeout,
                    Fault::NotListening(_) | Fault::NotHttp2 | Fault::ClosesConnections
                        if state.calls.is_empty() =>
                    {
                        Some(UNREACHABLE_FOR)
                    }
                    _ => self.run.spec.pulse_timeout,
                };
                // A check needs a free handler, and a program may say that it is not serving while a dependency is away.
                let may_wait = state.offer.is_some() && matches!(fault, Fault::Silent | Fault::NotReady(_));
                if may_wait
                    && limit.is_some_and(|limit| lasted >= limit / 2 && self.worker.outgoing.excuse(limit))
                {
                    lasted = Duration::ZERO;
                }
                if let Some(limit) = limit.filter(|limit| lasted >= *limit) {
                    return format!("was stopped after {limit:?}, because it {fault}");
                }
            }
        };
        tokio::select! {
            what = limits => what,
            lasted = frozen::watch(&self.worker, || self.run.route.record.rules.load().replace_frozen) => {
                // Even SIGKILL may not reach it.
                self.worker.upstream.close();
                format!("was frozen: it has neither answered nor used the processor for {lasted:?}")
            }
            never = self.check() => match never {},
        }
    }

    async fn check(&self) -> std::convert::Infallible {
        let (started, probe) = (Instant::now(), self.run.program.probe.as_ref());
        let (interval, patience) =
            probe.map_or((CHECK_INTERVAL, CHECK_INTERVAL), |it| (it.interval, it.timeout));
        let unhealthy = |fault| {
            let mut state = self.worker.state();
            let since = state.unhealthy.take().map_or_else(Instant::now, |(_, since)| since);
            state.unhealthy = Some((fault, since));
        };
        loop {
            // A new connection, as the next call may need one. It runs on the control loop's runtime: that of the
            // calls may be stuck.
            let upstream = Upstream::new(self.worker.upstream.address.clone());
            let known = self.worker.state().offer.clone();
            let mut asked = match &self.worker.upstream.http {
                Some(http) => offer::ask_http(http, &self.run.route, known.clone()).boxed(),
                None => offer::ask(&upstream, &self.settings, known.clone()).boxed(),
            };
            let mut answer = timeout(patience, &mut asked).await;
            if answer.is_err() {
                unhealthy(Fault::Silent);
                answer = timeout(CHECK_TIMEOUT, &mut asked).await;
            }
            match answer.unwrap_or(Err(Fault::Silent)) {
                Ok(offer) => {
                    if known.is_none_or(|known| !Arc::ptr_eq(&known, &offer)) {
                        self.changed.notify_one();
                    }
                    let mut state = self.worker.state();
                    (state.offer, state.unhealthy) = (Some(offer), None);
                }
                Err(fault @ Fault::NotListening(_))
                    if known.is_none() && started.elapsed() > WRONG_PORT_AFTER =>
                {
                    unhealthy(self.wrong_port().await.unwrap_or(fault));
                }
                Err(fault) => unhealthy(fault),
            }
            let is_ready = self.worker.state().offer.is_some();
            sleep(if is_ready {
                interval
            } else {
                (started.elapsed() / 10).clamp(POLL_INTERVAL, CHECK_INTERVAL)
            })
            .await;
        }
    }

    async fn wrong_port(&self) -> Option<Fault> {
        let (group, expected) = (self.worker.group, &self.worker.upstream.address);
        let port = *spawn_blocking(move || inspect::ports(group)).await.ok()?.first()?;
        Some(Fault::WrongPort { port, expected: expected.to_string() })
    }

    /// Makes the error of a copy that does not work, with its last output and what it is doing.
    async fn explain(&self, what: String) -> Ended {
        let Run { tail, program, spec, .. } = &*self.run;
        let output = tail.last_words(self.source());
        let found = inspect::program(self.worker.group, program, tail, self.source(), spec.grace).await;

        let ended = self.run.not_serving(what + &found.at, output);
        Ended { error: ended.error.map(|error| error.doing(found.activities)), ..ended }
    }

    /// Waits for the order to leave, and then for the last calls. Returns how long the process may take to exit, or
    /// `None` as soon as it is found to be stuck.
    async fn leave(&self, mut orders: Orders) -> Option<Duration> {
        loop {
            let Ok(Some(leave)) = orders.wait_for(Option::is_some).await.map(|leave| *leave) else {
                return Some(Duration::ZERO);
            };
            if leave.is_stuck {
                return None;
            }
            if self.is_drained(leave) {
                return Some(
                    leave.grace.saturating_sub(leave.since.elapsed()).max(leave.grace.min(LAST_MOMENT)),
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether all calls have ended, or have had their time.
    fn is_drained(&self, Leave { since, grace, patience, .. }: Leave) -> bool {
        self.worker
            .state()
            .calls
            .values()
            .all(|call| since.elapsed() >= if call.streams { grace } else { patience })
    }
}
