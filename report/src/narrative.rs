//! Turns events into sentences for `explain`, oldest first. Events that belong together, such as a crash and
//! the verdict on it, become one sentence.

use std::collections::BTreeSet;

use prost_types::Timestamp;
use wardkeep_proto::{
    date,
    v1::{Event, EventKind, Verdict},
};

use crate::format::{count, millis, one_line, short_duration, some};

/// A reason is not repeated if one of this many previous events of the ward has it.
const REASON_WINDOW: usize = 5;

/// One sentence.
#[derive(Clone, Debug, PartialEq)]
pub struct Sentence {
    pub at: Option<Timestamp>,
    pub text: String,
    /// ID of the error that caused it, unless an earlier sentence has it.
    pub error_id: Option<String>,
    pub actor: Option<String>,
    /// Sequence numbers of the events that the sentence covers.
    pub sequences: Vec<u64>,
}

/// Turns the events of one ward or one node into sentences, in the same order. `of_ward`: do not name the
/// ward in each sentence.
pub fn story(events: &[Event], of_ward: bool) -> Vec<Sentence> {
    let mut sentences = Vec::new();
    let mut named = BTreeSet::new();
    let mut rest = events;
    while let Some((event, after)) = rest.split_first() {
        let joined = after.first().filter(|next| is_end_and_verdict(event, next));
        rest = if joined.is_some() { &after[1..] } else { after };
        let before = &events[..events.len() - after.len() - 1];
        let text = match joined {
            Some(verdict) => format!("{} (crash){}", event.text, evidence(verdict)),
            None => sentence(event, before),
        };
        let place =
            if of_ward || event.ward.is_empty() { String::new() } else { format!("{}: ", event.ward) };
        let id = event.error.as_ref().and_then(|error| some(&error.id));
        sentences.push(Sentence {
            at: event.at,
            text: one_line(&format!("{place}{text}")),
            error_id: id.filter(|id| named.insert(*id)).map(str::to_owned),
            actor: some(&event.actor).map(str::to_owned),
            sequences: std::iter::once(event).chain(joined).map(|event| event.sequence).collect(),
        });
    }
    sentences
}

/// Whether `event` is the end of an incarnation and `next` the verdict on it.
pub fn is_end_and_verdict(event: &Event, next: &Event) -> bool {
    let same = (&event.node, &event.ward, event.incarnation) == (&next.node, &next.ward, next.incarnation);
    event.kind() == EventKind::WardStopped && next.kind() == EventKind::WardVerdict && same
}

fn sentence(event: &Event, before: &[Event]) -> String {
    let text = &event.text;
    match event.kind() {
        EventKind::NodeAttended | EventKind::NodeLeft | EventKind::NodeRestart | EventKind::NodeDraining => {
            format!("node {}: {text}", event.node)
        }
        EventKind::NodeVerdict => format!("node {}: {text}{}", event.node, silence(event)),
        EventKind::WardVerdict | EventKind::WardStopped => format!("{text}{}", evidence(event)),
        EventKind::WardRestart | EventKind::GroupRestart => decision(event, before),
        EventKind::GroupShutDown => group_ends(event).unwrap_or_else(|| text.clone()),
        EventKind::WardStarted => format!("{text}{}", since_it_failed(event, before)),
        EventKind::WardGaveUp | EventKind::GroupGaveUp => gave_up(event),
        // What happens to copies is the node's doing.
        EventKind::Steward if !event.node.is_empty() && !text.starts_with("copy ") => {
            format!("the steward {text}")
        }
        EventKind::DiedAtWork if event.ward.is_empty() => format!("node {}: {text}", event.node),
        EventKind::DiedAtWork
        | EventKind::RequestBlocked
        | EventKind::RequestUnblocked
        | EventKind::Denied
        | EventKind::Certificate
        | EventKind::Deploy
        | EventKind::Operator
        | EventKind::Steward
        | EventKind::Unspecified => text.clone(),
    }
}

/// What was known of a ward at the time of a verdict.
fn evidence(event: &Event) -> String {
    let Some(evidence) = &event.evidence else { return String::new() };
    let age = |duration| millis(duration).map(|ms| short_duration(Some(ms)));
    let pulse = age(evidence.last_pulse).map(|age| format!("last heartbeat {age} before"));
    let work = age(evidence.oldest_work).map(|age| format!("oldest work {age} old"));
    let known: Vec<_> = pulse.into_iter().chain(work).collect();
    if known.is_empty() { String::new() } else { format!("; {}", known.join(", ")) }
}

fn silence(event: &Event) -> String {
    let last = event.evidence.as_ref().and_then(|evidence| millis(evidence.last_report));
    last.map_or_default(|ms| format!("; its last report came {} before", short_duration(Some(ms))))
}

fn decision(event: &Event, before: &[Event]) -> String {
    let Some(decision) = &event.decision else {
        // The text is "starting: REASON". The reason is left out if a recent event of the ward has it.
        let reason = event.text.split_once(": ").map_or("", |(_, reason)| reason);
        let mut latest = before.iter().rev().filter(|e| same_ward(e, event)).take(REASON_WINDOW);
        let known = reason.is_empty() || latest.any(|before| before.text.contains(reason));
        let why = if known { String::new() } else { format!(": {reason}") };
        return format!("starting{why}");
    };
    let pause = match millis(decision.delay) {
        None | Some(0) => "at once".to_owned(),
        pause => format!("after a pause of {}", short_duration(pause)),
    };
    let period = short_duration(millis(decision.period));
    let (recent, intensity) = (decision.recent, decision.intensity);
    let (what, of) = match event.kind() {
        EventKind::GroupRestart => {
            (format!("group {} as a whole", event.group), format!(" for group {}", decision.group))
        }
        _ => ("it".to_owned(), String::new()),
    };
    let others = match &decision.groups[..] {
        [] => String::new(),
        [one] if *one == event.group => String::new(),
        groups => format!("; groups {} restart with it", groups.join(", ")),
    };
    format!(
        "the steward decided to restart {what} {pause}: restart {recent} of {intensity} allowed{of} within {period}{others}"
    )
}

/// Describes the end of a group whose parent decides what happens next. `None` if there is no such parent.
fn group_ends(event: &Event) -> Option<String> {
    let decision = event.decision.as_ref().filter(|decision| !decision.escalates_to.is_empty())?;
    let parent = &decision.escalates_to;
    let what = if event.kind() == EventKind::GroupShutDown {
        format!("group {} shuts down because its significant members have ended", event.group)
    } else {
        let period = short_duration(millis(decision.period));
        format!(
            "group {} ends: {} within {period}, {} allowed (the last for {}/{})",
            event.group,
            count(decision.recent, "restart"),
            decision.intensity,
            event.node,
            event.ward
        )
    };
    Some(format!("{what}; its parent group {parent} restarts it or gives up"))
}

fn gave_up(event: &Event) -> String {
    let Some(decision) = &event.decision else { return event.text.clone() };
    if let Some(text) = group_ends(event) {
        return text;
    }
    let period = short_duration(millis(decision.period));
    let pause = decision.retry.and_then(|retry| (date(retry.next_at)? - date(event.at)?).to_std().ok());
    let next =
        pause.map(|pause| format!("is tried again in {}", short_duration(Some(pause.as_millis() as u64))));
    if let (0, Some(next), Some(retry)) = (decision.recent, &next, decision.retry) {
        let what = some(&event.group).map_or("it".to_owned(), |group| format!("group {group}"));
        return format!("try {} has failed; {what} {next}", retry.tries);
    }
    if event.kind() == EventKind::WardGaveUp {
        let then = next.as_deref().unwrap_or("stays down until an operator starts it");
        return format!(
            "the steward gave up on it: {} within {period} did not help; it {then}",
            count(decision.intensity, "restart")
        );
    }
    let until = next.map_or("until an operator starts its wards".to_owned(), |next| format!("and {next}"));
    format!(
        "the steward gave up: {} restarts of group {} within {period}, {} are allowed (the last for {}/{}); \
         the group is quarantined {until}",
        decision.recent, event.group, decision.intensity, event.node, event.ward
    )
}

/// How long after its failure a ward is running again.
fn since_it_failed(event: &Event, before: &[Event]) -> String {
    let of_it = before.iter().rev().filter(|e| same_ward(e, event));
    let failed = |e: &&Event| matches!(e.verdict(), Verdict::Crashed | Verdict::Stalled);
    let begun = |e: &&Event| e.kind() != EventKind::WardStarted;
    let failure = of_it.take_while(begun).find(failed);
    let apart = failure.and_then(|failure| Some(date(event.at)? - date(failure.at)?));
    let millis = apart.and_then(|apart| u64::try_from(apart.num_milliseconds()).ok());
    millis.map_or_default(|ms| format!(", {} after that failure", short_duration(Some(ms))))
}

fn same_ward(a: &Event, b: &Event) -> bool {
    (&a.node, &a.ward) == (&b.node, &b.ward)
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1;

    use super::*;

    fn length_of(ms: i64) -> Option<prost_types::Duration> {
        let nanos = i32::try_from(ms % 1_000 * 1_000_000).unwrap();
        Some(prost_types::Duration { seconds: ms / 1_000, nanos })
    }

    fn event(n: u64, kind: EventKind, text: &str) -> Event {
        Event {
            sequence: n,
            at: Some(Timestamp { seconds: 1_000 + i64::try_from(n).unwrap(), nanos: 0 }),
            kind: kind.into(),
            node: "n".into(),
            ward: "w".into(),
            group: "g".into(),
            incarnation: 3,
            text: text.into(),
            ..Default::default()
        }
    }

    fn crash() -> Vec<Event> {
        let error = Some(v1::Error { id: "e-1".into(), ..Default::default() });
        let evidence = Some(v1::Evidence {
            last_pulse: length_of(200),
            oldest_work: length_of(1_300),
            ..Default::default()
        });
        let decision = v1::Decision {
            recent: 2,
            intensity: 5,
            period: length_of(30_000),
            delay: length_of(400),
            ..Default::default()
        };
        let verdict = Verdict::Crashed.into();
        vec![
            Event {
                error: error.clone(),
                ..event(1, EventKind::WardStopped, "incarnation 3 panicked: boom")
            },
            Event {
                error: error.clone(),
                evidence,
                verdict,
                ..event(2, EventKind::WardVerdict, "incarnation 3 crashed: boom")
            },
            Event {
                error: error.clone(),
                decision: Some(decision),
                ..event(3, EventKind::WardRestart, "restart 2 of 5 allowed, in 400 ms: boom")
            },
            Event { error, ..event(4, EventKind::WardRestart, "starting: boom") },
            event(5, EventKind::WardStarted, "running, incarnation 4"),
        ]
    }

    fn texts_of(events: &[Event]) -> Vec<String> {
        story(events, true).into_iter().map(|sentence| sentence.text).collect()
    }

    #[test]
    fn a_crash_and_the_restart_after_it() {
        let sentences = story(&crash(), true);
        let texts: Vec<_> = sentences.iter().map(|sentence| sentence.text.as_str()).collect();
        assert_eq!(
            texts,
            [
                "incarnation 3 panicked: boom (crash); last heartbeat 200ms before, oldest work 1.3s old",
                "the steward decided to restart it after a pause of 400ms: restart 2 of 5 allowed within 30s",
                "starting",
                "running, incarnation 4, 3s after that failure",
            ]
        );
        let ids: Vec<_> = sentences.iter().filter_map(|sentence| sentence.error_id.as_deref()).collect();
        assert_eq!(ids, ["e-1"], "named once");
        assert_eq!(sentences[0].sequences, [1, 2]);
    }

    #[test]
    fn giving_up_names_the_limit_and_the_last_ward() {
        let decision = v1::Decision {
            recent: 4,
            intensity: 3,
            period: length_of(5_000),
            gave_up: true,
            ..Default::default()
        };
        let text = texts_of(&[Event { decision: Some(decision), ..event(1, EventKind::GroupGaveUp, "x") }])
            .remove(0);
        assert!(
            text.starts_with(
                "the steward gave up: 4 restarts of group g within 5s, 3 are allowed (the last for n/w)"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_ward_in_no_group_is_given_up_alone() {
        let decision =
            v1::Decision { recent: 6, intensity: 5, period: length_of(30_000), ..Default::default() };
        let event = Event { decision: Some(decision), ..event(1, EventKind::WardGaveUp, "x") };
        assert_eq!(
            texts_of(&[event]),
            [
                "the steward gave up on it: 5 restarts within 30s did not help; it stays down until an operator starts it"
            ]
        );
    }

    #[test]
    fn a_start_has_its_reason_unless_an_earlier_event_has_it() {
        let start = event(1, EventKind::WardRestart, "starting: its node connected");
        assert_eq!(texts_of(&[start]), ["starting: its node connected"]);
    }

    #[test]
    fn sentences_about_a_node_name_its_wards_and_the_length_of_silence() {
        let evidence = Some(v1::Evidence { last_report: length_of(2_500), ..Default::default() });
        let lost = Event {
            ward: String::new(),
            evidence,
            ..event(1, EventKind::NodeVerdict, "unreachable: nothing heard for 2.5 s")
        };
        let sentences = story(&[lost, event(2, EventKind::WardStarted, "running, incarnation 4")], false);
        assert_eq!(
            sentences[0].text,
            "node n: unreachable: nothing heard for 2.5 s; its last report came 2.5s before"
        );
        assert_eq!(sentences[1].text, "w: running, incarnation 4");
    }

    #[test]
    fn text_from_a_peer_stays_one_line() {
        assert!(texts_of(&[event(1, EventKind::WardStopped, "a\nb\u{1b}[2J")])[0].lines().count() == 1);
        assert!(!texts_of(&[event(1, EventKind::WardStopped, "a\u{1b}[2J")])[0].contains('\u{1b}'));
    }
}
