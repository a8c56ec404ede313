//! Decides which calls a ward works on, which wait, and which are refused.
//!
//! This is a pure state machine: it is told the time, and `T` stands for a waiting call.
//!
//! A queue helps with bursts, and with callers that wait for an answer before they call again: refusing them would
//! only make them try again. But if callers keep sending more than the ward can answer, a queue only makes all
//! calls late. Then the queue becomes short ([`STANDING`]) until it gets empty. Facebook has used such a rule for
//! years (Maurer, *Fail at Scale*, ACM Queue 2015; it comes from CoDel, RFC 8289). It cannot tell the two kinds of
//! callers apart, though, and we can: only one of them makes the number of calls grow and grow.

use std::{sync::Arc, time::Duration};

use super::{
    limit::{AdaptiveLimit, Window},
    tenants::Tenant,
    waiting::{Position, Priority, WaitingCalls},
};

/// The queue is crowded once calls have waited for this share of the last moments...
const CROWDED: f64 = 0.8;

/// ... and until it is down to this share.
const CROWDED_NO_MORE: f64 = 0.3;

/// How long these moments are, in seconds: the time constant of a moving average.
const CROWD_MEMORY: f64 = 0.2;

/// The same if callers send too much. Otherwise the ward would refuse calls on and off.
const FLOOD_MEMORY: f64 = 1.0;

/// Most calls that may wait, unless the ward answers even more in a second.
const LONGEST_QUEUE: f64 = 1_000.0;

/// So many more callers than before can come by chance while the queue is crowded.
const NEW_CALLERS: f64 = 16.0;

/// For each call that ends, so many more callers may come.
const GROWTH: f64 = 0.05;

/// If the number of callers was steady for this long, in seconds, it may jump once, within the same time.
const BURST: f64 = 0.5;

/// Longest wait if callers send too much, in seconds, or as a share of the time that a call usually takes. The longer
/// of the two counts.
const STANDING: f64 = 0.01;

const STANDING_SHARE: f64 = 0.3;

/// The same for tenants that send little.
const MODEST: f64 = 0.1;

/// Shortest time between two measurements, in seconds, and the least number of calls in it.
const MIN_WINDOW: f64 = 0.05;

const MIN_WINDOW_CALLS: f64 = 20.0;

/// A call is late if its work begins this long after its admission, in seconds. If calls take longer, it is half of
/// the time that they usually take.
const LATE: f64 = 0.005;

/// If all calls were late for this time, in seconds, there are too many.
const LATE_SPELL: f64 = 0.05;

/// Least share of the threads' time that the ward must have used itself. Otherwise others make it late.
const OWN_SHARE: f64 = 0.25;

/// If so few calls end that a measurement takes this many times as long as a call usually does, it ends early.
const OVERDUE: f64 = 5.0;

/// If calls wait and none ends for this time, in seconds, more are let in: first one, then two, four and so on. If calls take
/// longer, it is [`OVERDUE`] times as long as they usually take.
const STUCK: f64 = 0.1;

const MAX_STUCK: f64 = 1.0;

/// Weight of the latest call in the mean duration: one part in this many.
const MEAN_WEIGHT: f64 = 8.0;

/// How many calls a ward works on at a time.
#[derive(Debug)]
pub(crate) enum Limit {
    /// A fixed number, and how many more may wait.
    Fixed { calls: usize, queue: usize },
    /// As many as help. See [`limit`](super::limit).
    Adaptive(AdaptiveLimit),
}

/// What happens to a call that has arrived.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    Admitted,
    /// It waits. Less important calls may have to leave: see [`Admission::refuse_next`].
    Waits(Position),
    Refused,
}

/// Sums since the last measurement.
#[derive(Debug, Default)]
struct Sums {
    since: f64,
    ended: f64,
    inside: f64,
    durations: f64,
    delays: f64,
    waited: f64,
    refused: bool,
}

/// What the number of calls says about their callers.
#[derive(Clone, Copy, Debug)]
enum Callers {
    /// The queue is not crowded.
    Few,
    /// The queue is crowded, but there are never more than about `known` calls. So callers seem to wait for answers.
    /// From the time `steady` on, more of them are taken for a burst.
    Patient { known: f64, steady: f64 },
    /// Many more have joined patient callers. They are counted again at this time.
    Burst { until: f64 },
    /// They send more than the ward can answer.
    Flood,
}

/// What has happened since the beginning. All times are in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// Calls that have been answered.
    pub(crate) ended: u64,
    pub(crate) refused: u64,
    /// Time that all calls together have spent inside.
    pub(crate) inside: f64,
    /// Time that the ward has worked on calls that have ended.
    pub(crate) worked: f64,
    /// Time that admitted calls have waited before.
    pub(crate) waited: f64,
    /// The longest such wait. Whoever reads it may reset it.
    pub(crate) longest_wait: f64,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Admission<T> {
    limit: Limit,
    /// Number of threads that run the calls.
    threads: usize,
    /// Number of admitted calls that have not ended.
    inside: usize,
    /// How many of them have begun their work.
    begun: usize,
    /// Since when all calls have begun late, and the computing time of the ward up to then.
    late: Option<(f64, Duration)>,
    waiting: WaitingCalls<T>,
    sums: Sums,
    /// When `sums` were last updated, in seconds.
    at: f64,
    /// The last measurement.
    window: Option<Window>,
    /// Share of the last moments during which calls waited.
    crowded: f64,
    callers: Callers,
    /// There are still more calls in progress than a new limit allows.
    settles: bool,
    /// Since when calls wait and none has ended.
    last_end: f64,
    /// How often more calls were let in since then, because none has ended.
    probes: u32,
    pub(crate) totals: Totals,
    /// Moving average of the time that a call spends inside, in seconds; 0 until the first call has ended.
    pub(crate) mean_duration: f64,
    /// See [`Window::quick`]. A moving average.
    quick: f64,
}

/// The times of a call that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// From its admission until its work began.
    pub(crate) delay: Duration,
    /// From then until it ended.
    pub(crate) work: Duration,
}

impl<T> Admission<T> {
    pub(crate) fn new(limit: Limit, threads: usize) -> Self {
        Self {
            limit,
            threads,
            inside: 0,
            begun: 0,
            late: None,
            waiting: WaitingCalls::new(),
            sums: Sums::default(),
            at: 0.0,
            window: None,
            crowded: 0.0,
            callers: Callers::Few,
            settles: false,
            last_end: 0.0,
            probes: 0,
            totals: Totals::default(),
            mean_duration: 0.0,
            quick: 0.0,
        }
    }

    /// Number of admitted calls that have not ended.
    #[cfg(test)]
    pub(crate) fn inside(&self) -> usize {
        self.inside
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// How many calls of each tenant wait, and for how long the first of them has waited, in seconds. The longest wait
    /// comes first.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = (Arc<str>, u32, f64)> {
        let at = self.at;
        self.waiting.by_tenant().into_iter().map(move |(tenant, calls, first)| (tenant, calls, at - first))
    }

    /// Most calls that are worked on at a time; `None` if there is no limit.
    pub(crate) fn limit(&self) -> Option<usize> {
        match &self.limit {
            Limit::Fixed { calls, .. } => Some(*calls),
            Limit::Adaptive(limit) => limit.get(),
        }
    }

    fn has_place(&self) -> bool {
        self.limit().is_none_or(|limit| self.inside < limit)
    }

    /// Whether the next call might be refused.
    pub(crate) fn is_full(&self) -> bool {
        !self.has_place() && self.waiting.len() >= self.longest_queue(false)
    }

    /// How long a call takes if the ward is not overloaded, in seconds. Infinite as long as that is not known.
    fn usual_duration(&self) -> f64 {
        self.calm().map_or(f64::INFINITY, |calm| calm.duration)
    }

    /// The last measurement at which the ward was not overloaded.
    fn calm(&self) -> Option<&Window> {
        match &self.limit {
            Limit::Fixed { .. } => None,
            Limit::Adaptive(limit) => limit.calm.as_ref(),
        }
    }

    /// Most calls that may wait now. Tenants that send little may still wait if others have to go.
    fn longest_queue(&self, is_modest: bool) -> usize {
        if let Limit::Fixed { queue, .. } = self.limit {
            return queue;
        }
        // Nothing is known yet, so nobody is refused.
        let Some(window) = self.window else { return usize::MAX };
        let calls = if matches!(self.callers, Callers::Flood) {
            let longest = if is_modest { MODEST } else { STANDING }
                .max(self.usual_duration().min(MAX_STUCK) * STANDING_SHARE);
            // After a limit has shrunk, calls are admitted only once enough others have ended.
            let surplus = self.inside.saturating_sub(self.limit().unwrap_or(usize::MAX));
            ((window.throughput() * longest).ceil() - surplus as f64).max(1.0)
        } else {
            window.throughput().max(LONGEST_QUEUE)
        };
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let calls = calls as usize;
        calls
    }

    /// A call has arrived.
    pub(crate) fn arrive(
        &mut self,
        now: Duration,
        priority: Priority,
        tenant: Option<&Arc<Tenant>>,
        call: impl FnOnce() -> T,
    ) -> Arrival {
        self.advance(now);
        if self.waiting.is_empty() && self.has_place() {
            self.inside += 1;
            return Arrival::Admitted;
        }
        let position = self.waiting.position(priority, tenant);
        self.count_callers();
        let is_modest = self.waiting.is_modest(position, tenant);
        if self.waiting.len() >= self.longest_queue(is_modest) && self.waiting.is_last(position) {
            self.count_refusal();
            return Arrival::Refused;
        }
        self.waiting.push(position, self.at, tenant.cloned(), call());
        Arrival::Waits(position)
    }

    /// Finds out whether callers send more than the ward can answer.
    fn count_callers(&mut self) {
        let calls = (self.inside + self.waiting.len()) as f64;
        let (now, is_full) = (self.at, self.is_full());
        self.callers = match self.callers {
            Callers::Few if self.crowded < CROWDED => Callers::Few,
            Callers::Few => Callers::Patient { known: calls, steady: now + BURST },
            _ if self.crowded < CROWDED_NO_MORE => Callers::Few,
            _ if is_full => Callers::Flood,
            Callers::Patient { known, steady } if calls > known + NEW_CALLERS => {
                if now < steady {
                    Callers::Flood
                } else {
                    Callers::Burst { until: now + BURST }
                }
            }
            // If the number grows again, it was no burst.
            Callers::Burst { until } if now >= until => {
                Callers::Patient { known: calls, steady: f64::INFINITY }
            }
            callers => callers,
        };
    }

    fn count_refusal(&mut self) {
        self.totals.refused += 1;
        self.sums.refused = true;
    }

    /// Takes a waiting call for which there is no room any more. Call this until it returns `None`, whenever a call
    /// has arrived.
    pub(crate) fn refuse_next(&mut self) -> Option<T> {
        if self.waiting.len() <= self.longest_queue(self.waiting.is_last_modest()) {
            return None;
        }
        self.count_refusal();
        self.waiting.last()
    }

    /// A call does not wait any more, because its caller has left or its deadline has passed. `is_impatient`: it may
    /// have waited too long.
    pub(crate) fn give_up(&mut self, now: Duration, position: Position, is_impatient: bool) {
        self.advance(now);
        self.waiting.remove(position);
        if let Callers::Patient { known, .. } = &mut self.callers
            && is_impatient
        {
            // Others come instead, so it still counts.
            *known -= 1.0;
        }
    }

    /// An admitted call begins its work, `delay` after its admission. `busy` is the time that the ward has spent
    /// computing since it began. It needs to be right only while this returns true.
    pub(crate) fn begin(&mut self, now: Duration, delay: Duration, busy: Duration) -> bool {
        self.begun += 1;
        let usual = self.usual_duration();
        let late = if usual.is_finite() { LATE.max(usual / 2.0) } else { LATE };
        if delay.as_secs_f64() < late {
            self.late = None;
            return false;
        }
        let now = now.as_secs_f64();
        let (since, busy_before) = *self.late.get_or_insert((now, busy));
        let span = now - since;
        if span >= LATE_SPELL {
            self.late = Some((now, busy));
            let own = busy.saturating_sub(busy_before).as_secs_f64();
            if own >= OWN_SHARE * span * self.threads as f64 {
                let (inside, begun) = (self.inside, self.begun);
                self.change_limit(|limit| limit.begins_late(inside, begun), 0.0);
            }
        }
        true
    }

    /// A call that has begun gives up its place.
    fn leave(&mut self, now: Duration) {
        self.advance(now);
        self.inside -= 1;
        self.begun -= 1;
    }

    /// An admitted call waits for its caller, who sends the request slowly. Others may use its place.
    pub(crate) fn pause(&mut self, now: Duration) {
        self.leave(now);
    }

    /// A call goes on after [`pause`](Self::pause), even if its place is taken.
    pub(crate) fn resume(&mut self, now: Duration) {
        self.advance(now);
        self.inside += 1;
        self.begun += 1;
    }

    /// An admitted call has ended before its work began.
    pub(crate) fn end_early(&mut self, now: Duration) {
        self.advance(now);
        self.inside -= 1;
    }

    /// The caller of an admitted call has left before there was an answer. If that counted as an end, a ward that
    /// answers nobody would seem to be quick.
    pub(crate) fn abandon(&mut self, now: Duration) {
        self.leave(now);
        (self.last_end, self.probes) = (self.at, 0);
    }

    /// An admitted call has been answered.
    pub(crate) fn end(&mut self, now: Duration, times: Times) {
        self.leave(now);
        let (delay, work) = (times.delay.as_secs_f64(), times.work.as_secs_f64());
        self.totals.ended += 1;
        if let Callers::Patient { known, .. } = &mut self.callers {
            *known += GROWTH;
        }
        self.totals.worked += work;
        self.sums.ended += 1.0;
        (self.last_end, self.probes) = (self.at, 0);
        self.sums.delays += delay;
        self.sums.durations += work;
        let is_quick = work < f64::max(self.usual_duration() * 2.0, self.mean_duration / 4.0);
        self.quick += (f64::from(u8::from(is_quick)) - self.quick) / MEAN_WEIGHT;
        let weight = if self.mean_duration == 0.0 { 1.0 } else { MEAN_WEIGHT };
        self.mean_duration += (delay + work - self.mean_duration) / weight;
    }

    /// Admits the next waiting call, if there is a place. Call this until it returns `None`, whenever a call has
    /// ended.
    pub(crate) fn admit_next(&mut self) -> Option<T> {
        if !self.has_place() {
            return None;
        }
        let (arrived, call) = self.waiting.next()?;
        self.inside += 1;
        let wait = self.at - arrived;
        self.totals.waited += wait;
        self.totals.longest_wait = self.totals.longest_wait.max(wait);
        Some(call)
    }

    /// Updates the sums, and measures if enough calls have ended.
    pub(crate) fn advance(&mut self, now: Duration) {
        // Callers take the time before they get the lock, so it may be older than the last one.
        let now = now.as_secs_f64().max(self.at);
        let passed = now - self.at;
        self.at = now;
        let inside = self.inside as f64 * passed;
        self.totals.inside += inside;
        self.sums.inside += inside;
        let waits = f64::from(u8::from(!self.waiting.is_empty()));
        self.sums.waited += waits * passed;
        let memory = if matches!(self.callers, Callers::Flood) { FLOOD_MEMORY } else { CROWD_MEMORY };
        self.crowded += (waits - self.crowded) * (passed / memory).min(1.0);
        let patience = (self.usual_duration() * OVERDUE).clamp(STUCK, MAX_STUCK);
        if waits == 0.0 {
            (self.last_end, self.probes) = (now, 0);
        } else if now - self.last_end > patience * f64::from(self.probes + 1) {
            let needed = self.inside + 2_usize.saturating_pow(self.probes).min(self.waiting.len());
            self.probes += 1;
            return self.change_limit(|limit| limit.admit_more(needed), 0.0);
        }
        self.settles &= self.limit().is_some_and(|limit| self.inside > limit);
        if self.settles || now < self.sums.since {
            // The limit has just changed, and what ends now began under the old one.
            self.sums = Sums { since: self.sums.since.max(now), ..Sums::default() };
            return;
        }
        let Sums { since, ended, inside, durations, delays, waited, refused } = self.sums;
        let span = now - since;
        if span < MIN_WINDOW {
            return;
        }
        // With a limit, the time has to be long enough for a whole generation of calls.
        let is_long = self.limit().is_none() || span * ended >= durations;
        // Calls arrive as fast as ever, but they do not end.
        let pile_up = self.inside as f64 - inside / span
            > 0.5 * self.calm().map_or(f64::INFINITY, Window::throughput) * span;
        let is_overdue = self.limit().is_none()
            && span > self.usual_duration().max(MIN_WINDOW) * OVERDUE
            && (ended > 0.0 || pile_up);
        if ended >= MIN_WINDOW_CALLS && is_long || is_overdue {
            let ended_or_one = ended.max(1.0);
            let window = Window {
                span,
                ended,
                inside: inside / span,
                // Those that pile up will take longer than those that have ended.
                duration: if is_overdue && pile_up { inside } else { durations } / ended_or_one,
                delay: delays / ended_or_one,
                // Those that were refused would have waited.
                waited: if refused { 1.0 } else { waited / span },
                quick: if is_overdue && pile_up { 0.0 } else { self.quick },
            };
            self.window = Some(window);
            self.sums = Sums { since: now, ..Sums::default() };
            self.change_limit(|limit| limit.observe(&window), window.duration.min(MAX_STUCK));
        }
    }

    /// If the limit changes, the next measurement begins after this time, in seconds.
    fn change_limit(&mut self, change: impl FnOnce(&mut AdaptiveLimit), settles_in: f64) {
        let Limit::Adaptive(limit) = &mut self.limit else { return };
        let before = limit.get();
        change(limit);
        if limit.get() != before {
            self.sums = Sums { since: self.at + settles_in, ..Sums::default() };
            self.settles = true;
        }
    }
}
