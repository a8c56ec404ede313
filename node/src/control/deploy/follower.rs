//! A ward with `release_with` gets the release of its service without a trial. It need not run at the time.

use wardkeep_steward::Restart;

use super::Part;
use crate::{
    control::ControlLoop,
    ward::{HostedWard, Ward},
};

/// Fails if a deploy would change which wards take part in it.
pub(super) fn check_same_role(before: &Ward, after: &Ward) -> Result<(), String> {
    if before.rules.release_with == after.rules.release_with
        && before.serve().is_some() == after.serve().is_some()
    {
        return Ok(());
    }
    Err("a deploy cannot add or remove `release_with` or `serve`; use `wardkeep config apply`".to_owned())
}

/// Whether it has crashed, and is being started again.
pub(super) fn is_between_starts(hosted: &HostedWard) -> bool {
    let restarts = hosted.ward.spec.restart != Restart::Temporary && !hosted.ward.runs_once() && !hosted.held;
    restarts && (hosted.failed || hosted.control.is_some())
}

impl ControlLoop {
    /// Why an incarnation has failed that began with the new release. The pool knows only those that ran at the roll.
    pub(super) fn failure_of_follower(&mut self, part: &Part) -> Option<String> {
        let rolled_in = part.rolled_in?;
        let hosted = self.hosted(&part.order.ward).ok().filter(|it| !it.ward.runs_once())?;
        let last_ended = hosted.number - u64::from(hosted.control.is_some());
        let crashes = hosted.more.as_ref()?.crashes.as_ref()?;
        (last_ended > rolled_in).then(|| crashes.why.clone())
    }
}
