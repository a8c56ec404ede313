//! The queue in front of a service ward: [`Admission`] with a clock, a lock, and callers that wait.
//!
//! [`permit`] follows a call that was admitted, and [`load`] reports on all of them.

mod load;
mod permit;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use self::load::{LoadAverage, Reported};
pub(crate) use self::permit::CallPermit;
use super::{
    admission::{Admission, Arrival, Limit},
    tenants::Tenant,
    waiting::{Position, Priority},
};
use crate::attempts::nanos;

/// Retry hint of a full ward until the first call has ended and shown how long calls take.
const DEFAULT_PUSHBACK: Duration = Duration::from_millis(100);

const MIN_PUSHBACK: Duration = Duration::from_millis(10);

const MAX_PUSHBACK: Duration = Duration::from_secs(5);

/// How often a waiting call makes sure that its queue still moves.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Tells a waiting call whether it may begin.
type Waiter = oneshot::Sender<Result<CallPermit, QueueFull>>;

/// Admits calls to one incarnation. See the [module](self).
#[derive(Debug)]
pub(crate) struct CallQueue {
    /// All times are relative to this.
    created: Instant,
    is_adaptive: bool,
    admission: Mutex<Admission<Waiter>>,
    /// Calls begin late at the moment, so `busy` has to be measured.
    is_late: AtomicBool,
    /// Computing time of the ward while calls began late, in nanoseconds.
    busy: AtomicU64,
    /// Updated when somebody asks for the load.
    average: Mutex<LoadAverage>,
    reported: Mutex<Reported>,
}

/// The ward cannot take the call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct QueueFull {
    /// Callers should try again after this time.
    pub(crate) pushback: Duration,
    /// How many calls the ward works on at a time.
    pub(crate) limit: usize,
    /// Whether it has found this limit itself.
    pub(crate) is_adaptive: bool,
    /// How many calls wait.
    pub(crate) waiting: usize,
}

/// A call that has arrived.
#[derive(Debug)]
pub(crate) enum Entry {
    Admitted(CallPermit),
    Waits(WaitingCall),
    Refused(QueueFull),
}

impl Entry {
    /// Waits until the call may begin.
    ///
    /// # Errors
    /// Fails if the call is refused, now or later, to make room for more important ones.
    pub(crate) async fn admitted(self) -> Result<CallPermit, QueueFull> {
        match self {
            Self::Admitted(permit) => Ok(permit),
            Self::Waits(mut call) => loop {
                match timeout(LOOK_INTERVAL, &mut call.answer).await {
                    Ok(Ok(answer)) => return answer,
                    // The queue answers all calls.
                    Ok(Err(_)) => return Err(call.queue.refusal(&call.queue.lock())),
                    Err(_) => call.queue.look(),
                }
            },
            Self::Refused(full) => Err(full),
        }
    }
}

/// A call that waits in the queue. It leaves the queue when this is dropped.
#[derive(Debug)]
pub(crate) struct WaitingCall {
    queue: Arc<CallQueue>,
    position: Position,
    answer: oneshot::Receiver<Result<CallPermit, QueueFull>>,
    /// If the caller leaves before this time, it has not waited too long. It may have had an answer from another node.
    pub(crate) patient_until: Instant,
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        // Otherwise it has had its answer.
        if self.answer.is_empty() && !self.answer.is_terminated() {
            let now = Instant::now();
            self.queue.lock().give_up(self.queue.at(now), self.position, now >= self.patient_until);
        }
    }
}

impl CallQueue {
    /// `threads` run the ward's calls.
    pub(crate) fn new(limit: Limit, threads: usize) -> Arc<Self> {
        Arc::new(Self {
            created: Instant::now(),
            is_adaptive: matches!(limit, Limit::Adaptive(_)),
            admission: Mutex::new(Admission::new(limit, threads)),
            is_late: AtomicBool::new(false),
            busy: AtomicU64::new(0),
            average: Mutex::default(),
            reported: Mutex::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Admission<Waiter>> {
        self.admission.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn at(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.created)
    }

    fn now(&self) -> Duration {
        self.at(Instant::now())
    }

    /// A call has arrived.
    pub(crate) fn arrive(
        self: &Arc<Self>,
        now: Instant,
        priority: Priority,
        tenant: Option<&Arc<Tenant>>,
    ) -> Entry {
        let mut answer = None;
        let mut admission = self.lock();
        let arrival = admission.arrive(self.at(now), priority, tenant, || {
            let (waiter, receiver) = oneshot::channel();
            answer = Some(receiver);
            waiter
        });
        if arrival == Arrival::Admitted {
            return Entry::Admitted(CallPermit::new(self.clone(), now, false));
        }
        while let Some(waiter) = admission.refuse_next() {
            let full = self.refusal(&admission);
            drop(admission);
            let _ = waiter.send(Err(full));
            admission = self.lock();
        }
        let (Arrival::Waits(position), Some(answer)) = (arrival, answer) else {
            return Entry::Refused(self.refusal(&admission));
        };
        // The limit may have grown.
        self.admit(admission);
        Entry::Waits(WaitingCall { queue: self.clone(), position, answer, patient_until: now })
    }

    /// Finds out whether more calls may begin although none has ended or arrived.
    fn look(self: &Arc<Self>) {
        let mut admission = self.lock();
        admission.advance(self.now());
        self.admit(admission);
    }

    /// Admits waiting calls if there are places.
    fn admit<'a>(self: &'a Arc<Self>, mut admission: MutexGuard<'a, Admission<Waiter>>) {
        while let Some(waiter) = admission.admit_next() {
            drop(admission);
            // If the caller has just left, the permit comes back, is dropped, and admits the next call.
            let _ = waiter.send(Ok(CallPermit::new(self.clone(), Instant::now(), true)));
            admission = self.lock();
        }
    }

    /// Whether calls have to say how long they have [worked](Self::worked).
    pub(crate) fn is_metered(&self) -> bool {
        self.is_late.load(Relaxed)
    }

    /// A call has computed for this time.
    pub(crate) fn worked(&self, time: Duration) {
        if self.is_metered() {
            self.busy.fetch_add(nanos(time), Relaxed);
        }
    }

    fn refusal(&self, admission: &Admission<Waiter>) -> QueueFull {
        let (limit, waiting) = (admission.limit().unwrap_or(usize::MAX), admission.waiting());
        // By Little's law, this is when there will be room again.
        let wait = admission.mean_duration * (waiting as f64 + 1.0) / limit as f64;
        let pushback = if wait > 0.0 {
            Duration::from_secs_f64(wait.min(MAX_PUSHBACK.as_secs_f64())).max(MIN_PUSHBACK)
        } else {
            DEFAULT_PUSHBACK
        };
        QueueFull { pushback, limit, is_adaptive: self.is_adaptive, waiting }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};

    use super::*;

    /// How many calls are in progress, and how many wait.
    fn counts(queue: &CallQueue) -> (usize, usize) {
        let admission = queue.lock();
        (admission.inside(), admission.waiting())
    }

    fn fixed(calls: usize, queue: usize) -> Arc<CallQueue> {
        CallQueue::new(Limit::Fixed { calls, queue }, 1)
    }

    fn enter(queue: &Arc<CallQueue>) -> impl Future<Output = Result<CallPermit, QueueFull>> + use<> {
        enter_as(queue, Priority::Normal)
    }

    fn enter_as(
        queue: &Arc<CallQueue>,
        priority: Priority,
    ) -> impl Future<Output = Result<CallPermit, QueueFull>> + use<> {
        queue.arrive(Instant::now(), priority, None).admitted()
    }

    /// Occupies a place for this long.
    async fn work(queue: &Arc<CallQueue>, time: Duration) -> Result<(), QueueFull> {
        let permit = enter(queue).await?;
        permit.begin(Instant::now());
        tokio::time::sleep(time).await;
        permit.answered();
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_admitted_in_order_of_arrival_and_those_that_left_are_skipped() {
        let queue = fixed(1, 3);
        let first = enter(&queue).await.unwrap();
        let mut waits: Vec<_> = (0..3).map(|_| Box::pin(enter(&queue))).collect();
        for wait in &mut waits {
            assert!(wait.as_mut().now_or_never().is_none());
        }
        assert_eq!(counts(&queue), (1, 3));
        assert!(matches!(enter(&queue).now_or_never(), Some(Err(QueueFull { waiting: 3, .. }))));
        drop(waits.remove(0));
        drop(first);
        let mut last = waits.pop().unwrap();
        assert!(last.as_mut().now_or_never().is_none());
        let second = waits.pop().unwrap().now_or_never().unwrap().unwrap();
        assert!(last.as_mut().now_or_never().is_none());
        drop(second);
        drop(last.now_or_never().unwrap().unwrap());
        assert_eq!(counts(&queue), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_leaves_while_it_is_admitted_gives_its_place_back() {
        let queue = fixed(1, 3);
        let first = enter(&queue).await.unwrap();
        let waits: Vec<_> = (0..3).map(|_| enter(&queue)).collect();
        drop(first);
        assert_eq!(counts(&queue), (1, 2));
        drop(waits);
        assert_eq!(counts(&queue), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn an_important_call_takes_the_place_of_a_less_important_one() {
        let queue = fixed(1, 2);
        let first = enter(&queue).await.unwrap();
        let [copy, batch] = [Priority::Copy, Priority::Batch].map(|priority| enter_as(&queue, priority));
        let normal = enter(&queue);
        assert!(copy.now_or_never().unwrap().is_err());
        assert!(enter_as(&queue, Priority::Batch).now_or_never().unwrap().is_err());
        let critical = enter_as(&queue, Priority::Critical);
        assert!(batch.now_or_never().unwrap().is_err());
        drop(first);
        drop(critical.now_or_never().unwrap().unwrap());
        assert!(normal.now_or_never().unwrap().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_load_is_an_average_so_that_one_call_at_a_time_does_not_always_look_full() {
        let queue = fixed(1, 8);
        let mut loads = Vec::new();
        for busy in [2, 5, 10] {
            for _ in 0..200 {
                let permit = enter(&queue).await.unwrap();
                permit.begin(Instant::now());
                tokio::time::sleep(Duration::from_millis(busy)).await;
                loads.push(queue.load().unwrap());
                permit.answered();
                drop(permit);
                tokio::time::sleep(Duration::from_millis(10 - busy)).await;
            }
        }
        assert!(
            [(199, 20), (399, 50), (599, 100)].iter().all(|(i, load)| loads[*i].abs_diff(*load) <= 4),
            "{loads:?}"
        );
        tokio::time::sleep(Duration::from_secs(25)).await;
        assert!(queue.load().unwrap() <= 1);
    }

    #[tokio::test(start_paused = true)]
    async fn many_waiting_calls_raise_the_load_at_once() {
        let queue = fixed(2, 100);
        let _calls: Vec<_> = (0..20).map(|_| queue.arrive(Instant::now(), Priority::Normal, None)).collect();
        assert_eq!((counts(&queue), queue.load()), ((2, 18), Some(100)));
        let small = fixed(20, 1);
        let _calls: Vec<_> = (0..21).map(|_| small.arrive(Instant::now(), Priority::Normal, None)).collect();
        assert_eq!((counts(&small), small.load()), ((20, 1), Some(100)), "the next call is refused");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_call_is_told_when_there_will_be_room() {
        let queue = fixed(2, 1);
        let round = || join_all((0..4).map(|_| work(&queue, Duration::from_millis(400))));
        let pushback = |answer: &Result<(), QueueFull>| answer.as_ref().unwrap_err().pushback;
        assert_eq!(pushback(&round().await[3]), DEFAULT_PUSHBACK);
        // Two calls end every 400 ms, and one is waiting already.
        assert_eq!(pushback(&round().await[3]), Duration::from_millis(400));
    }

    #[tokio::test(start_paused = true)]
    async fn only_few_calls_wait_if_callers_send_ten_times_too_much() {
        let queue = CallQueue::new(Limit::Adaptive(Default::default()), 1);
        let lock = Arc::new(tokio::sync::Mutex::new(()));
        let call = |queue: Arc<CallQueue>, lock: Arc<tokio::sync::Mutex<()>>| async move {
            let permit = enter(&queue).await?;
            permit.begin(Instant::now());
            let _held = lock.lock().await;
            tokio::time::sleep(Duration::from_millis(5)).await;
            permit.answered();
            Ok::<_, QueueFull>(())
        };
        let mut callers = tokio::task::JoinSet::new();
        for (calls, pause) in [(100, 10_000), (1_000, 500)] {
            for _ in 0..calls {
                tokio::time::sleep(Duration::from_micros(pause)).await;
                callers.spawn(timeout(Duration::from_secs(1), call(queue.clone(), lock.clone())));
            }
        }
        let (inside, waiting) = counts(&queue);
        assert!(inside < 10 && (1..10).contains(&waiting), "{inside} in progress, {waiting} wait");
    }

    #[tokio::test(start_paused = true)]
    async fn under_an_adaptive_limit_a_call_that_waits_for_its_caller_does_not_count() {
        for (limit, counted) in
            [(Limit::Adaptive(Default::default()), 0), (Limit::Fixed { calls: 1, queue: 0 }, 1)]
        {
            let queue = CallQueue::new(limit, 1);
            let permit = enter(&queue).await.unwrap();
            permit.begin(Instant::now());
            permit.pause();
            assert_eq!(counts(&queue).0, counted);
            permit.resume();
            assert_eq!(counts(&queue).0, 1);
            permit.first_message();
            assert_eq!(counts(&queue).0, counted);
            drop(permit);
            assert_eq!(counts(&queue).0, 0);
        }
    }
}
