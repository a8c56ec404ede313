//! Whether a slow candidate is only warming up: it fills a cache, or compiles its code.

use std::time::Duration;

use wardkeep_proto::v1::MethodTrial;
use wardkeep_server::wire::to_duration;

/// A candidate is timed for so long before it is called slower. A cache that fills within a minute shows by then.
const TIMED_FOR: Duration = Duration::from_secs(10);

/// The same if one of its latest calls in ten is fast already. That is how a cache begins, and few calls hide its trend.
const TIMED_FOR_IF_SOME_ARE_FAST: Duration = Duration::from_secs(30);

/// The later half of the calls has to be faster by so many buckets, which is 4 %, and by more than its standard error.
/// Chance often meets that, but not for long.
const LEAST_GAIN: f64 = 0.25;

/// So many calls say how fast it is now.
const LATEST: usize = 100;

/// The mean of some buckets, and its variance.
fn mean(buckets: &[u8]) -> (f64, f64) {
    let (values, count) = (|| buckets.iter().copied().map(f64::from), buckets.len() as f64);
    let mean = values().sum::<f64>() / count;
    (mean, values().map(|value| (value - mean).powi(2)).sum::<f64>() / count.powi(2))
}

pub(super) fn is_getting_faster(method: &MethodTrial) -> bool {
    let all = &method.buckets_in_order;
    if all.len() < 4 {
        return false;
    }
    let (earlier, later) = all.split_at(all.len() / 2);
    let ((earlier, earlier_variance), (later, later_variance)) = (mean(earlier), mean(later));
    earlier - later > LEAST_GAIN.max((earlier_variance + later_variance).sqrt())
}

/// Whether it is too early to say so. `slow` of its [`latest`] calls were slow.
pub(super) fn is_too_early(method: &MethodTrial, slow: usize) -> bool {
    let are_some_fast = slow * 10 <= latest(method).len() * 9;
    let needed = if are_some_fast { TIMED_FOR_IF_SOME_ARE_FAST } else { TIMED_FOR };
    to_duration(method.timed_for).is_some_and(|time| time < needed)
}

/// The buckets of the latest calls.
pub(super) fn latest(method: &MethodTrial) -> &[u8] {
    let all = &method.buckets_in_order;
    &all[all.len().saturating_sub(LATEST)..]
}
