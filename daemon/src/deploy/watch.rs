//! `--watch`: a deploy stays open after its roll, and goes back if the service begins to fail.
//!
//! What is not the release's fault does not count: a node that is lost, one process that is killed, and failures that an
//! earlier release has at the same time. A follower has no calls to be judged by, so each of its crashes counts.

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    v1::{Deploy, DeployOutcome as Outcome, DeployStage as Stage, Fleet, Ward, WardState},
};
use wardkeep_report::{
    names::{path, short_name},
    releases::others_fail_too,
    services::Service,
};

use super::{Stop, enter, followers, judge, stop};

/// One restart may be an accident.
const RESTARTS: u32 = 2;

/// Ends the watch, or makes the deploy go back, if that is due.
pub(super) fn advance(deploy: &mut Deploy, fleet: &Fleet, now: DateTime<Utc>) {
    if !others_fail_too(deploy, fleet) {
        if let Some(why) = followers::failure(deploy).or_else(|| trouble(deploy, fleet, now)) {
            return stop(deploy, Outcome::Worse, format!("after the rollout, {why}"), now);
        }
        if let Err(Stop(outcome, why)) = judge(deploy) {
            return stop(deploy, outcome, format!("after the rollout, {why}"), now);
        }
    }
    if date(deploy.watch_until).is_some_and(|until| now >= until) {
        deploy.set_outcome(Outcome::Passed);
        enter(deploy, Stage::End, deploy.current as usize, now);
    }
}

fn trouble(deploy: &Deploy, fleet: &Fleet, now: DateTime<Utc>) -> Option<String> {
    let is_target =
        |ward: &&Ward| deploy.targets.iter().any(|it| it.node == ward.node && it.ward == short_name(ward));
    let wards =
        Vec::from_iter(fleet.wards.iter().filter(is_target).filter(|it| it.state() != WardState::Unknown));
    let keeps_ending = |ward: &&&Ward| {
        let has_restarted =
            ward.recent_restarts >= RESTARTS && date(ward.started_at) > date(deploy.stage_since);
        let copies_fail = ward.copies.as_ref().is_some_and(|it| it.keep_failing || it.cannot_start);
        has_restarted || copies_fail || ward.state() == WardState::Quarantined
    };
    if let Some(ward) = wards.iter().find(keeps_ending) {
        return Some(format!("the processes of {} keep failing", path(ward)));
    }
    let service = Service { name: short_name(wards.first()?), wards };
    // The deploy may be an attempt to mend that.
    let is_older = service.failing_since().is_some_and(|since| Some(since) < date(deploy.started_at));
    if is_older { None } else { service.failure(now) }
}
