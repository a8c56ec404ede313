//! What the calls of a deploy show, and what they do not.

use wardkeep_proto::v1::{Deploy, MethodTrial, TrialCalls};
use wardkeep_server::{
    deploys::{
        counts::{add, bound, is_noise, latencies, sides},
        is_expected,
    },
    wire::to_duration,
};

use crate::report::{
    format::{list, rough, some},
    services::{latency, short_method},
};

/// Most methods or fields that a sentence names.
const MAX_NAMED: usize = 6;

/// The p99 of some calls. Empty if none was timed.
pub(crate) fn p99(calls: &TrialCalls) -> String {
    to_duration(latencies(calls).p99).map(latency).unwrap_or_default()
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
