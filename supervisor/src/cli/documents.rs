//! The documents of `-o json`. Names are snake_case, times RFC 3339 in UTC, durations milliseconds, enums
//! lower-case. A field that does not apply is null, never absent.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use wardkeep_console::operator::error_text::source_line;
use wardkeep_proto::{protocol, v1};
use wardkeep_report::{
    format::{fraction_ms, millis, rfc3339, site, some},
    releases,
    words::{code_name, in_each_state, word},
};

/// A node: the fields of `wardkeep.v1.Node` and `NodeInfo`.
pub(crate) fn node(node: &v1::Node) -> Json {
    let info = node.info.clone().unwrap_or_default();
    json!({
        "name": info.name,
        "verdict": word(node.verdict()),
        "attending": node.attending,
        "draining": node.draining,
        "on_trial": info.on_trial,
        "machine": info.machine,
        "zone": info.zone,
        "labels": BTreeMap::from_iter(info.labels),
        "uri": info.uri,
        "pid": info.pid,
        "boot_id": info.boot_id,
        "version": info.version,
        "upgrades": info.upgrades.map(|upgrades| json!({
            "count": upgrades.count,
            "outcome": (upgrades.count > 0).then(|| word(upgrades.outcome())),
            "why": some(&upgrades.why),
            "program": upgrades.program,
        })),
        "started_at": rfc3339(info.started_at),
        "last_report_at": rfc3339(node.last_report_at),
        "leaked_threads": node.leaked_threads,
        "shortages": node.shortages.iter().flat_map(|it| &it.all).map(|it| json!({ "resource": word(it.resource()), "text": it.text })).collect::<Json>(),
        "launcher": node.launcher,
        "left": node.left,
        "away_since": rfc3339(node.away_since),
        "clock_ahead_ms": node.clock_ahead_ms,
        "conflict": node.conflict.as_ref().map(|other| json!({
            "machine": other.machine,
            "pid": other.pid,
            "at": rfc3339(other.at),
        })),
    })
}

/// A ward: the fields of `wardkeep.v1.Ward` and `WardSpec`.
pub(crate) fn ward(ward: &v1::Ward) -> Json {
    let spec = ward.spec.clone().unwrap_or_default();
    let mut document = json!({
        "node": ward.node,
        "ward": spec.name,
        "kind": word(spec.kind()),
        "group": spec.group,
        "state": word(ward.state()),
        "verdict": word(ward.verdict()),
        "incarnation": ward.incarnation,
        "started_at": rfc3339(ward.started_at),
        "restarts": ward.restarts,
        "recent_restarts": ward.recent_restarts,
        "last_error_id": some(&ward.last_error_id),
        "status": ward.status,
        "work_in_progress": ward.work_in_progress,
        "oldest_work_ms": millis(ward.oldest_work),
        "work_done": ward.work_done,
        "fenced_replies": ward.fenced_replies,
        "restart": word(spec.restart()),
        "services": spec.services,
        "safe": ([&spec.safe[..], &spec.safe_paths].concat()),
        "idempotent": spec.idempotent,
        "sent_once": spec.sent_once,
        "once": spec.once,
        "hosts": spec.hosts,
        "stall_timeout_ms": millis(spec.stall_timeout),
        "pulse_timeout_ms": millis(spec.pulse_timeout),
        "start_timeout_ms": millis(spec.start_timeout),
        "grace_ms": millis(spec.grace),
        "manual_start": spec.manual_start,
        "held": ward.held,
        "stalled_at": rfc3339(ward.stalled_at),
        "usage": ward.usage.as_ref().map(|usage| json!({
            "pid": usage.pid,
            "processes": usage.processes,
            "cpu_ms": millis(usage.cpu),
            "resident_bytes": usage.resident_bytes,
            "at": rfc3339(usage.at),
            "cpu_cores": usage.cpu_cores,
        })),
        "calls": ward.calls.as_ref().map(call_load),
        "copies": copies(ward),
        "blocked_requests": ward.blocked_requests.iter().map(|blocked| json!({
            "method": blocked.request.as_ref().map(|request| &request.method),
            "until": rfc3339(blocked.until),
            "why": blocked.why,
            "error_id": some(&blocked.error_id),
        })).collect::<Vec<_>>(),
        "memory_growth": ward.memory_growth.as_ref().map(|growth| json!({
            "bytes": growth.bytes,
            "over_ms": millis(growth.over),
        })),
    });
    // `json!` cannot take more fields at once.
    document["after"] = json!(spec.after);
    document["sticky"] = json!(spec.sticky);
    document["waits_for"] = json!(some(&ward.waits_for));
    document["retry"] = json!(ward.retry.as_ref().map(retry));
    document["results"] = json!(ward.results.as_ref().map(|results| json!({
        "all": results.all.as_ref().map(call_results),
        "methods": results.methods.iter().map(call_results).collect::<Json>(),
        "copies": results.copies.iter().map(call_results).collect::<Json>(),
    })));
    document
}

fn release(release: &v1::WardRelease) -> Json {
    let number = (release.number > 0).then_some(release.number);
    json!({ "number": number, "name": some(&release.name), "standing": word(release.standing()), "copies": release.copies })
}

/// The releases of a service: the fields of `wardkeep.v1.ServiceReleases`.
pub(crate) fn service_releases(service: &v1::ServiceReleases) -> Json {
    let releases = service.releases.iter().map(|it| {
        json!({
            "number": it.number,
            "name": some(&it.name),
            "state": word(it.state()),
            "since": rfc3339(it.since),
            "deploy": some(&it.deploy),
            "rejected_on": it.rejected_on,
        })
    });
    let on_trial = (service.on_trial > 0).then_some(service.on_trial);
    json!({ "ward": service.ward, "current": service.current, "on_trial": on_trial, "releases": releases.collect::<Json>() })
}

fn retry(retry: &v1::Retry) -> Json {
    json!({ "tries": retry.tries, "next_at": rfc3339(retry.next_at) })
}

/// The latest calls of a ward, a method or a copy: the fields of `wardkeep.v1.CallResults`.
pub(crate) fn call_results(results: &v1::CallResults) -> Json {
    json!({
        "name": some(&protocol::name(&results.name)),
        "calls": results.calls,
        "failures": results.failures,
        "cancelled": results.cancelled,
        "per_second": results.per_second,
        "p50_ms": results.p50.map(|time| fraction_ms(Some(time))),
        "p99_ms": results.p99.map(|time| fraction_ms(Some(time))),
        "failing_since": rfc3339(results.failing_since),
        "failure": results.failure.as_ref().map(|error| json!({ "id": error.id, "what": error.what })),
        "avoided": results.avoided,
        "usual_p50_ms": results.usual_p50.map(|time| fraction_ms(Some(time))),
    })
}

fn copies(ward: &v1::Ward) -> Option<Json> {
    let copies = ward.copies.as_ref()?;
    Some(json!({
        "wanted": copies.wanted,
        "ready": copies.ready,
        "problem": some(&copies.problem),
        "notice": some(&copies.notice),
        "processes": copies.processes.iter().map(|it| json!({ "copy": it.name, "pid": it.pid })).collect::<Json>(),
        "other_processes": copies.other_processes.iter().map(|it| json!({ "copy": it.name, "pid": it.pid, "doing": it.doing })).collect::<Json>(),
        "no_room": some(&copies.no_room),
        "replaced": copies.replaced,
        "containers": copies.containers.as_ref().map(|it| json!({ "tag": it.tag, "stopped": it.stopped })),
        "releases": releases::running(ward).map(release).collect::<Json>(),
    }))
}

/// The calls of a service: the fields of `wardkeep.v1.CallLoad`.
fn call_load(calls: &v1::CallLoad) -> Json {
    json!({
        "per_second": calls.per_second,
        "mean_duration_ms": fraction_ms(calls.mean_duration),
        "limit": (calls.limit > 0).then_some(calls.limit),
        "adaptive": calls.adaptive,
        "waiting": calls.waiting,
        "mean_wait_ms": fraction_ms(calls.mean_wait),
        "longest_wait_ms": fraction_ms(calls.longest_wait),
        "refused_share": calls.refused_share,
        "refused": calls.refused,
        "refused_why": some(&calls.refused_why),
        "refusing_since": rfc3339(calls.refusing_since),
        "tenants": calls.tenants.iter().map(|waiting| json!({
            "tenant": waiting.tenant,
            "waiting": waiting.waiting,
            "longest_wait_ms": fraction_ms(waiting.longest),
        })).collect::<Vec<_>>(),
    })
}

/// A line that a program printed: the fields of `wardkeep.v1.OutputLine`.
pub(crate) fn output_line(line: &v1::OutputLine) -> Json {
    json!({
        "sequence": line.sequence,
        "at": rfc3339(line.at),
        "incarnation": line.incarnation,
        "stream": word(line.stream()),
        "text": line.text,
        "cut": line.cut,
    })
}

/// A group: the fields of `wardkeep.v1.Group` and `GroupSpec`.
pub(crate) fn group(group: &v1::Group) -> Json {
    let spec = group.spec.clone().unwrap_or_default();
    json!({
        "name": spec.name,
        "strategy": word(spec.strategy()),
        "intensity": spec.intensity,
        "period_ms": millis(spec.period),
        "recent_restarts": group.recent_restarts,
        "gave_up": group.gave_up,
        "retry": group.retry.as_ref().map(retry),
        "members": group.members,
        "backoff_first_ms": millis(spec.backoff_first),
        "backoff_max_ms": millis(spec.backoff_max),
        "backoff_reset_ms": millis(spec.backoff_reset),
        "parent": some(&spec.parent),
        "restart": word(spec.restart()),
        "significant": spec.significant,
        "auto_shutdown": word(spec.auto_shutdown()),
        "escalate": word(spec.escalate()),
    })
}

/// The supervisor at this address: the fields of `wardkeep.v1.Supervisor`.
pub(crate) fn supervisor(address: &str, supervisor: &v1::Supervisor) -> Json {
    json!({
        "address": address,
        "machine": supervisor.machine,
        "version": supervisor.version,
        "epoch": supervisor.epoch,
        "started_at": rfc3339(supervisor.started_at),
        "last_event_sequence": supervisor.last_event_sequence,
        "history": history(supervisor),
        "leadership": supervisor.leadership.as_ref().map(leadership),
        "open_to": some(&supervisor.open_to),
        "jobs": in_each_state(&supervisor.job_queues).collect::<BTreeMap<_, _>>(),
    })
}

/// Supervisors that share a store: the fields of `wardkeep.v1.Leadership`.
fn leadership(it: &v1::Leadership) -> Json {
    let standby = |it: &v1::Standby| json!({ "address": it.address, "seen_at": rfc3339(it.seen_at), "missing": it.missing });
    json!({
        "store": it.store,
        "leader": it.leader,
        "since": rfc3339(it.since),
        "standbys": it.standbys.iter().map(standby).collect::<Json>(),
        "survives_primary": it.survives_primary,
        "synchronous_commit": it.synchronous_commit,
        "synchronous_standby_names": it.synchronous_standby_names,
    })
}

/// State of the history: the fields of `wardkeep.v1.History`.
pub(crate) fn history(supervisor: &v1::Supervisor) -> Json {
    let history = supervisor.history.clone().unwrap_or_default();
    json!({
        "durable": history.durable,
        "path": some(&history.path),
        "bytes": history.bytes,
        "max_bytes": history.max_bytes,
        "not_written_since": rfc3339(history.not_written_since),
        "not_written_why": some(&history.not_written_why),
        "dropped": history.dropped,
    })
}

/// An event: the fields of `wardkeep.v1.Event`.
pub(crate) fn event(event: &v1::Event) -> Json {
    json!({
        "sequence": event.sequence,
        "at": rfc3339(event.at),
        "kind": word(event.kind()),
        "node": some(&event.node),
        "ward": some(&event.ward),
        "incarnation": Some(event.incarnation).filter(|incarnation| *incarnation > 0),
        "verdict": (event.verdict != 0).then(|| word(event.verdict())),
        "text": event.text,
        "actor": some(&event.actor),
        "epoch": event.epoch,
        "traceparent": some(&event.traceparent),
        "error": event.error.as_ref().map(|error| json!({
            "id": error.id,
            "occurred_at": rfc3339(error.occurred_at),
            "machine": error.machine,
            "domain": error.domain,
            "kind": error.kind,
            "what": error.what,
            "user_message": error.user_message,
            "group_hash": error.group_hash,
            "malformed": error.malformed,
        })),
        "group": some(&event.group),
        "evidence": event.evidence.as_ref().map(|evidence| json!({
            "last_pulse_ms": millis(evidence.last_pulse),
            "oldest_work_ms": millis(evidence.oldest_work),
            "last_report_ms": millis(evidence.last_report),
        })),
        "decision": event.decision.as_ref().map(|decision| json!({
            "recent": decision.recent,
            "intensity": decision.intensity,
            "period_ms": millis(decision.period),
            "delay_ms": millis(decision.delay),
            "gave_up": decision.gave_up,
        })),
        "boot_id": some(&event.boot_id),
    })
}

/// Errors with the same cause: the fields of `wardkeep.v1.ErrorGroup`.
pub(crate) fn error_group(group: &v1::ErrorGroup) -> Json {
    let site = |it: &v1::ErrorSite| {
        json!({
            "site": source_line(it),
            "count": it.count,
            "last_at": rfc3339(it.last_at),
            "last_id": it.last_id,
            "last_what": it.last_what,
        })
    };
    json!({
        "group_hash": group.group_hash,
        "kind": format!("{}/{}", group.domain, group.kind),
        "malformed": group.malformed,
        "count": group.count,
        "first_at": rfc3339(group.first_at),
        "last_at": rfc3339(group.last_at),
        "last_id": group.last_id,
        "last_what": group.last_what,
        "places": group.places,
        "sites": Vec::from_iter(group.sites.iter().map(site)),
    })
}

/// One error: the fields of `wardkeep.v1.Error`.
pub(crate) fn error(error: &v1::Error) -> Json {
    json!({
        "id": error.id,
        "occurred_at": rfc3339(error.occurred_at),
        "user_message": error.user_message,
        "what": error.what,
        "domain": error.domain,
        "kind": error.kind,
        "code": code_name(error.code),
        "malformed": error.malformed,
        "retry_after_ms": error.transitory.then(|| millis(error.retry_delay).unwrap_or(0)),
        "machine": error.machine,
        "node": error.node,
        "ward": error.ward,
        "incarnation": error.incarnation,
        "group_hash": error.group_hash,
        "exact_hash": error.exact_hash,
        "help_url": some(&error.help_url),
        "request_id": error.request_id,
        "trace_id": error.trace_id,
        "causes": error.causes.iter().map(|cause| cause.what.as_str()).collect::<Json>(),
        "output": error.output,
        "copy": (error.copy > 0).then_some(error.copy),
        "activities": activities(error),
        "hops": error.hops.iter().map(hop).collect::<Json>(),
        "related_ids": error.related_ids,
        "failed_call": error.failed_call.as_ref().map(|call| json!({
            "method": protocol::full_name(&call.method),
            "error_id": some(&call.error_id),
            "likely": call.likely,
        })),
        "truncated": error.truncated,
    })
}

/// What a ward was doing when it stalled.
pub(crate) fn activities(error: &v1::Error) -> Json {
    error.activities.iter().map(|it| json!({ "what": it.what, "lines": it.lines })).collect()
}

/// One machine's part of the stack of an error: the fields of `wardkeep.v1.Hop`.
fn hop(hop: &v1::Hop) -> Json {
    json!({
        "machine": hop.machine,
        "node": hop.node,
        "ward": hop.ward,
        "incarnation": hop.incarnation,
        "method": protocol::full_name(&hop.method),
        "entered_at": rfc3339(hop.entered_at),
        "sites": hop.sites.iter().map(site).collect::<Json>(),
        "build_id": hop.build_id,
        // Addresses in the file with this build ID, as `addr2line` takes them.
        "frames": hop.frames.iter().map(|frame| format!("{frame:#x}")).collect::<Json>(),
        // The function at each address, if the node could name it.
        "functions": hop.functions,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enums_times_and_durations_are_readable() {
        let spec = v1::GroupSpec {
            strategy: v1::Strategy::OneForOne.into(),
            period: Some(wardkeep_proto::duration(std::time::Duration::from_millis(5_250))),
            ..Default::default()
        };
        let group = group(&v1::Group { spec: Some(spec), ..Default::default() });
        assert_eq!((&group["strategy"], &group["period_ms"]), (&json!("one_for_one"), &json!(5_250)));
        let at = prost_types::Timestamp { seconds: 0, nanos: 1_000_000 };
        assert_eq!(rfc3339(Some(at)).as_deref(), Some("1970-01-01T00:00:00.001Z"));
        assert_eq!(millis(Some(prost_types::Duration { seconds: -3, nanos: 0 })), Some(0));
        let ward = ward(&v1::Ward { verdict: 4, state: 99, ..Default::default() });
        assert_eq!((&ward["verdict"], &ward["state"]), (&json!("runtime_stalled"), &json!("unknown")));
    }

    #[test]
    fn enum_values_have_the_names_of_the_protocol() {
        let kinds = (1..).map_while(|number| v1::EventKind::try_from(number).ok());
        for kind in kinds {
            assert_eq!(format!("EVENT_KIND_{}", word(kind).to_uppercase()), kind.as_str_name());
        }
    }

    #[test]
    fn fields_of_events_that_do_not_apply_are_null() {
        let json = event(&v1::Event::default());
        assert!(json["ward"].is_null() && json["incarnation"].is_null() && json["error"].is_null());
        assert_eq!(json["kind"], "unknown");
    }
}
