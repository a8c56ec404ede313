//! Sends calls with the same key to the same member, by rendezvous hashing. Pure.
//!
//! Each key puts the members in an order of its own, which is the same in every process. If a member joins or leaves, only
//! the keys move that have it in first place.

use wardkeep_proto::affinity::is_crowded;
pub use wardkeep_proto::stable_hash::hash;

use crate::endpoint::{Class, EndpointSnapshot, mix};

/// A member is overloaded if it reports this load.
const FULL: f64 = 0.9;

/// The place of a member in the order of a key, by the hash of its name. The lowest comes first.
pub fn rank(key: u64, member: u64) -> u64 {
    mix(key ^ mix(member))
}

/// Members keep their order, except for those that are unwell or overloaded.
pub fn classes_for_cache(looks: &[EndpointSnapshot]) -> impl Iterator<Item = Class> {
    let all: usize = looks.iter().map(|look| look.in_flight).sum();
    looks.iter().map(move |look| {
        let is_overloaded = look.reported_load >= Some(FULL) || is_crowded(look.in_flight, all, looks.len());
        // A member is probed by the calls of its own keys.
        look.class.max(if is_overloaded { Class::Suspected } else { Class::Good })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::{Candidate, Labels, MemberHealth, PickContext, choose};

    fn first(key: u32, members: u32) -> u32 {
        let key = hash(format!("user-{key}").as_bytes());
        (0..members)
            .min_by_key(|member| rank(key, hash(format!("10.0.0.{member}:50051").as_bytes())))
            .unwrap()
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
            let asking = PickContext { method: 0, repeatable: true, at: Default::default() };
            let mut looks = in_flight
                .map(|in_flight| EndpointSnapshot { in_flight, ..MemberHealth::default().look(asking) });
            looks[0].reported_load = busy;
            looks[0].class = class;
            looks[2].class = Class::Probe;
            let candidates =
                classes_for_cache(&looks).map(|class| Candidate { labels: &labels, class, cost: 1.0 });
            choose(&Vec::from_iter(candidates), 0).order
        };
        assert_eq!(order(Class::Good, [7, 0, 0], Some(0.8)), [0, 1, 2]);
        assert_eq!(order(Class::Good, [40, 20, 20], None), [0, 1, 2]);
        assert_eq!(order(Class::Good, [41, 20, 20], None), [1, 2, 0]);
        assert_eq!(order(Class::Good, [0, 0, 0], Some(0.9)), [1, 2, 0]);
        assert_eq!(order(Class::OnProbation, [0, 0, 0], None), [1, 2, 0]);
    }
}
