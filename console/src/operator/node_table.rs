//! Nodes as tables: a list of them, and the details of one.

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    v1::{Fleet, Node},
};
use wardkeep_report::{
    figures::Figures,
    format::{bytes, node_age, now, percent, rfc3339, some},
    names::{labels, wards_of},
    words::node_state,
};

use crate::operator::table::{Table, state_cell};

pub fn table(nodes: &[&Node], fleet: &Fleet) -> Table {
    let heading = [
        "NAME", "STATE", "AGE", "WARDS", "RESTARTS", "MEMORY", "CPU", "PID", "MACHINE", "ADDRESS",
        "LAUNCHER", "ZONE", "VERSION", "BOOT", "LABELS",
    ];
    let mut table = Table::new(heading)
        .wide_only(&["LAUNCHER", "ZONE", "VERSION", "BOOT", "LABELS"])
        .optional(&["PID", "CPU", "MEMORY", "MACHINE", "RESTARTS", "ADDRESS", "WARDS"]);
    for node in nodes {
        let info = node.info.clone().unwrap_or_default();
        let figures = Figures::of_node(fleet, node);
        table.row([
            info.name.as_str().into(),
            state_cell(node_state(node)),
            node_age(node, now(fleet)).into(),
            wards_of(fleet, &info.name).len().to_string().into(),
            figures.restarts.to_string().into(),
            figures.memory.map_or_default(bytes).into(),
            figures.cpu.map_or_default(percent).into(),
            info.pid.to_string().into(),
            (&info.machine).into(),
            // Without the usual scheme, the table fits 80 columns.
            info.uri.strip_prefix("http://").unwrap_or(&info.uri).into(),
            (&node.launcher).into(),
            (&info.zone).into(),
            (&info.version).into(),
            (&info.boot_id).into(),
            labels(&info).into(),
        ]);
    }
    table
}

pub fn details(node: &Node, now: DateTime<Utc>) -> Table {
    let info = node.info.clone().unwrap_or_default();
    let heard = date(node.last_report_at);
    let heard = heard.map(|at| format!("{:.1} s ago", (now - at).as_seconds_f64().max(0.0)));
    let mut table = Table::bare();
    table.fact("name", &info.name);
    table.fact("state", state_cell(node_state(node)));
    table.fact("address", &info.uri);
    table.fact("machine", format!("{} (pid {})", info.machine, info.pid));
    table.fact("zone", &info.zone);
    table.fact("labels", labels(&info));
    table.fact("version", &info.version);
    table.fact("boot ID", &info.boot_id);
    match rfc3339(node.away_since) {
        None => table.fact("up", node_age(node, now)),
        Some(since) => table.fact("away since", since),
    }
    table.fact("last report", heard.as_deref().unwrap_or("never"));
    let no_launcher = "none (the supervisor cannot restart its process)";
    table.fact("launcher", some(&node.launcher).unwrap_or(no_launcher));
    table.fact("leaked threads", node.leaked_threads.to_string());
    table
}
