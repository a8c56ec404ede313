//! The processes of a ward as its calls see them: which take calls, and how busy each is.
//!
//! [`choice`] says which copy gets a call, and its [`lease`] counts it there. [`assets`] finds an asset at another release.

mod assets;
mod choice;
mod lease;
mod turns;
mod workers;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{
        Arc, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use chrono::{DateTime, Utc};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use wardkeep_balance::endpoint::MemberHealth;
use wardkeep_proto::{
    affinity::{self, Affinity, BadSessions},
    duration,
    sync::Mutex,
    v1,
};
use wardkeep_steward::Siblings;
use wardkeep_transport::line::Line;

pub(super) use self::{
    lease::Lease,
    turns::{Choice, Turn},
};
use wardkeep_process::{
    ProcessStats, Standings, Started, Usage,
    containers::{Container, Engine, same_run},
};

use super::{
    avoidance::{Avoidance, Tests},
    health::{Event, Health},
    offer::Offer,
    pages::Pages,
    upstream::{Fault, Known, Upstream},
};
use crate::{
    outgoing::CopyCalls,
    overload::{CallQueue, QueueSettings},
    results::Window,
    ward::{CallProgress, Heartbeat},
};

/// How long a call waits while no copy is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Most lost requests that a copy remembers.
const MAX_LOST: usize = 256;

/// How long a call that all copies have failed waits to hear that they have ended.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);

/// A cancelled call may take this much longer than is likely, and its process needs a moment to exit after it.
const FINISHING_MARGIN: Duration = Duration::from_secs(5);

/// Where a copy runs.
pub(super) enum Place {
    /// In this process group.
    Group(i32),
    Container(Arc<dyn Engine>, Known),
}

/// One process, or one run of a container.
pub(super) struct Endpoint {
    /// Counts the ward's processes, from 1.
    pub(super) number: u64,
    pub(super) place: Place,
    pub(super) upstream: Upstream,
    pub(super) started: Started,
    /// The number of its release. 0 until its service has had a deploy.
    pub(super) release: AtomicU32,
    /// The calls that it makes itself.
    pub(super) outgoing: Arc<CopyCalls>,
    /// Notified again and again while a signal has stopped it, or it is given up.
    pub(super) stopped: Notify,
    /// Of its sessions.
    line: Arc<Line>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Why other machines can reach it.
    pub(super) open_port: Option<String>,
    /// Its process has ended.
    pub(super) has_exited: bool,
    /// When its first process ended by itself. On a busy machine, the search for its daemons then takes seconds.
    pub(super) died_at: Option<Instant>,
    /// Set once it has been ready.
    pub(super) offer: Option<Arc<Offer>>,
    pub(super) health: Health,
    /// The requests that it has lost lately.
    pub(super) lost: Vec<v1::RequestId>,
    pub(super) calls: BTreeMap<u64, CallInProgress>,
    /// What its calls have shown: its workers, its latency and its failures.
    routing: MemberHealth,
    /// Those that look for a free worker.
    checks: Vec<AbortOnDropHandle<()>>,
    /// The latest requests that may be repeated, and whose calls have ended.
    ended: VecDeque<Uuid>,
    pub(super) total_calls: u64,
    pub(super) usage: Usage,
    pub(super) size: CopySize,
    /// The part of its processor time that is in the ward's total.
    pub(super) counted_cpu: Duration,
    /// It has answered a call without an error.
    pub(super) has_answered: bool,
    /// When the caller left of a call that may not be repeated. A server with one thread goes on with such a call.
    pub(super) abandoned_at: Option<Duration>,
    /// See [`Occupancy::finished_at`](wardkeep_balance::load::Occupancy::finished_at). It may be in the future.
    pub(super) finished_at: Option<Instant>,
    pub(super) activity: Activity,
    /// The first reason for which it would have been replaced without `--observe`. The text follows its name.
    pub(super) would_be_replaced: Option<String>,
    /// Its release is rejected, or on trial.
    is_withheld: bool,
    /// It is not among the ready copies, but may be asked for the assets of its release.
    pub(super) lends_assets: bool,
    /// Set while it does worse than the others.
    pub(super) avoidance: Option<Avoidance>,
    tests: Tests,
    /// The [ID](Endpoint::id) of the copy that it has replaced. It gets the sessions of that one.
    pub(super) predecessor: Option<u32>,
    /// What a copy that gets no calls says about itself.
    pub(super) status: String,
    bad_sessions: BadSessions,
    /// If it is avoided, the pause before its next test counts from here. `None`: there is no pause.
    tested_at: Option<Instant>,
    results: Window,
}

/// The memory of a copy, in bytes. 0 until it has been measured.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopySize {
    pub(super) now: u64,
    /// The most that it has taken before it was ready.
    pub(super) at_start: u64,
}

pub(super) struct CallInProgress {
    /// Its path.
    pub(super) method: Arc<str>,
    pub(super) progress: Arc<CallProgress>,
    /// By [`Copies::now`].
    pub(super) sent: Duration,
    /// It is known to be a stream, so it may never end.
    pub(super) streams: bool,
    pub(super) is_job: bool,
    pub(super) is_hedge: bool,
    /// If it may be repeated: the ID of its request, and the number of the attempt.
    pub(super) request: Option<(Uuid, u32)>,
    pub(super) affinity: Option<Affinity>,
    /// Another copy has answered its request in far less time.
    pub(super) is_overtaken: bool,
}

impl State {
    /// Whether a kill might destroy work: a caller waits for a single reply, or a call may not be repeated.
    pub(super) fn has_work(&self) -> bool {
        self.abandoned_at.is_some() || self.calls.values().any(|call| !call.streams || call.request.is_none())
    }

    /// Whether it may have closed its port to finish calls before it exits. Most servers also finish those that were cancelled.
    pub(super) fn may_be_finishing(&self) -> bool {
        let has_cancelled = self.routing.occupancy.finished_at() > self.routing.occupancy.answered_at();
        let is_recent = self.finished_at.is_some_and(|at| at.elapsed() < FINISHING_MARGIN);
        !self.calls.is_empty() || has_cancelled && is_recent
    }

    /// How long a loser may take. It may be waiting behind a long write, which nobody hedges.
    fn fair_time(&self) -> Duration {
        let has_write = self.calls.values().any(|call| !call.streams && call.request.is_none());
        self.results.fair_time().max(if has_write { affinity::MAX_SILENCE } else { Duration::ZERO })
    }

    /// Whether it has lost a call just now, or just before its death.
    pub(super) fn has_just_failed(&self) -> bool {
        self.health.has_just_failed(self.died_at.unwrap_or_else(Instant::now))
    }

    /// It has passed a check, and said what it serves.
    pub(super) fn set_ready(&mut self, offer: Arc<Offer>) {
        self.offer = Some(offer);
        self.health.apply(Event::CheckPassed, Instant::now());
    }
}

impl Endpoint {
    /// Whether a copy that has closed a connection turns out to have ended. The kernel closes it a moment before that shows.
    pub(super) async fn ends_soon(&self) -> bool {
        let has_ended = || match &self.place {
            Place::Group(_) => self.state().has_exited,
            Place::Container(engine, container) => container.get().is_some_and(|container| {
                same_run(&engine.service().borrow(), container).is_none_or(|it| !it.state.is_alive())
            }),
        };
        let ended = async {
            while !has_ended() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(1), ended).await.is_ok()
    }

    pub(super) fn new(
        place: Place,
        upstream: Upstream,
        started: Started,
        outgoing: Arc<CopyCalls>,
    ) -> Arc<Self> {
        Arc::new(Self {
            number: outgoing.number,
            place,
            upstream,
            started,
            outgoing,
            release: 0.into(),
            stopped: Notify::new(),
            line: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// Its process group, unless it is a container.
    pub(super) fn group(&self) -> Option<i32> {
        if let Place::Group(group) = self.place { Some(group) } else { None }
    }

    pub(super) fn container(&self) -> Option<&Container> {
        if let Place::Container(_, container) = &self.place { container.get() } else { None }
    }

    /// What sessions know it by. A container outlives its node, so the number would not do.
    pub(super) fn id(&self) -> u32 {
        self.container().map_or(self.number as u32, |container| affinity::id(&container.id))
    }

    /// Its number, and the name of its container.
    fn name(&self) -> String {
        match self.container() {
            Some(container) => format!("{} ({})", self.number, container.name),
            None => self.number.to_string(),
        }
    }

    /// Its first process. For a container, that is an ID on the engine's machine.
    fn pid(&self) -> Option<i32> {
        self.group().or_else(|| Some(self.container()?.pid))
    }

    /// See [`v1::CopyProcess::doing`].
    pub(super) fn process(&self, doing: &str) -> v1::CopyProcess {
        v1::CopyProcess {
            name: self.name(),
            pid: self.pid().unwrap_or_default().unsigned_abs(),
            doing: doing.to_owned(),
        }
    }

    fn usage(&self, stats: &ProcessStats) -> Usage {
        self.group().map_or_else(|| self.state().usage, |group| stats.usage(group))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn note(&self, event: Event) {
        self.state().health.apply(event, Instant::now());
    }

    /// See [`State::would_be_replaced`].
    pub(super) fn note_replacement(&self, why: String) {
        self.state().would_be_replaced.get_or_insert(why);
    }

    /// Records a fault in a call, and the request if it may have killed the process.
    pub(super) fn failed(&self, fault: &Fault, lost: Option<v1::RequestId>) {
        let mut state = self.state();
        let kept = if state.has_just_failed() { MAX_LOST } else { 0 };
        state.lost.truncate(kept);
        state.lost.extend(lost);
        state.health.apply(Event::CallFailed(fault.clone()), Instant::now());
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "copy {}", self.name())
    }
}

/// The calls of one copy since its start.
pub(crate) struct Totals {
    pub(crate) number: u64,
    pub(crate) usage: Usage,
    pub(crate) calls: u64,
    /// Those that it has made itself, by service.
    pub(crate) outgoing: BTreeMap<String, u64>,
}

/// The copies that take calls.
#[derive(Default)]
pub(crate) struct Copies {
    /// `None` while the ward is down.
    ready: watch::Sender<Option<Vec<Arc<Endpoint>>>>,
    /// Locked while a copy is chosen, so that two calls do not take the same free worker.
    turn: Mutex<usize>,
    /// Set once workers have been declared. Its calls wait on through a restart.
    queue: Mutex<Option<Arc<CallQueue>>>,
    declared_workers: Mutex<Option<usize>>,
    /// Of calls without a session. See [`turns`].
    line: Arc<Line>,
    worker_freed: Notify,
    /// CPU time of all copies so far.
    cpu: Mutex<Duration>,
    /// By number. Lock it before the state of a copy.
    pub(super) siblings: Mutex<Siblings<u64>>,
    origin: Origin,
    standings: Mutex<Standings>,
    /// All that may have calls: also candidates, and those that finish their last ones.
    endpoints: Mutex<Vec<Weak<Endpoint>>>,
    /// Somebody has stopped all containers.
    pub(super) are_stopped: AtomicBool,
    pub(crate) pages: Mutex<Pages>,
    /// The IDs of nodes that may have another release, and until when.
    asset_nodes: Mutex<(Vec<u32>, Duration)>,
}

/// When a list of copies was made. Its times count from then.
struct Origin(Instant);

impl Default for Origin {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Copies {
    /// Whether requests for this path have lately waited like long polls.
    pub(crate) fn has_long_polls(&self, path: &str) -> bool {
        self.pages.lock().is_long_poll(path, self.now())
    }

    pub(crate) fn routes_of_long_polls(&self) -> Vec<String> {
        self.pages.lock().routes_of_long_polls(self.now())
    }

    /// The time for [`Self::siblings`].
    pub(super) fn now(&self) -> Duration {
        self.at(Instant::now())
    }

    pub(super) fn at(&self, time: Instant) -> Duration {
        time - self.origin.0
    }

    /// Sets who takes calls. After this, no other copy gets a new one.
    pub(super) fn set(&self, ready: Option<Vec<Arc<Endpoint>>>) {
        let standings = self.standings.lock();
        for endpoint in ready.iter().flatten() {
            endpoint.state().is_withheld = standings.withholds(&endpoint.started);
        }
        self.ready.send_replace(ready);
        self.count_workers();
    }

    /// Sets how many calls each copy handles at once, if the user has said so.
    pub(super) fn declare_workers(&self, workers: Option<usize>) {
        *self.declared_workers.lock() = workers;
        self.count_workers();
    }

    /// The queue for the declared workers. It stays the same while its settings do.
    pub(crate) fn queue(&self, settings: QueueSettings) -> Arc<CallQueue> {
        let mut known = self.queue.lock();
        known.take_if(|queue| queue.settings != settings);
        let queue = known.get_or_insert_with(|| CallQueue::new(settings)).clone();
        drop(known);
        self.count_workers();
        queue
    }

    /// Tells the ready copies and their queue how many workers they have.
    fn count_workers(&self) {
        let workers = *self.declared_workers.lock();
        let ready = self.ready.borrow().clone().unwrap_or_default();
        ready.iter().for_each(|endpoint| endpoint.state().routing.occupancy.declared = workers);
        if let Some(queue) = &*self.queue.lock() {
            queue.set_copies(ready.len());
        }
    }

    /// Sets which releases get calls only if no other can serve.
    pub(crate) fn set_standings(&self, standings: Standings) {
        for endpoint in self.ready.borrow().iter().flatten() {
            endpoint.state().is_withheld = standings.withholds(&endpoint.started);
        }
        for endpoint in self.endpoints.lock().iter().filter_map(Weak::upgrade) {
            endpoint.release.store(standings.number_of(&endpoint.started), Relaxed);
        }
        *self.standings.lock() = standings;
    }

    /// The numbers of all copies but one. Consecutive turns leave different ones.
    pub(super) fn all_but(&self, turn: usize) -> Vec<u64> {
        let ready = self.ready.borrow();
        let all = || ready.iter().flatten();
        let in_use = Vec::from_iter(all().filter(|it| !it.state().is_withheld).map(|it| it.number));
        let Some(chosen) = turn.checked_rem(in_use.len()).map(|index| in_use[index]) else {
            return Vec::new();
        };
        all().map(|it| it.number).filter(|number| *number != chosen).collect()
    }

    /// The newest copy that takes calls.
    pub(super) fn newest(&self) -> Option<Arc<Endpoint>> {
        self.ready.borrow().as_ref()?.last().cloned()
    }

    /// The ID by which sessions know the newest copy.
    pub(crate) fn newest_id(&self) -> Option<u32> {
        self.newest().map(|endpoint| endpoint.id())
    }

    /// Waits until a copy is ready, or it is clear that none will be. Returns `false` if that has taken too long.
    pub(super) async fn wait(&self) -> bool {
        let is_settled = |ready: &Option<Vec<_>>| ready.as_ref().is_none_or(|ready| !ready.is_empty());
        if is_settled(&self.ready.borrow()) {
            return true;
        }
        Box::pin(timeout(READY_TIMEOUT, self.ready.subscribe().wait_for(is_settled))).await.is_ok()
    }

    /// For a call that has `tried` all copies: whether it is worth going on, because they are being replaced.
    pub(super) async fn expects_other(&self, tried: &[u64]) -> bool {
        let has_news = |ready: &Option<Vec<Arc<Endpoint>>>| {
            ready
                .as_ref()
                .is_none_or(|ready| ready.is_empty() || ready.iter().any(|it| !tried.contains(&it.number)))
        };
        let mut ready = self.ready.subscribe();
        timeout(NEWS_TIMEOUT, ready.wait_for(has_news))
            .await
            .is_ok_and(|ready| ready.is_ok_and(|it| it.is_some()))
    }

    /// Resets the age of the calls in these slices of a heartbeat, if their copy only waits for a dependency.
    pub(crate) fn excuse_waiting(&self, heart: &Heartbeat, slices: &[usize], limit: Duration) {
        let mut endpoints = self.endpoints.lock();
        endpoints.retain(|endpoint| endpoint.strong_count() > 0);
        for endpoint in endpoints.iter().filter_map(Weak::upgrade) {
            let is_overdue =
                |call: &&CallInProgress| slices.iter().any(|slice| call.progress.work.is_in(heart, *slice));
            let overdue = Vec::from_iter(
                endpoint.state().calls.values().filter(is_overdue).map(|call| call.progress.clone()),
            );
            if !overdue.is_empty() && endpoint.outgoing.excuse(limit) {
                overdue.iter().for_each(|progress| progress.work.renew_unless_paused());
            }
        }
    }

    /// Notes a process that has been started.
    pub(super) fn add(&self, endpoint: &Arc<Endpoint>) {
        endpoint.release.store(self.standings.lock().number_of(&endpoint.started), Relaxed);
        let mut endpoints = self.endpoints.lock();
        endpoints.retain(|endpoint| endpoint.strong_count() > 0);
        endpoints.push(Arc::downgrade(endpoint));
    }

    /// Describes the latest calls of each copy, if there are several.
    pub(crate) fn results(
        &self,
        now: Duration,
        today: DateTime<Utc>,
        max_rate: f64,
        span: Duration,
    ) -> Vec<v1::CallResults> {
        let describe = |endpoint: &Arc<Endpoint>| {
            let mut state = endpoint.state();
            let (name, avoided) = (endpoint.name(), state.avoidance.is_some());
            let unanswered_for = endpoint.outgoing.unanswered_for(state.fair_time()).map(duration);
            v1::CallResults {
                name,
                avoided,
                unanswered_for,
                ..state.results.close_part(now, today, max_rate, span)
            }
        };
        self.ready.borrow().iter().filter(|ready| ready.len() > 1).flatten().map(describe).collect()
    }

    /// The outgoing calls and the losers of its copy, if there is only one.
    pub(crate) fn only_copy(&self) -> Option<Arc<CopyCalls>> {
        match self.ready.borrow().as_deref()? {
            [only] => Some(only.outgoing.clone()),
            _ => None,
        }
    }

    /// How each copy was started, the oldest first.
    pub(crate) fn started(&self) -> Vec<Started> {
        self.ready.borrow().iter().flatten().map(|endpoint| endpoint.started.clone()).collect()
    }

    /// The calls of each copy so far.
    pub(crate) fn totals(&self, stats: &ProcessStats) -> Vec<Totals> {
        let of = |endpoint: &Arc<Endpoint>| {
            let calls = endpoint.state().total_calls;
            Totals {
                number: endpoint.number,
                usage: endpoint.usage(stats),
                calls,
                outgoing: endpoint.outgoing.counts(),
            }
        };
        self.ready.borrow().iter().flatten().map(of).collect()
    }

    /// The first process of the oldest copy.
    pub(crate) fn first_pid(&self) -> Option<i32> {
        self.ready.borrow().as_ref()?.first()?.pid()
    }

    /// The process group of each copy.
    pub(crate) fn groups(&self) -> Vec<i32> {
        self.ready.borrow().iter().flatten().filter_map(|endpoint| endpoint.group()).collect()
    }

    /// Records what each copy uses, and returns the sum.
    pub(crate) fn measure(&self, stats: &ProcessStats) -> Usage {
        let (mut sum, mut cpu) = (Usage::default(), self.cpu.lock());
        for endpoint in self.ready.borrow().iter().flatten() {
            let now = endpoint.usage(stats);
            let mut state = endpoint.state();
            *cpu += now.cpu.saturating_sub(std::mem::replace(&mut state.counted_cpu, now.cpu));
            state.usage = now;
            sum.processes += now.processes;
            sum.resident += now.resident;
        }
        Usage { cpu: *cpu, ..sum }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Activity {
    /// Also of each container that gets calls. Those say more.
    #[default]
    Idle,
    Unknown,
    Busy,
}
