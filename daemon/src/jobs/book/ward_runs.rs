//! The runs of a schedule that starts a ward. They are not jobs, so a client that may add jobs cannot start one.
//!
//! A run is stored before its ward is started, with the incarnation that it follows. So no supervisor starts it twice.

use std::time::Duration;

use wardkeep_proto::v1::{self, JobState, ScheduleState, ScheduledRun, WardState};
use wardkeep_report::{
    names::{name_of, short_name},
    releases::is_reachable,
    services::runs_on_demand,
};

/// A node connects to a new supervisor within 2 s. That of `up` may first have to adopt many programs.
const NODES_CONNECT_WITHIN: Duration = Duration::from_secs(15);

/// What a schedule has to know of a node that has its ward, or may have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) node: String,
    pub(crate) boot_id: String,
    pub(crate) incarnation: u64,
    pub(crate) ward: Seen,
    /// It is drained, or on trial.
    pub(crate) is_out_of_service: bool,
}

/// How the ward is on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The supervisor has just started, and the node has yet to connect.
    Awaited,
    /// The node does not answer.
    Unknown,
    /// It has yet to run, or has ended well.
    #[default]
    Idle,
    Busy,
    Failed(String),
    /// An operator has stopped it.
    Held,
    /// It starts with its node, or is restarted whenever it ends.
    Unfit,
}

fn seen(ward: &v1::Ward) -> Seen {
    if !runs_on_demand(ward) {
        return Seen::Unfit;
    }
    match ward.state() {
        WardState::Quarantined => Seen::Failed(ward.status.clone()),
        WardState::Stopped if ward.held => Seen::Held,
        WardState::Stopped if ward.failed => Seen::Failed(ward.status.clone()),
        WardState::Stopped => Seen::Idle,
        _ => Seen::Busy,
    }
}

/// The nodes that have this ward, and those that do not answer. The supervisor has led for `led_for`.
pub(crate) fn hosts(fleet: &v1::Fleet, name: &str, led_for: Duration) -> Vec<Host> {
    let host = |node: &v1::Node| {
        let info = node.info.as_ref()?;
        if !is_reachable(fleet, name_of(node)) {
            let ward = if led_for < NODES_CONNECT_WITHIN { Seen::Awaited } else { Seen::Unknown };
            return Some(Host { node: info.name.clone(), ward, ..Host::default() });
        }
        let ward = fleet.wards.iter().find(|it| it.node == info.name && short_name(it) == name)?;
        Some(Host {
            node: info.name.clone(),
            boot_id: info.boot_id.clone(),
            incarnation: ward.incarnation,
            ward: seen(ward),
            is_out_of_service: node.draining || info.on_trial,
        })
    };
    fleet.nodes.iter().filter(|node| !node.left).filter_map(host).collect()
}

fn is_open(run: &ScheduledRun) -> bool {
    matches!(run.state(), JobState::Waiting | JobState::Running)
}

fn fail(run: &mut ScheduledRun, why: &str) {
    run.set_state(JobState::Failed);
    run.error = format!("{why:.200}");
}

/// Whether it is too early to say what has become of the latest run, and whether its node can take the next.
pub(super) fn awaits_node(state: &ScheduleState, hosts: &[Host]) -> bool {
    let last_node = state.latest.as_ref().map(|run| &run.node);
    hosts.iter().any(|it| Some(&it.node) == last_node && it.ward == Seen::Awaited)
}

/// Notes what has become of the latest run.
pub(super) fn update(state: &mut ScheduleState, hosts: &[Host]) {
    let Some(run) = &mut state.latest else { return };
    let host = hosts.iter().find(|it| it.node == run.node);
    if !is_open(run) {
        // An operator has started it again.
        let is_mended = |it: &Host| {
            let failed = if it.boot_id == run.boot_id { run.after_incarnation + 1 } else { 0 };
            it.ward == Seen::Idle && it.incarnation > failed
        };
        if host.is_some_and(is_mended) {
            state.failure = None;
        }
        return;
    }

    match host {
        None => fail(run, "its node has stopped, or no longer has the ward"),
        Some(Host { ward: Seen::Awaited | Seen::Unknown, .. }) => {}
        Some(host) if host.boot_id != run.boot_id => fail(run, "its node has restarted before it had ended"),
        Some(Host { ward: Seen::Held | Seen::Unfit, .. }) => run.set_state(JobState::Cancelled),
        Some(host) if host.incarnation <= run.after_incarnation => {}
        Some(Host { ward: Seen::Busy, .. }) => run.set_state(JobState::Running),
        Some(Host { ward: Seen::Idle, .. }) => run.set_state(JobState::Done),
        Some(Host { ward: Seen::Failed(why), .. }) => fail(run, why),
    }
    match run.state() {
        JobState::Done => state.failure = None,
        JobState::Failed => state.failure = Some(run.clone()),
        _ => {}
    }
    if !is_open(run) {
        state.held_up = 0;
    }
}

/// Whether a new run might overlap with an earlier one. With `is_repeatable`, a node that does not answer does not count.
pub(super) fn may_overlap(state: &ScheduleState, hosts: &[Host], is_repeatable: bool) -> bool {
    let is_given_up = |run: &ScheduledRun| is_repeatable && is_silent(&run.node, hosts);
    hosts.iter().any(|it| it.ward == Seen::Busy)
        || state.latest.as_ref().is_some_and(|run| is_open(run) && !is_given_up(run))
}

fn is_silent(node: &str, hosts: &[Host]) -> bool {
    hosts.iter().any(|it| it.node == node && it.ward == Seen::Unknown)
}

/// A new run, on the node of the last one if that can. Its files and its output are there.
pub(super) fn next(state: &ScheduleState, hosts: &[Host]) -> Option<ScheduledRun> {
    let can_start = |it: &&Host| matches!(it.ward, Seen::Idle | Seen::Failed(_)) && !it.is_out_of_service;
    let last_node = state.latest.as_ref().map(|run| &run.node);
    let host = hosts.iter().filter(can_start).min_by_key(|it| Some(&it.node) != last_node)?;
    Some(ScheduledRun {
        state: JobState::Waiting.into(),
        node: host.node.clone(),
        boot_id: host.boot_id.clone(),
        after_incarnation: host.incarnation,
        ..Default::default()
    })
}

/// Why the schedule cannot run. Empty: nothing is known to be wrong.
pub(super) fn problem(ward: &str, state: &ScheduleState, hosts: &[Host]) -> String {
    if let Some(Host { node, .. }) = hosts.iter().find(|it| it.ward == Seen::Unfit) {
        return format!(
            "{node}/{ward} has to run once; give it manual_start = true and restart = \"temporary\""
        );
    }
    match &state.latest {
        Some(ScheduledRun { node, .. }) if state.held_up > 0 && is_silent(node, hosts) => format!(
            "{ward} may still run on {node}, which does not answer; if that is gone: wardkeep node remove {node}"
        ),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(node: &str, incarnation: u64, ward: Seen) -> Host {
        Host { node: node.into(), boot_id: "boot".into(), incarnation, ward, is_out_of_service: false }
    }

    fn begun_on_b() -> ScheduleState {
        let hosts = [host("a", 0, Seen::Held), host("b", 4, Seen::Idle)];
        ScheduleState { latest: next(&ScheduleState::default(), &hosts), ..Default::default() }
    }

    fn after(hosts: &[Host]) -> ScheduleState {
        let mut state = begun_on_b();
        update(&mut state, hosts);
        state
    }

    #[test]
    fn a_run_ends_as_its_own_incarnation_does() {
        for (hosts, expected) in [
            (vec![host("b", 4, Seen::Failed("the run before".into()))], JobState::Waiting),
            (vec![host("b", 5, Seen::Busy)], JobState::Running),
            (vec![host("b", 5, Seen::Idle)], JobState::Done),
            (vec![host("b", 5, Seen::Held)], JobState::Cancelled),
            (vec![host("b", 5, Seen::Failed("full".into()))], JobState::Failed),
            (vec![Host { boot_id: "next".into(), ..host("b", 0, Seen::Idle) }], JobState::Failed),
            (vec![host("a", 9, Seen::Idle)], JobState::Failed),
        ] {
            let state = after(&hosts);
            assert_eq!(state.latest.unwrap().state(), expected, "{hosts:?}");
            assert_eq!(state.failure.is_some(), expected == JobState::Failed, "{hosts:?}");
        }
    }

    #[test]
    fn a_failure_stays_through_a_reboot_until_a_start_succeeds() {
        let mut state = after(&[host("b", 5, Seen::Failed("full".into()))]);
        let rebooted = |incarnation| Host { boot_id: "next".into(), ..host("b", incarnation, Seen::Idle) };
        update(&mut state, &[rebooted(0)]);
        assert!(state.failure.is_some());
        update(&mut state, &[rebooted(1)]);
        assert_eq!(state.failure, None);
    }

    #[test]
    fn a_run_on_a_silent_node_holds_up_the_next_unless_it_may_be_repeated() {
        let hosts = [host("a", 0, Seen::Idle), host("b", 0, Seen::Unknown)];
        let state = ScheduleState { held_up: 1, ..after(&hosts) };
        assert!(may_overlap(&state, &hosts, false));
        assert!(problem("backup", &state, &hosts).ends_with("wardkeep node remove b"));
        assert!(!may_overlap(&state, &hosts, true));
        assert_eq!(next(&state, &hosts).unwrap().node, "a");
    }

    #[test]
    fn runs_stay_on_their_node_and_wait_for_one_that_an_operator_has_started() {
        let hosts = [host("a", 0, Seen::Idle), host("b", 5, Seen::Idle)];
        let state = after(&hosts);
        assert!(!may_overlap(&state, &hosts, false));
        assert_eq!(next(&state, &hosts).unwrap().node, "b");
        assert!(may_overlap(&state, &[host("a", 1, Seen::Busy), host("b", 5, Seen::Idle)], true));
    }
}
