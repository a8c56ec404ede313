//! Lets a loser run on without its caller, within its deadline. [`losers`](crate::losers) says which one, and why.

use std::{sync::Arc, time::Duration};

use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::Handler;
use crate::{losers::RunOn, results::Outcome, ward::CallProgress};

/// The longest run of a loser at a ward without a stall timeout. nginx gives a request as long.
const LONGEST: Duration = Duration::from_mins(1);
/// A run ends this long before its deadline. Otherwise a program's own timeout would count as a failed call.
const BEFORE_DEADLINE: Duration = Duration::from_millis(10);

impl Handler {
    /// Marks the permit if another attempt has won, so that overload control does not count the call as abandoned.
    fn note_loss(&self) {
        let Some(guard) = &self.guard else { return };
        let Some(ticket) = &guard.registration.ticket else { return };
        if !self.call.is_cancelled() && ticket.has_lost_here() {
            ticket.attempt.lose();
        }
        if let Some(permit) = &guard.permit
            && ticket.attempt.has_lost()
        {
            permit.lost();
        }
    }

    /// Lets the call go on without its caller, if it is a loser that is to run on. It ends with the incarnation.
    pub(super) fn run_on(&mut self) -> bool {
        self.note_loss();
        if self.call.is_cancelled() {
            return false;
        }
        let Some(guard) = &self.guard else { return false };
        let Some(ticket) = &guard.registration.ticket else { return false };
        let Some(run) = ticket.attempt.run_on.lock().take() else { return false };

        let progress = guard.progress.clone();
        let loser = Self {
            call: self.call.clone(),
            serving: self.serving.take(),
            guard: self.guard.take(),
            turn: self.turn.take(),
            interruption: Default::default(),
        };
        let incarnation = self.call.incarnation().clone();
        self.call.spawn(async move {
            tokio::select! {
                biased;
                () = incarnation.stopped() => {}
                () = loser.finish(run, progress) => {}
            }
        });
        true
    }

    async fn finish(mut self, run: RunOn, progress: Arc<CallProgress>) {
        let call = self.call.clone();
        let stall_timeout = call.incarnation().heart.stall_timeout();
        let longest = stall_timeout.map_or(LONGEST, |limit| limit * 2);
        let left = call.context().remaining(Instant::now()).saturating_sub(BEFORE_DEADLINE);
        if !left.is_zero()
            && let Ok(reply) = timeout(left.min(longest), &mut self).await
        {
            run.0.answered(Instant::now);
            // Its trailers count it among the results. A stream is not read to its end.
            let mut body = reply.into_body();
            let _ = timeout(BEFORE_DEADLINE, async { while body.frame().await.is_some() {} }).await;
            return;
        }

        // Its caller has had an answer, so this is no failure.
        call.count(Some(Outcome::Cancelled), None);
        let worked = call.timing.worked();
        let has_waited = call.with_copy(|copy| copy.had_trouble(Instant::now() - worked)) == Some(true);
        if !has_waited && worked >= call.live.record.results.lock().fair_time() {
            run.0.ran_in_vain(worked);
        }
        let losers = run.0.clone();
        drop((self, run));

        // Its unit of work goes on ageing, so the steward sees a stall unless an answer comes first.
        let Some(limit) = stall_timeout else { return };
        let until = Instant::now() + longest;
        while losers.have_used_up(limit) && Instant::now() < until {
            sleep(limit / 8).await;
        }
        drop(progress);
    }
}
