//! Ends attempts whose answers are no longer needed.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::{Instant, timeout};
use wardkeep_balance::{AttemptPhase, Cost};

use crate::{
    Ending,
    call::{AttemptOutcome, Verdict, attempt::RunningAttempt},
    connection::BoxFuture,
};

/// How long a withdrawn attempt may take to end. After that, its stream is reset.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_millis(500);

impl RunningAttempt {
    /// Cancels the attempt that `running` runs. It is withdrawn in band if possible, otherwise its stream is
    /// reset. If the connection does not tolerate another reset now, the attempt may go on for a moment.
    ///
    /// Returns what is left to do; `None` if its stream was reset, which is always so without `room` for it.
    pub(super) fn cancel(
        &self,
        running: BoxFuture<AttemptOutcome>,
        ending: Ending,
        verdict: Verdict,
        room: bool,
    ) -> Option<BoxFuture<()>> {
        if room && let Some(answer) = self.withdraw(verdict) {
            self.record_cancelled(verdict);
            return Some(Box::pin(self.clone().wait_until_withdrawn(running, answer, ending)));
        }
        if self.progress.may_reset(Instant::now(), self.started.elapsed()) || !room {
            self.record_cancelled(verdict);
            return None;
        }
        self.call.shared.stats.left_to_finish.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (attempt, grace) = (self.clone(), self.call.shared.settings.hedging_limits.loser_grace);
        Some(Box::pin(async move {
            match timeout(grace, running).await {
                Ok(outcome) => attempt.record_end(&outcome, Instant::now()),
                Err(_) => attempt.record_cancelled(verdict),
            }
        }))
    }

    /// Starts to withdraw the attempt in band. The future returns what it has cost. `None` if that is not
    /// possible.
    fn withdraw(&self, verdict: Verdict) -> Option<BoxFuture<Option<Cost>>> {
        // The member cannot withdraw a request that it has not received.
        let id = self.call.id.filter(|_| self.progress.phase() > AttemptPhase::Connect)?;
        self.link.withdraw(id, self.number, verdict.won_in.is_some())
    }

    /// Waits until the stream has ended and the member has answered the withdrawal, for at most
    /// [`WITHDRAWAL_TIMEOUT`]. Then the stream is reset. Counts the attempt, and reports it to the observer.
    async fn wait_until_withdrawn(
        self,
        running: BoxFuture<AttemptOutcome>,
        answer: BoxFuture<Option<Cost>>,
        ending: Ending,
    ) {
        let (mut has_ended, mut cost) = (false, None);
        let ended = async {
            running.await;
            has_ended = true;
            Ok(())
        };
        let answered = async {
            cost = answer.await;
            cost.ok_or(())
        };
        let _ = timeout(WITHDRAWAL_TIMEOUT, try_join(ended, answered)).await;
        // This does nothing if the trailers have already reported the cost. They know it more exactly.
        if let Some(cost) = cost {
            let _ = self.progress.cost.set(cost);
        }
        if !has_ended {
            // This counts the reset. The result does not matter, because wardkeep nodes tolerate any number of
            // resets.
            self.progress.may_reset(Instant::now(), self.started.elapsed());
        }
        let shared = &self.call.shared;
        let attempt = self.describe(ending, self.started.elapsed());
        let cost = attempt.cost();
        shared.stats.lost(cost.filter(|_| has_ended));
        if let (Some(observer), Some(_)) = (&shared.settings.observer, cost) {
            observer.lost(&self.call.context.method, &attempt);
        }
    }
}
