//! What there is to say about a deploy.

use wardkeep_proto::v1::{Deploy, DeployOutcome as Outcome, DeployStage as Stage};
use wardkeep_server::deploys::{Subject, counts::new_calls, is_undo};

use crate::report::format::{count, quoted};

/// The name of the ward, or of the node on trial.
pub(crate) fn subject(deploy: &Deploy) -> &str {
    Subject::of(deploy).name()
}

/// The command that begins it, without options.
pub(crate) fn command(deploy: &Deploy) -> String {
    match Subject::of(deploy) {
        Subject::Ward(name) => format!("wardkeep deploy {}", quoted(name)),
        Subject::Node(name) => format!("wardkeep deploy --node {}", quoted(name)),
    }
}

/// The nodes that have yet to go back.
pub(crate) fn awaited(deploy: &Deploy) -> impl Iterator<Item = &str> {
    deploy.targets.iter().filter(|it| it.reached_at.is_none()).map(|it| it.node.as_str())
}

/// What it is doing, or how it has ended, in one line.
pub(crate) fn state(deploy: &Deploy) -> String {
    let node = deploy.targets.get(deploy.current as usize).map_or("", |it| &it.node);
    let is_of_node = matches!(Subject::of(deploy), Subject::Node(_));
    let place = match deploy.targets.len() {
        all @ 2.. if !is_of_node => format!("{node} ({} of {all})", deploy.current + 1),
        _ => node.to_owned(),
    };
    match (deploy.stage(), deploy.outcome()) {
        (Stage::Prepare | Stage::Unspecified, _) if deploy.attempt > 1 => {
            "beginning again, because the supervisor was away".to_owned()
        }
        (Stage::Prepare | Stage::Unspecified, _) => "preparing the nodes".to_owned(),
        (Stage::Start, _) => format!("starting the new release on {place}"),
        (Stage::Shadow, _) => format!("shadowing calls on {place}"),
        (Stage::Canary, _) => format!("giving it a share of the calls on {place}"),
        (Stage::Roll, _) if is_of_node => format!("admitting {place}"),
        (Stage::Roll, _) => format!("replacing the copies on {place}"),
        (Stage::Back, _) => format!("going back: {}", deploy.why),
        (Stage::End, Outcome::Passed) => {
            let done = match count(deploy.targets.len(), "node") {
                _ if is_of_node => format!("node {node} takes calls"),
                nodes if is_undo(deploy) => return format!("undone: the earlier release runs on {nodes}"),
                nodes => format!("the new release runs on {nodes}"),
            };
            format!("{}: {done}", if deploy.unproven { "deployed without proof" } else { "passed" })
        }
        (Stage::End, Outcome::NotProven) => format!("not proven: {}", deploy.why),
        (Stage::End, _) => format!("stopped: {}", deploy.why),
    }
}

/// The same for a deploy that has ended, with what that means for callers.
pub(crate) fn verdict(deploy: &Deploy) -> String {
    let verdict = format!("{}.", state(deploy).trim_end_matches('.'));
    if deploy.outcome() == Outcome::Passed || is_undo(deploy) {
        return verdict;
    }
    let callers = match new_calls(&deploy.canary) {
        _ if deploy.attempt > 1 || deploy.targets.iter().any(|it| it.rolled) => {
            "The new release has had real calls.".to_owned()
        }
        0 if deploy.canary.is_empty() => "No caller got an answer from the new release.".to_owned(),
        calls => format!("The new release has had {}.", count(calls, "real call")),
    };
    match &deploy.not_back[..] {
        [] => format!("{verdict} {callers} The old release keeps serving."),
        nodes => format!("{verdict} {callers} The old release is not back on {}.", nodes.join("; ")),
    }
}
