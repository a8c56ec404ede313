//! Counts what hedges and retries have achieved, and what they have cost.

use super::worked;
use crate::v1::{
    AttemptEnding, AttemptReason, Proxy, RequestAttempt, RequestOutcome, RequestTotals, WouldHave,
};

/// Most wards that one proxy counts.
pub const MAX_WARDS: usize = 256;

/// Counts a request. Its `attempts` may be left out if it had only one.
pub fn count(totals: &mut RequestTotals, outcome: RequestOutcome, attempts: &[RequestAttempt]) {
    totals.requests += 1;
    totals.failed += u64::from(outcome == RequestOutcome::Failed);
    totals.refused += u64::from(outcome == RequestOutcome::Refused);

    let needed = attempts.iter().position(|it| it.delivered).unwrap_or_default();
    for (index, attempt) in
        attempts.iter().enumerate().filter(|(_, it)| it.ending() != AttemptEnding::NotBegun)
    {
        let has_won = u64::from(attempt.delivered && outcome == RequestOutcome::Answered);
        match attempt.reason() {
            AttemptReason::Hedge => {
                totals.hedges += 1;
                totals.hedges_won += has_won;
            }
            AttemptReason::Retry => {
                totals.retries += 1;
                totals.saved_by_retry += has_won;
            }
            AttemptReason::First | AttemptReason::Parallel | AttemptReason::Unspecified => {}
        }
        if index != needed {
            totals.extra_work_seconds += worked(attempt).as_secs_f64();
        }
    }
}

/// Counts what a proxy itself would have done to a request.
pub fn count_observed(totals: &mut RequestTotals, would_have: WouldHave) {
    totals.would_have_hedged += u64::from(would_have.hedged);
    totals.would_have_retried += u64::from(would_have.retried);
    totals.would_have_limited += u64::from(would_have.limited);
}

/// Adds the counts of two proxies, or of two services of a ward.
pub fn sum(one: RequestTotals, other: RequestTotals) -> RequestTotals {
    RequestTotals {
        ward: other.ward,
        requests: one.requests.saturating_add(other.requests),
        failed: one.failed.saturating_add(other.failed),
        refused: one.refused.saturating_add(other.refused),
        retries: one.retries.saturating_add(other.retries),
        saved_by_retry: one.saved_by_retry.saturating_add(other.saved_by_retry),
        hedges: one.hedges.saturating_add(other.hedges),
        hedges_won: one.hedges_won.saturating_add(other.hedges_won),
        extra_work_seconds: one.extra_work_seconds + other.extra_work_seconds,
        would_have_hedged: one.would_have_hedged.saturating_add(other.would_have_hedged),
        would_have_retried: one.would_have_retried.saturating_add(other.would_have_retried),
        would_have_limited: one.would_have_limited.saturating_add(other.would_have_limited),
    }
}

/// What all these proxies have done for the wards of one name.
pub fn of_ward(proxies: &[Proxy], ward: &str) -> Option<RequestTotals> {
    proxies.iter().flat_map(|proxy| &proxy.totals).filter(|it| it.ward == ward).cloned().reduce(sum)
}
