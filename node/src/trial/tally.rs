//! The counts of a trial, by method.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::{duration, error::Code, prefix, v1};
use wardkeep_server::{
    deploys::differences::is_same,
    latency::{Latencies, bucket_of},
};

use super::observe::Ending;

/// Most methods, most fields of each, and the longest name of a field.
const MAX_METHODS: usize = 64;
const MAX_FIELDS: usize = 32;
const MAX_NAME: usize = 128;

/// After so many differences without noise, the old release is not asked about a field any more.
const SETTLED_AFTER: u64 = 30;

/// The same for a field that was noise in every call. It is then noise for nearly all requests.
const ALWAYS_NOISE_AFTER: u64 = 100;

/// How many of the candidate's times are kept in order.
const MAX_IN_ORDER: usize = 1_024;

/// What it means that the candidate's answer to one request differs in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The old release has kept to its answer.
    Difference,
    /// It has given a third answer.
    Noise,
    /// One of its processes has given the candidate's answer twice.
    Reversal,
}

/// Its multiples spread evenly between 0 and 1, in step with no pattern of calls.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Side {
    Old,
    New,
}

#[derive(Default)]
pub(super) struct Tally(BTreeMap<String, Counts>);

#[derive(Default)]
pub(super) struct Counts {
    sides: [(v1::TrialCalls, Latencies); 2],
    fields: Vec<v1::FieldTrial>,
    turns: u32,
    is_unary: bool,
    /// Calls that the candidate is working on.
    open: u64,
    pub(super) not_compared: u64,
    pub(super) own_calls: u64,
    pub(super) confirmed_failures: u64,
    pub(super) refuted_failures: u64,
    /// The headers and details that the old release has sent.
    extras: BTreeSet<String>,
    times: TimeSeries,
}

/// The buckets of the candidate's times, in order.
#[derive(Default)]
struct TimeSeries {
    buckets: Vec<u8>,
    since: Option<Instant>,
    calls: u64,
    /// How often every second one was dropped.
    halvings: u32,
}

impl TimeSeries {
    fn add(&mut self, took: Duration) {
        self.since.get_or_insert_with(Instant::now);
        if self.calls.is_multiple_of(1 << self.halvings) {
            self.buckets.push(bucket_of(took));
        }
        self.calls += 1;
        if self.buckets.len() > MAX_IN_ORDER {
            self.buckets = self.buckets.iter().step_by(2).copied().collect();
            self.halvings += 1;
        }
    }
}

impl Tally {
    pub(super) fn of(&mut self, method: &str) -> &mut Counts {
        let fits = self.0.len() < MAX_METHODS || self.0.contains_key(method);
        self.0.entry(if fits { method } else { "" }.to_owned()).or_default()
    }

    pub(super) fn message(&self) -> Vec<v1::MethodTrial> {
        let method = |(name, counts): (&String, &Counts)| {
            let [old, new] = counts.sides.each_ref().map(|(calls, latencies)| {
                let v1::CallResults { first_bucket, buckets, .. } = latencies.message();
                Some(v1::TrialCalls { first_bucket, buckets, ..*calls })
            });
            let mut fields = counts.fields.clone();
            fields.sort_by(|one, other| one.name.cmp(&other.name));
            v1::MethodTrial {
                name: name.clone(),
                old,
                new,
                fields,
                open: if counts.is_unary { counts.open } else { 0 },
                not_compared: counts.not_compared,
                own_calls: counts.own_calls,
                confirmed_failures: counts.confirmed_failures,
                refuted_failures: counts.refuted_failures,
                buckets_in_order: counts.times.buckets.clone(),
                timed_for: counts.times.since.map(|since| duration(since.elapsed())),
            }
        };
        self.0.iter().map(method).collect()
    }
}

impl Counts {
    /// Whether the candidate gets this call. It gets the first one, so that rare methods are tried, too. It has at most
    /// one more in progress than it has ended, so that a candidate that hangs holds up one caller.
    pub(super) fn is_candidates_turn(&mut self, share: f64, is_unary: bool) -> bool {
        let is_turn = (f64::from(self.turns) * GOLDEN_RATIO).fract() < share;
        (self.turns, self.is_unary) = (self.turns.wrapping_add(1), is_unary);
        is_turn && self.open <= self.calls()
    }

    pub(super) fn begin(&mut self, side: Side) {
        self.open += u64::from(side == Side::New);
    }

    pub(super) fn end(&mut self, side: Side, ending: &Ending, is_timed: bool) {
        self.open -= u64::from(side == Side::New);
        self.count(side, ending, is_timed);
    }

    /// A cancelled call is only timed: it would have taken at least so long.
    pub(super) fn count(&mut self, side: Side, ending: &Ending, is_timed: bool) {
        // A release that fails at once is no measure for the speed of one that answers.
        let has_failed = ending.status.is_some_and(|it| it.is_failure && it.code != Code::DeadlineExceeded);
        let is_timed = is_timed && !(side == Side::Old && has_failed);
        if is_timed && side == Side::New {
            self.times.add(ending.took);
        }
        let (calls, latencies) = &mut self.sides[side as usize];
        if is_timed {
            latencies.add(ending.took);
        }
        if let Some(status) = ending.status {
            calls.calls += 1;
            calls.failures += u64::from(status.is_failure);
            calls.refusals += u64::from(!status.is_failure && status.code != Code::Ok);
        }
    }

    /// The entry with the counts of a difference.
    pub(super) fn field(&mut self, like: &v1::FieldTrial) -> &mut v1::FieldTrial {
        let mut wanted = v1::FieldTrial { name: prefix(&like.name, MAX_NAME).to_owned(), ..like.clone() };
        if self.fields.len() >= MAX_FIELDS && !self.fields.iter().any(|it| is_same(it, &wanted)) {
            wanted = v1::FieldTrial { name: "@other".to_owned(), kind: like.kind, ..Default::default() };
        }
        let index = self.fields.iter().position(|it| is_same(it, &wanted)).unwrap_or_else(|| {
            self.fields.push(v1::FieldTrial { reversals: Some(0), ..wanted });
            self.fields.len() - 1
        });
        &mut self.fields[index]
    }

    /// The calls that the candidate has ended.
    pub(super) fn calls(&self) -> u64 {
        self.sides[Side::New as usize].0.calls
    }

    /// Adds to the headers and details of the old release, and returns them all.
    pub(super) fn know(&mut self, extras: Vec<String>) -> &BTreeSet<String> {
        let room = MAX_FIELDS.saturating_sub(self.extras.len());
        let new = Vec::from_iter(extras.into_iter().filter(|it| !self.extras.contains(it)).take(room));
        self.extras.extend(new);
        &self.extras
    }

    /// What a difference in this field is, if earlier calls have settled that.
    pub(super) fn settled(&self, like: &v1::FieldTrial) -> Option<Finding> {
        let field = self.fields.iter().find(|it| is_same(it, like))?;
        if field.noise >= ALWAYS_NOISE_AFTER.max(self.calls()) {
            return Some(Finding::Noise);
        }
        (field.noise == 0 && field.differences >= SETTLED_AFTER).then_some(Finding::Difference)
    }

    /// Counts the findings of one call. Returns the differences that the candidate has yet to confirm.
    pub(super) fn count_findings(&mut self, findings: Vec<(v1::FieldTrial, Finding)>) -> Vec<v1::FieldTrial> {
        let mut to_confirm = Vec::new();
        for (found, finding) in findings {
            let field = self.field(&found);
            match finding {
                Finding::Difference => field.differences += 1,
                Finding::Noise | Finding::Reversal => field.noise += 1,
            }
            if finding == Finding::Reversal {
                *field.reversals.get_or_insert(0) += 1;
            }
            if field.noise == 0 && !field.confirmed {
                to_confirm.push(found);
            }
        }
        to_confirm
    }
}

#[cfg(test)]
mod tests {
    use super::{super::observe::Status, *};

    #[test]
    fn a_candidate_gets_its_share_from_the_first_call_on_unless_it_hangs() {
        let turns = |answers: bool| {
            let mut counts = Counts::default();
            let mut call = |_: &u32| {
                let is_turn = counts.is_candidates_turn(0.1, true);
                if is_turn {
                    counts.begin(Side::New);
                }
                if is_turn && answers {
                    counts.end(
                        Side::New,
                        &Ending { status: Some(Status::LATE), ..Default::default() },
                        false,
                    );
                }
                is_turn
            };
            Vec::from_iter((0..1_000).filter(&mut call))
        };
        assert_eq!(turns(false), [0]);
        let turns = turns(true);
        assert!((99..=101).contains(&turns.len()) && turns.iter().any(|turn| turn % 2 == 1), "{turns:?}");
    }
}
