//! What a ward says about the release that its node keeps.

use wardkeep_proto::v1::{ReleaseStanding as Standing, Ward, WardRelease};
use wardkeep_report::releases::of_ward;

/// The deploy that has brought a ward's release, if the ward has one to go back to that is not rejected.
pub(super) fn brought_by(ward: &Ward) -> Option<&str> {
    let previous = of_ward(ward).and_then(|it| it.previous.as_ref());
    let deploy = &ward.copies.as_ref()?.release.as_ref()?.deploy;
    (!deploy.is_empty() && previous.is_none_or(|it| it.standing() != Standing::Rejected)).then_some(deploy)
}

pub(super) fn kept(ward: &Ward) -> Option<&WardRelease> {
    of_ward(ward)?.kept.as_ref()
}

pub(super) fn keeps_rejected(ward: &Ward) -> bool {
    kept(ward).is_some_and(|it| it.standing() == Standing::Rejected)
}
