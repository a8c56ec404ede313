//! What the calls of a deploy show, and what they do not.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice::from_ref,
};

use wardkeep_proto::{
    fields::SHAPE,
    protocol::http::{is_http, routes, visit::names_long_poll},
    v1::{DependencyUse, Deploy, DifferenceKind, FieldTrial, MethodTrial, SchemaChange, TrialCalls},
};
use wardkeep_server::{
    deploys::{
        counts::{add, bound, compared, compared_of_callers, is_noise, latencies, sides},
        differences::is_accepted,
        is_expected_in_schema,
    },
    wire::to_duration,
};

use crate::{
    format::{count, list, one_line, rough, some},
    repeats::{Declaring, declaration},
    services::{latency, short_method},
};

/// Most methods or fields that a sentence names.
const MAX_NAMED: usize = 6;

/// A sentence names a dependency that gets this many times its calls. Less may be chance in the mix of methods.
const MORE_LOAD: f64 = 2.0;

/// A route gets a line if its calls bound a share below this.
const TELLING_BOUND: f64 = 0.1;

/// The p99 of some calls. Empty if none was timed.
pub fn p99(calls: &TrialCalls) -> String {
    to_duration(latencies(calls).p99).map_or_default(latency)
}

/// The numbers of lines say nothing to a reader.
fn label(field: &FieldTrial) -> String {
    if field.kind() == DifferenceKind::Text { "`@text`".to_owned() } else { format!("`{}`", field.name) }
}

/// The fields in which the old release has disagreed with itself.
fn noise_in(method: &MethodTrial) -> Option<String> {
    let noisy = method.fields.iter().filter(|it| it.noise > 0 && !it.name.ends_with(SHAPE));
    some(&list(BTreeSet::from_iter(noisy.map(label)), MAX_NAMED)).map(str::to_owned)
}

/// The fields in which the replies of a method differ: "9 in `width`; noise in `id`".
pub fn differences(deploy: &Deploy, method: &MethodTrial) -> String {
    let mut by_label = BTreeMap::<String, u64>::new();
    for field in method.fields.iter().filter(|it| it.differences > 0 && !is_noise(it)) {
        let note = if is_accepted(deploy, &method.name, field) { " (expected)" } else { "" };
        let replies = by_label.entry(label(field) + note).or_default();
        // One reply may differ in several lines.
        *replies = replies.saturating_add(field.differences).min(compared(method));
    }
    let real = by_label.iter().map(|(label, replies)| format!("{replies} in {label}"));
    let noise = noise_in(method).map(|it| format!("noise in {it}"));
    Vec::from_iter(some(&list(real, MAX_NAMED)).map(str::to_owned).into_iter().chain(noise)).join("; ")
}

/// For each kind of bad call, the share that the calls of a method leave possible: differences and failures. `None`
/// without calls of callers, and in a quiet deploy.
pub fn bounds(deploy: &Deploy, path: &str) -> [Option<f64>; 2] {
    let of = |all: &[MethodTrial]| all.iter().filter(|it| it.name == path).fold(MethodTrial::default(), add);
    let shadow = of(&deploy.shadow);
    let [_, all] = sides(&add(of(&deploy.canary), &shadow));
    let real = shadow.fields.iter().filter(|it| !is_noise(it) && !is_accepted(deploy, path, it));
    let differences = real.fold(0, |sum: u64, it| sum.saturating_add(it.differences));
    [
        (differences, compared_of_callers(from_ref(&shadow))),
        (all.failures, all.calls.saturating_sub(shadow.own_calls)),
    ]
    .map(|(bad, calls)| (calls > 0 && !deploy.quiet).then(|| bound(bad, calls)))
}

/// The methods of which the new release has had a call, and those of which it has had none.
pub fn tried(deploy: &Deploy) -> (Vec<&str>, Vec<&str>) {
    let all = deploy.shadow.iter().chain(&deploy.canary);
    let called = all.filter(|it| it.new.as_ref().is_some_and(|new| new.calls > 0));
    let tried = BTreeSet::from_iter(called.map(|it| it.name.as_str()));
    let others = deploy.methods.iter().map(String::as_str).filter(|path| !tried.contains(path)).collect();
    (Vec::from_iter(tried), others)
}

/// What the calls of one method prove. A bound of more than a half says nothing.
fn about_method(deploy: &Deploy, path: &str) -> String {
    let [differ, fail] = bounds(deploy, path);
    let percent = |share: f64| rough(share * 100.0);
    let shadow = deploy.shadow.iter().find(|it| it.name == path);
    let mut apart = Vec::from_iter(shadow.and_then(noise_in).map(|_| "noise"));
    if shadow.is_some_and(|method| method.fields.iter().any(|it| is_accepted(deploy, path, it))) {
        apart.push("expected changes");
    }
    let apart =
        if apart.is_empty() { String::new() } else { format!(", apart from {}", apart.join(" and ")) };
    let replies = match differ {
        None => "replies were not compared".to_owned(),
        Some(0.5..) => "too few replies were compared".to_owned(),
        Some(share) => format!(
            "at most {}% of requests get another answer when they are repeated{apart}",
            percent(share)
        ),
    };
    let failures = match fail {
        None | Some(0.5..) => "too few calls to tell how many fail".to_owned(),
        Some(share) => format!("at most {}% of calls fail", percent(share)),
    };
    format!("  {}: {replies}; {failures}", short_method(path))
}

/// The calls that each release makes to other services for one of its own. It is the mean of the nodes.
pub fn dependencies(deploy: &Deploy) -> Vec<DependencyUse> {
    let usages = deploy.targets.iter().filter_map(|target| target.usage.as_ref());
    let nodes = Vec::from_iter(usages.filter(|usage| !usage.dependencies.is_empty()));
    let mut by_service = BTreeMap::<&str, DependencyUse>::new();
    for used in nodes.iter().flat_map(|usage| &usage.dependencies) {
        let mean = by_service.entry(&used.service).or_default();
        mean.service.clone_from(&used.service);
        mean.old_calls += used.old_calls / nodes.len() as f64;
        mean.new_calls += used.new_calls / nodes.len() as f64;
    }
    by_service.into_values().collect()
}

/// What a quiet deploy rests on, and whether writes were tried.
fn coverage(deploy: &Deploy) -> Vec<String> {
    let Some(coverage) = deploy.coverage else { return Vec::new() };
    let mut lines = Vec::new();
    if deploy.quiet {
        let requests = count(coverage.distinct_requests, "distinct request");
        let more = if deploy.supplied_requests == 0 { " To try others, pass --requests FILE." } else { "" };
        lines.push(format!(
            "The service is quiet, so this rests on {requests}, and says nothing about the rest.{more}"
        ));
    }
    if !deploy.quiet && coverage.distinct_requests > 0 {
        lines.push(format!("The shadow has had {}.", count(coverage.distinct_requests, "distinct request")));
    }
    if coverage.unknown_sessions > 0 {
        let requests = count(coverage.unknown_sessions, "request");
        lines.push(format!("Not compared: {requests} whose session or token the new process has refused."));
    }
    if !deploy.skipped_routes.is_empty() {
        let routes = one_line(&list(deploy.skipped_routes.iter().map(|it| routes::display(it)), MAX_NAMED));
        // `--requests` refuses the others.
        let can_be_named = deploy.skipped_routes.iter().any(|it| !names_long_poll(it));
        let advice = if can_be_named { " To compare a slow page anyway, name it in --requests." } else { "" };
        lines.push(format!(
            "Skipped, because their addresses or times are those of long polls: {routes}.{advice}"
        ));
    }
    lines.extend(coverage.writes.map(|writes| match writes {
        0 => "No write was tried.".to_owned(),
        _ => format!("The canary has tried {}.", count(writes, "write")),
    }));
    lines
}

/// What the calls of a deploy prove, and what they do not.
pub fn proof(deploy: &Deploy) -> Vec<String> {
    if deploy.stops_first {
        return Vec::new();
    }
    let (tried, others) = tried(deploy);
    // A site has many rare routes, of which there is nothing to say.
    let says_something =
        |path: &&&str| !is_http(path) || bounds(deploy, path).iter().flatten().any(|it| *it < TELLING_BOUND);
    let mut lines =
        Vec::from_iter(tried.iter().filter(says_something).map(|path| about_method(deploy, path)));
    if !lines.is_empty() {
        lines.insert(0, "With 95% confidence, for calls like these:".to_owned());
    }
    lines.extend(coverage(deploy));
    lines.extend(some(&deploy.doubt).map(|doubt| format!("Left open: {doubt}.")));
    if deploy.shadow.iter().any(|method| compared(method) > 0) {
        lines.push(
            "The old release answered first, so a cache that both releases share can hide a difference."
                .to_owned(),
        );
    }
    for DependencyUse { service, old_calls, new_calls } in dependencies(deploy) {
        if new_calls >= MORE_LOAD * old_calls.max(1.0 / MORE_LOAD) {
            let (new, old) = (rough(new_calls), rough(old_calls));
            lines.push(format!(
                "{service} gets more load: {new} calls for each, and {old} from the old release."
            ));
        }
    }
    let others = list(others.into_iter().map(short_method), MAX_NAMED);
    lines.extend(some(&others).map(|names| format!("Not tried: {names}")));
    let is_only_http = !tried.is_empty() && tried.iter().all(|path| is_http(path));
    if !deploy.schemas_compared && !is_only_http {
        lines.push("The descriptors were not compared.".to_owned());
    }
    lines
}

/// What the safe defaults have kept a deploy from trying, each with the line that allows it.
pub fn not_allowed(deploy: &Deploy, how: Declaring) -> Vec<(String, String)> {
    if deploy.stops_first {
        let line = match how {
            Declaring::InFile => "serve.stop_first = false",
            Declaring::WithFlag => "--stop-first=false",
            Declaring::WithLabel => "wardkeep.stop_first: \"false\"",
        };
        let what = "There was no trial, because only one process of it may run. If it keeps no data, sessions or timers in its memory, give it more copies, or set:";
        return vec![(what.to_owned(), line.to_owned())];
    }
    if deploy.left_out_routes.is_empty() {
        return Vec::new();
    }

    let names = list(deploy.left_out_routes.iter().map(|it| routes::display(it)), usize::MAX);
    let patterns = BTreeSet::from_iter(deploy.left_out_routes.iter().map(|it| routes::pattern(it)));
    let what = format!(
        "Left out, because they may act for a visitor: {names}. To have them tried, remove those that change something from this line, and add it:"
    );
    vec![(what, declaration(&Vec::from_iter(patterns.iter().map(String::as_str)), how))]
}

/// Says so if replies were compared without their types.
pub fn without_types(deploy: &Deploy) -> Option<String> {
    let is_undescribed = |method: &MethodTrial| {
        compared(method) > 0 && !deploy.methods.contains(&method.name) && !is_http(&method.name)
    };
    let text = "Without descriptors, replies were compared by the numbers of their fields.";
    deploy.shadow.iter().any(is_undescribed).then(|| text.to_owned())
}

/// How the descriptors have changed.
pub fn schema_changes(deploy: &Deploy) -> Vec<String> {
    let expected = deploy.request.as_ref().map_or(&[][..], |it| &it.expected_changes);
    let mut lines = Vec::new();
    for (breaks, heading) in
        [(true, "Changes that break callers:"), (false, "Changes that can break callers that use JSON:")]
    {
        let changes = Vec::from_iter(deploy.schema_changes.iter().filter(|it| it.breaks == breaks));
        let line = |SchemaChange { name, what, .. }: &SchemaChange| {
            let note = if is_expected_in_schema(expected, name) { " (expected)" } else { "" };
            format!("  `{}` {what}{note}", name.trim_start_matches('/'))
        };
        if !changes.is_empty() {
            lines.push(heading.to_owned());
            lines.extend(changes.iter().take(MAX_NAMED).map(|it| line(it)));
        }
        if changes.len() > MAX_NAMED {
            lines.push(format!("  and {} more", changes.len() - MAX_NAMED));
        }
    }
    lines
}
