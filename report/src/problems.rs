//! Finds what is wrong in a fleet, and says so in one phrase each. [`alarms`](super::alarms) finds their causes.

mod deploys;
mod jobs;
mod nodes;
mod wards;

use chrono::{DateTime, Utc};
use wardkeep_proto::v1::{Fleet, Leadership, Supervisor};

pub use self::nodes::missing;
pub use crate::finding::{About, Finding, Findings, texts};
use crate::{
    containers,
    format::{age, count, now, rfc3339, some},
    names::name_of,
    services::services,
};

/// "3 nodes, 9 wards".
pub fn size(fleet: &Fleet) -> String {
    let nodes = fleet.nodes.iter().filter(|node| !node.left).count();
    format!("{}, {}", count(nodes, "node"), count(fleet.wards.len(), "ward"))
}

/// Examines the whole fleet. Wards of a node that is down are not reported one by one.
pub fn findings(fleet: &Fleet) -> Findings {
    let mut found = Findings::default();
    if let Some(supervisor) = &fleet.supervisor {
        found.supervisor(supervisor, now(fleet));
    }
    found.jobs(fleet, now(fleet));
    found.schedules(fleet, now(fleet));
    found.deploys(fleet);
    found.machines(fleet);
    if let Some(supervisor) = &fleet.supervisor {
        let notify = |text| About::Supervisor.is("notify", text);
        found.notices.extend(supervisor.notify_failures.iter().map(notify));
        // Their texts do not change while they last.
        let certificate = |text: &String| About::Certificate(text.clone()).is("certificate", text);
        found.problems.extend(supervisor.certificate_problems.iter().map(certificate));
        found.notices.extend(supervisor.certificate_notices.iter().map(certificate));
    }
    let mut down = Vec::new();
    for node in &fleet.nodes {
        if !found.node(node, fleet) {
            down.push(name_of(node));
        }
    }
    let wards = || fleet.wards.iter().filter(|ward| !down.contains(&ward.node.as_str()));
    for service in services(wards().filter(|ward| !containers::are_stopped(ward))) {
        let it = About::Service(service.name.to_owned());
        found.problems.extend(service.failure(now(fleet)).map(|text| it.is("failing", text)));
        found.notices.extend(service.slowness().map(|text| it.is("slow", text)));
    }
    for ward in wards() {
        found.ward(ward, fleet);
    }
    found.releases(wards(), fleet);
    found.blocked_requests(fleet);
    found.groups(fleet);
    found
}

impl Findings {
    fn supervisor(&mut self, supervisor: &Supervisor, now: DateTime<Utc>) {
        let it = About::Supervisor;
        if let Some(what) = some(&supervisor.stop_waits_for) {
            let text = format!("`up` is stopping, and takes no requests; it waits for {what}");
            self.problem(&it, "stopping", text);
        }
        if let Some(history) = supervisor.history.as_ref().filter(|it| it.not_written_since.is_some()) {
            let since = rfc3339(history.not_written_since).unwrap_or_default();
            let text = format!("history: not written since {since} ({})", history.not_written_why);
            self.problem(&it, "history", text);
        }
        if let Some(leadership) = &supervisor.leadership {
            self.leadership(leadership, now);
        }
    }

    fn leadership(&mut self, seen: &Leadership, now: DateTime<Utc>) {
        let (it, Leadership { store, problem, .. }) = (About::Supervisor, seen);
        if seen.leader.is_empty() && !problem.is_empty() {
            return self.problem(&it, "no_leader", format!("no supervisor leads: {problem}"));
        }
        if !problem.is_empty() {
            self.problem(&it, "store", format!("the leader may lose its lease: {store}: {problem}"));
        }
        for standby in seen.standbys.iter().filter(|standby| standby.missing) {
            let (address, ago) = (&standby.address, age(standby.seen_at, now));
            let text = format!("supervisor {address} has not reached the store for {ago}");
            self.notice(&it, "standby", text);
        }
        if seen.standbys.is_empty() {
            self.notice(&it, "standby", "no supervisor stands by; start another with the same --store");
        }
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use wardkeep_proto::v1::{NameConflict, Node, NodeInfo, Restart, Verdict, Ward, WardSpec, WardState};

    use super::*;

    fn ago(seconds: i64) -> Option<Timestamp> {
        Some(Timestamp { seconds: 1_000_000 - seconds, nanos: 0 })
    }

    fn node() -> Node {
        let info = NodeInfo { name: "n".into(), pid: 7, machine: "m".into(), ..Default::default() };
        Node { info: Some(info), attending: true, verdict: Verdict::Healthy.into(), ..Default::default() }
    }

    fn ward(state: WardState) -> Ward {
        let spec = WardSpec { name: "w".into(), restart: Restart::Permanent.into(), ..Default::default() };
        let (state, verdict) = (state.into(), Verdict::Healthy.into());
        Ward {
            node: "n".into(),
            spec: Some(spec),
            state,
            verdict,
            started_at: ago(300),
            ..Default::default()
        }
    }

    /// Problems and notices of a fleet with this node and ward.
    fn of(node: Node, ward: Ward) -> [String; 2] {
        let fleet = Fleet { at: ago(0), nodes: vec![node], wards: vec![ward], ..Default::default() };
        let Findings { problems, notices } = findings(&fleet);
        [problems, notices].map(|found| texts(&found).join("; "))
    }

    fn problem(text: &str) -> [String; 2] {
        [text.to_owned(), String::new()]
    }

    fn notice(text: &str) -> [String; 2] {
        [String::new(), text.to_owned()]
    }

    #[test]
    fn a_missing_node_is_a_problem_with_a_date_and_one_that_left_is_none() {
        let runs = || ward(WardState::Running);
        assert_eq!(of(node(), runs()), problem(""));
        let away = Node { attending: false, away_since: ago(180), ..node() };
        let expected = "node n is missing since 1970-01-12T13:43:40Z, 3m ago; if it will not come back: wardkeep node forget n";
        assert_eq!(of(away.clone(), ward(WardState::Unknown)), problem(expected));
        assert_eq!(of(Node { left: true, ..away }, runs()), problem(""));
        let never = Node { attending: false, verdict: 0, ..node() };
        assert_eq!(of(never, runs()), problem("node n is missing: it has not connected yet"));
    }

    #[test]
    fn a_missing_pod_is_a_problem_only_if_no_other_node_hosts_its_ward() {
        let info = NodeInfo { name: "pod".into(), ephemeral: true, ..Default::default() };
        let pod = Node { info: Some(info), away_since: ago(3), ..Default::default() };
        let lost = Ward { node: "pod".into(), ..ward(WardState::Unknown) };
        let [problems, _] = of(pod.clone(), lost.clone());
        assert!(problems.starts_with("no node hosts w: node pod is missing since"), "{problems}");

        let info = NodeInfo { name: "pod-2".into(), ephemeral: true, ..Default::default() };
        let nodes = vec![pod.clone(), Node { info: Some(info), ..pod.clone() }];
        let wards = vec![lost.clone(), Ward { node: "pod-2".into(), ..lost.clone() }];
        assert_eq!(findings(&Fleet { at: ago(0), nodes, wards, ..Default::default() }).problems.len(), 1);

        let (nodes, wards) = (vec![node(), pod], vec![ward(WardState::Running), lost]);
        let found = findings(&Fleet { at: ago(0), nodes, wards, ..Default::default() });
        assert_eq!(found.problems, []);
        assert_eq!(
            texts(&found.notices),
            ["node pod is away; it is ephemeral, and is forgotten unless it returns"]
        );
    }

    #[test]
    fn a_second_node_of_one_name_and_a_clock_that_is_wrong_are_named() {
        let other = NameConflict { machine: "x".into(), pid: 8, at: ago(5) };
        let expected = "two nodes are named n: PID 7 on m is connected, PID 8 on x was refused 5s ago; give one of them another name";
        assert_eq!(of(Node { conflict: Some(other), ..node() }, ward(WardState::Running)), problem(expected));
        let slow = Node { clock_ahead_ms: -3_600_000, ..node() };
        let expected = "the clock of node n is 60m behind the supervisor's";
        assert_eq!(of(slow, ward(WardState::Running)), notice(expected));
    }

    #[test]
    fn wards_that_do_not_run_say_why_and_never_that_they_are_healthy() {
        assert_eq!(of(node(), ward(WardState::Quarantined)), problem("n/w gave up after 5 restarts in 30s"));
        let status = "exit status: 0".to_owned();
        let ended = Ward { status, ..ward(WardState::Quarantined) };
        assert_eq!(of(node(), ended), problem("n/w gave up after 5 restarts in 30s (exit status: 0)"));
        let status = "waits for READY=1".to_owned();
        let starting = Ward { status, ..ward(WardState::Starting) };
        let expected = "n/w has been starting for 5m (waits for READY=1)";
        assert_eq!(of(node(), starting.clone()), problem(expected));
        assert_eq!(of(node(), Ward { started_at: ago(20), ..starting.clone() }), problem(""));
        let mut patient = starting;
        let ten_minutes = wardkeep_proto::duration(std::time::Duration::from_mins(10));
        patient.spec.as_mut().unwrap().start_timeout = Some(ten_minutes);
        assert_eq!(of(node(), patient), problem(""));
    }

    #[test]
    fn wards_that_an_operator_stopped_or_that_stalled_lately_get_a_notice() {
        let held = Ward { held: true, ..ward(WardState::Stopped) };
        assert_eq!(of(node(), held), notice("n/w is stopped: an operator stopped it"));
        assert_eq!(of(node(), ward(WardState::Stopped)), problem(""));
        let stalled = Ward { stalled_at: ago(60), ..ward(WardState::Running) };
        assert_eq!(of(node(), stalled), notice("n/w runs, but stalled 60s ago"));
    }
}
