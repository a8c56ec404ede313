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
        let (code, pushback, is_unbegun, last) = match outcome {
            Outcome::Good { .. } => return Decision::Deliver(attempt),
            Outcome::Unfit => return Decision::GiveUp,
            Outcome::Refused { code, pushback, unbegun } => {
                (code, pushback, unbegun && code == Code::Unavailable, Decision::Deliver(attempt))
            }
            Outcome::Lost { never_sent: is_unbegun } | Outcome::Broken { unprocessed: is_unbegun } => {
                (Code::Unavailable, None, is_unbegun, Decision::GiveUp)
            }
            Outcome::Cut { .. } => (Code::Unavailable, None, false, Decision::GiveUp),
        };
        if self.no_more_copies || self.is_fatal() || pushback == Some(Pushback::Stop) {
            return last;
        }
        // Transparent retries are made at once, and do not count.
        if is_unbegun && self.free() > 0 {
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
            return last;
        }
        (self.between_rounds, self.next, self.rounds) = (true, next, rounds);
        Decision::Wait
    }
}
