//! A supervisor whose database is away at its start. It cannot have its real services yet, because its certificate may
//! come from there. So it only says what it waits for: in its log, its health, and the answer to any other call.

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::Request;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use tower::{retry::backoff::Backoff as _, service_fn};
use wardkeep_proto::{Error, endpoint::reconnect_backoff, supervisors::LEADERSHIP, tls::Tls};
use wardkeep_server::{
    boxed_service::Serve as _,
    error::ServerError,
    health::{Health, ServingStatus, may_know_why},
    http2::{self, Limits},
    systemd,
};

use crate::{
    database::postgres::schema::{self, Unusable},
    error::SupervisorError,
    shared_store::SharedStore,
};

/// The first and the longest pause between two tries.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// Waits until the store has its tables. If that takes more than one try, `address` says where and how to listen meanwhile.
///
/// # Errors
/// Fails if waiting does not help, or if it cannot listen.
pub async fn for_store(
    store: &SharedStore,
    address: impl FnOnce() -> (String, Option<Arc<dyn Tls>>),
) -> Result<(), Error> {
    let (reasons, stop) = (watch::Sender::new(String::new()), CancellationToken::new());
    let health = Health::default();
    health.set(LEADERSHIP, ServingStatus::Unknown);
    let trying = async {
        let (_stop, mut pauses) = (stop.clone().drop_guard(), reconnect_backoff(PAUSES.0, PAUSES.1));
        loop {
            let why = match schema::migrate(&store.address).await {
                Ok(()) => return Ok(()),
                Err(Unusable::ForGood(why)) => return Err(store.unusable(why)),
                Err(Unusable::ForNow(why)) => format!("waiting for the store {}: {why}", store.address),
            };
            health.set_problem(Some(&why));
            if reasons.send_replace(why.clone()) != why {
                tracing::warn!("{why}");
            }
            pauses.next_backoff().await;
        }
    };
    let answering = async {
        let mut reason = reasons.subscribe();
        if stop.run_until_cancelled(reason.changed()).await.is_none() {
            return Ok(());
        }
        let ((address, tls), first) = (address(), reason.borrow().clone());
        let cannot = |source| ServerError::CannotListen { address: address.clone(), source };
        // It tells strangers nothing, so any address will do.
        let listener = http2::open(&address, true).await?;
        let listener =
            listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)).map_err(cannot)?;
        let health = health.clone();
        let service = service_fn(move |request: Request<Body>| {
            if request.uri().path() == "/grpc.health.v1.Health/Check" {
                return health.serve(request).map(Ok::<_, !>).boxed();
            }
            let why = if may_know_why(request.extensions()) {
                reason.borrow().clone()
            } else {
                "it is starting".into()
            };
            ready(Ok(Status::from(Error::from(SupervisorError::NoLeader(why))).into_http())).boxed()
        });
        let limits = Limits { shutdown_grace: Duration::from_millis(200), ..Limits::default() };
        tokio::select! {
            _ = http2::serve(listener, service, limits, stop.clone(), tls) => Ok(()),
            never = systemd::report::<!, _>(&first, || ready(())) => never,
        }
    };
    tokio::try_join!(trying, answering).map(drop)
}
