//! The stages and the verdict of a deploy, as a pure state machine. Its state is the message `Deploy`, so that it can be
//! stored and shown as it is.
//!
//! One node after the other starts a candidate, shadows calls to it, and gives it a share of them. The candidates stay
//! and are judged until all have passed. Only then are the old copies replaced, node by node. So until then, going back
//! needs none of the old files.
//!
//! [`plan`] has the order of the stages, [`progress`] says when one is over, and [`evidence`] whether the counts show a
//! worse release, also for its [`callers`]. [`watch`] follows a release that has passed, and [`undo_check`] judges its way back. [`review`] waits for the owner's
//! word on changes, and [`release_command`] orders a migration. [`followers`] are the workers that get the release, too.
//!
//! [`book`] has all deploys of a fleet and the [`releases`] of its services, and says what to record and to order.
//! [`undo`] decides what an undo is about.

pub(crate) mod book;
mod callers;
mod evidence;
mod files;
#[cfg(test)]
mod fleet_simulation;
pub(crate) mod followers;
mod kept_release;
mod odds;
mod plan;
mod progress;
mod release_command;
mod releases;
mod review;
#[cfg(test)]
mod simulation;
pub(crate) mod undo;
mod undo_check;
mod warm_up;
pub(crate) mod watch;

use std::{collections::BTreeSet, time::Duration};

use chrono::{DateTime, Utc};
use prost_types::Timestamp;
use wardkeep_proto::{
    date, timestamp,
    v1::{
        Coverage, Deploy, DeployOutcome as Outcome, DeployRequest, DeployStage as Stage, DeployTarget,
        ReleaseCommandState, Trial,
    },
};
use wardkeep_report::words::word;
use wardkeep_server::deploys::{
    counts::{compared_of_callers, new_calls, sum},
    is_undo,
    releases::is_same,
    undo_check,
};

use self::{
    evidence::Findings,
    plan::{Kind, Plan, Progress},
};

/// A report counts for so long.
pub(crate) const FRESH_FOR: Duration = Duration::from_secs(1);

/// A node that is silent for so long ends the deploy.
const SILENCE: Duration = Duration::from_secs(15);

/// No order may take longer. Nodes have shorter limits for each start.
const LONGEST_ORDER: Duration = Duration::from_hours(1);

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

/// Its targets, and then its followers.
pub(crate) fn parts(deploy: &Deploy) -> impl Iterator<Item = &DeployTarget> {
    deploy.targets.iter().chain(&deploy.followers)
}

fn parts_mut(deploy: &mut Deploy) -> impl Iterator<Item = &mut DeployTarget> {
    deploy.targets.iter_mut().chain(&mut deploy.followers)
}

/// The node of a target, or `NODE/WARD` of a follower.
fn name_of(deploy: &Deploy, part: &DeployTarget) -> String {
    if is_follower(deploy, part) { format!("{}/{}", part.node, part.ward) } else { part.node.clone() }
}

fn is_follower(deploy: &Deploy, part: &DeployTarget) -> bool {
    deploy.followers.iter().any(|it| it.ward == part.ward)
}

/// A deploy in its first stage. `targets` are nodes and their wards, in order.
pub(crate) fn begin(
    id: String,
    request: DeployRequest,
    targets: Vec<(String, String)>,
    now: DateTime<Utc>,
) -> Deploy {
    let targets = targets.into_iter().map(|(node, ward)| DeployTarget { node, ward, ..Default::default() });
    let mut deploy = Deploy {
        id,
        request: Some(plan::with_defaults(request)),
        started_at: Some(timestamp(now)),
        targets: targets.collect(),
        ..Default::default()
    };
    begin_attempt(&mut deploy, now);
    deploy
}

/// Adds the followers to a deploy that has just begun.
pub(crate) fn add_followers(deploy: &mut Deploy, followers: Vec<DeployTarget>) {
    for follower in followers {
        if follower.left_out {
            deploy.not_back.push(format!("{}/{}: it is not connected", follower.node, follower.ward));
        }
        deploy.followers.push(DeployTarget { stage: deploy.stage, heard_at: deploy.started_at, ..follower });
    }
}

fn begin_attempt(deploy: &mut Deploy, now: DateTime<Utc>) {
    deploy.attempt += 1;
    for target in parts_mut(deploy) {
        (target.trial, target.heard_at) = (None, Some(timestamp(now)));
    }
    enter(deploy, Stage::Prepare, 0, now);
}

/// Goes on with the deploy of an earlier supervisor. Its nodes have stopped their candidates, or will now.
pub(crate) fn resume(deploy: &mut Deploy, now: DateTime<Utc>) {
    if deploy.stage() < Stage::Roll && deploy.supplied_requests > 0 {
        let why = "the supervisor has restarted, and does not store the file of requests; deploy again";
        stop(deploy, Outcome::Aborted, why.to_owned(), now);
    } else if deploy.stage() < Stage::Roll {
        begin_attempt(deploy, now);
    }
    deploy.stage_since = Some(timestamp(now));
    parts_mut(deploy).for_each(|target| target.heard_at = Some(timestamp(now)));
}

/// Takes the report of a node. Returns false if it is not about this deploy.
pub(crate) fn heard(deploy: &mut Deploy, node: &str, trial: Trial, now: DateTime<Utc>) -> bool {
    let is_it = |target: &&mut DeployTarget| target.node == node && target.ward == trial.ward;
    let is_current = trial.deploy == deploy.id && trial.attempt == deploy.attempt;
    let Some(target) = parts_mut(deploy).find(is_it) else { return false };
    if is_current {
        if trial.reached && trial.stage == target.stage {
            target.reached_at.get_or_insert(timestamp(now));
        }
        if trial.notes.len() > target.notes.len() {
            target.notes.clone_from(&trial.notes);
        }
        (target.trial, target.heard_at) = (Some(trial), Some(timestamp(now)));
    }
    true
}

/// Makes a deploy go back.
pub(crate) fn stop(deploy: &mut Deploy, outcome: Outcome, why: String, now: DateTime<Utc>) {
    deploy.set_outcome(outcome);
    deploy.why = why;
    parts_mut(deploy).for_each(|target| target.left_out = false);
    enter(deploy, Stage::Back, deploy.current as usize, now);
}

/// Whether a node on trial has been told that it has passed. That is final.
pub(crate) fn is_admitting(deploy: &Deploy) -> bool {
    Kind::of(deploy) == Kind::Node && deploy.stage() == Stage::Roll
}

/// The targets and followers that still matter.
fn needed(deploy: &Deploy) -> impl Iterator<Item = &DeployTarget> {
    parts(deploy).take(if is_admitting(deploy) { 1 } else { usize::MAX }).filter(|it| !it.left_out)
}

fn enter(deploy: &mut Deploy, stage: Stage, current: usize, now: DateTime<Utc>) {
    deploy.set_stage(stage);
    deploy.asks_until = None;
    (deploy.current, deploy.stage_since) = (current as u32, Some(timestamp(now)));
    let is_for_all = matches!(stage, Stage::Prepare | Stage::Back | Stage::End)
        || stage == Stage::Shadow && Kind::of(deploy) == Kind::Node;
    for (_, target) in parts_mut(deploy).enumerate().filter(|(i, _)| is_for_all || *i == current) {
        target.set_stage(stage);
        target.reached_at = None;
        target.rolled |= stage == Stage::Roll && !target.left_out;
    }
}

/// Does what is due.
pub(crate) fn advance(deploy: &mut Deploy, now: DateTime<Utc>, is_forgotten: impl Fn(&str) -> bool) {
    match deploy.stage() {
        Stage::End | Stage::Unspecified => {}
        Stage::Back => go_back(deploy, now, is_forgotten),
        _ => {
            add_up(deploy);
            release_command::update(deploy, now);
            if let Err(Stop(outcome, why)) = go_on(deploy, now) {
                stop(deploy, outcome, why, now);
            }
        }
    }
}

fn place(deploy: &Deploy) -> (Stage, u32, u32, ReleaseCommandState, usize) {
    (
        deploy.stage(),
        deploy.current,
        deploy.attempt,
        release_command::state(deploy),
        parts(deploy).filter(|it| it.rolled).count(),
    )
}

fn add_up(deploy: &mut Deploy) {
    // After a change of supervisor, some nodes have yet to report.
    if deploy.stage() == Stage::Roll && deploy.targets.iter().any(|it| it.trial.is_none()) {
        return;
    }
    let trials = || deploy.targets.iter().filter_map(|target| target.trial.as_ref());
    (deploy.shadow, deploy.canary) =
        (sum(trials().flat_map(|it| &it.shadow)), sum(trials().flat_map(|it| &it.canary)));
    deploy.coverage = trials().filter_map(|it| it.coverage).reduce(add_coverage);
    deploy.skipped_routes = distinct(trials().flat_map(|it| it.skipped_routes.clone()));
    deploy.left_out_routes = distinct(trials().flat_map(|it| it.left_out_routes.clone()));
    if let Some(compared) = trials().find(|it| it.schemas_compared) {
        deploy.schemas_compared = true;
        deploy.schema_changes.clone_from(&compared.schema_changes);
    }
    for target in &mut deploy.targets {
        target.usage = target.trial.as_ref().and_then(|it| it.usage.clone());
        let calls = target.trial.as_ref().map(|it| (new_calls(&it.shadow), new_calls(&it.canary)));
        (target.shadow_calls, target.canary_calls) = calls.unwrap_or_default();
    }
}

/// Sorted, and each once.
fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    BTreeSet::from_iter(names).into_iter().collect()
}

/// `later` is that of the later candidate. Nodes may have had the same requests.
fn add_coverage(sum: Coverage, later: Coverage) -> Coverage {
    Coverage {
        distinct_requests: sum.distinct_requests.max(later.distinct_requests),
        pages: sum.pages.max(later.pages),
        incomplete: later.incomplete,
        unknown_sessions: sum.unknown_sessions.saturating_add(later.unknown_sessions),
        writes: sum.writes.zip(later.writes).map(|(sum, more)| sum.saturating_add(more)),
    }
}

fn go_on(deploy: &mut Deploy, now: DateTime<Utc>) -> Result<(), Stop> {
    if deploy.stage() == Stage::Prepare {
        deploy.stops_first = deploy.targets.iter().flat_map(|it| &it.trial).any(|it| it.stops_first);
    }
    let plan = Plan::of(deploy);
    if is_undo(deploy) && undo_check(deploy).is_none() {
        leave_out_lost_nodes(deploy, now);
    }
    check_nodes(deploy, now)?;
    let findings = judge(deploy)?;
    deploy.doubt = findings.doubt.clone().unwrap_or_default();
    let is_interrupted = needed(deploy).any(|it| it.trial.as_ref().is_some_and(|it| it.interrupted));
    if deploy.stage() < Stage::Roll && is_interrupted {
        if deploy.attempt >= MAX_ATTEMPTS {
            return Err(Stop(Outcome::Aborted, "nodes keep losing their supervisor".to_owned()));
        }
        begin_attempt(deploy, now);
        return Ok(());
    }
    if !have_obeyed(deploy, now)? {
        return Ok(());
    }
    let is_over = match deploy.stage() {
        Stage::Prepare => is_prepared(deploy, plan.kind, now)?,
        _ => is_stage_over(deploy, &plan, &findings, now)?,
    };
    if !is_over {
        return Ok(());
    }

    let (stage, current) = next_stage(deploy, plan.kind);
    // Otherwise calls would wait for each follower to finish its work.
    let is_turn_of_followers = stage == if plan.kind == Kind::Ward { Stage::Roll } else { Stage::End };
    if is_turn_of_followers && followers::roll_next(deploy, now) {
        return Ok(());
    }
    if stage == Stage::End {
        deploy.set_outcome(Outcome::Passed);
        let can_go_back = deploy.targets.iter().any(|it| !it.unchanged && !it.in_place);
        if matches!(plan.kind, Kind::Ward | Kind::StopFirst) && can_go_back && !plan.watch.is_zero() {
            deploy.watch_until = Some(timestamp(now + plan.watch));
        }
    }
    enter(deploy, stage, current, now);
    Ok(())
}

/// Fails if the nodes' files do not fit. Returns false while the operator is asked whether to go on without a way back.
fn is_prepared(deploy: &mut Deploy, kind: Kind, now: DateTime<Utc>) -> Result<bool, Stop> {
    order_targets(deploy);
    if matches!(kind, Kind::Ward | Kind::StopFirst) {
        files::check_all_have_them(deploy).map_err(|why| Stop(Outcome::Aborted, why))?;
    }
    let is_accepted = deploy.request.as_ref().is_some_and(|it| it.accept_no_undo);
    if kind != Kind::StopFirst || is_accepted || !deploy.targets.iter().any(|it| it.in_place || it.unchanged)
    {
        return Ok(true);
    }
    if review::ask(deploy, now) {
        return Ok(false);
    }
    let why = "the files of the old release are gone or overwritten, so there would be no way back; to go on all the same, add -y";
    Err(Stop(Outcome::Aborted, why.to_owned()))
}

fn next_stage(deploy: &Deploy, kind: Kind) -> (Stage, usize) {
    let waits_for_followers = deploy.targets.first().is_some_and(|it| it.stage() == Stage::Canary);
    if deploy.stage() == Stage::Roll && waits_for_followers {
        return (Stage::Roll, 0);
    }
    kind.next(deploy.stage(), deploy.current as usize, deploy.targets.len())
}

/// Fails if the stage has shown a difference that nobody accepts, or has had too few calls.
fn is_stage_over(
    deploy: &mut Deploy,
    plan: &Plan,
    findings: &Findings,
    now: DateTime<Utc>,
) -> Result<bool, Stop> {
    let age = since(deploy.targets.get(deploy.current as usize).and_then(|it| it.reached_at), now);
    let progress = progress::of(deploy, plan, age, findings.doubt.as_deref());
    // While callers get none of its replies, there is time to find all differences.
    let is_shadow = deploy.stage() == Stage::Shadow;
    if let Some(why) = &findings.broken
        && (!is_shadow || progress != Progress::Waiting || progress::has_looked_around(deploy, plan, age))
    {
        return Err(reject(deploy, findings, why));
    }

    let may_lack_proof = plan.allow_unproven && !findings.has_only_failed;
    match (&findings.changed, &progress) {
        (None, _) => deploy.asks_until = None,
        (Some(_), Progress::Waiting) if is_shadow && deploy.asks_until.is_none() => {}
        (Some(why), Progress::Unproven(lack)) if !may_lack_proof && deploy.asks_until.is_none() => {
            return Err(reject(deploy, findings, &format!("{why}, and is not proven: {lack}")));
        }
        (Some(why), _) => {
            return if review::ask(deploy, now) { Ok(false) } else { Err(reject(deploy, findings, why)) };
        }
    }

    match progress {
        Progress::Waiting => return Ok(false),
        Progress::Done => {}
        Progress::Unproven(_) if may_lack_proof => deploy.unproven = true,
        Progress::Unproven(why) => return Err(Stop(Outcome::NotProven, why)),
    }
    if is_shadow {
        deploy.quiet = compared_of_callers(&deploy.shadow) < plan.calls && progress::is_covered(deploy, plan);
    }
    Ok(true)
}

/// Notes what would have let the release pass.
fn reject(deploy: &mut Deploy, findings: &Findings, why: &str) -> Stop {
    deploy.unexpected_changes.clone_from(&findings.unexpected_changes);
    deploy.breaking_changes.clone_from(&findings.breaking_changes);
    Stop(Outcome::Worse, why.to_owned())
}

/// Notes what the nodes have found in their files. One that runs the new release already can prove nothing, so it goes last.
fn order_targets(deploy: &mut Deploy) {
    for target in parts_mut(deploy) {
        let Some(trial) = &target.trial else { continue };
        target.in_place = trial.in_place;
        target.image.clone_from(&trial.image);
        target.notes.clone_from(&trial.notes);
        target.unchanged = files::marks(target).is_some_and(|(old, new)| is_same(old, new));
    }
    deploy.targets.sort_by_key(|target| (release_command::reported(target).is_none(), target.unchanged));

    let rules = || deploy.targets.iter().filter_map(|it| Some(&it.trial.as_ref()?.accepted_changes));
    let of_first = rules().next().into_iter().flatten().copied();
    deploy.accepted_changes = of_first.filter(|kind| rules().all(|rule| rule.contains(kind))).collect();
}

/// One node must not bring the undone release back to all others. If no node can even begin, nothing is undone.
fn leave_out_lost_nodes(deploy: &mut Deploy, now: DateTime<Utc>) {
    let why_lost = |target: &DeployTarget| match &target.trial {
        Some(trial) if !trial.obstacle.is_empty() => Some(trial.obstacle.clone()),
        _ => (since(target.heard_at, now) > SILENCE).then(|| "it does not answer".to_owned()),
    };
    if deploy.stage() == Stage::Prepare
        && deploy.targets.iter().all(|it| it.left_out || why_lost(it).is_some())
    {
        return;
    }

    let not_back = needed(deploy).filter(|it| !it.rolled || it.reached_at.is_none());
    let not_back =
        Vec::from_iter(not_back.filter_map(|it| Some(format!("{}: {}", name_of(deploy, it), why_lost(it)?))));
    deploy.not_back.extend(not_back);
    parts_mut(deploy).for_each(|it| it.left_out |= why_lost(it).is_some());
}

/// Fails if the release is worse. Returns what may be wrong with it.
fn judge(deploy: &mut Deploy) -> Result<Findings, Stop> {
    let findings = if is_admitting(deploy) { Findings::default() } else { evidence::of(deploy) };
    match &findings.worse {
        Some(why) => Err(reject(deploy, &findings, why)),
        None => Ok(findings),
    }
}

/// Whether all nodes have carried out their orders, and their reports are fresh.
fn have_obeyed(deploy: &Deploy, now: DateTime<Utc>) -> Result<bool, Stop> {
    let Some(late) = needed(deploy).find(|it| it.reached_at.is_none() && it.stage == deploy.stage) else {
        return Ok(needed(deploy).all(|it| it.trial.is_some() && since(it.heard_at, now) <= FRESH_FOR));
    };
    if since(deploy.stage_since, now) > LONGEST_ORDER {
        let why = format!("node {} has not finished the stage {}", late.node, word(deploy.stage()));
        return Err(Stop(Outcome::Aborted, why));
    }
    Ok(false)
}

/// Fails if a process of the new release has, or if a node cannot take part.
fn check_nodes(deploy: &Deploy, now: DateTime<Utc>) -> Result<(), Stop> {
    if let Some(why) = followers::failure(deploy) {
        return Err(Stop(Outcome::Worse, why));
    }
    for part @ DeployTarget { node, ward, trial, heard_at, .. } in needed(deploy) {
        match trial {
            Some(Trial { failure, .. }) if !failure.is_empty() => {
                let which = if is_undo(deploy) { "earlier" } else { "new" };
                return Err(Stop(
                    Outcome::Worse,
                    format!("the {which} release has failed on {node}: {failure}"),
                ));
            }
            Some(Trial { obstacle, .. }) if !obstacle.is_empty() => {
                let with = if is_follower(deploy, part) { format!(" with {ward}") } else { String::new() };
                return Err(Stop(Outcome::Aborted, format!("node {node} cannot go on{with}: {obstacle}")));
            }
            _ if since(*heard_at, now) > SILENCE => {
                return Err(Stop(Outcome::Aborted, format!("node {node} does not answer")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Ends the deploy when no node has the new release any more. One that has not rolled stops its candidate by itself.
fn go_back(deploy: &mut Deploy, now: DateTime<Utc>, is_forgotten: impl Fn(&str) -> bool) {
    let mut not_back = Vec::new();
    for target in parts(deploy) {
        let is_silent = since(target.heard_at, now) > SILENCE;
        let has_new_copies = target.rolled && Kind::of(deploy) != Kind::Node;
        if target.reached_at.is_some() || is_silent && !has_new_copies {
            continue;
        }
        let why = match report(target) {
            Some(it) if !it.failure.is_empty() || !it.obstacle.is_empty() => {
                format!("{}{}", it.failure, it.obstacle)
            }
            _ if is_silent && is_forgotten(&target.node) => "it was forgotten".to_owned(),
            _ if !is_silent && since(deploy.stage_since, now) > LONGEST_ORDER => {
                "it takes too long".to_owned()
            }
            _ => return,
        };
        not_back.push(format!("{}: {why}", name_of(deploy, target)));
    }
    deploy.not_back = not_back;
    enter(deploy, Stage::End, deploy.current as usize, now);
}
