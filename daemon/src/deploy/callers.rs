//! Adds up what the nodes of a service's callers report about a deploy.

use std::collections::BTreeMap;

use wardkeep_proto::v1::{CallerTrial, Deploy, Fleet, MethodTrial};
use wardkeep_report::names::short_name;
use wardkeep_server::deploys::counts::add;

/// Each event of a deploy has them, so their number is limited. Those with the most failures are kept.
const MAX_CALLERS: usize = 32;

/// Keeps what was seen before if no node reports anything.
pub(super) fn add_up(deploy: &mut Deploy, fleet: &Fleet) {
    let mut sums = BTreeMap::<(&str, &str), MethodTrial>::new();
    for ward in &fleet.wards {
        let trials = ward.dependencies.iter().flat_map(|it| &it.trials).filter(|it| it.deploy == deploy.id);
        for calls in trials.filter_map(|it| it.calls.as_ref()) {
            let sum = sums.entry((short_name(ward), &calls.name)).or_default();
            *sum = MethodTrial { name: calls.name.clone(), ..add(std::mem::take(sum), calls) };
        }
    }
    if sums.is_empty() {
        return;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, calls)| std::cmp::Reverse(calls.new.as_ref().map_or(0, |new| new.failures)));
    let caller = |((ward, _), calls): ((&str, &str), _)| CallerTrial {
        ward: ward.to_owned(),
        calls: Some(calls),
        ..Default::default()
    };
    deploy.callers = sums.into_iter().take(MAX_CALLERS).map(caller).collect();
}
