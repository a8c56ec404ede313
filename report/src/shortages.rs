//! What a machine is short of: when that is worth naming, and which changes it keeps from being made.

use wardkeep_proto::v1::{DeployRequest, Fleet, Node, Resource, Ward, WardState};

use crate::{
    format::{now, one_line, quoted, some},
    graph::without_node,
    names::{name_of, path, replicas, short_name},
    problems::{About, Finding, Findings},
    services::Service,
};

/// The kinds of findings that busy processors can explain. They are no fault by themselves.
const SLOWNESS: [&str; 7] =
    ["loses_requests", "overload", "refuses", "slow", "slower", "hangs", "unanswered"];

/// One notice for each shortage that does harm. Processes that are killed and callers that are turned away always do.
pub(crate) fn notices(fleet: &Fleet, findings: &Findings) -> Vec<Finding> {
    let mut notices = Vec::new();
    for node in fleet.nodes.iter().filter(|it| it.attending) {
        for shortage in node.shortages.iter().flat_map(|it| &it.all) {
            let (kind, resource) = match shortage.resource() {
                Resource::Memory => ("short_of_memory", "memory"),
                Resource::OpenFiles => ("short_of_files", "open files"),
                Resource::Cpu if has_slow_service(node, fleet, findings) => ("short_of_cpu", "CPU"),
                Resource::Cpu | Resource::Unspecified => continue,
            };
            let name = name_of(node);
            let text = format!("node {name} is short of {resource}: {}", shortage.text);
            notices.push(About::Node(name.to_owned()).is(kind, text));
        }
    }
    notices
}

fn has_slow_service(node: &Node, fleet: &Fleet, findings: &Findings) -> bool {
    let is_here = |name: &str| replicas(fleet, name).any(|it| it.node == name_of(node));
    let mut all = findings.problems.iter().chain(&findings.notices);
    all.any(|it| SLOWNESS.contains(&it.kind) && is_here(without_node(it.subject.name())))
}

/// Those of the notices that are about the machine of a node.
pub fn of_node<'a>(node: &'a str, findings: &'a Findings) -> impl Iterator<Item = &'a str> {
    let is_shortage = move |it: &&Finding| it.kind.starts_with("short_of_") && it.subject.name() == node;
    findings.notices.iter().filter(is_shortage).map(|it| it.text.as_str())
}

fn no_room(ward: &Ward) -> Option<String> {
    let figures = one_line(some(&ward.copies.as_ref()?.no_room)?);
    Some(format!("there is no memory for a second copy of {}: {figures}", path(ward)))
}

/// Set if a restart would have to stop the only copy of a service, which is well.
pub fn restart_refusal(ward: &Ward, fleet: &Fleet) -> Option<String> {
    let no_room = no_room(ward)?;
    let serves =
        |it: &&Ward| it.state() == WardState::Running && it.copies.as_ref().is_none_or(|it| it.ready > 0);
    let name = short_name(ward);
    let service = Service { name, wards: replicas(fleet, name).filter(serves).collect() };

    let has_problem = ward.copies.as_ref().is_some_and(|it| !it.problem.is_empty());
    let is_well = !has_problem && ward.memory_growth.is_none() && service.failure(now(fleet)).is_none();
    (is_well && service.wards.len() == 1)
        .then(|| format!("{no_room}; to stop the only copy first, while calls wait, add --stop-first"))
}

/// Set if a node of a deploy has no memory for the candidate beside its only copy.
pub fn deploy_refusal(request: &DeployRequest, fleet: &Fleet) -> Option<String> {
    if request.undo || request.ignore_memory {
        return None;
    }
    let is_chosen = |ward: &&Ward| request.nodes.is_empty() || request.nodes.contains(&ward.node);
    let mut wards = replicas(fleet, &request.ward).filter(is_chosen);
    wards.find_map(|ward| {
        Some(format!(
            "{}; to try it anyway, add --ignore-memory; to go without a trial and an undo: wardkeep ward restart {} --stop-first",
            no_room(ward)?,
            quoted(&path(ward))
        ))
    })
}
