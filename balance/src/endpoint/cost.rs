//! What a call to each member is expected to cost, and how busy the members are. Pure.

use std::time::Duration;

use crate::endpoint::{Class, LatencyEstimate, mix};

/// The expected latency in seconds while no member has answered yet.
const DEFAULT_LATENCY: f64 = 0.01;
/// During its slow start a member gets only a part of its share of the calls. For all other calls its cost is
/// multiplied by this, unless they might then wait for a full member.
const SLOW_START_PENALTY: f64 = 4.0;
/// The slowness of a member counts for at most this many of its calls. One long request can make it look slow, and a burst must
/// still be spread evenly then.
const SLOW_CALLS: f64 = 3.0;

/// A call that is about to be sent, as far as the order of the members depends on it.
#[derive(Clone, Copy)]
pub struct PickContext {
    /// Any number that is the same for the calls of a method.
    pub method: u64,
    /// The call can move on to another member if the first one fails.
    pub repeatable: bool,
    pub at: Duration,
}

/// What is known about a member when a call begins.
pub struct EndpointSnapshot {
    pub class: Class,
    /// It has a limit, and all its workers are busy.
    pub is_full: bool,
    /// Those that are declared, or that it has shown.
    pub(crate) workers: usize,
    /// Its attempts, also cancelled ones that it may still work on. One that has lasted long counts several times.
    pub(crate) load: f64,
    /// The attempts that a call waits for.
    pub(crate) in_flight: usize,
    /// Its pace in all methods. `None` if that is out of date.
    pub(crate) overall: Option<LatencyEstimate>,
    /// Its pace in the method of the call. `None` if it has had no such call lately.
    pub(crate) of_method: Option<LatencyEstimate>,
    /// The fraction of its normal share of calls that it gets.
    pub(crate) share: f64,
    pub(crate) reported_load: Option<f64>,
    /// The same, but it fades as the report gets older.
    pub(crate) fresh_load: f64,
}

/// The cost of a call to each member. Lower is better. `turn` is the number of the call. So many calls are `waiting` for a free worker.
pub fn costs(
    looks: &[EndpointSnapshot],
    at: Duration,
    turn: u64,
    waiting: usize,
) -> impl Iterator<Item = f64> {
    let full = looks.iter().filter(|look| look.is_full).count();
    let usual = move |pace: fn(&EndpointSnapshot) -> Option<&LatencyEstimate>| {
        let means = looks.iter().filter_map(|look| pace(look)?.known_mean());
        lower_median(means).unwrap_or(DEFAULT_LATENCY).max(1e-6)
    };
    let (of_method, mut overall) = (usual(|look| look.of_method.as_ref()), None);
    // A pseudo-random number from 0 to 1. `choose` mixes `turn` for another choice, so this mixes `!turn`.
    let drawn = mix(!turn) as f64 / u64::MAX as f64;
    looks.iter().map(move |look| {
        let slowness = match (&look.of_method, &look.overall) {
            (Some(pace), _) => pace.slowness(at, of_method),
            (None, Some(pace)) => {
                pace.slowness(at, *overall.get_or_insert_with(|| usual(|it| it.overall.as_ref())))
            }
            (None, None) => 1.0,
        };
        let free = 1.0 - look.fresh_load.min(0.9);
        let held_back = if drawn < look.share || full > 0 { 1.0 } else { SLOW_START_PENALTY };
        let workers = look.workers as f64;
        let ahead = match look.is_full {
            // The call would wait, mostly behind a long one, which counts twice. A member that is slow, or whose limit is not
            // known yet, must not get all such calls.
            true => look.load.max(workers) + 1.0 + waiting as f64 / full as f64,
            false if full > 0 && look.load < workers => look.load / workers,
            false => look.load,
        };
        let calls = ahead + 1.0;
        (calls + (slowness - 1.0) * calls.min(SLOW_CALLS)) * held_back / free
    })
}

/// The lower median of the members' loads, so that one slow member does not make all of them look busy. A member without
/// a known load counts as idle.
pub fn utilisation(looks: &[EndpointSnapshot]) -> f64 {
    if looks.iter().all(|look| look.reported_load.is_none()) {
        return 0.0;
    }
    lower_median(looks.iter().map(|look| look.reported_load.unwrap_or_default())).unwrap_or_default()
}

fn lower_median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    let middle = values.len().checked_sub(1)? / 2;
    Some(*values.select_nth_unstable_by(middle, f64::total_cmp).1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::{MemberHealth, Sample};

    const MS: Duration = Duration::from_millis(1);
    const NOW: Duration = Duration::from_secs(1);

    fn look(member: &MemberHealth, method: u64) -> EndpointSnapshot {
        member.look(PickContext { method, repeatable: true, at: NOW })
    }

    /// A member that has answered each method 100 times, in these times.
    fn member(millis: &[u32]) -> MemberHealth {
        let mut member = MemberHealth::default();
        for (method, millis) in (0..).zip(millis).cycle().take(millis.len() * 100) {
            member.record(NOW, method, Sample::Answered(MS * *millis));
        }
        member
    }

    fn costs_of(members: &[MemberHealth], method: u64) -> Vec<f64> {
        costs(&Vec::from_iter(members.iter().map(|it| look(it, method))), NOW, 0, 0).collect()
    }

    #[test]
    fn a_member_that_is_slow_in_one_method_is_avoided_for_that_one_only() {
        let members = [member(&[1, 200]), member(&[10, 200]), member(&[1, 200])];
        assert!(matches!(costs_of(&members, 0)[..], [1.0, slow, 1.0] if slow > 5.0));
        assert_eq!(costs_of(&members, 1), [1.0; 3]);
    }

    #[test]
    fn a_member_that_has_not_had_the_method_is_judged_by_its_others() {
        let members = [member(&[5]), member(&[50]), member(&[5])];
        assert!(matches!(costs_of(&members, 7)[..], [1.0, slow, 1.0] if slow > 5.0));
    }

    #[test]
    fn beside_a_full_member_a_call_takes_a_free_worker_but_no_longer_queue() {
        // Whether a call goes to a member with so many workers and calls, and not to one whose only worker is taken.
        let is_taken = |workers: Option<usize>, calls: u32, waiting: usize| {
            let mut members = [MemberHealth::new(Some(1)), MemberHealth::new(workers)];
            members[0].occupancy.begin(NOW);
            (0..calls).for_each(|_| members[1].occupancy.begin(NOW));
            let looks = members.each_ref().map(|it| look(it, 0));
            let costs = Vec::from_iter(costs(&looks, NOW, 0, waiting));
            costs[1] < costs[0]
        };
        assert!(is_taken(Some(8), 5, 0));
        assert!(!is_taken(None, 3, 0));
        assert!(is_taken(None, 3, 5));
    }

    #[test]
    fn a_member_in_its_slow_start_is_held_back_unless_the_call_would_then_wait() {
        let is_taken = |calls_of_other: u32| {
            let mut other = MemberHealth::new(Some(2));
            (0..calls_of_other).for_each(|_| other.occupancy.begin(NOW));
            let starting = EndpointSnapshot { share: 0.0, ..look(&MemberHealth::new(Some(2)), 0) };
            let costs = Vec::from_iter(costs(&[look(&other, 0), starting], NOW, 0, 0));
            costs[1] < costs[0]
        };
        assert_eq!([0, 1, 2].map(is_taken), [false, false, true]);
    }

    #[test]
    fn one_slow_member_does_not_make_all_look_saturated() {
        let typical = |loads: &[Option<f64>]| {
            let with = |load: &Option<f64>| EndpointSnapshot {
                reported_load: *load,
                ..look(&MemberHealth::default(), 0)
            };
            utilisation(&Vec::from_iter(loads.iter().map(with)))
        };
        assert_eq!(typical(&[Some(0.9), Some(0.1)]), 0.1);
        assert_eq!(typical(&[Some(0.9), Some(0.8), Some(0.1)]), 0.8);
        assert_eq!(typical(&[Some(0.9), None, Some(0.1)]), 0.1);
        assert_eq!(typical(&[]), 0.0);
        assert_eq!(typical(&[Some(0.9)]), 0.9);
    }
}
