//! The stages and the verdict of a deploy, as a pure state machine. Its state is the message `Deploy`, so that it can be
//! stored and shown as it is.
//!
//! One node after the other starts a candidate, shadows calls to it, and gives it a share of them. The candidates stay
//! and are judged until all have passed. Only then are the old copies replaced, node by node. So until then, going back
//! needs none of the old files.
//!
//! [`evidence`] says whether the counts show a worse release.

pub(crate) mod evidence;
#[cfg(test)]
mod simulation;

use std::time::Duration;

use chrono::{DateTime, Utc};
use prost_types::Timestamp;
use wardkeep_proto::{
    date, duration, timestamp,
    v1::{Deploy, DeployOutcome as Outcome, DeployRequest, DeployStage as Stage, DeployTarget, Trial},
};
use wardkeep_server::wire::to_duration;

use self::evidence::Finding;
use crate::report::{
    deploys::{new_calls, sum},
    format::count,
    words::word,
};

const CALLS: u32 = 300;
const WITHIN: Duration = Duration::from_secs(120);
const WARM_UP: Duration = Duration::from_secs(2);

/// How long a stage waits for calls that it can do without.
const PATIENCE: Duration = Duration::from_secs(10);

/// After its warm-up, the first candidate is shadowed for at least so long, and each later one.
const SHADOW_FOR: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(1)];

/// Real calls are watched for at least so long: those of a candidate, and those of a node that has rolled.
const WATCH_FOR: Duration = Duration::from_secs(2);

/// A report counts for so long.
pub(crate) const FRESH_FOR: Duration = Duration::from_secs(1);

/// A node that is silent for so long ends the deploy.
const SILENCE: Duration = Duration::from_secs(15);

/// No order may take longer. Nodes have shorter limits for each start.
const LONGEST_ORDER: Duration = Duration::from_secs(3_600);

const MAX_ATTEMPTS: u32 = 5;

/// Why a deploy goes back.
struct Stop(Outcome, String);

pub(crate) fn since(at: Option<Timestamp>, now: DateTime<Utc>) -> Duration {
    date(at).and_then(|at| (now - at).to_std().ok()).unwrap_or_default()
}

/// The target's report, if it is about its present stage.
pub(crate) fn report(target: &DeployTarget) -> Option<&Trial> {
    target.trial.as_ref().filter(|trial| trial.stage == target.stage)
}

/// A deploy in its first stage. `targets` are nodes and their wards, in order.
pub(crate) fn begin(
    id: String,
    mut request: DeployRequest,
    targets: Vec<(String, String)>,
    now: DateTime<Utc>,
) -> Deploy {
    request.calls = if request.calls == 0 { CALLS } else { request.calls };
    request.within.get_or_insert(duration(if request.allow_unproven { PATIENCE } else { WITHIN }));
    request.warm_up.get_or_insert(duration(WARM_UP));
    let targets = targets.into_iter().map(|(node, ward)| DeployTarget { node, ward, ..Default::default() });
    let mut deploy = Deploy {
        id,
        request: Some(request),
        started_at: Some(timestamp(now)),
        targets: targets.collect(),
        ..Default::default()
    };
    begin_attempt(&mut deploy, now);
    deploy
}

fn begin_attempt(deploy: &mut Deploy, now: DateTime<Utc>) {
    deploy.attempt += 1;
    for target in &mut deploy.targets {
        (target.trial, target.heard_at) = (None, Some(timestamp(now)));
    }
    enter(deploy, Stage::Prepare, 0, now);
}

/// Goes on with the deploy of an earlier supervisor. Its nodes have stopped their candidates, or will now.
pub(crate) fn resume(deploy: &mut Deploy, now: DateTime<Utc>) {
    if deploy.stage() < Stage::Roll {
        begin_attempt(deploy, now);
    }
    deploy.stage_since = Some(timestamp(now));
    deploy.targets.iter_mut().for_each(|target| target.heard_at = Some(timestamp(now)));
}

/// Takes the report of a node. Returns false if it is not about this deploy.
pub(crate) fn heard(deploy: &mut Deploy, node: &str, trial: Trial, now: DateTime<Utc>) -> bool {
    let is_it = |target: &&mut DeployTarget| target.node == node && target.ward == trial.ward;
    let Some(target) = deploy.targets.iter_mut().find(is_it) else { return false };
    if trial.deploy == deploy.id && trial.attempt == deploy.attempt {
        if trial.reached && trial.stage == target.stage {
            target.reached_at.get_or_insert(timestamp(now));
        }
        (target.trial, target.heard_at) = (Some(trial), Some(timestamp(now)));
    }
    true
}

/// Makes a deploy go back.
pub(crate) fn stop(deploy: &mut Deploy, outcome: Outcome, why: String, now: DateTime<Utc>) {
    deploy.set_outcome(outcome);
    deploy.why = why;
    enter(deploy, Stage::Back, deploy.current as usize, now);
}

fn is_of_node(deploy: &Deploy) -> bool {
    deploy.request.as_ref().is_some_and(|request| !request.candidate.is_empty())
}

/// Whether a node on trial has been told that it has passed. That is final.
pub(crate) fn is_admitting(deploy: &Deploy) -> bool {
    is_of_node(deploy) && deploy.stage() == Stage::Roll
}

/// The targets that still matter.
fn needed(deploy: &Deploy) -> impl Iterator<Item = &DeployTarget> {
    deploy.targets.iter().take(if is_admitting(deploy) { 1 } else { usize::MAX })
}

fn enter(deploy: &mut Deploy, stage: Stage, current: usize, now: DateTime<Utc>) {
    deploy.set_stage(stage);
    (deploy.current, deploy.stage_since) = (current as u32, Some(timestamp(now)));
    let is_for_all = matches!(stage, Stage::Prepare | Stage::Back | Stage::End)
        || stage == Stage::Shadow && is_of_node(deploy);
    for (_, target) in deploy.targets.iter_mut().enumerate().filter(|(i, _)| is_for_all || *i == current) {
        target.set_stage(stage);
        target.reached_at = None;
        target.rolled |= stage == Stage::Roll;
    }
}

/// Does what is due. Returns whether the stage has changed.
pub(crate) fn advance(deploy: &mut Deploy, now: DateTime<Utc>, is_forgotten: impl Fn(&str) -> bool) -> bool {
    let before = (deploy.stage, deploy.current, deploy.attempt);
    match deploy.stage() {
        Stage::End | Stage::Unspecified => {}
        Stage::Back => go_back(deploy, now, is_forgotten),
        _ => {
            add_up(deploy);
            if let Err(Stop(outcome, why)) = go_on(deploy, now) {
                stop(deploy, outcome, why, now);
            }
        }
    }
    before != (deploy.stage, deploy.current, deploy.attempt)
}

fn add_up(deploy: &mut Deploy) {
    // After a change of supervisor, some nodes have yet to report.
    if deploy.stage() == Stage::Roll && deploy.targets.iter().any(|it| it.trial.is_none()) {
        return;
    }
    let trials = || deploy.targets.iter().filter_map(|target| target.trial.as_ref());
    (deploy.shadow, deploy.canary) =
        (sum(trials().flat_map(|it| &it.shadow)), sum(trials().flat_map(|it| &it.canary)));
    for target in &mut deploy.targets {
        let calls = target.trial.as_ref().map(|it| (new_calls(&it.shadow), new_calls(&it.canary)));
        (target.shadow_calls, target.canary_calls) = calls.unwrap_or_default();
    }
}

fn go_on(deploy: &mut Deploy, now: DateTime<Utc>) -> Result<(), Stop> {
    let (stage, current, request) =
        (deploy.stage(), deploy.current as usize, deploy.request.clone().unwrap_or_default());
    check_nodes(deploy, now)?;
    let doubt = match evidence::of(deploy) {
        _ if is_admitting(deploy) => None,
        Finding::Worse { why, changes } => {
            deploy.unexpected_changes = changes;
            return Err(Stop(Outcome::Worse, why));
        }
        Finding::Doubt(doubt) => Some(doubt),
        Finding::Fine => None,
    };
    let targets = || needed(deploy);
    if stage < Stage::Roll && targets().any(|it| it.trial.as_ref().is_some_and(|it| it.interrupted)) {
        if deploy.attempt >= MAX_ATTEMPTS {
            return Err(Stop(Outcome::Aborted, "nodes keep losing their supervisor".to_owned()));
        }
        begin_attempt(deploy, now);
        return Ok(());
    }
    if let Some(late) = targets().find(|it| it.reached_at.is_none() && it.stage == deploy.stage) {
        let why = || format!("node {} has not finished the stage {}", late.node, word(stage));
        return if since(deploy.stage_since, now) > LONGEST_ORDER {
            Err(Stop(Outcome::Aborted, why()))
        } else {
            Ok(())
        };
    }
    if targets().any(|it| it.trial.is_none() || since(it.heard_at, now) > FRESH_FOR) {
        return Ok(());
    }
    let age = since(deploy.targets.get(current).and_then(|it| it.reached_at), now);
    let is_last = is_of_node(deploy) || current + 1 == deploy.targets.len();
    let (stage, current) = match stage {
        Stage::Prepare => (if request.undo { Stage::Roll } else { Stage::Start }, 0),
        Stage::Start => (Stage::Shadow, current),
        Stage::Shadow | Stage::Canary if !has_passed(deploy, &request, age, doubt.as_deref())? => {
            return Ok(());
        }
        Stage::Shadow if !is_of_node(deploy) => (Stage::Canary, current),
        Stage::Shadow | Stage::Canary if is_last => (Stage::Roll, 0),
        Stage::Shadow | Stage::Canary => (Stage::Start, current + 1),
        _ if !request.undo && !is_of_node(deploy) && age < doubt.map_or(WATCH_FOR, |_| PATIENCE) => {
            return Ok(());
        }
        _ if is_last => {
            deploy.set_outcome(Outcome::Passed);
            (Stage::End, current)
        }
        _ => (Stage::Roll, current + 1),
    };
    enter(deploy, stage, current, now);
    Ok(())
}

/// Fails if a process of the new release has, or if a node cannot take part.
fn check_nodes(deploy: &Deploy, now: DateTime<Utc>) -> Result<(), Stop> {
    for DeployTarget { node, trial, heard_at, .. } in needed(deploy) {
        match trial {
            Some(Trial { failure, .. }) if !failure.is_empty() => {
                return Err(Stop(Outcome::Worse, format!("the new release has failed on {node}: {failure}")));
            }
            Some(Trial { obstacle, .. }) if !obstacle.is_empty() => {
                return Err(Stop(Outcome::Aborted, format!("node {node} cannot go on: {obstacle}")));
            }
            _ if since(*heard_at, now) > SILENCE => {
                return Err(Stop(Outcome::Aborted, format!("node {node} does not answer")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether the stage of shadow or canary is over. The first candidate has to prove the release. Later ones show that
/// it works on their nodes, too, and may get few calls.
fn has_passed(
    deploy: &mut Deploy,
    request: &DeployRequest,
    age: Duration,
    doubt: Option<&str>,
) -> Result<bool, Stop> {
    let Some(target) = deploy.targets.get(deploy.current as usize) else { return Ok(true) };
    let (is_later, all) = (deploy.current > 0, u64::from(request.calls));
    let [within, warm_up] = [request.within, request.warm_up].map(|it| to_duration(it).unwrap_or_default());
    let share = |part: u64| all.div_ceil(part * if is_later { 3 } else { 1 });
    let (least, calls, needed, kind) = if deploy.stage() == Stage::Shadow {
        let has_none = target.trial.as_ref().is_some_and(|it| it.shadowable_calls == 0 && it.other_calls > 0);
        let calls = if is_of_node(deploy) { new_calls(&deploy.shadow) } else { target.shadow_calls };
        let least = warm_up.saturating_add(SHADOW_FOR[usize::from(is_later)]);
        (least, calls, if has_none { 0 } else { share(1) }, "compared")
    } else {
        let needed = share(if new_calls(&deploy.shadow) >= all { 10 } else { 3 });
        (WATCH_FOR, target.canary_calls, needed, "given to the new release")
    };
    let has_enough = calls >= needed || is_later && age >= PATIENCE.min(within);
    if age < least || doubt.is_none() && has_enough {
        return Ok(age >= least);
    }
    // Nobody shadows calls to the first node of its kind.
    if age < within && !(is_of_node(deploy) && deploy.targets.len() == 1) {
        return Ok(false);
    }
    deploy.unproven = request.allow_unproven;
    let lack = || format!("{calls} of the {} needed could be {kind} in time", count(needed, "call"));
    request
        .allow_unproven
        .then_some(true)
        .ok_or_else(|| Stop(Outcome::NotProven, doubt.map_or_else(lack, str::to_owned)))
}

/// Ends the deploy when no node has the new release any more. One that has not rolled stops its candidate by itself.
fn go_back(deploy: &mut Deploy, now: DateTime<Utc>, is_forgotten: impl Fn(&str) -> bool) {
    let mut not_back = Vec::new();
    for target in &deploy.targets {
        let is_silent = since(target.heard_at, now) > SILENCE;
        let why = match report(target) {
            _ if target.reached_at.is_some() || is_silent && (!target.rolled || target.ward.is_empty()) => {
                continue;
            }
            Some(it) if !it.failure.is_empty() || !it.obstacle.is_empty() => {
                format!("{}{}", it.failure, it.obstacle)
            }
            _ if is_silent && is_forgotten(&target.node) => "it was forgotten".to_owned(),
            _ if !is_silent && since(deploy.stage_since, now) > LONGEST_ORDER => {
                "it takes too long".to_owned()
            }
            _ => return,
        };
        not_back.push(format!("{}: {why}", target.node));
    }
    deploy.not_back = not_back;
    enter(deploy, Stage::End, deploy.current as usize, now);
}
