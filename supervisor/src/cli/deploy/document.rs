//! A deploy for `-o json`.

use serde_json::{Value as Json, json};
use wardkeep_proto::v1::{Deploy, DeployOutcome, DeployStage, MethodTrial};
use wardkeep_server::deploys::counts::{latencies, sides};

use crate::report::{
    deploys,
    format::{fraction_ms, rfc3339, some},
    proof::{bounds, tried},
    words::word,
};

fn method(method: &MethodTrial) -> Json {
    let [old, new] = sides(method).map(|calls| {
        let times = latencies(&calls);
        let [p50, p99] = [times.p50, times.p99].map(|time| time.map(|_| fraction_ms(time)));
        json!({ "calls": calls.calls, "failures": calls.failures, "other_errors": calls.refusals, "p50_ms": p50, "p99_ms": p99 })
    });
    let fields = method
        .fields
        .iter()
        .map(|it| json!({ "field": it.name, "differences": it.differences, "noise": it.noise }));
    json!({ "method": method.name, "old": old, "new": new, "fields": fields.collect::<Json>() })
}

pub(crate) fn document(deploy: &Deploy) -> Json {
    let (request, (tried, not_tried)) = (deploy.request.clone().unwrap_or_default(), tried(deploy));
    let nodes = deploy.targets.iter().map(|it| {
        json!({ "node": it.node, "ward": some(&it.ward), "shadow_calls": it.shadow_calls, "canary_calls": it.canary_calls })
    });
    let bounds = tried.into_iter().map(|path| {
        let [differences, failures] = bounds(deploy, path);
        json!({ "method": path, "differences_below": differences, "failures_below": failures })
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
        "started_at": rfc3339(deploy.started_at),
        "ended_at": rfc3339(deploy.stage_since.filter(|_| deploy.stage() == DeployStage::End)),
        "nodes": nodes.collect::<Json>(),
        "shadow": deploy.shadow.iter().map(method).collect::<Json>(),
        "canary": deploy.canary.iter().map(method).collect::<Json>(),
        "bounds": bounds.collect::<Json>(),
        "not_tried": not_tried,
        "unexpected_changes": deploy.unexpected_changes,
        "not_back": deploy.not_back,
    })
}
