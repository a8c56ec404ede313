//! What a race does after a failure if its method has a `retryPolicy` (gRFC A6).

use std::time::Duration;

use wardkeep_proto::error::Code;

use super::{Decision, MAX_RESENDS, Outcome, Pushback, Race};
use crate::policy::Retry;

impl<M: Clone> Race<M> {
    /// The only running attempt has ended.
    pub(super) fn retry(
        &mut self,
        now: Duration,
        attempt: u32,
        outcome: Outcome,
        retry: Retry,
        throttled: bool,
    ) -> Decision {
        self.running.clear();
        self.ended.push((attempt, outcome));
        self.transient_failures.push(attempt);
        let (code, pushback) = match outcome {
            Outcome::Good { .. } => return Decision::Deliver(attempt),
            Outcome::Unfit => return Decision::GiveUp,
            Outcome::Refused { code, pushback, .. } => (code, pushback),
            Outcome::Lost { .. } | Outcome::Broken { .. } | Outcome::Cut { .. } => (Code::Unavailable, None),
        };
        if self.no_more_copies || self.is_fatal() || pushback == Some(Pushback::Stop) {
            return self.last_word();
        }
        // Transparent retries are made at once, and do not count.
        if is_unbegun(outcome) && code == Code::Unavailable && self.free() > 0 {
            self.add_running(1);
            return Decision::Start(1);
        }
        if outcome == (Outcome::Broken { unprocessed: true }) && self.resends < MAX_RESENDS {
            self.resends += 1;
            self.transient_failures.pop();
            return self.again(attempt);
        }
        let (pause, rounds) = match pushback {
            Some(Pushback::After(pause)) => (pause, 0),
            _ => (retry.backoff(self.rounds, self.rules.spread), self.rounds + 1),
        };
        let next = now.checked_add(pause).filter(|at| *at < self.rules.until);
        if next.is_none()
            || throttled
            || !retry.codes.contains(code)
            || self.counted >= retry.max_attempts as usize
        {
            return self.last_word();
        }
        (self.between_rounds, self.next, self.rounds) = (true, next, rounds);
        Decision::Wait
    }

    /// Ends the race like its last attempt that may have begun. A later refusal would tell the caller that none has.
    fn last_word(&self) -> Decision {
        match self.ended.iter().rfind(|(_, outcome)| !is_unbegun(*outcome)).or(self.ended.last()) {
            Some((attempt, Outcome::Refused { .. })) => Decision::Deliver(*attempt),
            _ => Decision::GiveUp,
        }
    }
}

/// Whether the member has certainly not begun the work.
fn is_unbegun(outcome: Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Refused { unbegun: true, .. }
            | Outcome::Lost { never_sent: true }
            | Outcome::Broken { unprocessed: true }
    )
}
