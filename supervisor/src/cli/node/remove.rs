//! `node remove`: drains a node, revokes its certificate, and forgets it.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use wardkeep_console::{
    action::node_request,
    operator::{
        exit::{Exit, Failure},
        resolve,
        session::{Session, actor},
    },
};
use wardkeep_proto::v1::{Fleet, Node};
use wardkeep_report::{format::quoted, names::name_of, releases::is_reachable, upgrades::is_part_of_up};

use super::{calls_end, describe};
use crate::cli::{
    args::{Change, DrainLimit, StoreArgs},
    change::{self, Made, Operation, confirm},
    documents, store, tls,
};

const LOOK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    session: &Session,
    wanted: &str,
    change: &Change,
    drain: &DrainLimit,
) -> Result<Exit, Failure> {
    let (operator, fleet) = session.fleet_to_change().await?;
    let found = resolve::node(&fleet, wanted)?;
    let name = name_of(found);
    check_removable(found, &fleet)?;
    // Before the drain, so that a user without the right changes nothing.
    let authority = store::authority(session, &StoreArgs::default()).await?;
    if !tls::existing(&authority)?.read()?.is_member(&format!("node/{name}")) {
        let (place, name) = (authority.path(), quoted(name));
        let why = format!(
            "{} has no certificate of node {name}; if that is revoked, run `wardkeep node forget {name}`",
            place.display()
        );
        return Err(Failure::usage(why));
    }
    confirm(change, "drain, revoke and forget node", &[describe(found, &fleet)]).await?;

    let request = || session.request(node_request(name, &change.reason));
    let targets = [name.to_owned()];
    let operation = Operation::new("remove_node", "removing", &targets, change);
    change::each(session, operation, async |_| {
        let mut operator = operator.clone();
        let mut line = format!("{name}: ");
        if is_reachable(&fleet, name) {
            session.ask(operator.drain_node(request())).await?;
            let left = calls_end(session, name, drain.time(&fleet, name)).await?;
            line += &format!("drained{left}, ");
            session.out.note(&format!("stop wardkeep on {name}: it goes on running its programs"));
        }
        if has_supervisor(found, &fleet) {
            session.out.note(&format!(
                "{name} has the store's secret, so it still controls the fleet; change the database's password, and create a new authority"
            ));
        }
        tls::change(&authority, |authority, _| Ok(authority.revoke(&format!("node/{name}"), &actor())))?;
        until_disconnected(session, name).await?;
        session.ask(operator.forget_node(request())).await?;
        Ok(Made { line: line + "revoked and forgotten", before: Some(documents::node(found)), after: None })
    })
    .await
}

fn check_removable(node: &Node, fleet: &Fleet) -> Result<(), Failure> {
    let name = quoted(name_of(node));
    let info = node.info.clone().unwrap_or_default();
    let is_only_supervisor = fleet.supervisor.as_ref().is_none_or(|it| it.leadership.is_none());
    let why = if !info.uri.starts_with("https://") {
        format!("node {name} has no certificate to revoke; stop it, and run `wardkeep node forget {name}`")
    } else if is_part_of_up(&info) && !info.joined && is_only_supervisor {
        format!(
            "the machine of node {name} has the only supervisor; to take it out of service, run `wardkeep node drain {name}`"
        )
    } else {
        return Ok(());
    };
    Err(Failure::usage(why))
}

/// Whether the leader or a standby has the address of this node.
fn has_supervisor(node: &Node, fleet: &Fleet) -> bool {
    let host = |uri: &str| uri.rsplit_once(':').map(|(host, _)| host.to_owned());
    let Some(leadership) = fleet.supervisor.as_ref().and_then(|it| it.leadership.as_ref()) else {
        return false;
    };
    let Some(info) = node.info.as_ref().filter(|it| is_part_of_up(it)) else { return false };
    let mut supervisors = leadership.standbys.iter().map(|it| &it.address).chain([&leadership.leader]);
    supervisors.any(|address| host(address) == host(&info.uri))
}

/// The supervisor closes the connections of a revoked certificate within seconds.
async fn until_disconnected(session: &Session, name: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + session.timeout;
    while session.fleet().await?.1.nodes.iter().any(|node| name_of(node) == name && node.attending) {
        if Instant::now() >= deadline {
            let why = format!(
                "its certificate is revoked, but it is still connected; later, run `wardkeep node forget {name}`"
            );
            return Err(Failure::new(Exit::Timeout, why));
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}
