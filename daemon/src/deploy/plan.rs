//! What a request asks for, and the order of its stages.

use std::time::Duration;

use wardkeep_proto::{
    duration,
    v1::{Deploy, DeployRequest, DeployStage as Stage},
};
use wardkeep_server::{
    deploys::{Subject, is_undo, undo_check},
    wire::to_duration,
};

/// So many equal replies bound the share of differences below 1 %.
pub(super) const CALLS: u32 = 300;
const WITHIN: Duration = Duration::from_mins(2);
const WARM_UP: Duration = Duration::from_secs(2);

/// Long enough for the first writes of a quiet site. A later fault is less likely to be the release's.
const WATCH: Duration = Duration::from_mins(10);

/// The next supervisor recalls the deploys of one day.
const LONGEST_WATCH: Duration = Duration::from_hours(24);

/// How long a stage waits for calls that it can do without.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A new release of a ward.
    Ward,
    /// A new release of a ward that cannot run twice. Its stage START only runs the release command.
    StopFirst,
    /// The earlier release of a ward, after a canary has shown that it works where the watched one fails.
    UndoOnTrial,
    /// The earlier release of a ward, without a trial.
    Undo,
    /// A node on trial. It is the first target, and the others send it their calls.
    Node,
}

impl Kind {
    pub(super) fn of(deploy: &Deploy) -> Self {
        match Subject::of(deploy) {
            Subject::Node(_) => Self::Node,
            Subject::Ward(_)
                if !deploy.stops_first
                    && undo_check(deploy).is_some_and(|it| !it.failing_methods.is_empty()) =>
            {
                Self::UndoOnTrial
            }
            Subject::Ward(_) if is_undo(deploy) => Self::Undo,
            Subject::Ward(_) if deploy.stops_first => Self::StopFirst,
            Subject::Ward(_) => Self::Ward,
        }
    }

    /// The stage and the target that follow when `current` has finished `stage`.
    pub(super) fn next(self, stage: Stage, current: usize, targets: usize) -> (Stage, usize) {
        let is_last = current + 1 >= targets;
        match (self, stage) {
            (Self::Undo, Stage::Prepare) => (Stage::Roll, 0),
            (_, Stage::Prepare) => (Stage::Start, 0),
            (Self::StopFirst, Stage::Start) | (Self::UndoOnTrial, Stage::Canary) => (Stage::Roll, 0),
            (Self::UndoOnTrial, Stage::Start) => (Stage::Canary, 0),
            (Self::Ward | Self::Node, Stage::Start) => (Stage::Shadow, current),
            (Self::Node, Stage::Shadow) => (Stage::Roll, 0),
            (Self::Ward, Stage::Shadow) => (Stage::Canary, current),
            (Self::Ward, Stage::Canary) if is_last => (Stage::Roll, 0),
            (Self::Ward, Stage::Canary) => (Stage::Start, current + 1),
            (_, Stage::Roll) if self != Self::Node && !is_last => (Stage::Roll, current + 1),
            _ => (Stage::End, current),
        }
    }
}

/// A request, in the types that the stages work with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) kind: Kind,
    pub(super) calls: u64,
    pub(super) within: Duration,
    pub(super) warm_up: Duration,
    pub(super) allow_unproven: bool,
    /// For how long its release is watched afterwards.
    pub(super) watch: Duration,
}

impl Plan {
    pub(super) fn of(deploy: &Deploy) -> Self {
        let request = deploy.request.clone().unwrap_or_default();
        Self {
            kind: Kind::of(deploy),
            calls: request.calls.into(),
            within: to_duration(request.within).unwrap_or_default(),
            warm_up: to_duration(request.warm_up).unwrap_or_default(),
            allow_unproven: request.allow_unproven,
            watch: to_duration(request.watch).unwrap_or(WATCH).min(LONGEST_WATCH),
        }
    }
}

pub(super) fn with_defaults(mut request: DeployRequest) -> DeployRequest {
    if request.calls == 0 {
        request.calls = CALLS;
    }
    request.within.get_or_insert(duration(if request.allow_unproven { PATIENCE } else { WITHIN }));
    request.warm_up.get_or_insert(duration(WARM_UP));
    request
}

/// How far a stage is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waiting,
    Done,
    /// Its time is over, and this is missing.
    Unproven(String),
}
