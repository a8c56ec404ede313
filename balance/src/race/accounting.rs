//! What a race asks of the channel's [`AttemptBudget`], and what it tells it.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use wardkeep_proto::{error::Code, retry_budget::Repeat, v1::NotHedged};

use super::{Decision, Outcome, Pushback, Race};
use crate::{
    Stats, UNANIMOUS,
    endpoint::{Condition, Room},
    policy::{AttemptBudget, Failure, Rules},
};

/// No work is repeated in this last part of a deadline. A node's timer may be the first to end, and the call must not count twice for that.
const LAST_PART: u32 = 50;

/// What one call owes the retry budget.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// Work that a member had begun has failed. The next attempt repeats it, and has to be paid for.
    unpaid: Option<Failure>,
    /// Such a repeat is running. The next attempt that ends shows whether it was worth it.
    undecided: Option<Failure>,
    /// When each attempt was started, except for those at the start of the call.
    starts: Vec<(u32, Duration)>,
    /// It was denied a further attempt. It asks again and again, but counts once.
    was_refused: bool,
    /// The budget knows how the call has ended.
    is_closed: bool,
}

/// Tells the budget what a race would, for a call whose only attempt has been answered before it was late.
pub fn account_for_first_answer(rules: &Rules, now: Duration, budget: &mut AttemptBudget) {
    budget.count_for_throttle(true);
    if !rules.is_budgeted() {
        budget.call_left(rules.call, now);
        return;
    }
    budget.call_was_in_time(rules.call);
    budget.answered_unhedged(rules.call, now);
    budget.call_answered(rules.call, now, Duration::ZERO);
}

impl<M: Clone + PartialEq> Race<M> {
    /// Whether a member has given a reply that no other attempt would be made for.
    pub(super) fn is_answer(&self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Good { .. } => true,
            Outcome::Refused { code, .. } => {
                self.rules.fatal.contains(code) || self.rules.ours && UNANIMOUS.contains(code)
            }
            _ => false,
        }
    }

    pub(super) fn started_at(&self, attempt: u32) -> Duration {
        let start = self.account.starts.iter().rfind(|(first, _)| *first <= attempt);
        start.map_or(Duration::ZERO, |(_, at)| *at)
    }

    /// Tells the budget how an attempt has ended. If its work may not be repeated, the call gets no further attempts.
    pub(super) fn account_for_end(
        &mut self,
        now: Duration,
        attempt: u32,
        outcome: Outcome,
        budget: &mut AttemptBudget,
        condition: impl Fn(&M) -> Condition,
    ) {
        if let Some(is_success) = self.for_throttle(outcome) {
            budget.count_for_throttle(is_success);
        }
        // A connection that reaches a limit says nothing about the members, and its resends have their own bound.
        let says_nothing =
            !outcome.uses_an_attempt() || matches!(outcome, Outcome::Broken { .. } | Outcome::Unfit);
        if !self.rules.is_budgeted() || says_nothing {
            return;
        }
        let call = self.rules.call;
        let is_answer = self.is_answer(outcome);
        let took = now.saturating_sub(self.started_at(attempt));
        if let Some(failure) = self.account.undecided.take() {
            budget.repeat_ended(call, now, failure, is_answer.then_some(took));
        }
        if is_answer {
            return;
        }
        if now >= self.rules.until - self.rules.until / LAST_PART {
            self.no_more_copies = true;
            return;
        }
        let failure = if matches!(outcome, Outcome::Cut { .. }) {
            // The work has ended with its connection, however long it had taken.
            Failure { repeat: Repeat::Failover, took: Duration::ZERO }
        } else if condition(self.member(attempt)) >= Condition::OnProbation && self.prefer_healthy(&condition)
        {
            Failure { repeat: Repeat::Failover, took }
        } else {
            Failure { repeat: Repeat::Retry, took }
        };
        self.account.unpaid = Some(failure);
        // A copy that runs already does what a repeat would.
        if self.log.running.len() > 1 {
            self.account.undecided = Some(failure);
        }
        self.no_more_copies |= !budget.allows_repeat(call, failure);
    }

    /// Pays for an attempt that starts, or tells the budget that the call has ended.
    pub(super) fn account_for_decision(
        &mut self,
        now: Duration,
        decision: &Decision,
        budget: &mut AttemptBudget,
    ) {
        match decision {
            Decision::Start(attempts) => self.account_for_start(now, *attempts, budget),
            Decision::Again(_) => self.account_for_start(now, 1, budget),
            Decision::Deliver(winner) => self.close_account(now, Some(*winner), budget),
            Decision::GiveUp => self.close_account(now, None, budget),
            Decision::Withdraw(_) | Decision::Wait => {}
        }
    }

    fn account_for_start(&mut self, now: Duration, attempts: usize, budget: &mut AttemptBudget) {
        self.account.starts.push((self.log.started + 1 - attempts as u32, now));
        if let Some(failure) = self.account.unpaid.take() {
            budget.repeat_sent(self.rules.call, failure);
            self.account.undecided = Some(failure);
        }
    }

    /// Whether the budget has yet to be told, with [`Self::close_account`], how the call has ended.
    pub fn has_open_account(&self) -> bool {
        !self.account.is_closed
    }

    /// The call has ended. It has no `winner` if it has failed, if its deadline has passed, or if its caller has gone.
    pub fn close_account(&mut self, now: Duration, winner: Option<u32>, budget: &mut AttemptBudget) {
        if !self.has_open_account() {
            return;
        }
        self.account.is_closed = true;
        let call = self.rules.call;
        if !self.rules.is_budgeted() {
            budget.call_left(call, now);
            return;
        }
        let has_answered = |winner: &u32| {
            self.log.ended.iter().any(|(it, outcome)| it == winner && self.is_answer(*outcome))
        };
        let winner = winner.filter(has_answered);
        self.judge_hedges(now, winner, budget);
        let Some(winner) = winner else {
            budget.call_failed(call, now);
            // Copies that have all taken too long have failed like a retry. Many callers keep their timeouts by going away.
            let has_copies = self.rules.first > 1 && self.log.running.len() > 1;
            let have_expired = has_copies && budget.is_longer_than_usual(call, now);
            let expired = have_expired.then_some(Failure { repeat: Repeat::Retry, took: now });
            if let Some(failure) = self.account.undecided.or(expired) {
                budget.repeat_ended(call, now, failure, None);
            }
            return;
        };
        budget.call_answered(call, now, self.started_at(winner));
    }

    /// Whether this counts as a success for the throttle of gRFC A6. `None` if it does not count: as a failure, only what
    /// the call's policy would repeat does.
    fn for_throttle(&self, outcome: Outcome) -> Option<bool> {
        let rules = &self.rules;
        let code = match outcome {
            Outcome::Good { .. } => return Some(true),
            _ if !rules.repeatable && rules.retry.is_none() => return None,
            Outcome::Refused { pushback: Some(Pushback::Stop), .. } => return Some(false),
            Outcome::Refused { code, .. } => code,
            Outcome::Lost { never_sent: false } | Outcome::Cut { .. } => Code::Unavailable,
            Outcome::Lost { .. } | Outcome::Broken { .. } | Outcome::Unfit => return None,
        };
        let is_repeated = match rules.retry {
            Some(retry) => retry.codes.contains(code),
            None if rules.fatal.contains(code) => false,
            None if rules.ours => code == Code::Unavailable || rules.eager && !UNANIMOUS.contains(code),
            None => true,
        };
        is_repeated.then_some(false)
    }

    /// Whether the copy or the round that is due may be sent. Counts it either way.
    pub(super) fn may_send(
        &mut self,
        now: Duration,
        budget: &mut AttemptBudget,
        stats: &Stats,
        condition: impl Fn(&M) -> Condition,
        room: impl Fn(&M) -> Room,
    ) -> bool {
        // Other calls may have used the budget since the failure.
        let is_over_budget = self.account.unpaid.is_some_and(|it| !budget.allows_repeat(self.rules.call, it));
        let (allowed, counter) = if self.rules.retry.is_some() {
            (true, Some(&stats.rounds))
        } else if budget.is_throttled() || is_over_budget {
            self.hedges.withhold(NotHedged::Budget);
            (false, None)
        } else if self.rounds.is_pausing {
            (budget.hedges.take(false), Some(&stats.rounds))
        } else if self.is_replacement() {
            (true, None)
        } else {
            let taken = self.take_hedge(now, budget, condition, room);
            if let Err(reason) = taken {
                self.hedges.withhold(reason);
            }
            (taken.is_ok(), Some(&stats.hedges))
        };
        if allowed && self.omits_hedge() {
            return false;
        }
        if !allowed {
            stats.hedges_refused.fetch_add(u64::from(!self.account.was_refused), Relaxed);
            self.account.was_refused = true;
        } else if let Some(counter) = counter {
            counter.fetch_add(1, Relaxed);
        }
        allowed
    }

    /// Whether the copy that is due only replaces an attempt that has ended.
    pub(super) fn is_replacement(&self) -> bool {
        self.log.running.is_empty() && !self.busy
    }

    /// Gives the next attempt to a healthy member. Returns whether one is free.
    pub(super) fn prefer_healthy(&mut self, condition: impl Fn(&M) -> Condition) -> bool {
        let free = &mut self.members[self.log.started as usize..];
        let healthy = free.iter().position(|member| condition(member) == Condition::Healthy);
        if let Some(healthy) = healthy {
            free.swap(0, healthy);
        }
        healthy.is_some()
    }
}
