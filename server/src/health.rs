//! `grpc.health.v1.Health`, as its `health.proto` describes it. The server of tonic-health ends a watch of a service
//! that is not known yet, repeats statuses that have not changed, and lacks `List`.

use std::{
    collections::BTreeMap,
    future::ready,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::sync::watch;
use tonic::{Request, Response, Status, body::Body, metadata::MetadataValue, server::NamedService};
pub use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_server::{self, HealthServer},
};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};
use wardkeep_proto::{headers::HEALTH_REASON, prefix, tls::Caller};

use crate::{limits::SMALL_REQUEST_BYTES, peer::Peer};

/// Most services in the reply to `List`, as `health.proto` says.
const MAX_LISTED: usize = 100;

/// The health of a process and its services, and the gRPC service that tells it. Clones share the state.
#[derive(Clone, Debug)]
pub struct Health(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The empty name stands for the whole process.
    statuses: BTreeMap<String, ServingStatus>,
    /// Why the whole process is not serving.
    reason: String,
    is_closed: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Listed {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, HealthCheckResponse>,
}

impl Default for Health {
    /// The process is serving.
    fn default() -> Self {
        let statuses = [(String::new(), ServingStatus::Serving)].into();
        Self(watch::Sender::new(State { statuses, ..State::default() }))
    }
}

impl Health {
    /// Sets the status of a service.
    pub fn set(&self, service: &str, status: ServingStatus) {
        self.0.send_if_modified(|state| state.statuses.insert(service.to_owned(), status) != Some(status));
    }

    /// Says whether a service is serving.
    pub fn set_serving(&self, service: &str, is_serving: bool) {
        self.set(service, if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing });
    }

    /// Says why the whole process is not serving, or that it is.
    pub fn set_problem(&self, why: Option<&str>) {
        self.0.send_modify(|state| prefix(why.unwrap_or_default(), 1_000).clone_into(&mut state.reason));
        self.set_serving("", why.is_none());
    }

    /// Makes a service unknown.
    pub fn remove(&self, service: &str) {
        self.0.send_if_modified(|state| state.statuses.remove(service).is_some());
    }

    /// Says that nothing is serving any more, and ends all watches. They would hold up a shutdown.
    pub fn close(&self) {
        self.0.send_modify(|state| {
            state.statuses.values_mut().for_each(|status| *status = ServingStatus::NotServing);
            state.is_closed = true;
        });
    }

    fn list(&self) -> Result<Response<Listed>, Status> {
        let statuses = &self.0.borrow().statuses;
        if statuses.len() > MAX_LISTED {
            return Err(Status::resource_exhausted(format!("there are more than {MAX_LISTED} services")));
        }
        let statuses = statuses.iter().map(|(name, status)| (name.clone(), reply(*status))).collect();
        Ok(Response::new(Listed { statuses }))
    }
}

fn reply(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

/// Whether the caller has a certificate, or is on this machine. The reason may name other hosts.
pub fn may_know_why(extensions: &http::Extensions) -> bool {
    matches!(extensions.get(), Some(Caller::Known { .. })) || matches!(extensions.get(), Some(Peer::User(_)))
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let (state, service) = (self.0.borrow(), &request.get_ref().service);
        let status =
            state.statuses.get(service).ok_or_else(|| Status::not_found("service not registered"))?;
        let mut response = Response::new(reply(*status));
        if service.is_empty() && !state.reason.is_empty() && may_know_why(request.extensions()) {
            response
                .metadata_mut()
                .insert_bin(HEALTH_REASON, MetadataValue::from_bytes(state.reason.as_bytes()));
        }
        Ok(response)
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let first = (self.0.subscribe(), request.into_inner().service, None);
        let changes = stream::unfold(first, |(mut states, service, told)| async move {
            let of = |state: &State| {
                state.statuses.get(&service).copied().unwrap_or(ServingStatus::ServiceUnknown)
            };
            let status =
                of(&*states.wait_for(|state| state.is_closed || Some(of(state)) != told).await.ok()?);
            (Some(status) != told).then(|| (Ok(reply(status)), (states, service, Some(status))))
        });
        Ok(Response::new(changes.boxed()))
    }
}

impl NamedService for Health {
    const NAME: &'static str = health_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for Health {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let health = self.clone();
        if request.uri().path().ends_with("/List") {
            let grpc = tonic::server::Grpc::new(ProstCodec::<Listed, ()>::default());
            let mut grpc = crate::accepting_compressed!(grpc).max_decoding_message_size(SMALL_REQUEST_BYTES);
            let list = service_fn(move |_: Request<()>| ready(health.list()));
            return async move { Ok(grpc.unary(list, request).await) }.boxed();
        }
        crate::accepting_compressed!(HealthServer::new(health))
            .max_decoding_message_size(SMALL_REQUEST_BYTES)
            .call(request)
    }
}

#[cfg(test)]
mod tests {
    use tonic_health::pb::health_client::HealthClient;

    use super::{ServingStatus::*, *};

    #[tokio::test]
    async fn a_watch_outlives_its_service_and_tells_only_changes() {
        let health = Health::default();
        let mut client = HealthClient::new(health.clone());
        let request = || HealthCheckRequest { service: "a.B".into() };
        assert_eq!(client.check(request()).await.unwrap_err().code(), tonic::Code::NotFound);
        let mut watch = client.watch(request()).await.unwrap().into_inner();
        let mut next = async || watch.message().await.unwrap().map(|reply| reply.status());
        assert_eq!(next().await, Some(ServiceUnknown));
        health.set("a.B", Serving);
        assert_eq!(next().await, Some(Serving));
        health.set("a.B", Serving);
        health.set("a.C", NotServing);
        assert_eq!(next().now_or_never(), None);
        health.remove("a.B");
        assert_eq!(next().await, Some(ServiceUnknown));
        health.close();
        assert_eq!(next().await, None);
    }

    #[tokio::test]
    async fn up_to_a_hundred_services_are_listed() {
        let health = Health::default();
        let list = async || {
            let (path, codec) =
                ("/grpc.health.v1.Health/List".parse().unwrap(), ProstCodec::<(), Listed>::default());
            tonic::client::Grpc::new(health.clone()).unary(Request::new(()), path, codec).await
        };
        (1..100).for_each(|n| health.set(&format!("s{n}"), NotServing));
        let listed = list().await.unwrap().into_inner().statuses;
        assert_eq!((listed.len(), listed[""].status(), listed["s1"].status()), (100, Serving, NotServing));
        health.set("one more", Serving);
        assert_eq!(list().await.unwrap_err().code(), tonic::Code::ResourceExhausted);
    }
}
