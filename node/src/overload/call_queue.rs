//! The queue in front of a service ward: [`Admission`] with a clock, a lock, and callers that wait.
//!
//! [`permit`] follows a call that was admitted, and [`load`] reports on all of them.

mod load;
mod permit;

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use wardkeep_proto::sync::Mutex;

use self::load::{LoadAverage, Reported};
pub(crate) use self::permit::CallPermit;
use wardkeep_balance::admission::{
    rules::{Admission, Arrival, CallInfo, Decision, Limit},
    waiting::Position,
};

use super::tenants::Tenant;
use crate::error::NodeError;

/// Retry hint of a full ward until the first call has ended and shown how long calls take.
const DEFAULT_PUSHBACK: Duration = Duration::from_millis(100);

const MIN_PUSHBACK: Duration = Duration::from_millis(10);

const MAX_PUSHBACK: Duration = Duration::from_secs(5);

/// How often a waiting call makes sure that its queue still moves.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a call may wait by default. It is half of the time after which nginx in front would give up.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// What the user has said about a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueSettings {
    pub(crate) limit: Limit,
    /// How many calls each copy handles at once.
    pub(crate) workers: Option<usize>,
    pub(crate) max_wait: Option<Duration>,
    /// Only the settings above make calls wait or fail. Other rules just mark them.
    pub(crate) observes: bool,
}

impl QueueSettings {
    /// Whether calls wait for declared workers, and the user has set no limit for the whole ward.
    pub(crate) fn is_only_for_workers(&self) -> bool {
        self.workers.is_some() && self.limit == Limit::Adaptive
    }

    /// After this time, a waiting call is refused.
    pub(crate) fn enforced_max_wait(&self) -> Duration {
        if self.observes { self.max_wait.unwrap_or(Duration::MAX) } else { self.max_wait() }
    }

    /// A queue whose length the user has set needs no other bound.
    fn max_wait(&self) -> Duration {
        self.max_wait.unwrap_or(if self.limit == Limit::Adaptive { MAX_WAIT } else { Duration::MAX })
    }
}

/// Tells a waiting call whether it may begin.
type Waiter = oneshot::Sender<Result<CallPermit, QueueFull>>;

/// Admits calls to a ward. See the [module](self).
#[derive(Debug)]
pub(crate) struct CallQueue {
    /// All times are relative to this.
    created: Instant,
    pub(crate) settings: QueueSettings,
    is_adaptive: bool,
    admission: Mutex<Admission<Waiter>>,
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

impl QueueFull {
    pub(crate) fn error(&self, ward: &str) -> NodeError {
        let Self { pushback, limit, is_adaptive, waiting } = *self;
        NodeError::QueueFull { ward: ward.to_owned(), limit, is_adaptive, waiting, pushback }
    }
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
    /// Fails if the call is refused, now or later.
    pub(crate) async fn admitted(self) -> Result<CallPermit, QueueFull> {
        match self {
            Self::Admitted(permit) => Ok(permit),
            Self::Waits(call) => call.admitted().await,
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
    arrived: Instant,
}

impl WaitingCall {
    async fn admitted(mut self) -> Result<CallPermit, QueueFull> {
        let queue = &self.queue;
        let left = || queue.settings.enforced_max_wait().saturating_sub(self.arrived.elapsed());
        loop {
            if let Ok(answer) = timeout(left().min(LOOK_INTERVAL), &mut self.answer).await {
                // The queue answers all calls.
                return answer.unwrap_or_else(|_| Err(queue.refusal(&queue.admission.lock())));
            }
            let mut admission = queue.admission.lock();
            admission.advance(queue.now());
            if left().is_zero() && admission.time_out(self.position) {
                return Err(queue.refusal(&admission));
            }
            queue.admit(admission);
        }
    }
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        // Otherwise it has had its answer.
        if self.answer.is_empty() && !self.answer.is_terminated() {
            self.queue.admission.lock().give_up(self.queue.now(), self.position);
        }
    }
}

impl CallQueue {
    pub(crate) fn new(settings: QueueSettings) -> Arc<Self> {
        let mut admission = Admission::new(settings.limit, settings.workers);
        admission.observes = settings.observes;
        Arc::new(Self {
            created: Instant::now(),
            settings,
            is_adaptive: settings.limit == Limit::Adaptive && settings.workers.is_none(),
            admission: Mutex::new(admission),
            average: Mutex::default(),
            reported: Mutex::default(),
        })
    }

    fn at(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.created)
    }

    fn now(&self) -> Duration {
        self.at(Instant::now())
    }

    /// Sets how many copies take calls. With none, the first calls are admitted, and find out whether one is coming.
    pub(crate) fn set_copies(self: &Arc<Self>, copies: usize) {
        let mut admission = self.admission.lock();
        admission.advance(self.now());
        admission.workers = self.settings.workers.map(|workers| workers * copies.max(1));
        self.admit(admission);
    }

    /// Whether a call would be admitted at once.
    pub(crate) fn has_room(&self) -> bool {
        self.admission.lock().has_room()
    }

    /// A call has arrived.
    pub(crate) fn arrive(
        self: &Arc<Self>,
        now: Instant,
        call: CallInfo,
        tenant: Option<&Arc<Tenant>>,
    ) -> Entry {
        let mut answer = None;
        let mut admission = self.admission.lock();
        let arrival = admission.arrive(self.at(now), call, tenant.map(|it| &it.in_queue), || {
            let (waiter, receiver) = oneshot::channel();
            answer = Some(receiver);
            waiter
        });
        match (arrival, answer) {
            (Arrival::Admitted(ticket), _) => Entry::Admitted(CallPermit::new(self.clone(), ticket, false)),
            (Arrival::Waits(position), Some(answer)) => {
                self.admit(admission);
                Entry::Waits(WaitingCall { queue: self.clone(), position, answer, arrived: now })
            }
            _ => Entry::Refused(self.refusal(&admission)),
        }
    }

    /// Admits waiting calls if there are places, and refuses those that have to leave.
    fn admit<'a>(self: &'a Arc<Self>, mut admission: MutexGuard<'a, Admission<Waiter>>) {
        while let Some(decision) = admission.next_decision() {
            let (waiter, answer) = match decision {
                Decision::Admit(waiter, ticket) => (waiter, Ok(CallPermit::new(self.clone(), ticket, true))),
                Decision::Refuse(waiter) => (waiter, Err(self.refusal(&admission))),
            };
            drop(admission);
            // If the caller has just left, the permit comes back, is dropped, and admits the next call.
            let _ = waiter.send(answer);
            admission = self.admission.lock();
        }
    }

    fn refusal(&self, admission: &Admission<Waiter>) -> QueueFull {
        let limit = admission.limit().unwrap_or(usize::MAX);
        let waiting = admission.waiting();
        let wait = admission.expected_wait();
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
    use crate::Priority;

    fn with_limit(limit: Limit) -> Arc<CallQueue> {
        CallQueue::new(QueueSettings { limit, workers: None, max_wait: None, observes: false })
    }

    /// How many calls are in progress, and how many wait.
    fn counts(queue: &CallQueue) -> (usize, usize) {
        let admission = queue.admission.lock();
        (admission.inside(), admission.waiting())
    }

    fn fixed(calls: usize, queue: usize) -> Arc<CallQueue> {
        with_limit(Limit::Fixed { calls, queue })
    }

    fn enter(queue: &Arc<CallQueue>) -> impl Future<Output = Result<CallPermit, QueueFull>> + use<> {
        enter_as(queue, Priority::Normal)
    }

    fn enter_as(
        queue: &Arc<CallQueue>,
        priority: Priority,
    ) -> impl Future<Output = Result<CallPermit, QueueFull>> + use<> {
        queue.arrive(Instant::now(), CallInfo { priority, ..CallInfo::default() }, None).admitted()
    }

    /// Occupies a place for this long.
    async fn work(queue: &Arc<CallQueue>, time: Duration) -> Result<(), QueueFull> {
        let permit = enter(queue).await?;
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
        let _calls: Vec<_> =
            (0..20).map(|_| queue.arrive(Instant::now(), CallInfo::default(), None)).collect();
        assert_eq!((counts(&queue), queue.load()), ((2, 18), Some(100)));
        let small = fixed(20, 1);
        let _calls: Vec<_> =
            (0..21).map(|_| small.arrive(Instant::now(), CallInfo::default(), None)).collect();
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
    async fn a_burst_waits_for_declared_workers_for_up_to_30_seconds() {
        let queue = CallQueue::new(QueueSettings {
            limit: Limit::Adaptive,
            workers: Some(2),
            max_wait: None,
            observes: false,
        });
        queue.set_copies(3);
        let started = Instant::now();
        let answers = join_all((0..100).map(|_| work(&queue, Duration::from_secs(4)))).await;
        // Six calls begin every 4 s, the last ones after 28 s.
        assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 48);
        assert_eq!((started.elapsed(), counts(&queue)), (Duration::from_secs(32), (0, 0)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_of_the_user_takes_as_many_calls_with_workers_as_without_and_has_no_time_limit() {
        for workers in [None, Some(1)] {
            let limit = Limit::Fixed { calls: 3, queue: 2 };
            let queue = CallQueue::new(QueueSettings { limit, workers, max_wait: None, observes: false });
            let answers = join_all((0..9).map(|_| work(&queue, MAX_WAIT * 2))).await;
            assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 5);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn under_an_adaptive_limit_a_call_that_waits_for_its_caller_does_not_count() {
        for (limit, counted) in [(Limit::Adaptive, 0), (Limit::Fixed { calls: 1, queue: 0 }, 1)] {
            let queue = with_limit(limit);
            let permit = enter(&queue).await.unwrap();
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
