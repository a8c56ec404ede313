//! Whether the counts of a trial show a worse release.
//!
//! Every test is the same. Both releases have had some calls, and some of those were bad: failed, slow or different. If the
//! releases are alike, each bad call falls on one of them in proportion to its calls. [`odds`] says how much better a worse
//! release explains where they fell. For alike releases that ever reaches 1,000 with a chance of about 1 in 1,000, however
//! often it is computed (Ville's inequality). So the counts can be judged as they come.

use std::time::Duration;

use wardkeep_proto::v1::{Deploy, DeployStage, DeployTarget, MethodTrial, Trial, TrialCalls, TrialUsage};
use wardkeep_server::{
    deploys::{
        CALLERS, MEMORY, OF_RELEASE,
        counts::{by_chance, compared, latencies, sides, sum},
        is_expected, is_expected_in_schema,
    },
    wire::to_duration,
};

use super::{plan::Kind, warm_up};
use crate::report::{
    format::bytes,
    services::{latency, short_method},
};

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

/// The same for the failures of a caller. Which reply has come before one is known only roughly.
const LEAST_OF_CALLERS: f64 = 0.05;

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

/// Memory that grows steadily may reach so many times that of the old copies. A small program gets the margin instead.
const MEMORY_FACTOR: u64 = 3;
const MEMORY_MARGIN: u64 = 32 << 20;

/// If its growth would get there within so many seconds, the stage waits for that.
const MEMORY_HORIZON: u64 = 60;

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

/// The first bucket of calls that take longer.
fn first_above(limit: Duration) -> u32 {
    ((limit.as_secs_f64() * 1e6).log2() * 4.0).ceil() as u32
}

fn slower_than(calls: &TrialCalls, limit: Duration) -> Bad {
    let counts = || calls.buckets.iter().copied().map(u64::from);
    (counts().skip(first_above(limit).saturating_sub(calls.first_bucket) as usize).sum(), counts().sum())
}

/// One way in which a release may be worse.
#[derive(Clone, Default)]
struct Sign {
    odds: f64,
    what: &'static str,
    /// The figures that say so, if the table of calls lacks them.
    figures: String,
    /// The path of a method, and the name of a node. Empty: all.
    method: String,
    node: String,
    /// The field that the operator can declare as changed. Empty if it cannot be intended.
    field: String,
}

impl Sign {
    fn new(odds: f64, what: &'static str, field: &str) -> Self {
        Self { odds, what, field: field.to_owned(), ..Self::default() }
    }

    /// The entry for `expected_changes`.
    fn change(&self) -> String {
        if OF_RELEASE.contains(&&*self.field) {
            self.field.clone()
        } else {
            format!("{}:{}", self.method, self.field)
        }
    }

    /// "is slower (Resize on n1): ...".
    fn text(&self) -> String {
        let place = match (self.field == MEMORY, &*self.node) {
            (true, node) => format!("on {node}"),
            (false, "") => short_method(&self.method).to_owned(),
            (false, node) => format!("{} on {node}", short_method(&self.method)),
        };
        let colon = if self.figures.is_empty() { "" } else { ": " };
        format!("{} ({place}){colon}{}", self.what, self.figures)
    }
}

const FAILS: &str = "fails more calls";
const DIFFERS: &str = "answers differently";
const SLOWER: &str = "is slower";
const WARMS_UP: &str = "is still warming up";
const GROWS: &str = "needs more and more memory";

fn failures(method: &MethodTrial) -> Sign {
    let [old, new] = sides(method);
    Sign::new(weigh((new.failures, new.calls), (old.failures, old.calls), LEAST_SHARE), FAILS, "")
}

/// A candidate is slower only if its latest calls are, and if it is not getting faster.
fn slowness(method: &MethodTrial, median_margin: Duration) -> Vec<Sign> {
    let [old, new] = sides(method);
    let (usual, latest) = (latencies(&old), warm_up::latest(method));
    let mut signs = Vec::new();
    for (time, margin, least) in [(usual.p50, median_margin, 0.5), (usual.p99, TAIL_MARGIN, 0.05)] {
        let Some(limit) = to_duration(time).map(|time| 2 * time + margin) else { continue };
        let (slow, slow_before) = (slower_than(&new, limit), slower_than(&old, limit));
        let mut sign = Sign::new(weigh(slow, slow_before, least), SLOWER, "@latency");
        let slow_lately = latest.iter().filter(|bucket| u32::from(**bucket) >= first_above(limit)).count();
        if !latest.is_empty() && weigh((slow_lately as u64, latest.len() as u64), slow_before, least) == 0.0 {
            continue;
        }
        if warm_up::is_getting_faster(method) {
            sign.what = WARMS_UP;
        }
        if sign.what == WARMS_UP || warm_up::is_too_early(method, slow_lately) {
            sign.odds = sign.odds.min(DOUBTFUL);
        }
        let [new, old] = [slow, slow_before].map(|(slow, all)| slow.saturating_mul(100) / all.max(1));
        sign.figures =
            format!("{new}% of its calls take over {}, and {old}% of the old release's", latency(limit));
        signs.push(sign);
    }
    signs
}

/// Both releases have had the same requests.
fn in_shadow(method: &MethodTrial, margin: Duration) -> Vec<Sign> {
    let (mut signs, calls) = (vec![failures(method)], compared(method));
    signs.extend(slowness(method, margin));
    for field in &method.fields {
        let mut odds = weigh((field.differences, calls), (by_chance(field), calls), LEAST_SHARE);
        if field.confirmed && field.noise == 0 {
            odds = odds.max(if calls >= CALLS_WITHOUT_NOISE { SURE } else { DOUBTFUL });
        }
        signs.push(Sign::new(odds, DIFFERS, &field.name));
    }
    signs
}

/// `shadow` has the earlier calls of the same candidate.
fn in_canary(method: &MethodTrial, shadow: &[MethodTrial], margin: Duration) -> Vec<Sign> {
    let [old, new] = sides(method);
    let refusals = weigh((new.refusals, new.calls), (old.refusals, old.calls), LEAST_REFUSALS);
    let mut signs = vec![failures(method), Sign::new(refusals, DIFFERS, "@status")];
    if method.open > 0 && new.calls == 0 {
        signs.push(Sign::new(DOUBTFUL, "does not answer", ""));
    }
    // It goes on warming up, and has too few calls here to show that.
    if !shadow.iter().any(|it| it.name == method.name && warm_up::is_getting_faster(it)) {
        signs.extend(slowness(method, margin));
    }
    signs
}

/// The old copies end in the roll, so these calls are compared with those of another time. Only failures count.
fn in_roll(method: &MethodTrial, deploy: &Deploy) -> Sign {
    let earlier = sum(deploy.shadow.iter().chain(&deploy.canary).filter(|it| it.name == method.name));
    let old = earlier.first().and_then(|it| it.old.clone()).filter(|it| it.calls >= ASSUMED.calls);
    failures(&MethodTrial { old: old.or(Some(ASSUMED)), new: method.new.clone(), ..Default::default() })
}

/// Memory grows steadily if each of the last three pairs of seconds has more than the one before.
fn memory(usage: &TrialUsage) -> Option<Sign> {
    let old = Some(usage.old_bytes).filter(|bytes| *bytes > 0)?;
    let [a, b, c, d, e, f] = *usage.new_bytes.last_chunk()?;
    let [first, second, now] = [a.max(b), c.max(d), e.max(f)];
    let has_grown = |before: u64, after: u64| after.saturating_sub(before) > old / 1_000;
    if !has_grown(first, second) || !has_grown(second, now) || now <= old {
        return None;
    }
    let limit = old.saturating_mul(MEMORY_FACTOR).max(old.saturating_add(MEMORY_MARGIN));
    let per_second = (now - first) / 4;
    if now.saturating_add(per_second.saturating_mul(MEMORY_HORIZON)) <= limit {
        return None;
    }
    let figures = format!("{} so far, and an old copy {}", bytes(now), bytes(old));
    Some(Sign { figures, ..Sign::new(if now > limit { SURE } else { DOUBTFUL }, GROWS, MEMORY) })
}

/// The release answers without an error, but a ward that calls it cannot use the answer.
fn in_caller(ward: &str, method: &MethodTrial) -> Sign {
    let [old, new] = sides(method);
    let odds = weigh((new.failures, new.calls), (old.failures, old.calls), LEAST_OF_CALLERS);
    let figures = format!(
        "{ward} has failed {} of {} calls after its replies, and {} of {} after those of the old release",
        new.failures, new.calls, old.failures, old.calls
    );
    Sign { figures, ..Sign::new(odds, "makes its callers fail", CALLERS) }
}

fn trials(deploy: &Deploy) -> impl Iterator<Item = (&DeployTarget, &Trial)> {
    deploy.targets.iter().filter_map(|target| Some((target, target.trial.as_ref()?)))
}

/// The signs on each node, and on all of them together.
fn signs(deploy: &Deploy) -> Vec<Sign> {
    let kind = Kind::of(deploy);
    let margin = if kind == Kind::Node { REMOTE_MEDIAN_MARGIN } else { MEDIAN_MARGIN };
    let mut found = Vec::new();
    let mut add = |node: &str, method: &str, signs: Vec<Sign>| {
        found.extend(signs.into_iter().map(|it| Sign {
            node: node.to_owned(),
            method: method.to_owned(),
            ..it
        }));
    };
    let current = deploy.targets.get(deploy.current as usize).map(|it| &*it.node);
    let of_nodes = trials(deploy)
        .filter(|_| kind == Kind::Ward)
        .map(|(it, trial)| (&*it.node, &trial.shadow, &trial.canary));
    for (node, shadow, canary) in of_nodes.chain([("", &deploy.shadow, &deploy.canary)]) {
        // No further call could clear a doubt about a shadow that has ended.
        let is_open = deploy.stage() == DeployStage::Shadow && (node.is_empty() || Some(node) == current);
        // Each candidate warms up at a time of its own.
        let is_judged = |sign: &Sign| kind == Kind::Node || !node.is_empty() || sign.field != "@latency";
        for method in shadow {
            let signs = in_shadow(method, margin).into_iter().filter(is_judged);
            add(node, &method.name, signs.filter(|it| is_open || it.odds >= SURE).collect());
        }
        for method in canary {
            add(
                node,
                &method.name,
                in_canary(method, shadow, margin).into_iter().filter(is_judged).collect(),
            );
        }
    }
    for (target, trial) in trials(deploy) {
        for method in trial.rolled.iter().filter(|_| target.stage() == DeployStage::Roll) {
            add(&target.node, &method.name, vec![in_roll(method, deploy)]);
        }
        add(&target.node, "", trial.usage.iter().filter_map(memory).collect());
    }
    for (ward, method) in deploy.callers.iter().filter_map(|it| Some((&it.ward, it.calls.as_ref()?))) {
        add("", &method.name, vec![in_caller(ward, method)]);
    }
    found
}

/// What the descriptors say. That needs no call.
fn in_schema(deploy: &Deploy, expected: &[String]) -> Option<Finding> {
    trials(deploy).find_map(|(_, trial)| {
        let breaking =
            trial.schema_changes.iter().filter(|it| it.breaks && !is_expected_in_schema(expected, &it.name));
        let breaking = Vec::from_iter(breaking);
        let (first, others) = breaking.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
        Some(Finding::Worse {
            why: format!(
                "the new release breaks its callers: `{}` {}{more}",
                first.name.trim_start_matches('/'),
                first.what
            ),
            changes: breaking.iter().map(|it| it.name.clone()).collect(),
        })
    })
}

/// Judges all that the nodes have reported.
pub(crate) fn of(deploy: &Deploy) -> Finding {
    let Some(request) = deploy.request.as_ref().filter(|it| !it.undo) else { return Finding::Fine };
    let expected = &request.expected_changes;
    if let Some(worse) = in_schema(deploy, expected) {
        return worse;
    }
    let mut found = signs(deploy);
    found.retain(|it| {
        it.odds >= DOUBTFUL
            && !is_expected(expected, &it.method, &it.field)
            && !expected.contains(&it.change())
    });
    if let Some(sure) = found.iter().find(|it| it.odds >= SURE) {
        // With those that are about to be sure, so that the operator need not try once for each.
        let intended =
            found.iter().filter(|it| !it.field.is_empty() && !sure.field.is_empty() && it.what != WARMS_UP);
        let mut changes = Vec::from_iter(intended.map(Sign::change));
        changes.sort();
        changes.dedup();
        return Finding::Worse { why: format!("the new release {}", sure.text()), changes };
    }
    match found.first() {
        None => Finding::Fine,
        Some(sign) if [WARMS_UP, GROWS].contains(&sign.what) => {
            Finding::Doubt(format!("the new release {}", sign.text()))
        }
        Some(sign) => {
            Finding::Doubt(format!("too few calls to tell whether the new release {}", sign.text()))
        }
    }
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

    #[test]
    fn only_memory_that_grows_steadily_beyond_three_times_the_old_is_worse() {
        for (mebibytes, odds) in [
            ([80, 90, 100, 110, 120, 130], Some(SURE)),
            ([40, 50, 60, 70, 80, 90], Some(DOUBTFUL)),
            ([10, 15, 20, 25, 30, 35], None),
            ([40, 41, 41, 42, 42, 43], None),
            ([40, 200, 400, 400, 400, 400], None),
        ] {
            let usage = TrialUsage {
                old_bytes: 40 << 20,
                new_bytes: mebibytes.map(|it| it << 20).into(),
                ..Default::default()
            };
            assert_eq!(memory(&usage).map(|it| it.odds), odds, "{mebibytes:?}");
        }
    }
}
