//! What is wrong with single wards, and with their groups.

use std::collections::BTreeMap;

use chrono::TimeDelta;
use wardkeep_proto::{
    date,
    v1::{Fleet, Restart, Ward, WardState},
};
use wardkeep_steward::{INTENSITY, PERIOD};

use crate::{
    containers, crashes,
    finding::{About, Findings},
    format::{
        age, blocked_request, count, grows, millis, next_try, now, quoted, refusal, short_duration, some,
    },
    names::{group_name, path, short_name},
    words::{Tone, state_phrase, ward_state, word},
};

/// A start that takes longer than this is a problem, if the ward has no `start_timeout`.
const SLOW_START_MS: u64 = 60_000;

/// A wait for another ward that takes longer is a problem.
const LONG_WAIT: TimeDelta = TimeDelta::minutes(1);

impl Findings {
    pub(super) fn ward(&mut self, ward: &Ward, fleet: &Fleet) {
        let (spec, now) = (ward.spec.clone().unwrap_or_default(), now(fleet));
        let (path, status) = (path(ward), some(&ward.status));
        let it = About::Ward(path.clone());
        let (state, tone) = ward_state(ward);
        let retry = ward.retry.map_or_default(|retry| format!("; {}", next_try(&retry, now)));
        // It is the same problem until a try has succeeded.
        if ward.retry.is_some() && state != "quarantined" {
            let status = status.map_or_default(|status| format!(" ({status})"));
            return self.problem(&it, "ward_gave_up", format!("{path} was quarantined{retry}{status}"));
        }
        if !ward.waits_for.is_empty() {
            return self.waiting(ward, fleet);
        }
        if containers::are_stopped(ward) {
            return self.notice(&it, "stopped", format!("{path} is stopped: none of its containers runs"));
        }
        // Failures of calls are reported for all nodes together.
        if tone == Tone::Bad && state != "failing" {
            // The verdict of a ward that is down is an old one. "healthy" would mislead.
            let verdict = Some(word(ward.verdict())).filter(|verdict| verdict != "healthy");
            let why = status.filter(|status| *status != state).or(verdict.as_deref());
            let why = why.filter(|why| *why != state).map_or_default(|why| format!(" ({why})"));
            let is = match state.as_str() {
                "quarantined" if spec.group.is_empty() => {
                    format!("gave up after {} in {}s", count(INTENSITY, "restart"), PERIOD.as_secs())
                }
                "quarantined" if why.is_empty() => format!("is quarantined with its group {}", spec.group),
                state => format!("is {}", state_phrase(state)),
            };
            let kind = if state == "quarantined" { "ward_gave_up" } else { "ward_down" };
            return self.problem(&it, kind, format!("{path} {is}{why}{retry}"));
        }
        self.problems.extend(crashes::crash_loop(ward, now).map(|text| it.is("crash_loop", text)));
        self.problems
            .extend(crashes::final_failure(ward, &fleet.wards).map(|text| it.is("ward_failed", text)));
        if let Some(growth) = &ward.memory_growth {
            self.notice(&it, "memory", grows(&path, growth));
        }
        if let Some(refusal) = ward.calls.as_ref().and_then(|calls| refusal(calls, now)) {
            self.problem(&it, "overload", format!("{path} {refusal}"));
        }
        if let Some(problem) = ward.copies.as_ref().and_then(|copies| some(&copies.problem)) {
            return self.problem(&it, "copies", format!("{path}: {problem}"));
        }
        self.unanswered(ward);
        if let Some(notice) = ward.copies.as_ref().and_then(|copies| some(&copies.notice)) {
            self.notice(&it, "copies", format!("{path}: {notice}"));
        }
        let mut copies =
            ward.results.iter().filter(|_| ward.state() == WardState::Running).flat_map(|it| &it.copies);
        if let Some(copy) = copies.find(|copy| copy.avoided) {
            let text = format!("{path} avoids copy {}, which does worse than the others", copy.name);
            self.notice(&it, "avoided", text);
        }
        let since = |at| date(at).map(|at| (now - at).num_milliseconds().max(0).unsigned_abs());
        match ward.state() {
            // A rolling restart takes as long as all its copies together. The node says if one of them takes too long.
            WardState::Starting if ward.copies.as_ref().is_some_and(|copies| copies.ready > 0) => {}
            WardState::Starting => {
                let long = since(ward.started_at).unwrap_or_default();
                if long > millis(spec.start_timeout).unwrap_or(SLOW_START_MS) {
                    let why = status.map_or_default(|status| format!(" ({status})"));
                    let long = short_duration(Some(long));
                    self.problem(&it, "ward_down", format!("{path} has been starting for {long}{why}"));
                }
            }
            WardState::Stopped if ward.held && spec.restart() == Restart::Permanent => {
                self.notice(&it, "stopped", format!("{path} is stopped: an operator stopped it"));
            }
            WardState::Running if ward.stalled_at.is_some() => {
                let ago = age(ward.stalled_at, now);
                self.notice(&it, "stalled", format!("{path} runs, but stalled {ago} ago"));
            }
            _ => {}
        }
    }

    /// A wait is a problem if it lasts long, or if the other ward is not on its way.
    fn waiting(&mut self, ward: &Ward, fleet: &Fleet) {
        let other =
            fleet.wards.iter().find(|it| ward.waits_for.split_once('/') == Some((&it.node, short_name(it))));
        let which = match other.map(|it| (it.state(), ward_state(it).0)) {
            Some((WardState::Running, _)) => "has not finished yet".to_owned(),
            Some((_, state)) => format!("is {}", state_phrase(&state)),
            None => "has not connected".to_owned(),
        };
        let (it, long) = (About::Ward(path(ward)), age(ward.waiting_since, now(fleet)));
        let text = format!("{} has waited {long} for {}, which {which}", path(ward), ward.waits_for);
        let is_long = date(ward.waiting_since).is_some_and(|since| now(fleet) - since > LONG_WAIT);
        if is_long
            || other.is_some_and(|it| matches!(it.state(), WardState::Stopped | WardState::Quarantined))
        {
            self.problem(&it, "ward_waits", text);
        } else {
            self.notice(&it, "ward_waits", text);
        }
    }

    /// Names a ward or a copy that hides behind its replicas.
    fn unanswered(&mut self, ward: &Ward) {
        if ward.state() != WardState::Running {
            return;
        }
        let Some(results) = &ward.results else { return };
        let Some(silent) = results.all.iter().chain(&results.copies).find(|it| it.unanswered_for.is_some())
        else {
            return;
        };
        let path = path(ward);
        let who = if silent.name.is_empty() { path.clone() } else { format!("{path}: copy {}", silent.name) };
        let long = short_duration(millis(silent.unanswered_for));
        let text = format!("{who} has answered nothing for {long}, while other replicas answer its calls");

        let it = About::Ward(path.clone());
        if ward.spec.as_ref().is_some_and(|spec| spec.stall_timeout.is_some()) {
            self.notice(&it, "unanswered", text);
        } else {
            let remedy = format!("give it a stall_timeout, or run: wardkeep ward restart {}", quoted(&path));
            self.problem(&it, "unanswered", format!("{text}; {remedy}"));
        }
    }

    pub(super) fn blocked_requests(&mut self, fleet: &Fleet) {
        // Each node that has the service lists them.
        let mut blocked = BTreeMap::new();
        for ward in &fleet.wards {
            blocked.extend(ward.blocked_requests.iter().map(|it| (&it.error_id, (it, path(ward)))));
        }
        for (blocked, ward) in blocked.values() {
            let what = blocked_request(blocked, now(fleet));
            let text = format!("{what}; to accept it again: wardkeep ward unblock {}", quoted(ward));
            self.problem(&About::Request(blocked.error_id.clone()), "request_blocked", text);
        }
    }

    pub(super) fn groups(&mut self, fleet: &Fleet) {
        for group in fleet.groups.iter().filter(|group| group.gave_up || group.retry.is_some()) {
            let most = group.spec.as_ref().map_or_default(|spec| spec.intensity);
            let (name, restarts) = (group_name(group), count(most, "restart"));
            let then = match group.retry.map(|retry| (retry.next_at, next_try(&retry, now(fleet)))) {
                Some((None, trying)) => trying,
                Some((_, next)) => format!("{next}, or now: wardkeep group start {}", quoted(name)),
                None => format!("to start its wards again: wardkeep group start {}", quoted(name)),
            };
            let text = format!("group {name} gave up after {restarts}; {then}");
            self.problem(&About::Group(name.to_owned()), "group_gave_up", text);
        }
    }
}
