//! Whether the counts of a trial show a release that is broken, or one that has changed.

use std::{slice::from_ref, time::Duration};

use wardkeep_proto::{
    protocol::http::is_http,
    v1::{Deploy, DeployStage, DeployTarget, MethodTrial, Trial, TrialCalls, TrialUsage},
};
use wardkeep_report::{
    changes,
    format::bytes,
    services::{latency, short_method},
};
use wardkeep_server::{
    deploys::{
        CALLERS, MEMORY, OF_RELEASE,
        counts::{by_chance, compared, latencies, sides, sum},
        differences::{Group, STATUS, is_accepted, is_change},
        is_expected, is_expected_in_schema,
    },
    wire::to_duration,
};

use super::{
    distinct,
    odds::{Bad, DOUBTFUL, SURE, weigh, weigh_all},
    plan::Kind,
    warm_up,
};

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

/// A site has many rare routes, and one of them is often slow by chance. A stage waits for such a route only from these odds on.
const DOUBTFUL_FOR_A_ROUTE: f64 = 100.0;

/// Stands for the old release in the roll, if it has had fewer calls of a method.
const ASSUMED: TrialCalls =
    TrialCalls { calls: 20, failures: 2, refusals: 0, first_bucket: 0, buckets: Vec::new() };

/// Memory that grows steadily may reach so many times that of the old copies. A small program gets the margin instead.
const MEMORY_FACTOR: u64 = 3;
const MEMORY_MARGIN: u64 = 32 << 20;

/// If its growth would get there within so many seconds, the stage waits for that.
const MEMORY_HORIZON: u64 = 60;

/// Each text is the reason that a report would give.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The deploy has to stop now.
    pub(super) worse: Option<String>,
    /// A reply shows that the release is broken. The shadow should find the other differences first, in case this one is intended.
    pub(super) broken: Option<String>,
    /// The owner has to judge a change.
    pub(super) changed: Option<String>,
    /// More calls will tell.
    pub(super) doubt: Option<String>,
    /// The new release has failed all calls of a method, and the old one none. They were too few to be sure.
    pub(super) has_only_failed: bool,
    /// See the fields of `Deploy`.
    pub(super) unexpected_changes: Vec<String>,
    pub(super) breaking_changes: Vec<String>,
}

/// The first bucket of calls that take longer.
fn first_above(limit: Duration) -> u32 {
    ((limit.as_secs_f64() * 1e6).log2() * 4.0).ceil() as u32
}

fn slower_than(calls: &TrialCalls, limit: Duration) -> Bad {
    let counts = || calls.buckets.iter().copied().map(u64::from);
    (counts().skip(first_above(limit).saturating_sub(calls.first_bucket) as usize).sum(), counts().sum())
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Symptom {
    #[default]
    Fails,
    /// See [`Findings::has_only_failed`].
    OnlyFails,
    Hangs,
    /// In the canary, where replies are not compared.
    Refuses,
    BreaksReplies,
    ChangesReplies,
    Slower,
    WarmsUp,
    Grows,
    FailsCallers,
}

impl Symptom {
    fn text(self) -> &'static str {
        match self {
            Self::Fails | Self::OnlyFails => "fails more calls",
            Self::Hangs => "does not answer",
            Self::Refuses | Self::BreaksReplies | Self::ChangesReplies => "answers differently",
            Self::Slower => "is slower",
            Self::WarmsUp => "is still warming up",
            Self::Grows => "needs more and more memory",
            Self::FailsCallers => "makes its callers fail",
        }
    }
}

/// One way in which a release may be worse.
#[derive(Clone, Default)]
struct Sign {
    odds: f64,
    what: Symptom,
    /// The figures that say so, if the table of calls lacks them.
    figures: String,
    /// The path of a method, or [`ALL_METHODS`].
    method: String,
    /// Empty: all.
    node: String,
    /// The field that the operator can declare as changed. Empty if it cannot be intended.
    field: String,
}

impl Sign {
    fn new(odds: f64, what: Symptom, field: &str) -> Self {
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
        let place = match (self.method == ALL_METHODS, &*self.node) {
            (true, "") => "on all nodes".to_owned(),
            (true, node) => format!("on {node}"),
            (false, "") => short_method(&self.method).to_owned(),
            (false, node) => format!("{} on {node}", short_method(&self.method)),
        };
        let colon = if self.figures.is_empty() { "" } else { ": " };
        format!("{} ({place}){colon}{}", self.what.text(), self.figures)
    }
}

const ALL_METHODS: &str = "*";

fn failures(methods: &[MethodTrial]) -> Sign {
    let counts = methods.iter().map(sides).map(|[old, new]| [new, old].map(|it| (it.failures, it.calls)));
    Sign::new(weigh_all(&Vec::from_iter(counts), LEAST_SHARE), Symptom::Fails, "")
}

/// A candidate is slower only if its latest calls are, and if it is not getting faster.
fn slowness(method: &MethodTrial, median_margin: Duration) -> Vec<Sign> {
    let [old, new] = sides(method);
    let (usual, latest) = (latencies(&old), warm_up::latest(method));
    let mut signs = Vec::new();
    // On a busy machine, many calls of the old release are above the first limit, too, and one of them lifts the last.
    let limits =
        [(usual.p50, median_margin, 0.5), (usual.p50, TAIL_MARGIN, 0.5), (usual.p99, TAIL_MARGIN, 0.05)];
    for (time, margin, least) in limits {
        let Some(limit) = to_duration(time).map(|time| 2 * time + margin) else { continue };
        let (slow, slow_before) = (slower_than(&new, limit), slower_than(&old, limit));
        let mut sign = Sign::new(weigh(slow, slow_before, least), Symptom::Slower, "@latency");
        if is_http(&method.name) && sign.odds < DOUBTFUL_FOR_A_ROUTE {
            continue;
        }
        let slow_lately = latest.iter().filter(|bucket| u32::from(**bucket) >= first_above(limit)).count();
        if !latest.is_empty() && weigh((slow_lately as u64, latest.len() as u64), slow_before, least) == 0.0 {
            continue;
        }
        if warm_up::is_getting_faster(method) {
            sign.what = Symptom::WarmsUp;
        }
        if sign.what == Symptom::WarmsUp || warm_up::is_too_early(method, slow_lately) {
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
fn in_shadow(deploy: &Deploy, method: &MethodTrial, margin: Duration) -> Vec<Sign> {
    let mut fails = failures(from_ref(method));
    if method.confirmed_failures > method.refuted_failures {
        fails.odds = SURE;
    }
    let mut signs = vec![fails];
    signs.extend(slowness(method, margin));

    let calls = compared(method);
    for field in method.fields.iter().filter(|it| !is_accepted(deploy, &method.name, it)) {
        let mut odds = weigh((field.differences, calls), (by_chance(field), calls), LEAST_SHARE);
        if field.confirmed && field.noise == 0 {
            odds = SURE;
        }
        let symptom = if is_change(field) { Symptom::ChangesReplies } else { Symptom::BreaksReplies };
        let mut sign = Sign { method: field.route.clone(), ..Sign::new(odds, symptom, &field.name) };
        if symptom == Symptom::BreaksReplies {
            sign.figures = changes::what(&Group::of(field), is_http(&method.name));
        }
        signs.push(sign);
    }
    signs
}

/// `shadow` has the earlier calls of the same candidate.
fn in_canary(method: &MethodTrial, shadow: &[MethodTrial], margin: Duration) -> Vec<Sign> {
    let [old, new] = sides(method);
    let refusals = weigh((new.refusals, new.calls), (old.refusals, old.calls), LEAST_REFUSALS);
    let mut signs = vec![failures(from_ref(method))];
    // The shadow has compared the statuses of equal requests. These ones differ, so a few errors say less.
    let is_shadowed = shadow.iter().any(|it| it.name == method.name && compared(it) > 0);
    // One may be a mistyped password.
    if refusals >= SURE || !is_shadowed && new.refusals > 1 {
        signs.push(Sign::new(refusals, Symptom::Refuses, STATUS));
    }
    if new.calls > 0 && new.failures == new.calls && old.failures == 0 {
        // Without a call of the old release, the method may always have failed.
        let symptom = if old.calls > 0 { Symptom::OnlyFails } else { Symptom::Fails };
        signs.push(Sign::new(DOUBTFUL, symptom, ""));
    }
    if method.open > 0 && new.calls == 0 {
        signs.push(Sign::new(DOUBTFUL, Symptom::Hangs, ""));
    }
    // It goes on warming up, and has too few calls here to show that.
    if !shadow.iter().any(|it| it.name == method.name && warm_up::is_getting_faster(it)) {
        signs.extend(slowness(method, margin));
    }
    signs
}

/// The old copies end in the roll, so these calls are compared with those of another time. Only failures count.
fn in_roll(method: &MethodTrial, deploy: &Deploy) -> MethodTrial {
    let earlier = sum(deploy.shadow.iter().chain(&deploy.canary).filter(|it| it.name == method.name));
    let old = earlier.first().and_then(|it| it.old.clone()).filter(|it| it.calls >= ASSUMED.calls);
    MethodTrial { old: old.or(Some(ASSUMED)), new: method.new.clone(), ..Default::default() }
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
    Some(Sign { figures, ..Sign::new(if now > limit { SURE } else { DOUBTFUL }, Symptom::Grows, MEMORY) })
}

/// The release answers without an error, but a ward that calls it cannot use the answer.
fn in_caller(ward: &str, method: &MethodTrial) -> Sign {
    let [old, new] = sides(method);
    let odds = weigh((new.failures, new.calls), (old.failures, old.calls), LEAST_OF_CALLERS);
    let figures = format!(
        "{ward} has failed {} of {} calls after its replies, and {} of {} after those of the old release",
        new.failures, new.calls, old.failures, old.calls
    );
    Sign { figures, ..Sign::new(odds, Symptom::FailsCallers, CALLERS) }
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
            method: if it.method.is_empty() { method.to_owned() } else { it.method },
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
            let signs = in_shadow(deploy, method, margin).into_iter().filter(is_judged);
            add(node, &method.name, signs.filter(|it| is_open || it.odds >= SURE).collect());
        }
        for method in canary {
            add(
                node,
                &method.name,
                in_canary(method, shadow, margin).into_iter().filter(is_judged).collect(),
            );
        }
        let of_shadow = Some(failures(shadow)).filter(|it| is_open || it.odds >= SURE);
        add(node, ALL_METHODS, of_shadow.into_iter().chain([failures(canary)]).collect());
    }
    for (target, trial) in trials(deploy) {
        let is_judged = |it: &&MethodTrial| {
            target.stage() == DeployStage::Roll && !deploy.failed_before.contains(&it.name)
        };
        for method in trial.rolled.iter().filter(is_judged) {
            add(&target.node, &method.name, vec![failures(&[in_roll(method, deploy)])]);
        }
        add(&target.node, ALL_METHODS, trial.usage.iter().filter_map(memory).collect());
    }
    for (ward, method) in deploy.callers.iter().filter_map(|it| Some((&it.ward, it.calls.as_ref()?))) {
        add("", &method.name, vec![in_caller(ward, method)]);
    }
    found
}

/// What the descriptors say. That needs no call.
fn in_schema(deploy: &Deploy, expected: &[String]) -> Option<Findings> {
    trials(deploy).find_map(|(_, trial)| {
        let breaking =
            trial.schema_changes.iter().filter(|it| it.breaks && !is_expected_in_schema(expected, &it.name));
        let breaking = Vec::from_iter(breaking);
        let (first, others) = breaking.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
        let name = first.name.trim_start_matches('/');
        let changes = Vec::from_iter(breaking.iter().map(|it| it.name.clone()));
        Some(Findings {
            worse: Some(format!("the new release breaks its callers: `{name}` {}{more}", first.what)),
            unexpected_changes: changes.clone(),
            breaking_changes: changes,
            ..Findings::default()
        })
    })
}

/// Judges all that the nodes have reported.
pub(super) fn of(deploy: &Deploy) -> Findings {
    let Some(request) = deploy.request.as_ref().filter(|it| !it.undo) else { return Findings::default() };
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
    let reason = |sign: &Sign| format!("the new release {}", sign.text());
    let sure = || found.iter().filter(|it| it.odds >= SURE);
    let worse = sure().find(|it| !matches!(it.what, Symptom::BreaksReplies | Symptom::ChangesReplies));
    let changed = sure().find(|it| it.what == Symptom::ChangesReplies);

    // If the owner is asked anyway, a further change needs no certainty.
    let doubt =
        found.iter().find(|it| it.odds < SURE && (changed.is_none() || it.what != Symptom::ChangesReplies));
    let doubt = doubt.map(|sign| match sign.what {
        Symptom::WarmsUp | Symptom::Grows => reason(sign),
        _ => format!("too few calls to tell whether {}", reason(sign)),
    });

    // With those that are about to be sure, so that the operator need not try once for each.
    let may_be_intended = worse.is_none_or(|it| !it.field.is_empty());
    let intended =
        || found.iter().filter(|it| may_be_intended && !it.field.is_empty() && it.what != Symptom::WarmsUp);
    Findings {
        worse: worse.map(reason),
        broken: sure().find(|it| it.what == Symptom::BreaksReplies).map(reason),
        changed: changed.map(reason),
        doubt,
        has_only_failed: found.iter().any(|it| it.what == Symptom::OnlyFails),
        unexpected_changes: distinct(intended().map(Sign::change)),
        breaking_changes: distinct(
            intended().filter(|it| it.what != Symptom::ChangesReplies).map(Sign::change),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_page_shows_although_the_times_of_the_old_release_scatter() {
        let calls = |times: &[(u64, u32)]| {
            let mut buckets = vec![0; 80];
            for (millis, count) in times {
                buckets[first_above(Duration::from_millis(*millis)) as usize] = *count;
            }
            Some(TrialCalls { calls: 47, buckets, ..Default::default() })
        };
        let old = calls(&[(1, 25), (15, 21), (100, 1)]);
        let is_slower = |new| {
            slowness(&MethodTrial { old: old.clone(), new, ..Default::default() }, MEDIAN_MARGIN)
                .iter()
                .any(|it| it.odds >= SURE)
        };
        assert!(is_slower(calls(&[(200, 47)])) && !is_slower(old.clone()));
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
