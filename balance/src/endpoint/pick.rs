//! Puts the members in the order in which a call asks them. There is neither I/O nor randomness: the choice
//! depends only on the candidates and on `turn`, which grows by one with each call.
//!
//! The candidate with the lowest expected cost is asked first, and equal ones take turns. Further copies go to members that
//! differ from the first, as the [`Diversity`] rules say.

use std::sync::Arc;

/// How the members that get copies of one call should differ, and what they should have in common.
///
/// Rules name labels. `machine` and `zone` are fields of a member. All others are looked up in its
/// labels.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diversity {
    #[doc(hidden)]
    pub hard: Vec<Arc<str>>,
    #[doc(hidden)]
    pub preferred: Vec<Arc<str>>,
    #[doc(hidden)]
    pub same: Vec<Arc<str>>,
}

impl Default for Diversity {
    /// Prefers different machines, then different zones. Requires the same `version`.
    fn default() -> Self {
        Self::any().preferred("machine").preferred("zone").same("version")
    }
}

impl Diversity {
    /// No rules: copies may go to any members.
    pub fn any() -> Self {
        Self { hard: Vec::new(), preferred: Vec::new(), same: Vec::new() }
    }

    /// Requires different values of this label, even for attempts that replace failed ones. Members without
    /// the label count as equal to all others.
    pub fn hard(mut self, label: &str) -> Self {
        self.hard.push(label.into());
        self
    }

    /// Prefers different values of this label.
    pub fn preferred(mut self, label: &str) -> Self {
        self.preferred.push(label.into());
        self
    }

    /// Requires the same value of this label for copies. Members without the label count as equal to all
    /// others. Members with another value are asked only when all of these have failed.
    pub fn same(mut self, label: &str) -> Self {
        self.same.push(label.into());
        self
    }
}

/// How much better the other candidate must be to go before the member whose turn it is.
const CLEARLY_BETTER: f64 = 1.1;

/// Members of a lower class are asked first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// The member's probation is over, or it got no calls for a while. This call probes it.
    Probe,
    Good,
    /// It may be dead or stuck.
    Suspected,
    /// It has failed too often.
    OnProbation,
}

/// A member's values of the labels that the rules name, in the order of the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels {
    pub hard: Vec<Option<Arc<str>>>,
    pub preferred: Vec<Option<Arc<str>>>,
    pub same: Vec<Option<Arc<str>>>,
}

impl Labels {
    /// Whether members with these labels may get copies of one call.
    pub fn may_share_call_with(&self, other: &Self) -> bool {
        unlike(&self.hard, &other.hard) && alike(&self.same, &other.same)
    }

    /// One bit for each preferred label of which both have the same value. The first label is the highest bit.
    fn shared_with(&self, other: &Self) -> u64 {
        let pairs = self.preferred.iter().zip(&other.preferred).take(64);
        pairs.fold(0, |bits, (one, other)| bits << 1 | u64::from(one.is_some() && one == other))
    }
}

/// A member that may be asked.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    pub labels: &'a Labels,
    pub class: Class,
    /// Expected cost of a call to this member. Lower is better.
    pub cost: f64,
}

/// The members to ask, as indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    pub order: Vec<usize>,
    /// Copies may go to this many of them, from the first. The others are only asked when an attempt has
    /// failed.
    pub equals: usize,
}

/// Of a candidate that has no place yet. The lowest is next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// It lacks a label that the first one requires.
    is_other_kind: bool,
    class: Class,
    /// The preferred labels that earlier ones have, too.
    shared: u64,
}

/// Puts the candidates in order. `turn` is the number of the call.
pub fn choose(candidates: &[Candidate<'_>], turn: u64) -> Choice {
    let rank = |it: &Candidate<'_>| Rank { is_other_kind: false, class: it.class, shared: 0 };
    let mut pool = Vec::from_iter(candidates.iter().map(rank).enumerate());
    pool.rotate_left(usize::try_from(turn).unwrap_or(0) % candidates.len().max(1));

    let mut choice = Choice::default();
    while let Some(place) = best(pool.iter().map(|(index, rank)| (*rank, candidates[*index].cost))) {
        let (next, rank) = pool.remove(place);
        let asked = candidates[next].labels;
        pool.retain_mut(|(index, rank)| {
            let labels = candidates[*index].labels;
            rank.is_other_kind |= choice.order.is_empty() && !alike(&labels.same, &asked.same);
            rank.shared |= labels.shared_with(asked);
            unlike(&labels.hard, &asked.hard)
        });
        choice.order.push(next);
        choice.equals += usize::from(!rank.is_other_kind);
    }
    choice
}

/// The place of the one to ask next, of members with a rank and a cost. The one whose turn it is comes first.
pub fn best<R: Ord>(members: impl Iterator<Item = (R, f64)>) -> Option<usize> {
    let mut members = members.enumerate();
    let (mut best, (mut lowest, cost)) = members.next()?;
    // A small difference to the one whose turn it is is only noise.
    let mut cost_to_beat = cost / CLEARLY_BETTER;
    for (place, (rank, cost)) in members {
        if rank < lowest {
            (best, lowest) = (place, rank);
            cost_to_beat = cost / CLEARLY_BETTER;
        } else if rank == lowest && cost < cost_to_beat {
            best = place;
            cost_to_beat = cost;
        }
    }
    Some(best)
}

/// Whether all values are known and different.
fn unlike(one: &[Option<Arc<str>>], other: &[Option<Arc<str>>]) -> bool {
    one.iter().zip(other).all(|pair| matches!(pair, (Some(one), Some(other)) if one != other))
}

/// Whether no values are known to be different.
fn alike(one: &[Option<Arc<str>>], other: &[Option<Arc<str>>]) -> bool {
    one.iter().zip(other).all(|pair| !matches!(pair, (Some(one), Some(other)) if one != other))
}

/// Makes consecutive numbers look random. These are the last steps of SplitMix64.
pub fn mix(n: u64) -> u64 {
    let n = n.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ (n >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value(text: &str) -> Option<Arc<str>> {
        (!text.is_empty()).then(|| text.into())
    }

    fn labels(hard: &str, preferred: &str, same: &str) -> Labels {
        Labels { hard: vec![value(hard)], preferred: vec![value(preferred)], same: vec![value(same)] }
    }

    fn costing(labels: &Labels, class: Class, cost: f64) -> Candidate<'_> {
        Candidate { labels, class, cost }
    }

    #[test]
    fn equal_members_take_turns() {
        let none = Labels::default();
        let three = [(); 3].map(|()| costing(&none, Class::Good, 1.0));
        let firsts: Vec<usize> = (0..6).map(|turn| choose(&three, turn).order[0]).collect();
        assert_eq!(firsts, [0, 1, 2, 0, 1, 2]);
    }

    #[test]
    fn members_are_asked_in_the_order_of_their_costs_whoever_has_the_turn() {
        let none = Labels::default();
        let costs = [3.0, 1.0, 9.0, 2.0];
        let members = costs.map(|cost| costing(&none, Class::Good, cost));
        assert!((0..8).all(|turn| choose(&members, turn).order == [1, 3, 0, 2]));
    }

    #[test]
    fn probes_go_first_and_members_on_probation_last() {
        let none = Labels::default();
        let classes = [Class::OnProbation, Class::Suspected, Class::Good, Class::Probe];
        let members = classes.map(|class| costing(&none, class, 1.0));
        for turn in 0..20 {
            assert_eq!(choose(&members, turn), Choice { order: vec![3, 2, 1, 0], equals: 4 });
        }
    }

    #[test]
    fn copies_go_to_other_machines_while_there_are_any() {
        let [a, b] =
            ["a", "b"].map(|machine| Labels { preferred: vec![value(machine)], ..Default::default() });
        let members = [&a, &a, &b].map(|labels| costing(labels, Class::Good, 1.0));
        for turn in 0..20 {
            let order = choose(&members, turn).order;
            assert_eq!(order.len(), 3);
            assert_ne!(members[order[0]].labels, members[order[1]].labels, "{order:?}");
        }
    }

    #[test]
    fn copies_go_to_the_same_version_and_other_versions_only_replace_failed_ones() {
        let [old, new, silent] = ["1", "2", ""].map(|v| labels("", "", v));
        let [old, new, silent] = [old, new, silent].map(|labels| Labels { hard: Vec::new(), ..labels });
        let members = [&old, &new, &old, &silent].map(|labels| costing(labels, Class::Good, 1.0));
        for turn in 0..20 {
            let Choice { order, equals } = choose(&members, turn);
            assert_eq!(order.len(), 4);
            if order[0] != 3 {
                let unlike = |i: &usize| !alike(&members[*i].labels.same, &members[order[0]].labels.same);
                assert!(!order[..equals].iter().any(unlike) && order[equals..].iter().all(unlike));
            }
        }
    }

    fn any_labels() -> impl Strategy<Value = Labels> {
        ("[abc]?", "[ab]?", "[12]?").prop_map(|(hard, preferred, same)| labels(&hard, &preferred, &same))
    }

    proptest! {
        #[test]
        fn the_hard_rule_always_holds_and_no_member_is_asked_twice(
            all in prop::collection::vec((any_labels(), 0usize..4, 0.0f64..10.0), 0..8),
            turn in any::<u64>(),
        ) {
            let classes = [Class::Probe, Class::Good, Class::Suspected, Class::OnProbation];
            let candidates: Vec<_> = all.iter().map(|(l, c, cost)| costing(l, classes[*c], *cost)).collect();
            let Choice { order, equals } = choose(&candidates, turn);
            prop_assert_eq!(order.is_empty(), candidates.is_empty());
            prop_assert!(equals <= order.len());
            for (n, i) in order.iter().enumerate() {
                for j in &order[..n] {
                    prop_assert_ne!(i, j);
                    prop_assert!(unlike(&candidates[*i].labels.hard, &candidates[*j].labels.hard));
                }
                if n < equals {
                    prop_assert!(alike(&candidates[*i].labels.same, &candidates[order[0]].labels.same));
                }
            }
        }
    }
}
