//! Wards as tables: a list of them, and the details of one.

use chrono::{DateTime, Utc};
use wardkeep_proto::v1::{Ward, WardState};
use wardkeep_report::{
    figures::Figures,
    format::{
        age, blocked_request, bytes, call_load, count, millis, next_try, percent, refusal, short_duration,
        some, tenants,
    },
    names, releases,
    repeats::{self, Declaring},
    services,
    words::{ward_state, word},
};

use crate::operator::{
    result_tables,
    table::{Cell, Table, state_cell},
};

/// Number of columns in the table of wards.
pub const COLUMNS: usize = 20;

/// A table of wards, each under a name.
pub fn table<'a>(wards: impl IntoIterator<Item = (String, &'a Ward)>, now: DateTime<Utc>) -> Table {
    let mut table = Table::new(columns(String::new(), &Ward::default(), now).map(|(title, _)| title));
    for (name, ward) in wards {
        table.row(cells(name, ward, now));
    }
    table.wide_only(&["INCARNATION", "DONE", "GROUP", "RESTART", "LAST ERROR"]).optional(&[
        "KIND", "OLDEST", "WORK", "CPU", "AGE", "MEMORY", "P50", "RESTARTS", "P99", "CALLS/S", "RELEASE",
        "FAILED",
    ])
}

/// The row of a ward, under this name.
pub fn cells(name: String, ward: &Ward, now: DateTime<Utc>) -> [Cell; COLUMNS] {
    columns(name, ward, now).map(|(_, cell)| cell)
}

/// The title of each column, and what it has for a ward.
fn columns(name: String, ward: &Ward, now: DateTime<Utc>) -> [(&'static str, Cell); COLUMNS] {
    let spec = ward.spec.clone().unwrap_or_default();
    let figures = Figures::of_ward(ward);
    let [rate, failed, p50, p99] = result_tables::cells(services::results(ward));
    // Next to a ward that is down, the time since its last start would read as the time that it has been up.
    let is_down = matches!(ward.state(), WardState::Stopped | WardState::Backoff | WardState::Quarantined);
    let started = ward.started_at.filter(|_| !is_down && ward.waits_for.is_empty());
    [
        ("NAME", name.into()),
        ("KIND", word(spec.kind()).into()),
        ("STATE", state_cell(ward_state(ward))),
        ("INCARNATION", ward.incarnation.to_string().into()),
        ("AGE", age(started, now).into()),
        ("RESTARTS", ward.restarts.to_string().into()),
        ("WORK", ward.work_in_progress.to_string().into()),
        ("OLDEST", short_duration(millis(ward.oldest_work)).into()),
        ("DONE", ward.work_done.to_string().into()),
        ("MEMORY", figures.memory.map_or_default(bytes).into()),
        ("CPU", figures.cpu.map_or_default(percent).into()),
        ("CALLS/S", rate),
        ("FAILED", failed),
        ("P50", p50),
        ("P99", p99),
        ("GROUP", (&spec.group).into()),
        ("RESTART", word(spec.restart()).into()),
        ("LAST ERROR", some(&ward.last_error_id).unwrap_or("-").into()),
        ("RELEASE", releases::cell(ward).into()),
        ("NOTE", (&ward.status).into()),
    ]
}

pub fn details(ward: &Ward, now: DateTime<Utc>) -> Table {
    let spec = ward.spec.clone().unwrap_or_default();
    let limit = |limit| millis(limit).map_or("none".to_owned(), |ms| short_duration(Some(ms)));
    let limits = format!(
        "work {}, pulse {}, start {}, grace {}",
        limit(spec.stall_timeout),
        limit(spec.pulse_timeout),
        limit(spec.start_timeout),
        limit(spec.grace)
    );
    let oldest = short_duration(millis(ward.oldest_work));
    let work = format!("{} in progress, oldest {oldest}, {} done", ward.work_in_progress, ward.work_done);
    let mut table = Table::bare();
    table.fact("ward", names::path(ward));
    table.fact("kind", word(spec.kind()));
    table.fact("state", state_cell(ward_state(ward)));
    // Only a running ward has a current verdict.
    if ward.state() == WardState::Running {
        table.fact("verdict", word(ward.verdict()));
    }
    let incarnation = match ward.state() {
        _ if ward.started_at.is_none() => ward.incarnation.to_string(),
        WardState::Running => format!("{}, up {}", ward.incarnation, age(ward.started_at, now)),
        _ => format!("{}, started {} ago", ward.incarnation, age(ward.started_at, now)),
    };
    table.fact("incarnation", incarnation);
    table.fact("restarts", format!("{} ({})", ward.restarts, word(spec.restart())));
    table.fact("quarantine", ward.retry.map_or_default(|retry| next_try(&retry, now)));
    table.fact("group", &spec.group);
    table.fact("after", spec.after.join(" "));
    table.fact("work", work);
    if let Some(results) = services::results(ward).filter(|it| it.calls > 0) {
        let [rate, _, p50, p99] = services::figures(Some(results));
        let (failures, calls) = (results.failures, results.calls);
        table.fact(
            "results",
            format!("{rate} calls/s, {failures} of the last {calls} failed, p50 {p50}, p99 {p99}"),
        );
        table.fact("outlier", &ward.worse_than_namesakes);
    }
    if let Some(calls) = ward.calls.as_ref().filter(|calls| calls.per_second > 0.0 || calls.waiting > 0) {
        table.fact("calls", call_load(calls));
        table.fact("tenants", tenants(calls).unwrap_or_default());
        table.fact("overload", refusal(calls, now).unwrap_or_default());
    }
    if let Some(copies) = &ward.copies {
        let problem = some(&copies.problem).map_or_default(|problem| format!("; {problem}"));
        table.fact("copies", format!("{} of {} ready{problem}", copies.ready, copies.wanted));
        for (index, process) in copies.processes.iter().chain(&copies.other_processes).enumerate() {
            let doing = some(&process.doing).map_or_default(|doing| format!(", {doing}"));
            table.fact(
                if index == 0 { "PIDs" } else { "" },
                format!("{}: copy {}{doing}", process.pid, process.name),
            );
        }
        if let Some(containers) = &copies.containers {
            table.fact(
                "containers",
                format!("of the image {}; {} stopped", containers.tag, containers.stopped),
            );
        }
    }
    table.fact("release", releases::details(ward));
    table.fact("released with", &spec.release_with);
    for blocked in &ward.blocked_requests {
        table.fact("blocked", blocked_request(blocked, now));
    }
    if ward.fenced_replies > 0 {
        let late = format!("{} (late replies of old incarnations, discarded)", ward.fenced_replies);
        table.fact("fenced", late);
    }
    if let Some(usage) = &ward.usage {
        let now = usage.cpu_cores.map_or_default(|cores| format!("{} now, ", percent(cores)));
        table.fact("program", format!("PID {}, {}", usage.pid, count(usage.processes, "process")));
        table.fact("memory", format!("{} resident", bytes(usage.resident_bytes)));
        table.fact("CPU", format!("{now}{} in all", short_duration(millis(usage.cpu))));
    }
    table.fact("limits", limits);
    if repeats::is_http(&spec) {
        table.fact("protocol", if spec.sticky { "HTTP, with sticky sessions" } else { "HTTP" });
        table.fact("hosts", spec.hosts.join(" "));
    } else {
        table.fact("services", spec.services.join(" "));
    }
    table.fact("safe", repeats::patterns(&spec, &[&spec.safe[..], &spec.safe_paths].concat()));
    table.fact("idempotent", repeats::patterns(&spec, &spec.idempotent));
    if services::serves(ward) || !spec.methods.is_empty() {
        table.fact("sent once", repeats::sent_once(&spec, Declaring::of(ward)).unwrap_or_default());
    }
    table.fact("last error", &ward.last_error_id);
    table.fact("note", &ward.status);
    table
}
