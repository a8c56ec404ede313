//! Whether a stage has lasted long enough, and has had enough calls.
//!
//! The first candidate has to prove the release. Later ones show that it works on their nodes, too, and may get few calls.
//!
//! A *quiet* stage would take long to get its calls. It ends without them if the release has been tried with other requests.

use std::time::Duration;

use wardkeep_proto::v1::{Deploy, DeployStage as Stage, DeployTarget};
use wardkeep_report::format::count;
use wardkeep_server::deploys::counts::{all_compared, compared_of_callers, new_calls};

use super::{
    plan::{CALLS, Kind, PATIENCE, Plan, Progress},
    undo_check,
};

/// After its warm-up, the first candidate is shadowed for at least so long.
const FIRST_SHADOW_FOR: Duration = Duration::from_secs(4);

/// The same for each later one.
const LATER_SHADOW_FOR: Duration = Duration::from_secs(1);

/// Real calls are watched for at least so long: those of a candidate, and those of a node that has rolled.
const WATCH_FOR: Duration = Duration::from_secs(2);

/// A stage is quiet if its calls would take longer than this to come.
const QUIET_BEYOND: Duration = Duration::from_secs(20);

/// What a stage needs, and what it has.
struct Need {
    time: Duration,
    calls: u64,
    has: u64,
    /// What is done with a call that counts.
    verb: &'static str,
    /// When it ends if it is quiet. `None` if nothing else speaks for the release.
    quiet_time: Option<Duration>,
}

impl Need {
    fn ends_as_quiet(&self, age: Duration, plan: &Plan) -> bool {
        let expected = self.has as f64 * QUIET_BEYOND.min(plan.within).div_duration_f64(age);
        self.quiet_time.is_some_and(|time| age >= time.min(plan.within)) && expected < self.calls as f64
    }
}

/// Whether the shadow has had its least time, and the node has made each of its own requests.
pub(super) fn has_looked_around(deploy: &Deploy, plan: &Plan, age: Duration) -> bool {
    age >= plan.within || age >= shadow_time(plan, deploy.current > 0) && !is_incomplete(deploy)
}

fn is_incomplete(deploy: &Deploy) -> bool {
    deploy.stage() == Stage::Shadow && deploy.coverage.is_some_and(|it| it.incomplete)
}

/// Whether the release has answered some requests well. An operator who has raised the number of calls gets that many.
pub(super) fn is_covered(deploy: &Deploy, plan: &Plan) -> bool {
    let has_its_calls = plan.calls <= CALLS.into() || all_compared(&deploy.shadow) >= plan.calls;
    plan.kind == Kind::Ward && has_its_calls && deploy.coverage.is_some_and(|it| it.distinct_requests > 0)
}

fn shadow_time(plan: &Plan, is_later: bool) -> Duration {
    plan.warm_up.saturating_add(if is_later { LATER_SHADOW_FOR } else { FIRST_SHADOW_FOR })
}

/// `age` is the time since the current target has carried out its order. `doubt` is a difference that is not certain.
pub(super) fn of(deploy: &Deploy, plan: &Plan, age: Duration, doubt: Option<&str>) -> Progress {
    let Some(target) = deploy.targets.get(deploy.current as usize) else { return Progress::Done };
    let is_later = deploy.current > 0;
    let need = match (plan.kind, deploy.stage()) {
        (_, Stage::Shadow) => of_shadow(deploy, plan, target, age),
        (Kind::UndoOnTrial, Stage::Canary) => return undo_check::progress(deploy, age),
        (Kind::Undo, Stage::Roll) if !is_later => return undo_check::progress(deploy, age),
        (_, Stage::Canary) => of_canary(deploy, plan, target, is_later),
        (Kind::Ward | Kind::StopFirst, Stage::Roll) => {
            let least = if doubt.is_some() { PATIENCE } else { WATCH_FOR };
            return if age < least { Progress::Waiting } else { Progress::Done };
        }
        _ => return Progress::Done,
    };
    if age < need.time {
        return Progress::Waiting;
    }
    let has_enough = need.has >= need.calls || is_later && age >= PATIENCE.min(plan.within);
    // A busy ward may leave its node no time for requests of its own.
    let can_spare_own =
        need.has >= need.calls && deploy.supplied_requests == 0 && age >= QUIET_BEYOND.min(plan.within);
    let is_complete = !is_incomplete(deploy) || can_spare_own;
    if (has_enough || need.ends_as_quiet(age, plan)) && is_complete && doubt.is_none() {
        return Progress::Done;
    }
    // Nobody shadows calls to the first node of its kind.
    let is_alone = plan.kind == Kind::Node && deploy.targets.len() == 1;
    if age < plan.within && !is_alone {
        return Progress::Waiting;
    }
    let Need { has, calls, verb, .. } = need;
    let mut lack = format!("{has} of the {} needed could be {verb} in time", count(calls, "call"));
    let in_vain = new_calls(&deploy.shadow).saturating_sub(all_compared(&deploy.shadow));
    if deploy.stage() == Stage::Shadow && in_vain > has {
        lack += &format!(
            "; {in_vain} others have failed, or got another status when the old release was asked again"
        );
    }
    if !is_complete {
        "not all requests could be tried in time".clone_into(&mut lack);
    } else if deploy.stage() == Stage::Shadow
        && all_compared(&deploy.shadow) > has
        && deploy.coverage.is_some_and(|it| it.distinct_requests == 0)
    {
        lack += "; no request was answered with 2xx, apart from a probe";
    }
    Progress::Unproven(doubt.map_or(lack, str::to_owned))
}

/// One `part` of the plan's calls, and a third of that for a later candidate.
fn share(plan: &Plan, part: u64, is_later: bool) -> u64 {
    plan.calls.div_ceil(if is_later { 3 * part } else { part })
}

fn of_shadow(deploy: &Deploy, plan: &Plan, target: &DeployTarget, age: Duration) -> Need {
    let is_later = deploy.current > 0;
    let has_none = target.trial.as_ref().is_some_and(|it| it.shadowable_calls == 0 && it.other_calls > 0);
    let shadow = match &target.trial {
        Some(trial) if plan.kind == Kind::Ward => &trial.shadow,
        _ => &deploy.shadow,
    };
    let time = shadow_time(plan, is_later);
    let has = compared_of_callers(shadow);
    // With less than a call a second, a few more seconds would add nothing.
    let quiet_time = if has < age.as_secs() { time } else { PATIENCE };
    Need {
        time,
        quiet_time: is_covered(deploy, plan).then_some(quiet_time),
        calls: if has_none { 0 } else { share(plan, 1, is_later) },
        has,
        verb: "compared",
    }
}

fn of_canary(deploy: &Deploy, plan: &Plan, target: &DeployTarget, is_later: bool) -> Need {
    let is_proven = compared_of_callers(&deploy.shadow) >= plan.calls;
    let part = if is_proven { 10 } else { 3 };
    Need {
        time: WATCH_FOR,
        quiet_time: (is_proven && plan.calls <= CALLS.into() || deploy.quiet).then_some(PATIENCE),
        calls: share(plan, part, is_later),
        has: target.canary_calls,
        verb: "given to the new release",
    }
}
