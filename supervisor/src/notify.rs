//! `[[notify]]`: runs programs when what `status` calls wrong begins and ends.
//!
//! [`Recipient`] decides what to tell and when, and is pure. [`run`] looks at the fleet and runs the programs.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use chrono::{DateTime, SecondsFormat, Utc};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use serde_json::{Value as Json, json};
use tokio::{
    fs,
    sync::watch,
    time::{Instant, sleep},
};
use wardkeep_proto::{machine_name, v1};
use wardkeep_server::error_buffer::ErrorBuffer;

use crate::{
    config::file::NotifyEntry,
    error::SupervisorError,
    fleet::errors::report,
    launcher::command::run_to_end,
    report::{
        format::now,
        problems::{About, Finding, findings},
    },
};

/// Time between two looks at the fleet.
const INTERVAL: Duration = Duration::from_millis(500);

/// Most problems that the text for people names.
const MAX_LINES: usize = 10;

/// Most problems that are remembered while a program keeps failing. Beyond that, those that are over are dropped.
const MAX_PROBLEMS: usize = 10_000;

/// In the data directory: the problems whose end each program has yet to be told.
const FILE: &str = "notified.json";

/// The subject and the kind of a problem.
type Key = (About, String);

/// By the name of the program: key, text and beginning of each problem.
type Saved = BTreeMap<String, Vec<(Key, String, String)>>;

/// What one program has been told.
#[derive(Default)]
struct Recipient {
    problems: BTreeMap<Key, Problem>,
    /// What the running program is being told: for each problem, whether it lasts.
    telling: Option<Vec<(Key, bool)>>,
    last_run: Option<Instant>,
    /// Why the last run has failed.
    failure: Option<String>,
}

struct Problem {
    text: String,
    since: String,
    first_seen: Instant,
    last_seen: Instant,
    is_told: bool,
}

impl Recipient {
    /// Takes what is wrong now. Returns the input for the program, if it has to run.
    fn step(
        &mut self,
        entry: &NotifyEntry,
        wrong: &[Finding],
        now: Instant,
        date: DateTime<Utc>,
    ) -> Option<Json> {
        self.see(wrong, now, &date.to_rfc3339_opts(SecondsFormat::Secs, true));
        let counts = |it: &Problem| it.is_told || it.last_seen - it.first_seen >= entry.after;
        let lasts = |it: &Problem| now - it.last_seen <= entry.after;
        let has_room = self.problems.len() <= MAX_PROBLEMS;
        self.problems.retain(|_, it| lasts(it) || has_room && counts(it));
        if self.telling.is_some() || self.last_run.is_some_and(|last| now - last < entry.pause) {
            return None;
        }
        let began: Vec<_> = self.problems.iter().filter(|(_, it)| counts(it) && !it.is_told).collect();
        let ended: Vec<_> = self.problems.iter().filter(|(_, it)| !lasts(it)).collect();
        let news: Vec<_> = began.iter().chain(&ended).map(|(key, it)| ((*key).clone(), lasts(it))).collect();
        self.telling = Some(Some(news).filter(|news| !news.is_empty())?);
        Some(message(&began, &ended, self.problems.values().filter(|it| counts(it) && lasts(it)).count()))
    }

    fn see(&mut self, wrong: &[Finding], now: Instant, since: &str) {
        for Finding { kind, subject, text } in wrong {
            let new = || Problem {
                text: String::new(),
                since: since.to_owned(),
                first_seen: now,
                last_seen: now,
                is_told: false,
            };
            let problem = self.problems.entry((subject.clone(), (*kind).to_owned())).or_insert_with(new);
            (problem.text, problem.last_seen) = (text.clone(), now);
        }
        // What is down is not examined any further, and neither are its wards. That does not make them well.
        let down: BTreeSet<_> = wrong
            .iter()
            .filter(|it| matches!(it.kind, "node_down" | "ward_down" | "ward_gave_up"))
            .map(|it| it.subject.name())
            .collect();
        for ((subject, _), problem) in self.problems.iter_mut().filter(|(_, it)| it.is_told) {
            if let About::Node(name) | About::Ward(name) = subject
                && name.split('/').take(1).chain([&**name]).any(|it| down.contains(it))
            {
                problem.last_seen = now;
            }
        }
    }

    /// The program has ended. If it has failed, it is told the same again after the pause.
    fn ran(&mut self, has_worked: bool, now: Instant) {
        self.last_run = Some(now);
        for (key, lasts) in self.telling.take().into_iter().flatten().filter(|_| has_worked) {
            match self.problems.get_mut(&key) {
                Some(problem) if lasts => problem.is_told = true,
                _ => drop(self.problems.remove(&key)),
            }
        }
    }
}

fn message(began: &[(&Key, &Problem)], ended: &[(&Key, &Problem)], open: usize) -> Json {
    let lines = [("wrong", began), ("over", ended)].into_iter();
    let lines = lines.flat_map(|(word, all)| all.iter().map(move |(_, it)| format!("{word}: {}", it.text)));
    let more = (began.len() + ended.len()).saturating_sub(MAX_LINES);
    let lines: Vec<_> = lines.take(MAX_LINES).chain((more > 0).then(|| format!("and {more} more"))).collect();
    let problem = |((subject, kind), it): &(&Key, &Problem)| json!({ "kind": kind, "subject": subject.name(), "text": it.text, "since": it.since });
    json!({
        "schema": "wardkeep.notification/v1",
        "supervisor": machine_name(),
        "text": lines.join("\n"),
        "began": began.iter().map(problem).collect::<Json>(),
        "ended": ended.iter().map(problem).collect::<Json>(),
        "open": open,
    })
}

/// Tells the programs in `entries` about the problems of the fleet. Dropping the future kills those that run.
pub(crate) async fn run(
    entries: watch::Receiver<Vec<NotifyEntry>>,
    fleet: impl Fn() -> v1::Fleet,
    data_dir: Option<PathBuf>,
    failures: watch::Sender<Vec<String>>,
    errors: ErrorBuffer,
) -> Infallible {
    let file = data_dir.map(|dir| dir.join(FILE));
    let (mut recipients, mut running) =
        (load(file.as_deref()).await.unwrap_or_default(), FuturesUnordered::new());
    loop {
        let entries = entries.borrow().clone();
        recipients.retain(|name, it| it.telling.is_some() || entries.iter().any(|entry| entry.name == *name));
        failures.send_replace(recipients.values().filter_map(|it| it.failure.clone()).collect());
        let fleet = if entries.is_empty() { v1::Fleet::default() } else { fleet() };
        let wrong = findings(&fleet).problems;
        for entry in entries {
            let recipient = recipients.entry(entry.name.clone()).or_default();
            if let Some((program, args)) = entry.command.split_first()
                && let Some(message) = recipient.step(&entry, &wrong, Instant::now(), now(&fleet))
            {
                let mut command = crate::launcher::command::detached(program);
                command.args(args);
                running.push(
                    run_to_end(command, format!("{message}\n"), entry.timeout).map(|ran| (entry.name, ran)),
                );
            }
        }
        let mut ended =
            running.by_ref().chain(futures_util::stream::pending()).take_until(Box::pin(sleep(INTERVAL)));
        while let Some((name, ran)) = ended.next().await {
            let failure = ran.err().map(|why| format!("[[notify]] {name} fails: {why}"));
            let recipient = recipients.entry(name).or_default();
            recipient.ran(failure.is_none(), Instant::now());
            recipient.failure.clone_from(&failure);
            if let Some(why) = failure {
                report(SupervisorError::NotNotified(why).into(), &errors);
            } else if let Some(file) = &file
                && let Err(error) = save(file, &recipients).await
            {
                tracing::warn!(%error, "cannot write {}; the next supervisor may repeat notifications", file.display());
            }
        }
    }
}

/// What the last supervisor has told.
async fn load(file: Option<&Path>) -> Option<BTreeMap<String, Recipient>> {
    let (saved, now): (Saved, _) =
        (serde_json::from_slice(&fs::read(file?).await.ok()?).ok()?, Instant::now());
    let problem =
        |(key, text, since)| (key, Problem { text, since, first_seen: now, last_seen: now, is_told: true });
    let recipient =
        |told: Vec<_>| Recipient { problems: told.into_iter().map(problem).collect(), ..Default::default() };
    Some(saved.into_iter().map(|(name, told)| (name, recipient(told))).collect())
}

async fn save(file: &Path, recipients: &BTreeMap<String, Recipient>) -> io::Result<()> {
    let told = |it: &Recipient| {
        let told = it.problems.iter().filter(|(_, it)| it.is_told);
        told.map(|(key, it)| (key.clone(), it.text.clone(), it.since.clone())).collect()
    };
    let saved: Saved = recipients.iter().map(|(name, it)| (name.clone(), told(it))).collect();
    fs::write(file.with_extension("new"), serde_json::to_vec(&saved)?).await?;
    fs::rename(file.with_extension("new"), file).await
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
        let step = |second| {
            let (wrong, now): (Vec<_>, _) =
                (down(second).into_iter().map(finding).collect(), start + Duration::from_secs(second));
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
    fn a_ward_does_not_get_well_by_losing_its_node() {
        assert_eq!(
            told(0, |s| only(if s < 100 { "n/w" } else { "n" }, true)),
            ["10 wrong: n/w", "110 wrong: n"]
        );
    }
}
