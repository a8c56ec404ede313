//! How the calls of a ward have ended: in all, and by method. No clock is read here.
//!
//! A call adds to the open slice of its method. Once a second the control loop closes the slices, and decides from the
//! latest ones whether the ward is failing. [`baseline`] says whether it has become slow.
//!
//! `node/src/request/outcome.rs` counts each call. `steward/src/siblings.rs` is the rule that finds an outlier in these
//! results. `node/src/serving/results.rs` applies it to copies, and `daemon/src/fleet/outliers.rs` to wards.

pub(crate) mod baseline;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{Error, duration, error::Code, prefix, protocol::http::routes, v1};
use wardkeep_server::{
    latency::Latencies,
    peer::Peer,
    wire::{self, MOST_METHODS},
};

use self::baseline::Baseline;

/// Results are those of this time. If it has fewer than [`ENOUGH_CALLS`], they reach back up to [`LONGEST`].
const RECENT: Duration = Duration::from_secs(10);
const ENOUGH_CALLS: u64 = 20;
const LONGEST: Duration = Duration::from_mins(15);

/// Whether calls have become slow is judged by those of this time, and by earlier recent ones until there are [`FEW_CALLS`].
const LATEST: Duration = Duration::from_secs(3);
const FEW_CALLS: u64 = 3;

/// A share of failures means nothing with fewer than this.
const MIN_FAILURES: u64 = 5;

/// Failures in a row count if no call has succeeded for this long.
const ROW_WITHIN: Duration = Duration::from_secs(2);

/// A few failures in a row count if a ward that fails as much as it may has them less often than this.
const CHANCE: f64 = 0.002;

/// A missed deadline is the ward's fault if it has worked on the call this many times as long as it usually needs
/// (p99), and at least [`MIN_FAIR_TIME`]. If it has not answered such a call yet, [`FIRST_FAIR_TIME`] applies.
const FAIR_FACTOR: u32 = 4;
pub(crate) const MIN_FAIR_TIME: Duration = Duration::from_millis(150);
const FIRST_FAIR_TIME: Duration = Duration::from_millis(900);

/// How gRPC libraries say that they cannot decode a request. They call it `INTERNAL`.
const UNDECODABLE: [&str; 7] = [
    "failed to decode Protobuf message",
    "Missing request message",
    "protocol error: received message",
    "Exception deserializing request",
    "grpc: error unmarshalling request",
    "Invalid protobuf byte sequence",
    "Error deserializing request",
];

/// Longest name of a method, and longest text of a failure, in bytes.
pub(crate) const MAX_NAME: usize = 128;
const MAX_TEXT: usize = 300;

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Also with an error that is the caller's fault.
    Answered,
    Failed,
    /// Its deadline has passed after the ward had worked on it for this long.
    Late(Duration),
    Cancelled,
}

impl Outcome {
    /// The outcome of a call that has ended with this status, after the ward has `worked` on it. `None` if it says
    /// nothing about the ward.
    pub(crate) fn of(code: Code, message: &str, worked: Duration) -> Option<Self> {
        Some(match code {
            Code::Internal if UNDECODABLE.iter().any(|text| message.contains(text)) => Self::Answered,
            Code::Unknown | Code::Internal | Code::Unavailable | Code::DataLoss => Self::Failed,
            Code::DeadlineExceeded => Self::Late(worked),
            Code::Cancelled => Self::Cancelled,
            Code::ResourceExhausted | Code::Unimplemented => return None,
            _ => Self::Answered,
        })
    }

    /// The outcome of a call whose caller has gone with this much time `left`. Callers keep their deadlines with their
    /// own timers, which run out a little before ours.
    pub(crate) fn of_dropped(worked: Duration, left: Option<Duration>) -> Self {
        if left.is_some_and(|left| left < worked / 10) { Self::Late(worked) } else { Self::Cancelled }
    }
}

/// The results of one method. HTTP requests without a name move to their own route, where their successes count. So
/// old failures among them say nothing.
pub(crate) fn named(name: &str, results: v1::CallResults) -> v1::CallResults {
    let is_over = results.per_second == 0.0 && wardkeep_proto::protocol::http::is_unnamed(name);
    v1::CallResults {
        name: name.to_owned(),
        failing_since: results.failing_since.filter(|_| !is_over),
        ..results
    }
}

#[derive(Clone, Debug, Default)]
struct Slice {
    calls: u64,
    failures: u64,
    /// Among the failures.
    late: u64,
    cancelled: u64,
    latencies: Latencies,
}

impl Slice {
    fn merge(&mut self, other: &Self) {
        self.calls += other.calls;
        self.failures += other.failures;
        self.late += other.late;
        self.cancelled += other.cancelled;
        self.latencies.merge(&other.latencies);
    }
}

/// The latest calls of a ward, a method or a copy.
#[derive(Debug, Default)]
pub(crate) struct Window {
    open: Slice,
    /// With the time at which each was closed, the oldest first. None is empty.
    closed: VecDeque<(Duration, Slice)>,
    /// Calls, failures and missed deadlines so far.
    totals: [u64; 3],
    /// The failures so far that have followed a failure of a dependency.
    excused: u64,
    pub(crate) baseline: Baseline,
    failed_in_a_row: u32,
    failure: Option<v1::Error>,
    failing_since: Option<DateTime<Utc>>,
    /// The p99 from when it last answered most calls, and missed no deadline.
    usual: Option<Duration>,
}

impl Window {
    /// Counts a call. Returns its outcome, in which a missed deadline is either a failure or a cancellation.
    #[inline]
    pub(crate) fn add(&mut self, outcome: Outcome, took: Duration) -> Outcome {
        let (outcome, is_late) = match outcome {
            Outcome::Late(worked) if worked >= self.fair_time() => (Outcome::Failed, true),
            Outcome::Late(_) => (Outcome::Cancelled, false),
            other => (other, false),
        };
        if outcome == Outcome::Cancelled {
            self.open.cancelled += 1;
        } else {
            self.count(outcome == Outcome::Failed);
            self.open.calls += 1;
            self.open.failures += u64::from(outcome == Outcome::Failed);
            self.open.late += u64::from(is_late);
            self.open.latencies.add(took);
        }
        outcome
    }

    /// A call that takes longer is late. See [`FAIR_FACTOR`].
    pub(crate) fn fair_time(&self) -> Duration {
        self.usual.map_or(FIRST_FAIR_TIME, |usual| MIN_FAIR_TIME.max(usual * FAIR_FACTOR))
    }

    fn count(&mut self, has_failed: bool) {
        self.failed_in_a_row = if has_failed { self.failed_in_a_row.saturating_add(1) } else { 0 };
    }

    /// Keeps the first failure of a kind: of its repeats, only a few can be looked up.
    pub(crate) fn keep(&mut self, error: &Error) {
        let error = error.as_proto();
        if self.failure.as_ref().is_none_or(|kept| kept.group_hash != error.group_hash) {
            self.failure = Some(v1::Error {
                id: error.id.clone(),
                occurred_at: error.occurred_at,
                what: prefix(&wardkeep_server::secrets::hidden(error.what.clone()), MAX_TEXT).to_owned(),
                group_hash: error.group_hash.clone(),
                code: error.code,
                ..Default::default()
            });
        }
    }

    /// Closes the open slice, and describes the latest calls. `now` and `today` are the same moment.
    pub(crate) fn close(&mut self, now: Duration, today: DateTime<Utc>, max_rate: f64) -> v1::CallResults {
        let slice = std::mem::take(&mut self.open);
        let new = [slice.calls, slice.failures, slice.late];
        self.totals.iter_mut().zip(new).for_each(|(total, new)| *total += new);
        let is_well = slice.late == 0 && slice.failures * 2 < slice.calls;
        let median = is_well.then(|| slice.latencies.median()).flatten();
        if slice.calls + slice.cancelled > 0 {
            self.closed.push_back((now, slice));
        }
        self.baseline.update(now, median, self.latest_median(now), new[0]);
        self.forget(now, ENOUGH_CALLS, LONGEST);
        let was_failing = self.failing_since.is_some();
        self.failing_since = self.fails_since(now, max_rate).map(|since| {
            let age = TimeDelta::from_std(now.saturating_sub(since)).unwrap_or_default();
            self.failing_since.unwrap_or(today - age)
        });
        if was_failing && self.failing_since.is_none() {
            // What is over must not count against the next failure.
            self.forget(now, 0, RECENT);
        }
        let all = self.sum(now, LONGEST);
        // A ward that has become slow gets few calls. Its earlier ones must not hide that.
        let latencies = self.latest(now, RECENT, Duration::MAX).latencies.message();
        if all.failures == 0 {
            (self.failed_in_a_row, self.failure) = (0, None);
        }
        if all.late == 0 && all.failures * 2 < all.calls {
            self.usual = wire::to_duration(latencies.p99);
        }
        let recent = self.sum(now, RECENT);
        let span = self.span(now);
        v1::CallResults {
            calls: all.calls,
            failures: all.failures,
            cancelled: all.cancelled,
            per_second: recent.calls as f64 / span.as_secs_f64(),
            cancelled_per_second: recent.cancelled as f64 / span.as_secs_f64(),
            failing_since: self.failing_since.map(wardkeep_proto::timestamp),
            failed_in_a_row: self.failed_in_a_row,
            failure: self.failure.clone(),
            calls_total: self.totals[0],
            failures_total: self.totals[1],
            missed_deadlines_total: self.totals[2],
            excused_total: self.excused,
            usual_p50: self.baseline.usual().map(duration),
            slow_p50: self.baseline.slow().map(|slow| duration(slow.median)),
            slow_for: self.baseline.slow().map(|slow| duration(now.saturating_sub(slow.since))),
            is_burst: self.baseline.is_burst(),
            ..latencies
        }
    }

    /// The time that its rates are of. A ward whose first calls are seconds old has not had them for all of [`RECENT`].
    fn span(&self, now: Duration) -> Duration {
        let has_all_calls = self.closed.iter().map(|(_, slice)| slice.calls).sum::<u64>() == self.totals[0];
        match self.closed.front() {
            Some((first, _)) if has_all_calls => RECENT.min(now.saturating_sub(*first) + Results::INTERVAL),
            _ => RECENT,
        }
    }

    /// Like [`close`](Self::close), for a method or a copy. Its rates are of its ward's `span`, so that they add up.
    pub(crate) fn close_part(
        &mut self,
        now: Duration,
        today: DateTime<Utc>,
        max_rate: f64,
        span: Duration,
    ) -> v1::CallResults {
        let mut results = self.close(now, today, max_rate);
        let share = self.span(now).div_duration_f64(span);
        results.per_second *= share;
        results.cancelled_per_second *= share;
        results
    }

    /// Drops the slices that are not recent, as far as there are `enough` calls without them or they are too old.
    fn forget(&mut self, now: Duration, enough: u64, longest: Duration) {
        while let Some(age) = self.closed.front().map(|(at, _)| now.saturating_sub(*at)) {
            let others: u64 =
                self.closed.iter().skip(1).map(|(_, slice)| slice.calls + slice.cancelled).sum();
            if age < RECENT || others < enough && age < longest {
                return;
            }
            self.closed.pop_front();
        }
    }

    fn sum(&self, now: Duration, of_last: Duration) -> Slice {
        self.latest(now, of_last, Duration::ZERO)
    }

    /// The calls of the `last` time, and earlier ones up to the age of `oldest` until there are [`FEW_CALLS`].
    fn latest(&self, now: Duration, last: Duration, oldest: Duration) -> Slice {
        let mut sum = Slice::default();
        for (at, slice) in self.closed.iter().rev() {
            let age = now.saturating_sub(*at);
            if age < last || age < oldest && sum.calls < FEW_CALLS {
                sum.merge(slice);
            }
        }
        sum
    }

    /// `None` if there have been too few calls lately. One slow call says nothing.
    fn latest_median(&self, now: Duration) -> Option<Duration> {
        let sum = self.latest(now, LATEST, RECENT);
        if sum.calls < FEW_CALLS { None } else { sum.latencies.median() }
    }

    /// If it fails more than it may: when the first of those failures was.
    fn fails_since(&self, now: Duration, max_rate: f64) -> Option<Duration> {
        let (all, recent) = (self.sum(now, LONGEST), self.sum(now, RECENT));
        let row = self.failed_in_a_row;
        let goes_on = recent.failures > 0 || row > 0;
        let is_frequent = all.failures >= MIN_FAILURES && all.failures as f64 > all.calls as f64 * max_rate;
        // A busy ward has such rows by chance. One that is quiet, or that clients avoid, has nothing else to show.
        let is_row = row >= 3
            && u64::from(row) >= self.sum(now, ROW_WITHIN).calls
            && max_rate.powf(row.into()) < CHANCE;
        let first = self.closed.iter().find(|(_, slice)| slice.failures > 0)?.0;
        (goes_on && is_frequent || is_row).then_some(first)
    }

    /// Whether its next description may differ from the last.
    pub(crate) fn is_active(&self) -> bool {
        !self.closed.is_empty() || self.open.calls + self.open.cancelled > 0
    }
}

/// Somebody whose calls all go to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Peer(Peer),
    Session(u64),
}

/// Who the latest failures have come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Callers {
    #[default]
    Nobody,
    One(Caller),
    Several,
}

/// The results of a ward, through all its incarnations.
#[derive(Debug, Default)]
pub(crate) struct Results {
    all: Window,
    /// The last may have an empty name, and stands for all others.
    methods: Vec<(Arc<str>, Window)>,
    failed: Callers,
    pub(crate) would_have_limited: u64,
}

impl Results {
    /// Time between two calls of [`Self::close`].
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    /// Counts a call, as [`Window::add`] does. `caller` is `None` for one that spreads its calls over the nodes.
    #[inline]
    pub(crate) fn add(
        &mut self,
        method: &Arc<str>,
        (outcome, took): (Outcome, Duration),
        caller: Option<Caller>,
        error: Option<&Error>,
    ) {
        let known = self.methods.iter().position(|(name, _)| name == method);
        let at = known.unwrap_or_else(|| self.place_for(method));
        let window = &mut self.methods[at].1;
        if outcome == Outcome::Failed && error.is_some_and(|error| error.as_proto().failed_call.is_some()) {
            window.excused += 1;
            self.all.excused += 1;
        }
        let outcome = window.add(outcome, took);
        if outcome != Outcome::Cancelled {
            self.all.count(outcome == Outcome::Failed);
        }
        if outcome == Outcome::Failed {
            if let Some(error) = error {
                self.all.keep(error);
                window.keep(error);
            }
            self.failed = match (self.failed, caller.map(Callers::One)) {
                (before, Some(now)) if before == Callers::Nobody || before == now => now,
                _ => Callers::Several,
            };
        }
    }

    /// See [`Window::fair_time`].
    pub(crate) fn fair_time(&self) -> Duration {
        self.all.fair_time()
    }

    /// The time that its rates are of.
    pub(crate) fn span(&self, now: Duration) -> Duration {
        self.all.span(now)
    }

    #[cold]
    fn place_for(&mut self, method: &Arc<str>) -> usize {
        // The proxy has found that these are pages of one route.
        for (_, page) in self.methods.extract_if(.., |(name, _)| routes::covers(method, name)) {
            self.all.open.merge(&page.open);
        }

        let is_full = self.methods.len() >= MOST_METHODS || method.len() > MAX_NAME;
        let name = if is_full { Arc::from("") } else { method.clone() };
        self.methods.iter().position(|(other, _)| *other == name).unwrap_or_else(|| {
            self.methods.push((name, Window::default()));
            self.methods.len() - 1
        })
    }

    /// Describes the latest calls. `None` if there have been none for a long time, and that has been said.
    pub(crate) fn close(
        &mut self,
        now: Duration,
        today: DateTime<Utc>,
        max_rate: f64,
    ) -> Option<v1::Results> {
        self.methods.iter().for_each(|(_, window)| self.all.open.merge(&window.open));
        if !self.all.is_active() {
            return None;
        }
        // Callers choose the names, so methods that are not called any more make room for others.
        if self.methods.len() >= MOST_METHODS {
            self.methods.retain(|(_, window)| window.is_active());
        }
        let all = self.all.close(now, today, max_rate);
        let span = self.span(now);
        let close = |(name, window): &mut (Arc<str>, Window)| {
            named(name, window.close_part(now, today, max_rate, span))
        };
        let mut methods: Vec<_> = self.methods.iter_mut().map(close).collect();
        methods.sort_by(|a, b| a.name.cmp(&b.name));

        let recent = self.all.sum(now, RECENT);
        if all.failures == 0 {
            self.failed = Callers::Nobody;
        }
        let one_caller_fails = matches!(self.failed, Callers::One(_)) && recent.calls > recent.failures;
        Some(v1::Results {
            all: Some(all),
            methods,
            copies: Vec::new(),
            one_caller_fails,
            would_have_limited: self.would_have_limited,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A ward, second by second.
    struct Story {
        results: Results,
        now: Duration,
        max_rate: f64,
        last: v1::Results,
    }

    impl Story {
        fn new(max_rate: f64) -> Self {
            Self { results: Results::default(), now: Duration::ZERO, max_rate, last: Default::default() }
        }

        fn call(&mut self, method: &str, outcome: Outcome, times: usize) -> &mut Self {
            (0..times).for_each(|_| self.results.add(&method.into(), (outcome, MS), None, None));
            self
        }

        /// Lets time pass, and says whether the ward is failing then.
        fn fails_after(&mut self, seconds: u64) -> bool {
            for _ in 0..seconds {
                self.now += Results::INTERVAL;
                let closed = self.results.close(self.now, DateTime::UNIX_EPOCH + self.now, self.max_rate);
                self.last = closed.unwrap_or(std::mem::take(&mut self.last));
            }
            self.last.all.as_ref().is_some_and(|all| all.failing_since.is_some())
        }
    }

    #[test]
    fn a_busy_ward_is_failing_from_its_first_bad_seconds_until_calls_succeed() {
        let mut it = Story::new(0.1);
        (0..20).for_each(|_| {
            assert!(!it.call("/a", Outcome::Failed, 5).call("/a", Outcome::Answered, 95).fails_after(1))
        });
        assert!(it.call("/a", Outcome::Failed, 100).fails_after(1));
        let seconds = (1..).find(|_| !it.call("/a", Outcome::Answered, 100).fails_after(1));
        assert!(seconds <= Some(10), "{seconds:?}");
    }

    #[test]
    fn a_quiet_ward_is_failing_after_three_failures_until_a_success_or_for_15_minutes() {
        let failing = || {
            let mut it = Story::new(0.1);
            assert!(!it.call("/a", Outcome::Answered, 50).fails_after(60));
            assert!(!it.call("/a", Outcome::Failed, 2).fails_after(60));
            assert!(it.call("/b", Outcome::Failed, 1).fails_after(60));
            it
        };
        assert!(!failing().call("/a", Outcome::Answered, 1).fails_after(1));
        let mut left_alone = failing();
        assert!(left_alone.fails_after(13 * 60));
        assert!(!left_alone.fails_after(2 * 60));
    }

    #[test]
    fn a_ward_that_fails_on_purpose_may() {
        let mut half = Story::new(0.6);
        assert!(!half.call("/a", Outcome::Answered, 50).call("/a", Outcome::Failed, 5).fails_after(30));
        assert!(half.call("/a", Outcome::Failed, 100).fails_after(1));
        assert!(!Story::new(1.0).call("/a", Outcome::Failed, 1_000).fails_after(1));
    }

    #[test]
    fn a_rare_method_that_always_fails_is_failing_though_its_ward_is_not() {
        let mut it = Story::new(0.1);
        assert!(!it.call("/rare", Outcome::Failed, 5).call("/usual", Outcome::Answered, 500).fails_after(1));
        let failing: Vec<_> = it.last.methods.iter().filter(|it| it.failing_since.is_some()).collect();
        assert_eq!(failing.iter().map(|it| &it.name).collect::<Vec<_>>(), ["/rare"]);
    }

    #[test]
    fn a_missed_deadline_is_a_failure_only_if_it_could_have_been_met() {
        let mut it = Story::new(0.1);
        assert!(!it.call("/a", Outcome::Late(500 * MS), 50).fails_after(1), "nothing says that it is faster");
        assert!(!it.call("/a", Outcome::Answered, 50).fails_after(1));
        assert!(!it.call("/a", Outcome::Late(20 * MS), 50).call("/a", Outcome::Cancelled, 50).fails_after(1));
        assert!(it.call("/a", Outcome::Late(500 * MS), 50).fails_after(1));
    }

    #[test]
    fn mistakes_of_callers_and_refusals_are_no_failures() {
        let of = |code, message| Outcome::of(code, message, MS);
        for code in [Code::InvalidArgument, Code::NotFound, Code::PermissionDenied, Code::FailedPrecondition]
        {
            assert_eq!(of(code, ""), Some(Outcome::Answered));
        }
        assert_eq!(of(Code::Internal, "Exception deserializing request!"), Some(Outcome::Answered));
        assert_eq!([of(Code::ResourceExhausted, ""), of(Code::Unimplemented, "")], [None, None]);
        assert_eq!(of(Code::Internal, "db pool is broken"), Some(Outcome::Failed));
    }

    #[test]
    fn callers_cannot_make_more_than_a_few_methods() {
        let mut it = Story::new(0.1);
        (0..1_000).for_each(|n| _ = it.call(&format!("/{n}"), Outcome::Answered, 1));
        it.fails_after(1);
        assert_eq!(it.last.methods.len(), MOST_METHODS + 1);
        assert_eq!(it.last.methods.iter().map(|method| method.calls).sum::<u64>(), 1_000);
    }

    #[test]
    fn the_rates_of_old_and_new_methods_add_up_to_that_of_the_ward() {
        let mut results = Results::default();
        let mut call = |method: &str, second| {
            results.add(&method.into(), (Outcome::Answered, Duration::ZERO), None, None);
            results.close(Duration::from_secs(second), Utc::now(), 0.1).unwrap()
        };
        call("/a.B/Old", 1);
        let v1::Results { all, methods, .. } = call("/a.B/New", 4);
        assert_eq!(
            [methods[0].per_second, methods[1].per_second, all.unwrap().per_second],
            [0.25, 0.25, 0.5]
        );
    }
}
