//! Converts between the messages of `wardkeep.v1` and the types of the steward. Both the supervisor and the
//! node, which each run a steward, use it.

mod checks;
mod packing;

use std::time::Duration;

use chrono::{DateTime, Utc};
pub use wardkeep_proto::to_duration;
use wardkeep_proto::{date, duration, timestamp, v1};
use wardkeep_steward as steward;

pub use self::{
    checks::{
        CRASHES_OF_A_LOOP, EXTRA_STOP_TIME, MOST_AFTER, MOST_DEPENDENCIES, MOST_ENTRIES, MOST_LISTED_METHODS,
        MOST_METHODS, MOST_WARDS, check_group, check_name, check_text,
    },
    packing::{beats, report},
};

/// Converts between two enums whose variants have the same names. Variants that only the first one has are
/// listed at the end, with what they become.
macro_rules! convert {
    (
        $value:expr, $a:ident::$A:ident => $b:ident::$B:ident,
        $($same:ident)|+ $(, $($other:ident)|+ => $as:ident)?
    ) => {
        match $value {
            $($a::$A::$same => $b::$B::$same,)+
            $($($a::$A::$other)|+ => $b::$B::$as,)?
        }
    };
}

/// Converts a ward's spec for the steward.
pub fn ward_spec(spec: &v1::WardSpec) -> steward::WardSpec {
    steward::WardSpec {
        name: spec.name.as_str().into(),
        group: (!spec.group.is_empty()).then(|| spec.group.as_str().into()),
        restart: restart(spec.restart()),
        stall_timeout: to_duration(spec.stall_timeout),
        pulse_timeout: to_duration(spec.pulse_timeout),
        start_timeout: to_duration(spec.start_timeout),
        grace: to_duration(spec.grace).unwrap_or(Duration::from_secs(5)),
        manual_start: spec.manual_start,
        significant: spec.significant,
        in_process: matches!(spec.kind(), v1::WardKind::Service | v1::WardKind::Task),
    }
}

fn restart(restart: v1::Restart) -> steward::Restart {
    convert!(restart, v1::Restart => steward::Restart,
        Permanent | Transient | Temporary, Unspecified => Permanent)
}

fn restart_message(restart: steward::Restart) -> v1::Restart {
    convert!(restart, steward::Restart => v1::Restart, Permanent | Transient | Temporary)
}

/// Converts a ward's spec into a message.
pub fn ward_spec_message(spec: &steward::WardSpec, kind: v1::WardKind, services: &[String]) -> v1::WardSpec {
    v1::WardSpec {
        name: spec.name.to_string(),
        kind: kind.into(),
        group: spec.group.as_deref().unwrap_or_default().to_owned(),
        restart: restart_message(spec.restart).into(),
        stall_timeout: spec.stall_timeout.map(duration),
        pulse_timeout: spec.pulse_timeout.map(duration),
        start_timeout: spec.start_timeout.map(duration),
        grace: Some(duration(spec.grace)),
        services: services.to_vec(),
        manual_start: spec.manual_start,
        significant: spec.significant,
        ..Default::default()
    }
}

/// The rules in the spec of a ward on this node.
pub fn ward_rules(node: &str, spec: &v1::WardSpec) -> steward::WardRules {
    let id = |name: &String| {
        let (node, ward) = name.split_once('/').unwrap_or((node, name));
        steward::WardId::new(node, ward)
    };
    let mut rules = steward::WardRules::default();
    rules.after = spec.after.iter().map(id).collect();
    (rules.ready_when_done, rules.stays_quarantined) = (spec.ready_when_done, spec.stays_quarantined);
    rules.waits_without_limit = spec.waits_without_limit;
    rules
}

/// The share of its calls that a ward may fail, unless its spec sets another.
pub const MAX_FAILURE_RATE: f64 = 0.1;

/// Converts tries into a message. `now` is the current time of the steward's clock.
pub fn retry_message(retry: steward::Retry, now: Duration) -> v1::Retry {
    let at = |due: Duration| timestamp(Utc::now() + due.saturating_sub(now));
    v1::Retry { tries: retry.tries, next_at: retry.due.map(at) }
}

/// Converts tries for the steward. `sent` is the current time of the sender's wall clock.
pub fn retry(retry: &v1::Retry, sent: DateTime<Utc>, now: Duration) -> steward::Retry {
    // No pause is longer, whatever has happened to the clocks.
    let left =
        |at: DateTime<Utc>| (at - sent).to_std().unwrap_or_default().min(steward::Retry::LONGEST_PAUSE);
    steward::Retry { tries: retry.tries, due: date(retry.next_at).map(|at| now + left(at)) }
}

/// Converts a group's spec for the steward. Durations that the message leaves out get their defaults.
pub fn group_spec(spec: &v1::GroupSpec) -> steward::GroupSpec {
    let default = steward::GroupSpec::new(spec.name.as_str());
    steward::GroupSpec {
        strategy: convert!(spec.strategy(), v1::Strategy => steward::Strategy,
            OneForOne | OneForAll | RestForOne, Unspecified => OneForOne),
        intensity: spec.intensity,
        period: to_duration(spec.period).unwrap_or(default.period),
        backoff: steward::Backoff {
            first: to_duration(spec.backoff_first).unwrap_or(default.backoff.first),
            max: to_duration(spec.backoff_max).unwrap_or(default.backoff.max),
            reset: to_duration(spec.backoff_reset).unwrap_or(default.backoff.reset),
        },
        parent: (!spec.parent.is_empty()).then(|| spec.parent.as_str().into()),
        restart: restart(spec.restart()),
        significant: spec.significant,
        auto_shutdown: convert!(spec.auto_shutdown(), v1::AutoShutdown => steward::AutoShutdown,
            Never | AnySignificant | AllSignificant, Unspecified => Never),
        escalate: convert!(spec.escalate(), v1::Escalate => steward::Escalate,
            Node | Quarantine, Unspecified => Node),
        ..default
    }
}

/// Converts a group's spec into a message.
pub fn group_spec_message(spec: &steward::GroupSpec) -> v1::GroupSpec {
    v1::GroupSpec {
        name: spec.name.to_string(),
        strategy: convert!(spec.strategy, steward::Strategy => v1::Strategy,
            OneForOne | OneForAll | RestForOne)
        .into(),
        intensity: spec.intensity,
        period: Some(duration(spec.period)),
        backoff_first: Some(duration(spec.backoff.first)),
        backoff_max: Some(duration(spec.backoff.max)),
        backoff_reset: Some(duration(spec.backoff.reset)),
        parent: spec.parent.as_deref().unwrap_or_default().to_owned(),
        restart: restart_message(spec.restart).into(),
        significant: spec.significant,
        auto_shutdown: convert!(spec.auto_shutdown, steward::AutoShutdown => v1::AutoShutdown,
            Never | AnySignificant | AllSignificant)
        .into(),
        escalate: convert!(spec.escalate, steward::Escalate => v1::Escalate, Node | Quarantine).into(),
    }
}

/// Maximum number of restarts that are read for one group or ward.
const MAX_RESTARTS: usize = 4_096;

/// Reads what another steward hands over: groups and restart counts. `now` is the current time of this
/// steward's clock. Times before its zero are left out.
pub fn legacy(
    legacy: &v1::Legacy,
    now: Duration,
    boot: u128,
    ward: impl Fn(usize) -> Option<steward::WardId>,
) -> (Vec<steward::GroupSpec>, steward::Memory) {
    let at = |age: u32| now.checked_sub(Duration::from_millis(age.into()));
    let mut memory = steward::Memory::default();
    let mut specs = Vec::new();
    for group in &legacy.groups {
        let Some(spec) = group.spec.as_ref().filter(|spec| !spec.name.is_empty()).map(group_spec) else {
            continue;
        };
        let times = group.restart_ages_ms.iter().take(MAX_RESTARTS).filter_map(|age| at(*age));
        memory.groups.insert(spec.name.clone(), times.collect());
        specs.push(spec);
    }
    for told in &legacy.wards {
        let Some(id) = ward(told.slot as usize) else { continue };
        let failures = usize::try_from(told.failures).unwrap_or_default().min(steward::MOST_DECIDED);
        let decided = at(told.age_ms).map_or_default(|at| vec![at; failures]);
        let recent = told.restart_ages_ms.iter().take(MAX_RESTARTS).filter_map(|age| at(*age)).collect();
        let restarts = told.restarts;
        let known = steward::WardMemory { boot, restarts, decided, recent, ..Default::default() };
        memory.wards.insert(id, known);
    }
    (specs, memory)
}

/// Creates the message that [`legacy`] reads. `now` is the current time of the sender's clock.
pub fn legacy_message(
    (specs, memory): &(Vec<steward::GroupSpec>, steward::Memory),
    now: Duration,
    slot: impl Fn(&steward::WardId) -> Option<u32>,
) -> v1::Legacy {
    let age = |at: Duration| u32::try_from(now.saturating_sub(at).as_millis()).unwrap_or(u32::MAX);
    let groups = specs.iter().map(|spec| {
        let times = memory.groups.get(&spec.name).into_iter().flatten();
        v1::GroupLegacy {
            spec: Some(group_spec_message(spec)),
            restart_ages_ms: times.map(|at| age(*at)).collect(),
        }
    });
    let wards = memory.wards.iter().filter_map(|(id, known)| {
        Some(v1::WardLegacy {
            slot: slot(id)?,
            restarts: known.restarts,
            failures: u32::try_from(known.decided.len()).unwrap_or(u32::MAX),
            age_ms: known.decided.last().map_or_default(|at| age(*at)),
            restart_ages_ms: known.recent.iter().map(|at| age(*at)).collect(),
        })
    });
    v1::Legacy { groups: groups.collect(), wards: wards.collect() }
}

/// Converts a phase into a message's state.
pub fn state(phase: steward::Phase) -> v1::WardState {
    convert!(phase, steward::Phase => v1::WardState,
        Stopped | Starting | Running | Stopping | Backoff | Quarantined)
}

/// Converts a message's state into a phase.
pub fn phase(state: v1::WardState) -> steward::Phase {
    convert!(state, v1::WardState => steward::Phase,
        Stopped | Starting | Running | Stopping | Backoff | Quarantined, Unknown | Unspecified => Stopped)
}

/// Converts a verdict for a message.
pub fn verdict(verdict: steward::Verdict) -> v1::Verdict {
    convert!(verdict, steward::Verdict => v1::Verdict,
        Healthy | Crashed | Stalled | RuntimeStalled | Unreachable)
}

/// Converts what a node reports about a ward when its session begins.
pub fn ward_report(ward: &v1::Ward) -> steward::WardReport {
    steward::WardReport {
        spec: ward_spec(ward.spec.as_ref().unwrap_or(&v1::WardSpec::default())),
        phase: phase(ward.state()),
        incarnation: ward.incarnation,
        held: ward.held,
        failed: ward.failed,
        in_progress: ward.work_in_progress,
    }
}

/// Converts a ward's change into an event for the steward. `None` if the steward does not need it.
pub fn ward_event(ward: steward::WardId, change: &v1::WardChange) -> Option<steward::Event> {
    let incarnation = change.incarnation;
    if let Some(exit) = &change.exit {
        let kind = convert!(exit.kind(), v1::ExitKind => steward::ExitKind,
            Done | Failed | Panicked | Stopped | Abandoned | StartFailed, Unspecified => Failed);
        let error = exit.error.as_ref();
        let cause = steward::Cause {
            // The kind of the exit already says how it ended. The error adds why.
            reason: error.map_or_default(|e| e.what.clone()),
            error_id: error.map(|e| e.id.as_str().into()),
            traceparent: (!exit.traceparent.is_empty()).then(|| exit.traceparent.as_str().into()),
        };
        return Some(steward::Event::WardExited { ward, incarnation, kind, cause });
    }
    match change.state() {
        v1::WardState::Running => Some(steward::Event::WardRunning { ward, incarnation }),
        v1::WardState::Starting => Some(match to_duration(change.start_extension) {
            Some(by) => steward::Event::StartExtended { ward, incarnation, by },
            None => steward::Event::WardStarting { ward, incarnation },
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_are_handed_over_are_converted_to_the_new_clock() {
        let (id, second) = (steward::WardId::new("n", "w"), Duration::from_secs(1));
        let known = steward::WardMemory {
            boot: 7,
            restarts: 3,
            decided: vec![second * 99; 2],
            recent: vec![second * 80, second * 99],
            ..Default::default()
        };
        let group = steward::GroupSpec { intensity: 2, ..steward::GroupSpec::new("g") };
        let memory = steward::Memory {
            groups: [("g".into(), vec![second * 90])].into(),
            wards: [(id.clone(), known)].into(),
            ..Default::default()
        };
        let told = legacy_message(&(vec![group.clone()], memory.clone()), second * 100, |_| Some(4));
        let (groups, heard) = legacy(&told, second * 1_100, 7, |slot| (slot == 4).then(|| id.clone()));
        let later = |times: &[Duration]| times.iter().map(|at| *at + second * 1_000).collect::<Vec<_>>();
        assert_eq!((groups, &heard.groups["g"]), (vec![group], &later(&memory.groups["g"])));
        let (before, after) = (&memory.wards[&id], &heard.wards[&id]);
        assert_eq!((after.restarts, &after.recent), (3, &later(&before.recent)));
        assert_eq!(after.decided, later(&before.decided));
    }
}
