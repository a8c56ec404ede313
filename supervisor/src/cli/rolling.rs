//! Waits for a change that starts the copies of a program. That may take far longer than the timeout of a command.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::v1::{Fleet, Ward, WardState};
use wardkeep_report::{
    format::one_line,
    names::{find_node, path, replicas, short_name},
};

const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// Many programs are ready within a second.
const SCALE_INTERVAL: Duration = Duration::from_millis(100);

/// The node ends the wait long before, if a copy does not become ready. This only bounds it.
const LONGEST_ROLL: Duration = Duration::from_hours(6);

/// Makes a change on a node, and shows what its new copies are waiting for. `ward` is `None` if any ward may be restarted.
///
/// Unless the user has set a timeout, that does not run while copies are starting.
pub(super) async fn while_copies_start<T>(
    session: &Session,
    node: &str,
    ward: Option<&str>,
    change: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let patient = session.granting(LONGEST_ROLL);
    tokio::select! {
        ended = change(&patient) => ended,
        failure = Box::pin(follow(session, node, ward)) => Err(failure),
    }
}

/// Waits until a ward has so many copies in service. Returns at once if it does not run.
pub(super) async fn until_scaled(
    session: &Session,
    node: &str,
    ward: &str,
    wanted: u32,
) -> Result<(), Failure> {
    let deadline = Instant::now() + if session.timeout_is_given { session.timeout } else { LONGEST_ROLL };
    let mut told = String::new();
    while Instant::now() < deadline {
        let (_, fleet) = session.fleet().await?;
        if !find_node(&fleet, node).is_some_and(|it| it.attending) {
            let why = "the node is no longer connected; see `wardkeep status`";
            return Err(Failure::new(Exit::Unreachable, why));
        }
        let found = replicas(&fleet, ward).find(|it| it.node == node && it.state() == WardState::Running);
        let Some(copies) = found.and_then(|it| it.copies.as_ref()) else { return Ok(()) };
        if copies.wanted == wanted && copies.processes.len() == wanted as usize {
            return Ok(());
        }
        if copies.wanted == wanted && copies.cannot_start {
            return Err(Failure::failed(format!(
                "{ward}: {}; its other copies go on",
                one_line(&copies.problem)
            )));
        }

        if !copies.notice.is_empty() && copies.notice != told {
            session.out.progress(&format!("{node}/{ward}: {}", one_line(&copies.notice)));
            told.clone_from(&copies.notice);
        }
        sleep(SCALE_INTERVAL).await;
    }
    Err(Failure::new(
        Exit::Timeout,
        format!("{ward} does not have {wanted} copies yet; the change goes on, see `wardkeep status`"),
    ))
}

/// Returns when no copies have been starting for the session's timeout.
async fn follow(session: &Session, node: &str, ward: Option<&str>) -> Failure {
    let mut seen_at = Instant::now();
    let mut told = String::new();
    loop {
        sleep(LOOK_INTERVAL).await;
        let fleet = session.fleet().await.map_or_default(|(_, fleet)| fleet);
        if let Some(starting) = starting(&fleet, node, ward) {
            seen_at = Instant::now();
            let notice = starting.copies.as_ref().map_or("", |copies| &copies.notice);
            if !notice.is_empty() && notice != told {
                session.out.progress(&format!("{}: {}", path(starting), one_line(notice)));
                notice.clone_into(&mut told);
            }
        } else if !session.timeout_is_given && seen_at.elapsed() > session.timeout {
            let waited = humantime::format_duration(session.timeout);
            let what =
                format!("nothing has happened for {waited}; the change goes on, see `wardkeep status`");
            return Failure::new(Exit::Timeout, what);
        }
    }
}

fn starting<'a>(fleet: &'a Fleet, node: &str, ward: Option<&str>) -> Option<&'a Ward> {
    find_node(fleet, node).filter(|it| it.attending)?;
    let mut meant =
        fleet.wards.iter().filter(|it| it.node == node && ward.is_none_or(|ward| short_name(it) == ward));
    meant.find(|it| it.state() == WardState::Starting && it.copies.is_some())
}
