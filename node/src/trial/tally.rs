//! The counts of a trial, by method.

use std::collections::{BTreeMap, BTreeSet};

use wardkeep_proto::{error::Code, prefix, v1};
use wardkeep_server::latency::Latencies;

use super::observe::Ending;

/// Most methods, most fields of each, and the longest name of a field.
const MAX_METHODS: usize = 64;
const MAX_FIELDS: usize = 32;
const MAX_NAME: usize = 128;

/// After so many differences of one kind, the old release is not asked about a field any more.
const SETTLED_AFTER: u64 = 30;

/// Its multiples spread evenly between 0 and 1, in step with no pattern of calls.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Old,
    New,
}

#[derive(Default)]
pub(super) struct Tally(BTreeMap<String, Counts>);

#[derive(Default)]
pub(super) struct Counts {
    sides: [(v1::TrialCalls, Latencies); 2],
    fields: BTreeMap<String, v1::FieldTrial>,
    turns: u32,
    is_unary: bool,
    /// Calls that the candidate is working on.
    open: u64,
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
            let (fields, open) = (counts.fields.values().cloned().collect(), counts.open);
            v1::MethodTrial {
                name: name.clone(),
                old,
                new,
                fields,
                open: if counts.is_unary { open } else { 0 },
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
        is_turn && self.open <= self.sides[Side::New as usize].0.calls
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

    pub(super) fn field(&mut self, name: &str) -> &mut v1::FieldTrial {
        let name = prefix(name, MAX_NAME);
        let name =
            if self.fields.len() < MAX_FIELDS || self.fields.contains_key(name) { name } else { "@other" };
        let new = || v1::FieldTrial { name: name.to_owned(), ..Default::default() };
        self.fields.entry(name.to_owned()).or_insert_with(new)
    }

    /// Which of these fields are noise, if earlier calls have settled that for all of them.
    pub(super) fn known_noise(&mut self, fields: &BTreeSet<String>) -> Option<BTreeSet<String>> {
        let mut noisy = BTreeSet::new();
        for name in fields {
            let v1::FieldTrial { differences, noise, .. } = *self.field(name);
            if noise >= SETTLED_AFTER && differences == 0 {
                noisy.insert(name.clone());
            } else if differences < SETTLED_AFTER || noise > 0 {
                return None;
            }
        }
        Some(noisy)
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
