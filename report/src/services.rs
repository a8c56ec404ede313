//! The results of calls: of a ward, and of a service, which is all wards of one name together.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    v1::{CallResults, Fleet, Restart, Ward, WardState},
};
use wardkeep_server::{
    latency::Latencies,
    wire::{MAX_FAILURE_RATE, to_duration},
};

use crate::{
    containers,
    format::{count, id_prefix, list, rough, some},
    names::{replicas, short_name},
};

/// A ward is avoided if its replicas get this many times its calls.
const MANY_TIMES: u32 = 5;

/// So many calls say something about a quiet service.
const FEW: u64 = 3;

/// Most nodes or methods that a sentence names.
const MAX_NAMED: usize = 3;

/// The titles of [`figures`].
pub const FIGURES: [&str; 4] = ["CALLS/S", "FAILED", "P50", "P99"];

/// The wards of one name.
pub struct Service<'a> {
    pub name: &'a str,
    pub wards: Vec<&'a Ward>,
}

/// The services of which a ward has had calls, by name.
pub fn services<'a>(wards: impl IntoIterator<Item = &'a Ward>) -> Vec<Service<'a>> {
    let all = by_name(wards.into_iter().filter(|ward| !offered(ward).is_empty()));
    all.filter(|service| service.wards.iter().any(|ward| ward.results.is_some())).collect()
}

/// The one of the [`services`] that has this name.
pub fn find_service<'a>(fleet: &'a Fleet, name: &'a str) -> Option<Service<'a>> {
    services(replicas(fleet, name)).pop()
}

/// Groups wards by their names.
pub(crate) fn by_name<'a>(wards: impl Iterator<Item = &'a Ward>) -> impl Iterator<Item = Service<'a>> {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for ward in wards {
        by_name.entry(short_name(ward)).or_default().push(ward);
    }
    by_name.into_iter().map(|(name, wards)| Service { name, wards })
}

/// Whether a ward takes calls. Otherwise its results are of the past.
pub(super) fn is_up(ward: &Ward) -> bool {
    let has_copies = ward.copies.as_ref().is_some_and(|copies| copies.ready > 0);
    ward.state() == WardState::Running && !containers::are_stopped(ward)
        || has_copies && ward.state() != WardState::Unknown
}

/// Whether it is a program that gets calls through its node. Others can have copies, too.
pub fn serves(ward: &Ward) -> bool {
    ward.copies.is_some() && ward.spec.as_ref().is_some_and(|spec| spec.max_failure_rate.is_some())
}

/// Whether it [serves], or has had calls.
pub fn takes_calls(ward: &Ward) -> bool {
    serves(ward) || ward.results.is_some()
}

/// The gRPC services of a ward, or the one that stands for its HTTP.
pub fn offered(ward: &Ward) -> &[String] {
    ward.spec.as_ref().map_or(&[], |spec| &spec.services)
}

/// Whether a schedule or an operator starts it for one piece of work.
pub fn runs_on_demand(ward: &Ward) -> bool {
    ward.spec.as_ref().is_some_and(|it| it.manual_start && it.restart() != Restart::Permanent)
}

/// The results of all calls of a ward.
pub fn results(ward: &Ward) -> Option<&CallResults> {
    ward.results.as_ref().filter(|_| is_up(ward))?.all.as_ref()
}

/// The same by method.
pub fn methods(ward: &Ward) -> &[CallResults] {
    ward.results.as_ref().filter(|_| is_up(ward)).map_or(&[], |results| &results.methods)
}

/// Whether a ward fails more calls than it may, in all or to one method.
pub(crate) fn is_failing(ward: &Ward) -> bool {
    results(ward).into_iter().chain(methods(ward)).any(|it| it.failing_since.is_some())
}

/// `Method`, of `/package.Service/Method`, or the route of an HTTP request.
pub fn method_name(results: &CallResults) -> String {
    short_method(&results.name)
}

pub fn short_method(path: &str) -> String {
    some(&wardkeep_proto::protocol::short_name(path)).unwrap_or("other methods").to_owned()
}

/// The results of several wards together.
pub fn sum<'a>(parts: impl IntoIterator<Item = &'a CallResults>) -> CallResults {
    let (mut sum, mut latencies) = (CallResults::default(), Latencies::default());
    for part in parts {
        latencies.merge_message(part);
        sum.name.clone_from(&part.name);
        sum.calls = sum.calls.saturating_add(part.calls);
        sum.failures = sum.failures.saturating_add(part.failures);
        sum.cancelled = sum.cancelled.saturating_add(part.cancelled);
        sum.per_second += part.per_second;
        sum.failing_since =
            sum.failing_since.into_iter().chain(part.failing_since).min_by_key(|at| at.seconds);
        sum.failure = sum.failure.take().or_else(|| part.failure.clone());
    }
    let CallResults { p50, p99, first_bucket, buckets, .. } = latencies.message();
    CallResults { p50, p99, first_bucket, buckets, ..sum }
}

/// Calls a second, the share of failures, p50 and p99. Empty if there have been no calls lately.
pub fn figures(results: Option<&CallResults>) -> [String; 4] {
    let Some(it) = results.filter(|it| it.calls > 0) else { return Default::default() };
    let time = |time| to_duration(time).map_or_default(latency);
    [rough(it.per_second), format!("{}%", percent(it.failures, it.calls)), time(it.p50), time(it.p99)]
}

/// It is 0 and 100 only if that is exact.
pub fn percent(part: u64, all: u64) -> String {
    match part as f64 * 100.0 / all.max(1) as f64 {
        share if part == 0 || part >= all => format!("{:.0}", share.min(100.0)),
        share if share < 1.0 => format!("{:.1}", share.max(0.1)),
        share => format!("{:.0}", share.min(99.0)),
    }
}

pub fn latency(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds @ 1.0.. => format!("{}s", rough(seconds)),
        seconds => format!("{}ms", rough(seconds * 1e3)),
    }
}

/// The value that half of these reach or stay below.
fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().checked_sub(1)? / 2).copied()
}

impl<'a> Service<'a> {
    pub fn results(&self) -> CallResults {
        sum(self.wards.iter().filter_map(|ward| results(ward)))
    }

    /// The results of each method, on all nodes together.
    pub fn methods(&self) -> Vec<CallResults> {
        self.by_method().into_values().map(|parts| sum(parts.into_iter().map(|(_, part)| part))).collect()
    }

    fn by_method(&self) -> BTreeMap<&'a str, Vec<(&'a Ward, &'a CallResults)>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for ward in &self.wards {
            methods(ward).iter().for_each(|it| all.entry(it.name.as_str()).or_default().push((*ward, it)));
        }
        all
    }

    /// The wards that are failing, each with the calls that show it.
    pub fn failing(&self) -> Vec<(&'a Ward, &'a CallResults)> {
        let mut failing = Vec::new();
        for ward in &self.wards {
            let is_failing = |it: &&CallResults| it.failing_since.is_some();
            match results(ward).filter(is_failing) {
                Some(all) => failing.push((*ward, all)),
                None => failing.extend(methods(ward).iter().filter(is_failing).map(|it| (*ward, it))),
            }
        }
        if failing.is_empty() { self.failing_together() } else { failing }
    }

    /// The last calls of a quiet service are spread over its nodes, so that none of them has enough to tell.
    fn failing_together(&self) -> Vec<(&'a Ward, &'a CallResults)> {
        let called =
            self.wards.iter().filter_map(|ward| Some((*ward, results(ward).filter(|it| it.calls > 0)?)));
        let called: Vec<_> = called.collect();
        let is_strict = |ward: &Ward| {
            let rate = ward.spec.as_ref().and_then(|spec| spec.max_failure_rate);
            rate.is_none_or(|rate| rate <= MAX_FAILURE_RATE)
        };
        let have_all_failed =
            called.iter().all(|(ward, it)| it.failed_in_a_row > 0 && it.per_second < 1.0 && is_strict(ward));
        let row: u64 = called.iter().map(|(_, it)| u64::from(it.failed_in_a_row)).sum();
        if have_all_failed && row >= FEW { called } else { Vec::new() }
    }

    pub fn failing_since(&self) -> Option<DateTime<Utc>> {
        let began =
            |it: &CallResults| date(it.failing_since.or(it.failure.as_ref().and_then(|it| it.occurred_at)));
        self.failing().into_iter().filter_map(|(_, it)| began(it)).min()
    }

    /// "calc fails 100 % of its calls on 3 of 3 nodes since 14:02 UTC: db pool is broken [error ID]".
    pub fn failure(&self, now: DateTime<Utc>) -> Option<String> {
        let failing = self.failing();
        let parts = || failing.iter().map(|(_, it)| *it);
        let since = self.failing_since()?;
        let since = since.format(if since.date_naive() == now.date_naive() { "%R" } else { "%F %R" });
        let failures = parts().fold(0_u64, |sum, it| sum.saturating_add(it.failures));
        let calls = parts().fold(0_u64, |sum, it| sum.saturating_add(it.calls));
        let are_in_a_row = parts().all(|it| u64::from(it.failed_in_a_row) >= it.failures);
        // A share has to be the one in the tables. It says little while most of its calls are from before the trouble.
        let what = if are_in_a_row && (failures < calls || calls < 10) {
            format!("has failed its last {}", count(failures, "call"))
        } else {
            format!("fails {} % of its calls", percent(failures, calls))
        };
        let named = BTreeSet::from_iter(parts().map(method_name));
        let is_all =
            |(ward, it): &(&Ward, &CallResults)| results(ward).is_some_and(|all| std::ptr::eq(all, *it));
        let to = if failing.iter().any(is_all) {
            String::new()
        } else {
            format!(" to {}", list(named, MAX_NAMED))
        };
        let mut nodes: Vec<_> = failing.iter().map(|(ward, _)| ward.node.as_str()).collect();
        nodes.dedup();
        let place = match (nodes.len(), self.wards.iter().filter(|ward| is_up(ward)).count()) {
            (1, 1) => format!("node {}", nodes[0]),
            (some, all) if some == all => format!("{some} of {all} nodes"),
            (some, all) => format!("{some} of {all} nodes ({})", list(nodes, MAX_NAMED)),
        };
        let error = parts().find_map(|it| it.failure.as_ref());
        let why = error.map_or_default(|it| format!(": {} [error {}]", it.what, id_prefix(&it.id)));
        let kept = failing.iter().find_map(|(ward, _)| Some((&ward.node, some(&ward.worse_than_namesakes)?)));
        let kept = kept.map_or_default(|(node, why)| format!("; on {node} {why}"));
        Some(format!("{} {what}{to} on {place} since {since} UTC{why}{kept}", self.name))
    }

    /// Names the nodes on which the service is slow, or which clients avoid because others answer first.
    pub fn slowness(&self) -> Option<String> {
        let mut slow = BTreeMap::new();
        let all: Vec<_> = self.wards.iter().filter_map(|ward| Some((*ward, results(ward)?))).collect();
        let attempts = |it: &CallResults| it.per_second + it.cancelled_per_second;
        // Of two, the one with more calls.
        let usual = -median(all.iter().map(|(_, it)| -attempts(it))).filter(|usual| *usual < 0.0)?;
        for (ward, it) in
            all.iter().filter(|(_, it)| it.cancelled >= FEW && it.cancelled_per_second > it.per_second)
        {
            if attempts(it) * f64::from(MANY_TIMES) < usual {
                let (own, usual) = (rough(attempts(it)), rough(usual));
                let why = format!("others answer first, and it gets {own} calls a second, not {usual}");
                slow.insert(&ward.node, why);
            }
        }
        for parts in self.by_method().into_values() {
            let p50 = |it: &CallResults| {
                to_duration(it.p50).filter(|_| it.calls >= FEW && it.failures * 2 < it.calls)
            };
            let usual = median(parts.iter().filter_map(|(_, it)| p50(it)).map(|time| time.as_secs_f64()));
            let Some(usual) = usual.and_then(|usual| Duration::try_from_secs_f64(usual).ok()) else {
                continue;
            };
            let limit = wardkeep_steward::slow_after(usual);
            for (ward, it) in parts {
                if let Some(own) = p50(it).filter(|own| *own > limit) {
                    let (method, own, usual) = (method_name(it), latency(own), latency(usual));
                    slow.insert(&ward.node, format!("{method} takes {own}, and {usual} on other nodes"));
                }
            }
        }
        let slow: Vec<_> = slow.into_iter().map(|(node, why)| format!("{node} ({why})")).collect();
        (!slow.is_empty()).then(|| {
            format!("{} is slow on {}; clients prefer faster nodes", self.name, list(slow, MAX_NAMED))
        })
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{timestamp, v1};

    use super::*;

    fn at(time: &str) -> DateTime<Utc> {
        format!("2026-03-01T{time}:00Z").parse().expect("a time")
    }

    fn calls(calls: u64, failures: u64, millis: u64) -> CallResults {
        let mut latencies = Latencies::default();
        (0..calls).for_each(|_| latencies.add(Duration::from_millis(millis)));
        let (id, what) = ("0190aaaa-bbbb-7ccc".to_owned(), "db pool is broken".to_owned());
        let error = v1::Error { id, what, occurred_at: Some(timestamp(at("14:02"))), ..Default::default() };
        CallResults {
            calls,
            failures,
            per_second: calls as f64 / 10.0,
            failing_since: (failures >= 5).then(|| timestamp(at("14:02"))),
            failed_in_a_row: if failures == calls { calls as u32 } else { 0 },
            failure: (failures > 0).then_some(error),
            ..latencies.message()
        }
    }

    /// The ward `calc` on the nodes n1, n2 and so on, with these calls to its method `Add`.
    fn wards<const N: usize>(each: [CallResults; N]) -> Vec<Ward> {
        let ward = |(n, all): (u32, CallResults)| Ward {
            node: format!("n{n}"),
            spec: Some(v1::WardSpec {
                name: "calc".into(),
                services: vec!["t.Calc".into()],
                ..Default::default()
            }),
            state: WardState::Running.into(),
            results: Some(v1::Results {
                methods: vec![CallResults { name: "/t.Calc/Add".into(), ..all.clone() }],
                all: Some(all),
                ..Default::default()
            }),
            ..Default::default()
        };
        (1..).zip(each).map(ward).collect()
    }

    fn failure(wards: &[Ward]) -> String {
        services(wards)[0].failure(at("15:00")).unwrap_or_default()
    }

    #[test]
    fn a_service_that_fails_on_several_nodes_is_one_sentence() {
        assert_eq!(
            failure(&wards([calls(50, 50, 1), calls(50, 50, 1), calls(50, 50, 1)])),
            "calc fails 100 % of its calls on 3 of 3 nodes since 14:02 UTC: db pool is broken [error 0190aaaa-bbbb]"
        );
        let one = failure(&wards([calls(50, 0, 1), calls(50, 15, 1), calls(50, 1, 1)]));
        assert!(one.starts_with("calc fails 30 % of its calls on 1 of 3 nodes (n2) since"), "{one}");
    }

    #[test]
    fn the_last_calls_of_a_quiet_service_count_together_whichever_nodes_had_them() {
        let spread = failure(&wards([calls(1, 1, 1), calls(1, 1, 1), calls(1, 1, 1)]));
        assert!(
            spread.starts_with("calc has failed its last 3 calls on 3 of 3 nodes since 14:02"),
            "{spread}"
        );
        assert_eq!(failure(&wards([calls(2, 2, 1), calls(1, 1, 1), calls(1, 0, 1)])), "");
    }

    #[test]
    fn a_share_of_failures_is_never_another_than_that_in_the_table() {
        let just_broken = failure(&wards([CallResults { failed_in_a_row: 25, ..calls(50, 25, 1) }]));
        assert!(just_broken.starts_with("calc has failed its last 25 calls on"), "{just_broken}");
    }

    #[test]
    fn a_failing_method_is_named_and_a_stopped_ward_fails_nothing() {
        let mut wards = wards([calls(50, 50, 1)]);
        wards[0].results.as_mut().expect("results").all = Some(calls(5_000, 0, 1));
        assert!(failure(&wards).starts_with("calc fails 100 % of its calls to Add on node n1 since"));
        wards[0].set_state(WardState::Stopped);
        assert_eq!(failure(&wards), "");
    }

    #[test]
    fn a_node_that_is_slow_or_loses_its_races_is_named() {
        let slowness = |third| services(&wards([calls(900, 0, 4), calls(900, 0, 5), third]))[0].slowness();
        assert_eq!(slowness(calls(900, 0, 12)), None);
        assert_eq!(slowness(calls(0, 0, 0)), None, "nobody has called it");
        assert!(slowness(calls(4, 0, 200)).expect("slow").starts_with("calc is slow on n3 (Add takes 2"));
        let loses = CallResults { cancelled: 4, cancelled_per_second: 0.2, ..calls(0, 0, 0) };
        assert!(slowness(loses).expect("avoided").contains("n3 (others answer first"));
    }

    #[test]
    fn a_share_is_rounded_to_0_or_100_only_if_it_is_exact() {
        assert_eq!(
            [0, 1, 5_000, 9_999, 10_000].map(|part| percent(part, 10_000)),
            ["0", "0.1", "50", "99", "100"]
        );
    }
}
