//! What a race does after a failure if its method has a `retryPolicy` (gRFC A6).

use std::time::Duration;

use wardkeep_proto::error::Code;

use super::{Decision, MAX_RESENDS, Outcome, Pushback, Race};
use crate::policy::Retry;

impl<M: Clone + PartialEq> Race<M> {
    /// The only running attempt has ended.
    pub(super) fn retry(
        &mut self,
        now: Duration,
        attempt: u32,
        outcome: Outcome,
        retry: Retry,
        throttled: bool,
    ) -> Decision {
        self.log.end(attempt, outcome);
        self.rounds.transient_failures.push(attempt);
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
        if outcome.is_unbegun() && code == Code::Unavailable && self.free() > 0 {
            self.log.start_instead();
            return Decision::Start(1);
        }
        if outcome == (Outcome::Broken { unprocessed: true }) && self.log.resends < MAX_RESENDS {
            self.log.resends += 1;
            self.rounds.transient_failures.pop();
            return self.again(attempt);
        }
        let (pause, rounds) = match pushback {
            Some(Pushback::After(pause)) => (pause, 0),
            _ => (retry.backoff(self.rounds.count, self.rules.spread), self.rounds.count + 1),
        };
        let next = now.checked_add(pause).filter(|at| *at < self.rules.until);
        if next.is_none()
            || throttled
            || !retry.codes.contains(code)
            || self.log.retry_attempts() >= retry.max_attempts as usize
        {
            return self.last_word();
        }
        self.rounds.is_pausing = true;
        self.rounds.count = rounds;
        self.next = next;
        Decision::Wait
    }

    /// Ends the race like its last attempt that may have begun. A later refusal would tell the caller that none has.
    pub(super) fn last_word(&self) -> Decision {
        match self.log.ended.iter().rfind(|(_, outcome)| !outcome.is_unbegun()).or(self.log.ended.last()) {
            Some((attempt, Outcome::Refused { .. })) => Decision::Deliver(*attempt),
            _ => Decision::GiveUp,
        }
    }
}
