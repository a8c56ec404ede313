//! Judges an undo that a [watch](super::watch) has begun: does the earlier release work where the watched one fails?
//!
//! If both fail, the cause is one that they share, such as a database, and the watched release stays. In the counts of such an
//! undo, `new` is the earlier release.

use std::time::Duration;

use wardkeep_proto::v1::{Deploy, DeployStage as Stage, MethodTrial};
use wardkeep_report::services::short_method;
use wardkeep_server::deploys::{counts::sides, undo_check};

use super::{
    odds::{Bad, SURE, weigh},
    plan::Progress,
};

/// So many calls that all succeed, or so many failures, are no accident.
const FEW: u64 = 3;

/// No other deploy of the ward can begin meanwhile.
const PATIENCE: Duration = Duration::from_mins(1);

/// The failures and calls of the earlier and of the watched release.
fn counts<'a>(methods: impl Iterator<Item = &'a MethodTrial>) -> [Bad; 2] {
    let mut sums = [(0, 0); 2];
    for [watched, earlier] in methods.map(sides) {
        for (sum, calls) in sums.iter_mut().zip([earlier, watched]) {
            sum.0 += calls.failures;
            sum.1 += calls.calls;
        }
    }
    sums
}

/// `age` is the time for which the earlier release has had calls: in a canary, or alone if the ward cannot run twice.
pub(super) fn progress(deploy: &Deploy, age: Duration) -> Progress {
    let Some(check) = undo_check(deploy).filter(|it| !it.failing_methods.is_empty()) else {
        return Progress::Done;
    };
    let Some(trial) = deploy.targets.first().and_then(|it| it.trial.as_ref()) else {
        return Progress::Waiting;
    };
    let is_alone = deploy.stage() == Stage::Roll;
    let methods = if is_alone { &trial.rolled } else { &trial.canary };

    let fails = |method: &&MethodTrial| {
        let [(failures, calls), (of_watched, _)] = counts([*method].into_iter());
        let is_compared = check.failing_methods.contains(&method.name) || of_watched == 0;
        is_compared
            && !deploy.failed_before.contains(&method.name)
            && failures >= FEW
            && 2 * failures >= calls
    };
    if let Some(method) = methods.iter().find(fails) {
        return Progress::Unproven(format!("the earlier release fails {}", short_method(&method.name)));
    }

    let [earlier, watched] = counts(methods.iter().filter(|it| check.failing_methods.contains(&it.name)));
    let is_over = age >= PATIENCE;
    let least = if is_over { 1 } else { FEW };
    let works = earlier.0 == 0 && earlier.1 >= least;
    let is_better = if is_alone {
        works || is_over && earlier.0 == 0
    } else {
        works && watched.0 == watched.1 && watched.1 >= least || weigh(watched, earlier, 0.0) >= SURE
    };
    match (is_better, is_over) {
        (true, _) => Progress::Done,
        (false, false) => Progress::Waiting,
        (false, true) => Progress::Unproven("the earlier release has not done better".to_owned()),
    }
}
