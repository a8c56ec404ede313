//! With a socket from systemd, callers wait in its backlog through a restart of `up`.

use std::time::Duration;

use tokio::{net::TcpListener, time::timeout};
use wardkeep_node::{NodeHandle, socket_of_systemd};
use wardkeep_proto::v1::{Ward, WardState};

/// As long as a request waits for a copy. After that, a ward that does not start no longer holds up the others.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The error says in one line what is wrong.
pub(super) fn listener() -> Result<Option<TcpListener>, String> {
    socket_of_systemd()?
        .map(TcpListener::from_std)
        .transpose()
        .map_err(|error| format!("cannot use the socket from systemd: {error}"))
}

/// Returns when the programs have started, or have failed to. Callers who were let in before would be refused after a few seconds.
pub(super) async fn first_starts(node: &NodeHandle) {
    let is_settled = |ward: &Ward| match ward.incarnation {
        0 => ward.held || ward.spec.as_ref().is_some_and(|spec| spec.manual_start),
        1 => ward.state() != WardState::Starting,
        _ => true,
    };
    let mut snapshots = node.snapshots();
    _ = timeout(LONGEST_WAIT, snapshots.wait_for(|now| now.attending && now.wards.iter().all(is_settled)))
        .await;
}
