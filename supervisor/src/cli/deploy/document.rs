//! A deploy for `-o json`.

use serde_json::{Value as Json, json};
use wardkeep_proto::{
    protocol,
    v1::{Deploy, DeployOutcome, DeployStage, MethodTrial, TrialUsage},
};
use wardkeep_report::{
    changes, deploys,
    format::{fraction_ms, rfc3339, some},
    proof::{bounds, dependencies, tried},
    words::word,
};
use wardkeep_server::deploys::counts::{latencies, sides};

fn method(method: &MethodTrial) -> Json {
    let [old, new] = sides(method).map(|calls| {
        let times = latencies(&calls);
        let [p50, p99] = [times.p50, times.p99].map(|time| time.map(|_| fraction_ms(time)));
        json!({ "calls": calls.calls, "failures": calls.failures, "other_errors": calls.refusals, "p50_ms": p50, "p99_ms": p99 })
    });
    let fields = method
        .fields
        .iter()
        .map(|it| json!({ "field": it.name, "kind": word(it.kind()), "differences": it.differences, "noise": it.noise }));
    json!({ "method": protocol::name(&method.name), "old": old, "new": new, "not_compared": method.not_compared, "fields": fields.collect::<Json>() })
}

fn usage(usage: &TrialUsage) -> Json {
    let side = |bytes: Option<u64>, cpu: Option<_>| json!({ "resident_bytes": bytes, "cpu_per_call_ms": cpu.map(|_| fraction_ms(cpu)) });
    json!({ "old": side(Some(usage.old_bytes), usage.old_cpu), "new": side(usage.new_bytes.last().copied(), usage.new_cpu) })
}

pub(crate) fn document(deploy: &Deploy) -> Json {
    let (request, (tried, not_tried)) = (deploy.request.clone().unwrap_or_default(), tried(deploy));
    let nodes = deploy.targets.iter().map(|it| {
        json!({
            "node": it.node,
            "ward": some(&it.ward),
            "shadow_calls": it.shadow_calls,
            "canary_calls": it.canary_calls,
            "usage": it.usage.as_ref().map(usage),
        })
    });
    let followers =
        deploy.followers.iter().map(|it| json!({ "node": it.node, "ward": it.ward, "replaced": it.rolled }));
    let bounds = tried.into_iter().map(|path| {
        let [differences, failures] = bounds(deploy, path);
        json!({ "method": protocol::name(path), "differences_below": differences, "failures_below": failures })
    });
    let schema_changes = deploy
        .schema_changes
        .iter()
        .map(|it| json!({ "name": it.name, "what": it.what, "breaks": it.breaks }));
    let dependencies = dependencies(deploy)
        .into_iter()
        .map(|it| json!({ "service": it.service, "old_calls_for_each": it.old_calls, "new_calls_for_each": it.new_calls }));
    let callers = deploy.callers.iter().filter_map(|it| {
        let calls = it.calls.as_ref()?;
        let [old, new] = sides(calls).map(|side| json!({ "calls": side.calls, "failures": side.failures }));
        Some(json!({ "ward": it.ward, "method": protocol::name(&calls.name), "old": old, "new": new }))
    });
    let changes = changes::of(deploy).into_iter().map(|it| {
        let methods = Vec::from_iter(it.methods.iter().map(|path| protocol::name(path)));
        json!({
            "verdict": word(it.verdict),
            "kind": word(it.group.kind),
            "text": it.text(deploy),
            "methods": methods,
            "requests": it.requests,
        })
    });
    let release_command = deploy.release_command.as_ref().map(|it| {
        let is_unknown = deploy.stage() == DeployStage::End && deploys::is_migrating(deploy);
        json!({ "node": it.node, "state": if is_unknown { "unknown".to_owned() } else { word(it.state()) } })
    });
    json!({
        "id": deploy.id,
        "ward": some(&request.ward),
        "candidate": some(&request.candidate),
        "undo": request.undo,
        "actor": some(&request.actor),
        "reason": some(&request.reason),
        "stage": word(deploy.stage()),
        "outcome": (deploy.outcome() != DeployOutcome::Unspecified).then(|| word(deploy.outcome())),
        "text": deploys::state(deploy),
        "unproven": deploy.unproven,
        "stops_first": deploy.stops_first,
        "left_out_routes": Vec::from_iter(deploy.left_out_routes.iter().map(|it| wardkeep_proto::protocol::http::routes::display(it))),
        "started_at": rfc3339(deploy.started_at),
        "ended_at": rfc3339(deploy.stage_since.filter(|_| deploy.stage() == DeployStage::End)),
        "nodes": nodes.collect::<Json>(),
        "released_with_it": followers.collect::<Json>(),
        "shadow": deploy.shadow.iter().map(method).collect::<Json>(),
        "canary": deploy.canary.iter().map(method).collect::<Json>(),
        "bounds": bounds.collect::<Json>(),
        "not_tried": not_tried,
        "unexpected_changes": deploy.unexpected_changes,
        "breaking_changes": deploy.breaking_changes,
        "changes": changes.collect::<Json>(),
        "quiet": deploy.quiet,
        "distinct_requests": deploy.coverage.map(|it| it.distinct_requests),
        "writes": deploy.coverage.and_then(|it| it.writes),
        "release_command": release_command,
        "not_back": deploy.not_back,
        "from_release": (deploy.from_release > 0).then_some(deploy.from_release),
        "to_release": (deploy.to_release > 0).then_some(deploy.to_release),
        "elsewhere": deploy.elsewhere,
        "watch_until": rfc3339(deploy.watch_until),
        "schema_changes": deploy.schemas_compared.then(|| schema_changes.collect::<Json>()),
        "warnings": deploys::warnings(deploy),
        "dependencies": dependencies.collect::<Json>(),
        "callers": callers.collect::<Json>(),
    })
}
