//! What a race does when an attempt has ended: above all, whether another one replaces it.

use std::time::Duration;

use wardkeep_proto::error::Code;

use super::{Decision, MAX_RESENDS, Outcome, Pushback, Race};
use crate::UNANIMOUS;

fn is_turned_away(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Refused { code: Code::ResourceExhausted, unbegun: true, .. })
}

impl<M: Clone + PartialEq> Race<M> {
    /// An attempt has ended. `throttled`: work that a member has begun must not be repeated.
    pub(super) fn ended(
        &mut self,
        now: Duration,
        attempt: u32,
        outcome: Outcome,
        throttled: bool,
    ) -> Decision {
        self.log.end(attempt, outcome);
        // The request itself may be what breaks the connections, and other calls with them.
        self.no_more_copies |= self.log.broken_connections() > MAX_RESENDS as usize || self.is_fatal();
        // Attempts that race are hedged if they are late, and not if they have all failed.
        if self.log.running.is_empty() && !self.moves_on() {
            self.next = None;
        }
        if let Some(decision) = self.judge(attempt, outcome) {
            return decision;
        }
        let may_still_run = matches!(
            outcome,
            Outcome::Lost { never_sent: false }
                | Outcome::Broken { unprocessed: false }
                | Outcome::Cut { .. }
        );
        if self.rules.is_sequential && may_still_run {
            return self.conclude();
        }
        if self.rules.session.is_some()
            && let Some(decision) = self.keep_session(attempt, outcome)
        {
            return decision;
        }
        if self.is_transient(outcome) {
            self.rounds.transient_failures.push(attempt);
        }
        match outcome {
            Outcome::Broken { unprocessed }
                if !self.is_fatal()
                    && (self.rules.repeatable && !self.no_more_copies || unprocessed)
                    && self.log.resends < MAX_RESENDS =>
            {
                self.log.resends += 1;
                // The server is shutting down or has no free stream, so other members go first.
                if unprocessed && self.start(1) == 1 {
                    self.rounds.transient_failures.push(attempt);
                    return Decision::Start(1);
                }
                return self.again(attempt);
            }
            Outcome::Unfit => self.no_more_copies = true,
            Outcome::Refused { pushback: Some(Pushback::Stop), .. } => self.no_more_copies = true,
            _ if is_turned_away(outcome)
                && self.rules.ours
                && self.rules.equal == 1
                && self.log.running.is_empty() =>
            {
                return self.try_other_node();
            }
            Outcome::Refused { pushback: Some(Pushback::After(pause)), .. } => {
                self.next = self.moves_on().then(|| now + pause);
            }
            Outcome::Refused { code: Code::ResourceExhausted, .. } if self.rules.ours => {
                self.busy = true;
                if self.log.running.is_empty() {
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
        if chance && self.log.running.is_empty() && (self.has_allowance() || self.has_last_chance()) {
            self.log.resends += 1;
            self.rounds.transient_failures.retain(|other| *other != attempt);
            return self.again(attempt);
        }
        if throttled && self.log.running.is_empty() {
            return self.conclude();
        }
        if self.log.running.is_empty() && self.wake_at().is_none() {
            let pushback = match outcome {
                Outcome::Refused { pushback, .. } => pushback,
                _ => None,
            };
            return self.schedule_round(now, pushback);
        }
        self.wait()
    }

    /// What follows a failed attempt of a session. `None` if its member is gone or leaving, so that another one may be asked.
    fn keep_session(&mut self, attempt: u32, outcome: Outcome) -> Option<Decision> {
        match outcome {
            // Servers also end connections without leaving: when they are old, or for an upgrade in place.
            Outcome::Broken { unprocessed: true } if self.log.count(|it| it == outcome) == 1 => {
                Some(self.again(attempt))
            }
            Outcome::Lost { never_sent: true }
            | Outcome::Broken { unprocessed: true }
            | Outcome::Refused { code: Code::Unavailable, unbegun: true, .. } => None,
            Outcome::Good { .. } | Outcome::Refused { .. } => Some(Decision::Deliver(attempt)),
            // A second try shows whether the member has died.
            Outcome::Lost { .. } | Outcome::Broken { .. } | Outcome::Cut { .. }
                if self.rules.repeatable
                    && self.log.resends == 0
                    && !self.no_more_copies
                    && self.has_allowance() =>
            {
                self.log.resends += 1;
                Some(self.again(attempt))
            }
            // The second try is used up, and this member is gone, too.
            Outcome::Cut { is_silent: true, .. } if self.rules.repeatable => None,
            _ => Some(self.conclude()),
        }
    }

    /// A full node has turned the call away. One other member gets it at once: that may have the other calls of its request. Asking
    /// more would multiply the refusals of an overloaded fleet.
    fn try_other_node(&mut self) -> Decision {
        let (asked, free) = self.members.split_at_mut(self.log.started as usize);
        if let Some(other) = free.iter().position(|member| !asked.contains(member))
            && self.log.count(is_turned_away) == 1
            && !self.no_more_copies
        {
            free.swap(0, other);
            if self.start(1) == 1 {
                return Decision::Start(1);
            }
        }
        self.conclude()
    }

    /// Whether the call goes to another member if one is too busy.
    fn moves_on(&self) -> bool {
        self.rules.eager
    }

    /// Whether another member may be asked at once instead of the one that failed.
    fn may_replace(&self, outcome: Outcome, throttled: bool) -> bool {
        let repeatable = self.rules.repeatable && !throttled && !self.no_more_copies && self.has_allowance();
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

    /// Whether this failure may pass, so that the member may be asked again in a moment.
    pub(super) fn is_transient(&self, outcome: Outcome) -> bool {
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

    /// Starts another attempt at the member of this one.
    pub(super) fn again(&mut self, attempt: u32) -> Decision {
        self.members.insert(self.log.started as usize, self.member(attempt).clone());
        self.log.start_instead();
        Decision::Again(attempt)
    }
}
