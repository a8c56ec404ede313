//! One run of a ward, from its start to its end, and what it shares with its node.

use std::{
    io,
    os::fd::RawFd,
    sync::{
        Arc, MutexGuard, OnceLock,
        atomic::{
            AtomicBool, AtomicU32, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request};
use tokio::{
    process::Command,
    runtime::Handle,
    sync::{
        Notify, SetOnce,
        mpsc::{self, UnboundedReceiver, UnboundedSender},
        watch,
    },
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::body::Body;
use wardkeep_process::{
    Group, Guard, PROXY_VARIABLE, Program, Source, child::Child, handover::ProcessState,
    inspect::INSPECTION_TIME, machine::Machine,
};
use wardkeep_proto::{
    Error,
    context::ServedBy,
    cut,
    headers::SERVED_BY,
    outgoing::{Observer, Reply},
    sync::Mutex,
    v1,
};
use wardkeep_server::{error_buffer::ErrorBuffer, peer::Peer, well_formed::Place};

use crate::{
    error::NodeError,
    fatal_requests::{FatalRequests, call_file::Run},
    outgoing::{
        CopyCalls, Registry,
        way_out::{Owner, Port, WayOut},
    },
    overload::{ConfiguredLimits, turns::Turns},
    serving::Offer,
    stall::{Code, Tracked, Tracker},
    utilisation::Utilisation,
    ward::Heartbeat,
};

/// Longest status line of a ward, in bytes.
pub(crate) const MAX_STATUS_BYTES: usize = 512;

/// How long aborted code may take to return before it is abandoned.
pub(crate) const ABORT_TIMEOUT: Duration = Duration::from_millis(250);

/// What all wards of a node have in common.
#[derive(Debug)]
pub(crate) struct Home {
    pub(crate) node: Arc<str>,
    /// The runtime on which the wards' code runs.
    pub(crate) runtime: Handle,
    /// Logs the wards' errors and keeps them for the supervisor.
    pub(crate) error_buffer: ErrorBuffer,
    /// To the ward table. This queue needs no limit: an incarnation sends one event, or a few for each process.
    pub(crate) events: UnboundedSender<WardEvent>,
    /// Stops the programs if the node is killed.
    pub(crate) guard: Arc<Guard>,
    pub(crate) machine: Machine,
    /// Number of threads that abandoned wards still block.
    pub(crate) leaked: AtomicU32,
    /// How busy the runtime of the wards is.
    pub(crate) utilisation: Utilisation,
    /// For handlers that compute for long.
    pub(crate) turns: Arc<Turns>,
    pub(crate) fatal_requests: Arc<FatalRequests>,
    pub(crate) limits: Arc<ConfiguredLimits>,
    /// A supervisor is in charge that has to agree before a copy is replaced because of its results.
    pub(crate) asks_to_replace: AtomicBool,
    /// See [`NodeBuilder::observe`](crate::NodeBuilder::observe).
    pub(crate) observes: bool,
    pub(crate) outgoing: Arc<Registry>,
    /// Set if the program that runs the node has provided a proxy.
    pub(crate) way_out: OnceLock<WayOut>,
    /// Cancelled when the programs are left to a successor.
    pub(crate) handed_over: CancellationToken,
    /// Those that are running. Set by the first one.
    pub(crate) jobs: OnceLock<TaskTracker>,
}

impl Home {
    pub(crate) fn new(
        node: Arc<str>,
        runtime: Handle,
        error_buffer: ErrorBuffer,
        limits: Arc<ConfiguredLimits>,
        observes: bool,
    ) -> (Arc<Self>, UnboundedReceiver<WardEvent>) {
        let (events, reported) = mpsc::unbounded_channel();
        let turns = Turns::new(runtime.metrics().num_workers());
        let home = Self {
            node,
            runtime,
            error_buffer,
            events,
            guard: Arc::default(),
            machine: Machine::default(),
            leaked: AtomicU32::new(0),
            utilisation: Utilisation::default(),
            turns,
            fatal_requests: Arc::default(),
            limits,
            asks_to_replace: AtomicBool::new(false),
            observes,
            outgoing: Arc::default(),
            way_out: OnceLock::new(),
            handed_over: CancellationToken::new(),
            jobs: OnceLock::new(),
        };
        (Arc::new(home), reported)
    }

    /// Takes over what the supervisor says about requests.
    pub(crate) fn obey(&self, mut rules: v1::RequestRules) {
        self.limits.obey(rules.limits.take().unwrap_or_default());
        if self.observes {
            rules.blocked.clear();
        }
        self.fatal_requests.obey(rules);
    }
}

/// Something that happened to a ward without an order.
pub(crate) enum WardEvent {
    Ready(Arc<Incarnation>),
    Ended(Arc<Incarnation>, Ended),
    /// The copies of a program that serves have changed.
    Copies {
        slot: u32,
        copies: Box<v1::Copies>,
        exit: Option<Box<v1::CopyExit>>,
    },
    /// The program in this slot offers these services.
    Offers(u32, Arc<Offer>),
    /// What was left of an old incarnation has ended.
    LeftoverEnded,
}

/// One run of a ward. Its number is never used again for this ward.
///
/// A node may have very many of these, so state that an idle task does not need is created on first use.
#[derive(Debug)]
pub(crate) struct Incarnation {
    pub(crate) home: Arc<Home>,
    pub(crate) ward: Arc<str>,
    pub(crate) number: u64,
    pub(crate) heart: Heartbeat,
    /// Set if its Rust code can stall.
    pub(crate) tracker: Option<Box<Tracker>>,
    pub(crate) slot: u32,
    stopped: AtomicBool,
    /// It is being inspected, and will be stopped then.
    pub(crate) has_stalled: AtomicBool,
    aborted: AtomicBool,
    stopping: Notify,
    parts: OnceLock<Box<LazyParts>>,
}

/// State that is created on first use.
#[derive(Debug)]
struct LazyParts {
    /// Cancelled when the ward is told to stop.
    stop: CancellationToken,
    /// Cancelled when the grace is over.
    abort: CancellationToken,
    work: TaskTracker,
    place: Place,
    calls: Arc<CopyCalls>,
    served_by: HeaderValue,
    panicked: SetOnce<Panicked>,
    /// The requests that it was working on when its grace was over.
    cut_off: OnceLock<Vec<v1::RequestId>>,
    status: Mutex<String>,
    /// The process group of the ward's program, if it has started one.
    program_group: OnceLock<i32>,
    /// The memory of the program and its limit, once it has exceeded that.
    over_memory: SetOnce<(u64, u64)>,
    /// How much longer the program wants its start to take, in milliseconds. 0 if it has asked for nothing
    /// since the last look.
    start_extension: AtomicU64,
    /// The number of the copy that it stands for, or 0. See [`Incarnation::for_copy`].
    copy: u64,
    is_copy_ready: AtomicBool,
}

/// A panic that ends the incarnation.
#[derive(Clone, Debug)]
pub(crate) struct Panicked {
    pub(crate) error: Error,
    pub(crate) traceparent: Option<Arc<str>>,
}

impl Incarnation {
    pub(crate) fn new(
        home: Arc<Home>,
        ward: Arc<str>,
        slot: u32,
        number: u64,
        stall_timeout: Option<Duration>,
        can_stall: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            home,
            ward,
            number,
            heart: Heartbeat::new(stall_timeout),
            tracker: can_stall.then(Box::default),
            slot,
            stopped: AtomicBool::new(false),
            has_stalled: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            stopping: Notify::new(),
            parts: OnceLock::new(),
        })
    }

    /// One that stands for a single copy of a program that gets no calls. The table of wards does not know it.
    pub(crate) fn for_copy(&self, copy: u64) -> Arc<Self> {
        let own = Self::new(self.home.clone(), self.ward.clone(), self.slot, self.number, None, false);
        own.parts_of(copy);
        own
    }

    /// The number of the copy that it stands for, or 0.
    pub(crate) fn copy(&self) -> u64 {
        self.parts.get().map_or(0, |parts| parts.copy)
    }

    /// What the output of one of its copies is marked with.
    pub(crate) fn source(&self, copy: u64) -> Source<'_> {
        Source { ward: &self.ward, incarnation: self.number, copy }
    }

    pub(crate) fn is_copy_ready(&self) -> bool {
        self.parts().is_copy_ready.load(Relaxed)
    }

    fn parts(&self) -> &LazyParts {
        self.parts_of(0)
    }

    fn parts_of(&self, copy: u64) -> &LazyParts {
        self.parts.get_or_init(|| {
            let Home { node, error_buffer, .. } = &*self.home;
            let served_by = ServedBy::new(node.clone(), self.ward.clone(), self.number);
            let name = format!("{node}/{}/{}", self.ward, self.number);
            let calls =
                CopyCalls::new(&self.home.outgoing, self.slot, if copy > 0 { copy } else { self.number });
            Box::new(LazyParts {
                stop: CancellationToken::new(),
                abort: CancellationToken::new(),
                work: TaskTracker::new(),
                place: Place::of_ward(served_by, error_buffer.clone(), calls.clone()),
                calls,
                // Names have no characters that a header could not have.
                served_by: HeaderValue::try_from(name).unwrap_or(HeaderValue::from_static("")),
                panicked: SetOnce::new(),
                cut_off: OnceLock::new(),
                status: Mutex::default(),
                program_group: OnceLock::new(),
                over_memory: SetOnce::new(),
                start_extension: AtomicU64::new(0),
                copy,
                is_copy_ready: AtomicBool::new(false),
            })
        })
    }

    /// Makes code show up if the ward stalls, until the result is dropped.
    pub(crate) fn track(&self, code: impl FnOnce() -> Code) -> Option<Arc<Tracked>> {
        Some(self.tracker.as_ref()?.track(code()))
    }

    /// The error of a ward whose Rust code has stalled, with what it is doing.
    pub(crate) async fn inspect(&self) -> Option<Error> {
        let tracker = self.tracker.as_ref()?;
        // The first stack of a process reads its executable. If that happened in a poll, the poll would seem to block.
        wardkeep_proto::error::Frames::capture();
        let activities = tracker.inspect(Instant::now() + INSPECTION_TIME).await;
        let error = Error::from(NodeError::Stalled(activities.first()?.what.clone()));
        Some(error.of_program(&self.ward, Vec::new()).doing(activities))
    }

    /// Tells the ward table that the ward is ready.
    pub(crate) fn report_ready(self: &Arc<Self>) {
        if self.copy() > 0 {
            self.parts().is_copy_ready.store(true, Relaxed);
            return;
        }
        // Without a table of wards, the node has ended.
        let _ = self.home.events.send(WardEvent::Ready(self.clone()));
    }

    /// Tells the ward's code to stop.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, SeqCst);
        self.stopping.notify_waiters();
        if let Some(parts) = self.parts.get() {
            parts.stop.cancel();
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(SeqCst)
    }

    /// A token that [`Incarnation::stop`] cancels.
    pub(crate) fn stop_token(&self) -> &CancellationToken {
        let token = &self.parts().stop;
        // `stop` sets the flag first and looks for a token second. So either it finds this token, or the flag
        // is seen here.
        if self.is_stopped() {
            token.cancel();
        }
        token
    }

    /// Waits for [`Incarnation::stop`].
    pub(crate) async fn stopped(&self) {
        let woken = self.stopping.notified();
        if !self.is_stopped() {
            woken.await;
        }
    }

    /// Drops the calls in progress, because the grace is over.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, SeqCst);
        let parts = self.parts();
        let _ = parts.cut_off.set(self.home.fatal_requests.unfinished(self.run()));
        parts.abort.cancel();
    }

    /// The requests that it was working on when its grace was over.
    pub(crate) fn cut_off(&self) -> &[v1::RequestId] {
        self.parts.get().and_then(|parts| parts.cut_off.get()).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn run(&self) -> Run {
        Run { ward: self.slot, incarnation: self.number }
    }

    /// Whether [`Incarnation::abort`] was called. Cheaper than asking the token, which takes a lock.
    pub(crate) fn is_aborted(&self) -> bool {
        self.aborted.load(SeqCst)
    }

    /// A token that [`Incarnation::abort`] cancels.
    pub(crate) fn abort_token(&self) -> &CancellationToken {
        &self.parts().abort
    }

    /// Tracks calls and blocking work in progress.
    pub(crate) fn work(&self) -> &TaskTracker {
        &self.parts().work
    }

    /// Whether calls or blocking work are in progress.
    pub(crate) fn has_work(&self) -> bool {
        self.parts.get().is_some_and(|parts| !parts.work.is_empty())
    }

    /// Waits until no calls and no blocking work are in progress. Returns false if that takes too long.
    pub(crate) async fn work_ends_within(&self, limit: Duration) -> bool {
        self.work().close();
        timeout(limit, self.work().wait()).await.is_ok()
    }

    /// Waits until `code` and all calls and blocking work have ended. Until then, they count as a leaked
    /// thread.
    pub(crate) async fn count_leaked(self: Arc<Self>, code: impl Future) {
        self.home.leaked.fetch_add(1, Relaxed);
        drop(code.await);
        self.work().close();
        self.work().wait().await;
        self.home.leaked.fetch_sub(1, Relaxed);
    }

    /// Abandons `code`, calls and blocking work that have not ended in time.
    pub(crate) fn abandon(self: Arc<Self>, code: impl Future + Send + 'static) -> Ended {
        let leftover = Some(self.count_leaked(code).boxed());
        Ended { leftover, ..Ended::new(v1::ExitKind::Abandoned) }
    }

    /// Where the errors of this incarnation's calls occur.
    pub(crate) fn place(&self) -> &Place {
        &self.parts().place
    }

    /// The calls that its code or its program makes. Each copy of a program that serves has its own.
    pub(crate) fn calls(&self) -> &Arc<CopyCalls> {
        &self.parts().calls
    }

    /// Starts a process, with the address for its own calls if it is to have one. For `socket`, see [`ProcessState::socket`].
    pub(crate) fn start_process(
        &self,
        program: &Program,
        calls: &Arc<CopyCalls>,
        mut command: Command,
        socket: Option<RawFd>,
    ) -> io::Result<(Child, Group, Option<Port>)> {
        // Earlier kills are not about this process.
        self.home.machine.kills();
        let port = self.open_way_out(program, calls, None);
        command.envs(port.as_ref().map(|port| (PROXY_VARIABLE, port.address.to_string())));
        let (child, group) = Child::start(&self.home.guard, self.slot, command)?;
        child.state.lock().socket = socket;
        child.state.lock().way_out = port.as_ref().map(|port| port.listener);
        Ok((child, group, port))
    }

    /// The same for a process that a predecessor has started.
    pub(crate) fn adopt_process(
        &self,
        program: &Program,
        calls: &Arc<CopyCalls>,
        mut state: ProcessState,
    ) -> (Child, Group, Option<Port>) {
        let port = state.way_out.and_then(|listener| self.open_way_out(program, calls, Some(listener)));
        state.way_out = port.as_ref().map(|port| port.listener);
        let (child, group) = Child::adopt(&self.home.guard, self.slot, state);
        (child, group, port)
    }

    fn open_way_out(
        &self,
        program: &Program,
        calls: &Arc<CopyCalls>,
        inherited: Option<RawFd>,
    ) -> Option<Port> {
        let user = program.user_of_way_out()?;
        let is_other_user = !Peer::User(user).is_own();
        let owner = Owner { ward: self.ward.clone(), user, is_other_user, calls: calls.clone() };
        let opened = self.home.way_out.get()?.open(owner, inherited, &self.home.runtime);
        opened
            .inspect_err(
                |error| tracing::warn!(ward = %self.ward, "it starts without {}: {error}", PROXY_VARIABLE),
            )
            .ok()
    }

    /// Adds the header that tells callers what answered.
    pub(crate) fn sign(&self, headers: &mut HeaderMap) {
        headers.insert(SERVED_BY, self.parts().served_by.clone());
    }

    pub(crate) fn set_status(&self, status: String) {
        let mut status = wardkeep_server::secrets::hidden(status);
        cut(&mut status, MAX_STATUS_BYTES);
        *self.parts().status.lock() = status;
    }

    /// The status line that the ward has set, if any.
    pub(crate) fn status(&self) -> Option<MutexGuard<'_, String>> {
        self.parts.get().map(|parts| parts.status.lock())
    }

    /// Ends the incarnation because of a panic. Only the first one counts.
    pub(crate) fn crash(&self, panicked: Panicked) {
        let _ = self.parts().panicked.set(panicked);
    }

    /// Waits for [`Incarnation::crash`].
    pub(crate) async fn crashed(&self) -> Panicked {
        self.parts().panicked.wait().await.clone()
    }

    pub(crate) fn set_program_group(&self, group: i32) {
        let _ = self.parts().program_group.set(group);
    }

    /// The process group of the ward's program, if it has started one.
    pub(crate) fn program_group(&self) -> Option<i32> {
        self.parts.get()?.program_group.get().copied()
    }

    /// Has the program stopped because it uses more memory than its limit.
    pub(crate) fn exceeds_memory(&self, used: u64, limit: u64) {
        let _ = self.parts().over_memory.set((used, limit));
    }

    /// Waits for [`Incarnation::exceeds_memory`].
    pub(crate) async fn over_memory(&self) -> (u64, u64) {
        *self.parts().over_memory.wait().await
    }

    /// Records that the start of the program takes this much longer, from now on.
    pub(crate) fn extend_start(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.parts().start_extension.store(millis, Relaxed);
    }

    /// Takes the time that the program asked for last, if any.
    pub(crate) fn take_start_extension(&self) -> Option<Duration> {
        let millis = self.parts.get()?.start_extension.swap(0, Relaxed);
        (millis > 0).then(|| Duration::from_millis(millis))
    }
}

/// For task wards, so that one that makes no calls needs no memory for them.
impl Observer for Incarnation {
    fn observe(
        self: Arc<Self>,
        request: Request<Body>,
        is_stream: bool,
        send: &dyn Fn(Request<Body>) -> Reply,
    ) -> Reply {
        self.calls().clone().observe(request, is_stream, send)
    }
}

/// The order to stop an incarnation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StopOrder {
    pub(crate) grace: Duration,
    /// It has stalled. It is inspected first, and ends with the result as its error.
    pub(crate) stalled: bool,
}

impl StopOrder {
    /// Inspects the incarnation if it has stalled. Returns the result, and what is left of the grace: at least half.
    pub(crate) async fn begin(
        self,
        inspection: impl Future<Output = Option<Error>>,
    ) -> (Option<Error>, Duration) {
        if !self.stalled {
            return (None, self.grace);
        }
        let begun = Instant::now();
        (inspection.await, self.grace - begun.elapsed().min(self.grace / 2))
    }
}

/// Tells an incarnation to stop. `None` until then.
pub(crate) type StopSignal = watch::Receiver<Option<StopOrder>>;

/// Waits for the order to stop.
pub(crate) async fn stop_order(signal: &mut StopSignal) -> StopOrder {
    // Without a table of wards, the node has ended.
    signal.wait_for(Option::is_some).await.ok().and_then(|order| *order).unwrap_or_default()
}

/// How an incarnation ended.
#[derive(Default)]
pub(crate) struct Ended {
    pub(crate) kind: v1::ExitKind,
    pub(crate) error: Option<Error>,
    /// A program has outlasted its grace, or a task has returned an error at its stop. That is no crash, but it may have lost work.
    pub(crate) unclean_stop: Option<Error>,
    /// The kernel has killed a program for lack of memory.
    pub(crate) is_out_of_memory: bool,
    pub(crate) traceparent: Option<Arc<str>>,
    /// Completes when nothing of the incarnation runs any more: calls that may still finish, or a blocked
    /// thread.
    pub(crate) leftover: Option<BoxFuture<'static, ()>>,
}

impl Ended {
    pub(crate) fn new(kind: v1::ExitKind) -> Self {
        Self { kind, ..Self::default() }
    }

    /// The stall is the cause, even if the stop has led to another error.
    pub(crate) fn after(self, stall: Option<Error>) -> Self {
        if stall.is_some() {
            self.error.iter().chain(&self.unclean_stop).for_each(Error::log);
        }
        Self { error: stall.or(self.error), ..self }
    }

    pub(crate) fn with_error(mut self, error: Error) -> Self {
        self.error = Some(error);
        self
    }
}
