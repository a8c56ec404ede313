//! Whether a stage has lasted long enough, and has had enough calls.
//!
//! The first candidate has to prove the release. Later ones show that it works on their nodes, too, and may get few calls.

use std::time::Duration;

use wardkeep_proto::v1::{Deploy, DeployStage as Stage, DeployTarget};
use wardkeep_server::deploys::counts::{all_compared, new_calls};

use super::plan::{Kind, PATIENCE, Plan};
use crate::report::format::count;

/// After its warm-up, the first candidate is shadowed for at least so long.
const FIRST_SHADOW_FOR: Duration = Duration::from_secs(4);

/// The same for each later one.
const LATER_SHADOW_FOR: Duration = Duration::from_secs(1);

/// Real calls are watched for at least so long: those of a candidate, and those of a node that has rolled.
const WATCH_FOR: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waiting,
    Done,
    /// Its time is over, and this is missing.
    Unproven(String),
}

/// What a stage needs, and what it has.
struct Need {
    time: Duration,
    calls: u64,
    has: u64,
    /// What is done with a call that counts.
    verb: &'static str,
}

/// `age` is the time since the current target has carried out its order. `doubt` is a difference that is not certain.
pub(super) fn of(deploy: &Deploy, plan: &Plan, age: Duration, doubt: Option<&str>) -> Progress {
    let Some(target) = deploy.targets.get(deploy.current as usize) else { return Progress::Done };
    let is_later = deploy.current > 0;
    let need = match (plan.kind, deploy.stage()) {
        (_, Stage::Shadow) => of_shadow(deploy, plan, target, is_later),
        (_, Stage::Canary) => of_canary(deploy, plan, target, is_later),
        (Kind::Ward, Stage::Roll) => {
            let least = if doubt.is_some() { PATIENCE } else { WATCH_FOR };
            return if age < least { Progress::Waiting } else { Progress::Done };
        }
        _ => return Progress::Done,
    };
    if age < need.time {
        return Progress::Waiting;
    }
    let has_enough = need.has >= need.calls || is_later && age >= PATIENCE.min(plan.within);
    if has_enough && doubt.is_none() {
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
    Progress::Unproven(doubt.map_or(lack, str::to_owned))
}

/// One `part` of the plan's calls, and a third of that for a later candidate.
fn share(plan: &Plan, part: u64, is_later: bool) -> u64 {
    plan.calls.div_ceil(if is_later { 3 * part } else { part })
}

fn of_shadow(deploy: &Deploy, plan: &Plan, target: &DeployTarget, is_later: bool) -> Need {
    let has_none = target.trial.as_ref().is_some_and(|it| it.shadowable_calls == 0 && it.other_calls > 0);
    let shadow = match &target.trial {
        Some(trial) if plan.kind == Kind::Ward => &trial.shadow,
        _ => &deploy.shadow,
    };
    Need {
        time: plan.warm_up.saturating_add(if is_later { LATER_SHADOW_FOR } else { FIRST_SHADOW_FOR }),
        calls: if has_none { 0 } else { share(plan, 1, is_later) },
        has: all_compared(shadow),
        verb: "compared",
    }
}

fn of_canary(deploy: &Deploy, plan: &Plan, target: &DeployTarget, is_later: bool) -> Need {
    let part = if all_compared(&deploy.shadow) >= plan.calls { 10 } else { 3 };
    Need {
        time: WATCH_FOR,
        calls: share(plan, part, is_later),
        has: target.canary_calls,
        verb: "given to the new release",
    }
}
