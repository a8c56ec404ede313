//! Checks a member and its services with `grpc.health.v1.Health/Check`.
//!
//! `Watch` would be cheaper, but it says nothing when a server freezes, and a server that shuts down waits for it.

use std::{
    error::Error as _,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use http::uri::PathAndQuery;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::{Code, Request, Status, client::Grpc};
use tonic_prost::ProstCodec;
use wardkeep_balance::endpoint::Condition;
use wardkeep_proto::{affinity::MAX_SILENCE, text::clean};
use wardkeep_transport::members::Endpoint;

use super::{Roster, checks::Health};
use crate::NotReady;

/// The pause between two checks, and how long each may take.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a check may take while the member is not ready. Otherwise one with slow checks would never be.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(4);
/// A member is frozen if it answers neither a check nor a call for this long, and then no new connection.
const FROZEN_AFTER: Duration = Duration::from_secs(8);
/// For so long, a member that cannot be reached is checked more often.
const RESTARTS_WITHIN: Duration = Duration::from_secs(5);
/// Values of `HealthCheckResponse.ServingStatus`.
const SERVING: i32 = 1;
const SERVICE_UNKNOWN: i32 = 3;

const NO_ANSWER: &str = "it does not answer its health check";

/// Runs until the member has left, and its last call has ended.
pub(super) async fn follow(roster: Arc<Roster>, link: Weak<Endpoint>) {
    tokio::join!(follow_whole(&roster, &link), follow_services(&roster, &link));
}

async fn follow_whole(roster: &Arc<Roster>, link: &Weak<Endpoint>) {
    let name = roster.list.lock().health_name.clone().unwrap_or_default();
    let (mut answered, mut health) = (Instant::now(), Health::Pending);
    let mut signs_of_life = 0;
    while let Some(link) = link.upgrade() {
        let asked = Instant::now();
        let answer = check(&link, &name, health).await;
        let is_silent = answer.is_none();
        let (mut found, why) = answer.unwrap_or_else(|| (Health::Busy, NO_ANSWER.to_owned()));
        // Servers need not know the empty name. One that the user has chosen, they must.
        if found == Health::UnknownName && !name.is_empty() {
            found = Health::NotServing;
        }
        health = record(roster, &link, "", health, found, &why);
        if !is_silent && found != Health::Down {
            answered = Instant::now();
        }
        // A server with one thread may answer one call after the other, or send a long stream, and never get to a check.
        let signs_before = std::mem::replace(&mut signs_of_life, link.signs_of_life.load(Relaxed));
        if is_silent && signs_of_life > signs_before {
            answered = Instant::now();
        }
        if is_silent {
            judge_silence(&link, answered.max(link.call_answered_at())).await;
        }
        drop(link);
        // A process that has exited is mostly back in a moment, and a closed port is cheap to ask.
        let is_restarting = found == Health::Down && answered.elapsed() < RESTARTS_WITHIN;
        let pause = if is_restarting { INTERVAL / 10 } else { INTERVAL };
        // One that is loading answers the check that waits for it as soon as it can.
        sleep_until(if health.takes_calls() { Instant::now() } else { asked } + pause).await;
    }
}

/// Tells a frozen member from a busy one: busy workers delay a check, but no handshake. The member's next answer changes the
/// list, which ends the verdict.
async fn judge_silence(link: &Endpoint, answered: Instant) {
    if answered.elapsed() < FROZEN_AFTER {
        if timeout(INTERVAL, link.is_alive()).await != Ok(true) {
            link.suspect();
        }
    } else if !link.is_alive().await {
        // Its calls get hedges now, even if those take the last free worker.
        link.set_reported(Condition::Unhealthy);
        if let Some(frozen) = link.frozen.get() {
            frozen.send_replace(answered.elapsed());
        }
    } else if answered.elapsed() >= MAX_SILENCE && link.http_server.is_some() {
        // An HTTP server has no handshake. So its calls get hedges later, and none is cut.
        link.set_reported(Condition::Unhealthy);
    }
}

/// Checks all services in rounds. A new one is checked at once, because calls wait for that.
async fn follow_services(roster: &Arc<Roster>, link: &Weak<Endpoint>) {
    let (mut changes, mut next_round) = (roster.source.subscribe(), Instant::now());
    while let Some(link) = link.upgrade() {
        let is_round = next_round <= Instant::now();
        let mut services = roster.list.lock().checks.services_of(&link.peer.name);
        services.retain(|_, health| is_round || *health == Health::Pending);
        join_all(services.into_iter().map(|(service, before)| check_service(roster, &link, service, before)))
            .await;
        drop(link);
        if is_round {
            roster.change(|list| list.checks.forget_idle(Instant::now()));
            next_round = Instant::now() + INTERVAL;
        }
        _ = timeout_at(next_round, changes.changed()).await;
    }
}

async fn check_service(roster: &Arc<Roster>, link: &Arc<Endpoint>, service: String, before: Health) {
    let (found, why) =
        check(link, &service, before).await.unwrap_or_else(|| (Health::Busy, NO_ANSWER.to_owned()));
    record(roster, link, &service, before, found, &why);
}

/// Tells the list and the log what a check has found. Returns the health from now on.
fn record(
    roster: &Arc<Roster>,
    link: &Endpoint,
    service: &str,
    before: Health,
    found: Health,
    why: &str,
) -> Health {
    let (member, health) = (&link.peer.name, before.after(found));
    roster.change(|list| !link.has_left.load(Relaxed) && list.checks.record(member, service, health));
    let service = (!service.is_empty()).then(|| clean(service).to_string());
    match (before.is_trouble(), health.is_trouble()) {
        (false, true) => tracing::warn!(member, service, why, "the member is not well"),
        (true, false) => tracing::info!(member, service, "the member is well again"),
        _ => {}
    }
    health
}

/// Returns the health, and the reason if it is bad. `None` if there is no answer in time.
async fn check(link: &Arc<Endpoint>, service: &str, before: Health) -> Option<(Health, String)> {
    let limit = if before.takes_calls() { INTERVAL } else { UNREADY_TIMEOUT };
    if let Some(server) = &link.http_server {
        return Some(match timeout(limit, server.check()).await.ok()? {
            Ok(()) => (Health::NoHealthService, String::new()),
            Err(NotReady::Down(cause)) => (Health::Down, link.peer.cause(&*cause)),
            Err(NotReady::NotServing(why)) => (Health::NotServing, why),
        });
    }

    let unknown = || (Health::UnknownName, format!("its health service does not know {service:?}"));
    let status = match timeout(limit, ask(link, service)).await.ok()? {
        Ok(SERVING) => return Some((Health::Serving, String::new())),
        Ok(SERVICE_UNKNOWN) => return Some(unknown()),
        Ok(_) => return Some((Health::NotServing, "its health service says so".to_owned())),
        Err(status) => status,
    };
    // Only errors of our own side have a source.
    if let Some(cause) = status.source() {
        return Some((Health::Down, link.peer.cause(cause)));
    }
    let health = match status.code() {
        Code::NotFound => return Some(unknown()),
        // Checks have no credentials, so a denial says nothing about the calls that have.
        Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => Health::NoHealthService,
        Code::ResourceExhausted => Health::Busy,
        _ => Health::NotServing,
    };
    Some((
        health,
        format!("its health check fails with {:?}: {:.200}", status.code(), clean(status.message())),
    ))
}

/// The request is encoded like a `google.protobuf.StringValue`, and the reply like an `Int32Value`.
async fn ask(link: &Arc<Endpoint>, service: &str) -> Result<i32, Status> {
    let mut grpc = Grpc::new(link.checked_channel());
    grpc.ready().await?;
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    Ok(grpc.unary(Request::new(service.to_owned()), path, ProstCodec::default()).await?.into_inner())
}
