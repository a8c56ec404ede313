//! Makes snapshots of the fleet, for operators and for clients.

use std::collections::BTreeMap;

use chrono::Utc;
use wardkeep_config::launch::LaunchKind;
use wardkeep_proto::{duration, timestamp, v1};
use wardkeep_report::services::offered;
use wardkeep_server::wire;
use wardkeep_steward::{MAX_DEPTH, NodeView, Phase, Steward, Time, Verdict, WardView};

use crate::fleet::state::Fleet;

/// Makes a snapshot of everything that is known, except for deploys and releases.
pub(crate) fn fleet(supervisor: v1::Supervisor, from: &Fleet, now: Time) -> v1::Fleet {
    let views: BTreeMap<_, _> = from.steward.nodes().map(|view| (view.name.clone(), view)).collect();
    let mut wards = Vec::new();
    for view in from.steward.wards(now) {
        let Some(record) = from.nodes.get(&view.id.node) else { continue };
        let mut ward = ward(&view, record.ward(&view.id.ward), views.get(&view.id.node));
        // The start is only ordered so far, and the time is that of the previous incarnation.
        if view.phase == Phase::Starting && !record.is_starting(&view.id.ward) {
            ward.started_at = None;
        }
        ward.stalled_at = from.stalls.latest(view.id);
        ward.blocked_requests = from.fatal_requests.to_services(offered(&ward));
        ward.retry = from.steward.retry(view.id).map(|retry| wire::retry_message(retry, now));
        ward.worse_than_namesakes = from.outliers.why_kept(view.id, &ward).unwrap_or_default();
        (ward.waits_for, ward.waiting_since) = Default::default();
        if let Some((other, since)) = from.steward.waits_for(view.id) {
            ward.set_state(v1::WardState::Starting);
            (ward.waits_for, ward.waiting_since) =
                (other.to_string(), Some(timestamp(Utc::now() - now.saturating_sub(since))));
            let name = if other.node == view.id.node { &*other.ward } else { &ward.waits_for };
            ward.status = format!("waits for {name}");
        }
        wards.push(ward);
    }
    let recalled = from.nodes.values().filter(|record| record.recalled);
    let mut of_recalled = recalled.flat_map(|record| record.wards.values()).peekable();
    if of_recalled.peek().is_some() {
        wards.extend(of_recalled.map(|known| known.ward.clone()));
        wards.sort_by(|a, b| a.node.cmp(&b.node));
    }
    v1::Fleet {
        at: Some(timestamp(Utc::now())),
        supervisor: Some(supervisor),
        nodes: views.values().map(|view| node(view, from)).collect(),
        wards,
        groups: groups(&from.steward, now),
        ..Default::default()
    }
}

fn node(view: &NodeView<'_>, from: &Fleet) -> v1::Node {
    let record = from.nodes.get(view.name);
    let launcher = from.settings.launchers.of(view.name).map_or_default(LaunchKind::word).to_owned();
    let conflict = from.names.conflict(view.name);
    let verdict = match view.verdict {
        // It has not connected to this supervisor yet.
        Verdict::Healthy if record.is_none_or(|record| record.recalled) => v1::Verdict::Unspecified,
        known => wire::verdict(known),
    };
    let Some(record) = record else {
        // It was launched and has not connected yet. Operators want to see it all the same.
        let info = v1::NodeInfo { name: view.name.to_string(), ..Default::default() };
        let verdict = verdict.into();
        return v1::Node { info: Some(info), verdict, launcher, conflict, ..Default::default() };
    };
    v1::Node {
        info: Some(record.info.clone()),
        verdict: verdict.into(),
        attending: record.session.is_some(),
        draining: record.draining,
        last_report_at: record.last_report_at.map(timestamp),
        leaked_threads: record.leaked_threads,
        launcher,
        suspected: view.suspected,
        left: record.left && view.verdict != Verdict::Unreachable,
        away_since: record.away_since.map(timestamp),
        resident_bytes: record.resident_bytes,
        memory_growth: record.memory_growth,
        shortages: record.shortages.clone(),
        clock_ahead_ms: record.clock.ahead_ms(),
        conflict,
    }
}

fn ward(view: &WardView<'_>, known: Option<&v1::Ward>, node: Option<&NodeView<'_>>) -> v1::Ward {
    let unreachable = node.is_none_or(|node| node.verdict == Verdict::Unreachable);
    // While a node is disconnected, the state of its wards is unknown, however short that is.
    let unseen = unreachable || node.is_none_or(|node| !node.attached);
    let state = if unseen && matches!(view.phase, Phase::Running | Phase::Starting | Phase::Stopping) {
        v1::WardState::Unknown
    } else {
        wire::state(view.phase)
    };
    let mut ward = known.cloned().unwrap_or_default();
    ward.node = view.id.node.to_string();
    ward.state = state.into();
    ward.suspected = view.suspected;
    ward.verdict = if unreachable { v1::Verdict::Unreachable } else { wire::verdict(view.verdict) }.into();
    ward.incarnation = view.incarnation;
    ward.restarts = view.restarts;
    ward.recent_restarts = view.recent;
    if let Some(id) = view.last_error_id {
        ward.last_error_id = id.to_string();
    }
    ward.work_in_progress = view.in_progress;
    ward.work_done = view.work_ended;
    ward.oldest_work = view.oldest_work.map(duration);
    ward
}

fn groups(steward: &Steward, now: Time) -> Vec<v1::Group> {
    steward
        .groups(now)
        .map(|view| v1::Group {
            spec: Some(wire::group_spec_message(view.spec)),
            members: view.members.iter().map(ToString::to_string).collect(),
            recent_restarts: view.recent,
            gave_up: view.gave_up,
            retry: steward.group_retry(&view.spec.name).map(|retry| wire::retry_message(retry, now)),
        })
        .collect()
}

/// A group and its ancestors, innermost first.
pub(crate) fn chain(fleet: &v1::Fleet, group: &str) -> Vec<String> {
    let spec =
        |name: &str| fleet.groups.iter().filter_map(|g| g.spec.as_ref()).find(|spec| spec.name == name);
    let parent = |name: &String| spec(name).map(|spec| spec.parent.clone()).filter(|name| !name.is_empty());
    // Groups are shown as they were declared, and their parents may form a cycle.
    std::iter::successors(Some(group.to_owned()), parent).take(MAX_DEPTH).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fleet::node_record::{cores, reachable_at};

    #[test]
    fn processor_use_is_a_rate_between_two_measurements_of_one_process() {
        let usage = |pid, at, cpu_ms| v1::ProcessUsage {
            pid,
            at: Some(prost_types::Timestamp { seconds: at, nanos: 0 }),
            cpu: Some(duration(Duration::from_millis(cpu_ms))),
            ..Default::default()
        };
        let first = usage(7, 100, 500);
        assert_eq!(cores(&first, &usage(7, 102, 3_500)), Some(1.5));
        assert_eq!(cores(&first, &usage(7, 102, 500)), Some(0.0));
        assert_eq!(cores(&first, &usage(8, 102, 3_500)), None, "another process");
        assert_eq!(cores(&first, &usage(7, 100, 3_500)), None, "no time between");
    }

    #[test]
    fn an_unspecified_address_becomes_the_one_that_the_session_comes_from() {
        let peer = Some("10.1.2.3".parse().unwrap());
        assert_eq!(reachable_at("http://0.0.0.0:7500", peer), "http://10.1.2.3:7500");
        assert_eq!(
            reachable_at("http://[::]:7500", Some("fd00::1".parse().unwrap())),
            "http://[fd00::1]:7500"
        );
        assert_eq!(reachable_at("http://node-1:7500", peer), "http://node-1:7500");
        assert_eq!(reachable_at("garbage", peer), "garbage");
    }
}
