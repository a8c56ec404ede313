//! What there is to say about schedules.

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{date, v1};

use crate::{
    format::{age, count, some},
    names::short_name,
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
        let lack = match some(&schedule.ward) {
            Some(ward) => format!("no node in service has {ward}, or an operator has stopped it"),
            None => format!("no ready node offers {}", schedule.method),
        };
        return Some(format!("has been due for {}, but {lack}", age(state.next_at, now)));
    }
    let run = state.failure.as_ref()?;
    Some(match some(&schedule.ward) {
        Some(ward) => format!("fails: {}; see `wardkeep ward logs {}/{ward}`", run.error, run.node),
        None => format!("fails: {}; see `wardkeep job show {}`", run.error, run.job_id),
    })
}

/// Whether the failure of its last run is a problem of its ward already.
pub(crate) fn has_failed_ward(schedule: &v1::Schedule, state: &v1::ScheduleState, fleet: &v1::Fleet) -> bool {
    let Some(run) = &state.failure else { return false };
    state.problem.is_empty()
        && fleet.wards.iter().any(|it| it.node == run.node && short_name(it) == schedule.ward && it.failed)
}

/// Says so if the last run holds up the next ones.
pub fn held_up(state: &v1::ScheduleState) -> Option<String> {
    let run = state.latest.as_ref().filter(|_| state.held_up > 0)?;
    let why = match state.schedule.as_ref().and_then(|it| some(&it.ward)) {
        Some(ward) => format!("{ward} had not ended"),
        None => format!("job {} is still {}", run.job_id, job_state(run.state())),
    };
    Some(format!("has skipped {}, because {why}", count(state.held_up, "run")))
}
