//! The state machine of a call. It decides when attempts start, which members get them, and which reply wins.
//!
//! It has neither I/O nor a clock: [`Race::step`] gets what has happened and when, and returns what to do.
//! Times are counted from the start of the call. The network drives it (`wardkeep_transport::call`), and so does
//! the simulation (`wardkeep_client::testing`).
//!
//! This file starts attempts when their time has come. [`failure`] says what follows one that has ended, [`verdict`] when the
//! race is over, [`hedge`] whether a late call gets another attempt, and [`accounting`] what the channel's budget is asked and told.
//! [`allowance`] shares the attempts with nodes and proxies, and [`observe`] leaves out hedges and retries.

mod accounting;
mod allowance;
mod failure;
mod hedge;
mod log;
mod observe;
pub mod outcome;
mod retry;
#[cfg(test)]
pub mod tests;
mod verdict;

pub use self::{accounting::account_for_first_answer, outcome::*};

use std::time::Duration;

use wardkeep_proto::v1::WouldHave;

use self::{
    accounting::Account,
    hedge::Hedges,
    log::{AttemptLog, MAX_DEATHS},
};
use crate::{
    Stats,
    endpoint::{Condition, Room},
    policy::{AttemptBudget, Rules},
};

/// How often a call is sent again because its connection ended through no fault of the member. These attempts
/// do not count towards the policy's maximum.
const MAX_RESENDS: u32 = 4;
/// The pause between the last failure and the first round in which members are asked again. It doubles with
/// each round.
const ROUND_DELAY: Duration = Duration::from_millis(50);

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// An attempt has ended.
    Ended(u32, Outcome),
    /// The time of [`Race::wake_at`] has come.
    Due,
    /// The member of this attempt has begun the work.
    Began(u32),
    /// A node has had no room for this hedge.
    NoRoom(u32),
    /// Some member has become suspected to be dead or stuck.
    Suspicion,
}

/// What to do now. Attempts are numbered from 1, in the order in which they start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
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
pub struct Race<M> {
    rules: Rules,
    /// The members in the order in which they are asked: attempt `n` is at the one with index `n - 1`. Those
    /// that follow the started attempts are free. A member that may be asked again is added to the end.
    members: Vec<M>,
    /// Number of members that may get copies, because they are alike. The others are only asked when an
    /// attempt has failed.
    equals: usize,
    /// The attempts that have started with the call.
    width: usize,
    log: AttemptLog,
    /// When the next copy or the next round is due.
    next: Option<Duration>,
    /// No further copies may be sent: a server has said so, no server accepts the request, this call breaks
    /// connections, or the retry budget does not allow it.
    no_more_copies: bool,
    /// A server has said that it is too busy.
    busy: bool,
    rounds: Rounds,
    hedges: Hedges,
    account: Account,
    pub would_have: WouldHave,
}

/// When all attempts have failed, their members may be asked again after a pause.
#[derive(Debug, Default)]
struct Rounds {
    /// Rounds so far. With a `retryPolicy`: pauses since the last pushback.
    count: u32,
    /// Attempts with a failure that may pass, so that their members may be asked again.
    transient_failures: Vec<u32>,
    /// No attempt is running, and the race waits for the start of the next round.
    is_pausing: bool,
}

impl<M: Clone + PartialEq> Race<M> {
    /// Creates the race for a call that may ask these members, in this order. Copies may go to the first
    /// `equals` of them.
    pub fn new(mut rules: Rules, members: Vec<M>, equals: usize) -> Self {
        rules.delay = rules.first_delay();
        Self {
            equals: equals.min(rules.targets).clamp(1, members.len().max(1)),
            rules,
            members,
            width: 0,
            log: AttemptLog::default(),
            next: None,
            no_more_copies: false,
            busy: false,
            rounds: Rounds::default(),
            hedges: Hedges::default(),
            account: Account::default(),
            would_have: WouldHave::default(),
        }
    }

    /// Returns the first decision.
    pub fn begin(&mut self) -> Decision {
        let width = self.rules.first.min(self.rules.most).min(self.equals);
        self.would_have.hedged = self.rules.observes && self.rules.repeatable && width > 1;
        self.width = self.start(self.at_once(width));
        match self.width {
            0 => Decision::GiveUp,
            n => {
                self.next = self.rules.delay;
                Decision::Start(n)
            }
        }
    }

    /// How many attempts start together, if the policy wants so many.
    fn at_once(&self, wanted: usize) -> usize {
        if self.rules.repeatable && !self.rules.observes { wanted } else { 1 }
    }

    /// Notes that the request cannot be sent from its beginning again.
    pub fn commit(&mut self) {
        self.no_more_copies = true;
    }

    /// Number of running attempts.
    pub fn running(&self) -> usize {
        self.log.running.len()
    }

    /// When the next copy or the next round is due, or copies have to end. `None` if nothing is.
    pub fn wake_at(&self) -> Option<Duration> {
        let next = self.next.filter(|_| self.rounds.is_pausing || self.may_copy());
        next.into_iter().chain(self.copies_end()).min()
    }

    fn copies_end(&self) -> Option<Duration> {
        self.rules.quiet.filter(|_| self.log.running.len() > 1)
    }

    /// Withdraws all attempts but the first at a healthy member.
    fn keep_one(&mut self, condition: impl Fn(&M) -> Condition) -> Decision {
        let is_healthy = |attempt: &u32| condition(self.member(*attempt)) == Condition::Healthy;
        let at = self.log.running.iter().position(is_healthy).unwrap_or(0);
        let kept = self.log.running.remove(at);
        let others = std::mem::replace(&mut self.log.running, vec![kept]);
        self.release(&others);
        self.rules.delay = None;
        self.next = None;
        Decision::Withdraw(others)
    }

    /// The member of an attempt that was started, or is to start now.
    pub fn member(&self, attempt: u32) -> &M {
        &self.members[attempt as usize - 1]
    }

    /// Returns what to do after `event` has happened. `condition` and `room` are asked about members.
    pub fn step(
        &mut self,
        now: Duration,
        event: Event,
        budget: &mut AttemptBudget,
        stats: &Stats,
        condition: impl Fn(&M) -> Condition,
        room: impl Fn(&M) -> Room,
    ) -> Decision {
        let decision = match event {
            Event::Ended(attempt, outcome) => {
                self.account_for_end(now, attempt, outcome, budget, condition);
                let decision = match self.rules.retry {
                    Some(retry) => self.retry(now, attempt, outcome, retry, budget.is_throttled()),
                    None => self.ended(now, attempt, outcome, budget.is_throttled()),
                };
                self.omit_retry(outcome, decision)
            }
            Event::Due if self.copies_end().is_some_and(|at| at <= now) => self.keep_one(condition),
            Event::Due => {
                let allowed = self.may_send(now, budget, stats, condition, room);
                self.due(now, allowed)
            }
            Event::Began(attempt) => {
                let decision = self.began(now, attempt);
                if let Decision::Withdraw(attempts) = &decision {
                    self.account_for_withdrawals(attempts.len(), budget);
                }
                decision
            }
            Event::NoRoom(attempt) => self.no_room(now, attempt, budget),
            Event::Suspicion => self.suspicion(now, condition),
        };
        self.account_for_decision(now, &decision, budget);
        decision
    }

    fn due(&mut self, now: Duration, allowed: bool) -> Decision {
        if self.wake_at().is_none_or(|at| at > now) {
            return self.wait();
        }
        self.next = self.rules.delay.map(|delay| now + self.pause(delay));
        if std::mem::take(&mut self.rounds.is_pausing) {
            return if allowed { self.begin_round() } else { self.conclude() };
        }
        if allowed && self.start(1) == 1 {
            return Decision::Start(1);
        }
        if self.rules.is_adaptive && self.next.is_some() {
            self.next = Some(self.next_look(now));
        }
        // Nothing is running that could end the race.
        if self.log.running.is_empty() { self.schedule_round(now, None) } else { Decision::Wait }
    }

    /// All attempts have failed. If all failures may pass, the members are asked again after a pause.
    /// Otherwise the race is over.
    fn schedule_round(&mut self, now: Duration, pushback: Option<Pushback>) -> Decision {
        let Rules { rounds, spread, until, most, equal, .. } = self.rules;
        let mut pause =
            ROUND_DELAY.saturating_mul(1 << self.rounds.count.min(10)).mul_f64(0.5 + spread.clamp(0.0, 1.0));
        if let Some(Pushback::After(wanted)) = pushback {
            pause = pause.max(wanted);
        }
        let may = self.rounds.count < rounds
            && self.log.counted() < most
            && equal == 1
            && !self.no_more_copies
            && self.has_allowance();
        let soon = now.checked_add(pause).is_some_and(|at| at < until);
        // A failure that would happen again makes further rounds useless.
        let permanent = |(_, outcome): &(u32, Outcome)| {
            !self.is_transient(*outcome) && !matches!(outcome, Outcome::Broken { .. })
        };
        if self.rounds.transient_failures.is_empty() || self.log.ended.iter().any(permanent) || !may || !soon
        {
            return self.conclude();
        }
        self.rounds.is_pausing = true;
        self.next = Some(now + pause);
        Decision::Wait
    }

    /// Asks the members with transient failures again, after all others.
    fn begin_round(&mut self) -> Decision {
        let failures = std::mem::take(&mut self.rounds.transient_failures);
        self.rounds.count += u32::from(self.rules.retry.is_none());
        self.equals = self.equals.saturating_add(failures.len());
        self.release(&failures);
        Decision::Start(self.start(self.at_once(self.rules.first)))
    }

    /// A member has begun the work. For tied requests, copies that are still queued elsewhere are withdrawn.
    fn began(&mut self, now: Duration, attempt: u32) -> Decision {
        let Some(long) = self.rules.tied else { return Decision::Wait };
        if !self.log.running.contains(&attempt) {
            return Decision::Wait;
        }
        self.log.begun.push(attempt);
        let (begun, queued) =
            self.log.running.iter().copied().partition(|attempt| self.log.begun.contains(attempt));
        self.log.running = begun;
        self.release(&queued);
        self.next = Some(now + long);
        if queued.is_empty() { Decision::Wait } else { Decision::Withdraw(queued) }
    }

    /// If all running attempts are at suspected members, the next copy is due now.
    fn suspicion(&mut self, now: Duration, condition: impl Fn(&M) -> Condition) -> Decision {
        let suspected = |attempt: &u32| condition(self.member(*attempt)) != Condition::Healthy;
        if self.next.is_some() && !self.log.running.is_empty() && self.log.running.iter().all(suspected) {
            self.next = Some(now);
        }
        Decision::Wait
    }

    /// Whether so many nodes have died while they worked on this call that it may be the cause.
    pub fn is_fatal(&self) -> bool {
        self.log.deaths() >= MAX_DEATHS
    }

    /// The pause before the next copy. It is longer once a member has begun the work.
    fn pause(&self, delay: Duration) -> Duration {
        let begun = self.log.running.iter().any(|attempt| self.log.begun.contains(attempt));
        self.rules.tied.filter(|_| begun).map_or(delay, |long| long.max(delay))
    }

    /// Whether another copy may be sent.
    fn may_copy(&self) -> bool {
        self.rules.repeatable
            && !self.no_more_copies
            && self.has_allowance()
            && self.log.counted() < self.rules.most
            && (self.has_free_equal() || self.rules.shares_members && !self.log.running.is_empty())
    }

    /// Whether a member that has no attempt may get a copy.
    fn has_free_equal(&self) -> bool {
        let asked = self.log.started as usize;
        self.free() > 0 && (self.log.running.is_empty() || asked < self.equals || self.log.withdrawn() > 0)
    }

    /// Number of members that may be asked: those not asked yet, and those that may be asked again.
    pub fn free(&self) -> usize {
        self.members.len() - self.log.started as usize
    }

    /// These are asked after all others, and only when an attempt has failed.
    pub fn add_members(&mut self, members: impl Iterator<Item = M>) {
        self.members.extend(members);
    }

    /// The members of these attempts may be asked again, after all others.
    fn release(&mut self, attempts: &[u32]) {
        for attempt in attempts {
            self.members.push(self.member(*attempt).clone());
        }
    }

    /// Starts up to `wanted` attempts, as far as the members and the policy allow. Returns how many.
    fn start(&mut self, wanted: usize) -> usize {
        let n = wanted.min(self.free()).min(self.rules.most.saturating_sub(self.log.counted()));
        (0..n).for_each(|_| self.log.start());
        n
    }
}
