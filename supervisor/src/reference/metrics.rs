//! docs/reference/metrics.md, from the metrics of an example fleet and of an example proxy.

use std::collections::BTreeSet;

use wardkeep_server::metrics::{Family, Value};

use super::{check_page, code, markdown, table};

const INTRODUCTION: &str = "\
# Metrics

This page lists every metric of the supervisor and the proxy. [Metrics, logs and traces](../guides/metrics.md) tells you how to scrape them.

* A gauge whose meaning begins with *whether* is 1 or 0.
* Counters start from 0 with the supervisor, and those of wards with their node. `wardkeep_events_total` is never reset. Something that has not happened yet is 0, not absent.
* A missing node keeps its series until it returns or is forgotten, even if the supervisor restarts. A node that left on purpose is only counted in `wardkeep_nodes`, so it triggers no alerts.
* There are series for each ward and group up to 10,000 of them. Beyond that, there are only the totals by kind and state.
* Nodes have no port for metrics. The supervisor exports the [results of calls](../guides/results.md) that they report, for each ward that has had calls.
";

const OF_PROXY: &str = "
## The proxy

[`wardkeep proxy`](../guides/proxy.md) serves these at its own `--http-listen` address, with those of its own [requests](#requests).
";

/// deploy/obs/collector.yaml defines these.
const OF_SPANS: &str = "
## From traces

If you [export traces](../guides/metrics.md#logs-and-traces), the `spanmetrics` connector in `deploy/obs/collector.yaml` makes these metrics from them.
Their labels are `service_name`, `span_name` (the method), `span_kind`, `status_code` and `ward`.

| metric | type | meaning |
|---|---|---|
| `wardkeep_span_calls_total` | counter | With `SPAN_KIND_SERVER`: calls to wards. With `SPAN_KIND_CLIENT`: attempts. |
| `wardkeep_span_duration_seconds` | histogram | Their duration. |
";

/// Headings, and how the names of their metrics go on after `wardkeep_`. A metric is under the last heading
/// that matches, or else under the first.
const TOPICS: [(&str, &[&str]); 10] = [
    ("The supervisor", &[]),
    ("Nodes", &["node"]),
    ("Wards and groups", &["ward", "group"]),
    ("Calls", &["ward_call", "ward_failing", "ward_longest_wait", "ward_tenant"]),
    ("Requests", &["request", "access_log"]),
    ("Dependencies", &["dependency", "service"]),
    (
        "What the steward decides",
        &["verdict", "restart", "escalation", "detection", "heal", "steward", "stale"],
    ),
    ("Errors", &["error", "denied"]),
    ("Jobs", &["job"]),
    ("The history", &["history", "events"]),
];

/// Labels with a fixed set of values. The examples have a series for each value.
const FIXED_LABELS: [&str; 6] = ["kind", "malformed", "of", "state", "to", "verdict"];

fn topic(family: &Family) -> &'static str {
    let name = family.name.trim_start_matches("wardkeep_");
    let topic = TOPICS.iter().rfind(|(_, starts)| starts.iter().any(|start| name.starts_with(start)));
    topic.unwrap_or(&TOPICS[0]).0
}

fn table_of_metrics<'a>(families: impl Iterator<Item = &'a Family>) -> String {
    table(["metric", "type", "labels", "meaning"], &Vec::from_iter(families.map(row)))
}

fn row(family: &Family) -> [String; 4] {
    let Some((labels, value)) = family.series.first() else {
        panic!("give {} a series in `example`, to show its type and labels", family.name);
    };
    let kind = match value {
        Value::Counter(_) => "counter",
        Value::Gauge(_) => "gauge",
        Value::Histogram(_) => "histogram",
    };
    let labels: Vec<_> = labels.iter().map(|(name, _)| label(family, name)).collect();
    [code(family.name), kind.to_owned(), labels.join(", "), markdown(family.help) + "."]
}

fn label(family: &Family, name: &str) -> String {
    if !FIXED_LABELS.contains(&name) {
        return code(name);
    }
    let labels = family.series.iter().flat_map(|(labels, _)| labels);
    let values: BTreeSet<_> = labels.filter(|(key, _)| *key == name).map(|(_, value)| code(value)).collect();
    format!("`{name}` ({})", Vec::from_iter(values).join(", "))
}

#[test]
fn the_reference_of_metrics_is_up_to_date() {
    let of_supervisor = wardkeep_daemon::testing::example_metrics();
    let mut text = INTRODUCTION.to_owned();
    for (heading, _) in TOPICS {
        text += &format!("\n## {heading}\n");
        text += &table_of_metrics(of_supervisor.iter().filter(|family| topic(family) == heading));
    }
    text += OF_PROXY;
    text += &table_of_metrics(wardkeep_proxy::metrics::example().iter());
    text += OF_SPANS;
    check_page("metrics.md", &text);
}
