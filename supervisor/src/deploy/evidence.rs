//! Whether the counts of a trial show a worse release.
//!
//! Every test is the same. Both releases have had some calls, and some of those were bad: failed, slow or different. If the
//! releases are alike, each bad call falls on one of them in proportion to its calls. [`odds`] says how much better a worse
//! release explains where they fell. For alike releases that ever reaches 1,000 with a chance of about 1 in 1,000, however
//! often it is computed (Ville's inequality). So the counts can be judged as they come.

use std::time::Duration;

use wardkeep_proto::v1::{Deploy, DeployStage, MethodTrial, TrialCalls};
use wardkeep_server::{
    deploys::{
        counts::{latencies, sides, sum},
        is_expected,
    },
    wire::to_duration,
};

use super::plan::Kind;
use crate::report::services::short_method;

/// From these odds on, the release is worse.
const SURE: f64 = 1_000.0;

/// From these on, more calls are needed.
const DOUBTFUL: f64 = 2.0;

/// How many times as many bad calls a worse release may have. Each is taken to be as likely.
const RATIOS: [f64; 3] = [3.0, 10.0, 100.0];

/// A smaller share of additional failures or differences does not count.
const LEAST_SHARE: f64 = 0.005;

/// The same for errors that are the caller's fault. They vary with what is asked.
const LEAST_REFUSALS: f64 = 0.2;

/// Half of the calls are slow if they take twice the old median and this much more.
const MEDIAN_MARGIN: Duration = Duration::from_millis(3);

/// The same for a node on trial, whose calls cross the network.
const REMOTE_MEDIAN_MARGIN: Duration = Duration::from_millis(10);

/// A twentieth are slow if they take twice the old p99 and this much more.
const TAIL_MARGIN: Duration = Duration::from_millis(50);

/// A confirmed difference counts once its method has had so many calls without noise in that field.
const CALLS_WITHOUT_NOISE: u64 = 20;

/// Stands for the old release in the roll, if it has had fewer calls of a method.
const ASSUMED: TrialCalls =
    TrialCalls { calls: 20, failures: 2, refusals: 0, first_bucket: 0, buckets: Vec::new() };

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Fine,
    /// More calls will tell.
    Doubt(String),
    /// `changes` are those that the operator could declare as intended.
    Worse {
        why: String,
        changes: Vec<String>,
    },
}

/// The number of bad calls, and of all.
type Bad = (u64, u64);

fn odds((new, of_new): Bad, (old, of_old): Bad) -> f64 {
    let share = of_new as f64 / (of_new as f64 + of_old as f64).max(1.0);
    let given = |ratio: f64| {
        (new as f64 * ratio.ln() - (new as f64 + old as f64) * (share * ratio + 1.0 - share).ln()).exp()
    };
    RATIOS.map(given).iter().sum::<f64>() / RATIOS.len() as f64
}

/// The odds, if the share of bad calls has grown by at least `least`.
fn weigh(new: Bad, old: Bad, least: f64) -> f64 {
    let share = |(bad, all): Bad| bad as f64 / all.max(1) as f64;
    if share(new) - share(old) >= least { odds(new, old) } else { 0.0 }
}

fn slower_than(calls: &TrialCalls, limit: Duration) -> Bad {
    let first = ((limit.as_secs_f64() * 1e6).log2() * 4.0).ceil() as u32;
    let counts = || calls.buckets.iter().copied().map(u64::from);
    (counts().skip(first.saturating_sub(calls.first_bucket) as usize).sum(), counts().sum())
}

/// One way in which a method may be worse.
struct Sign {
    odds: f64,
    what: &'static str,
    /// Empty if it cannot be intended.
    field: String,
}

const FAILS: &str = "fails more calls";
const DIFFERS: &str = "answers differently";
const SLOWER: &str = "is slower";

/// `is_paired`: both releases have had the same requests.
fn signs(method: &MethodTrial, is_paired: bool, margin: Duration) -> Vec<Sign> {
    let sign = |odds, what, field: &str| Sign { odds, what, field: field.to_owned() };
    let [old, new] = sides(method);
    let of =
        |bad: fn(&TrialCalls) -> u64, least| weigh((bad(&new), new.calls), (bad(&old), old.calls), least);
    let mut signs = vec![sign(of(|it| it.failures, LEAST_SHARE), FAILS, "")];
    signs.extend((!is_paired).then(|| sign(of(|it| it.refusals, LEAST_REFUSALS), DIFFERS, "@status")));
    signs.extend((method.open > 0 && new.calls == 0).then(|| sign(DOUBTFUL, "does not answer", "")));
    let usual = latencies(&old);
    for (time, margin, least) in [(usual.p50, margin, 0.5), (usual.p99, TAIL_MARGIN, 0.05)] {
        let Some(limit) = to_duration(time).map(|time| 2 * time + margin) else { continue };
        signs.push(sign(
            weigh(slower_than(&new, limit), slower_than(&old, limit), least),
            SLOWER,
            "@latency",
        ));
    }
    for field in &method.fields {
        let odds = weigh((field.differences, new.calls), (field.noise, new.calls), LEAST_SHARE);
        let confirmed = if new.calls >= CALLS_WITHOUT_NOISE { SURE } else { DOUBTFUL };
        signs.push(sign(
            if field.confirmed && field.noise == 0 { odds.max(confirmed) } else { odds },
            DIFFERS,
            &field.name,
        ));
    }
    signs
}

/// Judges each node, and all of them together.
pub(crate) fn of(deploy: &Deploy) -> Finding {
    let Some(request) = deploy.request.as_ref().filter(|it| !it.undo) else { return Finding::Fine };
    let kind = Kind::of(deploy);
    let margin = if kind == Kind::Node { REMOTE_MEDIAN_MARGIN } else { MEDIAN_MARGIN };
    let mut found = Vec::new();
    let mut add = |node: &str, method: &MethodTrial, signs: Vec<Sign>| {
        let counts = |it: &Sign| {
            it.odds >= DOUBTFUL && !is_expected(&request.expected_changes, &method.name, &it.field)
        };
        found.extend(
            signs.into_iter().filter(counts).map(|sign| (node.to_owned(), method.name.clone(), sign)),
        );
    };
    let trials = || deploy.targets.iter().filter_map(|it| Some((&*it.node, it, it.trial.as_ref()?)));
    let current = deploy.targets.get(deploy.current as usize).map(|it| &*it.node);
    let of_nodes = trials().map(|(node, _, it)| (node, &it.shadow, &it.canary));
    for (node, shadow, canary) in
        of_nodes.filter(|_| kind == Kind::Ward).chain([("", &deploy.shadow, &deploy.canary)])
    {
        // No further call could clear a doubt about a shadow that has ended.
        let is_open = deploy.stage() == DeployStage::Shadow && (node.is_empty() || Some(node) == current);
        let counts = |sign: &Sign| is_open || sign.odds >= SURE;
        shadow.iter().for_each(|method| {
            add(node, method, signs(method, true, margin).into_iter().filter(counts).collect())
        });
        canary.iter().for_each(|method| add(node, method, signs(method, false, margin)));
    }
    // The old copies end there, so these are compared with calls of another time. Only failures count.
    for (node, _, trial) in trials().filter(|(_, target, _)| target.stage() == DeployStage::Roll) {
        for method in &trial.rolled {
            let earlier = sum(deploy.shadow.iter().chain(&deploy.canary).filter(|it| it.name == method.name));
            let old = earlier.first().and_then(|it| it.old.clone()).filter(|it| it.calls >= ASSUMED.calls);
            let old = old.or(Some(ASSUMED));
            let signs = signs(&MethodTrial { old, ..method.clone() }, false, margin);
            add(node, method, signs.into_iter().filter(|it| it.what == FAILS).collect());
        }
    }
    let place = |node: &str| if node.is_empty() { String::new() } else { format!(" on {node}") };
    let mut sure = found.iter().filter(|(.., sign)| sign.odds >= SURE);
    if let Some((node, method, sign)) = sure.next() {
        // With those that are about to be sure, so that the operator need not try once for each.
        let intended = found.iter().filter(|(.., it)| !it.field.is_empty() && !sign.field.is_empty());
        let mut changes = Vec::from_iter(intended.map(|(_, method, it)| format!("{method}:{}", it.field)));
        changes.sort();
        changes.dedup();
        return Finding::Worse {
            why: format!("the new release {} ({}{})", sign.what, short_method(method), place(node)),
            changes,
        };
    }
    found.first().map_or(Finding::Fine, |(node, method, sign)| {
        Finding::Doubt(format!(
            "too few calls to tell whether the new release {} ({}{})",
            sign.what,
            short_method(method),
            place(node)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_weighs_more_the_fewer_calls_the_candidate_has_had() {
        let needed = |new, old| (1..).find(|&bad| weigh((bad, new), (0, old), LEAST_SHARE) >= SURE);
        assert_eq!((needed(300, 300), needed(30, 270)), (Some(12), Some(4)));
        assert!(odds((30, 100), (270, 900)) < 1.0 && odds((0, 0), (0, 0)) == 1.0);
        assert!(odds((u64::MAX, u64::MAX), (0, u64::MAX)) >= SURE);
    }
}
