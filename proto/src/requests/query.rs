//! Selects records, and joins what proxies and nodes know of one request.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::{ended_after, queued, time};
use crate::{
    date, duration,
    v1::{AttemptEnding, AttemptReason, RequestOutcome, RequestQuery, RequestRecord},
};

/// Most records in an answer.
pub const MAX_RECORDS: usize = 1_000;

/// A node sends so many attempts for each record that is wanted.
pub const ATTEMPTS_PER_RECORD: usize = 3;

/// Lists show so many characters from the end of an ID. Its beginning is the time, which many requests share.
pub const SHORT_ID: usize = 8;

/// Lists of errors show so many from the beginning.
const SHORT_ERROR_ID: usize = 13;

/// How many records a query gets at most.
pub fn limit(query: &RequestQuery) -> usize {
    if query.limit == 0 { MAX_RECORDS } else { MAX_RECORDS.min(query.limit as usize) }
}

/// Whether a query wants a request that has ended so long ago.
pub fn wants_age(query: &RequestQuery, age: Duration) -> bool {
    let as_old = |limit: prost_types::Duration| crate::to_duration(Some(limit)).unwrap_or_default();
    query.max_age.is_none_or(|most| age <= as_old(most))
        && query.min_age.is_none_or(|least| age >= as_old(least))
}

/// Whether a record meets the other conditions.
pub fn matches(query: &RequestQuery, record: &RequestRecord) -> bool {
    (query.ward.is_empty() || query.ward == record.ward)
        && (query.id.is_empty() || has_id(record, &query.id))
        && (!query.failed || record.outcome() != RequestOutcome::Answered)
        && (!query.repeated || record.attempts.iter().any(|it| it.reason() != AttemptReason::First))
        && (!query.would_have || record.would_have.is_some())
        && time(record.took) >= time(query.slower_than)
        && (record.route.contains(&query.route) || record.path.contains(&query.route))
}

fn has_id(record: &RequestRecord, id: &str) -> bool {
    let mut statuses = record.status.iter().chain(record.attempts.iter().flat_map(|it| &it.status));
    id.len() >= SHORT_ID && record.id.ends_with(id)
        || [&record.request_id, &record.trace_id, &record.forwarded_id].iter().any(|it| *it == id)
        || id.len() >= SHORT_ERROR_ID && statuses.any(|status| status.error_id.starts_with(id))
}

/// When a request has ended.
pub fn ended_at(record: &RequestRecord) -> Option<DateTime<Utc>> {
    date(record.started_at)?.checked_add_signed(chrono::TimeDelta::from_std(time(record.lasted)).ok()?)
}

/// Sorts records by their end, and keeps the latest.
pub fn keep_latest(records: &mut Vec<RequestRecord>, most: usize) {
    records.sort_by_cached_key(ended_at);
    records.drain(..records.len().saturating_sub(most));
}

/// Adds what a node knows of an attempt to the record of a proxy, if that has got no reply to it.
pub fn complete(record: &mut RequestRecord, of_node: &RequestRecord) {
    record.would_have = super::would_have(record.would_have, of_node.would_have);
    let mut parts = of_node.attempts.clone();
    let Some(first) = parts.first_mut() else { return };
    let lacking = record.attempts.iter().position(|it| it.number == first.number && it.queued.is_none());
    let Some(index) = lacking else { return };
    let known = &record.attempts[index];
    first.reason = known.reason;

    for part in &mut parts {
        let started_after = time(known.started_after) + time(part.started_after);
        part.started_after = Some(duration(started_after));
        part.took = Some(duration(time(part.took).min(ended_after(known).saturating_sub(started_after))));
    }
    if let Some(last) = parts.last_mut() {
        last.delivered = known.delivered;
        last.status.clone_from(&known.status);
        if last.ending() != AttemptEnding::NotBegun {
            last.ending = known.ending;
        }
    }
    record.attempts.splice(index..=index, parts);
    record.queued = Some(duration(queued(time(record.took), &record.attempts)));
}

/// Makes one record of those that nodes have of the attempts of a call. The first answer counts as the winner.
pub fn join(mut of_nodes: Vec<RequestRecord>) -> Option<RequestRecord> {
    let first = of_nodes.iter().filter_map(|it| date(it.started_at)).min()?;
    for record in &mut of_nodes {
        let later = date(record.started_at).and_then(|at| (at - first).to_std().ok()).unwrap_or_default();
        let starts = record.attempts.iter_mut().map(|it| &mut it.started_after);
        for moment in starts.chain([&mut record.took, &mut record.lasted]) {
            *moment = Some(duration(time(*moment) + later));
        }
    }
    of_nodes.sort_by_key(|it| time(it.took));
    let answered = of_nodes.iter().position(|it| it.outcome() == RequestOutcome::Answered);

    let mut whole = of_nodes.remove(answered.unwrap_or(of_nodes.len() - 1));
    if let Some(last) = whole.attempts.last_mut() {
        last.delivered = answered.is_some();
    }
    whole.would_have = of_nodes.iter().map(|it| it.would_have).fold(whole.would_have, super::would_have);
    whole.attempts.extend(of_nodes.into_iter().flat_map(|it| it.attempts));
    whole.attempts.sort_by_key(|it| it.number);
    whole.started_at = Some(crate::timestamp(first));
    whole.queued = Some(duration(queued(time(whole.took), &whole.attempts)));
    Some(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::RequestAttempt;

    fn at_node(number: u32, arrived_ms: i64, took_ms: u64, outcome: RequestOutcome) -> RequestRecord {
        let took = Some(duration(Duration::from_millis(took_ms)));
        RequestRecord {
            started_at: DateTime::from_timestamp_millis(arrived_ms).map(crate::timestamp),
            took,
            outcome: outcome.into(),
            attempts: vec![RequestAttempt { number, took, ..Default::default() }],
            ..Default::default()
        }
    }

    #[test]
    fn a_call_has_not_failed_if_any_node_has_answered_it() {
        let failed = at_node(1, 1_000, 10, RequestOutcome::Failed);
        let loser = at_node(3, 1_020, 60, RequestOutcome::Cancelled);
        let whole =
            join(vec![loser, at_node(2, 1_015, 30, RequestOutcome::Answered), failed.clone()]).unwrap();
        assert_eq!([whole.took, whole.queued].map(|it| time(it).as_millis()), [45, 5]);
        assert_eq!(Vec::from_iter(whole.attempts.iter().map(|it| it.delivered)), [false, true, false]);

        let query = RequestQuery { failed: true, ..Default::default() };
        assert!(!matches(&query, &whole) && matches(&query, &join(vec![failed]).unwrap()));
    }
}
