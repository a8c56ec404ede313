//! When a race is over, and whose reply the caller gets.

use wardkeep_proto::error::Code;

use super::{Decision, Outcome, Race};
use crate::UNANIMOUS;

impl<M: Clone + PartialEq> Race<M> {
    /// Whether this outcome ends the race at once.
    pub(super) fn judge(&self, attempt: u32, outcome: Outcome) -> Option<Decision> {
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
            outcome.is_denial() && self.log.ended.iter().filter(|(_, other)| other.is_denial()).count() < 2;
        let over = self.rules.fatal.contains(code) && !is_doubted;
        over.then_some(if refused { Decision::Deliver(attempt) } else { Decision::GiveUp })
    }

    /// Delivers the first attempt with this answer, if enough attempts have the same.
    fn agreed(&self, answer: Outcome) -> Option<Decision> {
        let mut alike = self.log.ended.iter().filter(|(_, outcome)| same_answer(outcome, &answer));
        let (first, _) = alike.next()?;
        (alike.count() + 1 >= self.rules.equal).then_some(Decision::Deliver(*first))
    }

    /// Whether all members that were asked gave this answer, and no attempt is running.
    pub(super) fn is_final(&self, answer: Outcome) -> bool {
        let alone = self.log.running.is_empty() && self.rules.equal == 1 && self.rules.ours;
        alone && self.log.ended.iter().all(|(_, outcome)| same_answer(outcome, &answer))
    }

    /// Waits, unless nothing can happen any more or a quorum has become impossible.
    pub(super) fn wait(&self) -> Decision {
        let open = !self.log.running.is_empty() || self.wake_at().is_some();
        let hopeless =
            self.rules.equal > 1 && self.largest_agreement() + self.log.running.len() < self.rules.equal;
        if open && !hopeless { Decision::Wait } else { self.conclude() }
    }

    /// Size of the largest group of attempts with the same answer.
    fn largest_agreement(&self) -> usize {
        let alike = |like| self.log.ended.iter().filter(|(_, outcome)| same_answer(outcome, like)).count();
        self.log.ended.iter().map(|(_, outcome)| alike(outcome)).max().unwrap_or(0)
    }

    /// Ends the race. All attempts have failed.
    pub(super) fn conclude(&self) -> Decision {
        if self.rules.equal > 1 {
            return Decision::GiveUp;
        }
        match self.log.ended.as_slice() {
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
pub(super) fn same_answer(one: &Outcome, other: &Outcome) -> bool {
    match (one, other) {
        (Outcome::Good { answer: one }, Outcome::Good { answer: other }) => one == other,
        (Outcome::Refused { code: one, .. }, Outcome::Refused { code: other, .. }) => one == other,
        _ => false,
    }
}
