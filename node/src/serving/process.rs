//! Starts and stops a copy that is a process.

use std::{
    io,
    net::{Ipv4Addr, TcpListener},
    os::fd::AsRawFd,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use prost::Message as _;
use tokio::{
    net::TcpSocket,
    sync::{Notify, watch},
    time::{Instant, sleep},
};
use wardkeep_process::{
    Group, Kept, LastWords, Listen, Program, Release, Socket, StartError, Started,
    child::Child,
    confine,
    handover::{CopyState, millis_ago},
    inspect, oom_score, output,
};
use wardkeep_server::upgrade::files;

use super::{
    checks::{Checks, POLL_INTERVAL},
    copies::{Endpoint, Place},
    health::Event,
    offer,
    run::{Launched, Orders, Run},
    size,
    upstream::{Address, Fault},
};
use crate::{
    outgoing::CopyCalls,
    ward::{
        Ended,
        process::{Begun, Running},
    },
};

/// Keeps an address for a copy.
type Reservation = Option<Box<dyn AsRawFd + Send>>;

impl Run {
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
                (Address::Unix(path), Some(Box::new(neighbour)))
            }
            Listen::Socket | Listen::Port => {
                // The program can bind this port, but the system gives it to nobody else.
                let socket = TcpSocket::new_v4()?;
                socket.set_reuseaddr(true)?;
                socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
                (Address::tcp(socket.local_addr()?), Some(Box::new(socket)))
            }
            Listen::Fixed(address) => {
                // gRPC's core binds with SO_REUSEPORT, and would share the calls with whoever is there already.
                TcpListener::bind(address)
                    .map_err(|error| io::Error::other(format!("{address}: {error}")))?;
                (Address::tcp(address), None)
            }
        })
    }

    pub(super) fn start_process(
        self: Arc<Self>,
        number: u64,
        is_newcomer: bool,
        orders: Orders,
        changed: Arc<Notify>,
    ) -> Result<Launched, Ended> {
        // Nobody has asked for what a link leads to now.
        let before_move = || self.last_ready.load_full().filter(|it| it.has_moved() && it.is_intact());
        let (mut program, release) = match self.release.get().cloned().or_else(before_move) {
            Some(release) => (release.program(&self.program), release),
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
        if self.release.get().is_some() && !is_substitute {
            release.pin(&mut program);
        }
        let origin = Started { generation: self.release.clone(), release, marks, at: Instant::now() };
        if program.is_background() {
            let own = self.incarnation.for_copy(number);
            return Ok(self.run_in_background(Begun::start(&program, &own)?, own, origin, orders, changed));
        }

        let machine = &self.incarnation.home.machine;
        program.oom_score =
            if is_newcomer { Some(oom_score::OF_NEWCOMER) } else { oom_score::usual(machine) };
        let settings = offer::Settings::of(&program);
        let (address, reservation) = self.reserve(&program).map_err(|error| {
            self.not_serving(program.name(), format!("has nowhere to listen: {error}"), LastWords::default())
        })?;
        let program = program.env("WARDKEEP_ADDRESS", address.to_string());
        let program = match &address {
            Address::Unix(path) => {
                program.filled("{socket}", &path.to_string_lossy()).env("WARDKEEP_SOCKET", path)
            }
            Address::Container(..) => program,
            Address::Tcp(address) => {
                program.env("PORT", "{port}").filled("{port}", &address.load().port().to_string())
            }
        };
        let outgoing = CopyCalls::new(&self.incarnation.home.outgoing, self.incarnation.slot, number);
        let socket = reservation.as_ref().map(|socket| socket.as_raw_fd());
        let started = self.incarnation.start_process(&program, &outgoing, program.command(None), socket);
        let (child, group, way_out) =
            started.map_err(|error| self.failure().start_failed(StartError::new(&program, error)))?;
        let id = group.id().as_raw();
        let endpoint = Endpoint::new(Place::Group(id), self.upstream(address), origin, outgoing);
        let copy = Process {
            checks: Checks { run: self, settings, endpoint: endpoint.clone(), changed },
            group: id,
        };
        Ok((endpoint, copy.run(child, group, orders).inspect(|_| drop((reservation, way_out))).boxed()))
    }

    pub(super) fn adopt_process(
        self: Arc<Self>,
        state: CopyState,
        orders: Orders,
        changed: Arc<Notify>,
    ) -> Launched {
        let release = Arc::new(Release::decode(&*state.release).unwrap_or_default());
        let program = release.program(&self.program);
        let generation = if state.is_current { self.release.clone() } else { Kept::default() };
        let origin = Started { generation, release, marks: state.marks, at: millis_ago(state.age_ms) };
        if program.is_background() {
            let own = self.incarnation.for_copy(state.number);
            let begun = Begun::adopt(&program, &own, state.process, state.offer.is_some());
            return self.run_in_background(begun, own, origin, orders, changed);
        }

        let socket = state.process.socket;
        let (address, reservation): (_, Reservation) = match state.address.parse() {
            Ok(address) => (Address::tcp(address), socket.and_then(files::take).map(|it| Box::new(it) as _)),
            Err(_) => {
                let path = state.address.trim_start_matches("unix:");
                (Address::Unix(path.into()), socket.and_then(Socket::adopt).map(|it| Box::new(it) as _))
            }
        };

        let id = state.process.pid;
        let outgoing = CopyCalls::new(&self.incarnation.home.outgoing, self.incarnation.slot, state.number);
        let (child, group, way_out) = self.incarnation.adopt_process(&program, &outgoing, state.process);
        let endpoint = Endpoint::new(Place::Group(id), self.upstream(address), origin, outgoing);
        if let Some(offer) = state.offer {
            endpoint.upstream.http.iter().for_each(|http| http.assume_loaded());
            let mut known = endpoint.state();
            known.set_ready(Arc::new(offer::Offer::take_over(offer)));
            known.total_calls = state.calls;
            known.has_answered = state.has_answered;
            known.predecessor = state.sessions_of;
        }

        let checks = Checks {
            run: self,
            settings: offer::Settings::of(&program),
            endpoint: endpoint.clone(),
            changed,
        };
        let copy = Process { checks, group: id };
        (endpoint, copy.run(child, group, orders).inspect(|_| drop((reservation, way_out))).boxed())
    }
}

/// A copy that is a process group.
struct Process {
    checks: Checks,
    group: i32,
}

impl Process {
    async fn run(self, mut child: Child, group: Group, orders: Orders) -> Ended {
        let Run { program, incarnation, tail, spec, .. } = &*self.checks.run;
        let mut output = output::read_both(&mut child, self.checks.source(), tail);
        let mut running = Running { program, incarnation, child, group, socket: None };
        // The time that it has to exit, and its failure.
        let mut has_to_end = Box::pin(async {
            let what = tokio::select! {
                what = self.watch() => what,
                left = self.checks.leave(orders.clone()) => match left {
                    Some(grace) => {
                        self.checks.endpoint.upstream.http.iter().for_each(|http| http.close_idle());
                        return (grace, None);
                    }
                    None => format!("was stuck on a call for {:?}", spec.stall_timeout.unwrap_or_default()),
                },
            };
            let failure = self.explain(what).await;
            // The other calls of a copy that is stuck may still end well.
            while orders.borrow().is_some_and(|leave| leave.is_stuck && !self.checks.is_drained(leave)) {
                sleep(POLL_INTERVAL).await;
            }
            // It may well hang, and callers wait for it.
            (Duration::ZERO, Some(failure))
        });
        let ended = loop {
            tokio::select! {
                status = running.child.wait() => {
                    self.checks.endpoint.state().died_at = Some(Instant::now());
                    let daemon = running.stop_daemon(spec.grace).await;
                    running.finish(output).await;
                    break self.checks.run.failure().classify_exit_with(daemon, status, || tail.last_words(self.checks.source()));
                }
                () = &mut output => {}
                (grace, failure) = &mut has_to_end => {
                    let stopped = running.stop(grace, &mut watch::channel(None).1, output, || tail.last_words(self.checks.source())).await;
                    break match failure {
                        Some(failure) => Ended { leftover: stopped.leftover, ..failure },
                        None => stopped,
                    };
                }
            }
        };
        self.checks.endpoint.state().has_exited = ended.leftover.is_none();
        if self.checks.endpoint.state().health.failed_checks().is_none() {
            self.checks.endpoint.note(Event::CheckFailed(Fault::Closed));
        }
        // Its calls are about to notice, and to record which requests it has lost.
        for _ in 0..25 {
            if !self.checks.endpoint.state().calls.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        }
        ended
    }

    /// Checks the copy again and again. Returns what is wrong when it has to be stopped.
    async fn watch(&self) -> String {
        tokio::select! {
            what = self.checks.exceeds_limit() => format!("was stopped {what}"),
            what = self.checks.is_frozen() => what,
            never = self.checks.repeat() => never,
            never = self.confine_port() => never,
            never = size::follow(&self.checks.endpoint, self.group, &self.checks.run.incarnation.home.machine) => never,
        }
    }

    /// A fixed address is the owner's own choice.
    async fn confine_port(&self) -> ! {
        let Checks { run, endpoint, .. } = &self.checks;
        let is_ours = !run.program.has_open_port && !matches!(run.serve.listen, Listen::Fixed(_));
        match &endpoint.upstream.address {
            Address::Tcp(address) if is_ours => {
                let is_ready = || endpoint.state().offer.is_some();
                let note = |problem| endpoint.state().open_port = problem;
                confine::keep_on_loopback(address.load().port(), self.group, is_ready, note).await
            }
            _ => std::future::pending().await,
        }
    }

    /// Makes the error of a copy that does not work, with its last output and what it is doing.
    async fn explain(&self, what: String) -> Ended {
        let Run { tail, program, spec, .. } = &*self.checks.run;
        let output = tail.last_words(self.checks.source());
        let found = inspect::program(self.group, program, tail, self.checks.source(), spec.grace).await;

        let ended = self.checks.run.not_serving(program.name(), what + &found.at, output);
        Ended { error: ended.error.map(|error| error.doing(found.activities)), ..ended }
    }
}
