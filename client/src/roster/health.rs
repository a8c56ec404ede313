//! Checks a member with `grpc.health.v1.Health/Check`.
//!
//! `Watch` would be cheaper, but it says nothing when a server freezes, and a server that shuts down waits for it.

use std::{
    error::Error as _,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::uri::PathAndQuery;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status, client::Grpc};
use tonic_prost::ProstCodec;
use tower::{ServiceExt as _, util::BoxService};

use super::{Roster, list::Health};
use crate::balance::Subchannel;

/// The pause between two checks, and how long each may take.
const INTERVAL: Duration = Duration::from_secs(1);
/// A member is frozen if it answers no check for this long, and then no new connection.
const FROZEN_AFTER: Duration = Duration::from_secs(8);
/// `HealthCheckResponse.ServingStatus.SERVING`.
const SERVING: i32 = 1;

/// Runs until the member has left, and its last call has ended.
pub(super) async fn follow(roster: Arc<Roster>, link: Weak<Subchannel>) {
    let (mut answered, mut before) = (Instant::now(), Health::Serving);
    while let Some(link) = link.upgrade() {
        let (found, why) = match timeout(INTERVAL, check(&link)).await {
            Ok(Ok(SERVING)) => (Health::Serving, String::new()),
            Ok(Ok(_)) => (Health::NotServing, "its health service says so".to_owned()),
            Ok(Err(status)) => match status.source() {
                // Only errors of our own side have one.
                Some(cause) => (Health::Down, link.peer.cause(cause)),
                None if status.code() == Code::Unavailable => {
                    (Health::NotServing, "its health service is unavailable".to_owned())
                }
                // It has no health service, or does not let us use it.
                None => (Health::Serving, String::new()),
            },
            Err(_) => (Health::Silent, "it does not answer its health check".to_owned()),
        };
        // Silence is no sign of recovery.
        let health = if found == Health::Silent && before != Health::Serving { before } else { found };
        let member = &link.peer.name;
        roster.change(|list| !link.has_left.load(Relaxed) && list.checked(member, health));
        match (std::mem::replace(&mut before, health) == Health::Serving, health == Health::Serving) {
            (true, false) => tracing::warn!(member, why, "the member is not well"),
            (false, true) => tracing::info!(member, "the member is well again"),
            _ => {}
        }
        if matches!(found, Health::Serving | Health::NotServing) {
            answered = Instant::now();
        } else if answered.elapsed() >= FROZEN_AFTER && found == Health::Silent && !link.is_alive().await {
            link.frozen.get().into_iter().for_each(|frozen| frozen.notify_waiters());
        }
        drop(link);
        sleep(INTERVAL).await;
    }
}

/// An empty request asks about the whole server. The reply is encoded like a `google.protobuf.Int32Value`.
async fn check(link: &Arc<Subchannel>) -> Result<i32, Status> {
    let mut grpc = Grpc::new(BoxService::new(link.channel().map_err(Status::from_error)));
    grpc.ready().await?;
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    Ok(grpc.unary(Request::new(()), path, ProstCodec::default()).await?.into_inner())
}
