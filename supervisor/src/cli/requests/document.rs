//! Requests in `-o json`, by the rules of [`documents`](crate::cli::documents).

use serde_json::{Value as Json, json};
use wardkeep_proto::{
    requests::{totals::of_ward, would_have_words},
    v1,
};
use wardkeep_report::{
    format::{fraction_ms, rfc3339, some},
    requests::Observed,
    words::{code_name, word},
};

/// The fields of `wardkeep.v1.RequestRecord`.
pub(super) fn request(record: &v1::RequestRecord) -> Json {
    let has_sizes = !record.proxy.is_empty();
    json!({
        "id": record.id,
        "request_id": record.request_id,
        "trace_id": some(&record.trace_id),
        "forwarded_id": some(&record.forwarded_id),
        "proxy": some(&record.proxy),
        "ward": some(&record.ward),
        "route": record.route,
        "path": some(&record.path),
        "started_at": rfc3339(record.started_at),
        "took_ms": fraction_ms(record.took),
        "lasted_ms": fraction_ms(record.lasted),
        "queued_ms": fraction_ms(record.queued),
        "outcome": word(record.outcome()),
        "status": status(&record.status.clone().unwrap_or_default()),
        "request_bytes": has_sizes.then_some(record.request_bytes),
        "reply_bytes": has_sizes.then_some(record.reply_bytes),
        "not_hedged": (record.not_hedged() != v1::NotHedged::Unspecified).then(|| word(record.not_hedged())),
        "would_have": would_have_words(record.would_have),
        "attempts": record.attempts.iter().map(attempt).collect::<Json>(),
    })
}

fn attempt(attempt: &v1::RequestAttempt) -> Json {
    json!({
        "reason": word(attempt.reason()),
        "member": attempt.member,
        "copy": (attempt.copy > 0).then_some(attempt.copy),
        "release": (attempt.release > 0).then_some(attempt.release),
        "started_after_ms": fraction_ms(attempt.started_after),
        "took_ms": fraction_ms(attempt.took),
        "queued_ms": attempt.queued.map(|time| fraction_ms(Some(time))),
        "ending": word(attempt.ending()),
        "delivered": attempt.delivered,
        "status": status(&attempt.status.clone().unwrap_or_default()),
    })
}

fn status(status: &v1::ReplyStatus) -> Json {
    json!({
        "http": (status.http > 0).then_some(status.http),
        "grpc": status.grpc.map(code_name),
        "error_id": some(&status.error_id),
        "error": some(&status.error),
    })
}

/// The fields of `wardkeep.v1.RequestTotals`, for the wards of this name.
pub(in crate::cli) fn totals(fleet: &v1::Fleet, ward: &str) -> Option<Json> {
    let observed = Observed::of(fleet, ward);
    let totals = of_ward(&fleet.proxies, ward).or_else(|| observed.is_some().then(Default::default))?;
    Some(json!({
        "requests": totals.requests,
        "failed": totals.failed,
        "refused": totals.refused,
        "retries": totals.retries,
        "saved_by_retry": totals.saved_by_retry,
        "hedges": totals.hedges,
        "hedges_won": totals.hedges_won,
        "extra_work_ms": totals.extra_work_seconds * 1e3,
        "would_have": observed.map(|it| json!({
            "hedged": it.hedged,
            "retried": it.retried,
            "limited": it.limited,
            "replaced": it.replaced,
        })),
    }))
}
