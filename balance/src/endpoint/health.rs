//! What is known about one member: how fast it answers, how busy it is, and whether it may get calls.
//!
//! There is no clock here. Callers pass the time, counted from any fixed moment.

use std::time::Duration;

use wardkeep_proto::{
    affinity::{BadSessions, MAX_SILENCE},
    backoff::doubling,
};

use crate::{
    endpoint::{Class, EndpointSnapshot, LatencyEstimate, PickContext, Recheck},
    load::Occupancy,
};

/// Consecutive failures after which a member is put on probation.
const FAILURE_LIMIT: u32 = 3;
/// Length of the first probation. It doubles each time the member fails again without a success in between.
pub(crate) const PROBATION: Duration = Duration::from_secs(2);
const MAX_PROBATION: Duration = Duration::from_secs(10);
/// The first probation of a member that has refused a connection. It may only be restarting, and a refused probe costs its call nothing.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);
/// A member on probation gets one probe at a time. If a probe has no answer after this time, the next one may
/// start.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// If a probe was cancelled because another attempt won, the next one may start after this time.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The first probes are calls that can move on to another member. If there is none for this time, a call that
/// is sent once may be the probe.
const SENT_ONCE_PROBE_DELAY: Duration = Duration::from_secs(1);
/// After a probation a member starts with [`INITIAL_SHARE`] of its share of the calls, and has all of it
/// after this time.
const SLOW_START: Duration = Duration::from_secs(5);
const INITIAL_SHARE: f64 = 0.25;
/// A member that got no calls for this time is probed by the next call that can move on to another member.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// A member that is passed over as slow works on the calls that try it again for at most a third of the time.
const RECHECK_LATENCIES: f64 = 2.0;
/// How long a load is used.
const LOAD_VALID_FOR: Duration = Duration::from_secs(5);
/// In the choice of a member, its report counts half after this time. Many clients that each call it rarely would otherwise
/// all act on a state that has passed, and swing between the members together.
const LOAD_HALF_LIFE: Duration = Duration::from_millis(250);
/// Methods that are judged one by one. A further one replaces the method that was not called for longest.
const MAX_METHODS: usize = 32;

/// What an attempt says about its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sample {
    /// It answered after this time.
    Answered(Duration),
    /// It answered a session. Those cannot avoid a queue, so their times would keep new sessions from a member that has had one.
    AnsweredSession,
    /// It failed after this time.
    Failed(Duration),
    /// The attempt was cancelled after this time. The answer would have taken at least as long.
    AtLeast(Duration),
    /// Like `AtLeast`, and another attempt of the call was answered in far less time.
    Overdue(Duration),
    /// The call ran out of time. It may have been a long one, or have waited behind one.
    Expired(Duration),
    /// It failed because it is too busy.
    Full(Duration),
    /// It could not be reached.
    Unreachable,
}

impl Sample {
    pub fn of_session(self) -> Self {
        if matches!(self, Self::Answered(_)) { Self::AnsweredSession } else { self }
    }

    fn took(self) -> Option<Duration> {
        use Sample::*;
        match self {
            Answered(took) | Failed(took) | AtLeast(took) | Overdue(took) | Expired(took) | Full(took) => {
                Some(took)
            }
            AnsweredSession | Unreachable => None,
        }
    }
}

/// What is wrong with a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    #[default]
    Healthy,
    /// The directory says that it may be dead or stuck. It may also only be busy, so a copy to another member
    /// adds load.
    Suspected,
    /// It has failed too often, or was far too slow.
    OnProbation,
    /// It is certainly in trouble: the directory says that it is dead, stuck or removed.
    Unhealthy,
}

/// Whether a member can take a hedge.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    /// The workers that are known to be free.
    pub free: usize,
    /// It may have more, and refuses a hedge for which it has no room.
    pub is_node: bool,
}

/// Whether a member may get calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Good,
    /// It is asked after all others.
    Probation,
    /// Its probation is over. One call may probe it.
    ProbeDue,
}

/// What is held against a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Failed,
    Slow,
    Unreachable,
}

#[derive(Clone, Copy, Debug)]
struct Probation {
    until: Duration,
    times: u32,
    fault: Fault,
    /// A probe is running. The next one must not start before this time.
    probe_until: Option<Duration>,
}

/// What is known about one method at the member.
#[derive(Clone, Debug, Default)]
struct OfMethod {
    method: u64,
    pace: LatencyEstimate,
    seen_at: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct MemberHealth {
    /// What the directory says.
    pub reported: Condition,
    /// Its latest health check has had no answer, and no call has had one since.
    pub(crate) is_silent: bool,
    silent_since: Duration,
    bad_sessions: BadSessions,
    pub occupancy: Occupancy,
    overall: LatencyEstimate,
    methods: Vec<OfMethod>,
    /// Attempts that began earlier say nothing about the present latency.
    forgotten_at: Duration,
    load: Option<(f64, Duration)>,
    consecutive_failures: u32,
    /// When an expired call has last counted as a failure.
    expired_at: Duration,
    probation: Option<Probation>,
    slow_start_since: Option<Duration>,
    asked_at: Duration,
    /// When its latest attempt has ended.
    heard_at: Duration,
    recheck: Recheck,
}

impl MemberHealth {
    pub fn new(workers: Option<usize>) -> Self {
        Self { occupancy: Occupancy::new(workers), ..Self::default() }
    }

    /// The workers that a hedge could have.
    pub fn room(&self, now: Duration) -> usize {
        if self.is_silent { 0 } else { self.occupancy.room(now) }
    }

    pub fn set_silent(&mut self, now: Duration, is_silent: bool) {
        if !self.is_silent {
            self.silent_since = now;
        }
        self.is_silent = is_silent;
    }

    /// Whether sessions stay with it. A suspicion is not enough to log users out, and neither is slowness.
    pub fn keeps_sessions(&self, now: Duration) -> bool {
        let is_long_silent = self.is_silent && now.saturating_sub(self.silent_since) > MAX_SILENCE;
        self.probation.is_none_or(|it| it.until <= now || it.fault == Fault::Slow) && !is_long_silent
    }

    /// Whether an attempt of a call in this session says something about the member, and not only about one user.
    pub fn is_evidence(&mut self, sample: Sample, session: Option<u64>) -> bool {
        match sample {
            Sample::Failed(_) | Sample::Overdue(_) | Sample::Expired(_) | Sample::Full(_) => {
                self.bad_sessions.counts(session)
            }
            Sample::Answered(_) | Sample::AnsweredSession | Sample::AtLeast(_) | Sample::Unreachable => true,
        }
    }

    /// Records what an attempt of a method says about the member. Returns whether this put the member on probation.
    pub fn record(&mut self, now: Duration, method: u64, sample: Sample) -> bool {
        let was_good = self.standing(now) == Standing::Good;
        self.heard_at = now;
        match sample {
            Sample::Answered(_) | Sample::AnsweredSession => {
                if self.probation.take().is_some() {
                    self.slow_start_since = Some(now);
                    self.forget_latency(now);
                }
                self.consecutive_failures = 0;
                self.is_silent = false;
            }
            Sample::Failed(_) => self.count_failure(now, Fault::Failed),
            Sample::Overdue(_) => self.count_failure(now, Fault::Slow),
            Sample::Expired(took) => self.count_expired_call(now, took),
            Sample::Full(_) => {
                self.count_failure(now, Fault::Failed);
                self.told_load(now, 1.0);
            }
            Sample::AtLeast(_) => {
                if let Some(Probation { probe_until: Some(until), .. }) = &mut self.probation {
                    *until = now + PROBE_RETRY_DELAY;
                }
            }
            Sample::Unreachable => self.count_failure(now, Fault::Unreachable),
        }
        if sample.took().is_some_and(|took| now.saturating_sub(took) >= self.forgotten_at) {
            self.record_latency(now, method, sample);
        }
        was_good && self.standing(now) != Standing::Good
    }

    fn record_latency(&mut self, now: Duration, method: u64, sample: Sample) {
        self.overall.record(now, sample);
        let own = self.of_method(method);
        if now.saturating_sub(own.seen_at) >= STALE_AFTER {
            own.pace = LatencyEstimate::default();
        }
        own.seen_at = now;
        own.pace.record(now, sample);
    }

    fn of_method(&mut self, method: u64) -> &mut OfMethod {
        let at = self.methods.iter().position(|it| it.method == method).unwrap_or_else(|| {
            if self.methods.len() == MAX_METHODS {
                self.methods.sort_unstable_by_key(|it| std::cmp::Reverse(it.seen_at));
                self.methods.pop();
            }
            self.methods.push(OfMethod { method, ..Default::default() });
            self.methods.len() - 1
        });
        &mut self.methods[at]
    }

    /// What a call needs to know to choose its members.
    pub fn look(&self, PickContext { method, repeatable, at }: PickContext) -> EndpointSnapshot {
        let (is_stale, is_full) = (self.is_stale(at), self.occupancy.is_full());
        let class = match self.standing(at) {
            Standing::Probation => Class::OnProbation,
            _ if self.reported != Condition::Healthy => Class::Suspected,
            // With calls, it may only be busy. Then its load says how long it has been.
            _ if self.is_silent && !self.occupancy.may_delay_checks(at) => Class::Suspected,
            Standing::Good if repeatable && is_stale && !self.is_silent && self.occupancy.free(at) > 0 => {
                Class::Probe
            }
            Standing::Good => Class::Good,
            // The probe would wait, and all other calls behind it.
            Standing::ProbeDue if is_full => Class::OnProbation,
            Standing::ProbeDue if repeatable || self.may_be_probed_by_sent_once(at) => Class::Probe,
            Standing::ProbeDue => Class::Suspected,
        };
        // An old latency says nothing about the present.
        let own = self.methods.iter().find(|it| it.method == method);
        let own = own.filter(|it| !is_stale && at.saturating_sub(it.seen_at) < STALE_AFTER);
        EndpointSnapshot {
            class,
            is_full,
            workers: self.occupancy.workers(),
            in_flight: self.occupancy.open(),
            load: self.occupancy.load(at, self.is_silent),
            overall: (!is_stale).then_some(self.overall),
            of_method: own.map(|it| it.pace),
            share: self.share(at),
            reported_load: self.utilisation(at),
            fresh_load: self.load.map_or(0.0, |(load, told)| {
                load.clamp(0.0, 1.0) / at.saturating_sub(told).div_duration_f64(LOAD_HALF_LIFE).exp2()
            }),
        }
    }

    /// The mean latency of all methods, in seconds. `None` if there are too few answers.
    pub fn known_mean(&self) -> Option<f64> {
        self.overall.known_mean()
    }

    pub fn standing(&self, now: Duration) -> Standing {
        match self.probation {
            None => Standing::Good,
            Some(probation) if probation.until > now => Standing::Probation,
            Some(Probation { probe_until: Some(until), .. }) if now < until => Standing::Probation,
            Some(_) => Standing::ProbeDue,
        }
    }

    /// The member's condition, as the directory or its own record says.
    pub fn condition(&self, now: Duration) -> Condition {
        if self.standing(now) == Standing::Good {
            self.reported
        } else {
            self.reported.max(Condition::OnProbation)
        }
    }

    /// Whether a call that is sent once may be the probe. If the member could not be reached, this is safe,
    /// because the call can then move on. Otherwise it is a last resort.
    fn may_be_probed_by_sent_once(&self, now: Duration) -> bool {
        self.probation.is_some_and(|probation| {
            probation.fault == Fault::Unreachable || now >= probation.until + SENT_ONCE_PROBE_DELAY
        })
    }

    /// Whether the member got no calls for so long that its latency is out of date.
    fn is_stale(&self, now: Duration) -> bool {
        now.saturating_sub(self.asked_at) >= STALE_AFTER || self.is_due_for_recheck(now)
    }

    /// Whether it is passed over for its latency, which only new calls can correct.
    fn is_due_for_recheck(&self, now: Duration) -> bool {
        if !self.recheck.is_passed_over()
            || self.heard_at < self.asked_at
            || self.overall.has_just_failed(now)
        {
            return false;
        }
        let idle = now.saturating_sub(self.heard_at);
        let latency = self.known_mean().unwrap_or_default();
        idle >= self.recheck.pause(now) && idle.as_secs_f64() >= latency * RECHECK_LATENCIES
    }

    /// Notes that a call is about to choose among this many members.
    pub fn considered(&mut self, members: usize) {
        self.recheck.considered(members);
    }

    /// Notes that the member is about to get an attempt. `is_first`: no attempt of the call began earlier. A hedge begins
    /// late and mostly loses, so it cannot show that a member has become fast again.
    pub fn asked(&mut self, now: Duration, is_first: bool) {
        if is_first {
            let is_stale = self.is_stale(now);
            if is_stale {
                self.forget_latency(now);
            }
            self.recheck.asked(now, is_stale || self.probation.is_some());
            self.asked_at = now;
        }
        if let Some(probation) = self.probation.as_mut().filter(|probation| probation.until <= now) {
            probation.probe_until = Some(now + PROBE_TIMEOUT);
        }
    }

    /// Forgets the latency, because it is out of date.
    fn forget_latency(&mut self, now: Duration) {
        (self.overall, self.forgotten_at) = (LatencyEstimate::default(), now);
        self.methods.iter_mut().for_each(|it| it.pace = LatencyEstimate::default());
    }

    /// The member is reported healthy again, or its wards were restarted. Its failures are forgotten, and it
    /// starts slowly.
    pub fn returned(&mut self, now: Duration) {
        if self.probation.take().is_some() || !self.methods.is_empty() {
            self.slow_start_since = Some(now);
        }
        self.consecutive_failures = 0;
        self.recheck = Recheck::default();
        self.forget_latency(now);
    }

    /// The fraction of its normal share of calls that the member gets. It is below 1 during the slow start.
    fn share(&self, now: Duration) -> f64 {
        let Some(since) = self.slow_start_since else { return 1.0 };
        let part = now.saturating_sub(since).as_secs_f64() / SLOW_START.as_secs_f64();
        INITIAL_SHARE + (1.0 - INITIAL_SHARE) * part.min(1.0)
    }

    /// Records the load that the member reported, from 0 to 1.
    pub fn told_load(&mut self, now: Duration, load: f64) {
        self.load = Some((load, now));
    }

    /// How busy the member has said that it is, from 0 to 1. `None` if that is too long ago.
    pub fn utilisation(&self, now: Duration) -> Option<f64> {
        let (load, at) = self.load?;
        (now.saturating_sub(at) < LOAD_VALID_FOR).then_some(load)
    }

    /// Calls that have waited together count as one: they may all have been behind the same long request. That also
    /// ends by itself, so the member is only taken for slow until a probe has expired, too.
    fn count_expired_call(&mut self, now: Duration, took: Duration) {
        if now.saturating_sub(took) >= self.expired_at {
            self.expired_at = now;
            self.count_failure(now, if self.probation.is_some() { Fault::Failed } else { Fault::Slow });
        }
    }

    /// Counts a failure, and starts a probation if there were too many in a row.
    fn count_failure(&mut self, now: Duration, fault: Fault) {
        let weight = if fault == Fault::Unreachable { FAILURE_LIMIT } else { 1 };
        self.consecutive_failures = self.consecutive_failures.saturating_add(weight);
        // Failures of calls that began before the probation say nothing new.
        let on_probation = self.probation.is_some_and(|probation| probation.until > now);
        if on_probation || (self.probation.is_none() && self.consecutive_failures < FAILURE_LIMIT) {
            return;
        }
        let times = self.probation.map_or(0, |probation| probation.times + 1);
        let long = match fault {
            Fault::Slow => self.recheck.pause(now),
            Fault::Unreachable => doubling(RECONNECT_AFTER..=MAX_PROBATION, times),
            Fault::Failed => doubling(PROBATION..=MAX_PROBATION, times),
        };
        self.probation =
            Some(Probation { until: now + long.min(MAX_PROBATION), times, fault, probe_until: None });
        self.slow_start_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Departure;

    const MS: Duration = Duration::from_millis(1);
    const NOW: Duration = Duration::from_secs(100);

    fn track(samples: impl IntoIterator<Item = Sample>) -> MemberHealth {
        let mut track = MemberHealth::default();
        for sample in samples {
            track.record(NOW, 0, sample);
        }
        track
    }

    #[test]
    fn a_member_whose_workers_losers_hold_is_probed_only_when_it_has_reacted() {
        for failures in [0, 3] {
            let mut member = track(vec![Sample::Failed(MS); failures]);
            member.occupancy.declared = Some(1);
            member.occupancy.begin(NOW);
            member.occupancy.end(NOW + MS, NOW, Departure::Abandoned);
            let later = PickContext { method: 0, repeatable: true, at: NOW + MAX_PROBATION };
            assert_ne!(member.look(later).class, Class::Probe);
            member.occupancy.release(NOW);
            assert_eq!(member.look(later).class, Class::Probe);
        }
    }

    #[test]
    fn one_good_answer_after_a_probation_ends_the_penalty() {
        let mut member = track([Sample::Answered(20 * MS); 20].into_iter().chain([Sample::Failed(MS); 3]));
        assert!(member.overall.slowness(NOW + PROBATION, 0.02) > 10.0);
        member.record(NOW + PROBATION, 0, Sample::Answered(20 * MS));
        assert_eq!(member.overall.slowness(NOW + PROBATION, 0.02), 1.0);
    }

    #[test]
    fn the_methods_that_were_called_last_are_remembered() {
        let mut member = MemberHealth::default();
        (0..100).for_each(|n| _ = member.record(MS * n, n.into(), Sample::Answered(MS)));
        assert!(member.methods.len() == MAX_METHODS && member.methods.iter().all(|it| it.method >= 68));
    }

    #[test]
    fn a_call_that_is_sent_once_is_the_last_to_probe_a_member_that_failed() {
        let ill = track([Sample::Failed(MS); 3]);
        assert!(!ill.may_be_probed_by_sent_once(NOW + PROBATION));
        assert!(ill.may_be_probed_by_sent_once(NOW + PROBATION + SENT_ONCE_PROBE_DELAY));
        assert!(track([Sample::Unreachable]).may_be_probed_by_sent_once(NOW + PROBATION));
    }

    #[test]
    fn a_probe_that_was_cancelled_is_soon_followed_by_another() {
        let (mut member, due) = (track([Sample::Failed(MS); 3]), NOW + PROBATION);
        member.asked(due, true);
        member.record(due, 0, Sample::AtLeast(MS));
        assert_eq!(member.standing(due), Standing::Probation);
        assert_eq!(member.standing(due + PROBE_RETRY_DELAY), Standing::ProbeDue);
    }

    #[test]
    fn three_failures_in_a_row_mean_probation_and_one_answer_ends_it() {
        let mut member = track([Sample::Failed(MS), Sample::Failed(MS), Sample::Answered(MS)]);
        member.record(NOW, 0, Sample::Failed(MS));
        member.record(NOW, 0, Sample::Overdue(MS));
        assert_eq!(member.standing(NOW), Standing::Good);
        member.record(NOW, 0, Sample::Failed(MS));
        assert_eq!(member.standing(NOW), Standing::Probation);
        let expiry = NOW + PROBATION;
        assert_eq!(member.standing(expiry), Standing::ProbeDue);
        member.asked(expiry, true);
        assert_eq!(member.standing(expiry), Standing::Probation, "one probe at a time");
        assert_eq!(member.standing(expiry + PROBE_TIMEOUT), Standing::ProbeDue);
        member.record(expiry, 0, Sample::Answered(MS));
        assert_eq!(member.standing(expiry), Standing::Good);
        assert!((0.2..0.3).contains(&member.share(expiry)));
        assert!(member.share(expiry + SLOW_START) >= 1.0);
    }

    #[test]
    fn calls_that_expire_together_count_as_one_failure() {
        let deadline = 100 * MS;
        let mut member = track([Sample::Expired(deadline); 20]);
        assert!(!member.record(NOW + deadline, 0, Sample::Expired(deadline)));
        assert!(member.record(NOW + deadline * 2, 0, Sample::Expired(deadline)));
    }

    #[test]
    fn a_probation_for_missed_deadlines_is_short_until_a_probe_misses_its_own() {
        let deadline = 100 * MS;
        let mut member = track([]);
        (1..=3).for_each(|call| _ = member.record(NOW + deadline * call, 0, Sample::Expired(deadline)));
        let probed = NOW + PROBATION / 2;
        assert_eq!(member.standing(probed), Standing::ProbeDue);

        member.record(probed + deadline, 0, Sample::Expired(deadline));
        assert_eq!(member.standing(probed + PROBATION), Standing::Probation);
    }

    #[test]
    fn each_probe_that_fails_doubles_the_probation_up_to_a_limit() {
        let mut member = track([Sample::Unreachable]);
        let mut now = NOW;
        for long in [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000] {
            assert_eq!(member.standing(now + Duration::from_millis(long - 1)), Standing::Probation);
            now += Duration::from_millis(long);
            assert_eq!(member.standing(now), Standing::ProbeDue, "after {long} ms");
            member.asked(now, true);
            member.record(now, 0, Sample::Unreachable);
        }
    }

    #[test]
    fn failures_of_calls_begun_before_the_probation_do_not_extend_it() {
        let member = track([Sample::Failed(MS); 60]);
        assert_eq!(member.standing(NOW + PROBATION), Standing::ProbeDue);
    }

    #[test]
    fn a_member_that_returns_starts_slowly_and_its_failures_are_forgotten() {
        let mut member = track([Sample::Answered(MS), Sample::Unreachable]);
        member.returned(NOW);
        assert_eq!(member.standing(NOW), Standing::Good);
        assert!(member.share(NOW) < 0.3);
        let mut fresh = MemberHealth::default();
        fresh.returned(NOW);
        assert!(fresh.share(NOW) >= 1.0, "one that is new is not returning");
    }

    #[test]
    fn a_member_that_gets_only_hedges_gets_stale() {
        let mut member = MemberHealth::default();
        member.asked(NOW, true);
        member.asked(NOW + STALE_AFTER / 2, false);
        assert!(!member.is_stale(NOW + STALE_AFTER / 2) && member.is_stale(NOW + STALE_AFTER));
    }

    #[test]
    fn a_member_that_is_full_counts_as_fully_busy_for_a_while() {
        let member = track([Sample::Answered(MS), Sample::Full(MS)]);
        assert_eq!(member.utilisation(NOW), Some(1.0));
        assert_eq!(member.utilisation(NOW + LOAD_VALID_FOR), None);
    }

    #[test]
    fn a_member_whose_check_has_waited_behind_a_call_is_good_once_it_has_answered_that() {
        let mut member = MemberHealth { is_silent: true, ..MemberHealth::default() };
        let asking = PickContext { method: 0, repeatable: false, at: NOW };
        assert_eq!(member.look(asking).class, Class::Suspected);
        member.record(NOW, 0, Sample::Answered(MS));
        assert_eq!(member.look(asking).class, Class::Good);
    }

    #[test]
    fn the_answer_to_a_session_ends_a_probation_but_is_not_timed() {
        let mut member = MemberHealth::default();
        member.record(NOW, 0, Sample::Unreachable);
        member.record(NOW + MS, 0, Sample::Answered(Duration::ZERO).of_session());
        assert_eq!(member.standing(NOW + MS), Standing::Good);
        assert_eq!(member.known_mean(), None);
    }

    #[test]
    fn sessions_leave_a_member_that_fails_but_not_one_that_is_slow() {
        for (sample, keeps_sessions) in [(Sample::Overdue(MS), true), (Sample::Failed(MS), false)] {
            let mut member = MemberHealth::default();
            (0..FAILURE_LIMIT).for_each(|_| _ = member.record(NOW, 0, sample));
            assert_eq!(member.standing(NOW), Standing::Probation);
            assert_eq!(member.keeps_sessions(NOW), keeps_sessions);
        }
    }
}
