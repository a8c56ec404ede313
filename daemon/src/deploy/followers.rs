//! The wards that have `release_with`. They get the release after its trial, one at a time, and leave it last in an undo.
//!
//! Each name has its own list of releases, because its files and its nodes are its own. The numbers follow those of the service.
//!
//! `node/src/control/deploy/follower.rs` is the node's part. `report/src/links.rs` finds the wards that share a
//! service's link, and run another release.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    timestamp,
    v1::{Deploy, DeployRequest, DeployStage as Stage, DeployTarget, Fleet, Ward, WardRelease},
};
use wardkeep_report::{
    containers,
    names::short_name,
    releases::{followers, is_reachable, of_ward},
};

use super::kept_release::brought_by;

/// Those of a deploy that is about to begin on `targets`.
pub(crate) fn choose(
    request: &DeployRequest,
    targets: &[(String, String)],
    fleet: &Fleet,
) -> Vec<DeployTarget> {
    let is_target =
        |ward: &&Ward| targets.iter().any(|(node, name)| *node == ward.node && name == short_name(ward));
    let service = Vec::from_iter(fleet.wards.iter().filter(is_target));
    let is_chosen = |ward: &&Ward| request.nodes.is_empty() || request.nodes.contains(&ward.node);
    // Only compose starts containers that somebody has stopped.
    let wards = followers(fleet, &request.ward).filter(is_chosen).filter(|it| !containers::are_stopped(it));

    let mut chosen = if request.undo {
        // IDs begin with their time. A follower that the last deploy has not changed stays as it is.
        let last_deploy = service.iter().filter_map(|it| brought_by(it)).max();
        let has_changed = |ward: &&Ward| brought_by(ward).is_some_and(|id| Some(id) >= last_deploy);
        Vec::from_iter(wards.filter(has_changed).map(|ward| to_undo(ward, fleet)))
    } else {
        Vec::from_iter(wards.map(|ward| to_deploy(ward, &request.image, &service)))
    };
    chosen.sort_by(|one, other| one.ward.cmp(&other.ward));
    chosen
}

fn target(ward: &Ward) -> DeployTarget {
    DeployTarget { node: ward.node.clone(), ward: short_name(ward).to_owned(), ..Default::default() }
}

/// `--image` is also for those whose containers have the image of the service.
fn to_deploy(ward: &Ward, image: &str, service: &[&Ward]) -> DeployTarget {
    let tag = |ward: &Ward| containers::of(ward).map(|it| it.tag.clone());
    let shares_image = service.iter().any(|it| tag(it) == tag(ward));
    DeployTarget { image: if shares_image { image.to_owned() } else { String::new() }, ..target(ward) }
}

/// One that is away goes back when it returns, because its release is rejected by then.
fn to_undo(ward: &Ward, fleet: &Fleet) -> DeployTarget {
    let number = |release: Option<&WardRelease>| release.map_or(0, |it| it.number);
    let own = of_ward(ward);
    DeployTarget {
        left_out: !is_reachable(fleet, &ward.node),
        from_release: number(own.and_then(|it| it.kept.as_ref())),
        to_release: number(own.and_then(|it| it.previous.as_ref())),
        ..target(ward)
    }
}

/// Orders the next one to roll. Returns false if none is left.
pub(super) fn roll_next(deploy: &mut Deploy, now: DateTime<Utc>) -> bool {
    let Some(next) = deploy.followers.iter_mut().find(|it| !it.rolled && !it.left_out) else { return false };
    next.set_stage(Stage::Roll);
    next.reached_at = None;
    next.rolled = true;

    if deploy.stage() != Stage::Roll {
        deploy.set_stage(Stage::Roll);
        deploy.current = 0;
    }
    deploy.stage_since = Some(timestamp(now));
    true
}

/// How the new release has failed at one of them.
pub(super) fn failure(deploy: &Deploy) -> Option<String> {
    deploy.followers.iter().filter(|it| !it.left_out).find_map(|it| {
        let failure = &it.trial.as_ref()?.failure;
        (!failure.is_empty()).then(|| format!("{}/{} has failed: {failure}", it.node, it.ward))
    })
}

pub(super) fn names(deploy: &Deploy) -> BTreeSet<String> {
    deploy.followers.iter().map(|it| it.ward.clone()).collect()
}

/// The same deploy, as if it were about the followers of this name. Until they have numbers, those of the service stand in.
pub(super) fn as_deploy(deploy: &Deploy, name: &str) -> Deploy {
    let targets = Vec::from_iter(deploy.followers.iter().filter(|it| it.ward == name).cloned());
    let numbers = targets.iter().map(|it| (it.from_release, it.to_release)).find(|(from, _)| *from > 0);
    let (from_release, to_release) = numbers.unwrap_or((deploy.from_release, deploy.to_release));
    let request = deploy.request.clone().map(|it| DeployRequest { ward: name.to_owned(), ..it });
    Deploy { request, targets, from_release, to_release, followers: Vec::new(), ..deploy.clone() }
}

/// Takes over the numbers from what [`as_deploy`] has returned.
pub(super) fn note_numbers(deploy: &mut Deploy, name: &str, numbered: &Deploy) {
    for follower in deploy.followers.iter_mut().filter(|it| it.ward == name) {
        follower.from_release = numbered.from_release;
        follower.to_release = numbered.to_release;
    }
}
