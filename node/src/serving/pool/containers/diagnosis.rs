//! What is wrong with a container, and whether a restart may help. It changes nothing.

use std::time::Duration;

use wardkeep_process::{
    Protocol,
    containers::{Container, Health, Service, State},
};

use super::{Member, Record};
use crate::serving::{container_plan::Urgency, copies::Activity, run::Run};

/// As for a frozen process.
const PAUSED_FOR: Duration = Duration::from_secs(10);

/// A container that keeps crashing is started so often. No more, because a `stop` between two runs cannot be seen.
pub(super) const MAX_STARTS: u32 = 4;

/// When a dependency is back, a container has two health checks to recover, and at least this long.
pub(super) const TIME_TO_RECOVER: Duration = Duration::from_secs(10);

/// If Compose has restarted a neighbour, it may be about to restart this container, too.
const TIME_FOR_COMPOSE: Duration = Duration::from_secs(3);

pub(super) struct Diagnosis {
    /// The text follows the container's name.
    pub(super) what: Option<String>,
    pub(super) restart: Option<Urgency>,
}

pub(super) fn diagnose(
    container: &Container,
    copy: Option<&Member>,
    record: &Record,
    service: &Service,
    run: &Run,
) -> Diagnosis {
    let rules = run.route.record.rules.load();
    let observes = run.observes();
    let gets_calls = run.program.protocol != Protocol::None;
    let (broken, is_frozen, activity) = copy.map_or((None, false, Activity::Idle), |copy| {
        let state = copy.endpoint.state();
        (state.health.restart_reason().cloned(), state.health.is_frozen(), state.activity)
    });
    // It may be importing or recovering its data.
    let has_check = !container.check_interval.is_zero() || container.health != Health::Fine;
    let is_still_starting = has_check && record.well_at < Some(container.started_at);
    let may_be_recovering = container.health != Health::Fine && activity != Activity::Idle;
    let follows_neighbour = record.left_behind_at.is_some_and(|at| at.elapsed() > TIME_FOR_COMPOSE)
        && !is_still_starting
        && !may_be_recovering;
    let is_worn =
        record.is_asked || follows_neighbour || copy.is_some_and(|it| it.is_outlier || it.worn_out.is_some());
    let otherwise = is_worn.then_some(Urgency::InTurn);
    // While the node observes, only a timeout of the user makes a copy `broken`.
    let is_kept = observes && !is_worn && broken.is_none();
    let restart_for = |what: String, urgency| {
        if !is_kept {
            return Diagnosis { what: Some(what), restart: Some(urgency) };
        }
        if let Some(copy) = copy {
            copy.endpoint.note_replacement(what.clone());
        }
        Diagnosis { what: Some(format!("{what}; it is not restarted, because of --observe")), restart: None }
    };

    let what = match (container.state, &container.health, broken) {
        (State::Ended, ..) => {
            let what = "has ended by itself; start or remove it with compose, or give it a restart policy";
            return Diagnosis { what: Some(what.to_owned()), restart: None };
        }
        (State::GivenUp, ..) => {
            let what = "has crashed, and its restart policy has given up; start it with compose";
            return Diagnosis { what: Some(what.to_owned()), restart: None };
        }
        (State::Crashed, ..) if record.backoff.failures >= MAX_STARTS => {
            let what = "keeps crashing, and is not started again; start it with compose, or give it a restart policy".to_owned();
            return Diagnosis { what: Some(what), restart: None };
        }
        (State::Paused, ..) => {
            // Backups pause databases, which get no calls from us.
            let is_frozen =
                record.paused_for >= PAUSED_FOR && gets_calls && rules.replace_frozen && !is_still_starting;
            let what = "is paused".to_owned();
            return if is_frozen {
                restart_for(what, Urgency::Now)
            } else {
                Diagnosis { what: Some(what), restart: otherwise }
            };
        }
        (State::Running, _, Some(what)) if is_frozen && !is_still_starting => {
            return Diagnosis { what: Some(what), restart: Some(Urgency::Now) };
        }
        (State::Running, Health::Failing(how), _) => format!("is unhealthy: {how}"),
        (State::Running, _, Some(what)) => what,
        _ => return Diagnosis { what: None, restart: otherwise },
    };
    let excuse = match &service.waits_for {
        _ if is_worn => return Diagnosis { what: Some(what), restart: otherwise },
        _ if !rules.replace_failing => "replace_failing is off".to_owned(),
        Some(other) => format!("it depends on {other}"),
        None if is_still_starting => {
            "it has not been healthy since it started; `wardkeep ward restart` does it anyway".to_owned()
        }
        None if record
            .excused_at
            .is_some_and(|at| at.elapsed() < TIME_TO_RECOVER.max(2 * container.check_interval)) =>
        {
            "a service that it needs has just been unhealthy".to_owned()
        }
        None if activity == Activity::Unknown => return Diagnosis { what: Some(what), restart: None },
        None if activity == Activity::Busy => {
            "it is busy, maybe with a recovery; `wardkeep ward restart` does it anyway".to_owned()
        }
        None if record.backoff.failures > 1 => {
            let what = format!(
                "{what}; {} restarts have not helped, so it is restarted less often",
                record.backoff.failures
            );
            return restart_for(what, Urgency::InTurn);
        }
        None => return restart_for(what, Urgency::InTurn),
    };
    Diagnosis { what: Some(format!("{what}; it is not restarted, because {excuse}")), restart: None }
}
