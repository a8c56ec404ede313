//! How many workers a server has, and how many of them are taken.
//!
//! A server has one worker, until the user says otherwise or it [shows more](super::workers).
//!
//! Closing a connection does not stop a worker of gunicorn, Puma or PHP. So a cancelled request keeps its worker for a while.
//! If that was the last worker of a server with a limit, it stays taken until the server answers again.

use std::{collections::VecDeque, iter::Sum, ops::RangeInclusive, time::Duration};

use wardkeep_proto::backoff::doubling;

use super::workers::Workers;

/// Events that are closer together may have been seen in the wrong order.
const CLEARLY_APART: Duration = Duration::from_millis(1);
/// No cancelled request counts for longer.
const MEMORY: Duration = Duration::from_secs(60);
/// A server with so many cancelled requests and no answer is avoided anyway.
const MAX_CANCELLED: usize = 64;
/// The usual time between answers is the mean of about so many.
const GAPS: u32 = 32;
/// One counts as at most so many usual ones. Otherwise a long request would hide the next one for a while.
const LONGEST_GAP: u32 = 8;
/// A request that has lasted long is likely to last longer. So once a full server has missed two answers, each further one adds
/// this much to its load. More would shorten the tail further, at a cost to the mean.
const STALL_OF_AN_ANSWER: f64 = 0.1;
/// But no more than this, while it answers its checks: it may have more workers than it has shown.
const MAX_STALL: f64 = 4.0;
/// A check that has waited behind a request is answered within this time after it.
const CHECK_FOLLOWS: Duration = Duration::from_secs(1);
/// The age of a request at which a check looks for another worker. It doubles with each check that finds none, so a server with
/// one worker gets few checks.
const CHECK_AGES: RangeInclusive<Duration> = Duration::from_millis(2)..=Duration::from_secs(1);

/// A request waits for a worker for at most so many usual times. Then it is sent anyway, because a learned limit may be wrong.
const PATIENCE: u32 = 16;
/// A declared limit is no guess, so a request would only wait behind one request instead of for the first of all workers.
const DECLARED_PATIENCE: Duration = Duration::from_secs(30);

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// A worker has answered it.
    Answered,
    /// It has failed or has been stopped, perhaps without a worker.
    Ended,
    /// It was cancelled, and is likely to need twice the time that it has had, and as long as the attempt that it has followed.
    Abandoned,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    sent: Duration,
    end: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    sent: Duration,
    /// Those that were open then.
    others: usize,
    /// For how long another attempt of the request had been running.
    delay: Duration,
}

/// The workers of servers that are known to have only so many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Places {
    all: usize,
    free: usize,
}

impl Places {
    /// How many attempts of one call may start at once. Half of the workers stay free, because the losers keep theirs.
    pub fn to_race(self) -> usize {
        self.free.saturating_sub(self.all.div_ceil(2))
    }
}

impl Sum for Places {
    fn sum<I: Iterator<Item = Self>>(servers: I) -> Self {
        servers.fold(Self::default(), |sum, it| Self { all: sum.all + it.all, free: sum.free + it.free })
    }
}

/// The requests that one server has from us.
#[derive(Clone, Debug, Default)]
pub struct Occupancy {
    /// The number of workers, if the user has given it.
    pub declared: Option<usize>,
    /// It has had a request of a sticky session.
    pub has_sessions: bool,
    /// The earliest first.
    open: VecDeque<Open>,
    cancelled: Vec<Span>,
    /// When each cancelled request was sent that may still have the last worker.
    holding: Vec<Duration>,
    workers: Workers,
    is_checking: bool,
    /// Since one has last found a worker.
    fruitless_checks: u32,
    /// An answer that has overtaken others, if those stay open for a moment.
    proof: Option<Span>,
    answered_at: Duration,
    /// The mean time from one answer to the next while it has requests, and of how many.
    gap: Duration,
    gaps: u32,
}

impl Occupancy {
    /// `declared` is the number of workers, if the user has given it.
    pub fn new(declared: Option<usize>) -> Self {
        Self { declared, ..Self::default() }
    }

    /// Counts a request.
    pub fn begin(&mut self, now: Duration) {
        self.begin_after(now, Duration::ZERO);
    }

    /// Counts a request that another server has been working on for this `delay`. It may be a long one, which takes as long here.
    pub fn begin_after(&mut self, now: Duration, delay: Duration) {
        self.check_proof(now);
        let request = Open { sent: now, others: self.open.len(), delay };
        self.open.insert(self.open.partition_point(|it| it.sent <= now), request);
    }

    /// The request that was `sent` at this time has ended. Returns whether it holds its worker until [`Self::release`].
    pub fn end(&mut self, now: Duration, sent: Duration, departure: Departure) -> bool {
        self.check_proof(now);
        let holds_worker = departure == Departure::Abandoned && self.is_full();
        let index = self.open.partition_point(|it| it.sent < sent);
        let Some(Open { others, delay, .. }) = self.open.remove(index) else { return false };
        match departure {
            Departure::Answered => self.answered(Span { sent, end: now }, others),
            Departure::Ended => {}
            Departure::Abandoned => self.abandoned(now, sent, delay),
        }
        if holds_worker {
            self.holding.push(sent);
        }
        holds_worker
    }

    /// The server has reacted since it got the request that was `sent` at this time, so it has a free worker.
    pub fn release(&mut self, sent: Duration) {
        self.holding.retain(|other| *other > sent);
    }

    fn abandoned(&mut self, now: Duration, sent: Duration, delay: Duration) {
        self.cancelled.retain(|request| request.end > now);
        if self.cancelled.len() < MAX_CANCELLED {
            let left = now.saturating_sub(sent).max(delay);
            self.cancelled.push(Span { sent, end: now + left.min(MEMORY) });
        }
    }

    fn answered(&mut self, answer: Span, others: usize) {
        // They are done, or are in nobody's way.
        self.cancelled.retain(|request| request.sent > answer.sent);
        self.release(answer.sent);
        if self.open_before(answer.sent) >= (self.workers.proven() - 1).max(1) {
            self.proof.get_or_insert(answer);
        }

        let gap = answer.end.saturating_sub(answer.sent.max(self.answered_at));
        let limit = self.workers.limit();
        self.workers.answered(others, answer.end.saturating_sub(answer.sent), gap);
        // Checks put a new limit to the test at once.
        if self.workers.limit() != limit {
            self.fruitless_checks = 0;
        }
        let gap = if self.gaps == 0 { gap } else { gap.min(self.gap.max(CLEARLY_APART) * LONGEST_GAP) };
        self.gaps = GAPS.min(self.gaps + 1);
        self.gap = (self.gap * (self.gaps - 1) + gap) / self.gaps;
        self.answered_at = answer.end;
    }

    fn open_before(&self, time: Duration) -> usize {
        self.open.partition_point(|it| it.sent + CLEARLY_APART <= time)
    }

    fn check_proof(&mut self, now: Duration) {
        self.workers.advance(now);
        if let Some(answer) = self.proof.take_if(|answer| answer.end + CLEARLY_APART <= now) {
            self.workers.request_overtook(now, self.open_before(answer.sent));
        }
    }

    /// If the requests have taken all known workers, and the server may have more: the time after which to look for one.
    pub fn check_after(&self, now: Duration) -> Option<Duration> {
        let is_worth_it = match self.workers.limit() {
            _ if self.declared.is_some() => false,
            Some(_) => self.is_full(),
            None => !self.has_shown_its_limit() && self.free_as_remembered(now) == 0,
        };
        is_worth_it.then(|| doubling(CHECK_AGES, self.fruitless_checks))
    }

    /// Returns whether to send a check now. [`Self::end_check`] has to follow it.
    pub fn begin_check(&mut self, now: Duration) -> bool {
        self.check_after(now).is_some() && !std::mem::replace(&mut self.is_checking, true)
    }

    /// The check that was `sent` at this time has ended: see `is_answered`.
    pub fn end_check(&mut self, sent: Duration, is_answered: bool) {
        self.is_checking = false;
        let overtaken = if is_answered { self.open_before(sent) } else { 0 };
        let has_found_worker = overtaken >= self.workers.limit().unwrap_or(self.workers.remembered());
        self.fruitless_checks = if has_found_worker { 0 } else { self.fruitless_checks.saturating_add(1) };
        self.workers.check_overtook(overtaken);
        if overtaken > 0 {
            self.cancelled.retain(|request| request.sent > sent);
        }
    }

    /// Whether requests have had to wait when they needed more workers than it has proven.
    pub fn has_shown_its_limit(&self) -> bool {
        self.workers.is_contradicted()
    }

    /// Forgets the workers that it has shown.
    pub fn forget_workers(&mut self) {
        self.workers = Workers::default();
    }

    /// The requests that somebody waits for.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Whether a health check may be waiting behind a request, or behind one that has just been answered.
    pub fn may_delay_checks(&self, now: Duration) -> bool {
        !self.open.is_empty() || self.gaps > 0 && now < self.answered_at + CHECK_FOLLOWS
    }

    /// When it has last answered a request.
    pub fn answered_at(&self) -> Duration {
        self.answered_at
    }

    /// When it has finished the requests that have ended, or is likely to finish those that were cancelled.
    pub fn finished_at(&self) -> Duration {
        self.cancelled.iter().map(|request| request.end).fold(self.answered_at, Duration::max)
    }

    /// How many requests it works on at once, if the user has said so or further ones have clearly waited.
    pub fn limit(&self) -> Option<usize> {
        // Sessions cannot take the next free worker, so they would overtake the requests that wait for one.
        self.declared.or_else(|| self.workers.limit().filter(|_| !self.has_sessions))
    }

    /// Whether another request would wait there.
    pub fn is_full(&self) -> bool {
        self.limit().is_some_and(|workers| self.open.len() + self.holding.len() >= workers)
    }

    /// `None` if it may have any number of workers.
    pub fn places(&self, now: Duration) -> Option<Places> {
        let known = self.declared.or(self.workers.capacity());
        let all = known.or_else(|| self.workers.seems_to_have_one().then_some(1))?;
        Some(Places { all, free: all.saturating_sub(self.busy(now)) })
    }

    /// See [`PATIENCE`].
    pub fn patience(&self) -> Duration {
        if self.declared.is_some() { DECLARED_PATIENCE } else { self.workers.usual_time() * PATIENCE }
    }

    fn busy(&self, now: Duration) -> usize {
        let cancelled = self.cancelled.iter().filter(|request| request.end > now).count();
        self.open.len() + cancelled.max(self.holding.len())
    }

    /// The free workers among those that are declared, or that requests have lately proven.
    pub fn free(&self, now: Duration) -> usize {
        self.declared.unwrap_or(self.workers.proven()).saturating_sub(self.busy(now))
    }

    /// Those that are declared, or that it has ever shown.
    pub fn workers(&self) -> usize {
        self.declared.unwrap_or(self.workers.remembered())
    }

    /// The free workers among those that are declared, or that it has ever shown.
    pub fn free_as_remembered(&self, now: Duration) -> usize {
        self.workers().saturating_sub(self.busy(now))
    }

    /// The free workers for hedges. Those go by all that it has ever shown, because they are rare where proofs are.
    pub fn room(&self, now: Duration) -> usize {
        match self.free_as_remembered(now) {
            // Its sessions cannot use a worker that stays free at another server.
            1 if self.has_sessions => 0,
            free => free,
        }
    }

    /// How many usual requests a new one would find in front of it. `is_silent`: its latest health check has had no answer.
    pub fn load(&self, now: Duration, is_silent: bool) -> f64 {
        let busy = self.busy(now) as f64;
        let Some(oldest) = self.open.front() else { return busy };
        if !is_silent && (self.gaps == 0 || self.free(now) > 0) {
            return busy;
        }
        let silence = now.saturating_sub(self.answered_at.max(oldest.sent)) + oldest.delay;
        let missed = silence.div_duration_f64(self.gap.max(CLEARLY_APART));
        let stall = (missed - 2.0).max(0.0) * STALL_OF_AN_ANSWER;
        busy + if is_silent { stall } else { stall.min(MAX_STALL) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The workers after two requests, each from and until these microseconds. The first one ends first.
    fn workers_after(requests: [[u64; 2]; 2]) -> usize {
        let requests = requests.map(|times| times.map(Duration::from_micros));
        let mut server = Occupancy::default();
        requests.iter().for_each(|[sent, _]| server.begin(*sent));
        requests.iter().for_each(|[sent, end]| _ = server.end(*end, *sent, Departure::Answered));
        server.free(MS * 100)
    }

    #[test]
    fn only_an_answer_that_clearly_overtakes_another_proves_a_second_worker() {
        assert_eq!(workers_after([[0, 10_000], [5_000, 20_000]]), 1);
        assert_eq!(workers_after([[5_000, 10_000], [0, 20_000]]), 2);
        assert_eq!(workers_after([[200, 10_000], [0, 20_000]]), 1, "sent together");
        assert_eq!(workers_after([[5_000, 10_000], [0, 10_200]]), 1, "answered together");
    }

    #[test]
    fn a_loser_keeps_its_worker_until_its_time_is_over_or_a_later_request_is_answered() {
        let mut server = Occupancy::default();
        server.begin(MS * 50);
        server.end(MS * 200, MS * 50, Departure::Abandoned);
        assert_eq!([340, 360].map(|at| server.free(MS * at)), [0, 1]);

        server.begin(MS * 210);
        server.end(MS * 220, MS * 210, Departure::Answered);
        assert_eq!(server.free(MS * 220), 1);
    }

    #[test]
    fn a_hedge_that_loses_at_once_keeps_its_worker_for_as_long_as_the_winner_has_needed() {
        let mut server = Occupancy::default();
        server.begin_after(MS * 900, MS * 900);
        server.end(MS * 1_000, MS * 900, Departure::Abandoned);
        assert_eq!([1_890, 1_910].map(|at| server.free(MS * at)), [0, 1]);
    }

    /// A server that has had a check, and then ten times a request alone and two at once.
    fn after_pairs(takes: Duration, second_takes: Duration) -> Occupancy {
        let mut server = Occupancy::default();
        server.end_check(Duration::ZERO, true);
        for now in (1..=10).map(Duration::from_secs) {
            server.begin(now);
            server.end(now + takes, now, Departure::Answered);

            let now = now + MS * 500;
            server.begin(now);
            server.begin(now);
            server.end(now + takes, now, Departure::Answered);
            server.end(now + second_takes, now, Departure::Answered);
        }
        server
    }

    #[test]
    fn a_server_gets_a_limit_only_if_overlapping_requests_wait_for_long() {
        assert_eq!(after_pairs(MS * 50, MS * 100).limit(), Some(1));
        assert_eq!(after_pairs(MS * 50, MS * 52).limit(), None);
        assert_eq!(after_pairs(MS * 2, MS * 4).limit(), None);
    }

    #[test]
    fn calls_wait_only_for_a_server_with_few_workers_but_races_spare_a_larger_one_too() {
        for (workers, limit) in [(4, Some(4)), (5, None), (40, None)] {
            let mut server = Occupancy::default();
            server.workers.check_overtook(workers - 1);
            for _ in 0..10 {
                server.workers.answered(0, MS * 50, MS * 50);
                server.workers.answered(workers, MS * 100, MS * 10);
            }
            assert_eq!(server.limit(), limit);
            assert_eq!(server.places(MS), Some(Places { all: workers, free: workers }));
        }
    }

    #[test]
    fn a_waiting_call_soon_tests_a_learned_limit_but_not_a_declared_one() {
        let mut server = after_pairs(MS * 50, MS * 100);
        assert!(server.patience() < MS * 1_000);
        server.declared = Some(1);
        assert!(server.patience() > MS * 20_000);
    }

    #[test]
    fn a_check_that_a_full_server_answers_ends_its_limit() {
        let (mut server, now) = (after_pairs(MS * 50, MS * 100), MS * 20_000);
        server.begin(now);
        assert!(server.is_full() && server.begin_check(now + MS * 5));
        server.end_check(now + MS * 5, true);
        assert!(!server.is_full());
    }

    #[test]
    fn a_loser_holds_the_last_worker_until_the_server_reacts() {
        for (workers, holds) in [(1, true), (2, false)] {
            let mut server = Occupancy::new(Some(workers));
            server.begin(MS);
            assert_eq!(server.end(MS * 2, MS, Departure::Abandoned), holds);
            assert_eq!((server.is_full(), server.free(MEMORY) == 0), (holds, holds));
            server.release(MS);
            assert!(!server.is_full());
        }
    }

    #[test]
    fn attempts_race_only_for_the_first_half_of_the_workers() {
        let to_race = |requests: u32| {
            let mut server = Occupancy::new(Some(8));
            (0..requests).for_each(|it| server.begin(MS * it));
            server.places(MS * 10).unwrap().to_race()
        };
        assert_eq!([0, 2, 4, 8].map(to_race), [4, 2, 0, 0]);
        assert_eq!(Occupancy::new(Some(3)).places(MS).unwrap().to_race(), 1);
    }

    #[test]
    fn a_server_whose_check_has_waited_behind_a_request_has_one_place_for_races() {
        let places = |took: Duration, has_overtaken: bool| {
            let mut server = Occupancy::default();
            server.begin(MS);
            if has_overtaken {
                server.end_check(MS * 3, true);
            }
            server.end(MS + took, MS, Departure::Answered);
            server.end_check(MS * 3, true);
            server.places(MEMORY)
        };
        assert_eq!(places(MS * 20, false), Some(Places { all: 1, free: 1 }));
        assert_eq!([places(MS * 20, true), places(MS * 4, false)], [None; 2]);
    }

    #[test]
    fn a_hedge_does_not_take_the_last_worker_of_a_server_with_sessions() {
        let room =
            |workers, has_sessions| Occupancy { has_sessions, ..Occupancy::new(Some(workers)) }.room(MS);
        assert_eq!([room(1, false), room(1, true), room(2, true)], [1, 0, 2]);
    }

    #[test]
    fn a_hedge_weighs_at_once_as_much_as_its_first_attempt() {
        let mut first = Occupancy::default();
        first.begin(Duration::ZERO);
        first.end(MS * 10, Duration::ZERO, Departure::Answered);
        let mut second = first.clone();

        first.begin(MS * 20);
        second.begin_after(MS * 220, MS * 200);
        assert!(second.load(MS * 220, false) > 2.0);
        assert_eq!(second.load(MS * 220, false), first.load(MS * 220, false));
    }

    #[test]
    fn a_long_request_does_not_hide_the_next_one() {
        let mut server = Occupancy::default();
        let mut now = Duration::ZERO;
        for took in [MS * 20; 40].into_iter().chain([MS * 3_000]) {
            server.begin(now);
            server.end(now + took, now, Departure::Answered);
            now += took;
        }
        server.begin(now);
        assert_eq!(server.load(now + MS * 30, false), 1.0);
        assert!(server.load(now + MS * 100, false) > 1.1);
    }

    #[test]
    fn a_long_request_weighs_more_unless_another_worker_is_free() {
        for (workers, is_heavier) in [(None, true), (Some(2), false)] {
            let mut server = Occupancy::new(workers);
            server.begin(Duration::ZERO);
            server.end(MS * 10, Duration::ZERO, Departure::Answered);
            server.begin(MS * 20);
            assert_eq!(server.load(MS * 25, false), 1.0);
            assert_eq!(server.load(MS * 3_000, false) > 2.0, is_heavier);
        }
    }
}
