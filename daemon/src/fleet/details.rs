//! Adds to an event what the steward's note does not say: the evidence for a verdict, and the restart limit
//! behind a decision. `wardkeep explain` shows both.

use wardkeep_proto::{duration, v1};
use wardkeep_server::wire;
use wardkeep_steward::{Asked, GroupView, INTENSITY, Note, PERIOD, Steward, Time, Verdict, WardId, What};

use crate::fleet::node_record::Nodes;

/// Completes an event that was made of `note`. `now` is the time on the steward's clock.
pub(crate) fn add(event: &mut v1::Event, note: &Note, nodes: &Nodes, steward: &Steward, now: Time) {
    // A note about a whole group names the group already.
    if let Some(ward) = note.ward.as_ref().filter(|_| event.group.is_empty()) {
        event.group = nodes.get(&ward.node).map_or_default(|record| record.group(&ward.ward));
    }
    let record = note.node.as_ref().and_then(|node| nodes.get(node));
    match &note.what {
        What::NodeAttended { .. } => {
            event.boot_id = record.map_or_default(|record| record.boot.to_string());
        }
        What::NodeVerdict(verdict) if *verdict != Verdict::Healthy => {
            event.evidence = record.map(|record| record.evidence(None));
        }
        What::WardVerdict(_) | What::WardExited(_) => {
            let ward = note.ward.as_ref().map(|ward| &*ward.ward);
            event.evidence = record.map(|record| record.evidence(ward));
        }
        _ => event.decision = decision(note, &event.group, steward, now),
    }
}

/// The details of a decision about restarts. `None` if the note reports something else.
fn decision(note: &Note, group: &str, steward: &Steward, now: Time) -> Option<v1::Decision> {
    if let What::NodeRestart { group: None } = note.what {
        return Some(v1::Decision { restarts_node: true, ..Default::default() });
    }
    let reach = note.reach.as_deref().cloned().unwrap_or_default();
    let limit = limit(reach.counts_for.as_deref().unwrap_or(group), note.ward.as_ref(), steward, now)?;
    let decision = v1::Decision {
        groups: reach.groups.iter().map(ToString::to_string).collect(),
        escalates_to: reach.escalates_to.as_deref().unwrap_or_default().to_owned(),
        ..limit
    };
    Some(match note.what {
        What::WardRestart { recent, delay, .. } | What::GroupRestart { recent, delay, .. } => {
            v1::Decision { recent, delay: Some(duration(delay)), ..decision }
        }
        What::WardGaveUp { recent } | What::GroupGaveUp { recent, .. } | What::GroupFailed { recent, .. } => {
            let retry =
                note.ward.as_ref().and_then(|ward| steward.retry(ward)).filter(|retry| retry.due.is_some());
            v1::Decision {
                recent,
                gave_up: true,
                retry: retry.map(|it| wire::retry_message(it, now)),
                ..decision
            }
        }
        What::NodeRestart { .. } => v1::Decision { restarts_node: true, ..decision },
        What::GroupShutDown { .. } => v1::Decision { recent: 0, ..decision },
        What::Asked(Asked::Start | Asked::Restart) => {
            v1::Decision { groups: without_restarts(group, steward, now), ..decision }
        }
        _ => return None,
    })
}

/// The restart limit of a group, or of a ward that is in no group, and the restarts that count towards it.
fn limit(group: &str, ward: Option<&WardId>, steward: &Steward, now: Time) -> Option<v1::Decision> {
    let (group, intensity, period, recent) = match steward.group(group, now) {
        Some(GroupView { spec, recent, .. }) => (spec.name.to_string(), spec.intensity, spec.period, recent),
        None => {
            let alone = steward.ward(ward?).filter(|view| view.spec.group.is_none())?;
            (String::new(), INTENSITY, PERIOD, alone.recent)
        }
    };
    Some(v1::Decision { group, intensity, period: Some(duration(period)), recent, ..Default::default() })
}

/// Of a group and its ancestors, those without recent restarts.
fn without_restarts(group: &str, steward: &Steward, now: Time) -> Vec<String> {
    let first = steward.group(group, now);
    let up = |view: &GroupView<'_>| steward.group(view.parent?, now);
    let idle = std::iter::successors(first, up).filter(|view| view.recent == 0);
    idle.map(|view| view.spec.name.to_string()).collect()
}
