//! What is known about one member: how fast it answers, how busy it is, and whether it may get calls.
//!
//! There is no clock here. Callers pass the time, counted from any fixed moment.

use std::time::Duration;

/// Half-life of the moving averages.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// Added to a member's expected latency after a failure, so that a member that fails fast does not look fast.
const PENALTY: Duration = Duration::from_secs(1);
const PENALTY_DURATION: Duration = Duration::from_secs(3);
/// The time of attempts that were overtaken in a row is added to the expected latency, and fades with this half-life. The mean
/// alone would take seconds to show that a member has stalled.
const PEAK_HALF_LIFE: Duration = Duration::from_millis(500);
/// Consecutive failures after which a member is put on probation.
const FAILURE_LIMIT: u32 = 3;
/// Length of the first probation. It doubles each time the member fails again without a success in between.
pub(crate) const PROBATION: Duration = Duration::from_secs(2);
const MAX_PROBATION: Duration = Duration::from_secs(10);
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
/// How long a reported load is used.
const LOAD_VALID_FOR: Duration = Duration::from_secs(5);
/// Answers that are needed before the utilisation is estimated from their latencies.
const MIN_ANSWERS: u32 = 50;
/// The factor by which one answer moves the running median.
const MEDIAN_STEP: f64 = 1.02;

/// What an attempt says about its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sample {
    /// It answered after this time.
    Answered(Duration),
    /// It failed after this time.
    Failed(Duration),
    /// The attempt was cancelled after this time. The answer would have taken at least as long.
    AtLeast(Duration),
    /// Like `AtLeast`, and another attempt of the call was answered in half of the time.
    Overtaken(Duration),
    /// Like `Overtaken`, and the attempt took far longer than the other.
    Overdue(Duration),
    /// It failed because it is too busy.
    Full(Duration),
    /// It could not be reached.
    Unreachable,
}

/// What is wrong with a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    #[default]
    Healthy,
    /// The directory says that it may be dead or stuck. It may also only be busy, so a copy to another member
    /// adds load.
    Suspected,
    /// It is certainly in trouble: the directory says that it is dead, stuck or removed, or it is on probation.
    Unhealthy,
}

/// Whether a member may get calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Good,
    /// It is asked after all others.
    Probation,
    /// Its probation is over. One call may probe it.
    ProbeDue,
}

#[derive(Clone, Copy, Debug)]
struct Probation {
    until: Duration,
    times: u32,
    unreachable: bool,
    /// A probe is running. The next one must not start before this time.
    probe_until: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHealth {
    /// What the directory says.
    pub(crate) reported: Condition,
    /// Seconds spent and answers given, both decaying. `spent / answers` is the maximum likelihood estimate
    /// of the mean latency if latencies are exponentially distributed and some are right-censored, because
    /// the attempt was cancelled.
    spent: f64,
    answers: f64,
    decayed_at: Duration,
    /// Seconds to add to the expected latency, and until when.
    penalty: Option<(f64, Duration)>,
    /// If the latest attempt was overtaken: seconds to add to the expected latency, and since when they fade.
    peak: Option<(f64, Duration)>,
    /// The running median in seconds, and its recent minimum.
    median: f64,
    floor: f64,
    seen: u32,
    load: Option<(f64, Duration)>,
    consecutive_failures: u32,
    probation: Option<Probation>,
    slow_start_since: Option<Duration>,
    asked_at: Duration,
    answered_at: Duration,
}

impl MemberHealth {
    /// Records what an attempt says about the member. Returns whether this put the member on probation.
    pub(crate) fn record(&mut self, now: Duration, sample: Sample) -> bool {
        let was_good = self.standing(now) == Standing::Good;
        self.decay(now);
        // A member that has answered others meanwhile is only busy, and a single slow attempt is chance.
        if let Sample::Overtaken(took) | Sample::Overdue(took) = sample
            && self.answered_at + took < now
        {
            self.peak = Some((self.peak.map_or(0.0, |_| self.peak(now) + took.as_secs_f64()), now));
        }
        match sample {
            Sample::Answered(took) => {
                if self.probation.take().is_some() {
                    self.slow_start_since = Some(now);
                    self.forget_latency();
                }
                self.spent += took.as_secs_f64();
                self.answers += 1.0;
                (self.consecutive_failures, self.peak, self.answered_at) = (0, None, now);
                self.update_median(took, true);
            }
            Sample::Failed(took) => {
                // This is not part of the average, where it would have an effect for longer than the failure
                // matters.
                self.penalty = Some((took.max(PENALTY).as_secs_f64(), now + PENALTY_DURATION));
                self.count_failure(now, 1, false);
            }
            Sample::Full(took) => {
                self.record(now, Sample::Failed(took));
                self.told_load(now, 1.0);
            }
            Sample::AtLeast(took) | Sample::Overtaken(took) => {
                self.spent += took.as_secs_f64();
                self.update_median(took, false);
                if let Some(Probation { probe_until: Some(until), .. }) = &mut self.probation {
                    *until = now + PROBE_RETRY_DELAY;
                }
            }
            Sample::Overdue(took) => {
                self.spent += took.as_secs_f64();
                self.update_median(took, false);
                self.count_failure(now, 1, false);
            }
            Sample::Unreachable => self.count_failure(now, FAILURE_LIMIT, true),
        }
        was_good && self.standing(now) != Standing::Good
    }

    /// The expected latency in seconds. It is close to `usual` while there are few answers, and longer after
    /// a failure.
    pub(crate) fn mean(&self, now: Duration, usual: f64) -> f64 {
        let left = decay_factor(now.saturating_sub(self.decayed_at));
        let penalty = self.penalty.filter(|(_, until)| now < *until).map_or(0.0, |(long, _)| long);
        (self.spent * left + usual) / (self.answers * left + 1.0) + penalty + self.peak(now)
    }

    fn peak(&self, now: Duration) -> f64 {
        let left = |since| (-now.saturating_sub(since).div_duration_f64(PEAK_HALF_LIFE)).exp2();
        self.peak.map_or(0.0, |(seconds, since)| seconds * left(since))
    }

    /// The mean latency without these corrections. `None` if there are too few answers.
    pub(crate) fn known_mean(&self) -> Option<f64> {
        (self.answers >= 1.0).then(|| self.spent / self.answers)
    }

    pub(crate) fn standing(&self, now: Duration) -> Standing {
        match self.probation {
            None => Standing::Good,
            Some(probation) if probation.until > now => Standing::Probation,
            Some(Probation { probe_until: Some(until), .. }) if now < until => Standing::Probation,
            Some(_) => Standing::ProbeDue,
        }
    }

    /// The member's condition, as the directory or its own record says.
    pub(crate) fn condition(&self, now: Duration) -> Condition {
        if self.standing(now) == Standing::Good { self.reported } else { Condition::Unhealthy }
    }

    /// Whether a call that is sent once may be the probe. If the member could not be reached, this is safe,
    /// because the call can then move on. Otherwise it is a last resort.
    pub(crate) fn may_be_probed_by_sent_once(&self, now: Duration) -> bool {
        self.probation
            .is_some_and(|probation| probation.unreachable || now >= probation.until + SENT_ONCE_PROBE_DELAY)
    }

    /// Whether the member got no calls for so long that its latency is out of date.
    pub(crate) fn is_stale(&self, now: Duration) -> bool {
        now.saturating_sub(self.asked_at) >= STALE_AFTER
    }

    /// Notes that the member is about to get a call.
    pub(crate) fn asked(&mut self, now: Duration) {
        if self.is_stale(now) {
            self.forget_latency();
        }
        self.asked_at = now;
        if let Some(probation) = self.probation.as_mut().filter(|probation| probation.until <= now) {
            probation.probe_until = Some(now + PROBE_TIMEOUT);
        }
    }

    /// Forgets the latency, because it is out of date.
    fn forget_latency(&mut self) {
        (self.spent, self.answers, self.penalty, self.peak) = (0.0, 0.0, None, None);
    }

    /// The member is reported healthy again, or its wards were restarted. Its failures are forgotten, and it
    /// starts slowly.
    pub(crate) fn returned(&mut self, now: Duration) {
        if self.probation.take().is_some() || self.seen > 0 {
            self.slow_start_since = Some(now);
        }
        self.consecutive_failures = 0;
        self.forget_latency();
    }

    /// The fraction of its normal share of calls that the member gets. It is below 1 during the slow start.
    pub(crate) fn share(&self, now: Duration) -> f64 {
        let Some(since) = self.slow_start_since else { return 1.0 };
        let part = now.saturating_sub(since).as_secs_f64() / SLOW_START.as_secs_f64();
        INITIAL_SHARE + (1.0 - INITIAL_SHARE) * part.min(1.0)
    }

    /// Records the load that the member reported, from 0 to 1.
    pub(crate) fn told_load(&mut self, now: Duration, load: f64) {
        self.load = Some((load, now));
    }

    /// How busy the member is, from 0 to 1. This is the load that it reported, or an estimate: in a queue,
    /// latency grows with `1 / (1 - utilisation)`, so the median is compared with its minimum. `None` if
    /// unknown.
    pub(crate) fn utilisation(&self, now: Duration) -> Option<f64> {
        let estimate = || {
            (self.seen >= MIN_ANSWERS && self.median > 0.0).then(|| (1.0 - self.floor / self.median).max(0.0))
        };
        self.reported_load(now).or_else(estimate)
    }

    /// The load that the member has reported lately.
    pub(crate) fn reported_load(&self, now: Duration) -> Option<f64> {
        self.load.filter(|(_, at)| now.saturating_sub(*at) < LOAD_VALID_FOR).map(|(load, _)| load)
    }

    /// Counts a failure, and starts a probation if there were too many in a row.
    fn count_failure(&mut self, now: Duration, weight: u32, unreachable: bool) {
        self.consecutive_failures = self.consecutive_failures.saturating_add(weight);
        // Failures of calls that began before the probation say nothing new.
        let on_probation = self.probation.is_some_and(|probation| probation.until > now);
        if on_probation || (self.probation.is_none() && self.consecutive_failures < FAILURE_LIMIT) {
            return;
        }
        let times = self.probation.map_or(0, |probation| probation.times + 1);
        let long = PROBATION.saturating_mul(1 << times.min(4)).min(MAX_PROBATION);
        self.probation = Some(Probation { until: now + long, times, unreachable, probe_until: None });
        self.slow_start_since = None;
    }

    /// Moves the running median a step towards `took`. `whole` is false if the attempt was cancelled. Then
    /// its time only counts if it is above the median already.
    fn update_median(&mut self, took: Duration, whole: bool) {
        let took = took.as_secs_f64().max(1e-6);
        if self.seen == 0 && whole {
            self.median = took;
        } else if self.seen > 0 && took > self.median {
            self.median *= MEDIAN_STEP;
        } else if whole {
            self.median /= MEDIAN_STEP;
        } else {
            return;
        }
        self.seen = self.seen.saturating_add(1);
        if self.seen <= MIN_ANSWERS || self.median < self.floor {
            self.floor = self.median;
        }
    }

    fn decay(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.decayed_at);
        let left = decay_factor(passed);
        self.spent *= left;
        self.answers *= left;
        // The minimum doubles every minute, because the member may have become slower for good.
        self.floor = (self.floor * (passed.as_secs_f64() / 60.0).exp2()).min(self.median);
        self.decayed_at = now;
    }
}

/// The weight of a sample that is this old.
fn decay_factor(passed: Duration) -> f64 {
    (-passed.as_secs_f64() / HALF_LIFE.as_secs_f64()).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const NOW: Duration = Duration::from_secs(100);

    fn track(samples: impl IntoIterator<Item = Sample>) -> MemberHealth {
        let mut track = MemberHealth::default();
        for sample in samples {
            track.record(NOW, sample);
        }
        track
    }

    #[test]
    fn a_cancelled_attempt_counts_as_at_least_that_long() {
        let steady = track([Sample::Answered(5 * MS); 20]);
        assert!((steady.mean(NOW, 0.005) - 0.005).abs() < 1e-9);
        // It won once in 20 times, and was cancelled after 5 ms otherwise. So it is slower than the winner.
        let loser = track([Sample::Answered(5 * MS)].into_iter().chain([Sample::AtLeast(5 * MS); 19]));
        assert!(loser.mean(NOW, 0.005) > 0.04, "{}", loser.mean(NOW, 0.005));
    }

    #[test]
    fn a_fast_error_does_not_make_a_member_look_fast() {
        let good = track([Sample::Answered(20 * MS); 20]);
        let failing = track([Sample::Answered(20 * MS), Sample::Failed(MS)]);
        assert!(failing.mean(NOW, 0.02) > 10.0 * good.mean(NOW, 0.02));
    }

    #[test]
    fn even_many_failures_are_forgotten_soon() {
        let failing = track([Sample::Failed(MS); 1_000]);
        assert!(failing.mean(NOW, 0.02) < 2.1);
        let mut member = track([Sample::Answered(20 * MS); 20].into_iter().chain([Sample::Failed(MS); 2]));
        assert!(member.mean(NOW + PENALTY_DURATION, 0.02) < 0.022);
        member.record(NOW, Sample::Failed(MS));
        member.record(NOW + PROBATION, Sample::Answered(20 * MS));
        assert!(member.mean(NOW + PROBATION, 0.02) < 0.021, "one good answer after a probation is enough");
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
        member.asked(due);
        member.record(due, Sample::AtLeast(MS));
        assert_eq!(member.standing(due), Standing::Probation);
        assert_eq!(member.standing(due + PROBE_RETRY_DELAY), Standing::ProbeDue);
    }

    #[test]
    fn old_latencies_are_forgotten() {
        let slow = track([Sample::Answered(Duration::from_secs(1)); 20]);
        assert!(slow.mean(NOW, 0.01) > 0.9);
        assert!(slow.mean(NOW + HALF_LIFE * 12, 0.01) < 0.02);
    }

    #[test]
    fn three_failures_in_a_row_mean_probation_and_one_answer_ends_it() {
        let mut member = track([Sample::Failed(MS), Sample::Failed(MS), Sample::Answered(MS)]);
        member.record(NOW, Sample::Failed(MS));
        member.record(NOW, Sample::Overdue(MS));
        assert_eq!(member.standing(NOW), Standing::Good);
        member.record(NOW, Sample::Failed(MS));
        assert_eq!(member.standing(NOW), Standing::Probation);
        let expiry = NOW + PROBATION;
        assert_eq!(member.standing(expiry), Standing::ProbeDue);
        member.asked(expiry);
        assert_eq!(member.standing(expiry), Standing::Probation, "one probe at a time");
        assert_eq!(member.standing(expiry + PROBE_TIMEOUT), Standing::ProbeDue);
        member.record(expiry, Sample::Answered(MS));
        assert_eq!(member.standing(expiry), Standing::Good);
        assert!((0.2..0.3).contains(&member.share(expiry)));
        assert!(member.share(expiry + SLOW_START) >= 1.0);
    }

    #[test]
    fn each_probe_that_fails_doubles_the_probation_up_to_a_limit() {
        let mut member = track([Sample::Unreachable]);
        let mut now = NOW;
        for long in [2, 4, 8, 10, 10] {
            assert_eq!(member.standing(now + Duration::from_millis(long * 1_000 - 1)), Standing::Probation);
            now += Duration::from_secs(long);
            assert_eq!(member.standing(now), Standing::ProbeDue, "after {long} s");
            member.asked(now);
            member.record(now, Sample::Unreachable);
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
    fn a_member_without_calls_gets_stale() {
        let mut member = MemberHealth::default();
        member.asked(NOW);
        assert!(!member.is_stale(NOW + STALE_AFTER / 2) && member.is_stale(NOW + STALE_AFTER));
    }

    #[test]
    fn utilisation_is_reported_or_estimated_from_the_latency() {
        let mut member = track([Sample::Answered(10 * MS); 60]);
        let idle = member.utilisation(NOW).unwrap();
        assert!(idle < 0.15, "{idle}");
        for _ in 0..200 {
            member.record(NOW, Sample::Answered(40 * MS));
        }
        let busy = member.utilisation(NOW).unwrap();
        assert!((0.65..0.85).contains(&busy), "{busy}");
        member.told_load(NOW, 0.1);
        assert_eq!(member.utilisation(NOW), Some(0.1));
        assert!(member.utilisation(NOW + LOAD_VALID_FOR).unwrap() > 0.5);
        assert_eq!(MemberHealth::default().utilisation(NOW), None);
    }

    #[test]
    fn a_member_that_is_full_counts_as_fully_busy_for_a_while() {
        let member = track([Sample::Answered(MS), Sample::Full(MS)]);
        assert_eq!(member.utilisation(NOW), Some(1.0));
        assert_eq!(member.utilisation(NOW + LOAD_VALID_FOR), None);
    }

    #[test]
    fn a_slow_tail_does_not_count_as_load() {
        let tail = (0..500).map(|i| Sample::Answered(if i % 25 == 0 { 100 * MS } else { 5 * MS }));
        let member = track(tail);
        assert!(member.utilisation(NOW).unwrap() < 0.3);
    }

    #[test]
    fn the_utilisation_is_estimated_also_if_the_first_attempt_was_cancelled() {
        let (mut health, now, ms) = (MemberHealth::default(), Duration::ZERO, Duration::from_millis(1));
        health.record(now, Sample::AtLeast(ms));
        (0..50).for_each(|_| _ = health.record(now, Sample::Answered(ms * 4)));
        (0..200).for_each(|_| _ = health.record(now, Sample::Answered(ms * 40)));
        assert!(health.utilisation(now).is_some_and(|busy| busy > 0.85), "{:?}", health.utilisation(now));
    }
}
