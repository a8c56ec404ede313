//! How deploys change the releases of a service: they number them, pass them and reject them.
//!
//! A release is rejected when its deploy has ended, and not when it begins to go back. Otherwise the first node with the
//! old release would get the calls of all others.
//!
//! A node knows its own releases by their files (`process/src/releases.rs`), and `server/src/deploys/releases.rs`
//! matches those to a number (decision 12). `report/src/releases.rs` says which wards get no calls because of theirs,
//! and `node/src/serving/copies.rs` does the same among copies.

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    timestamp,
    v1::{
        Deploy, DeployOutcome as Outcome, ReleaseMarks, ReleaseState as State, ServiceRelease,
        ServiceReleases,
    },
};
use wardkeep_server::deploys::{
    is_undo,
    releases::{MAX_NODES, MAX_RELEASES, has_content, identify, is_same},
};

use super::files;

/// So many of the latest releases are kept whatever their state is. Of the others, rejected ones are kept longest.
const LATEST: usize = 4;

fn get(service: &mut ServiceReleases, number: u32) -> Option<&mut ServiceRelease> {
    service.releases.iter_mut().find(|it| it.number == number)
}

/// The release that has these files.
fn with_files<'a>(
    service: &'a ServiceReleases,
    node: &str,
    marks: &ReleaseMarks,
) -> Option<&'a ServiceRelease> {
    identify(service, node, marks).filter(|it| has_content(it, marks))
}

fn number_of(service: &ServiceReleases, node: &str, marks: &ReleaseMarks) -> Option<u32> {
    with_files(service, node, marks).map(|it| it.number)
}

/// `wanted` is the number to give it, if that is still free.
fn add(service: &mut ServiceReleases, wanted: u32) -> u32 {
    let number = service.releases.last().map_or(1, |last| last.number.saturating_add(1)).max(wanted);
    service.releases.push(ServiceRelease { number, state: State::Untried.into(), ..Default::default() });
    number
}

fn trim(service: &mut ServiceReleases) {
    while service.releases.len() > MAX_RELEASES {
        let older = service.releases.iter().enumerate().take(service.releases.len() - LATEST);
        let spare = older.filter(|(_, it)| it.number != service.current && it.number != service.on_trial);
        let Some((index, _)) = spare.min_by_key(|(_, it)| it.state() == State::Rejected) else { return };
        service.releases.remove(index);
    }
}

/// Notes what a release looks like on a node.
fn note(service: &mut ServiceReleases, number: u32, node: &str, marks: &ReleaseMarks) {
    let Some(release) = get(service, number) else { return };
    if release.name.is_empty() {
        release.name.clone_from(&marks.name);
    }
    let is_known = release.marks.iter().any(|it| is_same(it, marks));
    if !is_known && release.marks.len() >= MAX_NODES {
        return;
    }
    if !is_known {
        // Each node stores all of this, so equal links are kept once.
        let has_links = release.marks.iter().any(|it| it.links == marks.links);
        let links = if has_links { Vec::new() } else { marks.links.clone() };
        release.marks.push(ReleaseMarks { name: String::new(), links, ..*marks });
    }
    if release.nodes.len() < MAX_NODES && !release.nodes.iter().any(|it| it == node) {
        release.nodes.push(node.to_owned());
    }
}

/// Gives the release that a node runs a number, if it has none. `unnumbered` are those that this deploy has added.
fn number_running(
    service: &mut ServiceReleases,
    node: &str,
    marks: &ReleaseMarks,
    unnumbered: &mut Vec<(ReleaseMarks, u32)>,
    wanted: u32,
) -> u32 {
    let is_alike = |it: &&(ReleaseMarks, u32)| it.0.content == marks.content && it.0.links == marks.links;
    let known = number_of(service, node, marks).or_else(|| unnumbered.iter().find(is_alike).map(|it| it.1));
    let number = known.unwrap_or_else(|| add(service, wanted));
    if known.is_none() {
        unnumbered.push((marks.clone(), number));
    }
    note(service, number, node, marks);
    number
}

/// Each node with its old and its new release.
fn reported(deploy: &Deploy) -> impl Iterator<Item = (&str, &ReleaseMarks, &ReleaseMarks)> {
    deploy
        .targets
        .iter()
        .filter_map(|target| files::marks(target).map(|(old, new)| (&*target.node, old, new)))
}

/// Why a trial of what the nodes have found in their files would mislead.
pub(super) fn objection(service: &ServiceReleases, deploy: &Deploy) -> Option<String> {
    let is_rejected = |node: &str, marks: &ReleaseMarks| {
        with_files(service, node, marks).is_some_and(|it| it.state() == State::Rejected)
    };
    let changed = Vec::from_iter(reported(deploy).filter(|(_, old, new)| !is_same(old, new)));
    if changed.is_empty() {
        let allows_unproven = deploy.request.as_ref().is_some_and(|it| it.allow_unproven);
        let (node, ..) =
            reported(deploy).find(|(node, old, _)| !allows_unproven && is_rejected(node, old))?;
        return Some(format!(
            "{node} runs the rejected release already, so there is nothing to compare it with; to accept it, add --allow-unproven"
        ));
    }
    let (one, release) =
        changed.iter().find_map(|(node, _, new)| Some((node, with_files(service, node, new)?)))?;
    let is_other = |node: &str, new: &ReleaseMarks| {
        with_files(service, node, new).map_or(!has_content(release, new), |it| it.number != release.number)
    };
    if let Some((other, ..)) = changed.iter().find(|(node, _, new)| is_other(node, new)) {
        return Some(format!(
            "the files of {one} have release {}, and those of {other} have another; make them the same, or choose nodes with --node",
            release.number
        ));
    }
    let is_repair =
        release.number == service.current && changed.iter().all(|(node, old, _)| is_rejected(node, old));
    is_repair.then(|| {
        format!(
            "{one} runs a rejected release, which cannot serve as a baseline; use `wardkeep ward restart`"
        )
    })
}

/// Numbers the releases of a deploy whose nodes have read their files.
pub(super) fn register(service: &mut ServiceReleases, deploy: &mut Deploy) {
    let (same, changed): (Vec<_>, Vec<_>) = reported(deploy).partition(|(_, old, new)| is_same(old, new));
    let mut unnumbered = Vec::new();
    let before = Vec::from_iter(
        changed
            .iter()
            .map(|(node, old, _)| number_running(service, node, old, &mut unnumbered, deploy.from_release)),
    );
    let mut new = None;
    if !changed.is_empty() {
        let mut known = changed.iter().filter_map(|(node, _, new)| number_of(service, node, new));
        let number =
            known.find(|number| !before.contains(number)).unwrap_or_else(|| add(service, deploy.to_release));
        changed.iter().for_each(|(node, _, new)| note(service, number, node, new));
        new = Some(number);
    }
    let kept = Vec::from_iter(
        same.iter()
            .map(|(node, old, _)| number_running(service, node, old, &mut unnumbered, deploy.from_release)),
    );
    let Some(&from) = before.first().or(kept.first()) else { return };
    deploy.from_release = from;
    deploy.to_release = new.unwrap_or(from);
    let name = deploy.request.as_ref().map_or_default(|it| it.release_name.clone());
    if let Some(release) = get(service, deploy.to_release).filter(|_| !name.is_empty()) {
        release.name = name;
    }
    if service.current == 0 {
        service.current = from;
    }
    if !is_undo(deploy) && new.is_some() {
        service.on_trial = deploy.to_release;
        service.deploy.clone_from(&deploy.id);
    }
    trim(service);
}

fn set_state(release: &mut ServiceRelease, state: State, deploy: &Deploy, now: DateTime<Utc>) {
    if release.state() != state {
        release.set_state(state);
        release.deploy.clone_from(&deploy.id);
        release.since = Some(timestamp(now));
    }
}

/// All nodes of a deploy have rolled.
fn pass(service: &mut ServiceReleases, deploy: &Deploy, now: DateTime<Utc>) {
    service.on_trial = 0;
    service.has_gone_back = false;
    let Some(release) = get(service, deploy.to_release) else { return };
    set_state(release, State::Passed, deploy, now);
    release.rejected_on.retain(|node| !deploy.targets.iter().any(|it| it.node == *node));
    service.current = deploy.to_release;
}

/// Notes how a deploy has ended. `runs_elsewhere`: nodes that are not among its targets run the release that it has undone.
pub(super) fn conclude(
    service: &mut ServiceReleases,
    deploy: &Deploy,
    runs_elsewhere: bool,
    now: DateTime<Utc>,
) {
    let has_passed = deploy.outcome() == Outcome::Passed;
    if is_undo(deploy) {
        if has_passed {
            let is_for_some = deploy.request.as_ref().is_some_and(|it| !it.nodes.is_empty());
            reject(service, deploy, is_for_some && runs_elsewhere, now);
            service.has_gone_back = true;
        }
        return;
    }
    if has_passed {
        return pass(service, deploy, now);
    }
    service.on_trial = 0;
    service.has_gone_back = true;
    let Some(release) = get(service, deploy.to_release).filter(|_| deploy.to_release != deploy.from_release)
    else {
        return;
    };
    // An earlier release differs from a later one that is wrong. It has to stay the way back.
    if deploy.to_release < deploy.from_release && release.state() != State::NotProven {
        return;
    }
    if deploy.outcome() == Outcome::Worse || deploy.stopped_by_undo {
        // One machine must not take a release away from all those on which it has passed.
        let is_local = release.state() == State::Passed;
        reject(service, deploy, is_local, now);
    } else if release.state() == State::Untried {
        set_state(release, State::NotProven, deploy, now);
    }
}

/// Rejects the release that an undo has left, or that another deploy has tried. `is_local`: only on its nodes.
fn reject(service: &mut ServiceReleases, deploy: &Deploy, is_local: bool, now: DateTime<Utc>) {
    let bad = if is_undo(deploy) { deploy.from_release } else { deploy.to_release };
    let instead = if is_undo(deploy) { deploy.to_release } else { deploy.from_release };
    let Some(release) = get(service, bad).filter(|_| bad != instead) else { return };
    if is_local {
        release
            .rejected_on
            .extend(deploy.targets.iter().filter(|it| !it.unchanged).map(|it| it.node.clone()));
        release.rejected_on.sort();
        release.rejected_on.dedup();
        release.rejected_on.truncate(MAX_NODES);
        return;
    }
    set_state(release, State::Rejected, deploy, now);
    if service.current == bad {
        service.current = instead;
    }
}
