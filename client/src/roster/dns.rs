//! Looks up the names of members with `dns:///`, with the system's resolver.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};

use super::Roster;

/// Time between two look-ups. The system's resolver does not tell how long a record is valid.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while a look-up or a member fails.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the resolver waits before it asks its second server.
const TIMEOUT: Duration = Duration::from_secs(12);
/// How long the first calls wait for all names.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn follow(roster: Arc<Roster>) {
    let end_wait = async {
        sleep(FIRST_WAIT).await;
        roster.change(|list| std::mem::take(&mut list.waits_for_names));
    };
    tokio::join!(repeat(&roster), end_wait);
}

async fn repeat(roster: &Arc<Roster>) {
    let (mut suspicions, mut failing) = (roster.members.suspicions(), BTreeSet::new());
    loop {
        let names = roster.list.lock().names();
        failing.retain(|name| names.contains(name));
        let mut look_ups = FuturesUnordered::from_iter(names.into_iter().map(look_up));
        while let Some((name, found)) = look_ups.next().await {
            match found {
                Ok(records) => {
                    failing.remove(&name);
                    roster.change(|list| list.found(name, records));
                }
                Err(why) if failing.insert(name.clone()) => {
                    tracing::warn!(name, why, "cannot look up the name; its last members stay in use");
                }
                Err(_) => {}
            }
        }
        roster.change(|list| std::mem::take(&mut list.waits_for_names));
        let pause = async {
            sleep(SHORT_INTERVAL).await;
            if failing.is_empty() && roster.list.lock().checks.are_all_well() {
                _ = timeout(INTERVAL - SHORT_INTERVAL, suspicions.changed()).await;
            }
        };
        tokio::select! {
            () = pause => {}
            () = roster.names_changed.notified() => {}
        }
    }
}

async fn look_up(name: String) -> (String, Result<BTreeSet<SocketAddr>, String>) {
    let found = match timeout(TIMEOUT, lookup_host(name.clone())).await {
        Ok(Ok(records)) => {
            Some(BTreeSet::from_iter(records)).filter(|it| !it.is_empty()).ok_or("it has no address".into())
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("no answer".into()),
    };
    (name, found)
}
