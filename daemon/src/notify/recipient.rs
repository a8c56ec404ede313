//! What to tell one program, and when. Pure.
//!
//! The program runs when a cause begins or ends. It then gets all problems that have come from that cause.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use wardkeep_config::file::NotifyEntry;
use wardkeep_proto::machine_name;
use wardkeep_report::{
    alarms::Alarm,
    graph::without_node,
    problems::{About, Finding},
};

/// Most causes that the text for people names.
const MAX_LINES: usize = 10;

/// Most causes that are remembered while a program keeps failing. Beyond that, those that are over are dropped. It is also
/// the most problems of one cause.
const MAX_PROBLEMS: usize = 10_000;

/// A ward that gets a problem this long after its replicas has a cause of its own.
const UNRELATED_AFTER: Duration = Duration::from_mins(1);

/// Stands for all kinds of problems that a service can have. In a crash loop they take turns.
const ANY_KIND: &str = "service";

/// The subject and the kind of a problem, or of a cause.
type Key = (About, String);

/// A problem that was told: its key, its text, its beginning, and its cause. Earlier releases have stored no cause.
#[derive(Deserialize, Serialize)]
pub(super) struct SavedProblem(Key, String, String, #[serde(default)] Option<Key>);

/// What one program has been told.
#[derive(Default)]
pub(super) struct Recipient {
    causes: BTreeMap<Key, Cause>,
    /// What the running program is being told: for each cause, whether it lasts.
    telling: Option<Vec<(Key, bool)>>,
    last_run: Option<Instant>,
    /// Why the last run has failed.
    pub(super) failure: Option<String>,
}

struct Cause {
    text: String,
    /// All that it has had.
    problems: BTreeMap<Key, Problem>,
    first_seen: Instant,
    last_seen: Instant,
    is_told: bool,
}

struct Problem {
    text: String,
    since: String,
    /// It is that of another service, and only follows from the cause.
    is_consequence: bool,
}

fn key_of(finding: &Finding) -> Key {
    (finding.subject.clone(), finding.kind.to_owned())
}

fn key_of_service(name: &str) -> Key {
    (About::Service(name.to_owned()), ANY_KIND.to_owned())
}

impl Cause {
    fn new(now: Instant) -> Self {
        Self {
            text: String::new(),
            problems: BTreeMap::new(),
            first_seen: now,
            last_seen: now,
            is_told: false,
        }
    }

    fn add(&mut self, finding: &Finding, since: &str, is_consequence: bool) {
        let key = key_of(finding);
        if self.problems.len() < MAX_PROBLEMS || self.problems.contains_key(&key) {
            let since = self.problems.remove(&key).map_or_else(|| since.to_owned(), |known| known.since);
            self.problems.insert(key, Problem { text: finding.text.clone(), since, is_consequence });
        }
    }
}

impl Recipient {
    pub(super) fn restored(told: Vec<SavedProblem>, now: Instant) -> Self {
        let mut causes = BTreeMap::new();
        for SavedProblem(key, text, since, cause) in told {
            let own = match &key.0 {
                About::Service(name) | About::Ward(name) => key_of_service(without_node(name)),
                _ => key.clone(),
            };
            let is_consequence = cause.as_ref().is_some_and(|cause| *cause != own && cause.0 != key.0);
            let cause = causes
                .entry(cause.unwrap_or(own))
                .or_insert_with(|| Cause { is_told: true, ..Cause::new(now) });
            if cause.text.is_empty() || !is_consequence {
                cause.text.clone_from(&text);
            }
            cause.problems.insert(key, Problem { text, since, is_consequence });
        }
        Self { causes, ..Self::default() }
    }

    pub(super) fn saved(&self) -> Vec<SavedProblem> {
        let told = self.causes.iter().filter(|(_, cause)| cause.is_told);
        let problems = told.flat_map(|(of, cause)| cause.problems.iter().map(move |(key, it)| (of, key, it)));
        problems
            .map(|(of, key, it)| {
                SavedProblem(key.clone(), it.text.clone(), it.since.clone(), Some(of.clone()))
            })
            .collect()
    }

    pub(super) fn is_being_told(&self) -> bool {
        self.telling.is_some()
    }

    /// Takes what is wrong now. Returns the input for the program, if it has to run.
    pub(super) fn step(
        &mut self,
        entry: &NotifyEntry,
        wrong: &[Alarm],
        now: Instant,
        date: DateTime<Utc>,
    ) -> Option<Json> {
        let since = date.to_rfc3339_opts(SecondsFormat::Secs, true);
        wrong.iter().for_each(|alarm| self.see(alarm, now, &since));
        self.keep_unresolved(wrong, now);
        let counts = |it: &Cause| it.is_told || it.last_seen - it.first_seen >= entry.after;
        let lasts = |it: &Cause| now - it.last_seen <= entry.after;
        let has_room = self.causes.len() <= MAX_PROBLEMS;
        self.causes.retain(|_, it| lasts(it) || has_room && counts(it));
        if self.telling.is_some() || self.last_run.is_some_and(|last| now - last < entry.pause) {
            return None;
        }
        let began: Vec<_> = self.causes.iter().filter(|(_, it)| counts(it) && !it.is_told).collect();
        let ended: Vec<_> = self.causes.iter().filter(|(_, it)| !lasts(it)).collect();
        let news: Vec<_> = began.iter().chain(&ended).map(|(key, it)| ((*key).clone(), lasts(it))).collect();
        if news.is_empty() {
            return None;
        }
        self.telling = Some(news);
        let open =
            self.causes.values().filter(|it| counts(it) && lasts(it)).flat_map(|it| it.problems.keys());
        Some(message(&began, &ended, &open.collect()))
    }

    fn see(&mut self, alarm: &Alarm, now: Instant, since: &str) {
        for finding in alarm.also.iter().rev().chain([&alarm.finding]) {
            let key = self.cause_of(alarm, finding, now);
            let cause = self.causes.entry(key).or_insert_with(|| Cause::new(now));
            cause.last_seen = now;
            cause.text.clone_from(&finding.text);
            cause.add(finding, since, false);
            if finding == &alarm.finding {
                alarm.follows.iter().for_each(|it| cause.add(it, since, true));
                cause.text.extend(alarm.consequence.iter().map(|text| format!("; because of that, {text}")));
            }
        }
    }

    /// The key under which a problem of an alarm is told.
    fn cause_of(&self, alarm: &Alarm, finding: &Finding, now: Instant) -> Key {
        let Some(service) = alarm.service.as_deref().map(key_of_service) else { return key_of(finding) };
        let alone = (finding.subject.clone(), ANY_KIND.to_owned());
        let is_unrelated = self.causes.get(&service).is_some_and(|cause| {
            let is_known = || cause.problems.keys().any(|(subject, _)| *subject == finding.subject);
            cause.is_told && now - cause.first_seen > UNRELATED_AFTER && !is_known()
        });
        if matches!(finding.subject, About::Ward(_)) && (is_unrelated || self.causes.contains_key(&alone)) {
            alone
        } else {
            service
        }
    }

    /// A cause that was told is not over if it has turned out to follow from another, or if it is not examined because its
    /// node is down.
    fn keep_unresolved(&mut self, wrong: &[Alarm], now: Instant) {
        let following: BTreeSet<_> = wrong.iter().flat_map(|alarm| &alarm.follows).map(key_of).collect();
        let down = wrong.iter().map(|alarm| &alarm.finding).filter(|it| it.kind == "node_down");
        let down: BTreeSet<_> = down.map(|it| it.subject.name()).collect();
        let is_unresolved = |key: &Key| match &key.0 {
            About::Node(name) | About::Ward(name)
                if down.contains(name.split('/').next().unwrap_or(name)) =>
            {
                true
            }
            _ => following.contains(key),
        };
        for cause in self.causes.values_mut().filter(|it| it.is_told) {
            if cause.problems.iter().any(|(key, it)| !it.is_consequence && is_unresolved(key)) {
                cause.last_seen = now;
            }
        }
    }

    /// The program has ended. If it has failed, it is told the same again after the pause.
    pub(super) fn ran(&mut self, has_worked: bool, now: Instant) {
        self.last_run = Some(now);
        for (key, lasts) in self.telling.take().into_iter().flatten().filter(|_| has_worked) {
            match self.causes.get_mut(&key) {
                Some(cause) if lasts => cause.is_told = true,
                _ => drop(self.causes.remove(&key)),
            }
        }
    }
}

/// `open` are the problems of the causes that last.
fn message(began: &[(&Key, &Cause)], ended: &[(&Key, &Cause)], open: &BTreeSet<&Key>) -> Json {
    let lines = [("wrong", began), ("over", ended)].into_iter();
    let lines = lines.flat_map(|(word, all)| all.iter().map(move |(_, it)| format!("{word}: {}", it.text)));
    let more = (began.len() + ended.len()).saturating_sub(MAX_LINES);
    let lines: Vec<_> = lines.take(MAX_LINES).chain((more > 0).then(|| format!("and {more} more"))).collect();
    let problems = |causes: &[(&Key, &Cause)], is_listed: &dyn Fn(&Key) -> bool| {
        let mut listed = Vec::new();
        for ((cause, _), it) in causes {
            let mut problems = Vec::from_iter(it.problems.iter().filter(|(key, _)| is_listed(key)));
            problems.sort_by_key(|(_, it)| it.is_consequence);
            listed.extend(problems.into_iter().map(|((subject, kind), it)| {
                let cause = it.is_consequence.then(|| cause.name());
                json!({ "kind": kind, "subject": subject.name(), "text": it.text, "since": it.since, "follows_from": cause })
            }));
        }
        listed
    };
    json!({
        "schema": "wardkeep.notification/v1",
        "supervisor": machine_name(),
        "text": lines.join("\n"),
        "began": problems(began, &|_| true),
        "ended": problems(ended, &|key| !open.contains(key)),
        "open": open.len(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When the program runs and what it is told, if these wards and nodes are down at each second. It fails until `works`.
    fn told(works: u64, down: impl Fn(u64) -> Vec<String>) -> Vec<String> {
        let (mut recipient, start) = (Recipient::default(), Instant::now());
        let finding = |text: String| match text.contains('/') {
            true => Finding { kind: "ward_down", subject: About::Ward(text.clone()), text },
            false => Finding { kind: "node_down", subject: About::Node(text.clone()), text },
        };
        // `n/w<n/x` is a problem of `w` that follows from one of `x`.
        let alarm = |text: String| {
            let mut parts = Vec::from_iter(text.split('<').map(|it| finding(it.to_owned())));
            let cause = parts.pop().unwrap();
            let service = cause.text.split_once('/').map(|(_, ward)| ward.to_owned());
            Alarm { service, follows: parts, ..cause.into() }
        };
        let step = |second| {
            let (wrong, now): (Vec<_>, _) =
                (down(second).into_iter().map(alarm).collect(), start + Duration::from_secs(second));
            let message = recipient.step(&NotifyEntry::default(), &wrong, now, Utc::now())?;
            recipient.ran(second >= works, now);
            Some(format!("{second} {}", message["text"].as_str()?))
        };
        (0..600).filter_map(step).collect()
    }

    fn only(name: &str, is_down: bool) -> Vec<String> {
        is_down.then(|| name.to_owned()).into_iter().collect()
    }

    #[test]
    fn a_ward_that_crashes_again_and_again_is_one_problem_and_a_single_restart_is_none() {
        assert_eq!(told(0, |s| only("n/w", s <= 200 && s % 5 == 0)), ["10 wrong: n/w", "211 over: n/w"]);
        assert!(told(0, |s| only("n/w", s % 100 < 3)).is_empty());
    }

    #[test]
    fn a_storm_is_one_run_for_each_pause() {
        let told = told(0, |s| (0..=s.min(100)).map(|ward| format!("n/{ward}")).collect());
        assert_eq!(told.len(), 3);
        assert!(told[1].starts_with("70 wrong: n/1") && told[1].ends_with("and 50 more"), "{told:?}");
    }

    #[test]
    fn what_a_failed_program_has_missed_is_told_later() {
        assert_eq!(told(50, |s| only("n/w", s < 20)), ["10 wrong: n/w", "70 wrong: n/w\nover: n/w"]);
    }

    #[test]
    fn a_cause_is_told_once_whatever_follows_from_it_and_when() {
        let wrong = |s| match s {
            0..3 | 200..205 => only("n/front", true),
            3..100 => only("n/front<n/db", true),
            _ => only("n/front<n/cart<n/db", s < 200),
        };
        assert_eq!(told(0, wrong), ["13 wrong: n/db", "210 over: n/db"]);
    }

    #[test]
    fn a_replica_that_fails_much_later_is_news() {
        let (mut recipient, start) = (Recipient::default(), Instant::now());
        let down =
            |ward: &str| Finding { kind: "ward_down", subject: About::Ward(ward.into()), text: ward.into() };
        let step = |second: u64| {
            let also = [("b/w", 5), ("c/w", 300)]
                .into_iter()
                .filter(|(_, since)| second >= *since)
                .map(|(ward, _)| down(ward));
            let alarm = Alarm { service: Some("w".into()), also: also.collect(), ..down("a/w").into() };
            let now = start + Duration::from_secs(second);
            let message = recipient.step(&NotifyEntry::default(), &[alarm], now, Utc::now())?;
            recipient.ran(true, now);
            Some((second, message["began"].as_array()?.len(), message["open"].as_u64()?))
        };
        assert_eq!(Vec::from_iter((0..600).filter_map(step)), [(10, 2, 2), (310, 1, 3)]);
    }

    #[test]
    fn what_an_earlier_release_has_told_is_not_told_again() {
        let saved = r#"[[[{"Ward":"n/w"},"ward_down"],"n/w is down","2026-01-01T00:00:00Z"]]"#;
        let start = Instant::now();
        let mut recipient = Recipient::restored(serde_json::from_str(saved).unwrap(), start);
        let finding =
            Finding { kind: "ward_gave_up", subject: About::Ward("n/w".into()), text: String::new() };
        let wrong = [Alarm { service: Some("w".into()), ..finding.into() }];
        for second in 0..100 {
            assert_eq!(
                recipient.step(
                    &NotifyEntry::default(),
                    &wrong,
                    start + Duration::from_secs(second),
                    Utc::now()
                ),
                None
            );
        }
    }

    #[test]
    fn a_ward_does_not_get_well_by_losing_its_node() {
        assert_eq!(
            told(0, |s| only(if s < 100 { "n/w" } else { "n" }, true)),
            ["10 wrong: n/w", "110 wrong: n"]
        );
    }
}
