//! Sends calls with the same key to the same member, by rendezvous hashing. Pure.
//!
//! Each key puts the members in an order of its own, which is the same in every process. If a member joins or leaves, only
//! the keys move that have it in first place.

use wardkeep_proto::affinity::is_crowded;
pub(crate) use wardkeep_proto::load::hash;

use crate::balance::{Candidate, Choice, Class, Look, mix, pick};

/// A member is overloaded if it reports this load.
const FULL: f64 = 0.9;

/// The place of a member in the order of a key. The lowest comes first.
pub(crate) fn rank(key: u64, member: &str) -> u64 {
    mix(key ^ mix(hash(member.as_bytes())))
}

/// Keeps the candidates in their order, except for those that are unwell or overloaded.
pub(crate) fn choose(candidates: &mut [Candidate<'_>], looks: &[Look]) -> Choice {
    let all: usize = looks.iter().map(|look| look.in_flight).sum();
    for (candidate, Look { in_flight: own, reported_load, .. }) in candidates.iter_mut().zip(looks) {
        let is_overloaded = *reported_load >= Some(FULL) || is_crowded(*own, all, looks.len());
        if candidate.class == Class::Full {
            candidate.class = Class::Good;
        }
        // A member is probed by the calls of its own keys.
        candidate.class = candidate.class.max(if is_overloaded { Class::Suspected } else { Class::Good });
        candidate.cost = 1.0;
    }
    pick::choose(candidates, 0)
}

/// Keeps the candidates in their order, except for those that cannot keep a session. Load does not move one.
pub(crate) fn choose_for_session(
    candidates: &mut [Candidate<'_>],
    keeps_sessions: impl Iterator<Item = bool>,
) -> Choice {
    for (candidate, keeps) in candidates.iter_mut().zip(keeps_sessions) {
        candidate.class = if keeps { Class::Good } else { Class::OnProbation };
        candidate.cost = 1.0;
    }
    pick::choose(candidates, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balance::{Asking, Labels, MemberHealth};

    fn first(key: u32, members: u32) -> u32 {
        let key = hash(format!("user-{key}").as_bytes());
        (0..members).min_by_key(|member| rank(key, &format!("10.0.0.{member}:50051"))).unwrap()
    }

    #[test]
    fn keys_are_spread_evenly_and_move_only_to_a_member_that_joins() {
        for member in 0..5 {
            let keys = (0..10_000).filter(|key| first(*key, 5) == member).count();
            assert!((1_800..2_200).contains(&keys), "{keys}");
        }
        assert!((0..10_000).all(|key| [first(key, 5), 5].contains(&first(key, 6))));
        assert_eq!(hash(b"a"), 0xaf63_dc4c_8601_ec8c);
    }

    #[test]
    fn only_a_member_that_is_unwell_or_overloaded_loses_its_place() {
        let labels = Labels::default();
        let order = |class, in_flight: [usize; 3], busy| {
            let candidate = |(class, cost)| Candidate { labels: &labels, class, cost };
            let mut candidates = [(class, 9.0), (Class::Good, 5.0), (Class::Probe, 1.0)].map(candidate);
            let asking = Asking { method: 0, repeatable: true, at: Default::default() };
            let mut looks =
                in_flight.map(|in_flight| Look { in_flight, ..MemberHealth::default().look(asking) });
            looks[0].reported_load = busy;
            choose(&mut candidates, &looks).order
        };
        assert_eq!(order(Class::Good, [7, 0, 0], Some(0.8)), [0, 1, 2]);
        assert_eq!(order(Class::Good, [40, 20, 20], None), [0, 1, 2]);
        assert_eq!(order(Class::Good, [41, 20, 20], None), [1, 2, 0]);
        assert_eq!(order(Class::Good, [0, 0, 0], Some(0.9)), [1, 2, 0]);
        assert_eq!(order(Class::OnProbation, [0, 0, 0], None), [1, 2, 0]);
    }
}
