//! The records of requests, as proxies, nodes and the supervisor share them (decision 21). Pure.
//!
//! [`Attempt`] is what is noted while a request runs. [`Kept`] decides for how long. A record becomes a message only when
//! somebody asks, and [`query`] selects and joins those. [`totals`] counts what they were good for.

mod attempt;
mod kept;
pub mod query;
pub mod totals;

use std::time::Duration;

pub use self::{
    attempt::{Attempt, Reply, Run},
    kept::{Keep, Kept, Shelf},
};
use crate::v1::{AttemptEnding, RequestAttempt, WouldHave};

/// Views call a request slow from this time on. People begin to notice it.
pub const SLOW: Duration = Duration::from_millis(100);

/// What one of two parts would have done to a request. `None` if neither would have done anything.
pub fn would_have(one: Option<WouldHave>, other: Option<WouldHave>) -> Option<WouldHave> {
    let [one, other] = [one, other].map(Option::unwrap_or_default);
    let either = WouldHave {
        hedged: one.hedged || other.hedged,
        retried: one.retried || other.retried,
        limited: one.limited || other.limited,
    };
    (either != WouldHave::default()).then_some(either)
}

/// The names of its fields that are set.
pub fn would_have_words(would_have: Option<WouldHave>) -> Vec<&'static str> {
    let WouldHave { hedged, retried, limited } = would_have.unwrap_or_default();
    let all = [(hedged, "hedged"), (retried, "retried"), (limited, "limited")];
    all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, word)| word).collect()
}

/// A time in a record. One that is absent or absurd is zero, so that times can be added.
pub fn time(given: Option<prost_types::Duration>) -> Duration {
    crate::to_duration(given.filter(|it| it.seconds < i32::MAX.into())).unwrap_or_default()
}

/// For how long a server has had an attempt.
pub fn worked(attempt: &RequestAttempt) -> Duration {
    if attempt.ending() == AttemptEnding::NotBegun {
        return Duration::ZERO;
    }
    time(attempt.took).saturating_sub(time(attempt.queued))
}

/// When an attempt has ended, from the start of its request.
pub fn ended_after(attempt: &RequestAttempt) -> Duration {
    time(attempt.started_after) + time(attempt.took)
}

/// The part of a request's time in which no server had any of its attempts.
pub fn queued(took: Duration, attempts: &[RequestAttempt]) -> Duration {
    if let [only] = attempts
        && ended_after(only) <= took
    {
        return took - worked(only);
    }
    let mut spans = Vec::from_iter(attempts.iter().map(|it| (ended_after(it) - worked(it), ended_after(it))));
    spans.sort_unstable();

    let mut left = took;
    let mut covered_until = Duration::ZERO;
    for (begin, end) in spans {
        // A node hears only later that its attempt has lost.
        left = left.saturating_sub(end.min(took).saturating_sub(begin.max(covered_until)));
        covered_until = covered_until.max(end);
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::RequestQuery;

    #[test]
    fn the_most_negative_time_counts_as_zero() {
        let absurd = Some(prost_types::Duration { seconds: i64::MIN, nanos: i32::MIN });
        assert_eq!(time(absurd), Duration::ZERO);
        assert!(query::wants_age(&RequestQuery { min_age: absurd, ..Default::default() }, Duration::ZERO));
    }
}
