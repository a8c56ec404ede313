//! Decides which calls a ward works on, which wait, and which are refused.
//!
//! This is a pure state machine: it is told the time, and `T` stands for a waiting call.
//!
//! Calls wait if the user has said how many the ward can take, or if their [route](super::routes) is overloaded. They are refused
//! at the bounds of the queue, and under overload if they cannot meet their deadlines. A call without a deadline that has waited
//! about as long as other callers did before they gave up lets newer calls go first.

use std::{sync::Arc, time::Duration};

use super::waiting::Tenant;
use uuid::Uuid;

use super::{
    limit::{AdaptiveLimit, Place},
    requests::Requests,
    routes::{LatestAnswers, Routes},
    waiting::{Position, Priority, WaitingCalls},
};

/// Most calls that may wait, unless the user has set a number. It bounds their memory.
pub const LONGEST_QUEUE: usize = 10_000;

/// An overload is lasting when its queue has stood for so many of the times after which calls are lost.
const LASTING_AFTER: u32 = 3;
/// A queue that stands for less is a burst, however short the deadlines are.
const SHORT_BURST: Duration = Duration::from_secs(2);

/// The number of calls in the moving average of the waiting share.
const LATEST_ARRIVALS: f64 = 64.0;
/// The share of its deadline for which any call may wait. With an eighth, servers with few workers answer later than a third of it.
const SHORT_WAIT: f64 = 1.0 / 12.0;

/// Weight of the latest call in the mean duration: one part in this many.
const MEAN_WEIGHT: f64 = 8.0;

fn add_to_mean(mean: &mut f64, duration: Duration) {
    let weight = if *mean == 0.0 { 1.0 } else { MEAN_WEIGHT };
    *mean += (duration.as_secs_f64() - *mean) / weight;
}

/// How many calls a ward works on at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// A fixed number, and how many more may wait.
    Fixed { calls: usize, queue: usize },
    /// Any number, until it is overloaded. See [`limit`](super::limit).
    Adaptive,
}

/// What a call says about itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallInfo {
    /// The hash of its path.
    pub route: u64,
    pub priority: Priority,
    /// The request for which it is made.
    pub request: Option<Uuid>,
    /// The time from its arrival to its deadline.
    pub timeout: Option<Duration>,
}

/// A call from its arrival to its end.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    call: CallInfo,
    number: u64,
    arrived: Duration,
    admitted: Duration,
    /// At its arrival: the other calls of its route, and the ward's answers so far.
    others: usize,
    answers: u64,
    /// It counts towards the adaptive limit.
    is_limited: bool,
    /// The places of that limit that were taken when it was admitted, with its own.
    places: usize,
    /// See [`Admission::observes`].
    pub would_be_limited: bool,
}

impl Ticket {
    pub fn waited(&self) -> Duration {
        self.admitted - self.arrived
    }

    fn place(&self) -> Place {
        (self.admitted, self.number)
    }
}

/// What happens to a call that has arrived.
#[derive(Debug)]
pub enum Arrival {
    Admitted(Ticket),
    Waits(Position),
    Refused,
}

/// What happens to a call that has waited.
#[derive(Debug)]
pub enum Decision<T> {
    Admit(T, Ticket),
    Refuse(T),
}

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Answered,
    /// Its caller has left, or its deadline has passed.
    Abandoned,
    /// In a way that says nothing about the ward.
    Other,
}

/// What has happened since the beginning. All times are in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Calls that have been answered.
    pub ended: u64,
    pub refused: u64,
    /// Time that all calls together have spent inside.
    pub inside: f64,
    /// Time that the ward has worked on calls that have ended.
    pub worked: f64,
    /// Time that admitted calls have waited before.
    pub waited: f64,
    /// The longest such wait. Whoever reads it may reset it.
    pub longest_wait: f64,
}

/// Some routes are overloaded.
#[derive(Debug)]
struct Overload {
    limit: AdaptiveLimit,
    /// When a call last had to wait, or was lost.
    seen_at: Duration,
    /// From this time on, it is no burst.
    lasting_from: Duration,
    /// The share of the latest calls that have found no place.
    waiting_share: f64,
    requests: Requests,
}

impl Overload {
    /// After a burst, some calls wait now and then, which keeps the overload from ending. But most find a place.
    fn is_lasting(&self, now: Duration) -> bool {
        now >= self.lasting_from && self.waiting_share > 0.5
    }
}

/// See the [module](self).
#[derive(Debug)]
pub struct Admission<T> {
    limit: Limit,
    /// The declared workers of all ready copies. They take the place of the adaptive limit.
    pub workers: Option<usize>,
    /// An overload makes no call wait or fail. Those that it would are marked.
    pub observes: bool,
    /// Number of admitted calls that have not ended.
    inside: usize,
    waiting: WaitingCalls<(T, Ticket)>,
    routes: Routes,
    latest_answers: LatestAnswers,
    overload: Option<Overload>,
    /// The user has set tenants or priorities. Those only work in our queue, so a slow answer counts like a lost one.
    has_order: bool,
    arrivals: u64,
    now: Duration,
    pub totals: Totals,
    /// Moving average of the time for which a call holds its place, in seconds; 0 until the first call has ended.
    pub mean_duration: f64,
}

impl<T> Admission<T> {
    pub fn new(limit: Limit, workers: Option<usize>) -> Self {
        Self {
            limit,
            workers,
            observes: false,
            inside: 0,
            waiting: WaitingCalls::new(),
            routes: Routes::default(),
            latest_answers: LatestAnswers::default(),
            overload: None,
            has_order: false,
            arrivals: 0,
            now: Duration::ZERO,
            totals: Totals::default(),
            mean_duration: 0.0,
        }
    }

    /// Number of admitted calls that have not ended.
    pub fn inside(&self) -> usize {
        self.inside
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// How many calls of each tenant wait, and for how long the first of them has waited, in seconds. The longest wait
    /// comes first.
    pub fn tenants(&self) -> impl Iterator<Item = (Arc<str>, u32, f64)> {
        let now = self.now.as_secs_f64();
        self.waiting.by_tenant().into_iter().map(move |(tenant, calls, first)| (tenant, calls, now - first))
    }

    /// The limit that follows from the user's settings.
    fn configured_limit(&self) -> Option<usize> {
        match self.limit {
            Limit::Fixed { calls, .. } => Some(calls.min(self.workers.unwrap_or(calls))),
            Limit::Adaptive => self.workers,
        }
    }

    /// Most calls that are worked on at a time; `None` if there is no limit.
    pub fn limit(&self) -> Option<usize> {
        if self.observes {
            return self.configured_limit();
        }
        self.configured_limit().or_else(|| Some(self.overload.as_ref()?.limit.get()))
    }

    fn has_place(&self) -> bool {
        match self.configured_limit() {
            Some(limit) => self.inside < limit,
            None => self.overload.as_ref().is_none_or(|it| it.limit.places.len() < it.limit.get()),
        }
    }

    /// Whether any call would be admitted at once.
    pub fn has_room(&self) -> bool {
        self.waiting.is_empty() && self.has_place()
    }

    /// Whether the next call might be refused.
    pub fn is_full(&self) -> bool {
        !self.has_place() && self.waiting.len() >= self.longest_queue()
    }

    fn longest_queue(&self) -> usize {
        match self.limit {
            Limit::Fixed { calls, queue } => {
                queue.saturating_add(calls.saturating_sub(self.workers.unwrap_or(calls)))
            }
            Limit::Adaptive => LONGEST_QUEUE,
        }
    }

    /// By Little's law, a call at the end of the queue waits for so many seconds.
    pub fn expected_wait(&self) -> f64 {
        self.mean_duration * (self.waiting.len() + 1) as f64 / self.limit().unwrap_or(usize::MAX) as f64
    }

    /// Whether a call that is admitted after so many seconds is likely to take longer than `timeout`. It needs twice its route's mean,
    /// because calls differ. But one that has most of its time left always gets its chance.
    ///
    /// A long queue absorbs a burst, but in a lasting overload it only delays all answers. Then only such calls wait.
    fn is_too_late(&mut self, route: u64, waited: f64, timeout: Duration) -> bool {
        let mean = self.routes.get(route).mean_duration;
        let timeout = timeout.as_secs_f64();
        let is_lasting = self.overload.as_ref().is_some_and(|it| it.is_lasting(self.now));
        waited > timeout * SHORT_WAIT && (is_lasting || waited + mean * 2.0 > timeout)
    }

    /// A call has arrived. If it waits, others may have to leave: see [`Self::next_decision`].
    pub fn arrive(
        &mut self,
        now: Duration,
        mut call: CallInfo,
        tenant: Option<&Tenant>,
        waiter: impl FnOnce() -> T,
    ) -> Arrival {
        self.advance(now);
        self.has_order |= tenant.is_some() || matches!(call.priority, Priority::Critical | Priority::Batch);
        self.arrivals += 1;
        call.route = self.routes.key(call.route);
        let route = self.routes.get(call.route);
        let is_overloaded = route.is_overloaded;
        let mut ticket = Ticket {
            call,
            number: self.arrivals,
            arrived: self.now,
            admitted: self.now,
            others: route.calls,
            answers: self.totals.ended,
            is_limited: is_overloaded && self.workers.is_none(),
            places: 0,
            would_be_limited: false,
        };
        if route.calls == 0 {
            route.quick_at = self.now;
        }
        route.calls += 1;
        let has_room = self.has_room();
        if is_overloaded && let Some(overload) = &mut self.overload {
            overload.waiting_share +=
                (f64::from(u8::from(!has_room)) - overload.waiting_share) / LATEST_ARRIVALS;
        }
        if !is_overloaded && self.configured_limit().is_none() || has_room {
            return Arrival::Admitted(self.admit(ticket));
        }

        if self.observes && self.configured_limit().is_none() {
            return Arrival::Admitted(self.admit(Ticket {
                is_limited: false,
                would_be_limited: true,
                ..ticket
            }));
        }

        let under_way =
            self.overload.as_mut().and_then(|it| it.requests.get(call.request)).map(|it| it.first_call);
        let position = self.waiting.position(call.priority, tenant).with(under_way.unwrap_or(ticket.number));
        // The estimate may be too high, so there is always a call for each place that becomes free.
        let is_hopeless = is_overloaded
            && under_way.is_none()
            && Some(self.waiting.len()) >= self.limit()
            && call
                .timeout
                .is_some_and(|timeout| self.is_too_late(call.route, self.expected_wait(), timeout));
        let is_last = self.waiting.is_last(position);
        ticket.would_be_limited = is_last && is_hopeless;
        if is_last && (is_hopeless && !self.observes || self.waiting.len() >= self.longest_queue()) {
            self.refuse(&ticket);
            return Arrival::Refused;
        }
        if let Some(overload) = &mut self.overload {
            overload.requests.add(call.request, ticket.number);
        }
        self.waiting.push(position, self.now.as_secs_f64(), tenant.cloned(), (waiter(), ticket));
        Arrival::Waits(position)
    }

    fn admit(&mut self, mut ticket: Ticket) -> Ticket {
        ticket.admitted = self.now;
        self.resume(self.now, &ticket);
        if let Some(Overload { requests, limit, .. }) = &mut self.overload {
            ticket.places = limit.places.len();
            requests.add(ticket.call.request, ticket.number);
            if let Some(request) = requests.get(ticket.call.request) {
                request.has_begun = true;
            }
        }
        ticket
    }

    fn refuse(&mut self, ticket: &Ticket) {
        self.totals.refused += 1;
        self.record(ticket, End::Other);
    }

    /// Takes a call that has waited enough. Call this until it returns `None`, after anything has happened.
    pub fn next_decision(&mut self) -> Option<Decision<T>> {
        if self.waiting.len() > self.longest_queue() {
            let (waiter, ticket) = self.waiting.last()?;
            self.refuse(&ticket);
            return Some(Decision::Refuse(waiter));
        }
        if self.waiting.is_empty() || !self.has_place() {
            return None;
        }
        if !self.observes {
            self.set_aside_stale_calls();
        }
        let (_, (waiter, mut ticket)) = self.waiting.next()?;
        let is_stale = !self.waiting.is_empty()
            && ticket.call.timeout.is_some_and(|timeout| self.is_stale(&ticket, timeout));
        ticket.would_be_limited |= is_stale;
        if is_stale && !self.observes {
            self.refuse(&ticket);
            return Some(Decision::Refuse(waiter));
        }

        let waited = (self.now - ticket.arrived).as_secs_f64();
        self.totals.waited += waited;
        self.totals.longest_wait = self.totals.longest_wait.max(waited);
        Some(Decision::Admit(waiter, self.admit(ticket)))
    }

    /// Whether the place of this call would be wasted, if its caller waits for `timeout` in all.
    fn is_stale(&mut self, ticket: &Ticket, timeout: Duration) -> bool {
        let request = self.overload.as_mut().and_then(|it| it.requests.get(ticket.call.request));
        request.is_none_or(|it| !it.has_begun)
            && self.routes.get(ticket.call.route).is_overloaded
            && self.is_too_late(ticket.call.route, (self.now - ticket.arrived).as_secs_f64(), timeout)
    }

    /// Lets newer calls pass those whose callers are about to give up. A caller who stays gets its place back.
    fn set_aside_stale_calls(&mut self) {
        self.waiting.bring_back(self.now);
        while let Some(ticket) = self.waiting.first().map(|(_, ticket)| *ticket)
            && ticket.call.timeout.is_none()
            && let Some(patience) = self.routes.get(ticket.call.route).patience
            && self.now < ticket.arrived + patience * 2
            && self.is_stale(&ticket, patience)
        {
            self.waiting.set_first_aside(ticket.arrived + patience * 2);
        }
    }

    /// A call does not wait any more, because its caller has left or its deadline has passed.
    pub fn give_up(&mut self, now: Duration, position: Position) {
        self.advance(now);
        if let Some((_, ticket)) = self.waiting.remove(position) {
            self.record(&ticket, End::Abandoned);
        }
    }

    /// Refuses a call that has waited for as long as it may. Returns whether it still was in the queue.
    pub fn time_out(&mut self, position: Position) -> bool {
        let Some((_, ticket)) = self.waiting.remove(position) else { return false };
        self.refuse(&ticket);
        true
    }

    /// An admitted call waits for its caller, who sends the request slowly. Others may use its place.
    pub fn pause(&mut self, now: Duration, ticket: &Ticket) {
        self.advance(now);
        self.inside -= 1;
        if let Some(overload) = &mut self.overload {
            overload.limit.places.remove(&ticket.place());
        }
    }

    /// A call goes on after [`pause`](Self::pause), even if its place is taken.
    pub fn resume(&mut self, now: Duration, ticket: &Ticket) {
        self.advance(now);
        self.inside += 1;
        if let Some(overload) = &mut self.overload
            && ticket.is_limited
            && self.now <= ticket.admitted + overload.limit.horizon()
        {
            overload.limit.places.insert(ticket.place());
        }
    }

    /// An admitted call has ended.
    pub fn end(&mut self, now: Duration, ticket: &Ticket, end: End) {
        self.pause(now, ticket);
        if let Some(overload) = &mut self.overload
            && ticket.is_limited
            && end != End::Other
        {
            overload.limit.call_ended(self.now - ticket.admitted, end == End::Answered, ticket.places);
        }
        let worked = self.now - ticket.admitted;
        if end == End::Answered {
            self.latest_answers.add(self.now - ticket.arrived);
            self.totals.ended += 1;
            self.totals.worked += worked.as_secs_f64();
        }
        // A lost call counts with all its time. So while admitted calls are lost, only those with much time left are admitted.
        let duration = match end {
            End::Answered => Some(worked),
            End::Abandoned if self.overload.is_some() => Some(self.now - ticket.arrived),
            End::Abandoned | End::Other => None,
        };
        if let Some(duration) = duration
            && (ticket.is_limited || self.configured_limit().is_some())
        {
            add_to_mean(&mut self.mean_duration, duration);
            add_to_mean(&mut self.routes.get(ticket.call.route).mean_duration, duration);
        }
        self.record(ticket, end);
    }

    /// Tells the route of a call how that has ended. This is where an overload begins.
    fn record(&mut self, ticket: &Ticket, end: End) {
        let route = self.routes.get(ticket.call.route);
        route.calls -= 1;
        if self.limit != Limit::Adaptive {
            return;
        }
        let took = self.now - ticket.arrived;
        let is_lost = match end {
            End::Answered => route.answered(self.now, took, ticket.others) && self.has_order,
            End::Abandoned if ticket.call.priority != Priority::Copy => {
                route.abandoned(took, ticket.call.timeout.is_some())
            }
            End::Abandoned | End::Other => return,
        };
        route.judge(is_lost, self.overload.is_some());
        if end == End::Abandoned {
            route.judge_start(self.now, took, self.totals.ended, self.latest_answers);
        }
        if (is_lost || end == End::Abandoned && self.overload.is_none()) && route.is_overloaded {
            let overload = self.overload.get_or_insert_with(|| Overload {
                limit: AdaptiveLimit::new(took, self.totals.ended - ticket.answers),
                seen_at: self.now,
                lasting_from: route.quick_at + SHORT_BURST.max(took * LASTING_AFTER),
                waiting_share: 1.0,
                requests: Requests::default(),
            });
            overload.seen_at = self.now;
        }
    }

    /// Moves the clock. An overload ends when no call has waited or been lost for a while.
    pub fn advance(&mut self, now: Duration) {
        // Callers take the time before they get the lock, so it may be older than the last one.
        if now <= self.now {
            return;
        }
        self.totals.inside += self.inside as f64 * (now - self.now).as_secs_f64();
        self.now = now;

        let Some(overload) = &mut self.overload else { return };
        overload.limit.release_long_calls(now);
        if !self.waiting.is_empty() {
            overload.seen_at = now;
        } else if now > overload.seen_at + overload.limit.horizon() {
            self.overload = None;
            self.routes.end_overload();
        }
    }
}
