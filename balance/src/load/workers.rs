//! How many workers a server has shown.
//!
//! If it answers a request or a check while `n` earlier requests stay open, it has `n + 1`. That is remembered until results
//! contradict it: a model server answers checks, and still has one slot. Results do so if requests take clearly longer whenever
//! they need one of the workers that are only remembered.
//!
//! Its *capacity* is known if requests take clearly longer whenever they find more others than it has ever shown workers. A small
//! capacity is a *limit*, at which calls wait for a free worker. A limit that is too low ends with the next check.

use std::time::Duration;

/// What requests have proven halves in this time, so that a wrong proof is tested.
const PROOF_HALF_LIFE: Duration = Duration::from_secs(60);
/// A contradiction may be chance, and a quiet server has no overlapping requests that could end it.
const DOUBT_HALF_LIFE: Duration = Duration::from_secs(600);
/// The moving averages are of about so many answers.
const USUAL_ANSWERS: f64 = 32.0;
const DOUBT_ANSWERS: f64 = 8.0;
/// As logarithms: a slowdown of 30 % contradicts, and one answer counts as at most four times slower. So it takes at least two.
const CONTRADICTS: f64 = 0.26;
const MAX_SLOWDOWN: f64 = 1.4;

/// A quicker server gets no limit. A queue in front of it would leave its workers idle for a round trip after each request.
const LEAST_TIME_FOR_LIMIT: Duration = Duration::from_millis(5);
/// A larger server gets no limit. One of its workers is soon free, so a queue in front of it gains nothing. And a check could not
/// correct a wrong limit there, because it shows a worker only while no request ends.
const LARGEST_LIMIT: usize = 4;
/// A quicker request ends before a check can show that it has not held that up.
const LEAST_TIME_FOR_CHECK: Duration = Duration::from_millis(15);

/// The numbers are of workers besides the first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Workers {
    proven: usize,
    proven_at: Duration,
    remembered: usize,
    /// The mean logarithm of the seconds that requests take at a proven worker, and of how many.
    usual: f64,
    usual_answers: f64,
    /// By how much it is higher for the other requests.
    doubt: f64,
    /// The most that it has ever shown. `None` until it has had a check.
    most: Option<usize>,
    /// Like `doubt`, for the requests that have needed even more.
    waiting: f64,
}

impl Workers {
    /// Those that requests have lately shown.
    pub(super) fn proven(&self) -> usize {
        self.proven + 1
    }

    pub(super) fn remembered(&self) -> usize {
        if self.is_contradicted() { self.proven() } else { self.remembered + 1 }
    }

    pub(super) fn is_contradicted(&self) -> bool {
        self.doubt > CONTRADICTS
    }

    pub(super) fn capacity(&self) -> Option<usize> {
        let most = self.most.filter(|_| self.waiting > CONTRADICTS)?;
        (self.usual_time() >= LEAST_TIME_FOR_LIMIT).then_some(most + 1)
    }

    pub(super) fn limit(&self) -> Option<usize> {
        self.capacity().filter(|workers| *workers <= LARGEST_LIMIT)
    }

    /// Whether its checks have had time to show a second worker, and have not. A distant server may still have more.
    pub(super) fn seems_to_have_one(&self) -> bool {
        self.most == Some(0) && self.usual_time() >= LEAST_TIME_FOR_CHECK
    }

    /// How long a request takes that finds a free worker.
    pub(super) fn usual_time(&self) -> Duration {
        if self.usual_answers == 0.0 { Duration::ZERO } else { Duration::from_secs_f64(self.usual.exp()) }
    }

    fn show(&mut self, workers: usize) {
        if self.most < Some(workers) {
            self.most = Some(workers);
            self.waiting = 0.0;
        }
    }

    pub(super) fn advance(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.proven_at);
        if passed <= PROOF_HALF_LIFE {
            return;
        }
        self.proven /= 2;
        self.proven_at = now;
        if self.is_contradicted() {
            self.remembered = self.proven;
        }
        self.doubt /= passed.div_duration_f64(DOUBT_HALF_LIFE).exp2();
    }

    /// The answer to a request has overtaken so many.
    pub(super) fn request_overtook(&mut self, now: Duration, requests: usize) {
        if self.most.is_some() {
            self.show(requests);
        }
        if requests > self.proven {
            self.remembered = (self.remembered() - 1).max(requests);
            self.doubt = 0.0;
        }
        if requests >= self.proven.max(1) {
            self.proven = requests;
            self.proven_at = now;
        }
    }

    pub(super) fn check_overtook(&mut self, requests: usize) {
        self.remembered = self.remembered.max(requests);
        self.show(self.remembered);
    }

    /// A request that had found so many `others` was answered. It `took` so long, of which the `last_part` followed the answer before it.
    pub(super) fn answered(&mut self, others: usize, took: Duration, last_part: Duration) {
        let log = |time: Duration| time.as_secs_f64().max(1e-6).ln();
        if others <= self.proven {
            self.usual_answers = USUAL_ANSWERS.min(self.usual_answers + 1.0);
            self.usual += (log(took) - self.usual) / self.usual_answers;
            return;
        }
        // If it was slow in its last part, too, a wait does not explain that. A cheap request says nothing against one.
        let slowdown = (log(took) - self.usual).min(log(took) - log(last_part));
        let slowdown = slowdown.clamp(0.0, MAX_SLOWDOWN);
        self.doubt += (slowdown - self.doubt) / DOUBT_ANSWERS;
        if self.most.is_some_and(|most| others > most) {
            self.waiting += (slowdown - self.waiting) / DOUBT_ANSWERS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Duration = Duration::from_millis(100);

    /// The workers of a server that has answered a check during a request, and whose overlapping requests `take` so long.
    fn remembered(take: Duration) -> usize {
        let mut workers = Workers::default();
        workers.check_overtook(1);
        for _ in 0..5 {
            workers.answered(0, USUAL, USUAL);
            workers.answered(1, take, take / 2);
        }
        workers.advance(Duration::from_secs(3_600));
        workers.remembered()
    }

    #[test]
    fn a_worker_that_a_check_has_found_is_remembered_unless_overlapping_requests_wait() {
        assert_eq!(remembered(USUAL), 2);
        assert_eq!(remembered(USUAL * 2), 1);
    }

    #[test]
    fn a_cheap_request_does_not_make_up_for_those_that_have_waited() {
        let mut workers = Workers::default();
        workers.check_overtook(1);
        workers.answered(0, USUAL, USUAL);
        for took in [USUAL * 4, USUAL / 4, USUAL * 4, USUAL / 4, USUAL * 4] {
            workers.answered(1, took, USUAL / 8);
        }
        assert_eq!(workers.remembered(), 1);
    }
}
