//! The processes of a ward as its calls see them: which take calls, and how busy each is.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use wardkeep_proto::v1;

use super::{
    offer::Offer,
    upstream::{Address, Fault, Upstream},
};
use crate::{
    process::{ProcessStats, Usage},
    ward::CallProgress,
};

/// After a fault, a copy gets calls only if there is no other. One that fails at once would otherwise always be the
/// least busy.
const AVOIDED_FOR: Duration = Duration::from_secs(2);

/// How long a call waits while no copy is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Most lost requests that a copy remembers.
const MAX_LOST: usize = 256;

/// One process.
pub(super) struct Worker {
    /// Counts the ward's processes, from 1.
    pub(super) number: u64,
    pub(super) group: i32,
    pub(super) upstream: Upstream,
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
    pub(super) total_calls: u64,
    pub(super) usage: Usage,
}

pub(super) struct CallInProgress {
    pub(super) progress: Arc<CallProgress>,
    /// It is known to be a stream, so it may never end.
    pub(super) streams: bool,
}

impl State {
    pub(super) fn has_just_failed(&self) -> bool {
        self.fault.as_ref().is_some_and(|(_, at)| at.elapsed() < AVOIDED_FOR)
    }

    /// Lower is better: whether it lacks the service, or the method, whether it is unwell, and how busy it is.
    fn rank(&self, path: &str) -> (u8, bool, usize) {
        let lacks = match &self.offer {
            Some(offer) if offer.methods.get(path).is_some() => 0,
            Some(offer) if offer.services.iter().any(|name| path.split('/').nth(1) == Some(name)) => 1,
            _ => 2,
        };
        (lacks, self.unhealthy.is_some() || self.has_just_failed(), self.calls.len())
    }
}

impl Worker {
    pub(super) fn new(number: u64, group: i32, address: Address) -> Arc<Self> {
        Arc::new(Self { number, group, upstream: Upstream::new(address), state: Mutex::default() })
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

/// A call counts for a copy until this is dropped.
pub(super) struct Lease {
    pub(super) worker: Arc<Worker>,
    key: u64,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.worker.state().calls.remove(&self.key);
    }
}

/// The copies that take calls.
#[derive(Default)]
pub(crate) struct Copies {
    /// `None` while the ward is down.
    ready: watch::Sender<Option<Vec<Arc<Worker>>>>,
    turn: AtomicUsize,
    /// CPU time of all copies so far.
    cpu: Mutex<Duration>,
}

impl Copies {
    /// Sets who takes calls. After this, no other copy gets a new one.
    pub(super) fn set(&self, ready: Option<Vec<Arc<Worker>>>) {
        self.ready.send_replace(ready);
    }

    /// Waits until a copy is ready, or it is clear that none will be.
    pub(super) async fn wait(&self) {
        let is_settled = |ready: &Option<Vec<_>>| ready.as_ref().is_none_or(|ready| !ready.is_empty());
        if !is_settled(&self.ready.borrow()) {
            let _ = Box::pin(timeout(READY_TIMEOUT, self.ready.subscribe().wait_for(is_settled))).await;
        }
    }

    /// Gives a call to the best copy whose number is not among `tried`.
    pub(super) fn lease(&self, path: &str, tried: &[u64], call: CallInProgress) -> Option<Lease> {
        let ready = self.ready.borrow();
        let ready = ready.as_ref()?;
        // Equally good ones take turns.
        let (last, first) = ready.split_at(self.turn.fetch_add(1, Relaxed).checked_rem(ready.len())?);
        let untried = first.iter().chain(last).filter(|worker| !tried.contains(&worker.number));
        let worker = untried.min_by_key(|worker| worker.state().rank(path))?;
        let mut state = worker.state();
        state.total_calls += 1;
        let key = state.total_calls;
        state.calls.insert(key, call);
        Some(Lease { worker: worker.clone(), key })
    }

    /// The process group of the oldest copy.
    pub(crate) fn first_group(&self) -> Option<i32> {
        Some(self.ready.borrow().as_ref()?.first()?.group)
    }

    /// Records what each copy uses, and returns the sum.
    pub(crate) fn measure(&self, stats: &ProcessStats) -> Usage {
        let (mut sum, mut cpu) = (Usage::default(), self.cpu.lock().unwrap_or_else(PoisonError::into_inner));
        for worker in self.ready.borrow().iter().flatten() {
            let now = stats.usage(worker.group);
            *cpu += now.cpu.saturating_sub(std::mem::replace(&mut worker.state().usage, now).cpu);
            sum.processes += now.processes;
            sum.resident += now.resident;
        }
        Usage { cpu: *cpu, ..sum }
    }
}
