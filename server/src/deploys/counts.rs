//! Adds up the calls of a trial, and says what they bound.

use std::collections::BTreeMap;

use wardkeep_proto::{
    fields::ORDER,
    v1::{CallResults, FieldTrial, MethodTrial, TrialCalls},
};

use super::differences::is_same;
use crate::latency::Latencies;

/// The calls of the old release and of the new one.
pub fn sides(method: &MethodTrial) -> [TrialCalls; 2] {
    [&method.old, &method.new].map(|calls| calls.clone().unwrap_or_default())
}

/// The calls that the new release has had, of all methods.
pub fn new_calls(methods: &[MethodTrial]) -> u64 {
    methods.iter().filter_map(|it| it.new.as_ref()).fold(0, |sum, new| sum.saturating_add(new.calls))
}

/// The shadowed calls of a method whose replies were compared.
pub fn compared(method: &MethodTrial) -> u64 {
    method.new.as_ref().map_or(0, |new| new.calls.saturating_sub(method.not_compared))
}

/// The same of all methods.
pub fn all_compared(methods: &[MethodTrial]) -> u64 {
    methods.iter().map(compared).fold(0, u64::saturating_add)
}

/// The part of those that callers have made. Only they bound a rate.
pub fn compared_of_callers(methods: &[MethodTrial]) -> u64 {
    methods.iter().map(|it| compared(it).saturating_sub(it.own_calls)).fold(0, u64::saturating_add)
}

fn histogram(calls: &TrialCalls) -> Latencies {
    let mut all = Latencies::default();
    let buckets = calls.buckets.clone();
    all.merge_message(&CallResults { first_bucket: calls.first_bucket, buckets, ..Default::default() });
    all
}

/// A message that has only the latencies.
pub fn latencies(calls: &TrialCalls) -> CallResults {
    histogram(calls).message()
}

fn add_calls(sum: &mut Option<TrialCalls>, more: Option<&TrialCalls>) {
    let Some(more) = more else { return };
    let sum = sum.get_or_insert_default();
    let mut both = histogram(sum);
    both.merge(&histogram(more));
    let CallResults { first_bucket, buckets, .. } = both.message();
    *sum = TrialCalls {
        calls: sum.calls.saturating_add(more.calls),
        failures: sum.failures.saturating_add(more.failures),
        refusals: sum.refusals.saturating_add(more.refusals),
        first_bucket,
        buckets,
    };
}

fn add_field(sum: &mut FieldTrial, more: &FieldTrial) {
    sum.reversals = Some(reversals(sum).saturating_add(reversals(more)));
    sum.differences = sum.differences.saturating_add(more.differences);
    sum.noise = sum.noise.saturating_add(more.noise);
    sum.confirmed |= more.confirmed;
    // Nodes may have had the same requests.
    sum.requests = sum.requests.max(more.requests);
    sum.lines = sum.lines.max(more.lines);
}

/// Adds counts of the same method.
pub fn add(mut sum: MethodTrial, more: &MethodTrial) -> MethodTrial {
    add_calls(&mut sum.old, more.old.as_ref());
    add_calls(&mut sum.new, more.new.as_ref());
    sum.open = sum.open.saturating_add(more.open);
    sum.not_compared = sum.not_compared.saturating_add(more.not_compared);
    sum.own_calls = sum.own_calls.saturating_add(more.own_calls);
    sum.confirmed_failures = sum.confirmed_failures.saturating_add(more.confirmed_failures);
    sum.refuted_failures = sum.refuted_failures.saturating_add(more.refuted_failures);
    // The order of calls is known only for one node.
    if more.buckets_in_order.len() > sum.buckets_in_order.len() {
        sum.buckets_in_order.clone_from(&more.buckets_in_order);
        sum.timed_for = more.timed_for;
    }
    for field in &more.fields {
        match sum.fields.iter_mut().find(|it| is_same(it, field)) {
            Some(known) => add_field(known, field),
            None => sum.fields.push(field.clone()),
        }
    }
    sum
}

/// The counts of several nodes, by method.
pub fn sum<'a>(parts: impl IntoIterator<Item = &'a MethodTrial>) -> Vec<MethodTrial> {
    let mut by_name = BTreeMap::<&str, MethodTrial>::new();
    for part in parts {
        let before = by_name.remove(&*part.name).unwrap_or_default();
        by_name.insert(&part.name, add(MethodTrial { name: part.name.clone(), ..before }, part));
    }
    by_name.into_values().collect()
}

fn reversals(field: &FieldTrial) -> u64 {
    field.reversals.unwrap_or(field.noise)
}

/// How many differences in a field chance explains. A list whose order varies for some requests has no order at all.
pub fn by_chance(field: &FieldTrial) -> u64 {
    if field.name.ends_with(ORDER) && field.noise > 0 { field.differences } else { reversals(field) }
}

/// Whether the old release disagrees with itself in a field, and that explains the differences.
pub fn is_noise(field: &FieldTrial) -> bool {
    field.noise > 0 && field.differences <= by_chance(field).saturating_mul(3)
}

/// With a confidence of 95 %, the share of bad calls is below this. It approximates the bound of Poisson's distribution.
pub fn bound(bad: u64, calls: u64) -> f64 {
    let most = if bad == 0 { 3.0 } else { bad as f64 + 1.7 * (bad as f64 + 1.0).sqrt() + 1.35 };
    (most / calls as f64).min(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_those_of_poissons_distribution() {
        for (bad, exact) in [(0, 2.996), (1, 4.744), (3, 7.754), (10, 16.96), (100, 118.1)] {
            assert!((bound(bad, 1_000) * 1e3 / exact - 1.0).abs() < 0.005, "{bad}");
        }
    }
}
