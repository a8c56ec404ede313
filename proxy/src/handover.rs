//! Lets a successor take callers only when it knows the members that its predecessor has served them with.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::timeout;
use wardkeep_client::{Member, Replicated};
use wardkeep_server::upgrade::{self, files};

/// Has the names of the services that were ready, one in each line.
const NOTE: &str = "ready services";

/// Nodes connect to a new supervisor within 2 s. A service that is missing after this time has failed, or is no longer wanted.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

fn ready_services(members: &[Member]) -> BTreeSet<&str> {
    let offers = members.iter().filter(|member| member.ready).flat_map(|member| &member.offers);
    offers.filter(|offer| offer.ready).map(|offer| offer.service.as_str()).collect()
}

/// `is_entrance`: its directory ends with a handover, and the next one knows no nodes at first.
pub(super) fn prepare(channel: Replicated, is_entrance: bool) {
    upgrade::before_handover(move |manifest| {
        if is_entrance {
            channel.leave_directory();
        }
        manifest.add_note(NOTE, Vec::from_iter(ready_services(&channel.members().borrow())).join("\n"));
    });
}

/// Returns at once without a predecessor.
pub(super) async fn take_over(channel: &Replicated) {
    let services = files::take_text(NOTE).unwrap_or_default();
    let wanted = BTreeSet::from_iter(services.lines());
    let mut members = channel.members();
    let are_ready = members.wait_for(|now| ready_services(now).is_superset(&wanted));
    let is_late = timeout(LONGEST_WAIT, are_ready).await.is_err();

    if is_late && !channel.knows_members() {
        upgrade::give_up_if_starting(
            "it finds no members; check its supervisor, and the names of its members",
        );
    }
    upgrade::take_over().await;
}
