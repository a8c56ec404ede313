//! The metrics of an example fleet, for tests and for the reference.

use std::{sync::Arc, time::Duration};

use wardkeep_proto::{
    duration,
    v1::{self, Verdict, WardKind, WardState},
};
use wardkeep_report::examples::{Calls, service};
use wardkeep_server::metrics::{Family, Histogram};

use crate::{
    api::metrics::{families::families, process::Process},
    fleet::{
        errors::Totals,
        messages::Measured,
        tally::{LATENESS_BUCKETS, Tally, WRITE_BUCKETS},
    },
    jobs::JobStats,
};

pub(super) fn ward(node: &str, name: &str, kind: WardKind, state: WardState) -> v1::Ward {
    let spec = v1::WardSpec { name: name.into(), kind: kind.into(), ..Default::default() };
    v1::Ward {
        node: node.into(),
        spec: Some(spec),
        state: state.into(),
        verdict: Verdict::Healthy.into(),
        incarnation: 3,
        restarts: 2,
        work_in_progress: 1,
        oldest_work: Some(duration(Duration::from_millis(1_500))),
        work_done: 17,
        ..Default::default()
    }
}

fn node(name: &str, verdict: Verdict, attending: bool) -> v1::Node {
    let info = v1::NodeInfo { name: name.into(), zone: "a \"zone\"\n".into(), ..Default::default() };
    v1::Node { info: Some(info), verdict: verdict.into(), attending, ..Default::default() }
}

pub(super) fn measured() -> Measured {
    let usage = v1::ProcessUsage {
        cpu: Some(duration(Duration::from_millis(2_500))),
        resident_bytes: 4_096,
        ..Default::default()
    };
    let program = ward("b", "solver", WardKind::Process, WardState::Backoff);
    let longest = Some(duration(Duration::from_millis(250)));
    let tenants = vec![v1::TenantWait { tenant: "acme".into(), waiting: 2, longest }];
    let calls = v1::CallLoad { tenants, ..Default::default() };
    let history = v1::History {
        bytes: 10,
        max_bytes: 100,
        not_written_since: Some(prost_types::Timestamp::default()),
        dropped: 4,
        ..Default::default()
    };
    let supervisor = v1::Supervisor {
        version: "0.1.0".into(),
        epoch: 7,
        last_event_sequence: 99,
        history: Some(history),
        ..Default::default()
    };
    let group = v1::Group {
        spec: Some(v1::GroupSpec { name: "g".into(), intensity: 5, ..Default::default() }),
        recent_restarts: 2,
        ..Default::default()
    };
    let fleet = v1::Fleet {
        supervisor: Some(supervisor),
        nodes: vec![
            node("a", Verdict::Healthy, true),
            node("b", Verdict::Unreachable, false),
            v1::Node { left: true, ..node("c", Verdict::Healthy, false) },
        ],
        wards: vec![
            v1::Ward { calls: Some(calls), ..ward("a", "search", WardKind::Service, WardState::Running) },
            v1::Ward { usage: Some(usage), ..program },
        ],
        groups: vec![group],
        ..Default::default()
    };
    let mut lateness = Histogram::new(LATENESS_BUCKETS);
    lateness.observe(Duration::from_millis(2));
    let queue = v1::JobQueue {
        name: "thumbs".into(),
        counts: vec![v1::JobCount { state: v1::JobState::Dead.into(), jobs: 2, service: "a.B".into() }],
        waiting_since: Some(prost_types::Timestamp { seconds: 1_800_000_000, nanos: 0 }),
        ..Default::default()
    };
    Measured {
        jobs: JobStats { queues: vec![queue], waits: Some(Histogram::new(&[1.0])) },
        fleet: Arc::new(fleet),
        tally: Tally::default(),
        errors: Totals { groups: 2, seen: 10, malformed: 1, denied: 2, dropped: 3 },
        lateness,
        writes: Histogram::new(WRITE_BUCKETS),
        waiting: 5,
        watchers: 6,
        sessions: 1,
    }
}

pub(super) const PROCESS: Process = Process {
    cpu: Duration::from_millis(1_250),
    resident: 1 << 20,
    open_fds: 12,
    max_fds: 1_024,
    threads: 9,
    started_at: 1_700_000_000.5,
    dropped_log_lines: 0,
};

/// All metrics of a supervisor, each with a series, and with every state of a job.
pub fn example() -> Vec<Family> {
    let mut measured = measured();
    let fleet = Arc::make_mut(&mut measured.fleet);
    fleet.wards.push(service("web", Calls::Well, &[("db", Calls::Well)]));
    fleet.wards[0].copies.get_or_insert_default();
    fleet.proxies.push(v1::Proxy { totals: vec![Default::default()], ..Default::default() });
    fleet.nodes[0].info.get_or_insert_default().started_at = Some(Default::default());
    let states = (1..).map_while(|number| v1::JobState::try_from(number).ok());
    measured.jobs.queues[0].counts =
        states.map(|state| v1::JobCount { state: state.into(), ..Default::default() }).collect();
    families(&measured, Some(&PROCESS))
}
