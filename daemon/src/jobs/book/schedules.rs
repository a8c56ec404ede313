//! When schedules add jobs. The state of a schedule is part of the settings of its queue, so it is stored in the same
//! transaction as its job.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_config::schedules::Timetable;
use wardkeep_proto::{
    date, new_id, timestamp,
    v1::{self, JobPriority, JobState, ScheduleState},
};
use wardkeep_report::words::code_name;

use super::{
    JobBook, has_ended,
    ward_runs::{self, Host},
};
use crate::{error::StoreError, jobs::reason};

/// If the clock goes back by more, it was wrong, and a schedule begins anew. Otherwise no time is due twice. cron(8) has the same limit.
const CLOCK_CORRECTION: TimeDelta = TimeDelta::hours(3);

/// Most runs that are counted as skipped after one downtime.
const MOST_COUNTED: usize = 10_000;

const REPLACED: &str = "the next run of its schedule replaces it";

/// A schedule of the supervisor's file.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) schedule: v1::Schedule,
    pub(crate) timetable: Timetable,
    /// `None` until a node has described the method. A run that is due waits for that.
    pub(crate) call: Option<Call>,
    /// Why there is no call, unless it is only that no node is ready.
    pub(crate) problem: String,
    /// For a schedule that starts a ward.
    pub(crate) hosts: Vec<Host>,
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) request: Vec<u8>,
    pub(crate) repeatable: bool,
}

fn name(state: &ScheduleState) -> &str {
    state.schedule.as_ref().map_or("", |schedule| &schedule.name)
}

fn run_of(job: &v1::Job) -> v1::ScheduledRun {
    let error = job.error.as_ref().map(|error| format!("{} {:.200}", code_name(error.code), error.what));
    v1::ScheduledRun {
        job_id: job.id.clone(),
        scheduled_at: job.scheduled_at,
        state: job.state,
        error: error.unwrap_or_default(),
        ..Default::default()
    }
}

fn plan_next(state: &mut ScheduleState, timetable: &Timetable, now: DateTime<Utc>) {
    state.next_at = timetable.after(now).map(timestamp);
    state.planned_at = Some(timestamp(now));
}

/// The time of the run that is due, and how many before it were missed. After a downtime, only the latest is made up for.
fn due(state: &ScheduleState, timetable: &Timetable, now: DateTime<Utc>) -> Option<(DateTime<Utc>, u64)> {
    let first = date(state.next_at).filter(|at| *at <= now)?;
    let due = timetable.until(now).map_or(first, |latest| latest.max(first));
    let missed = std::iter::successors(Some(first), |at| timetable.after(*at)).take_while(|at| *at < due);
    Some((due, missed.take(MOST_COUNTED).count() as u64))
}

fn skip(state: &mut ScheduleState, runs: u64) {
    state.skipped += runs;
    state.held_up += runs;
}

fn follow_ward(plan: &Plan, state: &mut ScheduleState, now: DateTime<Utc>) {
    let Plan { schedule, timetable, hosts, .. } = plan;
    if ward_runs::awaits_node(state, hosts) {
        return;
    }
    ward_runs::update(state, hosts);
    if let Some((due, missed)) = due(state, timetable, now) {
        if ward_runs::may_overlap(state, hosts, schedule.repeatable) {
            plan_next(state, timetable, now);
            skip(state, missed + 1);
        } else if let Some(run) = ward_runs::next(state, hosts) {
            plan_next(state, timetable, now);
            state.latest = Some(v1::ScheduledRun { scheduled_at: Some(timestamp(due)), ..run });
            state.skipped += missed;
            state.held_up = 0;
        }
    }
    state.problem = ward_runs::problem(&schedule.ward, state, hosts);
}

impl JobBook {
    /// Adds the jobs that are due, and forgets other schedules than these. Returns when the next one is due.
    pub(crate) fn follow_schedules(
        &mut self,
        plans: &[Plan],
        now: DateTime<Utc>,
    ) -> Result<Option<DateTime<Utc>>, StoreError> {
        let known = Vec::from_iter(self.summary()?.settings.iter().flat_map(|queue| queue.schedules.clone()));
        let mut states = Vec::new();
        for plan in plans {
            let state = known.iter().find(|state| name(state) == plan.schedule.name).cloned();
            states.push(self.follow(plan, state.unwrap_or_default(), now)?);
        }
        let queue_of = |state: &ScheduleState| state.schedule.as_ref().map(|schedule| schedule.queue.clone());
        for queue in BTreeSet::from_iter(known.iter().chain(&states).filter_map(queue_of)) {
            let own = states.iter().filter(|state| queue_of(state).as_ref() == Some(&queue));
            self.set_schedules(&queue, own.cloned().collect(), now)?;
        }
        Ok(states.iter().filter_map(|state| date(state.next_at)).filter(|at| *at > now).min())
    }

    /// The runs of wards that are stored and have yet to be started, with their schedules.
    pub(crate) fn waiting_ward_runs(&mut self) -> Result<Vec<(v1::Schedule, v1::ScheduledRun)>, StoreError> {
        let states = self.summary()?.settings.iter().flat_map(|queue| &queue.schedules);
        let runs = states.filter_map(|state| state.schedule.clone().zip(state.latest.clone()));
        Ok(runs
            .filter(|(schedule, run)| !schedule.ward.is_empty() && run.state() == JobState::Waiting)
            .collect())
    }

    fn set_schedules(
        &mut self,
        queue: &str,
        schedules: Vec<ScheduleState>,
        now: DateTime<Utc>,
    ) -> Result<(), StoreError> {
        let queue = self.summary()?.queue(queue);
        if queue.schedules == schedules {
            Ok(())
        } else {
            self.set_queue(&v1::JobQueue { schedules, ..queue }, now)
        }
    }

    fn follow(
        &mut self,
        plan: &Plan,
        mut state: ScheduleState,
        now: DateTime<Utc>,
    ) -> Result<ScheduleState, StoreError> {
        let Plan { schedule, timetable, call, problem, .. } = plan;
        // Those who may see queues may not see requests.
        let before = state.schedule.replace(v1::Schedule { request: String::new(), ..schedule.clone() });
        if before.as_ref().is_some_and(|it| it.ward != schedule.ward) {
            state = ScheduleState { latest: None, failure: None, held_up: 0, ..state };
        }
        let has_same_times =
            before.is_some_and(|it| (&it.cron, &it.time_zone) == (&schedule.cron, &schedule.time_zone));
        if !has_same_times || date(state.planned_at) > Some(now + CLOCK_CORRECTION) {
            plan_next(&mut state, timetable, now);
        }
        if !schedule.ward.is_empty() {
            follow_ward(plan, &mut state, now);
            return Ok(state);
        }

        state.problem.clone_from(problem);
        let (Some((due, missed)), Some(call)) = (due(&state, timetable, now), call) else {
            return Ok(state);
        };
        plan_next(&mut state, timetable, now);
        let last = self.store.jobs(&Vec::from_iter(state.latest.iter().map(|run| &*run.job_id)))?.pop();
        if let Some(mut last) = last.filter(|job| !has_ended(job)) {
            if last.failures == 0 || matches!(last.state(), JobState::Running | JobState::Held) {
                skip(&mut state, missed + 1);
                return Ok(state);
            }
            reason::set_text(&mut last, REPLACED);
            self.cancel(last, now)?;
        }
        let new = v1::NewJob {
            id: new_id().to_string(),
            method: schedule.method.clone(),
            request: call.request.clone(),
            repeatable: schedule.repeatable || call.repeatable,
            queue: schedule.queue.clone(),
            priority: JobPriority::Normal.into(),
            ..Default::default()
        };
        let origin = v1::Job {
            schedule: schedule.name.clone(),
            scheduled_at: Some(timestamp(due)),
            ..Default::default()
        };
        let latest = Some(run_of(&self.insert(new, origin, now)?));
        Ok(ScheduleState { latest, skipped: state.skipped + missed, held_up: 0, ..state })
    }

    /// Notes the new state of a job in its schedule. The job itself may be removed long before the next run.
    pub(super) fn note_run(&mut self, job: &v1::Job, now: DateTime<Utc>) -> Result<(), StoreError> {
        let is_its = |state: &ScheduleState| state.latest.as_ref().is_some_and(|run| run.job_id == job.id);
        let Some(mut queue) =
            self.summary()?.settings.iter().find(|it| it.schedules.iter().any(is_its)).cloned()
        else {
            return Ok(());
        };
        for state in queue.schedules.iter_mut().filter(|state| is_its(state)) {
            state.latest = Some(run_of(job));
            match job.state() {
                JobState::Done => state.failure = None,
                JobState::Failed | JobState::Dead => state.failure = Some(run_of(job)),
                _ => {}
            }
            state.held_up = if has_ended(job) { 0 } else { state.held_up };
        }
        self.set_schedules(&queue.name, queue.schedules, now)
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::error::Bug;

    use super::*;
    use crate::jobs::{
        book::{Offers, Outcome},
        sql::SqlJobs,
    };

    fn at(text: &str) -> DateTime<Utc> {
        format!("{text}Z").parse().unwrap()
    }

    struct World {
        book: JobBook,
        plan: Plan,
    }

    impl World {
        fn new(cron: &str, time_zone: &str, now: DateTime<Utc>) -> Self {
            let [name, method, queue, cron, time_zone] =
                ["s", "a.B/C", "q", cron, time_zone].map(String::from);
            let schedule = v1::Schedule { name, method, queue, cron, time_zone, ..Default::default() };
            let (timetable, call) =
                (Timetable::of(&schedule).unwrap(), Some(Call { request: Vec::new(), repeatable: true }));
            let plan = Plan { schedule, timetable, call, problem: String::new(), hosts: Vec::new() };
            let mut world = Self { book: JobBook::open(SqlJobs::in_memory(), now).unwrap(), plan };
            assert!(world.begun(now).is_empty());
            world
        }

        /// The jobs that begin at this time.
        fn begun(&mut self, now: DateTime<Utc>) -> Vec<v1::Job> {
            self.book.follow_schedules(std::slice::from_ref(&self.plan), now).unwrap();
            let offers = Offers::of("a.B", vec![("n".into(), "boot".into())]);
            self.book.take(&offers, now).unwrap().0.into_iter().map(|it| it.job).collect()
        }

        /// Carries out what is due. Returns the times for which it was scheduled.
        fn done(&mut self, now: DateTime<Utc>) -> Vec<DateTime<Utc>> {
            let jobs = self.begun(now);
            jobs.iter().for_each(|job| self.finish(job, now));
            jobs.iter().filter_map(|job| date(job.scheduled_at)).collect()
        }

        fn finish(&mut self, job: &v1::Job, now: DateTime<Utc>) {
            self.book
                .ended(job, &Outcome::Done { reply: Vec::new(), served_by: String::new() }, now)
                .unwrap();
        }

        fn state(&mut self) -> ScheduleState {
            self.book.queues().unwrap().into_iter().flat_map(|queue| queue.schedules).next().unwrap()
        }

        /// The runs until `end`, as local times. The supervisor restarts before each of them.
        fn runs_until(mut self, end: DateTime<Utc>) -> Vec<String> {
            let mut runs = Vec::new();
            while let Some(now) = date(self.state().next_at).filter(|next| *next < end) {
                self.book = JobBook::open(self.book.store, now).unwrap();
                assert_eq!(
                    [self.done(now - TimeDelta::seconds(1)), self.done(now), self.done(now)],
                    [vec![], vec![now], vec![]]
                );
                runs.extend(self.plan.timetable.text(now));
            }
            assert_eq!(self.state().skipped, 0);
            runs
        }
    }

    /// A nightly ward whose first run has begun on b, and a new supervisor that finds the next one due.
    fn nightly_ward_after_a_downtime() -> (World, DateTime<Utc>) {
        let mut world = World::new("0 3 * * *", "UTC", at("2027-01-01T00:00:00"));
        world.plan.schedule.ward = "backup".into();
        world.plan.hosts = vec![Host { node: "b".into(), ..Host::default() }];
        world.begun(at("2027-01-01T01:00:00"));
        world.begun(at("2027-01-01T03:00:00"));
        assert_eq!(world.state().latest.unwrap().node, "b");
        (world, at("2027-01-02T04:00:00"))
    }

    /// Node a is connected, and has never run the ward. The run on b has ended well.
    fn hosts_of_backup(is_b_connected: bool, led_for_seconds: u64) -> Vec<Host> {
        let node = |name: &str, attending| v1::Node {
            info: Some(v1::NodeInfo { name: name.into(), ..Default::default() }),
            attending,
            ..Default::default()
        };
        let fleet = v1::Fleet { nodes: vec![node("b", is_b_connected)], ..Default::default() };
        let mut hosts = ward_runs::hosts(&fleet, "backup", std::time::Duration::from_secs(led_for_seconds));
        hosts.push(Host { node: "a".into(), ..Host::default() });
        if is_b_connected {
            hosts.push(Host { node: "b".into(), incarnation: 1, ..Host::default() });
        }
        hosts
    }

    #[test]
    fn a_new_supervisor_waits_for_the_node_of_the_last_run_before_it_skips_the_next() {
        let (mut world, now) = nightly_ward_after_a_downtime();
        world.plan.hosts = hosts_of_backup(false, 0);
        world.begun(now);
        assert_eq!((world.state().skipped, world.state().problem.as_str()), (0, ""));

        world.plan.hosts = hosts_of_backup(true, 2);
        world.begun(now);
        let run = world.state().latest.unwrap();
        assert_eq!((run.node.as_str(), date(run.scheduled_at)), ("b", Some(at("2027-01-02T03:00:00"))));
    }

    #[test]
    fn a_node_that_does_not_come_back_to_a_new_supervisor_is_named() {
        let (mut world, now) = nightly_ward_after_a_downtime();
        world.plan.hosts = hosts_of_backup(false, 15);
        world.begun(now);
        assert_eq!(world.state().skipped, 1);
        assert!(world.state().problem.ends_with("wardkeep node remove b"));
    }

    #[test]
    fn a_daily_schedule_runs_once_on_each_day_of_a_year_in_three_zones() {
        for (zone, (hour, minute), new_year, moved, repeated) in [
            (
                "Europe/Berlin",
                (2, 30),
                "2026-12-31T23:00:00",
                "2027-03-28 03:00:00 CEST",
                "2027-10-31 02:30:00 CEST",
            ),
            (
                "America/New_York",
                (2, 30),
                "2027-01-01T05:00:00",
                "2027-03-14 03:00:00 EDT",
                "2027-11-07 02:30:00 EST",
            ),
            // Its clocks change by half an hour.
            (
                "Australia/Lord_Howe",
                (2, 15),
                "2026-12-31T13:00:00",
                "2027-10-03 02:30:00 +11",
                "2027-04-04 02:15:00 +1030",
            ),
        ] {
            let world = World::new(&format!("{minute} {hour} * * *"), zone, at(new_year));
            let runs = world.runs_until(at(new_year) + TimeDelta::days(365));
            assert_eq!(
                (runs.len(), BTreeSet::from_iter(runs.iter().map(|run| &run[..10])).len()),
                (365, 365),
                "{zone}"
            );
            let usual = format!(" {hour:02}:{minute}:00 ");
            assert_eq!(Vec::from_iter(runs.iter().filter(|run| !run.contains(&usual))), [moved]);
            assert!(runs.iter().any(|run| run == repeated), "{zone}");
        }
    }

    #[test]
    fn an_hourly_schedule_keeps_its_pace_when_the_clocks_change() {
        for (day, hours) in
            [("2027-03-27", ["01", "03", "04", "05"]), ("2027-10-30", ["02", "02", "03", "04"])]
        {
            let begin = at(&format!("{day}T23:30:00"));
            let runs =
                World::new("0 * * * *", "Europe/Berlin", begin).runs_until(begin + TimeDelta::hours(4));
            assert_eq!(Vec::from_iter(runs.iter().map(|run| &run[11..13])), hours);
        }
    }

    #[test]
    fn after_a_downtime_only_the_latest_run_is_made_up_for() {
        let mut world = World::new("0 3 * * *", "UTC", at("2027-01-01T00:00:00"));
        let call = world.plan.call.take();
        assert!(world.done(at("2027-01-02T09:00:00")).is_empty(), "no node has described the method");
        world.plan.call = call;
        assert_eq!(world.done(at("2027-01-04T09:00:00")), [at("2027-01-04T03:00:00")]);
        assert_eq!(
            (world.state().skipped, date(world.state().next_at)),
            (3, Some(at("2027-01-05T03:00:00")))
        );
    }

    #[test]
    fn a_run_is_skipped_while_the_last_one_works_and_replaces_one_that_has_failed() {
        let hour = |hour: u32| at(&format!("2027-01-01T{hour:02}:00:00"));
        let mut world = World::new("0 * * * *", "UTC", hour(0));
        let first = world.begun(hour(1)).remove(0);
        assert!(world.begun(hour(2)).is_empty());
        assert_eq!((world.state().skipped, world.state().held_up), (1, 1));
        let failed = Outcome::Failed { error: Bug::because("no database"), begun: true };
        world.book.ended(&first, &failed, hour(2)).unwrap();
        let second = world.begun(hour(3));
        assert!(second.len() == 1 && second[0].id != first.id);
        assert_eq!(world.book.store.jobs(&[&first.id]).unwrap()[0].why, REPLACED);
        assert!(world.state().failure.unwrap().error.contains("no database"));
        world.finish(&second[0], hour(3));
        world.book.trim(hour(3) + TimeDelta::days(9)).unwrap();
        assert_eq!((world.state().failure, world.state().latest.unwrap().state()), (None, JobState::Done));
    }

    #[test]
    fn a_clock_that_is_set_back_repeats_no_run_unless_it_was_far_ahead() {
        let mut world = World::new("0 3 * * *", "UTC", at("2027-06-01T00:00:00"));
        let times = ["06-01T03:00", "06-01T02:00", "06-01T03:00", "01-01T00:00", "01-01T03:00"];
        assert_eq!(times.map(|time| world.done(at(&format!("2027-{time}:00"))).len()), [1, 0, 0, 0, 1]);
    }

    #[test]
    fn a_schedule_moves_with_its_queue_and_goes_with_its_entry() {
        let mut world = World::new("0 3 * * *", "UTC", at("2027-01-01T00:00:00"));
        world.plan.schedule.queue = "other".into();
        assert_eq!(world.begun(at("2027-01-01T03:00:00"))[0].queue, "other");
        assert_eq!(world.book.queues().unwrap().len(), 1);
        world.book.follow_schedules(&[], at("2027-01-01T04:00:00")).unwrap();
        assert!(world.book.queues().unwrap()[0].schedules.is_empty());
    }
}
