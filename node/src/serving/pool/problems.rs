//! What a pool tells operators about its copies. It changes nothing.

use std::time::Duration;

use wardkeep_proto::Error;
use wardkeep_transport::upstream::PROBE_IS_REDIRECTED;

use super::{Pool, Trial};
use crate::serving::{copies::Endpoint, health::Failure, plan::Stage, upstream::Fault};

/// How long operators see a problem that was over at once.
pub(super) const SHOWN_FOR: Duration = Duration::from_mins(1);

/// Failed checks are a problem when they last this long.
const SHOWN_AFTER: Duration = Duration::from_secs(2);

/// The same for a copy that does not answer its checks, and has no calls. It may be finishing one that was cancelled.
const BUSY_FOR: Duration = Duration::from_mins(1);

/// After this time, `status` says what a new copy is waiting for. Most programs have started by then.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// How long a start may take before it is a problem, if the ward has no start timeout.
pub(crate) const SLOW_START: Duration = Duration::from_mins(1);

pub(super) struct Wording {
    /// How many copies count as ready.
    pub(super) ready: usize,
    pub(super) problem: Option<String>,
    /// What is worth a look, but no problem yet.
    pub(super) notice: Option<String>,
    /// The problem keeps new copies from becoming ready.
    pub(super) is_hopeless: bool,
    /// The ward's status line.
    pub(super) status: String,
}

pub(super) fn describe(pool: &Pool) -> Wording {
    let of =
        |stage| Vec::from_iter(pool.members.iter().filter(|it| it.stage == stage).map(|it| &*it.endpoint));
    let starting = of(Stage::Starting);
    let in_service = of(Stage::Ready);
    let slow_start = pool.run.spec.start_timeout.unwrap_or(SLOW_START);
    let pause = pool.room.stops_first.as_deref().or(pool.waits_for.as_deref());

    let is_well = |endpoint: &&&Endpoint| {
        let is_out = |it: &Failure| it.fault != Fault::Silent && it.since.elapsed() > SHOWN_AFTER;
        let health = &endpoint.state().health;
        !health.failed_checks().is_some_and(is_out) && !health.is_doubted()
    };
    let (ready, wanted) = (in_service.iter().filter(is_well).count(), pool.outlook.wanted);
    // What a container does while somebody stops it is no problem.
    let stays = |endpoint: &&&Endpoint| !endpoint.state().health.is_stopping();
    let failed = pool.failed_start.clone().map(|why| (why, true));
    let at_start =
        failed.or_else(|| starting.iter().filter(stays).find_map(|it| wrong_at_start(it, slow_start)));
    let is_hopeless = at_start.as_ref().is_some_and(|(_, is_hopeless)| *is_hopeless);
    let problem = pool
        .outlook
        .problem
        .clone()
        .or(at_start.map(|(why, _)| why))
        .or_else(|| in_service.iter().filter(stays).find_map(|it| wrong_in_service(it)))
        .or_else(|| in_service.iter().filter(stays).find_map(|it| recent_fault(it)))
        .or_else(|| pool.worse.clone())
        .or_else(|| Some(pool.incident.as_ref().filter(|(_, at)| at.elapsed() < SHOWN_FOR)?.0.clone()));
    let waits_for = starting.iter().find_map(|it| Some(it.state().health.failed_checks()?.fault.clone()));
    let status = match waits_for.filter(|_| problem.is_none()) {
        Some(Fault::NotListening(_)) => {
            format!("{ready} of {wanted} copies ready; a new one does not listen yet")
        }
        Some(fault) => format!("{ready} of {wanted} copies ready; a new one {fault}"),
        None if ready == 0
            && let Some(why) = pause =>
        {
            why.to_owned()
        }
        None if wanted <= 1 => in_service.first().map_or_default(|it| it.state().status.clone()),
        None => format!("{ready} of {wanted} copies ready"),
    };
    // If a candidate fails, its deploy says so.
    let candidate = pool.trial.as_ref().and_then(Trial::starting_candidate);
    let mut new = starting.iter().chain(&candidate).filter(stays);
    let notice = new.find_map(|it| waits_at_start(it)).or(pause.map(str::to_owned)).or_else(|| {
        let mut upstreams = in_service.iter().filter_map(|it| it.upstream.http.as_ref());
        upstreams.any(|it| it.is_probe_redirected()).then(|| format!("it {PROBE_IS_REDIRECTED}"))
    });
    Wording { ready, problem, notice, is_hopeless, status }
}

/// What has kept a new copy from being ready for some time, and what to do about it.
fn waits_at_start(endpoint: &Endpoint) -> Option<String> {
    let fault = endpoint.state().health.failed_checks()?.fault.clone();
    if endpoint.started.at.elapsed() < NOTICE_AFTER {
        return None;
    }
    let remedy = match fault {
        Fault::NotListening(_) if endpoint.container().is_some() => {
            "; unless it is still starting, check its label, and let it listen on 0.0.0.0"
        }
        Fault::NotListening(_) => {
            "; unless it is still starting, make it listen on $WARDKEEP_ADDRESS, or pass it {port}"
        }
        Fault::Silent => "; unless it is still loading, its output may say what it waits for",
        _ => "",
    };
    Some(format!("{endpoint} is not ready yet: it {fault}{remedy}"))
}

/// Why a copy has ended without being stopped.
pub(super) fn why_ended(error: Option<&Error>) -> &str {
    error.map_or("it exited with code 0", Error::what)
}

/// What is wrong with a copy that starts, and whether it is hopeless to wait for it.
pub(super) fn wrong_at_start(endpoint: &Endpoint, slow: Duration) -> Option<(String, bool)> {
    let Failure { fault, since } = endpoint.state().health.failed_checks()?.clone();
    let (shown_after, hopeless_after) = match fault {
        Fault::NotListening(_) | Fault::Silent | Fault::NotReady(_) | Fault::Closed => (slow, slow),
        Fault::WrongPort { .. } | Fault::ClosedPort(_) => (SHOWN_AFTER, slow / 3),
        Fault::RefusesProbe(_) => (NOTICE_AFTER, slow / 3),
        _ => (SHOWN_AFTER, SHOWN_AFTER),
    };
    (since.elapsed() > shown_after).then(|| (format!("{endpoint} {fault}"), since.elapsed() > hopeless_after))
}

/// What is wrong with a copy that has been ready.
fn wrong_in_service(endpoint: &Endpoint) -> Option<String> {
    let state = endpoint.state();
    if state.health.is_frozen() {
        return Some(format!("{endpoint} is frozen: it neither answers nor uses the processor"));
    }
    let Failure { fault, since } = state.health.failed_checks()?;
    let is_excused = match fault {
        // All its threads may be busy with calls.
        Fault::Silent => !state.calls.is_empty() || state.total_calls > 0 && since.elapsed() < BUSY_FOR,
        Fault::NotListening(_) => state.may_be_finishing(),
        _ => false,
    };
    (since.elapsed() > SHOWN_AFTER && !is_excused).then(|| format!("{endpoint} {fault}"))
}

/// What has lately gone wrong in a call to a copy. That may be over, so it must not hide what is wrong with another.
fn recent_fault(endpoint: &Endpoint) -> Option<String> {
    let state = endpoint.state();
    // Calls may find out before we do that somebody stops a container.
    let shown =
        if endpoint.container().is_some() { SHOWN_AFTER..SHOWN_FOR } else { Duration::ZERO..SHOWN_FOR };
    // A process that is about to exit stops listening first, and a silent one may be busy. If it stays so, its checks say that.
    let Failure { fault, since } = state.health.last_failed_call()?;
    let is_telling = !matches!(fault, Fault::NotListening(_) | Fault::Silent);
    (is_telling && shown.contains(&since.elapsed())).then(|| format!("{endpoint} {fault}"))
}
