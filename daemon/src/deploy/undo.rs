//! What an undo is about. It names a release: the one that the last deploy has brought. So a second undo finds nothing more
//! to do, whether the first one is still in progress or not.

use wardkeep_proto::v1::{
    Deploy, DeployOutcome as Outcome, DeployRequest, Fleet, ReleaseStanding as Standing, Ward,
};
use wardkeep_report::{
    names::short_name,
    releases::{is_reachable, of_ward},
};
use wardkeep_server::deploys::{Subject, is_undo};

use super::{
    book::Book,
    kept_release::{brought_by, keeps_rejected, kept},
};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undo {
    /// These nodes have to go back.
    Nodes(Vec<String>),
    /// The deploy with this ID has done it.
    Done(String),
    Refused(String),
}

fn number(ward: &Ward) -> Option<u32> {
    kept(ward).map(|it| it.number).filter(|number| *number > 0)
}

/// Whether an undo is about the deploy in progress, and not about other nodes.
pub(crate) fn is_about(request: &DeployRequest, running: &Deploy) -> bool {
    let is_target = |node: &String| running.targets.iter().any(|it| it.node == *node);
    let undoes_only_some = running.request.as_ref().is_some_and(|it| it.undo && !it.nodes.is_empty());
    if request.nodes.is_empty() { !undoes_only_some } else { request.nodes.iter().all(is_target) }
}

/// Decides about an undo for a ward that has no deploy in progress.
pub(crate) fn decide(book: &Book, request: &DeployRequest, fleet: &Fleet) -> Undo {
    let name = &request.ward;
    let is_chosen = |ward: &&Ward| {
        short_name(ward) == name && (request.nodes.is_empty() || request.nodes.contains(&ward.node))
    };
    let wards = Vec::from_iter(fleet.wards.iter().filter(is_chosen));
    let is_about_them = |it: &&Deploy| {
        let has_them =
            request.nodes.is_empty() || it.targets.iter().any(|it| request.nodes.contains(&it.node));
        // An undo that has failed has changed nothing.
        Subject::of(it) == Subject::Ward(name)
            && has_them
            && (!is_undo(it) || it.outcome() == Outcome::Passed)
    };
    let latest = book.deploys().iter().rfind(is_about_them);
    let has_gone_back = match latest {
        Some(deploy) => is_undo(deploy) || deploy.outcome() != Outcome::Passed,
        None => book.releases(name).is_some_and(|it| it.has_gone_back),
    };
    // An undo for some nodes leaves the others to be undone.
    let was_for_some = latest.and_then(|it| it.request.as_ref()).is_some_and(|it| {
        it.undo
            && !it.nodes.is_empty()
            && (request.nodes.is_empty() || request.nodes.iter().any(|node| !it.nodes.contains(node)))
    });
    // The release that the undo is about. 0: its nodes do not number releases.
    let undone = match latest {
        Some(deploy) if is_undo(deploy) => deploy.from_release,
        Some(deploy) => deploy.to_release,
        None => book.releases(name).map_or(0, |it| it.current),
    };
    let has_it = |ward: &Ward| undone == 0 || number(ward).is_none_or(|number| number == undone);
    let is_due = |ward: &Ward| {
        request.further || keeps_rejected(ward) || (!has_gone_back || was_for_some) && has_it(ward)
    };
    let can_go_back = Vec::from_iter(wards.iter().copied().filter(|it| brought_by(it).is_some()));
    let mut due = Vec::from_iter(can_go_back.iter().copied().filter(|it| is_due(it)));
    // IDs begin with their time.
    if let Some(last) = due.iter().copied().max_by_key(|it| brought_by(it)) {
        due.retain(|it| {
            brought_by(it) == brought_by(last) || number(it).is_some() && number(it) == number(last)
        });
        let reachable =
            Vec::from_iter(due.iter().map(|it| it.node.clone()).filter(|node| is_reachable(fleet, node)));
        if !reachable.is_empty() {
            return Undo::Nodes(reachable);
        }
        // A node with a rejected release goes back by itself when it returns.
        if !keeps_rejected(last) {
            return Undo::Refused(format!("node {} is not connected; try again when it is back", last.node));
        }
    }
    // Until a copy of what an operator has asked for is ready, nothing is kept.
    let is_adopted = |ward: &&Ward| match kept(ward) {
        Some(kept) => kept.standing() == Standing::Adopted,
        None => of_ward(ward).and_then(|it| it.in_files.as_ref()).is_some_and(|it| it.adopted),
    };
    match latest {
        Some(it)
            if (is_undo(it) || it.stopped_by_undo) && !request.further && !wards.iter().any(is_adopted) =>
        {
            Undo::Done(it.id.clone())
        }
        _ if can_go_back.is_empty() || !has_gone_back => {
            Undo::Refused(format!("{name} has no deploy to undo"))
        }
        _ => Undo::Refused(format!(
            "the last deploy of {name} was stopped, and has gone back already; to undo the deploy before that one, add --further"
        )),
    }
}
