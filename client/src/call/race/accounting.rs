//! What a race asks of the channel's [`AttemptBudget`], and what it tells it.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use super::{Outcome, Race};
use crate::{
    Stats,
    balance::Condition,
    policy::{AttemptBudget, Reason},
};

/// The hedges of one call.
#[derive(Debug, Default)]
pub(super) struct Hedges {
    /// Those that were paid for from the budget, without those that were given back.
    paid: usize,
    /// The latest one, and the time until which its answer is a usual one.
    pub(super) latest: Option<(u32, Duration)>,
    /// One was due, but the budget did not allow it.
    refused: bool,
}

impl<M: Clone> Race<M> {
    pub(super) fn account_for_end(
        &self,
        now: Duration,
        attempt: u32,
        outcome: Outcome,
        budget: &mut AttemptBudget,
    ) {
        if let Some(is_success) = outcome.for_throttle(self.rules.fatal) {
            budget.count_for_throttle(is_success);
        }
        if self.rules.spends_idle_time && matches!(outcome, Outcome::Good { .. }) {
            let is_saved = self.hedges.latest.is_some_and(|(hedge, until)| hedge == attempt && now <= until);
            budget.reward(if is_saved { self.hedges.paid } else { 0 });
        }
    }

    /// The work of these copies never began, so they have added no load.
    pub(super) fn account_for_withdrawals(&mut self, copies: usize, budget: &mut AttemptBudget) {
        let unused = self.hedges.paid.min(copies);
        self.hedges.paid -= unused;
        (0..unused).for_each(|_| budget.give_back());
    }

    /// Whether the copy or the round that is due may be sent. Counts it either way.
    pub(super) fn may_send(
        &mut self,
        budget: &mut AttemptBudget,
        stats: &Stats,
        condition: impl Fn(&M) -> Condition,
    ) -> bool {
        let (allowed, counter) = if self.rules.retry.is_some() {
            (true, Some(&stats.rounds))
        } else if self.rounds.is_pausing {
            (budget.grant(Reason::Round), Some(&stats.rounds))
        } else if self.is_replacement() {
            (budget.grant(Reason::Replacement), None)
        } else {
            (self.may_hedge(budget, condition), Some(&stats.hedges))
        };
        if !allowed {
            stats.hedges_refused.fetch_add(1, Relaxed);
        } else if let Some(counter) = counter {
            counter.fetch_add(1, Relaxed);
        }
        allowed
    }

    /// Whether the copy that is due only replaces an attempt that has ended.
    pub(super) fn is_replacement(&self) -> bool {
        self.log.running.is_empty() && !self.busy
    }

    fn may_hedge(&mut self, budget: &mut AttemptBudget, condition: impl Fn(&M) -> Condition) -> bool {
        let has_healthy = self.prefer_healthy(&condition);
        let running = &self.log.running;
        let is_unhealthy = |attempt: &u32| condition(self.member(*attempt)) == Condition::Unhealthy;
        if has_healthy && !running.is_empty() && running.iter().all(is_unhealthy) {
            return budget.grant(Reason::Rescue);
        }
        // A call that only moves on from a member that was too busy adds no second copy.
        let fits = !self.rules.saturated || running.is_empty();
        let is_paid = fits && budget.grant(Reason::Hedge { again: self.hedges.refused });
        self.hedges.paid += usize::from(is_paid);
        self.hedges.refused |= !is_paid;
        is_paid
    }

    /// Gives the next attempt to a healthy member. Returns whether one is free.
    fn prefer_healthy(&mut self, condition: impl Fn(&M) -> Condition) -> bool {
        let free = &mut self.members[self.log.started as usize..];
        let healthy = free.iter().position(|member| condition(member) == Condition::Healthy);
        if let Some(healthy) = healthy {
            free.swap(0, healthy);
        }
        healthy.is_some()
    }
}
