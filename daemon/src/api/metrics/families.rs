//! Makes metrics of what was measured. Pure. docs/reference/metrics.md is generated from the help texts.
//!
//! Wards and nodes have series of their own only for what is looked up one by one. If there are more than
//! [`super::MAX_WARD_SERIES`] wards, none of them has any. The counts by kind and state are always there.

use std::{collections::BTreeMap, time::Duration};

use wardkeep_proto::{
    date,
    v1::{self, Verdict, WardKind, WardState},
};
use wardkeep_report::{
    services::services,
    words::{job_state, word},
};
use wardkeep_server::metrics::{Family, Labels, Value, dropped_log_lines, metric, requests};

use crate::{
    api::metrics::{each, process::Process, unless_too_many},
    fleet::{
        messages::Measured,
        tally::{Counts, Histograms},
    },
    jobs::JobStats,
};

fn counts<const L: usize>(keys: [&'static str; L], counts: &Counts<L>) -> Vec<(Labels, Value)> {
    let labels = |values: &[&'static str; L]| keys.into_iter().zip(values.map(str::to_owned)).collect();
    counts.iter().map(|(values, count)| (labels(values), Value::Counter(*count as f64))).collect()
}

fn histograms(key: &'static str, histograms: &Histograms) -> Vec<(Labels, Value)> {
    let labels = |value: &str| vec![(key, value.to_owned())];
    histograms.iter().map(|(value, it)| (labels(value), Value::Histogram(it.clone()))).collect()
}

/// All metrics.
pub(crate) fn families(measured: &Measured, process: Option<&Process>) -> Vec<Family> {
    let mut all = supervisor(measured);
    all.extend(steward(measured));
    all.extend(nodes(&measured.fleet));
    all.extend(wards(&measured.fleet));
    all.extend(results(&measured.fleet));
    all.extend(super::graph::families(&measured.fleet));
    all.extend(requests::families(&measured.fleet.proxies));
    all.extend(groups(&measured.fleet));
    all.extend(errors(measured));
    all.extend(history(measured));
    all.extend(jobs(measured));
    all.extend(process.into_iter().flat_map(own_process));
    all
}

/// The metrics of a supervisor that does not lead.
pub(crate) fn of_standby(process: Option<&Process>) -> Vec<Family> {
    [leader(false)].into_iter().chain(process.into_iter().flat_map(own_process)).collect()
}

fn leader(leads: bool) -> Family {
    metric(
        "wardkeep_leader",
        "Whether this supervisor leads. A standby has only this metric and those of its process",
    )
    .gauge(flag(leads))
}

fn flag(is: bool) -> f64 {
    f64::from(u8::from(is))
}

fn gauge(value: f64) -> Option<Value> {
    Some(Value::Gauge(value))
}

fn supervisor(measured: &Measured) -> Vec<Family> {
    let supervisor = measured.fleet.supervisor.clone().unwrap_or_default();
    vec![
        metric("wardkeep_build_info", "Version of the supervisor; the value is always 1")
            .series([(vec![("version", supervisor.version)], Value::Gauge(1.0))]),
        leader(true),
        metric("wardkeep_epoch", "Epoch of the supervisor; nodes refuse commands with a lower one")
            .gauge(supervisor.epoch as f64),
        metric("wardkeep_sessions", "Connected nodes").gauge(measured.sessions as f64),
        metric("wardkeep_directory_watchers", "Clients that watch the directory")
            .gauge(measured.watchers as f64),
    ]
}

fn steward(measured: &Measured) -> Vec<Family> {
    let tally = &measured.tally;
    vec![
        metric("wardkeep_verdicts_total", "Failures of nodes and wards that were detected")
            .series(counts(["of", "verdict"], &tally.verdicts)),
        metric(
            "wardkeep_restarts_total",
            "Restarts that were decided. Reasons for a ward: crashed, stalled, ended, failing, operator. \
             For a group: member_failed. For a node: group_gave_up, leaked_threads, launched, operator",
        )
        .series(counts(["of", "reason"], &tally.restarts)),
        metric("wardkeep_escalations_total", "Groups and single wards that gave up, by what follows")
            .series(counts(["to"], &tally.escalations)),
        metric(
            "wardkeep_detection_seconds",
            "Time from the last sign of life, or the start of the work, to the verdict. It includes the \
             timeout",
        )
        .series(histograms("verdict", &tally.detection)),
        metric(
            "wardkeep_heal_seconds",
            "Time from the first sign of a failure until the node or ward runs again. Repairs by \
             operators do not count",
        )
        .series(histograms("of", &tally.healing)),
        metric("wardkeep_steward_doubts_total", "Times the steward doubted its own view and waited longer")
            .counter(tally.doubts),
        metric(
            "wardkeep_restart_budget_spent_total",
            "Times restarts had to wait for the fleet's restart budget",
        )
        .counter(tally.budget_spent),
        metric(
            "wardkeep_stale_messages_total",
            "Messages about older boots or incarnations, which were dropped",
        )
        .counter(tally.stale),
        metric("wardkeep_steward_lateness_seconds", "How late the supervisor's loop handled its timers")
            .histogram(&measured.lateness),
    ]
}

fn nodes(fleet: &v1::Fleet) -> Vec<Family> {
    let mut states = BTreeMap::from(NODE_STATES.map(|state| (state, 0)));
    for node in &fleet.nodes {
        *states.entry(state_of_node(node)).or_default() += 1;
    }
    let states = states
        .into_iter()
        .map(|(state, count)| (vec![("state", state.to_owned())], Value::Gauge(count as f64)));
    // A node that left on purpose needs no monitoring.
    let here = fleet.nodes.iter().filter(|node| !node.left);
    let labeled = here.filter_map(|node| Some((vec![("node", node.info.as_ref()?.name.clone())], node)));
    let nodes = Vec::from_iter(labeled);
    #[expect(clippy::cast_precision_loss, reason = "exact to a millisecond for any realistic difference")]
    let ahead = each(&nodes, |node| gauge(node.clock_ahead_ms as f64 / 1e3));
    let info = nodes.iter().filter_map(|(_, node)| node.info.as_ref()).map(|info| {
        let labels = vec![
            ("node", info.name.clone()),
            ("machine", info.machine.clone()),
            ("zone", info.zone.clone()),
            ("version", info.version.clone()),
        ];
        (labels, Value::Gauge(1.0))
    });
    vec![
        metric("wardkeep_nodes", "Nodes by state. An unreachable node is connected, but silent")
            .series(states),
        metric("wardkeep_node_up", "Whether the node is connected and healthy, draining or not")
            .series(each(&nodes, |node| gauge(flag(matches!(state_of_node(node), "healthy" | "draining"))))),
        metric("wardkeep_node_leaked_threads", "Threads of the node that are blocked by abandoned wards")
            .series(each(&nodes, |node| gauge(f64::from(node.leaked_threads)))),
        metric(
            "wardkeep_node_clock_ahead_seconds",
            "How far the node's clock is ahead of the supervisor's; 0 if less than a second",
        )
        .series(ahead),
        metric(
            "wardkeep_node_name_conflict",
            "Whether another process was refused the node's name in the last 5 minutes",
        )
        .series(each(&nodes, |node| gauge(flag(node.conflict.is_some())))),
        metric("wardkeep_node_info", "Description of the node; the value is always 1").series(info),
        metric(
            "wardkeep_node_start_time_seconds",
            "When the node's process started, in seconds since 1970. It changes with each restart",
        )
        .series(each(&nodes, |node| gauge(seconds_since_1970(node.info.as_ref()?.started_at.as_ref()?)))),
    ]
}

fn wards(fleet: &v1::Fleet) -> Vec<Family> {
    let every_state = || (1..).map_while(|number| WardState::try_from(number).ok());
    let labels = |kind: WardKind, state: WardState| [word(kind), word(state)];
    let none = KINDS.iter().flat_map(|kind| every_state().map(|state| (labels(*kind, state), 0)));
    let mut states: BTreeMap<_, u64> = none.collect();
    for ward in &fleet.wards {
        let kind = ward.spec.as_ref().map(v1::WardSpec::kind).filter(|kind| KINDS.contains(kind));
        let state = Some(ward.state()).filter(|state| *state != WardState::Unspecified);
        let labels = labels(kind.unwrap_or(WardKind::Service), state.unwrap_or(WardState::Unknown));
        *states.entry(labels).or_default() += 1;
    }
    let states = states
        .into_iter()
        .map(|([kind, state], count)| (vec![("kind", kind), ("state", state)], Value::Gauge(count as f64)));
    let wards = Vec::from_iter(unless_too_many(&fleet.wards).iter().filter_map(|ward| {
        Some((vec![("node", ward.node.clone()), ("ward", ward.spec.as_ref()?.name.clone())], ward))
    }));
    let count = |count: u64| Some(Value::Counter(count as f64));
    let is_up = |ward: &v1::Ward| ward.state() == WardState::Running && ward.verdict() == Verdict::Healthy;
    let gave_up = |ward: &v1::Ward| ward.state() == WardState::Quarantined || ward.retry.is_some();
    vec![
        metric("wardkeep_wards", "Wards by kind and state").series(states),
        metric("wardkeep_ward_up", "Whether the ward is running and healthy")
            .series(each(&wards, |ward| gauge(flag(is_up(ward))))),
        metric(
            "wardkeep_ward_gave_up",
            "Whether the ward is quarantined, or is being tried after a quarantine",
        )
        .series(each(&wards, |ward| gauge(flag(gave_up(ward))))),
        metric("wardkeep_ward_incarnation", "Incarnation of the ward")
            .series(each(&wards, |ward| gauge(ward.incarnation as f64))),
        metric("wardkeep_ward_restarts_total", "Restarts of the ward by a steward, not by operators")
            .series(each(&wards, |ward| count(ward.restarts))),
        metric(
            "wardkeep_ward_copies_replaced_total",
            "Copies that have failed, were outliers or were recycled",
        )
        .series(each(&wards, |ward| count(ward.copies.as_ref()?.replaced))),
        metric(
            "wardkeep_ward_would_have_replaced_total",
            "With --observe: copies that would have been replaced",
        )
        .series(each(&wards, |ward| count(ward.copies.as_ref()?.would_have_replaced))),
        metric(
            "wardkeep_ward_would_have_limited_total",
            "With --observe: calls that the node would have queued or refused",
        )
        .series(each(&wards, |ward| count(ward.results.as_ref()?.would_have_limited))),
        metric("wardkeep_ward_work_in_progress", "Units of work in progress")
            .series(each(&wards, |ward| gauge(ward.work_in_progress as f64))),
        metric(
            "wardkeep_ward_oldest_work_seconds",
            "Age of the oldest unit of work in progress; 0 if there is none",
        )
        .series(each(&wards, |ward| gauge(seconds(ward.oldest_work.as_ref())))),
        metric("wardkeep_ward_work_done_total", "Units of work that the ward's incarnation has finished")
            .series(each(&wards, |ward| count(ward.work_done))),
        metric("wardkeep_ward_calls_waiting", "Calls that wait until a service ward has room for them")
            .series(each(&wards, |ward| gauge(f64::from(ward.calls.as_ref()?.waiting)))),
        metric(
            "wardkeep_ward_longest_wait_seconds",
            "Longest wait of a call at a service ward in the last seconds",
        )
        .series(each(&wards, |ward| gauge(seconds(ward.calls.as_ref()?.longest_wait.as_ref())))),
        metric(
            "wardkeep_ward_tenant_longest_wait_seconds",
            "How long the oldest waiting call of a tenant has waited at a service ward. Only for the five \
             tenants that have waited longest",
        )
        .series(unless_too_many(&fleet.wards).iter().flat_map(tenant_waits)),
        metric(
            "wardkeep_ward_call_limit",
            "Most calls that a service ward works on at a time; 0 if there is no limit",
        )
        .series(each(&wards, |ward| gauge(f64::from(ward.calls.as_ref()?.limit)))),
        metric(
            "wardkeep_ward_calls_refused_total",
            "Calls that this incarnation of a service ward has refused because it was overloaded",
        )
        .series(each(&wards, |ward| count(ward.calls.as_ref()?.refused))),
        metric(
            "wardkeep_ward_fenced_replies_total",
            "Late replies of abandoned incarnations, which were dropped",
        )
        .series(each(&wards, |ward| count(ward.fenced_replies))),
        metric(
            "wardkeep_ward_resident_memory_bytes",
            "Resident memory of a process ward and the processes it started",
        )
        .series(each(&wards, |ward| gauge(ward.usage.as_ref()?.resident_bytes as f64))),
        metric("wardkeep_ward_cpu_seconds_total", "CPU time of a process ward and the processes it started")
            .series(each(&wards, |ward| Some(Value::Counter(seconds(ward.usage.as_ref()?.cpu.as_ref()))))),
    ]
}

fn results(fleet: &v1::Fleet) -> Vec<Family> {
    let services = services(unless_too_many(&fleet.wards));
    let (mut failing, mut methods) = (Vec::new(), Vec::new());
    for service in &services {
        let bad = service.failing();
        for ward in &service.wards {
            let labels = vec![("node", ward.node.clone()), ("ward", service.name.to_owned())];
            for it in ward.results.iter().flat_map(|results| &results.methods) {
                let mut labels = labels.clone();
                labels.push(("method", wardkeep_proto::protocol::name(&it.name).into_owned()));
                methods.push((labels, it));
            }
            failing.push((labels, Value::Gauge(flag(bad.iter().any(|(it, _)| it.node == ward.node)))));
        }
    }
    vec![
        metric("wardkeep_ward_failing", "Whether the ward fails more of its calls than it may")
            .series(failing),
        metric(
            "wardkeep_ward_calls_total",
            "Calls that the ward has answered or failed. For HTTP, the method is the route. An empty \
             method stands for those beyond the first 32",
        )
        .series(each(&methods, |it| Some(Value::Counter(it.calls_total as f64)))),
        metric("wardkeep_ward_call_failures_total", "Calls that have failed by the ward's fault")
            .series(each(&methods, |it| Some(Value::Counter(it.failures_total as f64)))),
        metric("wardkeep_ward_call_p50_seconds", "Median latency of the latest calls")
            .series(each(&methods, |it| gauge(seconds(Some(it.p50.as_ref()?))))),
        metric("wardkeep_ward_call_p99_seconds", "99th percentile of the latency of the latest calls")
            .series(each(&methods, |it| gauge(seconds(Some(it.p99.as_ref()?))))),
    ]
}

fn groups(fleet: &v1::Fleet) -> Vec<Family> {
    let groups = unless_too_many(&fleet.groups).iter();
    let labeled = groups.filter_map(|it| Some((vec![("group", it.spec.as_ref()?.name.clone())], it)));
    let groups = Vec::from_iter(labeled);
    vec![
        metric("wardkeep_group_recent_restarts", "Restarts of the group within its period")
            .series(each(&groups, |group| gauge(f64::from(group.recent_restarts)))),
        metric("wardkeep_group_intensity", "Restarts that the group may have within its period")
            .series(each(&groups, |group| gauge(f64::from(group.spec.as_ref()?.intensity)))),
        metric("wardkeep_group_gave_up", "Whether the group gave up and has not recovered since")
            .series(each(&groups, |group| gauge(flag(group.gave_up || group.retry.is_some())))),
    ]
}

fn errors(measured: &Measured) -> Vec<Family> {
    let totals = measured.errors;
    let count = |malformed: &str, count: u64| {
        (vec![("malformed", malformed.to_owned())], Value::Counter(count as f64))
    };
    let well_formed = totals.seen.saturating_sub(totals.malformed);
    vec![
        metric("wardkeep_errors_total", "Errors of nodes and of the supervisor. A malformed one is a bug")
            .series([count("false", well_formed), count("true", totals.malformed)]),
        metric(
            "wardkeep_denied_calls_total",
            "Calls that nodes and the supervisor denied, because their callers were not allowed to make \
             them",
        )
        .counter(totals.denied),
        metric(
            "wardkeep_error_groups",
            "Different failures among the errors that are known now, at most 1,000",
        )
        .gauge(totals.groups as f64),
        metric("wardkeep_errors_dropped_total", "Errors that were counted, but whose record was not sent")
            .counter(totals.dropped),
    ]
}

/// A ward reports only the few tenants that have waited longest, so callers cannot make many series at a time.
fn tenant_waits(ward: &v1::Ward) -> impl Iterator<Item = (Labels, Value)> {
    ward.calls.iter().flat_map(|calls| &calls.tenants).filter_map(|wait| {
        let name = ward.spec.as_ref()?.name.clone();
        let labels = vec![("node", ward.node.clone()), ("ward", name), ("tenant", wait.tenant.clone())];
        Some((labels, Value::Gauge(seconds(wait.longest.as_ref()))))
    })
}

fn jobs(measured: &Measured) -> Vec<Family> {
    let JobStats { queues, waits } = &measured.jobs;
    let name = |queue: &v1::JobQueue| ("queue", queue.name.clone());
    let counts = queues.iter().flat_map(|queue| {
        queue.counts.iter().map(move |count| {
            let state = job_state(count.state()).to_owned();
            let labels = vec![name(queue), ("service", count.service.clone()), ("state", state)];
            (labels, Value::Gauge(count.jobs as f64))
        })
    });
    let oldest = queues.iter().filter_map(|queue| {
        let since = date(queue.waiting_since)?.timestamp_millis() as f64 / 1e3;
        Some((vec![name(queue)], Value::Gauge(since)))
    });
    let mut all = vec![
        metric("wardkeep_jobs", "Stored jobs").series(counts),
        metric(
            "wardkeep_job_oldest_timestamp_seconds",
            "When the job that has waited longest became due, in seconds since 1970; absent if none waits",
        )
        .series(oldest),
    ];
    let wait = |waits| {
        metric("wardkeep_job_wait_seconds", "How long jobs waited after they became due").histogram(waits)
    };
    all.extend(waits.as_ref().map(wait));
    all
}

fn history(measured: &Measured) -> Vec<Family> {
    let supervisor = measured.fleet.supervisor.clone().unwrap_or_default();
    let history = supervisor.history.unwrap_or_default();
    vec![
        metric("wardkeep_events_total", "Events ever recorded in the history, also by earlier supervisors")
            .counter(supervisor.last_event_sequence),
        metric("wardkeep_history_bytes", "Size of the history").gauge(history.bytes as f64),
        metric("wardkeep_history_max_bytes", "Maximum size of the history").gauge(history.max_bytes as f64),
        metric("wardkeep_history_waiting_events", "Events and errors that wait to be written to the history")
            .gauge(measured.waiting as f64),
        metric(
            "wardkeep_history_failing",
            "Whether the history cannot be written, or its file is gone; the supervisor then works from \
             memory",
        )
        .gauge(flag(history.not_written_since.is_some())),
        metric(
            "wardkeep_history_dropped_events_total",
            "Events and errors that could not be written to the history",
        )
        .counter(history.dropped),
        metric(
            "wardkeep_history_write_seconds",
            "Time from a decision until it is written, or carried out from memory if the disk fails",
        )
        .histogram(&measured.writes),
    ]
}

fn own_process(process: &Process) -> Vec<Family> {
    let cpu = Value::Counter(process.cpu.as_secs_f64());
    vec![
        metric("process_cpu_seconds_total", "User and system CPU time of the supervisor")
            .series([(Vec::new(), cpu)]),
        metric("process_resident_memory_bytes", "Resident memory of the supervisor")
            .gauge(process.resident as f64),
        metric("process_open_fds", "Open file descriptors of the supervisor").gauge(process.open_fds as f64),
        metric("process_max_fds", "Maximum number of open file descriptors").gauge(process.max_fds as f64),
        metric("process_threads", "Threads of the supervisor").gauge(process.threads as f64),
        metric("process_start_time_seconds", "When the supervisor started, in seconds since 1970")
            .gauge(process.started_at),
        dropped_log_lines(process.dropped_log_lines),
    ]
}

fn seconds(of: Option<&prost_types::Duration>) -> f64 {
    of.and_then(|it| Duration::try_from(*it).ok()).unwrap_or_default().as_secs_f64()
}

#[expect(clippy::cast_precision_loss, reason = "exact to a microsecond")]
fn seconds_since_1970(at: &prost_types::Timestamp) -> f64 {
    at.seconds as f64 + f64::from(at.nanos) / 1e9
}

const NODE_STATES: [&str; 6] = ["draining", "healthy", "left", "missing", "runtime_stalled", "unreachable"];

fn state_of_node(node: &v1::Node) -> &'static str {
    match node.verdict() {
        _ if node.left => "left",
        _ if !node.attending => "missing",
        Verdict::Unreachable => "unreachable",
        Verdict::RuntimeStalled => "runtime_stalled",
        _ if node.draining => "draining",
        _ => "healthy",
    }
}

const KINDS: [WardKind; 3] = [WardKind::Service, WardKind::Task, WardKind::Process];

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use wardkeep_server::metrics::text::{Format, text};

    use super::*;
    use crate::api::metrics::{
        MAX_WARD_SERIES,
        example::{PROCESS, example, measured, ward},
    };

    fn rendered(format: Format) -> String {
        text(families(&measured(), Some(&PROCESS)), format).unwrap()
    }

    #[test]
    fn a_snapshot_becomes_metrics() {
        let text = rendered(Format::Prometheus);
        for line in [
            "# TYPE wardkeep_nodes gauge",
            "wardkeep_build_info{version=\"0.1.0\"} 1.0",
            "wardkeep_epoch 7.0",
            "wardkeep_nodes{state=\"healthy\"} 1.0",
            "wardkeep_nodes{state=\"missing\"} 1.0",
            "wardkeep_nodes{state=\"left\"} 1.0",
            "wardkeep_nodes{state=\"draining\"} 0.0",
            "wardkeep_node_up{node=\"a\"} 1.0",
            "wardkeep_node_up{node=\"b\"} 0.0",
            "wardkeep_node_info{node=\"a\",machine=\"\",zone=\"a \\\"zone\\\"\\n\",version=\"\"} 1.0",
            "wardkeep_wards{kind=\"service\",state=\"running\"} 1.0",
            "wardkeep_wards{kind=\"process\",state=\"backoff\"} 1.0",
            "wardkeep_wards{kind=\"task\",state=\"quarantined\"} 0.0",
            "wardkeep_ward_up{node=\"a\",ward=\"search\"} 1.0",
            "wardkeep_ward_up{node=\"b\",ward=\"solver\"} 0.0",
            "wardkeep_ward_oldest_work_seconds{node=\"a\",ward=\"search\"} 1.5",
            "wardkeep_ward_tenant_longest_wait_seconds{node=\"a\",ward=\"search\",tenant=\"acme\"} 0.25",
            "# TYPE wardkeep_ward_restarts_total counter",
            "wardkeep_ward_restarts_total{node=\"a\",ward=\"search\"} 2.0",
            "wardkeep_ward_cpu_seconds_total{node=\"b\",ward=\"solver\"} 2.5",
            "wardkeep_ward_resident_memory_bytes{node=\"b\",ward=\"solver\"} 4096.0",
            "wardkeep_group_recent_restarts{group=\"g\"} 2.0",
            "wardkeep_restarts_total{of=\"ward\",reason=\"stalled\"} 0.0",
            "wardkeep_errors_total{malformed=\"false\"} 9.0",
            "wardkeep_errors_total{malformed=\"true\"} 1.0",
            "wardkeep_history_failing 1.0",
            "wardkeep_events_total 99.0",
            "# TYPE wardkeep_steward_lateness_seconds histogram",
            "wardkeep_steward_lateness_seconds_bucket{le=\"0.001\"} 0",
            "wardkeep_steward_lateness_seconds_bucket{le=\"0.0025\"} 1",
            "wardkeep_steward_lateness_seconds_bucket{le=\"+Inf\"} 1",
            "wardkeep_steward_lateness_seconds_count 1",
            "process_start_time_seconds 1700000000.5",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\nis not in\n{text}");
        }
        assert!(!text.contains("resident_memory_bytes{node=\"a\""), "that ward is not a program");
        assert!(!text.contains("{node=\"c\""), "that node left on purpose, so nothing may alert about it");
    }

    #[test]
    fn open_metrics_text_ends_with_eof() {
        let text = rendered(Format::OpenMetrics);
        assert!(text.contains("# TYPE wardkeep_ward_restarts counter\n"), "{text}");
        assert!(text.ends_with("# EOF\n"));
        // Prometheus cannot use a histogram without this bucket.
        for format in [Format::Prometheus, Format::OpenMetrics] {
            let last = "wardkeep_steward_lateness_seconds_bucket{le=\"+Inf\"} 1\n";
            assert!(rendered(format).contains(last), "{format:?}");
        }
    }

    #[test]
    fn too_many_wards_have_counts_only() {
        let mut measured = measured();
        let ward = |n| ward("a", &format!("w{n}"), WardKind::Task, WardState::Running);
        let fleet =
            v1::Fleet { wards: (0..=MAX_WARD_SERIES).map(ward).collect(), ..(*measured.fleet).clone() };
        measured.fleet = Arc::new(fleet);
        let all = families(&measured, None);
        let series = all.iter().filter(|family| family.name.starts_with("wardkeep_ward_"));
        assert!(series.map(|family| family.series.len()).all(|n| n == 0));
        let counted = all.iter().find(|family| family.name == "wardkeep_wards").unwrap();
        assert!(counted.series.iter().any(|(_, value)| *value == Value::Gauge(10_001.0)));
    }

    /// All names in a text that begin like those of our metrics.
    fn named(text: &str) -> BTreeSet<&str> {
        let word = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
        let ours = |name: &&str| name.starts_with("wardkeep_") || name.starts_with("process_");
        text.split(word).filter(ours).collect()
    }

    /// The metric that a series of a histogram belongs to.
    fn metric(name: &str) -> &str {
        ["_bucket", "_sum", "_count"].iter().find_map(|it| name.strip_suffix(it)).unwrap_or(name)
    }

    #[test]
    fn the_dashboard_and_the_alerts_use_only_known_metrics() {
        let exported = example().into_iter().map(|family| family.name);
        // The collector makes these from traces.
        let of_spans = ["wardkeep_span_calls_total", "wardkeep_span_duration_seconds"];
        let known: BTreeSet<_> = exported.chain(of_spans).collect();
        for text in [
            include_str!("../../../../deploy/obs/grafana/dashboards/wardkeep.json"),
            include_str!("../../../../deploy/obs/alerts.yaml"),
        ] {
            let wanted: BTreeSet<_> = named(text).into_iter().map(metric).collect();
            assert!(wanted.len() > 2);
            let unknown: Vec<_> = wanted.difference(&known).collect();
            assert!(unknown.is_empty(), "nobody exports {unknown:?}");
        }
    }
}
