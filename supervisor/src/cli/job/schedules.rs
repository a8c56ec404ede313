//! `job schedules`.

use chrono::Utc;
use serde_json::json;
use wardkeep_config::schedules::Timetable;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
    table::{Table, state_cell},
};
use wardkeep_proto::{date, v1};
use wardkeep_report::{
    format::{age, one_line, rfc3339, some},
    schedules::{all, held_up, problem},
    words::job_state,
};

use super::show;

pub(super) fn show(session: &Session, queues: &[v1::JobQueue]) -> Result<Exit, Failure> {
    let (out, all, now) = (&session.out, all(queues), Utc::now());
    let mut table =
        Table::new(["SCHEDULE", "CRON", "LAST", "AGE", "NEXT", "SKIPPED", "ZONE", "METHOD", "JOB"])
            .optional(&["SKIPPED", "CRON", "AGE"])
            .wide_only(&["ZONE", "METHOD", "JOB"]);
    let mut notes = String::new();
    for (schedule, state) in &all {
        let (next, latest) = (date(state.next_at), state.latest.as_ref());
        let next = next.and_then(|at| Timetable::of(schedule).ok()?.text(at));
        table.row([
            (&schedule.name).into(),
            (&schedule.cron).into(),
            latest.map_or_else(|| "none".into(), |run| state_cell(show::state(run.state()))),
            latest.map_or_default(|run| age(run.scheduled_at, now)).into(),
            next.or_else(|| rfc3339(state.next_at)).unwrap_or_else(|| "never".into()).into(),
            state.skipped.to_string().into(),
            (&schedule.time_zone).into(),
            some(&schedule.ward).map_or(schedule.method.clone(), |ward| format!("ward {ward}")).into(),
            latest.map_or_default(|run| run.job_id.clone()).into(),
        ]);
        for note in problem(schedule, state, now).into_iter().chain(held_up(state)) {
            notes.extend(["\n", &out.paragraph(&one_line(&format!("{} {note}", schedule.name)), 0)]);
        }
    }
    let run = |run: &v1::ScheduledRun| json!({ "job": run.job_id, "node": some(&run.node), "scheduled_at": rfc3339(run.scheduled_at), "state": job_state(run.state()), "error": some(&run.error) });
    let documents = all.iter().map(|(schedule, state)| {
        let document = json!({
            "name": schedule.name,
            "method": schedule.method,
            "ward": some(&schedule.ward),
            "cron": schedule.cron,
            "time_zone": schedule.time_zone,
            "queue": schedule.queue,
            "next_at": rfc3339(state.next_at),
            "last": state.latest.as_ref().map(run),
            "failure": state.failure.as_ref().map(run),
            "skipped": state.skipped,
            "problem": problem(schedule, state, now),
        });
        (schedule.name.clone(), document)
    });
    let none = "no schedules: add a [[schedule]] to the supervisor's file";
    out.list(
        documents,
        "wardkeep.schedule/v1",
        |schedules| json!({ "schema": "wardkeep.schedules/v1", "schedules": schedules }),
        || if all.is_empty() { out.paragraph(none, 0) } else { table.render(out) + &notes },
    )
}
