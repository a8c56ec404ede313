//! With `--observe`, a call runs at one member only. The race notes the hedge or the retry that it would have sent.
//!
//! A call that no member has begun still moves on: that is balancing.
//!
//! Each rule runs up to its last step. The same holds in `balance/src/admission/rules.rs` and
//! `node/src/serving/pool/report.rs`.

use super::{Decision, Outcome, Race};

impl<M: Clone + PartialEq> Race<M> {
    /// Whether an attempt that is due now is left out, because another one runs. No further one is due then.
    pub(super) fn omits_hedge(&mut self) -> bool {
        if !self.rules.observes || self.log.running.is_empty() {
            return false;
        }
        self.would_have.hedged = true;
        self.rules.delay = None;
        true
    }

    /// Ends the race if it would go on after an attempt that its member may have begun.
    pub(super) fn omit_retry(&mut self, outcome: Outcome, decision: Decision) -> Decision {
        let is_over = matches!(decision, Decision::Deliver(_) | Decision::GiveUp);
        if !self.rules.observes || outcome.is_unbegun() || is_over {
            return decision;
        }
        self.would_have.retried = true;
        self.log.running.clear();
        self.last_word()
    }
}
