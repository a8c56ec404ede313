//! The state machine of a call. It decides when attempts start, which members get them, and which reply wins.
//!
//! It has neither I/O nor a clock: [`Race::step`] gets what has happened and when, and returns what to do.
//! Times are counted from the start of the call. The network drives it ([`crate::call::attempts`]), and so does
//! the simulation (`crate::testing`).

pub(crate) mod outcome;
mod retry;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::outcome::*;

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use wardkeep_proto::error::Code;

use crate::{
    UNANIMOUS,
    balance::Condition,
    policy::{HedgingState, Rules},
};

/// How often a call is sent again because its connection ended through no fault of the member. These attempts
/// do not count towards the policy's maximum.
const MAX_RESENDS: u32 = 4;
/// How often a call is sent again to a member whose connection was lost, if there is no other member to ask.
const MAX_RESENDS_AFTER_LOSS: u32 = 2;
/// A call is not sent again once this many nodes have died while they worked on it.
const MAX_DEATHS: usize = 2;
/// The pause between the last failure and the first round in which members are asked again. It doubles with
/// each round.
const ROUND_DELAY: Duration = Duration::from_millis(50);

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An attempt has ended.
    Ended(u32, Outcome),
    /// The time of [`Race::wake_at`] has come.
    Due,
    /// The member of this attempt has begun the work.
    Began(u32),
    /// Some member has become suspected to be dead or stuck.
    Suspicion,
}

/// What to do now. Attempts are numbered from 1, in the order in which they start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Start this many attempts, each at its [member](Race::member).
    Start(usize),
    /// Start one attempt. It is at the member of this earlier attempt, whose connection has ended.
    Again(u32),
    /// Withdraw these attempts. Their members may be asked again.
    Withdraw(Vec<u32>),
    /// Wait for a running attempt to end, or for the time of [`Race::wake_at`].
    Wait,
    /// Give the caller the reply of this attempt, and cancel the others.
    Deliver(u32),
    /// Fail the call, and cancel all attempts.
    GiveUp,
}

/// The state of one call. `M` is a member.
#[derive(Debug)]
pub(crate) struct Race<M> {
    rules: Rules,
    /// The members in the order in which they are asked: attempt `n` is at the one with index `n - 1`. Those
    /// that follow the started attempts are free. A member that may be asked again is added to the end.
    members: Vec<M>,
    /// Number of members that may get copies, because they are alike. The others are only asked when an
    /// attempt has failed.
    equals: usize,
    /// Number of attempts that count towards the policy's maximum. Requests that were never sent or that were
    /// withdrawn do not.
    counted: usize,
    started: u32,
    running: Vec<u32>,
    /// Attempts whose members have begun the work (for tied requests).
    begun: Vec<u32>,
    ended: Vec<(u32, Outcome)>,
    /// When the next copy or the next round is due.
    next: Option<Duration>,
    /// No further copies may be sent: a server has said so, no server accepts the request, or this call breaks
    /// connections.
    no_more_copies: bool,
    /// A server has said that it is too busy.
    busy: bool,
    resends: u32,
    /// Attempts with a failure that may pass, so that their members may be asked again.
    transient_failures: Vec<u32>,
    /// Rounds so far. With a `retryPolicy`: pauses since the last pushback.
    rounds: u32,
    /// No attempt is running, and `next` is the start of the next round.
    between_rounds: bool,
    /// Hedges that were paid for from the budget, without those that were given back.
    paid: usize,
    /// The latest hedge, and the time until which its answer is a usual one.
    latest_hedge: Option<(u32, Duration)>,
    /// A hedge was due, but the budget did not allow it.
    refused: bool,
}

impl<M: Clone> Race<M> {
    /// Creates the race for a call that may ask these members, in this order. Copies may go to the first
    /// `equals` of them.
    pub(crate) fn new(rules: Rules, members: Vec<M>, equals: usize) -> Self {
        Self {
            equals: equals.min(rules.targets).clamp(1, members.len().max(1)),
            rules,
            members,
            counted: 0,
            started: 0,
            running: Vec::new(),
            begun: Vec::new(),
            ended: Vec::new(),
            next: None,
            no_more_copies: false,
            busy: false,
            resends: 0,
            transient_failures: Vec::new(),
            rounds: 0,
            between_rounds: false,
            paid: 0,
            latest_hedge: None,
            refused: false,
        }
    }

    /// Returns the first decision.
    pub(crate) fn begin(&mut self) -> Decision {
        let width = self.rules.first.min(self.rules.most).min(self.equals);
        match self.start(if self.rules.repeatable { width } else { 1 }) {
            0 => Decision::GiveUp,
            n => {
                self.next = self.rules.delay;
                Decision::Start(n)
            }
        }
    }

    /// Notes that the request cannot be sent from its beginning again.
    pub(crate) fn commit(&mut self) {
        self.no_more_copies = true;
    }

    /// Number of running attempts.
    pub(crate) fn running(&self) -> usize {
        self.running.len()
    }

    /// When the next copy or the next round is due, or copies have to end. `None` if nothing is.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        let next = self.next.filter(|_| self.between_rounds || self.may_copy());
        next.into_iter().chain(self.copies_end()).min()
    }

    fn copies_end(&self) -> Option<Duration> {
        self.rules.quiet.filter(|_| self.running.len() > 1)
    }

    /// Withdraws all attempts but the first at a healthy member.
    fn keep_one(&mut self, condition: impl Fn(&M) -> Condition) -> Decision {
        let is_healthy = |attempt: &u32| condition(self.member(*attempt)) == Condition::Healthy;
        let at = self.running.iter().position(is_healthy).unwrap_or(0);
        let kept = self.running.remove(at);
        let others = std::mem::replace(&mut self.running, vec![kept]);
        self.counted = self.counted.saturating_sub(others.len());
        self.release(&others);
        (self.rules.delay, self.next) = (None, None);
        Decision::Withdraw(others)
    }

    /// The member of an attempt that was started, or is to start now.
    pub(crate) fn member(&self, attempt: u32) -> &M {
        &self.members[attempt as usize - 1]
    }

    /// Returns what to do after `event` has happened. `condition` is asked about members.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        event: Event,
        hedging: &HedgingState,
        condition: impl Fn(&M) -> Condition,
    ) -> Decision {
        match event {
            Event::Ended(attempt, outcome) => {
                if let Some(well) = outcome.for_throttle(self.rules.fatal) {
                    hedging.ended(well);
                }
                if self.rules.spends_idle_time && matches!(outcome, Outcome::Good { .. }) {
                    let is_saved =
                        self.latest_hedge.is_some_and(|(hedge, until)| hedge == attempt && now <= until);
                    hedging.reward(if is_saved { self.paid } else { 0 });
                }
                match self.rules.retry {
                    Some(retry) => self.retry(now, attempt, outcome, retry, hedging.is_throttled()),
                    None => self.ended(now, attempt, outcome, hedging.is_throttled()),
                }
            }
            Event::Due if self.copies_end().is_some_and(|at| at <= now) => self.keep_one(condition),
            Event::Due => {
                let allowed = self.may_send(hedging, condition);
                self.due(now, allowed)
            }
            Event::Began(attempt) => {
                let decision = self.began(now, attempt);
                if let Decision::Withdraw(attempts) = &decision {
                    // Their work never began, so they have added no load.
                    let unused = self.paid.min(attempts.len());
                    self.paid -= unused;
                    (0..unused).for_each(|_| hedging.give_back());
                }
                decision
            }
            Event::Suspicion => self.suspicion(now, condition),
        }
    }

    /// Whether the copy or the round that is due may be sent. Counts it either way.
    fn may_send(&mut self, hedging: &HedgingState, condition: impl Fn(&M) -> Condition) -> bool {
        let stats = &hedging.stats;
        let (allowed, counter) = if self.rules.retry.is_some() {
            (true, &stats.rounds)
        } else if hedging.is_throttled() {
            (false, &stats.hedges)
        } else if self.between_rounds {
            (hedging.may_hedge(false), &stats.rounds)
        } else if self.is_replacement() {
            return true;
        } else {
            (self.may_hedge(hedging, condition), &stats.hedges)
        };
        let counter = if allowed { counter } else { &stats.hedges_refused };
        counter.fetch_add(1, Relaxed);
        allowed
    }

    /// Whether the copy that is due only replaces an attempt that has ended. Then it adds no load.
    fn is_replacement(&self) -> bool {
        self.running.is_empty() && !self.busy
    }

    /// Whether a copy that may add load can be sent.
    fn may_hedge(&mut self, hedging: &HedgingState, condition: impl Fn(&M) -> Condition) -> bool {
        // Members that are not suspected go first.
        let free = &mut self.members[self.started as usize..];
        let healthy = free.iter().position(|member| condition(member) == Condition::Healthy);
        if let Some(healthy) = healthy {
            free.swap(0, healthy);
        }
        // If all running attempts are at unhealthy members, a copy to a healthy one replaces them. It adds no
        // load, so it needs no budget.
        let unhealthy = |attempt: &u32| condition(self.member(*attempt)) == Condition::Unhealthy;
        let rescue = healthy.is_some() && !self.running.is_empty() && self.running.iter().all(unhealthy);
        // A call that only moves on from a member that was too busy adds no second copy.
        let fits = !self.rules.saturated || self.running.is_empty();
        let paid = !rescue && fits && hedging.may_hedge(self.refused);
        self.paid += usize::from(paid);
        self.refused |= !(rescue || paid);
        rescue || paid
    }

    fn due(&mut self, now: Duration, allowed: bool) -> Decision {
        if self.wake_at().is_none_or(|at| at > now) {
            return self.wait();
        }
        self.next = self.rules.delay.map(|delay| now + self.pause(delay));
        if std::mem::take(&mut self.between_rounds) {
            return if allowed { self.begin_round() } else { self.conclude() };
        }
        if allowed && self.start(1) == 1 {
            self.latest_hedge = self.next.map(|next| (self.started, next));
            if self.rules.spends_idle_time && self.free() == 0 && self.counted < self.rules.most {
                self.equals += 1;
                self.release(&[self.running[0]]);
            }
            return Decision::Start(1);
        }
        // Nothing is running that could end the race.
        if self.running.is_empty() { self.schedule_round(now, None) } else { Decision::Wait }
    }

    /// All attempts have failed. If all failures may pass, the members are asked again after a pause.
    /// Otherwise the race is over.
    fn schedule_round(&mut self, now: Duration, pushback: Option<Pushback>) -> Decision {
        let Rules { rounds, spread, until, most, equal, .. } = self.rules;
        let mut pause =
            ROUND_DELAY.saturating_mul(1 << self.rounds.min(10)).mul_f64(0.5 + spread.clamp(0.0, 1.0));
        if let Some(Pushback::After(wanted)) = pushback {
            pause = pause.max(wanted);
        }
        let may = self.rounds < rounds && self.counted < most && equal == 1 && !self.no_more_copies;
        let soon = now.checked_add(pause).is_some_and(|at| at < until);
        // A failure that would happen again makes further rounds useless.
        let permanent = |(_, outcome): &(u32, Outcome)| {
            !self.is_transient(*outcome) && !matches!(outcome, Outcome::Broken { .. })
        };
        if self.transient_failures.is_empty() || self.ended.iter().any(permanent) || !may || !soon {
            return self.conclude();
        }
        (self.between_rounds, self.next) = (true, Some(now + pause));
        Decision::Wait
    }

    /// Asks the members with transient failures again, after all others.
    fn begin_round(&mut self) -> Decision {
        let failures = std::mem::take(&mut self.transient_failures);
        self.rounds += u32::from(self.rules.retry.is_none());
        self.equals = self.equals.saturating_add(failures.len());
        self.release(&failures);
        Decision::Start(self.start(if self.rules.repeatable { self.rules.first } else { 1 }))
    }

    /// Whether this failure may pass, so that the member may be asked again in a moment.
    fn is_transient(&self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Lost { never_sent } => never_sent,
            Outcome::Cut { .. } => self.rules.repeatable,
            Outcome::Refused { pushback: Some(Pushback::Stop), .. } => false,
            Outcome::Refused { code, unbegun, .. } => {
                let transient = code == Code::Unavailable || !self.rules.ours;
                transient && (self.rules.repeatable || unbegun)
            }
            Outcome::Good { .. } | Outcome::Broken { .. } | Outcome::Unfit => false,
        }
    }

    /// A member has begun the work. For tied requests, copies that are still queued elsewhere are withdrawn.
    fn began(&mut self, now: Duration, attempt: u32) -> Decision {
        let Some(long) = self.rules.tied else { return Decision::Wait };
        if !self.running.contains(&attempt) {
            return Decision::Wait;
        }
        self.begun.push(attempt);
        let (begun, queued) = self.running.iter().copied().partition(|attempt| self.begun.contains(attempt));
        self.running = begun;
        self.counted -= queued.len();
        self.release(&queued);
        self.next = Some(now + long);
        if queued.is_empty() { Decision::Wait } else { Decision::Withdraw(queued) }
    }

    /// If all running attempts are at suspected members, the next copy is due now.
    fn suspicion(&mut self, now: Duration, condition: impl Fn(&M) -> Condition) -> Decision {
        let suspected = |attempt: &u32| condition(self.member(*attempt)) != Condition::Healthy;
        if self.next.is_some() && !self.running.is_empty() && self.running.iter().all(suspected) {
            self.next = Some(now);
        }
        Decision::Wait
    }

    fn ended(&mut self, now: Duration, attempt: u32, outcome: Outcome, throttled: bool) -> Decision {
        self.running.retain(|other| *other != attempt);
        self.ended.push((attempt, outcome));
        // The request itself may be what breaks the connections, and other calls with them.
        self.no_more_copies |= self.broken_connections() > MAX_RESENDS as usize || self.is_fatal();
        if let Some(decision) = self.judge(attempt, outcome) {
            return decision;
        }
        if self.is_transient(outcome) {
            self.transient_failures.push(attempt);
        }
        match outcome {
            Outcome::Broken { unprocessed }
                if !self.is_fatal()
                    && (self.rules.repeatable && !self.no_more_copies || unprocessed)
                    && self.resends < MAX_RESENDS =>
            {
                self.resends += 1;
                if unprocessed {
                    // The server is shutting down or has no free stream, so other members go first. This
                    // attempt does not count, because nobody has processed it.
                    self.counted = self.counted.saturating_sub(1);
                    if self.start(1) == 1 {
                        self.transient_failures.push(attempt);
                        return Decision::Start(1);
                    }
                    self.counted += 1;
                }
                return self.again(attempt);
            }
            Outcome::Unfit => self.no_more_copies = true,
            // An attempt that was never sent does not count.
            Outcome::Lost { never_sent: true } => self.counted = self.counted.saturating_sub(1),
            Outcome::Refused { pushback: Some(Pushback::Stop), .. } => self.no_more_copies = true,
            Outcome::Refused { pushback: Some(Pushback::After(pause)), .. } => {
                self.next = self.moves_on().then(|| now + pause);
            }
            Outcome::Refused { code: Code::ResourceExhausted, .. } if self.rules.ours => {
                self.busy = true;
                if self.running.is_empty() {
                    self.next = self.moves_on().then_some(now);
                }
            }
            Outcome::Refused { code, .. } if UNANIMOUS.contains(code) && self.is_final(outcome) => {
                return self.conclude();
            }
            _ => {}
        }
        if self.may_replace(outcome, throttled) && self.start(1) == 1 {
            self.next = self.rules.delay.map(|delay| now + self.pause(delay));
            return Decision::Start(1);
        }
        let is_cut = matches!(outcome, Outcome::Cut { .. });
        let chance = is_cut && self.rules.repeatable && !throttled && !self.no_more_copies;
        if chance && self.running.is_empty() && self.resends < MAX_RESENDS_AFTER_LOSS {
            self.resends += 1;
            self.transient_failures.retain(|other| *other != attempt);
            return self.again(attempt);
        }
        if throttled && self.running.is_empty() {
            return self.conclude();
        }
        if self.running.is_empty() && self.wake_at().is_none() {
            let pushback = match outcome {
                Outcome::Refused { pushback, .. } => pushback,
                _ => None,
            };
            return self.schedule_round(now, pushback);
        }
        self.wait()
    }

    /// Whether the call goes to another member if one is too busy.
    fn moves_on(&self) -> bool {
        self.rules.eager || self.rules.delay.is_some()
    }

    /// Whether so many nodes have died while they worked on this call that it may be the cause.
    pub(crate) fn is_fatal(&self) -> bool {
        self.deaths() >= MAX_DEATHS
    }

    /// Number of nodes that have died while they worked on this call.
    fn deaths(&self) -> usize {
        let died = |(_, outcome): &&(u32, Outcome)| *outcome == Outcome::Cut { is_node: true };
        self.ended.iter().filter(died).count()
    }

    /// Whether a node has died, and enough copies still run to show whether the call is the cause. A quorum
    /// cannot wait for that.
    fn is_suspect(&self) -> bool {
        let deaths = self.deaths();
        deaths > 0 && deaths + self.running.len() > MAX_DEATHS && self.rules.equal == 1
    }

    /// Number of connections that have ended during this call, and for which it may be to blame.
    fn broken_connections(&self) -> usize {
        let broke = |outcome: &Outcome| {
            matches!(outcome, Outcome::Cut { .. } | Outcome::Broken { unprocessed: false })
        };
        self.ended.iter().filter(|(_, outcome)| broke(outcome)).count()
    }

    /// Whether this outcome ends the race at once.
    fn judge(&self, attempt: u32, outcome: Outcome) -> Option<Decision> {
        let code = match outcome {
            Outcome::Good { .. } if self.rules.equal == 1 => return Some(Decision::Deliver(attempt)),
            Outcome::Good { .. } => return self.agreed(outcome),
            Outcome::Refused { code, .. } => code,
            Outcome::Lost { never_sent: false } | Outcome::Cut { .. } => Code::Unavailable,
            Outcome::Lost { never_sent: true } | Outcome::Broken { .. } | Outcome::Unfit => return None,
        };
        let refused = matches!(outcome, Outcome::Refused { .. });
        if self.rules.equal > 1 {
            let deliberate = refused && (self.rules.fatal.contains(code) || UNANIMOUS.contains(code));
            return if deliberate { self.agreed(outcome) } else { None };
        }
        // A denial counts once a second node agrees.
        let is_doubted =
            outcome.is_denial() && self.ended.iter().filter(|(_, other)| other.is_denial()).count() < 2;
        let over = self.rules.fatal.contains(code) && !is_doubted;
        over.then_some(if refused { Decision::Deliver(attempt) } else { Decision::GiveUp })
    }

    /// Delivers the first attempt with this answer, if enough attempts have the same.
    fn agreed(&self, answer: Outcome) -> Option<Decision> {
        let mut alike = self.ended.iter().filter(|(_, outcome)| same_answer(outcome, &answer));
        let (first, _) = alike.next()?;
        (alike.count() + 1 >= self.rules.equal).then_some(Decision::Deliver(*first))
    }

    /// Whether another member may be asked at once instead of the one that failed.
    fn may_replace(&self, outcome: Outcome, throttled: bool) -> bool {
        let repeatable = self.rules.repeatable && !throttled && !self.no_more_copies && !self.is_suspect();
        match outcome {
            _ if self.is_fatal() => false,
            _ if outcome.is_denial() => !self.no_more_copies,
            Outcome::Good { .. } | Outcome::Unfit => false,
            Outcome::Lost { never_sent } => repeatable || never_sent,
            Outcome::Broken { unprocessed } => repeatable || unprocessed,
            Outcome::Cut { .. } => repeatable,
            Outcome::Refused { pushback: Some(_), .. } => false,
            Outcome::Refused { code: Code::ResourceExhausted, .. } if self.rules.ours => false,
            Outcome::Refused { code, .. } if self.rules.ours && UNANIMOUS.contains(code) => false,
            Outcome::Refused { code: Code::Unavailable, unbegun: true, .. } => {
                repeatable || !self.no_more_copies
            }
            Outcome::Refused { code, .. } => repeatable && (self.rules.eager || code == Code::Unavailable),
        }
    }

    /// Whether all members that were asked gave this answer, and no attempt is running.
    fn is_final(&self, answer: Outcome) -> bool {
        let alone = self.running.is_empty() && self.rules.equal == 1 && self.rules.ours;
        alone && self.ended.iter().all(|(_, outcome)| same_answer(outcome, &answer))
    }

    /// The pause before the next copy. It is longer once a member has begun the work.
    fn pause(&self, delay: Duration) -> Duration {
        let begun = self.running.iter().any(|attempt| self.begun.contains(attempt));
        self.rules.tied.filter(|_| begun).map_or(delay, |long| long.max(delay))
    }

    /// Whether another copy may be sent.
    fn may_copy(&self) -> bool {
        let asked = self.started as usize;
        let equal = self.running.is_empty() || asked < self.equals || self.withdrawn() > 0;
        self.rules.repeatable
            && !self.no_more_copies
            && !self.is_suspect()
            && self.free() > 0
            && self.counted < self.rules.most
            && equal
    }

    /// Number of members that may be asked: those not asked yet, and those that may be asked again.
    fn free(&self) -> usize {
        self.members.len() - self.started as usize
    }

    /// The members of these attempts may be asked again, after all others.
    fn release(&mut self, attempts: &[u32]) {
        for attempt in attempts {
            self.members.push(self.member(*attempt).clone());
        }
    }

    /// Number of attempts that were withdrawn.
    fn withdrawn(&self) -> usize {
        (self.started as usize).saturating_sub(self.running.len() + self.ended.len())
    }

    /// Starts up to `wanted` attempts, as far as the members and the policy allow. Returns how many.
    fn start(&mut self, wanted: usize) -> usize {
        let n = wanted.min(self.free()).min(self.rules.most.saturating_sub(self.counted));
        self.counted += n;
        self.add_running(n);
        n
    }

    /// Starts another attempt at the member of this one.
    fn again(&mut self, attempt: u32) -> Decision {
        self.members.insert(self.started as usize, self.member(attempt).clone());
        self.add_running(1);
        Decision::Again(attempt)
    }

    fn add_running(&mut self, n: usize) {
        for _ in 0..n {
            self.started += 1;
            self.running.push(self.started);
        }
    }

    /// Waits, unless nothing can happen any more or a quorum has become impossible.
    fn wait(&self) -> Decision {
        let open = !self.running.is_empty() || self.wake_at().is_some();
        let hopeless =
            self.rules.equal > 1 && self.largest_agreement() + self.running.len() < self.rules.equal;
        if open && !hopeless { Decision::Wait } else { self.conclude() }
    }

    /// Size of the largest group of attempts with the same answer.
    fn largest_agreement(&self) -> usize {
        let alike = |like| self.ended.iter().filter(|(_, outcome)| same_answer(outcome, like)).count();
        self.ended.iter().map(|(_, outcome)| alike(outcome)).max().unwrap_or(0)
    }

    /// Ends the race. All attempts have failed.
    fn conclude(&self) -> Decision {
        if self.rules.equal > 1 {
            return Decision::GiveUp;
        }
        match self.ended.as_slice() {
            // The earlier members have not processed the call, so only this one knows its result.
            [.., (last, Outcome::Refused { unbegun: false, .. })] if !self.rules.repeatable => {
                Decision::Deliver(*last)
            }
            [(only, Outcome::Refused { .. })] => Decision::Deliver(*only),
            [(first, like @ Outcome::Refused { code, .. }), rest @ ..]
                if UNANIMOUS.contains(*code) && rest.iter().all(|(_, o)| same_answer(o, like)) =>
            {
                Decision::Deliver(*first)
            }
            _ => Decision::GiveUp,
        }
    }
}

/// Whether these are equal answers of members, good ones or errors.
fn same_answer(one: &Outcome, other: &Outcome) -> bool {
    match (one, other) {
        (Outcome::Good { answer: one }, Outcome::Good { answer: other }) => one == other,
        (Outcome::Refused { code: one, .. }, Outcome::Refused { code: other, .. }) => one == other,
        _ => false,
    }
}
