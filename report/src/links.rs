//! Wards that were started through the same symbolic link as a service, while that led to another release.

use std::collections::{BTreeMap, BTreeSet};

use wardkeep_proto::{
    date,
    v1::{Fleet, FollowedLink, ReleaseState, ServiceReleases, Ward, WardState},
};

use crate::{
    deploys,
    format::{list, quoted},
    names::{path, replicas, short_name},
    releases::{Remark, released_with},
    services::{runs_on_demand, serves},
};

/// Most nodes that a sentence names.
const MAX_NAMED: usize = 5;

fn last_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// `current -> 2`, as in the marks of a release.
fn short(link: &FollowedLink) -> String {
    format!("{} -> {}", last_name(&link.path), last_name(&link.target))
}

fn is_running(ward: &&Ward) -> bool {
    ward.state() == WardState::Running
}

fn releases<'a>(fleet: &'a Fleet, name: &str) -> Option<&'a ServiceReleases> {
    fleet.releases.iter().find(|it| it.ward == name)
}

/// Whether only releases that were rejected have had this link.
fn is_rejected(service: &ServiceReleases, link: &FollowedLink) -> bool {
    let link = short(link);
    let with_link =
        || service.releases.iter().filter(|it| it.marks.iter().any(|it| it.links.contains(&link)));
    with_link().next().is_some() && with_link().all(|it| it.state() == ReleaseState::Rejected)
}

/// Whether a ward is expected to have the release of a service. Of two that serve, the one with the later deploy leads.
fn should_follow(ward: &Ward, service: &str, fleet: &Fleet) -> bool {
    let changed_at = |name| releases(fleet, name).and_then(|it| date(it.changed_at));
    match released_with(ward) {
        Some(other) => other == service,
        None => !serves(ward) || changed_at(short_name(ward)) < changed_at(service),
    }
}

/// One sentence for each name of wards that run from a link of this service, on another release.
pub fn wards_on_other_releases(service: &str, fleet: &Fleet) -> Vec<String> {
    let wards = Vec::from_iter(replicas(fleet, service));
    remarks(service, &wards, fleet).into_iter().map(|it| it.text).collect()
}

pub(crate) fn remarks(service: &str, wards: &[&Ward], fleet: &Fleet) -> Vec<Remark> {
    let leading =
        wards.iter().copied().filter(is_running).filter(|it| serves(it) && released_with(it).is_none());
    let links = Vec::from_iter(leading.flat_map(|it| &it.links));
    if links.is_empty() || deploys::in_progress(fleet, service).is_some() {
        return Vec::new();
    }

    let mut by_name = BTreeMap::<_, (&Ward, &FollowedLink, &FollowedLink, BTreeSet<&str>)>::new();
    // A restart would do the work of such a run twice.
    for ward in fleet.wards.iter().filter(is_running).filter(|it| !runs_on_demand(it)) {
        let mut others = ward.links.iter().filter(|own| !links.contains(own));
        let found = others.find_map(|own| Some((own, *links.iter().find(|it| it.path == own.path)?)));
        if let Some((own, theirs)) = found
            && should_follow(ward, service, fleet)
        {
            let entry = by_name.entry((short_name(ward), &own.target));
            entry.or_insert((ward, own, theirs, BTreeSet::new())).3.insert(&ward.node);
        }
    }

    let remark = |(ward, own, theirs, nodes): (&Ward, &FollowedLink, &FollowedLink, BTreeSet<&str>)| {
        let is_rejected = releases(fleet, service).is_some_and(|it| is_rejected(it, own));
        let rejected = if is_rejected { ", which was rejected" } else { "" };
        let remedy = match released_with(ward) {
            Some(_) if wards.iter().any(|it| it.node == ward.node) => {
                format!("to give it that release: wardkeep ward restart {}", quoted(&path(ward)))
            }
            Some(_) => format!("move its link, then: wardkeep ward restart {}", quoted(&path(ward))),
            None => format!("add release_with = \"{service}\" to it, then: wardkeep config apply"),
        };
        let runs =
            format!("{} on {} runs {}{rejected}", short_name(ward), list(nodes, MAX_NAMED), short(own));
        let text = format!("{runs}, while {service} runs {}; {remedy}", short(theirs));
        Remark { kind: "release_not_shared", is_problem: is_rejected, text }
    };
    by_name.into_values().map(remark).collect()
}

/// Set if these wards are released with a service that no node has, or that cannot be deployed.
pub(crate) fn unknown_service(name: &str, wards: &[&Ward], fleet: &Fleet) -> Option<Remark> {
    let service = wards.iter().find_map(|it| released_with(it))?;
    let can_be_deployed = |ward: &Ward| {
        ward.spec.as_ref().is_some_and(|it| it.max_failure_rate.is_some() && it.release_with.is_empty())
    };
    if replicas(fleet, service).any(can_be_deployed) {
        return None;
    }
    let text = format!(
        "{name} has release_with = \"{service}\", but no node has such a service, so no deploy reaches it"
    );
    Some(Remark { kind: "release_with_unknown", is_problem: true, text })
}
