//! Whether a late call gets a hedge, and which member gets it.
//!
//! With the adaptive delay, a hedge is due after its method's wait, and needs a free worker. It must leave two more workers free,
//! or one if the call is very late or its member is in trouble. A very late call may also get one at the member that has it already.
//! For a node, the hedge carries the number of free workers that it needs, and the node checks it.

use std::time::Duration;

use wardkeep_proto::v1::NotHedged;

use super::{Decision, Race};
use crate::{
    endpoint::{Condition, Room},
    policy::{AttemptBudget, HedgeWait},
};

/// The hedges of one call.
#[derive(Debug, Default)]
pub(super) struct Hedges {
    /// Those that count towards the user's limit, without those that were given back.
    counted: usize,
    /// One was due, but that limit did not allow it.
    refused: bool,
    /// The adaptive ones, each with the free workers that it needs at its member.
    adaptive: Vec<(u32, usize)>,
    /// Those of them that went to a member with a running attempt, and not to a further copy of it.
    shared: Vec<u32>,
    /// The latest of them was paid for as a probe.
    is_probe: bool,
    /// The call has outlasted the adaptive delay.
    is_late: bool,
    /// The wait of its method, at the latest look.
    not_before: Duration,
    /// At the latest look, the call was at a suspected member, and its hedge lacked only room.
    is_urgent: bool,
    /// Why the first one that was due has not been sent.
    withheld: Option<NotHedged>,
}

impl Hedges {
    pub(super) fn withhold(&mut self, reason: NotHedged) {
        if reason != NotHedged::NotLate {
            self.withheld.get_or_insert(reason);
        }
    }
}

impl<M: Clone + PartialEq> Race<M> {
    /// If this attempt needs room: how many workers of its member have to be free. For one that races from the start, that is 0: a node
    /// refuses it only if it knows that it is busy.
    pub fn room_needed(&self, attempt: u32) -> Option<usize> {
        if self.rules.races_if_room() && (2..=self.width).contains(&(attempt as usize)) {
            return Some(0);
        }
        self.hedges.adaptive.iter().find(|(hedge, _)| *hedge == attempt).map(|(_, workers)| *workers)
    }

    /// For a call that has got no hedge.
    pub fn why_not_hedged(&self) -> NotHedged {
        if self.would_have.hedged {
            return NotHedged::Unspecified;
        }
        let never = self.rules.why_never_hedged(self.log.counted(), self.equals > 1);
        never.or(self.hedges.withheld).unwrap_or(NotHedged::NotLate)
    }

    /// Counts the hedge that is due, or says why it may not be sent.
    pub(super) fn take_hedge(
        &mut self,
        now: Duration,
        budget: &mut AttemptBudget,
        condition: impl Fn(&M) -> Condition,
        room: impl Fn(&M) -> Room,
    ) -> Result<(), NotHedged> {
        self.hedges.is_urgent = false;
        let has_healthy = self.prefer_healthy(&condition);
        let Some(best) = self.log.running.iter().map(|attempt| condition(self.member(*attempt))).min() else {
            // The call only moves on from a member that was too busy, so there is no second copy.
            return self.count_hedge(budget);
        };
        let is_rescue = has_healthy && best >= Condition::OnProbation;
        if self.rules.saturated && !is_rescue {
            return Err(NotHedged::Busy);
        }
        if !self.rules.is_adaptive || !budget.adapts() {
            return match is_rescue {
                _ if self.rules.first > 1 => Err(NotHedged::Policy),
                _ if !self.has_free_equal() => Err(NotHedged::NoOtherCopy),
                true => Ok(()),
                false => self.count_hedge(budget),
            };
        }

        let call = self.rules.call;
        let delay = self.rules.delay.max(budget.hedges_of(call).late_after()).unwrap_or_default();
        self.hedges.not_before = budget.hedge_wait(call, self.rules.until, self.rules.spread).max(delay);
        // Whatever is said of its member, that may only be working on this call, or finishing it before it exits.
        if now < delay {
            return Err(NotHedged::NotLate);
        }
        // A probation may come from an outage that all members share. The directory knows better.
        if is_rescue && best == Condition::Unhealthy {
            return Ok(());
        }
        if !std::mem::replace(&mut self.hedges.is_late, true) {
            budget.call_is_late(call);
        }
        // A hedge that only jumps a queue leaves its work in it.
        if best != Condition::Suspected && budget.would_hedge_add_to_queue(call) {
            return Err(NotHedged::Busy);
        }
        if best == Condition::Healthy && now < self.hedges.not_before {
            return Err(NotHedged::NotHelping);
        }
        // A long request must not take a worker at each member. Only hedges that keep winning earn a third attempt.
        let further = self.log.running.len().saturating_sub(self.rules.first);
        if best == Condition::Healthy
            && further > 0
            && (self.rules.first > 1 || self.hedges.not_before > delay)
        {
            return Err(NotHedged::NotHelping);
        }
        if best == Condition::Healthy && budget.is_service_full(call, now) {
            return Err(NotHedged::NoRoom);
        }
        // The hedge of a long request keeps its worker for long. So the last but one is only for calls that are very late.
        let is_early =
            best == Condition::Healthy && Some(now) < budget.hedges_of(call).wait_for_scarce_room();
        let spare = if is_early { 2 } else { 1 };
        // Its own member may be what is slow, so the others first get as much time again to have room.
        let may_share = !is_early && (!self.has_free_equal() || now >= self.hedges.not_before * 2);
        let Some(needed) = self.choose_member_with_room(spare, may_share, condition, room) else {
            self.hedges.is_urgent = best == Condition::Suspected;
            return Err(NotHedged::NoRoom);
        };

        if !self.rules.observes {
            self.hedges.is_probe = budget.hedge_sent(call);
            self.hedges.adaptive.push((self.log.started + 1, needed));
        }
        Ok(())
    }

    /// Gives the next attempt to a member that has room for a hedge, or may have. So many `spare` workers have to stay free in all.
    /// Returns the free workers that it needs there.
    fn choose_member_with_room(
        &mut self,
        spare: usize,
        may_share: bool,
        condition: impl Fn(&M) -> Condition,
        room: impl Fn(&M) -> Room,
    ) -> Option<usize> {
        // A member may be in the list more than once. One of these may be the one that gets the hedge.
        let mut with_room = Vec::new();
        for member in &self.members {
            let counts = with_room.len() <= spare && !with_room.contains(&member);
            if counts && condition(member) != Condition::Unhealthy && room(member).free > 0 {
                with_room.push(member);
            }
        }
        let needed_at = |member: &M| {
            let others = with_room.iter().filter(|other| **other != member);
            1 + spare.saturating_sub(others.map(|other| room(other).free).sum())
        };
        let is_equal = |member: &M| self.members.iter().take(self.equals).any(|equal| equal == member);

        let next = self.log.started as usize;
        let has_room = |member: &M| room(member).free >= needed_at(member);
        let unasked = self.members.iter().enumerate().skip(next);
        let unasked = unasked.filter(|(_, member)| is_equal(member) && self.has_free_equal());
        // One such hedge at a time, or a request that hangs everywhere would take all workers.
        let may_share = may_share
            && self.rules.shares_members
            && !self.log.running.iter().any(|attempt| self.hedges.shared.contains(attempt));
        let own = self.log.running.iter().map(|attempt| self.member(*attempt));
        let own = own.filter(|member| may_share && condition(member) == Condition::Healthy);

        let unasked = unasked.map(|(place, member)| (Some(place), member));
        let (place, member) = unasked
            .chain(own.map(|member| (None, member)))
            .filter(|(_, member)| has_room(member) || room(member).is_node)
            .min_by_key(|(place, member)| (place.is_none(), condition(member), !has_room(member)))?;
        let needed = needed_at(member);
        match place {
            Some(place) => self.members.swap(next, place),
            // With `--observe`, it is not sent.
            None if self.rules.observes => {}
            None => {
                self.members.insert(next, member.clone());
                self.equals += 1;
                self.hedges.shared.push(next as u32 + 1);
            }
        }
        Some(needed)
    }

    /// A node has had no room for this hedge. It has cost nothing, and the node may be asked again.
    pub(super) fn no_room(&mut self, now: Duration, attempt: u32, budget: &mut AttemptBudget) -> Decision {
        if std::mem::take(&mut self.hedges.is_probe) {
            budget.probe_not_begun(self.rules.call);
        }
        self.log.running.retain(|other| *other != attempt);
        self.hedges.adaptive.retain(|(hedge, _)| *hedge != attempt);
        if !self.hedges.shared.contains(&attempt) {
            self.release(&[attempt]);
        }
        self.hedges.withhold(NotHedged::NoRoom);

        if !self.log.running.is_empty() {
            self.next = Some(self.next_look(now));
            return Decision::Wait;
        }
        if self.log.ended.iter().any(|(_, outcome)| self.is_answer(*outcome)) {
            return self.conclude();
        }
        self.next = Some(now);
        self.wait()
    }

    /// When a call that has got no adaptive hedge asks again. A long poll then asks only a few dozen times.
    pub(super) fn next_look(&self, now: Duration) -> Duration {
        // The others have the share of a suspected member, too, so they may have room for only moments.
        let pause = if self.hedges.is_urgent { now / 50 } else { now / 5 };
        let next = now + pause.max(Duration::from_millis(1));
        if now < self.hedges.not_before { next.min(self.hedges.not_before) } else { next }
    }

    /// Tells the method what its hedges have done for a call that has ended, with or without a `winner`.
    pub(super) fn judge_hedges(&self, now: Duration, winner: Option<u32>, budget: &mut AttemptBudget) {
        let has_overtaken = self.log.running.iter().any(|other| Some(*other) < winner);
        if winner.is_some() && (!self.hedges.is_late || has_overtaken) {
            budget.call_was_in_time(self.rules.call);
        }

        let hedges = budget.hedges_of(self.rules.call);
        // A wait beyond the patience of callers would never be corrected.
        if winner.is_none() && self.was_hedge_due_too_late(now, hedges) {
            hedges.came_too_late(now);
        } else if self.hedges.adaptive.is_empty() {
            if winner.is_some() {
                budget.answered_unhedged(self.rules.call, now);
            }
        } else if has_overtaken {
            // If the hedge itself took most of the time, the request is a long one, and the win was luck.
            if winner.is_some_and(|hedge| self.started_at(hedge) >= now / 2) {
                hedges.shorten();
                budget.hedge_helped(self.rules.call);
            }
        } else {
            hedges.lengthen(self.hedges.not_before.min(now), now);
            // A hedge that has had less than a usual call needs is no sign of an outage.
            let has_had_time =
                |(hedge, _): &(u32, usize)| Some(now - self.started_at(*hedge)) >= hedges.late_after();
            if winner.is_none() && self.hedges.adaptive.iter().any(has_had_time) {
                budget.hedge_failed(self.rules.call, now);
            }
        }
    }

    /// Whether the method's wait has left a hedge too little time to answer by `now`.
    fn was_hedge_due_too_late(&self, now: Duration, wait: &HedgeWait) -> bool {
        let late_after = wait.late_after().max(self.rules.delay).unwrap_or_default();
        let due = self.hedges.not_before;
        self.hedges.is_late && due > late_after && now < due + late_after
    }

    fn count_hedge(&mut self, budget: &mut AttemptBudget) -> Result<(), NotHedged> {
        let is_allowed = budget.hedges.take(self.hedges.refused);
        self.hedges.counted += usize::from(is_allowed);
        self.hedges.refused |= !is_allowed;
        if is_allowed { Ok(()) } else { Err(NotHedged::Budget) }
    }

    /// The work of these copies never began, so they have added no load.
    pub(super) fn account_for_withdrawals(&mut self, copies: usize, budget: &mut AttemptBudget) {
        let unused = self.hedges.counted.min(copies);
        self.hedges.counted -= unused;
        (0..unused).for_each(|_| budget.hedges.give_back());
    }
}
