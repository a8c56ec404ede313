//! The words for requests and their attempts. docs/reference/requests.md lists them.

use std::time::Duration;

use wardkeep_proto::{
    protocol::http::routes,
    requests::{SLOW, query::SHORT_ID, time, totals, would_have_words},
    v1::{
        AttemptEnding, AttemptReason, Fleet, NotHedged, Proxy, ReplyStatus, RequestAttempt, RequestOutcome,
        RequestRecord,
    },
};

use crate::{
    format::{short_duration, some},
    names::replicas,
    repeats::{Declaring, declaration},
    words::{Tone, code_name, word},
};

/// `0.4ms`, `12ms` or `3.2s`.
pub fn span(time: Duration) -> String {
    match time.as_millis() {
        0..10 => format!("{:.1}ms", time.as_secs_f64() * 1e3),
        millis => short_duration(millis.try_into().ok()),
    }
}

pub fn short_id(record: &RequestRecord) -> &str {
    record.id.get(record.id.len().saturating_sub(SHORT_ID)..).unwrap_or(&record.id)
}

/// Its path, or else its route.
pub fn name(record: &RequestRecord) -> &str {
    some(&record.path).unwrap_or(record.route.trim_start_matches('/'))
}

/// `200` or `NOT_FOUND`.
fn code(status: Option<&ReplyStatus>) -> Option<String> {
    let status = status?;
    if status.http > 0 { Some(status.http.to_string()) } else { status.grpc.map(code_name) }
}

pub fn status(record: &RequestRecord) -> (String, Tone) {
    let tone = match record.outcome() {
        RequestOutcome::Answered => Tone::Good,
        RequestOutcome::Failed | RequestOutcome::Refused => Tone::Bad,
        RequestOutcome::Cancelled | RequestOutcome::Unspecified => Tone::Warn,
    };
    (code(record.status.as_ref()).unwrap_or_else(|| "-".to_owned()), tone)
}

/// How many of its attempts a server may have worked on.
pub fn runs(record: &RequestRecord) -> usize {
    record.attempts.iter().filter(|it| it.ending() != AttemptEnding::NotBegun).count()
}

/// Why it has got no hedge, if it was slow enough for that question.
pub fn not_hedged(record: &RequestRecord) -> Option<NotHedged> {
    let is_known = record.not_hedged() != NotHedged::Unspecified;
    (is_known && time(record.took) >= SLOW).then_some(record.not_hedged())
}

/// The line that would let a request like this one be hedged. `None` if its verb says that it writes.
pub fn line_to_hedge(record: &RequestRecord) -> Option<String> {
    if record.not_hedged() != NotHedged::NotSafe {
        return None;
    }
    let pattern = match record.route.split_once(' ') {
        Some(("GET" | "HEAD" | "OPTIONS", path)) => routes::pattern(path),
        Some(_) => return None,
        None => record.route.strip_prefix('/')?.to_owned(),
    };
    Some(declaration(&[&pattern], Declaring::InFile))
}

pub fn explain(reason: NotHedged) -> &'static str {
    match reason {
        NotHedged::Unspecified => "",
        NotHedged::NotSafe => "it may change something, so it is sent only once",
        NotHedged::Session => "it belongs to a sticky session",
        NotHedged::Policy => "its policy allows no further attempt, or it is a subscription",
        NotHedged::NoOtherCopy => "no other copy or member could have answered",
        NotHedged::NotLate => "it ended before a hedge was due",
        NotHedged::Busy => "the servers were busy",
        NotHedged::NoRoom => "too few workers were known to be free; see --workers",
        NotHedged::Budget => "the budget for hedges was used up",
        NotHedged::NotHelping => "earlier hedges of its route did not help",
    }
}

/// `hedged and retried`.
pub fn would_have(record: &RequestRecord) -> Option<String> {
    some(&would_have_words(record.would_have).join(" and ")).map(str::to_owned)
}

/// What would have been done to the requests and the copies of a ward without `--observe`.
pub struct Observed {
    pub hedged: u64,
    pub retried: u64,
    pub limited: u64,
    pub replaced: u64,
}

impl Observed {
    /// For the wards of this name. `None` if none of their proxies and nodes observes.
    pub fn of(fleet: &Fleet, name: &str) -> Option<Self> {
        let wards = || replicas(fleet, name);
        let mut nodes = fleet.nodes.iter().flat_map(|node| &node.info);
        let is_at_proxy = |proxy: &Proxy| proxy.observes && proxy.totals.iter().any(|it| it.ward == name);
        let is_observed = nodes.any(|node| node.observes && wards().any(|it| it.node == node.name))
            || fleet.proxies.iter().any(is_at_proxy);

        let of_proxies = totals::of_ward(&fleet.proxies, name).unwrap_or_default();
        let limited = wards().flat_map(|it| &it.results).map(|it| it.would_have_limited);
        let replaced = wards().flat_map(|it| &it.copies).map(|it| it.would_have_replaced);
        is_observed.then(|| Self {
            hedged: of_proxies.would_have_hedged,
            retried: of_proxies.would_have_retried,
            limited: limited.fold(of_proxies.would_have_limited, u64::saturating_add),
            replaced: replaced.fold(0, u64::saturating_add),
        })
    }
}

/// What is remarkable about a request, for a list. Empty for most.
pub fn note(record: &RequestRecord) -> String {
    let has = |reason| record.attempts.iter().any(|it| it.reason() == reason);
    let mut parts = Vec::new();
    match record.outcome() {
        RequestOutcome::Refused => parts.push("refused".to_owned()),
        RequestOutcome::Cancelled => parts.push("the caller left".to_owned()),
        _ => {}
    }
    if has(AttemptReason::Hedge) {
        parts.push("hedged".to_owned());
    }
    if has(AttemptReason::Retry) {
        parts.push("retried".to_owned());
    }
    match runs(record) {
        0 | 1 => {}
        2 => parts.push("ran twice".to_owned()),
        runs => parts.push(format!("ran {runs} times")),
    }
    parts.extend(would_have(record).map(|words| format!("would have {words}")));
    parts.extend(not_hedged(record).map(|reason| format!("no hedge: {}", word(reason))));

    // The error of a program's own page says no more than its status.
    let error = record.status.as_ref().and_then(|it| some(&it.error));
    let is_of_page = |attempt: &RequestAttempt| {
        attempt.status.as_ref().is_some_and(|it| it.http > 0 && some(&it.error) == error)
    };
    if !record.attempts.iter().any(is_of_page) {
        parts.extend(error.map(str::to_owned));
    }
    parts.join(", ")
}

/// `main, copy 2, release 7`.
pub fn place(attempt: &RequestAttempt) -> String {
    let mut place = attempt.member.clone();
    if attempt.copy > 0 {
        place += &format!(", copy {}", attempt.copy);
    }
    if attempt.release > 0 {
        place += &format!(", release {}", attempt.release);
    }
    place
}

/// `won 200`, `failed 500` or `cancelled`.
pub fn ending(attempt: &RequestAttempt) -> (String, Tone) {
    let with_code =
        |word| format!("{word} {}", code(attempt.status.as_ref()).unwrap_or_default()).trim_end().to_owned();
    match attempt.ending() {
        AttemptEnding::Answered if attempt.delivered => (with_code("won"), Tone::Good),
        AttemptEnding::Answered => (with_code("answered"), Tone::Plain),
        AttemptEnding::Failed => (with_code("failed"), Tone::Bad),
        AttemptEnding::Lost => ("lost without a reply".to_owned(), Tone::Bad),
        other => (word(other), Tone::Warn),
    }
}

/// The ID of its error. If it has none: that of the last attempt that has failed.
pub fn error_id(record: &RequestRecord) -> Option<&str> {
    let of_attempts = record.attempts.iter().rev().flat_map(|it| &it.status);
    record.status.iter().chain(of_attempts).find_map(|status| some(&status.error_id))
}
