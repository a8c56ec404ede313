//! What there is to say about a deploy.

use std::collections::BTreeMap;

use wardkeep_proto::v1::{
    CallResults, Deploy, DeployOutcome as Outcome, DeployStage as Stage, FieldTrial, MethodTrial, TrialCalls,
};
use wardkeep_server::{latency::Latencies, wire::to_duration};

use crate::report::{
    format::{count, list, quoted, rough, some},
    services::{latency, short_method},
};

/// Most methods or fields that a sentence names.
const MAX_NAMED: usize = 6;

/// The calls of the old release and of the new one.
pub(crate) fn sides(method: &MethodTrial) -> [TrialCalls; 2] {
    [&method.old, &method.new].map(|calls| calls.clone().unwrap_or_default())
}

pub(crate) fn new_calls(methods: &[MethodTrial]) -> u64 {
    methods.iter().filter_map(|it| it.new.as_ref()).fold(0, |sum, new| sum.saturating_add(new.calls))
}

fn histogram(calls: &TrialCalls) -> Latencies {
    let (mut all, first_bucket, buckets) = (Latencies::default(), calls.first_bucket, calls.buckets.clone());
    all.merge_message(&CallResults { first_bucket, buckets, ..Default::default() });
    all
}

/// A message that has only the latencies.
pub(crate) fn latencies(calls: &TrialCalls) -> CallResults {
    histogram(calls).message()
}

fn add_calls(sum: &mut Option<TrialCalls>, more: Option<&TrialCalls>) {
    let (Some(sum), Some(more)) = (sum.as_mut(), more) else {
        return *sum = sum.take().or_else(|| more.cloned());
    };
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

fn add(mut sum: MethodTrial, more: &MethodTrial) -> MethodTrial {
    add_calls(&mut sum.old, more.old.as_ref());
    add_calls(&mut sum.new, more.new.as_ref());
    sum.open = sum.open.saturating_add(more.open);
    for field in &more.fields {
        match sum.fields.iter_mut().find(|it| it.name == field.name) {
            Some(FieldTrial { differences, noise, confirmed, .. }) => {
                (*differences, *noise) =
                    (differences.saturating_add(field.differences), noise.saturating_add(field.noise));
                *confirmed |= field.confirmed;
            }
            None => sum.fields.push(field.clone()),
        }
    }
    sum
}

/// The counts of several nodes, by method.
pub(crate) fn sum<'a>(parts: impl IntoIterator<Item = &'a MethodTrial>) -> Vec<MethodTrial> {
    let mut by_name = BTreeMap::<&str, MethodTrial>::new();
    for part in parts {
        let before = by_name.remove(&*part.name).unwrap_or_default();
        by_name.insert(&part.name, add(MethodTrial { name: part.name.clone(), ..before }, part));
    }
    by_name.into_values().collect()
}

/// Whether the operator has said that this changes.
pub(crate) fn is_expected(expected: &[String], method: &str, field: &str) -> bool {
    let fits = |entry: &String| match entry.split_once(':') {
        Some((of, name)) => {
            of == method && field.strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('.'))
        }
        None => entry == method && field != "@latency",
    };
    !field.is_empty() && expected.iter().any(fits)
}

/// The ward, or the node on trial.
pub(crate) fn subject(deploy: &Deploy) -> &str {
    deploy.request.as_ref().map_or("", |it| some(&it.ward).unwrap_or(&it.candidate))
}

/// The command that begins it, without options.
pub(crate) fn command(deploy: &Deploy) -> String {
    let is_of_node = deploy.request.as_ref().is_some_and(|it| it.ward.is_empty());
    format!("wardkeep deploy {}{}", if is_of_node { "--node " } else { "" }, quoted(subject(deploy)))
}

/// The nodes that have yet to go back.
pub(crate) fn awaited(deploy: &Deploy) -> impl Iterator<Item = &str> {
    deploy.targets.iter().filter(|it| it.reached_at.is_none()).map(|it| it.node.as_str())
}

/// What it is doing, or how it has ended, in one line.
pub(crate) fn state(deploy: &Deploy) -> String {
    let node = deploy.targets.get(deploy.current as usize).map_or("", |it| &it.node);
    let request = deploy.request.clone().unwrap_or_default();
    let place = match deploy.targets.len() {
        all @ 2.. if request.candidate.is_empty() => format!("{node} ({} of {all})", deploy.current + 1),
        _ => node.to_owned(),
    };
    match (deploy.stage(), deploy.outcome()) {
        (Stage::Prepare | Stage::Unspecified, _) if deploy.attempt > 1 => {
            "beginning again, because the supervisor was away".to_owned()
        }
        (Stage::Prepare | Stage::Unspecified, _) => "preparing the nodes".to_owned(),
        (Stage::Start, _) => format!("starting the new release on {place}"),
        (Stage::Shadow, _) => format!("shadowing calls on {place}"),
        (Stage::Canary, _) => format!("giving it a share of the calls on {place}"),
        (Stage::Roll, _) if !request.candidate.is_empty() => format!("admitting {place}"),
        (Stage::Roll, _) => format!("replacing the copies on {place}"),
        (Stage::Back, _) => format!("going back: {}", deploy.why),
        (Stage::End, Outcome::Passed) => {
            let done = match count(deploy.targets.len(), "node") {
                _ if !request.candidate.is_empty() => format!("node {node} takes calls"),
                nodes if request.undo => return format!("undone: the earlier release runs on {nodes}"),
                nodes => format!("the new release runs on {nodes}"),
            };
            format!("{}: {done}", if deploy.unproven { "deployed without proof" } else { "passed" })
        }
        (Stage::End, Outcome::NotProven) => format!("not proven: {}", deploy.why),
        (Stage::End, _) => format!("stopped: {}", deploy.why),
    }
}

/// The same for a deploy that has ended, with what that means for callers.
pub(crate) fn verdict(deploy: &Deploy) -> String {
    let verdict = format!("{}.", state(deploy).trim_end_matches('.'));
    if deploy.outcome() == Outcome::Passed || deploy.request.as_ref().is_some_and(|it| it.undo) {
        return verdict;
    }
    let callers = match new_calls(&deploy.canary) {
        _ if deploy.attempt > 1 || deploy.targets.iter().any(|it| it.rolled) => {
            "The new release has had real calls.".to_owned()
        }
        0 if deploy.canary.is_empty() => "No caller got an answer from the new release.".to_owned(),
        calls => format!("The new release has had {}.", count(calls, "real call")),
    };
    match &deploy.not_back[..] {
        [] => format!("{verdict} {callers} The old release keeps serving."),
        nodes => format!("{verdict} {callers} The old release is not back on {}.", nodes.join("; ")),
    }
}

/// The p99 of some calls. Empty if none was timed.
pub(crate) fn p99(calls: &TrialCalls) -> String {
    to_duration(latencies(calls).p99).map(latency).unwrap_or_default()
}

/// Whether a field differs about as often when the old release is compared with itself.
fn is_noise(field: &FieldTrial) -> bool {
    field.noise > 0 && field.differences <= field.noise.saturating_mul(3)
}

/// The fields in which the replies of a method differ: "9 in `width`; noise in `id`".
pub(crate) fn differences(deploy: &Deploy, method: &MethodTrial) -> String {
    let expected = deploy.request.as_ref().map_or(&[][..], |it| &it.expected_changes);
    let (noise, real): (Vec<_>, Vec<_>) =
        method.fields.iter().filter(|it| it.differences > 0 || it.noise > 0).partition(|it| is_noise(it));
    let real = real.iter().map(|it| {
        let note = if is_expected(expected, &method.name, &it.name) { " (expected)" } else { "" };
        format!("{} in `{}`{note}", it.differences, it.name)
    });
    let noise = some(&list(noise.iter().map(|it| format!("`{}`", it.name)), MAX_NAMED))
        .map(|it| format!("noise in {it}"));
    Vec::from_iter(some(&list(real, MAX_NAMED)).map(str::to_owned).into_iter().chain(noise)).join("; ")
}

/// With a confidence of 95 %, the share of bad calls is below this. It approximates the bound of Poisson's distribution.
fn bound(bad: u64, calls: u64) -> f64 {
    let most = if bad == 0 { 3.0 } else { bad as f64 + 1.7 * (bad as f64 + 1.0).sqrt() + 1.35 };
    (most / calls as f64).min(1.0)
}

/// For each kind of bad call, the share that the calls of a method leave possible: differences and failures. `None`
/// without calls.
pub(crate) fn bounds(deploy: &Deploy, path: &str) -> [Option<f64>; 2] {
    let of = |all: &[MethodTrial]| all.iter().filter(|it| it.name == path).fold(MethodTrial::default(), add);
    let (shadow, expected) =
        (of(&deploy.shadow), deploy.request.as_ref().map_or(&[][..], |it| &it.expected_changes));
    let ([_, compared], [_, all]) = (sides(&shadow), sides(&add(of(&deploy.canary), &shadow)));
    let real = shadow.fields.iter().filter(|it| !is_noise(it) && !is_expected(expected, path, &it.name));
    let differences = real.fold(0, |sum: u64, it| sum.saturating_add(it.differences));
    [(differences, compared.calls), (all.failures, all.calls)]
        .map(|(bad, calls)| (calls > 0).then(|| bound(bad, calls)))
}

/// The methods of which the new release has had a call, and those of which it has had none.
pub(crate) fn tried(deploy: &Deploy) -> (Vec<&str>, Vec<&str>) {
    let all = || {
        deploy
            .shadow
            .iter()
            .chain(&deploy.canary)
            .filter(|it| it.new.as_ref().is_some_and(|new| new.calls > 0))
    };
    let mut tried = Vec::from_iter(all().map(|it| it.name.as_str()));
    tried.sort_unstable();
    tried.dedup();
    let others = deploy.methods.iter().map(String::as_str).filter(|path| !tried.contains(path)).collect();
    (tried, others)
}

/// What the calls of a deploy prove, and what they do not.
pub(crate) fn proof(deploy: &Deploy) -> Vec<String> {
    let (tried, others) = tried(deploy);
    let of_method = |path: &&str| {
        let [differ, fail] =
            bounds(deploy, path).map(|share| share.map(|share| format!("at most {}%", rough(share * 100.0))));
        let differ = differ.map_or_else(
            || "replies were not compared".to_owned(),
            |share| format!("{share} of replies differ"),
        );
        format!("{}: {differ}, and {} of calls fail", short_method(path), fail.unwrap_or_default())
    };
    let mut lines = Vec::from_iter(tried.iter().map(of_method));
    if !lines.is_empty() {
        lines.insert(0, "With 95% confidence, for calls like these:".to_owned());
        lines[1..].iter_mut().for_each(|line| line.insert_str(0, "  "));
    }
    let others = list(others.into_iter().map(short_method), MAX_NAMED);
    lines.extend(some(&others).map(|names| format!("Not tried: {names}")));
    lines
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
