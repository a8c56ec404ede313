//! Converts the steward's notes into events, each with a sentence for people.

use std::time::Duration;

use chrono::Utc;
use wardkeep_proto::{timestamp, v1};
use wardkeep_steward::{Asked, ExitKind, Note, PERIOD, Verdict, What};

use crate::wire;

/// Converts a note into an event. The caller fills in sequence and epoch. If the note is about a quarantine,
/// `retry_after` is the time until the next try.
pub fn event_with_retry(note: &Note, retry_after: Option<Duration>) -> v1::Event {
    let (kind, text) = tell(note, retry_after);
    let verdict = match note.what {
        What::NodeVerdict(verdict) | What::WardVerdict(verdict) => wire::verdict(verdict),
        What::WardRunning => v1::Verdict::Healthy,
        _ => v1::Verdict::Unspecified,
    };
    v1::Event {
        sequence: 0,
        at: Some(timestamp(Utc::now())),
        kind: kind.into(),
        node: note.node.as_deref().or(note.ward.as_ref().map(|w| &*w.node)).unwrap_or_default().to_owned(),
        ward: note.ward.as_ref().map_or_default(|w| w.ward.to_string()),
        incarnation: note.incarnation,
        verdict: verdict.into(),
        text,
        error: note.cause.error_id.as_ref().map(|id| v1::Error { id: id.to_string(), ..Default::default() }),
        traceparent: note.cause.traceparent.as_deref().unwrap_or_default().to_owned(),
        group: group(&note.what).unwrap_or_default().to_owned(),
        ..Default::default()
    }
}

/// The details of a restart decision. Another steward that receives the event later uses them to count the
/// restart. `period` returns the period of a group.
pub fn decision(note: &Note, period: impl Fn(&str) -> Option<Duration>) -> Option<v1::Decision> {
    let (What::WardRestart { recent, intensity, delay }
    | What::GroupRestart { recent, intensity, delay, .. }) = &note.what
    else {
        return None;
    };
    let reach = note.reach.as_deref()?;
    let group = reach.counts_for.as_deref();
    Some(v1::Decision {
        recent: *recent,
        intensity: *intensity,
        period: group.map_or(Some(PERIOD), period).map(wardkeep_proto::duration),
        delay: Some(wardkeep_proto::duration(*delay)),
        group: group.unwrap_or_default().to_owned(),
        groups: reach.groups.iter().map(ToString::to_string).collect(),
        ..Default::default()
    })
}

/// The group that a decision is about, if it is about a whole group.
fn group(what: &What) -> Option<&str> {
    match what {
        What::GroupGaveUp { group, .. }
        | What::GroupFailed { group, .. }
        | What::GroupRestart { group, .. }
        | What::GroupShutDown { group } => Some(group),
        _ => None,
    }
}

/// The kind of the event, and what happened in words.
fn tell(note: &Note, retry_after: Option<Duration>) -> (v1::EventKind, String) {
    use v1::EventKind as K;
    let n = note.incarnation;
    let why = match note.cause.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    let next_try = retry_after.map_or_default(|pause| format!("; next try in {}", human(pause)));
    match &note.what {
        What::NodeAttended { again: false } => (K::NodeAttended, "connected".to_owned()),
        What::NodeAttended { again: true } => {
            (K::NodeAttended, "connected again; its wards kept running".to_owned())
        }
        What::NodeLeft { goodbye: true } => (K::NodeLeft, "left".to_owned()),
        What::NodeLeft { goodbye: false } => {
            (K::NodeLeft, format!("lost its connection to the supervisor{why}"))
        }
        What::NodeVerdict(verdict) => {
            let state = match verdict {
                Verdict::Healthy => "healthy again",
                Verdict::Unreachable => "unreachable",
                Verdict::RuntimeStalled => "its process is alive, but its async runtime is stuck",
                Verdict::Crashed => "crashed",
                Verdict::Stalled => "stalled",
            };
            (K::NodeVerdict, format!("{state}{why}"))
        }
        What::NodeLaunch { delay } => {
            (K::NodeRestart, format!("starting its process again{}{why}", after(*delay)))
        }
        What::NodeRestart { group: Some(group) } => {
            (K::NodeRestart, format!("restarting in place, because group {group} gave up{why}"))
        }
        What::NodeRestart { group: None } => (K::NodeRestart, format!("restarting in place{why}")),
        What::NodeNotRestarted => (K::NodeRestart, format!("the restart in place failed{why}")),
        What::WardStarting => (K::WardRestart, format!("starting{why}")),
        What::WardRunning => (K::WardStarted, format!("running, incarnation {n}")),
        What::WardExited(kind) => (K::WardStopped, format!("incarnation {n} {}{why}", exit(*kind))),
        What::WardVerdict(verdict) => {
            let state = match verdict {
                Verdict::Crashed => "crashed",
                Verdict::Stalled => "stalled",
                Verdict::Healthy => "healthy",
                Verdict::RuntimeStalled => "blocked by the stuck runtime of its node",
                Verdict::Unreachable => "unreachable",
            };
            (K::WardVerdict, format!("incarnation {n} {state}{why}"))
        }
        What::WardRestart { recent, intensity, delay } => {
            (K::WardRestart, format!("restart {recent} of {intensity} allowed{}{why}", after(*delay)))
        }
        What::WardGaveUp { recent: 0 } => (K::WardGaveUp, format!("the try has failed{next_try}{why}")),
        What::WardGaveUp { recent } => {
            // The last restart was counted but not made.
            let restarts = recent.saturating_sub(1);
            (K::WardGaveUp, format!("gave up after {restarts} restarts in {}{next_try}{why}", human(PERIOD)))
        }
        What::GroupGaveUp { group, recent } => {
            let after = match recent {
                0 if retry_after.is_some() => "has failed again".to_owned(),
                0 => "has given up before".to_owned(),
                _ => format!("gave up after {recent} restarts"),
            };
            let until = if retry_after.is_some() { &next_try } else { " until an operator starts them" };
            (K::GroupGaveUp, format!("group {group} {after}; its wards are quarantined{until}{why}"))
        }
        What::GroupFailed { group, recent } => {
            let then = match note.reach.as_ref().and_then(|reach| reach.escalates_to.as_ref()) {
                Some(parent) => format!("its parent group {parent} decides what follows"),
                None => "nothing restarts it".to_owned(),
            };
            (K::GroupGaveUp, format!("group {group} ends after {recent} restarts; {then}{why}"))
        }
        What::GroupRestart { group, recent, intensity, delay } => {
            let after = after(*delay);
            let parent = note.reach.as_ref().and_then(|reach| reach.counts_for.as_deref());
            let count = format!("restart {recent} of {intensity} allowed");
            let parent = parent.map_or_default(|name| format!(" in group {name}"));
            (K::GroupRestart, format!("group {group} is restarted{after}: {count}{parent}{why}"))
        }
        What::GroupShutDown { group } => {
            let text = format!("group {group} shuts down because its significant members have ended{why}");
            (K::GroupShutDown, text)
        }
        What::Asked(asked) => {
            let word = match asked {
                Asked::Start => "start",
                Asked::Stop => "stop",
                Asked::Restart => "restart",
            };
            let by = note.cause.reason.strip_prefix("requested ").map(|by| format!(" {by}"));
            (K::Operator, format!("{word} requested{}", by.unwrap_or(why)))
        }
        What::DoubtsItself { patience } => {
            let patience = human(*patience);
            let text =
                format!("the steward waits {patience} longer before it judges a node unreachable{why}");
            (K::Steward, text)
        }
        What::BudgetSpent => {
            (K::Steward, "too many restarts in the whole fleet; further ones have to wait".to_owned())
        }
        What::StaleDropped => (K::Steward, format!("a late message was dropped{why}")),
    }
}

fn exit(kind: ExitKind) -> &'static str {
    match kind {
        ExitKind::Done => "ended on its own",
        ExitKind::Failed => "failed",
        ExitKind::Panicked => "panicked",
        ExitKind::Stopped => "stopped",
        ExitKind::Abandoned => "did not stop and was abandoned",
        ExitKind::StartFailed => "could not start",
    }
}

fn after(delay: Duration) -> String {
    if delay.is_zero() { String::new() } else { format!(", in {}", human(delay)) }
}

fn human(d: Duration) -> String {
    if d < Duration::from_secs(1) {
        format!("{} ms", d.as_millis())
    } else {
        let text = format!("{:.1}", d.as_secs_f64());
        format!("{} s", text.trim_end_matches(".0"))
    }
}
