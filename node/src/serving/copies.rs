//! The processes of a ward as its calls see them: which take calls, and how busy each is.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fmt,
    hash::Hasher as _,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use chrono::{DateTime, Utc};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use uuid::Uuid;
use wardkeep_proto::v1;
use wardkeep_steward::Siblings;

use super::{
    offer::Offer,
    results::pause_of,
    upstream::{Fault, Upstream},
};
use crate::{
    fatal_requests::hasher,
    outgoing::CopyCalls,
    process::{
        ProcessStats, Standings, Started, Usage,
        containers::{Container, Engine},
    },
    results::{MIN_FAIR_TIME, Outcome, Window},
    ward::{CallProgress, Heartbeat},
};

/// After a fault, a copy gets calls only if there is no other. One that fails at once would otherwise always be the
/// least busy.
const AVOIDED_FOR: Duration = Duration::from_secs(2);

/// How long a call waits while no copy is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Most lost requests that a copy remembers.
const MAX_LOST: usize = 256;

/// How many requests a copy remembers after their end. A client repeats a failed one within moments.
const MAX_ENDED: usize = 64;

/// How long a call that all containers have failed waits to hear that they have ended.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);

/// A container as it was when its copy began. That of a candidate is set once it has been made.
pub(super) type Known = Arc<OnceLock<Container>>;

/// Where a copy runs.
pub(super) enum Place {
    /// In this process group.
    Group(i32),
    Container(Arc<dyn Engine>, Known),
}

/// One process, or one run of a container.
pub(super) struct Worker {
    /// Counts the ward's processes, from 1.
    pub(super) number: u64,
    pub(super) place: Place,
    pub(super) upstream: Upstream,
    pub(super) started: Started,
    /// The calls that it makes itself.
    pub(super) outgoing: Arc<CopyCalls>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Set once it has been ready.
    pub(super) offer: Option<Arc<Offer>>,
    /// Why its checks fail, and since when.
    pub(super) unhealthy: Option<(Fault, Instant)>,
    /// The last fault in a call.
    pub(super) fault: Option<(Fault, Instant)>,
    /// The requests that it has lost lately.
    pub(super) lost: Vec<v1::RequestId>,
    pub(super) calls: HashMap<u64, CallInProgress>,
    /// How many of them are WebSockets or streams of events. Most of those are idle.
    subscriptions: usize,
    /// The latest requests that may be repeated, and whose calls have ended.
    ended: VecDeque<Uuid>,
    pub(super) total_calls: u64,
    pub(super) usage: Usage,
    /// The part of its processor time that is in the ward's total.
    pub(super) counted_cpu: Duration,
    pub(super) is_frozen: bool,
    /// Why its container is not ready, whatever a check would say.
    pub(super) gate: Option<Fault>,
    /// Why its container gets calls only if no other can take them.
    pub(super) doubt: Option<Fault>,
    /// Somebody stops its container, or that has ended.
    pub(super) is_stopping: bool,
    /// Calls had better wait for another container.
    pub(super) takes_no_calls: bool,
    /// Why its checks call for a restart of its container.
    pub(super) broken: Option<String>,
    /// Its release is rejected, or on trial.
    is_withheld: bool,
    /// Set while it does worse than the others: the least time between two calls.
    pub(super) pause: Option<Duration>,
    last_call: Option<Instant>,
    results: Window,
}

pub(super) struct CallInProgress {
    pub(super) progress: Arc<CallProgress>,
    /// It is known to be a stream, so it may never end.
    pub(super) streams: bool,
    /// If it may be repeated: the ID of its request, and the number of the attempt.
    pub(super) request: Option<(Uuid, u32)>,
    /// Calls with the same number go to the same copy while that is well.
    pub(super) affinity: Option<u64>,
}

impl State {
    /// Whether this is a further attempt of a request that the copy has, or has just had.
    fn has_had(&self, call: &CallInProgress) -> bool {
        let Some((id, 2..)) = call.request else { return false };
        self.calls.values().any(|other| other.request.is_some_and(|(other, _)| other == id))
            || self.ended.contains(&id)
    }

    pub(super) fn has_just_failed(&self) -> bool {
        self.fault.as_ref().is_some_and(|(_, at)| at.elapsed() < AVOIDED_FOR)
    }

    /// Lower is better: whether it lacks the service, or the method, whether it is unwell or has had the request,
    /// and how busy it is. If the call `may_test` a copy that is avoided, such a copy comes first after its pause.
    fn rank(&self, path: &str, call: &CallInProgress, may_test: bool) -> (u8, u8, usize) {
        let lacks = match &self.offer {
            Some(offer) if offer.methods.get(path).is_some() => 0,
            Some(offer) if offer.services.iter().any(|name| path.split('/').nth(1) == Some(name)) => 1,
            _ => 2,
        };
        // A call that had to wait for another would say nothing about the copy.
        let is_due = |pause| {
            self.last_call.is_none_or(|at| at.elapsed() >= pause)
                && self.calls.values().all(|call| call.streams)
        };
        let condition = match self.pause {
            _ if self.is_withheld => 5,
            _ if self.has_had(call) => 4,
            _ if self.unhealthy.is_some() || self.doubt.is_some() || self.has_just_failed() => 3,
            Some(pause) if may_test && is_due(pause) => 0,
            Some(_) => 2,
            None => 1,
        };
        (lacks, condition, self.calls.len() - if call.streams { 0 } else { self.subscriptions })
    }
}

impl Worker {
    pub(super) fn new(
        number: u64,
        place: Place,
        upstream: Upstream,
        started: Started,
        outgoing: Arc<CopyCalls>,
    ) -> Arc<Self> {
        Arc::new(Self { number, place, upstream, started, outgoing, state: Mutex::default() })
    }

    /// Its process group, unless it is a container.
    pub(super) fn group(&self) -> Option<i32> {
        if let Place::Group(group) = self.place { Some(group) } else { None }
    }

    pub(super) fn container(&self) -> Option<&Container> {
        if let Place::Container(_, container) = &self.place { container.get() } else { None }
    }

    /// Its number, and the name of its container.
    fn name(&self) -> String {
        match self.container() {
            Some(container) => format!("{} ({})", self.number, container.name),
            None => self.number.to_string(),
        }
    }

    fn usage(&self, stats: &ProcessStats) -> Usage {
        self.group().map_or_else(|| self.state().usage, |group| stats.usage(group))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a fault in a call, and the request if it may have killed the process.
    pub(super) fn failed(&self, fault: &Fault, lost: Option<v1::RequestId>) {
        let mut state = self.state();
        let kept = if state.has_just_failed() { MAX_LOST } else { 0 };
        state.lost.truncate(kept);
        state.lost.extend(lost);
        state.fault = Some((fault.clone(), Instant::now()));
    }
}

impl fmt::Display for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "copy {}", self.name())
    }
}

/// A call counts for a copy until this is dropped.
pub(super) struct Lease {
    pub(super) worker: Arc<Worker>,
    key: u64,
    is_subscription: bool,
    /// `None` once the call has been counted, or if the copy has no others to be compared with.
    trial: Option<Trial>,
}

/// What is needed to count a call for its copy.
struct Trial {
    copies: Arc<Copies>,
    method: Arc<str>,
    begun: Instant,
    deadline: Option<Instant>,
    /// Time until the reply began.
    answered: Option<Duration>,
    streams: bool,
}

impl Lease {
    /// The reply has turned out to be one that may never end.
    pub(super) fn becomes_subscription(&mut self) {
        let mut state = self.worker.state();
        state.calls.entry(self.key).and_modify(|call| call.streams = true);
        state.subscriptions += 1;
        self.is_subscription = true;
    }

    pub(super) fn answered(&mut self) {
        self.trial.iter_mut().for_each(|trial| trial.answered = Some(trial.begun.elapsed()));
    }

    /// Counts the call. `outcome` gets the time that the copy has worked on it.
    pub(super) fn count(&mut self, outcome: impl FnOnce(Duration) -> Option<Outcome>) {
        let Some(Trial { copies, method, begun, answered, streams, .. }) = self.trial.take() else { return };
        let (number, worked) = (self.worker.number, begun.elapsed());
        let says_something = |it: &Outcome| !streams || matches!(it, Outcome::Answered | Outcome::Failed);
        let Some(outcome) = outcome(worked).filter(says_something) else { return };
        let took = answered.unwrap_or(worked);
        let outcome = self.worker.state().results.add(outcome, took);
        let may_count_against_it = outcome != Outcome::Answered || took >= MIN_FAIR_TIME;
        if may_count_against_it && self.worker.outgoing.had_trouble(begun) {
            return;
        }
        let (now, mut siblings) = (copies.now(), copies.siblings());
        if outcome != Outcome::Cancelled {
            siblings.called(now, &number, &method, 1, (outcome == Outcome::Failed).into());
        }
        if outcome != Outcome::Failed && !streams {
            siblings.timed(now, &number, &method, took, outcome == Outcome::Answered);
        }
        // The next call must not go to a suspect, so this does not wait for the pool.
        self.worker.state().pause = pause_of(siblings.standing(&number));
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(trial) = &self.trial {
            let left = trial.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            // Without descriptors, only this shows that it was a stream.
            let has_begun = trial.answered.is_some();
            self.count(|worked| (!has_begun).then(|| Outcome::of_dropped(worked, left)));
        }
        let mut state = self.worker.state();
        state.subscriptions -= usize::from(self.is_subscription);
        if let Some((id, _)) = state.calls.remove(&self.key).and_then(|call| call.request) {
            state.ended.truncate(MAX_ENDED - 1);
            state.ended.push_front(id);
        }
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
pub(crate) struct Copies {
    /// `None` while the ward is down.
    ready: watch::Sender<Option<Vec<Arc<Worker>>>>,
    turn: AtomicUsize,
    /// CPU time of all copies so far.
    cpu: Mutex<Duration>,
    /// By number. Lock it before the state of a copy.
    siblings: Mutex<Siblings<u64>>,
    origin: Instant,
    standings: Mutex<Standings>,
    /// All that may have calls: also candidates, and those that finish their last ones.
    workers: Mutex<Vec<Weak<Worker>>>,
    are_containers: bool,
    /// Somebody has stopped all containers.
    pub(super) are_stopped: AtomicBool,
}

impl Default for Copies {
    fn default() -> Self {
        let (ready, turn, cpu, siblings) = Default::default();
        Self {
            ready,
            turn,
            cpu,
            siblings,
            origin: Instant::now(),
            standings: Mutex::default(),
            workers: Mutex::default(),
            are_containers: false,
            are_stopped: false.into(),
        }
    }
}

impl Copies {
    pub(super) fn new(are_containers: bool) -> Self {
        Self { are_containers, ..Self::default() }
    }

    pub(super) fn siblings(&self) -> MutexGuard<'_, Siblings<u64>> {
        self.siblings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time for [`Self::siblings`].
    pub(super) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Sets who takes calls. After this, no other copy gets a new one.
    pub(super) fn set(&self, ready: Option<Vec<Arc<Worker>>>) {
        let standings = self.standings.lock().unwrap_or_else(PoisonError::into_inner);
        for worker in ready.iter().flatten() {
            worker.state().is_withheld = standings.withholds(&worker.started);
        }
        self.ready.send_replace(ready);
    }

    /// Sets which releases get calls only if no other can serve.
    pub(crate) fn set_standings(&self, standings: Standings) {
        for worker in self.ready.borrow().iter().flatten() {
            worker.state().is_withheld = standings.withholds(&worker.started);
        }
        *self.standings.lock().unwrap_or_else(PoisonError::into_inner) = standings;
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
    pub(super) fn newest(&self) -> Option<Arc<Worker>> {
        self.ready.borrow().as_ref()?.last().cloned()
    }

    /// Waits until a copy is ready, or it is clear that none will be.
    pub(super) async fn wait(&self) {
        let is_settled = |ready: &Option<Vec<_>>| ready.as_ref().is_none_or(|ready| !ready.is_empty());
        if !is_settled(&self.ready.borrow()) {
            let _ = Box::pin(timeout(READY_TIMEOUT, self.ready.subscribe().wait_for(is_settled))).await;
        }
    }

    /// For a call that has `tried` all copies: whether it is worth going on, because their containers are being replaced.
    pub(super) async fn expects_other(&self, tried: &[u64]) -> bool {
        if !self.are_containers {
            return false;
        }
        let has_news = |ready: &Option<Vec<Arc<Worker>>>| {
            ready
                .as_ref()
                .is_none_or(|ready| ready.is_empty() || ready.iter().any(|it| !tried.contains(&it.number)))
        };
        let mut ready = self.ready.subscribe();
        timeout(NEWS_TIMEOUT, ready.wait_for(has_news))
            .await
            .is_ok_and(|ready| ready.is_ok_and(|it| it.is_some()))
    }

    /// Gives a call to the best copy whose number is not among `tried`.
    pub(super) fn lease(
        self: &Arc<Self>,
        path: &str,
        tried: &[u64],
        call: CallInProgress,
        left: Option<Duration>,
    ) -> Option<Lease> {
        let ready = self.ready.borrow();
        let ready = ready.as_ref()?;
        // Equally good ones take turns.
        let turn = self.turn.fetch_add(1, Relaxed);
        let (last, first) = ready.split_at(turn.checked_rem(ready.len())?);
        let untried = first.iter().chain(last).filter(|worker| !tried.contains(&worker.number));
        // However few calls there are, most go to the others.
        let is_first = call.request.is_none_or(|(_, attempt)| attempt == 1);
        let may_test = is_first && turn.is_multiple_of(2 * ready.len() + 1);
        let worker = match call.affinity {
            None => untried.min_by_key(|worker| worker.state().rank(path, &call, may_test))?,
            // Rendezvous hashing: if a copy leaves, only its own keys move.
            Some(key) => untried.min_by_key(|worker| {
                let (lacks, condition, _) = worker.state().rank(path, &call, false);
                (lacks, condition, hasher([key, worker.number]).finish())
            })?,
        };
        let begun = Instant::now();
        let trial = (ready.len() > 1).then(|| Trial {
            copies: self.clone(),
            method: path.into(),
            begun,
            deadline: left.map(|left| begun + left),
            answered: None,
            streams: call.streams,
        });
        let mut state = worker.state();
        (state.total_calls, state.last_call) = (state.total_calls + 1, Some(begun));
        let key = state.total_calls;
        state.calls.insert(key, call);
        Some(Lease { worker: worker.clone(), key, is_subscription: false, trial })
    }

    /// Resets the age of the calls in these slices of a heartbeat, if their copy only waits for a dependency.
    pub(crate) fn excuse_waiting(&self, heart: &Heartbeat, slices: &[usize], limit: Duration) {
        let mut workers = self.workers.lock().unwrap_or_else(PoisonError::into_inner);
        workers.retain(|worker| worker.strong_count() > 0);
        for worker in workers.iter().filter_map(Weak::upgrade) {
            let is_overdue =
                |call: &&CallInProgress| slices.iter().any(|slice| call.progress.work.is_in(heart, *slice));
            let overdue = Vec::from_iter(
                worker.state().calls.values().filter(is_overdue).map(|call| call.progress.clone()),
            );
            if !overdue.is_empty() && worker.outgoing.excuse(limit) {
                overdue.iter().for_each(|progress| progress.work.renew_unless_paused());
            }
        }
    }

    /// Notes a process that has been started.
    pub(super) fn add(&self, worker: &Arc<Worker>) {
        let mut workers = self.workers.lock().unwrap_or_else(PoisonError::into_inner);
        workers.retain(|worker| worker.strong_count() > 0);
        workers.push(Arc::downgrade(worker));
    }

    /// Describes the latest calls of each copy, if there are several.
    pub(crate) fn results(&self, now: Duration, today: DateTime<Utc>, max_rate: f64) -> Vec<v1::CallResults> {
        let describe = |worker: &Arc<Worker>| {
            let mut state = worker.state();
            let (name, avoided) = (worker.name(), state.pause.is_some());
            v1::CallResults { name, avoided, ..state.results.close(now, today, max_rate) }
        };
        self.ready.borrow().iter().filter(|ready| ready.len() > 1).flatten().map(describe).collect()
    }

    /// How each copy was started, the oldest first.
    pub(crate) fn started(&self) -> Vec<Started> {
        self.ready.borrow().iter().flatten().map(|worker| worker.started.clone()).collect()
    }

    /// The calls of each copy so far.
    pub(crate) fn totals(&self, stats: &ProcessStats) -> Vec<Totals> {
        let of = |worker: &Arc<Worker>| {
            let calls = worker.state().total_calls;
            Totals {
                number: worker.number,
                usage: worker.usage(stats),
                calls,
                outgoing: worker.outgoing.counts(),
            }
        };
        self.ready.borrow().iter().flatten().map(of).collect()
    }

    /// The first process of the oldest copy. For a container, that is an ID on the engine's machine.
    pub(crate) fn first_pid(&self) -> Option<i32> {
        let first = self.ready.borrow().as_ref()?.first()?.clone();
        first.group().or_else(|| Some(first.container()?.pid))
    }

    /// The process group of each copy.
    pub(crate) fn groups(&self) -> Vec<i32> {
        self.ready.borrow().iter().flatten().filter_map(|worker| worker.group()).collect()
    }

    /// Records what each copy uses, and returns the sum.
    pub(crate) fn measure(&self, stats: &ProcessStats) -> Usage {
        let (mut sum, mut cpu) = (Usage::default(), self.cpu.lock().unwrap_or_else(PoisonError::into_inner));
        for worker in self.ready.borrow().iter().flatten() {
            let now = worker.usage(stats);
            let mut state = worker.state();
            *cpu += now.cpu.saturating_sub(std::mem::replace(&mut state.counted_cpu, now.cpu));
            state.usage = now;
            sum.processes += now.processes;
            sum.resident += now.resident;
        }
        Usage { cpu: *cpu, ..sum }
    }
}
