//! The metrics of what proxies have done for requests. A proxy serves its own, and the supervisor those of all.

use wardkeep_proto::v1::{Proxy, RequestTotals};

use super::{Family, Value, metric};

/// Each proxy has series of its own, because it counts from its own start.
pub fn families(proxies: &[Proxy]) -> Vec<Family> {
    let name = |proxy: &Proxy| ("proxy", format!("{}/{}", proxy.machine, proxy.address));
    let each = |count: fn(&RequestTotals) -> f64| {
        let all = proxies.iter().flat_map(|proxy| proxy.totals.iter().map(move |it| (proxy, it)));
        all.map(move |(proxy, it)| (vec![name(proxy), ("ward", it.ward.clone())], Value::Counter(count(it))))
    };
    vec![
        metric("wardkeep_requests_total", "Requests that have ended").series(each(|it| it.requests as f64)),
        metric("wardkeep_requests_failed_total", "Requests whose caller got a failure, after all attempts")
            .series(each(|it| it.failed as f64)),
        metric(
            "wardkeep_requests_refused_total",
            "Requests that wardkeep refused because of overload or a limit",
        )
        .series(each(|it| it.refused as f64)),
        metric("wardkeep_request_retries_total", "Attempts that a server got because another had failed")
            .series(each(|it| it.retries as f64)),
        metric("wardkeep_requests_saved_total", "Requests that a retry answered")
            .series(each(|it| it.saved_by_retry as f64)),
        metric("wardkeep_request_hedges_total", "Attempts that were sent because another was late")
            .series(each(|it| it.hedges as f64)),
        metric("wardkeep_request_hedges_won_total", "Requests that a hedge answered")
            .series(each(|it| it.hedges_won as f64)),
        metric(
            "wardkeep_request_extra_work_seconds_total",
            "Time of the attempts beyond one for each request, until they ended or were cancelled",
        )
        .series(each(|it| it.extra_work_seconds)),
        metric(
            "wardkeep_requests_would_have_hedged_total",
            "With --observe: requests for which a hedge was due",
        )
        .series(each(|it| it.would_have_hedged as f64)),
        metric(
            "wardkeep_requests_would_have_retried_total",
            "With --observe: requests that would have been retried",
        )
        .series(each(|it| it.would_have_retried as f64)),
        metric(
            "wardkeep_requests_would_have_limited_total",
            "With --observe: requests that the queue of the proxy would have refused",
        )
        .series(each(|it| it.would_have_limited as f64)),
        metric("wardkeep_access_log_lines_dropped_total", "Lines that the access log did not take")
            .series(proxies.iter().map(|it| (vec![name(it)], Value::Counter(it.access_log_dropped as f64)))),
    ]
}
