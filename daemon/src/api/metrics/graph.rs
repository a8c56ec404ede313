//! The metrics of who calls whom, and of the causes of trouble.

use wardkeep_proto::v1;
use wardkeep_report::{alarms::Diagnosis, names::short_name};
use wardkeep_server::{
    metrics::{Family, Value, metric},
    wire::to_duration,
};

use crate::api::metrics::{each, unless_too_many};

pub(super) fn families(fleet: &v1::Fleet) -> Vec<Family> {
    let wards = unless_too_many(&fleet.wards);
    let Diagnosis { graph, trail, reasons, .. } = Diagnosis::of(fleet);
    let mut calls = Vec::new();
    for ward in wards {
        let edges =
            graph.find(short_name(ward)).map_or(&[][..], |vertex| &graph.edges[graph.edges_from(vertex)]);
        for call in ward.dependencies.iter().flat_map(|it| &it.methods) {
            let edge = edges.iter().find(|edge| edge.calls.iter().any(|it| std::ptr::eq(*it, call)));
            let Some((edge, results)) = edge.zip(call.results.as_ref()) else { continue };
            let labels = vec![
                ("node", ward.node.clone()),
                ("ward", short_name(ward).to_owned()),
                ("dependency", graph.vertices[edge.to].name.clone()),
                ("method", wardkeep_proto::protocol::name(&results.name).into_owned()),
            ];
            calls.push((labels, (call, results)));
        }
    }
    let seconds = |time| to_duration(time).map(|time| Value::Gauge(time.as_secs_f64()));
    let flags = |is: &dyn Fn(usize) -> bool| {
        let vertices = graph
            .vertices
            .iter()
            .enumerate()
            .filter(|(index, it)| !wards.is_empty() && (!it.wards.is_empty() || is(*index)));
        Vec::from_iter(
            vertices.map(|(index, it)| (vec![("ward", it.name.clone())], Value::Gauge(f64::from(is(index))))),
        )
    };
    vec![
        metric("wardkeep_service_is_cause", "Whether the service is unwell, and no dependency explains that")
            .series(flags(&|vertex| reasons.contains_key(&vertex))),
        metric("wardkeep_service_is_affected", "Whether the service is unwell because a dependency is")
            .series(flags(&|vertex| trail.troubles[vertex].is_some() && !reasons.contains_key(&vertex))),
        metric("wardkeep_dependency_calls_total", "Calls that the ward has made to another service")
            .series(each(&calls, |(_, it)| Some(Value::Counter(it.calls_total as f64)))),
        metric(
            "wardkeep_dependency_call_failures_total",
            "Calls to another service that have failed, or were refused under overload",
        )
        .series(each(&calls, |(_, it)| Some(Value::Counter(it.failures_total as f64)))),
        metric("wardkeep_dependency_calls_waiting", "Calls to another service that wait for their reply")
            .series(each(&calls, |(call, _)| Some(Value::Gauge(call.waiting.into())))),
        metric(
            "wardkeep_dependency_call_p50_seconds",
            "Median latency of the latest calls to another service",
        )
        .series(each(&calls, |(_, it)| seconds(it.p50))),
        metric(
            "wardkeep_dependency_call_p99_seconds",
            "99th percentile of the latency of the latest calls to another service",
        )
        .series(each(&calls, |(_, it)| seconds(it.p99))),
    ]
}
