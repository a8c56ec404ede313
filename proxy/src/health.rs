//! The proxy's health service. It knows the services of nodes, and those that reflection lists. About a service of plain
//! servers, it says what their own health services say, whatever its name is.

use std::{sync::Arc, time::Duration};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_server::{self, HealthServer},
};
use wardkeep_client::{Member, Replicated};
use wardkeep_server::{
    accepting_compressed,
    boxed_service::BoxedService,
    health::{Health, ServingStatus},
    http2::SMALL_REQUEST_BYTES,
};

use super::learn::{self, Known, Learner};

/// A watch asks again after this time. The channel stops checking a service that nobody asks about for minutes.
const RENEW_AFTER: Duration = Duration::from_secs(60);

type Statuses = BoxStream<'static, Result<HealthCheckResponse, Status>>;

#[derive(Clone)]
pub(super) struct ProxyHealth {
    /// What [`learn`] has found.
    learned: Health,
    known: watch::Receiver<Known>,
    channel: Replicated,
    /// Empty: all.
    services: Arc<[String]>,
    /// Cancelled at a shutdown, before `learned` is closed.
    stop: CancellationToken,
}

impl ProxyHealth {
    /// The service for `Check` and `Watch`.
    pub(super) fn service(learner: &Learner, stop: CancellationToken) -> BoxedService {
        let health = Self {
            learned: learner.health.clone(),
            known: learner.known.subscribe(),
            channel: learner.channel.clone(),
            services: learner.services.as_slice().into(),
            stop,
        };
        Arc::new(
            accepting_compressed!(HealthServer::new(health)).max_decoding_message_size(SMALL_REQUEST_BYTES),
        )
    }

    /// `None` if the members have nothing to say about it.
    async fn of_members(&self, service: &String) -> Option<HealthCheckResponse> {
        if service.is_empty() || !self.services.is_empty() && !self.services.contains(service) {
            return None;
        }
        let Some(is_ready) = self.channel.health_of(service).await else {
            // Reflection may list it.
            learn::until_settled(&self.known, service).await;
            return None;
        };
        let is_serving = is_ready && !self.stop.is_cancelled();
        let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        Some(HealthCheckResponse { status: status.into() })
    }
}

#[tonic::async_trait]
impl health_server::Health for ProxyHealth {
    type WatchStream = Statuses;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match self.of_members(&request.get_ref().service).await {
            Some(status) => Ok(Response::new(status)),
            None => self.learned.check(request).await,
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Statuses>, Status> {
        let service = request.get_ref().service.clone();
        // The first status must not be an "unknown" that is about to be corrected.
        self.of_members(&service).await;
        let watch = Watch {
            health: self.clone(),
            service,
            members: self.channel.members(),
            changes: Some(self.learned.watch(request).await?.into_inner()),
            learned: None,
            sent: None,
        };
        let statuses = stream::unfold(watch, |mut watch| async { Some((Ok(watch.next().await?), watch)) });
        Ok(Response::new(statuses.boxed()))
    }
}

/// A caller's watch of one service.
struct Watch {
    health: ProxyHealth,
    service: String,
    members: watch::Receiver<Arc<[Member]>>,
    /// The changes of `learned`. `None` once they have ended.
    changes: Option<Statuses>,
    learned: Option<HealthCheckResponse>,
    sent: Option<HealthCheckResponse>,
}

impl Watch {
    /// Waits for a status that differs from the last one. `None` after a shutdown.
    async fn next(&mut self) -> Option<HealthCheckResponse> {
        loop {
            let changes = self.changes.as_mut()?;
            tokio::select! {
                biased;
                change = changes.next() => match change {
                    Some(Ok(status)) => self.learned = Some(status),
                    _ => self.changes = None,
                },
                Ok(()) = self.members.changed() => {}
                () = sleep(RENEW_AFTER) => {}
            }
            let status = self.health.of_members(&self.service).await.or(self.learned);
            if status != self.sent {
                self.sent = status;
                return status;
            }
        }
    }
}
