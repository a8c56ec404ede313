//! Orders a ward's `release_command` once for each deploy. The order is stored before the node gets it, and no later attempt repeats it.

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    timestamp,
    v1::{Deploy, DeployTarget, ReleaseCommand, ReleaseCommandOrder as Order, ReleaseCommandState as State},
};

pub(super) fn state(deploy: &Deploy) -> State {
    deploy.release_command.as_ref().map_or(State::Unspecified, ReleaseCommand::state)
}

/// What the node of a target says about its command. `None` if its new release has none.
pub(super) fn reported(target: &DeployTarget) -> Option<&ReleaseCommand> {
    target.trial.as_ref()?.release_command.as_ref()
}

/// Gives the command to the node of the first candidate, unless an earlier attempt has given it to one.
pub(super) fn assign(deploy: &mut Deploy) {
    if deploy.release_command.is_none()
        && let Some(first) = deploy.targets.first().filter(|it| reported(it).is_some())
    {
        let node = first.node.clone();
        deploy.release_command = Some(ReleaseCommand {
            state: State::Running.into(),
            node,
            attempt: deploy.attempt,
            ..Default::default()
        });
    }
}

/// Takes over what its node has reported.
pub(super) fn update(deploy: &mut Deploy, now: DateTime<Utc>) {
    let Some(command) = deploy.release_command.as_mut().filter(|it| it.state() == State::Running) else {
        return;
    };
    let report = deploy.targets.iter().find(|it| it.node == command.node).and_then(reported);
    if let Some(report) = report.filter(|it| it.state() != State::Unspecified) {
        command.state = report.state;
        command.copy = report.copy;
        command.started_at = report.started_at;
        // It has a timeout of its own.
        deploy.stage_since = Some(timestamp(now));
    }
}

pub(super) fn order(deploy: &Deploy, target: &DeployTarget) -> Order {
    match deploy.release_command.as_ref().filter(|it| it.state() != State::Succeeded) {
        None => Order::Skip,
        Some(command) if command.node == target.node && command.attempt == deploy.attempt => Order::Run,
        Some(_) => Order::Await,
    }
}
