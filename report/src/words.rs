//! The words for states and other enum values, and whether a state is good or bad.

use std::{collections::BTreeMap, fmt::Debug};

use wardkeep_proto::{
    error::Code,
    v1::{self, Node, Verdict, Ward, WardState},
};

use crate::{containers, services::is_failing};

/// How good a state is. It decides the colour. Later variants are worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    /// Not a state, or a neutral one.
    #[default]
    Plain,
    /// All is well.
    Good,
    /// Not well, but not wrong: starting, draining.
    Warn,
    /// Something is wrong.
    Bad,
}

/// An enum value in snake_case: `OneForOne` becomes `one_for_one`, an unset value `unknown`.
pub fn word(value: impl Debug) -> String {
    let mut word = String::new();
    for c in format!("{value:?}").chars() {
        if c.is_uppercase() && !word.is_empty() {
            word.push('_');
        }
        word.push(c.to_ascii_lowercase());
    }
    if word == "unspecified" { "unknown".to_owned() } else { word }
}

/// The name that the gRPC specification gives a code, for example `NOT_FOUND`.
pub fn code_name(code: i32) -> String {
    Code::from_i32(code).name()
}

/// The state of a node as one word.
pub fn node_state(node: &Node) -> (String, Tone) {
    let (state, tone) = match node.verdict() {
        _ if node.left => ("left", Tone::Plain),
        _ if !node.attending => ("missing", Tone::Bad),
        Verdict::Healthy if node.info.as_ref().is_some_and(|it| it.on_trial) => ("on_trial", Tone::Warn),
        Verdict::Healthy if node.draining => ("draining", Tone::Warn),
        Verdict::Healthy => ("healthy", Tone::Good),
        other => return (word(other), Tone::Bad),
    };
    (state.to_owned(), tone)
}

/// The state of a ward as one word. A running ward that is not healthy shows its verdict, or that it fails its calls.
pub fn ward_state(ward: &Ward) -> (String, Tone) {
    let is_unhealthy = !matches!(ward.verdict(), Verdict::Healthy | Verdict::Unspecified);
    let tone = match ward.state() {
        WardState::Running if is_unhealthy => return (word(ward.verdict()), Tone::Bad),
        WardState::Running if containers::are_stopped(ward) => return ("stopped".to_owned(), Tone::Plain),
        WardState::Running if is_failing(ward) => return ("failing".to_owned(), Tone::Bad),
        WardState::Running => Tone::Good,
        WardState::Starting if !ward.waits_for.is_empty() => return ("waiting".to_owned(), Tone::Warn),
        WardState::Stopped => Tone::Plain,
        WardState::Starting | WardState::Stopping => Tone::Warn,
        _ => Tone::Bad,
    };
    (word(ward.state()), tone)
}

/// A state as it reads in a sentence: "it is ...".
pub fn state_phrase(word: &str) -> String {
    match word {
        "backoff" => "waiting for its restart".to_owned(),
        word => word.replace('_', "-"),
    }
}

/// The name of a state, for people and for metrics.
pub fn job_state(state: v1::JobState) -> &'static str {
    match state {
        v1::JobState::Unspecified => "unknown",
        v1::JobState::Waiting => "waiting",
        v1::JobState::Running => "running",
        v1::JobState::Failed => "failed",
        v1::JobState::Done => "done",
        v1::JobState::Dead => "dead",
        v1::JobState::Cancelled => "cancelled",
        v1::JobState::Held => "held",
    }
}

/// A change of many jobs, before and after it is made.
pub fn job_action(action: v1::JobAction) -> (&'static str, &'static str) {
    match action {
        v1::JobAction::Retry => ("retry", "retried"),
        v1::JobAction::Cancel => ("cancel", "cancelled"),
        v1::JobAction::Purge | v1::JobAction::Unspecified => ("purge", "purged"),
    }
}

/// How often a job has begun to run.
pub fn runs(job: &v1::Job) -> u32 {
    job.deliveries.saturating_sub(job.not_run)
}

/// How many jobs of a queue are in this state.
pub fn jobs_in(queue: &v1::JobQueue, state: v1::JobState) -> u64 {
    queue.counts.iter().filter(|it| it.state() == state).map(|it| it.jobs).sum()
}

/// How many jobs these queues have in each state, with its name.
pub fn in_each_state<'a>(
    queues: impl IntoIterator<Item = &'a v1::JobQueue>,
) -> impl Iterator<Item = (&'static str, u64)> {
    let mut sums = BTreeMap::new();
    for count in queues.into_iter().flat_map(|queue| &queue.counts) {
        *sums.entry(count.state).or_default() += count.jobs;
    }
    sums.into_iter().map(|(state, jobs)| (job_state(v1::JobState::try_from(state).unwrap_or_default()), jobs))
}

/// The same as text: "3 waiting, 12 done". `None` if they have no jobs.
pub fn job_counts<'a>(queues: impl IntoIterator<Item = &'a v1::JobQueue>) -> Option<String> {
    let counts = Vec::from_iter(in_each_state(queues).map(|(state, jobs)| format!("{jobs} {state}")));
    (!counts.is_empty()).then(|| counts.join(", "))
}
