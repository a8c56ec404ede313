//! What there is to say about a deploy.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    v1::{Deploy, DeployOutcome as Outcome, DeployStage as Stage, DeployTarget, Fleet, ReleaseCommandState},
};
use wardkeep_server::deploys::{
    Subject,
    counts::{all_compared, new_calls},
    is_undo, is_watched, undo_check,
};

use crate::format::{count, list, quoted, some};

/// Most nodes that a sentence names.
const MAX_NAMED: usize = 5;

/// The name of the ward, or of the node on trial.
pub fn subject(deploy: &Deploy) -> &str {
    Subject::of(deploy).name()
}

/// The command that begins it, without options.
pub fn command(deploy: &Deploy) -> String {
    match Subject::of(deploy) {
        Subject::Ward(name) => format!("wardkeep deploy {}", quoted(name)),
        Subject::Node(name) => format!("wardkeep deploy --node {}", quoted(name)),
    }
}

/// The deploy of a service that has not ended.
pub fn in_progress<'a>(fleet: &'a Fleet, service: &str) -> Option<&'a Deploy> {
    fleet.deploys.iter().find(|it| it.stage() != Stage::End && Subject::of(it) == Subject::Ward(service))
}

/// The nodes that have yet to go back.
pub(crate) fn awaited(deploy: &Deploy) -> impl Iterator<Item = &str> {
    let parts = deploy.targets.iter().chain(&deploy.followers);
    BTreeSet::from_iter(parts.filter(|it| it.reached_at.is_none()).map(|it| it.node.as_str())).into_iter()
}

/// The follower whose copies are being replaced.
fn rolling_follower(deploy: &Deploy) -> Option<&DeployTarget> {
    let is_their_turn = is_undo(deploy) || deploy.stops_first || !deploy.targets.iter().any(|it| it.rolled);
    deploy.followers.iter().rfind(|it| is_their_turn && it.rolled && it.stage() == Stage::Roll)
}

/// What a deploy that has ended means for the wards that are released with its service.
pub fn followers(deploy: &Deploy) -> Option<String> {
    let rolled = deploy.followers.iter().filter(|it| it.rolled && !it.left_out);
    let names = list(BTreeSet::from_iter(rolled.map(|it| &it.ward)), MAX_NAMED);
    let names = some(&names)?;
    match (deploy.outcome(), is_undo(deploy)) {
        (Outcome::Passed, true) => Some(format!("Undone with it: {names}.")),
        (Outcome::Passed, false) => Some(format!("Released with it: {names}.")),
        (_, true) => None,
        (_, false) => Some(format!("The new release has run as {names}, and may have handled real tasks.")),
    }
}

/// Whether its `release_command` has been ordered, and is not known to have ended.
pub fn is_migrating(deploy: &Deploy) -> bool {
    deploy.release_command.as_ref().is_some_and(|it| it.state() == ReleaseCommandState::Running)
}

/// What has become of the `release_command` of a deploy that has ended.
pub fn release_command(deploy: &Deploy) -> Option<String> {
    let command = deploy.release_command.as_ref()?;
    let node = &command.node;
    Some(match command.state() {
        ReleaseCommandState::Succeeded if deploy.outcome() == Outcome::Passed => {
            format!("The release_command has run on {node}. An undo does not take it back.")
        }
        ReleaseCommandState::Succeeded => {
            format!("The release_command has run on {node}. Neither this stop nor an undo takes it back.")
        }
        ReleaseCommandState::Failed => {
            "What the release_command has done so far is not taken back.".to_owned()
        }
        ReleaseCommandState::Running | ReleaseCommandState::Unspecified => format!(
            "The outcome of the release_command on {node} is unknown. It is neither repeated nor taken back: see `wardkeep ward logs {}`.",
            quoted(subject(deploy))
        ),
    })
}

/// What it is doing, or how it has ended, in one line.
pub fn state(deploy: &Deploy) -> String {
    let node = deploy.targets.get(deploy.current as usize).map_or("", |it| &it.node);
    let is_of_node = matches!(Subject::of(deploy), Subject::Node(_));
    let place = match deploy.targets.len() {
        all @ 2.. if !is_of_node => format!("{node} ({} of {all})", deploy.current + 1),
        _ => node.to_owned(),
    };
    if deploy.asks_until.is_some() && deploy.stage() == Stage::Prepare {
        return "waiting for an operator to accept that there is no way back".to_owned();
    }
    if deploy.asks_until.is_some() {
        return "waiting for an operator to judge the changes".to_owned();
    }
    if let Some(DeployTarget { node, ward, .. }) = rolling_follower(deploy) {
        return format!("replacing {ward} on {node}");
    }
    if let Some(check) = undo_check(deploy) {
        let then = match (deploy.stage(), deploy.outcome()) {
            (Stage::End, Outcome::Passed) => "the earlier release runs again".to_owned(),
            (Stage::Back | Stage::End, _) => format!("it stays, because {}", deploy.why),
            _ => "trying whether the earlier release does better".to_owned(),
        };
        return format!("after the rollout, {}; {then}", check.why);
    }
    match (deploy.stage(), deploy.outcome()) {
        (Stage::Prepare | Stage::Unspecified, _) if deploy.attempt > 1 => {
            "starting again, because the supervisor was unavailable".to_owned()
        }
        (Stage::Prepare | Stage::Unspecified, _) => "preparing the nodes".to_owned(),
        (Stage::Start, _) if is_migrating(deploy) => format!("running the release_command on {node}"),
        (Stage::Start, _) if deploy.stops_first => "preparing the nodes".to_owned(),
        (Stage::Start, _) => format!("starting the new release on {place}"),
        (Stage::Shadow, _) => format!("shadowing calls on {place}"),
        (Stage::Canary, _) => format!("giving it a share of the calls on {place}"),
        (Stage::Roll, _) if is_of_node => format!("admitting {place}"),
        (Stage::Roll, _) if deploy.stops_first => {
            format!("replacing the only copy on {place}, while calls wait")
        }
        (Stage::Roll, _) => format!("replacing the copies on {place}"),
        (Stage::Back, _) => format!("going back: {}", deploy.why),
        (Stage::End, Outcome::Passed) => {
            let done = match count(deploy.targets.iter().filter(|it| !it.left_out).count(), "node") {
                _ if is_of_node => format!("node {node} takes calls"),
                nodes if is_undo(deploy) => return format!("undone: the earlier release runs on {nodes}"),
                _ if deploy.targets.iter().any(|it| it.unchanged && !it.image.is_empty()) => {
                    return "nothing new: its containers have this image already".to_owned();
                }
                nodes => format!("the new release runs on {nodes}"),
            };
            format!("{}: {done}", if deploy.unproven { "deployed without proof" } else { "passed" })
        }
        (Stage::End, Outcome::NotProven) => format!("not proven: {}", deploy.why),
        (Stage::End, _) => format!("stopped: {}", deploy.why),
    }
}

/// The same for a deploy that has ended, with what that means for callers.
pub fn verdict(deploy: &Deploy) -> String {
    let verdict = format!("{}.", state(deploy).trim_end_matches('.'));
    let not_back =
        some(&deploy.not_back.join("; ")).map(|nodes| format!("The old release is not back on {nodes}."));
    if deploy.outcome() == Outcome::Passed || is_undo(deploy) {
        return format!("{verdict} {}", not_back.unwrap_or_default()).trim_end().to_owned();
    }
    let callers = match new_calls(&deploy.canary) {
        _ if deploy.attempt > 1 || deploy.targets.iter().any(|it| it.rolled) => {
            "The new release may have had real calls.".to_owned()
        }
        0 if deploy.canary.is_empty() && !deploy.elsewhere.is_empty() => {
            "Its candidate had no real calls.".to_owned()
        }
        0 if deploy.canary.is_empty() => "No caller got an answer from the new release.".to_owned(),
        calls => format!("The new release has had {}.", count(calls, "real call")),
    };
    let rest = match (not_back, some(&list(&deploy.elsewhere, MAX_NAMED))) {
        (Some(not_back), _) => not_back,
        (None, Some(nodes)) => {
            format!("The new release has also run on {nodes}, outside this deploy: see `wardkeep status`.")
        }
        (None, None) => "The old release keeps serving.".to_owned(),
    };
    format!("{verdict} {callers} {rest}")
}

/// Until when the release of a deploy that has passed is watched.
pub fn watch(deploy: &Deploy, all: &[Deploy], now: DateTime<Utc>) -> Option<String> {
    let until = date(deploy.watch_until)?.format("%T");
    is_watched(deploy, all, now).then(|| format!("the new release is watched until {until} UTC"))
}

/// What a stage that takes long has so far, or waits for.
pub fn progress(deploy: &Deploy) -> String {
    let node = deploy.targets.get(deploy.current as usize).map_or("", |it| &it.node);
    let is_obeyed = deploy.targets.get(deploy.current as usize).is_some_and(|it| it.reached_at.is_some());
    let (shadowed, compared) = (new_calls(&deploy.shadow), all_compared(&deploy.shadow));
    if let Some(DeployTarget { node, ward, .. }) = rolling_follower(deploy) {
        return format!("waiting for {ward} on {node} to finish its work and restart");
    }
    let so_far = match deploy.stage() {
        Stage::Prepare => format!("waiting for {} to read the files", list(awaited(deploy), MAX_NAMED)),
        Stage::Start if is_migrating(deploy) => "waiting for the release_command to end".to_owned(),
        Stage::Start => format!("waiting for the new release to become ready on {node}"),
        Stage::Shadow if shadowed == 0 => {
            "no call has been compared yet; --requests FILE supplies some".to_owned()
        }
        Stage::Shadow if compared < shadowed => {
            format!("{compared} of {} compared", count(shadowed, "shadowed call"))
        }
        Stage::Shadow => format!("{} compared", count(compared, "call")),
        Stage::Canary => format!("it has had {}", count(new_calls(&deploy.canary), "real call")),
        Stage::Roll if is_obeyed => format!("watching the calls on {node}"),
        Stage::Roll => format!("waiting for the new copies to become ready on {node}"),
        Stage::Back | Stage::End | Stage::Unspecified => {
            return format!("waiting for the old release to be back on {}", list(awaited(deploy), MAX_NAMED));
        }
    };
    if deploy.doubt.is_empty() { so_far } else { format!("{so_far}; {}", deploy.doubt) }
}

/// What an operator should know about the files, as soon as the nodes have read them.
pub fn warnings(deploy: &Deploy) -> Vec<String> {
    if is_undo(deploy) {
        return Vec::new();
    }
    let on = |is_it: fn(&DeployTarget) -> bool| {
        let nodes = list(deploy.targets.iter().filter(|it| is_it(it)).map(|it| &it.node), MAX_NAMED);
        some(&nodes).map(str::to_owned)
    };
    let unchanged = on(|it| it.unchanged && it.image.is_empty()).map(|nodes| {
        format!("No new release is seen on {nodes}: its command, links and source files are the same. An undo cannot take back what else has changed.")
    });
    let in_place = on(|it| it.in_place && !it.unchanged)
        .map(|nodes| format!("The old release was overwritten or removed on {nodes}, so there is no undo once its copies are replaced."));
    let notes = deploy.targets.iter().flat_map(|it| it.notes.clone());
    unchanged.into_iter().chain(in_place).chain(notes).collect()
}
