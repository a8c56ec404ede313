//! Decides whether a job that has failed is tried again, and when.

use std::time::Duration;

use wardkeep_proto::{
    Error,
    backoff::doubling,
    error::{Code, OUTCOME_UNKNOWN},
    v1,
};

/// Pause after the first failure. It doubles with each further one, up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The same if the connection to its node was lost. Until then, the supervisor has noticed if the node has died, and the
/// node has connected again if it has not.
const LOST_PAUSE: Duration = Duration::from_millis(500);

const LONGEST_PAUSE: Duration = Duration::from_mins(10);

/// A handler may ask for a longer pause, up to this.
const LONGEST_HINT: Duration = Duration::from_hours(30 * 24);

/// Errors that depend only on the request, and their reasons: it has crashed the processes that ran it.
const DEADLY: [&str; 2] = ["NODES_DIED", "REQUEST_BLOCKED"];

/// Trying again does not help, unless the error says so.
const FINAL: [Code; 8] = [
    Code::InvalidArgument,
    Code::NotFound,
    Code::AlreadyExists,
    Code::PermissionDenied,
    Code::Unauthenticated,
    Code::FailedPrecondition,
    Code::OutOfRange,
    Code::Unimplemented,
];

/// What follows a failure.
#[derive(Debug, PartialEq)]
pub(crate) enum After {
    /// It is tried again after this pause. `counts`: one try less is left.
    Again { pause: Duration, counts: bool },
    /// It is dead, for this reason.
    Never(String),
    /// It is dead, because it may have been carried out and must not be repeated.
    OutcomeUnknown,
}

/// Decides about a job whose delivery has failed. `begun`: a handler may have worked on it. `random` is between 0 and 1
/// and spreads the pauses, so that many jobs that failed together are not tried again together.
pub(crate) fn after(job: &v1::Job, tries: u32, error: &Error, begun: bool, random: f64) -> After {
    let ours = error.domain().starts_with("wardkeep.");
    let hint = error.retry_after();
    let may_run = ours && error.reason() == OUTCOME_UNKNOWN;
    if ours && error.reason() == "NOTHING_TO_JOIN" {
        return match (job.repeatable, job.failures) {
            (false, _) => After::OutcomeUnknown,
            (true, 0) if tries > 1 => After::Again { pause: Duration::ZERO, counts: true },
            // Each try of a job that exceeds its timeout ends like this.
            (true, _) => back_off(job, tries, true, None, random),
        };
    }
    if ours && DEADLY.contains(&error.reason()) {
        return After::Never("it has crashed the processes that ran it".into());
    }
    if ours && !begun && error.code() == Code::PermissionDenied {
        return After::Never("its owner may not call the method".into());
    }
    if may_run {
        // It counts when it turns out that its node has lost it.
        return After::Again { pause: LOST_PAUSE.mul_f64(1.0 + random / 2.0), counts: false };
    }
    if begun {
        if !job.repeatable {
            return After::Never("it has failed, and must not be repeated".into());
        }
        if hint.is_none() && FINAL.contains(&error.code()) {
            return After::Never("trying again would not help".into());
        }
    }
    back_off(job, tries, begun, hint, random)
}

/// Why a job is dead that has no try left.
pub(crate) fn too_often(failures: u32) -> String {
    if failures == 1 {
        "its only try has failed".to_owned()
    } else {
        format!("it has failed {failures} times")
    }
}

/// Tries a job again after a growing pause, unless it has failed too often. `hint`: the least pause.
fn back_off(job: &v1::Job, tries: u32, counts: bool, hint: Option<Duration>, random: f64) -> After {
    let failures = job.failures + u32::from(counts);
    if failures >= tries {
        return After::Never(too_often(failures));
    }
    let doubled = doubling(FIRST_PAUSE..=LONGEST_PAUSE, failures.saturating_sub(1));
    let least = hint.unwrap_or_default().min(LONGEST_HINT).max(doubled);
    After::Again { pause: least + least.min(LONGEST_PAUSE).mul_f64(random / 2.0), counts }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn decided(status: Status, failures: u32, repeatable: bool) -> After {
        let job = v1::Job { failures, repeatable, ..Default::default() };
        after(&job, 10, &Error::from_status(&status), true, 0.0)
    }

    #[test]
    fn the_pause_doubles_until_the_job_is_dead() {
        let pauses: Vec<_> =
            (0..10).map(|failures| decided(Status::internal("bug"), failures, true)).collect();
        let again = |seconds| After::Again { pause: Duration::from_secs(seconds), counts: true };
        assert_eq!(pauses[..3], [again(1), again(2), again(4)]);
        assert_eq!(pauses[8], again(256));
        assert_eq!(pauses[9], After::Never("it has failed 10 times".into()));
    }

    #[test]
    fn a_handler_gets_the_pause_that_it_asks_for() {
        let pause = |hint, random| back_off(&v1::Job::default(), 10, true, Some(hint), random);
        let again = |pause| After::Again { pause, counts: true };
        let hour = Duration::from_secs(3_600);
        assert_eq!([pause(hour, 0.0), pause(hour, 1.0)], [again(hour), again(hour + LONGEST_PAUSE / 2)]);
        assert_eq!(pause(Duration::MAX, 0.0), again(LONGEST_HINT));
    }

    #[test]
    fn a_job_is_tried_again_only_if_that_may_help_and_do_no_harm() {
        let is_dead = |status, repeatable| matches!(decided(status, 0, repeatable), After::Never(_));
        assert!(is_dead(Status::invalid_argument("no such photo"), true));
        assert!(is_dead(Status::internal("half done"), false));
        assert!(!is_dead(Status::internal("half done"), true));
        let refused =
            after(&v1::Job::default(), 10, &Error::from_status(&Status::unavailable("full")), false, 0.0);
        assert_eq!(refused, After::Again { pause: FIRST_PAUSE, counts: false }, "no handler has seen it");
    }

    #[test]
    fn a_job_whose_runs_keep_vanishing_backs_off_and_dies() {
        let gone = || Error::from(wardkeep_node::NodeError::NothingToJoin { method: "/a.B/C".into() });
        let after = |failures| decided(gone().into(), failures, true);
        let again = |seconds| After::Again { pause: Duration::from_secs(seconds), counts: true };
        assert_eq!([after(0), after(1), after(2)], [again(0), again(2), again(4)]);
        assert_eq!(after(9), After::Never("it has failed 10 times".into()));
    }
}
