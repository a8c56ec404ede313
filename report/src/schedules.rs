//! What there is to say about schedules.

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{date, v1};

use crate::{
    format::{age, count},
    words::job_state,
};

/// A run that is due waits for a node that describes its method. It is a problem if that takes longer.
const OVERDUE: TimeDelta = TimeDelta::minutes(1);

/// All schedules, by their names.
pub fn all(queues: &[v1::JobQueue]) -> Vec<(&v1::Schedule, &v1::ScheduleState)> {
    let states = queues.iter().flat_map(|queue| &queue.schedules);
    let mut all = Vec::from_iter(states.filter_map(|state| Some((state.schedule.as_ref()?, state))));
    all.sort_by_key(|(schedule, _)| &schedule.name);
    all
}

/// Why a schedule does not do its work. It follows the schedule's name.
pub fn problem(schedule: &v1::Schedule, state: &v1::ScheduleState, now: DateTime<Utc>) -> Option<String> {
    if !state.problem.is_empty() {
        return Some(format!("cannot run: {}", state.problem));
    }
    if date(state.next_at).is_some_and(|at| now - at > OVERDUE) {
        return Some(format!(
            "has been due for {}, but no ready node offers {}",
            age(state.next_at, now),
            schedule.method
        ));
    }
    state.failure.as_ref().map(|run| format!("fails: {}; see `wardkeep job show {}`", run.error, run.job_id))
}

/// Says so if the last run holds up the next ones.
pub fn held_up(state: &v1::ScheduleState) -> Option<String> {
    let run = state.latest.as_ref().filter(|_| state.held_up > 0)?;
    Some(format!(
        "has skipped {}, because job {} is still {}",
        count(state.held_up, "run"),
        run.job_id,
        job_state(run.state())
    ))
}
