//! Restores the steward's memory from the history when a supervisor starts: restarts that count towards
//! limits, wards that are held down, and restarts that were decided but not finished.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use uuid::Uuid;
use wardkeep_proto::v1;
use wardkeep_server::wire;
use wardkeep_steward::{Cause, GroupEnd, Member, Memory, Rest, Resume, Retry, Time, WardId};

use crate::{
    error::StoreError,
    history::{
        pending::{CommandKind, Millis, PendingCommand},
        sql::SqlStore,
        store::{Filter, State, millis},
    },
};

/// Restarts older than this are ignored, whatever the group's period is.
pub(crate) const REMEMBERED: Duration = Duration::from_hours(24);

/// Age up to which events are loaded into [`State::recent`]. What began earlier is taken to be over.
const RECENT: Duration = Duration::from_mins(10);

/// Most events in [`State::recent`]. The newest are kept.
const MAX_RECENT: usize = 10_000;

/// Loads everything that a starting supervisor needs.
pub(crate) fn load(store: &mut SqlStore) -> Result<State, StoreError> {
    let since = |age: Duration| (Utc::now() - age).timestamp_millis();
    let filter = Filter { since: Some(since(RECENT)), newest: MAX_RECENT, ..Filter::default() };
    let after = store.locate(&filter)?;
    Ok(State { recent: store.page(&filter, after, MAX_RECENT)?, ..store.state(since(REMEMBERED))? })
}

/// Like [`recall`], and also finds the quarantines that are to be lifted by a try. The decision to give up says so.
/// Those of earlier releases never do.
pub(crate) fn recall_with_retries(
    state: &State,
    now: DateTime<Utc>,
    time: Time,
) -> (Memory, Vec<(Member, Retry)>) {
    let (mut memory, mut latest) = (recall(state, now.timestamp_millis(), time), BTreeMap::new());
    for event in &state.decisions {
        let Some(decision) = event.decision.as_ref().filter(|decision| decision.gave_up) else { continue };
        let ward = Member::Ward(WardId::new(event.node.as_str(), event.ward.as_str()));
        let of = if event.group.is_empty() { ward } else { Member::Group(event.group.as_str().into()) };
        latest.insert(of, (event, decision));
    }
    let mut retries = Vec::new();
    for (of, (event, decision)) in latest {
        let Some(retry) = &decision.retry else { continue };
        let id = WardId::new(event.node.as_str(), event.ward.as_str());
        if memory.wards.get(&id).is_none_or(|ward| ward.rests.is_none()) {
            // A try has started it since.
            decision.groups.iter().for_each(|group| _ = memory.gave_up.remove(group.as_str()));
        }
        retries.push((of, wire::retry(retry, now, time)));
    }
    (memory, retries)
}

/// Builds the steward's memory. `now` is the current wall-clock time, and `time` is the same moment on the
/// steward's clock.
pub(crate) fn recall(state: &State, now: Millis, time: Time) -> Memory {
    let clock = Clock { now, time };
    let mut memory = Memory::default();
    let mut boots: BTreeMap<&str, u128> = BTreeMap::new();
    for event in &state.decisions {
        let attends = event.kind() == v1::EventKind::NodeAttended;
        // A node reports what it did on its own before its `NodeAttended` event, so any event may be the first of
        // its new boot.
        if attends || !event.boot_id.is_empty() {
            on_attended(&mut memory, &mut boots, event);
        }
        if !attends {
            on_decision(&mut memory, event, clock);
        }
    }
    for (id, ward) in &mut memory.wards {
        ward.boot = boots.get(&*id.node).copied().unwrap_or_default();
    }
    for ((node, ward), quarantined) in &state.holds {
        let rests = if *quarantined { Rest::Quarantined } else { Rest::Down };
        memory.wards.entry(WardId::new(node.as_str(), ward.as_str())).or_default().rests = Some(rests);
    }
    for intent in state.intents.iter().filter(|intent| intent.aim.is_restart()) {
        resume(&mut memory, intent, clock);
    }
    memory
}

#[derive(Clone, Copy)]
struct Clock {
    now: Millis,
    time: Time,
}

impl Clock {
    /// Converts a wall-clock time to the steward's clock.
    fn at(self, at: Millis) -> Time {
        let apart = Duration::from_millis(self.now.abs_diff(at));
        if at > self.now { self.time.saturating_add(apart) } else { self.time.saturating_sub(apart) }
    }

    /// Like `at`, but never in the future, even if the wall clock was set back since.
    fn past(self, at: Millis) -> Time {
        self.at(at.min(self.now))
    }
}

/// Notes a node's boot ID. If it is new, the restart counts of the node's wards are cleared: they belong to a
/// process that is gone.
fn on_attended<'a>(memory: &mut Memory, boots: &mut BTreeMap<&'a str, u128>, event: &'a v1::Event) {
    let boot = boot_id(&event.boot_id);
    if boots.insert(&event.node, boot) != Some(boot) {
        for (_, ward) in memory.wards.iter_mut().filter(|(id, _)| *id.node == *event.node) {
            ward.restarts = 0;
            ward.recent.clear();
        }
    }
}

fn on_decision(memory: &mut Memory, event: &v1::Event, clock: Clock) {
    use v1::EventKind as K;
    let Some(decision) = &event.decision else { return };
    let at = clock.past(event.at.map_or(0, millis));
    if decision.restarts_node {
        memory.escalated.insert(event.node.as_str().into(), at);
        return reset_groups(memory, &decision.groups);
    }
    if event.group.is_empty() {
        return on_ungrouped_decision(memory, event, at);
    }
    let about: Arc<str> = event.group.as_str().into();
    // Events from before groups could be nested do not name the group whose limit they count towards.
    let counts_for = if decision.group.is_empty() { about.clone() } else { decision.group.as_str().into() };
    let ward = || WardId::new(event.node.as_str(), event.ward.as_str());
    match event.kind() {
        K::WardRestart => {
            reset_groups(memory, &decision.groups);
            memory.groups.entry(counts_for).or_default().push(at);
            let ward = memory.wards.entry(ward()).or_default();
            ward.decided.push(at);
            ward.restarts += 1;
        }
        K::GroupRestart => {
            reset_groups(memory, &decision.groups);
            memory.groups.entry(counts_for).or_default().push(at);
            memory.restarted.entry(about).or_default().push(at);
            memory.wards.entry(ward()).or_default().restarts += 1;
        }
        K::GroupGaveUp | K::GroupShutDown => {
            let gave_up = event.kind() == K::GroupGaveUp;
            decision.groups.iter().for_each(|group| drop(memory.ending.remove(group.as_str())));
            let ends = !decision.escalates_to.is_empty();
            // A nested group that nothing restarts has two events: it failed, and it gave up. Only one
            // counts.
            if gave_up && (ends || memory.gave_up.insert(about.clone())) {
                memory.groups.entry(counts_for).or_default().push(at);
            }
            if ends {
                let recent = gave_up.then_some(decision.recent);
                memory.ending.insert(about, GroupEnd { recent, ward: ward(), cause: end_cause(event) });
            } else if gave_up {
                memory.gave_up.extend(decision.groups.iter().map(|group| group.as_str().into()));
            }
        }
        // When an operator starts a quarantined ward, the restart counts of its group and of the groups
        // around it are reset.
        K::Operator if decision.recent == 0 => {
            for group in decision.groups.iter().map(String::as_str).chain([&*about]) {
                memory.groups.remove(group);
                memory.gave_up.remove(group);
            }
        }
        _ => {}
    }
}

/// Applies a decision about a ward that is in no group.
fn on_ungrouped_decision(memory: &mut Memory, event: &v1::Event, at: Time) {
    use v1::EventKind as K;
    let ward = memory.wards.entry(WardId::new(event.node.as_str(), event.ward.as_str())).or_default();
    match event.kind() {
        K::WardRestart => {
            ward.decided.push(at);
            ward.recent.push(at);
            ward.restarts += 1;
        }
        K::WardGaveUp => ward.recent.push(at),
        K::Operator if event.decision.as_ref().is_some_and(|decision| decision.recent == 0) => {
            ward.recent.clear();
        }
        _ => {}
    }
}

/// Clears the restart counts of these groups.
fn reset_groups(memory: &mut Memory, groups: &[String]) {
    for group in groups.iter().map(String::as_str) {
        memory.groups.remove(group);
        memory.gave_up.remove(group);
        memory.ending.remove(group);
    }
}

fn end_cause(event: &v1::Event) -> Cause {
    let error_id = event.error.as_ref().map(|error| error.id.as_str().into());
    let traceparent = Some(event.traceparent.as_str()).filter(|text| !text.is_empty()).map(Into::into);
    let reason = "its end was decided before this supervisor started".to_owned();
    Cause { reason, error_id, traceparent }
}

fn resume(memory: &mut Memory, intent: &PendingCommand, clock: Clock) {
    let ward = memory.wards.entry(WardId::new(intent.node.as_str(), intent.ward.as_str())).or_default();
    let of = boot_id(&intent.boot);
    if ward.boot == 0 {
        ward.boot = of;
    }
    if ward.boot != of {
        return;
    }
    if intent.counted {
        // It is counted again when the ward starts.
        ward.restarts = ward.restarts.saturating_sub(1);
    }
    ward.resume = Some(Resume {
        incarnation: intent.incarnation,
        due: clock.at(intent.due_at).max(clock.time),
        // A restart with the group was already counted for the ward that failed.
        free: intent.asked || intent.aim == CommandKind::RestartWithGroup,
        cause: cause(intent),
    });
}

/// The cause of a pending command, for the restart that continues it.
pub(crate) fn cause(intent: &PendingCommand) -> Cause {
    let some = |text: &str| (!text.is_empty()).then(|| text.into());
    Cause {
        reason: format!("{}; decided before this supervisor started", intent.reason),
        error_id: some(&intent.error_id),
        traceparent: some(&intent.traceparent),
    }
}

fn boot_id(id: &str) -> u128 {
    Uuid::parse_str(id).map_or(0, |id| id.as_u128())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::pending::tests::intent;

    const BOOT: &str = "0198f3a2-1b4c-7aaa-8bbb-cccccccccccc";

    const NOW: Millis = 1_000_000_000;

    const TIME: Time = Duration::from_secs(90_000);

    fn event(kind: v1::EventKind, ago: i64, recent: u32) -> v1::Event {
        v1::Event {
            kind: kind.into(),
            at: Some(prost_types::Timestamp { seconds: NOW / 1_000 - ago, nanos: 0 }),
            node: "n".into(),
            ward: "w".into(),
            group: "g".into(),
            decision: Some(v1::Decision { recent, intensity: 3, ..Default::default() }),
            ..Default::default()
        }
    }

    fn attended(boot: &str) -> v1::Event {
        let kind = v1::EventKind::NodeAttended.into();
        v1::Event { kind, node: "n".into(), boot_id: boot.into(), ..Default::default() }
    }

    fn recalled(decisions: Vec<v1::Event>) -> Memory {
        recall(&State { decisions, ..State::default() }, NOW, TIME)
    }

    #[test]
    fn restarts_count_for_their_group_from_the_time_they_were_decided() {
        use v1::EventKind::{Operator, WardRestart};
        let memory = recalled(vec![
            attended(BOOT),
            event(WardRestart, 20, 1),
            event(WardRestart, 5, 2),
            event(Operator, 1, 2),
        ]);
        let at = |ago| TIME - Duration::from_secs(ago);
        assert_eq!(memory.groups["g"], [at(20), at(5)]);
        let ward = &memory.wards[&WardId::new("n", "w")];
        assert_eq!((ward.restarts, &ward.decided[..]), (2, &[at(20), at(5)][..]));
        // After a reboot of the node, the ward's own count starts from zero, but not that of its group.
        let memory = recalled(vec![
            attended(BOOT),
            event(WardRestart, 20, 1),
            attended("0198f3a2-1b4c-7aaa-8bbb-dddddddddddd"),
        ]);
        assert_eq!((memory.wards[&WardId::new("n", "w")].restarts, memory.groups["g"].len()), (0, 1));
    }

    #[test]
    fn a_ward_in_no_group_has_its_own_restart_count_until_an_operator_resets_it() {
        use v1::EventKind::{Operator, WardGaveUp, WardRestart};
        let alone = |kind, ago, recent| v1::Event { group: String::new(), ..event(kind, ago, recent) };
        let mut story = vec![attended(BOOT), alone(WardRestart, 9, 1), alone(WardGaveUp, 8, 2)];
        let of = |story: &[v1::Event]| {
            let memory = recalled(story.to_vec());
            assert!(memory.groups.is_empty());
            let ward = &memory.wards[&WardId::new("n", "w")];
            (ward.restarts, ward.recent.len())
        };
        assert_eq!(of(&story), (1, 2));
        story.push(alone(Operator, 7, 0));
        assert_eq!(of(&story), (1, 0));
        story.push(alone(WardRestart, 6, 1));
        assert_eq!(of(&story), (2, 1));
        // A restart that the node made on its own comes before the `NodeAttended` event of that boot.
        let before = v1::Event { boot_id: BOOT.into(), ..alone(WardRestart, 9, 1) };
        assert_eq!(of(&[before, attended(BOOT), alone(WardRestart, 8, 2)]), (2, 2));
    }

    #[test]
    fn the_restart_of_a_node_for_its_wards_is_recalled_and_resets_their_group() {
        use v1::EventKind::{NodeRestart, WardRestart};
        let mut restarted = event(NodeRestart, 5, 1);
        let decision = restarted.decision.as_mut().unwrap();
        (decision.restarts_node, decision.groups) = (true, vec!["g".to_owned()]);
        let memory = recalled(vec![event(WardRestart, 20, 1), restarted, event(NodeRestart, 1, 1)]);
        assert_eq!(memory.escalated["n"], TIME - Duration::from_secs(5));
        assert!(!memory.groups.contains_key("g"));
    }

    #[test]
    fn restarts_that_an_operator_reset_do_not_count() {
        use v1::EventKind::{GroupGaveUp, Operator, WardRestart};
        let mut story = vec![event(WardRestart, 9, 1), event(GroupGaveUp, 8, 2), event(Operator, 7, 0)];
        assert!(!recalled(story.clone()).groups.contains_key("g"));
        story.push(event(WardRestart, 2, 1));
        assert_eq!(recalled(story).groups["g"].len(), 1);
    }

    #[test]
    fn nested_groups_count_towards_their_parent_and_are_reset_when_it_restarts_them() {
        use v1::EventKind::{GroupGaveUp, GroupRestart, Operator, WardRestart};
        let of = |kind, ago, of: &str, groups: &[&str], escalates_to: &str| {
            let event = event(kind, ago, 1);
            let groups = groups.iter().map(ToString::to_string).collect();
            let (group, escalates_to) = (of.into(), escalates_to.into());
            let gave_up = kind == GroupGaveUp;
            let decision =
                v1::Decision { recent: 1, group, groups, escalates_to, gave_up, ..Default::default() };
            v1::Event { decision: Some(decision), ..event }
        };
        let at = |ago| TIME - Duration::from_secs(ago);
        let mut story = vec![event(WardRestart, 9, 1), of(GroupGaveUp, 8, "g", &["g", "i"], "p")];
        let memory = recalled(story.clone());
        assert_eq!((memory.groups["g"].len(), memory.ending["g"].recent), (2, Some(1)));
        assert!(memory.gave_up.is_empty());
        story.push(of(GroupRestart, 7, "p", &["g", "i"], ""));
        let memory = recalled(story.clone());
        assert_eq!((memory.groups.get("g"), &memory.groups["p"][..]), (None, &[at(7)][..]));
        assert_eq!((&memory.restarted["g"][..], memory.ending.len()), (&[at(7)][..], 0));
        // The parent group gives up.
        story.push(of(GroupGaveUp, 6, "g", &["g", "i"], "p"));
        story.push(v1::Event { group: "p".into(), ..of(GroupGaveUp, 6, "p", &["p", "g", "i"], "") });
        let memory = recalled(story.clone());
        assert_eq!((memory.gave_up.len(), memory.ending.len(), memory.groups["p"].len()), (3, 0, 2));
        let mut forgiven = of(Operator, 5, "g", &["g", "p"], "");
        forgiven.decision.as_mut().unwrap().recent = 0;
        story.push(forgiven);
        let memory = recalled(story);
        assert_eq!(
            (memory.gave_up.len(), memory.groups.len()),
            (1, 0),
            "only the group that was not started again"
        );
    }

    #[test]
    fn a_pending_restart_keeps_its_due_time_and_its_reason() {
        let half =
            PendingCommand { boot: BOOT.into(), due_at: NOW + 5_000, ..intent(CommandKind::Restart, "w", 3) };
        let overdue = PendingCommand {
            boot: BOOT.into(),
            due_at: NOW - 5_000,
            asked: true,
            ..intent(CommandKind::Restart, "x", 4)
        };
        let gone = PendingCommand {
            boot: "0198f3a2-1b4c-7aaa-8bbb-dddddddddddd".into(),
            ..intent(CommandKind::Restart, "y", 4)
        };
        let stop = intent(CommandKind::Stop, "z", 4);
        let decisions =
            vec![attended(BOOT), v1::Event { ward: "y".into(), ..event(v1::EventKind::WardRestart, 9, 1) }];
        let holds = vec![(("n".to_owned(), "z".to_owned()), true)];
        let state = State { intents: vec![half, overdue, gone, stop], holds, decisions, ..State::default() };
        let memory = recall(&state, NOW, TIME);
        let of = |ward| &memory.wards[&WardId::new("n", ward)];
        let resume = of("w").resume.clone().unwrap();
        assert_eq!((resume.incarnation, resume.due, resume.free), (3, TIME + Duration::from_secs(5), false));
        assert!(resume.cause.reason.starts_with("it panicked; decided before"), "{resume:?}");
        let resume = of("x").resume.clone().unwrap();
        assert_eq!((resume.due, resume.free), (TIME, true));
        assert_eq!(of("y").resume, None, "its process is gone");
        assert_eq!((of("z").resume.clone(), of("z").rests), (None, Some(Rest::Quarantined)));
    }
}
