//! What is wrong with queues and schedules.

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{
    date,
    v1::{Fleet, JobState},
};

use crate::{
    finding::{About, Findings},
    format::{age, count, job_rate, quoted},
    schedules,
    services::offered,
    words::jobs_in,
};

/// A queue falls behind if a job that could run has waited longer.
const BEHIND: TimeDelta = TimeDelta::minutes(1);

impl Findings {
    pub(super) fn jobs(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        for queue in fleet.supervisor.iter().flat_map(|supervisor| &supervisor.job_queues) {
            let (name, it) = (&queue.name, About::Queue(queue.name.clone()));
            let dead = jobs_in(queue, JobState::Dead);
            if dead > 0 {
                let dead = count(dead, "dead job");
                let text = format!(
                    "{dead} in queue {name}: see `wardkeep job ls --state dead`, then `wardkeep job retry ID` or `cancel ID`"
                );
                self.problem(&it, "dead_jobs", text);
            }
            let held = jobs_in(queue, JobState::Held);
            if held > 0 {
                let held = count(held, "held job");
                let text = format!(
                    "{held} in queue {name}: see `wardkeep job ls --state held`, then retry or cancel"
                );
                self.problem(&it, "held_jobs", text);
            }

            let waiting = jobs_in(queue, JobState::Waiting);
            if queue.paused && waiting > 0 {
                let waiting = count(waiting, "waiting job");
                let text =
                    format!("queue {name} is paused, with {waiting}: wardkeep job resume {}", quoted(name));
                self.notice(&it, "paused", text);
                continue;
            }

            let offers = |service: &String| fleet.wards.iter().any(|ward| offered(ward).contains(service));
            let mut is_offered = true;
            for jobs in
                queue.counts.iter().filter(|it| it.state() == JobState::Waiting && !offers(&it.service))
            {
                is_offered = false;
                let (waiting, service) = (count(jobs.jobs, "waiting job"), &jobs.service);
                let text =
                    format!("{waiting} for {service}, which no ward offers: start one, or cancel them");
                self.notice(&it, "not_offered", text);
            }
            let is_old = date(queue.waiting_since).is_some_and(|since| now - since > BEHIND);
            if is_old && is_offered {
                let running = jobs_in(queue, JobState::Running);
                let why = match &queue.rate {
                    _ if running >= queue.concurrency.into() => {
                        format!("{running} of its jobs run, and no more may run at the same time")
                    }
                    Some(rate) => format!("its rate is limited to {}", job_rate(rate)),
                    None => "its wards are not ready".to_owned(),
                };
                let oldest = age(queue.waiting_since, now);
                let text =
                    format!("queue {name} falls behind, its oldest job has waited for {oldest}: {why}");
                self.notice(&it, "behind", text);
            }
        }
    }

    pub(super) fn schedules(&mut self, fleet: &Fleet, now: DateTime<Utc>) {
        for (schedule, state) in fleet.supervisor.iter().flat_map(|it| schedules::all(&it.job_queues)) {
            let (name, it) = (&schedule.name, About::Schedule(schedule.name.clone()));
            let finding = |kind, text| it.is(kind, format!("schedule {name} {text}"));
            if !schedules::has_failed_ward(schedule, state, fleet) {
                self.problems
                    .extend(schedules::problem(schedule, state, now).map(|text| finding("schedule", text)));
            }
            self.notices.extend(schedules::held_up(state).map(|text| finding("skipped_runs", text)));
        }
    }
}
